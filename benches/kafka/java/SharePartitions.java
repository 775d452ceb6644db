package beside;

import java.lang.reflect.Constructor;
import java.lang.reflect.Proxy;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.OptionalLong;
import java.util.function.Consumer;
import java.util.function.Supplier;
import kafka.server.share.SharePartition;
import org.apache.kafka.clients.consumer.internals.ShareAcquireMode;
import org.apache.kafka.common.TopicIdPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.config.AbstractConfig;
import org.apache.kafka.common.message.ShareFetchResponseData.AcquiredRecords;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.MutableRecordBatch;
import org.apache.kafka.common.record.internal.SimpleRecord;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.coordinator.group.GroupConfigManager;
import org.apache.kafka.coordinator.group.GroupCoordinatorConfig;
import org.apache.kafka.coordinator.group.modern.share.ShareGroupConfig;
import org.apache.kafka.coordinator.group.modern.share.ShareGroupConfigProvider;
import org.apache.kafka.server.share.PartitionMetadataProvider;
import org.apache.kafka.server.share.acknowledge.ShareAcknowledgementBatch;
import org.apache.kafka.server.share.persister.NoOpStatePersister;
import org.apache.kafka.server.storage.log.FetchIsolation;
import org.apache.kafka.server.storage.log.FetchPartitionData;
import org.apache.kafka.server.util.timer.Timer;
import org.apache.kafka.server.util.timer.TimerTask;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;

/**
 * A cycle of one share partition: the next fetch offset, acquiring, acknowledging, and the
 * completion of the write. The persister is Kafka's own that stores nothing, and the timer does
 * nothing.
 */
@State(Scope.Thread)
public class SharePartitions {
    private static final String MEMBER = "7kP3qJ0bTzWm5xYc2LdHfA";
    private static final List<Byte> ACCEPT = List.of((byte) 1);

    /** The records of each log batch. */
    @Param("500")
    public int size;

    private SharePartition partition;
    private FetchPartitionData read;
    private MutableRecordBatch batch;
    private List<Byte> oneRejected;

    @SuppressWarnings("try")
    private static final class IdleTimer implements Timer {
        @Override
        public void add(TimerTask task) {}

        @Override
        public boolean advanceClock(long timeoutMs) {
            return false;
        }

        @Override
        public int size() {
            return 0;
        }

        @Override
        public void close() {}
    }

    @Setup
    public void load() throws Exception {
        // It is only asked for the latest offset.
        Object emptyLog = Proxy.newProxyInstance(getClass().getClassLoader(),
            new Class<?>[] {PartitionMetadataProvider.class}, (proxy, method, arguments) -> 0L);
        AbstractConfig defaults = new AbstractConfig(
            Utils.mergeConfigs(List.of(GroupCoordinatorConfig.CONFIG_DEF, ShareGroupConfig.CONFIG_DEF)), Map.of(), false);
        GroupConfigManager configs =
            new GroupConfigManager(new GroupCoordinatorConfig(defaults), new ShareGroupConfig(defaults));
        Consumer<Object> wakeNothing = key -> {};
        Supplier<Boolean> noDeadLetters = () -> false;
        Object[] arguments = {"group", new TopicIdPartition(Uuid.randomUuid(), 0, "topic"), 0, 2_000, 5, 30_000,
            new IdleTimer(), new Clock(), new NoOpStatePersister(), emptyLog, wakeNothing,
            new ShareGroupConfigProvider(configs), null, noDeadLetters, null};
        Constructor<?> constructor = Arrays.stream(SharePartition.class.getDeclaredConstructors())
            .filter(it -> it.getParameterCount() == arguments.length).findFirst().orElseThrow();
        constructor.setAccessible(true);
        partition = (SharePartition) constructor.newInstance(arguments);
        partition.maybeInitialize().join();

        SimpleRecord[] records = new SimpleRecord[size];
        Arrays.fill(records, new SimpleRecord(new byte[10]));
        MemoryRecords log = MemoryRecords.withRecords(Compression.NONE, records);
        batch = log.batches().iterator().next();
        read = new FetchPartitionData(Errors.NONE, Long.MAX_VALUE, 0, log, Optional.empty(), OptionalLong.empty(),
            Optional.empty(), OptionalInt.empty(), false);
        oneRejected = new ArrayList<>(Collections.nCopies(size, (byte) 1));
        oneRejected.set(size / 2, (byte) 3);
    }

    @Benchmark
    public void accept() {
        cycle(ShareAcquireMode.BATCH_OPTIMIZED, size, ACCEPT);
    }

    @Benchmark
    public void rejectOne() {
        cycle(ShareAcquireMode.BATCH_OPTIMIZED, size, oneRejected);
    }

    @Benchmark
    public void oneRecord() {
        cycle(ShareAcquireMode.RECORD_LIMIT, 1, ACCEPT);
    }

    private void cycle(ShareAcquireMode mode, int maxRecords, List<Byte> types) {
        long offset = partition.nextFetchOffset();
        batch.setLastOffset(offset - offset % size + size - 1);
        AcquiredRecords acquired = partition
            .acquire(MEMBER, mode, size, maxRecords, offset, read, FetchIsolation.HIGH_WATERMARK)
            .acquiredRecords().get(0);
        if (acquired.firstOffset() != offset || acquired.lastOffset() != offset + maxRecords - 1) {
            throw new IllegalStateException("acquired " + acquired + " at " + offset);
        }
        partition.acknowledge(MEMBER, List.of(new ShareAcknowledgementBatch(offset, acquired.lastOffset(), types)))
            .join();
    }
}
