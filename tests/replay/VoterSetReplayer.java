package replay;

import static replay.Json.object;
import static replay.Voters.sorted;

import java.util.List;
import java.util.Optional;
import java.util.stream.Collectors;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.message.VotersRecord;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.raft.DynamicVoters;
import org.apache.kafka.raft.Endpoints;
import org.apache.kafka.raft.ReplicaKey;
import org.apache.kafka.raft.VoterSet;
import org.apache.kafka.server.common.KRaftVersion;
import replay.Voters.Endpoint;
import replay.Voters.Key;
import replay.Voters.Node;

/** Replays a scenario of {@code kraft_voter_set} on Kafka's {@link VoterSet} and its parts. */
final class VoterSetReplayer {
    private record Address(int id, String host, int port) {
        static Address of(org.apache.kafka.common.Node node) {
            return new Address(node.id(), node.host(), node.port());
        }
    }

    private record RecordFields(short version, List<RecordVoter> voters) {
        static RecordFields of(VotersRecord record) {
            return new RecordFields(
                record.version(), sorted(record.voters(), RecordVoter::of, RecordVoter::voterId));
        }

        VotersRecord toKafka() {
            return new VotersRecord()
                .setVersion(version)
                .setVoters(voters.stream().map(RecordVoter::toKafka).toList());
        }
    }

    private record RecordVoter(
        int voterId, Uuid voterDirectoryId, List<Endpoint> endpoints,
        short minSupportedVersion, short maxSupportedVersion
    ) {
        static RecordVoter of(VotersRecord.Voter voter) {
            return new RecordVoter(
                voter.voterId(), voter.voterDirectoryId(),
                sorted(voter.endpoints(),
                    it -> new Endpoint(it.name(), it.host(), it.port()), Endpoint::name),
                voter.kRaftVersionFeature().minSupportedVersion(),
                voter.kRaftVersionFeature().maxSupportedVersion());
        }

        VotersRecord.Voter toKafka() {
            return new VotersRecord.Voter()
                .setVoterId(voterId)
                .setVoterDirectoryId(voterDirectoryId)
                .setEndpoints(EndpointMessages.votersRecord(endpoints))
                .setKRaftVersionFeature(new VotersRecord.KRaftVersionFeature()
                    .setMinSupportedVersion(minSupportedVersion)
                    .setMaxSupportedVersion(maxSupportedVersion));
        }
    }

    private VoterSet voters;

    private VoterSetReplayer(VoterSet voters) {
        this.voters = voters;
    }

    static void replay(Fields scenario) {
        scenario.string("name");
        var replayer = new VoterSetReplayer(voterSet(scenario, "voters"));
        scenario.eachStep("ops",
            (op, step) -> Voters.recordOutcome(step, () -> replayer.change(op, step)));
        scenario.put("final_voters", sorted(replayer.voters));
    }

    private Object change(String op, Fields step) {
        return switch (op) {
            case "construct" -> adopt(voterSet(step, "voters"));
            case "add_voter" -> adopt(voters.addVoter(voter(step)));
            case "remove_voter" -> adopt(voters.removeVoter(key(step, "key")));
            case "update_voter" -> adopt(voters.updateVoter(voter(step)));
            case "update_voter_ignoring_directory_id" ->
                adopt(voters.updateVoterIgnoringDirectoryId(voter(step)));
            case "from_voters_record" ->
                adopt(VoterSet.fromVotersRecord(step.get("record", RecordFields.class).toKafka()));
            case "from_inet_socket_addresses" -> adopt(VoterSet.fromInetSocketAddresses(
                listener(step),
                step.list("voters", Address.class).stream().collect(
                    Collectors.toMap(Address::id, it -> Voters.address(it.host(), it.port())))));
            default -> query(op, step);
        };
    }

    private List<Node> adopt(VoterSet changed) {
        voters = changed;
        return sorted(voters);
    }

    /** Null if Kafka has refused the change. */
    private List<Node> adopt(Optional<VoterSet> changed) {
        return changed.map(this::adopt).orElse(null);
    }

    private Object query(String op, Fields step) {
        return switch (op) {
            case "is_voter" -> voters.isVoter(key(step, "key"));
            case "is_only_voter" -> voters.isOnlyVoter(key(step, "key"));
            case "voter_ids" -> voters.voterIds().stream().sorted().toList();
            case "voter_keys" -> sorted(voters.voterKeys(), Key::of, Key::id);
            case "size" -> voters.size();
            case "is_empty" -> voters.isEmpty();
            case "equals" -> voters.equals(voterSet(step, "other"));
            case "listeners" -> sorted(voters.listeners(step.int32("id")));
            case "voter_node" ->
                voters.voterNode(step.int32("id"), listener(step)).map(Address::of).orElse(null);
            case "voter_nodes" -> sorted(
                voters.voterNodes(step.list("ids", Integer.class).stream(), listener(step)),
                Address::of, Address::id);
            case "voter_node_needs_update" -> voters.voterNodeNeedsUpdate(voter(step));
            case "supports_version" ->
                voters.supportsVersion(KRaftVersion.fromFeatureLevel(step.int16("version")));
            case "has_overlapping_majority" -> voters.hasOverlappingMajority(voterSet(step, "other"));
            case "to_voters_record" -> RecordFields.of(voters.toVotersRecord(step.int16("version")));
            default -> stateless(op, step);
        };
    }

    private static Object stateless(String op, Fields step) {
        return switch (op) {
            case "replica_key_of" ->
                Key.of(ReplicaKey.of(step.int32("id"), step.get("directory_id", Uuid.class)));
            case "replica_key_compare" -> Integer.signum(key(step, "a").compareTo(key(step, "b")));
            case "replica_key_equals" -> key(step, "a").equals(key(step, "b"));
            case "directory_id_to_text" -> step.get("directory_id", Uuid.class).toString();
            case "directory_id_from_text" -> Uuid.fromString(step.string("text"));
            case "listener_name_normalised" -> ListenerName.normalised(step.string("name")).value();
            case "endpoints_from_request" -> sorted(EndpointMessages.fromRequest(
                step.string("source"), step.list("endpoints", Endpoint.class)));
            case "endpoints_from_response" -> sorted(EndpointMessages.fromResponse(
                step.string("source"), listener(step), step.int32("leader_id"),
                step.list("node_endpoints", EndpointMessages.NodeEndpoint.class)));
            case "endpoints_to_request" ->
                EndpointMessages.toRequest(step.string("target"), endpoints(step, "endpoints"));
            case "endpoints_address" -> endpoints(step, "endpoints").address(listener(step))
                .map(it -> object("host", it.getHostString(), "port", it.getPort()))
                .orElse(null);
            case "endpoints_equals" -> endpoints(step, "a").equals(endpoints(step, "b"));
            case "endpoints_size" -> {
                Endpoints endpoints = endpoints(step, "endpoints");
                yield object("size", endpoints.size(), "is_empty", endpoints.isEmpty());
            }
            case "dynamic_voters_parse" -> {
                String listener = step.string("listener");
                DynamicVoters parsed = DynamicVoters.parse(step.string("text"));
                yield object("text", parsed.toString(), "voters", sorted(parsed.toVoterSet(listener)));
            }
            default -> throw new ReplayException("unknown op");
        };
    }

    private static VoterSet voterSet(Fields fields, String name) {
        return Voters.toVoterSet(fields.list(name, Node.class));
    }

    private static VoterSet.VoterNode voter(Fields step) {
        return step.get("voter", Node.class).toKafka();
    }

    private static ReplicaKey key(Fields step, String name) {
        return step.get(name, Key.class).toKafka();
    }

    private static Endpoints endpoints(Fields step, String name) {
        return Voters.toEndpoints(step.list(name, Endpoint.class));
    }

    private static ListenerName listener(Fields step) {
        return new ListenerName(step.string("listener"));
    }
}
