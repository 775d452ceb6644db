package beside;

import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.message.ShareGroupHeartbeatRequestData;
import org.apache.kafka.common.message.ShareGroupHeartbeatResponseData;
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

/** Steady-state heartbeats in one share group, which has as many partitions as members. */
@State(Scope.Thread)
public class ShareGroups {
    private static final GroupHost.Client CLIENT = new GroupHost.Client(1);

    /** The member count. */
    @Param({"10", "100"})
    public int size;

    private final GroupHost host = new GroupHost();
    private final RandomIndexes indexes = new RandomIndexes();
    private ShareGroupHeartbeatRequestData[] heartbeats;

    @Setup
    public void fill() {
        MetadataDelta delta = new MetadataDelta.Builder().setImage(MetadataImage.EMPTY).build();
        Uuid orders = new Uuid(0, 1);
        delta.replay(new TopicRecord().setTopicId(orders).setName("orders"));
        for (int partition = 0; partition < size; partition++) {
            delta.replay(new PartitionRecord().setTopicId(orders).setPartitionId(partition).setReplicas(List.of(1))
                .setIsr(List.of(1)).setLeader(1));
        }
        host.loaded(new KRaftCoordinatorMetadataImage(delta.apply(MetadataProvenance.EMPTY)));
        for (int member = 0; member < size; member++) {
            join(member);
        }
        host.write(host.groups.initializeShareGroupState(
            "g", Map.of(orders, IntStream.range(0, size).boxed().collect(Collectors.toSet()))));
        heartbeats = new ShareGroupHeartbeatRequestData[size];
        for (int member = 0; member < size; member++) {
            ShareGroupHeartbeatResponseData joined = join(member);
            if (joined.assignment().topicPartitions().isEmpty()) {
                throw new IllegalStateException("nothing is assigned");
            }
            heartbeats[member] = request(member).setMemberEpoch(joined.memberEpoch());
        }
    }

    private static ShareGroupHeartbeatRequestData request(int member) {
        return new ShareGroupHeartbeatRequestData().setGroupId("g").setMemberId(String.format("member-%015d", member));
    }

    private ShareGroupHeartbeatResponseData join(int member) {
        return send(request(member).setSubscribedTopicNames(List.of("orders")));
    }

    private ShareGroupHeartbeatResponseData send(ShareGroupHeartbeatRequestData heartbeat) {
        return host.write(host.groups.shareGroupHeartbeat(CLIENT, heartbeat)).getKey();
    }

    @Benchmark
    public ShareGroupHeartbeatResponseData heartbeat() {
        return send(heartbeats[indexes.next(size)]);
    }
}
