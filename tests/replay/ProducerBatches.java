package replay;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import org.apache.kafka.common.record.TimestampType;
import org.apache.kafka.common.record.internal.CompressionType;
import org.apache.kafka.common.record.internal.ControlRecordType;
import org.apache.kafka.common.record.internal.DefaultRecordBatch;
import org.apache.kafka.common.record.internal.EndTransactionMarker;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.RecordBatch;
import org.apache.kafka.storage.internals.log.LogOffsetMetadata;

/**
 * The batches of a step of {@code producer_state}, encoded by Kafka. A batch of data is only its
 * header, since the producer state depends on nothing else.
 *
 * @param start where the first batch is appended
 */
record ProducerBatches(MemoryRecords records, LogOffsetMetadata start) {
    private static final int LEADER_EPOCH = 0;

    /** The one batch of a step {@code marker}. */
    static ProducerBatches ofMarker(Fields step) {
        long offset = step.int64("offset");
        var type = step.get("type", ControlRecordType.class);
        return new ProducerBatches(marker(step, offset, type, step), new LogOffsetMetadata(offset));
    }

    /** The batches of a step {@code replay}, which have no positions. */
    static MemoryRecords ofReplay(Fields step) {
        return join(step.objects("batches").stream().map(ProducerBatches::batch).toList());
    }

    /** Kafka gets the position of the first batch, and adds the sizes of the batches to it. */
    static ProducerBatches ofAppend(Fields step) {
        Optional<Integer> start = Optional.empty();
        List<MemoryRecords> batches = new ArrayList<>();
        int size = 0;
        for (Fields fields : step.objects("batches")) {
            MemoryRecords records = batch(fields);
            RecordBatch batch = records.firstBatch();
            if (batch.hasProducerId() && batch.isTransactional() && !batch.isControlBatch()) {
                int position = fields.int32("position");
                if (start.isEmpty()) {
                    start = Optional.of(position - size);
                } else if (position != start.get() + size) {
                    throw new ReplayException("position %d must be %d, after the batches before it"
                        .formatted(position, start.get() + size));
                }
            }
            batches.add(records);
            size += records.sizeInBytes();
        }
        if (batches.isEmpty()) {
            throw new ReplayException("an append needs a batch");
        }
        long offset = batches.get(0).firstBatch().baseOffset();
        return new ProducerBatches(join(batches), start
            .map(it -> new LogOffsetMetadata(offset, step.int64("segment_base_offset"), it))
            .orElse(new LogOffsetMetadata(offset)));
    }

    long nextOffset() {
        return records.lastBatch().orElseThrow().nextOffset();
    }

    private static MemoryRecords batch(Fields batch) {
        long baseOffset = batch.int64("base_offset");
        if (!batch.has("control")) {
            return data(batch, baseOffset);
        }
        Fields control = batch.object("control");
        return control.nullable("type", ControlRecordType.class)
            .map(type -> marker(batch, baseOffset, type, control))
            .orElseGet(() -> emptiedMarker(batch, baseOffset, control.int64("timestamp")));
    }

    private static MemoryRecords data(Fields batch, long baseOffset) {
        int lastOffsetDelta = Math.toIntExact(batch.int64("last_offset") - baseOffset);
        long timestamp = batch.int64("max_timestamp");
        ByteBuffer header = ByteBuffer.allocate(DefaultRecordBatch.RECORD_BATCH_OVERHEAD);
        DefaultRecordBatch.writeHeader(
            header, baseOffset, lastOffsetDelta, header.capacity(), RecordBatch.MAGIC_VALUE_V2,
            CompressionType.NONE, TimestampType.CREATE_TIME, timestamp, timestamp,
            batch.int64("producer_id"), batch.int16("producer_epoch"), batch.int32("base_sequence"),
            batch.find("is_transactional", Boolean.class).orElse(false),
            /* isControlBatch */ false, /* isDeleteHorizonSet */ false, LEADER_EPOCH,
            batch.find("records", Integer.class).orElse(lastOffsetDelta + 1));
        return MemoryRecords.readableRecords(header.flip());
    }

    private static MemoryRecords marker(
            Fields producer, long offset, ControlRecordType type, Fields control) {
        return MemoryRecords.withEndTransactionMarker(
            offset, control.int64("timestamp"), LEADER_EPOCH,
            producer.int64("producer_id"), producer.int16("producer_epoch"),
            new EndTransactionMarker(type, control.int32("coordinator_epoch")));
    }

    /** What compaction leaves of a marker. */
    private static MemoryRecords emptiedMarker(Fields producer, long offset, long timestamp) {
        ByteBuffer header = ByteBuffer.allocate(DefaultRecordBatch.RECORD_BATCH_OVERHEAD);
        DefaultRecordBatch.writeEmptyHeader(
            header, RecordBatch.MAGIC_VALUE_V2,
            producer.int64("producer_id"), producer.int16("producer_epoch"), RecordBatch.NO_SEQUENCE,
            offset, offset, LEADER_EPOCH, TimestampType.CREATE_TIME, timestamp,
            /* isTransactional */ true, /* isControlRecord */ true);
        return MemoryRecords.readableRecords(header.flip());
    }

    private static MemoryRecords join(List<MemoryRecords> batches) {
        var all = ByteBuffer.allocate(batches.stream().mapToInt(MemoryRecords::sizeInBytes).sum());
        batches.forEach(batch -> all.put(batch.buffer()));
        return MemoryRecords.readableRecords(all.flip());
    }
}
