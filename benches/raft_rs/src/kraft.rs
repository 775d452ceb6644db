//! A quorum of `kraft::Replica`.

use crate::{Counts, HEARTBEAT_MS, Quorum, RECORD, VOTERS};
use bytes::Bytes;
use kafka_coordination::kraft::log::{ControlRecord, OffsetAndEpoch};
use kafka_coordination::kraft::message::{
    Acknowledge, AddVoter, BatchContent, LogBatch, Node as Address, RemoveVoter, Request, Response,
};
use kafka_coordination::kraft::voters::{
    Endpoint, Endpoints, KRaftVersion, ReplicaKey, SupportedVersions, VoterNode, VoterSet,
};
use kafka_coordination::kraft::{
    Correlation, QuorumConfig, Recovery, Replica, ReplicaConfig, ReplicaEffect, Reply,
};
use kafka_coordination::{Monotonic, RequestId, SeededRandom};
use std::collections::VecDeque;

/// The number of recent batches that a node keeps.
const RETAINED_BATCHES: usize = 8;
const OPERATOR: RequestId = RequestId(u64::MAX);

enum Event {
    Request { from: usize, correlation: Correlation, request: Request },
    Response(Correlation, Response),
    Flushed(i64),
}

struct Node {
    replica: Replica,
    log: VecDeque<LogBatch>,
    requests: Vec<(RequestId, usize, Correlation)>,
}

pub struct KRaft {
    nodes: Vec<Node>,
    /// Each event, with the index of its node.
    events: VecDeque<(usize, Event)>,
    has_slow_flush: bool,
    leader_epoch: Option<i32>,
    next_request_id: u64,
    random: SeededRandom,
    now: Monotonic,
    counts: Counts,
}

/// The port of a node is its index.
fn endpoint(index: usize) -> Endpoint {
    Endpoint::new("CONTROLLER", "localhost", index.try_into().unwrap())
}

fn voter(index: usize) -> VoterNode {
    VoterNode {
        key: ReplicaKey::from_wire(index.try_into().unwrap(), 7),
        endpoints: Endpoints::new([endpoint(index)]),
        supported_versions: SupportedVersions::ALL,
    }
}

fn start_node(index: usize, random: &mut SeededRandom) -> Node {
    let local = voter(index);
    let mut quorum =
        QuorumConfig::new(Some(local.key.id), local.key.directory_id.unwrap(), local.endpoints);
    quorum.supported_versions = local.supported_versions;
    // So the first node is elected.
    quorum.election_timeout_ms = if index == 0 { 1_000 } else { 10_000 };
    let mut config = ReplicaConfig::new(quorum, "cluster", endpoint(index).listener);
    config.bootstrap = vec![Address::at(-2, &endpoint(0))];
    config.append_linger_ms = 0;
    let mut recovery = Recovery::new(VoterSet::empty());
    if index < VOTERS {
        let voters = ControlRecord::Voters((0..VOTERS).map(voter).collect());
        let records = [ControlRecord::KRaftVersion(KRaftVersion::V1), voters];
        recovery.add_snapshot(OffsetAndEpoch::BOOTSTRAP, records).unwrap();
    }
    let (storage, _nothing) = recovery.finish(None);
    let replica = Replica::start(config, storage, random, Monotonic::default()).unwrap();
    Node { replica, log: VecDeque::new(), requests: Vec::new() }
}

impl Node {
    fn batches_from(&self, offset: i64) -> impl Iterator<Item = &LogBatch> {
        self.log.range(self.log.partition_point(|batch| batch.last_offset < offset)..)
    }

    /// Returns the receiver and the event. The batches stay values, as raft-rs's entries do.
    fn respond(&mut self, id: RequestId, reply: Reply) -> (usize, Event) {
        let index = self.requests.iter().position(|request| request.0 == id).unwrap();
        let (_, to, correlation) = self.requests.swap_remove(index);
        let read = reply.records_to_read();
        let mut response = reply.into_response(Bytes::new()).unwrap();
        if let (Some(read), Response::Fetch(fetch)) = (read, &mut response) {
            let body = &mut fetch.partition.as_mut().unwrap().body;
            body.records = self.batches_from(read.from).cloned().collect();
        }
        (to, Event::Response(correlation, response))
    }
}

impl KRaft {
    /// Executes the effects and the due timeouts of a node.
    fn run(&mut self, index: usize) {
        loop {
            while let Some(effect) = self.nodes[index].replica.poll_effect() {
                self.execute(index, effect);
            }
            let replica = &mut self.nodes[index].replica;
            if replica.next_deadline().is_none_or(|deadline| deadline > self.now) {
                return;
            }
            replica.handle_timeout(&mut self.random, self.now);
        }
    }

    fn execute(&mut self, index: usize, effect: ReplicaEffect) {
        let (node, random, now) = (&mut self.nodes[index], &mut self.random, self.now);
        match effect {
            ReplicaEffect::Send { correlation, to, request } => {
                let event = Event::Request { from: index, correlation, request };
                self.events.push_back((to.port.into(), event));
                self.counts.messages += 1;
            }
            ReplicaEffect::Reply { request: OPERATOR, reply } => {
                assert_eq!(reply, Reply::VoterChange { result: Ok(()), leader: None });
            }
            ReplicaEffect::Reply { request, reply } => {
                self.events.push_back(node.respond(request, reply));
                self.counts.messages += 1;
            }
            ReplicaEffect::Append(batch) => {
                if node.log.len() == RETAINED_BATCHES {
                    node.log.pop_front();
                }
                node.log.push_back(batch);
            }
            ReplicaEffect::Flush { end_offset } if self.has_slow_flush => {
                self.events.push_back((index, Event::Flushed(end_offset)));
            }
            ReplicaEffect::Flush { end_offset } => node.replica.flushed(end_offset, random, now),
            ReplicaEffect::Deliver { from, to } => {
                for batch in node.batches_from(from).take_while(|batch| batch.base_offset < to) {
                    if let BatchContent::Records(values) = &batch.content {
                        self.counts.applied_bytes[index] +=
                            values.iter().map(Bytes::len).sum::<usize>();
                    }
                }
                node.replica.applied(to, random, now);
            }
            ReplicaEffect::LoadSnapshot(id) => node.replica.applied(id.offset, random, now),
            ReplicaEffect::LeaderChanged { leader_id, epoch } if index == 0 => {
                self.leader_epoch = (leader_id == Some(0)).then_some(epoch);
            }
            ReplicaEffect::Persist(_)
            | ReplicaEffect::StartEpoch { .. }
            | ReplicaEffect::HighWatermark(_)
            | ReplicaEffect::LeaderChanged { .. } => {}
            effect => panic!("{effect:?} in a quorum without faults"),
        }
    }
}

impl Quorum for KRaft {
    fn start(nodes: usize, has_slow_flush: bool) -> Self {
        let mut random = SeededRandom::new(1);
        let mut quorum = Self {
            nodes: (0..nodes).map(|index| start_node(index, &mut random)).collect(),
            events: VecDeque::new(),
            has_slow_flush,
            leader_epoch: None,
            next_request_id: 0,
            random,
            now: Monotonic::default(),
            counts: Counts { applied_bytes: vec![0; nodes], ..Counts::default() },
        };
        for _ in 0..10 {
            quorum.tick();
            quorum.settle();
        }
        quorum
    }

    fn propose(&mut self, records: usize) {
        let leader = &mut self.nodes[0].replica;
        leader.prepare_append(self.leader_epoch.unwrap(), vec![RECORD; records], self.now).unwrap();
        leader.schedule_append(self.now).unwrap();
        self.counts.proposed_bytes += records * RECORD.len();
        self.run(0);
    }

    fn change_last_node(&mut self, is_voter: bool) {
        let last = self.nodes[VOTERS].replica.config().quorum.local_node().unwrap();
        let (leader, random) = (&mut self.nodes[0].replica, &mut self.random);
        let VoterNode { key: voter, endpoints, .. } = last;
        if is_voter {
            let acknowledge = Acknowledge::Committed;
            let request = AddVoter { cluster_id: None, voter, endpoints, acknowledge };
            leader.handle_add_voter(OPERATOR, &request, random, self.now);
        } else {
            let request = RemoveVoter { cluster_id: None, voter };
            leader.handle_remove_voter(OPERATOR, &request, random, self.now);
        }
        self.run(0);
    }

    fn step(&mut self) -> bool {
        let count = self.events.len();
        for _ in 0..count {
            let (index, event) = self.events.pop_front().unwrap();
            let (node, random, now) = (&mut self.nodes[index], &mut self.random, self.now);
            match event {
                Event::Request { from, correlation, request } => {
                    let id = RequestId(self.next_request_id);
                    self.next_request_id += 1;
                    node.replica.handle_request(id, "cluster", &request, |_| None, random, now);
                    node.requests.push((id, from, correlation));
                }
                Event::Response(correlation, response) => {
                    node.replica.handle_response(correlation, response, random, now);
                }
                Event::Flushed(end_offset) => node.replica.flushed(end_offset, random, now),
            }
            self.run(index);
        }
        count > 0
    }

    fn tick(&mut self) {
        self.now = self.now.saturating_add(HEARTBEAT_MS);
        (0..self.nodes.len()).for_each(|index| self.run(index));
    }

    fn voter_counts(&self) -> impl Iterator<Item = usize> {
        self.nodes.iter().map(|node| node.replica.control_log().voters().len())
    }

    fn counts(&self) -> &Counts {
        &self.counts
    }
}
