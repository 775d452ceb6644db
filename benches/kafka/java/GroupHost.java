package beside;

import java.net.InetAddress;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.record.internal.RecordBatch;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.common.utils.internals.LogContext;
import org.apache.kafka.coordinator.common.runtime.CoordinatorExecutor;
import org.apache.kafka.coordinator.common.runtime.CoordinatorMetadataImage;
import org.apache.kafka.coordinator.common.runtime.CoordinatorRecord;
import org.apache.kafka.coordinator.common.runtime.CoordinatorResult;
import org.apache.kafka.coordinator.common.runtime.CoordinatorTimerImpl;
import org.apache.kafka.coordinator.common.runtime.SnapshottableCoordinator;
import org.apache.kafka.coordinator.group.GroupConfigManager;
import org.apache.kafka.coordinator.group.GroupCoordinatorConfig;
import org.apache.kafka.coordinator.group.GroupCoordinatorRecordSerde;
import org.apache.kafka.coordinator.group.GroupCoordinatorShard;
import org.apache.kafka.coordinator.group.metrics.GroupCoordinatorMetrics;
import org.apache.kafka.coordinator.group.metrics.GroupCoordinatorMetricsShard;
import org.apache.kafka.coordinator.group.modern.share.ShareGroupConfig;
import org.apache.kafka.server.authorizer.AuthorizableRequestContext;
import org.apache.kafka.server.util.timer.SystemTimer;
import org.apache.kafka.timeline.SnapshotRegistry;

/** A group coordinator shard whose log commits every write immediately, and whose timers never fire. */
final class GroupHost {
    /** The request context. */
    record Client(int requestVersion) implements AuthorizableRequestContext {
        private static final InetAddress ADDRESS = InetAddress.getLoopbackAddress();

        @Override
        public String listenerName() {
            return "PLAINTEXT";
        }

        @Override
        public SecurityProtocol securityProtocol() {
            return SecurityProtocol.PLAINTEXT;
        }

        @Override
        public KafkaPrincipal principal() {
            return KafkaPrincipal.ANONYMOUS;
        }

        @Override
        public InetAddress clientAddress() {
            return ADDRESS;
        }

        @Override
        public int requestType() {
            return 0;
        }

        @Override
        public String clientId() {
            return "consumer";
        }

        @Override
        public int correlationId() {
            return 0;
        }
    }

    final GroupCoordinatorShard groups;
    private final SnapshottableCoordinator<GroupCoordinatorShard, CoordinatorRecord> coordinator;
    private final GroupCoordinatorRecordSerde format = new GroupCoordinatorRecordSerde();
    /** The log end offset and the high watermark. */
    private long end, highWatermark;
    long bytes;

    GroupHost() {
        LogContext logContext = new LogContext();
        SnapshotRegistry snapshots = new SnapshotRegistry(logContext);
        TopicPartition partition = new TopicPartition("__consumer_offsets", 0);
        // Compute assignments within the heartbeat, not on another thread.
        GroupCoordinatorConfig config = GroupCoordinatorConfig.fromProps(Map.of(
            "group.consumer.assignor.offload.enable", false,
            "group.share.assignment.interval.ms", 0,
            "group.streams.assignor.offload.enable", false,
            "group.streams.initial.rebalance.delay.ms", 0,
            "group.streams.assignment.interval.ms", 0,
            "group.streams.num.standby.replicas", 1));
        groups = new GroupCoordinatorShard.Builder(config, new GroupConfigManager(config, ShareGroupConfig.fromProps(Map.of())))
            .withAuthorizerPlugin(Optional.empty())
            .withLogContext(logContext)
            .withSnapshotRegistry(snapshots)
            .withTime(new Clock())
            // A broker's timing wheel. No reaper advances it, so no session expires and it starts no thread.
            .withTimer(new CoordinatorTimerImpl<>(logContext, new SystemTimer("groups"), (name, operation) -> {
                throw new UnsupportedOperationException(name);
            }))
            .withExecutor(new NoExecutor())
            .withCoordinatorMetrics(new MetricsWithoutSensors())
            .withTopicPartition(partition)
            .build();
        coordinator = new SnapshottableCoordinator<>(logContext, snapshots, groups, partition);
    }

    /** Completes loading, after all records were replayed. */
    void loaded(CoordinatorMetadataImage image) {
        commit();
        groups.onLoaded(image);
    }

    void replay(CoordinatorRecord record) {
        coordinator.replay(end, RecordBatch.NO_PRODUCER_ID, RecordBatch.NO_PRODUCER_EPOCH, record);
        end++;
    }

    /** Advances the high watermark to the log end offset. */
    private void commit() {
        if (end > highWatermark) {
            highWatermark = end;
            coordinator.updateLastWrittenOffset(end);
            coordinator.updateLastCommittedOffset(end);
        }
    }

    /** Replays the records of a request's result, and commits them immediately. */
    <T> T write(CoordinatorResult<T, CoordinatorRecord> result) {
        for (CoordinatorRecord record : result.records()) {
            bytes += format.serializeKey(record).length;
            byte[] value = format.serializeValue(record);
            bytes += value == null ? 0 : value.length;
            if (result.replayRecords()) {
                replay(record);
            } else {
                end++;
            }
        }
        commit();
        if (result.appendFuture() != null) {
            result.appendFuture().complete(null);
        }
        return result.response();
    }

    /** The executor resolves regex subscriptions, which no group here has. */
    private static final class NoExecutor implements CoordinatorExecutor<CoordinatorRecord> {
        @Override
        public <R> boolean schedule(String key, TaskRunnable<R> task, TaskOperation<CoordinatorRecord, R> operation) {
            throw new UnsupportedOperationException(key);
        }

        @Override
        public boolean isScheduled(String key) {
            return false;
        }

        @Override
        public void cancel(String key) {
        }
    }

    /** Metrics that count groups and offsets, which is coordinator work, but record no sensors. */
    private static final class MetricsWithoutSensors extends GroupCoordinatorMetrics {
        @Override
        public GroupCoordinatorMetricsShard newMetricsShard(SnapshotRegistry snapshots, TopicPartition partition) {
            return new GroupCoordinatorMetricsShard(snapshots, Map.of(), partition) {
                @Override
                public void record(String sensor) {
                }

                @Override
                public void record(String sensor, double value) {
                }
            };
        }
    }
}
