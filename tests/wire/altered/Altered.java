import java.io.PrintWriter;
import java.lang.reflect.Field;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.HexFormat;
import java.util.List;
import java.util.Random;
import java.util.TreeMap;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.message.RequestHeaderData;
import org.apache.kafka.common.message.ResponseHeaderData;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.protocol.Message;
import org.apache.kafka.common.protocol.ObjectSerializationCache;
import org.apache.kafka.common.protocol.types.BoundField;
import org.apache.kafka.common.protocol.types.RawTaggedField;
import org.apache.kafka.common.protocol.types.Schema;
import org.apache.kafka.common.protocol.types.Struct;
import org.apache.kafka.common.protocol.types.TaggedFields;
import org.apache.kafka.common.protocol.types.Type;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.requests.AbstractRequest;
import org.apache.kafka.common.requests.AbstractResponse;

/** Writes messages by Kafka's own classes, alters a few bytes, and records how Kafka decodes the result. */
public final class Altered {
    private static final ApiKeys[] REQUESTS = {
        ApiKeys.PRODUCE, ApiKeys.FETCH, ApiKeys.LIST_OFFSETS, ApiKeys.METADATA, ApiKeys.OFFSET_COMMIT,
        ApiKeys.OFFSET_FETCH, ApiKeys.FIND_COORDINATOR, ApiKeys.JOIN_GROUP, ApiKeys.HEARTBEAT, ApiKeys.LEAVE_GROUP,
        ApiKeys.SYNC_GROUP, ApiKeys.DESCRIBE_GROUPS, ApiKeys.LIST_GROUPS, ApiKeys.API_VERSIONS, ApiKeys.CREATE_TOPICS,
        ApiKeys.DELETE_TOPICS, ApiKeys.INIT_PRODUCER_ID, ApiKeys.ADD_PARTITIONS_TO_TXN, ApiKeys.ADD_OFFSETS_TO_TXN,
        ApiKeys.END_TXN, ApiKeys.WRITE_TXN_MARKERS, ApiKeys.TXN_OFFSET_COMMIT, ApiKeys.CREATE_PARTITIONS,
        ApiKeys.DELETE_GROUPS, ApiKeys.OFFSET_DELETE, ApiKeys.VOTE, ApiKeys.BEGIN_QUORUM_EPOCH,
        ApiKeys.END_QUORUM_EPOCH, ApiKeys.DESCRIBE_QUORUM, ApiKeys.UPDATE_FEATURES, ApiKeys.FETCH_SNAPSHOT,
        ApiKeys.DESCRIBE_CLUSTER, ApiKeys.DESCRIBE_PRODUCERS, ApiKeys.DESCRIBE_TRANSACTIONS,
        ApiKeys.LIST_TRANSACTIONS, ApiKeys.CONSUMER_GROUP_HEARTBEAT, ApiKeys.CONSUMER_GROUP_DESCRIBE,
        ApiKeys.ADD_RAFT_VOTER, ApiKeys.REMOVE_RAFT_VOTER, ApiKeys.UPDATE_RAFT_VOTER,
    };
    private static final ApiKeys[] RESPONSES = {
        ApiKeys.FETCH, ApiKeys.LIST_OFFSETS, ApiKeys.API_VERSIONS, ApiKeys.WRITE_TXN_MARKERS,
        ApiKeys.TXN_OFFSET_COMMIT, ApiKeys.DELETE_GROUPS, ApiKeys.VOTE, ApiKeys.BEGIN_QUORUM_EPOCH,
        ApiKeys.END_QUORUM_EPOCH, ApiKeys.FETCH_SNAPSHOT, ApiKeys.ADD_RAFT_VOTER, ApiKeys.REMOVE_RAFT_VOTER,
        ApiKeys.UPDATE_RAFT_VOTER,
    };
    /** Further APIs, each with random numbers of its own, so that one more leaves the lines of the others as they are. */
    private static final ApiKeys[] MORE_REQUESTS = {
        ApiKeys.SASL_HANDSHAKE, ApiKeys.SASL_AUTHENTICATE,
        ApiKeys.OFFSET_FOR_LEADER_EPOCH, ApiKeys.ALTER_PARTITION,
        ApiKeys.ALLOCATE_PRODUCER_IDS, ApiKeys.DELETE_RECORDS, ApiKeys.DESCRIBE_CONFIGS, ApiKeys.ALTER_CONFIGS,
        ApiKeys.DESCRIBE_LOG_DIRS, ApiKeys.INCREMENTAL_ALTER_CONFIGS, ApiKeys.DESCRIBE_TOPIC_PARTITIONS,
        ApiKeys.DESCRIBE_ACLS, ApiKeys.ALTER_REPLICA_LOG_DIRS, ApiKeys.LIST_CONFIG_RESOURCES,
        ApiKeys.DESCRIBE_CLIENT_QUOTAS, ApiKeys.DESCRIBE_USER_SCRAM_CREDENTIALS,
        ApiKeys.INITIALIZE_SHARE_GROUP_STATE, ApiKeys.READ_SHARE_GROUP_STATE, ApiKeys.WRITE_SHARE_GROUP_STATE,
        ApiKeys.DELETE_SHARE_GROUP_STATE, ApiKeys.READ_SHARE_GROUP_STATE_SUMMARY, ApiKeys.DESCRIBE_SHARE_GROUP_OFFSETS,
        ApiKeys.ALTER_SHARE_GROUP_OFFSETS, ApiKeys.DELETE_SHARE_GROUP_OFFSETS, ApiKeys.SHARE_GROUP_HEARTBEAT,
        ApiKeys.SHARE_GROUP_DESCRIBE,
        ApiKeys.SHARE_FETCH, ApiKeys.SHARE_ACKNOWLEDGE,
    };
    private static final ApiKeys[] MORE_RESPONSES = {
        ApiKeys.ALTER_PARTITION,
        ApiKeys.ADD_PARTITIONS_TO_TXN, ApiKeys.ALLOCATE_PRODUCER_IDS, ApiKeys.DESCRIBE_LOG_DIRS,
        ApiKeys.INITIALIZE_SHARE_GROUP_STATE, ApiKeys.READ_SHARE_GROUP_STATE, ApiKeys.WRITE_SHARE_GROUP_STATE,
        ApiKeys.DELETE_SHARE_GROUP_STATE, ApiKeys.READ_SHARE_GROUP_STATE_SUMMARY, ApiKeys.DESCRIBE_SHARE_GROUP_OFFSETS,
        ApiKeys.SHARE_FETCH, ApiKeys.SHARE_ACKNOWLEDGE, ApiKeys.CREATE_TOPICS,
    };
    /** Alterations of a message, beside one that adds bytes and one that takes some away. */
    private static final int ALTERATIONS = 160;
    private static final int[] BYTES = {0, 1, 2, 3, 0x10, 0x7f, 0x80, 0x81, 0xc3, 0xe9, 0xed, 0xfe, 0xff};
    /** Bytes at which the rules of UTF-8 change. */
    private static final int[] TEXT = {0x41, 0x80, 0x8f, 0x90, 0x9f, 0xa0, 0xbf, 0xc1, 0xc2, 0xe0, 0xe1, 0xed, 0xf0, 0xf1, 0xf4, 0xf5};

    private final Random random;

    private Altered(long seed) {
        random = new Random(seed);
    }

    public static void main(String[] arguments) throws Exception {
        Path folder = Path.of(arguments[0]);
        Altered altered = new Altered(4_4_0);
        try (PrintWriter out = new PrintWriter(Files.newBufferedWriter(folder.resolve("requests.txt")))) {
            for (ApiKeys key : REQUESTS) {
                altered.versions(out, key, true);
            }
            for (ApiKeys key : MORE_REQUESTS) {
                new Altered(key.id).versions(out, key, true);
            }
        }
        try (PrintWriter out = new PrintWriter(Files.newBufferedWriter(folder.resolve("responses.txt")))) {
            for (ApiKeys key : RESPONSES) {
                altered.versions(out, key, false);
            }
            for (ApiKeys key : MORE_RESPONSES) {
                new Altered(key.id).versions(out, key, false);
            }
        }
        try (PrintWriter out = new PrintWriter(Files.newBufferedWriter(folder.resolve("text.txt")))) {
            altered.texts(out);
        }
    }

    private void versions(PrintWriter out, ApiKeys key, boolean isRequest) throws Exception {
        for (short version = key.oldestVersion(); version <= key.latestVersion(false); version++) {
            byte[] original = read(key, version, isRequest, message(key, version, isRequest));
            out.println(key.id + " " + version + " " + hex(original));
            // The API and the version, or the correlation id, stay.
            int first = 4;
            for (int number = 0; number < ALTERATIONS; number++) {
                byte[] bytes = original.clone();
                StringBuilder edits = new StringBuilder();
                int at = first + random.nextInt(bytes.length - first);
                for (int edit = 0; edit <= number % 2; edit++) {
                    int old = bytes[at] & 0xff;
                    int[] values = {old + 1, old - 1, random.nextInt(256), BYTES[random.nextInt(BYTES.length)]};
                    bytes[at] = (byte) values[random.nextInt(values.length)];
                    edits.append(edit == 0 ? "" : ",").append(at).append(':').append(hex(new byte[] {bytes[at]}));
                    boolean isNext = random.nextBoolean() && at + 1 < bytes.length;
                    at = isNext ? at + 1 : first + random.nextInt(bytes.length - first);
                }
                emit(out, edits.toString(), bytes, read(key, version, isRequest, bytes));
            }
            byte[] longer = Arrays.copyOf(original, original.length + 3);
            emit(out, "+000000", longer, read(key, version, isRequest, longer));
            int cut = 1 + random.nextInt(3);
            byte[] shorter = Arrays.copyOf(original, original.length - cut);
            emit(out, "-" + cut, shorter, read(key, version, isRequest, shorter));
        }
    }

    /** What was altered, and what Kafka has written: nothing, the same, or other bytes between those that are the same. */
    private static void emit(PrintWriter out, String edits, byte[] bytes, byte[] written) {
        if (written == null) {
            out.println(edits + " !");
        } else if (Arrays.equals(bytes, written)) {
            out.println(edits + " =");
        } else {
            int most = Math.min(bytes.length, written.length);
            int start = 0;
            while (start < most && bytes[start] == written[start]) {
                start++;
            }
            int end = 0;
            while (end < most - start && bytes[bytes.length - 1 - end] == written[written.length - 1 - end]) {
                end++;
            }
            out.println(edits + " " + start + " " + end + " " + hex(Arrays.copyOfRange(written, start, written.length - end)));
        }
    }

    /** Reads a message as Kafka's broker or client does, and writes it again; null if it refuses. */
    private static byte[] read(ApiKeys key, short version, boolean isRequest, byte[] bytes) throws Exception {
        ByteBufferAccessor in = new ByteBufferAccessor(ByteBuffer.wrap(bytes));
        short headerVersion = isRequest ? key.requestHeaderVersion(version) : key.responseHeaderVersion(version);
        Message header;
        Message body;
        try {
            if (isRequest) {
                header = new RequestHeaderData(in, headerVersion);
                body = AbstractRequest.parseRequest(key, version, in).request.data();
            } else {
                header = new ResponseHeaderData(in, headerVersion);
                body = AbstractResponse.parseResponse(key, in, version).data();
            }
        } catch (RuntimeException refused) {
            return null;
        }
        sortUnknownFields(header);
        sortUnknownFields(body);
        ObjectSerializationCache cache = new ObjectSerializationCache();
        int size = header.size(cache, headerVersion) + body.size(cache, version);
        ByteBufferAccessor out = new ByteBufferAccessor(ByteBuffer.allocate(size));
        header.write(out, cache, headerVersion);
        body.write(out, cache, version);
        return out.buffer().array();
    }

    /** Kafka takes unknown tagged fields in any order and more than once, and then cannot write them. Of equal ones the last stays. */
    private static void sortUnknownFields(Object value) throws Exception {
        if (value instanceof Collection<?> values) {
            for (Object element : values) {
                sortUnknownFields(element);
            }
        } else if (value instanceof Message message) {
            List<RawTaggedField> unknown = message.unknownTaggedFields();
            TreeMap<Integer, RawTaggedField> sorted = new TreeMap<>(Integer::compareUnsigned);
            unknown.forEach(field -> sorted.put(field.tag(), field));
            unknown.clear();
            unknown.addAll(sorted.values());
            for (Field field : message.getClass().getDeclaredFields()) {
                if (Message.class.isAssignableFrom(field.getType()) || Collection.class.isAssignableFrom(field.getType())) {
                    field.setAccessible(true);
                    if (!field.getName().equals("_unknownTaggedFields")) {
                        sortUnknownFields(field.get(message));
                    }
                }
            }
        }
    }

    /** A message with all of its fields in use. */
    private byte[] message(ApiKeys key, short version, boolean isRequest) {
        short headerVersion = isRequest ? key.requestHeaderVersion(version) : key.responseHeaderVersion(version);
        Schema[] headers = isRequest ? RequestHeaderData.SCHEMAS : ResponseHeaderData.SCHEMAS;
        Struct header = struct(headers[headerVersion]);
        if (isRequest) {
            header.set("request_api_key", key.id).set("request_api_version", version);
        }
        Schema[] schemas = isRequest ? key.messageType.requestSchemas() : key.messageType.responseSchemas();
        Struct body = struct(schemas[version]);
        ByteBuffer out = ByteBuffer.allocate(header.sizeOf() + body.sizeOf());
        header.writeTo(out);
        body.writeTo(out);
        return out.array();
    }

    private Struct struct(Schema schema) {
        Struct struct = new Struct(schema);
        for (BoundField field : schema.fields()) {
            struct.set(field, value(field.def.type));
        }
        return struct;
    }

    private Object value(Type type) {
        if (type instanceof Schema schema) {
            return struct(schema);
        }
        if (type instanceof TaggedFields tagged) {
            TreeMap<Integer, Object> values = new TreeMap<>();
            tagged.fields().forEach((tag, field) -> values.put(tag, value(field.type)));
            if (random.nextInt(3) == 0) {
                values.put(30, new RawTaggedField(30, new byte[] {1, 2}));
            }
            return values;
        }
        if (type.isNullable() && random.nextInt(5) == 0) {
            return null;
        }
        if (type.isArray()) {
            Object[] elements = new Object[1 + random.nextInt(2)];
            Arrays.setAll(elements, index -> value(type.arrayElementType().get()));
            return elements;
        }
        String name = type.toString();
        if (name.endsWith("STRING")) {
            return List.of("a", "foo", "zoë", "日本").get(random.nextInt(4));
        }
        if (name.endsWith("BYTES")) {
            return ByteBuffer.wrap(new byte[] {7, 8, 9});
        }
        if (name.endsWith("RECORDS")) {
            return MemoryRecords.readableRecords(ByteBuffer.wrap(new byte[] {7, 8, 9}));
        }
        return switch (name) {
            case "BOOLEAN" -> true;
            case "INT8" -> (byte) 1;
            case "INT16" -> (short) 2;
            case "UINT16" -> 9_092;
            case "INT32" -> 3;
            case "INT64" -> 4L;
            case "UUID" -> new Uuid(5, random.nextInt(9) + 1);
            default -> throw new IllegalStateException("a value of " + name);
        };
    }

    /** Bytes, and the string that Java reads from them. */
    private void texts(PrintWriter out) {
        for (int length = 1; length <= 3; length++) {
            int count = (int) Math.pow(TEXT.length, length);
            for (int number = 0; number < count; number++) {
                byte[] bytes = new byte[length];
                for (int at = 0, rest = number; at < length; at++, rest /= TEXT.length) {
                    bytes[at] = (byte) TEXT[rest % TEXT.length];
                }
                text(out, bytes);
            }
        }
        for (int number = 0; number < 4_000; number++) {
            byte[] bytes = new byte[4 + random.nextInt(4)];
            for (int at = 0; at < bytes.length; at++) {
                bytes[at] = (byte) TEXT[random.nextInt(TEXT.length)];
            }
            text(out, bytes);
        }
    }

    private static void text(PrintWriter out, byte[] bytes) {
        String text = new String(bytes, StandardCharsets.UTF_8);
        byte[] written = text.getBytes(StandardCharsets.UTF_8);
        if (!Arrays.equals(bytes, written)) {
            out.println(hex(bytes) + " " + hex(written));
        }
    }

    private static String hex(byte[] bytes) {
        return HexFormat.of().formatHex(bytes);
    }
}
