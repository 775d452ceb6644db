//! Scripted scenarios for cases that random runs reach rarely or never.

use crate::cluster::Cluster;
use crate::coverage::{Coverage, LeaderCase};
use crate::disk::Disk;
use crate::event::Event;
use crate::node::{Release, key};
use crate::rng::Rng;
use crate::scenario_config::ScenarioConfig;
use crate::stuck::{StuckReason, stuck_reason};
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::message::{
    Answer, BatchContent, BeginQuorumEpochRequest, LogBatch, PartitionAnswer, Request, Response,
    VoteRequest,
};
use kafka_coordination::kraft::voters::{Endpoints, KRaftVersion, VoterSet};
use kafka_coordination::kraft::{
    Correlation, ElectionState, Persist, ReplicaRole, StartReplicaError,
};

/// The sender of all messages.
const PEER: usize = 1;

/// A leader id that is in no voter set.
const UNKNOWN_LEADER: i32 = 99;

struct Scenario {
    cluster: Cluster,
    node: usize,
}

impl Scenario {
    /// A cluster in which one node is up.
    fn new(node: usize) -> Self {
        let mut cluster =
            Cluster::with_config(ScenarioConfig::fault_free(), Rng::new(1), None, false);
        cluster.start(node).expect("it starts");
        Self { cluster, node }
    }

    fn role(&self) -> ReplicaRole {
        self.cluster.nodes[self.node].state.role
    }

    fn epoch(&self) -> i32 {
        self.cluster.nodes[self.node].state.epoch
    }

    /// The correlation id of a request in flight.
    fn in_flight_id(&self) -> Correlation {
        let mut in_flight = self.cluster.nodes[self.node].in_flight.iter();
        in_flight.next().map(|(correlation, _)| correlation).expect("it has a request in flight")
    }

    fn receive(&mut self, request: Request) {
        let correlation = self.in_flight_id();
        self.cluster.on_request(PEER, self.node, correlation, request).expect("it is valid");
    }

    /// Receives a `BeginQuorumEpoch` without the leader's endpoints.
    fn receive_begin_quorum_epoch(&mut self, epoch: i32) {
        let (leader_id, leader_endpoints) = (UNKNOWN_LEADER, Endpoints::empty());
        let begin = BeginQuorumEpochRequest { voter: None, leader_id, epoch, leader_endpoints };
        self.receive(Request::BeginQuorumEpoch(begin));
    }

    /// Receives a vote request from a candidate with an empty log.
    fn receive_vote_request(&mut self, epoch: i32) {
        let vote = VoteRequest {
            voter: None,
            candidate: key(PEER),
            epoch,
            log_end: OffsetAndEpoch::new(0, 0),
            is_pre_vote: false,
        };
        self.receive(Request::Vote(vote));
    }

    fn respond(&mut self, response: Response) {
        let correlation = self.in_flight_id();
        let handled = self.cluster.on_response(PEER, self.node, correlation, response);
        handled.expect("it is valid");
    }

    fn advance_time(&mut self, ms: i64) {
        self.cluster.now += ms;
        self.cluster.nodes[self.node].timer_at = Some(self.cluster.now);
        self.cluster.fire_timer(self.node).expect("it is valid");
    }

    fn coverage(self) -> Coverage {
        self.cluster.into_report().coverage
    }
}

fn prospective() -> Scenario {
    let mut scenario = Scenario::new(0);
    scenario.advance_time(2_000);
    assert_eq!(scenario.role(), ReplicaRole::Prospective);
    scenario
}

/// Scenarios in which a replica learns of a leader whose endpoints are unknown, in each role and
/// from requests and responses.
fn leaders_without_endpoints() -> Vec<Scenario> {
    let mut in_new_epoch = Scenario::new(0);
    in_new_epoch.receive_begin_quorum_epoch(5);
    let mut unattached = Scenario::new(0);
    unattached.receive_vote_request(5);
    unattached.receive_begin_quorum_epoch(5);
    let mut observer = Scenario::new(3);
    observer.receive_vote_request(5);
    observer.receive_begin_quorum_epoch(5);

    let mut pre_voting = prospective();
    let epoch = pre_voting.epoch();
    pre_voting.receive_begin_quorum_epoch(epoch);
    let mut candidate = prospective();
    candidate.respond(Response::Failed(ErrorCode::UnsupportedVersion));
    assert_eq!(candidate.role(), ReplicaRole::Candidate);
    let epoch = candidate.epoch();
    candidate.receive_begin_quorum_epoch(epoch);

    let mut from_vote_response = prospective();
    let (error, leader_id) = (ErrorCode::NotLeaderOrFollower, Some(UNKNOWN_LEADER));
    let partition =
        PartitionAnswer { error, leader_id, epoch: from_vote_response.epoch(), body: false };
    let (error, nodes) = (ErrorCode::None, Vec::new());
    from_vote_response.respond(Response::Vote(Answer { error, partition: Some(partition), nodes }));

    let all = vec![in_new_epoch, unattached, observer, pre_voting, candidate, from_vote_response];
    for scenario in &all {
        let state = scenario.cluster.nodes[scenario.node].state;
        assert_eq!((state.role, state.leader), (ReplicaRole::Unattached, Some(UNKNOWN_LEADER)));
    }
    all
}

/// A node that has lost its election state but kept its log. It starts only once it has such a state
/// again, here an outdated one.
fn lost_election_state() -> Scenario {
    let mut cluster = Cluster::with_config(ScenarioConfig::fault_free(), Rng::new(1), None, false);
    let node = &mut cluster.nodes[0];
    let snapshots = std::mem::take(&mut node.disk.snapshots);
    node.disk = Disk::new(node.key(), VoterSet::empty());
    node.disk.snapshots = snapshots;
    let content = BatchContent::Records(vec![Bytes::from_static(b"value")]);
    let batch = LogBatch { base_offset: 0, last_offset: 0, epoch: 3, content };
    node.disk.append(batch).expect("it continues the log");
    node.disk.flush(1);
    let refusal = cluster.start(0).expect_err("it could vote twice");
    assert!(refusal.ends_with(&StartReplicaError::ElectionStateLost.to_string()), "{refusal}");
    let election = ElectionState::with_unknown_leader(1, []);
    cluster.nodes[0].disk.persist(&Persist { election, version: KRaftVersion::V1 });
    cluster.start(0).expect("it starts");
    assert_eq!(cluster.nodes[0].state.epoch, 3);
    Scenario { cluster, node: 0 }
}

/// An observer is in a later epoch than the leader of a cluster without faults.
#[test]
fn a_replica_in_a_later_epoch_than_its_leader_can_fetch_again() {
    let observer = 3;
    for (release, can_fetch) in [(Release::ThisCrate, true), (Release::WithoutPreVotes, false)] {
        let mut cluster =
            Cluster::with_config(ScenarioConfig::fault_free(), Rng::new(1), None, false);
        cluster.nodes.iter_mut().for_each(|node| node.release = release);
        cluster.run_until(10_000).expect("it is valid");
        let leader = cluster.leader();
        let mut scenario = Scenario { cluster, node: observer };
        let epoch = scenario.epoch() + 20;
        scenario.receive_vote_request(epoch);

        let mut cluster = scenario.cluster;
        cluster.run_until(10_050).expect("it is valid");
        assert_eq!(cluster.leader(), leader, "{release:?}: the same replica leads, or leads again");
        let committed = cluster.safety.committed_offset();
        cluster.run_until(15_000).expect("it is valid");
        assert!(cluster.safety.committed_offset() > committed, "{release:?}: the leader commits");
        let replica = cluster.nodes[observer].replica.as_ref().expect("node is up");
        assert_eq!(replica.log().high_watermark() > committed, can_fetch, "{release:?}");
        match stuck_reason(&cluster.nodes) {
            None => assert!(can_fetch),
            Some(StuckReason::AheadOfLeaderEpoch(nodes)) => {
                assert_eq!((nodes, can_fetch), (vec![observer], false));
            }
            other => panic!("{other:?}"),
        }
    }
}

/// A replica that catches up applies committed batches before it has flushed them, so its snapshot
/// can outlive its whole log.
#[test]
fn a_replica_restarts_at_its_snapshot_if_a_crash_empties_its_log() {
    let observer = 3;
    let config = ScenarioConfig { max_flush_ms: 100, ..ScenarioConfig::fault_free() };
    let mut cluster = Cluster::with_config(config, Rng::new(1), None, false);
    cluster.run_until(5_000).expect("it is valid");
    cluster.lose_disk(observer).expect("it is valid");
    cluster.start(observer).expect("it starts");
    let mut now = 5_000;
    while cluster.nodes[observer].disk.log.is_empty() && now < 10_000 {
        now += 1;
        cluster.run_until(now).expect("it is valid");
    }
    cluster.make_snapshot(observer, false).expect("it is valid");

    let disk = &mut cluster.nodes[observer].disk;
    let snapshot = *disk.snapshots.keys().next_back().expect("it has made a snapshot");
    disk.drop_last_batches(disk.unflushed_batches());
    assert_eq!(disk.end_offset(), 0);
    cluster.crash(observer).expect("it is valid");
    cluster.start(observer).expect("it starts");
    let log = cluster.nodes[observer].replica.as_ref().expect("node is up").log();
    assert_eq!((log.start_offset(), log.end()), (snapshot.offset, snapshot));

    let committed = cluster.safety.committed_offset();
    cluster.run_until(15_000).expect("it is valid");
    assert!(cluster.nodes[observer].state_machine.next_offset > committed);
}

/// A short flush can overtake a long one, which then still runs when the log is cut.
#[test]
fn a_slow_flush_is_reported_before_a_truncation() {
    let mut cluster = Cluster::with_config(ScenarioConfig::fault_free(), Rng::new(1), None, false);
    cluster.run_until(5_000).expect("it is valid");
    let node = cluster.leader().expect("there is a leader");
    cluster.network_partitions.extend((0..4).flat_map(|peer| [(node, peer), (peer, node)]));
    cluster.run_until(10_000).expect("it is valid");
    let (incarnation, disk) = (cluster.nodes[node].incarnation, &cluster.nodes[node].disk);
    let end_offset = disk.end_offset();
    cluster.scenario_config.append_interval_ms = 60_000;
    cluster.events.push(19_000, Event::Flushed { node, incarnation, end_offset });
    cluster.network_partitions.clear();
    cluster.run_until(18_000).expect("it is valid");
    assert_eq!(cluster.events.take_flushes(node), []);
    assert_eq!(cluster.nodes[node].state_machine.next_offset, cluster.safety.committed_offset());
}

#[test]
fn a_download_ends_when_a_leader_of_kafkas_has_deleted_its_snapshot() {
    let observer = 3;
    let mut cluster = Cluster::with_config(ScenarioConfig::fault_free(), Rng::new(1), None, false);
    cluster.nodes[..observer].iter_mut().for_each(|node| node.release = Release::LatestKafka);
    cluster.run_until(5_000).expect("it is valid");
    let leader = cluster.leader().expect("there is a leader");
    cluster.make_snapshot(leader, true).expect("it is valid");
    cluster.lose_disk(observer).expect("it is valid");
    cluster.nodes[observer].config.fetch_snapshot_max_bytes = 4;
    cluster.start(observer).expect("it starts");
    cluster.run_until(6_000).expect("it is valid");
    assert!(cluster.nodes[observer].snapshot_bytes_received > 0);

    cluster.make_snapshot(leader, true).expect("it is valid");
    let committed = cluster.safety.committed_offset();
    cluster.run_until(12_000).expect("it is valid");
    assert!(cluster.report.coverage.has_reached(LeaderCase::KafkaLacksSnapshot));
    assert!(cluster.nodes[observer].state_machine.next_offset > committed);
}

#[test]
fn a_voter_that_has_moved_takes_part_in_the_next_election() {
    let mut cluster = Cluster::with_config(ScenarioConfig::fault_free(), Rng::new(1), None, false);
    cluster.run_until(5_000).expect("it is valid");
    let leader = cluster.leader().expect("there is a leader");
    // Each of the two followers can then reach the other only at its new address.
    for follower in (0..3).filter(|index| *index != leader) {
        cluster.move_node(follower).expect("it is valid");
        cluster.run_until(cluster.now + 10_000).expect("it is valid");
    }
    assert!(cluster.report.coverage.has_reached(LeaderCase::UpdateAfterProbe));

    cluster.network_partitions.extend((0..4).flat_map(|peer| [(leader, peer), (peer, leader)]));
    cluster.run_until(cluster.now + 1_000).expect("it is valid");
    let committed = cluster.safety.committed_offset();
    cluster.run_until(cluster.now + 10_000).expect("it is valid");
    assert!(cluster.safety.committed_offset() > committed);
}

#[test]
fn scripted_scenarios_hit_the_coverage_points_that_no_seed_hits() {
    let mut coverage = Coverage::default();
    for scenario in leaders_without_endpoints().into_iter().chain([lost_election_state()]) {
        coverage.add(scenario.coverage());
    }
    let missed = coverage.missed_by_scripted_scenarios();
    assert!(missed.is_empty(), "no scenario covers {missed:#?}");
}
