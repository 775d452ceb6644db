//! Finding a record by its timestamp.

use super::Log;
use crate::records::Records;
use bytes::Bytes;
use kafka_coordination::OffsetAndEpoch;
use kafka_coordination::producer::RecordBatch;

/// A timestamp search that runs without the log's lock, since it may decompress batches.
#[derive(Debug)]
pub(crate) struct TimestampSearch {
    batches: Vec<Bytes>,
    log_start_offset: i64,
    timestamp: i64,
    /// The memory limit for decompressing a batch.
    decompression_bytes: usize,
}

impl Log {
    /// Begins the search for the first record with this timestamp or a later one.
    pub(crate) fn find_timestamp(&self, timestamp: i64) -> TimestampSearch {
        let batches = &self.local.batches;
        // Take two batches: the matching records of the first may all be below the log start
        // offset.
        let indexes = batches.find_timestamp(timestamp).take(2);
        TimestampSearch {
            batches: indexes.filter_map(|index| batches.get(index)).collect(),
            log_start_offset: self.state.start_offset(),
            timestamp,
            decompression_bytes: self.local.resources.decompression_bytes,
        }
    }

    /// Begins the search for the first of the records with the largest timestamp.
    pub(crate) fn find_max_timestamp(&self) -> TimestampSearch {
        self.find_timestamp(self.local.batches.max_timestamp().unwrap_or(i64::MAX))
    }
}

impl TimestampSearch {
    /// The record's timestamp, offset and leader epoch.
    pub(crate) fn run(&self) -> Option<(i64, OffsetAndEpoch)> {
        self.batches.iter().find_map(|batch| {
            let batch = RecordBatch::read(batch).ok()?;
            let (header, mut records) =
                (batch.header(), Records::of(&batch, self.decompression_bytes));
            loop {
                let record = records.next_summary().ok()??;
                let offset = header.base_offset.saturating_add(record.offset_delta.into());
                let timestamp = record.timestamp.as_millis();
                if timestamp >= self.timestamp && offset >= self.log_start_offset {
                    let epoch = header.partition_leader_epoch;
                    return Some((timestamp, OffsetAndEpoch::new(offset, epoch)));
                }
            }
        })
    }
}
