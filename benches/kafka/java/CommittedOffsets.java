package beside;

import java.util.List;
import java.util.stream.IntStream;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.message.OffsetCommitRequestData;
import org.apache.kafka.common.message.OffsetCommitRequestData.OffsetCommitRequestPartition;
import org.apache.kafka.common.message.OffsetCommitRequestData.OffsetCommitRequestTopic;
import org.apache.kafka.common.message.OffsetCommitResponseData;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;

/** Offset commits in 1,000 consumer groups of one member each. */
@State(Scope.Thread)
public class CommittedOffsets {
    private static final int GROUPS = 1_000;
    private static final GroupHost.Client CLIENT = new GroupHost.Client(9);

    /** The partition count of a commit. */
    @Param("1")
    public int size;

    private final ConsumerGroups consumers = new ConsumerGroups();
    private final GroupHost host = consumers.host;
    private final RandomIndexes indexes = new RandomIndexes();
    private OffsetCommitRequestData[] commits;

    @Setup
    public void fill() {
        consumers.size = GROUPS;
        consumers.fill();
        commits = new OffsetCommitRequestData[GROUPS];
        for (int group = 0; group < GROUPS; group++) {
            var member = consumers.heartbeats[group];
            commits[group] = commit(member.groupId(), size)
                .setMemberId(member.memberId())
                .setGenerationIdOrMemberEpoch(member.memberEpoch());
        }
    }

    /** An OffsetCommit request for the first partitions of a topic. */
    static OffsetCommitRequestData commit(String group, int partitions) {
        List<OffsetCommitRequestPartition> offsets = IntStream.range(0, partitions)
            .mapToObj(partition -> new OffsetCommitRequestPartition()
                .setPartitionIndex(partition)
                .setCommittedOffset(42)
                .setCommittedLeaderEpoch(3)
                .setCommittedMetadata(""))
            .toList();
        OffsetCommitRequestTopic topic =
            new OffsetCommitRequestTopic().setName("orders").setTopicId(new Uuid(9, 7)).setPartitions(offsets);
        return new OffsetCommitRequestData().setGroupId(group).setTopics(List.of(topic));
    }

    @Benchmark
    public OffsetCommitResponseData commit() {
        return host.write(host.groups.commitOffset(CLIENT, commits[indexes.next(GROUPS)]));
    }
}
