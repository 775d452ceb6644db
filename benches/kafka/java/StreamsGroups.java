package beside;

import java.util.ArrayList;
import java.util.List;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.Subtopology;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.TaskIds;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.TopicInfo;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.Topology;
import org.apache.kafka.common.message.StreamsGroupHeartbeatResponseData;
import org.apache.kafka.common.metadata.PartitionRecord;
import org.apache.kafka.common.metadata.TopicRecord;
import org.apache.kafka.coordinator.common.runtime.KRaftCoordinatorMetadataImage;
import org.apache.kafka.image.MetadataDelta;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.MetadataProvenance;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;

/**
 * Heartbeats that change nothing, in a stable streams group: two members in a process, four stateful tasks for each member,
 * and one standby replica.
 */
@State(Scope.Thread)
public class StreamsGroups {
    private static final GroupHost.Client CLIENT = new GroupHost.Client(1);

    /** The member count. */
    @Param("10")
    public int size;

    private final GroupHost host = new GroupHost();
    private final RandomIndexes indexes = new RandomIndexes();
    private StreamsGroupHeartbeatRequestData[] heartbeats;

    @Setup
    public void fill() {
        Topology topology = loadTopics();
        heartbeats = new StreamsGroupHeartbeatRequestData[size];
        for (int member = 0; member < size; member++) {
            heartbeats[member] = idle(String.format("member-%05d", member), 0)
                .setActiveTasks(List.of()).setStandbyTasks(List.of()).setWarmupTasks(List.of());
            StreamsGroupHeartbeatRequestData join = heartbeats[member].duplicate()
                .setRebalanceTimeoutMs(300_000)
                .setTopology(topology)
                .setProcessId(String.format("process-%05d", member / 2));
            applyResponse(heartbeats[member], send(join));
        }
        // Each member reports its tasks, until a round of heartbeats writes no records.
        for (long bytes = -1; bytes != host.bytes;) {
            bytes = host.bytes;
            for (StreamsGroupHeartbeatRequestData heartbeat : heartbeats) {
                applyResponse(heartbeat, send(heartbeat));
            }
        }
        for (int member = 0; member < size; member++) {
            if (heartbeats[member].activeTasks().isEmpty() || heartbeats[member].standbyTasks().isEmpty()) {
                throw new IllegalStateException("a member lacks tasks");
            }
            heartbeats[member] = idle(heartbeats[member].memberId(), heartbeats[member].memberEpoch());
        }
    }

    /** Loads the coordinator with the topics of a topology of four subtopologies, and returns the topology. */
    private Topology loadTopics() {
        MetadataDelta delta = new MetadataDelta.Builder().setImage(MetadataImage.EMPTY).build();
        List<Subtopology> subtopologies = new ArrayList<>();
        for (int id = 0; id < 4; id++) {
            addTopic(delta, new Uuid(1, id), "in-" + id);
            addTopic(delta, new Uuid(2, id), "log-" + id);
            subtopologies.add(new Subtopology()
                .setSubtopologyId(Integer.toString(id))
                .setSourceTopics(List.of("in-" + id))
                .setStateChangelogTopics(List.of(new TopicInfo().setName("log-" + id))));
        }
        host.loaded(new KRaftCoordinatorMetadataImage(delta.apply(MetadataProvenance.EMPTY)));
        return new Topology().setSubtopologies(subtopologies);
    }

    private void addTopic(MetadataDelta delta, Uuid id, String name) {
        delta.replay(new TopicRecord().setTopicId(id).setName(name));
        for (int partition = 0; partition < size; partition++) {
            delta.replay(new PartitionRecord().setTopicId(id).setPartitionId(partition).setReplicas(List.of(1))
                .setIsr(List.of(1)).setLeader(1));
        }
    }

    private static StreamsGroupHeartbeatRequestData idle(String member, int epoch) {
        return new StreamsGroupHeartbeatRequestData().setGroupId("words").setMemberId(member).setMemberEpoch(epoch);
    }

    /** Makes a member's next request report the epoch and the tasks of a response. */
    private static void applyResponse(StreamsGroupHeartbeatRequestData next, StreamsGroupHeartbeatResponseData response) {
        next.setMemberEpoch(response.memberEpoch());
        if (response.activeTasks() != null) {
            next.setActiveTasks(reported(response.activeTasks())).setStandbyTasks(reported(response.standbyTasks()));
        }
    }

    private static List<TaskIds> reported(List<StreamsGroupHeartbeatResponseData.TaskIds> tasks) {
        return tasks.stream()
            .map(ids -> new TaskIds().setSubtopologyId(ids.subtopologyId()).setPartitions(ids.partitions()))
            .toList();
    }

    private StreamsGroupHeartbeatResponseData send(StreamsGroupHeartbeatRequestData heartbeat) {
        return host.write(host.groups.streamsGroupHeartbeat(CLIENT, heartbeat)).data();
    }

    @Benchmark
    public StreamsGroupHeartbeatResponseData heartbeat() {
        return send(heartbeats[indexes.next(size)]);
    }
}
