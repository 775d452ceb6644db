//! What the docs of `WriteQueue` promise, on one list of batches. Logs and writes are numbers.

use alloc::collections::{BTreeMap, VecDeque};
use core::ops::Range;
use kafka_coordination::ErrorCode;

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Log {
    pub(super) partition: i32,
    pub(super) leader_epoch: Option<i32>,
    pub(super) end_offset: i64,
    pub(super) high_watermark: i64,
    /// The leader epochs of its batches.
    pub(super) epochs: Vec<i32>,
    pub(super) has_gap: bool,
    pub(super) was_opened: bool,
    pub(super) needs_recovery: bool,
    pub(super) is_closed: bool,
    pub(super) is_discarded: bool,
    pub(super) committed_offset: i64,
}

/// A batch that is pushed, and neither committed nor discarded.
#[derive(Clone)]
pub(super) struct Batch {
    pub(super) log: usize,
    pub(super) offsets: Range<i64>,
    pub(super) bytes: Vec<u8>,
    pub(super) is_produced: bool,
    pub(super) write: Option<usize>,
}

#[derive(Clone, Copy, PartialEq)]
enum Outcome {
    InFlight,
    Stored,
    Dropped,
}

/// A log and its new high watermark, or `None` if its batches were discarded.
pub(super) type Update = (usize, Option<i64>);

#[derive(Default)]
pub(super) struct Reference {
    max_bytes: usize,
    pub(super) logs: Vec<Log>,
    /// By partition, the log that was opened last, until it is closed and has no batches.
    pub(super) owners: BTreeMap<i32, usize>,
    pub(super) batches: Vec<Batch>,
    writes: VecDeque<(usize, Outcome)>,
    next_write: usize,
    unreported: Vec<Update>,
}

impl Reference {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self { max_bytes, ..Self::default() }
    }

    fn last_batch(&self, log: usize) -> Option<&Batch> {
        self.batches.iter().rfind(|it| it.log == log)
    }

    fn is_owner(&self, log: usize) -> bool {
        self.owners.get(&self.logs[log].partition) == Some(&log)
    }

    /// Returns whether the log is opened.
    pub(super) fn open(&mut self, index: usize, leader_epoch: i32, is_compacted: bool) -> bool {
        let log = &self.logs[index];
        let is_whole = !log.has_gap && log.epochs.iter().chain([&leader_epoch]).is_sorted();
        if log.was_opened || !(is_whole || is_compacted) {
            return false;
        }
        if let Some(&owner) = self.owners.get(&log.partition) {
            let (previous, is_busy) = (&self.logs[owner], self.last_batch(owner).is_some());
            if log.end_offset < previous.committed_offset || is_busy && !previous.needs_recovery {
                return false;
            }
            if is_busy {
                let updates = self.discard();
                self.unreported.extend(updates);
            }
        }
        let log = &mut self.logs[index];
        log.was_opened = true;
        log.leader_epoch = Some(leader_epoch);
        log.high_watermark = log.end_offset;
        log.committed_offset = log.end_offset;
        self.owners.insert(log.partition, index);
        true
    }

    pub(super) fn close(&mut self, log: usize) {
        if self.is_owner(log) {
            self.logs[log].is_closed = true;
            self.logs[log].leader_epoch = None;
            self.forget_closed();
        }
    }

    fn forget_closed(&mut self) {
        let Self { owners, logs, batches, .. } = self;
        owners.retain(|_, log| !logs[*log].is_closed || batches.iter().any(|it| it.log == *log));
    }

    pub(super) fn push(&mut self, batch: Batch) -> Result<(), ErrorCode> {
        let log = &self.logs[batch.log];
        let last_batch = self.last_batch(batch.log);
        let next_offset = last_batch.map_or(log.committed_offset, |it| it.offsets.end);
        let of_kind = self.batches.iter().filter(|it| it.is_produced == batch.is_produced);
        let size: usize = of_kind.map(|it| it.bytes.len()).sum();
        if !self.is_owner(batch.log) {
            Err(ErrorCode::UnknownServerError)
        } else if log.is_closed || log.is_discarded {
            Err(ErrorCode::NotLeaderOrFollower)
        } else if batch.offsets.start != next_offset {
            Err(ErrorCode::UnknownServerError)
        } else if size > 0 && size >= self.max_bytes {
            Err(ErrorCode::NotEnoughReplicas)
        } else {
            self.batches.push(batch);
            Ok(())
        }
    }

    /// Returns the write and its batches.
    pub(super) fn next_write(&mut self, max_bytes: usize) -> Option<(usize, Vec<Batch>)> {
        let (write, mut size, mut batches) = (self.next_write, 0, Vec::new());
        for batch in self.batches.iter_mut().filter(|it| it.write.is_none()) {
            size += batch.bytes.len();
            if batches.is_empty() || size <= max_bytes {
                batch.write = Some(write);
                batches.push(batch.clone());
            }
        }
        if batches.is_empty() {
            return None;
        }
        batches.sort_by_key(|it| (self.logs[it.log].partition, it.offsets.start));
        self.next_write += 1;
        self.writes.push_back((write, Outcome::InFlight));
        Some((write, batches))
    }

    /// Returns false if the write was discarded.
    fn set_outcome(&mut self, write: usize, outcome: Outcome) -> bool {
        self.writes.iter_mut().find(|it| it.0 == write).map(|it| it.1 = outcome).is_some()
    }

    pub(super) fn stored(&mut self, write: usize) -> Vec<Update> {
        let mut updates = core::mem::take(&mut self.unreported);
        if !self.set_outcome(write, Outcome::Stored) {
            return updates;
        }
        let mut committed = BTreeMap::new();
        while let Some(&(oldest, Outcome::Stored)) = self.writes.front() {
            self.writes.pop_front();
            for batch in self.batches.extract_if(.., |it| it.write == Some(oldest)) {
                self.logs[batch.log].committed_offset = batch.offsets.end;
                committed.insert(batch.log, Some(batch.offsets.end));
            }
        }
        updates.extend(committed);
        self.forget_closed();
        if let Some((_, Outcome::Dropped)) = self.writes.front() {
            updates.extend(self.discard());
        }
        updates
    }

    pub(super) fn failed(&mut self, write: usize) -> Vec<Update> {
        let mut updates = core::mem::take(&mut self.unreported);
        if self.writes.iter().any(|it| it.0 == write) {
            updates.extend(self.discard());
        }
        updates
    }

    pub(super) fn dropped(&mut self, write: usize) {
        self.set_outcome(write, Outcome::Dropped);
        for batch in self.batches.iter().filter(|it| it.write == Some(write)) {
            self.logs[batch.log].needs_recovery = true;
        }
    }

    fn discard(&mut self) -> Vec<Update> {
        let updates: BTreeMap<_, _> = self.batches.drain(..).map(|it| (it.log, None)).collect();
        for &log in updates.keys() {
            self.logs[log].needs_recovery = true;
            self.logs[log].is_discarded = true;
        }
        self.writes.clear();
        self.forget_closed();
        updates.into_iter().collect()
    }

    pub(super) fn apply(&mut self, (log, high_watermark): Update, target: usize) {
        if log == target {
            let log = &mut self.logs[log];
            match high_watermark {
                Some(offset) => log.high_watermark = log.high_watermark.max(offset),
                None => log.leader_epoch = None,
            }
        }
    }
}
