//! Models of librdkafka's and Java's idempotent producers, with up to five requests in flight.

use super::client::{Client, PRODUCE_TIMEOUT_MS};
use super::ledger::{NO_TRANSACTION, TopicIndex};
use super::records::{Record, encode};
use crate::client::{PRODUCE, error, produce};
use crate::coordinator_client::Producer;
use crate::host::{START_MS, decode};
use crate::idempotent_producer::{Attempt, IdempotentProducer, Library};
use kafka_coordination::ErrorCode;
use kafka_coordination::producer::Compression;
use kafka_coordination::wire::kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_coordination::wire::kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use std::collections::{BTreeSet, VecDeque};

pub(super) const PARTITIONS: usize = 2;
/// The records in a batch.
pub(super) const BATCH_RECORDS: usize = 2;
const BROKER: i32 = 1;

pub(super) fn partition_id(index: usize) -> i32 {
    index.try_into().unwrap()
}

/// Whether the batch has failed only because an earlier one has. Its error is that of a full queue.
fn is_held_back(response: &PartitionProduceResponse) -> bool {
    let message = response.error_message.as_deref();
    message.is_some_and(|it| it.ends_with("after a batch that is not stored"))
}

/// When a batch is given up.
#[derive(Clone, Copy)]
pub(super) enum DeliveryTimeout {
    /// After 300 ms, which faults exceed.
    Short,
    /// After this many seconds, which must not happen.
    Seconds(i64),
}

/// A producer and what it has seen.
pub(super) struct Pipelined {
    number: usize,
    acks: i16,
    /// `None` until it has its id.
    producer: Option<Producer>,
    pub(super) model: IdempotentProducer,
    /// The errors that had later requests behind them, apart from those of batches that were held back.
    pub(super) errors: BTreeSet<i16>,
}

impl Pipelined {
    pub(super) fn new(number: usize, acks: i16) -> Self {
        let model =
            IdempotentProducer::new([Library::Librdkafka, Library::Java][number % 2], PARTITIONS);
        Self { number, acks, producer: None, model, errors: BTreeSet::new() }
    }

    fn records(&self, attempt: &Attempt) -> Vec<Record> {
        let values = attempt.records.clone().map(|it| format!("{}: {it}", self.number));
        let record = |value: String| Record {
            key: Some("key".into()),
            timestamp: START_MS,
            value: Some(value.into()),
            header: None,
        };
        values.map(record).collect()
    }

    /// Compares its reports with the values of a partition.
    pub(super) fn check(&self, partition: usize, values: &[String]) {
        let prefix = format!("{}: ", self.number);
        let own = values.iter().filter_map(|it| it.strip_prefix(&prefix));
        let stored: Vec<_> = own.map(|it| it.parse().unwrap()).collect();
        self.model.check(partition, &stored).unwrap();
    }

    /// Sends as many batches to each partition, in bursts that are `pause_ticks` apart on average, and waits
    /// for their reports. It does not wait for the topic to exist.
    pub(super) async fn write(
        &mut self,
        client: Client<'_>,
        topic: TopicIndex,
        (batches, pause_ticks): (u32, u32),
        timeout: DeliveryTimeout,
    ) {
        let Client { link, dice, .. } = client;
        let (timeout_ms, may_expire) = match timeout {
            DeliveryTimeout::Short => (300, true),
            DeliveryTimeout::Seconds(seconds) => (1_000 * seconds, false),
        };
        if self.producer.is_none() {
            self.producer = Some(client.start_writer(None).await.producer);
        }
        let mut unsent = [batches; PARTITIONS];
        let mut in_flight = VecDeque::new();
        // Java expires a batch in flight, and the response to that still comes.
        while unsent != [0; PARTITIONS] || !self.model.is_flushed() || !in_flight.is_empty() {
            link.sleep(0).await;
            let now = link.now_ms.get();
            while let Some(frame) = link.receive() {
                let response = decode(PRODUCE, in_flight.pop_front().unwrap(), frame);
                self.handle_response(client, topic, &response, !in_flight.is_empty());
            }
            if link.is_reset.take() {
                self.errors
                    .extend((in_flight.len() > 1).then_some(ErrorCode::NetworkException.code()));
                in_flight.clear();
                self.model.handle_disconnect(BROKER, now);
            }
            if dice.one_in(pause_ticks) {
                let partition = dice.index(PARTITIONS);
                for _ in 0..unsent[partition].min(dice.below(6)) {
                    unsent[partition] -= 1;
                    self.model.send(partition, BATCH_RECORDS, now + timeout_ms, may_expire);
                    client.ledger().log((topic, partition_id(partition))).may_repeat |= may_expire;
                }
            }
            while let Some((_, attempts)) =
                self.model.next_request(&[Some(BROKER); PARTITIONS], now)
            {
                in_flight.push_back(link.send(PRODUCE, self.request(client, topic, &attempts)));
            }
        }
    }

    fn request(
        &self,
        client: Client<'_>,
        topic: TopicIndex,
        attempts: &[Attempt],
    ) -> ProduceRequest {
        let requests = attempts.iter().map(|attempt| {
            let partition = partition_id(attempt.partition);
            let records = self.records(attempt);
            let producer = Producer { epoch: attempt.epoch, ..self.producer.unwrap() };
            let batch = encode(producer, attempt.sequence, Compression::None, &records);
            for record in records {
                client.ledger().sent((topic, partition), record, NO_TRANSACTION);
            }
            produce(client.name(topic), partition, batch)
        });
        let request = requests.reduce(|mut all, next| {
            all.topic_data.extend(next.topic_data);
            all
        });
        request.unwrap().with_acks(self.acks).with_timeout_ms(PRODUCE_TIMEOUT_MS)
    }

    fn handle_response(
        &mut self,
        client: Client<'_>,
        topic: TopicIndex,
        response: &ProduceResponse,
        has_later: bool,
    ) {
        let mut results = Vec::new();
        let result = |attempt: &Attempt| {
            let mut partitions = response.responses[0].partition_responses.iter();
            let data = partitions.find(|it| it.index == partition_id(attempt.partition)).unwrap();
            results.push((attempt.clone(), data));
            error(data.error_code)
        };
        self.model.handle_response(BROKER, result, client.link.now_ms.get());
        for (attempt, data) in results {
            if data.error_code == 0 {
                for (offset, record) in (data.base_offset..).zip(self.records(&attempt)) {
                    client.ledger().located((topic, data.index), offset, &record);
                }
            } else if has_later && !is_held_back(data) {
                self.errors.insert(data.error_code);
            }
        }
    }
}
