//! Producer snapshots: when they are taken and deleted, and which one is loaded.

use super::LocalLog;
use super::files::{Operation, SNAPSHOT};
use crate::records::invalid;
use crate::storage::{Priority, disk};
use crate::tasks::block;
use kafka_coordination::broker::PartitionLog;
use kafka_coordination::producer::RecordBatch;
use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;

/// The bytes between two snapshots. It bounds the replay after a restart or a truncation.
const SNAPSHOT_INTERVAL_BYTES: u64 = 8 << 20;

#[derive(Debug, Default)]
pub(super) struct Snapshots {
    pub(super) offsets: BTreeSet<i64>,
    pub(super) bytes_since_last: u64,
}

impl LocalLog {
    /// Takes a snapshot at `offset`, which follows the last batch, unless there is one.
    pub(super) fn take_snapshot(
        &mut self,
        offset: i64,
        state: &PartitionLog,
        priority: Priority,
    ) -> io::Result<()> {
        self.check_open()?;
        self.snapshots.bytes_since_last = 0;
        let is_due = offset > 0 && !self.snapshots.offsets.contains(&offset);
        if is_due {
            self.flush_awaited()?;
        }
        let Some(files) = self.files.as_mut().filter(|_| is_due) else { return Ok(()) };
        files.has_changed = true;
        files.catch_up(priority)?;
        let (path, mut bytes) = (files.path(offset, SNAPSHOT), Vec::new());
        block(|| {
            state.producers().encode_snapshot(&mut bytes);
            files.write(priority, bytes.len(), || disk::replace(&path, &bytes))
        })?;
        self.snapshots.offsets.insert(offset);
        Ok(())
    }

    pub(super) fn take_periodic_snapshot(&mut self, state: &PartitionLog) {
        // After an error, recovery replays more of the log.
        if self.snapshots.bytes_since_last >= SNAPSHOT_INTERVAL_BYTES
            && self.take_snapshot(self.end(), state, Priority::Normal).is_ok()
        {
            self.prune_snapshots(state);
        }
    }

    /// Deletes the snapshots that are not at a segment's base offset, except the last two, and the
    /// last at or below the high watermark, since recovery cannot use a later one.
    pub(super) fn prune_snapshots(&mut self, state: &PartitionLog) {
        let offsets = &self.snapshots.offsets;
        let committed = offsets.range(..=state.high_watermark()).next_back();
        let is_obsolete = |offset: &&i64| {
            Some(*offset) != committed
                && self.segments.containing(**offset).is_none_or(|it| it.base_offset != **offset)
        };
        let obsolete: Vec<_> = offsets.iter().rev().skip(2).filter(is_obsolete).copied().collect();
        self.delete_snapshots(|offset| obsolete.contains(&offset));
    }

    /// Queues the deletion of snapshots.
    pub(super) fn delete_snapshots(&mut self, is_deleted: impl Fn(i64) -> bool) {
        let Some(files) = &mut self.files else { return };
        self.snapshots.offsets.retain(|offset| {
            let is_deleted = is_deleted(*offset);
            if is_deleted {
                files.queue([Operation::Remove(files.path(*offset, SNAPSHOT))]);
            }
            !is_deleted
        });
    }

    /// The offset of the snapshot to rebuild the producers from; `None` to replay the whole log.
    pub(super) fn snapshot_to_load(&self, at_most: i64) -> Option<i64> {
        let newest = self.snapshots.offsets.range(..=at_most).next_back().copied();
        newest.filter(|it| *it >= self.segments.first_base().max(1))
    }

    /// Passes the batches of the last `max_bytes` below `end` to `each`. A snapshot of Kafka's has
    /// only the last batch of a producer, but a client may retry its last five.
    pub(super) fn read_for_retries(
        &self,
        end: i64,
        max_bytes: u64,
        each: &mut dyn FnMut(&RecordBatch<'_>),
    ) -> io::Result<()> {
        let mut starts = self.segments.first_base()..end;
        if starts.is_empty() {
            return Ok(());
        }
        let max_bytes = self.segments.bytes_from(end)? + max_bytes;
        // Most logs are short, so the binary search begins with the first offset.
        let mut start = starts.start;
        while !starts.is_empty() {
            if self.segments.bytes_from(start)? <= max_bytes {
                starts.end = start;
            } else {
                starts.start = start + 1;
            }
            start = starts.start.midpoint(starts.end);
        }
        self.segments.for_each_batch(start, |summary, bytes| {
            if summary.last_offset >= end {
                return Ok(ControlFlow::Break(()));
            }
            // The formats 0 and 1 have no producers.
            if summary.base_offset.is_some() {
                let batch = RecordBatch::read(bytes).map_err(invalid)?;
                batch.check_checksum().map_err(invalid)?;
                each(&batch);
            }
            Ok(ControlFlow::Continue(()))
        })
    }
}
