//! Runs the fsyncs that the batches of a single node await, and moves the high watermark after each.
//! A log has a task for that while it has such batches.

use super::Partition;
use crate::console::RateLimitedWarning;
use crate::log::{self, Log};
use crate::sync::lock;
use crate::tasks::block;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

/// How many logs are fsynced at a time. Each takes a thread, and one request can name all logs.
pub(super) const MAX_CONCURRENT_SYNCS: usize = 256;
/// The pause after an error that is no failure of the disk.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

static SYNC_WARNING: RateLimitedWarning = RateLimitedWarning::new();

impl Partition {
    /// Keeps the high watermark below the batches that await an fsync, and sees to that fsync. Call it
    /// after each write, before `Replicas` learns of the write.
    pub(crate) fn hold_until_synced(&self, log: &mut Log) {
        let Some(awaited) = log.awaited() else { return };
        self.replicas.update(|it, now| {
            it.hold_high_watermark(&mut log.state, Some(awaited.start), now);
        });
        if log.needs_sync()
            && let Some(partition) = self.this.upgrade()
            && !self.has_sync_task.swap(true, Ordering::Relaxed)
        {
            self.replicas.spawner.spawn(partition.run_syncs());
        }
    }

    /// Ends the waits for an fsync that has failed, with an error that leaves their outcome open.
    pub(super) fn fail_if_abandoned(&self, log: &Log) {
        if log.awaited().is_some() && !log.needs_sync() {
            self.replicas.update(|it, _| it.sync_failed(&log.state));
        }
    }

    /// The start of the shared fsync that the log is in.
    pub(crate) fn sync_start(&self) -> Option<Instant> {
        *lock(&self.sync_start)
    }

    async fn run_syncs(self: Arc<Self>) {
        loop {
            *lock(&self.sync_start) = Some(Instant::now());
            let permit = self.replicas.sync_permits.acquire().await;
            let synced = block(|| self.sync());
            drop(permit);
            *lock(&self.sync_start) = None;
            if let Err(error) = &synced {
                let (topic, index) = (&self.topic, self.id.partition);
                SYNC_WARNING.warn(format_args!("{topic}-{index} is not synced: {error}"));
            }
            if !self.keep_sync_task() {
                return;
            }
            if synced.is_ok() { yield_now().await } else { sleep(RETRY_BACKOFF).await }
        }
    }

    /// Decides under the lock of the log, so that each append finds a task or starts one.
    fn keep_sync_task(&self) -> bool {
        let log = self.log();
        self.has_sync_task.store(log.needs_sync(), Ordering::Relaxed);
        log.needs_sync()
    }

    /// Fsyncs the batches that await it now, and commits them.
    pub(crate) fn sync(&self) -> io::Result<()> {
        let _syncing = lock(&self.syncing);
        if !self.log().needs_sync() {
            return Ok(());
        }
        let (mut log, synced) = log::sync_awaited(&self.log, self.replicas.timestamp());
        let held = log.awaited().map(|it| it.start);
        self.replicas.update(|it, now| it.hold_high_watermark(&mut log.state, held, now));
        self.fail_if_abandoned(&log);
        // Retention stops at the high watermark.
        self.enforce_retention_bytes(&mut log);
        self.sync_ended.notify_waiters();
        synced
    }

    /// Waits until the batches that await an fsync now are committed, or never will be.
    pub(crate) async fn synced(&self) {
        let Some(awaited) = self.log().awaited() else { return };
        let is_pending =
            |log: &Log| log.needs_sync() && log.awaited().is_some_and(|it| it.start < awaited.end);
        loop {
            let ended = self.sync_ended.notified();
            if !is_pending(&self.log()) {
                return;
            }
            ended.await;
        }
    }

    /// Ends the appends of a single node, and the waits for fsyncs. Otherwise a shutdown would store
    /// these batches, and tell their producers that it has not.
    pub(crate) fn finish_syncs(&self) {
        self.log().begin_close();
        // Its flush reports the error. Only a compaction makes a second attempt necessary.
        while self.sync().is_ok() && self.log().needs_sync() {}
        let log = self.log();
        if log.awaited().is_some() {
            self.replicas.update(|it, _| it.sync_failed(&log.state));
        }
    }
}
