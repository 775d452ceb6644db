//! Committed offsets alone, for hosts that have groups of their own.

use alloc::boxed::Box;
use alloc::collections::VecDeque;

use super::config::OffsetsConfig;
use super::error::OffsetsError;
use super::inspect::InspectOffsets;
use super::removal::Doomed;
use super::request::{CommitOffsets, FetchOffsets, OffsetsAnswer, Producer, TransactionEnd};
use super::store::{OffsetChanges, OffsetStore};
use super::view::GroupView;
use crate::coordinator::Status;
use crate::error_code::ErrorCode;
use crate::group::journal::Journal;
use crate::group::queue::Enqueue as _;
use crate::group::timers::Due;
use crate::group::write::{GroupWrite, GroupWriteId, GroupWriteKind};
use crate::group_record::{GroupRecord, Text};
use crate::request_id::RequestId;
use crate::time::{Monotonic, Timestamp};
use crate::topic::TopicId;

/// What the host has to do, in this order.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a host carries out all of them")]
pub enum OffsetsEffect {
    /// Write this batch to the partition, then call [`appended`](Offsets::appended). No other write is asked for before that.
    Append(GroupWrite),
    /// Answer a request.
    Answer {
        /// The request.
        request: RequestId,
        /// Its answer.
        answer: OffsetsAnswer,
    },
    /// The member of a classic group that has made this request is alive: its session begins anew. Its answer may still fail.
    RenewSession {
        /// The request.
        request: RequestId,
    },
    /// A group is back that was deleted: the log has refused its tombstones.
    RestoreGroup {
        /// The group's id.
        group_id: Box<str>,
    },
}

/// Who waits for a decision to be replicated.
#[derive(Clone, Debug)]
struct Then {
    request: RequestId,
    answer: OffsetsAnswer,
}

/// The offsets of one partition of `__consumer_offsets`, under one coordinator epoch.
///
/// See the [module's docs](super) for how it is driven.
#[derive(Clone, Debug)]
pub struct Offsets {
    config: OffsetsConfig,
    status: Status,
    store: OffsetStore,
    /// Beside offsets it takes back the deletion of groups, by their ids.
    journal: Journal<Box<str>, Then>,
    effects: VecDeque<OffsetsEffect>,
}

impl Offsets {
    /// The offsets of a partition that this broker leads. Requests are answered `COORDINATOR_LOAD_IN_PROGRESS` until it is
    /// [loaded](Self::loaded).
    pub fn new(config: OffsetsConfig) -> Self {
        Self {
            store: OffsetStore::new(&config),
            journal: Journal::new(config.batch_max_bytes),
            config,
            status: Status::Loading,
            effects: VecDeque::new(),
        }
    }

    /// Takes the next record of the partition, from its start to its end, with the producer id of its batch if that is transactional.
    /// Of other records only the end of a group matters. O(bytes).
    pub fn replay(&mut self, record: &GroupRecord<'_>, producer_id: Option<i64>) {
        if self.status == Status::Loading {
            self.store.replay(record, producer_id);
        }
    }

    /// Takes the control record that ends the transaction of a producer, in its place among the others.
    pub fn replay_end(&mut self, producer_id: i64, is_committed: bool) {
        if self.status == Status::Loading {
            self.store.end_transaction(producer_id, is_committed);
            self.store.keep_all();
        }
    }

    /// The partition was read to its end: requests are served from now on, and further records are ignored. O(offsets).
    pub fn loaded(&mut self) {
        if self.status == Status::Loading {
            self.store.loaded();
            self.status = Status::Ready;
        }
    }

    /// Another broker leads the partition, or this one under another epoch. Requests that wait are answered `NOT_COORDINATOR`, and so is
    /// whatever still comes. Carry the effects out and drop the machine.
    pub fn close(&mut self) {
        self.status = Status::Closed;
        self.journal.close();
        self.follow_failures();
    }

    fn serve(&self) -> Result<(), OffsetsError> {
        self.status.serve().map_err(|code| OffsetsError::NotWritten { code })
    }

    /// `OffsetCommit`. `group` is the host's group of this id, if there is one. O(partitions).
    ///
    /// A client that is no member may commit for a group that does not exist. The group exists from then on, without the host's doing:
    /// it goes with its last offset.
    pub fn commit(
        &mut self,
        request: RequestId,
        commit: &CommitOffsets<'_>,
        group: Option<&GroupView<'_>>,
        now: Monotonic,
        time: Timestamp,
    ) {
        self.write(request, commit, None, group, now, time);
    }

    /// `TxnOffsetCommit`: the offsets count when the producer's transaction is [committed](Self::end_transaction). Before this
    /// call, have the transaction's coordinator verify that the transaction includes this partition. O(partitions).
    pub fn stage(
        &mut self,
        request: RequestId,
        producer: Producer,
        commit: &CommitOffsets<'_>,
        group: Option<&GroupView<'_>>,
        now: Monotonic,
        time: Timestamp,
    ) {
        self.write(request, commit, Some(producer), group, now, time);
    }

    fn write(
        &mut self,
        request: RequestId,
        commit: &CommitOffsets<'_>,
        producer: Option<Producer>,
        group: Option<&GroupView<'_>>,
        now: Monotonic,
        time: Timestamp,
    ) {
        let start = self.store.start();
        let producer_id = producer.map(|producer| producer.id);
        let found = self.store.find(commit.group_id.into());
        let served = self.serve();
        let records = self.journal.records();
        let committed = served
            .and_then(|()| self.store.commit(commit, found, producer_id, group, time, records));
        match committed {
            Ok(committed) => {
                if committed.renews_session {
                    self.effects.enqueue(OffsetsEffect::RenewSession { request });
                }
                self.changed(start);
                let kind = producer.map_or(GroupWriteKind::Plain, Producer::batch);
                let answer = OffsetsAnswer::Commit(Ok(committed.refused));
                self.decided(kind, Then { request, answer }, now, time);
            }
            Err(error) => self.refuse(request, OffsetsAnswer::Commit(Err(error))),
        }
    }

    /// `WriteTxnMarkers`, for this partition: what the producer has staged counts from now on, or never. O(s log n), with s staged
    /// offsets.
    pub fn end_transaction(
        &mut self,
        request: RequestId,
        end: &TransactionEnd,
        now: Monotonic,
        time: Timestamp,
    ) {
        let answer = OffsetsAnswer::EndTransaction(Ok(()));
        if let Err(error) = self.serve() {
            return self.refuse(request, answer.failed(error));
        }
        let start = self.store.start();
        self.store.end_transaction(end.producer.id, end.is_committed);
        self.changed(start);
        self.decided(end.marker(), Then { request, answer }, now, time);
    }

    /// `OffsetFetch`, for one group. O(partitions).
    ///
    /// Without `require_stable` it is answered at once with what is replicated, and `group` has to be as of then. Else the answer waits for
    /// all that was written before.
    pub fn fetch(
        &mut self,
        request: RequestId,
        fetch: &FetchOffsets<'_>,
        group: Option<&GroupView<'_>>,
        now: Monotonic,
        time: Timestamp,
    ) {
        let fetched = self.serve().and_then(|()| self.store.fetch(fetch, group));
        let answer = OffsetsAnswer::Fetch(fetched);
        if fetch.require_stable && matches!(answer, OffsetsAnswer::Fetch(Ok(_))) {
            self.decided(GroupWriteKind::Plain, Then { request, answer }, now, time);
        } else {
            self.effects.enqueue(OffsetsEffect::Answer { request, answer });
        }
    }

    /// `OffsetDelete`, for partitions by topic and number. O(partitions).
    pub fn delete(
        &mut self,
        request: RequestId,
        group_id: &str,
        partitions: &[(&str, i32)],
        group: Option<&GroupView<'_>>,
        now: Monotonic,
        time: Timestamp,
    ) {
        let start = self.store.start();
        let served = self.serve();
        let records = self.journal.records();
        let deleted = served.and_then(|()| self.store.delete(group_id, partitions, group, records));
        match deleted {
            Ok(refused) => {
                self.changed(start);
                let answer = OffsetsAnswer::Delete(Ok(refused));
                self.decided(GroupWriteKind::Plain, Then { request, answer }, now, time);
            }
            Err(error) => self.refuse(request, OffsetsAnswer::Delete(Err(error))),
        }
    }

    /// `DeleteGroups`, for one group. Returns whether the group is gone. O(offsets).
    ///
    /// `own_keys` are the keys of the records that the host has in this partition for a group of its own: their tombstones are written
    /// behind those of the offsets. If the log refuses them, the group [is back](OffsetsEffect::RestoreGroup).
    pub fn delete_group(
        &mut self,
        request: RequestId,
        group_id: &str,
        group: Option<(&GroupView<'_>, &[&[u8]])>,
        now: Monotonic,
        time: Timestamp,
    ) -> bool {
        let view = group.map(|(view, _)| view);
        match self.serve().and_then(|()| self.store.delete_group(group_id, view)) {
            Ok(doomed) => {
                let answer = OffsetsAnswer::DeleteGroup(Ok(()));
                let then = Then { request, answer };
                self.remove_group(group_id, group.map(|(_, own_keys)| own_keys), doomed, time);
                self.decided(GroupWriteKind::Plain, then, now, time);
                true
            }
            Err(error) => {
                self.refuse(request, OffsetsAnswer::DeleteGroup(Err(error)));
                false
            }
        }
    }

    /// The groups for which offsets were committed or staged, replicated or not, in no particular order. `ListGroups` names those that
    /// the host does not have as empty classic groups without a protocol type. O(groups).
    pub fn groups(&self) -> impl Iterator<Item = Text<'_>> {
        self.store.known()
    }

    /// Tells that a group of the host has become empty, or was empty when the host has loaded it. If it has no offsets, the next sweep
    /// removes it. O(log groups).
    pub fn group_is_empty(&mut self, group_id: &str, group: &GroupView<'_>) {
        self.store.emptied(group_id.into(), group);
    }

    /// The groups that a sweep has to look at: call [`expire`](Self::expire) for each. Kafka sweeps every 10 minutes, and first that long
    /// after a load. O(1) if there is none.
    pub fn due_groups(&self, time: Timestamp) -> impl Iterator<Item = Text<'_>> {
        self.store.due_groups(time)
    }

    /// Forgets the offsets of a group that are due, and then the group, if it is not used any more. Returns whether it is gone. O(offsets).
    ///
    /// `own_keys` are the keys of the records of a host's own group, as for [`delete_group`](Self::delete_group).
    pub fn expire(
        &mut self,
        group_id: &str,
        group: Option<(&GroupView<'_>, &[&[u8]])>,
        _now: Monotonic,
        time: Timestamp,
    ) -> bool {
        if self.serve().is_err() {
            return false;
        }
        if group.is_none() && !self.store.knows(group_id.into()) {
            // It has gone since it was looked for, or it never came to be.
            self.store.forget(group_id.into());
            return false;
        }
        let view = group.map_or(&GroupView::SIMPLE, |(view, _)| view);
        let doomed = self.store.expired(group_id.into(), view, time);
        let is_gone = doomed.is_last;
        if is_gone {
            self.remove_group(group_id, group.map(|(_, own_keys)| own_keys), doomed, time);
        } else {
            self.bury(doomed, time);
            self.store.swept(group_id.into(), view);
        }
        self.journal.decided(GroupWriteKind::Plain, time);
        is_gone
    }

    /// Forgets the offsets of topics that were deleted, by name and id. O(offsets), if any group has consumed one of them.
    pub fn delete_topics(&mut self, topics: &[(&str, TopicId)], _now: Monotonic, time: Timestamp) {
        if self.serve().is_ok() {
            let doomed = self.store.of_deleted(topics);
            self.bury(doomed, time);
            self.journal.decided(GroupWriteKind::Plain, time);
        }
    }

    /// Buries what is doomed. What is too much for one write goes ahead; the rest belongs to the decision that is being made.
    fn bury(&mut self, mut doomed: Doomed, time: Timestamp) {
        loop {
            let start = self.store.start();
            let max_bytes = self.config.batch_max_bytes;
            let more = self.store.bury_some(&mut doomed, max_bytes, self.journal.records());
            self.changed(start);
            if more != Ok(true) {
                return;
            }
            self.journal.decided(GroupWriteKind::Plain, time);
        }
    }

    fn remove_group(
        &mut self,
        group_id: &str,
        own_keys: Option<&[&[u8]]>,
        doomed: Doomed,
        time: Timestamp,
    ) {
        self.bury(doomed, time);
        let start = self.store.start();
        self.store.forget(group_id.into());
        self.changed(start);
        let records = self.journal.records();
        if let Some(own_keys) = own_keys {
            for key in own_keys {
                records.put_tombstone(|out| out.extend_from_slice(key));
            }
            self.journal.changed(group_id.into());
        } else {
            // Kafka writes it for groups that were in no record, too.
            let group = GroupRecord::GroupMetadata { group_id: group_id.into(), value: None };
            // An id that no record can hold has no offsets.
            records.put_record(&group).unwrap_or_default();
        }
    }

    /// The next thing to do; they must take effect in this order. O(1).
    #[inline]
    pub fn poll_effect(&mut self) -> Option<OffsetsEffect> {
        if !self.effects.is_empty() {
            self.effects.pop_front()
        } else if self.journal.has_write() {
            self.poll_append()
        } else {
            None
        }
    }

    #[inline(never)]
    fn poll_append(&mut self) -> Option<OffsetsEffect> {
        self.journal.poll_write().map(OffsetsEffect::Append)
    }

    /// What became of a write: the offset of its first record, or the code with which the log refused it, so that nothing of it is or will
    /// be in the log. If neither is known, [close](Self::close) the machine and load the partition again.
    #[inline]
    pub fn appended(&mut self, write: GroupWriteId, result: Result<i64, ErrorCode>) {
        match result {
            Ok(first_offset) => {
                self.journal.written(write, first_offset);
                if self.journal.can_finish() {
                    self.finish_writes();
                }
            }
            Err(code) => self.refused(write, code),
        }
    }

    #[cold]
    fn refused(&mut self, write: GroupWriteId, code: ErrorCode) {
        let undone = self.journal.refused(write, code);
        if let Some(changes) = undone.offsets {
            self.store.take_back(changes);
        }
        let restored =
            undone.changes.into_iter().map(|group_id| OffsetsEffect::RestoreGroup { group_id });
        self.effects.extend(restored);
        self.follow_failures();
    }

    /// The partition is replicated up to this offset, its high watermark. A host without replication says so with each
    /// [result](Self::appended).
    pub fn committed(&mut self, offset: i64) {
        self.journal.replicated(offset);
        self.finish_writes();
    }

    /// Makes final what is replicated, and goes on with what has waited for it.
    #[inline]
    fn finish_writes(&mut self) {
        while self.journal.can_finish() {
            if let Some(changes) = self.journal.finish() {
                self.store.keep(changes);
            }
        }
        self.follow_up();
    }

    /// When [`handle_timeout`](Self::handle_timeout) is due. O(1).
    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.journal.next_due().map(Due::at)
    }

    /// Answers the request that has waited too long for its records to be replicated. They may still be. Call it until
    /// [`next_deadline`](Self::next_deadline) lies ahead.
    pub fn handle_timeout(&mut self, now: Monotonic) {
        if self.next_deadline().is_some_and(|due| due <= now) {
            self.journal.time_out();
            self.follow_failures();
        }
    }

    /// Notes what the decision that is being made has changed.
    fn changed(&mut self, start: OffsetChanges) {
        self.journal.offsets_changed(self.store.since(start));
    }

    /// Ends a decision. Its request is answered when all that was written so far is replicated.
    #[inline(always)]
    fn decided(&mut self, kind: GroupWriteKind, then: Then, now: Monotonic, time: Timestamp) {
        // There are no other deadlines to be ordered with.
        let due = Due::new(now.saturating_add(self.config.commit_timeout_ms.into()), 0);
        let decision = self.journal.decided(kind, time);
        self.journal.wait(decision, due, then);
        if !decision.has_records {
            self.follow_up();
        }
    }

    fn refuse(&mut self, request: RequestId, answer: OffsetsAnswer) {
        self.journal.abandon();
        self.effects.enqueue(OffsetsEffect::Answer { request, answer });
    }

    /// Answers the requests whose decisions are replicated.
    #[inline]
    fn follow_up(&mut self) {
        while let Some(Then { request, answer }) = self.journal.poll_replicated() {
            self.effects.enqueue(OffsetsEffect::Answer { request, answer });
        }
    }

    /// Answers the requests whose decisions have failed.
    fn follow_failures(&mut self) {
        while let Some((Then { request, answer }, failure)) = self.journal.poll_failed() {
            let answer = answer.failed(failure.into());
            self.effects.push_back(OffsetsEffect::Answer { request, answer });
        }
    }

    /// All that is kept, for tests.
    #[doc(hidden)]
    pub fn inspect(&self) -> InspectOffsets {
        self.store.inspect()
    }
}
