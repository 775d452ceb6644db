package beside;

import java.util.List;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.message.ConsumerGroupHeartbeatRequestData;
import org.apache.kafka.common.message.ConsumerGroupHeartbeatResponseData;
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

/** Steady-state heartbeats of the consumer protocol, in groups of one member. */
@State(Scope.Thread)
public class ConsumerGroups {
    private static final GroupHost.Client CLIENT = new GroupHost.Client(1);

    /** The group count. */
    @Param("1000")
    public int size;

    final GroupHost host = new GroupHost();
    private final RandomIndexes indexes = new RandomIndexes();
    ConsumerGroupHeartbeatRequestData[] heartbeats;

    @Setup
    public void fill() {
        MetadataDelta delta = new MetadataDelta.Builder().setImage(MetadataImage.EMPTY).build();
        Uuid orders = new Uuid(0, 1);
        delta.replay(new TopicRecord().setTopicId(orders).setName("orders"));
        delta.replay(new PartitionRecord().setTopicId(orders).setPartitionId(0).setReplicas(List.of(1)).setIsr(List.of(1))
            .setLeader(1));
        host.loaded(new KRaftCoordinatorMetadataImage(delta.apply(MetadataProvenance.EMPTY)));
        heartbeats = new ConsumerGroupHeartbeatRequestData[size];
        for (int group = 0; group < size; group++) {
            String id = String.format("consumer-group-%08d", group);
            String member = String.format("consumer-0000-0a1b2c3d-4e5f-4a6b-8c7d-%012d", group);
            ConsumerGroupHeartbeatResponseData joined = send(new ConsumerGroupHeartbeatRequestData()
                .setGroupId(id)
                .setMemberId(member)
                .setMemberEpoch(0)
                .setRebalanceTimeoutMs(300_000)
                .setSubscribedTopicNames(List.of("orders"))
                .setTopicPartitions(List.of()));
            if (joined.assignment().topicPartitions().isEmpty()) {
                throw new IllegalStateException("nothing is assigned");
            }
            heartbeats[group] = new ConsumerGroupHeartbeatRequestData()
                .setGroupId(id)
                .setMemberId(member)
                .setMemberEpoch(joined.memberEpoch());
        }
    }

    private ConsumerGroupHeartbeatResponseData send(ConsumerGroupHeartbeatRequestData heartbeat) {
        return host.write(host.groups.consumerGroupHeartbeat(CLIENT, heartbeat));
    }

    @Benchmark
    public ConsumerGroupHeartbeatResponseData heartbeat() {
        return send(heartbeats[indexes.next(size)]);
    }
}
