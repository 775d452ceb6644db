//! What is on its way to the log of groups: writes, what they have changed already, and who waits for them.
//!
//! Changes take effect when they are decided, before the log has them. Each leaves an entry that can take it back. An entry is
//! kept until the log has replicated the write that it belongs to; if the log refuses the write, it is taken back with all that
//! was decided after it, the newest first. The store of offsets keeps such entries itself: a write has their range.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use thiserror::Error;

use super::offsets::OffsetChanges;
use super::queue::Enqueue as _;
use super::timers::Due;
use super::write::{GroupWrite, GroupWriteId, GroupWriteKind, Records};
use crate::error_code::ErrorCode;
use crate::time::Timestamp;

/// Why what a request has written does not count, or is not known to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
pub(crate) enum WriteFailure {
    #[error("the log refused the write with {0:?}")]
    Refused(ErrorCode),
    #[error("the log refused another request's records in the same write, or before it")]
    RefusedWithOthers,
    #[error("the write is not replicated in time")]
    TimedOut,
    #[error("this broker does not coordinate the group any more")]
    Closed,
}

impl WriteFailure {
    /// The code that the request is answered.
    pub(crate) const fn code(self) -> ErrorCode {
        match self {
            Self::RefusedWithOthers | Self::TimedOut => ErrorCode::CoordinatorNotAvailable,
            Self::Closed => ErrorCode::NotCoordinator,
            Self::Refused(code) => match code {
                ErrorCode::UnknownTopicOrPartition
                | ErrorCode::NotEnoughReplicas
                | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
                ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => {
                    ErrorCode::NotCoordinator
                }
                ErrorCode::NetworkException => ErrorCode::CoordinatorLoadInProgress,
                ErrorCode::MessageTooLarge
                | ErrorCode::RecordListTooLarge
                | ErrorCode::InvalidFetchSize => ErrorCode::UnknownServerError,
                other => other,
            },
        }
    }
}

/// A write that is not replicated.
#[derive(Clone, Debug)]
struct Pending {
    number: u64,
    kind: GroupWriteKind,
    timestamp: Timestamp,
    records: Records,
    /// The offset behind its last record: counted from 0 until the log has said where the first one is.
    end: i64,
    /// How many decisions have records in it.
    decisions: u32,
    /// How many entries of `undo` belong to it.
    changes: usize,
    offsets: Option<OffsetChanges>,
}

impl Pending {
    fn add_changes(&mut self, changes: usize, offsets: Option<OffsetChanges>) {
        self.changes += changes;
        self.offsets = OffsetChanges::join(self.offsets, offsets);
    }
}

/// What has to be taken back before anything else is done.
#[derive(Debug)]
pub(crate) struct Undone<U> {
    /// The newest first.
    pub(crate) changes: Vec<U>,
    pub(crate) offsets: Option<OffsetChanges>,
}

/// A decision that has just ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Decision {
    /// The last write that it rests on.
    write: u64,
    /// Whether it has written anything. If not, it may be replicated already.
    pub(crate) has_records: bool,
}

/// Who waits for a write and all before it.
#[derive(Clone, Debug)]
struct Waiting<T> {
    write: u64,
    has_records: bool,
    due: Due,
    then: T,
}

/// The writes of one partition. `U` takes one change back, `T` says what follows when a decision is replicated or has failed.
#[derive(Clone, Debug)]
pub(crate) struct Journal<U, T> {
    max_batch_bytes: usize,
    /// The records of the decision that is being made, how many entries of `undo` are its own, and its changes of offsets.
    draft: Records,
    draft_changes: usize,
    draft_offsets: Option<OffsetChanges>,
    /// First those that the log has, then the one that is out, then those that are gathered.
    writes: VecDeque<Pending>,
    /// How many of `writes` the log has.
    in_log: usize,
    /// The next one is handed out, and the log has not said what became of it.
    is_out: bool,
    /// The number of the last write that was begun, and that of the last one that is replicated.
    begun: u64,
    finished: u64,
    undo: VecDeque<U>,
    waiting: VecDeque<Waiting<T>>,
    failed: VecDeque<(T, WriteFailure)>,
    replicated: i64,
}

impl<U, T> Journal<U, T> {
    /// Writes of several decisions are gathered up to `max_batch_bytes`; those of one stay together whatever their size.
    pub(crate) fn new(max_batch_bytes: usize) -> Self {
        Self {
            max_batch_bytes,
            draft: Records::default(),
            draft_changes: 0,
            draft_offsets: None,
            writes: VecDeque::new(),
            in_log: 0,
            is_out: false,
            begun: 0,
            finished: 0,
            undo: VecDeque::new(),
            waiting: VecDeque::new(),
            failed: VecDeque::new(),
            replicated: 0,
        }
    }

    /// The records of the decision that is being made.
    pub(crate) const fn records(&mut self) -> &mut Records {
        &mut self.draft
    }

    /// Notes a change of the decision that is being made. It has taken effect, and `undo` takes it back.
    #[inline]
    pub(crate) fn changed(&mut self, undo: U) {
        self.undo.enqueue(undo);
        self.draft_changes += 1;
    }

    /// The same for changes of offsets.
    #[inline]
    pub(crate) fn offsets_changed(&mut self, changes: Option<OffsetChanges>) {
        self.draft_offsets = OffsetChanges::join(self.draft_offsets, changes);
    }

    /// Ends a decision. Its records go to the log.
    #[inline(always)]
    pub(crate) fn decided(&mut self, kind: GroupWriteKind, timestamp: Timestamp) -> Decision {
        let has_records = !self.draft.is_empty() || matches!(kind, GroupWriteKind::Marker { .. });
        let write = if has_records { self.gather(kind, timestamp) } else { self.end_unwritten() };
        Decision { write, has_records }
    }

    /// `then` comes out of [`poll_replicated`](Self::poll_replicated) when all that was written up to the decision is replicated, at
    /// once if nothing is on its way, or else out of [`poll_failed`](Self::poll_failed). `due` is when it has taken too long.
    #[inline(always)]
    pub(crate) fn wait(&mut self, Decision { write, has_records }: Decision, due: Due, then: T) {
        self.waiting.enqueue(Waiting { write, has_records, due, then });
    }

    #[inline]
    fn take_changes(&mut self) -> (usize, Option<OffsetChanges>) {
        (core::mem::take(&mut self.draft_changes), self.draft_offsets.take())
    }

    /// Moves the draft into the last write if that has room, else into a new one. Returns the number of the write.
    #[inline(always)]
    fn gather(&mut self, kind: GroupWriteKind, timestamp: Timestamp) -> u64 {
        let (changes, offsets) = self.take_changes();
        let length = i64::try_from(self.draft.len()).unwrap_or(i64::MAX).max(1);
        if self.writes.len() > self.in_log + usize::from(self.is_out)
            && let Some(last) = self.writes.back_mut()
            && (kind, last.kind) == (GroupWriteKind::Plain, GroupWriteKind::Plain)
            && last.records.batch_bytes_with(&self.draft) <= self.max_batch_bytes
        {
            last.records.append(&mut self.draft);
            last.end += length;
            last.decisions += 1;
            last.add_changes(changes, offsets);
            return last.number;
        }
        self.begun += 1;
        let (number, records) = (self.begun, core::mem::take(&mut self.draft));
        self.writes.enqueue(Pending {
            number,
            kind,
            timestamp,
            records,
            end: length,
            decisions: 1,
            changes,
            offsets,
        });
        number
    }

    /// Ends a decision without records. Its changes go with the last write that may still fail, and stay if there is none. Returns
    /// the number of the write that it waits for.
    #[inline(never)]
    fn end_unwritten(&mut self) -> u64 {
        let (changes, offsets) = self.take_changes();
        let may_fail = self.writes.len() > self.in_log;
        match self.writes.back_mut() {
            Some(last) if may_fail => last.add_changes(changes, offsets),
            _ => self.undo.truncate(self.undo.len() - changes),
        }
        self.writes.back().map_or(self.finished, |last| last.number)
    }

    /// What takes back the changes of the decision that is being made, in the order of the changes.
    pub(crate) fn draft(&mut self) -> impl Iterator<Item = &mut U> {
        let others = self.undo.len() - self.draft_changes;
        self.undo.range_mut(others..)
    }

    /// Drops what the decision that is being made has written.
    pub(crate) fn abandon(&mut self) -> Undone<U> {
        self.draft.clear();
        let (changes, offsets) = self.take_changes();
        self.undo_last(changes, offsets)
    }

    /// The last write that was begun.
    pub(crate) const fn last_write(&self) -> GroupWriteId {
        GroupWriteId(self.begun)
    }

    /// Whether [`poll_write`](Self::poll_write) returns something.
    #[inline]
    pub(crate) fn has_write(&self) -> bool {
        self.in_log < self.writes.len() && !self.is_out
    }

    /// The next write for the log. There is none while the log has not said what became of the one before.
    #[inline]
    pub(crate) fn poll_write(&mut self) -> Option<GroupWrite> {
        let next = self.writes.get_mut(self.in_log).filter(|_| !self.is_out)?;
        self.is_out = true;
        Some(GroupWrite {
            id: GroupWriteId(next.number),
            kind: next.kind,
            timestamp: next.timestamp,
            records: core::mem::take(&mut next.records),
        })
    }

    /// The log has a write, from this offset on. It may be [replicated](Self::can_finish) already.
    #[inline]
    pub(crate) fn written(&mut self, write: GroupWriteId, first_offset: i64) {
        if let Some(write) = self.come_back(write) {
            write.end = first_offset.saturating_add(write.end);
            self.in_log += 1;
        }
    }

    /// The log has refused a write.
    pub(crate) fn refused(&mut self, write: GroupWriteId, code: ErrorCode) -> Undone<U> {
        let Some(refused) = self.come_back(write) else { return self.undo_last(0, None) };
        let (number, decisions) = (refused.number, refused.decisions);
        let offsets = self
            .writes
            .range(self.in_log..)
            .map(|write| write.offsets)
            .fold(None, OffsetChanges::join);
        let changes: usize = self.writes.drain(self.in_log..).map(|write| write.changes).sum();
        let from = self.waiting.partition_point(|waiting| waiting.write < number);
        self.failed.extend(self.waiting.drain(from..).map(|waiting| {
            let is_alone = waiting.write == number && waiting.has_records && decisions == 1;
            let failure = if is_alone {
                WriteFailure::Refused(code)
            } else {
                WriteFailure::RefusedWithOthers
            };
            (waiting.then, failure)
        }));
        self.undo_last(changes, offsets)
    }

    fn undo_last(&mut self, changes: usize, offsets: Option<OffsetChanges>) -> Undone<U> {
        Undone { changes: self.undo.drain(self.undo.len() - changes..).rev().collect(), offsets }
    }

    /// Takes the result of the write that is out. `None` for any other id.
    #[inline]
    fn come_back(&mut self, write: GroupWriteId) -> Option<&mut Pending> {
        let out =
            self.writes.get_mut(self.in_log).filter(|it| self.is_out && it.number == write.0)?;
        self.is_out = false;
        Some(out)
    }

    /// The log is replicated up to this offset, or as far as was said before.
    #[inline]
    pub(crate) fn replicated(&mut self, offset: i64) {
        self.replicated = self.replicated.max(offset);
    }

    /// Whether the oldest write is replicated, and has to be [finished](Self::finish).
    #[inline]
    pub(crate) fn can_finish(&self) -> bool {
        self.in_log > 0 && self.writes.front().is_some_and(|write| write.end <= self.replicated)
    }

    /// Lets go of the oldest write, which is replicated: its changes are final. Returns those of offsets.
    #[inline]
    pub(crate) fn finish(&mut self) -> Option<OffsetChanges> {
        let Pending { number, changes, offsets, .. } = self.writes.pop_front()?;
        self.in_log -= 1;
        self.finished = number;
        if changes > 0 {
            self.undo.drain(..changes);
        }
        offsets
    }

    /// When somebody will have waited for too long.
    #[inline]
    pub(crate) fn next_due(&self) -> Option<Due> {
        self.waiting.front().map(|waiting| waiting.due)
    }

    /// Whoever waits for the longest time has waited for too long. Nothing is taken back: the records may still count.
    pub(crate) fn time_out(&mut self) {
        if let Some(waiting) = self.waiting.pop_front() {
            self.failed.push_back((waiting.then, WriteFailure::TimedOut));
        }
    }

    /// The partition is coordinated elsewhere from now on: all who wait hear of it.
    pub(crate) fn close(&mut self) {
        self.writes.clear();
        (self.in_log, self.is_out) = (0, false);
        self.undo.clear();
        self.failed
            .extend(self.waiting.drain(..).map(|waiting| (waiting.then, WriteFailure::Closed)));
    }

    /// The records that no write for the log has taken up, in order.
    pub(crate) fn gathered(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.writes.iter().flat_map(|write| write.records.iter())
    }

    /// What waits for replication, in the order of its decisions.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = &T> {
        self.waiting.iter().map(|waiting| &waiting.then)
    }

    /// Whether nothing is on its way that could fail, the present decision included.
    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.writes.is_empty()
            && self.draft.is_empty()
            && self.draft_changes == 0
            && self.draft_offsets.is_none()
            && self.waiting.is_empty()
            && self.failed.is_empty()
    }

    /// What follows on the next decision that is replicated.
    #[inline]
    pub(crate) fn poll_replicated(&mut self) -> Option<T> {
        if !self.has_replicated() {
            return None;
        }
        self.waiting.pop_front().map(|first| first.then)
    }

    /// Whether [`poll_replicated`](Self::poll_replicated) returns something.
    #[inline]
    pub(crate) fn has_replicated(&self) -> bool {
        self.waiting.front().is_some_and(|first| first.write <= self.finished)
    }

    /// What follows on the next decision that has failed. To be called until there is none after a refusal, a time-out or the close.
    pub(crate) fn poll_failed(&mut self) -> Option<(T, WriteFailure)> {
        self.failed.pop_front()
    }

    /// The changes that are not replicated, the oldest first. State without them is what is replicated.
    pub(crate) fn changes(&self) -> impl DoubleEndedIterator<Item = &U> {
        self.undo.iter()
    }

    /// The same, to keep up to date what a refusal would put back.
    pub(crate) fn changes_mut(&mut self) -> impl DoubleEndedIterator<Item = &mut U> {
        self.undo.iter_mut()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Monotonic;

    type Texts = Journal<&'static str, &'static str>;

    fn decide(journal: &mut Texts, name: &'static str, has_record: bool) {
        if has_record {
            journal.records().put(|key| key.extend(name.bytes()), |value| value.push(1));
        }
        journal.changed(name);
        let due = Due::new(Monotonic::from_millis(5), 0);
        let decision = journal.decided(GroupWriteKind::Plain, Timestamp::from_millis(1));
        journal.wait(decision, due, name);
    }

    fn ended(journal: &mut Texts) -> Vec<(&'static str, Result<(), WriteFailure>)> {
        let next = || {
            let failed = journal.poll_failed().map(|(then, failure)| (then, Err(failure)));
            failed.or_else(|| Some((journal.poll_replicated()?, Ok(()))))
        };
        core::iter::from_fn(next).collect()
    }

    #[test]
    fn decisions_gather_while_a_write_is_out_and_wait_for_replication() {
        let mut journal = Texts::new(1_000);
        decide(&mut journal, "a", true);
        let first = journal.poll_write().unwrap();
        decide(&mut journal, "b", true);
        decide(&mut journal, "c", true);
        assert_eq!(journal.poll_write(), None);
        journal.written(first.id(), 7);
        let second = journal.poll_write().unwrap();
        let keys: Vec<_> = second.records().map(|(key, _)| key).collect();
        assert_eq!(keys, [b"b", b"c"]);

        journal.replicated(7);
        assert_eq!((ended(&mut journal), journal.can_finish()), (Vec::new(), false));
        journal.replicated(8);
        assert!(journal.can_finish());
        journal.finish();
        assert_eq!(ended(&mut journal), [("a", Ok(()))]);
        assert_eq!(journal.changes().copied().collect::<Vec<_>>(), ["b", "c"]);
    }

    #[test]
    fn a_refused_write_takes_back_what_came_after_it() {
        let mut journal = Texts::new(1_000);
        decide(&mut journal, "a", true);
        let first = journal.poll_write().unwrap();
        journal.written(first.id(), 0);
        decide(&mut journal, "b", true);
        let second = journal.poll_write().unwrap();
        decide(&mut journal, "c", false);
        decide(&mut journal, "d", true);
        assert_eq!(
            journal.refused(second.id(), ErrorCode::MessageTooLarge).changes,
            ["d", "c", "b"]
        );
        let others = Err(WriteFailure::RefusedWithOthers);
        let alone = Err(WriteFailure::Refused(ErrorCode::MessageTooLarge));
        assert_eq!(ended(&mut journal), [("b", alone), ("c", others), ("d", others)]);
        assert_eq!(journal.changes().copied().collect::<Vec<_>>(), ["a"]);
        journal.written(second.id(), 1);
        assert_eq!(journal.poll_write(), None);
    }

    #[test]
    fn a_decision_that_is_abandoned_leaves_nothing() {
        let mut journal = Texts::new(1_000);
        decide(&mut journal, "a", true);
        for change in ["b", "c"] {
            journal.records().put(|key| key.push(7), |_| {});
            journal.changed(change);
        }
        assert_eq!(journal.abandon().changes, ["c", "b"]);
        decide(&mut journal, "d", true);
        let write = journal.poll_write().unwrap();
        let keys: Vec<_> = write.records().map(|(key, _)| key).collect();
        assert_eq!(keys, [b"a", b"d"]);
        assert_eq!(journal.changes().copied().collect::<Vec<_>>(), ["a", "d"]);
    }

    #[test]
    fn nothing_is_waited_for_if_nothing_is_on_its_way() {
        let mut journal = Texts::new(1_000);
        decide(&mut journal, "a", false);
        assert_eq!(ended(&mut journal), [("a", Ok(()))]);
        assert_eq!(journal.changes().count(), 0);
    }

    #[test]
    fn who_waits_for_too_long_hears_of_it_and_nothing_is_taken_back() {
        let mut journal = Texts::new(1_000);
        decide(&mut journal, "a", true);
        assert_eq!(journal.next_due().map(Due::at), Some(Monotonic::from_millis(5)));
        journal.time_out();
        assert_eq!(ended(&mut journal), [("a", Err(WriteFailure::TimedOut))]);
        assert_eq!((journal.next_due(), journal.changes().count()), (None, 1));
    }
}
