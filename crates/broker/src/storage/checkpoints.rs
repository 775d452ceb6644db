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
    /// 0 without an entry: nothing is known to be flushed. `None` if the file is lost.
    pub(crate) recovery_point: Option<i64>,
    pub(crate) log_start: Option<i64>,
    pub(crate) first_dirty: Option<i64>,
    pub(crate) high_watermark: Option<i64>,
    /// Whether this is a single node's log in the released layout, which has no gaps between
    /// segments. It is in no file.
    pub(crate) is_contiguous: bool,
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
    /// Held while logs are fsynced for their start offsets. No append waits for it.
    flushing: Mutex<()>,
    /// Held while the files are written.
    writing: Mutex<()>,
    /// Keeps the directory locked as long as a log can write to it.
    pub(super) lock: DirectoryLock,
}

#[derive(Debug, Default)]
struct State {
    entries: BTreeMap<TopicPartition, CheckpointedOffsets>,
    has_recovery_points: bool,
    changed: BTreeSet<Checkpoint>,
    /// The log start offsets that are stored once fsyncs prove that the logs reach them, and those
    /// whose fsyncs are running.
    unflushed_starts: BTreeMap<TopicPartition, UnflushedStart>,
    flushing_starts: BTreeMap<TopicPartition, UnflushedStart>,
    /// The number of changes that must be stored before an append, and how many of them are.
    urgent_changes: u64,
    stored_urgent_changes: u64,
}

#[derive(Clone, Debug)]
struct UnflushedStart {
    offset: i64,
    /// The files below that offset, and then their folder: if one has been deleted, the folder has
    /// its successor.
    paths: Vec<PathBuf>,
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

    fn update(
        &mut self,
        partition: &TopicPartition,
        change: impl FnOnce(&mut CheckpointedOffsets),
    ) {
        let before = self.get(partition);
        let mut after = before;
        change(&mut after);
        if after != before {
            self.note_change(before, after);
            self.entries.insert(partition.clone(), after);
        }
    }

    fn remove(&mut self, partition: &TopicPartition) {
        self.unflushed_starts.remove(partition);
        self.flushing_starts.remove(partition);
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
            flushing: Mutex::default(),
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
        lock(&self.state).update(partition, change);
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

    /// Raises a log start offset once these files and folders are fsynced.
    pub(crate) fn raise_start_after_flush(
        &self,
        partition: &TopicPartition,
        start: i64,
        paths: Vec<PathBuf>,
    ) {
        let start = UnflushedStart { offset: start, paths };
        lock(&self.state).unflushed_starts.insert(partition.clone(), start);
    }

    /// Stores the changes if a value has fallen or an entry has gone. A log calls it before it is
    /// created, and before it appends after a truncation.
    pub(crate) fn store_if_lowered(&self) -> io::Result<()> {
        let state = lock(&self.state);
        let is_due = state.urgent_changes > state.stored_urgent_changes;
        drop(state);
        if is_due { self.write_changes() } else { Ok(()) }
    }

    /// Stores all changes, also the log start offsets that need an fsync of their logs first.
    pub(crate) fn store(&self) -> io::Result<()> {
        let flushed = self.flush_starts();
        let written = self.write_changes();
        flushed.and(written)
    }

    /// Fsyncs the logs for their start offsets, and raises those unless a log was removed meanwhile.
    /// After a disk failure no fsync proves anything, so they are dropped.
    fn flush_starts(&self) -> io::Result<()> {
        let _flushing = lock(&self.flushing);
        let mut state = lock(&self.state);
        let starts = take(&mut state.unflushed_starts);
        state.flushing_starts.clone_from(&starts);
        drop(state);

        let synced = starts.values().flat_map(|it| &it.paths).try_for_each(|path| disk::sync(path));
        let mut state = lock(&self.state);
        let starts = take(&mut state.flushing_starts);
        for (partition, start) in starts.into_iter().filter(|_| !disk::has_failed()) {
            if synced.is_ok() {
                state.update(&partition, |it| it.log_start = it.log_start.max(Some(start.offset)));
            } else {
                state.unflushed_starts.entry(partition).or_insert(start);
            }
        }
        synced
    }

    /// Writes and fsyncs the files that have changed.
    fn write_changes(&self) -> io::Result<()> {
        let _writing = lock(&self.writing);
        let mut state = lock(&self.state);
        let (changed, urgent_changes) = (take(&mut state.changed), state.urgent_changes);
        let entries = if changed.is_empty() { BTreeMap::new() } else { state.entries.clone() };
        drop(state);

        let mut stored = changed.iter().try_for_each(|it| self.write(*it, &entries));
        if !changed.is_empty() {
            stored = stored.and_then(|()| disk::sync(&self.directory));
        }
        let mut state = lock(&self.state);
        if stored.is_ok() {
            state.stored_urgent_changes = urgent_changes;
        } else {
            state.changed.extend(changed);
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
