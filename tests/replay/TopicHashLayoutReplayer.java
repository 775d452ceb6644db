package replay;

import com.fasterxml.jackson.annotation.JsonFormat;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Collectors;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.coordinator.common.runtime.KRaftCoordinatorMetadataImage;
import org.apache.kafka.coordinator.group.Utils;

/** Replays a scenario of {@code topic_hash_layout} on Kafka's two hash functions. */
final class TopicHashLayoutReplayer {
    @JsonFormat(shape = JsonFormat.Shape.ARRAY)
    private record TopicHash(String name, long hash) {}

    private TopicHashLayoutReplayer() {}

    static void replay(Fields scenario) {
        scenario.string("case");
        long hash = switch (scenario.string("kind")) {
            case "topic" -> topicHash(scenario);
            case "group" -> Utils.computeGroupHash(scenario.list("topics", TopicHash.class).stream()
                .collect(Collectors.toMap(TopicHash::name, TopicHash::hash)));
            default -> throw new ReplayException("unknown kind");
        };
        scenario.put("hash", Long.toString(hash));
    }

    /** Registers a broker for each rack of each partition. */
    private static long topicHash(Fields scenario) {
        List<Cluster.Broker> brokers = new ArrayList<>();
        List<Cluster.Partition> partitions = new ArrayList<>();
        for (String[] racks : scenario.list("partitions", String[].class)) {
            List<Integer> replicas = new ArrayList<>();
            for (String rack : racks) {
                int id = brokers.size();
                brokers.add(new Cluster.Broker(id, rack, false, false));
                replicas.add(id);
            }
            partitions.add(new Cluster.Partition(partitions.size(), replicas));
        }
        var topic = new Cluster.Topic(
            scenario.get("id", Uuid.class), scenario.string("name"), partitions);
        var image = new KRaftCoordinatorMetadataImage(new Cluster(brokers, List.of(topic)).image());
        return Utils.computeTopicHash(topic.name(), image);
    }
}
