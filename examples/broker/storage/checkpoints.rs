//! The four checkpoint files of a log directory, each with one offset of each log.
//!
//! The logs report their offsets when they change, so writing the files locks no log. The files are
//! keyed by topic name: an entry that outlives its log applies to the next topic of that name.

use super::disk;
use super::lock::DirectoryLock;
use super::{DiskReserve, Priority};
use crate::sync::lock;
use kafka_coordination::TopicPartition;
use kafka_coordination::partition::checkpoint::{
    HIGH_WATERMARK_FILE, decode_offsets, encode_offsets,
};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::mem::take;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use tracing::warn;

/// The entries of one log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CheckpointedOffsets {
    /// `None` if the file is lost, so that it is unknown what was flushed.
    pub(crate) recovery_point: Option<i64>,
    pub(crate) log_start: Option<i64>,
    pub(crate) first_dirty: Option<i64>,
    pub(crate) high_watermark: Option<i64>,
}

/// The files, in the order in which they are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Checkpoint {
    LogStart,
    FirstDirty,
    HighWatermark,
    RecoveryPoint,
}

impl Checkpoint {
    const ALL: [Self; 4] =
        [Self::LogStart, Self::FirstDirty, Self::HighWatermark, Self::RecoveryPoint];

    const fn file_name(self) -> &'static str {
        match self {
            Self::LogStart => "log-start-offset-checkpoint",
            Self::FirstDirty => "cleaner-offset-checkpoint",
            Self::HighWatermark => HIGH_WATERMARK_FILE,
            Self::RecoveryPoint => "recovery-point-offset-checkpoint",
        }
    }

    const fn field(self, offsets: &mut CheckpointedOffsets) -> &mut Option<i64> {
        match self {
            Self::LogStart => &mut offsets.log_start,
            Self::FirstDirty => &mut offsets.first_dirty,
            Self::HighWatermark => &mut offsets.high_watermark,
            Self::RecoveryPoint => &mut offsets.recovery_point,
        }
    }

    const fn get(self, mut offsets: CheckpointedOffsets) -> Option<i64> {
        *self.field(&mut offsets)
    }
}

/// The checkpoints of one log directory.
#[derive(Debug)]
pub(crate) struct Checkpoints {
    directory: PathBuf,
    reserve: Arc<DiskReserve>,
    /// Never locked during I/O.
    state: Mutex<State>,
    /// Held while the files are written.
    writing: Mutex<()>,
    /// Keeps the directory locked as long as a log can write to it.
    pub(super) lock: DirectoryLock,
}

#[derive(Debug, Default)]
struct State {
    entries: BTreeMap<TopicPartition, CheckpointedOffsets>,
    has_recovery_points: bool,
    /// Whether a lost file of recovery points must not be written yet.
    is_recovering: bool,
    changed: BTreeSet<Checkpoint>,
    /// The files and folders that are fsynced before the checkpoints are written.
    unflushed: BTreeSet<PathBuf>,
    /// The number of changes that must be stored before an append, and how many of them are.
    urgent_changes: u64,
    stored_urgent_changes: u64,
}

impl State {
    fn get(&self, partition: &TopicPartition) -> CheckpointedOffsets {
        let mut offsets = self.entries.get(partition).copied().unwrap_or_default();
        offsets.recovery_point =
            offsets.recovery_point.or_else(|| self.has_recovery_points.then_some(0));
        offsets
    }

    fn note_change(&mut self, before: CheckpointedOffsets, after: CheckpointedOffsets) {
        for checkpoint in Checkpoint::ALL {
            // An entry of 0 means the same as none.
            let [before, after] = [before, after].map(|it| checkpoint.get(it).unwrap_or(0));
            if before != after {
                self.changed.insert(checkpoint);
                self.urgent_changes += u64::from(after < before);
            }
        }
    }

    fn remove(&mut self, partition: &TopicPartition) {
        if let Some(before) = self.entries.remove(partition) {
            self.note_change(before, CheckpointedOffsets::default());
        }
    }
}

impl Checkpoints {
    /// Reads the files. One that is malformed counts as missing.
    pub(crate) fn read(directory: &Path, reserve: Arc<DiskReserve>) -> io::Result<Self> {
        let mut state = State::default();
        state.changed.insert(Checkpoint::RecoveryPoint);
        for checkpoint in Checkpoint::ALL {
            let path = directory.join(checkpoint.file_name());
            let Some(bytes) = disk::read(&path)? else { continue };
            match decode_offsets(&String::from_utf8_lossy(&bytes)) {
                Ok(offsets) => {
                    for (partition, offset) in offsets.into_iter().filter(|(_, it)| *it >= 0) {
                        *checkpoint.field(state.entries.entry(partition).or_default()) =
                            Some(offset);
                    }
                    state.has_recovery_points |= state.changed.remove(&checkpoint);
                }
                Err(error) => {
                    warn!("{}: {error}", path.display());
                    state.changed.insert(checkpoint);
                }
            }
        }
        let (directory, state) = (directory.to_owned(), Mutex::new(state));
        Ok(Self {
            directory,
            reserve,
            state,
            writing: Mutex::default(),
            lock: DirectoryLock::default(),
        })
    }

    pub(crate) fn get(&self, partition: &TopicPartition) -> CheckpointedOffsets {
        lock(&self.state).get(partition)
    }

    /// Changes the entries of a log, in memory.
    pub(crate) fn update(
        &self,
        partition: &TopicPartition,
        change: impl FnOnce(&mut CheckpointedOffsets),
    ) {
        let mut state = lock(&self.state);
        let before = state.get(partition);
        let mut after = before;
        change(&mut after);
        if after != before {
            state.note_change(before, after);
            state.entries.insert(partition.clone(), after);
        }
    }

    /// Removes the entries of a log, in memory.
    pub(super) fn remove(&self, partition: &TopicPartition) {
        lock(&self.state).remove(partition);
    }

    /// Removes the entries of all other logs, in memory.
    pub(super) fn retain(&self, partitions: &BTreeSet<TopicPartition>) {
        let mut state = lock(&self.state);
        let others = state.entries.keys().filter(|it| !partitions.contains(it));
        for partition in others.cloned().collect::<Vec<_>>() {
            state.remove(&partition);
        }
    }

    /// While logs are being recovered, a lost file of recovery points is not written: the gaps of a
    /// log without an entry in it count as lost records.
    pub(super) fn set_recovering(&self, is_recovering: bool) {
        lock(&self.state).is_recovering = is_recovering;
    }

    /// Has another file of the directory fsynced before the next log is created.
    pub(super) fn flush_later(&self, name: &str) {
        let mut state = lock(&self.state);
        state.unflushed.insert(self.directory.join(name));
        state.urgent_changes += 1;
    }

    /// Has these files and folders fsynced before any later change is stored.
    pub(crate) fn flush_first(&self, paths: Vec<PathBuf>) {
        lock(&self.state).unflushed.extend(paths);
    }

    /// Stores the changes if a value has fallen or an entry has gone. A log calls it before it is
    /// created, and before it appends after a truncation.
    pub(crate) fn store_if_lowered(&self) -> io::Result<()> {
        let state = lock(&self.state);
        let is_due = state.urgent_changes > state.stored_urgent_changes;
        drop(state);
        if is_due { self.store() } else { Ok(()) }
    }

    /// Writes and fsyncs the files that have changed.
    pub(crate) fn store(&self) -> io::Result<()> {
        let _writing = lock(&self.writing);
        let mut state = lock(&self.state);
        let (mut changed, mut unflushed) = (take(&mut state.changed), take(&mut state.unflushed));
        if state.is_recovering && !state.has_recovery_points {
            state.changed.extend(changed.take(&Checkpoint::RecoveryPoint));
        }
        let urgent_changes = state.urgent_changes;
        let entries = if changed.is_empty() { BTreeMap::new() } else { state.entries.clone() };
        drop(state);

        // A folder comes after its files: if one has been deleted, the folder has its successor.
        let mut stored = unflushed.iter().rev().try_for_each(|path| disk::sync(path));
        if stored.is_ok() {
            unflushed.clear();
        }
        if !changed.is_empty() {
            stored = stored
                .and_then(|()| changed.iter().try_for_each(|it| self.write(*it, &entries)))
                .and_then(|()| disk::sync(&self.directory));
        }
        let mut state = lock(&self.state);
        if stored.is_ok() {
            state.stored_urgent_changes = urgent_changes;
        } else {
            state.changed.extend(changed);
            state.unflushed.append(&mut unflushed);
        }
        stored
    }

    fn write(
        &self,
        checkpoint: Checkpoint,
        entries: &BTreeMap<TopicPartition, CheckpointedOffsets>,
    ) -> io::Result<()> {
        let lines = entries.iter().filter_map(|(partition, offsets)| {
            Some((partition.topic.as_str(), partition.partition, checkpoint.get(*offsets)?))
        });
        let content = encode_offsets(lines).map_err(io::Error::other)?;
        let path = self.directory.join(checkpoint.file_name());
        self.reserve.write(Priority::Cleanup, content.len(), || {
            disk::replace_synced(&path, content.as_bytes())
        })
    }
}
