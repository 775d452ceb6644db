//! Merges: the copies that put the small batches of a partition side by side, so that a read takes few gets.
//!
//! A merge takes the batches of single partitions, and leaves the rest of their writes alone. A batch is merged
//! in a short run, and then in a long one. Nothing of this is stored: after a load or a compaction, the index
//! shows which runs are side by side already.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::BrokerConfig;
use super::index::{BatchIndex, StoredBatch};
use super::live_writes::{cost, step_bytes};
use super::logs::{Logs, Topic, Topics};
use super::rows::Row;
use crate::time::Timestamp;
use crate::topic::TopicIdPartition;

const SHORT_RUN_ROWS: usize = 16;
const LONG_RUN_ROWS: usize = 512;
/// Batches that are larger on average are worth their gets.
const MAX_BATCH_BYTES: u64 = 4 << 10;
/// A run that is in so few writes stays. After a load, runs need not begin where the earlier ones did.
const MAX_RUN_WRITES: usize = 2;
/// What the merges of a pass may [cost], for each millisecond between two checks of retention.
const BYTES_PER_MS: u64 = 500;

/// Up to which offsets the runs of a partition are merged, or are not worth it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MergedOffsets {
    short: i64,
    long: i64,
}

/// The batches that new start offsets have deleted since the last check of retention.
#[derive(Debug, Default)]
pub(super) struct DeletedBatches {
    bytes: i128,
    /// The sum of the write times of all these bytes.
    write_times: i128,
}

impl DeletedBatches {
    pub(super) fn add(&mut self, batch: &StoredBatch) {
        let size = i128::from(batch.size);
        self.bytes += size;
        self.write_times = self.write_times.saturating_add(size * i128::from(batch.write_time));
    }

    /// The write time of a batch that is twice as old as these bytes are on average.
    fn time_of_twice_the_age(&self, now: Timestamp) -> Option<i64> {
        let mean = self.write_times.checked_div(self.bytes)?;
        (2 * mean - i128::from(now.as_millis())).try_into().ok()
    }
}

#[derive(Debug, Default)]
pub(super) struct Merges {
    /// This check takes the partitions with a batch that was written before this time.
    written_before: Option<i64>,
    /// The partitions that have a further run, each after the mean size of its batches. The smallest save the
    /// most gets for their cost.
    due: BTreeSet<(u64, TopicIdPartition)>,
    /// What further merges of this pass may cost.
    budget: u64,
}

impl Merges {
    pub(super) fn begin_check(&mut self, logs: &mut Logs, now: Timestamp) {
        // This check finds those that are left again, with their new sizes.
        self.due.clear();
        let deleted = core::mem::take(&mut logs.deleted_batches);
        // A slow partition outlives a fast one under one limit of the size too. Merges could then copy a large
        // part of all records, which nothing else would copy.
        self.written_before =
            deleted.time_of_twice_the_age(now).filter(|_| !have_one_limit(&logs.topics));
    }

    /// Whether the check has to [`visit`](Self::visit) all partitions.
    pub(super) const fn needs_visits(&self) -> bool {
        self.written_before.is_some()
    }

    /// Takes only a partition that outlives the deleted batches by far. The others may expire before they are read.
    pub(super) fn visit(&mut self, partition: TopicIdPartition, index: &BatchIndex) {
        let oldest = index.rows_from(0).next();
        if oldest.zip(self.written_before).is_some_and(|(it, time)| it.write_time < time)
            && let (rows @ SHORT_RUN_ROWS.., bytes) = index.measure(&(index.merged.short..i64::MAX))
        {
            self.due.insert((bytes / rows as u64, partition));
        }
    }

    pub(super) fn begin_pass(&mut self, config: &BrokerConfig) {
        let interval_ms = config.retention_check_interval_ms.unsigned_abs();
        self.budget = interval_ms.saturating_mul(BYTES_PER_MS);
    }

    /// The rows for the next copy of this pass. If it fails, they are left to a longer run, or to the next load.
    pub(super) fn next_rows(&mut self, topics: &mut Topics, config: &BrokerConfig) -> Vec<Row> {
        let step_bytes = step_bytes(config);
        let mut rows = Vec::new();
        let mut bytes = 0;
        while self.budget > 0
            && let Some(&(_, partition)) = self.due.first()
        {
            let found = topics.get(partition.topic_id, partition.partition).ok();
            let Some((index, (run, merged))) =
                found.and_then(|it| next_run(&it.index).map(|run| (&mut it.index, run)))
            else {
                self.due.pop_first();
                continue;
            };
            if let Some(cost) = cost_if_scattered(&run).filter(|cost| *cost <= step_bytes) {
                bytes += cost;
                if bytes > step_bytes {
                    return rows;
                }
                self.budget = self.budget.saturating_sub(cost);
                rows.extend(run.into_iter().map(|batch| (partition, batch)));
            }
            index.merged = merged;
        }
        rows
    }
}

/// Whether all topics have the same retention, and it deletes records.
fn have_one_limit(topics: &Topics) -> bool {
    let limits = |Topic { log_config: it, .. }: &Topic| {
        if it.delete { (it.retention_ms, it.retention_bytes) } else { (None, None) }
    };
    let mut all = topics.0.values().map(limits);
    all.next().is_some_and(|first| first != (None, None) && all.all(|it| it == first))
}

/// The next whole run of a partition, and its offsets once that is merged.
fn next_run(index: &BatchIndex) -> Option<(Vec<StoredBatch>, MergedOffsets)> {
    let MergedOffsets { short, long } = index.merged;
    let is_long = index.measure(&(long..i64::MAX)).0 >= LONG_RUN_ROWS;
    let (start, count) = if is_long { (long, LONG_RUN_ROWS) } else { (short, SHORT_RUN_ROWS) };
    let run: Vec<_> = index.rows_from(start).take(count).collect();
    let end = run.get(count - 1)?.end_offset();
    Some((run, MergedOffsets { short: short.max(end), long: if is_long { end } else { long } }))
}

/// `None` if the run is not worth a copy, or cannot be read.
fn cost_if_scattered(run: &[StoredBatch]) -> Option<u64> {
    let bytes = run.iter().map(|batch| u64::from(batch.size)).sum();
    let is_small = bytes <= run.len() as u64 * MAX_BATCH_BYTES;
    let is_scattered = run.chunk_by(|a, b| a.write == b.write).count() > MAX_RUN_WRITES;
    let is_listed = !run.iter().any(StoredBatch::is_unlisted);
    (is_small && is_scattered && is_listed).then_some(cost(run.len(), bytes))
}
