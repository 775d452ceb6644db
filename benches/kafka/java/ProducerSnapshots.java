// `ProducerStateEntry.addBatch` is package-private.
package org.apache.kafka.storage.internals.log;

import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.util.OptionalLong;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.common.utils.Utils;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Level;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;
import org.openjdk.jmh.annotations.TearDown;

/** Writes and loads the snapshot of producers that have five batches each. The file has only the last, and is not synced. */
@State(Scope.Thread)
public class ProducerSnapshots {
    private static final int BATCHES = 5, RECORDS = 10;
    private static final long NOW = 1_700_000_000_000L;

    @Param("1")
    public int size;

    private File directory;
    private ProducerStateManager states;

    @Setup
    public void fill() throws IOException {
        directory = Files.createTempDirectory("producer-snapshots").toFile();
        states = open();
        for (long producer = 0; producer < size; producer++) {
            ProducerStateEntry entry = new ProducerStateEntry(producer, (short) 0, -1, NOW, OptionalLong.empty());
            for (int round = 0; round < BATCHES; round++) {
                long lastOffset = ((long) round * size + producer + 1) * RECORDS - 1;
                entry.addBatch((short) 0, (round + 1) * RECORDS - 1, lastOffset, RECORDS - 1, NOW + (round - BATCHES) * 1_000L);
            }
            states.loadProducerEntry(entry);
        }
        states.updateMapEndOffset((long) size * BATCHES * RECORDS);
        states.takeSnapshot(false);
    }

    /** Deleting the earlier file is not measured. */
    @TearDown(Level.Invocation)
    public void keepNewestSnapshot() throws IOException {
        states.deleteSnapshotsBefore(states.mapEndOffset());
    }

    @TearDown
    public void delete() throws IOException {
        Utils.delete(directory);
    }

    @Benchmark
    public File write() throws IOException {
        // A snapshot is written only for a new offset.
        states.updateMapEndOffset(states.mapEndOffset() + 1);
        return states.takeSnapshot(false).orElseThrow();
    }

    /** The load of a start, into a new manager. */
    @Benchmark
    public ProducerStateManager load() throws IOException {
        ProducerStateManager loaded = open();
        loaded.truncateAndReload(0, states.mapEndOffset(), NOW);
        if (loaded.producerIdCount() != size) {
            throw new IllegalStateException("the snapshot was not loaded");
        }
        return loaded;
    }

    private ProducerStateManager open() throws IOException {
        return new ProducerStateManager(new TopicPartition("topic", 0), directory, 900_000,
            new ProducerStateManagerConfig(86_400_000, false), Time.SYSTEM);
    }
}
