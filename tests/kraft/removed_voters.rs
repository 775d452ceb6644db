//! A voter whose removal is not known to be committed still starts elections (Ongaro's thesis,
//! section 4.2.2). Whole replicas exchange their messages here.

use crate::host::{Host, config, endpoints, key, node, voter};
use crate::peers::{led_by, not_leader_response, vote_response};
use crate::random::ZeroRandom;
use kafka_coordination::kraft::ReplicaRole::{Follower, Leader, Prospective, Unattached};
use kafka_coordination::kraft::log::{ControlRecord, OffsetAndEpoch, encode_log_batch};
use kafka_coordination::kraft::message::{
    BatchContent, LogBatch, Node, RemoveVoter, Request, Response,
};
use kafka_coordination::kraft::voters::{KRaftVersion, ReplicaKey, VoterNode, VoterSet};
use kafka_coordination::kraft::{
    Correlation, ElectionState, Recovery, Replica, ReplicaConfig, ReplicaEffect, Storage,
};
use kafka_coordination::{ErrorCode, RequestId, Timestamp};
use std::collections::BTreeMap;

fn voters(ids: &[i32]) -> VoterSet {
    ids.iter().map(|id| voter(*id)).collect()
}

/// What a node has stored.
struct Disk {
    election: Option<ElectionState>,
    snapshot: (OffsetAndEpoch, VoterSet),
    log: Vec<LogBatch>,
}

impl Disk {
    fn new(ids: &[i32]) -> Self {
        Self { election: None, snapshot: (OffsetAndEpoch::BOOTSTRAP, voters(ids)), log: Vec::new() }
    }

    fn recover(&self) -> Storage {
        let mut recovery = Recovery::new(VoterSet::empty());
        let (id, voters) = self.snapshot.clone();
        let records =
            [ControlRecord::KRaftVersion(KRaftVersion::V1), ControlRecord::Voters(voters)];
        recovery.add_snapshot(id, records).unwrap();
        for batch in &self.log {
            recovery.add_batch(batch).unwrap();
        }
        recovery.finish(self.election.clone()).0
    }
}

struct Cluster {
    configs: BTreeMap<i32, ReplicaConfig>,
    disks: BTreeMap<i32, Disk>,
    running: BTreeMap<i32, Host>,
    /// The pairs of nodes whose requests to each other fail.
    cut: Vec<[i32; 2]>,
    /// The sender of each request that a node has not responded to.
    senders: BTreeMap<(i32, u64), (i32, Correlation)>,
}

impl Cluster {
    /// The voters 1 to `count`, which have caught up with their leader 1.
    fn new(count: i32, configure: fn(&mut ReplicaConfig)) -> Self {
        let ids: Vec<_> = (1..=count).collect();
        let config_of = |id: i32| {
            let mut config = config();
            config.quorum.local_id = Some(id);
            config.quorum.local_directory_id = key(id).directory_id.unwrap();
            config.quorum.local_endpoints = endpoints(id);
            // There is no randomness, so this avoids split votes.
            config.quorum.election_timeout_ms += 130 * id.unsigned_abs();
            config.bootstrap = ids.iter().map(|id| Node { id: -1 - id, ..node(*id) }).collect();
            configure(&mut config);
            (id, config)
        };
        let mut cluster = Self {
            configs: ids.iter().copied().map(config_of).collect(),
            disks: ids.iter().map(|id| (*id, Disk::new(&ids))).collect(),
            running: BTreeMap::new(),
            cut: Vec::new(),
            senders: BTreeMap::new(),
        };
        for id in ids {
            cluster.start(id);
        }
        cluster.run(3_000);
        assert_eq!(cluster.leader(), Some(1));
        cluster
    }

    /// Starts or restarts a node.
    fn start(&mut self, id: i32) {
        self.stop(id);
        self.running.insert(id, Host::start(self.configs[&id].clone(), self.disks[&id].recover()));
    }

    fn stop(&mut self, id: i32) {
        self.running.remove(&id);
        self.senders.retain(|(to, _), (from, _)| *to != id && *from != id);
    }

    fn replica(&self, id: i32) -> &Replica {
        &self.running[&id].replica
    }

    /// The leader whose whole log is committed.
    fn leader(&self) -> Option<i32> {
        self.running.keys().copied().find(|id| {
            let (role, log) = (self.replica(*id).role(), self.replica(*id).log());
            role == Leader && log.high_watermark() == log.end_offset()
        })
    }

    /// Leader 1 removes a voter, while the nodes `unaware` are cut off from it.
    fn remove(&mut self, id: i32, unaware: &[i32]) {
        self.cut = unaware.iter().map(|other| [1, *other]).collect();
        let host = self.running.get_mut(&1).unwrap();
        let (request, remove) =
            (host.request_id(), RemoveVoter { cluster_id: None, voter: key(id) });
        host.replica.handle_remove_voter(request, &remove, &mut ZeroRandom, host.now);
        self.run(100);
        assert!(self.replica(id).is_observer());
    }

    /// Asserts that one of `expected` leads them, and has committed its log.
    #[track_caller]
    fn assert_led_by_one_of(&self, expected: &[i32]) {
        let leader = self.leader().expect("a leader commits");
        assert!(expected.contains(&leader), "{leader} leads");
        for (id, host) in &self.running {
            assert_eq!(host.replica.latest_voters().voters, &voters(expected), "at {id}");
            assert_eq!(host.leader_id(), Some(leader), "at {id}");
        }
    }

    fn run(&mut self, ms: i64) {
        for _ in 0..ms / 10 {
            for id in self.running.keys().copied().collect::<Vec<_>>() {
                let host = self.running.get_mut(&id).unwrap();
                host.advance(10);
                assert_eq!(host.replica.fatal(), None);
                for effect in std::mem::take(&mut host.effects) {
                    self.execute(id, effect);
                }
            }
        }
    }

    fn is_connected(&self, one: i32, other: i32) -> bool {
        let is_cut = self.cut.contains(&[one, other]) || self.cut.contains(&[other, one]);
        !is_cut && self.running.contains_key(&other)
    }

    fn respond(&mut self, to: i32, correlation: Correlation, response: Option<Response>) {
        let response = response.unwrap_or(Response::Failed(ErrorCode::BrokerNotAvailable));
        self.running.get_mut(&to).unwrap().respond(correlation, response);
    }

    fn execute(&mut self, id: i32, effect: ReplicaEffect) {
        let disk = self.disks.get_mut(&id).unwrap();
        match effect {
            ReplicaEffect::Persist(persist) => disk.election = Some(persist.election),
            ReplicaEffect::Append(batch) => disk.log.push(batch),
            ReplicaEffect::Truncate { end_offset } => {
                disk.log.retain(|batch| batch.last_offset < end_offset);
                let host = self.running.get_mut(&id).unwrap();
                host.replica.truncated(end_offset, &mut ZeroRandom, host.now);
            }
            ReplicaEffect::Send { correlation, to, request } => {
                let to = if to.id < 0 { -1 - to.id } else { to.id };
                if !self.is_connected(id, to) {
                    return self.respond(id, correlation, None);
                }
                let host = self.running.get_mut(&to).unwrap();
                let (request_id, random) = (host.request_id(), &mut ZeroRandom);
                host.replica.handle_request(
                    request_id,
                    "cluster",
                    &request,
                    |_| None,
                    random,
                    host.now,
                );
                self.senders.insert((to, request_id.0), (id, correlation));
            }
            ReplicaEffect::Reply { request: RequestId(request), reply } => {
                let Some((sender, correlation)) = self.senders.remove(&(id, request)) else {
                    return;
                };
                let from = reply.records_to_read().map_or(i64::MAX, |read| read.from);
                let mut bytes = Vec::new();
                for batch in disk.log.iter().filter(|batch| batch.base_offset >= from) {
                    encode_log_batch(batch, Timestamp::from_millis(0), &mut bytes).unwrap();
                }
                let response = reply.into_response(bytes.into()).unwrap();
                self.respond(
                    sender,
                    correlation,
                    self.is_connected(id, sender).then_some(response),
                );
            }
            _ => {}
        }
    }

    /// A node makes a snapshot of its committed records.
    fn make_snapshot(&mut self, id: i32) {
        let replica = &mut self.running.get_mut(&id).unwrap().replica;
        let snapshot = OffsetAndEpoch::new(replica.log().high_watermark(), replica.epoch());
        let voters = replica.control_log().voters_at(snapshot.offset - 1).unwrap().unwrap();
        self.disks.get_mut(&id).unwrap().snapshot = (snapshot, voters.clone());
        assert!(replica.snapshot_made(snapshot));
    }
}

/// Of four voters, only follower 4 has fetched its removal, and the leader has stopped.
fn removed_follower_with_the_longest_log(configure: fn(&mut ReplicaConfig)) -> Cluster {
    let mut cluster = Cluster::new(4, configure);
    cluster.remove(4, &[2, 3]);
    cluster.stop(1);
    cluster
}

#[test]
fn a_removed_follower_with_the_longest_log_is_elected_commits_its_removal_and_resigns() {
    let mut cluster = removed_follower_with_the_longest_log(|_| {});
    cluster.run(10_000);
    cluster.assert_led_by_one_of(&[1, 2, 3]);
    assert_eq!(cluster.replica(4).stats().elections, 1);
}

#[test]
fn a_leader_of_two_voters_that_crashes_while_it_removes_itself_is_elected_again() {
    let mut cluster = Cluster::new(2, |_| {});
    cluster.stop(2);
    cluster.remove(1, &[]);
    cluster.start(1);
    cluster.start(2);
    cluster.run(10_000);
    cluster.assert_led_by_one_of(&[2]);
}

#[test]
fn a_leader_that_resigns_before_its_own_removal_is_committed_is_elected_again() {
    let mut cluster = Cluster::new(4, |_| {});
    cluster.stop(4);
    cluster.remove(1, &[2, 3]);
    cluster.run(10_000);
    assert_ne!(cluster.replica(1).role(), Leader);
    cluster.cut.clear();
    cluster.run(10_000);
    cluster.assert_led_by_one_of(&[2, 3, 4]);
}

#[test]
fn a_removed_follower_is_elected_after_a_restart_also_from_a_snapshot_before_its_removal() {
    for has_snapshot in [false, true] {
        let mut cluster = removed_follower_with_the_longest_log(|_| {});
        if has_snapshot {
            cluster.make_snapshot(4);
        }
        cluster.start(4);
        cluster.run(10_000);
        cluster.assert_led_by_one_of(&[1, 2, 3]);
    }
}

#[test]
fn a_removed_follower_with_auto_join_is_elected_and_then_joins_again() {
    let mut cluster = removed_follower_with_the_longest_log(|config| config.auto_join = true);
    cluster.run(20_000);
    cluster.assert_led_by_one_of(&[1, 2, 3, 4]);
    let sizes = cluster.replica(2).control_log().voter_sets().map(|(_, voters)| voters.len());
    assert!(sizes.collect::<Vec<_>>().ends_with(&[4, 3, 4]));
}

#[test]
fn a_removed_follower_whose_removal_is_truncated_is_a_voter_again() {
    let mut cluster = Cluster::new(5, |_| {});
    cluster.remove(5, &[2, 3, 4]);
    cluster.stop(1);
    cluster.cut = vec![[5, 2], [5, 3], [5, 4]];
    cluster.run(2_500);
    assert_eq!(cluster.replica(5).role(), Prospective);
    cluster.run(7_500);
    cluster.cut.clear();
    cluster.run(5_000);
    cluster.assert_led_by_one_of(&[1, 2, 3, 4, 5]);
    let stats = cluster.replica(5).stats();
    assert_eq!((stats.truncations, stats.elections), (1, 0));
}

#[test]
fn a_removed_replica_that_cannot_reach_a_live_leader_does_not_disturb_it() {
    let mut cluster = Cluster::new(4, |_| {});
    cluster.remove(4, &[]);
    let epoch = cluster.replica(1).epoch();
    // After a restart it no longer knows that its removal is committed.
    cluster.cut = vec![[1, 4]];
    cluster.start(4);
    let mut has_asked_for_pre_votes = false;
    for _ in 0..2_000 {
        cluster.run(10);
        has_asked_for_pre_votes |= cluster.replica(4).role() == Prospective;
    }
    assert!(has_asked_for_pre_votes);
    assert_eq!((cluster.leader(), cluster.replica(1).epoch()), (Some(1), epoch));
}

#[test]
fn a_replica_that_knows_its_removal_to_be_committed_starts_no_election() {
    for restarts_from_snapshot in [false, true] {
        let mut cluster = Cluster::new(4, |_| {});
        cluster.remove(4, &[]);
        cluster.run(200);
        for id in 1..=3 {
            cluster.stop(id);
        }
        if restarts_from_snapshot {
            cluster.make_snapshot(4);
            cluster.start(4);
        }
        for _ in 0..1_000 {
            cluster.run(10);
            assert_eq!(cluster.replica(4).role(), Follower);
        }
    }
}

/// Replica 1, which follows replica 2, restarts with the voters 1 to 4 and these later voter sets.
fn restarted_with(config: ReplicaConfig, later: &[VoterSet]) -> Host {
    let batch = |(offset, voters): (i64, &VoterSet)| {
        let content = BatchContent::Control(vec![ControlRecord::Voters(voters.clone())]);
        LogBatch { base_offset: offset, last_offset: offset, epoch: 5, content }
    };
    let log = (0..).zip(later).map(batch).collect();
    let disk = Disk { election: Some(led_by(2)), log, ..Disk::new(&[1, 2, 3, 4]) };
    Host::start(config, disk.recover())
}

#[test]
fn a_removed_replica_needs_a_majority_of_the_latest_voters_without_its_own_vote() {
    let mut host = restarted_with(config(), &[voters(&[2, 3, 4])]);
    host.advance(2_000);
    for epoch in [5, 6] {
        host.tick();
        let (role, requests) = (host.replica.role(), host.take_requests());
        assert!(requests.iter().all(|(.., request)| matches!(request, Request::Vote(_))));
        assert_eq!(requests.iter().map(|(_, to, _)| to.id).collect::<Vec<_>>(), [2, 3, 4]);
        host.respond(requests[0].0, vote_response(true, epoch));
        assert_eq!(host.replica.role(), role);
        host.respond(requests[1].0, vote_response(true, epoch));
    }
    assert_eq!(host.role_and_epoch(), (Leader, 6));
}

/// A new leader may write its own endpoints before the removal is committed.
#[test]
fn a_later_voters_record_does_not_show_that_a_removal_is_committed() {
    let moved = VoterNode { endpoints: endpoints(7), ..voter(2) };
    let updated = VoterSet::new([moved, voter(3), voter(4)]);
    let mut host = restarted_with(config(), &[voters(&[2, 3, 4]), updated]);
    host.advance(2_000);
    assert_eq!(host.replica.role(), Prospective);
}

/// After a restart, the replica does not know that even its addition is committed.
#[test]
fn a_replica_that_was_added_and_removed_since_its_snapshot_starts_elections() {
    let mut config = config();
    config.quorum.local_id = Some(5);
    config.quorum.local_directory_id = key(5).directory_id.unwrap();
    for (first, role) in [([1, 2, 3, 4, 5], Prospective), ([1, 2, 3, 4, 6], Follower)] {
        let mut host = restarted_with(config.clone(), &[voters(&first), voters(&[1, 2, 3, 4])]);
        host.advance(2_000);
        assert_eq!(host.replica.role(), role);
    }
}

/// It would lose each election at once, and follow its leader again, in a busy loop.
#[test]
fn a_replica_whose_latest_voters_are_empty_starts_no_election() {
    let mut config = config();
    config.quorum.fetch_timeout_ms = 0;
    let mut host = restarted_with(config, &[voters(&[])]);
    host.begin_quorum_epoch(2, 5);
    host.tick();
    assert!(matches!(host.take_only_request(), (.., Request::Fetch(_))));
}

/// All voters of its log were replaced meanwhile, and their addresses are silent.
#[test]
fn a_removed_replica_asks_its_bootstrap_servers_between_its_elections() {
    for knows_leader in [true, false] {
        let mut config = config();
        let server = Node { id: -2, ..node(7) };
        config.bootstrap = vec![server.clone()];
        let mut host = restarted_with(config, &[voters(&[2, 3, 4])]);
        if !knows_leader {
            assert!(!host.grants_vote(3, 6, (0, 0), false));
        }
        // The server cannot be reached either, until the replica has lost a round of pre-votes.
        while host.replica.role() != Prospective {
            host.advance(10);
        }
        host.effects.clear();
        let mut requests = (0..1_000).flat_map(|_| {
            host.advance(10);
            host.take_requests()
        });
        let (fetch, ..) = requests.find(|(_, to, _)| *to == server).expect("the server is asked");
        host.respond(fetch, not_leader_response(Some(7), 9));
        assert_eq!((host.role_and_epoch(), host.leader_id()), ((Follower, 9), Some(7)));
    }
}

#[test]
fn later_epochs_do_not_postpone_the_election_of_a_removed_replica() {
    let mut host = restarted_with(config(), &[voters(&[2, 3, 4])]);
    for epoch in [6, 7] {
        assert!(!host.grants_vote(3, epoch, (0, 0), false));
        assert_eq!(host.replica.role(), Unattached);
        host.advance(500);
    }
    assert_eq!(host.role_and_epoch(), (Prospective, 7));
}

#[test]
fn a_removed_replica_starts_no_election_if_it_cannot_become_a_voter_or_was_replaced() {
    let mut observer = config();
    observer.can_become_voter = false;
    let successor = VoterNode { key: ReplicaKey::from_wire(1, 0xabc), ..voter(1) };
    let replaced = VoterSet::new([successor, voter(2), voter(3), voter(4)]);
    for mut host in [
        restarted_with(observer, &[voters(&[2, 3, 4])]),
        restarted_with(config(), &[voters(&[2, 3, 4]), replaced]),
    ] {
        host.advance(10_000);
        assert_eq!(host.replica.role(), Follower);
    }
}
