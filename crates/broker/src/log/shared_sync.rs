//! Group commit on a single node. A batch for which the configs demand an fsync is written at once,
//! and then *awaits* one, which it shares with all that the log has taken by then. The high watermark
//! stays at the first such batch.
//!
//! No sealed segment and no snapshot has a batch that is not fsynced yet and awaits that. So recovery
//! finds those only in the active segment, which it fsyncs, and a failure has one file to cut.

use super::flush_interval::flush_unlocked;
use super::{LocalLog, Log};
use crate::storage::disk;
use crate::sync::lock;
use crate::tasks::block;
use kafka_coordination::Timestamp;
use std::io;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard};

#[cfg(test)]
thread_local! {
    /// A planted fault: an fsync also counts for the batches that were appended while it ran.
    pub(super) static RESPONDS_EARLY: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Fsyncs the batches that await it. The log is not locked meanwhile, and is returned locked.
///
/// Only one call may run at a time, or the one that ends last could make committed batches wait again.
pub(crate) fn sync_awaited(
    log: &Mutex<Log>,
    now: Timestamp,
) -> (MutexGuard<'_, Log>, io::Result<()>) {
    let locked = lock(log);
    let active = locked.local.active_file();
    let (mut locked, synced) = flush_unlocked(log, locked, active.as_ref());
    let local = &mut locked.local;
    #[cfg(test)]
    let synced = synced.map(|end| if RESPONDS_EARLY.get() { Some(local.end()) } else { end });
    match synced {
        Ok(Some(end)) => local.awaited.start = end,
        // The batches stay doubtful, whether or not the cut succeeds.
        Err(_) if disk::has_failed() => _ = local.abandon_awaited(now),
        // No fsync has failed, as when no file can be opened. So a later one still proves all.
        Ok(None) | Err(_) => {}
    }
    (locked, synced.map(drop))
}

impl Log {
    /// The offsets that await an fsync, if any do. After a failure they do so forever.
    pub(crate) fn awaited(&self) -> Option<Range<i64>> {
        Some(self.local.awaited.clone()).filter(|it| !it.is_empty())
    }

    /// Whether batches await an fsync that can still succeed.
    pub(crate) fn needs_sync(&self) -> bool {
        self.awaited().is_some()
            && self.local.files.as_ref().is_some_and(|it| !it.has_doubtful_batch)
    }

    /// Refuses all further appends, so that the next fsync is the last.
    pub(crate) const fn begin_close(&mut self) {
        self.local.is_closing = true;
    }
}

impl LocalLog {
    /// Makes the batch that was just written, and that ends at `end`, await an fsync.
    pub(super) fn await_sync(&mut self, end: i64) {
        let start = if self.awaited.is_empty() { self.end() } else { self.awaited.start };
        self.awaited = start..end;
    }

    /// Fsyncs the awaited batches under the lock, before another file comes to depend on them. Only
    /// [`sync_awaited`] commits them.
    pub(super) fn flush_awaited(&mut self) -> io::Result<()> {
        if self.awaited.is_empty() {
            return Ok(());
        }
        // The producers have batches that may be cut. With a snapshot of them, the next start would
        // acknowledge their retries as duplicates.
        disk::check_not_failed()?;
        let end = self.end();
        if self.files.as_ref().is_some_and(|files| !files.is_flushed_until(end)) {
            block(|| self.sync_batches())?;
        }
        if let Some(files) = &mut self.files {
            (files.flushed_offset, files.is_name_synced) = (end, true);
        }
        Ok(())
    }

    /// Cuts the awaited batches off the file. The page cache may keep what the disk has dropped, and a
    /// start without a reboot would append behind that hole.
    fn abandon_awaited(&mut self, now: Timestamp) -> io::Result<()> {
        let Some(files) = &mut self.files else { return Ok(()) };
        files.has_doubtful_batch = true;
        let offset = self.awaited.start.max(files.flushed_until());
        let Some(active) = self.segments.active() else { return Ok(()) };
        let kept = active.truncated(offset, &mut self.segments.lookup_reader(), now);
        let kept = kept.map_err(|error| self.segments.io_error(error))?;
        self.segments.truncate_active(kept);
        self.segments.generation += 1;
        self.segments.cut_partial_write()?;
        self.sync_batches()
    }
}
