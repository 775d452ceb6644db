//! Record batches: the bytes that Kafka's own classes write, the batches of another encoder, and
//! malformed bytes.

#[cfg(feature = "wire")]
mod encoder;
mod kafka;
mod malformed;
mod reading;
mod round_trips;

use kafka_coordination::producer::{
    Compression, ProducerBatch, RecordBatch, RecordBatchError as Error,
};

fn bytes(hex: &str) -> Vec<u8> {
    let byte = |position: usize| u8::from_str_radix(&hex[position..position + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(byte).collect()
}

/// Reads and validates a batch and returns its producer fields. Asserts that nothing is allocated.
fn read(bytes: &[u8]) -> Result<ProducerBatch, Error> {
    let mut result = None;
    let memory = allocation_counter::measure(|| {
        result = Some(RecordBatch::read(bytes).and_then(|batch| {
            batch.check_checksum()?;
            let producer_batch = batch.producer_batch()?;
            if batch.header().compression == Compression::None {
                batch.records()?.try_for_each(|record| record.map(drop))?;
            }
            Ok(producer_batch)
        }));
    });
    assert_eq!(memory.count_total, 0);
    result.unwrap()
}

/// Returns the batch with `replacement` written at position `position`, and a corrected checksum.
fn with_bytes_at(hex: &str, position: usize, replacement: &[u8]) -> Vec<u8> {
    let mut bytes = bytes(hex);
    bytes[position..position + replacement.len()].copy_from_slice(replacement);
    fix_length_and_checksum(bytes)
}

/// Recomputes the length and the checksum of a batch.
fn fix_length_and_checksum(mut bytes: Vec<u8>) -> Vec<u8> {
    let length = u32::try_from(bytes.len() - 12).unwrap();
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    let checksum = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&checksum.to_be_bytes());
    bytes
}

/// Returns the commit marker of producer 4001, with its record replaced by `record`.
fn with_record(record: &[u8]) -> Vec<u8> {
    fix_length_and_checksum([&bytes(kafka::COMMIT)[..61], record].concat())
}

/// The record of a marker with that key and value.
fn marker_record(key: &[u8], value: &[u8]) -> Vec<u8> {
    let varint_length = |len: usize| u8::try_from(2 * len).unwrap();
    let body =
        [&[0, 0, 0, varint_length(key.len())], key, &[varint_length(value.len())], value, &[0]]
            .concat();
    [&[varint_length(body.len())], body.as_slice()].concat()
}
