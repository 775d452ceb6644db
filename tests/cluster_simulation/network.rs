//! The virtual clock and network, and the context that all nodes share.

use crate::broker::Bug;
use crate::checker::Checker;
use crate::coverage::Coverage;
use crate::protocol::{EncodedRequest, EncodedResponse};
use crate::scenario::{REQUEST_TIMEOUT_MS, Rng, ScenarioConfig, Workload};
use kafka_coordination::lifecycle::{Heartbeat, HeartbeatResponse, Registration};
use kafka_coordination::partition::{AcceptedIsr, AlterPartitionRequest};
use kafka_coordination::transaction::{ProducerKey, TransactionMarker};
use kafka_coordination::{ErrorCode, Monotonic, Timestamp, TopicIdPartition, TopicPartition};
use std::collections::BTreeMap;

/// The wall time at which each run begins.
pub(crate) const START_TIME: Timestamp = Timestamp::from_millis(1_700_000_000_000);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Node {
    Controller,
    Broker(i32),
    Client(usize),
    /// Injects the faults, and ignores all requests and responses.
    FaultInjector,
}

/// The destination of a response: the request's sender and correlation id.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplyTo {
    pub(crate) from: Node,
    id: u64,
    /// When the request times out at the sender.
    pub(crate) deadline: Monotonic,
}

#[derive(Debug)]
pub(crate) enum Request {
    Register(Box<Registration>),
    Heartbeat(Heartbeat),
    AlterPartition(AlterPartitionRequest),
    /// A request in Kafka's format that needs no connection.
    Encoded(EncodedRequest),
    /// A `Produce`, and how many requests precede it on its connection.
    Pipelined {
        connection: u64,
        number: u32,
        request: EncodedRequest,
    },
    /// `ShareFetch` or `ShareAcknowledge`.
    Share {
        connection: u64,
        request: EncodedRequest,
    },
    /// The end of a connection. It has no response.
    Disconnect(u64),
    DeleteRecords {
        id: TopicIdPartition,
        offset: i64,
    },
    WriteMarker {
        id: TopicIdPartition,
        marker: TransactionMarker,
    },
    Transaction {
        transactional_id: String,
        request: TransactionRequest,
    },
    Group(GroupRequest),
}

#[derive(Clone, Debug)]
pub(crate) enum TransactionRequest {
    InitProducerId,
    AddPartitions { producer: ProducerKey, partitions: Vec<TopicPartition>, verify_only: bool },
    EndTxn { producer: ProducerKey, commit: bool },
}

#[derive(Clone, Debug)]
pub(crate) enum GroupRequest {
    Heartbeat { member: Member, owned: Vec<TopicIdPartition> },
    FetchOffset { partition: i32 },
    CommitOffset(OffsetCommit),
}

#[derive(Clone, Debug)]
pub(crate) struct OffsetCommit {
    pub(crate) transactional_id: &'static str,
    pub(crate) producer: ProducerKey,
    pub(crate) member: Member,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) id: String,
    pub(crate) epoch: i32,
}

/// The body of a successful response.
#[derive(Debug)]
pub(crate) enum Reply {
    /// A success without data.
    Done,
    BrokerEpoch(i64),
    Heartbeat(HeartbeatResponse),
    AlterPartition(Vec<(TopicIdPartition, Result<AcceptedIsr, ErrorCode>)>),
    Encoded(EncodedResponse),
    Producer(ProducerKey),
    Assignment {
        epoch: i32,
        partitions: Option<Vec<TopicIdPartition>>,
    },
    Offset {
        offset: i64,
        coordinator_epoch: i32,
    },
}

/// A request that has timed out gets `NETWORK_EXCEPTION`.
pub(crate) type Response = Result<Reply, ErrorCode>;

#[derive(Debug)]
pub(crate) enum Event {
    Request(ReplyTo, Request),
    /// A correlation id and its response. Each request also gets the error of its timeout.
    Response(u64, Response),
    Timer,
    /// The metadata log has batches that a broker has not read.
    Metadata,
}

pub(crate) struct Context {
    pub(crate) now: Monotonic,
    pub(crate) scenario: ScenarioConfig,
    pub(crate) bug: Option<Bug>,
    pub(crate) rng: Rng,
    pub(crate) checker: Checker,
    pub(crate) coverage: Coverage,
    /// How many large batches the producers have yet to write.
    pub(crate) large_batches: usize,
    /// The batches of the metadata log.
    pub(crate) metadata_log: Vec<Vec<u8>>,
    /// When each network partition between two nodes ends. The key has the smaller node first.
    pub(crate) network_partitions: BTreeMap<(Node, Node), Monotonic>,
    /// For each sender and receiver, the time until which their messages are delayed.
    pub(crate) stalled_links: BTreeMap<(Node, Node), Monotonic>,
    events: BTreeMap<(Monotonic, u64), (Node, Box<Event>)>,
    last_unique_id: u64,
}

impl Context {
    pub(crate) fn new(scenario: ScenarioConfig, bug: Option<Bug>, rng: Rng) -> Self {
        Self {
            now: Monotonic::from_millis(0),
            checker: Checker::new(scenario.workload),
            large_batches: if scenario.workload == Workload::LargeBatches { 4 } else { 0 },
            scenario,
            bug,
            rng,
            coverage: Coverage::new(),
            metadata_log: Vec::new(),
            network_partitions: BTreeMap::new(),
            stalled_links: BTreeMap::new(),
            events: BTreeMap::new(),
            last_unique_id: 0,
        }
    }

    /// Returns an id that is unique within the run.
    pub(crate) const fn unique_id(&mut self) -> u64 {
        self.last_unique_id += 1;
        self.last_unique_id
    }

    pub(crate) fn has_bug(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    pub(crate) const fn injects_faults(&self) -> bool {
        self.now.as_millis() < self.scenario.faults_end_ms
    }

    pub(crate) const fn time(&self) -> Timestamp {
        START_TIME.saturating_add(self.now.as_millis())
    }

    /// Returns a random time within these bounds from now.
    pub(crate) fn random_time(&mut self, min_ms: i64, max_ms: i64) -> Monotonic {
        self.now.saturating_add(self.rng.between(min_ms, max_ms))
    }

    pub(crate) fn schedule(&mut self, at: Monotonic, to: Node, event: Event) {
        let key = (at.max(self.now), self.unique_id());
        self.events.insert(key, (to, Box::new(event)));
    }

    /// Advances the clock to the next event.
    pub(crate) fn next_event(&mut self) -> (Node, Event) {
        let ((at, _), (to, event)) = self.events.pop_first().unwrap();
        self.now = at;
        (to, *event)
    }

    /// Sends a request, and returns its correlation id. The request may arrive after its timeout.
    pub(crate) fn send_request(&mut self, from: Node, to: Node, request: Request) -> u64 {
        let (id, deadline) = (self.unique_id(), self.now.saturating_add(REQUEST_TIMEOUT_MS));
        self.schedule(deadline, from, Event::Response(id, Err(ErrorCode::NetworkException)));
        self.send(from, to, Event::Request(ReplyTo { from, id, deadline }, request));
        id
    }

    pub(crate) fn respond(&mut self, from: Node, reply_to: ReplyTo, response: Response) {
        self.send(from, reply_to.from, Event::Response(reply_to.id, response));
    }

    fn send(&mut self, from: Node, to: Node, event: Event) {
        let mut at = self.random_time(1, self.scenario.max_latency_ms);
        if self.injects_faults() {
            let partitioned_until = self.network_partitions.get(&(from.min(to), from.max(to)));
            if partitioned_until.is_some_and(|end| self.now < *end)
                || self.rng.percent(self.scenario.message_loss_percent)
            {
                return;
            }
            if self.rng.percent(self.scenario.message_delay_percent) {
                let max_ms = self.rng.pick(&[300, 650, 3_000]);
                at = self.random_time(50, max_ms);
            }
            at = self.stalled_links.get(&(from, to)).map_or(at, |end| at.max(*end));
        }
        self.schedule(at, to, event);
    }
}
