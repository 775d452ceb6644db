//! The host of `examples/kraft.rs`, through power failures at any step of its disk, partitions,
//! delays, a lost disk and changes of the voters. `STORAGE_SEEDS` is the number of runs, and
//! `STORAGE_SEED` replays one.

#[allow(dead_code, reason = "only the program calls `main`")]
#[path = "../../examples/kraft.rs"]
mod example;

use crate::choices::Choices;
use crate::events::without_host_mistakes;
use crate::seed::storage_seeds;
use bytes::Bytes;
use example::simulation::Quorum;
use example::{Input, Outcome, Result};
use kafka_coordination::RequestId;
use kafka_coordination::kraft::voters::VoterSet;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

const NODES: [i32; 4] = [1, 2, 3, 4];

/// The steps of a disk at which its power fails, each with the mean number of such steps before that.
const FAILURES: [(&str, usize); 9] = [
    ("store the election state", 30),
    ("append", 150),
    ("sync", 100),
    ("truncate", 4),
    ("read the log", 500),
    ("delete a batch", 25),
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
    coverage: Coverage,
}

impl Run {
    fn count(&self, what: &'static str, count: usize) {
        *self.coverage.borrow_mut().entry(what).or_default() += count as u64;
    }

    fn arm_disk(&mut self, id: i32) {
        let mut choices = Choices::new(self.choices.below(1 << 30) as u64);
        let coverage = Rc::clone(&self.coverage);
        self.quorum.nodes[&id].disk.0.borrow_mut().fails_at = Box::new(move |step| {
            let fails = FAILURES.iter().any(|&(name, odds)| name == step && choices.one_in(odds));
            if fails {
                *coverage.borrow_mut().entry(step).or_default() += 1;
            }
            fails
        });
    }

    fn create_topic(&mut self, node: i32, name: usize) -> RequestId {
        let name = Bytes::from(name.to_string());
        let id = self.quorum.request(node, |id| Input::CreateTopic(id, name.clone()));
        self.names.insert(id, name);
        id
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
        self.quorum.advance(self.choices.below(300).try_into()?)
    }

    fn heal(&mut self) -> Result<()> {
        self.quorum.max_delay_ms = 5;
        for id in NODES {
            let node = self.quorum.node(id)?;
            node.is_cut_off = false;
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
            // All nodes have all records, so the quorum can afford the loss of one disk.
            if round == 0 && self.choices.one_in(2) {
                let id = self.choices.pick(&NODES);
                self.quorum.replace_disk(id)?;
                self.heal()?;
                // Its former key is removed, and then it joins as a new voter.
                for _ in 0..2 {
                    self.change_voters(id);
                    self.quorum.advance(3_000)?;
                }
                self.count("a lost disk", 1);
            }
        }
        let changes = self.quorum.voter_changes.values().filter(|result| result.is_ok());
        self.count("a change of the voters", changes.count());
        let unknown = self.quorum.outcomes.values().filter(|it| **it == Outcome::Unknown);
        self.count("an unknown outcome", unknown.count());
        Ok(())
    }

    /// The quorum takes a write, and each node has exactly what the responses allow.
    fn check(&mut self, new_name: usize) -> Result<()> {
        let leader = self.quorum.leader().ok_or("there is no leader")?;
        let request = self.create_topic(leader, new_name);
        self.quorum.advance(2_000)?;
        assert_eq!(self.quorum.outcomes.get(&request), Some(&Outcome::Created));

        let topics = |id: &i32| &self.quorum.nodes[id].host.as_ref().unwrap().topics;
        assert!(NODES.iter().all(|id| topics(id) == topics(&leader)), "the nodes differ");
        let (mut created, mut possible) = (BTreeSet::new(), BTreeSet::new());
        for (request, name) in &self.names {
            let outcome = self.quorum.outcomes.get(request).copied();
            if matches!(outcome, Some(Outcome::Created | Outcome::AlreadyExists)) {
                assert!(topics(&leader).contains(name), "{name:?} is lost after {outcome:?}");
            }
            if outcome == Some(Outcome::Created) {
                assert!(created.insert(name), "{name:?} was created twice");
            }
            if !matches!(outcome, Some(Outcome::Rejected | Outcome::AlreadyExists)) {
                possible.insert(name);
            }
        }
        assert!(topics(&leader).iter().all(|name| possible.contains(name)), "a rejected write");
        Ok(())
    }
}

#[test]
fn no_acknowledged_write_is_lost() {
    let coverage = Coverage::default();
    let seeds = storage_seeds(40);
    for seed in seeds.clone() {
        println!("STORAGE_SEED={seed}");
        let mut run = Run {
            quorum: Quorum::new(4, &[1, 2, 3], seed).unwrap(),
            choices: Choices::new(seed),
            names: BTreeMap::new(),
            coverage: Rc::clone(&coverage),
        };
        without_host_mistakes(|| run.run()).unwrap();
    }
    let coverage = coverage.borrow();
    println!("{coverage:#?}");
    if seeds.count() >= 40 {
        let others = ["a lost disk", "a change of the voters", "an unknown outcome"];
        for what in FAILURES.map(|(step, _)| step).iter().chain(&others) {
            assert!(coverage.get(what) > Some(&0), "no run has {what}");
        }
    }
}

#[test]
fn the_story_of_the_example_runs() {
    without_host_mistakes(example::simulation::run).unwrap();
}

/// Apart from its indentation, each block of code in the guide is a part of the example.
#[test]
fn the_guide_prints_the_code_that_runs_here() {
    let unindented = |code: &str| code.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    let example = unindented(include_str!("../../examples/kraft.rs"));
    let blocks = include_str!("../../docs/modules/kraft.md").split("```rust\n").skip(1);
    let blocks: Vec<_> = blocks.map(|rest| rest.split_once("```").unwrap().0).collect();
    assert!(!blocks.is_empty());
    for block in blocks {
        assert!(example.contains(&unindented(block)), "the example lacks:\n{block}");
    }
}
