import java.io.PrintWriter;
import java.lang.reflect.Field;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.List;
import java.util.zip.CRC32C;
import org.apache.kafka.common.message.RequestHeaderData;
import org.apache.kafka.common.message.ResponseHeaderData;
import org.apache.kafka.common.message.StreamsGroupDescribeRequestData;
import org.apache.kafka.common.message.StreamsGroupDescribeResponseData;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData;
import org.apache.kafka.common.message.StreamsGroupHeartbeatResponseData;
import org.apache.kafka.common.message.StreamsGroupTopologyDescriptionUpdateRequestData;
import org.apache.kafka.common.message.StreamsGroupTopologyDescriptionUpdateRequestData.TopologyDescriptionNode;
import org.apache.kafka.common.message.StreamsGroupTopologyDescriptionUpdateResponseData;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.protocol.Message;
import org.apache.kafka.common.protocol.MessageUtil;
import org.apache.kafka.common.requests.AbstractRequest;

/** Writes the messages of streams groups at each version, and what becomes of altered requests, by Kafka's own classes. */
public final class Streams {
    private static final HexFormat HEX = HexFormat.of();
    /** What each byte of a request's body is replaced with in turn. */
    private static final byte[] ALTERATIONS = HEX.parseHex("0001027f80edff");

    private Streams() {}

    public static void main(String[] arguments) throws Exception {
        try (PrintWriter out = new PrintWriter(Files.newBufferedWriter(Path.of(arguments[0])))) {
            for (ApiKeys key : List.of(ApiKeys.STREAMS_GROUP_HEARTBEAT, ApiKeys.STREAMS_GROUP_DESCRIBE,
                    ApiKeys.STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE)) {
                for (short version : key.allVersions()) {
                    write(out, key, version);
                }
            }
        }
    }

    private static void write(PrintWriter out, ApiKeys key, short version) throws Exception {
        String api = " " + key.id + " " + version + " ";
        String request = api + HEX.formatHex(bytes(new RequestHeaderData().setRequestApiKey(key.id).setRequestApiVersion(version)
            .setCorrelationId(7).setClientId("client"), key.requestHeaderVersion(version)));
        String response = api + HEX.formatHex(bytes(new ResponseHeaderData().setCorrelationId(7), key.responseHeaderVersion(version)));
        List<Message> requests = switch (key) {
            case STREAMS_GROUP_HEARTBEAT -> List.of(join(), report());
            case STREAMS_GROUP_DESCRIBE -> List.of(new StreamsGroupDescribeRequestData().setGroupIds(List.of("words", "gone"))
                .setIncludeAuthorizedOperations(true).setIncludeTopologyDescription(version > 0));
            default -> List.of(push());
        };
        for (Message message : requests) {
            byte[] body = bytes(message, version);
            out.println("request" + request + HEX.formatHex(body));
            out.println("altered" + api + altered(key, version, body));
        }
        Message served = switch (key) {
            case STREAMS_GROUP_HEARTBEAT -> heartbeat().setTopologyDescriptionRequired(version > 0);
            case STREAMS_GROUP_DESCRIBE -> described(version);
            default -> new StreamsGroupTopologyDescriptionUpdateResponseData().setErrorCode((short) 135).setErrorMessage("too large");
        };
        out.println("response" + response + HEX.formatHex(bytes(served, version)));
        Message refused = parse(key, version, bytes(requests.get(0), version)).getErrorResponse(Errors.NOT_COORDINATOR.exception()).data();
        out.println("refused" + response + HEX.formatHex(bytes(refused, version)));
    }

    private static byte[] bytes(Message message, short version) {
        ByteBuffer buffer = MessageUtil.toByteBufferAccessor(message, version).buffer();
        return Arrays.copyOf(buffer.array(), buffer.limit());
    }

    private static AbstractRequest parse(ApiKeys key, short version, byte[] body) {
        return AbstractRequest.parseRequest(key, version, new ByteBufferAccessor(ByteBuffer.wrap(body))).request;
    }

    /** For each alteration, the CRC-32C of the body that Kafka reads and writes again; 0 if it refuses the body. */
    private static String altered(ApiKeys key, short version, byte[] body) throws ReflectiveOperationException {
        StringBuilder checksums = new StringBuilder();
        for (int offset = 0; offset < body.length; offset++) {
            for (byte value : ALTERATIONS) {
                byte[] altered = body.clone();
                altered[offset] = value;
                CRC32C checksum = new CRC32C();
                try {
                    Message read = parse(key, version, altered).data();
                    dropUnknownTags(read);
                    checksum.update(bytes(read, version));
                } catch (RuntimeException refused) {
                    checksum.reset();
                }
                checksums.append(HEX.toHexDigits((int) checksum.getValue()));
            }
        }
        return checksums.toString();
    }

    private static void dropUnknownTags(Object value) throws ReflectiveOperationException {
        if (value instanceof Message message) {
            message.unknownTaggedFields().clear();
            for (Field field : message.getClass().getDeclaredFields()) {
                field.setAccessible(true);
                dropUnknownTags(field.get(message));
            }
        } else if (value instanceof List<?> list) {
            for (Object element : list) {
                dropUnknownTags(element);
            }
        }
    }

    private static StreamsGroupHeartbeatRequestData join() {
        var changelog = new StreamsGroupHeartbeatRequestData.TopicInfo().setName("log").setReplicationFactor((short) 3)
            .setTopicConfigs(List.of(new StreamsGroupHeartbeatRequestData.KeyValue().setKey("cleanup.policy").setValue("compact")));
        var subtopology = new StreamsGroupHeartbeatRequestData.Subtopology().setSubtopologyId("0").setSourceTopics(List.of("orders"))
            .setStateChangelogTopics(List.of(changelog)).setRepartitionSinkTopics(List.of("out"))
            .setRepartitionSourceTopics(List.of(new StreamsGroupHeartbeatRequestData.TopicInfo().setName("in").setPartitions(2)))
            .setCopartitionGroups(List.of(new StreamsGroupHeartbeatRequestData.CopartitionGroup().setSourceTopics(List.of((short) 0))));
        return new StreamsGroupHeartbeatRequestData().setGroupId("words").setMemberId("m").setEndpointInformationEpoch(-1)
            .setInstanceId("i").setRackId("r").setRebalanceTimeoutMs(300_000)
            .setTopology(new StreamsGroupHeartbeatRequestData.Topology().setEpoch(4).setSubtopologies(List.of(subtopology)))
            .setActiveTasks(List.of()).setStandbyTasks(List.of()).setWarmupTasks(List.of()).setProcessId("p")
            .setUserEndpoint(new StreamsGroupHeartbeatRequestData.Endpoint().setHost("h").setPort(40_000))
            .setClientTags(List.of(new StreamsGroupHeartbeatRequestData.KeyValue().setKey("zone").setValue("a")));
    }

    private static StreamsGroupHeartbeatRequestData report() {
        return new StreamsGroupHeartbeatRequestData().setGroupId("words").setMemberId("m").setMemberEpoch(2).setEndpointInformationEpoch(3)
            .setActiveTasks(List.of(new StreamsGroupHeartbeatRequestData.TaskIds().setSubtopologyId("0").setPartitions(List.of(0, 1))))
            .setStandbyTasks(List.of(new StreamsGroupHeartbeatRequestData.TaskIds().setSubtopologyId("1").setPartitions(List.of(2))))
            .setWarmupTasks(List.of(new StreamsGroupHeartbeatRequestData.TaskIds().setSubtopologyId("2").setPartitions(List.of(3))))
            .setTaskOffsets(List.of(new StreamsGroupHeartbeatRequestData.TaskOffset().setSubtopologyId("0").setPartition(1).setOffset(5)))
            .setTaskEndOffsets(List.of(new StreamsGroupHeartbeatRequestData.TaskOffset().setSubtopologyId("0").setPartition(1).setOffset(9)))
            .setShutdownApplication(true);
    }

    private static StreamsGroupTopologyDescriptionUpdateRequestData push() {
        var source = new TopologyDescriptionNode().setName("a").setNodeType((byte) 1).setSourceTopics(List.of("orders"))
            .setSuccessors(List.of("b"));
        var processor = new TopologyDescriptionNode().setName("b").setNodeType((byte) 2).setStores(List.of("counts"));
        var sink = new TopologyDescriptionNode().setName("c").setNodeType((byte) 3).setSinkTopic("out");
        return new StreamsGroupTopologyDescriptionUpdateRequestData().setGroupId("words").setMemberId("m").setTopologyEpoch(4)
            .setTopologyDescription(new StreamsGroupTopologyDescriptionUpdateRequestData.TopologyDescription()
                .setSubtopologies(List.of(new StreamsGroupTopologyDescriptionUpdateRequestData.TopologyDescriptionSubtopology()
                    .setSubtopologyId("0").setNodes(List.of(source, processor, sink))))
                .setGlobalStores(List.of(new StreamsGroupTopologyDescriptionUpdateRequestData.TopologyDescriptionGlobalStore()
                    .setSource(source).setProcessor(processor))));
    }

    private static StreamsGroupHeartbeatResponseData heartbeat() {
        return new StreamsGroupHeartbeatResponseData().setMemberId("m").setMemberEpoch(2).setHeartbeatIntervalMs(5_000)
            .setTaskOffsetIntervalMs(60_000).setAcceptableRecoveryLag(10_000).setEndpointInformationEpoch(3)
            .setStatus(List.of(new StreamsGroupHeartbeatResponseData.Status().setStatusCode((byte) 5).setStatusDetail("delayed")))
            .setActiveTasks(List.of(new StreamsGroupHeartbeatResponseData.TaskIds().setSubtopologyId("0").setPartitions(List.of(0, 1)),
                new StreamsGroupHeartbeatResponseData.TaskIds().setSubtopologyId("1").setPartitions(List.of(0))))
            .setStandbyTasks(List.of(new StreamsGroupHeartbeatResponseData.TaskIds().setSubtopologyId("1").setPartitions(List.of(2))))
            .setWarmupTasks(List.of())
            .setPartitionsByUserEndpoint(List.of(new StreamsGroupHeartbeatResponseData.EndpointToPartitions()
                .setUserEndpoint(new StreamsGroupHeartbeatResponseData.Endpoint().setHost("h").setPort(40_000))
                .setActivePartitions(List.of(
                    new StreamsGroupHeartbeatResponseData.TopicPartition().setTopic("orders").setPartitions(List.of(0, 1))))
                .setStandbyPartitions(List.of(
                    new StreamsGroupHeartbeatResponseData.TopicPartition().setTopic("in").setPartitions(List.of(2))))));
    }

    /** The group after the join, the push, and a heartbeat with the task offsets of the report. */
    private static StreamsGroupDescribeResponseData described(short version) {
        var changelog = new StreamsGroupDescribeResponseData.TopicInfo().setName("log").setPartitions(2).setReplicationFactor((short) 3)
            .setTopicConfigs(List.of(new StreamsGroupDescribeResponseData.KeyValue().setKey("cleanup.policy").setValue("compact")));
        var subtopology = new StreamsGroupDescribeResponseData.Subtopology().setSubtopologyId("0").setSourceTopics(List.of("orders"))
            .setStateChangelogTopics(List.of(changelog)).setRepartitionSinkTopics(List.of("out"))
            .setRepartitionSourceTopics(List.of(new StreamsGroupDescribeResponseData.TopicInfo().setName("in").setPartitions(2)));
        var tasks = new StreamsGroupDescribeResponseData.Assignment()
            .setActiveTasks(List.of(new StreamsGroupDescribeResponseData.TaskIds().setSubtopologyId("0").setPartitions(List.of(0, 1))));
        var member = new StreamsGroupDescribeResponseData.Member().setMemberId("m").setMemberEpoch(2).setInstanceId("i").setRackId("r")
            .setClientId("client").setClientHost("/10.0.0.1").setTopologyEpoch(4).setProcessId("p")
            .setUserEndpoint(new StreamsGroupDescribeResponseData.Endpoint().setHost("h").setPort(40_000))
            .setClientTags(List.of(new StreamsGroupDescribeResponseData.KeyValue().setKey("zone").setValue("a")))
            .setTaskOffsets(List.of(new StreamsGroupDescribeResponseData.TaskOffset().setSubtopologyId("0").setPartition(1).setOffset(5)))
            .setTaskEndOffsets(List.of(new StreamsGroupDescribeResponseData.TaskOffset().setSubtopologyId("0").setPartition(1).setOffset(9)))
            .setAssignment(tasks).setTargetAssignment(tasks);
        // READ, DELETE, DESCRIBE, DESCRIBE_CONFIGS and ALTER_CONFIGS.
        var group = new StreamsGroupDescribeResponseData.DescribedGroup().setGroupId("words").setGroupState("Stable").setGroupEpoch(2)
            .setAssignmentEpoch(2).setMembers(List.of(member)).setAuthorizedOperations(0xd48).setAssignorName("sticky")
            .setTopology(new StreamsGroupDescribeResponseData.Topology().setEpoch(4).setSubtopologies(List.of(subtopology)));
        if (version > 0) {
            // The two messages have the same layout of a description.
            var pushed = MessageUtil.toByteBufferAccessor(push().topologyDescription(), (short) 0);
            group.setTopologyDescription(new StreamsGroupDescribeResponseData.TopologyDescription(pushed, version))
                .setTopologyDescriptionStatus((byte) 3);
        }
        var gone = new StreamsGroupDescribeResponseData.DescribedGroup().setGroupId("gone").setErrorCode(Errors.GROUP_ID_NOT_FOUND.code())
            .setErrorMessage("Group gone not found.");
        return new StreamsGroupDescribeResponseData().setGroups(List.of(group, gone));
    }
}
