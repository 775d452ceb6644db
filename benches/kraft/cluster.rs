//! Three `KRaft` replicas in one process. Messages arrive immediately, and disks are memory
//! buffers.

use bytes::Bytes;
use kafka_coordination::RequestId;
use kafka_coordination::kraft::log::{ControlLog, ControlRecord, LogIndex, OffsetAndEpoch};
use kafka_coordination::kraft::message::{
    Answer, BatchContent, FetchedRecords, LogBatch, Node as Address, PartitionAnswer, Request,
    RequestHeader, Response,
};
use kafka_coordination::kraft::voters::{
    DirectoryId, Endpoint, Endpoints, KRaftVersion, ListenerName, ReplicaKey, SupportedVersions,
    VoterNode, VoterSet,
};
use kafka_coordination::kraft::{
    Correlation, QuorumConfig, Replica, ReplicaConfig, ReplicaEffect, ReplicaRole, Reply, Storage,
};
use kafka_coordination::{Monotonic, Random};
use std::collections::VecDeque;
use std::hint::black_box;
use std::num::NonZeroU32;

const LISTENER: &str = "CONTROLLER";
const NODES: usize = 3;
/// The number of recent batches that a node keeps for fetches.
const RETAINED_BATCHES: usize = 8;

/// A random number generator that returns a constant, so that each replica has a different election
/// timeout.
struct ConstantRandom(u32);

impl Random for ConstantRandom {
    fn below(&mut self, bound: NonZeroU32) -> u32 {
        self.0 % bound
    }
}

/// The size of a memory page.
const PAGE_SIZE: usize = 4_096;

/// Returns a record value that starts in the middle of a page: copying between equal page offsets
/// is slow.
pub(crate) fn value(size: usize) -> Bytes {
    let buffer = Bytes::from(vec![7; size + 2 * PAGE_SIZE]);
    let start = buffer.as_ptr().align_offset(PAGE_SIZE) + PAGE_SIZE / 2;
    buffer.slice(start..start + size)
}

/// A stand-in for a disk: a page-aligned buffer to which each batch is copied.
struct Disk {
    buffer: Vec<u8>,
    start: usize,
}

impl Disk {
    fn new() -> Self {
        let buffer = vec![0; (64 << 10) + PAGE_SIZE];
        let start = buffer.as_ptr().align_offset(PAGE_SIZE);
        Self { buffer, start }
    }

    fn write(&mut self, bytes: &Bytes) {
        self.buffer[self.start..][..bytes.len()].copy_from_slice(black_box(bytes));
        black_box(&mut self.buffer);
    }
}

enum Message {
    Request { from: usize, to: usize, correlation: Correlation, request: Request },
    Response { to: usize, correlation: Correlation, response: Response },
}

struct Node {
    replica: Replica,
    random: ConstantRandom,
    /// The most recent batches.
    log: VecDeque<LogBatch>,
    disk: Disk,
    pending_requests: Vec<(RequestId, usize, Correlation)>,
}

pub(crate) struct Cluster {
    nodes: Vec<Node>,
    messages: VecDeque<Message>,
    now: Monotonic,
    header: RequestHeader<'static>,
    next_request_id: u64,
    /// The number of calls into replicas so far.
    pub(crate) replica_calls: u64,
}

fn node_id(index: usize) -> i32 {
    i32::try_from(index).expect("few nodes") + 1
}

fn voter(index: usize) -> VoterNode {
    let directory_id = DirectoryId::from_u128(index as u128 + 1).expect("not zero");
    VoterNode {
        key: ReplicaKey::new(node_id(index), directory_id),
        endpoints: Endpoints::new([Endpoint::new(LISTENER, format!("n{index}"), 9_000)]),
        supported_versions: SupportedVersions::ALL,
    }
}

fn index_of(address: &Address) -> usize {
    address.host.as_str()[1..].parse().expect("a host name of this cluster")
}

fn start(index: usize, now: Monotonic) -> Node {
    let local = voter(index);
    let mut quorum = QuorumConfig::new(
        Some(local.key.id),
        local.key.directory_id.expect("a voter has a directory id"),
        local.endpoints,
    );
    quorum.supported_versions = local.supported_versions;
    let mut config = ReplicaConfig::new(quorum, "cluster", ListenerName::new(LISTENER));
    let bootstrap = (0..NODES).map(|index| Address {
        id: -1 - node_id(index),
        host: format!("n{index}").as_str().into(),
        port: 9_000,
    });
    config.bootstrap = bootstrap.collect();
    config.append_linger_ms = 0;
    let mut control = ControlLog::new(VoterSet::empty());
    let voters = ControlRecord::Voters((0..NODES).map(voter).collect());
    let records = [ControlRecord::KRaftVersion(KRaftVersion::V1), voters];
    control.load_snapshot(0, records).expect("a valid snapshot");
    let mut log = LogIndex::new();
    log.add_snapshot(OffsetAndEpoch::BOOTSTRAP);
    let mut random = ConstantRandom(u32::try_from(index * 300).expect("a small number"));
    let storage = Storage { election: None, log, control };
    let replica = Replica::start(config, storage, &mut random, now).expect("it starts");
    Node { replica, random, log: VecDeque::new(), disk: Disk::new(), pending_requests: Vec::new() }
}

impl Node {
    /// Appends a batch. On the disk it overwrites the previous batch.
    fn append(&mut self, batch: LogBatch) {
        match &batch.content {
            BatchContent::Records(values) => {
                for value in values {
                    self.disk.write(value);
                }
            }
            BatchContent::Encoded { bytes, .. } => self.disk.write(bytes),
            BatchContent::Control(_) => {}
        }
        if self.log.len() == RETAINED_BATCHES {
            self.log.pop_front();
        }
        self.log.push_back(batch);
    }

    /// Returns the encoded batches, starting at offset `from`.
    fn read(&self, from: i64) -> Vec<LogBatch> {
        let batches = self.log.iter().filter(|batch| batch.last_offset >= from);
        let encoded = batches.map(|batch| {
            let (bytes, control) = match &batch.content {
                BatchContent::Records(values) => {
                    (values.first().cloned().unwrap_or_default(), None)
                }
                BatchContent::Control(records) => (Bytes::new(), Some(records.clone())),
                BatchContent::Encoded { bytes, control } => (bytes.clone(), control.clone()),
            };
            LogBatch { content: BatchContent::Encoded { bytes, control }, ..batch.clone() }
        });
        encoded.collect()
    }
}

impl Cluster {
    /// Creates a cluster, and runs it until it has a leader and every high watermark is above 0.
    pub(crate) fn new() -> Self {
        let now = Monotonic::from_millis(1_000);
        let mut cluster = Self {
            nodes: (0..NODES).map(|index| start(index, now)).collect(),
            messages: VecDeque::new(),
            now,
            header: RequestHeader {
                cluster_id: None,
                is_metadata_partition: true,
                version: 18,
                listener: ListenerName::new(LISTENER),
            },
            next_request_id: 0,
            replica_calls: 0,
        };
        while cluster.nodes.iter().any(|node| node.replica.log().high_watermark() == 0) {
            cluster.advance(10);
        }
        cluster
    }

    fn index_with_role(&self, role: ReplicaRole) -> usize {
        let mut nodes = self.nodes.iter();
        let index = nodes.position(|node| node.replica.role() == role);
        index.expect("a replica has this role")
    }

    pub(crate) fn high_watermark(&self) -> i64 {
        self.nodes[self.index_with_role(ReplicaRole::Leader)].replica.log().high_watermark()
    }

    /// Polls the idle replica at this index, and returns its next deadline.
    pub(crate) fn poll_idle(&mut self, index: usize) -> Option<Monotonic> {
        let now = self.now;
        let Node { replica, random, .. } = &mut self.nodes[index];
        replica.handle_timeout(random, now);
        assert!(replica.poll_effect().is_none(), "it has nothing to do");
        replica.next_deadline()
    }

    pub(crate) fn leader(&self) -> usize {
        self.index_with_role(ReplicaRole::Leader)
    }

    pub(crate) fn follower(&self) -> usize {
        self.index_with_role(ReplicaRole::Follower)
    }

    /// Advances the clock by 1 ms, appends a batch of one record, and runs until it is committed.
    pub(crate) fn append(&mut self, value: &Bytes) {
        self.now = self.now.saturating_add(1);
        let (index, now) = (self.leader(), self.now);
        let replica = &mut self.nodes[index].replica;
        let epoch = replica.epoch();
        replica.prepare_append(epoch, vec![value.clone()], now).expect("the replica is the leader");
        replica.schedule_append(now).expect("the replica is the leader");
        self.replica_calls += 2;
        self.run();
    }

    fn advance(&mut self, ms: i64) {
        self.now = self.now.saturating_add(ms);
        self.run();
    }

    fn run(&mut self) {
        (0..NODES).for_each(|index| self.execute_effects(index));
        while let Some(message) = self.messages.pop_front() {
            let (now, header) = (self.now, &self.header);
            self.replica_calls += 1;
            match message {
                Message::Request { from, to, correlation, request } => {
                    let node = &mut self.nodes[to];
                    let request_id = RequestId(self.next_request_id);
                    self.next_request_id += 1;
                    node.pending_requests.push((request_id, from, correlation));
                    let Node { replica, random, .. } = node;
                    match &request {
                        Request::Fetch(fetch) => {
                            let base = fetch.log_end.offset;
                            replica.handle_fetch(request_id, header, fetch, base, random, now);
                        }
                        Request::Vote(vote) => {
                            replica.handle_vote(request_id, header, vote, random, now);
                        }
                        Request::BeginQuorumEpoch(begin) => replica
                            .handle_begin_quorum_epoch(request_id, header, begin, random, now),
                        _ => {
                            node.pending_requests.pop();
                        }
                    }
                    self.execute_effects(to);
                }
                Message::Response { to, correlation, response } => {
                    let Node { replica, random, .. } = &mut self.nodes[to];
                    replica.handle_response(correlation, response, random, now);
                    self.execute_effects(to);
                }
            }
        }
    }

    /// Executes a replica's effects until there are none.
    fn execute_effects(&mut self, index: usize) {
        let now = self.now;
        loop {
            while let Some(effect) = self.nodes[index].replica.poll_effect() {
                self.execute_effect(index, effect);
            }
            let Node { replica, random, .. } = &mut self.nodes[index];
            if replica.next_deadline().is_none_or(|deadline| deadline > now) {
                return;
            }
            replica.handle_timeout(random, now);
            self.replica_calls += 1;
        }
    }

    fn execute_effect(&mut self, index: usize, effect: ReplicaEffect) {
        let now = self.now;
        let node = &mut self.nodes[index];
        match effect {
            ReplicaEffect::Send { correlation, to, request } => {
                let to = index_of(&to);
                self.messages.push_back(Message::Request { from: index, to, correlation, request });
            }
            ReplicaEffect::Reply { request, reply } => {
                let position = node.pending_requests.iter().position(|(id, ..)| *id == request);
                let (_, to, correlation) =
                    node.pending_requests.swap_remove(position.expect("it has a request"));
                let response = match reply {
                    Reply::Vote(result) => Response::Vote(result),
                    Reply::BeginQuorumEpoch(result) => Response::BeginQuorumEpoch(result),
                    Reply::Fetch(result) => Response::Fetch(attach_records(node, result)),
                    _ => return,
                };
                self.messages.push_back(Message::Response { to, correlation, response });
            }
            ReplicaEffect::Append(batch) => node.append(batch),
            ReplicaEffect::Flush { end_offset } => {
                node.replica.flushed(end_offset, &mut node.random, now);
                self.replica_calls += 1;
            }
            ReplicaEffect::Deliver { to: end, .. } => {
                node.replica.applied(end, &mut node.random, now);
                self.replica_calls += 1;
            }
            ReplicaEffect::LoadSnapshot(snapshot) => {
                node.replica.applied(snapshot.offset, &mut node.random, now);
                self.replica_calls += 1;
            }
            _ => {}
        }
    }
}

fn attach_records(
    node: &Node,
    response: Answer<FetchedRecords<Option<kafka_coordination::kraft::ReadRecords>>>,
) -> Answer<FetchedRecords<Vec<LogBatch>>> {
    let Answer { error, partition, nodes } = response;
    let partition = partition.map(|partition| {
        let PartitionAnswer { error, leader_id, epoch, body } = partition;
        let records = body.records.map_or_else(Vec::new, |read| node.read(read.from));
        let FetchedRecords { high_watermark, log_start_offset, diverging, snapshot, .. } = body;
        let body =
            FetchedRecords { high_watermark, log_start_offset, diverging, snapshot, records };
        PartitionAnswer { error, leader_id, epoch, body }
    });
    Answer { error, partition, nodes }
}
