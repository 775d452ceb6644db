//! Executes one coordinator's plugin calls on its partition of the topic. It does no I/O: it emits
//! one request at a time, and takes the response.
//!
//! The plugin works in rounds. It reads the partition up to the high watermark, serves the reads,
//! and writes one batch. A write is complete when a later round has read its batch, so the results
//! of calls depend only on what is committed.
//!
//! # Fencing
//!
//! All coordinators write as one idempotent producer, and take the next sequence number from the
//! log. So the leader appends a batch only if no coordinator has written since its writer read the
//! partition: otherwise the batch is a duplicate, or out of order. Each batch has a [`Fence`] with
//! the coordinator's leader epoch, and a new coordinator begins by writing one. From then on:
//!
//! - The leader rejects a batch that a previous coordinator built before it read that fence.
//! - A previous coordinator that has read the fence writes nothing. Compaction keeps the fence,
//!   since it is the last record of its key.
//! - The leader forgets the sequence number after `producer.id.expiration.ms`, by default a day. But
//!   a batch has the time at which its round began, and the topic rejects it an hour later.
//!
//! The same rule orders a call that has timed out before the later calls of its coordinator.
//!
//! A coordinator takes the topic's state only from images in which its broker leads its partition
//! of `__consumer_offsets`. So a previous coordinator cannot know a partition of the topic that the
//! current one lacks, and there is nothing to fence until the partition exists.
//!
//! # Reconciliation
//!
//! A coordinator without this plugin deletes groups and leaves their descriptions, and an operator
//! may delete the topic. So once its fence is written, and after each change of the partition's
//! leader, the plugin [compares](GroupShard::reconcile_descriptions) the partition with the groups.

use super::records::{Fence, GroupRecord, Index, description_at};
use super::topic::{Partition, TopicState};
use crate::coordinator::plugin::{MAX_DESCRIPTION_BYTES, StallPoint, check_capacity};
use crate::internal::DESCRIPTIONS_TOPIC;
use bytes::Bytes;
use kafka_coordination::broker::{GetCall, GroupShard, PluginCall};
use kafka_coordination::group::GroupEnv;
use kafka_coordination::group::streams::TopologyDescription;
use kafka_coordination::producer::RecordBatchError;
use kafka_coordination::topology::{DeleteCall, Ending, SetCall};
use kafka_coordination::{ErrorCode, Monotonic, Timestamp};
use std::collections::VecDeque;
use std::{io, mem};
use thiserror::Error;
use tracing::info;

/// How long a call is retried. It outlasts the session of a leader that was killed, and ends before
/// a client's `request.timeout.ms`.
pub(super) const CALL_TIMEOUT_MS: i64 = 20_000;
/// The size limit of the descriptions that wait to be written.
const MAX_QUEUED_BYTES: usize = 8 << 20;

/// A request to the leader of the partition.
#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) partition: Partition,
    pub(super) kind: RequestKind,
}

#[derive(Clone, Debug)]
pub(super) enum RequestKind {
    /// `ListOffsets` for the log start offset.
    StartOffset,
    /// `ListOffsets` for the high watermark. A new leader fails it until its high watermark covers
    /// all that was committed (KIP-207).
    EndOffset,
    /// `Fetch` of the batches from this offset on.
    Replay(i64),
    /// `Fetch` of the batch with this offset.
    Read(i64),
    /// `Produce` of this batch, with `acks=all`.
    Write(Bytes),
}

/// A response without an error.
#[derive(Debug, Default)]
pub(super) struct Response {
    /// The offset of `ListOffsets`, or the high watermark of `Fetch`.
    pub(super) offset: i64,
    /// The batches of `Fetch`.
    pub(super) batches: Bytes,
}

/// Why a round has failed, or has not begun.
#[derive(Debug, Error)]
pub(super) enum RoundError {
    #[error("the topic does not exist")]
    NoTopic,
    #[error("{0}")]
    Code(ErrorCode),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Batch(#[from] RecordBatchError),
    #[error("the leader has not appended the batch")]
    NotAppended,
    #[error("another broker coordinates the group")]
    Fenced,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Idle,
    /// Reads up to this offset.
    CatchingUp(i64),
    /// Serves up to this many reads, and then writes.
    CaughtUp(usize),
}

#[derive(Debug)]
enum WriteCall {
    Set(SetCall),
    Delete(DeleteCall),
}

#[derive(Debug)]
struct PendingWrite {
    record: GroupRecord,
    /// The call with its deadline. `None` for the tombstone of a group that is gone.
    call: Option<(WriteCall, Monotonic)>,
    /// Whether the latest batch has the record.
    is_sent: bool,
}

#[derive(Debug)]
enum CallResult {
    Write(WriteCall, Ending),
    Read(GetCall, Result<Option<TopologyDescription>, String>),
}

/// The plugin of one coordinator.
#[derive(Debug)]
pub(super) struct TopicPlugin {
    /// The fence of the latest batch.
    fence: Fence,
    topic: TopicState,
    stall: Option<StallPoint>,
    /// `None` until the log start offset is known.
    index: Option<Index>,
    step: Step,
    round_began: Timestamp,
    /// Whether the leader has acknowledged a batch since the last round caught up.
    is_acknowledged: bool,
    /// Whether the index has a fence of this coordinator.
    has_fenced_others: bool,
    is_reconciled: bool,
    last_error: Option<RoundError>,
    /// Both queues are in the order of their deadlines.
    writes: VecDeque<PendingWrite>,
    reads: VecDeque<(GetCall, Monotonic)>,
    results: Vec<CallResult>,
}

impl TopicPlugin {
    /// Creates the plugin. The write id of `fence` must be random.
    pub(super) fn new(fence: Fence, topic: TopicState, stall: Option<StallPoint>) -> Self {
        Self {
            fence,
            topic,
            stall,
            index: None,
            step: Step::Idle,
            round_began: Timestamp::from_millis(0),
            is_acknowledged: false,
            has_fenced_others: false,
            is_reconciled: false,
            last_error: None,
            writes: VecDeque::new(),
            reads: VecDeque::new(),
            results: Vec::new(),
        }
    }

    pub(super) const fn partition(&self) -> Option<Partition> {
        self.topic.partition
    }

    pub(super) fn set_topic(&mut self, topic: TopicState) {
        if mem::replace(&mut self.topic, topic).partition != topic.partition {
            self.forget_log();
            for (call, deadline) in mem::take(&mut self.reads) {
                self.queue_read(call, deadline);
            }
            for write in mem::take(&mut self.writes) {
                self.queue_write(write);
            }
        }
    }

    /// Makes the next round start over, since the log may have lost records.
    fn forget_log(&mut self) {
        (self.index, self.step, self.last_error) = (None, Step::Idle, None);
        (self.is_acknowledged, self.has_fenced_others, self.is_reconciled) = (false, false, false);
        self.writes.retain(|write| write.call.is_some());
    }

    /// Takes the shard's calls, and reports results to it. Call it after each poll of the shard.
    /// Returns whether anything has changed: then poll the shard again, and look for a request.
    pub(super) fn exchange(&mut self, shard: &mut GroupShard, env: &mut GroupEnv<'_>) -> bool {
        let mut has_changed = self.reconcile(shard, env);
        while let Some(call) = shard.poll_plugin_call() {
            self.start(call, env.now.saturating_add(CALL_TIMEOUT_MS));
            has_changed = true;
        }
        for result in self.results.drain(..) {
            match result {
                CallResult::Write(..) if StallPoint::After.stalls(self.stall) => {}
                CallResult::Write(WriteCall::Set(call), it) => shard.set_ended(&call, it, env),
                CallResult::Write(WriteCall::Delete(call), it) => {
                    shard.delete_ended(&call, it, env);
                }
                CallResult::Read(call, result) => shard.get_ended(call, result, env),
            }
            has_changed = true;
        }
        has_changed
    }

    fn reconcile(&mut self, shard: &mut GroupShard, env: &mut GroupEnv<'_>) -> bool {
        if self.is_reconciled || (self.topic.partition.is_some() && !self.has_fenced_others) {
            return false;
        }
        let stored = self.index.iter().flat_map(|index| &index.groups);
        let stored = stored.map(|(group_id, entry)| (&**group_id, entry.epoch));
        let Some(orphans) = shard.reconcile_descriptions(stored, env) else { return false };
        for group_id in orphans {
            info!(group = group_id, "deleting the topology description of a group that is gone");
            let record = GroupRecord { group_id: group_id.into(), value: None };
            self.writes.push_back(PendingWrite { record, call: None, is_sent: false });
        }
        self.is_reconciled = true;
        true
    }

    fn start(&mut self, call: PluginCall, deadline: Monotonic) {
        let (group_id, value, call) = match call {
            PluginCall::Get(call) => return self.queue_read(call, deadline),
            _ if StallPoint::Before.stalls(self.stall) => return,
            PluginCall::Set(call, description) => {
                let value = Some((call.epoch(), description.to_bytes()));
                (Box::from(&**call.group_id()), value, WriteCall::Set(call))
            }
            PluginCall::Delete(call) => {
                (Box::from(&**call.group_id()), None, WriteCall::Delete(call))
            }
        };
        let record = GroupRecord { group_id, value };
        self.queue_write(PendingWrite { record, call: Some((call, deadline)), is_sent: false });
    }

    fn queue_read(&mut self, call: GetCall, deadline: Monotonic) {
        match self.topic.partition {
            Some(_) => self.reads.push_back((call, deadline)),
            None => self.results.push(CallResult::Read(call, Ok(None))),
        }
    }

    /// Queues a write, unless its result is known. A description waits for the topic to be created.
    fn queue_write(&mut self, write: PendingWrite) {
        let result = match write.record.value {
            Some(_) => self.admit(write.record.size()).err(),
            None => self.topic.partition.is_none().then_some(Ending::Done),
        };
        match result {
            Some(result) => self.complete(write, result),
            None => self.writes.push_back(write),
        }
    }

    /// Checks that a description of this size may be queued.
    fn admit(&self, size: usize) -> Result<(), Ending> {
        check_capacity(size, 0)?;
        if let Some(defect) = self.topic.defect {
            return Err(Ending::Failed(Some(unavailable(defect).into())));
        }
        let queued = self.writes.iter().filter(|write| write.record.value.is_some());
        if queued.map(|write| write.record.size()).sum::<usize>() + size > MAX_QUEUED_BYTES {
            return Err(Ending::Failed(Some(unavailable("too many writes are pending").into())));
        }
        Ok(())
    }

    fn complete(&mut self, write: PendingWrite, result: Ending) {
        self.results.extend(write.call.map(|(call, _)| CallResult::Write(call, result)));
    }

    /// When to call [`expire`](Self::expire).
    pub(super) fn next_deadline(&self) -> Option<Monotonic> {
        let write = self.writes.iter().find_map(|write| Some(write.call.as_ref()?.1));
        write.into_iter().chain(self.reads.front().map(|(_, deadline)| *deadline)).min()
    }

    /// Fails the calls that have timed out. A write may still take effect, until the next write.
    pub(super) fn expire(&mut self, now: Monotonic) {
        if self.next_deadline().is_none_or(|deadline| deadline > now) {
            return;
        }
        let message = unavailable(match (self.topic.partition, &self.last_error) {
            (None, _) => &RoundError::NoTopic,
            _ if self.is_fenced() => &RoundError::Fenced,
            (_, error) => error.as_ref().unwrap_or(&RoundError::Code(ErrorCode::RequestTimedOut)),
        });
        self.complete_reads(|_, deadline| deadline <= now, &Err(message.clone()));
        for write in mem::take(&mut self.writes) {
            match &write.call {
                Some((_, deadline)) if *deadline <= now => {
                    self.complete(write, Ending::Failed(Some(message.as_str().into())));
                }
                _ => self.writes.push_back(write),
            }
        }
    }

    fn complete_reads(
        &mut self,
        should_complete: impl Fn(Option<i64>, Monotonic) -> bool,
        result: &Result<Option<TopologyDescription>, String>,
    ) {
        for (call, deadline) in mem::take(&mut self.reads) {
            if should_complete(self.offset_of(&call), deadline) {
                self.results.push(CallResult::Read(call, result.clone()));
            } else {
                self.reads.push_back((call, deadline));
            }
        }
    }

    /// The offset of the description that a call asks for.
    fn offset_of(&self, call: &GetCall) -> Option<i64> {
        let entry = self.index.as_ref()?.groups.get(call.group_id())?;
        (entry.epoch == call.epoch()).then_some(entry.offset)
    }

    fn logged_fence(&self) -> Option<Fence> {
        self.index.as_ref()?.fence
    }

    /// Whether a later coordinator has written. The calls then wait for the shard to be closed,
    /// which sends their clients to that coordinator.
    fn is_fenced(&self) -> bool {
        self.logged_fence().is_some_and(|fence| fence.supersedes(self.fence))
    }

    /// Returns the next request. Pass its response to [`handle_response`](Self::handle_response)
    /// before the next call. There may be new results to [exchange](Self::exchange).
    pub(super) fn next_request(&mut self, now: Timestamp) -> Option<Request> {
        let partition = self.topic.partition.filter(|_| !self.is_fenced())?;
        let kind = match (self.step, &self.index) {
            (_, None) => RequestKind::StartOffset,
            (Step::Idle, _) => {
                self.round_began = now;
                let has_work = self.needs_write() || !self.reads.is_empty();
                has_work.then_some(RequestKind::EndOffset)?
            }
            (Step::CatchingUp(_), Some(index)) => RequestKind::Replay(index.next_offset),
            (Step::CaughtUp(reads), _) => {
                self.complete_reads(|offset, _| offset.is_none(), &Ok(None));
                let next_read = self.reads.front().filter(|_| reads > 0);
                if let Some(offset) = next_read.and_then(|(call, _)| self.offset_of(call)) {
                    self.step = Step::CaughtUp(reads - 1);
                    RequestKind::Read(offset)
                } else {
                    self.step = Step::Idle;
                    let Some(batch) = self.next_batch() else { return self.next_request(now) };
                    RequestKind::Write(batch.into())
                }
            }
        };
        Some(Request { partition, kind })
    }

    fn needs_write(&self) -> bool {
        !self.has_fenced_others || !self.writes.is_empty()
    }

    /// Builds a batch from the first writes, and fails those for which there is no capacity.
    fn next_batch(&mut self) -> Option<Vec<u8>> {
        let (mut total_bytes, mut batch_bytes) = (self.index.as_ref()?.bytes, 0);
        for mut write in mem::take(&mut self.writes) {
            let size = write.record.size();
            batch_bytes += size;
            write.is_sent = batch_bytes <= MAX_DESCRIPTION_BYTES;
            if write.is_sent && write.record.value.is_some() {
                let replaced = self.index.as_ref()?.size_of(&write.record.group_id);
                let others = total_bytes.saturating_sub(replaced);
                if let Err(result) = check_capacity(size, others) {
                    self.complete(write, result);
                    continue;
                }
                total_bytes = others + size;
            }
            self.writes.push_back(write);
        }
        let index = self.index.as_ref().filter(|_| self.needs_write())?;
        self.fence.write_id = self.fence.write_id.wrapping_add(1);
        let records = self.writes.iter().filter(|write| write.is_sent).map(|write| &write.record);
        // Only a batch without records, or of gigabytes, cannot be encoded.
        index.next_batch(records, self.fence, self.round_began).ok()
    }

    /// Handles the response to the last request. Returns `false` if the round has failed: then back
    /// off before the next request.
    pub(super) fn handle_response(
        &mut self,
        request: &Request,
        response: Result<Response, RoundError>,
    ) -> bool {
        if Some(request.partition) != self.topic.partition {
            return true;
        }
        let Err(error) = response.and_then(|response| self.advance(&request.kind, &response))
        else {
            return true;
        };
        if matches!(error, RoundError::Code(ErrorCode::OffsetOutOfRange)) {
            self.forget_log();
        }
        (self.step, self.last_error) = (Step::Idle, Some(error));
        false
    }

    fn advance(&mut self, request: &RequestKind, response: &Response) -> Result<(), RoundError> {
        let index = self.index.get_or_insert_with(|| Index::starting_at(response.offset));
        match *request {
            RequestKind::StartOffset => {}
            RequestKind::EndOffset if response.offset < index.next_offset => {
                return Err(RoundError::Code(ErrorCode::OffsetOutOfRange));
            }
            RequestKind::EndOffset => self.step = Step::CatchingUp(response.offset),
            RequestKind::Replay(offset) => {
                index.replay(&response.batches)?;
                if index.next_offset == offset {
                    // Compaction has removed all batches up to the high watermark.
                    index.next_offset = response.check_empty(offset)?;
                }
            }
            RequestKind::Read(offset) => {
                if response.batches.is_empty() {
                    response.check_empty(offset)?;
                }
                let description = description_at(&response.batches, offset);
                self.complete_reads(|it, _| it == Some(offset), &Ok(description));
                return Ok(());
            }
            RequestKind::Write(_) => self.is_acknowledged = true,
        }
        match self.step {
            Step::CatchingUp(end_offset) if index.next_offset >= end_offset => self.on_caught_up(),
            _ => Ok(()),
        }
    }

    /// Completes the writes of the latest batch, if the log has it.
    fn on_caught_up(&mut self) -> Result<(), RoundError> {
        self.step = Step::CaughtUp(self.reads.len());
        let was_acknowledged = mem::take(&mut self.is_acknowledged);
        if self.logged_fence() != Some(self.fence) {
            // The leader acknowledges a batch that it drops as a duplicate.
            return if was_acknowledged { Err(RoundError::NotAppended) } else { Ok(()) };
        }
        (self.has_fenced_others, self.last_error) = (true, None);
        let sent = self.writes.iter().take_while(|write| write.is_sent).count();
        for write in self.writes.drain(..sent).collect::<Vec<_>>() {
            self.complete(write, Ending::Done);
        }
        Ok(())
    }
}

impl Response {
    /// Checks that a fetch at `offset` has no batch because the log has none. Returns the high
    /// watermark.
    const fn check_empty(&self, offset: i64) -> Result<i64, RoundError> {
        if self.batches.is_empty() && self.offset > offset {
            Ok(self.offset)
        } else {
            Err(RoundError::Code(ErrorCode::OffsetNotAvailable))
        }
    }
}

/// The message of a call that has failed.
fn unavailable(reason: impl std::fmt::Display) -> String {
    format!("The topic {DESCRIPTIONS_TOPIC} is not available: {reason}.")
}
