//! When a connection's note of a batch ends, what it does if none can be made, and its limit.

use super::OK;
use super::data_host::{NOW, batch, batch_with, idempotent, results};
use super::host::log;
use super::produce::next_append;
use bytes::Bytes;
use kafka_coordination::ErrorCode::{
    self, CorruptMessage, KafkaStorageError, NotEnoughReplicas, OutOfOrderSequenceNumber,
    UnknownTopicId,
};
use kafka_coordination::TopicId;
use kafka_coordination::broker::{LogValidator, PartitionLog};
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::wire::dispatch::{
    Call, CallId, CommitCall, Context, ProduceExchange, ProduceOrder, ProduceOutcome,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, RequestHeader};

const FIRST_ID: u128 = 11;
const SECOND_ID: u128 = 12;
/// More partitions than a connection may have failed notes.
const MANY: i32 = 3_000;

fn record(sequence: i32) -> Bytes {
    batch_with(idempotent(ProducerKey::new(7, 0), sequence), 1)
}

/// A batch of which one bit of the producer id is wrong.
fn damaged(sequence: i32) -> Bytes {
    let mut bytes = record(sequence).to_vec();
    bytes[50] ^= 1;
    bytes.into()
}

fn with_context<T>(image: &ClusterImage, call: impl FnOnce(&Context<'_>) -> T) -> T {
    let header = RequestHeader::default().with_request_api_version(13);
    call(&Context::new(&header, [10, 0, 0, 1].into(), image, 1, 1))
}

/// A broker with one topic and one connection.
#[derive(Default)]
struct Host {
    image: ClusterImage,
    logs: Vec<PartitionLog>,
    order: ProduceOrder,
    fails_writes: bool,
}

impl Host {
    fn new(partitions: i32) -> Self {
        let mut host = Self::default();
        host.create_topic(FIRST_ID, partitions);
        host
    }

    /// The sequences 0 to 2 have failed, so that each later one could pass for a retry.
    fn after_three_failures() -> Self {
        let mut host = Self { fails_writes: true, ..Self::new(1) };
        for sequence in 0..3 {
            assert!(host.produce(FIRST_ID, sequence).is_retriable());
        }
        Self { fails_writes: false, ..host }
    }

    fn create_topic(&mut self, id: u128, partitions: i32) {
        let (mut delta, id) = (ImageDelta::new(1), TopicId::from_u128(id));
        delta.create_topic(id, "orders");
        for index in 0..partitions {
            delta.add_partition(id, index, &[1]);
        }
        self.logs = (0..partitions).map(|it| log("orders", it.cast_unsigned())).collect();
        self.image = ClusterImage::new();
        self.image.apply(&delta).unwrap();
    }

    fn expire_producers(&mut self) {
        for log in &mut self.logs {
            assert_eq!(log.expire_producers(NOW.saturating_add(86_400_000)), 1);
        }
    }

    fn begin(&mut self, id: u128, partitions: &[(i32, Bytes)]) -> ProduceExchange {
        let data = partitions.iter().map(|(index, records)| {
            PartitionProduceData::default().with_index(*index).with_records(Some(records.clone()))
        });
        let topic = TopicProduceData::default().with_topic_id(TopicId::from_u128(id).into());
        let topics = vec![topic.with_partition_data(data.collect())];
        let request = ProduceRequest::default().with_acks(-1).with_topic_data(topics);
        with_context(&self.image, |context| self.order.begin(request, context))
    }

    /// Runs the appends, and returns the calls that wait for their commits.
    fn append(&mut self, exchange: &mut ProduceExchange) -> Vec<(CallId, CommitCall)> {
        let mut commits = Vec::new();
        while let Some((id, call)) = exchange.next_call() {
            match call {
                Call::Append(call) => {
                    let log = &mut self.logs[usize::try_from(call.partition().partition).unwrap()];
                    let mut append = call.validate(&LogValidator::default(), NOW, &mut |_, _| None);
                    let stored = if self.fails_writes { Err(KafkaStorageError) } else { Ok(()) };
                    append.append(log, NOW, |_| stored);
                    exchange.complete(id, append.finish(log));
                }
                Call::Commit(call) => commits.push((id, call)),
                other => panic!("{other:?}"),
            }
        }
        commits
    }

    /// Returns the error of each partition, or `None` if the connection is closed.
    fn commit(
        &mut self,
        mut exchange: ProduceExchange,
        commits: Vec<(CallId, CommitCall)>,
    ) -> Option<Vec<ErrorCode>> {
        for (id, call) in commits {
            let log = &mut self.logs[usize::try_from(call.partition().partition).unwrap()];
            log.advance_high_watermark(log.end_offset());
            exchange.complete(id, call.poll(log).unwrap());
        }
        match with_context(&self.image, |context| exchange.into_response(context, 0)) {
            ProduceOutcome::Close(_) => None,
            outcome => Some(results(outcome).into_iter().map(|it| it.0).collect()),
        }
    }

    fn send(&mut self, id: u128, partitions: &[(i32, Bytes)]) -> Option<Vec<ErrorCode>> {
        let mut exchange = self.begin(id, partitions);
        let commits = self.append(&mut exchange);
        self.order.end(&mut exchange);
        self.commit(exchange, commits)
    }

    /// Sends a batch for partition 0, which must get a response.
    fn produce(&mut self, id: u128, sequence: i32) -> ErrorCode {
        self.send(id, &[(0, record(sequence))]).unwrap()[0]
    }
}

/// A batch with this sequence for each of [`MANY`] partitions.
fn for_many(sequence: i32) -> Vec<(i32, Bytes)> {
    (0..MANY).zip(core::iter::repeat(record(sequence))).collect()
}

#[test]
fn a_batch_behind_a_retry_with_a_stale_topic_id_is_no_retry() {
    let mut host = Host::after_three_failures();
    host.create_topic(SECOND_ID, 1);
    assert_eq!(host.produce(FIRST_ID, 0), UnknownTopicId);
    assert_eq!([1, 0, 1].map(|it| host.produce(SECOND_ID, it)), [NotEnoughReplicas, OK, OK]);
}

#[test]
fn a_batch_behind_a_retry_whose_new_topic_id_was_unknown_is_no_retry() {
    let mut host = Host::after_three_failures();
    assert_eq!(host.produce(SECOND_ID, 0), UnknownTopicId);
    host.create_topic(SECOND_ID, 1);
    assert_eq!([1, 0, 1].map(|it| host.produce(SECOND_ID, it)), [NotEnoughReplicas, OK, OK]);
}

#[test]
fn the_retries_for_a_deleted_topic_cost_an_expired_producer_of_another_one_retry() {
    let mut host = Host::new(1);
    let errors = [50, 50, 51].map(|sequence| {
        assert_eq!(host.produce(SECOND_ID, 0), UnknownTopicId);
        host.produce(FIRST_ID, sequence)
    });
    assert_eq!(errors, [NotEnoughReplicas, OK, OK]);
}

#[test]
fn no_batch_overtakes_one_with_a_damaged_producer_id() {
    for mut host in [Host::new(1), Host::after_three_failures()] {
        assert_eq!(host.send(FIRST_ID, &[(0, damaged(0))]), Some(vec![CorruptMessage]));
        assert_eq!(host.send(FIRST_ID, &[(0, record(1))]), None);
        assert_eq!(host.logs[0].end_offset(), 0);
    }
}

#[test]
fn a_damaged_batch_stops_the_requests_that_have_begun_behind_it_and_no_other_batch() {
    let mut host = Host { order: ProduceOrder::pipelined(3), ..Host::new(3) };
    let mut requests = [
        host.begin(FIRST_ID, &[(1, record(0))]),
        host.begin(FIRST_ID, &[(0, damaged(0)), (2, record(0))]),
        host.begin(FIRST_ID, &[(0, record(1))]),
    ];
    // The earlier request reaches its log only after the damage is found.
    let [second, first, third] = [1, 0, 2].map(|it| host.append(&mut requests[it]));
    let errors = requests.into_iter().zip([first, second, third]).map(|(mut exchange, commits)| {
        host.order.end(&mut exchange);
        host.commit(exchange, commits)
    });
    let expected = [vec![OK], vec![CorruptMessage, OK], vec![NotEnoughReplicas]];
    assert_eq!(errors.collect::<Vec<_>>(), expected.map(Some));
    assert_eq!(host.send(FIRST_ID, &[(0, record(0))]), None);
    assert!(host.logs.iter().map(PartitionLog::end_offset).eq([0, 1, 1]));
}

#[test]
fn damage_closes_a_connection_only_once_it_has_had_a_producer_id() {
    let mut host = Host::new(1);
    let torn = Bytes::copy_from_slice(&batch(1)[..30]);
    assert_eq!(host.send(FIRST_ID, &[(0, torn)]), Some(vec![CorruptMessage]));
    assert_eq!(host.send(FIRST_ID, &[(0, batch(1))]), Some(vec![OK]));
    assert_eq!(host.send(FIRST_ID, &[(0, record(1))]), Some(vec![NotEnoughReplicas]));
    assert_eq!(host.send(FIRST_ID, &[(0, batch(1))]), None);
}

#[test]
fn a_host_that_responds_with_the_error_of_a_damaged_batch_closes_nothing() {
    let mut host = Host::new(1);
    let mut exchange = host.begin(FIRST_ID, &[(0, record(0))]);
    let (id, _) = next_append(&mut exchange);
    exchange.complete(id, CorruptMessage.into());
    host.order.end(&mut exchange);
    assert_eq!(host.commit(exchange, Vec::new()), Some(vec![CorruptMessage]));
    assert_eq!([1, 0, 1].map(|it| host.produce(FIRST_ID, it)), [NotEnoughReplicas, OK, OK]);
}

#[test]
fn a_note_outlasts_the_success_of_a_lower_batch() {
    let mut host = Host::after_three_failures();
    assert_eq!(host.produce(FIRST_ID, 0), OK);
    host.expire_producers();
    assert_eq!([3, 1, 2, 3].map(|it| host.produce(FIRST_ID, it)), [NotEnoughReplicas, OK, OK, OK]);
}

#[test]
fn an_expired_producer_and_a_true_gap_get_the_response_of_kafka() {
    let mut host = Host::new(1);
    for sequence in [50, 51] {
        assert_eq!(host.produce(FIRST_ID, sequence), OK);
        host.expire_producers();
    }
    assert_eq!([52, 60].map(|it| host.produce(FIRST_ID, it)), [OK, OutOfOrderSequenceNumber]);
}

#[test]
fn many_healthy_partitions_get_no_error_also_when_their_producer_expires() {
    for per_request in [1, MANY as usize] {
        let mut host = Host::new(MANY);
        for sequence in 0..3 {
            for partitions in for_many(sequence).chunks(per_request) {
                assert_eq!(host.send(FIRST_ID, partitions), Some(vec![OK; per_request]));
            }
            host.expire_producers();
        }
    }
}

#[test]
fn batches_that_wait_for_their_commits_do_not_count_as_failed() {
    for per_request in [1, MANY as usize] {
        let (mut host, mut waiting) = (Host::new(MANY), Vec::new());
        for partitions in [for_many(0), for_many(1)].concat().chunks(per_request) {
            let mut exchange = host.begin(FIRST_ID, partitions);
            let commits = host.append(&mut exchange);
            host.order.end(&mut exchange);
            waiting.push((exchange, commits));
        }
        for (exchange, commits) in waiting {
            assert_eq!(host.commit(exchange, commits), Some(vec![OK; per_request]));
        }
    }
}

#[test]
fn a_connection_keeps_1024_failed_notes_and_is_closed_beyond_them() {
    for (failed, expected) in [(1_024, Some(vec![NotEnoughReplicas])), (1_025, None)] {
        let mut host = Host { fails_writes: true, ..Host::new(MANY) };
        let batches = for_many(0);
        let (failing, healthy) = batches.split_at(failed);
        for partitions in failing.chunks(1) {
            assert_eq!(host.send(FIRST_ID, partitions), Some(vec![KafkaStorageError]));
        }
        host.fails_writes = false;
        let mut responses = healthy.chunks(1).map(|it| host.send(FIRST_ID, it));
        assert_eq!(responses.all(|it| it == Some(vec![OK])), expected.is_some());
        assert_eq!(host.send(FIRST_ID, &[(0, record(1))]), expected);
        assert_eq!(host.logs[0].end_offset(), 0);
    }
}

/// After `OUT_OF_ORDER_SEQUENCE_NUMBER`, librdkafka would repeat the batches whose outcome it does not know.
#[test]
fn no_batch_behind_more_failures_than_the_limit_is_stored_or_out_of_order() {
    let mut host = Host::new(MANY);
    for (sequence, error) in [(0, OK), (1, KafkaStorageError)] {
        host.fails_writes = error != OK;
        assert_eq!(host.send(FIRST_ID, &for_many(sequence)), Some(vec![error; MANY as usize]));
    }
    host.fails_writes = false;
    assert_eq!(host.send(FIRST_ID, &for_many(2)), None);
    assert!(host.logs.iter().all(|it| it.end_offset() == 1));
}
