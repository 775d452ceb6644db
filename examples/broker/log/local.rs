//! The stored batches of a log, and appending to them. Kafka: `LocalLog`.

use super::batches::Batches;
use super::epochs::EpochCheckpoint;
use super::files::Files;
use super::segments::Segments;
use super::space::{DirtyAppends, ResourceUsage, storage_error};
use super::{LogConfig, LogContext, LogResources, replacement};
use crate::storage::Priority;
use bytes::Bytes;
use kafka_coordination::broker::PartitionLog;
use kafka_coordination::log::{self, BatchSummary};
use kafka_coordination::producer::{BatchHeader, ProducerEntry, RecordBatch};
use kafka_coordination::{ErrorCode, Timestamp};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

/// The batches, segments and files of a log.
#[derive(Debug)]
pub(super) struct LocalLog {
    pub(super) batches: Batches,
    pub(super) segments: Segments,
    pub(super) config: LogConfig,
    pub(super) resources: Arc<LogResources>,
    pub(super) usage: ResourceUsage,
    pub(super) dirty_appends: DirtyAppends,
    pub(super) files: Option<Files>,
    pub(super) epochs: EpochCheckpoint,
    /// The persisted log start offset: records below it are deleted or skipped by recovery.
    pub(super) stored_start_offset: i64,
    /// The offsets of the producer snapshots.
    pub(super) snapshots: BTreeSet<i64>,
    pub(super) batches_since_snapshot: usize,
    /// The offset of the last batch, if it is a marker that the transaction index may lack.
    pub(super) unindexed_marker: Option<i64>,
    /// The first dirty offset. Compaction has cleaned the log below it.
    pub(super) first_dirty_offset: i64,
    /// The end offset of a running compaction. No segment below it is deleted or truncated.
    pub(super) compacting_until: Option<i64>,
    /// Whether a batch has failed a compaction, so that the log is no longer compacted.
    pub(super) is_uncleanable: bool,
    /// Whether a truncation has failed halfway. Nothing is appended until a truncation succeeds.
    pub(super) is_half_truncated: bool,
    pub(super) is_closed: bool,
}

impl LocalLog {
    /// Creates an empty log without files that starts at `start_offset`.
    pub(super) fn new(context: &LogContext, start_offset: i64) -> Self {
        Self {
            batches: Batches::new(start_offset, &context.resources.record_memory),
            segments: Segments::default(),
            config: context.config.clone(),
            resources: Arc::clone(&context.resources),
            usage: ResourceUsage::of(&context.resources),
            dirty_appends: DirtyAppends::default(),
            files: None,
            epochs: EpochCheckpoint::default(),
            stored_start_offset: start_offset,
            snapshots: BTreeSet::new(),
            batches_since_snapshot: 0,
            unindexed_marker: None,
            first_dirty_offset: start_offset,
            compacting_until: None,
            is_uncleanable: false,
            is_half_truncated: false,
            is_closed: false,
        }
    }

    pub(super) fn start(&self) -> i64 {
        self.batches.start()
    }

    /// The offset after the last batch. It is below the log end offset after a truncation into a
    /// gap that compaction has left.
    pub(super) fn end(&self) -> i64 {
        self.batches.end()
    }

    /// Stores a batch. On error readers see no change. `state` does not include the batch yet.
    pub(super) fn append(
        &mut self,
        bytes: Bytes,
        header: &BatchHeader,
        state: &PartitionLog,
        priority: Priority,
        now: Timestamp,
    ) -> Result<(), ErrorCode> {
        if self.is_closed {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        if self.is_half_truncated {
            return Err(ErrorCode::KafkaStorageError);
        }
        self.update_txn_index(state);
        let priority = self.reserved_space_priority(&bytes, header, state).unwrap_or(priority);
        self.check_space(bytes.len(), priority, state)?;
        let (summary, config) =
            (BatchSummary::read(&bytes).map_err(|error| error.code())?, self.topic_config());
        if self.segments.active().is_none_or(|it| it.should_roll(&summary, &config, now)) {
            self.roll(state, priority, now).map_err(|error| storage_error(&error))?;
        }
        self.write(&bytes, header, state, priority).map_err(|error| storage_error(&error))?;
        self.segments.append(&summary, &config, now);
        self.dirty_appends.add(bytes.len(), priority);
        self.unindexed_marker = header.is_control.then_some(header.base_offset);
        self.batches_since_snapshot += 1;
        self.batches.push(bytes, header);
        Ok(())
    }

    /// Returns the priority with which a marker or a coordinator's tombstones may use reserved
    /// space when storage is full; `None` for other batches.
    fn reserved_space_priority(
        &self,
        bytes: &[u8],
        header: &BatchHeader,
        state: &PartitionLog,
    ) -> Option<Priority> {
        if header.is_control {
            let producer = state.producers().producer(header.producer_id);
            let is_in_txn = producer.and_then(ProducerEntry::current_transaction).is_some();
            return Some(if is_in_txn { Priority::Cleanup } else { Priority::FencingMarker });
        }
        if !self.resources.is_internal {
            return None;
        }
        let mut records = RecordBatch::read(bytes).and_then(|batch| batch.records()).ok()?;
        let has_tombstone = records.any(|record| record.is_ok_and(|it| it.value.is_none()));
        has_tombstone.then_some(Priority::Cleanup)
    }

    /// Writes a batch to the active segment.
    fn write(
        &mut self,
        bytes: &[u8],
        header: &BatchHeader,
        state: &PartitionLog,
        priority: Priority,
    ) -> io::Result<()> {
        self.take_periodic_snapshot(state);
        self.store_epoch(header, priority)?;
        match (&self.files, self.segments.active_base()) {
            (Some(files), Some(segment)) => {
                files.append(segment, self.segments.active_bytes(), bytes, priority)
            }
            _ => Ok(()),
        }
    }

    /// The topic's configs, with the size at which a segment is rolled here: an index has 31 bits
    /// for a position, and compaction holds a copy of one segment in memory.
    pub(super) fn topic_config(&self) -> log::LogConfig {
        let mut config = self.config.topic;
        config.segment_bytes = config.segment_bytes.min(i32::MAX.unsigned_abs().into());
        if config.compact {
            config.segment_bytes = config.segment_bytes.min(self.resources.compaction_bytes as u64);
        }
        config
    }

    /// Rolls a new segment and takes a producer snapshot, unless the active segment is empty.
    pub(super) fn roll(
        &mut self,
        state: &PartitionLog,
        priority: Priority,
        now: Timestamp,
    ) -> io::Result<()> {
        let end = self.end();
        if self.segments.active_base() == Some(end) {
            return Ok(());
        }
        if let Some(files) = &self.files {
            files.create(end, priority)?;
            self.take_snapshot(state);
        }
        self.begin_segment(end, now);
        Ok(())
    }

    pub(super) fn begin_segment(&mut self, base: i64, now: Timestamp) {
        self.batches.concatenate_tail();
        self.segments.begin(base, now);
    }

    /// Deletes the segments below the log start offset, with their snapshots.
    pub(super) fn delete_old_segments(&mut self) -> io::Result<()> {
        if self.compacting_until.is_some() {
            return Ok(());
        }
        while let Some(segment) = self.segments.first_below(self.start()) {
            if let Some(files) = &self.files {
                // Complete an interrupted swap of compacted segments first.
                replacement::finish(files)?;
                files.delete(segment)?;
            }
            self.segments.replace(segment..segment + 1, None);
            self.delete_snapshots(|offset| offset <= segment)?;
        }
        Ok(())
    }
}
