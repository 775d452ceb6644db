//! Arbitrary calls of a `PartitionProducers` and its connections, in any order, also with stale
//! writes and loads. Each write begins at the log's end, and each log that it has written loads.

use crate::input::Input;
use kafka_coordination::producer::{
    BatchDecision, BatchHeader, ClientBatch, LogValidator, PartitionProducers, StoreUnread, ProducerConnection, Receipt,
    RecordBatch, encode_records,
};
use kafka_coordination::{Timestamp, TopicId, WriteOutcome};

#[allow(clippy::cast_possible_truncation, reason = "any value is a valid test input")]
fn batch(input: &mut Input<'_>, base_offset: i64) -> Vec<u8> {
    let flags = input.byte();
    let header = BatchHeader {
        base_offset,
        producer_id: i64::from(flags & 3) - 1,
        producer_epoch: i16::from(flags >> 2 & 3) - 1,
        base_sequence: input.small_or_near_limit(i32::MAX.into()) as i32,
        is_transactional: flags >> 4 == 1,
        ..BatchHeader::new(Timestamp::from_millis(input.small_or_near_limit(i64::MAX)))
    };
    let records = vec![(&b"key"[..], None); usize::from(input.byte() % 3) + 1];
    let mut bytes = encode_records(header, records).unwrap_or_default();
    if flags >> 4 == 2
        && let Some(byte) = bytes.get_mut(usize::from(input.byte() % 80))
    {
        *byte ^= input.byte();
    }
    bytes
}

pub(crate) fn run(mut input: Input<'_>) {
    let mut producers = PartitionProducers::new(1);
    let mut connections: [ProducerConnection; 2] = Default::default();
    let mut checked: Vec<ClientBatch> = Vec::new();
    let mut receipts = Vec::new();
    let mut write = None;
    let mut replay = None;
    let mut log = Vec::new();
    let mut end = 0;
    while !input.0.is_empty() {
        let now = Timestamp::from_millis(input.small_or_near_limit(i64::MAX));
        let connection = &mut connections[usize::from(input.byte() & 1)];
        let operation = input.byte() % 20;
        let waiting = (operation < 7 && !checked.is_empty())
            .then(|| checked.remove(usize::from(input.byte()) % checked.len()));
        match (operation, waiting) {
            (0..=3, Some(batch)) => match producers.begin_write(batch, end, now) {
                Ok(BatchDecision::Write(new)) => {
                    let header = *RecordBatch::read(new.bytes()).unwrap().header();
                    assert_eq!(new.offsets(), end..header.last_offset() + 1);
                    assert!(write.replace(new).is_none());
                }
                Ok(BatchDecision::Duplicate(original)) => assert!(original.offsets.end <= end),
                Ok(BatchDecision::Busy(batch)) => checked.push(batch),
                Err(_) => {}
            },
            (4, Some(batch)) => drop(batch),
            (5 | 6, Some(mut batch)) => {
                receipts.push(batch.take_receipt());
                checked.push(batch);
            }
            (7, _) => receipts.pop().into_iter().for_each(Receipt::confirm),
            (0..=9, _) => {
                let partition = i32::from(input.byte() & 1);
                let Ok(mut request) = connection.begin_request(12) else { continue };
                let batch = request.check(TopicId::ZERO, Some("orders"), partition, batch(&mut input, 0));
                let config = LogValidator::default();
                checked.extend(batch.and_then(|it| it.validate_with(&config, now, &mut StoreUnread)));
            }
            (10..=12, _) => {
                let Some(write) = write.take() else { continue };
                let outcome =
                    [WriteOutcome::Stored, WriteOutcome::NotStored, WriteOutcome::Unknown];
                let outcome = outcome[usize::from(input.byte() % 3)];
                if outcome == WriteOutcome::Stored
                    || outcome == WriteOutcome::Unknown && end % 2 == 0
                {
                    log.extend_from_slice(write.bytes());
                    end = write.offsets().end;
                }
                let result = producers.finish_write(write, outcome, now);
                assert_eq!(result.is_ok(), outcome == WriteOutcome::Stored);
            }
            (13, _) => {
                let fetched = batch(&mut input, end);
                if let Ok(new) = producers.begin_replica_write(fetched, end, now) {
                    assert!(write.replace(new).is_none());
                }
            }
            (14, _) => {
                if let Ok(mut new) = producers.begin_load(0, now) {
                    // A follower's damaged offset leaves a gap.
                    new.allow_gaps_below(end);
                    new.push(&log).unwrap();
                    replay = Some(new);
                }
            }
            (15, _) => {
                replay.take().into_iter().for_each(|it| producers.finish_load(it, end).unwrap())
            }
            (16, _) => _ = producers.expire(now),
            (17, _) => _ = producers.set_producers_max(u32::from(input.byte() % 4)),
            (18, _) => *connection = ProducerConnection::new(),
            _ => {
                write = None;
                replay = None;
            }
        }
        if let Ok(listed) = producers.producers() {
            assert_eq!(listed.count(), producers.stats().producers);
        }
    }
}
