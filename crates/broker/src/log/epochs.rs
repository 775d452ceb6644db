//! The leader epochs of the stored batches, and their file `leader-epoch-checkpoint`.
//!
//! The epochs cannot be derived from the batches alone, since compaction may remove the first
//! batches of an epoch. A single node has one epoch, and no such file.

use super::files::{Files, Operation};
use super::{LocalLog, Log};
use crate::storage::Priority;
use crate::storage::disk;
use kafka_coordination::LeaderEpochs;
use kafka_coordination::broker::Refetch;
use kafka_coordination::partition::checkpoint::{
    LEADER_EPOCH_FILE, decode_leader_epochs, encode_leader_epochs,
};
use kafka_coordination::producer::BatchHeader;
use std::{io, mem};
use tracing::warn;

#[derive(Debug, Default)]
pub(super) struct EpochCheckpoint {
    epochs: LeaderEpochs,
    /// Whether the file matches `epochs`, once the queued operations are done.
    is_stored: bool,
    /// Whether the file may have an entry that was removed from the end, or replaced. Recovery only
    /// adds later epochs, so the next write must be durable.
    has_removed: bool,
}

impl EpochCheckpoint {
    /// Reads the checkpoint file. If it is missing or invalid, the epochs must be
    /// [recovered](Self::recover) from all batches.
    pub(super) fn read(files: &Files) -> io::Result<Option<Self>> {
        let path = files.folder.path.join(LEADER_EPOCH_FILE);
        // A power failure may have cut the file after its version, or within its last number.
        let is_whole = |it: &Vec<u8>| it.ends_with(b"\n") && it != b"0\n";
        let Some(content) = disk::read(&path)?.filter(is_whole) else {
            return Ok(None);
        };
        let epochs = decode_leader_epochs(&String::from_utf8_lossy(&content))
            .inspect_err(|error| warn!("{}: {error}. It is rebuilt from the log", path.display()));
        Ok(epochs.ok().map(|epochs| Self { epochs, is_stored: true, has_removed: false }))
    }

    /// Adds the epoch of a batch read during recovery, if the file lacks it.
    pub(super) fn recover(&mut self, epoch: i32, offset: i64) {
        if self.epochs.latest().is_none_or(|latest| latest.epoch < epoch) {
            self.is_stored &= self.epochs.assign(epoch, offset) != Ok(true);
        }
    }

    /// Removes the epochs that are outside a log with these offsets.
    pub(super) fn trim(&mut self, start_offset: i64, end_offset: i64) {
        if self.epochs.truncate_from_end(end_offset) {
            (self.is_stored, self.has_removed) = (false, true);
        }
        self.epochs.truncate_from_start(start_offset);
    }

    /// Adds the epochs of a copy that replaces a log with this start offset.
    pub(super) fn merge(&mut self, refetch: &Refetch, start_offset: i64) {
        let mut epochs = refetch.merged_epochs(&self.epochs);
        epochs.truncate_from_start(start_offset);
        if epochs != self.epochs {
            *self = Self { epochs, is_stored: false, has_removed: true };
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self { has_removed: true, ..Self::default() };
    }
}

impl LocalLog {
    /// Persists the leader epoch of a batch. Call it before writing the batch.
    pub(super) fn store_epoch(
        &mut self,
        header: &BatchHeader,
        priority: Priority,
    ) -> io::Result<()> {
        // An append that has failed may have left its epoch. `assign` would remove the entry of this
        // batch's epoch with it, and so give the earlier batches of that epoch to the previous one.
        while let Some(latest) = self.epochs.epochs.latest()
            && (latest.epoch > header.partition_leader_epoch
                || latest.start_offset > header.base_offset)
        {
            self.epochs.trim(self.start_offset, latest.start_offset);
        }
        let EpochCheckpoint { epochs, is_stored, .. } = &mut self.epochs;
        let assigned = epochs.assign(header.partition_leader_epoch, header.base_offset);
        *is_stored &= assigned != Ok(true);
        self.write_epochs(priority)
    }

    /// Writes the leader epoch checkpoint file, if it is stale.
    pub(super) fn write_epochs(&mut self, priority: Priority) -> io::Result<()> {
        self.queue_epochs();
        self.catch_up(priority)
    }

    /// Queues the write of the leader epoch checkpoint file, if it is stale.
    pub(super) fn queue_epochs(&mut self) {
        let needs_write = self.resources.is_replicated && !self.epochs.is_stored;
        if let Some(files) = self.files.as_mut().filter(|_| needs_write) {
            let path = files.folder.path.join(LEADER_EPOCH_FILE);
            let bytes = encode_leader_epochs(&self.epochs.epochs).into_bytes();
            let is_synced = mem::take(&mut self.epochs.has_removed);
            files.queue([Operation::Replace { path, bytes, is_synced }]);
            if is_synced {
                files.sync_folder();
            }
            self.epochs.is_stored = true;
        }
    }
}

impl Log {
    /// The leader epochs of the stored batches.
    pub(crate) fn leader_epochs(&self) -> &LeaderEpochs {
        &self.local.epochs.epochs
    }
}
