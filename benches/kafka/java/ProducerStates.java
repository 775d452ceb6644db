// `ProducerStateEntry.findDuplicateBatch` is package-private.
package org.apache.kafka.storage.internals.log;

import java.io.File;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.util.Optional;
import java.util.OptionalLong;
import beside.RandomIndexes;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.RecordBatch;
import org.apache.kafka.common.record.internal.SimpleRecord;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.common.utils.Utils;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;
import org.openjdk.jmh.annotations.TearDown;

/** Validates a one-record batch as {@code UnifiedLog} does, and loads a producer snapshot. */
@State(Scope.Thread)
public class ProducerStates {
    private static final int BATCHES = 5;
    private static final long NOW = 1_000_000;
    /** The positions of these fields in the batch header. */
    private static final int PRODUCER_ID = 43, BASE_SEQUENCE = 53;

    @Param("1")
    public int size;

    private final MemoryRecords records =
        MemoryRecords.withIdempotentRecords(Compression.NONE, 0, (short) 0, 0, new SimpleRecord(NOW, new byte[1]));
    private final ByteBuffer header = records.buffer();
    private final RecordBatch batch = records.batches().iterator().next();
    private int[] sequences;
    private final RandomIndexes indexes = new RandomIndexes();
    private File directory;
    private ProducerStateManager states;

    @Setup
    public void fill() throws IOException {
        directory = Files.createTempDirectory("producer-states").toFile();
        states = new ProducerStateManager(new TopicPartition("topic", 0), directory, 900_000,
            new ProducerStateManagerConfig(86_400_000, false), Time.SYSTEM);
        sequences = new int[size];
        for (int producer = 0; producer < size; producer++) {
            ProducerStateEntry entry = new ProducerStateEntry(producer, (short) 0, -1, NOW, OptionalLong.empty());
            for (int sequence = 0; sequence < BATCHES; sequence++) {
                entry.addBatch((short) 0, sequence, sequence, 0, NOW);
            }
            states.loadProducerEntry(entry);
            sequences[producer] = BATCHES;
        }
        states.updateMapEndOffset(BATCHES);
        states.takeSnapshot();
    }

    @TearDown
    public void delete() throws IOException {
        Utils.delete(directory);
    }

    @Benchmark
    public boolean inOrder() {
        int producer = indexes.next(size);
        return append(producer, sequences[producer]++);
    }

    @Benchmark
    public boolean duplicate() {
        int producer = indexes.next(size);
        return append(producer, sequences[producer] - 3);
    }

    @Benchmark
    public int fromSnapshot() throws IOException {
        // A log end offset beyond the snapshot makes the manager reload the snapshot.
        states.truncateAndReload(0, BATCHES + 1, NOW);
        states.updateMapEndOffset(BATCHES);
        return states.producerIdCount();
    }

    /** Returns whether the batch is a duplicate. */
    private boolean append(long producer, int sequence) {
        header.putLong(PRODUCER_ID, producer).putInt(BASE_SEQUENCE, sequence);
        if (states.lastEntry(producer).flatMap(entry -> entry.findDuplicateBatch(batch)).isPresent()) {
            return true;
        }
        ProducerAppendInfo append = states.prepareUpdate(producer, AppendOrigin.CLIENT);
        append.append(batch, Optional.empty());
        states.update(append);
        return false;
    }
}
