//! What is fsynced, and when: sealed segments in the background, and the rest at a clean shutdown.

use super::files::{INDEXES, LOG, SNAPSHOT};
use super::{LocalLog, Log};
use crate::storage::{Priority, disk};
use crate::sync::lock;
use crate::tasks::block;
use kafka_coordination::partition::checkpoint::LEADER_EPOCH_FILE;
use std::path::PathBuf;
use std::sync::Mutex;
use std::{io, mem};

/// Unlinks the deleted segments, fsyncs the sealed ones, and then raises the recovery point. The log
/// is not locked meanwhile.
pub(crate) fn flush(log: &Mutex<Log>) -> io::Result<()> {
    let mut locked = lock(log);
    // On a full disk they stay in memory, and the next append reports the error.
    let _ = locked.retry_rebuilt_indexes();
    let local = &mut locked.local;
    let (base, generation) = (local.segments.active_base(), local.segments.generation);
    let Some(files) = &mut local.files else { return Ok(()) };
    files.catch_up(Priority::Cleanup)?;
    let (mut deleted, is_due) = (mem::take(&mut files.deleted), files.recovery_point < base);
    if !is_due && deleted.is_empty() {
        return Ok(());
    }
    let sealed = if is_due { local.unflushed_through(base - 1, base) } else { Vec::new() };
    drop(locked);

    deleted.retain(|path| disk::remove(path).is_err());
    let synced = sealed.iter().try_for_each(|path| disk::sync(path));
    let local = &mut lock(log).local;
    if let Some(files) = &mut local.files {
        files.deleted.append(&mut deleted);
        if synced.is_ok() && local.segments.generation == generation {
            files.raise_recovery_point(base);
        }
    }
    local.check_invariants(base);
    synced.and_then(|()| local.catch_up(Priority::Cleanup))
}

/// Fsyncs a single node's log before its start offset advances to `start`, since it does not start
/// if a power failure leaves that offset beyond the end. The log is not locked meanwhile.
pub(crate) fn flush_for_start_offset(log: &Mutex<Log>, start: i64) -> io::Result<()> {
    let locked = lock(log);
    let local = &locked.local;
    if local.resources.is_replicated
        || local.files.as_ref().is_none_or(|files| files.is_flushed_until(start))
    {
        return Ok(());
    }
    let (unflushed, end) = (local.unflushed_through(i64::MAX, -1), local.end());
    drop(locked);
    block(|| unflushed.iter().try_for_each(|path| disk::sync(path)))?;
    disk::check_not_failed()?;
    if let Some(files) = &mut lock(log).local.files {
        files.flushed_offset = files.flushed_offset.max(end);
    }
    Ok(())
}

impl LocalLog {
    /// The files to fsync for the segments and the snapshots up to these offsets. Not all exist.
    pub(super) fn unflushed_through(&self, segment: i64, snapshot: i64) -> Vec<PathBuf> {
        let Some(files) = &self.files else { return Vec::new() };
        let mut paths = Vec::new();
        for segment in self.segments.within(files.recovery_point..segment.saturating_add(1)) {
            let extensions = [LOG].into_iter().chain(INDEXES);
            paths.extend(extensions.map(|it| files.path(segment.base_offset, it)));
        }
        let snapshots = self.snapshots.offsets.range(files.recovery_point..);
        let snapshots = snapshots.take_while(|it| **it <= snapshot);
        paths.extend(snapshots.map(|it| files.path(*it, SNAPSHOT)));
        paths.extend([files.folder.path.join(LEADER_EPOCH_FILE), files.folder.path.clone()]);
        paths
    }
}

impl Log {
    /// Frees the file descriptor and the index entries of a log without appends since the last call.
    pub(crate) fn release_if_idle(&mut self) -> io::Result<()> {
        let local = &mut self.local;
        if mem::take(&mut local.is_in_use) {
            return Ok(());
        }
        local.segments.close_active_file();
        local.catch_up(Priority::Cleanup)?;
        // On a full disk the entries stay in memory, and the next append reports the error.
        let has_room = !local.segments.has_unwritten_entries()
            || local.ensure_reserve(0, Priority::Normal).is_ok();
        if let Some(files) = local.files.as_ref().filter(|_| has_room) {
            let _ = local.segments.release_active(files, Priority::Optional);
        }
        Ok(())
    }

    /// Completes and fsyncs the files for a clean shutdown, after which Kafka trusts all of them. A
    /// log that has not changed since the last clean shutdown is not touched.
    ///
    /// It leaves the disk reserve to the next start. If the disk is full it fails, but the batches
    /// are fsynced.
    pub(crate) fn flush_for_shutdown(&mut self) -> io::Result<()> {
        let Self { state, local } = self;
        if !local.files.as_ref().is_some_and(|files| files.has_changed) {
            return Ok(());
        }
        local.flush_awaited()?;
        local.catch_up(Priority::Cleanup)?;
        let Some(active) = local.segments.active().cloned() else { return Ok(()) };
        let completed = local
            .write_rebuilt_indexes(state, i64::MAX)
            .and_then(|()| local.complete_indexes(state, Priority::Optional))
            .and_then(|()| local.take_snapshot(local.end(), state, Priority::Optional));
        local.prune_snapshots(state);
        local.write_epochs(Priority::Cleanup)?;
        let paths = local.unflushed_through(i64::MAX, i64::MAX);
        local.segments.cut_partial_write()?;
        let Some(files) = &mut local.files else { return Ok(()) };
        paths.iter().try_for_each(|path| disk::sync(path))?;
        files.raise_recovery_point(active.base_offset);
        files.catch_up(Priority::Cleanup)?;
        files.has_changed = completed.is_err();
        local.check_invariants(active.base_offset);
        completed
    }
}
