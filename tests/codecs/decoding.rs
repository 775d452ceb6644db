//! Which batches the decoders accept.

use crate::batches::{
    CODECS, HEADER_BYTES, barely_compressible, batch, compressed, record, record_prefix,
    two_records,
};
use crate::{STREAMING, lz4, store, store_as, zstd_in_small_blocks};
use kafka_coordination::ErrorCode;
use kafka_coordination::log::StreamCodec;
use kafka_coordination::producer::Compression::{self, Gzip, Lz4, Snappy, Zstd};
use kafka_coordination::producer::{LogValidator, RecordBatch};
use lz4_flex::frame::{BlockMode, FrameInfo};
use proptest::prelude::*;
use std::io::Write;

fn corrupt_end(mut bytes: Vec<u8>) -> Vec<u8> {
    *bytes.last_mut().unwrap() ^= 1;
    bytes
}

#[test]
fn linked_lz4_blocks_are_refused_also_if_the_hosts_own_decoder_reads_them() {
    use lz4_flex::frame::{BlockMode, FrameDecoder};
    let modes =
        [(BlockMode::Independent, None), (BlockMode::Linked, Some(ErrorCode::InvalidRecord))];
    for (mode, expected) in modes {
        let sent = batch(Lz4, 2, &lz4(FrameInfo::new().block_mode(mode)));
        let validator = LogValidator::default();
        let valid = validator.validate(&sent, 12, crate::NOW, &mut |_, bytes| {
            let mut records = Vec::new();
            std::io::copy(&mut FrameDecoder::new(bytes), &mut records).unwrap();
            Some(records)
        });
        assert_eq!(valid.err().map(|it| it.code()), expected, "{mode:?}");
    }
}

#[test]
fn a_match_beyond_the_zstd_window_passes_only_in_a_frame_that_java_reads_in_one_pass() {
    for (size, expected) in [(8_000, Ok(())), (8_200, Err(ErrorCode::InvalidRecord))] {
        let value = &barely_compressible()[..size];
        let records = [0, 1].map(|it| [&record_prefix(it, size), value, &[0]].concat()).concat();
        let frame = zstd_in_small_blocks(&records);
        // The header states the content size, and a window of 1 KiB.
        let content = u16::try_from(records.len() - 256).unwrap().to_le_bytes();
        let frame = [&frame[..4], &[0x40, 0], &content, &frame[6..]].concat();
        assert_eq!(store(batch(Zstd, 2, &frame)).map(drop), expected);
    }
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
        let result = store(batch(codec, 2, &payload)).map(drop);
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
        let stored = store(&sent);
        assert_eq!(stored, Ok(sent.clone()), "{codec:?}: {what}");
        let uncompressed = store_as(Compression::None, sent).unwrap();
        assert_eq!(uncompressed[HEADER_BYTES..], records, "{codec:?}: {what}");
    }
}

#[test]
fn an_lz4_block_may_fill_but_not_exceed_its_declared_size() {
    for (size, expected) in [(65_000, Ok(())), (66_000, Err(ErrorCode::InvalidRecord))] {
        let block =
            lz4_flex::block::compress(&[record_prefix(0, size), vec![0; size + 1]].concat());
        let length = u32::try_from(block.len()).unwrap().to_le_bytes();
        let frame = [&compressed(Lz4, b"")[..7], &length, &block, &[0; 4]].concat();
        assert_eq!(store(batch(Lz4, 1, &frame)).map(drop), expected);
    }
}

#[test]
fn an_lz4_block_ends_with_five_literals_and_is_not_empty() {
    let validate = |blocks: &[&[u8]]| {
        let mut frame = compressed(Lz4, b"")[..7].to_vec();
        for block in blocks.iter().chain([&&[][..]]) {
            frame.extend([&u32::try_from(block.len()).unwrap().to_le_bytes(), *block].concat());
        }
        store(batch(Lz4, 1, &frame)).map(drop)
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
fn a_decoder_that_has_failed_keeps_failing() {
    for codec in CODECS {
        let whole = compressed(codec, &two_records());
        let mut decoder = STREAMING.decompress(codec, &whole[..whole.len() - 1]);
        let mut out = Vec::new();
        while let Ok(has_more) = decoder(&mut out) {
            assert!(has_more, "{codec:?}: a truncated stream has ended without an error");
        }
        out.clear();
        assert!(decoder(&mut out).is_err(), "{codec:?}");
        assert!(out.is_empty(), "{codec:?}");
    }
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
            let mut summaries = Vec::new();
            let scanned = STREAMING.scan_reserving(&RecordBatch::read(&batch).unwrap(), |_| {}, |it| {
                summaries.push(it);
                Ok(())
            });
            scanned.ok().map(|()| summaries)
        });
        prop_assert_eq!(uncompressed, streamed);
    }

    #[test]
    fn a_damaged_batch_is_refused_or_stored_readable(
        codec in prop::sample::select(&CODECS[..]),
        changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..4),
    ) {
        let mut payload = compressed(codec, &two_records());
        for (at, byte) in changes {
            *at.get_mut(&mut payload) = byte;
        }
        match store(batch(codec, 2, &payload)) {
            Ok(stored) => {
                let records = STREAMING.decompress_to_vec(codec, &stored[HEADER_BYTES..]).unwrap();
                prop_assert_eq!(store(batch(Compression::None, 2, &records)).map(drop), Ok(()));
            }
            Err(code) => prop_assert_eq!(code, ErrorCode::InvalidRecord),
        }
    }
}
