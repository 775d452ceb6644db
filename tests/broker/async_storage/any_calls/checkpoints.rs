//! A log that is replaced by its checkpoint at any point, beside one that has seen every batch.

use super::{Choices, assert_equal_logs, for_each_seed};
use crate::async_storage::fixtures::{OFFSETS, ORDERS, from_checkpoint};
use crate::replica::NOW;
use kafka_coordination::broker::PartitionLog;
use kafka_coordination::producer::{
    BatchHeader, EndMarker, ExpiryTime, MarkerKind, ProducerConfig, RecordBatch, encode_marker,
    encode_records,
};
use kafka_coordination::{Timestamp, TopicPartition};

const DAY_MS: i64 = 86_400_000;

fn any_time(choices: &mut Choices) -> Timestamp {
    let now = NOW.as_millis();
    Timestamp::from_millis(choices.pick(&[i64::MIN, -1, now - DAY_MS, now, now, now + 1, i64::MAX]))
}

/// What the storage of another implementation may have, also if no leader would append it.
fn any_batch(base_offset: i64, choices: &mut Choices) -> Vec<u8> {
    let producer_id = choices.pick(&[-2, -1, 0, 0, 1, 1, 1, i64::MAX]);
    let producer_epoch = choices.pick(&[-2, -1, 0, 0, 0, 0, 0, 1, i16::MAX]);
    let timestamp = any_time(choices);
    if choices.one_in(3) {
        let kind = choices.pick(&[MarkerKind::Abort, MarkerKind::Commit]);
        let coordinator_epoch = choices.pick(&[i32::MIN, -1, 0, i32::MAX]);
        let marker = EndMarker { kind, coordinator_epoch, timestamp };
        return encode_marker(base_offset, 0, producer_id, producer_epoch, marker).to_vec();
    }
    let header = BatchHeader {
        base_offset,
        producer_id,
        producer_epoch,
        base_sequence: choices.pick(&[i32::MIN, -2, -1, 0, 1, 2, i32::MAX]),
        is_transactional: choices.one_in(2),
        ..BatchHeader::new(timestamp)
    };
    let keys: [&[u8]; 4] = [b"", b"\0\x01a", b"\0\x02a", b"\0\x01b"];
    let values: [Option<&[u8]>; 3] = [Some(b""), Some(b"value"), None];
    let mut records = vec![(choices.pick(&keys), choices.pick(&values)); choices.below(2)];
    // The tombstone of a downgrade is in the batch of the record after it, so none ends a batch.
    records.push((choices.pick(&keys), choices.pick(&values[..2])));
    encode_records(header, records).unwrap()
}

#[test]
fn a_log_from_a_checkpoint_goes_on_as_its_original_does() {
    for_each_seed(100, |choices| {
        let topic = choices.pick(&[ORDERS, OFFSETS, "__transaction_state"]);
        let expiry_time = choices.pick(&[ExpiryTime::Record, ExpiryTime::Append]);
        let config = ProducerConfig::default().with_expiry_time(expiry_time);
        let partition = TopicPartition::new(topic, choices.pick(&[0, i32::MAX]));
        let mut log = PartitionLog::from_checkpoint(partition, config, None).unwrap();
        let mut recovered = from_checkpoint(&log);
        for _ in 0..40 {
            let (now, end_offset) = (any_time(choices), log.end_offset());
            // A coordinator's log with a gap has no checkpoint.
            let gap = if topic == ORDERS { choices.pick(&[0, 0, 1, 1 << 40]) } else { 0 };
            match choices.below(12) {
                0 => assert_eq!(recovered.expire_producers(now), log.expire_producers(now)),
                1 => {
                    let offset = end_offset + gap - choices.pick(&[0, 1, 2, 5]);
                    log.advance_start_offset(offset);
                    recovered.advance_start_offset(offset);
                }
                2..5 => recovered = from_checkpoint(&recovered),
                _ => {
                    let bytes = any_batch(end_offset + gap, choices);
                    let batch = RecordBatch::read(&bytes).unwrap();
                    assert_eq!(recovered.replay(&batch, now), log.replay(&batch, now));
                    log.advance_high_watermark(i64::MAX);
                    recovered.advance_high_watermark(i64::MAX);
                }
            }
            assert_equal_logs(&recovered, &log);
        }
        let bytes = |log: &PartitionLog| log.begin_checkpoint().unwrap().poll(log).unwrap();
        assert_eq!(bytes(&recovered), bytes(&log));
    });
}
