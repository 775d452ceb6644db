//! The replica of a partition that the broker holds.

use crate::model::tracking::progress::ReplicaProgress;
use kafka_coordination::TopicId;
use std::collections::{BTreeMap, BTreeSet};

/// The broker ids of the two followers.
pub(crate) const FOLLOWERS: [i32; 2] = [1, 2];

/// Which followers are throttled, and so get no data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplicationThrottle {
    NoFollower,
    /// Followers that are not in the ISR, as in Kafka. Their partitions are read in every fetch
    /// anyway.
    OutOfSync,
    /// All followers, as in a broker that is stricter than Kafka.
    AllFollowers,
}

/// A log, its replica state, and the broker's configs for it.
#[derive(Clone, Debug)]
pub(crate) struct Log {
    pub(crate) topic_id: TopicId,
    pub(crate) start_offset: i64,
    pub(crate) end_offset: i64,
    pub(crate) high_watermark: i64,
    pub(crate) last_stable_offset: i64,
    pub(crate) is_leader: bool,
    pub(crate) leader_epoch: i32,
    /// The start offset of the current leader epoch.
    pub(crate) epoch_start_offset: i64,
    pub(crate) is_offline: bool,
    /// The followers in the replica assignment. Like `isr`, it omits the leader.
    pub(crate) replicas: BTreeSet<i32>,
    pub(crate) isr: BTreeSet<i32>,
    /// The rack whose consumers get a preferred read replica.
    pub(crate) preferred_replica_rack: Option<u8>,
    pub(crate) throttled: ReplicationThrottle,
    /// Records below this offset are in the remote tier.
    pub(crate) remote_end_offset: i64,
    /// Whether the remote tier responds at once.
    pub(crate) is_remote_ready: bool,
}

/// The leader's record of follower progress, by broker id, topic and partition.
pub(crate) type FollowerProgress = BTreeMap<(i32, String, i32), ReplicaProgress>;

impl Log {
    pub(crate) fn new(topic_id: TopicId) -> Self {
        Self {
            topic_id,
            start_offset: 0,
            end_offset: 0,
            high_watermark: 0,
            last_stable_offset: 0,
            is_leader: true,
            leader_epoch: 1,
            epoch_start_offset: 0,
            is_offline: false,
            replicas: BTreeSet::from(FOLLOWERS),
            isr: BTreeSet::from(FOLLOWERS),
            preferred_replica_rack: None,
            throttled: ReplicationThrottle::NoFollower,
            remote_end_offset: 0,
            is_remote_ready: false,
        }
    }

    /// The size in bytes of the batch at an offset. Each batch has one record.
    const fn batch_size(offset: i64) -> i64 {
        10 + offset.rem_euclid(3) * 10
    }

    /// Returns the total bytes and the count of the batches in `from..end_offset` that fit `limit`.
    /// With `min_one_message`, the first batch is returned whatever its size.
    pub(crate) fn batches(
        from: i64,
        end_offset: i64,
        limit: i64,
        min_one_message: bool,
    ) -> (i64, i64) {
        let (mut bytes, mut count) = (0, 0);
        while from + count < end_offset {
            let size = Self::batch_size(from + count);
            if bytes + size > limit && !(min_one_message && count == 0) {
                break;
            }
            bytes += size;
            count += 1;
        }
        (bytes, count)
    }

    pub(crate) fn truncate(&mut self, end_offset: i64) {
        self.end_offset = end_offset.clamp(self.start_offset, self.end_offset);
        self.high_watermark = self.high_watermark.min(self.end_offset);
        self.last_stable_offset = self.last_stable_offset.min(self.high_watermark);
        self.epoch_start_offset = self.epoch_start_offset.min(self.end_offset);
        self.remote_end_offset = self.remote_end_offset.min(self.end_offset);
    }
}
