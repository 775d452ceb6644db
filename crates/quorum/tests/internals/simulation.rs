//! The host through power failures at any step of its disk, failed syncs, partitions, delays, lost
//! records and changes of the voters. `STORAGE_SEEDS` is the number of runs, and `STORAGE_SEED`
//! replays one.

use super::example::simulation::state::CheckedState;
use super::example::simulation::{Input, Quorum, SETTINGS};
use super::host::snapshot::SnapshotWriter;
use super::host::storage::{self, Disk, Draft};
use super::host::{self, Outcome, Output, Result, Settings};
use crate::choices::Choices;
use crate::damage::{EMPTIED_VOTER, damage};
use crate::events::without_host_mistakes;
use crate::seed::storage_seeds;
use bytes::Bytes;
use kafka_coordination::kraft::log::{OffsetAndEpoch, SnapshotHeader};
use kafka_coordination::kraft::message::Response;
use kafka_coordination::kraft::voters::{KRaftVersion, VoterSet};
use kafka_coordination::kraft::{Fatal, ReplicaEffect};
use kafka_coordination::{Clock, ErrorCode, RequestId, SeededRandom, Timestamp};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

const NODES: [i32; 4] = [1, 2, 3, 4];

/// The steps of a disk at which it fails, each with the mean number of such steps before that.
const FAILURES: [(&str, usize); 13] = [
    ("store the election state", 30),
    ("append", 150),
    ("sync", 100),
    ("store the synced end offset", 150),
    ("write back the log", 100),
    ("write back the synced end offset", 150),
    ("truncate", 4),
    ("read the log", 500),
    ("delete a batch", 25),
    ("create a draft", 30),
    ("store a snapshot", 15),
    ("read a snapshot", 30),
    ("delete snapshots", 10),
];

/// How often each rare thing has happened.
type Coverage = Rc<RefCell<BTreeMap<&'static str, u64>>>;

struct Run {
    quorum: Quorum,
    choices: Choices,
    names: BTreeMap<RequestId, Bytes>,
    /// For each read, the topics that were acknowledged before it was sent.
    reads: BTreeMap<RequestId, Vec<Bytes>>,
    coverage: Coverage,
}

impl Run {
    fn count(&self, what: &'static str, count: usize) {
        *self.coverage.borrow_mut().entry(what).or_default() += count as u64;
    }

    fn arm_disk(&mut self, id: i32) {
        let mut choices = Choices::new(self.choices.below(1 << 30) as u64);
        let coverage = Rc::clone(&self.coverage);
        let mut disk = self.quorum.nodes[&id].disk.0.borrow_mut();
        disk.is_slow = true;
        disk.segment_records = 7;
        disk.fails_at = Box::new(move |step| {
            let fails = FAILURES.iter().any(|&(name, odds)| name == step && choices.one_in(odds));
            if fails {
                *coverage.borrow_mut().entry(step).or_default() += 1;
            }
            fails
        });
    }

    fn create_topic(&mut self, node: i32, name: usize) -> RequestId {
        let id =
            self.quorum.request(node, |id| Input::Command(id, format!("create {name}").into()));
        self.names.insert(id, name.to_string().into());
        id
    }

    fn list_topics(&mut self, node: i32) {
        let is_applied = |id| matches!(self.quorum.outcomes.get(id), Some(Outcome::Applied(_)));
        let latest = self.names.iter().rev().filter(|(id, _)| is_applied(*id)).take(10);
        let latest = latest.map(|(_, name)| name.clone()).collect();
        let id = self.quorum.request(node, |id| Input::Command(id, "list".into()));
        self.reads.insert(id, latest);
    }

    fn voters_of(&self, id: i32) -> Option<&VoterSet> {
        Some(self.quorum.nodes[&id].host.as_ref()?.replica.control_log().voters())
    }

    /// Adds a node, or removes one of more than three voters. The key of a lost disk is removed first.
    fn change_voters(&mut self, id: i32) {
        let Some(leader) = self.quorum.leader() else { return };
        let voters = self.voters_of(leader).unwrap().clone();
        let node = self.quorum.nodes[&id].voter.clone();
        match voters.get(id).map(|voter| voter.key) {
            None => self.quorum.request(leader, |request| Input::AddVoter(request, node)),
            Some(key) if key != node.key || voters.len() > 3 => {
                self.quorum.request(leader, |request| Input::RemoveVoter(request, key))
            }
            Some(_) => return,
        };
    }

    fn shut_down(&mut self, id: i32) -> Result<()> {
        let now = self.quorum.clock.monotonic();
        if let Some(host) = &mut self.quorum.node(id)?.host {
            host.replica.shut_down(1_000, now);
        }
        self.quorum.request(id, |_| Input::Timeout);
        self.quorum.advance(self.choices.below(100).try_into()?)?;
        self.count("a shutdown during a flush", self.quorum.nodes[&id].disk.is_flushing().into());
        self.quorum.exit(id)
    }

    fn step(&mut self, step: usize) -> Result<()> {
        let id = self.choices.pick(&NODES);
        match self.choices.below(100) {
            0 => self.quorum.crash(id)?,
            1 => self.quorum.crash(self.quorum.leader().unwrap_or(id))?,
            2 => self.quorum.node(id)?.is_cut_off = true,
            3..=4 => self.quorum.node(self.quorum.leader().unwrap_or(id))?.is_cut_off = true,
            5..=16 => self.quorum.node(id)?.is_cut_off = false,
            17..=20 => self.quorum.max_delay_ms = self.choices.pick(&[5, 5, 50, 50, 300, 2_500]),
            21..=28 => self.change_voters(id),
            29..=38 => self.list_topics(id),
            39..=46 => self.quorum.node(id)?.max_step_ms = self.choices.pick(&[0, 20, 300, 2_500]),
            47..=54 => {
                self.quorum.node(id)?.max_flush_step_ms = self.choices.pick(&[0, 20, 300, 2_500]);
            }
            55 => self.shut_down(self.quorum.leader().unwrap_or(id))?,
            // These share a batch.
            56..=70 => {
                for name in step..step + 4 {
                    self.create_topic(self.quorum.leader().unwrap_or(id), name);
                }
            }
            _ => {}
        }
        if self.quorum.nodes[&id].host.is_none() {
            self.quorum.start(id)?;
        }
        // Each node gets requests, and each name comes several times.
        for node in NODES {
            let name = step + self.choices.below(4);
            self.create_topic(node, name);
        }
        self.quorum.advance(self.choices.below(300).try_into()?)?;
        // A node may acknowledge all that it counts as flushed, so it has to notice the loss of any part.
        for host in self.quorum.nodes.values().filter_map(|node| node.host.as_ref()) {
            if !host.replica.waits_for().any(|it| matches!(it, ReplicaEffect::Flush { .. })) {
                assert_eq!(host.disk.synced_end_offset()?, host.replica.log().end_offset());
            }
        }
        Ok(())
    }

    /// The node loses whole batches at the end of its log, which then looks complete.
    fn lose_synced_records(&mut self, id: i32) -> Result<()> {
        let is_all_in_snapshot = |quorum: &Quorum| {
            let log = quorum.nodes[&id].host.as_ref().unwrap().replica.log();
            log.latest_snapshot() == Some(log.end())
        };
        if is_all_in_snapshot(&self.quorum) {
            self.check(2_000)?;
        }
        self.quorum.crash(id)?;
        let mut disk = self.quorum.nodes[&id].disk.0.borrow_mut();
        let kept_count = self.choices.below(disk.batches.len());
        disk.batches.truncate(kept_count);
        drop(disk);
        let refusal = self.quorum.start(id).expect_err("the node starts without its records");
        assert!(refusal.to_string().contains("but was synced up to"), "{refusal}");
        Ok(())
    }

    fn heal(&mut self) -> Result<()> {
        self.quorum.max_delay_ms = 5;
        for id in NODES {
            let node = self.quorum.node(id)?;
            node.is_cut_off = false;
            node.max_step_ms = 0;
            node.max_flush_step_ms = 0;
            node.disk.0.borrow_mut().fails_at = Box::new(|_| false);
            if node.host.is_none() {
                self.quorum.start(id)?;
            }
        }
        self.quorum.advance(30_000)
    }

    fn run(&mut self) -> Result<()> {
        for round in 0..2 {
            for id in NODES {
                self.arm_disk(id);
            }
            (0..250).try_for_each(|step| self.step(round * 250 + step))?;
            self.heal()?;
            self.check(1_000 + round)?;
            // All nodes have all records, so three voters can afford the loss of one disk. Two
            // removals that were on their way together can have left fewer.
            if round == 0 && self.voters_of(1).unwrap().len() >= 3 && self.choices.one_in(2) {
                let id = self.choices.pick(&NODES);
                self.lose_synced_records(id)?;
                self.quorum.replace_disk(id)?;
                self.heal()?;
                // Its former key is removed, and then it joins as a new voter.
                let key = self.quorum.nodes[&id].voter.key;
                for _ in 0..2 {
                    if !self.voters_of(id).unwrap().is_voter(&key) {
                        self.change_voters(id);
                        self.quorum.advance(3_000)?;
                    }
                }
                assert!(self.voters_of(id).unwrap().is_voter(&key), "{key} has not joined");
                self.count("a lost disk", 1);
            }
        }
        let changes = self.quorum.voter_changes.values().filter(|result| result.is_ok());
        self.count("a change of the voters", changes.count());
        let unknown = self.quorum.outcomes.values().filter(|it| **it == Outcome::Unknown);
        self.count("an unknown outcome", unknown.count());
        self.count("an installed snapshot", self.quorum.installed_snapshot_count);
        Ok(())
    }

    /// The quorum takes a write, and each node has exactly what the responses allow.
    fn check(&mut self, new_name: usize) -> Result<()> {
        let leader = self.quorum.leader().ok_or("there is no leader")?;
        let request = self.create_topic(leader, new_name);
        self.quorum.advance(2_000)?;
        assert_eq!(self.quorum.outcomes.get(&request), Some(&Outcome::Applied("created".into())));

        let topics = |id: &i32| &self.quorum.nodes[id].host.as_ref().unwrap().state.topics;
        assert!(NODES.iter().all(|id| topics(id) == topics(&leader)), "the nodes differ");
        let (mut created, mut possible) = (BTreeSet::new(), BTreeSet::new());
        for (request, name) in &self.names {
            let outcome = self.quorum.outcomes.get(request);
            if matches!(outcome, Some(Outcome::Applied(_))) {
                assert!(topics(&leader).contains(name), "{name:?} is lost after {outcome:?}");
            }
            if outcome == Some(&Outcome::Applied("created".into())) {
                assert!(created.insert(name), "{name:?} was created twice");
            }
            if outcome != Some(&Outcome::Rejected) {
                possible.insert(name);
            }
        }
        assert!(topics(&leader).iter().all(|name| possible.contains(name)), "a rejected write");
        for (request, earlier) in &self.reads {
            if let Some(Outcome::Applied(list)) = self.quorum.outcomes.get(request) {
                let listed: BTreeSet<_> = list.split(|&byte| byte == b'\n').collect();
                assert!(earlier.iter().all(|name| listed.contains(&**name)), "a stale read");
                self.count("a read", 1);
            }
        }
        Ok(())
    }
}

#[test]
fn no_acknowledged_write_is_lost() {
    let coverage = Coverage::default();
    let seeds = storage_seeds(40);
    for seed in seeds.clone() {
        println!("STORAGE_SEED={seed}");
        let mut choices = Choices::new(seed);
        let settings = Settings { append_linger_ms: choices.pick(&[0, 25]), ..SETTINGS };
        let mut run = Run {
            quorum: Quorum::new(4, &[1, 2, 3], settings, seed).unwrap(),
            choices,
            names: BTreeMap::new(),
            reads: BTreeMap::new(),
            coverage: Rc::clone(&coverage),
        };
        let mut warnings = damage(|| without_host_mistakes(|| run.run()).unwrap());
        // The network delays fetches, so one from offset 0 can arrive after later ones.
        warnings.retain(|warning| *warning != EMPTIED_VOTER);
        assert_eq!(warnings, [""; 0]);
    }
    let coverage = coverage.borrow();
    println!("{coverage:#?}");
    if seeds.count() >= 40 {
        let others = [
            "a lost disk",
            "a change of the voters",
            "an unknown outcome",
            "a read",
            "an installed snapshot",
            "a shutdown during a flush",
        ];
        for what in FAILURES.map(|(step, _)| step).iter().chain(&others) {
            assert!(coverage.get(what) > Some(&0), "no run has {what}");
        }
    }
}

#[test]
fn the_story_of_the_example_runs() {
    without_host_mistakes(super::example::simulation::run).unwrap();
}

/// Makes the disk of a node fail at these steps, each once and in this order.
fn fail_at(quorum: &Quorum, id: i32, mut steps: &'static [&str]) {
    quorum.nodes[&id].disk.0.borrow_mut().fails_at =
        Box::new(move |step| steps.first() == Some(&step) && steps.split_off_first().is_some());
}

#[test]
fn a_write_after_a_failed_sync_survives_a_power_failure() -> Result<()> {
    let mut quorum = Quorum::new(1, &[1], SETTINGS, 0)?;
    let execute = |quorum: &mut Quorum, command: &'static str| -> Result<_> {
        quorum.advance(5_000)?;
        let request = quorum.request(1, |id| Input::Command(id, command.into()));
        quorum.advance(1_000)?;
        Ok(quorum.outcomes.remove(&request))
    };
    assert_eq!(execute(&mut quorum, "create a")?, Some(Outcome::Applied("created".into())));
    fail_at(&quorum, 1, &["write back the log"]);
    assert_eq!(execute(&mut quorum, "create b")?, None);
    quorum.start(1)?;
    assert_eq!(execute(&mut quorum, "create c")?, Some(Outcome::Applied("created".into())));
    quorum.crash(1)?;
    quorum.start(1)?;
    assert_eq!(execute(&mut quorum, "list")?, Some(Outcome::Applied("a\nc".into())));
    Ok(())
}

/// The lower offset can be read, so the next start completes the truncation. The disk must have
/// that offset before, or a power failure leaves a log that looks damaged.
#[test]
fn a_node_starts_after_a_failed_sync_before_a_truncation_and_a_power_failure() -> Result<()> {
    let mut quorum = Quorum::new(3, &[1, 2, 3], SETTINGS, 0)?;
    quorum.advance(10_000)?;
    let first = quorum.leader().ok_or("there is no leader")?;
    quorum.node(first)?.is_cut_off = true;
    quorum.request(first, |id| Input::Command(id, "create lost".into()));
    quorum.advance(10_000)?;
    fail_at(&quorum, first, &["write back the synced end offset", "sync"]);
    quorum.node(first)?.is_cut_off = false;
    quorum.advance(10_000)?;
    for _ in 0..2 {
        assert!(quorum.nodes[&first].host.is_none());
        quorum.start(first)?;
    }
    assert!(quorum.nodes[&first].host.is_some());
    Ok(())
}

#[test]
fn an_observer_of_a_quorum_that_is_formatted_again_stays_stopped() -> Result<()> {
    let mut quorum = Quorum::new(2, &[1], SETTINGS, 0)?;
    quorum.advance(5_000)?;
    quorum.request(1, |id| Input::Command(id, "create a".into()));
    quorum.advance(5_000)?;
    let committed = quorum.nodes[&2].disk.0.borrow().batches.clone();
    quorum.replace_disk(1)?;
    let voter = quorum.node(1)?;
    let voters = VoterSet::new([voter.voter.clone()]);
    storage::bootstrap(&mut voter.disk, voters, Timestamp::from_millis(0))?;
    quorum.start(1)?;
    let stop = quorum.advance(10_000).unwrap_err().to_string();
    quorum.crash(2)?;
    let restart = quorum.start(2).and_then(|()| quorum.advance(10_000));
    assert!(quorum.nodes[&2].disk.0.borrow().batches == committed, "committed records are gone");
    assert!(stop.contains("the leader's log diverges"), "{stop}");
    for message in [stop, restart.unwrap_err().to_string()] {
        assert!(message.contains("`diverged`") && message.contains("keep this disk"), "{message}");
    }
    Ok(())
}

#[test]
fn another_fatal_error_leaves_no_marker() -> Result<()> {
    let mut quorum = Quorum::new(2, &[1], SETTINGS, 0)?;
    quorum.crash(2)?;
    let (disk, clock) = (quorum.nodes[&2].disk.clone(), &quorum.clock);
    let nodes = ["a:1".parse()?];
    let start = || {
        let (state, random) = (CheckedState::default(), SeededRandom::new(0));
        host::Host::start(SETTINGS, &nodes, state, disk.clone(), random, clock)
    };
    let mut host = start()?;
    let Some(Output::Send(correlation, ..)) = host.outputs.pop() else { panic!("no fetch") };
    let denial = Response::Failed(ErrorCode::ClusterAuthorizationFailed);
    host.replica.handle_response(correlation, denial, &mut host.random, clock.monotonic());
    let error = host.execute_effects(clock).unwrap_err();
    assert_eq!(error.downcast_ref(), Some(&Fatal::Unauthorised));
    start().map(drop)
}

/// The leader could make a snapshot each second, and a download takes about eight.
#[test]
fn a_slow_download_ends_only_within_the_retention_of_its_snapshot() -> Result<()> {
    for (snapshot_retention_ms, is_installed) in [(1_000, false), (20_000, true)] {
        let mut quorum = Quorum::new(2, &[1], Settings { snapshot_retention_ms, ..SETTINGS }, 0)?;
        quorum.node(2)?.is_cut_off = true;
        for second in 0..45 {
            quorum.max_delay_ms = 5;
            for index in 0..10 {
                let size = if second == 1 { 800_000 } else { 0 };
                let command = format!("create {index}{}", "x".repeat(size));
                quorum.request(1, |id| Input::Command(id, command.into()));
            }
            quorum.max_delay_ms = 900;
            quorum.node(2)?.is_cut_off = second < 25;
            quorum.advance(1_000)?;
            assert!(quorum.nodes[&1].disk.snapshots().len() <= 2);
        }
        assert_eq!(quorum.installed_snapshot_count > 0, is_installed);
    }
    Ok(())
}

/// A fetch carries three batches here, and the replica's own high watermark follows each.
#[test]
fn a_node_has_caught_up_only_after_its_whole_backlog() -> Result<()> {
    let settings = Settings { records_per_snapshot: u32::MAX, ..SETTINGS };
    let mut quorum = Quorum::new(3, &[1, 2, 3], settings, 0)?;
    quorum.advance(10_000)?;
    let leader = quorum.leader().ok_or("there is no leader")?;
    let follower = leader % 3 + 1;
    quorum.crash(follower)?;
    for name in 0..60 {
        quorum.request(leader, |id| Input::Command(id, format!("create {name}").into()));
        quorum.advance(100)?;
    }
    let progress = |quorum: &Quorum, id| {
        let host = quorum.nodes[&id].host.as_ref().unwrap();
        (host.state.topics.len(), host.is_caught_up())
    };
    quorum.start(follower)?;
    let mut seen = BTreeSet::new();
    for _ in 0..5_000 {
        seen.insert(progress(&quorum, follower));
        quorum.advance(1)?;
    }
    assert!(seen.len() > 15 && seen.contains(&(60, true)), "{seen:?}");
    assert!(seen.iter().all(|&(count, is_caught_up)| count == 60 || !is_caught_up), "{seen:?}");

    // Without a quorum, one node stays caught up, and one that starts again never is.
    (1..=3).filter(|&id| id != follower).try_for_each(|id| quorum.crash(id))?;
    quorum.node(leader)?.is_cut_off = true;
    quorum.start(leader)?;
    quorum.advance(30_000)?;
    assert_eq!([follower, leader].map(|id| progress(&quorum, id)), [(60, true), (0, false)]);
    Ok(())
}

/// `kafka-storage format` writes such records.
#[test]
fn the_records_of_the_bootstrap_checkpoint_are_not_applied() -> Result<()> {
    let mut quorum = Quorum::new(1, &[], SETTINGS, 0)?;
    quorum.crash(1)?;
    let (node, id, now) = (quorum.node(1)?, OffsetAndEpoch::BOOTSTRAP, Timestamp::from_millis(0));
    let header = SnapshotHeader {
        last_contained_log_timestamp: now,
        kraft_version: KRaftVersion::V1,
        voters: Some(VoterSet::new([node.voter.clone()])),
    };
    let mut snapshot =
        SnapshotWriter::new(node.disk.create_draft(Draft::Own)?, &header, id.epoch, now)?;
    snapshot.write("feature")?;
    node.disk.store_snapshot(id, Draft::Own, snapshot.finish()?)?;
    quorum.start(1)?;
    quorum.advance(5_000)?;
    let read = quorum.request(1, |id| Input::Command(id, "list".into()));
    quorum.advance(1_000)?;
    assert_eq!(quorum.outcomes.get(&read), Some(&Outcome::Applied(Bytes::new())));
    Ok(())
}
