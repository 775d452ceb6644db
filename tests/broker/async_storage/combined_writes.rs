//! One write for many batches, to storage that assigns the offsets.

use super::fixtures::{OFFSETS, ROOM, arrive, new_log, orders, record, three_records, verify};
use crate::assert_logs;
use crate::replica::{NOW, batch, validated};
use core::ops::Range;
use kafka_coordination::ErrorCode::{
    self, InvalidProducerEpoch, InvalidTopicException, InvalidTxnState, KafkaStorageError,
    NotEnoughReplicas, NotLeaderOrFollower, OutOfOrderSequenceNumber, UnknownServerError,
};
use kafka_coordination::TopicPartition;
use kafka_coordination::broker::IsolationLevel::{ReadCommitted, ReadUncommitted};
use kafka_coordination::broker::{
    Appended, CombinedWrite, LogError, LogValidator, PartitionLog, WriteQueue,
};
use kafka_coordination::producer::{
    Attempt, ProducerConfig, ProducerConnection, RecordBatch, TimestampType,
};
use kafka_coordination::transaction::ProducerKey;

/// For the index of a batch, its base offset or its error.
type Results = Vec<(usize, Result<i64, ErrorCode>)>;

fn base_offsets(results: Vec<(usize, Result<Appended, LogError>)>) -> Results {
    let base_offset = |result: Result<Appended, LogError>| Ok(result?.offsets.start);
    results.into_iter().map(|(index, result)| (index, base_offset(result))).collect()
}

fn leader(producers_max: u32) -> PartitionLog {
    let config = ProducerConfig::default().with_producers_max(producers_max).unwrap();
    let mut log = PartitionLog::new(orders(), config);
    log.set_leader_epoch(Some(0));
    log
}

fn transactional(producer_id: i64, sequence: i32) -> Vec<u8> {
    batch(ProducerKey::new(producer_id, 0), sequence, true, 0)
}

/// Verifies the transactional batches of sequence 0.
fn begin_with(
    log: &mut PartitionLog,
    batches: &[Vec<u8>],
    mut attempt: impl FnMut(&[u8]) -> Attempt,
) -> (Results, Option<CombinedWrite<usize>>) {
    let batches: Vec<_> = batches.iter().map(|it| (validated(it, 12), attempt(it))).collect();
    let mut waiting = Vec::new();
    for (index, (batch, attempt)) in batches.iter().enumerate() {
        let admitted = if batch.header().base_sequence == 0 { verify(log, batch) } else { None };
        waiting.push((index, batch, *attempt, admitted));
    }
    let (results, write) = CombinedWrite::begin(log, waiting, NOW);
    (base_offsets(results), write)
}

fn begin(log: &mut PartitionLog, batches: &[Vec<u8>]) -> (Results, Option<CombinedWrite<usize>>) {
    begin_with(log, batches, |_| Attempt::WITHOUT_CONNECTION)
}

fn store(
    log: &mut PartitionLog,
    batches: &[Vec<u8>],
    base_offset: i64,
) -> Vec<Result<i64, ErrorCode>> {
    store_with(log, batches, base_offset, |_| Attempt::WITHOUT_CONNECTION)
}

/// Stores the new batches from `base_offset` on. Returns the result of each batch.
fn store_with(
    log: &mut PartitionLog,
    batches: &[Vec<u8>],
    base_offset: i64,
    attempt: impl FnMut(&[u8]) -> Attempt,
) -> Vec<Result<i64, ErrorCode>> {
    let (mut results, write) = begin_with(log, batches, attempt);
    if let Some(write) = write {
        let offsets = base_offset..base_offset + write.record_count();
        results.extend(base_offsets(write.written(log, offsets, NOW)));
    }
    results.sort_by_key(|it| it.0);
    results.into_iter().map(|it| it.1).collect()
}

fn five_batches_of_100_producers() -> Vec<Vec<u8>> {
    (0..500).map(|index| record(index % 100, index as i32 / 100)).collect()
}

#[test]
fn a_hundred_producers_with_five_batches_in_flight_take_one_write() {
    let expected: Vec<_> = (700..1200).map(Ok).collect();
    assert_eq!(store(&mut leader(100), &five_batches_of_100_producers(), 700), expected);
}

#[test]
fn the_retries_of_a_refused_write_take_one_write() {
    let (log, batches) = (&mut leader(100), five_batches_of_100_producers());
    let mut connection = ProducerConnection::new();
    let mut attempt = |batch: &[u8]| arrive(&mut connection, batch).attempt();
    let results =
        base_offsets(begin_with(log, &batches[..200], &mut attempt).1.unwrap().refused(log));
    assert!(results.into_iter().eq((0..200).map(|index| (index, Err(KafkaStorageError)))));
    assert_eq!(store_with(log, &batches[200..], 0, &mut attempt), [Err(NotEnoughReplicas); 300]);
    assert_eq!(store_with(log, &batches, 700, attempt), (700..1200).map(Ok).collect::<Vec<_>>());
}

#[test]
fn the_batches_are_read_at_the_offsets_of_their_results() {
    let log = &mut leader(9);
    assert_eq!(store(log, &[record(2, 0)], 10), [Ok(10)]);
    let write = begin(log, &[three_records(0), record(2, 1), three_records(3)]).1.unwrap();
    let stored: Vec<_> = write.batches_at(500).map(|it| it.parts().concat()).collect();
    let results = base_offsets(write.written(log, 500..507, NOW));
    assert_eq!(results, [(0, Ok(500)), (1, Ok(503)), (2, Ok(504))]);
    let headers = stored.iter().map(|it| *RecordBatch::read(it).unwrap().header());
    let placed: Vec<_> = headers.map(|it| (it.base_offset, it.partition_leader_epoch)).collect();
    assert_eq!(placed, [(500, 0), (503, 0), (504, 0)]);
    let fetched = log.fetch_batches(11, ReadUncommitted, |_| stored.concat().into());
    assert_eq!(fetched.unwrap().records, stored.concat());
}

#[test]
fn only_the_results_that_depend_on_the_write_wait_for_it() {
    for is_stored in [true, false] {
        let log = &mut leader(9);
        assert_eq!(store(log, &[record(1, 0), record(2, 0)], 10), [Ok(10), Ok(11)]);
        let batches = [(1, 1), (1, 0), (1, 1), (1, 3), (2, 2)].map(|(id, it)| record(id, it));
        let (results, write) = begin(log, &batches);
        assert_eq!(results, [(1, Ok(10)), (4, Err(OutOfOrderSequenceNumber))]);
        let write = write.unwrap();
        assert_eq!(write.batches().len(), 1);
        if is_stored {
            let results = base_offsets(write.written(log, 50..51, NOW));
            assert_eq!(results, [(0, Ok(50)), (2, Ok(50)), (3, Err(OutOfOrderSequenceNumber))]);
        } else {
            let expected = [0, 2, 3].map(|index| (index, Err(KafkaStorageError)));
            assert_eq!(base_offsets(write.refused(log)), expected);
        }
    }
}

#[test]
fn a_new_epoch_fences_the_later_batches_of_its_write() {
    let batches = [batch(ProducerKey::new(1, 1), 0, false, 0), record(1, 0)];
    assert_eq!(store(&mut leader(9), &batches, 5), [Ok(5), Err(InvalidProducerEpoch)]);
}

#[test]
fn a_write_holds_back_only_the_batches_behind_one_that_its_host_has_dropped() {
    let (log, mut connection) = (&mut leader(9), ProducerConnection::new());
    let mut batches: Vec<_> = (0..5).map(|it| record(1, it)).collect();
    let mut attempts: Vec<_> =
        batches.iter().map(|it| arrive(&mut connection, it).attempt()).collect();
    batches.remove(2);
    attempts.remove(2);
    let results = store_with(log, &batches, 5, |_| attempts.remove(0));
    assert_eq!(results, [Ok(5), Ok(6), Err(NotEnoughReplicas), Err(NotEnoughReplicas)]);
}

#[test]
fn a_transaction_needs_one_verification_and_begins_at_its_assigned_offset() {
    let log = &mut leader(9);
    let batches = [record(1, 0), transactional(2, 0), transactional(2, 1), transactional(3, 1)];
    assert_eq!(store(log, &batches, 500), [Ok(500), Ok(501), Ok(502), Err(InvalidTxnState)]);
    assert_eq!((log.latest_offset(ReadCommitted), log.high_watermark()), (501, 503));
}

#[test]
fn a_write_keeps_the_limit_on_producers() {
    let log = &mut leader(2);
    assert_eq!(store(log, &[record(1, 0)], 0), [Ok(0)]);
    let opening = [(2, 0), (3, 0), (2, 1)].map(|(id, it)| transactional(id, it));
    let others = [(4, 0), (4, 1), (1, 1)].map(|(id, it)| record(id, it));
    let full = Err(NotEnoughReplicas);
    assert_eq!(store(log, &[opening, others].concat(), 5), [Ok(5), Ok(6), Ok(7), full, full, full]);
    assert_eq!(log.producers().producer_count(), 2);
}

#[test]
fn the_limit_on_producers_stops_no_known_one_that_stays() {
    let log = &mut leader(3);
    let batches = [transactional(1, 0), transactional(2, 0), record(3, 0)];
    assert_eq!(store(log, &batches, 0), [Ok(0), Ok(1), Ok(2)]);
    assert_eq!(store(log, &[record(4, 0), transactional(1, 1)], 5), [Ok(5), Ok(6)]);
    log.reconfigure(ProducerConfig::default().with_producers_max(2).unwrap());
    assert_eq!(store(log, &[record(4, 1)], 9), [Ok(9)]);
}

#[test]
fn each_batch_has_the_append_time_of_its_write() {
    let mut validator = LogValidator::default();
    validator.timestamp_type = TimestampType::LogAppendTime;
    let bytes = [record(1, 0), record(1, 1)];
    let [first, second] =
        bytes.each_ref().map(|it| validator.validate(it, 12, NOW, &mut |_, _| None).unwrap());
    let (log, began) = (&mut leader(9), NOW.saturating_add(7));
    let waiting = [&first, &second, &first].map(|it| ((), it, Attempt::WITHOUT_CONNECTION, None));
    let write = CombinedWrite::begin(log, waiting, began).1.unwrap();
    for bytes in write.batches_at(5).map(|it| it.parts().concat()) {
        let batch = RecordBatch::read(&bytes).unwrap();
        assert_eq!(batch.header().max_timestamp, began);
        new_log().replay(&batch, NOW).unwrap();
    }
    let mut results = write.written(log, 5..7, began.saturating_add(50));
    let retry = [((), &second, Attempt::WITHOUT_CONNECTION, None)];
    results.extend(CombinedWrite::begin(log, retry, began.saturating_add(99)).0);
    let times: Vec<_> = results.into_iter().map(|it| it.1.unwrap().max_timestamp).collect();
    assert_eq!(times, [began; 4]);
}

#[test]
fn offsets_that_are_not_one_for_each_record_commit_nothing() {
    let reversed = Range { start: 502, end: 500 };
    for offsets in [500..501, 500..503, reversed, 10..12, -2..0, i64::MAX - 1..i64::MAX] {
        let log = &mut leader(9);
        assert_eq!(store(log, &[record(1, 0)], 10), [Ok(10)]);
        let write = begin(log, &[record(1, 1), record(1, 2)]).1.unwrap();
        assert_logs(&["ERROR the storage assigned a wrong offset"], || {
            let expected = [0, 1].map(|index| (index, Err(NotLeaderOrFollower)));
            assert_eq!(base_offsets(write.written(log, offsets, NOW)), expected);
        });
        assert_eq!((log.needs_recovery(), log.end_offset()), (true, 11));
    }
}

#[test]
fn an_abandoned_write_returns_its_requests_and_stops_the_log() {
    let log = &mut leader(9);
    let write = begin(log, &[record(1, 0), record(1, 0), record(2, 0)]).1.unwrap();
    assert_eq!(store(log, &[record(3, 0)], 0), [Err(NotEnoughReplicas)]);
    assert!(!log.needs_recovery());
    assert_eq!(write.abandon(), [0, 1, 2]);
    assert!(log.needs_recovery());
    assert_eq!(store(log, &[record(1, 1)], 0), [Err(NotLeaderOrFollower)]);
}

#[test]
fn a_log_that_assigns_its_offsets_takes_no_combined_write() {
    let mut queued = new_log();
    WriteQueue::new(ROOM).open(&mut queued, 0).unwrap();
    assert_eq!(store(&mut queued, &[record(1, 0)], 0), [Err(UnknownServerError)]);

    let mut offsets = PartitionLog::new(TopicPartition::new(OFFSETS, 0), <_>::default());
    offsets.set_leader_epoch(Some(0));
    assert_eq!(store(&mut offsets, &[record(1, 0)], 0), [Err(InvalidTopicException)]);
}
