//! A coordinator's access to its partition: loading, appending, and change notifications.

use super::{Partition, Replicas};
use crate::console::RateLimitedWarning;
use crate::internal::{SHARE_STATE_TOPIC, is_internal};
use crate::log::{self, Log, StoreBatch};
use crate::records::compression::{self, invalid};
use crate::storage::Priority;
use crate::sync::lock;
use crate::tasks::block_if_large;
use kafka_coordination::ErrorCode;
use kafka_coordination::broker::{Decompress, LogError, PartitionLog};
use kafka_coordination::producer::{BatchHeader, RecordBatch, encode_records};
use std::io::{self, Read};
use std::sync::MutexGuard;

/// The maximum number of bytes that loading reads each time it locks the log.
const LOAD_BUFFER_BYTES: usize = 1 << 20;
/// A coordinator's log counts as full when it has no capacity for its largest batch plus this many
/// bytes.
const HEADROOM_BYTES: usize = 16 << 10;

static COMPACTION_FAILED_WARNING: RateLimitedWarning = RateLimitedWarning::new();

impl Partition {
    /// Polls a coordinator's shard, and appends its writes with this priority. Polls again while
    /// those appends advance the high watermark, so with a single replica the writes complete
    /// within the call. It sees the high watermark of the last [`with_log`](Self::with_log).
    pub(crate) fn poll<T>(
        &self,
        priority: Priority,
        mut poll: impl FnMut(&mut PartitionLog, StoreBatch<'_>) -> Option<T>,
    ) -> Option<T> {
        let mut log = self.log_with_capacity(Some(priority));
        loop {
            let end_offset = log.state.end_offset();
            let output = log.write(priority, self.replicas.timestamp(), &mut poll);
            let has_changed = log.state.end_offset() > end_offset
                && self.replicas.sync_replication(self.id, &mut log.state);
            if output.is_some() || !has_changed {
                return output;
            }
        }
    }

    /// Locks the log. If it is a full log of an internal topic, first tries to free space by
    /// compaction. `priority` is that of the write that needs the space.
    pub(super) fn log_with_capacity(&self, priority: Option<Priority>) -> MutexGuard<'_, Log> {
        let log = self.log();
        if !is_internal(&self.topic) || log.has_capacity(HEADROOM_BYTES) {
            return log;
        }
        drop(log);
        self.replicas.reclaim(priority);
        self.log()
    }

    /// Completes when the high watermark or the leader epoch has changed outside a
    /// [poll](Self::poll), even if the change happened before this call. Only one task may wait at
    /// a time.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Passes each batch to `on_batch`, up to the log end offset. Blocks the thread. The log is not
    /// locked while `on_batch` runs. An error message includes the segment.
    pub(crate) fn load(
        &self,
        mut on_batch: impl FnMut(&RecordBatch<'_>, Decompress<'_>) -> Result<(), LogError>,
    ) -> io::Result<()> {
        // Kafka compresses these batches if `offsets.topic.compression.codec` is set. The
        // decompressed size is not limited when loading.
        let mut decompress = |codec, bytes: &[u8]| {
            let mut records = Vec::new();
            compression::decompress(bytes, codec, usize::MAX).read_to_end(&mut records).ok()?;
            Some(records)
        };
        let mut offset = 0;
        loop {
            let slice = self.log().read(offset..i64::MAX, LOAD_BUFFER_BYTES, true);
            if slice.size == 0 {
                return Ok(());
            }
            offset = slice.end;
            for mut rest in slice.chunks.iter().map(|chunk| &chunk[..]) {
                while !rest.is_empty() {
                    let (batch, after) = RecordBatch::read_first(rest).map_err(invalid)?;
                    let corrupt =
                        |error| self.log().corruption_error_at(batch.header().base_offset, error);
                    on_batch(&batch, &mut decompress).map_err(corrupt)?;
                    rest = after;
                }
            }
        }
    }

    /// Appends keys and values that an earlier release stored elsewhere, before the coordinator is
    /// loaded. The space limits do not apply, since the data was already accepted.
    pub(crate) fn import_records(&self, records: &[(&[u8], &[u8])]) -> Result<(), ErrorCode> {
        let (mut log, now) = (self.log(), self.replicas.timestamp());
        let mut header = BatchHeader::new(now);
        header.base_offset = log.state.end_offset();
        header.partition_leader_epoch =
            log.state.leader_epoch().ok_or(ErrorCode::NotLeaderOrFollower)?;
        let records = records.iter().map(|(key, value)| (*key, Some(*value)));
        let batch = encode_records(header, records).map_err(|error| error.code())?;
        log.import(&batch, now)?;
        self.replicas.sync_replication(self.id, &mut log.state);
        Ok(())
    }
}

impl Replicas {
    /// Compacts the logs of the internal topics ahead of schedule, if that is worth its cost for a
    /// write of this priority. Most records in such a log are usually obsolete, so this frees space
    /// in a full log.
    pub(crate) fn reclaim(&self, priority: Option<Priority>) {
        for partition in self.internal_partitions() {
            if partition.topic.as_str() == SHARE_STATE_TOPIC {
                continue;
            }
            block_if_large(usize::MAX, || {
                // The write also waits for a scheduled compaction in progress, which may free
                // space.
                let _compacting = lock(&partition.compacting);
                let should_compact =
                    partition.log_with_current_hwm().is_worth_compacting_for_space(priority);
                if should_compact && let Err(error) = log::reclaim(&partition.log, self.timestamp())
                {
                    COMPACTION_FAILED_WARNING
                        .warn(format_args!("{} is not compacted: {error}", partition.topic));
                }
            });
        }
    }
}
