//! The state of the offsets in the window, as runs of offsets that are alike.

use crate::Monotonic;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use core::ops::Range;

/// The runs that an empty window keeps memory for.
const RETAINED_RUNS: usize = 64;

/// Later than every deadline.
const NEVER: Monotonic = Monotonic::from_millis(i64::MAX);

/// The delivery state of an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Available,
    Acquired,
    Acknowledged,
    /// On its way to the dead-letter queue.
    Archiving,
    /// Rejected, out of deliveries, aborted, or not a record.
    Archived,
    /// A hole in the log that no member was given. It only keeps its offsets from being a gap.
    Absent,
}

impl State {
    /// The state that a state batch names. No lock outlives its leader, so an acquired record is
    /// available again.
    pub(super) const fn from_id(id: i8) -> Option<Self> {
        match id {
            0 | 1 => Some(Self::Available),
            2 => Some(Self::Acknowledged),
            3 => Some(Self::Archiving),
            4 => Some(Self::Archived),
            _ => None,
        }
    }

    /// The number of this state in a state batch.
    pub(super) const fn id(self) -> i8 {
        match self {
            Self::Available => 0,
            Self::Acquired => 1,
            Self::Acknowledged => 2,
            Self::Archiving => 3,
            Self::Archived | Self::Absent => 4,
        }
    }

    const fn is_complete(self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived)
    }
}

/// An acquisition lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Lock {
    pub(super) member: Arc<str>,
    pub(super) deadline: Monotonic,
}

/// Names a write that runs are pending on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct WriteId(u64);

impl WriteId {
    pub(super) const fn next(self) -> Self {
        Self(self.0.wrapping_add(1))
    }
}

/// Adjacent offsets that are alike.
#[derive(Clone, Debug)]
pub(super) struct Run {
    pub(super) offsets: Range<i64>,
    /// The in-flight batch: the offsets that were first acquired, or loaded, together with these.
    /// It is the unit of redelivery, and means nothing once the run is finished.
    pub(super) batch: Range<i64>,
    pub(super) state: State,
    pub(super) delivery_count: i16,
    /// The lock of an acquired run. A pending run keeps it for the rollback.
    pub(super) lock: Option<Lock>,
    /// The write that must succeed before the state counts.
    pub(super) pending: Option<WriteId>,
}

impl Run {
    /// A whole in-flight batch without a lock.
    pub(super) fn new(offsets: Range<i64>, state: State, delivery_count: i16) -> Self {
        Self { batch: offsets.clone(), offsets, state, delivery_count, lock: None, pending: None }
    }

    pub(super) const fn len(&self) -> i64 {
        self.offsets.end - self.offsets.start
    }

    /// Whether it may be acquired.
    pub(super) fn is_free(&self) -> bool {
        self.state == State::Available && self.pending.is_none()
    }

    /// Whether the start offset may move past it.
    pub(super) fn is_finished(&self) -> bool {
        (self.state.is_complete() || self.state == State::Absent) && self.pending.is_none()
    }

    /// Its lock, if it is acquired.
    pub(super) fn held(&self) -> Option<&Lock> {
        self.lock.as_ref().filter(|_| self.state == State::Acquired)
    }

    pub(super) fn is_held_by(&self, member: &str) -> bool {
        self.held().is_some_and(|lock| *lock.member == *member)
    }

    /// Whether `next` begins where this run ends, and nothing can tell them apart.
    fn merges_with(&self, next: &Self) -> bool {
        if self.offsets.end != next.offsets.start {
            return false;
        }
        if self.is_finished() && next.is_finished() {
            return self.state.is_complete() == next.state.is_complete();
        }
        (self.state, self.delivery_count, self.pending)
            == (next.state, next.delivery_count, next.pending)
            && self.batch == next.batch
            && self.lock == next.lock
    }
}

/// What would otherwise need a scan of the runs. The counts are of offsets.
#[derive(Clone, Debug)]
struct Summary {
    complete: i64,
    acquired: i64,
    /// In a run, and not free.
    unavailable: i64,
    /// No lock ends before this.
    earliest_deadline: Monotonic,
    /// The lowest offset that is free or in no run.
    lowest_available: i64,
}

impl Summary {
    fn add(&mut self, run: &Run) {
        self.count(run, run.len());
        if let Some(lock) = run.held() {
            self.earliest_deadline = self.earliest_deadline.min(lock.deadline);
        } else if run.is_free() {
            self.lowest_available = self.lowest_available.min(run.offsets.start);
        }
    }

    fn subtract(&mut self, run: &Run) {
        self.count(run, -run.len());
        if self.acquired == 0 {
            self.earliest_deadline = NEVER;
        }
    }

    fn count(&mut self, run: &Run, offsets: i64) {
        self.complete += offsets * i64::from(run.state.is_complete());
        self.acquired += offsets * i64::from(run.state == State::Acquired);
        self.unavailable += offsets * i64::from(!run.is_free());
    }
}

/// The start offset, and the runs from there on: disjoint, ascending, and merged where they can be.
///
/// Offsets between runs are *gaps*: an earlier leader delivered them and wrote nothing. All
/// offsets are in `0..i64::MAX`, so no difference of two overflows.
#[derive(Clone, Debug)]
pub(super) struct Runs {
    start: i64,
    list: VecDeque<Run>,
    summary: Summary,
}

impl Runs {
    pub(super) const fn new(start: i64) -> Self {
        let summary = Summary {
            complete: 0,
            acquired: 0,
            unavailable: 0,
            earliest_deadline: NEVER,
            lowest_available: start,
        };
        Self { start, list: VecDeque::new(), summary }
    }

    /// From the start offset to the end of the last run.
    pub(super) fn window(&self) -> Range<i64> {
        self.start..self.list.back().map_or(self.start, |run| run.offsets.end)
    }

    /// The number of acknowledged and archived offsets, pending ones included.
    pub(super) const fn complete(&self) -> i64 {
        self.summary.complete
    }

    /// The lowest offset that is free or in a gap, or else the end of the window.
    pub(super) const fn lowest_available(&self) -> i64 {
        self.summary.lowest_available
    }

    /// A time before which no lock ends, if there are locks.
    pub(super) fn earliest_deadline(&self) -> Option<Monotonic> {
        (self.summary.acquired > 0).then_some(self.summary.earliest_deadline)
    }

    /// The run that contains `offset`, if any, and all later ones.
    pub(super) fn iter_from(&self, offset: i64) -> impl Iterator<Item = &Run> {
        self.list.range(self.index_of(offset)..)
    }

    /// The runs that have one of `offsets`.
    pub(super) fn overlapping(&self, offsets: Range<i64>) -> impl Iterator<Item = &Run> {
        self.iter_from(offsets.start).take_while(move |run| run.offsets.start < offsets.end)
    }

    /// Adds a run whose offsets are in no other.
    pub(super) fn insert(&mut self, run: Run) {
        debug_assert!(self.start <= run.offsets.start && !run.offsets.is_empty());
        debug_assert!(self.overlapping(run.offsets.clone()).next().is_none());
        let index = self.index_of(run.offsets.start);
        self.summary.add(&run);
        self.list.insert(index, run);
        self.merge(index..index + 1);
        self.seek_available();
    }

    /// Calls `change` for the runs within `offsets`, in order, after splitting those that reach
    /// beyond. It must not change their offsets.
    pub(super) fn update(&mut self, offsets: Range<i64>, mut change: impl FnMut(&mut Run)) {
        if offsets.is_empty() {
            return;
        }
        let indexes = self.split_at(offsets.start)..self.split_at(offsets.end);
        if indexes.len() == self.list.len() {
            // Every lock is seen again, so the bound becomes exact.
            self.summary.earliest_deadline = NEVER;
        }
        for run in self.list.range_mut(indexes.clone()) {
            self.summary.subtract(run);
            change(run);
            self.summary.add(run);
        }
        self.merge(indexes);
        self.seek_available();
    }

    /// Moves the start offset past the runs that begin at it, while `is_passed` holds for them.
    pub(super) fn advance_while(&mut self, is_passed: impl Fn(&Run) -> bool) {
        let mut start = self.start;
        for run in &self.list {
            if run.offsets.start != start || !is_passed(run) {
                break;
            }
            start = run.offsets.end;
        }
        self.advance_to(start);
    }

    /// Raises the start offset, and forgets all below it.
    pub(super) fn advance_to(&mut self, start: i64) {
        if start <= self.start {
            return;
        }
        let passed = self.split_at(start);
        self.list.drain(..passed).for_each(|run| self.summary.subtract(&run));
        if self.list.is_empty() {
            self.list.shrink_to(RETAINED_RUNS);
        }
        self.start = start;
        self.seek_available();
    }

    /// The index of the first run that ends above `offset`.
    fn index_of(&self, offset: i64) -> usize {
        self.list.partition_point(|run| run.offsets.end <= offset)
    }

    /// Splits the run that reaches across `offset`. Returns the number of runs below `offset`.
    fn split_at(&mut self, offset: i64) -> usize {
        let index = self.index_of(offset);
        let Some(run) = self.list.get_mut(index).filter(|run| run.offsets.start < offset) else {
            return index;
        };
        let upper = Run { offsets: offset..run.offsets.end, ..run.clone() };
        run.offsets.end = offset;
        self.list.insert(index + 1, upper);
        index + 1
    }

    /// Merges the runs at `changed` with each other and with their two neighbours.
    fn merge(&mut self, changed: Range<usize>) {
        let end = self.list.len().min(changed.end + 1);
        let mut kept = changed.start.saturating_sub(1);
        for index in kept + 1..end {
            let both = self.list.get(kept).zip(self.list.get(index));
            let merged_end =
                both.and_then(|(run, next)| run.merges_with(next).then_some(next.offsets.end));
            if let Some((merged_end, run)) = merged_end.zip(self.list.get_mut(kept)) {
                run.offsets.end = merged_end;
            } else {
                kept += 1;
                self.list.swap(kept, index);
            }
        }
        if kept + 1 < end {
            self.list.drain(kept + 1..end);
        }
    }

    /// Raises `lowest_available`, which a change may have left too low.
    fn seek_available(&mut self) {
        let window = self.window();
        if self.summary.unavailable == window.end - window.start {
            self.summary.lowest_available = window.end;
            return;
        }
        let mut offset = self.summary.lowest_available.max(window.start);
        for run in self.iter_from(offset) {
            if run.offsets.start > offset || run.is_free() {
                break;
            }
            offset = run.offsets.end;
        }
        self.summary.lowest_available = offset;
    }
}
