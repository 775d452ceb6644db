//! Batches of the formats 0 and 1, and the entries of the transaction index.

use crate::codecs::encode;
use crate::stored_log::{OwnedRecord, StoredLog, at, header_for};
use kafka_coordination::ErrorCode;
use kafka_coordination::log::{
    AbortedTransaction, BatchSummary, CleanerError, LogConfig, LogOffsets, expired_segments,
    find_offset, find_timestamp,
};
use kafka_coordination::producer::{RecordBatch, RecordBatchError};

/// A message without a key or a value: of format 1 if it has a timestamp, else of format 0.
fn message(offset: i64, timestamp: Option<i64>) -> Vec<u8> {
    let mut checked = vec![u8::from(timestamp.is_some()), 0];
    checked.extend(timestamp.into_iter().flat_map(i64::to_be_bytes));
    checked.extend([0xff; 8]);
    let mut crc = flate2::Crc::new();
    crc.update(&checked);
    let length = checked.len() as i32 + 4;
    [&offset.to_be_bytes()[..], &length.to_be_bytes(), &crc.sum().to_be_bytes(), &checked].concat()
}

fn batch(offset: i64, timestamp: i64) -> Vec<u8> {
    let records = [OwnedRecord { offset, timestamp, ..OwnedRecord::default() }];
    encode(&header_for(&records), &records)
}

#[test]
fn the_header_and_the_checksum_of_each_format_are_read() {
    for (bytes, expected) in [
        (message(7, None), (None, 7, 26, at(-1))),
        (message(7, Some(500)), (None, 7, 34, at(500))),
        (batch(7, 500), (Some(7), 7, 68, at(500))),
    ] {
        let it = BatchSummary::read(&bytes).unwrap();
        assert_eq!((it.base_offset, it.last_offset, it.size_bytes, it.max_timestamp), expected);
        assert_eq!(it.check_checksum(&[&bytes[..], b"the next batch"].concat()), Ok(()));
        for len in 0..bytes.len() {
            match BatchSummary::read(&bytes[..len]) {
                Ok(summary) => assert!(summary == it && len >= BatchSummary::HEADER_BYTES),
                Err(error) => assert!(matches!(error, RecordBatchError::Incomplete { .. })),
            }
            assert!(it.check_checksum(&bytes[..len]).is_err());
        }
        for position in 17..bytes.len() {
            let mut corrupt = bytes.clone();
            corrupt[position] ^= 1;
            assert!(matches!(it.check_checksum(&corrupt), Err(RecordBatchError::Checksum { .. })));
        }
    }
}

#[test]
fn a_header_with_an_unknown_format_a_short_length_or_a_bad_offset_is_rejected() {
    for bytes in [message(7, None), message(7, Some(500)), batch(7, 500)] {
        let read = |position: usize, field: &[u8]| {
            let mut bytes = bytes.clone();
            bytes[position..position + field.len()].copy_from_slice(field);
            BatchSummary::read(&bytes).unwrap_err()
        };
        assert_eq!(read(16, &[3]), RecordBatchError::Magic { magic: 3 });
        for length in [-1, (bytes.len() as i32 - 13).min(48)] {
            assert_eq!(read(8, &length.to_be_bytes()), RecordBatchError::BatchLength { length });
        }
        for offset in [-1, i64::MAX] {
            assert!(matches!(read(0, &offset.to_be_bytes()), RecordBatchError::Offsets { .. }));
        }
    }
}

#[test]
fn old_formats_are_indexed_found_and_expired_but_not_decoded() {
    let mut config = LogConfig::default();
    (config.index_interval_bytes, config.retention_ms) = (0, Some(100));
    let mut log = StoredLog::new(0, config, at(0));
    log.append(&message(0, None), at(1_000));
    log.append(&message(4, None), at(1_000));
    log.roll(5, at(1_000));
    for bytes in [message(5, Some(2_000)), batch(6, 3_000), message(9, Some(2_500))] {
        log.append(&bytes, at(4_000));
    }
    log.reopen(at(4_000)).unwrap();
    assert_eq!((log.active().next_offset(), log.active().max_timestamp), (10, at(3_000)));

    let find = |offset| find_offset(&log.segments, offset, &mut &log.files).unwrap().unwrap();
    let positions = [0, 2, 5, 6, 7].map(find).map(|it| (it.segment, it.position));
    assert_eq!(positions, [(0, 0), (0, 26), (1, 0), (1, 34), (1, 102)]);

    let search = |ms| find_timestamp(&log.segments, 0, at(ms), &mut &log.files, None);
    assert_eq!(search(2_001).unwrap().map(|it| it.offset), Some(6));
    let error = search(2_000).unwrap_err();
    assert_eq!(error.code(), ErrorCode::UnsupportedForMessageFormat);
    assert_eq!(error.to_string(), "segment 5, position 0: the batch is of format 1, not 2");
    let error = RecordBatch::read(&message(0, None)).map_err(CleanerError::from).unwrap_err();
    assert_eq!(error.to_string(), "the batch is of format 0, not 2");

    let offsets = LogOffsets { start: 0, last_stable: 10, high_watermark: 10, end: 10 };
    let expired = |now| expired_segments(&log.segments, offsets, &config, at(now)).count;
    assert_eq!([1_100, 1_101, 3_100, 3_101].map(expired), [0, 1, 1, 2]);
}

#[test]
fn an_aborted_transaction_has_the_layout_of_kafkas_index() {
    let entry = AbortedTransaction {
        producer_id: 1,
        first_offset: 2,
        last_offset: 3,
        last_stable_offset: 4,
    };
    let mut bytes = [0; 34];
    (bytes[9], bytes[17], bytes[25], bytes[33]) = (1, 2, 3, 4);
    assert_eq!(entry.to_bytes(), bytes);
    assert_eq!(AbortedTransaction::from_bytes(&bytes), Some(entry));
    bytes[1] = 1;
    assert_eq!(AbortedTransaction::from_bytes(&bytes), None);
}
