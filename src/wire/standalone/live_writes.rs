//! The writes that have rows in the index: how much of each is live, and which are worth a copy.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Range;

use super::BrokerConfig;
use super::index::StoredBatch;
use super::rows::{Row, WriteSize};
use crate::events::debug;
use crate::topic::TopicIdPartition;

/// The most that one copy [costs](cost), unless it has a single batch.
const STEP_BYTES: usize = 4 << 20;
/// What the work and the memory for a row count as, beside the bytes of its batch.
const ROW_BYTES: u64 = 200;
/// A write is always copied once less than one in this many bytes is live. With the copies of copies, that
/// adds less than a tenth to what is written, even if these batches expire right afterwards.
const ALMOST_DEAD: u64 = 12;
/// How many small copies of one tier are merged. That gives one of a higher tier.
const MERGED_COPIES: u64 = 16;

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
    SmallCopy {
        tier: u32,
    },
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
    is_set_aside: bool,
}

impl LiveWrite {
    /// Where the partitions' indexes have its rows. Some of these offsets may be gone, or in other writes.
    pub(super) fn runs(&self) -> impl Iterator<Item = &Run> {
        self.earlier_runs.iter().chain([&self.last_run])
    }

    const fn cost(&self) -> u64 {
        cost(self.rows, self.live_bytes)
    }

    fn reasons(&self, step_bytes: u64) -> [Option<Reason>; 2] {
        if self.rows == 0 || self.is_set_aside {
            return [None, None];
        }
        let waste = if self.live_bytes * ALMOST_DEAD < self.size.bytes {
            Some(Reason::AlmostDead)
        } else {
            (self.live_bytes * 2 < self.size.bytes).then_some(Reason::MostlyDead)
        };
        // A merge must fit into one step, or it would leave as many copies as it found.
        let is_small = self.size.is_copy && self.cost() * MERGED_COPIES <= step_bytes;
        [waste, is_small.then(|| Reason::SmallCopy { tier: self.cost().ilog(MERGED_COPIES) })]
    }
}

#[derive(Debug)]
pub(super) struct LiveWrites {
    writes: BTreeMap<u64, LiveWrite>,
    candidates: BTreeSet<(Reason, u64)>,
    set_aside: BTreeSet<u64>,
    /// The sums over all writes.
    live_bytes: u64,
    stored_bytes: u64,
    step_bytes: u64,
}

impl LiveWrites {
    pub(super) fn new(config: &BrokerConfig) -> Self {
        Self {
            writes: BTreeMap::new(),
            candidates: BTreeSet::new(),
            set_aside: BTreeSet::new(),
            live_bytes: 0,
            stored_bytes: 0,
            step_bytes: step_bytes(config),
        }
    }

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
        let before = write.reasons(self.step_bytes);
        self.live_bytes -= write.live_bytes;
        self.stored_bytes -= write.size.bytes;
        change(write);
        let after = write.reasons(self.step_bytes);
        if after != before {
            for reason in before.into_iter().flatten() {
                self.candidates.remove(&(reason, number));
            }
            self.candidates.extend(after.into_iter().flatten().map(|reason| (reason, number)));
        }
        if write.rows == 0 {
            self.writes.remove(&number);
            return false;
        }
        self.live_bytes += write.live_bytes;
        self.stored_bytes += write.size.bytes;
        true
    }

    pub(super) fn add_batch(&mut self, &(partition, batch): &Row) {
        let empty_run = (partition, batch.base_offset..batch.base_offset);
        self.writes.entry(batch.write).or_insert_with(|| LiveWrite {
            earlier_runs: Vec::new(),
            last_run: empty_run.clone(),
            rows: 0,
            live_bytes: 0,
            size: WriteSize::default(),
            is_set_aside: false,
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

    /// The writes for the next copy, oldest first. Only a single one may cost more than a step.
    ///
    /// Those from `end` on are only merged: a write of mostly coordinators' batches is almost dead at once.
    pub(super) fn next_sources(&self, end: u64) -> Vec<u64> {
        // Batches that outlive their neighbours only briefly are not worth a copy while the store is small
        // enough. The rest of three times the live bytes is left for the index and the checkpoints.
        let is_wasteful = self.stored_bytes * 2 > self.live_bytes * 5;
        let tiers =
            (0..=self.step_bytes.ilog(MERGED_COPIES)).map(|tier| Reason::SmallCopy { tier });
        let mut reasons = [Reason::AlmostDead, Reason::MostlyDead].into_iter().chain(tiers);
        let is_due = |reason: &Reason| match reason {
            Reason::AlmostDead => self.with_reason(*reason, end).next().is_some(),
            Reason::MostlyDead => is_wasteful && self.with_reason(*reason, end).next().is_some(),
            Reason::SmallCopy { .. } => {
                (1..).zip(self.with_reason(*reason, end)).any(|(count, _)| count == MERGED_COPIES)
            }
        };
        let mut bytes = 0;
        let fits = |number: &u64| {
            let is_first = bytes == 0;
            bytes += self.get(*number).map_or(0, LiveWrite::cost);
            is_first || bytes <= self.step_bytes
        };
        let Some(reason) = reasons.find(is_due) else { return Vec::new() };
        let sources: Vec<_> = self.with_reason(reason, end).take_while(fits).collect();
        debug!(?reason, writes = sources.len(), "a copy begins");
        sources
    }

    fn with_reason(&self, reason: Reason, end: u64) -> impl Iterator<Item = u64> {
        let end = if matches!(reason, Reason::SmallCopy { .. }) { u64::MAX } else { end };
        self.candidates.range((reason, 0)..(reason, end)).map(|(_, number)| *number)
    }
}
