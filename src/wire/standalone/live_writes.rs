//! The writes that have rows in the index: how much of each is live, and which are worth a copy.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Range;

use super::BrokerConfig;
use super::index::StoredBatch;
use super::rows::{Row, WriteSize};
use crate::topic::TopicIdPartition;

/// The most that one copy [costs](cost), unless it has a single batch.
const STEP_BYTES: usize = 4 << 20;
/// What the work and the memory for a row count as, beside the bytes of its batch.
const ROW_BYTES: u64 = 200;
/// A write is always copied once less than one in this many bytes is live. With the rows of the copy, that adds
/// less than a tenth to what is written, even if these batches expire right afterwards.
const ALMOST_DEAD: u64 = 12;

/// The limit on the [`cost`] of a copy.
pub(super) fn step_bytes(config: &BrokerConfig) -> u64 {
    config.write_bytes_max.min(STEP_BYTES) as u64
}

pub(super) const fn cost(rows: usize, bytes: u64) -> u64 {
    rows as u64 * ROW_BYTES + bytes
}

/// Why a write may be copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reason {
    AlmostDead,
    /// Less than half of it is live.
    MostlyDead,
}

/// Consecutive offsets of a partition.
type Run = (TopicIdPartition, Range<i64>);

#[derive(Debug)]
pub(super) struct LiveWrite {
    /// Many writes have only one run, and then need no allocation.
    earlier_runs: Vec<Run>,
    last_run: Run,
    pub(super) rows: usize,
    live_bytes: u64,
    pub(super) size: WriteSize,
    pub(super) is_set_aside: bool,
    /// A load knows this only of the writes that it replays.
    pub(super) is_copy: bool,
}

impl LiveWrite {
    /// Where the partitions' indexes have its rows. Some of these offsets may be gone, or in other writes.
    pub(super) fn runs(&self) -> impl Iterator<Item = &Run> {
        self.earlier_runs.iter().chain([&self.last_run])
    }

    const fn stored_bytes(&self) -> u64 {
        self.size as u64
    }

    fn reason(&self) -> Option<Reason> {
        if self.rows == 0 || self.is_set_aside {
            None
        } else if self.live_bytes * ALMOST_DEAD < self.stored_bytes() {
            Some(Reason::AlmostDead)
        } else {
            (self.live_bytes * 2 < self.stored_bytes()).then_some(Reason::MostlyDead)
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct LiveWrites {
    writes: BTreeMap<u64, LiveWrite>,
    candidates: BTreeSet<(Reason, u64)>,
    set_aside: BTreeSet<u64>,
    /// The sums over all writes.
    live_bytes: u64,
    stored_bytes: u64,
}

impl LiveWrites {
    pub(super) fn get(&self, write: u64) -> Option<&LiveWrite> {
        self.writes.get(&write)
    }

    pub(super) fn range(&self, writes: Range<u64>) -> impl Iterator<Item = (u64, &LiveWrite)> {
        let later = self.writes.range(writes.start..).map(|(number, write)| (*number, write));
        later.take_while(move |(number, _)| *number < writes.end)
    }

    /// Changes a write, if it is live. Returns whether it still is.
    fn update(&mut self, number: u64, change: impl FnOnce(&mut LiveWrite)) -> bool {
        let Some(write) = self.writes.get_mut(&number) else { return false };
        let before = write.reason();
        self.live_bytes -= write.live_bytes;
        self.stored_bytes -= write.stored_bytes();
        change(write);
        let after = write.reason();
        if after != before {
            if let Some(reason) = before {
                self.candidates.remove(&(reason, number));
            }
            self.candidates.extend(after.map(|reason| (reason, number)));
        }
        if write.rows == 0 {
            self.writes.remove(&number);
            return false;
        }
        self.live_bytes += write.live_bytes;
        self.stored_bytes += write.stored_bytes();
        true
    }

    pub(super) fn add_batch(&mut self, &(partition, batch): &Row) {
        let empty_run = (partition, batch.base_offset..batch.base_offset);
        self.writes.entry(batch.write).or_insert_with(|| LiveWrite {
            earlier_runs: Vec::new(),
            last_run: empty_run.clone(),
            rows: 0,
            live_bytes: 0,
            size: 0,
            is_set_aside: false,
            is_copy: false,
        });
        self.update(batch.write, |write| {
            write.rows += 1;
            write.live_bytes += u64::from(batch.size);
            if (write.last_run.0, write.last_run.1.end) != (partition, batch.base_offset) {
                write.earlier_runs.push(core::mem::replace(&mut write.last_run, empty_run));
            }
            write.last_run.1.end = batch.end_offset();
        });
    }

    /// Returns whether its write is still live.
    pub(super) fn remove_batch(&mut self, batch: &StoredBatch) -> bool {
        self.update(batch.write, |write| {
            write.rows -= 1;
            write.live_bytes -= u64::from(batch.size);
        })
    }

    /// Sets the size of a write, after its rows are added. Returns whether it has any.
    pub(super) fn set_size(&mut self, number: u64, size: WriteSize) -> bool {
        self.update(number, |write| {
            write.size = size;
            write.earlier_runs.shrink_to_fit();
        })
    }

    /// Notes that a write is a copy, after its rows are added. Returns whether it has any.
    pub(super) fn set_copy(&mut self, number: u64) -> bool {
        self.update(number, |write| write.is_copy = true)
    }

    /// Keeps a write that cannot be read from holding up the copies of all others.
    pub(super) fn set_aside(&mut self, number: u64) {
        self.update(number, |write| write.is_set_aside = true);
        self.set_aside.insert(number);
    }

    /// Lets the writes that were set aside be copied again.
    pub(super) fn retry_all(&mut self) {
        for number in core::mem::take(&mut self.set_aside) {
            self.update(number, |write| write.is_set_aside = false);
        }
    }

    /// Panics if a count differs from the rows that the indexes have of each write.
    pub(super) fn check_invariants<I: Iterator<Item = Row>>(&self, rows_of: impl Fn(u64) -> I) {
        for (&number, write) in &self.writes {
            let add = |(rows, bytes), (_, batch): Row| (rows + 1, bytes + u64::from(batch.size));
            let counted = rows_of(number).fold((0, 0), add);
            assert_eq!((write.rows, write.live_bytes), counted, "the rows of the write {number}");
        }
        assert_eq!(self.live_bytes, self.writes.values().map(|it| it.live_bytes).sum::<u64>());
        assert_eq!(
            self.stored_bytes,
            self.writes.values().map(LiveWrite::stored_bytes).sum::<u64>()
        );
    }

    /// The writes below `end` that are to be copied, in that order.
    pub(super) fn sources(&self, end: u64) -> impl Iterator<Item = u64> {
        let with_reason = |reason| self.candidates.range((reason, 0)..(reason, end)).map(|it| it.1);
        let dead_bytes = |number| {
            self.get(number).map_or(0, |it| it.stored_bytes().saturating_sub(it.live_bytes))
        };
        // Only as many as keep the store small enough. The rest of three times the live bytes is left for the
        // index and the checkpoints.
        let mut excess = self.stored_bytes.saturating_sub(self.live_bytes * 5 / 2);
        // The newest come first, since the oldest may be about to expire.
        let all = with_reason(Reason::AlmostDead).chain(with_reason(Reason::MostlyDead).rev());
        all.take_while(move |number| {
            let is_needed = excess > 0 || self.candidates.contains(&(Reason::AlmostDead, *number));
            excess = excess.saturating_sub(dead_bytes(*number));
            is_needed
        })
    }
}
