package replay;

import java.net.InetSocketAddress;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Objects;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.config.ConfigException;
import org.apache.kafka.common.feature.SupportedVersionRange;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.raft.Endpoints;
import org.apache.kafka.raft.ReplicaKey;
import org.apache.kafka.raft.VoterSet;

/** The types that the vectors of {@code kraft} share, and their conversion to and from Kafka's. */
final class Voters {
    private Voters() {}

    record Key(int id, Uuid directoryId) {
        static Key of(ReplicaKey key) {
            return new Key(key.id(), key.directoryId().orElse(null));
        }

        ReplicaKey toKafka() {
            return ReplicaKey.of(id, Objects.requireNonNullElse(directoryId, Uuid.ZERO_UUID));
        }
    }

    record Endpoint(String name, String host, int port) {}

    record Node(
        int id, Uuid directoryId, List<Endpoint> endpoints,
        short minSupportedVersion, short maxSupportedVersion
    ) {
        static Node of(VoterSet.VoterNode node) {
            Key key = Key.of(node.voterKey());
            SupportedVersionRange range = Reflection.get(node, "supportedKRaftVersion");
            return new Node(
                key.id(), key.directoryId(), sorted(node.listeners()), range.min(), range.max());
        }

        VoterSet.VoterNode toKafka() {
            return VoterSet.VoterNode.of(
                new Key(id, directoryId).toKafka(), toEndpoints(endpoints),
                new SupportedVersionRange(minSupportedVersion, maxSupportedVersion));
        }
    }

    static VoterSet toVoterSet(List<Node> nodes) {
        return VoterSet.fromMap(nodes.stream().collect(Collectors.toMap(Node::id, Node::toKafka)));
    }

    /** Takes the names as they are: {@code new ListenerName} does not normalise. */
    static Endpoints toEndpoints(List<Endpoint> endpoints) {
        return Endpoints.fromInetSocketAddresses(endpoints.stream().collect(Collectors.toMap(
            it -> new ListenerName(it.name()), it -> address(it.host(), it.port()))));
    }

    static InetSocketAddress address(String host, int port) {
        try {
            return InetSocketAddress.createUnresolved(host, port);
        } catch (IllegalArgumentException notFromKafka) {
            throw new ReplayException("not an address: " + host + ":" + port);
        }
    }

    static List<Node> sorted(VoterSet voters) {
        return sorted(voters.voterNodes(), Node::of, Node::id);
    }

    static List<Endpoint> sorted(Endpoints endpoints) {
        return sorted(
            endpoints::votersRecordEndpoints,
            it -> new Endpoint(it.name(), it.host(), it.port()),
            Endpoint::name);
    }

    /** Converts the elements of a set, and puts them in the order in which the vectors have them. */
    static <K, T, O extends Comparable<O>> List<T> sorted(
            Iterable<K> set, Function<K, T> convert, Function<T, O> order) {
        List<T> list = new ArrayList<>();
        set.forEach(element -> list.add(convert.apply(element)));
        list.sort(Comparator.comparing(order));
        return list;
    }

    /** Puts {@code result} and {@code error} into the step. An error names a class of exceptions. */
    static void recordOutcome(Fields step, Supplier<Object> call) {
        Object result = null;
        String error = null;
        try {
            result = call.get();
        } catch (IllegalArgumentException exception) {
            error = "ILLEGAL_ARGUMENT";
        } catch (ConfigException exception) {
            error = "CONFIG_EXCEPTION";
        }
        step.put("result", result);
        step.put("error", error);
    }
}
