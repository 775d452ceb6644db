//! Batches whose fields are all drawn independently. In those that Kafka writes, many are equal.

use super::{fix_length_and_checksum, read};
use crate::seed::cases;
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{
    BatchHeader, Compression, Content, EndMarker, MarkerKind, ProducerBatch, RecordBatch,
    TimestampType, encode_marker, encode_records,
};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

fn timestamps() -> impl Strategy<Value = Timestamp> {
    (-1..i64::MAX / 2).prop_map(Timestamp::from_millis)
}

prop_compose! {
    fn headers()(
        (base_offset, partition_leader_epoch) in (0..i64::MAX / 2, any::<i32>()),
        compression in select(&[Compression::None, Compression::Gzip, Compression::Zstd]),
        timestamp_type in select(&[TimestampType::CreateTime, TimestampType::LogAppendTime]),
        (is_transactional, is_control) in any::<(bool, bool)>(),
        (base_timestamp, max_timestamp) in (timestamps(), timestamps()),
        (producer_id, producer_epoch, base_sequence) in any::<(i64, i16, i32)>(),
        (last_offset_delta, count) in any::<(i32, i32)>(),
    ) -> BatchHeader {
        BatchHeader {
            base_offset, partition_leader_epoch, compression, timestamp_type, is_transactional,
            is_control, last_offset_delta, base_timestamp, max_timestamp, producer_id,
            producer_epoch, base_sequence, count,
        }
    }
}

proptest! {
    #![proptest_config(cases(100))]

    #[test]
    fn encoded_records_have_the_given_header_apart_from_its_derived_fields(
        header in headers(),
        records in vec((vec(any::<u8>(), 0..3), prop::option::of(vec(any::<u8>(), 0..3))), 1..5),
    ) {
        let written = records.iter().map(|(key, value)| (&key[..], value.as_deref()));
        let bytes = encode_records(header, written.clone()).unwrap();
        let batch = RecordBatch::read(&bytes).unwrap();
        prop_assert_eq!(batch.check_checksum(), Ok(()));
        let count = i32::try_from(records.len()).unwrap();
        let expected = BatchHeader {
            compression: Compression::None,
            last_offset_delta: count - 1,
            max_timestamp: header.base_timestamp,
            count,
            ..header
        };
        prop_assert_eq!(*batch.header(), expected);
        for ((record, (key, value)), delta) in batch.records().unwrap().zip(written).zip(0..) {
            let record = record.unwrap();
            prop_assert_eq!((record.offset_delta, record.timestamp), (delta, header.base_timestamp));
            prop_assert_eq!((record.key, record.value), (Some(key), value));
        }
    }

    #[test]
    fn a_marker_has_the_timestamp_of_its_record(
        header in headers(),
        kind in select(&[MarkerKind::Abort, MarkerKind::Commit]),
        coordinator_epoch: i32,
        timestamp_delta in 0..64_u8,
        assigned_offset in 0..i64::MAX,
    ) {
        let BatchHeader { base_offset, partition_leader_epoch, producer_epoch, .. } = header;
        let producer_id = header.producer_id & i64::MAX;
        let marker = EndMarker { kind, coordinator_epoch, timestamp: header.base_timestamp };
        let mut bytes =
            encode_marker(base_offset, partition_leader_epoch, producer_id, producer_epoch, marker);
        // The writer gives the batch and its record one timestamp. Another broker need not.
        bytes[35..43].copy_from_slice(&header.max_timestamp.as_millis().to_be_bytes());
        bytes[63] = 2 * timestamp_delta;
        let mut timestamp = header.base_timestamp.saturating_add(timestamp_delta.into());
        if header.timestamp_type == TimestampType::LogAppendTime {
            bytes[22] |= 1 << 3;
            timestamp = header.max_timestamp;
        }
        let bytes = fix_length_and_checksum(bytes.into());
        let at = |base_offset| ProducerBatch {
            producer_id,
            producer_epoch,
            base_offset,
            last_offset: base_offset,
            content: Content::Marker(EndMarker { timestamp, ..marker }),
            position: None,
        };
        prop_assert_eq!(read(&bytes), Ok(at(base_offset)));
        let batch = RecordBatch::read(&bytes).unwrap();
        prop_assert_eq!(batch.producer_batch_at(assigned_offset), Ok(at(assigned_offset)));
        prop_assert_eq!(batch.header().partition_leader_epoch, partition_leader_epoch);
    }
}
