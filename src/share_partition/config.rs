//! The configs of share partitions, and what they ask their host.

use alloc::string::String;

use super::partition::PartitionConfig;
use crate::error_code::ErrorCode;
use crate::metadata::TopicView;
use crate::time::{Monotonic, Timestamp};
use crate::topic::{TopicIdPartition, TopicName};

/// What share partitions ask their host during a call. No method may block.
pub trait ShareEnv {
    /// The time for deadlines.
    fn now(&self) -> Monotonic;

    /// The wall time.
    fn time(&self) -> Timestamp;

    /// The leader epoch of a partition that this broker leads.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER`, or `KAFKA_STORAGE_ERROR` if the partition's directory is offline.
    fn leader_epoch(&self, partition: TopicIdPartition) -> Result<i32, ErrorCode>;

    /// The configs of a group that are in force now.
    fn group_config(&self, group_id: &str) -> SharePartitionConfig;

    /// The topic with this name and its `max.message.bytes`, if it exists and has
    /// `errors.deadletterqueue.group.enable=true`.
    fn dead_letter_topic(&self, name: &str) -> Option<(TopicView<'_>, usize)>;
}

/// The configs of a share group that a partition leader applies. The defaults are Kafka's. The host
/// enforces the broker's bounds; a number that is 0 counts as 1.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SharePartitionConfig {
    /// `share.record.lock.duration.ms`: how long a member holds a record. The default is 30,000.
    pub lock_duration_ms: u32,
    /// `share.delivery.count.limit`: how often a record is delivered at most. The default is 5.
    pub delivery_count_limit: u16,
    /// `share.partition.max.record.locks`: how far delivery may run ahead of the first unfinished
    /// offset of a partition. The default is 2,000.
    pub max_record_locks: u32,
    /// `share.auto.offset.reset`. The default is `Latest`. A group's first fetch of a partition stores
    /// the result, so a later change applies only after a reset of the group's offsets.
    pub offset_reset: ShareOffsetReset,
    /// Whether `share.isolation.level` is `read_committed`. By default it is not.
    pub read_committed: bool,
    /// `share.renew.acknowledge.enable`: whether members may renew locks. By default they may.
    pub renew_acknowledge: bool,
    /// `errors.deadletterqueue.topic.name`, unless it is empty. It needs `share.version` 2.
    pub dead_letter_topic: Option<TopicName>,
    /// `errors.deadletterqueue.copy.record.enable`: whether a dead letter has the key, the value and
    /// the headers of its record. By default it only names the record.
    pub dead_letter_copy_record: bool,
}

impl Default for SharePartitionConfig {
    fn default() -> Self {
        Self {
            lock_duration_ms: 30_000,
            delivery_count_limit: 5,
            max_record_locks: 2_000,
            offset_reset: ShareOffsetReset::Latest,
            read_committed: false,
            renew_acknowledge: true,
            dead_letter_topic: None,
            dead_letter_copy_record: false,
        }
    }
}

impl SharePartitionConfig {
    pub(super) fn at_level(&self, share_version: i16) -> PartitionConfig {
        /// The `share.version` that has dead-letter queues (KIP-1191).
        const DEAD_LETTER_LEVEL: i16 = 2;
        PartitionConfig {
            lock_ms: self.lock_duration_ms.max(1).into(),
            delivery_limit: self.delivery_count_limit.max(1).try_into().unwrap_or(i16::MAX),
            max_locks: self.max_record_locks.max(1).into(),
            renew: self.renew_acknowledge,
            dead_letter: share_version >= DEAD_LETTER_LEVEL && self.dead_letter_topic.is_some(),
        }
    }
}

/// Where a share group starts in a partition for which it has no stored offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ShareOffsetReset {
    /// At the log start offset.
    Earliest,
    /// At the high watermark, also with `read_committed`.
    Latest,
    /// At the first record that is at most this old. While there is none, fetches get
    /// `OFFSET_NOT_AVAILABLE`.
    ByDuration {
        /// The age in milliseconds.
        millis: i64,
    },
}

/// The broker's configs for share partitions, and its limits. Acknowledging records and closing a
/// session work at every limit.
///
/// Deviation: Kafka does not limit the partitions of a session, the share partitions, the pending
/// calls, or the fetches that wait for their refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareManagerConfig {
    /// `group.share.max.share.sessions`. A further session gets `SHARE_SESSION_LIMIT_REACHED`: after
    /// its `max_wait_ms`, or at once if the waiting fetches exceed this limit by 5,000. The default is
    /// 2,000.
    pub max_sessions: usize,
    /// The most partitions in one session. A fetch that adds more gets `INVALID_REQUEST`. The
    /// default is 10,000.
    pub max_session_partitions: usize,
    /// The most share partitions. A further one gets `UNKNOWN_SERVER_ERROR`, which clients retry.
    /// The default is 100,000.
    pub max_share_partitions: usize,
    /// The limit on [pending calls](super::ShareManagerStats::pending_calls). At the limit a new fetch
    /// loads and acquires nothing: its partitions get `OFFSET_NOT_AVAILABLE`, which clients retry.
    /// Only the fetches that already wait, and the records that were acquired, cause further calls.
    /// The default is 200,000.
    ///
    /// Dead letters count only against the groups that have them. Such a group is refused once it
    /// has its equal part of what the other calls leave, and the total is at the limit.
    pub max_pending_calls: usize,
    /// `fetch.max.bytes`: the most record bytes in a response, apart from a larger first batch. The
    /// default is 55 MiB.
    pub fetch_max_bytes: usize,
    /// `errors.deadletterqueue.topic.name.prefix`: what the name of a dead-letter queue must start
    /// with. The default is `dlq.`.
    pub dead_letter_topic_prefix: String,
}

impl Default for ShareManagerConfig {
    fn default() -> Self {
        Self {
            max_sessions: 2_000,
            max_session_partitions: 10_000,
            max_share_partitions: 100_000,
            max_pending_calls: 200_000,
            fetch_max_bytes: 55 << 20,
            dead_letter_topic_prefix: "dlq.".into(),
        }
    }
}
