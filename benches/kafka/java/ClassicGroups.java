package beside;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.common.message.HeartbeatRequestData;
import org.apache.kafka.common.message.HeartbeatResponseData;
import org.apache.kafka.common.message.JoinGroupRequestData;
import org.apache.kafka.common.message.JoinGroupRequestData.JoinGroupRequestProtocol;
import org.apache.kafka.common.message.JoinGroupRequestData.JoinGroupRequestProtocolCollection;
import org.apache.kafka.common.message.JoinGroupResponseData;
import org.apache.kafka.common.message.SyncGroupRequestData;
import org.apache.kafka.common.message.SyncGroupRequestData.SyncGroupRequestAssignment;
import org.apache.kafka.common.message.SyncGroupResponseData;
import org.apache.kafka.coordinator.common.runtime.CoordinatorMetadataImage;
import org.apache.kafka.coordinator.common.runtime.CoordinatorRecord;
import org.apache.kafka.coordinator.group.generated.GroupMetadataKey;
import org.apache.kafka.coordinator.group.generated.GroupMetadataValue;
import org.apache.kafka.server.common.ApiMessageAndVersion;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;

/** Heartbeats in classic groups of one member, and rebalances of classic groups of 100 members. */
@State(Scope.Thread)
public class ClassicGroups {
    private static final int MEMBERS = 100, LARGE = 20;
    /** The subscription of a consumer to one topic. */
    private static final byte[] METADATA = {0, 0, 0, 0, 0, 1, 0, 3, 'a', 'b', 'c', 0, 0, 0, 0, 9, 9};
    private static final byte[] ASSIGNMENT = new byte[50];
    private static final GroupHost.Client JOINS = new GroupHost.Client(9), OTHERS = new GroupHost.Client(5);

    /** The group count, including the large groups. */
    @Param("1000")
    public int size;

    private final GroupHost host = new GroupHost();
    private final RandomIndexes indexes = new RandomIndexes();
    private HeartbeatRequestData[] heartbeats;
    /** For each large group, the JoinGroup request of each member, the leader's first. */
    private final List<List<JoinGroupRequestData>> joins = new ArrayList<>();
    private int next;

    @Setup
    public void fill() {
        heartbeats = new HeartbeatRequestData[size - LARGE];
        for (int group = 0; group < size; group++) {
            boolean isLarge = group >= heartbeats.length;
            String id = String.format("consumer-group-%08d", group);
            List<String> members = new ArrayList<>();
            for (int member = 0; member < (isLarge ? MEMBERS : 1); member++) {
                members.add(String.format("consumer-%04d-0a1b2c3d-4e5f-4a6b-8c7d-%012d", member, group));
            }
            host.replay(record(id, members));
            if (isLarge) {
                joins.add(members.stream().map(member -> join(id, member)).toList());
            } else {
                heartbeats[group] =
                    new HeartbeatRequestData().setGroupId(id).setMemberId(members.get(0)).setGenerationId(1);
            }
        }
        host.loaded(CoordinatorMetadataImage.EMPTY);
    }

    private static CoordinatorRecord record(String group, List<String> members) {
        List<GroupMetadataValue.MemberMetadata> all = members.stream()
            .map(member -> new GroupMetadataValue.MemberMetadata()
                .setMemberId(member)
                .setClientId("consumer")
                .setClientHost("/10.0.0.1")
                .setRebalanceTimeout(300_000)
                .setSessionTimeout(45_000)
                .setSubscription(METADATA)
                .setAssignment(ASSIGNMENT))
            .toList();
        GroupMetadataValue value = new GroupMetadataValue()
            .setProtocolType("consumer")
            .setGeneration(1)
            .setProtocol("range")
            .setLeader(members.get(0))
            .setMembers(all);
        return CoordinatorRecord.record(new GroupMetadataKey().setGroup(group), new ApiMessageAndVersion(value, (short) 3));
    }

    private static JoinGroupRequestData join(String group, String member) {
        JoinGroupRequestProtocolCollection protocols = new JoinGroupRequestProtocolCollection();
        for (String name : List.of("range", "roundrobin")) {
            protocols.add(new JoinGroupRequestProtocol().setName(name).setMetadata(METADATA));
        }
        return new JoinGroupRequestData()
            .setGroupId(group)
            .setMemberId(member)
            .setSessionTimeoutMs(45_000)
            .setRebalanceTimeoutMs(300_000)
            .setProtocolType("consumer")
            .setProtocols(protocols);
    }

    @Benchmark
    public HeartbeatResponseData heartbeat() {
        HeartbeatResponseData response =
            host.write(host.groups.classicGroupHeartbeat(OTHERS, heartbeats[indexes.next(heartbeats.length)]));
        check(response.errorCode());
        return response;
    }

    /** All members rejoin, the leader first, and sync. */
    @Benchmark
    public void rebalance() {
        List<JoinGroupRequestData> members = joins.get(next++ % LARGE);
        List<CompletableFuture<JoinGroupResponseData>> joined = new ArrayList<>(MEMBERS);
        for (JoinGroupRequestData member : members) {
            CompletableFuture<JoinGroupResponseData> response = new CompletableFuture<>();
            host.write(host.groups.classicGroupJoin(JOINS, member, response, false));
            joined.add(response);
        }
        JoinGroupResponseData leader = joined.get(0).join();
        check(leader.errorCode());
        List<SyncGroupRequestAssignment> assignments = leader.members().stream()
            .map(member -> new SyncGroupRequestAssignment().setMemberId(member.memberId()).setAssignment(ASSIGNMENT))
            .toList();
        List<CompletableFuture<SyncGroupResponseData>> synced = new ArrayList<>(MEMBERS);
        for (JoinGroupRequestData member : members) {
            CompletableFuture<SyncGroupResponseData> response = new CompletableFuture<>();
            host.write(host.groups.classicGroupSync(OTHERS, new SyncGroupRequestData()
                .setGroupId(member.groupId())
                .setMemberId(member.memberId())
                .setGenerationId(leader.generationId())
                .setProtocolType("consumer")
                .setProtocolName("range")
                .setAssignments(synced.isEmpty() ? assignments : List.of()), response));
            synced.add(response);
        }
        synced.forEach(response -> check(response.join().errorCode()));
    }

    private static void check(short error) {
        if (error != 0) {
            throw new IllegalStateException("error " + error);
        }
    }
}
