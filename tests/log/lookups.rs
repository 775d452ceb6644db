//! The indexes, and lookups by offset and by timestamp.

use crate::codecs::{CODECS, COMPRESSIONS, Codecs, decode, encode};
use crate::seed::cases;
use crate::stored_log::{Files, OwnedRecord, StoredLog, at, encode_batch, header_for};
use kafka_coordination::ErrorCode;
use kafka_coordination::log::{
    LogConfig, Segment, SegmentError, SegmentFile, SegmentReader, find_max_timestamp, find_offset,
    find_timestamp,
};
use kafka_coordination::producer::{BatchHeader, Compression, RecordBatchError};
use proptest::prelude::*;
use std::cmp::Reverse;
use std::ops::Range;

/// Returns no more bytes than it is asked for, and notes the reads.
struct ExactReader<'a>(&'a Files, Vec<(SegmentFile, Range<u64>)>);

impl SegmentReader for ExactReader<'_> {
    type Error = &'static str;

    fn read(
        &mut self,
        base_offset: i64,
        file: SegmentFile,
        position: u64,
        len: usize,
    ) -> Result<&[u8], Self::Error> {
        self.1.push((file, position..position + len as u64));
        let Ok(bytes) = self.0.read(base_offset, file, position, len);
        bytes.get(..len).ok_or("beyond the end of the file")
    }
}

fn record(offset: i64, timestamp: i64) -> OwnedRecord {
    OwnedRecord { offset, timestamp, ..OwnedRecord::default() }
}

#[derive(Clone, Debug)]
enum Operation {
    /// A batch after a gap, with these timestamps; emptied by compaction or not.
    Append {
        gap: i64,
        timestamps: Vec<i64>,
        is_empty: bool,
        compression: Compression,
    },
    Truncate {
        offsets: i64,
    },
    Restart,
    Rebuild,
}

const MAX_TIMESTAMP: i64 = 30;

fn operation() -> impl Strategy<Value = Operation> {
    let compression = prop_oneof![9 => Just(Compression::None), 1 => Just(Compression::Gzip)];
    let timestamps = prop::collection::vec(-1..MAX_TIMESTAMP, 1..4);
    let append = (0..3_i64, timestamps, prop::bool::weighted(0.15), compression);
    prop_oneof![
        12 => append.prop_map(|(gap, timestamps, is_empty, compression)| {
            Operation::Append { gap, timestamps, is_empty, compression }
        }),
        2 => (0..12_i64).prop_map(|offsets| Operation::Truncate { offsets }),
        1 => Just(Operation::Restart),
        1 => Just(Operation::Rebuild),
    ]
}

fn apply(log: &mut StoredLog, operation: Operation) {
    let end = log.active().next_offset();
    match operation {
        Operation::Append { gap, timestamps, is_empty, compression } => {
            let records: Vec<_> =
                (end + gap..).zip(timestamps).map(|(o, t)| record(o, t)).collect();
            let header = BatchHeader { partition_leader_epoch: end as i32, ..header_for(&records) };
            let bytes = if is_empty {
                encode_batch(&BatchHeader { count: 0, ..header }, &[])
            } else {
                encode(&BatchHeader { compression, ..header }, &records)
            };
            log.append(&bytes, at(0));
        }
        Operation::Truncate { offsets } => log.truncate((end - offsets).max(0), at(0)),
        Operation::Restart => {
            log.close();
            log.reopen(at(0)).unwrap();
        }
        Operation::Rebuild => log.rebuild_indexes(),
    }
}

/// Compares the lookups of these offsets and timestamps with a linear scan.
fn check_lookups<R: SegmentReader<Error: std::fmt::Debug>>(
    log: &StoredLog,
    reader: &mut R,
    start: i64,
    (offsets, timestamps): (Range<i64>, Range<i64>),
) {
    let (mut batches, mut records) = (Vec::new(), Vec::new());
    for (index, segment) in log.segments.iter().enumerate() {
        let mut position = 0;
        for batch in log.batches(segment.base_offset..segment.base_offset + 1) {
            batches.push((index, position, batch.header().last_offset()));
            position += batch.bytes().len() as u64;
            let epoch = batch.header().partition_leader_epoch;
            records.extend(decode(&batch).iter().map(|it| (it.timestamp, it.offset, epoch)));
        }
    }
    for offset in offsets {
        let found = find_offset(&log.segments, offset, reader).unwrap();
        let found = found.map(|it| (it.segment, it.position, it.batch.last_offset));
        assert_eq!(found, batches.iter().copied().find(|it| it.2 >= offset), "offset {offset}");
    }
    records.retain(|it| it.1 >= start);
    for timestamp in timestamps {
        let found = find_timestamp(&log.segments, start, at(timestamp), reader, Some(&CODECS));
        let found = found.unwrap().map(|it| (it.timestamp.as_millis(), it.offset, it.leader_epoch));
        assert_eq!(found, records.iter().copied().find(|it| it.0 >= timestamp), "at {timestamp}");
    }
    let found = find_max_timestamp(&log.segments, start, reader, Some(&CODECS)).unwrap();
    let found = found.map(|it| (it.timestamp.as_millis(), it.offset, it.leader_epoch));
    assert_eq!(found, records.iter().copied().max_by_key(|it| (it.0, Reverse(it.1))));
}

fn random_log() -> impl Strategy<Value = StoredLog> {
    let operations = prop::collection::vec(operation(), 0..40);
    (0..300_u32, 100..1_500_u64, operations).prop_map(|(interval, segment_bytes, operations)| {
        let mut config = LogConfig::default();
        (config.index_interval_bytes, config.segment_bytes) = (interval, segment_bytes);
        let mut log = StoredLog::new(0, config, at(0));
        for operation in operations {
            apply(&mut log, operation);
        }
        log
    })
}

proptest! {
    #![proptest_config(cases(300))]

    #[test]
    fn lg_1_each_lookup_equals_a_linear_scan(log in random_log(), start in 0..60_i64, is_exact: bool) {
        let targets = (0..log.active().next_offset() + 2, 0..MAX_TIMESTAMP + 1);
        if is_exact {
            check_lookups(&log, &mut ExactReader(&log.files, Vec::new()), start, targets);
        } else {
            check_lookups(&log, &mut &log.files, start, targets);
        }
    }

    #[test]
    fn lg_2_index_entries_ascend_and_end_with_the_largest_timestamp(mut log in random_log()) {
        log.close();
        for (segment, files) in log.segments.iter().zip(&log.files.0) {
            // The numbers are big-endian and not negative, so their bytes have the same order.
            let offsets: Vec<_> = files.offset_index.chunks(8).map(|it| it.split_at(4)).collect();
            let times: Vec<_> = files.time_index.chunks(12).map(|it| it.split_at(8)).collect();
            for entries in [&offsets, &times] {
                prop_assert!(entries.is_sorted_by(|one, next| one.0 < next.0 && one.1 < next.1));
            }
            let counts = (segment.offset_entries as usize, segment.time_entries as usize);
            prop_assert_eq!(counts, (offsets.len(), times.len()));
            let batches = log.batches(segment.base_offset..segment.base_offset + 1);
            let largest = batches.map(|it| it.header().max_timestamp.as_millis()).fold(-1, i64::max);
            let closing = times.last().map(|it| i64::from_be_bytes(it.0.try_into().unwrap()));
            prop_assert_eq!(closing, (largest >= 0).then_some(largest));
            prop_assert_eq!(segment.max_timestamp, at(largest));
        }
    }
}

/// One segment of batches with one record, whose timestamp is twice its offset. Each batch but the
/// first has index entries.
fn dense_log(batches: i64) -> StoredLog {
    let mut config = LogConfig::default();
    config.index_interval_bytes = 0;
    let mut log = StoredLog::new(0, config, at(0));
    for offset in 0..batches {
        let records = [record(offset, 2 * offset)];
        log.append(&encode(&header_for(&records), &records), at(0));
    }
    log
}

#[test]
fn a_large_index_is_searched_in_few_reads_that_do_not_straddle_its_newest_entries() {
    for batches in [256, 257, 258, 1_500] {
        let log = dense_log(batches);
        let mut reader = ExactReader(&log.files, Vec::new());
        check_lookups(&log, &mut reader, 0, (0..batches + 1, 0..2 * batches));
        let newest = u64::from(log.active().offset_entries.saturating_sub(256)) * 8;
        for offset in 0..batches {
            reader.1.clear();
            find_offset(&log.segments, offset, &mut reader).unwrap();
            assert!(reader.1.len() <= 6, "{:?}", reader.1);
            for (_, read) in reader.1.iter().filter(|it| it.0 == SegmentFile::OffsetIndex) {
                assert!(read.start >= newest || (read.end <= newest && offset < batches - 256));
            }
        }
    }
}

#[test]
fn a_large_batch_among_large_ones_is_found_with_one_header() {
    let mut log = StoredLog::new(0, LogConfig::default(), at(0));
    for (index, bytes) in (0..).zip([9_000, 9_000, 9_000, 0, 0, 9_000, 0, 9_000, 9_000]) {
        let large = OwnedRecord { value: Some(vec![0; bytes]), ..record(3 * index, index) };
        let records = [large, record(3 * index + 1, index)];
        log.append(&encode(&header_for(&records), &records), at(0));
    }
    let mut reader = ExactReader(&log.files, Vec::new());
    check_lookups(&log, &mut reader, 0, (0..28, 0..10));
    for offset in [3, 4, 6, 7, 24, 25] {
        reader.1.clear();
        find_offset(&log.segments, offset, &mut reader).unwrap();
        assert_eq!(reader.1.iter().filter(|it| it.0 == SegmentFile::Log).count(), 1, "{offset}");
    }
}

#[test]
fn a_timestamp_among_large_batches_is_found_without_reading_another_batch() {
    let mut log = StoredLog::new(0, LogConfig::default(), at(0));
    for offset in 0..6 {
        let records = [OwnedRecord { value: Some(vec![0; 9_000]), ..record(offset, 2 * offset) }];
        log.append(&encode(&header_for(&records), &records), at(0));
    }
    let mut reader = ExactReader(&log.files, Vec::new());
    for timestamp in 3..=10 {
        reader.1.clear();
        let found = find_timestamp(&log.segments, 0, at(timestamp), &mut reader, None).unwrap();
        assert_eq!(found.map(|it| it.offset), Some((timestamp + 1) / 2));
        let reads = reader.1.iter().filter(|it| it.0 == SegmentFile::Log);
        let positions: Vec<_> = reads.map(|it| it.1.start).collect();
        assert_eq!(positions, [positions[0]; 2], "its header, and then all of it");
    }
}

#[test]
fn a_search_among_large_batches_skips_no_record_of_a_damaged_segment() {
    let mut log = StoredLog::new(0, LogConfig::default(), at(0));
    for (offset, timestamp) in (0..).zip([10, 20, 15, 30, 40, 50]) {
        let records = [OwnedRecord { value: Some(vec![0; 9_000]), ..record(offset, timestamp) }];
        log.append(&encode(&header_for(&records), &records), at(0));
    }
    // No CRC covers a base offset.
    let position = log.files.0[0].log.len() / 2;
    log.files.0[0].log[position + 7] = 1;
    let found = find_timestamp(&log.segments, 0, at(25), &mut &log.files, None);
    assert!(matches!(found, Err(SegmentError::Corrupt { .. })), "{found:?}");

    log.files.0[0].time_index.fill(0);
    let found = find_timestamp(&log.segments, 0, at(5), &mut &log.files, None);
    assert_eq!(found.unwrap().map(|it| it.offset), Some(0));
}

#[test]
fn a_search_streams_compressed_records_of_any_size() {
    let codec = Codecs { chunk_bytes: 1_000, record_bytes_max: 0 };
    for compression in COMPRESSIONS {
        let large = OwnedRecord { value: Some(vec![7; 20_000]), ..record(0, 10) };
        let records = [large, record(1, 30), record(2, 20)];
        let mut log = StoredLog::new(0, LogConfig::default(), at(0));
        log.append(&encode(&BatchHeader { compression, ..header_for(&records) }, &records), at(0));
        let found = find_timestamp(&log.segments, 0, at(11), &mut &log.files, Some(&codec));
        assert_eq!(found.unwrap().map(|it| it.offset), Some(1), "{compression:?}");
        if compression == Compression::None {
            continue;
        }
        let error = RecordBatchError::Compressed;
        assert_eq!(
            find_timestamp(&log.segments, 0, at(11), &mut &log.files, None),
            Err(SegmentError::Batch { base_offset: 0, position: 0, error })
        );
        log.files.0[0].log[61..].fill(0xff);
        let found = find_timestamp(&log.segments, 0, at(11), &mut &log.files, Some(&codec));
        assert!(matches!(found, Err(SegmentError::Codec { .. })), "{compression:?}: {found:?}");
    }
}

#[test]
fn an_index_position_that_is_not_at_its_batch_is_a_storage_error() {
    // The first entry is for offset 1, at position 68.
    for position in [69_u32, 136, 5 * 68, u32::MAX] {
        let mut log = dense_log(5);
        log.files.0[0].offset_index[4..8].copy_from_slice(&position.to_be_bytes());
        let error = find_offset(&log.segments, 1, &mut &log.files).unwrap_err();
        assert_eq!(error.code(), ErrorCode::KafkaStorageError, "{position}: {error}");
    }
}

#[test]
fn a_segment_with_a_damaged_index_or_a_torn_batch_is_not_resumed() {
    let resume = |damage: fn(&mut crate::stored_log::SegmentFiles)| {
        let mut log = dense_log(5);
        damage(&mut log.files.0[0]);
        log.reopen(at(0)).map(|()| log.active().next_offset())
    };
    let corrupt = |file, position| Err(SegmentError::Corrupt { base_offset: 0, file, position });
    assert_eq!(resume(|_| {}), Ok(5));
    assert_eq!(resume(|it| it.offset_index.clear()), Ok(5));
    assert_eq!(resume(|it| it.offset_index.extend([0; 8])), corrupt(SegmentFile::OffsetIndex, 32));
    assert_eq!(resume(|it| it.time_index.extend([0; 12])), corrupt(SegmentFile::TimeIndex, 48));
    assert_eq!(resume(|it| it.log.truncate(4 * 68)), corrupt(SegmentFile::Log, 4 * 68));
    assert_eq!(resume(|it| it.log.extend_from_within(..68)), corrupt(SegmentFile::Log, 5 * 68));
    assert_eq!(resume(|it| it.time_index.clear()), corrupt(SegmentFile::TimeIndex, 0));
    assert_eq!(resume(|it| it.time_index[47] = 5), corrupt(SegmentFile::TimeIndex, 36));
    let torn = resume(|it| it.log.truncate(5 * 68 - 1));
    assert!(matches!(torn, Err(SegmentError::Batch { position: 272, .. })), "{torn:?}");
    let zeros = resume(|it| it.log.extend([0; 100]));
    assert!(matches!(zeros, Err(SegmentError::Batch { position: 340, .. })), "{zeros:?}");
}

#[test]
fn the_error_of_a_reader_is_returned() {
    let (log, mut files) = (dense_log(5), dense_log(5).files);
    files.0[0].log.clear();
    let found = find_offset(&log.segments, 3, &mut ExactReader(&files, Vec::new()));
    assert_eq!(found, Err(SegmentError::Storage("beyond the end of the file")));
    let (file, position) = (SegmentFile::Log, 3 * 68);
    let found = find_offset(&log.segments, 3, &mut &files);
    assert_eq!(found, Err(SegmentError::Corrupt { base_offset: 0, file, position }));
}

#[test]
fn batches_whose_offsets_fit_no_index_entry_are_still_found() {
    let mut log = dense_log(2);
    for offset in [1 << 31, 1 << 40] {
        let records = [record(offset, offset)];
        log.append_to_active(&encode(&header_for(&records), &records), at(0));
    }
    log.close();
    log.reopen(at(0)).unwrap();
    assert_eq!(log.active().offset_entries, 1);
    for target in [1 << 31, 1 << 40] {
        let targets = target - 1..target + 2;
        check_lookups(&log, &mut &log.files, 0, (targets.clone(), targets));
    }
}

#[test]
fn a_reopened_segment_takes_offsets_up_to_the_last_that_fits_an_index_entry() {
    let last = i64::from(i32::MAX);
    for operation in [Operation::Restart, Operation::Rebuild] {
        let mut log = dense_log(2);
        for offset in last - 2..last + 3 {
            let records = [record(offset, offset - last + 10)];
            log.append(&encode(&header_for(&records), &records), at(0));
            apply(&mut log, operation.clone());
            let base_offset = if offset <= last { 0 } else { last + 1 };
            assert_eq!(
                (log.active().base_offset, log.active().next_offset()),
                (base_offset, offset + 1)
            );
            check_lookups(&log, &mut &log.files, 0, (last - 3..last + 4, 0..14));
        }
    }
}

#[test]
fn a_log_without_segments_has_no_records() {
    let (segments, reader): (&[Segment], _) = (&[], &mut &Files::default());
    assert_eq!(find_offset(segments, 0, reader), Ok(None));
    assert_eq!(find_timestamp(segments, 0, at(0), reader, None), Ok(None));
    assert_eq!(find_max_timestamp(segments, 0, reader, None), Ok(None));
}
