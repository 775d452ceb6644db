//! Record batches with chosen payloads, and decoders that are independent of the crate's. The
//! example broker's tests use them too.

use kafka_coordination::Timestamp;
use kafka_coordination::codecs::Codecs;
use kafka_coordination::log::StreamCodec;
use kafka_coordination::producer::Compression::{self, Gzip, Lz4, Snappy, Zstd};
use kafka_coordination::producer::{BatchHeader, RecordBatch, encode_records};
use rand_pcg::Pcg32;
use rand_pcg::rand_core::Rng;
use std::io::Read;

pub(crate) const NOW: Timestamp = Timestamp::from_millis(1_000_000_000);
pub(crate) const MIB: usize = 1 << 20;
pub(crate) const CODECS: [Compression; 4] = [Gzip, Snappy, Lz4, Zstd];
pub(crate) const HEADER_BYTES: usize = 61;

/// Writes a zigzag varint, as used in records.
pub(crate) fn put_signed(bytes: &mut Vec<u8>, value: i64) {
    let mut rest = (value << 1 ^ value >> 63).cast_unsigned();
    while rest >= 0x80 {
        bytes.push(rest.to_le_bytes()[0] | 0x80);
        rest >>= 7;
    }
    bytes.push(rest.to_le_bytes()[0]);
}

/// Encodes a record up to its value. The caller appends `size` bytes and a zero header count.
pub(crate) fn record_prefix(offset_delta: i64, size: usize) -> Vec<u8> {
    let mut prefix = vec![0, 0];
    for varint in [offset_delta, -1, size.try_into().unwrap()] {
        put_signed(&mut prefix, varint);
    }
    let mut record = Vec::new();
    put_signed(&mut record, (prefix.len() + size + 1).try_into().unwrap());
    [record, prefix].concat()
}

pub(crate) fn record(offset_delta: i64) -> Vec<u8> {
    [&record_prefix(offset_delta, 5), &b"value\0"[..]].concat()
}

pub(crate) fn two_records() -> Vec<u8> {
    [record(0), record(1)].concat()
}

pub(crate) fn compressed(compression: Compression, bytes: &[u8]) -> Vec<u8> {
    let mut remaining = Some(bytes);
    let mut fill = |out: &mut Vec<u8>| remaining.take().map(|it| out.extend(it)).is_some();
    Codecs::new(usize::MAX).compress(compression, Vec::new(), &mut fill).unwrap()
}

/// A batch of one record, as it is stored at offset 0.
pub(crate) fn one_record(timestamp: Timestamp, value: &[u8]) -> Vec<u8> {
    let mut header = BatchHeader::new(timestamp);
    header.partition_leader_epoch = 0;
    encode_records(header, [(&b"key"[..], Some(value))]).unwrap()
}

pub(crate) fn header(batch: &[u8]) -> BatchHeader {
    *RecordBatch::read(batch).unwrap().header()
}

/// A batch with this payload, whose header claims `count` records.
pub(crate) fn batch(compression: Compression, count: i32, payload: &[u8]) -> Vec<u8> {
    let mut bytes = [&one_record(NOW, b"")[..HEADER_BYTES], payload].concat();
    let length = u32::try_from(bytes.len() - 12).unwrap();
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    // The low byte of the attributes, and the last offset delta.
    bytes[22] = CODECS.iter().zip(1..).find(|(it, _)| **it == compression).map_or(0, |it| it.1);
    bytes[23..27].copy_from_slice(&(count - 1).to_be_bytes());
    bytes[57..61].copy_from_slice(&count.to_be_bytes());
    let checksum = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&checksum.to_be_bytes());
    bytes
}

/// A zstd batch of records whose values are zeros, with a window of `1 << window_log` bytes.
pub(crate) fn zstd_batch_of_zeros(window_log: u8, count: i32, size: usize) -> Vec<u8> {
    let mut frame = vec![0x28, 0xb5, 0x2f, 0xfd, 0, (window_log - 10) << 3];
    let mut block = |kind: usize, size: usize, content: &[u8]| {
        frame.extend(&(size << 3 | kind).to_le_bytes()[..3]);
        frame.extend(content);
    };
    // Raw blocks and RLE blocks, and an empty last block.
    for offset_delta in 0..count {
        let prefix = record_prefix(offset_delta.into(), size);
        block(0, prefix.len(), &prefix);
        (0..=size).step_by(128 << 10).for_each(|at| block(2, (size + 1 - at).min(128 << 10), &[0]));
    }
    block(1, 0, &[]);
    batch(Zstd, count, &frame)
}

/// 204 kB in which each of 255 byte values is equally frequent, with two short repeats. Its first
/// zstd block does not shrink, though its literals have a Huffman table that the next block could
/// use.
pub(crate) fn barely_compressible() -> Vec<u8> {
    let (mut random, mut values) = (Pcg32::new(1, 1), (0..=u8::MAX).collect::<Vec<_>>());
    // The fields around a record's value must not add the missing byte value.
    values.remove(10);
    let mut bytes = Vec::new();
    for _ in 0..800 {
        values.sort_by_cached_key(|_| random.next_u32());
        bytes.extend(&values);
    }
    bytes.copy_within(100..105, 40_000);
    bytes.copy_within(200..205, 110_000);
    bytes
}

/// Decompresses the records of a batch without the crate's decoders. `ruzstd` shares no code with
/// the zstd encoder, nor `lz4_flex` with liblz4. In `tests/clients`, librdkafka is such a reader for
/// the other codecs.
pub(crate) fn decompressed(batch: &[u8]) -> Vec<u8> {
    let (mut payload, mut records) = (&batch[HEADER_BYTES..], Vec::new());
    let mut decoder: Box<dyn Read> = match header(batch).compression {
        Gzip => Box::new(flate2::read::GzDecoder::new(payload)),
        Lz4 => Box::new(lz4_flex::frame::FrameDecoder::new(payload)),
        Zstd => Box::new(ruzstd::decoding::StreamingDecoder::new(payload).unwrap()),
        Snappy => {
            payload = &payload[16..];
            while let Some((length, rest)) = payload.split_first_chunk() {
                let block;
                (block, payload) = rest.split_at(u32::from_be_bytes(*length) as usize);
                records.extend(snap::raw::Decoder::new().decompress_vec(block).unwrap());
            }
            return records;
        }
        _ => Box::new(payload),
    };
    decoder.read_to_end(&mut records).unwrap();
    records
}
