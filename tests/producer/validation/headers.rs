//! What the validation requires of a batch's header, and what it stores in it.

use super::batches::{NOW, encode, header, with_checksum};
use super::{check, receive};
use crate::fixed_codec::FixedCodec;
use kafka_coordination::producer::{
    BatchHeader, Compression, LogValidator, ProducerConnection, RecordCodec, StoreUnread,
    TimestampType,
};
use kafka_coordination::{ErrorCode, Timestamp};

/// The positions of these fields in a batch.
const MAGIC: usize = 16;
const COMPRESSION: usize = 22;

fn one_record(header: BatchHeader) -> Vec<u8> {
    encode(header, &[(0, 0, true)])
}

/// The header with which the batch is stored.
fn validate(
    version: i16,
    config: &LogValidator,
    codec: &mut dyn RecordCodec,
    bytes: Vec<u8>,
) -> Result<BatchHeader, ErrorCode> {
    let batch = check(&mut ProducerConnection::new().begin_request(version).unwrap(), 0, bytes)?;
    Ok(*batch.validate_with(config, NOW, codec)?.records().header())
}

#[test]
fn zstandard_needs_version_7() {
    let mut bytes = one_record(header(7, 0, 1));
    bytes[COMPRESSION] |= 4;
    let bytes = with_checksum(bytes);
    let results = [6, 7, 8].map(|version| {
        validate(version, &LogValidator::default(), &mut StoreUnread, bytes.clone())
            .map(|it| it.compression)
    });
    let zstd = Ok(Compression::Zstd);
    assert_eq!(results, [Err(ErrorCode::UnsupportedCompressionType), zstd, zstd]);
}

#[test]
fn a_clients_flags_for_the_append_time_and_the_delete_horizon_have_no_effect() {
    const DELETE_HORIZON: u8 = 0x40;
    let config = LogValidator::default();
    let flagged = BatchHeader { timestamp_type: TimestampType::LogAppendTime, ..header(7, 0, 1) };
    let stored = [5, 7_200_000].map(|delta| {
        validate(12, &config, &mut StoreUnread, encode(flagged, &[(0, delta, true)]))
            .map(|it| it.max_timestamp)
    });
    assert_eq!(stored, [Ok(NOW.saturating_add(5)), Err(ErrorCode::InvalidTimestamp)]);

    // Its largest timestamp is wrong, so its header is written again.
    let mut bytes = encode(header(7, 0, 1), &[(0, 5, true)]);
    bytes[COMPRESSION] |= DELETE_HORIZON;
    let batch = receive(&mut ProducerConnection::new(), &config, with_checksum(bytes)).unwrap();
    assert_eq!(batch.records().bytes()[COMPRESSION] & DELETE_HORIZON, 0);
}

#[test]
fn malformed_batches_get_the_errors_that_the_deviations_list() {
    use ErrorCode::{CorruptMessage, InvalidRecord};
    const KEY_LENGTH: usize = 65;
    let intact = encode(header(7, 0, 1), &[(0, 0, false)]);
    let with_byte = |at: usize, byte| {
        let mut bytes = intact.clone();
        bytes[at] = byte;
        with_checksum(bytes)
    };
    for (name, bytes, expected) in [
        ("trailing bytes", [&intact[..], &[0; 4]].concat(), InvalidRecord),
        ("a key length of -2", with_byte(KEY_LENGTH, 3), InvalidRecord),
        (
            "a timestamp that overflows",
            encode(header(7, 0, 1), &[(0, i64::MAX, true)]),
            InvalidRecord,
        ),
        (
            "no producer",
            one_record(BatchHeader { is_transactional: true, ..header(-1, 0, 1) }),
            InvalidRecord,
        ),
        ("no gzip", with_byte(COMPRESSION, 1), InvalidRecord),
        ("cut", intact[..intact.len() - 1].to_vec(), CorruptMessage),
        ("magic 3", with_byte(MAGIC, 3), InvalidRecord),
    ] {
        let refused = receive(&mut ProducerConnection::new(), &LogValidator::default(), bytes);
        assert_eq!(refused.err().map(|it| it.code()), Some(expected), "{name}");
    }
}

#[test]
fn a_producers_append_time_is_taken_only_as_a_create_time() {
    use TimestampType::{CreateTime, LogAppendTime};
    let (none, refused) = (Timestamp::from_millis(-1), Err(ErrorCode::InvalidTimestamp));
    for (topic_type, max_timestamp, expected) in [
        (CreateTime, NOW, Ok(CreateTime)),
        (CreateTime, none, refused),
        (LogAppendTime, NOW, refused),
        (LogAppendTime, none, refused),
    ] {
        let mut config = LogValidator::default();
        config.timestamp_type = topic_type;
        let header =
            BatchHeader { timestamp_type: LogAppendTime, max_timestamp, ..header(7, 0, 1) };
        let stored = validate(12, &config, &mut StoreUnread, one_record(header));
        assert_eq!(stored.map(|it| it.timestamp_type), expected);
    }
}

#[test]
fn an_unread_batch_keeps_its_largest_timestamp_and_is_judged_by_it() {
    let results = [3_600_000, 3_600_001].map(|ms| {
        let (compression, max_timestamp) = (Compression::Gzip, NOW.saturating_add(ms));
        let bytes = one_record(BatchHeader { compression, max_timestamp, ..header(7, 0, 1) });
        validate(12, &LogValidator::default(), &mut StoreUnread, bytes).map(|it| it.max_timestamp)
    });
    assert_eq!(results, [Ok(NOW.saturating_add(3_600_000)), Err(ErrorCode::InvalidTimestamp)]);
}

#[test]
fn a_batch_that_is_encoded_again_names_its_new_compression() {
    let mut config = LogValidator::default();
    config.compression = Some(Compression::Lz4);
    let stored = validate(12, &config, &mut FixedCodec(vec![1; 4]), one_record(header(7, 0, 1)));
    assert_eq!(stored.map(|it| it.compression), Ok(Compression::Lz4));
}

/// Both get the same error, but only the unreadable batch may have had a sequence.
#[test]
fn an_unreadable_header_closes_a_producers_connection_and_empty_records_do_not() {
    let mut unreadable = one_record(header(7, 1, 1));
    unreadable[MAGIC] = 1;
    let is_open = [unreadable, Vec::new()].map(|bytes| {
        let (connection, config) = (&mut ProducerConnection::new(), &LogValidator::default());
        let _first = receive(connection, config, one_record(header(7, 0, 1))).unwrap();
        let error = receive(connection, config, bytes).unwrap_err();
        assert_eq!(error.code(), ErrorCode::InvalidRecord);
        connection.begin_request(12).is_ok()
    });
    assert_eq!(is_open, [false, true]);
}
