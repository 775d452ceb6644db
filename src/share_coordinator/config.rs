//! The config and the metrics of a share coordinator.

use thiserror::Error;

/// The config of a [`ShareShard`](crate::broker::ShareShard). The defaults are Kafka's.
///
/// Deviation: Kafka has no limits on share partitions and memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareCoordinatorConfig {
    /// `share.coordinator.snapshot.update.records.per.snapshot`: at most 500, which is the default.
    pub updates_per_snapshot: u32,
    /// `share.coordinator.write.timeout.ms`: how long a response waits for the high watermark. 5,000
    /// by default.
    pub write_timeout_ms: u32,
    /// `share.coordinator.state.topic.prune.interval.ms`: 300,000 by default.
    pub prune_interval_ms: u32,
    /// `share.coordinator.cold.partition.snapshot.interval.ms`: how often idle share partitions are
    /// written again, so that the log can be pruned. 300,000 by default.
    pub cold_snapshot_interval_ms: u32,
    /// The `max.message.bytes` of `__share_group_state`: 1,048,588 by default. A write after which a
    /// share partition would not fit into one batch gets `UNKNOWN_SERVER_ERROR`.
    pub batch_max_bytes: usize,
    /// The limit on share partitions: 1,000,000 by default. Beyond it, a new one gets
    /// `UNKNOWN_SERVER_ERROR`.
    pub share_partitions_max: usize,
    /// The limit on their memory, with the same error: 1 GiB by default. Existing share partitions
    /// may exceed it by an eighth.
    pub bytes_max: usize,
    /// The limit on the memory of uncommitted writes: 64 MiB by default. Beyond it, all requests but
    /// deletions get `COORDINATOR_NOT_AVAILABLE`.
    pub pending_bytes_max: usize,
}

impl Default for ShareCoordinatorConfig {
    fn default() -> Self {
        Self {
            updates_per_snapshot: 500,
            write_timeout_ms: 5_000,
            prune_interval_ms: 300_000,
            cold_snapshot_interval_ms: 300_000,
            batch_max_bytes: 1_048_588,
            share_partitions_max: 1_000_000,
            bytes_max: 1 << 30,
            pending_bytes_max: 64 << 20,
        }
    }
}

/// Why a [`ShareCoordinatorConfig`] is not [valid](ShareCoordinatorConfig::validate).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ShareCoordinatorConfigError {
    /// [`ShareCoordinatorConfig::updates_per_snapshot`] is out of range.
    #[error("share.coordinator.snapshot.update.records.per.snapshot must be at most 500")]
    UpdatesPerSnapshot,
    /// The timeout or an interval is 0.
    #[error("the write timeout and the intervals of the share coordinator must be at least 1 ms")]
    ZeroDuration,
}

impl ShareCoordinatorConfig {
    /// Checks the range of each config.
    ///
    /// # Errors
    /// The first config that is out of range.
    pub fn validate(&self) -> Result<(), ShareCoordinatorConfigError> {
        let durations =
            [self.write_timeout_ms, self.prune_interval_ms, self.cold_snapshot_interval_ms];
        if self.updates_per_snapshot > 500 {
            Err(ShareCoordinatorConfigError::UpdatesPerSnapshot)
        } else if durations.contains(&0) {
            Err(ShareCoordinatorConfigError::ZeroDuration)
        } else {
            Ok(())
        }
    }
}

/// The metrics of a [`ShareShard`](crate::broker::ShareShard), including uncommitted changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareCoordinatorStats {
    /// The share partitions that have state.
    pub share_partitions: usize,
    /// An upper estimate of their heap memory.
    pub bytes: usize,
    /// The memory of uncommitted writes, including their undo entries.
    pub pending_bytes: usize,
    /// Records of the log that could not be decoded, and were skipped.
    pub skipped_records: u64,
}
