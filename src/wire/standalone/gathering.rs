//! Gathering: the copies that put the new batches of compacted partitions side by side before their rounds.
//!
//! A round reads only its own partition, and each new batch twice. Where partitions share their writes, the
//! rounds would take two gets for each batch, and could not keep up. Gathering reads each write once for all
//! partitions. It also takes those that are not due yet, which would otherwise read these writes again.
//!
//! Like a [merge](super::merges), it changes no batch, leaves the rest of a write alone, and stores nothing of
//! its progress.

use alloc::vec::Vec;

use super::Broker;
use super::live_writes::{cost, step_bytes};
use super::rows::Row;
use crate::events::debug;
use crate::sort::sorted_distinct;

/// A larger batch is worth its gets.
const MAX_BATCH_BYTES: u32 = 64 << 10;
/// How many copies are sorted together. With more, each partition has more batches side by side.
const WINDOW_COPIES: u64 = 16;
/// How many gets each pass of the rounds has to save, for a further put.
const MIN_SAVED_GETS: usize = 16;

/// The new batches of consecutive writes.
#[derive(Debug, Default)]
struct Window {
    rows: Vec<Row>,
    cost: u64,
}

impl Window {
    /// Not if each write has only one partition, or each partition only one write.
    fn saves_gets(&self) -> bool {
        let gets = sorted_distinct(self.rows.iter().map(|(id, batch)| (*id, batch.write)));
        let partitions = gets.chunk_by(|a, b| a.0 == b.0).count();
        let writes = self.rows.chunk_by(|a, b| a.1.write == b.1.write).count();
        gets.len() >= writes.max(partitions) + MIN_SAVED_GETS
    }
}

impl Broker {
    /// The rows to gather next, from the writes below `end`. O(rows of the writes that it passes).
    pub(super) fn next_to_gather(&mut self, end: u64) -> Vec<Row> {
        while self.copier.backlog.has_rounds() && self.copier.next_ungathered < end {
            let window = self.next_window(end);
            if window.saves_gets() {
                debug!(batches = window.rows.len(), "new batches are gathered for their rounds");
                return window.rows;
            }
        }
        Vec::new()
    }

    fn next_window(&mut self, end: u64) -> Window {
        // No round runs meanwhile, so these batches can have the memory of its keys.
        let max_cost =
            (WINDOW_COPIES * step_bytes(&self.config)).min(self.config.queued_bytes_max as u64);
        let start = core::mem::replace(&mut self.copier.next_ungathered, end);
        let mut window = Window::default();
        for (number, write) in self.logs.objects.writes.range(start..end) {
            if window.cost >= max_cost {
                self.copier.next_ungathered = number;
                break;
            }
            // A copy has its partitions side by side already. Each pass would otherwise gather it again.
            if write.is_copy || write.is_set_aside {
                continue;
            }
            for row in self.logs.rows_of(number).filter(|row| self.is_worth_gathering(row)) {
                window.cost += cost(1, row.1.size.into());
                window.rows.push(row);
            }
        }
        window
    }

    fn is_worth_gathering(&self, &(partition, batch): &Row) -> bool {
        batch.size <= MAX_BATCH_BYTES
            && self.compaction_config(partition).is_some()
            && batch.end_offset() > self.logs.cleaned.first_dirty_offset(partition)
    }
}
