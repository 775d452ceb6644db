//! Batches with wrong lengths and counts.

use super::{
    bytes, fix_length_and_checksum, kafka, marker_record, read, with_bytes_at, with_record,
};
use kafka_coordination::producer::{RecordBatch, RecordBatchError as Error};

#[test]
fn a_batch_truncated_anywhere_is_rejected() {
    for hex in kafka::ALL {
        let bytes = bytes(hex);
        for length in 0..bytes.len() {
            let result = read(&bytes[..length]);
            assert!(
                matches!(result, Err(Error::Incomplete { available, .. }) if available == length),
                "{hex} at {length}: {result:?}"
            );
            // With a corrected length field and checksum, the records are truncated.
            if (61..bytes.len()).contains(&length) {
                let result = read(&fix_length_and_checksum(bytes[..length].to_vec()));
                let is_compressed = hex == kafka::TRANSACTIONAL && length > 61;
                assert_eq!(result.is_err(), !is_compressed, "{hex} at {length}: {result:?}");
            }
        }
    }
}

#[test]
fn any_flipped_bit_that_the_checksum_covers_is_detected() {
    for hex in kafka::ALL {
        let valid = bytes(hex);
        for bit in 21 * 8..valid.len() * 8 {
            let mut bytes = valid.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(read(&bytes).is_err(), "{hex}: bit {bit}");
        }
    }
}

#[test]
fn corruption_with_a_valid_checksum_neither_panics_nor_allocates() {
    const CORRUPTIONS: [&[u8]; 9] = [
        &[0xff],
        &[0x7f],
        &[0x80],
        &[0x00],
        &[0x7f, 0xff, 0xff, 0xff],
        &[0x80, 0x00, 0x00, 0x00],
        &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff],
        &[0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff],
        &[0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x01],
    ];
    let (mut rejected, mut accepted) = (0, 0);
    for hex in kafka::ALL {
        let length = hex.len() / 2;
        for corruption in CORRUPTIONS {
            for position in 0..=length - corruption.len() {
                match read(&with_bytes_at(hex, position, corruption)) {
                    Ok(batch) => {
                        assert!(0 <= batch.base_offset && batch.base_offset <= batch.last_offset);
                        assert!(batch.last_offset < i64::MAX);
                        accepted += 1;
                    }
                    Err(_) => rejected += 1,
                }
            }
        }
    }
    assert!(rejected > 1000 && accepted > 1000, "{rejected} rejected, {accepted} accepted");
}

/// Each case is a byte position in the header, an invalid value for it, and the expected error.
#[test]
fn invalid_header_fields_are_rejected() {
    let offsets =
        |base_offset, last_offset_delta| Error::Offsets { base_offset, last_offset_delta };
    let count = |count| Error::Count { count, last_offset_delta: 2, bytes: 27 };
    let cases: [(usize, &[u8], Error); 10] = [
        (0, &(-1_i64).to_be_bytes(), offsets(-1, 2)),
        (0, &(i64::MAX - 1).to_be_bytes(), offsets(i64::MAX - 1, 2)),
        (0, &(i64::MAX - 2).to_be_bytes(), offsets(i64::MAX - 2, 2)),
        (16, &[1], Error::Magic { magic: 1 }),
        (16, &[0xff], Error::Magic { magic: -1 }),
        (21, &[0, 5], Error::UnknownCompression { attributes: 5 }),
        (23, &(-1_i32).to_be_bytes(), offsets(100, -1)),
        (57, &(-1_i32).to_be_bytes(), count(-1)),
        (57, &0_i32.to_be_bytes(), count(0)),
        (57, &4_i32.to_be_bytes(), count(4)),
    ];
    for (position, replacement, error) in cases {
        assert_eq!(read(&with_bytes_at(kafka::IDEMPOTENT, position, replacement)), Err(error));
    }
    let mut short = bytes(kafka::IDEMPOTENT);
    short[8..12].copy_from_slice(&48_u32.to_be_bytes());
    assert_eq!(read(&short), Err(Error::BatchLength { length: 48 }));
    short[8..12].copy_from_slice(&u32::MAX.to_be_bytes());
    assert_eq!(read(&short), Err(Error::BatchLength { length: -1 }));
    // The record count matches the last offset delta, but the batch is too short for it.
    let huge_count = with_bytes_at(kafka::NON_IDEMPOTENT, 23, &(i32::MAX - 1).to_be_bytes());
    let huge_count = fix_length_and_checksum(
        [&huge_count[..57], &i32::MAX.to_be_bytes(), &huge_count[61..]].concat(),
    );
    assert!(matches!(read(&huge_count), Err(Error::Count { count: i32::MAX, bytes: 12, .. })));
}

#[test]
fn an_assigned_base_offset_is_validated_too() {
    let bytes = bytes(kafka::IDEMPOTENT);
    let batch = RecordBatch::read(&bytes).unwrap();
    assert_eq!(batch.producer_batch_at(i64::MAX - 3).map(|it| it.last_offset), Ok(i64::MAX - 1));
    for base_offset in [-1, i64::MIN, i64::MAX - 2, i64::MAX] {
        let error = Error::Offsets { base_offset, last_offset_delta: 2 };
        assert_eq!(batch.producer_batch_at(base_offset), Err(error));
    }
}

#[test]
fn malformed_markers_are_rejected() {
    const COMMIT: &[u8] = &[0, 0, 0, 1];
    const VALUE: &[u8] = &[0, 0, 0, 0, 0, 15];
    let key = |needed, remaining| {
        let field = "control record key";
        Error::Truncated { field, needed, remaining }
    };
    let value = |needed, remaining| {
        let field = "end transaction marker";
        Error::Truncated { field, needed, remaining }
    };
    let version = |field| Error::ControlVersion { field, version: -1 };
    let cases: [(&[u8], &[u8], Error); 8] = [
        (&[], VALUE, key(2, 0)),
        (&[0, 0, 0], VALUE, key(2, 1)),
        (&[0xff, 0xff, 0, 1], VALUE, version("control record key")),
        (&[0, 0, 0, 2], VALUE, Error::ControlType { control_type: 2 }),
        (&[0, 0, 0xff, 0xff], VALUE, Error::ControlType { control_type: -1 }),
        (COMMIT, &[], value(2, 0)),
        (COMMIT, &[0, 0, 0, 0, 0], value(4, 3)),
        (COMMIT, &[0xff, 0xff, 0, 0, 0, 15], version("end transaction marker")),
    ];
    for (key, value, error) in cases {
        assert_eq!(read(&with_record(&marker_record(key, value))), Err(error));
    }
    let read_record = |record: &[u8]| read(&with_record(record));
    let missing = |field| Err(Error::Missing { field });
    assert_eq!(read_record(&[12, 0, 0, 0, 1, 0, 0]), missing("control record key"));
    assert_eq!(read_record(&[20, 0, 0, 0, 8, 0, 0, 0, 1, 1, 0]), missing("end transaction marker"));
    let compressed = with_bytes_at(kafka::COMMIT, 21, &[0, 0x31]);
    assert_eq!(read(&compressed), Err(Error::Compressed));
    let two_records = with_bytes_at(kafka::COMMIT, 23, &1_i32.to_be_bytes());
    let two_records = fix_length_and_checksum(
        [&two_records[..57], &2_i32.to_be_bytes(), &two_records[61..], &two_records[61..]].concat(),
    );
    assert_eq!(read(&two_records), Err(Error::Count { count: 2, last_offset_delta: 1, bytes: 34 }));
}

#[test]
fn records_with_wrong_lengths_are_rejected() {
    let valid = marker_record(&[0, 0, 0, 1], &[0, 0, 0, 0, 0, 15]);
    let trailing_after_record = [&valid[..], &[0]].concat();
    assert_eq!(
        read(&with_record(&trailing_after_record)),
        Err(Error::Trailing { field: "records", count: 1 })
    );
    let trailing_in_record = [&[valid[0] + 2], &valid[1..], &[0]].concat();
    assert_eq!(
        read(&with_record(&trailing_in_record)),
        Err(Error::Trailing { field: "record", count: 1 })
    );
    // Length, attributes, timestamp delta, offset delta, key and value of length -2, more headers
    // than bytes.
    let length_error = |field, length, least| Err(Error::Length { field, length, least });
    assert_eq!(read(&with_record(&[1; 7])), length_error("record length", -1, 0));
    assert_eq!(read(&with_record(&[12, 0, 0, 0, 3, 0, 0])), length_error("key length", -2, -1));
    let headers = [12, 0, 0, 0, 1, 1, 1];
    assert_eq!(read(&with_record(&headers)), length_error("headers count", -1, 0));
    let headers = [12, 0, 0, 0, 1, 1, 4];
    let error = Error::Truncated { field: "header key length", needed: 1, remaining: 0 };
    assert_eq!(read(&with_record(&headers)), Err(error));
    for length in [5, 9] {
        let mut long_varint = vec![0x80; length];
        long_varint.extend([0x7f, 0, 0, 0, 0, 0, 0]);
        let error = Error::VarintTooLong { field: "record length" };
        assert_eq!(read(&with_record(&long_varint)), Err(error));
    }
}

#[test]
fn a_record_timestamp_that_overflows_is_rejected() {
    let mut bytes = bytes(kafka::IDEMPOTENT);
    bytes[27..35].copy_from_slice(&(i64::MAX - 499).to_be_bytes());
    let error = Error::Timestamp { base_timestamp: i64::MAX - 499, delta: 1000 };
    assert_eq!(read(&fix_length_and_checksum(bytes)), Err(error));
}
