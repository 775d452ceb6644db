//! The read of one partition in a pass of a fetch.

use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

use super::{AvailableBytes, FetchExchange};
#[cfg(feature = "cluster")]
use crate::broker::Replication;
use crate::broker::{AbortedTransaction, IsolationLevel, PartitionLog, ReadLimits, Selection};
use crate::error_code::ErrorCode;
use crate::events::error;
use crate::fetch::{FetchParams, FetchPartition, PartitionRead, Slot};
use crate::leader_epoch::OffsetAndEpoch;
#[cfg(feature = "cluster")]
use crate::partition::FetchData;
#[cfg(feature = "cluster")]
use crate::time::Monotonic;
use crate::topic::{TopicId, TopicName, TopicPartition};
use crate::wire::dispatch::call::{LogEpoch, check_leader_epoch};
use crate::wire::fetch::TOPIC_IDS_VERSION;

/// The number of offsets that a segment of Kafka's can hold: its indexes have 31 bits for each.
const SEGMENT_OFFSETS: i64 = 1 << 31;
/// The first version whose clients know `KAFKA_STORAGE_ERROR`.
const STORAGE_ERROR_VERSION: i16 = 6;
/// The first version whose errors include the current leader (KIP-951).
const CURRENT_LEADER_VERSION: i16 = 16;

/// A partition to read in one pass of a [`FetchExchange`]. It exists in the image, and the client
/// may read it.
///
/// The first answer to a call counts. Answers that come after the next pass has begun, and answers
/// to another exchange of the same [`FetchSessions`](super::FetchSessions), are ignored.
#[derive(Clone, Debug)]
#[must_use = "the fetch is not ready until each call is answered"]
pub struct FetchCall {
    pub(super) pass: u64,
    pub(super) index: usize,
    pub(super) partition: TopicPartition,
    pub(super) topic_id: TopicId,
    pub(super) params: FetchParams,
}

impl FetchCall {
    /// The partition.
    pub const fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    /// The id of the topic in the image, also at versions without topic ids. A host that deletes
    /// topics finds the log by it, since only a `Replication` knows a log's topic id.
    pub const fn topic_id(&self) -> TopicId {
        self.topic_id
    }

    /// What the fetcher has asked for.
    pub const fn params(&self) -> &FetchParams {
        &self.params
    }
}

/// The stored batches that the host reads for a [`FetchCall`], and passes to
/// [`FetchExchange::complete`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "the fetch is not ready until the batches are passed to `complete`"]
#[non_exhaustive]
pub struct BatchRead {
    /// The offsets to read; never empty. Start with the batch that contains the first offset, or
    /// with the next batch if that offset is in a gap.
    pub offsets: Range<i64>,
    /// How many bytes the response has room for.
    pub max_bytes: usize,
    /// Whether the first batch must be read whole, even if it is larger than `max_bytes` (KIP-74).
    /// If that batch is empty, read on to one with records: kafka-go does not get past a response without.
    pub min_one_batch: bool,
}

/// A partition in a pass, with the parts of its result that its [`PartitionRead`] lacks.
#[derive(Debug)]
pub(super) struct PartitionState {
    /// The id in the request or the session; zero below version 13.
    pub(super) topic_id: TopicId,
    /// `None` if the id is unknown.
    pub(super) topic: Option<TopicName>,
    pub(super) index: i32,
    pub(super) params: FetchParams,
    pub(super) progress: Progress,
    pub(super) last_stable_offset: i64,
    /// The indexes of its records among the buffers of the pass.
    pub(super) buffers: Range<usize>,
    pub(super) aborted_transactions: Option<Vec<AbortedTransaction>>,
    pub(super) diverging_epoch: Option<OffsetAndEpoch>,
    pub(super) preferred_read_replica: Option<i32>,
    /// The leader and its epoch, as the local replica knows them.
    pub(super) current_leader: Option<(i32, i32)>,
}

#[derive(Debug)]
pub(super) enum Progress {
    /// The call has not been started. The id is the topic's in the image.
    Waiting(TopicId),
    /// The host is reading batches.
    Reading(Reading),
    /// The call is answered with a size, and has no records unless its read is granted.
    Sized(Reading, AvailableBytes),
    Answered,
}

#[derive(Clone, Debug)]
pub(super) struct Reading {
    /// What the host is asked to read.
    pub(super) batches: BatchRead,
    /// The part of the response that a read by size has reserved.
    pub(super) reserved_bytes: Option<usize>,
    pub(super) topic_id: TopicId,
    /// The result without records.
    read: PartitionRead,
    /// The log and its generation at the start of the read.
    epoch: LogEpoch,
    generation: u64,
}

impl PartitionState {
    pub(super) fn new(visited: FetchPartition<'_>, progress: Progress) -> Self {
        Self {
            topic_id: visited.topic_id,
            topic: visited.topic.cloned(),
            index: visited.partition,
            params: visited.params,
            progress,
            last_stable_offset: -1,
            buffers: 0..0,
            aborted_transactions: None,
            diverging_epoch: None,
            preferred_read_replica: None,
            current_leader: None,
        }
    }

    pub(super) fn topic_partition(&self) -> Option<TopicPartition> {
        Some(TopicPartition::new(self.topic.clone()?, self.index))
    }
}

impl FetchExchange {
    /// Returns the next partition to read in this pass. O(1).
    ///
    /// Calls may run concurrently. Those that are answered [with a size](Self::available) share the
    /// response in their order. Otherwise it has room for the batches that are completed first.
    pub fn next_call(&mut self) -> Option<FetchCall> {
        let (pass, index) = (self.pass, self.next_index);
        let state = self.partitions.get(index)?;
        let Progress::Waiting(topic_id) = state.progress else { return None };
        let partition = state.topic_partition()?;
        self.next_index += 1;
        Some(FetchCall { pass, index, partition, topic_id, params: state.params })
    }

    /// Starts a call on the log of a partition that has no other replicas. Returns the batches whose
    /// size [`available`](Self::available) needs, or `None` if the call is answered already. O(1).
    ///
    /// Such a log has no followers and never diverges, so `last_fetched_epoch` is ignored. A log
    /// that is open in a `Replication` fails the call: use `start_replicated`.
    #[must_use = "the fetch is not ready until the batches are passed to `complete`"]
    pub fn start(&mut self, call: &FetchCall, log: &PartitionLog) -> Option<BatchRead> {
        let slot = self.begin_call(call, log)?;
        match self.readable_offsets(&call.params, log) {
            Ok(offsets) => {
                let read = PartitionRead::new(slot, log.high_watermark(), log.start_offset());
                self.begin_read(call, log, offsets, read)
            }
            Err(error) => {
                self.fail(call, error);
                None
            }
        }
    }

    /// Like [`start`](Self::start), for a log that is open in `replication`. The first pass of a
    /// follower's fetch acknowledges the records below its fetch offset, so poll the effects
    /// afterwards. O(replicas + delayed operations that complete), without allocation unless the ISR
    /// changes.
    ///
    /// Kafka's follower appends all batches of a partition to one segment, and stops fetching if
    /// they do not fit. So a follower gets at most the topic's `segment.bytes`, and at most
    /// 2<sup>31</sup> offsets from the first batch's base offset on.
    #[cfg(feature = "cluster")]
    #[cfg_attr(docsrs, doc(cfg(feature = "cluster")))]
    #[must_use = "the fetch is not ready until the batches are passed to `complete`"]
    pub fn start_replicated(
        &mut self,
        call: &FetchCall,
        replication: &mut Replication,
        log: &mut PartitionLog,
        now: Monotonic,
    ) -> Option<BatchRead> {
        let slot = self.begin_call(call, log)?;
        if replication.has_other_topic(log, call.topic_id) {
            let is_by_name = self.partitions.get(call.index)?.topic_id.is_zero();
            let error = if is_by_name {
                ErrorCode::NotLeaderOrFollower
            } else {
                ErrorCode::InconsistentTopicId
            };
            self.fail(call, error);
            return None;
        }
        let pending = replication.read(log, &self.origin, &call.params, now);
        let state = self.partitions.get_mut(call.index)?;
        state.current_leader = pending.current_leader;
        let found = match pending.result {
            Ok(found) => found,
            Err(error) => {
                self.fail(call, error);
                return None;
            }
        };
        let read = PartitionRead::new(slot, found.high_watermark, found.log_start_offset);
        let read = if found.revisit { read.with_revisit() } else { read };
        let read = match found.data {
            FetchData::Records(offsets) => return self.begin_read(call, log, offsets, read),
            FetchData::DivergingEpoch(epoch) => {
                state.diverging_epoch = Some(epoch);
                read.with_diverging_epoch()
            }
            FetchData::PreferredReadReplica(replica_id) => {
                state.preferred_read_replica = Some(replica_id);
                read.with_preferred_replica()
            }
        };
        state.last_stable_offset = log.latest_offset(IsolationLevel::ReadCommitted);
        self.answer(call.index, read, true);
        None
    }

    /// Ends a pass in a cluster, even one without calls. This keeps a follower in the ISR of the
    /// idle partitions that its session skips. Does nothing unless the fetch
    /// [is from a follower](Self::is_from_follower). O(log brokers).
    ///
    /// Call it after all calls and reads of the pass are answered. If the fetch is then ready, its records
    /// count against the leader's [throttle](Replication#throttles), at O(partitions) if one is set.
    #[cfg(feature = "cluster")]
    #[cfg_attr(docsrs, doc(cfg(feature = "cluster")))]
    pub fn end_pass_replicated(&mut self, replication: &mut Replication, now: Monotonic) {
        if self.is_from_follower() {
            replication.finish_read(&mut self.origin, now);
            #[cfg(feature = "access")]
            if self.record_bytes > 0 && self.is_ready(now) && !self.is_recorded {
                self.is_recorded = true;
                let partitions =
                    self.partitions.iter().zip(&self.reads).filter_map(|(it, read)| {
                        Some((it.topic.as_deref()?, it.index, read.records_size().into()))
                    });
                replication.record_follower_response(partitions, now);
            }
        }
    }

    /// Answers a [read](Self::next_read) with the stored batches, in offset order. The log need not
    /// have stayed locked since the start. O(batches + aborted transactions listed).
    ///
    /// It also answers a call right after its start. Then each pass of a waiting fetch reads again,
    /// concurrent reads each get the whole response's room, and skipped offsets count as compacted,
    /// with a warning, unless the log was [opened](crate::broker::WriteQueue::open) as complete.
    /// [`available`](Self::available) avoids all three.
    ///
    /// A buffer holds any number of whole batches, and the last buffer may end in a partial one.
    /// The response shares the buffers. Their headers decide what it contains:
    ///
    /// | the buffers have | result |
    /// | --- | --- |
    /// | batches before or beyond the [offsets](BatchRead::offsets), or more bytes than fit | These are left out, and no further buffer is taken. |
    /// | empty batches and markers, which compaction has left | Up to version 12, a consumer gets one only as the last batch of its response. |
    /// | fewer batches than there are, as at the end of a segment | The fetch is ready, and the client asks for the rest. |
    /// | a damaged header or a partial batch | The batches before it are returned. If there are none, or if batches are out of order, the partition gets `CORRUPT_MESSAGE` and an error is logged. A partial first batch is no error without [`min_one_batch`](BatchRead::min_one_batch). |
    /// | no batch for the first offset, or in a read by size a batch that skips offsets | The batches before the gap are returned. If there are none, and the log is [known to have no gap](Self::available) there, the partition gets `KAFKA_STORAGE_ERROR` and an error is logged. |
    /// | a batch in a gap of the [assigned](crate::broker::PendingWrite) offsets, or a [discarded](crate::broker::WriteQueue::failed) one | The same. |
    ///
    /// Checksums are left to the fetcher. If the log has been truncated or replaced or has lost
    /// aborted transactions since the start, or has another leader epoch, the batches are dropped
    /// and the fetch is ready: the client asks again.
    pub fn complete(
        &mut self,
        call: &FetchCall,
        log: &PartitionLog,
        buffers: impl IntoIterator<Item = Bytes>,
    ) {
        let Some(reading) = self.current_reading(call, log) else { return };
        let BatchRead { ref offsets, max_bytes, min_one_batch } = reading.batches;
        let mut limits = self.limits(call, log, offsets);
        if reading.reserved_bytes.is_some() {
            // A first batch of unknown size may have taken some of the reserved room.
            let max_bytes = max_bytes.min(limits.max_bytes);
            limits = ReadLimits { max_bytes, min_one_batch, is_by_size: true, ..limits };
        } else if self.sizes.has_size_before(call.index) {
            // Only the first batch of the response may exceed a limit.
            limits.min_one_batch = false;
        }
        let first = self.buffers.len();
        let selection = limits.select(log, buffers, |buffer| self.buffers.push(buffer));
        let selection = selection.and_then(|selection| {
            if selection.lacks_batch && min_one_batch {
                log.check_gap(offsets)?;
            }
            Ok(selection)
        });
        match selection {
            Ok(selection) => {
                // Only such a batch does not fit, and it goes before the reads that ended earlier.
                if self.record_bytes > 0 && self.record_bytes + selection.size > self.max_bytes() {
                    self.omit_records();
                }
                self.answer_with(call, log, &reading, selection, first);
            }
            Err(error) => {
                self.buffers.truncate(first);
                self.fail(call, error);
            }
        }
    }

    /// The read of a started call. If `log` no longer has its batches, the call is answered.
    pub(super) fn current_reading(
        &mut self,
        call: &FetchCall,
        log: &PartitionLog,
    ) -> Option<Reading> {
        let Progress::Reading(reading) = self.progress(call)? else { return None };
        let reading = reading.clone();
        if !self.check_log(call, log) {
            return None;
        }
        let is_current = reading.epoch.is_current(log)
            && reading.generation == log.generation
            && log.start_offset() <= reading.batches.offsets.start
            && reading.batches.offsets.end <= log.end_offset();
        if !is_current {
            self.answer_without_records(call, log, &reading, true);
        }
        is_current.then_some(reading)
    }

    /// Answers a call with an error, before or after its start: `NOT_LEADER_OR_FOLLOWER` if this
    /// broker has no log for the partition, or `KAFKA_STORAGE_ERROR` if a read has failed. O(1).
    pub fn fail(&mut self, call: &FetchCall, error: ErrorCode) {
        if matches!(self.progress(call), None | Some(Progress::Sized(..) | Progress::Answered)) {
            return;
        }
        let error = if error == ErrorCode::None { ErrorCode::UnknownServerError } else { error };
        if let Some(slot) = self.reads.get(call.index).map(PartitionRead::slot) {
            self.answer(call.index, failed_read(slot, error, self.request.api_version), true);
        }
    }

    /// Answers a started call without its records, which a later pass or request reads.
    pub(in crate::wire) fn postpone(&mut self, call: &FetchCall, log: &PartitionLog) {
        if let Some(reading) = self.current_reading(call, log) {
            self.answer_without_records(call, log, &reading, false);
        }
    }

    /// Drops the records that this pass has read, so that a long wait does not keep them in memory.
    /// The next pass reads them again. A fetch [by sizes](Self::available) waits without records. O(partitions in the pass).
    pub fn release_records(&mut self) {
        self.buffers.clear();
        self.omit_records();
    }

    /// Leaves the records that this pass has read to the next pass or request.
    fn omit_records(&mut self) {
        self.record_bytes = 0;
        for (state, read) in self.partitions.iter_mut().zip(&mut self.reads) {
            if let Some(aborted) = state.aborted_transactions.as_mut() {
                *aborted = Vec::new();
                *read = read.with_aborted_transactions(0);
            }
            if !core::mem::take(&mut state.buffers).is_empty() {
                *read = read.with_records(0).with_revisit();
            }
        }
    }

    fn progress(&self, call: &FetchCall) -> Option<&Progress> {
        self.partitions.get(call.index).filter(|_| call.pass == self.pass).map(|it| &it.progress)
    }

    /// Fails the call unless `log` is its partition's, so that no client gets another's records.
    fn check_log(&mut self, call: &FetchCall, log: &PartitionLog) -> bool {
        let is_right = *log.partition() == call.partition;
        if !is_right {
            let (partition, log) = (&call.partition, log.partition());
            error!(%partition, %log, "a fetch was given the log of another partition");
            self.fail(call, ErrorCode::UnknownServerError);
        }
        is_right
    }

    /// Returns the partition's slot, if the call is to be started on `log`.
    fn begin_call(&mut self, call: &FetchCall, log: &PartitionLog) -> Option<Slot> {
        if !matches!(self.progress(call)?, Progress::Waiting(_)) || !self.check_log(call, log) {
            return None;
        }
        let requested_id = self.partitions.get(call.index)?.topic_id;
        if !requested_id.is_zero() && requested_id != call.topic_id {
            self.fail(call, ErrorCode::InconsistentTopicId);
            return None;
        }
        self.reads.get(call.index).map(PartitionRead::slot)
    }

    /// The offsets that the fetch may read from a log that has no other replicas.
    fn readable_offsets(
        &self,
        params: &FetchParams,
        log: &PartitionLog,
    ) -> Result<Range<i64>, ErrorCode> {
        if log.is_replicated() {
            error!(partition = %log.partition(), "a replicated log needs `start_replicated`");
            return Err(ErrorCode::UnknownServerError);
        }
        let leader_epoch = log.leader_epoch().ok_or(ErrorCode::NotLeaderOrFollower)?;
        check_leader_epoch(params.leader_epoch, leader_epoch)?;
        match params.leader_epoch {
            // Kafka's errors for a follower that is not a replica of the partition.
            Some(_) if self.is_from_follower() => Err(ErrorCode::UnknownLeaderEpoch),
            None if self.is_from_follower() => Err(ErrorCode::NotLeaderOrFollower),
            _ => log.readable_offsets(params.fetch_offset, self.isolation),
        }
    }

    fn begin_read(
        &mut self,
        call: &FetchCall,
        log: &PartitionLog,
        offsets: Range<i64>,
        read: PartitionRead,
    ) -> Option<BatchRead> {
        let ReadLimits { max_bytes, min_one_batch, .. } = self.limits(call, log, &offsets);
        let (epoch, generation) = (LogEpoch::of(log), log.generation);
        let (has_offsets, topic_id) = (!offsets.is_empty(), call.topic_id);
        let batches = BatchRead { offsets, max_bytes, min_one_batch };
        let reading = Reading {
            batches: batches.clone(),
            reserved_bytes: None,
            topic_id,
            read,
            epoch,
            generation,
        };
        let state = self.partitions.get_mut(call.index)?;
        state.last_stable_offset = log.latest_offset(IsolationLevel::ReadCommitted);
        if !has_offsets || max_bytes == 0 && !min_one_batch {
            self.answer_without_records(call, log, &reading, has_offsets);
            return None;
        }
        state.progress = Progress::Reading(reading);
        Some(batches)
    }

    /// The limits of a partition, given the records that the pass has so far.
    #[cfg_attr(not(feature = "cluster"), allow(unused_variables, reason = "no followers"))]
    fn limits(&self, call: &FetchCall, log: &PartitionLog, offsets: &Range<i64>) -> ReadLimits {
        #[cfg(feature = "cluster")]
        let segment_bytes = log.segment_bytes().unwrap_or(usize::MAX);
        #[cfg(not(feature = "cluster"))]
        let segment_bytes = usize::MAX;
        let room = self.max_bytes().saturating_sub(self.record_bytes);
        let max_bytes = room.min(call.params.max_bytes.try_into().unwrap_or(0));
        let is_from_follower = self.is_from_follower();
        ReadLimits {
            offsets: offsets.clone(),
            max_bytes: if is_from_follower { max_bytes.min(segment_bytes) } else { max_bytes },
            min_one_batch: self.record_bytes == 0,
            max_offsets: if is_from_follower { SEGMENT_OFFSETS } else { i64::MAX },
            // A `Refetch` names its topic by id, so an older request is never one.
            keeps_empty_batches: is_from_follower || self.request.api_version >= TOPIC_IDS_VERSION,
            is_by_size: false,
        }
    }

    pub(super) fn answer_without_records(
        &mut self,
        call: &FetchCall,
        log: &PartitionLog,
        reading: &Reading,
        is_full: bool,
    ) {
        let selection = Selection::empty(reading.batches.offsets.start, is_full);
        self.answer_with(call, log, reading, selection, self.buffers.len());
    }

    /// Answers a call with the buffers from `first_buffer` on.
    fn answer_with(
        &mut self,
        call: &FetchCall,
        log: &PartitionLog,
        reading: &Reading,
        selection: Selection,
        first_buffer: usize,
    ) {
        let lists_aborted =
            self.isolation == IsolationLevel::ReadCommitted && !self.is_from_follower();
        let Some(state) = self.partitions.get_mut(call.index) else { return };
        let as_u32 = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let offsets = &reading.batches.offsets;
        let mut read = reading.read.with_records(as_u32(selection.size));
        if selection.end_offset < offsets.end {
            read = read.with_revisit();
        }
        if lists_aborted {
            let aborted = log.aborted_between(offsets.start, selection.end_offset);
            read = read.with_aborted_transactions(as_u32(aborted.len()));
            state.aborted_transactions = Some(aborted);
        }
        state.buffers = first_buffer..self.buffers.len();
        self.record_bytes += selection.size;
        // Sizes may be estimates, and what is read once they suffice is not read again.
        let is_final = selection.is_full || selection.size > 0 && reading.reserved_bytes.is_some();
        self.answer(call.index, read, is_final || self.has_min_bytes());
    }

    fn answer(&mut self, index: usize, read: PartitionRead, satisfies_fetch: bool) {
        if let Some((state, result)) = self.partitions.get_mut(index).zip(self.reads.get_mut(index))
        {
            if let Progress::Reading(reading) = &state.progress {
                self.sizes.release(reading.reserved_bytes.unwrap_or(0));
            }
            (state.progress, *result) = (Progress::Answered, read);
            self.pending_calls -= 1;
            self.is_satisfied |= satisfies_fetch;
        }
    }
}

/// The result of a read that has failed, as a response of this version reports it.
pub(super) const fn failed_read(slot: Slot, error: ErrorCode, version: i16) -> PartitionRead {
    let failed = PartitionRead::failed(slot, error);
    match error {
        ErrorCode::KafkaStorageError if version < STORAGE_ERROR_VERSION => {
            failed.with_error(ErrorCode::NotLeaderOrFollower)
        }
        ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch
            if version >= CURRENT_LEADER_VERSION =>
        {
            failed.with_current_leader()
        }
        _ => failed,
    }
}
