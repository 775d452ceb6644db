//! Validation, appends and replay of one partition's log.

use crate::fixed_codec::FixedCodec;
use crate::replica::{NOW, Replica, batch, validated};
use kafka_coordination::broker::{IsolationLevel, LogError, LogValidator, PartitionLog};
use kafka_coordination::producer::{
    Attempt, BatchHeader, Compression, FirstSequence, ProducerConfig, RecordBatch, TimestampType,
    encode_records,
};
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::{ErrorCode, Timestamp};

const PRODUCER: ProducerKey = ProducerKey::new(7, 0);

/// Returns a batch with `change` applied, and its length and checksum recomputed.
fn altered_batch(change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = batch(PRODUCER, 0, false, 0);
    change(&mut bytes);
    let (length, checksum) = (bytes.len() as u32 - 12, crc32c::crc32c(&bytes[21..]));
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[17..21].copy_from_slice(&checksum.to_be_bytes());
    bytes
}

/// The positions of the low byte of the attributes, and of the first byte of the records.
const ATTRIBUTES_POSITION: usize = 22;
const RECORDS_POSITION: usize = 61;

#[test]
fn invalid_batches_get_the_same_error_codes_as_in_kafka() {
    let valid_batch = batch(PRODUCER, 0, false, 0);
    let batch_at =
        |ms| encode_records(BatchHeader::new(NOW.saturating_add(ms)), [(&[][..], None)]).unwrap();
    let mut corrupt = valid_batch.clone();
    corrupt[RECORDS_POSITION + 6] ^= 1;
    // A record without key and value, at offset delta 0.
    let keyless = altered_batch(|it| drop(it.splice(RECORDS_POSITION.., [12, 0, 0, 0, 1, 1, 0])));
    let mut validator = LogValidator::default();
    (validator.is_compacted, validator.timestamp_before_max_ms, validator.max_message_bytes) =
        (true, 5, 100);
    for (bytes, expected) in [
        (valid_batch.clone(), ErrorCode::None),
        (batch_at(3_600_000), ErrorCode::None),
        (batch_at(3_600_001), ErrorCode::InvalidTimestamp),
        (batch_at(-6), ErrorCode::InvalidTimestamp),
        (Vec::new(), ErrorCode::InvalidRecord),
        (valid_batch.repeat(2), ErrorCode::InvalidRecord),
        (valid_batch[..70].to_vec(), ErrorCode::CorruptMessage),
        (corrupt, ErrorCode::CorruptMessage),
        (keyless, ErrorCode::InvalidRecord),
        (altered_batch(|it| it.resize(101, 0)), ErrorCode::MessageTooLarge),
        (altered_batch(|it| it.push(0)), ErrorCode::InvalidRecord),
        (altered_batch(|it| it[RECORDS_POSITION + 3] = 2), ErrorCode::InvalidRecord),
        (altered_batch(|it| it[ATTRIBUTES_POSITION] = 0x20), ErrorCode::InvalidRecord),
        (altered_batch(|it| it[ATTRIBUTES_POSITION] = 1), ErrorCode::InvalidRecord),
        (altered_batch(|it| it[ATTRIBUTES_POSITION] = 4), ErrorCode::UnsupportedCompressionType),
        (batch(ProducerKey::new(-1, -1), -1, true, 0), ErrorCode::InvalidRecord),
    ] {
        let result = validator.validate(&bytes, 6, NOW, &mut |_, _| None);
        assert_eq!(
            result.map_or_else(|error| error.code(), |_| ErrorCode::None),
            expected,
            "{bytes:?}"
        );
    }
}

#[test]
fn a_stored_batch_has_its_offset_epoch_timestamp_and_a_valid_checksum() {
    let later = Timestamp::from_millis(NOW.as_millis() + 5);
    // The fake compression reverses the bytes. The batch header has the wrong timestamp type and
    // max timestamp.
    let with_timestamp_flag = |flag: u8| {
        altered_batch(|it| {
            (it[ATTRIBUTES_POSITION], it[42]) = (flag | 3, it[42] ^ 1);
            it[RECORDS_POSITION..].reverse();
        })
    };
    let mut reverse = |compression, bytes: &[u8]| {
        (compression == Compression::Lz4).then(|| bytes.iter().rev().copied().collect())
    };
    for (timestamp_type, timestamp, flag) in
        [(TimestampType::CreateTime, NOW, 0x08), (TimestampType::LogAppendTime, later, 0)]
    {
        let bytes = with_timestamp_flag(flag);
        let mut replica = Replica::new("orders");
        replica.log.advance_start_offset(40);
        replica.log.set_leader_epoch(Some(3));
        let mut validator = LogValidator::default();
        validator.timestamp_type = timestamp_type;
        let batch = validator.validate(&bytes, 12, later, &mut reverse).unwrap();
        let appended = replica
            .log
            .append(&batch, Attempt::WITHOUT_CONNECTION, None, later, |it| replica.disk.store(it));
        assert_eq!(appended.unwrap().offsets, 40..41);
        let stored = replica.disk.read().next().unwrap();
        stored.check_checksum().unwrap();
        let header = stored.header();
        assert_eq!((header.base_offset, header.partition_leader_epoch), (40, 3));
        assert_eq!((header.timestamp_type, header.max_timestamp), (timestamp_type, timestamp));
        assert_eq!(stored.bytes()[RECORDS_POSITION..], bytes[RECORDS_POSITION..]);
        // As in Kafka, a batch with the `LogAppendTime` flag is rejected unless the broker clears
        // the flag.
        let flagged =
            validator.validate(&with_timestamp_flag(0x08), 12, later, &mut reverse).map(drop);
        assert_eq!(flagged.is_ok(), timestamp_type == TimestampType::CreateTime);
    }
}

#[test]
fn the_append_time_follows_the_order_of_appends_and_not_of_validations() {
    let mut replica = Replica::new("orders");
    replica.log.set_leader_epoch(Some(0));
    let mut validator = LogValidator::default();
    validator.timestamp_type = TimestampType::LogAppendTime;
    let bytes = encode_records(BatchHeader::new(NOW), [(&b"key"[..], None)]).unwrap();
    for (validated_ms, appended_ms) in [(1, 2), (0, 3)] {
        let [validated, now] = [validated_ms, appended_ms].map(|it| NOW.saturating_add(it));
        let batch = validator.validate(&bytes, 12, validated, &mut |_, _| None).unwrap();
        let mut stored = Vec::new();
        let appended =
            replica.log.append(&batch, Attempt::WITHOUT_CONNECTION, None, now, |batch| {
                stored = batch.parts().concat();
                Ok(())
            });
        let stored = RecordBatch::read(&stored).unwrap();
        stored.check_checksum().unwrap();
        assert_eq!((appended.unwrap().max_timestamp, stored.header().max_timestamp), (now, now));
    }
}

#[test]
fn invalid_records_are_listed_up_to_a_limit() {
    let header = BatchHeader::new(NOW.saturating_add(3_600_001));
    let bytes = encode_records(header, (0..10_001).map(|_| (&[][..], None))).unwrap();
    let rejected = LogValidator::default().validate(&bytes, 12, NOW, &mut |_, _| None);
    let Err(LogError::Records { code, errors, .. }) = rejected else { panic!("{rejected:?}") };
    assert_eq!(code, ErrorCode::InvalidTimestamp);
    assert!(errors.iter().map(|error| error.index).eq(0..10_000));
}

#[test]
fn wrong_offset_deltas_or_another_compression_re_encode_the_batch() {
    let (valid_batch, wrong_deltas) =
        (batch(PRODUCER, 0, false, 0), altered_batch(|it| it[RECORDS_POSITION + 3] = 2));
    let mut validator = LogValidator::default();
    for (bytes, compression) in [(&wrong_deltas, None), (&valid_batch, Some(Compression::Gzip))] {
        validator.compression = compression;
        let batch = validator.validate_with(bytes, 12, NOW, &mut FixedCodec(vec![1; 10]));
        let mut replica = Replica::new("orders");
        replica.append(&batch.unwrap(), None).unwrap();
        let stored = replica.disk.read().next().unwrap();
        stored.check_checksum().unwrap();
        assert_eq!(stored.header().compression, compression.unwrap_or(Compression::None));
        assert_eq!(stored.bytes()[RECORDS_POSITION..], [1; 10]);

        let oversized = validator.validate_with(bytes, 12, NOW, &mut FixedCodec(vec![0; 2 << 20]));
        assert_eq!(oversized.unwrap_err().code(), ErrorCode::MessageTooLarge);
    }
}

#[test]
fn segment_bytes_limits_a_batch_as_it_is_stored() {
    let produced = batch(PRODUCER, 0, false, 0);
    let validate = |segment_bytes, compression, encoded_size| {
        let mut validator = LogValidator::default();
        (validator.segment_bytes, validator.compression) = (segment_bytes, compression);
        let codec = &mut FixedCodec(vec![0; encoded_size]);
        validator.validate_with(&produced, 12, NOW, codec).err().map(|error| error.code())
    };
    let (size, gzip) = (produced.len(), Some(Compression::Gzip));
    let too_large = Some(ErrorCode::RecordListTooLarge);
    assert_eq!(validate(size, None, 0), None);
    assert_eq!(validate(size - 1, None, 0), too_large);
    assert_eq!(validate(size - 1, gzip, size - 1 - RECORDS_POSITION), None);
    assert_eq!(validate(size, gzip, size + 1 - RECORDS_POSITION), too_large);
}

#[test]
fn a_retry_is_stored_once() {
    let mut replica = Replica::new("orders");
    let bytes = batch(PRODUCER, 0, false, 5);
    replica.disk.fails_writes = true;
    let rejected = LogError::Storage { code: ErrorCode::KafkaStorageError };
    assert_eq!(replica.append(&validated(&bytes, 12), None), Err(rejected));
    replica.disk.fails_writes = false;
    assert!(!replica.append(&validated(&bytes, 12), None).unwrap().is_duplicate);
    replica.fail_over(1, 1);
    let retry = replica.append(&validated(&bytes, 12), None).unwrap();
    assert_eq!((retry.offsets, retry.is_duplicate), (0..1, true));
    assert_eq!(replica.consume(IsolationLevel::ReadUncommitted), Vec::<i64>::new());
    replica.replicate();
    assert_eq!(replica.consume(IsolationLevel::ReadUncommitted), [5]);
}

#[test]
fn a_follower_appends_fetched_batches_in_order_and_rejects_produce() {
    let mut replica = Replica::new("orders");
    replica.log.set_leader_epoch(None);
    let bytes = batch(PRODUCER, 0, false, 5);
    assert_eq!(replica.append(&validated(&bytes, 12), None), Err(LogError::NotLeader));
    let fetched = RecordBatch::read(&bytes).unwrap();
    assert_eq!(replica.log.replay(&fetched, NOW), Ok(()));
    assert!(replica.log.replay(&fetched, NOW).is_err());
    replica.log.advance_high_watermark(9);
    assert_eq!((replica.log.end_offset(), replica.log.high_watermark()), (1, 1));
    let out_of_range =
        replica.log.fetch_batches(2, IsolationLevel::ReadCommitted, |_| <_>::default());
    assert_eq!(out_of_range, Err(ErrorCode::OffsetOutOfRange));
}

#[test]
fn a_producer_goes_on_in_a_new_log_unless_the_host_demands_sequence_zero() {
    let strict = ProducerConfig::default().with_first_sequence(FirstSequence::Zero);
    let out_of_order = Err(ErrorCode::OutOfOrderSequenceNumber);
    for (config, expected) in [(ProducerConfig::default(), Ok(())), (strict, out_of_order)] {
        let [mut created, mut reconfigured] = [(); 2].map(|()| Replica::new("orders"));
        created.log = PartitionLog::new(created.log.partition().clone(), config.clone());
        created.log.set_leader_epoch(Some(0));
        reconfigured.log.reconfigure(config);
        for mut replica in [created, reconfigured] {
            let appended = replica.append(&validated(&batch(PRODUCER, 40, false, 0), 9), None);
            assert_eq!(appended.map(drop).map_err(|error| error.code()), expected);
        }
    }
}
