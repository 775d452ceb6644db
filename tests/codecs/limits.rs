//! The memory and the work that a batch may take.

use crate::batches::{
    CODECS, HEADER_BYTES, MIB, NOW, barely_compressible, batch, compressed, one_record, record,
    record_prefix, zstd_batch_of_zeros,
};
use crate::{STREAMING, lz4, store, store_with, zstd_in_small_blocks};
use allocation_counter::measure;
use kafka_coordination::ErrorCode;
use kafka_coordination::codecs::{CachingCodecs, Codecs};
use kafka_coordination::log::StreamCodec;
use kafka_coordination::producer::Compression::{self, Gzip, Lz4, Snappy, Zstd};
use kafka_coordination::producer::{LogValidator, RecordBatch, RecordCodec};
use lz4_flex::frame::{BlockSize, FrameInfo};
use std::cell::Cell;
use std::io::Write;

#[test]
fn a_batch_is_decompressed_as_a_stream() {
    for (count, size) in [(65, MIB), (1, 70 * MIB)] {
        let sent = zstd_batch_of_zeros(21, count, size);
        let allocations = measure(|| assert!(store(&sent).is_ok()));
        assert!(allocations.bytes_max < 4 * MIB as u64, "{} bytes", allocations.bytes_max);
    }
}

#[test]
fn validation_allocates_for_the_decoder_and_not_for_the_records() {
    // The chunk of gzip doubles until it has 32 KiB.
    for (compression, max) in [(Gzip, 14), (Snappy, 5), (Lz4, 2), (Zstd, 2)] {
        for count in [1, 100, 100_000] {
            let records: Vec<_> = (0..count).flat_map(|it| record(it.into())).collect();
            let sent = batch(compression, count, &compressed(compression, &records));
            let (validator, mut codecs) = (LogValidator::default(), Codecs::default());
            let validate = || assert!(validator.validate_with(&sent, 12, NOW, &mut codecs).is_ok());
            let allocations = measure(validate).count_total;
            assert!(allocations <= max, "{compression:?}, {count} records: {allocations}");
        }
    }
}

#[test]
fn batches_over_the_memory_limit_are_rejected() {
    assert!(
        store(zstd_batch_of_zeros(27, 2, MIB)).is_ok(),
        "a window that is declared and not used"
    );
    let block = snap::raw::Encoder::new().compress_vec(&vec![0; 5 * MIB]).unwrap();
    let recompressing = Some(Compression::None);
    for (compression, sent) in [
        (None, zstd_batch_of_zeros(27, 200, MIB)),
        (None, batch(Snappy, 1, &block)),
        (recompressing, zstd_batch_of_zeros(20, 200, 100_000)),
        (recompressing, zstd_batch_of_zeros(20, 1, 70 * MIB)),
    ] {
        let allocations = measure(|| {
            assert_eq!(
                store_with(STREAMING, compression, &sent).map(drop),
                Err(ErrorCode::MessageTooLarge)
            );
        });
        assert!(allocations.bytes_max < 15 * MIB as u64, "{} bytes", allocations.bytes_max);
    }
}

#[test]
fn decoding_allocates_for_the_content_and_not_for_a_declared_size() {
    // A snappy block that declares 4 MiB, and has one literal.
    let snappy = vec![0x80, 0x80, 0x80, 2, 0, 0];
    let lz4 = lz4(FrameInfo::new().block_size(BlockSize::Max4MB));
    for (sent, is_valid) in [(batch(Lz4, 2, &lz4), true), (batch(Snappy, 2, &snappy), false)] {
        let used = measure(|| assert_eq!(store(&sent).is_ok(), is_valid));
        assert!(used.bytes_max < 256 << 10, "{} bytes", used.bytes_max);
    }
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
    assert_eq!(store(sent).map(drop), Ok(()));
}

#[test]
fn by_default_each_stored_batch_can_be_decompressed_as_a_whole() {
    let results = [127, 128].map(|count| {
        let sent = zstd_batch_of_zeros(21, count, MIB);
        let records = Codecs::default().decompress_to_vec(Zstd, &sent[HEADER_BYTES..]);
        [store_with(Codecs::default(), None, &sent).err(), records.err().map(|it| it.code())]
    });
    assert_eq!(results, [[None; 2], [Some(ErrorCode::MessageTooLarge); 2]]);
}

#[test]
fn by_default_a_scan_uses_at_most_32_mib_of_a_window() {
    let errors = [31, 32]
        .map(|it| store_with(Codecs::default(), None, zstd_batch_of_zeros(27, it, MIB)).err());
    assert_eq!(errors, [None, Some(ErrorCode::MessageTooLarge)]);
}

#[test]
fn by_default_the_scan_of_a_bomb_ends_after_128_mib() {
    let bomb = zstd_batch_of_zeros(21, 1_000, MIB);
    let mut scanned_bytes = 0;
    let scanned = Codecs::default().scan_reserving(
        &RecordBatch::read(&bomb).unwrap(),
        |_| {},
        |it| {
            scanned_bytes += it.size_bytes;
            Ok(())
        },
    );
    assert_eq!(scanned.map_err(|error| error.code()), Err(ErrorCode::MessageTooLarge));
    assert!(scanned_bytes <= 128 * MIB, "{scanned_bytes} bytes");
}

#[test]
fn records_may_fill_but_not_exceed_the_limit() {
    let plain = one_record(NOW, &vec![7; 100_000]);
    let records = &plain[HEADER_BYTES..];
    for (limit, expected) in
        [(records.len(), Ok(())), (records.len() - 1, Err(ErrorCode::MessageTooLarge))]
    {
        let codecs = Codecs::new(limit);
        for codec in CODECS {
            let payload = compressed(codec, records);
            let stored = store_with(codecs, None, batch(codec, 1, &payload));
            assert_eq!(stored.map(drop), expected, "{codec:?}");
            // What the decoder would refuse is not written either.
            assert_eq!(store_with(codecs, Some(codec), &plain).map(drop), expected, "{codec:?}");
        }
        // A whole batch in memory counts for the limit on memory.
        let codecs = codecs.with_decompressed_bytes_max(usize::MAX);
        for codec in CODECS.into_iter().chain([Compression::None]) {
            let whole = codecs.decompress_to_vec(codec, &compressed(codec, records));
            let is_equal = whole.map(|it| it == records).map_err(|error| error.code());
            assert_eq!(is_equal, expected.map(|()| true), "{codec:?}");
        }
    }
}

#[test]
fn the_compression_of_an_endless_stream_fails() {
    let codecs = Codecs::new(1_000).with_decompressed_bytes_max(usize::MAX);
    for codec in CODECS {
        let mut counter = 0_u64;
        let mut endless = |out: &mut Vec<u8>| {
            counter += 1;
            out.extend(counter.to_be_bytes());
            true
        };
        let error = codecs.compress(codec, Vec::new(), &mut endless).unwrap_err();
        assert!(error.contains("1000 bytes"), "{codec:?}: {error}");
    }
}

#[test]
fn a_decoder_reports_its_window_or_block() {
    let large = [record_prefix(0, MIB), vec![0; MIB + 1]].concat();
    let block = snap::raw::Encoder::new().compress_vec(&large).unwrap();
    for (sent, expected) in [
        (zstd_batch_of_zeros(21, 3, MIB), 2 * MIB),
        (zstd_batch_of_zeros(27, 3, MIB), 4 * MIB),
        (zstd_batch_of_zeros(27, 1, 1_000), record_prefix(0, 1_000).len() + 1_001),
        (batch(Snappy, 1, &block), large.len()),
    ] {
        let batch = RecordBatch::read(&sent).unwrap();
        let largest = Cell::new(0);
        let reserve = |bytes: usize| largest.set(bytes.max(largest.get()));
        STREAMING.scan_reserving(&batch, reserve, |_| Ok(())).unwrap();
        assert_eq!(largest.take(), expected);

        let compression = batch.header().compression;
        let mut decoder =
            STREAMING.decompress_reserving(compression, &sent[HEADER_BYTES..], reserve);
        while decoder(&mut Vec::new()).unwrap() {}
        assert_eq!(largest.take(), expected);
    }
}

#[test]
fn a_kept_decoder_judges_each_batch_as_a_new_one_does() {
    // Two records with the same 20 kB, in blocks of 500 bytes. The second refers to the first.
    let value = &barely_compressible()[..20_000];
    let records = [0, 1].map(|it| [&record_prefix(it, value.len()), value, &[0]].concat()).concat();
    let valid = zstd_in_small_blocks(&records);
    // It declares a window of 1 KiB, which its matches exceed.
    let beyond_window = [&valid[..5], &[0], &valid[6..]].concat();
    let two_frames = [&compressed(Zstd, &[])[..], &beyond_window].concat();
    let frames = [&valid[..], &beyond_window, &two_frames, &valid[..valid.len() / 2], &[0; 9]];
    let mut sent = frames.map(|it| batch(Zstd, 2, it)).to_vec();
    sent.extend([batch(Zstd, 1, &valid), batch(Zstd, 1, &compressed(Zstd, &record(0)))]);
    sent.extend([zstd_batch_of_zeros(27, 1, 100), zstd_batch_of_zeros(21, 2, MIB)]);
    sent.extend(CODECS.map(|it| batch(it, 2, &compressed(it, &records))));
    // liblz4 reads a match at the distance 0 as zeros, whatever the buffer holds.
    let block = [&[0x10, 34, 0, 0, 0xd0, 22][..], &[7; 11], &[0]].concat();
    let frame = [&compressed(Lz4, &[])[..7], &[18, 0, 0, 0], &block, &[0; 4]].concat();
    sent.push(batch(Lz4, 1, &frame));

    let scan = |codec: &mut dyn RecordCodec, batch: &[u8]| {
        codec.scan(&RecordBatch::read(batch).unwrap(), &mut |_| Ok(()))
    };
    let expected: Vec<_> = sent.iter().map(|it| scan(&mut Codecs::default(), it)).collect();
    assert!(expected[0].is_ok() && expected[1].is_err() && expected[2].is_err());
    assert_eq!(expected.last(), Some(&Ok(())));
    for earlier in &sent {
        for (batch, expected) in sent.iter().zip(&expected) {
            let mut kept = CachingCodecs::default();
            let _ = scan(&mut kept, earlier);
            assert_eq!(&scan(&mut kept, batch), expected);
        }
    }
}

#[test]
fn kept_codecs_reuse_a_small_buffer_and_free_a_large_one() {
    let allocated = |codec: &mut dyn RecordCodec, batch: &[u8]| {
        measure(|| codec.scan(&RecordBatch::read(batch).unwrap(), &mut |_| Ok(())).unwrap())
    };
    let records = [record_prefix(0, 20_000), vec![0; 20_001]].concat();
    for compression in [Snappy, Lz4, Zstd] {
        let (sent, mut kept) =
            (batch(compression, 1, &compressed(compression, &records)), CachingCodecs::default());
        assert!(allocated(&mut kept, &sent).bytes_total > 16_000, "{compression:?}");
        assert!(allocated(&mut kept, &sent).bytes_total < 1_000, "{compression:?}");
    }
    let records = [record_prefix(0, MIB), vec![0; MIB + 1]].concat();
    let raw = batch(Snappy, 1, &snap::raw::Encoder::new().compress_vec(&records).unwrap());
    assert_eq!(allocated(&mut CachingCodecs::default(), &raw).bytes_current, 0);
}
