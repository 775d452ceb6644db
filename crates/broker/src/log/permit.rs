//! The limit on the responses that wait for the disk.
//!
//! Records are read before the memory for their response is reserved. The number of async workers
//! bounds that memory for reads from the page cache. A read from the disk leaves its worker, so it
//! needs a permit. So does a wait for a log's lock, once the pass has read records.

use tokio::sync::{Semaphore, SemaphorePermit};

/// How many responses may wait for the disk at a time.
pub(crate) const DISK_PERMITS: usize = 16;
/// A pass may wait for a lock with this many bytes, and no permit.
const FREE_BYTES: usize = 8 << 10;

/// Lets one pass over the partitions of a request wait for the disk. It is acquired by the first
/// read that needs it, so that reads from the page cache never queue.
#[derive(Debug)]
pub(crate) struct DiskPermit<'a> {
    permits: &'a Semaphore,
    held: Option<SemaphorePermit<'a>>,
    is_denied: bool,
}

impl<'a> DiskPermit<'a> {
    pub(crate) const fn new(permits: &'a Semaphore) -> Self {
        Self { permits, held: None, is_denied: false }
    }

    /// Whether a read may wait for the disk.
    pub(crate) fn try_acquire(&mut self) -> bool {
        if self.held.is_none() && !self.is_denied {
            self.held = self.permits.try_acquire().ok();
            self.is_denied = self.held.is_none();
        }
        !self.is_denied
    }

    /// Whether a pass that has read `bytes` may keep them while it waits for a log's lock.
    pub(crate) fn try_acquire_for(&mut self, bytes: usize) -> bool {
        bytes <= FREE_BYTES || self.try_acquire()
    }

    /// Whether a read of this pass has been denied, so that the rest of the pass is in vain.
    pub(crate) const fn is_denied(&self) -> bool {
        self.is_denied
    }

    /// Releases the permit, and returns whether the pass is complete. If it is not, drop its records,
    /// [acquire](Self::acquire) the permit, and repeat the pass.
    pub(crate) fn end_pass(&mut self) -> bool {
        self.held = None;
        !std::mem::take(&mut self.is_denied)
    }

    pub(crate) async fn acquire(&mut self) {
        self.held = self.permits.acquire().await.ok();
    }
}
