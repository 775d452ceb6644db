//! Fault injection for a slow disk: the writes and fsyncs of one file wait, on any thread.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// After this time a hold expires, so that a test of a stalled broker fails instead of hanging.
const TIMEOUT: Duration = Duration::from_secs(50);

static GATES: Mutex<Vec<Arc<Gate>>> = Mutex::new(Vec::new());

#[derive(Debug, Default)]
struct Gate {
    device_and_inode: (u64, u64),
    is_reached: AtomicBool,
    is_open: Mutex<bool>,
    opened: Condvar,
}

/// Holds the operations on a file until it is dropped.
#[derive(Debug)]
pub(crate) struct Hold(Arc<Gate>);

impl Hold {
    pub(crate) fn new(path: &Path) -> Self {
        let file = fs::metadata(path).unwrap();
        let gate = Arc::new(Gate { device_and_inode: (file.dev(), file.ino()), ..Gate::default() });
        lock(&GATES).push(Arc::clone(&gate));
        Self(gate)
    }

    /// Whether an operation waits.
    pub(crate) fn is_reached(&self) -> bool {
        self.0.is_reached.load(SeqCst)
    }

    /// Holds only the operations that wait already.
    pub(crate) fn let_later_ones_pass(&self) {
        lock(&GATES).retain(|gate| !Arc::ptr_eq(gate, &self.0));
    }

    /// Lets the operations continue, and asserts that they have waited until now.
    pub(crate) fn release(self) {
        let has_expired = *lock(&self.0.is_open);
        assert!(self.is_reached() && !has_expired, "the test has waited for the held file");
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.let_later_ones_pass();
        *lock(&self.0.is_open) = true;
        self.0.opened.notify_all();
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Blocks the thread while the file is held.
pub(super) fn wait(file: &File) {
    let id = || file.metadata().ok().map(|it| (it.dev(), it.ino()));
    let gate = lock(&GATES).iter().find(|gate| Some(gate.device_and_inode) == id()).cloned();
    if let Some(gate) = gate {
        let is_open = lock(&gate.is_open);
        gate.is_reached.store(true, SeqCst);
        *gate.opened.wait_timeout_while(is_open, TIMEOUT, |is_open| !*is_open).unwrap().0 = true;
        gate.opened.notify_all();
    }
}
