//! An application that writes to [`ORDERS_TOPIC`] with one [`IdempotentProducer`] after the other.

use super::sender::Sender;
use super::{Connection, batch};
use crate::checker::Invariant;
use crate::controller::Controller;
use crate::coverage::RareState;
use crate::idempotent_producer::{Attempt, IdempotentProducer, Library, Violation};
use crate::network::{Context, Event, Node, Request, Response, START_TIME};
use crate::scenario::{
    ORDERS_MAX_MESSAGE_BYTES, ORDERS_MAX_RECORDS, ORDERS_PARTITIONS, ORDERS_TOPIC,
};
use crate::storage::first_value;
use bytes::Bytes;
use kafka_coordination::producer::RecordBatch;
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::{ErrorCode, TopicIdPartition};
use std::collections::{BTreeMap, VecDeque};

/// No batch may expire with it. It outlasts the faults and a client's retries after them.
const DELIVERY_TIMEOUT_MS: i64 = 30_000;
/// Some producers give their batches up after this time, while there are faults.
const SHORT_DELIVERY_TIMEOUT_MS: i64 = 900;

/// A connection to a broker.
#[derive(Debug)]
struct Stream {
    id: u64,
    sent: u32,
    /// Each request's correlation id and checks, and its response if that has overtaken others.
    in_flight: VecDeque<(u64, Sender, Option<Response>)>,
}

#[derive(Debug)]
struct Producer {
    id: i64,
    model: IdempotentProducer,
    is_impatient: bool,
    remaining_batches: i64,
    streams: BTreeMap<i32, Stream>,
}

#[derive(Debug)]
pub(super) struct PipeliningClient {
    connection: Connection,
    /// The last one is in use. Most are short-lived, since a first batch is most at risk.
    producers: Vec<Producer>,
}

fn partition_id(partition: usize) -> TopicIdPartition {
    TopicIdPartition::new(ORDERS_TOPIC, partition as i32)
}

impl PipeliningClient {
    pub(super) fn new(connection: Connection, cx: &mut Context) -> Self {
        Self { connection, producers: vec![Producer::new(cx)] }
    }

    pub(super) fn is_done(&self) -> bool {
        self.producers.last().unwrap().model.is_flushed()
    }

    pub(super) fn write_one_more_batch(&mut self, cx: &mut Context) {
        let deadline = cx.now.as_millis() + DELIVERY_TIMEOUT_MS;
        for partition in 0..ORDERS_PARTITIONS {
            self.producers.last_mut().unwrap().model.send(partition, 1, deadline, false);
        }
        cx.schedule(cx.now, self.connection.node, Event::Timer);
    }

    pub(super) fn handle(&mut self, event: Event, controller: &Controller, cx: &mut Context) {
        if let Event::Response(correlation_id, response) = event {
            let producer = self.producers.last_mut().unwrap();
            producer.receive(correlation_id, response, &mut self.connection, cx);
        } else {
            if cx.injects_faults() && controller.partitions.contains_key(&partition_id(0)) {
                self.queue_batches(cx);
            }
            if cx.injects_faults() || !self.is_done() {
                let at = cx.random_time(1, 60);
                cx.schedule(at, self.connection.node, Event::Timer);
            }
        }
        self.producers.last_mut().unwrap().send(&mut self.connection, controller, cx);
    }

    fn queue_batches(&mut self, cx: &mut Context) {
        if self.is_done() && self.producers.last().unwrap().remaining_batches == 0 {
            self.producers.push(Producer::new(cx));
        }
        let producer = self.producers.last_mut().unwrap();
        let timeout_ms =
            if producer.is_impatient { SHORT_DELIVERY_TIMEOUT_MS } else { DELIVERY_TIMEOUT_MS };
        if producer.is_impatient && cx.rng.percent(5) {
            producer.model.purge();
        }
        for _ in 0..cx.rng.between(0, 2).min(producer.remaining_batches) {
            let partition = cx.rng.below(ORDERS_PARTITIONS);
            // librdkafka gives such a batch up, so only an impatient one sends it.
            let is_too_large = (producer.is_impatient || producer.model.library() == Library::Java)
                && cx.rng.percent(5);
            let count = 1 + if is_too_large {
                ORDERS_MAX_RECORDS
            } else {
                cx.rng.below(ORDERS_MAX_RECORDS)
            };
            let deadline = cx.now.as_millis() + timeout_ms;
            if is_too_large && cx.rng.percent(50) {
                producer.model.send_oversized(partition, deadline);
            } else {
                producer.model.send(partition, count, deadline, producer.is_impatient);
            }
            producer.remaining_batches -= 1;
        }
    }

    /// Compares what each producer has reported with the committed logs.
    pub(super) fn check_reports(&self, cx: &mut Context) {
        for partition in 0..ORDERS_PARTITIONS {
            let mut stored = BTreeMap::<i64, Vec<usize>>::new();
            for bytes in &cx.checker.log_mut(partition_id(partition)).bytes {
                let batch = RecordBatch::read(bytes).unwrap();
                let first = usize::from_be_bytes(first_value(&batch).try_into().unwrap());
                let header = batch.header();
                let last = first + (header.last_offset() - header.base_offset) as usize;
                stored.entry(header.producer_id).or_default().extend(first..=last);
            }
            for Producer { id, model, .. } in &self.producers {
                cx.coverage.reach_if(model.new_epochs() > 0, RareState::ProducerStartedEpoch);
                let (invariant, detail) =
                    match model.check(partition, stored.entry(*id).or_default()) {
                        Ok(()) => continue,
                        Err(Violation::Lost(it)) => (Invariant::NoLoss, it),
                        Err(Violation::Duplicate(it)) => (Invariant::NoDuplicate, it),
                        Err(Violation::Reordered(it)) => (Invariant::RecordsKeepTheirOrder, it),
                        Err(Violation::NotDelivered(it)) => (Invariant::ClientsFinish, it),
                    };
                cx.checker.fail(invariant, format!("producer {id}, {detail}"));
            }
        }
    }
}

impl Producer {
    fn new(cx: &mut Context) -> Self {
        let library = cx.rng.pick(&[Library::Librdkafka, Library::Java]);
        Self {
            id: cx.unique_id() as i64,
            model: IdempotentProducer::new(library, ORDERS_PARTITIONS),
            is_impatient: cx.rng.percent(15),
            remaining_batches: cx.rng.pick(&[4, 10, 30]),
            streams: BTreeMap::new(),
        }
    }

    /// Each record has the number of the batch's first one as its value.
    fn encode(&self, attempt: &Attempt) -> (TopicIdPartition, Bytes) {
        let Attempt { partition, ref records, epoch, sequence } = *attempt;
        let (producer, value) = (ProducerKey::new(self.id, epoch), records.start.to_be_bytes());
        let is_oversized = self.model.is_oversized(attempt);
        let key: &[u8] = if is_oversized { &[0; ORDERS_MAX_MESSAGE_BYTES] } else { &[] };
        let bytes =
            batch((producer, sequence), false, START_TIME, (key, Some(&value)), records.len());
        (partition_id(partition), bytes)
    }

    fn send(&mut self, connection: &mut Connection, controller: &Controller, cx: &mut Context) {
        let leader = |it| Some(connection.leader(partition_id(it), controller)?.broker);
        let leaders: Vec<_> = (0..ORDERS_PARTITIONS).map(leader).collect();
        while let Some((broker, attempts)) = self.model.next_request(&leaders, cx.now.as_millis()) {
            tracing::debug!(producer = self.id, broker, ?attempts, "sends");
            let mut sender = Sender::of_version(self.model.library().produce_version(), None);
            let batches = attempts.iter().map(|it| self.encode(it)).collect();
            let Request::Encoded(request) = sender.request(-1, batches, cx) else { panic!() };
            let connect = || Stream { id: cx.unique_id(), sent: 0, in_flight: VecDeque::new() };
            let stream = self.streams.entry(broker).or_insert_with(connect);
            let request =
                Request::Pipelined { connection: stream.id, number: stream.sent, request };
            let correlation_id = cx.send_request(connection.node, Node::Broker(broker), request);
            stream.sent += 1;
            stream.in_flight.push_back((correlation_id, sender, None));
            cx.coverage.reach_if(stream.in_flight.len() == 5, RareState::FiveRequestsInFlight);
        }
    }

    fn receive(
        &mut self,
        correlation_id: u64,
        response: Response,
        connection: &mut Connection,
        cx: &mut Context,
    ) {
        // Any other is the timeout of a request that has its response, or is of a closed connection.
        let awaited = self.streams.iter().find_map(|(broker, stream)| {
            let mut requests = stream.in_flight.iter();
            Some((*broker, requests.position(|it| it.0 == correlation_id && it.2.is_none())?))
        });
        let Some((broker, position)) = awaited else { return };
        if response.is_err() {
            tracing::debug!(producer = self.id, broker, "is disconnected");
            cx.coverage.reach(RareState::PipelineDisconnected);
            self.streams.remove(&broker);
            connection.leaders.clear();
            return self.model.handle_disconnect(broker, cx.now.as_millis());
        }
        let in_flight = &mut self.streams.get_mut(&broker).unwrap().in_flight;
        in_flight[position].2 = Some(response);
        while let Some(response) = in_flight.front_mut().and_then(|it| it.2.take()) {
            let (_, mut sender, _) = in_flight.pop_front().unwrap();
            let results = sender.receive(response, connection, cx);
            tracing::debug!(producer = self.id, broker, ?results, "receives");
            if !in_flight.is_empty() {
                for state in results.iter().filter_map(|it| refusal(it.1.err()?)) {
                    cx.coverage.reach(state);
                }
            }
            // A partition is missing only from a malformed response, which ends the run.
            let result = |attempt: &Attempt| {
                let found = results.iter().find(|it| it.0 == partition_id(attempt.partition));
                found.and_then(|it| it.1.err()).unwrap_or(ErrorCode::None)
            };
            self.model.handle_response(broker, result, cx.now.as_millis());
        }
    }
}

/// The rare state of an error that has later requests behind it.
const fn refusal(error: ErrorCode) -> Option<RareState> {
    Some(match error {
        ErrorCode::KafkaStorageError => RareState::PipelineMetFailedWrite,
        ErrorCode::MessageTooLarge => RareState::PipelineMetSizeLimit,
        ErrorCode::NotEnoughReplicas => RareState::PipelineMetTooFewReplicas,
        ErrorCode::NotLeaderOrFollower => RareState::PipelineMetOtherLeader,
        ErrorCode::UnknownTopicId | ErrorCode::UnknownTopicOrPartition => {
            RareState::PipelineMetUnknownTopic
        }
        _ => return None,
    })
}
