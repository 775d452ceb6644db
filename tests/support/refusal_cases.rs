//! What an [`IdempotentProducer`] goes through when it does not simply retry a refused batch. Each
//! case ends within a few retries, with every delivered record stored once and in order.

use crate::idempotent_producer::{Attempt, IdempotentProducer, Library};
use alloc::collections::VecDeque;
use kafka_coordination::ErrorCode;
use kafka_coordination::producer::{BatchHeader, encode_records};
use kafka_coordination::wire::kafka_protocol::messages::produce_request::{
    PartitionProduceData, TopicProduceData,
};
use kafka_coordination::wire::kafka_protocol::messages::{ProduceRequest, TopicName};
use kafka_coordination::{Timestamp, TopicId};

pub(crate) const TOPIC: &str = "cases";
/// A batch of two records fits, and one of three does not.
pub(crate) const MAX_MESSAGE_BYTES: usize = 300;
const BROKER: i32 = 1;
/// The last version of `Produce` with topic names, and the first with ids.
const BY_NAME: i16 = 12;
const BY_ID: i16 = 13;
const STEP_MS: i64 = 50;
/// Three backoffs of the producer, and the steps between them.
const FEW_RETRIES_MS: i64 = 500;
const DELIVERY_TIMEOUT_MS: i64 = 120_000;

/// A broker with one connection, and the one partition of [`TOPIC`].
pub(crate) trait Broker: Default {
    fn create_topic(&mut self) -> TopicId;
    fn delete_topic(&mut self);
    /// Gives each batch a retriable error, until the broker [resumes](Self::resume).
    fn pause(&mut self);
    /// The topic may have another id afterwards.
    fn resume(&mut self);
    fn advance(&mut self, ms: i64);
    fn produce(&mut self, version: i16, request: ProduceRequest) -> ErrorCode;
    /// The values of the stored records, after those of the deleted topics.
    fn values(&mut self) -> Vec<String>;
}

struct Run<B> {
    broker: B,
    producer: IdempotentProducer,
    version: i16,
    /// The id in the producer's metadata.
    topic_id: TopicId,
    now: i64,
    /// The responses that the producer has not read yet.
    responses: VecDeque<ErrorCode>,
}

impl<B: Broker> Run<B> {
    fn new(library: Library) -> Self {
        let mut broker = B::default();
        let topic_id = broker.create_topic();
        let (producer, version) = (IdempotentProducer::new(library, 1), library.produce_version());
        Self { broker, producer, version, topic_id, now: 0, responses: VecDeque::new() }
    }

    fn queue(&mut self, records: usize, may_fail: bool) {
        self.producer.send(0, records, self.now + DELIVERY_TIMEOUT_MS, may_fail);
    }

    fn encode(&self, attempt: &Attempt) -> ProduceRequest {
        let mut header = BatchHeader::new(Timestamp::from_millis(1_700_000_000_000));
        header.producer_id = 7;
        header.producer_epoch = attempt.epoch;
        header.base_sequence = attempt.sequence;
        let values: Vec<_> = attempt.records.clone().map(|it| format!("{it:090}")).collect();
        let is_oversized = self.producer.is_oversized(attempt);
        let key: &[u8] = if is_oversized { &[0; MAX_MESSAGE_BYTES] } else { b"key" };
        let records = values.iter().map(|it| (key, Some(it.as_bytes())));
        let records = encode_records(header, records).unwrap();
        let data = PartitionProduceData::default().with_records(Some(records.into()));
        let topic = TopicProduceData::default().with_partition_data(vec![data]);
        let topic = if self.version < BY_ID {
            topic.with_name(TopicName(TOPIC.into()))
        } else {
            topic.with_topic_id(self.topic_id.into())
        };
        ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic])
    }

    /// Sends what the producer may send, and leaves the responses unread.
    fn send(&mut self) {
        while let Some((_, attempts)) = self.producer.next_request(&[Some(BROKER)], self.now) {
            let request = self.encode(&attempts[0]);
            self.responses.push_back(self.broker.produce(self.version, request));
        }
    }

    fn run_for(&mut self, ms: i64, step_ms: i64) {
        for _ in 0..ms / step_ms {
            self.send();
            for code in self.responses.drain(..) {
                self.producer.handle_response(BROKER, |_| code, self.now);
            }
            self.now += step_ms;
            self.broker.advance(step_ms);
        }
    }

    /// Delivers a first batch, so that the partition knows the producer.
    fn introduce(&mut self) {
        self.queue(1, false);
        self.run_for(STEP_MS, STEP_MS);
    }

    /// The broker has these records after a few retries, and the reports agree with them and with
    /// those that another broker has stored before.
    #[track_caller]
    fn assert_goes_on(mut self, elsewhere: &[usize], expected: &[usize]) {
        self.run_for(FEW_RETRIES_MS, STEP_MS);
        let stored: Vec<usize> =
            self.broker.values().iter().map(|it| it.parse().unwrap()).collect();
        assert_eq!(stored, expected);
        assert_eq!(self.producer.check(0, &[elsewhere, &stored].concat()), Ok(()));
    }
}

/// Java keeps its epoch after an expiry while a later batch has a sequence.
pub(crate) fn expired_batch<B: Broker>() {
    let mut run = Run::<B>::new(Library::Java);
    run.version = BY_NAME;
    run.introduce();
    run.broker.pause();
    run.queue(1, true);
    run.run_for(DELIVERY_TIMEOUT_MS / 2, 1_000);
    run.queue(1, false);
    run.run_for(DELIVERY_TIMEOUT_MS / 2 + 4_000, 1_000);
    run.broker.resume();
    run.queue(1, false);
    run.assert_goes_on(&[], &[0, 2, 3]);
}

pub(crate) fn purged_batch<B: Broker>() {
    let mut run = Run::<B>::new(Library::Librdkafka);
    run.introduce();
    run.broker.pause();
    run.queue(1, false);
    run.run_for(1_000, STEP_MS);
    run.producer.purge();
    run.broker.resume();
    (0..3).for_each(|_| run.queue(1, false));
    run.assert_goes_on(&[], &[0, 2, 3, 4]);
}

/// The partition moves away, loses its records, and comes back. Its new log has no producer.
pub(crate) fn batch_stored_elsewhere<B: Broker>() {
    for library in [Library::Java, Library::Librdkafka] {
        let mut run = Run::<B>::new(library);
        // The topic comes back with another id, unlike a partition that is reassigned.
        run.version = run.version.min(BY_NAME);
        run.broker.delete_topic();
        run.queue(1, false);
        run.run_for(1_000, 1_000);
        let (other, _) = run.producer.next_request(&[Some(BROKER + 1)], run.now).unwrap();
        run.producer.handle_response(other, |_| ErrorCode::None, run.now);
        run.broker.create_topic();
        run.queue(1, false);
        run.assert_goes_on(&[0], &[1]);
    }
}

pub(crate) fn first_batch_too_large<B: Broker>() {
    for (library, first_stored) in [(Library::Java, 0), (Library::Librdkafka, 6)] {
        let mut run = Run::<B>::new(library);
        run.queue(6, library == Library::Librdkafka);
        (0..2).for_each(|_| run.queue(1, false));
        run.assert_goes_on(&[], &(first_stored..8).collect::<Vec<_>>());
    }
}

/// Java gives up its first record and starts an epoch, while a second batch that has failed too is in flight.
/// It renumbers that one, and sends a third behind it.
pub(crate) fn renumbered_batch<B: Broker>() {
    for (second_records, version) in [(6, BY_ID), (1, BY_NAME), (1, BY_ID)] {
        let mut run = Run::<B>::new(Library::Java);
        run.version = version;
        run.producer.send_oversized(0, DELIVERY_TIMEOUT_MS);
        run.send();
        run.queue(second_records, false);
        match (second_records, version) {
            (1, BY_NAME) => {
                run.broker.pause();
                run.send();
                run.broker.resume();
            }
            (1, _) => {
                run.broker.delete_topic();
                run.send();
                run.topic_id = run.broker.create_topic();
            }
            _ => run.send(),
        }
        let first = run.responses.pop_front().unwrap();
        run.producer.handle_response(BROKER, |_| first, run.now);
        run.queue(1, false);
        run.send();
        assert_eq!(run.producer.new_epochs(), 1);
        run.assert_goes_on(&[], &(1..second_records + 2).collect::<Vec<_>>());
    }
}

/// Both clients give up their first record, and send the batch behind it again in a new epoch, since its
/// response is lost. No log could detect that retry, so the first attempt must not have been stored.
pub(crate) fn lost_response_behind_large_record<B: Broker>() {
    for library in [Library::Java, Library::Librdkafka] {
        let mut run = Run::<B>::new(library);
        run.producer.send_oversized(0, DELIVERY_TIMEOUT_MS);
        run.queue(1, false);
        run.send();
        let first = run.responses.pop_front().unwrap();
        run.producer.handle_response(BROKER, |_| first, run.now);
        run.responses.pop_front().unwrap();
        run.producer.handle_disconnect(BROKER, run.now);
        run.assert_goes_on(&[], &[1]);
    }
}

/// Java's metadata gets the new id between two requests that are in flight together.
pub(crate) fn new_topic_id<B: Broker>() {
    for is_refused_before_deletion in [false, true] {
        let mut run = Run::<B>::new(Library::Java);
        run.introduce();
        run.queue(1, false);
        if is_refused_before_deletion {
            run.broker.pause();
            run.send();
            run.broker.resume();
        }
        run.broker.delete_topic();
        let topic_id = run.broker.create_topic();
        run.send();
        run.topic_id = topic_id;
        run.queue(1, false);
        run.assert_goes_on(&[], &[0, 1, 2]);
    }
}

/// A client may use a topic's name in one request and its id in the next, as franz-go does.
pub(crate) fn name_and_id<B: Broker>() {
    for [first, second] in [[BY_NAME, BY_ID], [BY_ID, BY_NAME]] {
        let mut run = Run::<B>::new(Library::Java);
        run.broker.delete_topic();
        run.version = first;
        run.queue(1, false);
        run.send();
        run.topic_id = run.broker.create_topic();
        run.version = second;
        run.queue(1, false);
        run.assert_goes_on(&[], &[0, 1]);
    }
}
