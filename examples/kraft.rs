//! A metadata quorum in one process: two voters elect a leader, and add a third voter (KIP-853).
//! The leader is partitioned and replaced, and when it reconnects it truncates its uncommitted
//! records.
//!
//! The clock and the network are simulated. `examples/controller` does the same with sockets and
//! files.
//!
//! `cargo run -p kafka-coordination-tour --bin kraft`

#![allow(
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a program, which has the standard library"
)]

use kafka_coordination::RequestId;
use kafka_coordination::kraft::log::{
    ControlLog, ControlRecord, LogIndex, NextRead, OffsetAndEpoch,
};
use kafka_coordination::kraft::message::{
    self, Acknowledge, AddVoter, Answer, BatchContent, FetchedRecords, LogBatch, PartitionAnswer,
    Request, RequestHeader, Response,
};
use kafka_coordination::kraft::voters::{
    Endpoint, Endpoints, KRaftVersion, ListenerName, ReplicaKey, SupportedVersions, VoterNode,
    VoterSet,
};
use kafka_coordination::kraft::{
    Correlation, QuorumConfig, ReadRecords, Replica, ReplicaConfig, ReplicaEffect, ReplicaRole,
    Reply, Storage,
};
use kafka_coordination::{ErrorCode, Monotonic, SeededRandom};
use std::collections::{BTreeMap, VecDeque};
use std::error::Error;

const LISTENER: &str = "CONTROLLER";
/// Node 1 listens on port 9091, and so on.
const BASE_PORT: u16 = 9090;
/// The voters that the quorum is formatted with.
const INITIAL_VOTERS: [i32; 2] = [1, 2];

/// A replica, with the log and the state machine that its host program keeps for it.
struct Node {
    replica: Replica,
    random: SeededRandom,
    log: Vec<LogBatch>,
    /// The records that its state machine has applied.
    applied_records: Vec<String>,
    is_partitioned: bool,
}

/// A message between two nodes: a request, or the response with its correlation id.
struct Message {
    from: i32,
    to: i32,
    correlation: Correlation,
    content: Content,
}

enum Content {
    Request(Request),
    Response(Response),
}

struct Quorum {
    nodes: BTreeMap<i32, Node>,
    messages: VecDeque<Message>,
    /// The sender and correlation id of each request that awaits a replica's response.
    pending_requests: BTreeMap<u64, (i32, Correlation)>,
    request_count: u64,
    now: Monotonic,
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut quorum = Quorum::new()?;
    println!(
        "The leader's voters. Of each node: its role and epoch, the end of its log, and the records that are committed.\n"
    );
    println!("{:<30} {:<10} {:<25} {:<25} node 3", "what happens", "voters", "node 1", "node 2");
    println!("{}", "-".repeat(118));
    quorum.run(5_000, "an election; node 3 observes");
    let first_leader = quorum.leader().ok_or("there is no leader")?;
    quorum.append(first_leader, "a")?;
    quorum.run(1_000, "a record: a");
    quorum.add_voter(first_leader, 3)?;
    quorum.run(1_000, "node 3 is added as a voter");

    // Only with the third voter does a majority remain without the leader.
    quorum.set_partitioned(first_leader, true);
    quorum.append(first_leader, "b")?;
    quorum.run(5_000, "the leader is cut off, takes b");
    let second_leader = quorum.leader().ok_or("there is no leader")?;
    quorum.append(second_leader, "c")?;
    quorum.run(1_000, "the next one takes c");
    quorum.set_partitioned(first_leader, false);
    quorum.run(2_000, "the first one is back");
    let is_equal = quorum.nodes.values().all(|node| node.applied_records == ["a", "c"]);
    println!("{}\nall have a and c: {is_equal}", "-".repeat(118));
    assert!(is_equal, "all nodes have the committed records, and no others");
    Ok(())
}

/// A node as a voter: its id, the id of its metadata directory, and its address.
fn voter(id: i32) -> VoterNode {
    let port = BASE_PORT + u16::try_from(id).unwrap_or_default();
    VoterNode {
        key: ReplicaKey::from_wire(id, id.unsigned_abs().into()),
        endpoints: Endpoints::new([Endpoint::new(LISTENER, "localhost", port)]),
        supported_versions: SupportedVersions::ALL,
    }
}

impl Node {
    fn start(id: i32, now: Monotonic) -> Result<Self, Box<dyn Error>> {
        let local = voter(id);
        let quorum = QuorumConfig {
            local_id: Some(id),
            local_directory_id: local.key.directory_id.ok_or("no id is 0")?,
            local_endpoints: local.endpoints,
            supported_versions: local.supported_versions,
            election_timeout_ms: 1_000,
            fetch_timeout_ms: 2_000,
        };
        let mut config = ReplicaConfig::new(quorum, "cluster", ListenerName::new(LISTENER));
        // A node that knows no voters finds the leader through a bootstrap server.
        config.bootstrap =
            vec![message::Node { id: -2, host: "localhost".into(), port: BASE_PORT + 1 }];
        let (mut log, mut control) = (LogIndex::new(), ControlLog::new(VoterSet::empty()));
        if INITIAL_VOTERS.contains(&id) {
            // Formatting has written the bootstrap checkpoint, with these records.
            let voters = ControlRecord::Voters(VoterSet::new(INITIAL_VOTERS.map(voter)));
            log.add_snapshot(OffsetAndEpoch::BOOTSTRAP);
            control.load_snapshot(0, [ControlRecord::KRaftVersion(KRaftVersion::V1), voters])?;
        }
        if control.next_read(log.latest_snapshot(), 0, 0) != NextRead::Nothing {
            return Err("the log is empty, so there are no more control records to read".into());
        }
        let storage = Storage { election: None, log, control };
        let mut random = SeededRandom::new(id.unsigned_abs().into());
        let replica = Replica::start(config, storage, &mut random, now)?;
        Ok(Self {
            replica,
            random,
            log: Vec::new(),
            applied_records: Vec::new(),
            is_partitioned: false,
        })
    }

    /// Executes an effect on the log or the state machine. `Quorum` executes `Send` and `Reply`.
    fn execute_effect(&mut self, effect: ReplicaEffect, now: Monotonic) {
        let Self { replica, random, log, applied_records, .. } = self;
        match effect {
            ReplicaEffect::Append(batch) => log.push(batch),
            // A real host calls `flushed` after an fsync.
            ReplicaEffect::Flush { end_offset } => replica.flushed(end_offset, random, now),
            ReplicaEffect::Truncate { end_offset } => {
                log.retain(|batch| batch.last_offset < end_offset);
                let end_offset = log.last().map_or(0, |batch| batch.last_offset + 1);
                replica.truncated(end_offset, random, now);
            }
            ReplicaEffect::Deliver { from, to } => {
                for batch in log.iter().filter(|it| it.base_offset >= from && it.last_offset < to) {
                    if let BatchContent::Records(records) = &batch.content {
                        let string = |record| String::from_utf8_lossy(record).into_owned();
                        applied_records.extend(records.iter().map(|record| string(record)));
                    }
                }
                replica.applied(to, random, now);
            }
            // The bootstrap checkpoint has nothing for this state machine.
            ReplicaEffect::LoadSnapshot(snapshot) => replica.applied(snapshot.offset, random, now),
            // A real host persists the election state and the epochs. These nodes never restart.
            ReplicaEffect::Persist(_)
            | ReplicaEffect::StartEpoch { .. }
            | ReplicaEffect::HighWatermark(_)
            | ReplicaEffect::LeaderChanged { .. } => {}
            // The other snapshot effects, which do not occur in this example.
            other => println!("not carried out: {other:?}"),
        }
    }

    /// Reads the batches for a fetch response, starting with the batch that contains the offset.
    fn read(&self, requested: ReadRecords) -> Vec<LogBatch> {
        self.log.iter().filter(|batch| batch.last_offset >= requested.from).cloned().collect()
    }
}

impl Quorum {
    fn new() -> Result<Self, Box<dyn Error>> {
        let now = Monotonic::from_millis(0);
        let nodes: Result<_, _> = (1..=3).map(|id| Ok((id, Node::start(id, now)?))).collect();
        let (messages, pending_requests) = (VecDeque::new(), BTreeMap::new());
        nodes.map(|nodes| Self { nodes, messages, pending_requests, request_count: 0, now })
    }

    /// Returns the leader that the other nodes can reach.
    fn leader(&self) -> Option<i32> {
        let leads = |node: &Node| node.replica.role() == ReplicaRole::Leader;
        let mut nodes = self.nodes.iter();
        nodes.find(|(_, node)| leads(node) && !node.is_partitioned).map(|(&id, _)| id)
    }

    fn set_partitioned(&mut self, id: i32, is_partitioned: bool) {
        if let Some(node) = self.nodes.get_mut(&id) {
            node.is_partitioned = is_partitioned;
        }
    }

    fn append(&mut self, id: i32, record: &'static str) -> Result<(), Box<dyn Error>> {
        let replica = &mut self.nodes.get_mut(&id).ok_or("no such node")?.replica;
        replica.prepare_append(replica.epoch(), vec![record.into()], self.now)?;
        replica.schedule_append(self.now)?;
        Ok(())
    }

    /// Sends `AddRaftVoter` to the leader, as `kafka-metadata-quorum add-controller` does.
    fn add_voter(&mut self, leader: i32, id: i32) -> Result<(), Box<dyn Error>> {
        let Node { replica, random, .. } = self.nodes.get_mut(&leader).ok_or("no such node")?;
        let VoterNode { key: voter, endpoints, .. } = voter(id);
        let add =
            AddVoter { cluster_id: None, voter, endpoints, acknowledge: Acknowledge::Committed };
        replica.handle_add_voter(RequestId(self.request_count), &add, random, self.now);
        self.request_count += 1;
        Ok(())
    }

    /// Advances the clock, and prints the state of each node.
    fn run(&mut self, ms: i64, event: &str) {
        let end = self.now.saturating_add(ms);
        while self.now < end {
            self.now = self.now.saturating_add(5);
            for id in 1..=3 {
                self.execute_effects(id);
            }
            while let Some(message) = self.messages.pop_front() {
                self.deliver(message);
            }
        }
        let leader = self.leader().and_then(|id| self.nodes.get(&id));
        let voters = leader.iter().flat_map(|node| node.replica.control_log().voters().ids());
        print!("{event:<30} {:<10}", format!("{:?}", voters.collect::<Vec<_>>()));
        for Node { replica, applied_records, .. } in self.nodes.values() {
            let (role, epoch) = (replica.role(), replica.epoch());
            let end = replica.log().end_offset();
            print!(
                " {:<25}",
                format!("{role:?} {epoch}, log {end}: {}", applied_records.join(" "))
            );
        }
        println!();
    }

    /// Executes a replica's effects until there are none before its next deadline.
    fn execute_effects(&mut self, id: i32) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        loop {
            while let Some(effect) = node.replica.poll_effect() {
                match effect {
                    ReplicaEffect::Send { correlation, to, request } => {
                        let content = Content::Request(request);
                        // Connect by address: the node id of a bootstrap server is not known.
                        let to = i32::from(to.port - BASE_PORT);
                        self.messages.push_back(Message { from: id, to, correlation, content });
                    }
                    ReplicaEffect::Reply { reply: Reply::VoterChange { result, .. }, .. } => {
                        assert_eq!(result, Ok(()), "the response to `add_voter`");
                    }
                    ReplicaEffect::Reply { request, reply } => {
                        if let Some((to, correlation)) = self.pending_requests.remove(&request.0) {
                            let content = Content::Response(response(node, reply));
                            self.messages.push_back(Message { from: id, to, correlation, content });
                        }
                    }
                    effect => node.execute_effect(effect, self.now),
                }
            }
            if node.replica.next_deadline().is_none_or(|deadline| deadline > self.now) {
                return;
            }
            node.replica.handle_timeout(&mut node.random, self.now);
        }
    }

    fn deliver(&mut self, message: Message) {
        let Message { from, to, correlation, content } = message;
        let is_reachable = |id| self.nodes.get(id).is_some_and(|node| !node.is_partitioned);
        let is_lost = ![from, to].iter().all(is_reachable);
        let connection_error = Response::Failed(ErrorCode::BrokerNotAvailable);
        match content {
            // The node that sent the request sees its connection break.
            Content::Request(_) if is_lost => self.respond(from, correlation, connection_error),
            Content::Response(_) if is_lost => self.respond(to, correlation, connection_error),
            Content::Request(request) => self.deliver_request(from, to, correlation, &request),
            Content::Response(response) => self.respond(to, correlation, response),
        }
    }

    fn respond(&mut self, to: i32, correlation: Correlation, response: Response) {
        if let Some(Node { replica, random, .. }) = self.nodes.get_mut(&to) {
            replica.handle_response(correlation, response, random, self.now);
            self.execute_effects(to);
        }
    }

    /// Passes a request to a replica, which responds at once or later.
    fn deliver_request(&mut self, from: i32, to: i32, correlation: Correlation, request: &Request) {
        let Some(Node { replica, random, log, .. }) = self.nodes.get_mut(&to) else { return };
        let (id, now) = (RequestId(self.request_count), self.now);
        self.request_count += 1;
        self.pending_requests.insert(id.0, (from, correlation));
        // Use the latest API versions, which have all fields.
        let header = |version| RequestHeader {
            cluster_id: Some("cluster"),
            is_metadata_partition: true,
            version,
            listener: ListenerName::new(LISTENER),
        };
        match request {
            Request::Vote(vote) => replica.handle_vote(id, &header(2), vote, random, now),
            Request::BeginQuorumEpoch(begin) => {
                replica.handle_begin_quorum_epoch(id, &header(1), begin, random, now);
            }
            Request::EndQuorumEpoch(end) => {
                replica.handle_end_quorum_epoch(id, &header(1), end, random, now);
            }
            Request::Fetch(fetch) => {
                let offset = fetch.log_end.offset;
                let mut batches = log.iter();
                let batch = batches.find(|it| (it.base_offset..=it.last_offset).contains(&offset));
                let batch_base = batch.map_or(offset, |batch| batch.base_offset);
                replica.handle_fetch(id, &header(18), fetch, batch_base, random, now);
            }
            // The host responds to the others itself. The leader sends `ApiVersions` to a new voter.
            other => {
                self.pending_requests.remove(&id.0);
                let supported_versions = Some(SupportedVersions::ALL);
                let response = match other {
                    Request::ApiVersions => {
                        Response::ApiVersions { error: ErrorCode::None, supported_versions }
                    }
                    _ => Response::Failed(ErrorCode::UnsupportedVersion),
                };
                return self.respond(from, correlation, response);
            }
        }
        self.execute_effects(to);
    }
}

/// Converts a replica's reply into the response that its peer receives, and reads the records for a
/// fetch.
fn response(node: &Node, reply: Reply) -> Response {
    match reply {
        Reply::Vote(response) => Response::Vote(response),
        Reply::BeginQuorumEpoch(response) => Response::BeginQuorumEpoch(response),
        Reply::EndQuorumEpoch(response) => Response::EndQuorumEpoch(response),
        Reply::Fetch(Answer { error, partition, nodes }) => {
            let partition = partition.map(|PartitionAnswer { error, leader_id, epoch, body }| {
                let body = FetchedRecords {
                    high_watermark: body.high_watermark,
                    log_start_offset: body.log_start_offset,
                    diverging: body.diverging,
                    snapshot: body.snapshot,
                    records: body.records.map(|requested| node.read(requested)).unwrap_or_default(),
                };
                PartitionAnswer { error, leader_id, epoch, body }
            });
            Response::Fetch(Answer { error, partition, nodes })
        }
        other => {
            println!("not sent: {other:?}");
            Response::Failed(ErrorCode::UnsupportedVersion)
        }
    }
}
