//! What the encoders write.

use crate::batches::{
    CODECS, HEADER_BYTES, NOW, barely_compressible, batch, compressed, decompressed, one_record,
    put_signed, record, two_records,
};
use crate::{store, store_as};
use kafka_coordination::codecs::Codecs;
use kafka_coordination::producer::Compression::{self, Zstd};
use kafka_coordination::producer::{RecordBatch, RecordCodec};
use kafka_coordination::{ErrorCode, Timestamp};
use proptest::prelude::*;
use rand_pcg::Pcg32;
use std::io::Write;

#[test]
fn a_timestamp_before_1970_is_encoded_again() {
    let sent = one_record(Timestamp::from_millis(-5), b"value");
    let stored = store_as(Zstd, &sent).unwrap();
    assert_eq!(decompressed(&stored), decompressed(&sent));
    assert_eq!(RecordBatch::read(&stored).unwrap().header().base_timestamp.as_millis(), -5);
}

#[test]
fn non_consecutive_offset_deltas_are_reassigned_only_in_an_uncompressed_batch() {
    let records = [record(0), record(0)].concat();
    let plain = batch(Compression::None, 2, &records);
    assert_eq!(store(&plain), Ok(batch(Compression::None, 2, &two_records())));
    for codec in CODECS {
        assert_eq!(decompressed(&store_as(codec, &plain).unwrap()), two_records());
        let sent = batch(codec, 2, &compressed(codec, &records));
        assert_eq!(store(&sent), Err(ErrorCode::InvalidRecord));
        assert_eq!(store_as(Compression::None, &sent), Err(ErrorCode::InvalidRecord));
    }
}

#[test]
fn recompressed_batches_of_several_blocks_are_readable() {
    for value in [barely_compressible(), vec![7; 900_000]] {
        let sent = one_record(NOW, &value);
        for codec in CODECS {
            let stored = store_as(codec, &sent).unwrap();
            assert!(decompressed(&stored) == sent[HEADER_BYTES..], "{codec:?}");
            assert!(store_as(Compression::None, stored).unwrap() == sent, "{codec:?}");
        }
    }
}

#[test]
fn random_bytes_that_end_around_the_end_of_a_block_are_readable() {
    let mut noise = vec![0; (64 << 10) + 1];
    Pcg32::new(1, 1).fill_bytes(&mut noise);
    for len in [32 << 10, 64 << 10].into_iter().flat_map(|it| it - 1..=it + 1).chain([0, 1]) {
        for codec in CODECS {
            let stored = batch(codec, 1, &compressed(codec, &noise[..len]));
            assert!(decompressed(&stored) == noise[..len], "{codec:?}: {len} bytes");
        }
    }
}

#[test]
fn zstd_finds_repeats_beyond_a_block() {
    let document = barely_compressible();
    let size = compressed(Zstd, &document.repeat(8)).len();
    assert!(size < document.len() * 5 / 4, "{size} bytes");
}

/// Kafka streams into libzstd at its default level. A batch that it accepts must not exceed
/// `max.message.bytes` here.
#[test]
fn zstd_compresses_as_well_as_in_kafka() {
    let mut random = Pcg32::new(1, 1);
    let mut events = Vec::new();
    while events.len() < 200_000 {
        let [id, user] = [random.next_u32(), random.next_u32() % 5_000];
        write!(events, r#"{{"id":{id},"type":"click","user":"u{user}"}}"#).unwrap();
    }
    for len in [1_000, 16_000, 200_000] {
        let mut kafka = zstd::Encoder::new(Vec::new(), zstd::DEFAULT_COMPRESSION_LEVEL).unwrap();
        kafka.write_all(&events[..len]).unwrap();
        let expected = kafka.finish().unwrap().len();
        let size = compressed(Zstd, &events[..len]).len();
        assert!(size <= expected + expected / 100 + 2, "{size} bytes, and {expected} in Kafka");
    }
}

/// A record with a key, no value, and a header.
fn keyed_record(timestamp_delta: i64, offset_delta: i64) -> Vec<u8> {
    let mut fields = vec![0];
    put_signed(&mut fields, timestamp_delta);
    put_signed(&mut fields, offset_delta);
    fields.extend(b"\x02k\x01\x02\x02h\x01");
    let mut length = Vec::new();
    put_signed(&mut length, fields.len().try_into().unwrap());
    [length, fields].concat()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 64,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn re_encoding_changes_only_the_offset_deltas(
        deltas in prop::collection::vec((-1_000_000_i64..1_000_000, -200_i64..20_000), 1..80),
        from in prop::sample::select(&CODECS[..]),
        to in prop::sample::select(&CODECS[..]),
    ) {
        let sent: Vec<_> = deltas.iter().flat_map(|it| keyed_record(it.0, it.1)).collect();
        let sent = batch(from, deltas.len().try_into().unwrap(), &compressed(from, &sent));
        let expected = deltas.iter().zip(0..).flat_map(|(it, index)| keyed_record(it.0, index));
        let encoded = Codecs::default().encode(&RecordBatch::read(&sent).unwrap(), to).unwrap();
        prop_assert_eq!(decompressed(&batch(to, 1, &encoded)), expected.collect::<Vec<_>>());
    }
}
