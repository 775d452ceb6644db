//! Checks that the broker stores the batches that Apache Kafka 4.4.0 stores and its consumers can
//! read.

use crate::args::Args;
use crate::config::{BrokerDefaults, ConfigOverrides, TopicConfig};
use crate::memory::Limits;
use crate::memory::codec::CodecMemory;
use crate::records::batch_fields;
use crate::records::compression::{attribute_bits, compress};
use crate::records::varint::{put_signed, signed_len};
use crate::records::{Codec, Records, ReservingCodec};
use allocation_counter::measure;
use kafka_coordination::broker::{LogValidator, PartitionLog, RecordCodec};
use kafka_coordination::producer::Compression::{self, Gzip, Lz4, Snappy, Zstd};
use kafka_coordination::producer::{
    BatchHeader, ProducerConfig, RecordBatch, TimestampType, encode_records,
};
use kafka_coordination::{ErrorCode, Timestamp, TopicPartition};
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use proptest::prelude::*;
use rand_pcg::Pcg32;
use std::io::{Read, Write};

pub(crate) const NOW: Timestamp = Timestamp::from_millis(1_000_000_000);
const MIB: usize = 1 << 20;
const CODECS: [Compression; 4] = [Gzip, Snappy, Lz4, Zstd];

/// Encodes a record up to its value. The caller appends `size` bytes and a zero header count.
fn record_prefix(offset_delta: i64, size: usize) -> Vec<u8> {
    let mut prefix = vec![0, 0];
    for varint in [offset_delta, -1, size.try_into().unwrap()] {
        put_signed(&mut prefix, varint);
    }
    let mut record = Vec::new();
    put_signed(&mut record, (prefix.len() + size + 1).try_into().unwrap());
    [record, prefix].concat()
}

fn record(offset_delta: i64) -> Vec<u8> {
    [&record_prefix(offset_delta, 5), &b"value\0"[..]].concat()
}

fn two_records() -> Vec<u8> {
    [record(0), record(1)].concat()
}

fn compressed(compression: Compression, bytes: &[u8]) -> Vec<u8> {
    let mut remaining = Some(bytes);
    let fill =
        |out: &mut Vec<u8>| Ok(remaining.take().map(|it| out.extend_from_slice(it)).is_some());
    compress(Vec::new(), compression, usize::MAX, fill).unwrap()
}

fn lz4(frame: FrameInfo) -> Vec<u8> {
    let mut encoder = FrameEncoder::with_frame_info(frame, Vec::new());
    encoder.write_all(&two_records()).unwrap();
    encoder.finish().unwrap()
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
fn batch(compression: Compression, count: i32, payload: &[u8]) -> Vec<u8> {
    let mut bytes = [&one_record(NOW, b"")[..batch_fields::HEADER_BYTES], payload].concat();
    batch_fields::set_attributes(
        &mut bytes,
        batch_fields::COMPRESSION_MASK,
        attribute_bits(compression),
    );
    batch_fields::RECORD_COUNT.set(&mut bytes, count.to_be_bytes());
    // The last offset delta.
    bytes[23..27].copy_from_slice(&(count - 1).to_be_bytes());
    batch_fields::set_length_and_crc(&mut bytes);
    bytes
}

/// Validates a batch for a topic with these configs on a broker with a memory limit of 8 MiB.
/// Returns the stored bytes.
pub(crate) fn validate_and_append(
    configs: &[(&str, &str)],
    batch: impl AsRef<[u8]>,
) -> Result<Vec<u8>, ErrorCode> {
    let args = Args { memory_bytes: Some(8 * MIB), ..Args::default() };
    let overrides: ConfigOverrides =
        configs.iter().map(|(name, it)| ((*name).into(), (*it).into())).collect();
    let validator = TopicConfig::new(&BrokerDefaults::of(&args), overrides).unwrap().validator;
    let limits = Limits::of(&args);
    let memory = CodecMemory::new(limits.codecs);
    let mut record_codec = ReservingCodec::new(Codec(limits.decompression), &memory);
    let valid = validator.validate_with(batch.as_ref(), 12, NOW, &mut record_codec);
    let mut log = PartitionLog::new(TopicPartition::new("orders", 0), ProducerConfig::default());
    log.set_leader_epoch(Some(0));
    let mut stored = Vec::new();
    let appended = log.append(&valid.map_err(|error| error.code())?, None, NOW, |batch| {
        stored = batch.parts().concat();
        Ok(())
    });
    appended.map(|_| stored).map_err(|error| error.code())
}

fn corrupt_end(mut bytes: Vec<u8>) -> Vec<u8> {
    *bytes.last_mut().unwrap() ^= 1;
    bytes
}

#[test]
fn batches_that_kafkas_consumers_cannot_read_are_rejected() {
    let (records, zstd) = (two_records(), compressed(Zstd, &two_records()));
    let (frame, gzip) = (compressed(Lz4, &records), compressed(Gzip, &records));
    let block = lz4_flex::block::compress(&records);
    let length = u32::try_from(block.len()).unwrap().to_le_bytes();
    // A single-segment zstd frame with one raw block, whose content size is one too large.
    let size = u8::try_from(records.len()).unwrap();
    let wrong_content_size =
        [&zstd[..4], &[0x20, size + 1, size << 3 | 1, 0, 0], &records].concat();
    let mut checked_zstd = zstd::Encoder::new(Vec::new(), 0).unwrap();
    checked_zstd.include_checksum(true).unwrap();
    checked_zstd.write_all(&records).unwrap();
    // Bits 3 to 7 of the sixth byte are the exponent of the window, from 1 KiB on.
    let large_window = [&zstd[..4], &[0, 18 << 3, size << 3 | 1, 0, 0], &records].concat();
    let mut wrong_header_checksum = frame.clone();
    wrong_header_checksum[6] ^= 1;
    let mut wrong_block_checksum = lz4(FrameInfo::new().block_checksums(true));
    *wrong_block_checksum.iter_mut().nth_back(4).unwrap() ^= 1;
    let mut old_snappy = compressed(Snappy, &records);
    old_snappy[11] = 0;
    let mut cases = vec![
        ("linked blocks", Lz4, lz4(FrameInfo::new().block_mode(BlockMode::Linked))),
        ("no end mark", Lz4, frame[..frame.len() - 4].to_vec()),
        ("a wrong header checksum", Lz4, wrong_header_checksum),
        ("a wrong block checksum", Lz4, wrong_block_checksum),
        ("a legacy frame", Lz4, [&b"\x02\x21\x4c\x18"[..], &length, &block].concat()),
        ("a wrong content checksum", Zstd, corrupt_end(checked_zstd.finish().unwrap())),
        ("a window of 256 MiB", Zstd, large_window),
        ("a wrong content size", Zstd, wrong_content_size),
        ("trailing bytes", Zstd, [&zstd, &b"12345678"[..]].concat()),
        ("a wrong trailer", Gzip, corrupt_end(gzip.clone())),
        ("half a second member", Gzip, [&gzip, &gzip[..12]].concat()),
        ("version 0", Snappy, old_snappy),
    ];
    for codec in CODECS {
        let whole = compressed(codec, &records);
        cases.push(("a truncated stream", codec, whole[..whole.len() - 1].to_vec()));
        cases.push(("one record", codec, compressed(codec, &record(0))));
        cases.push((
            "three records",
            codec,
            compressed(codec, &[two_records(), record(2)].concat()),
        ));
        if codec != Lz4 {
            let third = [whole, compressed(codec, &record(2))].concat();
            cases.push(("a third record in another frame", codec, third));
        }
    }
    for (what, codec, payload) in cases {
        let result = validate_and_append(&[], batch(codec, 2, &payload)).map(drop);
        assert_eq!(result, Err(ErrorCode::InvalidRecord), "{codec:?}: {what}");
    }
}

#[test]
fn batches_that_kafka_accepts_are_stored_unchanged() {
    let records = two_records();
    let one_frame = |codec| compressed(codec, &records);
    let one_frame_per_record = |codec| [0, 1].map(|it| compressed(codec, &record(it))).concat();
    let skippable = b"\x53\x2a\x4d\x18\x02\0\0\0ab";
    for (what, codec, payload) in [
        ("two frames", Zstd, one_frame_per_record(Zstd)),
        ("skippable frames", Zstd, [&skippable[..], &one_frame(Zstd), skippable].concat()),
        ("two streams", Snappy, one_frame_per_record(Snappy)),
        ("a raw block", Snappy, snap::raw::Encoder::new().compress_vec(&records).unwrap()),
        ("two members", Gzip, one_frame_per_record(Gzip)),
        ("trailing zeros", Gzip, [one_frame(Gzip), vec![0; 4]].concat()),
        (
            "a wrong content checksum",
            Lz4,
            corrupt_end(lz4(FrameInfo::new().content_checksum(true))),
        ),
        ("block checksums", Lz4, lz4(FrameInfo::new().block_checksums(true))),
        ("a content size", Lz4, lz4(FrameInfo::new().content_size(Some(records.len() as u64)))),
    ] {
        let sent = batch(codec, 2, &payload);
        let stored = validate_and_append(&[], &sent);
        assert_eq!(stored, Ok(sent.clone()), "{codec:?}: {what}");
        let uncompressed =
            validate_and_append(&[("compression.type", "uncompressed")], sent).unwrap();
        assert_eq!(uncompressed[batch_fields::HEADER_BYTES..], records, "{codec:?}: {what}");
    }
}

#[test]
fn non_consecutive_offset_deltas_are_reassigned() {
    for codec in [Compression::None, Lz4] {
        let sent = batch(codec, 2, &compressed(codec, &[record(0), record(0)].concat()));
        let expected = batch(codec, 2, &compressed(codec, &two_records()));
        assert_eq!(validate_and_append(&[], sent).unwrap(), expected);
    }
}

#[test]
fn the_log_append_time_flag_is_cleared_on_a_create_time_topic() {
    let mut sent = batch(Compression::None, 2, &two_records());
    batch_fields::set_attributes(
        &mut sent,
        batch_fields::LOG_APPEND_TIME_FLAG,
        batch_fields::LOG_APPEND_TIME_FLAG,
    );
    batch_fields::set_length_and_crc(&mut sent);
    assert_eq!(
        header(&validate_and_append(&[], &sent).unwrap()).timestamp_type,
        TimestampType::CreateTime
    );
    let result = validate_and_append(&[("message.timestamp.type", "LogAppendTime")], sent);
    assert_eq!(result.map(drop), Err(ErrorCode::InvalidTimestamp));
}

/// A zstd batch of records whose values are zeros, with a window of `1 << window_log` bytes.
fn zstd_batch_of_zeros(window_log: u8, count: i32, size: usize) -> Vec<u8> {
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

#[test]
fn a_batch_is_decompressed_as_a_stream() {
    for (count, size) in [(65, MIB), (1, 70 * MIB)] {
        let sent = zstd_batch_of_zeros(21, count, size);
        let allocations = measure(|| assert!(validate_and_append(&[], &sent).is_ok()));
        assert!(allocations.bytes_max < 4 * MIB as u64, "{} bytes", allocations.bytes_max);
    }
}

#[test]
fn batches_over_the_memory_limit_are_rejected() {
    assert!(
        validate_and_append(&[], zstd_batch_of_zeros(27, 2, MIB)).is_ok(),
        "a window that is declared and not used"
    );
    let block = snap::raw::Encoder::new().compress_vec(&vec![0; 5 * MIB]).unwrap();
    let recompressing = [("compression.type", "uncompressed"), ("max.message.bytes", "2000000000")];
    for (configs, sent) in [
        (&[][..], zstd_batch_of_zeros(27, 200, MIB)),
        (&[], batch(Snappy, 1, &block)),
        (&recompressing, zstd_batch_of_zeros(20, 200, 100_000)),
        (&recompressing, zstd_batch_of_zeros(20, 1, 70 * MIB)),
    ] {
        let allocations = measure(|| {
            assert_eq!(
                validate_and_append(configs, &sent).map(drop),
                Err(ErrorCode::MessageTooLarge)
            );
        });
        assert!(allocations.bytes_max < 15 * MIB as u64, "{} bytes", allocations.bytes_max);
    }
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

/// Decompresses the records of a batch without the broker's decoders. `ruzstd` shares no code with
/// the zstd encoder. In `tests/clients`, librdkafka is such a reader for the other codecs.
pub(crate) fn decompressed(batch: &[u8]) -> Vec<u8> {
    let (mut payload, mut records) = (&batch[batch_fields::HEADER_BYTES..], Vec::new());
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

#[test]
fn recompressed_batches_of_several_blocks_are_readable() {
    for value in [barely_compressible(), vec![7; 900_000]] {
        let sent = one_record(NOW, &value);
        for name in ["gzip", "snappy", "lz4", "zstd"] {
            let stored = validate_and_append(&[("compression.type", name)], &sent).unwrap();
            assert!(decompressed(&stored) == sent[batch_fields::HEADER_BYTES..], "{name}");
            let restored = validate_and_append(&[("compression.type", "uncompressed")], stored);
            assert!(restored.unwrap() == sent, "{name}");
        }
    }
}

#[test]
fn zstd_finds_repeats_beyond_a_block() {
    let document = barely_compressible();
    let size = compressed(Zstd, &document.repeat(8)).len();
    assert!(size < document.len() * 5 / 4, "{size} bytes");
}

#[test]
fn decoding_allocates_for_the_content_and_not_for_a_declared_size() {
    // A snappy block that declares 4 MiB, and has one literal.
    let snappy = vec![0x80, 0x80, 0x80, 2, 0, 0];
    let lz4 = lz4(FrameInfo::new().block_size(BlockSize::Max4MB));
    for (sent, is_valid) in [(batch(Lz4, 2, &lz4), true), (batch(Snappy, 2, &snappy), false)] {
        let used = measure(|| assert_eq!(validate_and_append(&[], &sent).is_ok(), is_valid));
        assert!(used.bytes_max < 256 << 10, "{} bytes", used.bytes_max);
    }
}

#[test]
fn an_lz4_block_may_fill_but_not_exceed_its_declared_size() {
    for (size, expected) in [(65_000, Ok(())), (66_000, Err(ErrorCode::InvalidRecord))] {
        let block =
            lz4_flex::block::compress(&[record_prefix(0, size), vec![0; size + 1]].concat());
        let length = u32::try_from(block.len()).unwrap().to_le_bytes();
        let frame = [&compressed(Lz4, b"")[..7], &length, &block, &[0; 4]].concat();
        assert_eq!(validate_and_append(&[], batch(Lz4, 1, &frame)).map(drop), expected);
    }
}

#[test]
fn an_lz4_block_ends_with_five_literals_and_is_not_empty() {
    let validate = |blocks: &[&[u8]]| {
        let mut frame = compressed(Lz4, b"")[..7].to_vec();
        for block in blocks.iter().chain([&&[][..]]) {
            frame.extend([&u32::try_from(block.len()).unwrap().to_le_bytes(), *block].concat());
        }
        validate_and_append(&[], batch(Lz4, 1, &frame)).map(drop)
    };
    // A record of 40 zeros: 7 literals, a match that repeats the last one, and more literals.
    let block = |literals: u8| {
        let tail = [1, 0, 21 - literals, literals << 4];
        [&[0x7f], &*record_prefix(0, 40), &[0], &tail, &vec![0; literals.into()]].concat()
    };
    assert_eq!(validate(&[&block(5)]), Ok(()));
    for literals in 0..4 {
        assert_eq!(validate(&[&block(literals)]), Err(ErrorCode::InvalidRecord), "{literals}");
    }
    assert_eq!(validate(&[&[0], &block(5)]), Err(ErrorCode::InvalidRecord));
}

#[test]
fn small_zstd_blocks_count_with_their_size() {
    let mut encoder = zstd::Encoder::new(Vec::new(), 0).unwrap();
    encoder.window_log(23).unwrap();
    for offset_delta in 0..100 {
        encoder.write_all(&[record_prefix(offset_delta, 3_000), vec![0; 3_001]].concat()).unwrap();
        encoder.flush().unwrap();
    }
    let sent = batch(Zstd, 100, &encoder.finish().unwrap());
    assert_eq!(validate_and_append(&[], sent).map(drop), Ok(()));
}

#[test]
fn a_zstd_frame_does_not_depend_on_earlier_or_failed_frames() {
    let document = barely_compressible();
    let mut fresh = zstd::Encoder::new(Vec::new(), zstd::DEFAULT_COMPRESSION_LEVEL).unwrap();
    fresh.write_all(&document).unwrap();
    let expected = fresh.finish().unwrap();
    for _ in 0..3 {
        let endless = |out: &mut Vec<u8>| out.write_all(&document).map(|()| true);
        assert!(compress(Vec::new(), Zstd, 1_000, endless).is_err());
        assert!(compressed(Zstd, &document) == expected);
        assert!(compressed(Zstd, &document) == expected);
    }
}

#[test]
fn a_batch_reserves_the_memory_that_it_needs() {
    let memory = CodecMemory::new(usize::MAX);
    let reserved_by = |sent: &[u8]| {
        let (mut codec, mut reserved) = (ReservingCodec::new(Codec(4 * MIB), &memory), 0);
        let scanned = codec.scan(&RecordBatch::read(sent).unwrap(), &mut |_| {
            reserved = reserved.max(memory.used());
            Ok(())
        });
        assert_eq!((scanned, memory.used()), (Ok(()), 0));
        reserved
    };
    for codec in CODECS {
        assert_eq!(reserved_by(&batch(codec, 2, &compressed(codec, &two_records()))), 0);
    }
    assert_eq!(reserved_by(&zstd_batch_of_zeros(21, 3, MIB)), 2 * MIB);
    assert_eq!(reserved_by(&zstd_batch_of_zeros(27, 3, MIB)), 4 * MIB);
    let large = [record_prefix(0, MIB), vec![0; MIB + 1]].concat();
    let block = snap::raw::Encoder::new().compress_vec(&large).unwrap();
    assert_eq!(reserved_by(&batch(Snappy, 1, &block)), large.len());

    // A batch that has grown keeps that memory until it is appended.
    let (sent, mut validator) = (zstd_batch_of_zeros(21, 1, 500_000), LogValidator::default());
    validator.compression = Some(Compression::None);
    let mut codec = ReservingCodec::new(Codec(4 * MIB), &memory);
    let _valid = validator.validate_with(&sent, 12, NOW, &mut codec).unwrap();
    assert!((499_000..501_000).contains(&memory.used()), "{}", memory.used());
    drop(codec);
    assert_eq!(memory.used(), 0);
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn compressed_records_are_validated_like_uncompressed_records(
        changes in prop::collection::vec((any::<prop::sample::Index>(), 0_u8..12), 0..3),
        chunk_end: prop::sample::Index,
    ) {
        // The second record has a key, no value, and a header.
        let mut records = [&record(0), &b"\x14\0\x02\x02\x02k\x01\x02\x02h\x01"[..]].concat();
        for (at, byte) in changes {
            *at.get_mut(&mut records) = byte;
        }
        let [uncompressed, streamed] = [Compression::None, Snappy].map(|codec| {
            let chunks = <[_; 2]>::from(records.split_at(chunk_end.index(records.len())));
            let batch = batch(codec, 2, &chunks.map(|it| compressed(codec, it)).concat());
            let mut records = Records::of(&RecordBatch::read(&batch).unwrap(), MIB);
            std::iter::from_fn(|| records.next_summary().transpose()).collect::<Result<Vec<_>, _>>().ok()
        });
        prop_assert_eq!(uncompressed, streamed);
    }

    #[test]
    fn signed_len_is_what_put_signed_writes(value: i64, shift in 0..64) {
        let mut bytes = Vec::new();
        put_signed(&mut bytes, value >> shift);
        prop_assert_eq!(signed_len(value >> shift), bytes.len());
    }
}
