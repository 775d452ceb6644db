//! The flushes that the replica has asked for. One runs at a time, and those that wait share the next.

use super::storage::{Disk, sync};
use kafka_coordination::Monotonic;
use std::io;
use std::mem::take;

/// Each call returns the end offsets of the flushes that have finished since the last, in their order.
/// After an error, drop this: no sync may follow one that has failed.
pub(crate) struct Flushes {
    timeout_ms: u32,
    running: Vec<i64>,
    /// When the node stops doing anything but wait for `running`.
    deadline: Option<Monotonic>,
    waiting: Vec<i64>,
}

impl Flushes {
    pub(crate) fn new(timeout_ms: u32) -> Self {
        Self { timeout_ms, running: Vec::new(), deadline: None, waiting: Vec::new() }
    }

    pub(crate) fn push(&mut self, end_offset: i64) {
        self.waiting.push(end_offset);
    }

    pub(crate) fn deadline(&self) -> Option<Monotonic> {
        self.deadline
    }

    /// Starts a flush if none runs. It blocks only after the deadline.
    pub(crate) fn poll(&mut self, disk: &mut impl Disk, now: Monotonic) -> io::Result<Vec<i64>> {
        if self.running.is_empty() {
            let Some(&end_offset) = self.waiting.last() else { return Ok(Vec::new()) };
            disk.start_flush(end_offset)?;
            self.running = take(&mut self.waiting);
            self.deadline = Some(now.saturating_add(self.timeout_ms.into()));
        }
        // A leader that went on responding would stay in office, perhaps without commits.
        if self.deadline <= Some(now) || disk.poll_flush()? {
            return self.finish_running(disk);
        }
        Ok(Vec::new())
    }

    /// Blocks until no flush runs. Those that wait start with the next `poll`.
    pub(crate) fn finish_running(&mut self, disk: &mut impl Disk) -> io::Result<Vec<i64>> {
        disk.finish_flush()?;
        self.deadline = None;
        Ok(take(&mut self.running))
    }

    /// Blocks until all flushes have finished.
    pub(crate) fn finish(&mut self, disk: &mut impl Disk) -> io::Result<Vec<i64>> {
        let mut finished = self.finish_running(disk)?;
        if let Some(&end_offset) = self.waiting.last() {
            sync(disk, end_offset)?;
        }
        finished.append(&mut self.waiting);
        Ok(finished)
    }
}
