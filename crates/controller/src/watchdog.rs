//! The warning of a node that makes no progress. It has a task of its own, since the node's thread
//! may hang on the disk.

use crate::print_line;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::sleep;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Whether the node has made progress since the last check.
#[derive(Debug)]
pub(crate) struct Watchdog(Arc<AtomicBool>);

impl Watchdog {
    /// Starts the task, which warns after each interval without progress.
    pub(crate) fn spawn() -> Self {
        let has_progress = Arc::new(AtomicBool::new(false));
        let watchdog = Self(Arc::clone(&has_progress));
        tokio::spawn(async move {
            loop {
                sleep(CHECK_INTERVAL).await;
                if !has_progress.swap(false, Ordering::Relaxed) {
                    print_line(
                        "warning: this node neither leads nor fetches from a leader. Check that a \
                         majority of the voters runs and can be reached, and that its disk responds",
                    );
                }
            }
        });
        watchdog
    }

    pub(crate) fn note_progress(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
