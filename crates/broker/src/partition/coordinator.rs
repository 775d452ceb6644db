//! A coordinator's access to its partition: loading, appending, and change notifications.

use super::Partition;
use crate::log::{StoreBatch, read_blocking, storage_error};
use crate::storage::Priority;
use kafka_coordination::ErrorCode;
use kafka_coordination::broker::{Decompress, LogError, PartitionLog};
use kafka_coordination::codecs::Codecs;
use kafka_coordination::producer::{BatchHeader, RecordBatch, encode_records};
use std::io;

/// The maximum number of bytes that loading reads at a time.
const LOAD_BUFFER_BYTES: usize = 1 << 20;

impl Partition {
    /// Polls a coordinator's shard, and appends its writes with this priority. Polls again while
    /// those appends advance the high watermark, so with a single replica the writes complete
    /// within the call, unless they await an fsync. It sees the high watermark of the last [`with_log`](Self::with_log).
    pub(crate) fn poll<T>(
        &self,
        priority: Priority,
        mut poll: impl FnMut(&mut PartitionLog, StoreBatch<'_>) -> Option<T>,
    ) -> Option<T> {
        let mut log = self.log();
        loop {
            let end_offset = log.state.end_offset();
            let output = log.write(priority, self.replicas.timestamp(), &mut poll);
            let has_changed = log.state.end_offset() > end_offset && {
                self.hold_until_synced(&mut log);
                self.replicas.sync_replication(self.id, &mut log.state)
            };
            if output.is_some() || !has_changed {
                return output;
            }
        }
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
        let codecs = Codecs::new(usize::MAX);
        let mut decompress = |codec, bytes: &[u8]| codecs.decompress_to_vec(codec, bytes).ok();
        let mut offset = self.log().state.start_offset();
        loop {
            let bytes = read_blocking(&self.log, offset..i64::MAX, LOAD_BUFFER_BYTES, true)?;
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                let replayed = RecordBatch::read_first(rest).map_err(LogError::from).and_then(
                    |(batch, after)| {
                        batch.check_checksum()?;
                        on_batch(&batch, &mut decompress)?;
                        Ok((batch.header().last_offset() + 1, after))
                    },
                );
                let at = rest.first_chunk().map_or(offset, |it| i64::from_be_bytes(*it));
                (offset, rest) =
                    replayed.map_err(|error| self.log().replay_error(at, rest, error))?;
            }
            if bytes.is_empty() {
                return Ok(());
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
        self.hold_until_synced(&mut log);
        self.replicas.sync_replication(self.id, &mut log.state);
        drop(log);
        // The caller deletes the other copy.
        self.sync().map_err(|error| storage_error(&error))
    }
}
