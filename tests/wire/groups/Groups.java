import java.io.PrintWriter;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HexFormat;
import java.util.List;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.message.ConsumerGroupDescribeRequestData;
import org.apache.kafka.common.message.ConsumerGroupDescribeResponseData;
import org.apache.kafka.common.message.ConsumerGroupHeartbeatRequestData;
import org.apache.kafka.common.message.ConsumerGroupHeartbeatResponseData;
import org.apache.kafka.common.message.DeleteGroupsRequestData;
import org.apache.kafka.common.message.DeleteGroupsResponseData;
import org.apache.kafka.common.message.DescribeGroupsRequestData;
import org.apache.kafka.common.message.DescribeGroupsResponseData;
import org.apache.kafka.common.message.HeartbeatRequestData;
import org.apache.kafka.common.message.HeartbeatResponseData;
import org.apache.kafka.common.message.JoinGroupRequestData;
import org.apache.kafka.common.message.JoinGroupResponseData;
import org.apache.kafka.common.message.LeaveGroupRequestData;
import org.apache.kafka.common.message.LeaveGroupRequestData.MemberIdentity;
import org.apache.kafka.common.message.LeaveGroupResponseData;
import org.apache.kafka.common.message.LeaveGroupResponseData.MemberResponse;
import org.apache.kafka.common.message.ListGroupsRequestData;
import org.apache.kafka.common.message.ListGroupsResponseData;
import org.apache.kafka.common.message.OffsetCommitRequestData;
import org.apache.kafka.common.message.OffsetCommitResponseData;
import org.apache.kafka.common.message.OffsetDeleteRequestData;
import org.apache.kafka.common.message.OffsetDeleteResponseData;
import org.apache.kafka.common.message.OffsetFetchRequestData;
import org.apache.kafka.common.message.OffsetFetchResponseData.OffsetFetchResponseGroup;
import org.apache.kafka.common.message.OffsetFetchResponseData.OffsetFetchResponsePartitions;
import org.apache.kafka.common.message.OffsetFetchResponseData.OffsetFetchResponseTopics;
import org.apache.kafka.common.message.RequestHeaderData;
import org.apache.kafka.common.message.ResponseHeaderData;
import org.apache.kafka.common.message.SyncGroupRequestData;
import org.apache.kafka.common.message.SyncGroupResponseData;
import org.apache.kafka.common.message.TxnOffsetCommitRequestData;
import org.apache.kafka.common.message.TxnOffsetCommitResponseData;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.protocol.Message;
import org.apache.kafka.common.protocol.ObjectSerializationCache;
import org.apache.kafka.common.requests.AbstractRequest;
import org.apache.kafka.common.requests.JoinGroupResponse;
import org.apache.kafka.common.requests.LeaveGroupResponse;
import org.apache.kafka.common.requests.OffsetCommitResponse;
import org.apache.kafka.common.requests.OffsetDeleteResponse;
import org.apache.kafka.common.requests.OffsetFetchResponse;
import org.apache.kafka.common.requests.TxnOffsetCommitResponse;

/** Writes a request of each API of groups, the response, and that of another broker, at each version, by Kafka's own classes. */
public final class Groups {
    private static final String GROUP = "billing";
    private static final Uuid ORDERS = new Uuid(0, 1);
    private static final Uuid USERS = new Uuid(0, 2);
    /** A topic that does not exist. */
    private static final Uuid GONE = new Uuid(0, 3);

    private final PrintWriter out;

    private Groups(PrintWriter out) {
        this.out = out;
    }

    public static void main(String[] arguments) throws Exception {
        try (PrintWriter out = new PrintWriter(Files.newBufferedWriter(Path.of(arguments[0])))) {
            Groups groups = new Groups(out);
            for (ApiKeys key : List.of(ApiKeys.OFFSET_COMMIT, ApiKeys.OFFSET_FETCH, ApiKeys.JOIN_GROUP, ApiKeys.HEARTBEAT,
                    ApiKeys.LEAVE_GROUP, ApiKeys.SYNC_GROUP, ApiKeys.DESCRIBE_GROUPS, ApiKeys.LIST_GROUPS, ApiKeys.TXN_OFFSET_COMMIT,
                    ApiKeys.DELETE_GROUPS, ApiKeys.OFFSET_DELETE, ApiKeys.CONSUMER_GROUP_HEARTBEAT,
                    ApiKeys.CONSUMER_GROUP_DESCRIBE)) {
                for (short version = key.oldestVersion(); version <= key.latestVersion(false); version++) {
                    RequestHeaderData request = new RequestHeaderData().setRequestApiKey(key.id).setRequestApiVersion(version)
                        .setCorrelationId(7).setClientId("c");
                    groups.emit("request", key, version, request, key.requestHeaderVersion(version), request(key, version));
                    ResponseHeaderData response = new ResponseHeaderData().setCorrelationId(7);
                    groups.emit("response", key, version, response, key.responseHeaderVersion(version), response(key, version));
                    groups.emit("refused", key, version, response, key.responseHeaderVersion(version), refused(key, version));
                }
            }
        }
    }

    private void emit(String side, ApiKeys key, short version, Message header, short headerVersion, Message body) {
        ObjectSerializationCache cache = new ObjectSerializationCache();
        ByteBuffer bytes = ByteBuffer.allocate(header.size(cache, headerVersion) + body.size(cache, version));
        header.write(new ByteBufferAccessor(bytes), cache, headerVersion);
        body.write(new ByteBufferAccessor(bytes), cache, version);
        out.println(side + " " + key.id + " " + version + " " + HexFormat.of().formatHex(bytes.array()));
    }

    /** Kafka's response if the broker does not coordinate the group. */
    private static Message refused(ApiKeys key, short version) {
        Message request = request(key, version);
        ObjectSerializationCache cache = new ObjectSerializationCache();
        ByteBuffer bytes = ByteBuffer.allocate(request.size(cache, version));
        request.write(new ByteBufferAccessor(bytes), cache, version);
        return AbstractRequest.parseRequest(key, version, new ByteBufferAccessor(bytes.flip())).request
            .getErrorResponse(Errors.NOT_COORDINATOR.exception()).data();
    }

    private static byte[] bytes(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }

    private static Message request(ApiKeys key, short version) {
        return switch (key) {
            case JOIN_GROUP -> {
                JoinGroupRequestData.JoinGroupRequestProtocolCollection protocols =
                    new JoinGroupRequestData.JoinGroupRequestProtocolCollection();
                protocols.add(new JoinGroupRequestData.JoinGroupRequestProtocol().setName("range").setMetadata(bytes("one")));
                protocols.add(new JoinGroupRequestData.JoinGroupRequestProtocol().setName("sticky").setMetadata(bytes("two")));
                yield new JoinGroupRequestData().setGroupId(GROUP).setSessionTimeoutMs(45_000).setRebalanceTimeoutMs(300_000)
                    .setMemberId("m-1").setGroupInstanceId(version < 5 ? null : "i-1").setProtocolType("consumer")
                    .setProtocols(protocols);
            }
            case SYNC_GROUP -> new SyncGroupRequestData().setGroupId(GROUP).setGenerationId(3).setMemberId("m-1")
                .setGroupInstanceId(version < 3 ? null : "i-1").setProtocolType("consumer").setProtocolName("range")
                .setAssignments(List.of(
                    new SyncGroupRequestData.SyncGroupRequestAssignment().setMemberId("m-1").setAssignment(bytes("all")),
                    new SyncGroupRequestData.SyncGroupRequestAssignment().setMemberId("m-2").setAssignment(bytes("none"))));
            case HEARTBEAT -> new HeartbeatRequestData().setGroupId(GROUP).setGenerationId(3).setMemberId("m-1")
                .setGroupInstanceId(version < 3 ? null : "i-1");
            case LEAVE_GROUP -> version < 3
                ? new LeaveGroupRequestData().setGroupId(GROUP).setMemberId("m-1")
                : new LeaveGroupRequestData().setGroupId(GROUP).setMembers(List.of(
                    new MemberIdentity().setMemberId("m-1").setGroupInstanceId("i-1"), new MemberIdentity().setMemberId("m-9")));
            case OFFSET_COMMIT -> new OffsetCommitRequestData().setGroupId("simple").setTopics(List.of(
                committed("orders", ORDERS, 9, 0), committed("gone", GONE, 0), committed("users", USERS, 1)));
            case TXN_OFFSET_COMMIT -> new TxnOffsetCommitRequestData().setTransactionalId("payments-0").setGroupId("simple")
                .setProducerId(4_000).setProducerEpoch((short) 5).setTopics(List.of(
                    staged("orders", ORDERS, 9, 0), staged("gone", GONE, 0), staged("users", USERS, 1)));
            case OFFSET_FETCH -> version < 8
                ? new OffsetFetchRequestData().setGroupId(GROUP).setRequireStable(version >= 7).setTopics(List.of(
                    new OffsetFetchRequestData.OffsetFetchRequestTopic().setName("orders").setPartitionIndexes(List.of(0, 1)),
                    new OffsetFetchRequestData.OffsetFetchRequestTopic().setName("gone").setPartitionIndexes(List.of(0))))
                : new OffsetFetchRequestData().setRequireStable(true).setGroups(List.of(
                    new OffsetFetchRequestData.OffsetFetchRequestGroup().setGroupId(GROUP).setTopics(List.of(
                        fetched("gone", GONE, 0), fetched("orders", ORDERS, 0, 1))),
                    new OffsetFetchRequestData.OffsetFetchRequestGroup().setGroupId("simple").setTopics(null)));
            case OFFSET_DELETE -> {
                OffsetDeleteRequestData.OffsetDeleteRequestTopicCollection topics =
                    new OffsetDeleteRequestData.OffsetDeleteRequestTopicCollection();
                topics.add(deleted("orders", 0, 9));
                topics.add(deleted("gone", 0));
                topics.add(deleted("users", 1));
                yield new OffsetDeleteRequestData().setGroupId("simple").setTopics(topics);
            }
            case DESCRIBE_GROUPS -> new DescribeGroupsRequestData().setGroups(List.of(GROUP, "nobody"));
            case LIST_GROUPS -> new ListGroupsRequestData().setStatesFilter(version < 4 ? List.of() : List.of("stable"))
                .setTypesFilter(version < 5 ? List.of() : List.of("Classic"));
            case DELETE_GROUPS -> new DeleteGroupsRequestData().setGroupsNames(List.of("simple", GROUP, "nobody"));
            case CONSUMER_GROUP_HEARTBEAT -> new ConsumerGroupHeartbeatRequestData().setGroupId("audit").setMemberId("m-1")
                .setMemberEpoch(0).setRackId("a").setRebalanceTimeoutMs(300_000).setSubscribedTopicNames(List.of("orders"))
                .setSubscribedTopicRegex(version < 1 ? null : "").setServerAssignor("range").setTopicPartitions(List.of());
            case CONSUMER_GROUP_DESCRIBE -> new ConsumerGroupDescribeRequestData().setGroupIds(List.of("audit", "nobody"));
            default -> throw new IllegalArgumentException(key.name);
        };
    }

    private static OffsetCommitRequestData.OffsetCommitRequestTopic committed(String topic, Uuid id, int... partitions) {
        OffsetCommitRequestData.OffsetCommitRequestTopic committed =
            new OffsetCommitRequestData.OffsetCommitRequestTopic().setName(topic).setTopicId(id);
        for (int partition : partitions) {
            committed.partitions().add(new OffsetCommitRequestData.OffsetCommitRequestPartition().setPartitionIndex(partition)
                .setCommittedOffset(42).setCommittedLeaderEpoch(5).setCommittedMetadata(partition == 1 ? "too long" : "note"));
        }
        return committed;
    }

    private static TxnOffsetCommitRequestData.TxnOffsetCommitRequestTopic staged(String topic, Uuid id, int... partitions) {
        TxnOffsetCommitRequestData.TxnOffsetCommitRequestTopic staged =
            new TxnOffsetCommitRequestData.TxnOffsetCommitRequestTopic().setName(topic).setTopicId(id);
        for (int partition : partitions) {
            staged.partitions().add(new TxnOffsetCommitRequestData.TxnOffsetCommitRequestPartition().setPartitionIndex(partition)
                .setCommittedOffset(42).setCommittedLeaderEpoch(5).setCommittedMetadata(partition == 1 ? "too long" : "note"));
        }
        return staged;
    }

    private static OffsetFetchRequestData.OffsetFetchRequestTopics fetched(String topic, Uuid id, Integer... partitions) {
        return new OffsetFetchRequestData.OffsetFetchRequestTopics().setName(topic).setTopicId(id)
            .setPartitionIndexes(List.of(partitions));
    }

    private static OffsetDeleteRequestData.OffsetDeleteRequestTopic deleted(String topic, int... partitions) {
        OffsetDeleteRequestData.OffsetDeleteRequestTopic deleted =
            new OffsetDeleteRequestData.OffsetDeleteRequestTopic().setName(topic);
        for (int partition : partitions) {
            deleted.partitions().add(new OffsetDeleteRequestData.OffsetDeleteRequestPartition().setPartitionIndex(partition));
        }
        return deleted;
    }

    private static Message response(ApiKeys key, short version) {
        return switch (key) {
            case JOIN_GROUP -> new JoinGroupResponse(new JoinGroupResponseData().setGenerationId(4).setProtocolType("consumer")
                .setProtocolName("range").setLeader("m-1").setMemberId("m-1").setMembers(List.of(
                    new JoinGroupResponseData.JoinGroupResponseMember().setMemberId("m-1").setGroupInstanceId("i-1")
                        .setMetadata(bytes("one")))), version).data();
            case SYNC_GROUP -> new SyncGroupResponseData().setProtocolType("consumer").setProtocolName("range")
                .setAssignment(bytes("all"));
            case HEARTBEAT -> new HeartbeatResponseData();
            case LEAVE_GROUP -> {
                MemberResponse one = new MemberResponse().setMemberId("m-1").setGroupInstanceId(version < 3 ? null : "i-1");
                MemberResponse other = new MemberResponse().setMemberId("m-9").setGroupInstanceId(null).setErrorCode(Errors.UNKNOWN_MEMBER_ID.code());
                yield new LeaveGroupResponse(new LeaveGroupResponseData().setMembers(version < 3 ? List.of(one) : List.of(one, other)),
                    version).data();
            }
            case OFFSET_COMMIT -> {
                boolean byId = OffsetCommitResponse.useTopicIds(version);
                OffsetCommitResponseData coordinator = new OffsetCommitResponseData().setTopics(List.of(
                    committed("orders", ORDERS, 0, Errors.NONE), committed("users", USERS, 1, Errors.OFFSET_METADATA_TOO_LARGE)));
                yield OffsetCommitResponse.newBuilder(byId)
                    .addPartition(ORDERS, "orders", 9, Errors.UNKNOWN_TOPIC_OR_PARTITION)
                    .addPartition(GONE, "gone", 0, byId ? Errors.UNKNOWN_TOPIC_ID : Errors.UNKNOWN_TOPIC_OR_PARTITION)
                    .merge(coordinator).build().data();
            }
            case TXN_OFFSET_COMMIT -> {
                boolean byId = TxnOffsetCommitResponse.useTopicIds(version);
                TxnOffsetCommitResponseData coordinator = new TxnOffsetCommitResponseData().setTopics(List.of(
                    staged("orders", ORDERS, 0, Errors.NONE), staged("users", USERS, 1, Errors.OFFSET_METADATA_TOO_LARGE)));
                yield TxnOffsetCommitResponse.newBuilder(byId)
                    .addPartition(ORDERS, "orders", 9, Errors.UNKNOWN_TOPIC_OR_PARTITION)
                    .addPartition(GONE, "gone", 0, byId ? Errors.UNKNOWN_TOPIC_ID : Errors.UNKNOWN_TOPIC_OR_PARTITION)
                    .merge(coordinator).build().data();
            }
            case OFFSET_FETCH -> {
                OffsetFetchResponsePartitions present = new OffsetFetchResponsePartitions().setPartitionIndex(0)
                    .setCommittedOffset(42).setCommittedLeaderEpoch(5).setMetadata("note");
                OffsetFetchResponseTopics orders = topic("orders", ORDERS, present, absent(1, Errors.NONE));
                OffsetFetchResponseTopics gone =
                    topic("gone", GONE, absent(0, version < 10 ? Errors.NONE : Errors.UNKNOWN_TOPIC_ID));
                OffsetFetchResponseGroup billing = new OffsetFetchResponseGroup().setGroupId(GROUP)
                    .setTopics(version == 8 || version == 9 ? List.of(gone, orders) : List.of(orders, gone));
                OffsetFetchResponseGroup simple =
                    new OffsetFetchResponseGroup().setGroupId("simple").setTopics(List.of(topic("orders", ORDERS, present)));
                yield new OffsetFetchResponse.Builder(version < 8 ? List.of(billing) : List.of(billing, simple)).build(version).data();
            }
            case OFFSET_DELETE -> {
                OffsetDeleteResponseData.OffsetDeleteResponseTopicCollection topics =
                    new OffsetDeleteResponseData.OffsetDeleteResponseTopicCollection();
                for (String topic : List.of("orders", "users")) {
                    OffsetDeleteResponseData.OffsetDeleteResponsePartitionCollection partitions =
                        new OffsetDeleteResponseData.OffsetDeleteResponsePartitionCollection();
                    partitions.add(new OffsetDeleteResponseData.OffsetDeleteResponsePartition()
                        .setPartitionIndex(topic.equals("users") ? 1 : 0));
                    topics.add(new OffsetDeleteResponseData.OffsetDeleteResponseTopic().setName(topic).setPartitions(partitions));
                }
                yield new OffsetDeleteResponse.Builder().addPartition("orders", 9, Errors.UNKNOWN_TOPIC_OR_PARTITION)
                    .addPartition("gone", 0, Errors.UNKNOWN_TOPIC_OR_PARTITION)
                    .merge(new OffsetDeleteResponseData().setTopics(topics)).build().data();
            }
            case DESCRIBE_GROUPS -> {
                DescribeGroupsResponseData.DescribedGroup nobody =
                    new DescribeGroupsResponseData.DescribedGroup().setGroupId("nobody").setGroupState("Dead");
                if (version >= 6) {
                    nobody.setErrorCode(Errors.GROUP_ID_NOT_FOUND.code()).setErrorMessage("Group nobody not found.");
                }
                yield new DescribeGroupsResponseData().setGroups(List.of(
                    new DescribeGroupsResponseData.DescribedGroup().setGroupId(GROUP).setGroupState("Stable")
                        .setProtocolType("consumer").setProtocolData("range").setMembers(List.of(
                            described("m-1", "i-1", "one", "all"), described("m-2", null, "other", "none"))),
                    nobody));
            }
            case LIST_GROUPS -> {
                ListGroupsResponseData.ListedGroup billing = new ListGroupsResponseData.ListedGroup().setGroupId(GROUP)
                    .setProtocolType("consumer").setGroupState("Stable").setGroupType("classic");
                ListGroupsResponseData.ListedGroup simple = new ListGroupsResponseData.ListedGroup().setGroupId("simple");
                yield new ListGroupsResponseData().setGroups(version < 4 ? List.of(billing, simple) : List.of(billing));
            }
            case DELETE_GROUPS -> {
                DeleteGroupsResponseData.DeletableGroupResultCollection results =
                    new DeleteGroupsResponseData.DeletableGroupResultCollection();
                results.add(new DeleteGroupsResponseData.DeletableGroupResult().setGroupId("simple"));
                results.add(new DeleteGroupsResponseData.DeletableGroupResult().setGroupId(GROUP)
                    .setErrorCode(Errors.NON_EMPTY_GROUP.code()));
                results.add(new DeleteGroupsResponseData.DeletableGroupResult().setGroupId("nobody")
                    .setErrorCode(Errors.GROUP_ID_NOT_FOUND.code()));
                yield new DeleteGroupsResponseData().setResults(results);
            }
            case CONSUMER_GROUP_HEARTBEAT -> new ConsumerGroupHeartbeatResponseData().setMemberId("m-1").setMemberEpoch(2)
                .setHeartbeatIntervalMs(5_000).setAssignment(new ConsumerGroupHeartbeatResponseData.Assignment()
                    .setTopicPartitions(List.of(new ConsumerGroupHeartbeatResponseData.TopicPartitions().setTopicId(ORDERS)
                        .setPartitions(List.of(0, 1)))));
            case CONSUMER_GROUP_DESCRIBE -> {
                ConsumerGroupDescribeResponseData.Assignment assignment = new ConsumerGroupDescribeResponseData.Assignment()
                    .setTopicPartitions(List.of(new ConsumerGroupDescribeResponseData.TopicPartitions().setTopicId(ORDERS)
                        .setTopicName("orders").setPartitions(List.of(0, 1))));
                yield new ConsumerGroupDescribeResponseData().setGroups(List.of(
                    new ConsumerGroupDescribeResponseData.DescribedGroup().setGroupId("audit").setGroupState("Stable").setGroupEpoch(2)
                        .setAssignmentEpoch(2).setAssignorName("range").setMembers(List.of(
                            new ConsumerGroupDescribeResponseData.Member().setMemberId("m-1").setRackId("a").setMemberEpoch(2)
                                .setClientId("c").setClientHost("/10.0.0.1").setSubscribedTopicNames(List.of("orders"))
                                .setSubscribedTopicRegex("").setAssignment(assignment).setTargetAssignment(assignment)
                                .setMemberType((byte) 1))),
                    new ConsumerGroupDescribeResponseData.DescribedGroup().setGroupId("nobody")
                        .setErrorCode(Errors.GROUP_ID_NOT_FOUND.code()).setErrorMessage("Group nobody not found.")));
            }
            default -> throw new IllegalArgumentException(key.name);
        };
    }

    private static OffsetCommitResponseData.OffsetCommitResponseTopic committed(String topic, Uuid id, int partition, Errors error) {
        OffsetCommitResponseData.OffsetCommitResponseTopic committed =
            new OffsetCommitResponseData.OffsetCommitResponseTopic().setName(topic).setTopicId(id);
        committed.partitions().add(new OffsetCommitResponseData.OffsetCommitResponsePartition().setPartitionIndex(partition)
            .setErrorCode(error.code()));
        return committed;
    }

    private static TxnOffsetCommitResponseData.TxnOffsetCommitResponseTopic staged(String topic, Uuid id, int partition, Errors error) {
        TxnOffsetCommitResponseData.TxnOffsetCommitResponseTopic staged =
            new TxnOffsetCommitResponseData.TxnOffsetCommitResponseTopic().setName(topic).setTopicId(id);
        staged.partitions().add(new TxnOffsetCommitResponseData.TxnOffsetCommitResponsePartition().setPartitionIndex(partition)
            .setErrorCode(error.code()));
        return staged;
    }

    private static OffsetFetchResponseTopics topic(String topic, Uuid id, OffsetFetchResponsePartitions... partitions) {
        return new OffsetFetchResponseTopics().setName(topic).setTopicId(id).setPartitions(List.of(partitions));
    }

    private static OffsetFetchResponsePartitions absent(int partition, Errors error) {
        return new OffsetFetchResponsePartitions().setPartitionIndex(partition).setCommittedOffset(-1).setErrorCode(error.code());
    }

    private static DescribeGroupsResponseData.DescribedGroupMember described(
            String id, String instance, String metadata, String assignment) {
        return new DescribeGroupsResponseData.DescribedGroupMember().setMemberId(id).setGroupInstanceId(instance).setClientId("c")
            .setClientHost("/10.0.0.1").setMemberMetadata(bytes(metadata)).setMemberAssignment(bytes(assignment));
    }
}
