//! Writing record batches.

use alloc::vec::Vec;

use super::batch_header::{BATCH_HEADER_SIZE, BatchHeader, Compression, set_length_and_crc};
#[cfg(feature = "coordinators")]
use super::reader::Reader;
use super::record_batch::RecordBatchError;
use super::writer::put_varint;
#[cfg(feature = "coordinators")]
use super::writer::put_varlong;

/// The length that encodes null.
const NULL_LENGTH: i32 = -1;

/// The size of a zigzag varint.
const fn varint_size(value: i32) -> i32 {
    let bits = ((value << 1) ^ (value >> (i32::BITS - 1))).cast_unsigned() | 1;
    (bits.ilog2() / 7 + 1).cast_signed()
}

/// Writes a record with timestamp delta 0 and no headers. Returns `None`, and writes nothing, if
/// the record's size overflows an `i32`.
pub(crate) fn put_record(
    offset_delta: i32,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    out: &mut Vec<u8>,
) -> Option<()> {
    let length = |field: Option<&[u8]>| match field {
        Some(bytes) => i32::try_from(bytes.len()).ok(),
        None => Some(NULL_LENGTH),
    };
    let (key_length, value_length) = (length(key)?, length(value)?);
    // Attributes, timestamp delta and the number of headers take a byte each.
    let size = 3 + [offset_delta, key_length, value_length].map(varint_size).iter().sum::<i32>();
    let size = size.checked_add(key_length.max(0))?.checked_add(value_length.max(0))?;
    put_varint(size, out);
    out.extend_from_slice(&[0, 0]);
    put_varint(offset_delta, out);
    for (length, field) in [(key_length, key), (value_length, value)] {
        put_varint(length, out);
        out.extend_from_slice(field.unwrap_or_default());
    }
    out.push(0);
    Some(())
}

/// Writes a copy of a record with another timestamp delta. `record` follows its length, and may lack
/// `missing_bytes` at its end, which the caller appends. Returns `None`, and writes nothing, if the
/// record's size overflows an `i32`.
#[cfg(feature = "coordinators")]
#[inline]
pub(crate) fn put_record_with_timestamp_delta(
    record: &[u8],
    missing_bytes: usize,
    timestamp_delta: i64,
    out: &mut Vec<u8>,
) -> Option<()> {
    // The record has been read, so it has both fields.
    let mut fields = Reader::new(record);
    fields.int8("record attributes").ok()?;
    fields.varlong("timestamp delta").ok()?;
    let bits = ((timestamp_delta << 1) ^ (timestamp_delta >> (i64::BITS - 1))).cast_unsigned() | 1;
    let delta_size = (bits.ilog2() / 7 + 1) as usize;
    put_varint(i32::try_from(1 + delta_size + fields.len() + missing_bytes).ok()?, out);
    // No attribute of a record is in use.
    out.push(0);
    put_varlong(timestamp_delta, out);
    out.extend_from_slice(fields.rest());
    Some(())
}

/// Encodes key-value records as one batch, as a coordinator appends it to its log. A tombstone has
/// no value. O(bytes).
///
/// The records get the header's base timestamp. The header's record count, last offset delta and
/// maximum timestamp are derived from the records, and the batch is uncompressed.
///
/// ```
/// use kafka_coordination::Timestamp;
/// use kafka_coordination::producer::{BatchHeader, RecordBatch, RecordBatchError, encode_records};
///
/// let header = BatchHeader::new(Timestamp::from_millis(1_000));
/// let records: [(&[u8], Option<&[u8]>); 2] = [(b"kept", Some(b"value")), (b"forgotten", None)];
/// let bytes = encode_records(header, records)?;
/// let batch = RecordBatch::read(&bytes)?;
/// assert_eq!(batch.header().last_offset(), 1);
/// let mut records = batch.records()?;
/// assert_eq!(records.next().transpose()?.and_then(|record| record.value), Some(&b"value"[..]));
/// assert_eq!(records.next().transpose()?.map(|record| record.value), Some(None));
/// # Ok::<(), RecordBatchError>(())
/// ```
///
/// # Errors
/// [`RecordBatchError::TooLarge`], and [`RecordBatchError::Count`] if there are no records.
pub fn encode_records<'a>(
    header: BatchHeader,
    records: impl IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>,
) -> Result<Vec<u8>, RecordBatchError> {
    let mut batch = Vec::from([0; BATCH_HEADER_SIZE]);
    let mut count = 0;
    for (key, value) in records {
        let too_large = RecordBatchError::TooLarge {
            bytes: batch
                .len()
                .saturating_add(key.len())
                .saturating_add(value.map_or(0, <[u8]>::len)),
        };
        put_record(count, Some(key), value, &mut batch).ok_or(too_large)?;
        // Each record takes several bytes, so the length overflows before the count.
        i32::try_from(batch.len()).map_err(|_| too_large)?;
        count += 1;
    }
    if count == 0 {
        return Err(RecordBatchError::Count { count, last_offset_delta: 0, bytes: 0 });
    }
    let header = BatchHeader {
        compression: Compression::None,
        last_offset_delta: count - 1,
        max_timestamp: header.base_timestamp,
        count,
        ..header
    };
    if let Some(target) = batch.first_chunk_mut() {
        *target = header.to_bytes();
    }
    set_length_and_crc(&mut batch);
    Ok(batch)
}
