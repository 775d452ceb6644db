//! Batches written by the encoder of the `kafka-protocol` crate.

use super::{fix_length_and_checksum, read};
use bytes::{Bytes, BytesMut};
use kafka_coordination::Timestamp;
use kafka_coordination::producer::RecordBatch;
use kafka_coordination::producer::{Content, ProducerBatch};
use kafka_protocol::records::{
    Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use proptest::prelude::*;

/// Records for one batch, in the types of `kafka-protocol`.
fn records() -> impl Strategy<Value = Vec<Record>> {
    let content = || prop::option::of(prop::collection::vec(any::<u8>(), 0..200));
    let record = (content(), content(), -1_i64..i64::MAX / 2);
    let producer = prop_oneof![Just((-1, -1, -1)), (0..i64::MAX, 0..i16::MAX, 0..i32::MAX - 40)];
    let batch = (0..i64::MAX - 40, producer, any::<bool>(), any::<i32>());
    (batch, prop::collection::vec(record, 1..40)).prop_map(|(batch, contents)| {
        let (base_offset, (producer_id, producer_epoch, base_sequence), transactional, epoch) =
            batch;
        let records =
            contents.into_iter().zip(0..).map(|((key, value, timestamp), index)| Record {
                transactional,
                control: false,
                delete_horizon: false,
                partition_leader_epoch: epoch,
                producer_id,
                producer_epoch,
                timestamp_type: TimestampType::Creation,
                offset: base_offset + i64::from(index),
                sequence: if base_sequence < 0 { -1 } else { base_sequence + index },
                timestamp,
                key: key.map(Bytes::from),
                value: value.map(Bytes::from),
                headers: [
                    ("header".into(), Some(Bytes::from_static(b"value"))),
                    ("null".into(), None),
                ]
                .into_iter()
                .take(usize::try_from(index).unwrap() % 3)
                .collect(),
            });
        // The encoder puts records in one batch only if their sequences increase with their
        // offsets.
        let count = if base_sequence < 0 { 1 } else { usize::MAX };
        records.take(count).collect()
    })
}

proptest! {
    #[test]
    fn batches_of_another_encoder_are_read(records in records()) {
        let first = &records[0];
        let mut bytes = BytesMut::new();
        let options = RecordEncodeOptions { version: 2, compression: Compression::None };
        RecordBatchEncoder::encode(&mut bytes, &records, &options).unwrap();
        let batch = RecordBatch::read(&bytes).unwrap();
        batch.check_checksum().unwrap();
        let expected = ProducerBatch {
            producer_id: first.producer_id,
            producer_epoch: first.producer_epoch,
            base_offset: first.offset,
            last_offset: records.last().unwrap().offset,
            content: Content::Data {
                base_sequence: first.sequence,
                max_timestamp: Timestamp::from_millis(records.iter().map(|it| it.timestamp).max().unwrap()),
                is_transactional: first.transactional,
            },
            position: None,
        };
        prop_assert_eq!(batch.producer_batch(), Ok(expected));
        prop_assert_eq!(batch.header().partition_leader_epoch, first.partition_leader_epoch);
        let read: Result<Vec<_>, _> = batch.records().unwrap().collect();
        let read = read.unwrap();
        prop_assert_eq!(read.len(), records.len());
        for (read, record) in read.iter().zip(&records) {
            prop_assert_eq!(first.offset + i64::from(read.offset_delta), record.offset);
            prop_assert_eq!(read.timestamp.as_millis(), record.timestamp);
            prop_assert_eq!((read.key, read.value), (record.key.as_deref(), record.value.as_deref()));
        }
    }

    #[test]
    fn reading_arbitrary_bytes_neither_panics_nor_allocates(
        header in prop::collection::vec(any::<u8>(), 40),
        count in -1_i32..4,
        records in prop::collection::vec(any::<u8>(), 0..60),
    ) {
        let mut bytes = [&[0; 16][..], &[2, 0, 0, 0, 0], &header[..36], &count.to_be_bytes(), &records].concat();
        bytes[23..26].fill(0);
        let _ = read(&fix_length_and_checksum(bytes));
    }
}
