//! A partition's log: the [`PartitionLog`] of `kafka_coordination`, which validates appends and
//! tracks offsets, and a [`LocalLog`], which stores whole record batches. All batches are in
//! memory. With `--data-dir` they are also in files, from which [`recovery`] reopens the log.
//!
//! [`local`] appends batches. [`follower`] implements the `LogStorage` trait, through which a
//! follower's log is appended to and truncated. [`retention`] and [`compaction`] remove records,
//! [`replacement`] replaces old segments with their compacted copy, and [`space`] rejects batches
//! that do not fit in memory or on disk.

mod batches;
mod compaction;
mod config;
mod epochs;
mod files;
mod follower;
mod index;
mod local;
mod manager;
mod recovery;
mod replacement;
mod retention;
mod search;
mod segments;
mod snapshots;
mod space;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use batches::LogSlice;
pub(crate) use compaction::{compact, reclaim};
pub(crate) use config::{LogConfig, LogContext};
pub(crate) use manager::{LogManager, UnopenedLog};
pub(crate) use recovery::{RecoveryStats, VerifiedLog};
pub(crate) use search::find_timestamp;
pub(crate) use space::LogResources;

use crate::storage::Priority;
use bytes::Bytes;
use kafka_coordination::broker::{LogBatch, PartitionLog};
use kafka_coordination::producer::RecordBatch;
use kafka_coordination::{ErrorCode, Timestamp, TopicPartition};
use local::LocalLog;
use std::io;
use std::ops::Range;

/// Stores a batch that a [`PartitionLog`] appends.
pub(crate) type StoreBatch<'a> = &'a mut dyn FnMut(&LogBatch<'_>) -> Result<(), ErrorCode>;

/// One replica's records, producers and offsets.
#[derive(Debug)]
pub(crate) struct Log {
    pub(crate) state: PartitionLog,
    local: LocalLog,
}

impl Log {
    /// An empty log, in memory.
    pub(crate) fn new(partition: TopicPartition, context: &LogContext) -> Self {
        let state = PartitionLog::new(partition, context.producers.clone());
        let mut log = Self { state, local: LocalLog::new(context, 0) };
        log.update_producer_limit();
        log
    }

    /// Calls `write` to append batches as the leader. `priority` determines how much memory and
    /// disk reserve the batches may use. Markers and tombstones have their own priority.
    pub(crate) fn write<T>(
        &mut self,
        priority: Priority,
        now: Timestamp,
        write: impl FnOnce(&mut PartitionLog, StoreBatch<'_>) -> T,
    ) -> T {
        self.update_producer_limit();
        let Self { state, local } = self;
        let written = write(state, &mut |batch| {
            let bytes = batch.parts().concat().into();
            local.append(bytes, batch.header(), batch.log(), priority, now)
        });
        local.update_txn_index(state);
        self.update_usage();
        written
    }

    /// Appends a batch that already has its offset and leader epoch, ignoring the space limits.
    pub(crate) fn import(&mut self, bytes: &[u8], now: Timestamp) -> Result<(), ErrorCode> {
        let batch = RecordBatch::read(bytes).map_err(|error| error.code())?;
        let bytes = Bytes::copy_from_slice(bytes);
        self.local.append(bytes, batch.header(), &self.state, Priority::Cleanup, now)?;
        self.state.replay(&batch, now).map_err(|error| error.code())
    }

    /// Reads whole batches, from the batch that contains `offsets.start` to the last batch that
    /// ends within `offsets`. With `min_one_batch` the first batch may exceed `max_bytes`.
    pub(crate) fn read(
        &self,
        offsets: Range<i64>,
        max_bytes: usize,
        min_one_batch: bool,
    ) -> LogSlice {
        self.local.batches.read(offsets.start, offsets.end, max_bytes, min_one_batch)
    }

    /// The total size of all batches, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.local.batches.size()
    }

    pub(crate) fn update_config(&mut self, config: LogConfig) {
        if config.max_bytes != self.local.config.max_bytes {
            // After an error, the next retention check stores it.
            let _ = self.store_start_offset();
        }
        self.local.config = config;
        self.update_usage();
    }

    /// Removes the producers that have expired.
    pub(crate) fn expire_producers(&mut self, now: Timestamp) {
        self.state.expire_producers(now);
        self.update_usage();
    }

    /// Stores the log start offset, and fsyncs all files of the log.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        // After an error, recovery computes it from the retention.
        let _ = self.store_start_offset();
        self.local.files.as_ref().map_or(Ok(()), files::Files::sync)
    }

    /// Closes the log. Its files are kept and no longer modified.
    pub(crate) fn close(&mut self) {
        self.local.is_closed = true;
        self.local.files = None;
        self.update_usage();
    }
}
