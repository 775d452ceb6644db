//! A partition's log: the [`PartitionLog`] of `kafka_coordination`, which validates appends and
//! tracks offsets, and a [`LocalLog`], which stores whole record batches. With a log directory they
//! are in Kafka's files, and the page cache is their only cache. Without one they are in memory.
//!
//! | file | contains |
//! | --- | --- |
//! | [`segments`], [`reader`] | the bytes of the segments and their indexes, and reading them |
//! | [`sizes`] | how many bytes a waiting fetch could read |
//! | [`permit`] | the limit on the responses that wait for the disk |
//! | [`files`] | the folder, and the queue of its renames and deletions |
//! | [`local`], [`flush`], [`flush_interval`] | appends and rolls; what is fsynced, and when |
//! | [`shared_sync`] | the batches of a single node that await an fsync |
//! | [`follower`] | the `LogStorage` trait: a follower's appends and truncations, and the replay |
//! | [`retention`], [`compaction`] | removing records; replacing a log with a copy of the leader's |
//! | [`listing`], [`scan`], [`recovery`] | opening a folder |
//! | [`gaps`], [`indexes`] | which gaps are lost records; when rebuilt indexes are written |
//! | [`caught_up`] | when each replica of a compacted topic was last caught up |
//! | [`space`] | rejecting batches that do not fit in memory or on disk |

mod caught_up;
mod compaction;
mod config;
mod epochs;
mod files;
mod flush;
mod flush_interval;
mod follower;
mod gaps;
mod indexes;
mod listing;
mod local;
mod manager;
mod permit;
mod reader;
mod recovery;
mod retention;
mod scan;
mod segments;
mod shared_sync;
mod sizes;
mod snapshots;
mod space;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use caught_up::Occasion;
pub(crate) use compaction::{CopiedSegments, compact, reclaim};
pub(crate) use config::{LogConfig, LogContext};
pub(crate) use files::LogFolder;
pub(crate) use flush::{flush, flush_for_start_offset};
pub(crate) use flush_interval::flush_if_overdue;
pub(crate) use manager::{LogManager, Replica};
pub(crate) use permit::{DISK_PERMITS, DiskPermit};
pub(crate) use reader::{find_timestamp, read_blocking};
pub(crate) use recovery::{LastShutdown, RecoveryStats, VerifiedLog};
pub(crate) use shared_sync::sync_awaited;
pub(crate) use sizes::Positions;
pub(crate) use space::{LogResources, storage_error};

use crate::storage::Priority;
use files::Files;
use kafka_coordination::broker::{LogBatch, PartitionLog};
use kafka_coordination::producer::RecordBatch;
use kafka_coordination::{ErrorCode, Timestamp, TopicPartition};
use local::LocalLog;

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
        Self::with_files(partition, context, None)
    }

    /// An empty log on disk. Its folder is created with the first batch.
    pub(crate) fn create(
        partition: TopicPartition,
        context: &LogContext,
        folder: LogFolder,
    ) -> Self {
        Self::with_files(partition.clone(), context, Some(Files::new(folder, partition)))
    }

    fn with_files(partition: TopicPartition, context: &LogContext, files: Option<Files>) -> Self {
        let state = PartitionLog::new(partition, context.producers.clone());
        let mut log = Self { state, local: LocalLog::new(context, files) };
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
            let header = batch.header();
            let appended =
                local.append(batch.parts(), header, &batch.into(), batch.log(), priority, now);
            appended.map_err(|code| local.refusal(header, code))
        });
        self.update_usage();
        written
    }

    /// Appends a batch that already has its offset and leader epoch, ignoring the space limits.
    pub(crate) fn import(&mut self, bytes: &[u8], now: Timestamp) -> Result<(), ErrorCode> {
        let batch = RecordBatch::read(bytes).map_err(|error| error.code())?;
        self.local.append_unchanged(&batch, &self.state, Priority::Cleanup, now)?;
        self.state.replay(&batch, now).map_err(|error| error.code())
    }

    /// The total size of all segments, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.local.size()
    }

    pub(crate) fn update_config(&mut self, config: LogConfig) {
        self.local.config = config;
        if self.flush_deadline().is_some() {
            self.local.resources.wakeups.flush.notify_one();
        }
        self.update_usage();
    }

    /// Removes the producers that have expired.
    pub(crate) fn expire_producers(&mut self, now: Timestamp) {
        self.state.expire_producers(now);
        self.update_usage();
    }

    /// Closes the log without flushing it. Its files are no longer used.
    pub(crate) fn close(&mut self) {
        self.local.is_closed = true;
        self.local.files = None;
        self.local.segments.clear();
        self.update_usage();
    }
}
