package replay;

import static replay.Voters.sorted;

import java.util.Collection;
import java.util.List;
import java.util.function.Function;
import org.apache.kafka.common.message.AddRaftVoterRequestData;
import org.apache.kafka.common.message.BeginQuorumEpochRequestData;
import org.apache.kafka.common.message.BeginQuorumEpochResponseData;
import org.apache.kafka.common.message.EndQuorumEpochRequestData;
import org.apache.kafka.common.message.EndQuorumEpochResponseData;
import org.apache.kafka.common.message.FetchResponseData;
import org.apache.kafka.common.message.FetchSnapshotResponseData;
import org.apache.kafka.common.message.UpdateRaftVoterRequestData;
import org.apache.kafka.common.message.VoteResponseData;
import org.apache.kafka.common.message.VotersRecord;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.raft.Endpoints;
import replay.Voters.Endpoint;

/** Calls the conversions of Kafka's {@link Endpoints}. Each message has its own class for them. */
final class EndpointMessages {
    record NodeEndpoint(int nodeId, String host, int port) {}

    private EndpointMessages() {}

    static VotersRecord.EndpointCollection votersRecord(List<Endpoint> endpoints) {
        return fill(new VotersRecord.EndpointCollection(), endpoints,
            it -> new VotersRecord.Endpoint()
                .setName(it.name()).setHost(it.host()).setPort(it.port()));
    }

    static Endpoints fromRequest(String source, List<Endpoint> endpoints) {
        return switch (source) {
            case "voters_record" -> Endpoints.fromVotersRecordEndpoints(votersRecord(endpoints));
            case "begin_quorum_epoch_request" -> Endpoints.fromBeginQuorumEpochRequest(fill(
                new BeginQuorumEpochRequestData.LeaderEndpointCollection(), endpoints,
                it -> new BeginQuorumEpochRequestData.LeaderEndpoint()
                    .setName(it.name()).setHost(it.host()).setPort(it.port())));
            case "end_quorum_epoch_request" -> Endpoints.fromEndQuorumEpochRequest(fill(
                new EndQuorumEpochRequestData.LeaderEndpointCollection(), endpoints,
                it -> new EndQuorumEpochRequestData.LeaderEndpoint()
                    .setName(it.name()).setHost(it.host()).setPort(it.port())));
            case "add_raft_voter_request" -> Endpoints.fromAddVoterRequest(fill(
                new AddRaftVoterRequestData.ListenerCollection(), endpoints,
                it -> new AddRaftVoterRequestData.Listener()
                    .setName(it.name()).setHost(it.host()).setPort(it.port())));
            case "update_raft_voter_request" -> Endpoints.fromUpdateVoterRequest(fill(
                new UpdateRaftVoterRequestData.ListenerCollection(), endpoints,
                it -> new UpdateRaftVoterRequestData.Listener()
                    .setName(it.name()).setHost(it.host()).setPort(it.port())));
            default -> throw new ReplayException("unknown source " + source);
        };
    }

    static Endpoints fromResponse(
            String source, ListenerName listener, int leaderId, List<NodeEndpoint> nodes) {
        return switch (source) {
            case "vote_response" -> Endpoints.fromVoteResponse(
                listener, leaderId, fill(new VoteResponseData.NodeEndpointCollection(), nodes,
                    it -> new VoteResponseData.NodeEndpoint()
                        .setNodeId(it.nodeId()).setHost(it.host()).setPort(it.port())));
            case "begin_quorum_epoch_response" -> Endpoints.fromBeginQuorumEpochResponse(
                listener, leaderId, fill(new BeginQuorumEpochResponseData.NodeEndpointCollection(), nodes,
                    it -> new BeginQuorumEpochResponseData.NodeEndpoint()
                        .setNodeId(it.nodeId()).setHost(it.host()).setPort(it.port())));
            case "end_quorum_epoch_response" -> Endpoints.fromEndQuorumEpochResponse(
                listener, leaderId, fill(new EndQuorumEpochResponseData.NodeEndpointCollection(), nodes,
                    it -> new EndQuorumEpochResponseData.NodeEndpoint()
                        .setNodeId(it.nodeId()).setHost(it.host()).setPort(it.port())));
            case "fetch_response" -> Endpoints.fromFetchResponse(
                listener, leaderId, fill(new FetchResponseData.NodeEndpointCollection(), nodes,
                    it -> new FetchResponseData.NodeEndpoint()
                        .setNodeId(it.nodeId()).setHost(it.host()).setPort(it.port())));
            case "fetch_snapshot_response" -> Endpoints.fromFetchSnapshotResponse(
                listener, leaderId, fill(new FetchSnapshotResponseData.NodeEndpointCollection(), nodes,
                    it -> new FetchSnapshotResponseData.NodeEndpoint()
                        .setNodeId(it.nodeId()).setHost(it.host()).setPort(it.port())));
            default -> throw new ReplayException("unknown source " + source);
        };
    }

    static List<Endpoint> toRequest(String target, Endpoints endpoints) {
        return switch (target) {
            case "begin_quorum_epoch_request" -> sorted(endpoints.toBeginQuorumEpochRequest(),
                it -> new Endpoint(it.name(), it.host(), it.port()), Endpoint::name);
            case "add_raft_voter_request" -> sorted(endpoints.toAddVoterRequest(),
                it -> new Endpoint(it.name(), it.host(), it.port()), Endpoint::name);
            case "update_raft_voter_request" -> sorted(endpoints.toUpdateVoterRequest(),
                it -> new Endpoint(it.name(), it.host(), it.port()), Endpoint::name);
            case "describe_quorum_response" -> sorted(endpoints.toDescribeQuorumResponseListeners(),
                it -> new Endpoint(it.name(), it.host(), it.port()), Endpoint::name);
            default -> throw new ReplayException("unknown target " + target);
        };
    }

    private static <T, E, C extends Collection<E>> C fill(
            C collection, List<T> inputs, Function<T, E> convert) {
        inputs.forEach(input -> collection.add(convert.apply(input)));
        return collection;
    }
}
