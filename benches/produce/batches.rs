//! The batches of the bench. `benches/kafka/java/Produces.java` has the same records.

use bytes::Bytes;
use kafka_coordination::Timestamp;
use kafka_coordination::codecs::Codecs;
use kafka_coordination::producer::{
    BatchHeader, Compression, RecordBatch, RecordCodec, encode_records,
};

pub(crate) const NOW: Timestamp = Timestamp::from_millis(1_000_000);
/// The size of a batch's header.
pub(crate) const HEADER: usize = 61;

/// One producer's consecutive batches of a kind, with `count` records each.
pub(crate) fn cycle(kind: &str, count: u32) -> Vec<Bytes> {
    let records: Vec<u8> = (0..count).flat_map(|index| record(kind, index)).collect();
    let batch = |index: u32| {
        let header = BatchHeader {
            producer_id: 7,
            producer_epoch: 0,
            base_sequence: (index * count) as i32,
            is_transactional: kind == "transactional",
            ..BatchHeader::new(NOW)
        };
        let empty = encode_records(header, vec![(&b""[..], None); count as usize]).expect("small");
        let plain = with_payload(&empty, 0, &records);
        let (compression, id) = match kind {
            "lz4" => (Compression::Lz4, 3),
            "zstd" => (Compression::Zstd, 4),
            _ => return plain,
        };
        let plain = RecordBatch::read(&plain).expect("a batch");
        with_payload(&empty, id, &Codecs::default().encode(&plain, compression).expect("valid"))
    };
    (0..(1_000 / count).max(8)).map(batch).collect()
}

/// The header of `batch`, with a compression type, a new length and a new checksum, and then `payload`.
fn with_payload(batch: &[u8], compression: u8, payload: &[u8]) -> Bytes {
    let mut bytes = [&batch[..HEADER], payload].concat();
    let length = bytes.len() as i32 - 12;
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[22] |= compression;
    let checksum = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&checksum.to_be_bytes());
    bytes.into()
}

fn record(kind: &str, index: u32) -> Vec<u8> {
    let (key, value, headers): (Option<u32>, u32, &[(u32, u32)]) = match kind {
        "headers" => (Some(16), 100, &[(12, 55), (8, 16), (10, 4)]),
        "large" => (None, 10_000, &[]),
        "mixed" => ((!index.is_multiple_of(3)).then_some(16), index * index * 37 % 401, &[]),
        _ => (None, 100, &[]),
    };
    let field = |seed, length| [varint(length), text(seed, length)].concat();
    // The attributes and the timestamp delta are 0, and the length of a null key is -1.
    let mut fields =
        vec![vec![0, 0], varint(index), key.map_or_else(|| vec![1], |it| field(index, it))];
    fields.extend([field(index, value), varint(headers.len() as u32)]);
    for (seed, &(key, value)) in (index..).zip(headers) {
        fields.extend([field(seed, key), field(seed, value)]);
    }
    let fields = fields.concat();
    [varint(fields.len() as u32), fields].concat()
}

fn varint(value: u32) -> Vec<u8> {
    let (mut rest, mut bytes) = (value << 1, Vec::new());
    while rest >= 0x80 {
        bytes.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    bytes.push(rest as u8);
    bytes
}

/// Letters, of which the first half is the same in each record.
fn text(mut state: u32, length: u32) -> Vec<u8> {
    let letter = |index| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        b'a' + if index < length / 2 { index % 26 } else { state >> 28 } as u8
    };
    (0..length).map(letter).collect()
}
