//! The clients, and the checks that they run on their responses.

mod consumer;
mod fetcher;
mod pipelining;
mod processor;
mod producer;
mod sender;
mod share_consumer;
mod verifier;

use crate::checker::Invariant;
use crate::controller::Controller;
use crate::coverage::RareState;
use crate::network::{Context, Event, Node, Request};
use crate::scenario::{INPUT_PARTITIONS, Workload};
use bytes::Bytes;
use consumer::Consumer;
use kafka_coordination::producer::{BatchHeader, encode_records};
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::{Timestamp, TopicIdPartition};
use pipelining::PipeliningClient;
use processor::TransactionalClient;
use producer::Producer;
use share_consumer::ShareConsumer;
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
    consumer: Consumer,
    producers: Vec<Producer>,
    /// Only a workload without transactions has any.
    pipelining: Vec<PipeliningClient>,
    transactional: Vec<TransactionalClient>,
    verifier: Option<Verifier>,
    share_consumers: Vec<ShareConsumer>,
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
        let consumer = Consumer::new(client(cx), cx);
        let mut producers: Vec<_> =
            [-1, 1].map(|acks| Producer::for_events_topic(client(cx), acks, cx)).into();
        let applications = if cx.scenario.workload == Workload::Pipelining { 3 } else { 0 };
        let pipelining = (0..applications).map(|_| PipeliningClient::new(client(cx), cx)).collect();
        let (mut transactional, mut verifier) = (Vec::new(), None);
        if cx.scenario.workload.has_transactions() {
            producers.extend(
                (0..INPUT_PARTITIONS).map(|it| Producer::for_input_topic(client(cx), it, cx)),
            );
            transactional
                .extend(["a", "b", "c"].map(|id| TransactionalClient::new(client(cx), id, cx)));
            verifier = Some(Verifier::new(client(cx), cx));
        }
        let members = if cx.scenario.shares.is_some() { 3 } else { 0 };
        let share_consumers = (0..members).map(|_| ShareConsumer::new(client(cx), cx)).collect();
        let history = TransactionHistory::default();
        Self { consumer, producers, pipelining, transactional, verifier, share_consumers, history }
    }

    pub(crate) fn handle(
        &mut self,
        index: usize,
        event: Event,
        controller: &Controller,
        cx: &mut Context,
    ) {
        let Some(index) = index.checked_sub(1) else {
            return self.consumer.handle(event, controller, cx);
        };
        if let Some(producer) = self.producers.get_mut(index) {
            producer.handle(event, controller, cx);
        } else if let Some(client) = self.pipelining.get_mut(index - self.producers.len()) {
            client.handle(event, controller, cx);
        } else if let Some(txn_client) = self.transactional.get_mut(index - self.producers.len()) {
            txn_client.handle(event, controller, &mut self.history, cx);
        } else if let Some(index) =
            index.checked_sub(self.producers.len() + self.transactional.len() + 1)
        {
            self.share_consumers[index].handle(event, controller, cx);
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
        for client in &mut self.pipelining {
            client.write_one_more_batch(cx);
        }
    }

    /// Describes the work that is left, if any.
    pub(crate) fn remaining_work(&self, cx: &Context) -> Option<String> {
        let producer = self.producers.iter().find(|it| !it.is_done()).map(|it| format!("{it:?}"));
        let pipelining =
            self.pipelining.iter().find(|it| !it.is_done()).map(|it| format!("{it:?}"));
        let txn_client =
            self.transactional.iter().find(|it| !it.is_done()).map(|it| format!("{it:?}"));
        let verifier = self.verifier.as_ref().and_then(Verifier::remaining_work);
        producer
            .or(pipelining)
            .or(txn_client)
            .or(verifier)
            .or_else(|| self.consumer.remaining_work(cx))
    }

    /// Checks, once all work is finished, that each acknowledged transaction is in the output,
    /// and each delivered order in its log.
    pub(crate) fn check_final_output(&self, cx: &mut Context) {
        for client in &self.pipelining {
            client.check_reports(cx);
        }
        if let Some(verifier) = &self.verifier
            && let Some(lost) =
                self.history.commit_acknowledged.difference(&verifier.consumed_transactions).next()
        {
            cx.checker.fail(Invariant::NoLoss, format!("transaction {lost} is not in the output"));
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Leader {
    broker: i32,
    epoch: i32,
}

/// Sends a client's requests. It caches a partition's leader until a request fails.
#[derive(Debug)]
struct Connection {
    node: Node,
    leaders: BTreeMap<TopicIdPartition, Leader>,
}

impl Connection {
    fn leader(&mut self, id: TopicIdPartition, controller: &Controller) -> Option<Leader> {
        let current = controller.partitions.get(&id).and_then(|partition| {
            Some(Leader { broker: partition.leader?, epoch: partition.leader_epoch })
        });
        let leader = self.leaders.get(&id).copied().or(current);
        self.leaders.extend(leader.map(|leader| (id, leader)));
        leader
    }

    fn send(
        &mut self,
        id: TopicIdPartition,
        request: Request,
        controller: &Controller,
        cx: &mut Context,
    ) -> u64 {
        // Without a leader the request times out.
        let leader = self.leader(id, controller);
        let to = leader.map_or(Node::FaultInjector, |leader| Node::Broker(leader.broker));
        cx.send_request(self.node, to, request)
    }

    /// Forgets the leader of a partition that has failed, or takes a later one from the response's
    /// `current_leader` (KIP-951).
    fn handle_partition_error(
        &mut self,
        id: TopicIdPartition,
        (broker, epoch): (i32, i32),
        cx: &mut Context,
    ) {
        cx.checker.check_leader_hint(id, (broker, epoch));
        if self.leaders.remove(&id).is_some_and(|known| known.epoch < epoch) && broker >= 0 {
            cx.coverage.reach(RareState::LeaderHintFollowed);
            self.leaders.insert(id, Leader { broker, epoch });
        }
    }
}

/// A batch of `count` equal records.
fn batch(
    (producer, sequence): (ProducerKey, i32),
    in_transaction: bool,
    timestamp: Timestamp,
    record: (&[u8], Option<&[u8]>),
    count: usize,
) -> Bytes {
    let header = BatchHeader {
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        base_sequence: sequence,
        is_transactional: in_transaction,
        ..BatchHeader::new(timestamp)
    };
    encode_records(header, iter::repeat_n(record, count)).unwrap().into()
}
