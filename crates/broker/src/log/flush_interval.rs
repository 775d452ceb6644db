//! `flush.messages` and `flush.ms`: fsyncs of the batches, before their segment is sealed.

use super::files::LOG;
use super::{LocalLog, Log};
use crate::storage::disk;
use crate::sync::lock;
use kafka_coordination::ErrorCode;
use kafka_coordination::log::SegmentFile;
use kafka_coordination::producer::BatchHeader;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// Applies `flush.ms`. The log is not locked meanwhile.
pub(crate) fn flush_if_overdue(log: &Mutex<Log>) -> io::Result<()> {
    let locked = lock(log);
    if locked.flush_deadline().is_none_or(|deadline| Instant::now() < deadline) {
        return Ok(());
    }
    flush_unlocked(log, locked, None).1.map(drop)
}

/// Unlocks the log, fsyncs the batches that it has now, and locks it again. Returns their end, unless
/// the fsync has to be repeated.
pub(super) fn flush_unlocked<'a>(
    log: &'a Mutex<Log>,
    mut locked: MutexGuard<'a, Log>,
    active: Option<&(Arc<File>, PathBuf)>,
) -> (MutexGuard<'a, Log>, io::Result<Option<i64>>) {
    let local = &mut locked.local;
    let (paths, end, generation) =
        (local.unflushed_batches(), local.end(), local.segments.generation);
    let since = local.files.as_mut().and_then(|files| files.unflushed_since.take());
    drop(locked);

    let synced = sync_all(&paths, active);
    let mut locked = lock(log);
    let local = &mut locked.local;
    let Some(files) = &mut local.files else { return (locked, Ok(None)) };
    // No later fsync could prove anything, so the flush is not repeated. An append's fsync of the same
    // file may have got the error, and has recorded it before it unlocked the log.
    if let Err(error) = disk::check_not_failed() {
        return (locked, Err(error));
    }
    // After a truncation or a compaction, `end` or the paths may be those of other batches.
    let is_flushed = synced.is_ok() && local.segments.generation == generation;
    if is_flushed {
        files.flushed_offset = files.flushed_offset.max(end);
        files.is_name_synced = true;
    } else {
        files.unflushed_since = since.or(files.unflushed_since);
    }
    (locked, synced.map(|()| is_flushed.then_some(end)))
}

/// The `active` file is open already, so its fsync needs no further file descriptor.
fn sync_all(paths: &[PathBuf], active: Option<&(Arc<File>, PathBuf)>) -> io::Result<()> {
    paths.iter().try_for_each(|path| match active {
        Some((file, active)) if active == path => disk::sync_file(file, path),
        _ => disk::sync(path),
    })
}

impl Log {
    /// When the configs require a flush without a further append, if they require one.
    pub(crate) fn flush_deadline(&self) -> Option<Instant> {
        let (files, config) = (self.local.files.as_ref()?, &self.local.config);
        let since = files.unflushed_since?;
        // The config was lowered, and the retries of these batches are acknowledged without an append.
        if self.local.end() - files.flushed_until() >= config.flush_messages {
            return Some(since);
        }
        since.checked_add(config.flush_interval?)
    }
}

impl LocalLog {
    /// Applies `flush.messages` to the batch that was just written, and that ends at `end`. A single node
    /// leaves the fsync [for later](super::shared_sync). A member's log stays locked, so that no reader
    /// sees a record that a power failure can still take. After an error the batch is removed.
    pub(super) fn flush_appended(&mut self, end: i64) -> io::Result<()> {
        let Some(files) = &mut self.files else { return Ok(()) };
        // The batch is not committed before those that await an fsync have had it.
        let flushed = files.flushed_until().max(self.awaited.end);
        let (unflushed, interval) = (end - flushed, self.config.flush_interval);
        if unflushed < self.config.flush_messages && interval != Some(Duration::ZERO) {
            if files.unflushed_since.is_none() {
                files.unflushed_since = Some(Instant::now());
                if interval.is_some() {
                    self.resources.wakeups.flush.notify_one();
                }
            }
            return Ok(());
        }
        if !self.resources.is_replicated {
            self.await_sync(end);
            return Ok(());
        }
        let synced = self.sync_batches();
        // The batch is whole, so the next start would take it, though it is refused.
        let is_doubtful = synced.is_err()
            && self.segments.undo_write().and_then(|()| self.sync_batches()).is_err();
        if let Some(files) = &mut self.files {
            files.has_doubtful_batch = is_doubtful;
            if synced.is_ok() {
                files.flushed_offset = end;
                (files.unflushed_since, files.is_name_synced) = (None, true);
            }
        }
        synced
    }

    /// The error for a leader's append that has failed with `code`. A producer takes a storage error
    /// for "not stored", and may use the sequences again. If a crash then kept the doubtful batch, its
    /// next records would be acknowledged as duplicates, and lost.
    pub(super) fn refusal(&self, header: &BatchHeader, code: ErrorCode) -> ErrorCode {
        let has_sequences = header.base_sequence >= 0 && !self.resources.is_internal;
        let is_doubtful = self.files.as_ref().is_some_and(|files| files.has_doubtful_batch)
            || !self.awaited.is_empty() && disk::has_failed();
        if has_sequences && is_doubtful { ErrorCode::RequestTimedOut } else { code }
    }

    /// The active `.log` file, if it is open.
    pub(super) fn active_file(&self) -> Option<(Arc<File>, PathBuf)> {
        let base = self.segments.active_base();
        let file = self.segments.open_file(base, SegmentFile::Log)?;
        Some((Arc::clone(file), self.segments.path(base, SegmentFile::Log)?))
    }

    pub(super) fn sync_batches(&self) -> io::Result<()> {
        sync_all(&self.unflushed_batches(), self.active_file().as_ref())?;
        // Another thread's fsync of the same file may have got the error.
        disk::check_not_failed()
    }

    /// What to fsync so that all batches survive a power failure. Unless the active segment is new,
    /// that is one file. Recovery rebuilds the indexes.
    fn unflushed_batches(&self) -> Vec<PathBuf> {
        let Some(files) = &self.files else { return Vec::new() };
        let flushed = files.flushed_until();
        // A roll may have cut a refused batch off the segment of the last flushed one.
        let first = self.segments.containing(flushed - 1).map_or(i64::MIN, |it| it.base_offset);
        let segments = self.segments.within(first..i64::MAX).iter();
        let mut paths: Vec<_> = segments.map(|it| files.path(it.base_offset, LOG)).collect();
        let folder = &files.folder.path;
        if flushed <= self.segments.active_base() {
            paths.push(folder.clone());
        }
        paths.extend(folder.parent().filter(|_| !files.is_name_synced).map(PathBuf::from));
        paths
    }
}
