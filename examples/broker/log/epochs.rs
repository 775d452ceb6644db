//! The leader epochs of the stored batches, and their file `leader-epoch-checkpoint`.
//!
//! The epochs cannot be derived from the batches alone, since compaction may remove the first
//! batches of an epoch. A single node has one epoch, and no such file.

use super::files::Files;
use super::{LocalLog, Log};
use crate::storage::Priority;
use crate::storage::disk::{self, DISK_BLOCK_BYTES};
use kafka_coordination::LeaderEpochs;
use kafka_coordination::partition::checkpoint::{
    LEADER_EPOCH_FILE, decode_leader_epochs, encode_leader_epochs,
};
use kafka_coordination::producer::BatchHeader;
use std::io;
use tracing::warn;

#[derive(Debug, Default)]
pub(super) struct EpochCheckpoint {
    epochs: LeaderEpochs,
    /// Whether the file matches `epochs`. No batch is appended until it does.
    is_stored: bool,
}

impl EpochCheckpoint {
    /// Reads the checkpoint file. If it is missing or invalid, the epochs are
    /// [recovered](Self::recover) from the batches.
    pub(super) fn read(files: &Files) -> io::Result<Self> {
        let path = files.path_of(LEADER_EPOCH_FILE);
        let content = disk::read(&path)?.unwrap_or_default();
        let epochs =
            decode_leader_epochs(&String::from_utf8_lossy(&content)).unwrap_or_else(|error| {
                warn!("{}: {error}. It is rebuilt from the log", path.display());
                LeaderEpochs::new()
            });
        Ok(Self { epochs, is_stored: false })
    }

    /// Adds the epoch of a batch read during recovery, if the file lacks it.
    pub(super) fn recover(&mut self, header: &BatchHeader) {
        if self.epochs.latest().is_none_or(|latest| latest.epoch < header.partition_leader_epoch) {
            let _negative_epoch_or_offset =
                self.epochs.assign(header.partition_leader_epoch, header.base_offset);
        }
    }

    /// Removes the epochs that are outside a log with these offsets.
    pub(super) fn trim(&mut self, start_offset: i64, end_offset: i64) {
        self.is_stored &= !self.epochs.truncate_from_end(end_offset);
        self.epochs.truncate_from_start(start_offset);
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}

impl LocalLog {
    /// Persists the leader epoch of a batch. Call it before writing the batch.
    pub(super) fn store_epoch(
        &mut self,
        header: &BatchHeader,
        priority: Priority,
    ) -> io::Result<()> {
        let EpochCheckpoint { epochs, is_stored } = &mut self.epochs;
        let assigned = epochs.assign(header.partition_leader_epoch, header.base_offset);
        *is_stored &= assigned != Ok(true);
        self.write_epochs(priority)
    }

    /// Writes the leader epoch checkpoint file, if it is stale.
    pub(super) fn write_epochs(&mut self, priority: Priority) -> io::Result<()> {
        let needs_write = self.resources.is_replicated && !self.epochs.is_stored;
        if let Some(files) = self.files.as_ref().filter(|_| needs_write) {
            let (path, content) =
                (files.path_of(LEADER_EPOCH_FILE), encode_leader_epochs(&self.epochs.epochs));
            files
                .reserve
                .write(priority, DISK_BLOCK_BYTES, || disk::replace(&path, content.as_bytes()))?;
            self.epochs.is_stored = true;
        }
        Ok(())
    }
}

impl Log {
    /// The leader epochs of the stored batches.
    pub(crate) fn leader_epochs(&self) -> &LeaderEpochs {
        &self.local.epochs.epochs
    }
}
