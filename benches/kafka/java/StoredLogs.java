package beside;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.SimpleRecord;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.server.util.KafkaScheduler;
import org.apache.kafka.storage.internals.log.Cleaner;
import org.apache.kafka.storage.internals.log.LogConfig;
import org.apache.kafka.storage.internals.log.LogDirFailureChannel;
import org.apache.kafka.storage.internals.log.LogSegment;
import org.apache.kafka.storage.internals.log.LogToClean;
import org.apache.kafka.storage.internals.log.ProducerStateManagerConfig;
import org.apache.kafka.storage.internals.log.SkimpyOffsetMap;
import org.apache.kafka.storage.internals.log.UnifiedLog;
import org.apache.kafka.storage.internals.utils.Throttler;
import org.apache.kafka.storage.log.metrics.BrokerTopicStats;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Level;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;
import org.openjdk.jmh.annotations.TearDown;

/** Lookups and compaction in one sealed segment of 100,000 records of 100 bytes, with 50,000 random keys. */
@State(Scope.Thread)
public class StoredLogs {
    private static final int RECORDS = 100_000;
    private static final int KEYS = 50_000;
    private static final Clock CLOCK = new Clock();

    /** The number of records in a batch. */
    @Param("1")
    public int size;

    private final RandomIndexes random = new RandomIndexes();
    private Path directory;
    private MemoryRecords[] batches;
    private Cleaner cleaner;

    @Setup
    public void prepare() throws IOException, GeneralSecurityException {
        // No disk is measured.
        Path memory = Path.of("/dev/shm");
        directory = Files.isDirectory(memory) ? Files.createTempDirectory(memory, "log") : Files.createTempDirectory("log");
        RandomIndexes keys = new RandomIndexes();
        batches = new MemoryRecords[RECORDS / size];
        for (int batch = 0; batch < batches.length; batch++) {
            SimpleRecord[] records = new SimpleRecord[size];
            for (int index = 0; index < size; index++) {
                byte[] key = String.format(Locale.ROOT, "%016d", keys.next(KEYS)).getBytes(StandardCharsets.UTF_8);
                records[index] = new SimpleRecord(CLOCK.now + batch * size + index, key, new byte[84]);
            }
            batches[batch] = MemoryRecords.withRecords((long) batch * size, Compression.NONE, 0, records);
        }
        // Each round clears the map, so it is far smaller than Kafka's default: 200,000 slots.
        Throttler unlimited = new Throttler(Double.MAX_VALUE, 300, "cleaner-io", "bytes", CLOCK);
        cleaner = new Cleaner(0, new SkimpyOffsetMap(4 * KEYS * 24), 256 << 10, 32 << 20, 0.9, unlimited, CLOCK,
            partition -> { });
    }

    @TearDown
    public void delete() throws IOException {
        Utils.delete(directory.toFile());
    }

    private UnifiedLog open() throws IOException {
        Path folder = directory.resolve("prices-0");
        Utils.delete(folder.toFile());
        // The scheduler is not started, so nothing is flushed or deleted in the background.
        UnifiedLog log = UnifiedLog.create(folder.toFile(), new LogConfig(Map.of("cleanup.policy", "compact")), 0, 0,
            new KafkaScheduler(1), new BrokerTopicStats(), CLOCK, 900_000,
            new ProducerStateManagerConfig(86_400_000, true), 600_000, new LogDirFailureChannel(1), true,
            Optional.of(new Uuid(0, 7)));
        for (MemoryRecords batch : batches) {
            log.appendAsFollower(batch, 0);
        }
        log.roll();
        log.updateHighWatermark(RECORDS);
        return log;
    }

    /** The segment, for lookups. Finding it in the log is not measured, which favours Kafka. */
    @State(Scope.Thread)
    public static class Sealed {
        private LogSegment segment;

        @Setup
        public void open(StoredLogs logs) throws IOException {
            segment = logs.open().logSegments().get(0);
        }
    }

    /** A new log for each round. */
    @State(Scope.Thread)
    public static class Dirty {
        private UnifiedLog log;

        @Setup(Level.Invocation)
        public void open(StoredLogs logs) throws IOException {
            log = logs.open();
        }

        @TearDown(Level.Invocation)
        public void close() {
            if (log.size() > 100L * RECORDS * 4 / 5) {
                throw new IllegalStateException("the log was not compacted");
            }
            log.close();
        }
    }

    @Benchmark
    public Object findOffset(Sealed log) throws IOException {
        return log.segment.translateOffset(random.next(RECORDS));
    }

    @Benchmark
    public Object findTimestamp(Sealed log) throws IOException {
        return log.segment.findOffsetByTimestamp(CLOCK.now + random.next(RECORDS), 0, Integer.MAX_VALUE - 8)
            .orElseThrow();
    }

    @Benchmark
    public Object clean(Dirty dirty) throws IOException, GeneralSecurityException {
        return cleaner.clean(new LogToClean(dirty.log, 0, RECORDS, false));
    }
}
