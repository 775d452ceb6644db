//! Producer snapshots: when they are taken and deleted, and which one is loaded.
//!
//! A failed snapshot write is ignored: recovery then replays more of the log.

use super::LocalLog;
use crate::storage::disk;
use kafka_coordination::broker::PartitionLog;
use kafka_coordination::producer::{RecordBatch, WINDOW};
use std::collections::HashMap;
use std::io;

/// The maximum number of batches between two snapshots. It bounds the replay after a crash.
const SNAPSHOT_INTERVAL_BATCHES: usize = 10_000;

impl LocalLog {
    /// Takes a snapshot at the log end offset, unless one exists at that offset.
    pub(super) fn take_snapshot(&mut self, state: &PartitionLog) {
        self.batches_since_snapshot = 0;
        let offset = self.end();
        let is_due = offset > 0 && !self.snapshots.contains(&offset);
        let Some(files) = self.files.as_ref().filter(|_| is_due) else { return };
        let mut bytes = Vec::new();
        state.producers().encode_snapshot(&mut bytes);
        if disk::replace(&files.snapshot(offset), &bytes).is_ok() {
            self.snapshots.insert(offset);
        }
    }

    pub(super) fn take_periodic_snapshot(&mut self, state: &PartitionLog) {
        if self.batches_since_snapshot >= SNAPSHOT_INTERVAL_BATCHES {
            self.snapshot_and_prune(state);
        }
    }

    /// Takes a snapshot at the end of the log, and deletes earlier snapshots that are not at a
    /// segment's base offset. The latest snapshot at or below the high watermark is kept, since
    /// recovery cannot use a later one.
    pub(super) fn snapshot_and_prune(&mut self, state: &PartitionLog) {
        self.take_snapshot(state);
        let latest = self.snapshots.last().copied();
        let committed = self.snapshots.range(..=state.high_watermark()).next_back().copied();
        let is_obsolete = |offset: &i64| {
            self.segments.base_containing(*offset) != Some(*offset)
                && ![latest, committed].contains(&Some(*offset))
        };
        let obsolete: Vec<_> = self.snapshots.iter().copied().filter(is_obsolete).collect();
        // A failed deletion is retried with the next snapshot.
        let _ = self.delete_snapshots(|offset| obsolete.contains(&offset));
    }

    pub(super) fn delete_snapshots(&mut self, is_deleted: impl Fn(i64) -> bool) -> io::Result<()> {
        let Some(files) = &self.files else { return Ok(()) };
        let deleted: Vec<_> = self.snapshots.iter().copied().filter(|it| is_deleted(*it)).collect();
        for offset in deleted {
            disk::remove(&files.snapshot(offset))?;
            self.snapshots.remove(&offset);
        }
        Ok(())
    }

    /// The offset of the snapshot to rebuild the producers from; `None` to replay the whole log.
    ///
    /// A snapshot has only the last batch of a producer, but a client may retry its last five, and
    /// an unrecognized retry would be stored twice. So the chosen snapshot is old enough for five
    /// batches of each recent producer to be replayed. Other producers have nothing in flight.
    pub(super) fn snapshot_to_load(&self, at_most: i64) -> Option<i64> {
        let usable = || self.snapshots.range(self.start()..).copied().filter(|it| *it <= at_most);
        let replay_from =
            self.retry_window_start(usable().nth_back(1).unwrap_or_else(|| self.start()));
        // The state of a producer whose batches were deleted exists only in a snapshot.
        let oldest = usable().next().filter(|_| self.start() > 0);
        usable().rfind(|offset| *offset <= replay_from).or(oldest)
    }

    /// The offset from which the log has the last five batches of every producer that has written
    /// at or after `recent_offset`.
    fn retry_window_start(&self, recent_offset: i64) -> i64 {
        let mut batches_missing: HashMap<i64, usize> = HashMap::new();
        let mut incomplete_windows = 0;
        let mut start = recent_offset;
        for index in (0..self.batches.len()).rev() {
            let Some(bytes) = self.batches.get(index) else { break };
            let Ok(batch) = RecordBatch::read(&bytes) else { break };
            let header = batch.header();
            let base = header.base_offset;
            if base < recent_offset && incomplete_windows == 0 {
                break;
            }
            if header.producer_id < 0 || header.is_control {
                continue;
            }
            if base >= recent_offset {
                batches_missing.entry(header.producer_id).or_insert_with(|| {
                    incomplete_windows += 1;
                    WINDOW
                });
            }
            if let Some(left) =
                batches_missing.get_mut(&header.producer_id).filter(|left| **left > 0)
            {
                *left -= 1;
                incomplete_windows -= usize::from(*left == 0);
                start = start.min(base);
            }
        }
        start
    }
}
