//! Requests that read a partition: `Fetch`, `ListOffsets` and `OffsetForLeaderEpoch`.

use super::brokers::NO_BROKER_EPOCH;
use super::config::ReplicaSelector;
use super::error::PartitionError;
use super::manager::{Context, ReplicaManager};
use super::state::{Partition, PartitionKey, Role};
use crate::leader_epoch::OffsetAndEpoch;
use crate::time::Monotonic;
use core::cmp::Ordering;
use core::ops::Range;

/// One partition of a follower's `Fetch` request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "protocol fields, constructed by hosts")]
pub struct FollowerFetch {
    /// The follower's broker id. From version 15 on it is in the request's `ReplicaState`.
    pub replica_id: i32,
    /// The follower's broker epoch; -1 below version 15.
    pub broker_epoch: i64,
    /// The follower's log end offset.
    pub fetch_offset: i64,
    /// The follower's log start offset.
    pub log_start_offset: i64,
    /// The leader epoch in the follower's metadata.
    pub current_leader_epoch: Option<i32>,
    /// The latest epoch of the follower's log.
    pub last_fetched_epoch: Option<i32>,
}

/// One partition of a consumer's `Fetch` request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "protocol fields, constructed by hosts")]
pub struct ConsumerFetch<'a> {
    /// The offset to read from.
    pub fetch_offset: i64,
    /// The leader epoch in the consumer's metadata.
    pub current_leader_epoch: Option<i32>,
    /// The epoch of the last record that the consumer has read.
    pub last_fetched_epoch: Option<i32>,
    /// The consumer's rack, which may be empty. `None` below version 11, where only the leader
    /// serves consumers (KIP-392).
    pub rack: Option<&'a str>,
    /// For `read_committed`, the log's last stable offset; otherwise `None`.
    pub last_stable_offset: Option<i64>,
}

/// The response for one partition of a `Fetch` request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[doc(alias = "LogReadResult")]
pub struct FetchRead {
    /// The high watermark before this fetch.
    pub high_watermark: i64,
    /// The log start offset.
    pub log_start_offset: i64,
    /// The offsets to read, a diverging epoch, or a preferred read replica.
    pub data: FetchData,
    /// Whether the next fetch of the session must read the partition even if it is not marked as
    /// changed. This matters with `fetch::ChangeTracking::On`, where a session skips unchanged
    /// partitions: pass the flag to `fetch::PartitionRead::with_revisit`. A follower outside the
    /// ISR could otherwise never join the ISR.
    pub revisit: bool,
}

/// The content of a [`FetchRead`]. A fetch waits only if all its partitions have `Records`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "a host must handle every variant")]
pub enum FetchData {
    /// Return the batches with these offsets, within the request's byte limits. The range may be
    /// empty.
    ///
    /// Kafka's follower fails the partition if the batches do not fit into one segment. So after
    /// the first batch, send a follower no more than the topic's `segment.bytes` in all, and no
    /// offset that is more than `i32::MAX` above the first batch's base offset.
    Records(Range<i64>),
    /// The fetcher's log diverges from this log, at this offset or earlier (KIP-595).
    DivergingEpoch(OffsetAndEpoch),
    /// The consumer should fetch from this broker (KIP-392).
    PreferredReadReplica(i32),
}

/// One partition of a `ListOffsets` request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "protocol fields, constructed by hosts")]
pub struct ListOffsets {
    /// The version of the request.
    pub version: i16,
    /// A follower's broker id; -1 for a consumer; -2 for a debugging tool, whose request may also
    /// go to a follower.
    pub replica_id: i32,
    /// The leader epoch in the client's metadata.
    pub current_leader_epoch: Option<i32>,
    /// For `read_committed`, the log's last stable offset; otherwise `None`.
    pub last_stable_offset: Option<i64>,
    /// The offset that is requested.
    pub spec: OffsetSpec,
}

/// The offset that a `ListOffsets` request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The offset after the last record that the client may read.
    Latest,
    /// A lookup by timestamp or by `MAX_TIMESTAMP`, with the offset and the epoch of the record
    /// that the host found in the log.
    Found(Option<OffsetAndEpoch>),
}

const CONSUMER_REPLICA_ID: i32 = -1;
const DEBUGGING_REPLICA_ID: i32 = -2;

impl ReplicaManager {
    /// Handles the first read of one partition of a follower's fetch. The fetch acknowledges the
    /// records below its offset, and may add the follower to the ISR.
    ///
    /// O(replicas + operations that complete). It allocates only to propose an ISR.
    ///
    /// # Errors
    ///
    /// The partition's error; respond with -1 for the high watermark and the log start offset.
    pub fn follower_fetch(
        &mut self,
        key: PartitionKey,
        fetch: &FollowerFetch,
        now: Monotonic,
    ) -> Result<FetchRead, PartitionError> {
        let partition = self.partitions.get_mut(key).ok_or(PartitionError::NotOpen)?;
        let read = partition.read_for_follower(fetch)?;
        if matches!(read.data, FetchData::Records(_)) {
            partition.record_fetch(fetch, &mut self.cx, now)?;
        }
        Ok(read)
    }

    /// Handles a later read of a follower's delayed fetch. It does not update the follower's state,
    /// because the follower may have died since it sent the request. O(log replicas).
    ///
    /// # Errors
    ///
    /// As [`follower_fetch`](Self::follower_fetch).
    pub fn delayed_follower_fetch(
        &self,
        key: PartitionKey,
        fetch: &FollowerFetch,
    ) -> Result<FetchRead, PartitionError> {
        self.partitions.get(key).ok_or(PartitionError::NotOpen)?.read_for_follower(fetch)
    }

    /// Records that a follower sent a fetch request. The request counts as a fetch of each idle
    /// partition that it did not read. O(log brokers).
    ///
    /// With `fetch::ChangeTracking::On`, call this after the first read of *every* request of a
    /// follower, even a request that reads no partition. Without change tracking, never call it.
    ///
    /// Deviation: Kafka reads every partition of the session instead. If a follower drops an idle
    /// partition from its session and still fetches other partitions, it leaves the dropped
    /// partition's ISR up to `replica.lag.time.max.ms` later than in Kafka.
    pub fn record_fetch_request(&mut self, replica_id: i32, broker_epoch: i64, now: Monotonic) {
        if let Some(index) = self.cx.brokers.find(replica_id) {
            self.cx.brokers.get_mut(index).last_fetch = Some((broker_epoch, now));
        }
    }

    /// Handles one partition of a consumer's fetch, on the leader or on a follower. O(replicas).
    ///
    /// # Errors
    ///
    /// The partition's error; respond with -1 for the high watermark and the log start offset.
    pub fn consumer_fetch(
        &self,
        key: PartitionKey,
        fetch: &ConsumerFetch<'_>,
    ) -> Result<FetchRead, PartitionError> {
        let partition =
            self.checked_partition(key, fetch.current_leader_epoch, fetch.rack.is_none())?;
        let is_rack_aware = self.cx.config.replica_selector == ReplicaSelector::RackAware;
        let rack =
            fetch.rack.filter(|rack| is_rack_aware && partition.is_leader() && !rack.is_empty());
        let preferred =
            rack.and_then(|rack| self.select_read_replica(rack, partition, fetch.fetch_offset));
        let data = if let Some(replica_id) = preferred {
            FetchData::PreferredReadReplica(replica_id)
        } else {
            let max_offset = partition.max_fetchable_offset(fetch.last_stable_offset);
            partition.fetch_data(fetch.fetch_offset..max_offset, fetch.last_fetched_epoch)?
        };
        // Set `revisit`, so that the next fetch reads the partition: the replica selection depends
        // on the followers' offsets, whose changes cause no `Effect::Changed`.
        Ok(partition.fetch_read(data, rack.is_some()))
    }

    /// Handles one partition of `ListOffsets`. Returns the offset and its leader epoch, or -1 for
    /// an unknown epoch. For `None`, respond with -1 as the offset and the epoch. O(1).
    ///
    /// # Errors
    ///
    /// The partition's error.
    pub fn list_offsets(
        &self,
        key: PartitionKey,
        request: &ListOffsets,
    ) -> Result<Option<OffsetAndEpoch>, PartitionError> {
        let needs_leader = request.replica_id != DEBUGGING_REPLICA_ID;
        let partition = self.checked_partition(key, request.current_leader_epoch, needs_leader)?;
        let log = &partition.log;
        let (max_offset, is_high_watermark_stale) = match partition.leader() {
            Some(leader) if request.replica_id == CONSUMER_REPLICA_ID => (
                partition.max_fetchable_offset(request.last_stable_offset),
                log.high_watermark() < leader.epoch_start_offset,
            ),
            _ => (log.end_offset(), false),
        };
        let found = match request.spec {
            OffsetSpec::Earliest => {
                let epoch = log.epochs().epoch_for_offset(log.start_offset());
                OffsetAndEpoch::new(log.start_offset(), epoch.unwrap_or(-1))
            }
            OffsetSpec::Found(Some(found)) if found.offset < max_offset => found,
            _ if is_high_watermark_stale && request.version < 5 => {
                return Err(PartitionError::LeaderNotAvailable);
            }
            _ if is_high_watermark_stale => return Err(PartitionError::OffsetNotAvailable),
            OffsetSpec::Latest => OffsetAndEpoch::new(max_offset, partition.leader_epoch),
            OffsetSpec::Found(_) => return Ok(None),
        };
        let epoch = if request.version < 4 { -1 } else { found.epoch };
        Ok(Some(OffsetAndEpoch::new(found.offset, epoch)))
    }

    /// Handles one partition of `OffsetForLeaderEpoch` (KIP-320). Returns the largest epoch up to
    /// `leader_epoch`, and its end offset. For `None`, respond with -1 as the epoch and the offset.
    /// O(log epochs).
    ///
    /// # Errors
    ///
    /// The partition's error.
    pub fn offset_for_leader_epoch(
        &self,
        key: PartitionKey,
        current_leader_epoch: Option<i32>,
        leader_epoch: i32,
    ) -> Result<Option<OffsetAndEpoch>, PartitionError> {
        Ok(self
            .checked_partition(key, current_leader_epoch, true)?
            .log
            .end_offset_for(leader_epoch))
    }

    fn checked_partition(
        &self,
        key: PartitionKey,
        current_leader_epoch: Option<i32>,
        needs_leader: bool,
    ) -> Result<&Partition, PartitionError> {
        let partition = self.partitions.get(key).ok_or(PartitionError::NotOpen)?;
        partition.check_leader_epoch(current_leader_epoch)?;
        if needs_leader && !partition.is_leader() {
            return Err(PartitionError::NotLeader);
        }
        Ok(partition)
    }

    /// Selects the preferred read replica: the most caught-up in-sync follower in `rack` that has
    /// `offset`. Returns `None` if the leader is in that rack.
    fn select_read_replica(&self, rack: &str, partition: &Partition, offset: i64) -> Option<i32> {
        let brokers = &self.cx.brokers;
        if brokers
            .find(self.cx.broker_id)
            .is_some_and(|local| brokers.get(local).is_alive_in_rack(rack))
        {
            return None;
        }
        let candidates = partition.followers().iter().filter(|it| {
            it.is_in_isr
                && (it.log_start_offset..=it.log_end_offset).contains(&offset)
                && brokers.get(it.broker).is_alive_in_rack(rack)
        });
        let best = candidates.max_by_key(|it| {
            (it.log_end_offset, it.last_caught_up_time(brokers.get(it.broker)), it.id)
        });
        best.map(|follower| follower.id)
    }
}

impl Partition {
    /// Records a fetch that [`read_for_follower`](Self::read_for_follower) has validated.
    #[inline]
    fn record_fetch(
        &mut self,
        fetch: &FollowerFetch,
        cx: &mut Context,
        now: Monotonic,
    ) -> Result<(), PartitionError> {
        let Role::Leader(leader) = &mut self.role else { return Err(PartitionError::NotLeader) };
        let index = leader.follower_index(fetch.replica_id);
        let follower = index.and_then(|index| leader.followers.get_mut(index));
        let follower = follower.ok_or(PartitionError::UnknownReplica)?;
        let broker = cx.brokers.get(follower.broker);
        if fetch.broker_epoch != NO_BROKER_EPOCH
            && broker.alive_epoch.is_some_and(|registered| registered > fetch.broker_epoch)
        {
            return Err(PartitionError::StaleBrokerEpoch);
        }
        follower.record_fetch(fetch, broker, self.log.end_offset(), now);

        // The previous leader may have committed anything below the epoch's start (KAFKA-7128).
        let min_offset_to_join_isr = self.log.high_watermark().max(leader.epoch_start_offset);
        if !follower.is_in_isr
            && fetch.fetch_offset >= min_offset_to_join_isr
            && follower.is_isr_eligible(broker)
        {
            self.propose_isr(|it| it.is_in_isr || it.id == fetch.replica_id, cx, now);
        }
        self.update_watermarks(cx, now);
        Ok(())
    }

    #[inline]
    fn read_for_follower(&self, fetch: &FollowerFetch) -> Result<FetchRead, PartitionError> {
        self.check_leader_epoch(fetch.current_leader_epoch)?;
        let leader = self.leader().ok_or(PartitionError::NotLeader)?;
        let index = leader.follower_index(fetch.replica_id);
        let Some(follower) = index.and_then(|index| leader.followers.get(index)) else {
            // Adding a replica does not bump the leader epoch. This error makes the follower retry.
            let has_epoch = fetch.current_leader_epoch.is_some();
            return Err(if has_epoch {
                PartitionError::UnknownLeaderEpoch
            } else {
                PartitionError::UnknownReplica
            });
        };
        let offsets = fetch.fetch_offset..self.log.end_offset();
        let data = self.fetch_data(offsets, fetch.last_fetched_epoch)?;
        // The high watermark may be waiting for a follower outside the ISR. Once that follower has
        // fallen behind, a fetch by any other follower advances the high watermark, so the
        // partition is not idle yet.
        let is_high_watermark_pending = self.log.high_watermark() < self.log.end_offset()
            && !leader.is_under_min_isr(self.min_insync_replicas);
        Ok(self.fetch_read(data, !follower.is_in_isr || is_high_watermark_pending))
    }

    #[inline]
    fn check_leader_epoch(&self, current_leader_epoch: Option<i32>) -> Result<(), PartitionError> {
        match current_leader_epoch.map(|epoch| epoch.cmp(&self.leader_epoch)) {
            Some(Ordering::Less) => Err(PartitionError::FencedLeaderEpoch),
            Some(Ordering::Greater) => Err(PartitionError::UnknownLeaderEpoch),
            Some(Ordering::Equal) | None => Ok(()),
        }
    }

    fn max_fetchable_offset(&self, last_stable_offset: Option<i64>) -> i64 {
        self.log.high_watermark().min(last_stable_offset.unwrap_or(i64::MAX))
    }

    #[inline]
    fn fetch_data(
        &self,
        Range { start, end }: Range<i64>,
        last_fetched_epoch: Option<i32>,
    ) -> Result<FetchData, PartitionError> {
        Ok(match self.log.validate_fetch(start, last_fetched_epoch)? {
            Some(diverging) => FetchData::DivergingEpoch(diverging),
            None => FetchData::Records(start..end.max(start)),
        })
    }

    const fn fetch_read(&self, data: FetchData, revisit: bool) -> FetchRead {
        let (high_watermark, log_start_offset) =
            (self.log.high_watermark(), self.log.start_offset());
        FetchRead { high_watermark, log_start_offset, data, revisit }
    }
}
