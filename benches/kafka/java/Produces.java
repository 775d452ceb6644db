// `ProducerStateEntry.findDuplicateBatch` is package-private.
package org.apache.kafka.storage.internals.log;

import java.io.File;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.header.internals.RecordHeader;
import org.apache.kafka.common.record.TimestampType;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.RecordBatch;
import org.apache.kafka.common.record.internal.SimpleRecord;
import org.apache.kafka.common.requests.ProduceRequest;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.common.utils.internals.BufferSupplier;
import org.apache.kafka.common.utils.internals.PrimitiveRef;
import org.apache.kafka.server.common.TransactionVersion;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;
import org.openjdk.jmh.annotations.TearDown;
import org.openjdk.jmh.infra.BenchmarkParams;

/** A client's batch from its bytes to the bytes for the log, with the steps of {@code UnifiedLog}. The batches are those of {@code benches/produce}. */
@State(Scope.Thread)
public class Produces {
    private static final long NOW = 1_000_000;
    private static final long PRODUCER = 7;
    private static final short EPOCH = 0, PRODUCE_VERSION = 12;
    private static final int MAX_MESSAGE_BYTES = 1_048_588;
    private static final TopicPartition PARTITION = new TopicPartition("orders", 0);

    /** The records in a batch. */
    @Param("1")
    public int size;

    private final BufferSupplier buffers = BufferSupplier.create();
    private Compression compression;
    private boolean isTransactional;
    /** One producer's consecutive batches. After the last one the partition starts again. */
    private ByteBuffer[] batches;
    private int next;
    private long endOffset;
    private VerificationGuard guard;
    private File directory;
    private ProducerStateManager states;

    @Setup
    public void encode(BenchmarkParams params) throws IOException {
        String kind = params.getBenchmark().substring(params.getBenchmark().lastIndexOf('.') + 1);
        compression = kind.equals("lz4") || kind.equals("zstd") ? Compression.of(kind).build() : Compression.NONE;
        isTransactional = kind.equals("transactional");
        SimpleRecord[] records = new SimpleRecord[size];
        for (int index = 0; index < size; index++) {
            records[index] = record(kind, index);
        }
        batches = new ByteBuffer[Math.max(8, 1_000 / size)];
        for (int index = 0; index < batches.length; index++) {
            batches[index] = MemoryRecords.withRecords(RecordBatch.MAGIC_VALUE_V2, 0, compression, TimestampType.CREATE_TIME,
                PRODUCER, EPOCH, index * size, RecordBatch.NO_PARTITION_LEADER_EPOCH, isTransactional, records).buffer();
        }
        directory = Files.createTempDirectory("produces").toFile();
        states = new ProducerStateManager(PARTITION, directory, 900_000, new ProducerStateManagerConfig(86_400_000, true), Time.SYSTEM);
    }

    private static SimpleRecord record(String kind, int index) {
        return switch (kind) {
            case "headers" -> new SimpleRecord(NOW, text(index, 16), text(index, 100), new Header[] {
                header(index, 12, 55), header(index + 1, 8, 16), header(index + 2, 10, 4)});
            case "large" -> new SimpleRecord(NOW, null, text(index, 10_000));
            case "mixed" -> new SimpleRecord(NOW, index % 3 == 0 ? null : text(index, 16), text(index, index * index * 37 % 401));
            default -> new SimpleRecord(NOW, null, text(index, 100));
        };
    }

    private static Header header(int seed, int keyLength, int valueLength) {
        return new RecordHeader(new String(text(seed, keyLength), StandardCharsets.US_ASCII), text(seed, valueLength));
    }

    /** Letters, of which the first half is the same in each record. */
    private static byte[] text(int seed, int length) {
        byte[] bytes = new byte[length];
        int state = seed;
        for (int index = 0; index < length; index++) {
            state = state * 1_664_525 + 1_013_904_223;
            bytes[index] = (byte) ('a' + (index < length / 2 ? index % 26 : state >>> 28));
        }
        return bytes;
    }

    @TearDown
    public void delete() throws IOException {
        Utils.delete(directory);
    }

    @Benchmark
    public MemoryRecords uncompressed() throws IOException {
        return produce();
    }

    @Benchmark
    public MemoryRecords transactional() throws IOException {
        return produce();
    }

    @Benchmark
    public MemoryRecords lz4() throws IOException {
        return produce();
    }

    @Benchmark
    public MemoryRecords zstd() throws IOException {
        return produce();
    }

    @Benchmark
    public MemoryRecords headers() throws IOException {
        return produce();
    }

    @Benchmark
    public MemoryRecords large() throws IOException {
        return produce();
    }

    @Benchmark
    public MemoryRecords mixed() throws IOException {
        return produce();
    }

    private MemoryRecords produce() throws IOException {
        if (next == 0) {
            endOffset = 0;
            states.truncateFullyAndStartAt(0);
            guard = isTransactional ? states.maybeCreateVerificationStateEntry(PRODUCER, 0, EPOCH, true).verificationGuard() : null;
        }
        // The last append has written its offset into the buffer.
        MemoryRecords records = MemoryRecords.readableRecords(batches[next].putLong(0, 0));
        next = (next + 1) % batches.length;

        ProduceRequest.validateRecords(PRODUCE_VERSION, records);
        for (RecordBatch batch : records.batches()) {
            require(batch.baseOffset() == 0 && batch.sizeInBytes() <= MAX_MESSAGE_BYTES && batch.isValid());
        }
        PrimitiveRef.LongRef offset = PrimitiveRef.ofLong(endOffset);
        MemoryRecords valid = new LogValidator(records, PARTITION, Time.SYSTEM, compression.type(), compression, false,
            RecordBatch.MAGIC_VALUE_V2, TimestampType.CREATE_TIME, Long.MAX_VALUE, 3_600_000, 0, AppendOrigin.CLIENT)
            .validateMessagesAndAssignOffsets(offset, null, buffers).validatedRecords();

        Map<Long, ProducerAppendInfo> appends = new HashMap<>();
        for (RecordBatch batch : valid.batches()) {
            require(states.lastEntry(batch.producerId()).flatMap(entry -> entry.findDuplicateBatch(batch)).isEmpty());
            require(!batch.isTransactional() || isVerified(batch));
            Optional<LogOffsetMetadata> position =
                batch.isTransactional() ? Optional.of(new LogOffsetMetadata(batch.baseOffset(), 0, 0)) : Optional.empty();
            UnifiedLog.updateProducers(states, batch, appends, position, AppendOrigin.CLIENT, TransactionVersion.TV_UNKNOWN);
        }
        appends.values().forEach(states::update);
        endOffset = offset.value;
        states.updateMapEndOffset(endOffset);
        return valid;
    }

    private boolean isVerified(RecordBatch batch) {
        ProducerStateEntry entry = states.activeProducers().get(batch.producerId());
        boolean isOngoing = entry != null && entry.currentTxnFirstOffset().isPresent() && entry.producerEpoch() == batch.producerEpoch();
        return isOngoing || states.verificationStateEntry(batch.producerId()).verificationGuard().verify(guard);
    }

    private static void require(boolean holds) {
        if (!holds) {
            throw new IllegalStateException("the batch is rejected");
        }
    }
}
