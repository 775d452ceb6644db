//! Runs the guide's code under a small Raft that pushes its log, with elections, crashes and lost
//! messages. That Raft commits by its own count, which the responses are checked against.

use super::{ChangeResult, Raft, execute_effects};
use crate::choices::Choices;
use crate::events::without_host_mistakes;
use crate::nodes::{key, listener, voter, voters};
use crate::quorum::{CLUSTER, SUPPORTS_ALL_VERSIONS, add_voter, control_log, update_voter};
use crate::seed::exact_seeds;
use kafka_coordination::kraft::log::{ControlLog, ControlRecord};
use kafka_coordination::kraft::message::{AddVoter, RemoveVoter, UpdateVoter};
use kafka_coordination::kraft::voter_changes::{
    ChangeConfig, LeaderError, ProbeId, ProbeOutcome, VoterChanges,
};
use kafka_coordination::kraft::voters::{Endpoint, Endpoints, ReplicaKey, VoterNode};
use kafka_coordination::kraft::{CurrentLeader, DescribeVersion};
use kafka_coordination::{Monotonic, RequestId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

const NODES: usize = 5;

/// The epoch of a record, and the record unless it is data.
type Entry = (i32, Option<ControlRecord>);

fn id(node: usize) -> i32 {
    node.try_into().unwrap()
}

fn offset(length: usize) -> i64 {
    length.try_into().unwrap()
}

struct Node {
    entries: Vec<Entry>,
    log: ControlLog,
    epoch: i32,
    /// It changes when the node moves.
    port: u16,
    /// While it leads: how much of its log each node has, and how much is committed.
    matched: [usize; NODES],
    committed: usize,
    probes: Vec<ProbeId>,
    responses: Vec<(RequestId, ChangeResult)>,
    resigns: bool,
}

impl Node {
    fn push(&mut self, entry: Entry) {
        let at = offset(self.entries.len());
        match &entry.1 {
            Some(record) => self.log.on_control_batch(at, std::slice::from_ref(record)).unwrap(),
            None => self.log.on_data(at, at).unwrap(),
        }
        self.entries.push(entry);
    }

    fn endpoints(&self) -> Endpoints {
        Endpoints::new([Endpoint::new(listener(), "host", self.port)])
    }

    fn has_voter(&self, node: usize) -> bool {
        self.log.voters().get(id(node)).is_some()
    }

    fn has_committed_voters(&self, committed: usize) -> bool {
        self.log.voters_offset() < Some(offset(committed))
    }

    fn last(&self) -> (i32, usize) {
        (self.entries.last().map_or(0, |it| it.0), self.entries.len())
    }
}

impl Raft for Node {
    fn log(&self) -> &ControlLog {
        &self.log
    }

    fn append(&mut self, records: &[ControlRecord]) {
        for record in records {
            self.push((self.epoch, Some(record.clone())));
        }
    }

    fn probe(&mut self, id: ProbeId, _: Endpoint) {
        self.probes.push(id);
    }

    fn respond(&mut self, to: RequestId, result: ChangeResult, _: Option<CurrentLeader>) {
        self.responses.push((to, result));
    }

    fn resign(&mut self) {
        self.resigns = true;
    }
}

/// What happens to a leader.
enum Event<'a> {
    Add(RequestId, AddVoter<'a>),
    Remove(RequestId, RemoveVoter<'a>),
    Update(RequestId, UpdateVoter<'a>),
    Probed(ProbeId, ProbeOutcome),
    Flushed(i64),
    Matched(ReplicaKey, i64),
    Timeout,
    Deposed,
}

impl Event<'_> {
    fn report(
        self,
        changes: &mut VoterChanges,
        log: &ControlLog,
        now: Monotonic,
    ) -> Result<(), LeaderError> {
        match self {
            Self::Add(id, request) => changes.add_voter(id, &request, log, now)?,
            Self::Remove(id, request) => changes.remove_voter(id, &request, log, now)?,
            Self::Update(id, request) => changes.update_voter(id, &request, log, now)?,
            Self::Probed(id, outcome) => _ = changes.probed(id, outcome, log, now)?,
            Self::Flushed(end) => changes.flushed(end, log)?,
            Self::Matched(replica, end) => changes.fetched(replica, end, log, now)?,
            Self::Timeout => changes.handle_timeout(now),
            Self::Deposed => changes.close(),
        }
        Ok(())
    }
}

#[derive(Clone, Copy)]
enum Change {
    Add(usize),
    Remove(usize),
    Update,
}

struct Cluster {
    choices: Choices,
    nodes: Vec<Node>,
    leaders: BTreeMap<usize, VoterChanges>,
    committed: Vec<Entry>,
    /// The requests without a response, each with the node that has it.
    requests: BTreeMap<u64, (usize, Change)>,
    /// The outcome of a probe may return to any leader, also to a later one.
    probes: Vec<ProbeId>,
    now: Monotonic,
    /// The kinds of outcomes that the run has had.
    reached: BTreeSet<&'static str>,
}

impl Cluster {
    fn new(seed: u64) -> Self {
        let mut choices = Choices::new(seed);
        let first_voters = voters(0..=id(choices.below(3)));
        let node = |_| Node {
            entries: Vec::new(),
            log: control_log(&[(-1, first_voters.clone())]),
            epoch: 0,
            port: 1,
            matched: [0; NODES],
            committed: 0,
            probes: Vec::new(),
            responses: Vec::new(),
            resigns: false,
        };
        Self {
            choices,
            nodes: (0..NODES).map(node).collect(),
            leaders: BTreeMap::new(),
            committed: Vec::new(),
            requests: BTreeMap::new(),
            probes: Vec::new(),
            now: Monotonic::from_millis(0),
            reached: BTreeSet::new(),
        }
    }

    fn step(&mut self, number: u64) {
        self.now = self.now.saturating_add(self.choices.mostly(10, 200, &[2_500]));
        let (other, choice) = (self.choices.below(NODES), self.choices.below(100));
        if self.leaders.is_empty() || choice < 2 {
            return self.elect(other);
        }
        let leader = self.choices.pick(&self.leaders.keys().copied().collect::<Vec<_>>());
        let (request, voter) = (RequestId(number), key(id(other)));
        let event = match choice {
            2 => {
                // A crash loses the requests with their connections.
                self.leaders.remove(&leader);
                return self.requests.retain(|_, it| it.0 != leader);
            }
            3..10 => {
                self.requests.insert(number, (leader, Change::Add(other)));
                let endpoints = self.nodes[other].endpoints();
                Event::Add(request, AddVoter { endpoints, ..add_voter(voter) })
            }
            10..15 => {
                self.requests.insert(number, (leader, Change::Remove(other)));
                Event::Remove(request, RemoveVoter { cluster_id: None, voter })
            }
            15..17 => {
                self.requests.insert(number, (leader, Change::Update));
                self.nodes[other].port += 1;
                let (leader_epoch, endpoints) =
                    (self.nodes[leader].epoch, self.nodes[other].endpoints());
                Event::Update(
                    request,
                    UpdateVoter { leader_epoch, endpoints, ..update_voter(voter) },
                )
            }
            17..31 => match self.probes.pop() {
                Some(probe) => Event::Probed(probe, SUPPORTS_ALL_VERSIONS),
                None => Event::Timeout,
            },
            31..37 => {
                let node = &mut self.nodes[leader];
                return node.push((node.epoch, None));
            }
            _ if other == leader || choice < 45 => {
                let node = &mut self.nodes[leader];
                node.matched[leader] = node.entries.len();
                Event::Flushed(offset(node.entries.len()))
            }
            _ => self.replicate(leader, other),
        };
        self.handle(leader, event);
    }

    /// As in Raft, a node whose removal may not be committed is a candidate too.
    fn elect(&mut self, candidate: usize) {
        let node = &self.nodes[candidate];
        let is_removed = !node.has_voter(candidate);
        // A node may know less than is committed, as after a restart.
        let known = self.choices.pick(&[self.committed.len(), node.committed, 0]);
        if !node.log.may_start_election(&key(id(candidate)), offset(known)) {
            return;
        }
        let (epoch, mut votes) = (node.epoch + 1, Vec::new());
        for voter in 0..NODES {
            let counts = self.nodes[candidate].has_voter(voter);
            let is_reached = counts && !self.choices.one_in(4) && self.nodes[voter].epoch < epoch;
            if voter == candidate || is_reached {
                self.follow(voter, epoch);
                if counts && self.nodes[voter].last() <= self.nodes[candidate].last() {
                    votes.push(id(voter));
                }
            }
        }
        let node = &mut self.nodes[candidate];
        if votes.len() <= node.log.voters().len() / 2 {
            return;
        }
        let is_overtaken = self.committed.iter().any(|it| it.0 > epoch);
        assert!(is_overtaken || node.entries.starts_with(&self.committed), "a record is lost");
        self.reached.insert(if is_removed { "elected after its removal" } else { "elected" });
        (node.matched, node.committed) = ([0; NODES], 0);
        let local = VoterNode { endpoints: node.endpoints(), ..voter(id(candidate)) };
        let config = ChangeConfig::new(CLUSTER, listener());
        let mut changes =
            VoterChanges::new(config, local, epoch, votes, &node.log, self.now).unwrap();
        execute_effects(&mut changes, node).unwrap();
        self.leaders.insert(candidate, changes);
    }

    fn follow(&mut self, node: usize, epoch: i32) {
        self.handle(node, Event::Deposed);
        self.nodes[node].epoch = epoch;
    }

    /// Sends the leader's log to another node. Returns what the leader learns from the response.
    fn replicate(&mut self, leader: usize, other: usize) -> Event<'static> {
        let (epoch, entries) = (self.nodes[leader].epoch, self.nodes[leader].entries.clone());
        if self.nodes[other].epoch > epoch {
            self.nodes[leader].epoch = self.nodes[other].epoch;
            return Event::Deposed;
        }
        self.follow(other, epoch);
        let node = &mut self.nodes[other];
        let shared = entries.iter().zip(&node.entries).take_while(|(a, b)| a.0 == b.0).count();
        node.entries.truncate(shared);
        node.log.truncate_to(offset(shared));
        for entry in &entries[shared..] {
            node.push(entry.clone());
        }
        self.nodes[leader].matched[other] = entries.len();
        Event::Matched(key(id(other)), offset(entries.len()))
    }

    /// The Raft's own commit, which does not ask the crate's `Leader`.
    fn commit(&mut self, leader: usize) {
        let node = &mut self.nodes[leader];
        let voters = (0..NODES).filter(|&it| node.has_voter(it));
        let mut ends: Vec<usize> = voters.map(|it| node.matched[it]).collect();
        ends.sort_unstable();
        let end = ends[(ends.len() - 1) / 2];
        if end > node.committed && node.entries[end - 1].0 == node.epoch {
            node.committed = end;
            let shared = end.min(self.committed.len());
            assert_eq!(
                node.entries[..shared],
                self.committed[..shared],
                "two records at one offset"
            );
            self.committed.extend_from_slice(&node.entries[shared..end]);
        }
    }

    fn handle(&mut self, leader: usize, event: Event<'_>) {
        let Some(mut changes) = self.leaders.remove(&leader) else { return };
        let is_deposed = matches!(event, Event::Deposed);
        if !is_deposed {
            self.commit(leader);
        }
        event.report(&mut changes, &self.nodes[leader].log, self.now).unwrap();
        execute_effects(&mut changes, &mut self.nodes[leader]).unwrap();
        if !is_deposed {
            // Only a leader describes the quorum. A closed one no longer reads the log.
            self.check_description(leader, &changes);
            // An append that changes the voters can commit records too.
            self.commit(leader);
            self.leaders.insert(leader, changes);
        }
        self.probes.append(&mut self.nodes[leader].probes);
        self.check_responses(leader);
        let node = &mut self.nodes[leader];
        let is_removed = !node.has_voter(leader) && node.has_committed_voters(node.committed);
        if is_deposed {
            assert!(self.requests.values().all(|it| it.0 != leader), "a request gets no response");
        } else {
            assert_eq!(take(&mut node.resigns), is_removed);
            if is_removed {
                self.reached.insert("resigned");
                self.handle(leader, Event::Deposed);
            }
        }
    }

    fn check_description(&self, leader: usize, changes: &VoterChanges) {
        let node = &self.nodes[leader];
        let described = changes.leader().describe_quorum(
            DescribeVersion::V2,
            self.now,
            Timestamp::from_millis(0),
        );
        assert!(described.voters.iter().map(|it| it.replica_id).eq(node.log.voters().ids()));
        for replica in described.voters.iter().chain(&described.observers) {
            let other = usize::try_from(replica.replica_id).unwrap();
            let end = if other == leader { node.entries.len() } else { node.matched[other] };
            assert_eq!(replica.log_end_offset.max(0), offset(end), "the end of {other}");
        }
    }

    fn check_responses(&mut self, leader: usize) {
        let node = &mut self.nodes[leader];
        for (request, result) in take(&mut node.responses) {
            let (_, change) = self.requests.remove(&request.0).expect("one response");
            let (outcome, is_in_effect) = match change {
                _ if result.is_err() => ("rejected", None),
                Change::Update => ("updated", None),
                Change::Add(voter) => ("added", Some(node.has_voter(voter))),
                Change::Remove(voter) => ("removed", Some(!node.has_voter(voter))),
            };
            if let Some(is_in_effect) = is_in_effect {
                assert!(is_in_effect && node.has_committed_voters(node.committed), "{outcome}");
            }
            self.reached.insert(outcome);
        }
    }
}

#[test]
fn voters_change_safely_under_a_raft_of_the_hosts_own() {
    let mut reached = BTreeSet::new();
    for seed in exact_seeds(100) {
        println!("seed {seed}");
        let mut cluster = Cluster::new(seed);
        without_host_mistakes(|| (0..600).for_each(|number| cluster.step(number)));
        reached.extend(cluster.reached);
    }
    let all = [
        "added",
        "elected",
        "elected after its removal",
        "rejected",
        "removed",
        "resigned",
        "updated",
    ];
    assert_eq!(Vec::from_iter(reached), all);
}
