//! The clients, and the checks that they run on their responses.

mod processor;
mod producer;
mod verifier;

use crate::checker::Invariant;
use crate::controller::Controller;
use crate::network::{Context, Event, FETCH_VERSION, Node, Request, START_TIME};
use crate::scenario::{INPUT_PARTITIONS, Workload};
use kafka_coordination::TopicIdPartition;
use kafka_coordination::fetch::{FetchParams, FetcherSession, PartitionRequest};
use kafka_coordination::producer::{BatchHeader, RecordBatch, encode_records};
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::wire::fetch::RequestBuilder;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_response::PartitionData;
use processor::TransactionalClient;
use producer::Producer;
use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use verifier::Verifier;

/// The transaction outcomes that the consume-transform-produce clients ([`TransactionalClient`])
/// have seen, by transaction serial number.
#[derive(Default)]
struct TransactionHistory {
    commit_requested: BTreeSet<u64>,
    commit_acknowledged: BTreeSet<u64>,
    /// The highest acknowledged offset of each input partition.
    offsets: [i64; INPUT_PARTITIONS as usize],
}

/// All clients. Each is a [`Node::Client`], indexed in the order of the fields.
pub(crate) struct Clients {
    producers: Vec<Producer>,
    transactional: Vec<TransactionalClient>,
    verifier: Option<Verifier>,
    history: TransactionHistory,
}

impl Clients {
    pub(crate) fn start(cx: &mut Context) -> Self {
        let mut count = 0;
        let mut client = |cx: &mut Context| {
            let node = Node::Client(count);
            count += 1;
            let at = cx.random_time(200, 600);
            cx.schedule(at, node, Event::Timer);
            Connection { node, leaders: BTreeMap::new() }
        };
        let (mut producers, mut transactional, mut verifier) = (Vec::new(), Vec::new(), None);
        for partition in 0..cx.scenario.event_partitions {
            producers.extend(
                [-1, 1].map(|acks| Producer::for_events_topic(client(cx), partition, acks)),
            );
        }
        if cx.scenario.workload == Workload::ExactlyOnce {
            producers
                .extend((0..INPUT_PARTITIONS).map(|it| Producer::for_input_topic(client(cx), it)));
            transactional
                .extend(["a", "b", "c"].map(|id| TransactionalClient::new(client(cx), id)));
            verifier = Some(Verifier::new(client(cx).node));
        }
        Self { producers, transactional, verifier, history: TransactionHistory::default() }
    }

    pub(crate) fn handle(
        &mut self,
        index: usize,
        event: Event,
        controller: &Controller,
        cx: &mut Context,
    ) {
        if let Some(producer) = self.producers.get_mut(index) {
            producer.handle(event, controller, cx);
        } else if let Some(txn_client) = self.transactional.get_mut(index - self.producers.len()) {
            txn_client.handle(event, controller, &mut self.history, cx);
        } else {
            self.verifier.as_mut().unwrap().handle(event, controller, &self.history, cx);
        }
    }

    pub(crate) fn crash_transactional_client(&mut self, cx: &mut Context) {
        if !self.transactional.is_empty() {
            let index = cx.rng.below(self.transactional.len());
            self.transactional[index].restart(cx);
        }
    }

    pub(crate) fn pause_transactional_client(&mut self, cx: &mut Context) {
        if !self.transactional.is_empty() {
            let index = cx.rng.below(self.transactional.len());
            self.transactional[index].paused_until = cx.random_time(1_200, 2_500);
        }
    }

    /// Makes each producer of the events topic write one more batch. These producers stop writing
    /// when the faults end.
    pub(crate) fn write_one_more_batch(&mut self, cx: &mut Context) {
        for producer in &mut self.producers {
            producer.write_one_more_batch(cx);
        }
    }

    /// Describes the work that is left, if any.
    pub(crate) fn remaining_work(&self) -> Option<String> {
        let producer = self.producers.iter().find(|it| !it.is_done()).map(|it| format!("{it:?}"));
        let txn_client =
            self.transactional.iter().find(|it| !it.is_done()).map(|it| format!("{it:?}"));
        let verifier = self.verifier.as_ref().and_then(Verifier::remaining_work);
        producer.or(txn_client).or(verifier)
    }

    /// Checks, once all work is finished, that each acknowledged transaction is in the output.
    pub(crate) fn check_final_output(&self, cx: &mut Context) {
        if let Some(verifier) = &self.verifier
            && let Some(lost) =
                self.history.commit_acknowledged.difference(&verifier.consumed_transactions).next()
        {
            cx.checker.fail(Invariant::NoLoss, format!("transaction {lost} is not in the output"));
        }
    }
}

/// Sends a client's requests. It caches a partition's leader until a request fails.
#[derive(Debug)]
struct Connection {
    node: Node,
    leaders: BTreeMap<TopicIdPartition, i32>,
}

impl Connection {
    fn send(
        &mut self,
        id: TopicIdPartition,
        request: Request,
        controller: &Controller,
        cx: &mut Context,
    ) -> u64 {
        let current = controller.partitions.get(&id).and_then(|partition| partition.leader);
        let leader = self.leaders.get(&id).copied().or(current);
        self.leaders.extend(leader.map(|leader| (id, leader)));
        // Without a leader the request times out.
        cx.send_request(self.node, leader.map_or(Node::FaultInjector, Node::Broker), request)
    }
}

/// A batch of `count` equal records.
fn batch(
    producer: ProducerKey,
    sequence: i32,
    in_transaction: bool,
    value: &[u8],
    count: usize,
) -> Vec<u8> {
    let header = BatchHeader {
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        base_sequence: sequence,
        is_transactional: in_transaction,
        ..BatchHeader::new(START_TIME)
    };
    encode_records(header, iter::repeat_n((&b""[..], Some(value)), count)).unwrap()
}

/// Builds the next `read_committed` request of a fetch session with one partition.
fn fetch_request(
    session: &mut FetcherSession,
    id: TopicIdPartition,
    offset: i64,
    wait_ms: i32,
) -> Request {
    let mut builder = session.wish();
    let params = FetchParams::new(offset, 300);
    builder.add(id.topic_id, "topic", &PartitionRequest { partition: id.partition, params });
    let message = FetchRequest::default().with_max_wait_ms(wait_ms).with_isolation_level(1);
    Request::Fetch(RequestBuilder::of(FETCH_VERSION, &builder.build(), message).finish().into())
}

/// Returns the complete batches of a fetched partition, without a trailing partial batch.
fn batches(data: &PartitionData) -> impl Iterator<Item = RecordBatch<'_>> {
    let mut bytes = data.records.as_deref().unwrap_or(&[]);
    iter::from_fn(move || {
        let (batch, rest) = RecordBatch::read_first(bytes).ok()?;
        bytes = rest;
        Some(batch)
    })
}
