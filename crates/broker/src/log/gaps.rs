//! What a gap in the offsets of a log means.
//!
//! The cleaner leaves gaps, a follower copies them, and a power failure can shorten a segment.
//! Neither the topic's config nor a checkpoint tells these apart: the policy may have changed, and
//! Kafka's cleaner runs ahead of both checkpoints. So only a segment's own files prove a loss.

use super::LocalLog;
use super::files::{Files, OFFSET_INDEX, TIME_INDEX};
use crate::records::batch_fields;
use crate::storage::disk::{self, ReadMode, with_path};
use kafka_coordination::log::Segment;
use kafka_coordination::producer::RecordBatch;
use std::fs::File;
use std::io;
use std::ops::{ControlFlow, Range};

impl Files {
    /// Whether the files of the segment at `base` show that it had a record in the `gap` after it.
    pub(super) fn had_records(&self, base: i64, gap: &Range<i64>) -> io::Result<bool> {
        if self.sealed_ends.range(gap.start + 1..=gap.end).next().is_some() {
            return Ok(true);
        }
        // The size of an entry, and the position of its relative offset.
        for (extension, entry_bytes, at) in [
            (OFFSET_INDEX, Segment::OFFSET_ENTRY_BYTES, 0),
            (TIME_INDEX, Segment::TIME_ENTRY_BYTES, size_of::<i64>()),
        ] {
            let path = self.path(base, extension);
            let read_last = |file: File| {
                let last = (file.metadata()?.len() / entry_bytes as u64).saturating_sub(1);
                disk::read_at(&file, last * entry_bytes as u64, entry_bytes, ReadMode::Blocking)
            };
            let entry = disk::if_found(File::open(&path).and_then(read_last));
            let entry = entry.map_err(with_path(&path))?.unwrap_or_default();
            // Kafka pads an index with zeros.
            let is_entry = entry.len() == entry_bytes && entry.iter().any(|byte| *byte != 0);
            let relative = entry.get(at..).and_then(<[u8]>::first_chunk).filter(|_| is_entry);
            let offset = relative.map(|it| base.saturating_add(u32::from_be_bytes(*it).into()));
            if offset.is_some_and(|it| gap.contains(&it)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl LocalLog {
    /// The end of the last gap between `from` and the log start offset; `from` if there is none.
    ///
    /// The cleaner has been there, so each transaction before it has ended. Its marker may be gone
    /// while its batches are not: Kafka's cleaner ignores the aborts below the log start offset.
    pub(super) fn decided_until(&self, from: i64) -> io::Result<i64> {
        let (mut next, mut until) = (from.max(self.segments.first_base()), from);
        if next >= self.start_offset {
            return Ok(from);
        }
        self.segments.for_each_batch(from, |batch, _| {
            if let Some(first) = batch.base_offset.filter(|first| *first > next) {
                until = first;
            }
            next = batch.last_offset.saturating_add(1);
            let is_below_start = next < self.start_offset;
            Ok(if is_below_start { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        Ok(if next < self.start_offset { self.start_offset } else { until.min(self.start_offset) })
    }
}

/// A copy of a transaction's batch, whose replay restores its sequence but opens no transaction.
pub(super) fn without_transaction(batch: &RecordBatch<'_>) -> Option<Vec<u8>> {
    (batch.header().is_transactional && !batch.header().is_control).then(|| {
        let mut bytes = batch.bytes().to_vec();
        batch_fields::set_attributes(&mut bytes, batch_fields::TRANSACTIONAL_FLAG, 0);
        batch_fields::set_length_and_crc(&mut bytes);
        bytes
    })
}
