//! The folder of a log, with Kafka's file names.
//!
//! A roll, a deletion, a truncation or a compaction takes several file operations, and any of them
//! can fail. So the log changes in memory at once, and the operations are [queued](Files::queue) in
//! an order in which a crash is harmless. Nothing else is written until they are all done.

use crate::storage::disk::{self, DISK_BLOCK_BYTES, with_suffix};
use crate::storage::{CheckpointedOffsets, Checkpoints, DiskReserve, Priority, Removals};
use crate::tasks::block;
use kafka_coordination::broker::AbortedTransaction;
use kafka_coordination::log::SegmentFile;
use kafka_coordination::partition::checkpoint::{
    PARTITION_METADATA_FILE, encode_partition_metadata,
};
use kafka_coordination::{TopicId, TopicPartition};
use std::collections::{BTreeSet, VecDeque};
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

/// The extensions of the files that are named by an offset.
pub(super) const LOG: &str = "log";
pub(super) const OFFSET_INDEX: &str = "index";
pub(super) const TIME_INDEX: &str = "timeindex";
pub(super) const TXN_INDEX: &str = "txnindex";
pub(super) const SNAPSHOT: &str = "snapshot";
/// Without the offset index, both Kafka and this broker rebuild all three. So it goes first.
pub(super) const INDEXES: [&str; 3] = [OFFSET_INDEX, TIME_INDEX, TXN_INDEX];

/// The suffixes of a file that is being deleted, of the cleaner's output, and of its committed
/// output.
pub(super) const DELETED: &str = "deleted";
pub(super) const CLEANED: &str = "cleaned";
pub(super) const SWAP: &str = "swap";

/// An empty file `E.unflushed.deleted` says that this broker has sealed a segment that ends at offset
/// `E`, and that no cleaner has changed it since. A power failure that keeps the name of the next
/// segment keeps this one too. It is deleted after the flush, and by Kafka when it opens the log.
pub(super) const UNFLUSHED: &str = "unflushed";

/// A log's place in a log directory.
#[derive(Clone, Debug)]
pub(crate) struct LogFolder {
    pub(crate) path: PathBuf,
    pub(crate) topic_id: TopicId,
    pub(crate) reserve: Arc<DiskReserve>,
    pub(crate) checkpoints: Arc<Checkpoints>,
    pub(crate) removals: Arc<Removals>,
}

/// A file operation that can be repeated after it has failed.
#[derive(Debug)]
pub(super) enum Operation {
    Write(PathBuf, Vec<u8>),
    /// Like `Write`, but the file gets its name when it is complete, and with `is_synced` fsynced.
    Replace {
        path: PathBuf,
        bytes: Vec<u8>,
        is_synced: bool,
    },
    Overwrite(PathBuf, u64, Vec<u8>),
    Truncate(PathBuf, u64),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
    Sync(PathBuf),
    /// Renames a file to `NAME.damaged`, and logs a warning with this reason.
    Quarantine(PathBuf, String),
    /// Copies a file from this position on to `NAME.damaged`.
    QuarantineTail(PathBuf, u64),
}

impl Operation {
    pub(super) fn run(&self, reserve: &DiskReserve, priority: Priority) -> io::Result<()> {
        let bytes = match self {
            Self::Write(_, bytes) | Self::Replace { bytes, .. } => bytes.len(),
            _ => 0,
        };
        // The copy may be far larger than the reserve.
        let is_copy = matches!(self, Self::QuarantineTail(..));
        reserve.write(if is_copy { Priority::Optional } else { priority }, bytes, || match self {
            Self::Write(path, bytes) => disk::write(path, &[bytes]),
            Self::Replace { path, bytes, is_synced: false } => disk::replace(path, bytes),
            Self::Replace { path, bytes, is_synced: true } => disk::replace_synced(path, bytes),
            Self::Overwrite(path, position, bytes) => disk::overwrite(path, *position, bytes),
            Self::Truncate(path, len) => disk::truncate(path, *len),
            Self::Rename(from, to) => disk::if_found(disk::rename(from, to)).map(drop),
            Self::Remove(path) => disk::remove(path),
            Self::Sync(path) => disk::sync(path),
            Self::Quarantine(path, reason) => {
                let renamed = quarantine_path(path);
                let (name, kept) = (path.display(), renamed.display());
                tracing::warn!("{name}: {reason}. It is replaced, and kept as {kept}");
                disk::if_found(disk::rename(path, &renamed)).map(drop)
            }
            Self::QuarantineTail(path, at) => disk::copy_tail(path, *at, &quarantine_path(path)),
        })
    }
}

/// `NAME.damaged`, or `NAME.N.damaged` if an earlier recovery has left that.
fn quarantine_path(path: &Path) -> PathBuf {
    let first = with_suffix(path, "damaged");
    let numbered = (1..u32::MAX).map(|number| with_suffix(path, &format!("{number}.damaged")));
    [first.clone()].into_iter().chain(numbered).find(|it| !it.exists()).unwrap_or(first)
}

/// The files of one log.
#[derive(Debug)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Files {
    pub(super) folder: LogFolder,
    pub(super) partition: TopicPartition,
    pub(super) exists: bool,
    queued: VecDeque<Operation>,
    /// Whether the queue renames a compacted segment, which cannot be read until then.
    pub(super) is_swapping: bool,
    /// The `.deleted` files. Unlinking a large file takes long, so it happens without the lock.
    pub(super) deleted: Vec<PathBuf>,
    /// The base offset below which all files are fsynced.
    pub(super) recovery_point: i64,
    /// An offset below which all batches are fsynced. It may be within the active segment.
    pub(super) flushed_offset: i64,
    /// When the first batch was appended that no flush by `flush.messages` or `flush.ms` has covered.
    pub(super) unflushed_since: Option<Instant>,
    /// Whether the name of the folder is known to be durable.
    pub(super) is_name_synced: bool,
    /// Whether the fsync of a batch has failed, and its removal is not known to be durable.
    pub(super) has_doubtful_batch: bool,
    /// The offsets of the [`UNFLUSHED`] files.
    pub(super) sealed_ends: BTreeSet<i64>,
    /// Whether any file may differ from what a clean shutdown leaves.
    pub(super) has_changed: bool,
    /// Whether a checkpoint may have an offset that must not apply to new records.
    has_stale_checkpoint: bool,
}

impl Files {
    pub(super) const fn new(folder: LogFolder, partition: TopicPartition) -> Self {
        Self {
            folder,
            partition,
            exists: false,
            queued: VecDeque::new(),
            is_swapping: false,
            deleted: Vec::new(),
            recovery_point: 0,
            flushed_offset: 0,
            unflushed_since: None,
            is_name_synced: false,
            has_doubtful_batch: false,
            sealed_ends: BTreeSet::new(),
            has_changed: false,
            has_stale_checkpoint: true,
        }
    }

    pub(super) fn path(&self, offset: i64, extension: &str) -> PathBuf {
        file_path(&self.folder.path, offset, extension)
    }

    /// Runs a write of about `bytes` bytes, with as much of the disk reserve as `priority` allows.
    pub(super) fn write(
        &self,
        priority: Priority,
        bytes: usize,
        write: impl FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        self.folder.reserve.write(priority, bytes, write)
    }

    pub(super) fn queue(&mut self, operations: impl IntoIterator<Item = Operation>) {
        self.queued.extend(operations);
        self.has_changed |= !self.queued.is_empty();
    }

    /// Runs the queued operations, up to the first that fails.
    pub(super) fn catch_up(&mut self, priority: Priority) -> io::Result<()> {
        if self.queued.is_empty() {
            return Ok(());
        }
        block(|| {
            while let Some(operation) = self.queued.front() {
                operation.run(&self.folder.reserve, priority)?;
                self.queued.pop_front();
            }
            (self.queued, self.is_swapping) = (VecDeque::new(), false);
            Ok(())
        })
    }

    /// Does all that must be on disk before the next append.
    pub(super) fn prepare_append(&mut self, priority: Priority) -> io::Result<()> {
        self.catch_up(priority)?;
        if self.has_stale_checkpoint {
            block(|| self.folder.checkpoints.store_if_lowered())?;
            self.has_stale_checkpoint = false;
        }
        if !self.exists {
            block(|| {
                self.folder.removals.free_name(&self.partition)?;
                self.write(priority, DISK_BLOCK_BYTES, || disk::create_dir(&self.folder.path))
            })?;
            self.exists = true;
            let path = self.folder.path.join(PARTITION_METADATA_FILE);
            let bytes = encode_partition_metadata(self.folder.topic_id).into_bytes();
            self.queue([Operation::Replace { path, bytes, is_synced: true }]);
            self.catch_up(priority)?;
        }
        self.has_changed = true;
        Ok(())
    }

    /// Changes the log's entries in the checkpoints, which are written within seconds.
    pub(super) fn update_checkpoints(&self, change: impl FnOnce(&mut CheckpointedOffsets)) {
        self.folder.checkpoints.update(&self.partition, change);
    }

    /// Like [`update_checkpoints`](Self::update_checkpoints), for offsets that may fall. They are
    /// written before the next append.
    pub(super) fn lower_checkpoints(&mut self, change: impl FnOnce(&mut CheckpointedOffsets)) {
        self.update_checkpoints(change);
        self.has_stale_checkpoint = true;
    }

    pub(super) fn raise_recovery_point(&mut self, base: i64) {
        if disk::has_failed() {
            return;
        }
        self.recovery_point = self.recovery_point.max(base);
        self.update_checkpoints(|it| it.recovery_point = Some(self.recovery_point));
        self.forget_sealed_ends(|end| end <= base);
    }

    /// The offset below which the batches are known to be fsynced.
    pub(super) fn flushed_until(&self) -> i64 {
        self.recovery_point.max(self.flushed_offset)
    }

    pub(super) fn is_flushed_until(&self, offset: i64) -> bool {
        offset <= self.flushed_until()
    }

    pub(super) fn record_sealed_end(&mut self, end: i64) {
        self.sealed_ends.insert(end);
        self.queue([Operation::Write(
            with_suffix(&self.path(end, UNFLUSHED), DELETED),
            Vec::new(),
        )]);
    }

    /// Queues the deletion of [`UNFLUSHED`] files.
    pub(super) fn forget_sealed_ends(&mut self, is_forgotten: impl Fn(i64) -> bool) {
        let ends: Vec<_> =
            self.sealed_ends.iter().copied().filter(|it| is_forgotten(*it)).collect();
        for end in ends {
            self.sealed_ends.remove(&end);
            self.queue([Operation::Remove(with_suffix(&self.path(end, UNFLUSHED), DELETED))]);
        }
    }

    pub(super) fn create_segment(&mut self, base: i64) {
        self.queue([Operation::Write(self.path(base, LOG), Vec::new())]);
        self.create_indexes(base);
    }

    pub(super) fn create_indexes(&mut self, base: i64) {
        let paths = [TIME_INDEX, OFFSET_INDEX].map(|it| self.path(base, it));
        self.queue(paths.map(|path| Operation::Write(path, Vec::new())));
    }

    pub(super) fn delete_segment(&mut self, base: i64) {
        let path = self.path(base, LOG);
        let deleted = with_suffix(&path, DELETED);
        self.deleted.push(deleted.clone());
        self.queue([Operation::Rename(path, deleted)]);
        self.remove_indexes(base);
    }

    /// Keeps the batches of a segment as `B.log.damaged`.
    pub(super) fn quarantine_segment(&mut self, base: i64, reason: impl Display) {
        self.remove_indexes(base);
        self.queue([Operation::Quarantine(self.path(base, LOG), reason.to_string())]);
    }

    pub(super) fn remove_indexes(&mut self, base: i64) {
        self.queue(INDEXES.map(|it| Operation::Remove(self.path(base, it))));
    }

    pub(super) fn sync_folder(&mut self) {
        self.queue([Operation::Sync(self.folder.path.clone())]);
    }
}

pub(super) const fn extension(file: SegmentFile) -> &'static str {
    match file {
        SegmentFile::Log => LOG,
        SegmentFile::OffsetIndex => OFFSET_INDEX,
        SegmentFile::TimeIndex => TIME_INDEX,
    }
}

pub(super) fn file_path(folder: &Path, offset: i64, extension: &str) -> PathBuf {
    folder.join(format!("{offset:020}.{extension}"))
}

pub(super) fn encode_txn_index<'a>(
    entries: impl IntoIterator<Item = &'a AbortedTransaction>,
) -> Vec<u8> {
    entries.into_iter().flat_map(AbortedTransaction::to_bytes).collect()
}
