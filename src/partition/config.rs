//! The configs of replication.

use thiserror::Error;

/// The broker configs that replication depends on. The defaults are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicationConfig {
    /// `replica.lag.time.max.ms`: how long a follower may lag before the leader removes it from the
    /// ISR. The leader checks at intervals of half this time. At least 2; 30,000 by default.
    pub replica_lag_time_max_ms: i64,
    /// `replica.fetch.backoff.ms`: how long a follower omits a partition from its requests after an
    /// error. At least 0; 1,000 by default.
    pub replica_fetch_backoff_ms: i64,
    /// `replica.fetch.max.bytes`: the maximum bytes that a follower fetches per partition. At least
    /// 0; 1 MiB by default.
    pub replica_fetch_max_bytes: i32,
    /// `replica.fetch.response.max.bytes`: the maximum bytes of a whole fetch response. At least 0;
    /// 10 MiB by default.
    pub replica_fetch_response_max_bytes: i32,
    /// `replica.fetch.min.bytes`: the minimum bytes that a follower's fetch waits for. At least 0;
    /// 1 by default.
    pub replica_fetch_min_bytes: i32,
    /// `replica.fetch.wait.max.ms`: the maximum time that a follower's fetch waits. Keep it well
    /// below `replica.lag.time.max.ms`. At least 0; 500 by default.
    pub replica_fetch_wait_max_ms: i32,
    /// `min.insync.replicas`, for topics for which the metadata has no value. At least 1, which is
    /// the default.
    pub min_insync_replicas: u32,
    /// `replica.selector.class`: how a consumer's preferred read replica is chosen.
    pub replica_selector: ReplicaSelector,
    /// How many `acks=all` writes and `DeleteRecords` requests may wait for replication at once.
    /// Each takes about 150 bytes. At least 1; 1,000,000 by default.
    ///
    /// Deviation: Kafka has no limit.
    pub max_delayed_operations: u32,
    /// `log.segment.bytes`, for topics for which the metadata has no value. Kafka's followers cannot
    /// append more at once, so the `broker` layer limits batches and a follower's reads to this
    /// size. Use the cluster's config, even if the host's segments have another size. At least
    /// 1 MiB; 1 GiB by default.
    pub log_segment_bytes: u32,
    /// Whether `log.cleanup.policy` has `compact`, for topics for which the metadata has no value.
    /// `false` by default.
    pub log_cleanup_policy_has_compact: bool,
    /// `log.cleaner.delete.retention.ms`, for topics for which the metadata has no value. At least
    /// 0; one day by default.
    pub log_cleaner_delete_retention_ms: i64,
    /// How long beyond `delete.retention.ms` the `broker` layer keeps a tombstone or a marker for a
    /// replica that has not fetched it. With 0 it cleans as Kafka does. At least 0; 7 days by default.
    pub tombstone_hold_max_ms: i64,
    /// `replication.quota.window.num`: the number of samples over which the `broker` layer measures
    /// a throttled rate. At least 1; 11 by default.
    #[cfg(feature = "access")]
    #[cfg_attr(docsrs, doc(cfg(feature = "access")))]
    pub replication_quota_window_num: u32,
    /// `replication.quota.window.size.seconds`: the duration of such a sample. At least 1, which is
    /// the default.
    #[cfg(feature = "access")]
    #[cfg_attr(docsrs, doc(cfg(feature = "access")))]
    pub replication_quota_window_size_seconds: u32,
}

/// How the leader chooses a consumer's preferred read replica (KIP-392).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ReplicaSelector {
    /// Consumers read from the leader.
    #[default]
    Leader,
    /// Consumers read from the most caught-up replica in their rack. Kafka:
    /// `RackAwareReplicaSelector`.
    RackAware,
}

/// A config is below its minimum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("{name} is {value}, but must be at least {min}")]
#[non_exhaustive]
pub struct ConfigError {
    /// The field of [`ReplicationConfig`].
    pub name: &'static str,
    /// The field's value.
    pub value: i64,
    /// The smallest valid value.
    pub min: i64,
}

impl Default for ReplicationConfig {
    fn default() -> Self {
        Self {
            replica_lag_time_max_ms: 30_000,
            replica_fetch_backoff_ms: 1_000,
            replica_fetch_max_bytes: 1 << 20,
            replica_fetch_response_max_bytes: 10 << 20,
            replica_fetch_min_bytes: 1,
            replica_fetch_wait_max_ms: 500,
            min_insync_replicas: 1,
            replica_selector: ReplicaSelector::Leader,
            max_delayed_operations: 1_000_000,
            log_segment_bytes: 1 << 30,
            log_cleanup_policy_has_compact: false,
            log_cleaner_delete_retention_ms: 86_400_000,
            tombstone_hold_max_ms: 7 * 86_400_000,
            #[cfg(feature = "access")]
            replication_quota_window_num: 11,
            #[cfg(feature = "access")]
            replication_quota_window_size_seconds: 1,
        }
    }
}

impl ReplicationConfig {
    /// The lowest `segment.bytes` that Kafka accepts.
    pub(crate) const MIN_SEGMENT_BYTES: u32 = 1 << 20;

    /// Checks the range of each config.
    ///
    /// # Errors
    ///
    /// The first config that is out of range.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let configs = [
            ("replica_lag_time_max_ms", self.replica_lag_time_max_ms, 2),
            ("replica_fetch_backoff_ms", self.replica_fetch_backoff_ms, 0),
            ("replica_fetch_max_bytes", self.replica_fetch_max_bytes.into(), 0),
            ("replica_fetch_response_max_bytes", self.replica_fetch_response_max_bytes.into(), 0),
            ("replica_fetch_min_bytes", self.replica_fetch_min_bytes.into(), 0),
            ("replica_fetch_wait_max_ms", self.replica_fetch_wait_max_ms.into(), 0),
            ("min_insync_replicas", self.min_insync_replicas.into(), 1),
            ("max_delayed_operations", i64::from(self.max_delayed_operations), 1),
            ("log_segment_bytes", self.log_segment_bytes.into(), Self::MIN_SEGMENT_BYTES.into()),
            ("log_cleaner_delete_retention_ms", self.log_cleaner_delete_retention_ms, 0),
            ("tombstone_hold_max_ms", self.tombstone_hold_max_ms, 0),
            #[cfg(feature = "access")]
            ("replication_quota_window_num", self.replication_quota_window_num.into(), 1),
            #[cfg(feature = "access")]
            (
                "replication_quota_window_size_seconds",
                self.replication_quota_window_size_seconds.into(),
                1,
            ),
        ];
        let invalid = configs.into_iter().find(|(_, value, min)| value < min);
        invalid.map_or(Ok(()), |(name, value, min)| Err(ConfigError { name, value, min }))
    }
}
