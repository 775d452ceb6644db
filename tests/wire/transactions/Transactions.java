import java.io.PrintWriter;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.message.AddOffsetsToTxnRequestData;
import org.apache.kafka.common.message.AddOffsetsToTxnResponseData;
import org.apache.kafka.common.message.AddPartitionsToTxnRequestData.AddPartitionsToTxnTopic;
import org.apache.kafka.common.message.AddPartitionsToTxnRequestData.AddPartitionsToTxnTopicCollection;
import org.apache.kafka.common.message.AddPartitionsToTxnRequestData.AddPartitionsToTxnTransaction;
import org.apache.kafka.common.message.AddPartitionsToTxnRequestData.AddPartitionsToTxnTransactionCollection;
import org.apache.kafka.common.message.AddPartitionsToTxnResponseData;
import org.apache.kafka.common.message.AddPartitionsToTxnResponseData.AddPartitionsToTxnResultCollection;
import org.apache.kafka.common.message.AllocateProducerIdsRequestData;
import org.apache.kafka.common.message.AllocateProducerIdsResponseData;
import org.apache.kafka.common.message.DescribeTransactionsRequestData;
import org.apache.kafka.common.message.DescribeTransactionsResponseData;
import org.apache.kafka.common.message.EndTxnRequestData;
import org.apache.kafka.common.message.EndTxnResponseData;
import org.apache.kafka.common.message.InitProducerIdRequestData;
import org.apache.kafka.common.message.InitProducerIdResponseData;
import org.apache.kafka.common.message.ListTransactionsRequestData;
import org.apache.kafka.common.message.ListTransactionsResponseData;
import org.apache.kafka.common.message.ResponseHeaderData;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.protocol.Message;
import org.apache.kafka.common.protocol.ObjectSerializationCache;
import org.apache.kafka.common.requests.AbstractRequest;
import org.apache.kafka.common.requests.AddPartitionsToTxnRequest;
import org.apache.kafka.common.requests.AddPartitionsToTxnResponse;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.TransactionResult;
import org.apache.kafka.common.requests.WriteTxnMarkersRequest;
import org.apache.kafka.common.requests.WriteTxnMarkersRequest.TxnMarkerEntry;
import org.apache.kafka.common.requests.WriteTxnMarkersResponse;

/** Writes one request and one response of each API of transactions, at each version, by Kafka's own classes. */
public final class Transactions {
    private static final String ID = "payments-0";
    private static final long PRODUCER = 4_000;
    private static final TopicPartition ORDERS_0 = new TopicPartition("orders", 0);
    private static final TopicPartition ORDERS_1 = new TopicPartition("orders", 1);

    private final PrintWriter out;

    private Transactions(PrintWriter out) {
        this.out = out;
    }

    public static void main(String[] arguments) throws Exception {
        try (PrintWriter out = new PrintWriter(Files.newBufferedWriter(Path.of(arguments[0])))) {
            Transactions transactions = new Transactions(out);
            for (ApiKeys key : List.of(ApiKeys.INIT_PRODUCER_ID, ApiKeys.ADD_PARTITIONS_TO_TXN, ApiKeys.ADD_OFFSETS_TO_TXN,
                    ApiKeys.END_TXN, ApiKeys.WRITE_TXN_MARKERS, ApiKeys.DESCRIBE_TRANSACTIONS, ApiKeys.LIST_TRANSACTIONS,
                    ApiKeys.ALLOCATE_PRODUCER_IDS)) {
                for (short version = key.oldestVersion(); version <= key.latestVersion(false); version++) {
                    AbstractRequest request = transactions.request(key, version);
                    transactions.emit("request", request.serializeWithHeader(new RequestHeader(key, version, "c", 7)), key, version);
                    transactions.respond(key, version, transactions.response(request, version));
                }
            }
        }
    }

    private void respond(ApiKeys key, short version, Message body) {
        ObjectSerializationCache cache = new ObjectSerializationCache();
        ResponseHeaderData header = new ResponseHeaderData().setCorrelationId(7);
        short headerVersion = key.responseHeaderVersion(version);
        int size = header.size(cache, headerVersion) + body.size(cache, version);
        ByteBufferAccessor bytes = new ByteBufferAccessor(ByteBuffer.allocate(size));
        header.write(bytes, cache, headerVersion);
        body.write(bytes, cache, version);
        emit("response", bytes.buffer().flip(), key, version);
    }

    private void emit(String side, ByteBuffer bytes, ApiKeys key, short version) {
        byte[] array = new byte[bytes.remaining()];
        bytes.get(array);
        out.println(side + " " + key.id + " " + version + " " + HexFormat.of().formatHex(array));
    }

    private AbstractRequest request(ApiKeys key, short version) {
        short epoch = 5;
        return switch (key) {
            case INIT_PRODUCER_ID -> {
                InitProducerIdRequestData data = new InitProducerIdRequestData().setTransactionalId(ID).setTransactionTimeoutMs(60_000);
                if (version >= 3) {
                    data.setProducerId(PRODUCER).setProducerEpoch(epoch);
                }
                yield new org.apache.kafka.common.requests.InitProducerIdRequest.Builder(data).build(version);
            }
            case ADD_PARTITIONS_TO_TXN -> version < 4
                ? AddPartitionsToTxnRequest.Builder.forClient(ID, PRODUCER, epoch, List.of(ORDERS_0, ORDERS_1)).build(version)
                : AddPartitionsToTxnRequest.Builder.forBroker(batch()).build(version);
            case ADD_OFFSETS_TO_TXN -> new org.apache.kafka.common.requests.AddOffsetsToTxnRequest.Builder(
                new AddOffsetsToTxnRequestData().setTransactionalId(ID).setProducerId(PRODUCER).setProducerEpoch(epoch)
                    .setGroupId("billing")).build(version);
            case END_TXN -> new org.apache.kafka.common.requests.EndTxnRequest.Builder(
                new EndTxnRequestData().setTransactionalId(ID).setProducerId(PRODUCER).setProducerEpoch(epoch)
                    .setCommitted(true), false, version >= 5).build(version);
            case WRITE_TXN_MARKERS -> new WriteTxnMarkersRequest.Builder(List.of(
                new TxnMarkerEntry(PRODUCER, epoch, 3, TransactionResult.COMMIT, List.of(ORDERS_0, ORDERS_1), (short) 2),
                new TxnMarkerEntry(PRODUCER + 1, epoch, 9, TransactionResult.ABORT, List.of(ORDERS_1), (short) 0))).build(version);
            case DESCRIBE_TRANSACTIONS -> new org.apache.kafka.common.requests.DescribeTransactionsRequest.Builder(
                new DescribeTransactionsRequestData().setTransactionalIds(List.of(ID, "unknown"))).build(version);
            case LIST_TRANSACTIONS -> {
                ListTransactionsRequestData data = new ListTransactionsRequestData()
                    .setStateFilters(List.of("Ongoing", "ongoing")).setProducerIdFilters(List.of(PRODUCER, 1L));
                if (version >= 1) {
                    data.setDurationFilter(1_000);
                }
                if (version >= 2) {
                    data.setTransactionalIdPattern("pay.*");
                }
                yield new org.apache.kafka.common.requests.ListTransactionsRequest.Builder(data).build(version);
            }
            case ALLOCATE_PRODUCER_IDS -> new org.apache.kafka.common.requests.AllocateProducerIdsRequest.Builder(
                new AllocateProducerIdsRequestData().setBrokerId(3).setBrokerEpoch(40)).build(version);
            default -> throw new IllegalArgumentException(key.name);
        };
    }

    /** A leader's request: add two partitions to one transaction, and verify that another has one. */
    private static AddPartitionsToTxnTransactionCollection batch() {
        AddPartitionsToTxnTransactionCollection batch = new AddPartitionsToTxnTransactionCollection();
        batch.add(transaction(ID, PRODUCER, false, List.of(0, 1)));
        batch.add(transaction("payments-1", PRODUCER + 1, true, List.of(1)));
        return batch;
    }

    private static AddPartitionsToTxnTransaction transaction(String id, long producer, boolean verifyOnly, List<Integer> partitions) {
        AddPartitionsToTxnTopicCollection topics = new AddPartitionsToTxnTopicCollection();
        topics.add(new AddPartitionsToTxnTopic().setName("orders").setPartitions(partitions));
        return new AddPartitionsToTxnTransaction().setTransactionalId(id).setProducerId(producer).setProducerEpoch((short) 5)
            .setVerifyOnly(verifyOnly).setTopics(topics);
    }

    private Message response(AbstractRequest request, short version) {
        short next = 6;
        return switch (request.apiKey()) {
            case INIT_PRODUCER_ID -> new InitProducerIdResponseData().setProducerId(PRODUCER).setProducerEpoch(next);
            case ADD_PARTITIONS_TO_TXN -> {
                AddPartitionsToTxnRequest add = (AddPartitionsToTxnRequest) request;
                AddPartitionsToTxnResponseData data = new AddPartitionsToTxnResponseData();
                if (version < 4) {
                    AddPartitionsToTxnRequest one = add.normalizeRequest();
                    yield data.setResultsByTopicV3AndBelow(one.errorResponseForTransaction(ID, Errors.CONCURRENT_TRANSACTIONS).topicResults());
                }
                AddPartitionsToTxnResultCollection results = new AddPartitionsToTxnResultCollection();
                results.add(add.errorResponseForTransaction(ID, Errors.NONE));
                results.add(AddPartitionsToTxnResponse.resultForTransaction("payments-1", Map.of(ORDERS_1, Errors.TRANSACTION_ABORTABLE)));
                yield data.setResultsByTransaction(results);
            }
            case ADD_OFFSETS_TO_TXN -> new AddOffsetsToTxnResponseData().setErrorCode(Errors.NOT_COORDINATOR.code());
            case END_TXN -> version < 5 ? new EndTxnResponseData() : new EndTxnResponseData().setProducerId(PRODUCER).setProducerEpoch(next);
            case WRITE_TXN_MARKERS -> {
                Map<Long, Map<TopicPartition, Errors>> errors = new TreeMap<>();
                errors.put(PRODUCER, Map.of(ORDERS_0, Errors.NOT_LEADER_OR_FOLLOWER));
                errors.put(PRODUCER + 1, Map.of(ORDERS_1, Errors.NONE));
                yield new WriteTxnMarkersResponse(errors).data();
            }
            case DESCRIBE_TRANSACTIONS -> {
                DescribeTransactionsResponseData.TopicDataCollection topics = new DescribeTransactionsResponseData.TopicDataCollection();
                topics.add(new DescribeTransactionsResponseData.TopicData().setTopic("orders").setPartitions(List.of(0, 1)));
                yield new DescribeTransactionsResponseData().setTransactionStates(List.of(
                    new DescribeTransactionsResponseData.TransactionState().setTransactionalId(ID).setTransactionState("Ongoing")
                        .setTransactionTimeoutMs(60_000).setTransactionStartTimeMs(1_000).setProducerId(PRODUCER)
                        .setProducerEpoch((short) 5).setTopics(topics),
                    new DescribeTransactionsResponseData.TransactionState().setTransactionalId("unknown")
                        .setErrorCode(Errors.TRANSACTIONAL_ID_NOT_FOUND.code())));
            }
            case LIST_TRANSACTIONS -> new ListTransactionsResponseData().setUnknownStateFilters(List.of("ongoing"))
                .setTransactionStates(List.of(new ListTransactionsResponseData.TransactionState().setTransactionalId(ID)
                    .setProducerId(PRODUCER).setTransactionState("Ongoing")));
            case ALLOCATE_PRODUCER_IDS -> new AllocateProducerIdsResponseData().setProducerIdStart(5_000).setProducerIdLen(1_000);
            default -> throw new IllegalArgumentException();
        };
    }
}
