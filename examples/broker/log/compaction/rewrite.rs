//! Re-encodes batches from which records were removed. Offsets and sequence numbers are preserved.

use crate::records::{self, batch_fields};
use kafka_coordination::producer::{Record, RecordBatch, TimestampType};
use std::io;

/// The attribute that marks the base timestamp as the delete horizon of tombstones and markers.
const DELETE_HORIZON_FLAG: i16 = 1 << 6;
const NO_TIMESTAMP: i64 = -1;

/// The time after which tombstones and markers may be removed, if it is set.
pub(super) fn delete_horizon(batch: &[u8]) -> Option<i64> {
    let attributes = i16::from_be_bytes(batch_fields::ATTRIBUTES.get(batch));
    let has_horizon = attributes & DELETE_HORIZON_FLAG != 0;
    has_horizon.then(|| i64::from_be_bytes(batch_fields::BASE_TIMESTAMP.get(batch)))
}

/// Returns the batch without its records.
pub(super) fn without_records(batch: &[u8]) -> Vec<u8> {
    let mut empty_batch = batch.get(..batch_fields::HEADER_BYTES).unwrap_or_default().to_vec();
    batch_fields::set_attributes(
        &mut empty_batch,
        batch_fields::COMPRESSION_MASK | DELETE_HORIZON_FLAG,
        0,
    );
    batch_fields::BASE_TIMESTAMP.set(&mut empty_batch, NO_TIMESTAMP.to_be_bytes());
    batch_fields::RECORD_COUNT.set(&mut empty_batch, 0_i32.to_be_bytes());
    batch_fields::set_length_and_crc(&mut empty_batch);
    empty_batch
}

/// Re-encodes the batch with its retained records, of which there must be at least one. Sets the
/// delete horizon if `horizon` is given.
pub(super) fn with_records(
    batch: &RecordBatch<'_>,
    should_retain: impl Fn(&Record<'_>) -> bool,
    horizon: Option<i64>,
    max_growth: usize,
) -> io::Result<Vec<u8>> {
    let header = batch.header();
    let base_timestamp = horizon.unwrap_or_else(|| header.base_timestamp.as_millis());
    let (mut count, mut max_timestamp) = (0_i32, NO_TIMESTAMP);
    let mut bytes = records::rewrite(batch, header.compression, max_growth, |record, out| {
        if should_retain(record) {
            let timestamp = record.timestamp.as_millis();
            records::put_record(
                out,
                record,
                timestamp.wrapping_sub(base_timestamp),
                record.offset_delta,
            );
            (count, max_timestamp) = (count + 1, max_timestamp.max(timestamp));
        }
    })?;
    if let Some(horizon) = horizon {
        batch_fields::set_attributes(&mut bytes, DELETE_HORIZON_FLAG, DELETE_HORIZON_FLAG);
        batch_fields::BASE_TIMESTAMP.set(&mut bytes, horizon.to_be_bytes());
    }
    if header.timestamp_type == TimestampType::CreateTime {
        batch_fields::MAX_TIMESTAMP.set(&mut bytes, max_timestamp.to_be_bytes());
    }
    batch_fields::RECORD_COUNT.set(&mut bytes, count.to_be_bytes());
    batch_fields::set_length_and_crc(&mut bytes);
    Ok(bytes)
}
