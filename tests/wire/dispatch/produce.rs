//! `Produce` without transactions. The expected values are those of Kafka's `KafkaApis` and
//! `ReplicaManager`.

use super::OK;
use super::data_host::{
    DataHost, NOW, batch, batch_with, idempotent, partitions, request, response, results,
    transactional,
};
use bytes::Bytes;
use core::sync::atomic::{AtomicUsize, Ordering};
use kafka_coordination::ErrorCode::{
    CorruptMessage, InvalidProducerIdMapping, InvalidRecord, InvalidRequiredAcks, InvalidTimestamp,
    InvalidTopicException, KafkaStorageError, MessageTooLarge, NotLeaderOrFollower,
    OutOfOrderSequenceNumber, RequestTimedOut, TopicAuthorizationFailed,
    TransactionalIdAuthorizationFailed, UnknownServerError, UnknownTopicId,
    UnknownTopicOrPartition,
};
use kafka_coordination::broker::PartitionLog;
use kafka_coordination::producer::{BatchHeader, TimestampType};
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::wire::dispatch::{
    AppendCall, Call, CallId, CommitCall, Context, DATA_APIS, Operation, ProduceExchange,
    ProduceOrder, ProduceOutcome, Reply, Resource,
};
use kafka_coordination::wire::request_versions;
use kafka_coordination::{Timestamp, TopicId, TopicPartition};
use kafka_protocol::messages::{ApiKey, ProduceRequest, RequestHeader};

const PRODUCER: ProducerKey = ProducerKey::new(7, 0);

pub(super) fn next_append(exchange: &mut ProduceExchange) -> (CallId, AppendCall) {
    match exchange.next_call() {
        Some((id, Call::Append(call))) => (id, call),
        other => panic!("{other:?}"),
    }
}

fn two_partitions() -> ProduceRequest {
    request([("orders", 0, batch(1)), ("orders", 1, batch(1))])
}

/// Replaces the topic names with these ids, as in version 13.
fn with_ids(mut request: ProduceRequest, ids: &[u128]) -> ProduceRequest {
    for (topic, id) in request.topic_data.iter_mut().zip(ids) {
        (topic.name, topic.topic_id) = (<_>::default(), TopicId::from_u128(*id).into());
    }
    request
}

#[test]
fn a_batch_is_stored_once_and_not_copied() {
    let (mut host, records) = (DataHost::new(), batch_with(idempotent(PRODUCER, 0), 3));
    assert_eq!(results(host.produce(9, request([("orders", 0, batch(2))]))), [(OK, 0)]);
    host.orders(0).advance_start_offset(1);
    for _ in 0..2 {
        let [it] = &partitions(host.produce(9, request([("orders", 0, records.clone())])))[..]
        else {
            panic!()
        };
        let offsets = (it.base_offset, it.log_append_time_ms, it.log_start_offset);
        assert_eq!((it.error_code, offsets, &it.error_message), (0, (2, -1, 1), &None));
    }
    assert_eq!((host.stored.len(), host.stored[1].1), (2, records[61..].as_ptr()));
}

#[test]
fn the_response_has_the_append_time_and_the_throttle_time() {
    let mut host = DataHost::new();
    host.validator.timestamp_type = TimestampType::LogAppendTime;
    let records = batch_with(BatchHeader::new(Timestamp::from_millis(5)), 1);
    let mut exchange = host.begin(9, request([("orders", 0, records)]));
    let (id, call) = next_append(&mut exchange);
    exchange.complete(id, host.append(call));
    let it = response(host.coordinators.with_context(9, |it| exchange.into_response(it, 250)));
    let append_time = it.responses[0].partition_responses[0].log_append_time_ms;
    assert_eq!((it.throttle_time_ms, append_time), (250, NOW.as_millis()));
}

#[test]
fn the_last_records_of_a_repeated_partition_win() {
    let mut host = DataHost::new();
    let mut repeated = request([
        ("secret", 0, batch(1)),
        ("orders", 1, batch(2)),
        ("orders", 0, batch(3)),
        ("orders", 1, batch(4)),
        ("orders", 1, batch(5)),
        ("in", 0, batch(6)),
    ]);
    repeated.topic_data[5].partition_data.clear();
    let topics = response(host.produce(9, repeated)).responses;
    let listed = topics.iter().flat_map(|topic| {
        topic.partition_responses.iter().map(|it| (topic.name.as_str(), it.index))
    });
    assert_eq!(listed.collect::<Vec<_>>(), [("secret", 0), ("orders", 1), ("orders", 0)]);
    assert_eq!(topics.len(), 2);
    assert_eq!(host.stored.iter().map(|it| it.0.count).collect::<Vec<_>>(), [1, 5, 3]);
}

#[test]
fn unknown_topics_and_partitions_fail_alone() {
    let (mut host, unknown) = (DataHost::new(), (UnknownTopicOrPartition, -1));
    let batches = || [("orders", 2), ("orders", -1), ("orders", 0), ("none", 0), ("in", 0)];
    let by_name = || request(batches().map(|(topic, index)| (topic, index, batch(1))));
    let no_log = (NotLeaderOrFollower, -1);
    assert_eq!(results(host.produce(12, by_name())), [unknown, unknown, (OK, 0), unknown, no_log]);
    let by_id = host.produce(13, with_ids(by_name(), &[1, 1, 1, 99, 0]));
    assert_eq!(response(by_id.clone()).responses[1].topic_id.as_u128(), 99);
    let unknown_id = (UnknownTopicId, -1);
    assert_eq!(results(by_id), [unknown, unknown, (OK, 1), unknown_id, unknown_id]);
}

#[test]
fn no_client_writes_to_an_internal_topic() {
    let mut host = DataHost::new();
    let internal = request([0, 3].map(|index| ("__consumer_offsets", index, batch(1))));
    let expected = [(InvalidTopicException, -1), (UnknownTopicOrPartition, -1)];
    assert_eq!(results(host.produce(9, internal)), expected);
    assert!(host.calls.is_empty());
}

#[test]
fn a_denied_topic_looks_the_same_whether_it_exists_or_not() {
    static CHECKS: AtomicUsize = AtomicUsize::new(0);
    let mut host = DataHost::new();
    host.coordinators.authorizer = |operation, resource| {
        CHECKS.fetch_add(1, Ordering::Relaxed);
        (operation, resource) == (Operation::Write, Resource::Topic("orders"))
    };
    let batches = [("secret", 0), ("orders", 0), ("none", 0), ("secret", 9), ("orders", 1)];
    let by_name = || request(batches.map(|(topic, index)| (topic, index, batch(1))));
    let outcome = host.produce(12, by_name());
    let (denied, entries) = ((TopicAuthorizationFailed, -1), partitions(outcome.clone()));
    assert_eq!(results(outcome), [denied, denied, (OK, 0), (OK, 0), denied]);
    assert_eq!(entries[0], entries[4]);
    assert_eq!((CHECKS.load(Ordering::Relaxed), host.calls.len()), (3, 2));

    // An id is looked up first.
    let by_id = results(host.produce(13, with_ids(by_name(), &[2, 1, 99, 2, 1])));
    assert_eq!(by_id, [denied, denied, (OK, 1), (OK, 1), (UnknownTopicId, -1)]);
    // Only the partitions that pass these checks get the error for `acks`.
    let invalid = (InvalidRequiredAcks, -1);
    for acks in [-2, 2] {
        let outcome = host.produce(12, by_name().with_acks(acks));
        assert_eq!(results(outcome), [denied, denied, invalid, invalid, denied]);
    }
    assert_eq!(host.stored.len(), 4);
}

#[test]
fn a_transactional_batch_needs_write_on_its_transactional_id() {
    let mixed = || request([("none", 0, batch(1)), ("orders", 1, transactional(PRODUCER, 0))]);
    let (mut host, denied) = (DataHost::new(), [(TransactionalIdAuthorizationFailed, -1); 2]);
    assert_eq!(results(host.produce(9, mixed().with_transactional_id(None))), denied);
    host.coordinators.authorizer = |operation, resource| {
        (operation, resource) != (Operation::Write, Resource::TransactionalId("t"))
    };
    assert_eq!(results(host.produce(9, mixed())), denied);
    assert!(host.calls.is_empty());
    assert_eq!(results(host.produce(9, two_partitions())), [(OK, 0); 2]);
}

#[test]
fn the_transactional_batches_of_a_request_are_of_one_producer() {
    for other in [ProducerKey::new(8, 0), ProducerKey::new(7, 1)] {
        let (mut host, first) = (DataHost::new(), transactional(PRODUCER, 0));
        let second = transactional(other, 0);
        let batches = [("orders", 0, first), ("orders", 1, second), ("secret", 0, batch(1))];
        assert_eq!(results(host.produce(9, request(batches))), [(InvalidProducerIdMapping, -1); 3]);
        assert!(host.calls.is_empty());
    }
}

#[test]
fn acks_zero_gets_no_response_and_an_error_closes_the_connection() {
    let mut host = DataHost::new();
    host.commits = false;
    assert_eq!(host.produce(9, two_partitions().with_acks(0)), ProduceOutcome::NoResponse);
    let half = request([("orders", 0, batch(1)), ("none", 0, batch(1))]).with_acks(0);
    assert!(matches!(host.produce(9, half), ProduceOutcome::Close(_)));
    assert_eq!((host.stored.len(), &host.calls[..]), (3, &["append"][..]));
}

#[test]
fn errors_of_an_append_have_the_log_start_offset_as_in_kafka() {
    let mut host = DataHost::new();
    host.validator.max_message_bytes = 200;
    let first = batch_with(idempotent(PRODUCER, 0), 3);
    assert_eq!(results(host.produce(9, request([("orders", 0, first)]))), [(OK, 0)]);
    host.orders(0).advance_start_offset(2);
    host.orders(1).set_leader_epoch(None);
    let mut corrupt = batch(1).to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    let (corrupt, two) = (Bytes::from(corrupt), Bytes::from([batch(1), batch(1)].concat()));
    for (partition, records, code, log_start_offset) in [
        (0, batch_with(idempotent(PRODUCER, 9), 1), OutOfOrderSequenceNumber, 2),
        (0, batch_with(BatchHeader::new(NOW.saturating_add(1 << 40)), 1), InvalidTimestamp, 2),
        (0, batch(100), MessageTooLarge, -1),
        (0, corrupt.clone(), CorruptMessage, -1),
        (0, two.clone(), InvalidRecord, -1),
        (0, Bytes::new(), InvalidRecord, -1),
        // The leader is checked after the framing, and before the checksum.
        (1, batch(1), NotLeaderOrFollower, -1),
        (1, corrupt, NotLeaderOrFollower, -1),
        (1, two, InvalidRecord, -1),
    ] {
        let it = partitions(host.produce(9, request([("orders", partition, records)]))).remove(0);
        let found = (it.error_code, it.base_offset, it.log_start_offset);
        assert_eq!(found, (code.code(), -1, log_start_offset), "{code}");
    }
    assert_eq!(host.stored.len(), 1);
}

#[test]
fn a_storage_error_leaves_the_log_unchanged() {
    let mut host = DataHost::new();
    let mut exchange = host.begin(9, two_partitions());
    let (id, call) = next_append(&mut exchange);
    let mut append = call.validate(&host.validator, NOW, &mut |_, _| None);
    assert_eq!(append.append(host.orders(0), NOW, |_| Err(KafkaStorageError)), None);
    exchange.complete(id, append.finish(host.orders(0)));
    assert_eq!(results(host.finish(exchange)), [(KafkaStorageError, -1), (OK, 0)]);
    assert_eq!(host.orders(0).end_offset(), 0);
}

/// Appends a batch that is not committed.
fn uncommitted(host: &mut DataHost) -> (ProduceExchange, CallId, CommitCall) {
    host.commits = false;
    let mut exchange = host.begin(9, request([("orders", 0, batch(2))]));
    let (append_id, call) = next_append(&mut exchange);
    exchange.complete(append_id, host.append(call));
    // A repeated reply to the append is not taken for the reply to the commit.
    exchange.complete(append_id, KafkaStorageError.into());
    let Some((id, Call::Commit(call))) = exchange.next_call() else { panic!() };
    assert!(!exchange.is_complete());
    (exchange, id, call)
}

#[test]
fn acks_all_waits_for_the_high_watermark() {
    let mut host = DataHost::new();
    let (mut exchange, id, call) = uncommitted(&mut host);
    assert_eq!((call.partition(), call.timeout_ms()), (&TopicPartition::new("orders", 0), 1_000));
    host.orders(0).advance_high_watermark(1);
    assert!(call.poll(host.orders(0)).is_none());
    host.orders(0).advance_high_watermark(2);
    exchange.complete(id, call.poll(host.orders(0)).unwrap());
    assert_eq!(results(host.finish(exchange)), [(OK, 0)]);

    // All batches are stored before the first wait, and `acks=1` does not wait.
    assert_eq!(results(host.produce(9, two_partitions())), [(OK, 2), (OK, 0)]);
    assert_eq!(host.calls, ["append", "append", "commit", "commit"]);
    assert_eq!(results(host.produce(9, two_partitions().with_acks(1))), [(OK, 3), (OK, 1)]);
    assert_eq!(host.calls, ["append", "append"]);
}

#[test]
fn only_the_high_watermark_of_its_leader_epoch_acknowledges_a_batch() {
    let mut host = DataHost::new();
    let (exchange, ..) = uncommitted(&mut host);
    assert_eq!(results(host.outcome(exchange)), [(RequestTimedOut, 0)]);

    let (mut exchange, id, _) = uncommitted(&mut host);
    exchange.complete(id, OK.into());
    assert_eq!(results(host.finish(exchange)), [(UnknownServerError, 2)]);

    let (mut exchange, id, call) = uncommitted(&mut host);
    host.orders(0).set_leader_epoch(Some(2));
    host.orders(0).advance_high_watermark(6);
    exchange.complete(id, call.poll(host.orders(0)).unwrap());
    assert_eq!(results(host.finish(exchange)), [(NotLeaderOrFollower, 4)]);
}

/// Replaces the log of `orders-0` in its leader epoch, as after its storage has lost a queued
/// batch, and commits other records at the same offsets.
fn lose_the_batch(host: &mut DataHost) {
    let leader_epoch = host.orders(0).leader_epoch();
    *host.orders(0) = PartitionLog::new(TopicPartition::new("orders", 0), <_>::default());
    host.orders(0).set_leader_epoch(leader_epoch);
    assert_eq!(results(host.produce(9, request([("orders", 0, batch(2))]))), [(OK, 0)]);
}

#[test]
fn the_high_watermark_of_a_recovered_log_acknowledges_no_earlier_batch() {
    let mut host = DataHost::new();
    let (mut exchange, id, call) = uncommitted(&mut host);
    lose_the_batch(&mut host);
    exchange.complete(id, call.poll(host.orders(0)).unwrap());
    assert_eq!(results(host.finish(exchange)), [(RequestTimedOut, 0)]);
}

#[test]
fn a_log_that_changes_between_append_and_finish_acknowledges_nothing() {
    let changes: [fn(&mut DataHost); 3] = [
        lose_the_batch,
        |host| host.orders(0).set_leader_epoch(None),
        |host| host.orders(0).set_leader_epoch(Some(9)),
    ];
    let errors = [RequestTimedOut, NotLeaderOrFollower, NotLeaderOrFollower];
    for (change, error) in changes.into_iter().zip(errors) {
        let mut host = DataHost::new();
        let mut exchange = host.begin(9, request([("orders", 0, batch(2))]));
        let (id, call) = next_append(&mut exchange);
        let mut append = call.validate(&host.validator, NOW, &mut |_, _| None);
        assert!(append.append(host.orders(0), NOW, |_| Ok(())).is_some());
        change(&mut host);
        host.orders(0).advance_high_watermark(2);
        exchange.complete(id, append.finish(host.orders(0)));
        assert_eq!(results(host.finish(exchange)), [(error, -1)]);
    }
}

#[test]
fn late_repeated_and_missing_replies_acknowledge_nothing() {
    let mut host = DataHost::new();
    let mut exchange = host.begin(9, two_partitions());
    let [(first, call), (second, _)] = [(); 2].map(|()| next_append(&mut exchange));
    exchange.complete(first, RequestTimedOut.into());
    exchange.complete(first, host.append(call));
    exchange.complete(first, OK.into());

    // The same partition of a request with another correlation id.
    let header = RequestHeader::default().with_request_api_version(9).with_correlation_id(1);
    let context = Context::new(&header, [10, 0, 0, 1].into(), &host.coordinators.image, 1, 1);
    let mut other = ProduceOrder::default().begin(two_partitions(), &context);
    let [_, (foreign, call)] = [(); 2].map(|()| next_append(&mut other));
    assert_ne!(foreign, second);
    exchange.complete(foreign, host.append(call));

    assert!(!exchange.is_complete() && exchange.next_call().is_none());
    assert_eq!(results(host.outcome(exchange)), [(RequestTimedOut, -1); 2]);
}

#[test]
fn a_reply_of_the_wrong_kind_or_partition_fails_the_partition() {
    let (mut host, failed) = (DataHost::new(), [(UnknownServerError, -1); 2]);
    let mut exchange = host.begin(9, two_partitions());
    let [(first, _), (second, _)] = [(); 2].map(|()| next_append(&mut exchange));
    exchange.complete(first, OK.into());
    exchange.complete(second, Reply::producer_id(Ok(1)));
    assert_eq!(results(host.finish(exchange)), failed);

    let mut exchange = host.begin(9, two_partitions());
    let [(first, one), (second, other)] = [(); 2].map(|()| next_append(&mut exchange));
    exchange.complete(first, host.append(other));
    exchange.complete(second, host.append(one));
    assert_eq!(results(host.finish(exchange)), failed);
}

#[test]
fn the_wrong_log_or_a_skipped_step_stores_and_acknowledges_nothing() {
    let mut host = DataHost::new();
    let mut exchange = host.begin(9, two_partitions());
    let [(first, mut one), (second, other)] = [(); 2].map(|()| {
        let (id, call) = next_append(&mut exchange);
        (id, call.validate(&host.validator, NOW, &mut |_, _| None))
    });
    assert_eq!(one.append(host.orders(1), NOW, |_| panic!()), None);
    exchange.complete(first, one.finish(host.orders(0)));
    exchange.complete(second, other.finish(host.orders(1)));
    assert_eq!(results(host.finish(exchange)), [(UnknownServerError, -1); 2]);
}

#[test]
fn the_advertised_versions_are_those_that_decode_and_produce_from_0() {
    for (key, versions) in DATA_APIS {
        let decoded = request_versions(key as i16).unwrap();
        let min = if key == ApiKey::Produce { 0 } else { *decoded.start() };
        assert_eq!(versions, min..=*decoded.end(), "{key:?}");
    }
}

#[test]
fn a_request_can_move_to_another_thread() {
    let mut host = DataHost::new();
    let mut exchange = host.begin(9, two_partitions());
    let ((id, call), validator) = (next_append(&mut exchange), host.validator);
    let validate = move || (exchange, call.validate(&validator, NOW, &mut |_, _| None));
    let (mut exchange, mut append) = std::thread::spawn(validate).join().unwrap();
    append.append(host.orders(0), NOW, |_| Ok(()));
    exchange.complete(id, append.finish(host.orders(0)));
    assert_eq!(results(host.finish(exchange)), [(OK, 0); 2]);
}
