//! Producer snapshots: when they are taken and deleted, and which one is loaded.

use super::LocalLog;
use super::files::{Operation, SNAPSHOT};
use crate::storage::{Priority, disk};
use crate::tasks::block;
use kafka_coordination::broker::PartitionLog;
use std::collections::BTreeSet;
use std::io;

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
        self.snapshots.bytes_since_last = 0;
        let is_due = offset > 0 && !self.snapshots.offsets.contains(&offset);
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
    ///
    /// A snapshot has only the last batch of a producer, but a client may retry its last five. So
    /// the one before the newest is preferred, if the replay then has at most `max_extra_bytes` more.
    pub(super) fn snapshot_to_load(
        &self,
        at_most: i64,
        max_extra_bytes: u64,
    ) -> io::Result<Option<i64>> {
        let first = self.segments.first_base();
        let usable = self.snapshots.offsets.range(..=at_most).rev();
        let mut usable = usable.copied().take_while(|it| *it >= first);
        let Some(newest) = usable.next() else { return Ok(None) };
        // No snapshot is taken at offset 0, where there are no producers.
        let previous = usable.next().or_else(|| (first == 0).then_some(0));
        // Below the log start offset, Kafka's cleaner leaves aborted batches without their markers.
        let is_cleaned = self.cleaner.first_dirty_offset.is_some();
        let Some(previous) = previous.filter(|it| !is_cleaned || *it >= self.start_offset) else {
            return Ok(Some(newest));
        };
        let extra_bytes =
            self.segments.bytes_from(previous)?.saturating_sub(self.segments.bytes_from(newest)?);
        Ok(Some(if extra_bytes <= max_extra_bytes { previous } else { newest })
            .filter(|it| *it > 0))
    }
}
