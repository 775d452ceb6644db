package replay;

import com.yammer.metrics.core.MetricsRegistry;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.record.internal.RecordBatch;
import org.apache.kafka.common.utils.internals.LogContext;
import org.apache.kafka.coordinator.common.runtime.CoordinatorExecutorImpl;
import org.apache.kafka.coordinator.common.runtime.CoordinatorRecord;
import org.apache.kafka.coordinator.common.runtime.CoordinatorResult;
import org.apache.kafka.coordinator.common.runtime.CoordinatorTimerImpl;
import org.apache.kafka.coordinator.common.runtime.KRaftCoordinatorMetadataImage;
import org.apache.kafka.coordinator.group.GroupConfigManager;
import org.apache.kafka.coordinator.group.GroupCoordinatorConfig;
import org.apache.kafka.coordinator.group.GroupCoordinatorShard;
import org.apache.kafka.coordinator.group.GroupMetadataManager;
import org.apache.kafka.coordinator.group.api.streams.StreamsGroupTopologyDescriptionPlugin;
import org.apache.kafka.coordinator.group.metrics.GroupCoordinatorMetrics;
import org.apache.kafka.coordinator.group.modern.share.ShareGroupConfig;
import org.apache.kafka.server.util.timer.Timer;
import org.apache.kafka.server.util.timer.TimerTask;
import org.apache.kafka.timeline.SnapshotRegistry;

/** Kafka's {@link GroupCoordinatorShard} on a log that a scenario commits and rolls back. */
final class GroupShard {
    static final String TOPIC = "foo";
    static final long NOW_MS = 1_000;

    /** The topic's id goes into the metadata hash of a group. */
    private static final Cluster CLUSTER = new Cluster(List.of(), List.of(
        new Cluster.Topic(new Uuid(1, 1), TOPIC, List.of(new Cluster.Partition(0, List.of(0))))));

    final GroupCoordinatorConfig config;
    final GroupCoordinatorShard coordinator;
    final GroupMetadataManager groups;

    private final SnapshotRegistry snapshots;
    private long endOffset;
    private long committedOffset;

    GroupShard(boolean hasPlugin) {
        LogContext logContext = new LogContext();
        Clock clock = new Clock();
        clock.set(NOW_MS);
        config = config(hasPlugin);
        snapshots = new SnapshotRegistry(logContext);
        snapshots.idempotentCreateSnapshot(endOffset);
        var groupConfigs = new GroupConfigManager(config, ShareGroupConfig.fromProps(Map.of()));
        coordinator = new GroupCoordinatorShard.Builder(config, groupConfigs)
            .withAuthorizerPlugin(Optional.empty())
            .withLogContext(logContext)
            .withSnapshotRegistry(snapshots)
            .withTime(clock)
            // No timer fires and no assignor is offloaded, so these two get no threads to run on.
            .withTimer(new CoordinatorTimerImpl<>(logContext, new StoppedTimer(), null))
            .withExecutor(new CoordinatorExecutorImpl<>(logContext, null, null))
            .withCoordinatorMetrics(new GroupCoordinatorMetrics(new MetricsRegistry(), new Metrics()))
            .withTopicPartition(new TopicPartition("__consumer_offsets", 0))
            .build();
        groups = Reflection.get(coordinator, "groupMetadataManager");
    }

    private static GroupCoordinatorConfig config(boolean hasPlugin) {
        Map<String, Object> config = new HashMap<>(Map.of(
            "group.initial.rebalance.delay.ms", 0,
            "group.max.session.timeout.ms", Integer.MAX_VALUE,
            "group.streams.initial.rebalance.delay.ms", 0,
            "group.streams.assignment.interval.ms", 0,
            "group.streams.assignor.offload.enable", false,
            "group.streams.session.timeout.ms", Integer.MAX_VALUE,
            "group.streams.max.session.timeout.ms", Integer.MAX_VALUE));
        if (hasPlugin) {
            // A shard only asks whether a class is named.
            config.put("group.streams.topology.description.plugin.class",
                StreamsGroupTopologyDescriptionPlugin.class);
        }
        return GroupCoordinatorConfig.fromProps(config);
    }

    /** Ends the load of the records that were replayed so far. */
    void loaded() {
        commit();
        coordinator.onLoaded(new KRaftCoordinatorMetadataImage(CLUSTER.image()));
    }

    void replay(CoordinatorRecord record) {
        replay(record, RecordBatch.NO_PRODUCER_ID, RecordBatch.NO_PRODUCER_EPOCH);
    }

    void replay(CoordinatorRecord record, long producerId, short producerEpoch) {
        coordinator.replay(endOffset, producerId, producerEpoch, record);
        advance();
    }

    void append(CoordinatorResult<?, CoordinatorRecord> result) {
        for (CoordinatorRecord record : result.records()) {
            if (result.replayRecords()) {
                replay(record);
            } else {
                // The operation has already changed the state.
                advance();
            }
        }
    }

    private void advance() {
        endOffset++;
        snapshots.idempotentCreateSnapshot(endOffset);
    }

    long committedOffset() {
        return committedOffset;
    }

    void commit() {
        committedOffset = endOffset;
        snapshots.deleteSnapshotsUpTo(committedOffset);
    }

    void rollBack() {
        endOffset = committedOffset;
        snapshots.revertToSnapshot(committedOffset);
    }

    private static final class StoppedTimer implements Timer {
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
}
