//! What a log drops at its start: for its size, for its age, or because a client asks for it.

use super::Log;
use super::space::storage_error;
use crate::batch::Refusal;
use crate::storage::Priority;
use kafka_coordination::{ErrorCode, Timestamp};
use std::io;

/// Stands for the end of the log.
const ALL: i64 = -1;
const NO_TIMESTAMP: i64 = -1;

impl Log {
    /// Drops the oldest batches from memory while the log is over `retention.bytes`.
    pub(super) fn retain_batches(&mut self) {
        if let Some(bytes) = self.rules.retention_bytes {
            self.batches.retain(bytes);
        }
    }

    /// Deletes what is over the log's retention in size or age. The start may have moved even if
    /// files cannot be deleted.
    pub(crate) fn enforce_retention(&mut self, now: Timestamp) -> io::Result<()> {
        if self.is_deleted {
            return Ok(());
        }
        self.retain_batches();
        let start = self.expired_until(now);
        if start > self.start() {
            // Some producers are known only from the records that go.
            self.save_producers();
        }
        self.begin_at(start, now)
    }

    /// The end of the segments, from the first one on, whose records have all reached their age.
    fn expired_until(&self, now: Timestamp) -> i64 {
        let mut start = self.start();
        let Some(age) = self.rules.retention_ms else { return start };
        let oldest = now.as_millis().saturating_sub(age);
        let ends = self.segments.bases().iter().skip(1).copied().chain([self.end()]);
        for (end, modified) in ends.zip(self.segments.modified()) {
            let largest = match self.batches.max_timestamp_within(start..end) {
                // As in Kafka, records without timestamps are as old as their file.
                NO_TIMESTAMP => modified.as_millis(),
                largest => largest,
            };
            if largest >= oldest {
                break;
            }
            start = start.max(end);
        }
        start
    }

    /// Deletes the records below an offset, as a client asks for. Returns the log start offset.
    pub(crate) fn delete_records(&mut self, before: i64, now: Timestamp) -> Result<i64, Refusal> {
        if !self.rules.may_delete {
            let text = "the topic's cleanup.policy keeps its records";
            return Err(Refusal::new(ErrorCode::PolicyViolation, text));
        }
        let before = if before == ALL { self.end() } else { before };
        if !(0..=self.end()).contains(&before) {
            let text = "the log does not reach to this offset";
            return Err(Refusal::new(ErrorCode::OffsetOutOfRange, text));
        }
        if before > self.start() {
            self.save_producers();
            let stored = self.files.as_ref().map_or(Ok(()), |files| files.write_start(before));
            stored.map_err(|error| storage_error(&error))?;
            // The records are deleted. The next retention check removes files that are left.
            let _ = self.begin_at(before, now);
        }
        Ok(self.start())
    }

    /// Moves the start of the log, and then deletes the segments below it.
    pub(super) fn begin_at(&mut self, start: i64, now: Timestamp) -> io::Result<()> {
        self.batches.begin_at(start);
        self.aborted.forget_before(start);
        self.producers.on_log_start(start);
        self.account();
        self.delete_segments()?;
        if start == self.end() && self.segments.last_bytes() > 0 {
            // An empty segment keeps the end offset when the last records go.
            self.roll(Priority::Release, now)?;
            self.delete_segments()?;
        }
        Ok(())
    }
}
