//! Writing batches to segments, and when snapshots of the producers are taken and deleted.
//!
//! A snapshot that cannot be written fails nothing: the next start replays more of the log.

use super::{Log, replacement};
use crate::storage::{Priority, disk};
use kafka_coordination::Timestamp;
use kafka_coordination::producer::BatchHeader;
use std::io;

/// The most batches between two snapshots. It bounds what is replayed after a crash.
const BATCHES: usize = 10_000;

impl Log {
    /// Writes a batch to the last segment, or to a new one if that is full.
    pub(super) fn write(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        priority: Priority,
        now: Timestamp,
    ) -> io::Result<()> {
        if self.is_full(header, batch.len()) {
            self.roll(priority, now)?;
        }
        if let (Some(files), Some(segment)) = (&self.files, self.segments.last()) {
            files.append(segment, self.segments.last_bytes(), batch, priority)?;
        }
        self.segments.grow(batch.len(), now);
        Ok(())
    }

    /// Whether this batch needs a new segment, for the size or the age of the last one.
    fn is_full(&self, header: &BatchHeader, bytes: usize) -> bool {
        let Some(segment) = self.segments.last() else { return true };
        let is_large = self.segments.last_bytes() + bytes as u64 > self.segment_bytes() as u64;
        let first = self.batches.timestamp_at(segment).filter(|first| *first >= 0);
        let span = first.map_or(0, |first| header.max_timestamp.as_millis().saturating_sub(first));
        is_large || span > self.rules.segment_ms
    }

    /// Begins the next segment, unless the last one is empty.
    pub(super) fn roll(&mut self, priority: Priority, now: Timestamp) -> io::Result<()> {
        let end = self.end();
        if self.segments.last() == Some(end) {
            return Ok(());
        }
        if let Some(files) = &self.files {
            files.create(end, priority)?;
            self.producers.set_map_end_offset(end);
            self.take_snapshot();
        }
        self.begin_segment(end, now);
        Ok(())
    }

    pub(super) fn begin_segment(&mut self, base: i64, now: Timestamp) {
        self.batches.end_piece();
        self.segments.begin(base, now);
    }

    /// Counts a batch, and takes a snapshot if it is time.
    pub(super) fn count_for_snapshot(&mut self) {
        self.batches_since_snapshot += 1;
        if self.batches_since_snapshot >= BATCHES {
            self.save_producers();
        }
    }

    /// Takes a snapshot of the end, in the place of the last one that belongs to no segment.
    pub(super) fn save_producers(&mut self) {
        self.take_snapshot();
        // What cannot be deleted now is at the next start.
        let _ = self.drop_stray_snapshots();
    }

    /// Deletes the segments below the start of the log, with their snapshots.
    pub(super) fn delete_segments(&mut self) -> io::Result<()> {
        if self.is_compacting {
            return Ok(());
        }
        while let Some(segment) = self.segments.first_below(self.start()) {
            if let Some(files) = &self.files {
                replacement::finish(files)?;
                files.delete(segment)?;
            }
            self.segments.remove_first();
            if self.producers.forget_snapshot(segment) {
                self.delete_snapshots(&[segment])?;
            }
        }
        Ok(())
    }

    /// Takes a snapshot, unless the last one covers as much.
    fn take_snapshot(&mut self) {
        self.batches_since_snapshot = 0;
        if let Some(offset) = self.producers.snapshot_due() {
            self.write_snapshot(offset);
        }
    }

    pub(super) fn write_snapshot(&mut self, offset: i64) {
        let Some(files) = &self.files else { return };
        let mut bytes = Vec::new();
        self.producers.encode_snapshot(&mut bytes);
        if disk::replace(&files.snapshot(offset), &bytes).is_ok() {
            self.producers.snapshot_written(offset);
        }
    }

    /// Keeps of the snapshots that belong to no segment the newest.
    pub(super) fn drop_stray_snapshots(&mut self) -> io::Result<()> {
        let stray = self.producers.forget_stray_snapshots(self.segments.bases().iter().copied());
        self.delete_snapshots(&stray)
    }

    pub(super) fn delete_snapshots(&self, offsets: &[i64]) -> io::Result<()> {
        self.files.as_ref().map_or(Ok(()), |files| files.delete_snapshots(offsets))
    }
}
