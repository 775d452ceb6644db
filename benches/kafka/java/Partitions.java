package beside;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Map;
import java.util.Optional;
import kafka.cluster.DelayedOperations;
import kafka.cluster.Partition;
import kafka.server.DelayedFetch;
import kafka.server.share.DelayedShareFetch;
import org.apache.kafka.common.DirectoryId;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.SimpleRecord;
import org.apache.kafka.common.requests.FetchRequest;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.metadata.LeaderRecoveryState;
import org.apache.kafka.metadata.PartitionRegistration;
import org.apache.kafka.server.common.KRaftVersion;
import org.apache.kafka.server.purgatory.DelayedDeleteRecords;
import org.apache.kafka.server.purgatory.DelayedOperation;
import org.apache.kafka.server.purgatory.DelayedOperationPurgatory;
import org.apache.kafka.server.purgatory.DelayedProduce;
import org.apache.kafka.server.storage.log.FetchIsolation;
import org.apache.kafka.server.storage.log.FetchParams;
import org.apache.kafka.server.util.KafkaScheduler;
import org.apache.kafka.server.util.timer.SystemTimer;
import org.apache.kafka.storage.internals.checkpoint.OffsetCheckpoints;
import org.apache.kafka.storage.internals.log.LogConfig;
import org.apache.kafka.storage.internals.log.LogDirFailureChannel;
import org.apache.kafka.storage.internals.log.LogOffsetMetadata;
import org.apache.kafka.storage.internals.log.ProducerStateManagerConfig;
import org.apache.kafka.storage.internals.log.UnifiedLog;
import org.apache.kafka.storage.log.metrics.BrokerTopicStats;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;
import org.openjdk.jmh.annotations.TearDown;
import org.openjdk.jmh.infra.Blackhole;
import scala.Option;

/** Partitions that this broker leads, with two followers in sync. They share one log, which favours Kafka. */
@State(Scope.Thread)
public class Partitions {
    private static final int RECORDS = 200_000;
    private static final Uuid TOPIC = new Uuid(0, 7);
    private static final FetchParams FOLLOWER =
        new FetchParams(2, 1, 500, 1, 10 << 20, FetchIsolation.LOG_END, Optional.empty());

    /** The number of partitions. */
    @Param("10000")
    public int size;

    private Path directory;
    private UnifiedLog log;
    private Partition[] partitions;
    private int offset;

    /**
     * Prints the heap usage of a partition, excluding its log. After {@code benches/kafka/run}:
     * {@code java -cp "target/kafka/classes:$(<target/kafka/classpath)" beside.Partitions}.
     */
    public static void main(String[] arguments) throws IOException {
        Partitions state = new Partitions();
        state.size = 10_000;
        state.openLog();
        long before = usedHeap();
        state.lead();
        System.out.println((usedHeap() - before) / state.size + " bytes for a partition with three replicas");
        state.delete();
    }

    private static long usedHeap() {
        System.gc();
        return Runtime.getRuntime().totalMemory() - Runtime.getRuntime().freeMemory();
    }

    @Setup
    public void fill() throws IOException {
        openLog();
        lead();
    }

    @TearDown
    public void delete() throws IOException {
        log.close();
        Utils.delete(directory.toFile());
    }

    private void openLog() throws IOException {
        directory = Files.createTempDirectory("partitions");
        LogConfig config = new LogConfig(Map.of("max.message.bytes", "100000000"));
        log = UnifiedLog.create(directory.resolve("orders-0").toFile(), config, 0, 0, new KafkaScheduler(1),
            new BrokerTopicStats(), Time.SYSTEM, 900_000, new ProducerStateManagerConfig(86_400_000, true), 600_000,
            new LogDirFailureChannel(1), true, Optional.of(TOPIC));
        SimpleRecord[] records = new SimpleRecord[RECORDS];
        Arrays.fill(records, new SimpleRecord(new byte[0]));
        log.appendAsLeader(MemoryRecords.withRecords(Compression.NONE, records), 0);
    }

    private void lead() {
        int[] replicas = {1, 2, 3};
        PartitionRegistration registration = new PartitionRegistration.Builder().setReplicas(replicas).setIsr(replicas)
            .setDirectories(DirectoryId.unassignedArray(3)).setLeader(1).setLeaderEpoch(0).setPartitionEpoch(0)
            .setLeaderRecoveryState(LeaderRecoveryState.RECOVERED).build();
        KRaftMetadataCache metadata = new KRaftMetadataCache(1, () -> KRaftVersion.KRAFT_VERSION_1);
        DelayedOperationPurgatory<DelayedProduce> produces = purgatory("Produce");
        DelayedOperationPurgatory<DelayedFetch> fetches = purgatory("Fetch");
        DelayedOperationPurgatory<DelayedDeleteRecords> deletes = purgatory("DeleteRecords");
        DelayedOperationPurgatory<DelayedShareFetch> shares = purgatory("ShareFetch");
        partitions = new Partition[size];
        for (int index = 0; index < size; index++) {
            TopicPartition id = new TopicPartition("orders", index);
            DelayedOperations delayed = new DelayedOperations(Option.apply(TOPIC), id, produces, fetches, deletes, shares);
            Partition partition = new Partition(id, 30_000, 1, () -> 1L, Time.SYSTEM, null, delayed, metadata, null, null,
                Option.apply(TOPIC)) {
                @Override
                public UnifiedLog createLog(boolean isNew, boolean isFuture, OffsetCheckpoints checkpoints,
                    Option<Uuid> topicId, Option<Uuid> directoryId) {
                    return log;
                }
            };
            partition.makeLeader(registration, true, (name, key) -> Optional.empty(), Option.apply(TOPIC), Option.empty());
            fetched(partition, 2, log.logEndOffsetMetadata());
            fetched(partition, 3, log.logEndOffsetMetadata());
            partitions[index] = partition;
        }
    }

    /** Creates a purgatory without a reaper thread, since no operation is delayed. */
    private static <T extends DelayedOperation> DelayedOperationPurgatory<T> purgatory(String name) {
        return new DelayedOperationPurgatory<>(name, new SystemTimer(name), 1, 1_000, false, false);
    }

    private static void fetched(Partition partition, int follower, LogOffsetMetadata offset) {
        partition.updateFollowerFetchState(partition.getReplica(follower).get(), offset, 0, 1, RECORDS, 1);
    }

    @Benchmark
    public void movesHighWatermark() throws IOException {
        if (offset == 0) {
            log.updateHighWatermark(0);
        }
        offset = (offset + 1) % RECORDS;
        fetched(partitions[offset % size], 2, new LogOffsetMetadata(offset, 0, offset));
        if (log.highWatermark() != offset && offset != 0) {
            throw new IllegalStateException("the high watermark has not moved");
        }
    }

    @Benchmark
    public void idleFetch(Blackhole results) {
        var position = new FetchRequest.PartitionData(TOPIC, RECORDS, 0, 1 << 20, Optional.of(0), Optional.of(0));
        for (Partition partition : partitions) {
            results.consume(partition.fetchRecords(FOLLOWER, position, 1, 1 << 20, true, true));
        }
    }

    @Benchmark
    public void lagCheck() {
        for (Partition partition : partitions) {
            partition.maybeShrinkIsr();
        }
    }
}
