//! The bytes of batches and snapshots of the metadata log.

use kafka_coordination::Timestamp;
use kafka_coordination::kraft::log::{ControlRecord, encode_control_batch, encode_data_batch};

const TIME: Timestamp = Timestamp::from_millis(0);

/// A data batch with these values.
pub(crate) fn batch(base_offset: i64, epoch: i32, values: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_data_batch(base_offset, epoch, TIME, values, &mut bytes).expect("there are values");
    bytes
}

/// A control batch with these records.
pub(crate) fn control_batch(base_offset: i64, epoch: i32, records: &[ControlRecord]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_control_batch(base_offset, epoch, TIME, records, &mut bytes).expect("there are records");
    bytes
}

/// A snapshot file with these values.
pub(crate) fn snapshot(values: &[Vec<u8>]) -> Vec<u8> {
    let header = ControlRecord::SnapshotHeader { last_contained_log_timestamp: TIME };
    let (mut bytes, mut offset) = (control_batch(0, 1, &[header]), 1);
    for chunk in values.chunks(10_000) {
        bytes.extend(batch(offset, 1, chunk));
        offset += i64::try_from(chunk.len()).expect("a chunk is small");
    }
    bytes.extend(control_batch(offset, 1, &[ControlRecord::SnapshotFooter]));
    bytes
}
