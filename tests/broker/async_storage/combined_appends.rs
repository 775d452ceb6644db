//! One write for many `Produce` requests, to storage that assigns the offsets.

use super::host::{ORDERS, Produce, record};
use crate::replica::{NOW, Replica, batch};
use kafka_coordination::ErrorCode::{
    self, KafkaStorageError, NotEnoughReplicas, NotLeaderOrFollower, RequestTimedOut,
};
use kafka_coordination::broker::IsolationLevel::ReadCommitted;
use kafka_coordination::broker::{AdmissionOutcome, PartitionLog};
use kafka_coordination::transaction::{ProducerKey, TransactionResponse};
use kafka_coordination::wire::dispatch::{CombinedAppend, ProduceOrder, Reply};

type Replies = Vec<(Produce, Reply)>;

/// It has room for all requests of a test, so none has to end.
fn connect() -> ProduceOrder {
    ProduceOrder::pipelined(500)
}

fn begin(
    order: &mut ProduceOrder,
    log: &mut PartitionLog,
    batches: impl IntoIterator<Item = (i64, i32)>,
) -> (Replies, Option<CombinedAppend<Produce>>) {
    let requests = batches.into_iter().map(|(id, it)| Produce::on(order, -1, record(id, it)));
    CombinedAppend::begin(log, requests, NOW)
}

fn results(replies: Replies, log: &PartitionLog) -> Vec<Result<i64, ErrorCode>> {
    replies.into_iter().map(|(it, reply)| it.complete(reply).result(log).unwrap()).collect()
}

#[test]
fn a_hundred_producers_with_five_requests_in_flight_take_one_write() {
    let log = &mut Replica::new(ORDERS).log;
    let (replies, write) =
        begin(&mut connect(), log, (0..500).map(|it| (it % 100, it as i32 / 100)));
    let write = write.unwrap();
    assert_eq!((replies.len(), write.batches().len(), write.record_count()), (0, 500, 500));
    assert!(write.batches_at(700).map(|it| it.offsets().start).eq(700..1200));
    let replies = write.written(log, 700..1200, NOW);
    assert_eq!(results(replies, log), (700..1200).map(Ok).collect::<Vec<_>>());
}

#[test]
fn the_requests_of_a_refused_write_are_stored_in_order_and_once() {
    let (order, log) = (&mut connect(), &mut Replica::new(ORDERS).log);
    let replies = begin(order, log, [(7, 0), (7, 1), (7, 0)]).1.unwrap().refused(log);
    assert_eq!(results(replies, log), [Err(KafkaStorageError); 3]);

    let (replies, write) = begin(order, log, [(7, 1), (7, 0), (7, 1), (7, 0), (7, 3)]);
    assert_eq!(results(replies, log), [Err(NotEnoughReplicas)]);
    let replies = write.unwrap().written(log, 500..502, NOW);
    let left_out = Err(ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(results(replies, log), [Ok(500), Ok(501), Ok(500), left_out]);

    let (replies, write) = begin(order, log, [(7, 1)]);
    assert!(write.is_none());
    assert_eq!(results(replies, log), [Ok(501)]);
}

#[test]
fn a_log_that_lacks_the_outcome_of_its_write_needs_recovery_and_no_later_batch_overtakes() {
    type End = fn(CombinedAppend<Produce>, &mut PartitionLog) -> Replies;
    let ends: [(End, ErrorCode); 5] = [
        (CombinedAppend::refused, KafkaStorageError),
        (|write, _| write.abandon(), RequestTimedOut),
        (|write, log| write.written(log, 5..6, NOW), NotLeaderOrFollower),
        (|write, _| write.written(&mut Replica::new(ORDERS).log, 5..7, NOW), RequestTimedOut),
        (|write, _| write.refused(&mut Replica::new(ORDERS).log), RequestTimedOut),
    ];
    for (end, error) in ends {
        let (order, log) = (&mut connect(), &mut Replica::new(ORDERS).log);
        let write = begin(order, log, [(7, 0), (7, 0), (8, 0)]).1.unwrap();
        let replies = end(write, log);
        assert_eq!(log.needs_recovery(), error != KafkaStorageError);
        assert_eq!(results(replies, log), [Err(error); 3]);

        let log = &mut Replica::new(ORDERS).log;
        let (replies, _) = begin(order, log, [(7, 1), (8, 1)]);
        assert_eq!(results(replies, log), [Err(NotEnoughReplicas); 2]);
    }
}

#[test]
fn a_transaction_is_written_after_one_verification() {
    let log = &mut Replica::new(ORDERS).log;
    let request = |sequence| Produce::new(-1, batch(ProducerKey::new(7, 0), sequence, true, 0));
    let (mut replies, write) = CombinedAppend::begin(log, [request(0)], NOW);
    assert!(write.is_none());
    let (mut first, reply) = replies.remove(0);
    let verified = AdmissionOutcome::from(TransactionResponse::AddPartitions(Ok(())));
    let append = first.verify_after(reply, verified);

    let (replies, write) = CombinedAppend::begin(log, [(first, append), request(1)], NOW);
    assert!(replies.is_empty());
    let replies = write.unwrap().written(log, 500..502, NOW);
    assert_eq!(results(replies, log), [Ok(500), Ok(501)]);
    assert_eq!(log.latest_offset(ReadCommitted), 500);
}

#[test]
fn an_append_that_is_made_already_is_not_written_again() {
    let log = &mut Replica::new(ORDERS).log;
    let (request, mut append) = Produce::new(1, batch(ProducerKey::new(-1, -1), -1, false, 0));
    assert!(append.append(log, NOW, |_| Ok(())).is_some());
    let (replies, write) = CombinedAppend::begin(log, [(request, append)], NOW);
    assert!(write.is_none());
    assert_eq!(results(replies, log), [Ok(0)]);
}
