package replay;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.TreeSet;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.storage.internals.log.LogFileUtils;
import org.apache.kafka.storage.internals.log.ProducerStateEntry;
import org.apache.kafka.storage.internals.log.ProducerStateManager;
import org.apache.kafka.storage.internals.log.ProducerStateManagerConfig;

/**
 * Checks that Kafka loads a snapshot of the crate, which has an entry for each cached batch, exactly
 * as its own snapshot of those producers. It compares them before and after each entry expires.
 */
public final class SnapshotLoader {
    private static final long OFFSET = 1_000;
    private static final int EXPIRATION_MS = 86_400_000;

    private SnapshotLoader() {}

    public static void main(String[] args) throws IOException {
        Path crates = Path.of(args[0]);
        List<ProducerStateEntry> entries = ProducerStateManager.readSnapshot(crates.toFile());
        Map<Long, ProducerStateEntry> producers = new TreeMap<>();
        TreeSet<Long> times = new TreeSet<>();
        for (ProducerStateEntry entry : entries) {
            producers.put(entry.producerId(), entry);
            times.add(entry.lastTimestamp() + EXPIRATION_MS - 1);
            times.add(entry.lastTimestamp() + EXPIRATION_MS);
        }
        require(producers.size() < entries.size(), "the file has no earlier batches");
        Path kafkas = Files.createTempFile("kafka", ".snapshot");
        Reflection.call(ProducerStateManager.class, "writeSnapshot",
            kafkas.toFile(), producers, /* sync */ false);

        require(load(crates, times.first()).producerCount() == producers.size(), "producers are missing");
        for (long now : times) {
            Loaded expected = load(kafkas, now);
            Loaded actual = load(crates, now);
            require(expected.equals(actual), "at " + now + ", Kafka loads " + actual + " for " + expected);
        }
        System.out.printf("the crate's snapshot: %d entries load as %d producers, at %d times%n",
            entries.size(), producers.size(), times.size());
    }

    private record Loaded(int producerCount, Map<Long, String> producers, String firstUnstable) {}

    private static Loaded load(Path snapshot, long now) throws IOException {
        Path directory = Files.createTempDirectory("snapshot");
        try {
            Files.copy(snapshot, LogFileUtils.producerSnapshotFile(directory.toFile(), OFFSET).toPath());
            var manager = new ProducerStateManager(new TopicPartition("topic", 0), directory.toFile(),
                900_000, new ProducerStateManagerConfig(EXPIRATION_MS, true), new Clock());
            manager.truncateAndReload(0, OFFSET, now);
            require(manager.mapEndOffset() == OFFSET, "Kafka takes " + snapshot + " for corrupt");
            Map<Long, String> producers = new TreeMap<>();
            manager.activeProducers().forEach((id, it) -> producers.put(id, List.of(
                it.producerEpoch(), it.coordinatorEpoch(), it.lastTimestamp(),
                it.currentTxnFirstOffset(), it.batchMetadata()).toString()));
            return new Loaded(manager.producerIdCount(), producers, manager.firstUnstableOffset().toString());
        } finally {
            Utils.delete(directory.toFile());
        }
    }

    private static void require(boolean condition, String failure) {
        if (!condition) {
            throw new ReplayException("the crate's snapshot: " + failure);
        }
    }
}
