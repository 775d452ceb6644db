//! The configs of a log: its topic's configs and the broker's limits.

use super::LogResources;
use kafka_coordination::producer::ProducerConfig;
use std::sync::Arc;

/// The topic configs that apply to a log. Kafka: `LogConfig`.
#[derive(Clone, Debug)]
pub(crate) struct LogConfig {
    /// `retention.bytes`, if there is a limit.
    pub(crate) retention_bytes: Option<usize>,
    /// `retention.ms`, if there is a limit.
    pub(crate) retention_ms: Option<i64>,
    /// Whether `cleanup.policy` allows `DeleteRecords`.
    pub(crate) may_delete_records: bool,
    /// `segment.bytes`.
    pub(crate) segment_bytes: u64,
    /// `segment.ms`.
    pub(crate) segment_ms: i64,
    /// `Some` if `cleanup.policy` has `compact`.
    pub(crate) compaction: Option<CompactionConfig>,
}

/// The configs of a compacted log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CompactionConfig {
    /// `min.cleanable.dirty.ratio`.
    pub(crate) min_dirty_ratio: f64,
    /// `min.compaction.lag.ms`.
    pub(crate) min_lag_ms: i64,
    /// `max.compaction.lag.ms`.
    pub(crate) max_lag_ms: i64,
    /// `delete.retention.ms`.
    pub(crate) delete_retention_ms: i64,
}

/// The configs and shared resources needed to open a log.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogContext {
    pub(crate) config: LogConfig,
    pub(crate) resources: Arc<LogResources>,
    pub(crate) producers: ProducerConfig,
    /// Whether the broker has registered after an unclean shutdown, so that the controller knows
    /// that the files may not have been flushed.
    pub(crate) had_unclean_shutdown: bool,
}

impl Default for LogConfig {
    /// No retention limits and no compaction.
    fn default() -> Self {
        Self {
            retention_bytes: None,
            retention_ms: None,
            may_delete_records: true,
            segment_bytes: 1 << 20,
            segment_ms: i64::MAX,
            compaction: None,
        }
    }
}
