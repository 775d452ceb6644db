//! The state machine that committed records are applied to. It keeps every record, in order.
//!
//! A real state machine keeps only the state that results from the records. This one lets tests
//! check that no record was lost, duplicated or reordered. Its snapshot contains all records. That
//! is right for the records of `--load`, but not for cluster metadata, whose transaction records do
//! not belong in a snapshot. So a node whose peers are Kafka's controllers must not take snapshots.

#[cfg(test)]
mod tests;

use bytes::Bytes;
use kafka_coordination::Timestamp;
use kafka_coordination::kraft::log::{
    BatchError, EncodeError, MetadataSnapshotError, OffsetAndEpoch, SnapshotHeader, SnapshotReader,
    decode_log_batches, encode_data_batch, encode_snapshot_footer, encode_snapshot_header,
};
use kafka_coordination::kraft::message::LogBatch;

/// The maximum number of records in one batch of a snapshot.
const MAX_BATCH_RECORDS: usize = 1_000;

/// The maximum size of the records in one batch of a snapshot. A single record may exceed it.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// The state after applying the log up to an offset.
#[derive(Debug, Default)]
pub(crate) struct StateMachine {
    next_offset: i64,
    records: Vec<Bytes>,
}

impl StateMachine {
    /// Returns the next offset to apply.
    pub(crate) const fn next_offset(&self) -> i64 {
        self.next_offset
    }

    /// The values of all records.
    pub(crate) fn records(&self) -> &[Bytes] {
        &self.records
    }

    /// Applies a committed batch of the log, unless it was applied before.
    pub(crate) fn apply(&mut self, batch: &LogBatch) -> Result<(), BatchError> {
        if batch.base_offset >= self.next_offset {
            // A value shares the buffer that was read, which can be far larger than the batch.
            self.records.extend(batch.values()?.iter().map(|value| Bytes::copy_from_slice(value)));
            self.next_offset = batch.last_offset.saturating_add(1);
        }
        Ok(())
    }

    /// Replaces the state by a snapshot.
    pub(crate) fn load(
        &mut self,
        id: OffsetAndEpoch,
        bytes: &Bytes,
    ) -> Result<(), MetadataSnapshotError> {
        // Only this reader checks that the snapshot is complete.
        SnapshotReader::open(bytes)?.control_records()?;
        let mut records = Vec::new();
        for batch in decode_log_batches(bytes) {
            records.extend(batch?.values()?);
        }
        *self = Self { next_offset: id.offset, records };
        Ok(())
    }

    /// Encodes a snapshot whose end offset is the next offset to apply.
    pub(crate) fn snapshot(
        &self,
        header: &SnapshotHeader,
        epoch: i32,
        now: Timestamp,
    ) -> Result<Vec<u8>, EncodeError> {
        let mut bytes = Vec::new();
        let mut base_offset = encode_snapshot_header(header, epoch, now, &mut bytes)?;
        let mut rest = self.records.as_slice();
        while !rest.is_empty() {
            let (batch, after) = rest.split_at(batch_record_count(rest));
            encode_data_batch(base_offset, epoch, now, batch, &mut bytes)?;
            base_offset += i64::try_from(batch.len()).unwrap_or(i64::MAX);
            rest = after;
        }
        encode_snapshot_footer(base_offset, epoch, now, &mut bytes)?;
        Ok(bytes)
    }
}

/// Returns how many of these records fit into one batch, at least one.
fn batch_record_count(records: &[Bytes]) -> usize {
    let mut bytes = 0;
    let first_excess = records.iter().take(MAX_BATCH_RECORDS).position(|record| {
        bytes += record.len();
        bytes > MAX_BATCH_BYTES
    });
    first_excess.unwrap_or(MAX_BATCH_RECORDS).clamp(1, records.len())
}
