//! The topology description of a streams group (KIP-1331) through a push, a crash, a recovery and a
//! deletion. Each step prints the stored topology epoch of the committed record, the plugin's
//! content, and what the broker does.
//!
//! Copy the code of `docs/modules/topology.md`, and not this file. Its clock stands still, so it
//! leaves out `handle_timeout`, without which an empty group keeps its description and never
//! expires. It also leaves out `classic_join`, so a classic member could not take over such a group.
//! It installs no `tracing` subscriber, and so sees no warning of the crate.
//!
//! `cargo run -p kafka-coordination-tour --bin topology`

#![allow(clippy::panic, reason = "a program that panics on an unexpected effect")]

use kafka_coordination::topology::{
    Belief, Describe, Described, Description, Ending, Fencing, GetEnding, Groups, Heartbeat,
    InMemoryPlugin, Life, OperationId, Plugin, PushRequest, StoredEpoch, StreamsGroup,
    TopologyConfig, TopologyEffect, TopologyEpoch, TopologyManager,
};
use kafka_coordination::{ErrorCode, Monotonic, SeededRandom};

const GROUP: &str = "word-count";
const MEMBER: &str = "member-1";
const DESCRIPTION: &str = "source -> count -> sink";

/// The host's state: at most one streams group.
#[derive(Default)]
struct Log {
    /// With all records that are appended.
    latest: Option<StreamsGroup>,
    /// With the records that a crash cannot remove.
    committed: Option<StreamsGroup>,
}

impl Groups for Log {
    fn latest(&self, _: &str) -> Option<StreamsGroup> {
        self.latest
    }

    fn committed(&self, _: &str) -> Option<StreamsGroup> {
        self.committed
    }

    fn has_member(&self, _: &str, member_id: &str) -> bool {
        member_id == MEMBER && self.latest.is_some_and(|group| group.life == Life::Live)
    }

    fn has_offsets(&self, _: &str) -> bool {
        false
    }
}

struct Broker {
    manager: TopologyManager,
    log: Log,
    /// The operations whose writes are appended, and not yet committed.
    uncommitted: Vec<OperationId>,
    plugin: InMemoryPlugin<&'static str>,
    leader_epoch: i32,
    random: SeededRandom,
    now: Monotonic,
}

fn main() {
    println!("{:<34} {:<12} {:<8} what the broker does", "what happens", "committed", "plugin");
    println!("{}", "-".repeat(100));
    let mut broker = Broker {
        manager: new_manager(),
        log: Log::default(),
        uncommitted: Vec::new(),
        plugin: InMemoryPlugin::new(0),
        leader_epoch: 0,
        random: SeededRandom::new(0),
        now: Monotonic::from_millis(0),
    };
    broker.load();

    let epoch = TopologyEpoch::new(3);
    broker.log.latest =
        Some(StreamsGroup { current: epoch, belief: Belief::NEW, life: Life::Live });
    broker.observe();
    broker.commit("a member joins with topology 3");
    broker.heartbeat("its heartbeat gets a response");
    broker.push("it pushes the description");
    broker.commit("the log commits the barrier");

    broker.crash("a crash loses the last record");
    broker.describe("a client describes the group");

    broker.heartbeat("the member's next heartbeat");
    broker.push("it pushes again");
    broker.commit("the barrier is still committed");
    broker.commit("the log commits the result");
    broker.describe("a client describes the group");

    if let Some(group) = &mut broker.log.latest {
        group.life = Life::Empty;
    }
    broker.observe();
    broker.commit("the member leaves");
    broker.manager.delete_groups([GROUP], &broker.log, broker.now);
    broker.execute_effects("an operator deletes the group");
    broker.commit("the log commits the barrier");
    broker.commit("the log commits the result");
    broker.commit("the log commits the tombstones");
    println!("{}", "-".repeat(100));
    let nothing_left = broker.log.committed.is_none() && broker.plugin.epoch(GROUP).is_none();
    println!("nothing is left: {nothing_left}");
    assert!(nothing_left, "the group and its description are deleted");
}

fn new_manager() -> TopologyManager {
    TopologyManager::new(TopologyConfig::default().with_plugin(Plugin::Present(Fencing::Tokens)))
}

fn stored_epoch(group: Option<StreamsGroup>) -> String {
    match group.map(|group| group.belief.stored) {
        None => String::from("no group"),
        Some(StoredEpoch::None) => String::from("nothing"),
        Some(StoredEpoch::Uncertain) => String::from("uncertain"),
        Some(StoredEpoch::Held(epoch)) => format!("holds {}", epoch.get()),
    }
}

impl Broker {
    /// Prints one row of the table.
    fn print_row(&self, event: &str, action: &str) {
        let stored_epoch = stored_epoch(self.log.committed);
        let plugin_epoch = self.plugin.epoch(GROUP).map(|epoch| epoch.get().to_string());
        let plugin = plugin_epoch.as_deref().unwrap_or("-");
        println!("{event:<34} {stored_epoch:<12} {plugin:<8} {action}");
    }

    /// Each load has a higher leader epoch. A single broker stores this counter before it loads.
    fn load(&mut self) {
        self.manager.loaded(self.leader_epoch, self.now).unwrap_or_else(|error| panic!("{error}"));
        self.leader_epoch += 1;
        self.observe();
    }

    fn observe(&mut self) {
        self.manager.observe(GROUP, self.log.latest.as_ref());
    }

    /// Simulates a crash: the log loses what is not committed, and a new manager loads the rest.
    fn crash(&mut self, event: &str) {
        self.log.latest = self.log.committed;
        self.uncommitted.clear();
        self.manager = new_manager();
        self.load();
        self.print_row(event, "loads the log again");
    }

    fn heartbeat(&mut self, event: &str) {
        let group = self.log.committed;
        let heartbeat = Heartbeat {
            group_id: GROUP,
            version: 1,
            member_epoch: 1,
            error: ErrorCode::None,
            statuses: &[],
            current: group.and_then(|it| it.current),
            belief: group.map(|it| it.belief).unwrap_or_default(),
        };
        let is_requested =
            self.manager.heartbeat(&heartbeat, &self.log, &mut self.random, self.now);
        self.print_row(
            event,
            if is_requested { "requests the description" } else { "requests nothing" },
        );
    }

    fn push(&mut self, event: &str) {
        let request = PushRequest {
            group_id: GROUP,
            member_id: MEMBER,
            topology_epoch: 3,
            description: Description::WellFormed,
        };
        self.manager.push(&request, &self.log, &mut self.random, self.now);
        self.execute_effects(event);
    }

    /// The high watermark reaches the end of the log. Only now may the writes be reported: the
    /// manager then calls the plugin, which no crash can undo.
    fn commit(&mut self, event: &str) {
        self.log.committed = self.log.latest;
        self.print_row(event, "");
        for operation in core::mem::take(&mut self.uncommitted) {
            self.manager.written(operation, Ok(()), &self.log, &mut self.random, self.now);
            self.execute_effects("");
        }
    }

    /// Executes all effects.
    fn execute_effects(&mut self, event: &str) {
        let mut event = event;
        while let Some(effect) = self.manager.poll_effect() {
            self.execute_effect(event, effect);
            event = "";
        }
    }

    fn execute_effect(&mut self, event: &str, effect: TopologyEffect) {
        let ending = |is_done| if is_done { Ending::Done } else { Ending::Failed(None) };
        match effect {
            TopologyEffect::Write { operation, beliefs, .. } => {
                if let (Some(group), [write]) = (&mut self.log.latest, beliefs.as_slice()) {
                    group.belief = write.belief;
                }
                self.observe();
                self.uncommitted.push(operation);
                self.print_row(event, &format!("appends \"{}\"", stored_epoch(self.log.latest)));
            }
            TopologyEffect::AwaitCommit { operation } => {
                self.uncommitted.push(operation);
                self.print_row(event, "waits until all records are committed");
            }
            TopologyEffect::Set { call, .. } => {
                let ending = ending(self.plugin.set(&call, DESCRIPTION));
                self.print_row(event, "calls the plugin: set");
                self.manager.set_ended(&call, ending, &self.log, &mut self.random, self.now);
            }
            TopologyEffect::Delete(call) => {
                let ending = ending(self.plugin.delete(&call));
                self.print_row(event, "calls the plugin: delete");
                self.manager.delete_ended(&call, ending, &self.log, &mut self.random, self.now);
            }
            TopologyEffect::AnswerPush { result, .. } => {
                self.print_row(
                    event,
                    if result.is_ok() { "acknowledges the push" } else { "refuses the push" },
                );
            }
            TopologyEffect::DeleteGroups { .. } => {
                if self.manager.may_remove(GROUP, self.log.latest.as_ref()) {
                    self.log.latest = None;
                    self.observe();
                    self.print_row(event, "appends the tombstones");
                }
            }
            TopologyEffect::RefuseDeleteGroups { .. }
            | TopologyEffect::Join { .. }
            | TopologyEffect::RefuseJoin { .. }
            | TopologyEffect::CleanupEnded { .. } => panic!("nothing here leads to {effect:?}"),
        }
    }

    fn describe(&mut self, event: &str) {
        let described = Described {
            is_requested: true,
            error: ErrorCode::None,
            current: self.log.committed.and_then(|group| group.current),
            stored: self.log.committed.map(|group| group.belief.stored),
        };
        let response = match self.manager.describe(&described) {
            Describe::Answer(status) => status.name().to_owned(),
            Describe::Ask(epoch) => {
                let description = self.plugin.get(GROUP, epoch);
                // Without this report, a description that the plugin has lost is never requested.
                let ending = description.map_or(GetEnding::Missing, |_| GetEnding::Found);
                let status = self.manager.described(GROUP, epoch, ending, &self.log);
                description
                    .map_or_else(|| status.name().to_owned(), |it| format!("serves \"{it}\""))
            }
        };
        self.print_row(event, &response);
        self.execute_effects("");
    }
}
