//! How a group coordinator behaves.

use crate::group::consumer::ConsumerConfig;
use crate::group::offsets::OffsetsConfig;

/// How a [`GroupCoordinator`](super::GroupCoordinator) behaves. The defaults are Kafka's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupConfig {
    /// What groups and offsets have in common: how they are written, and how long they are kept.
    pub(in crate::group) offsets: OffsetsConfig,
    pub(in crate::group) session_timeouts_ms: (i32, i32),
    pub(in crate::group) initial_rebalance_delay_ms: i32,
    pub(in crate::group) group_max_size: usize,
    pub(in crate::group) pending_members_max: usize,
    pub(in crate::group) consumer: ConsumerConfig,
    pub(in crate::group) retention_check_interval_ms: i64,
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            offsets: OffsetsConfig::default(),
            session_timeouts_ms: (6_000, 1_800_000),
            initial_rebalance_delay_ms: 3_000,
            group_max_size: usize::MAX,
            pending_members_max: 100_000,
            consumer: ConsumerConfig::default(),
            retention_check_interval_ms: 600_000,
        }
    }
}

impl GroupConfig {
    /// The seed of hash tables whose keys clients choose: draw it at random. By default 0. No answer depends on it.
    #[must_use]
    pub const fn with_hash_seed(mut self, seed: u64) -> Self {
        self.offsets.hash_seed = seed;
        self
    }

    /// The most bytes of one write, the log's `max.message.bytes`: several decisions share a write up to this size. By default
    /// 1048588.
    #[must_use]
    pub const fn with_batch_max_bytes(mut self, bytes: usize) -> Self {
        self.offsets.batch_max_bytes = bytes;
        self
    }

    /// How long a request waits until its write is replicated, in milliseconds: Kafka's `offsets.commit.timeout.ms`. By default
    /// 5000.
    #[must_use]
    pub const fn with_commit_timeout_ms(mut self, timeout_ms: i32) -> Self {
        self.offsets.commit_timeout_ms = timeout_ms;
        self
    }

    /// The least and the most that a classic member may have as its session time-out, in milliseconds: Kafka's
    /// `group.min.session.timeout.ms` and `group.max.session.timeout.ms`. By default 6000 and 1800000.
    #[must_use]
    pub const fn with_session_timeouts_ms(mut self, least: i32, most: i32) -> Self {
        self.session_timeouts_ms = (least, most);
        self
    }

    /// How long a classic group that was empty waits for more members, in milliseconds: Kafka's
    /// `group.initial.rebalance.delay.ms`. By default 3000. It waits as long again if another one comes meanwhile.
    #[must_use]
    pub const fn with_initial_rebalance_delay_ms(mut self, delay_ms: i32) -> Self {
        self.initial_rebalance_delay_ms = if delay_ms < 0 { 0 } else { delay_ms };
        self
    }

    /// The most members of a classic group: Kafka's `group.max.size`. By default without limit; at least 1.
    #[must_use]
    pub const fn with_group_max_size(mut self, members: usize) -> Self {
        self.group_max_size = if members < 1 { 1 } else { members };
        self
    }

    /// The most ids that a classic group gives out before clients join with them. By default 100000; at least 1. Beyond it the
    /// oldest is forgotten, and its client joins anew. Deviation: Kafka has no such limit, though an id costs a client nothing.
    #[must_use]
    pub const fn with_pending_members_max(mut self, ids: usize) -> Self {
        self.pending_members_max = if ids < 1 { 1 } else { ids };
        self
    }

    /// How long an offset is kept that its group does not use any more, in milliseconds: Kafka's `offsets.retention.minutes`. By default
    /// 7 days.
    #[must_use]
    pub const fn with_offsets_retention_ms(mut self, retention_ms: i64) -> Self {
        self.offsets.retention_ms = retention_ms;
        self
    }

    /// The longest metadata beside an offset: Kafka's `offset.metadata.max.bytes`, which counts units of UTF-16 in spite of its name.
    /// By default 4096.
    #[must_use]
    pub const fn with_offset_metadata_max(mut self, units: usize) -> Self {
        self.offsets.metadata_max = units;
        self
    }

    /// How long it is from one sweep to the next, which forgets offsets and groups that nobody needs, in milliseconds: Kafka's
    /// `offsets.retention.check.interval.ms`. By default 600000; at least 1.
    #[must_use]
    pub const fn with_retention_check_interval_ms(mut self, interval_ms: i64) -> Self {
        self.retention_check_interval_ms = if interval_ms < 1 { 1 } else { interval_ms };
        self
    }
}
