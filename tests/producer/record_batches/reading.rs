//! Reading and writing valid batches.

use super::{
    bytes, fix_length_and_checksum, kafka, marker_record, read, with_bytes_at, with_record,
};
use kafka_coordination::producer::{
    BatchHeader, Compression, RecordBatch, RecordBatchError as Error, TimestampType, encode_marker,
    encode_records,
};
use kafka_coordination::producer::{Content, EndMarker, MarkerKind, ProducerBatch};
use kafka_coordination::{ErrorCode, Timestamp};

#[test]
fn markers_are_read() {
    let commit = ProducerBatch {
        producer_id: 4001,
        producer_epoch: 3,
        base_offset: 40,
        last_offset: 40,
        content: Content::Marker(EndMarker {
            kind: MarkerKind::Commit,
            coordinator_epoch: 15,
            timestamp: Timestamp::from_millis(1_700_000_000_123),
        }),
        position: None,
    };
    assert_eq!(read(&bytes(kafka::COMMIT)), Ok(commit));
    let abort = ProducerBatch {
        producer_id: 9_000_000_000,
        producer_epoch: 32767,
        base_offset: 41,
        last_offset: 41,
        content: Content::Marker(EndMarker {
            kind: MarkerKind::Abort,
            coordinator_epoch: i32::MAX,
            timestamp: Timestamp::from_millis(1_700_000_000_124),
        }),
        position: None,
    };
    assert_eq!(read(&bytes(kafka::ABORT)), Ok(abort));
}

#[test]
fn markers_are_written_as_kafka_writes_them() {
    for (hex, leader_epoch) in [(kafka::COMMIT, 7), (kafka::ABORT, -1)] {
        let ProducerBatch { base_offset, producer_id, producer_epoch, content, .. } =
            read(&bytes(hex)).unwrap();
        let Content::Marker(marker) = content else { panic!("{content:?}") };
        let written = encode_marker(base_offset, leader_epoch, producer_id, producer_epoch, marker);
        assert_eq!(written.as_slice(), bytes(hex));
    }
}

#[test]
fn a_marker_of_the_lowest_producer_id_is_read() {
    let timestamp = Timestamp::from_millis(0);
    let marker = EndMarker { kind: MarkerKind::Abort, coordinator_epoch: 0, timestamp };
    let batch = read(&encode_marker(0, 0, 0, 0, marker)).unwrap();
    assert_eq!(batch.content, Content::Marker(marker));
}

#[test]
fn records_are_written_as_kafka_writes_them() {
    for hex in [kafka::COMMIT, kafka::ABORT, kafka::LEADER_CHANGE] {
        let bytes = bytes(hex);
        let batch = RecordBatch::read(&bytes).unwrap();
        let records = batch.records().unwrap().map(Result::unwrap);
        let written = encode_records(
            *batch.header(),
            records.map(|record| (record.key.unwrap(), record.value)),
        );
        assert_eq!(written.as_deref(), Ok(&*bytes));
    }
}

#[test]
fn long_records_and_tombstones_are_read_as_they_were_written() {
    // A length or an offset delta takes two bytes from 64 on, and three from 8,192 on.
    let long = [7; 8_192];
    let mut written: Vec<(&[u8], Option<&[u8]>)> = Vec::new();
    for field in [63, 64, 8_191, 8_192].map(|length| &long[..length]) {
        written.push((field, Some(b"")));
        written.push((b"k", Some(field)));
    }
    written.resize(8_193, (b"", None));
    let header = BatchHeader::new(Timestamp::from_millis(5));
    let bytes = encode_records(header, written.iter().copied()).unwrap();
    assert_eq!(read(&bytes).unwrap().last_offset, 8_192);
    let batch = RecordBatch::read(&bytes).unwrap();
    for (delta, record) in (0..).zip(batch.records().unwrap()) {
        let record = record.unwrap();
        assert_eq!((record.offset_delta, record.timestamp), (delta, header.base_timestamp));
        assert_eq!((record.key.unwrap(), record.value), written[usize::try_from(delta).unwrap()]);
    }
    let no_records = encode_records(header, []).unwrap_err();
    assert_eq!(no_records, Error::Count { count: 0, last_offset_delta: 0, bytes: 0 });
}

#[test]
fn data_is_read_whether_compressed_or_not() {
    let idempotent = ProducerBatch {
        producer_id: 77,
        producer_epoch: 2,
        base_offset: 100,
        last_offset: 102,
        content: Content::Data {
            base_sequence: i32::MAX - 1,
            max_timestamp: Timestamp::from_millis(2_000),
            is_transactional: false,
        },
        position: None,
    };
    assert_eq!(read(&bytes(kafka::IDEMPOTENT)), Ok(idempotent));
    assert_eq!(idempotent.last_sequence(), 0);

    let transactional = bytes(kafka::TRANSACTIONAL);
    let batch = RecordBatch::read(&transactional).unwrap();
    assert_eq!(batch.header().compression, Compression::Gzip);
    assert_eq!(batch.records().err(), Some(Error::Compressed));
    let with_offsets = batch.producer_batch_at(500).unwrap();
    assert_eq!((with_offsets.base_offset, with_offsets.last_offset), (500, 501));
    assert_eq!((with_offsets.producer_id, with_offsets.is_transactional()), (78, true));

    let non_idempotent = read(&bytes(kafka::NON_IDEMPOTENT)).unwrap();
    assert_eq!(
        (non_idempotent.producer_id, non_idempotent.producer_epoch, non_idempotent.last_sequence()),
        (-1, -1, -1)
    );
}

#[test]
fn batches_emptied_by_compaction_are_read() {
    let marker = read(&bytes(kafka::EMPTIED_MARKER)).unwrap();
    let max_timestamp = Timestamp::from_millis(1234);
    assert_eq!(marker.content, Content::EmptiedMarker { max_timestamp });
    assert_eq!((marker.producer_id, marker.producer_epoch), (4001, 4));
    let data = read(&bytes(kafka::EMPTIED_DATA)).unwrap();
    assert_eq!((data.base_offset, data.last_offset, data.last_sequence()), (200, 209, 19));
}

#[test]
fn kraft_control_records_have_no_producer() {
    let batch = read(&bytes(kafka::LEADER_CHANGE)).unwrap();
    assert_eq!((batch.producer_id, batch.is_marker()), (-1, false));
}

#[test]
fn log_append_time_overrides_record_timestamps() {
    let bytes = bytes(kafka::LOG_APPEND_TIME);
    let batch = RecordBatch::read(&bytes).unwrap();
    assert_eq!(batch.header().timestamp_type, TimestampType::LogAppendTime);
    let record = batch.records().unwrap().next().unwrap().unwrap();
    assert_eq!(record.timestamp, Timestamp::from_millis(123_456));
    assert_eq!((record.key, record.value), (Some(&b"k"[..]), Some(&b"v"[..])));
}

#[test]
fn concatenated_batches_are_read_in_order() {
    let all: Vec<u8> = kafka::ALL.iter().flat_map(|hex| bytes(hex)).collect();
    let mut rest = all.as_slice();
    let mut count = 0;
    while !rest.is_empty() {
        let (batch, remaining) = RecordBatch::read_first(rest).unwrap();
        assert_eq!(batch.bytes(), bytes(kafka::ALL[count]));
        rest = remaining;
        count += 1;
    }
    assert_eq!(count, kafka::ALL.len());
    let first = bytes(kafka::COMMIT);
    assert_eq!(
        RecordBatch::read(&all).err(),
        Some(Error::Trailing { field: "batch", count: all.len() - first.len() })
    );
}

#[test]
fn client_batches_must_start_at_offset_0_and_have_no_gaps() {
    let check = |bytes: &[u8]| RecordBatch::read(bytes).unwrap().check_from_client();
    assert_eq!(check(&bytes(kafka::TRANSACTIONAL)), Ok(()));
    let error = Error::ClientBaseOffset { base_offset: 100 };
    assert_eq!(check(&bytes(kafka::IDEMPOTENT)), Err(error));
    let gap = with_bytes_at(kafka::TRANSACTIONAL, 23, &2_i32.to_be_bytes());
    assert_eq!(check(&gap), Err(Error::ClientCount { count: 2, last_offset_delta: 2 }));
    let empty = with_bytes_at(kafka::EMPTIED_DATA, 0, &0_i64.to_be_bytes());
    assert_eq!(check(&empty), Err(Error::ClientCount { count: 0, last_offset_delta: 9 }));
}

#[test]
fn later_versions_of_a_marker_are_read_as_the_known_one() {
    let record = marker_record(&[0, 9, 0, 1, 7, 7], &[0, 9, 0, 0, 0, 15, 1, 2, 3]);
    let expected = read(&bytes(kafka::COMMIT)).unwrap();
    assert_eq!(read(&with_record(&record)), Ok(expected));
}

#[test]
fn error_codes_match_kafka() {
    let code = |hex, position, replacement: &[u8]| {
        read(&with_bytes_at(hex, position, replacement)).unwrap_err().code()
    };
    assert_eq!(code(kafka::IDEMPOTENT, 16, &[1]), ErrorCode::InvalidRecord);
    assert_eq!(code(kafka::COMMIT, 69, &[5]), ErrorCode::UnknownServerError);
    let mut corrupt = bytes(kafka::COMMIT);
    corrupt[70] ^= 1;
    assert_eq!(read(&corrupt).unwrap_err().code(), ErrorCode::CorruptMessage);
    assert_eq!(read(&corrupt[..50]).unwrap_err().code(), ErrorCode::CorruptMessage);
    assert_eq!(read(&corrupt[..77]).unwrap_err().code(), ErrorCode::CorruptMessage);
    let two_batches = [bytes(kafka::COMMIT), bytes(kafka::COMMIT)].concat();
    assert_eq!(ErrorCode::from(read(&two_batches).unwrap_err()), ErrorCode::InvalidRecord);
    let truncated = fix_length_and_checksum(bytes(kafka::COMMIT)[..77].to_vec());
    assert_eq!(read(&truncated).unwrap_err().code(), ErrorCode::InvalidRecord);
    // Magic 1, an old message format whose entries may be shorter than a batch header.
    let mut old = bytes(kafka::COMMIT)[..40].to_vec();
    old[16] = 1;
    assert_eq!(read(&old), Err(Error::Magic { magic: 1 }));
}
