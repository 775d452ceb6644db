//! The topology description of a streams group (KIP-1331) through a push, a crash, a recovery and a
//! deletion. Each step prints the stored topology epoch, the plugin's content, and the broker's
//! next action.
//!
//! `cargo run -p kafka-coordination-tour --bin topology`

#![allow(clippy::panic, reason = "a program that panics on an unexpected effect")]

use kafka_coordination::topology::{
    Belief, Describe, Described, Description, Ending, Fencing, Groups, Heartbeat, InMemoryPlugin,
    Life, Plugin, PushRequest, SetCall, StoredEpoch, StreamsGroup, TopologyConfig, TopologyEffect,
    TopologyEpoch, TopologyManager,
};
use kafka_coordination::{ErrorCode, Monotonic, SeededRandom};

const GROUP: &str = "word-count";
const MEMBER: &str = "member-1";
const DESCRIPTION: &str = "source -> count -> sink";

/// The host's state: at most one streams group. Every write is committed immediately.
#[derive(Clone, Copy)]
struct Log(Option<StreamsGroup>);

impl Groups for Log {
    fn latest(&self, _: &str) -> Option<StreamsGroup> {
        self.0
    }

    fn committed(&self, _: &str) -> Option<StreamsGroup> {
        self.0
    }

    fn has_member(&self, _: &str, member_id: &str) -> bool {
        member_id == MEMBER && self.0.is_some_and(|group| group.life == Life::Live)
    }

    fn has_offsets(&self, _: &str) -> bool {
        false
    }
}

struct Broker {
    manager: TopologyManager,
    log: Log,
    plugin: InMemoryPlugin<&'static str>,
    leader_epoch: i32,
    random: SeededRandom,
    now: Monotonic,
}

fn main() {
    println!("{:<34} {:<12} {:<8} what the broker does", "what happens", "belief", "plugin");
    println!("{}", "-".repeat(100));
    let mut broker = Broker {
        manager: new_manager(),
        log: Log(None),
        plugin: InMemoryPlugin::new(0),
        leader_epoch: 0,
        random: SeededRandom::new(0),
        now: Monotonic::from_millis(0),
    };
    broker.load();

    let epoch = TopologyEpoch::new(3);
    broker.log = Log(Some(StreamsGroup { current: epoch, belief: Belief::NEW, life: Life::Live }));
    broker.observe();
    broker.heartbeat("a member joins with topology 3");
    broker.push("it pushes the description");
    let (call, _) = broker.write_barrier("the log commits the barrier");
    broker.plugin.set(&call, DESCRIPTION);
    broker.print_row("the plugin takes it", "");

    broker.crash("the broker dies before it knows");
    broker.describe("a client describes the group");

    broker.heartbeat("the member's next heartbeat");
    broker.push("it pushes again");
    let (call, groups) = broker.write_barrier("it was uncertain already");
    broker.plugin.set(&call, DESCRIPTION);
    broker.manager.set_ended(&call, Ending::Done, &groups, &mut broker.random, broker.now);
    broker.execute_effects("the plugin stores it");
    broker.describe("a client describes the group");

    if let Some(group) = &mut broker.log.0 {
        group.life = Life::Empty;
    }
    broker.observe();
    broker.print_row("the member leaves", "");
    broker.manager.delete_groups([GROUP], &broker.log, broker.now);
    broker.execute_effects("an operator deletes the group");
    println!("{}", "-".repeat(100));
    let nothing_left = broker.log.0.is_none() && broker.plugin.epoch(GROUP).is_none();
    println!("nothing is left: {nothing_left}");
    assert!(nothing_left, "the group and its description are deleted");
}

fn new_manager() -> TopologyManager {
    TopologyManager::new(TopologyConfig::default().with_plugin(Plugin::Present(Fencing::Tokens)))
}

impl Broker {
    /// Prints one row of the table.
    fn print_row(&self, event: &str, action: &str) {
        let stored_epoch = match self.log.0.map(|group| group.belief.stored) {
            None => String::from("no group"),
            Some(StoredEpoch::None) => String::from("nothing"),
            Some(StoredEpoch::Uncertain) => String::from("uncertain"),
            Some(StoredEpoch::Held(epoch)) => format!("holds {}", epoch.get()),
        };
        let plugin_epoch = self.plugin.epoch(GROUP).map(|epoch| epoch.get().to_string());
        let plugin = plugin_epoch.as_deref().unwrap_or("-");
        println!("{event:<34} {stored_epoch:<12} {plugin:<8} {action}");
    }

    fn load(&mut self) {
        self.manager.loaded(self.leader_epoch, self.now).unwrap_or_else(|error| panic!("{error}"));
        self.leader_epoch += 1;
        self.observe();
    }

    fn observe(&mut self) {
        self.manager.observe(GROUP, self.log.0.as_ref());
    }

    /// Simulates a crash: a new manager loads the state from the log.
    fn crash(&mut self, event: &str) {
        self.manager = new_manager();
        self.load();
        self.print_row(event, "loads the log again");
    }

    fn heartbeat(&mut self, event: &str) {
        let group = self.log.0;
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
        self.print_row(event, "checks it, and writes the barrier first");
    }

    /// Executes effects, including the barrier (the record that marks the stored topology epoch as
    /// uncertain), up to the plugin's `set` call. Returns that call without making it.
    fn write_barrier(&mut self, event: &str) -> (SetCall, Log) {
        let mut event = event;
        loop {
            match self.manager.poll_effect() {
                Some(TopologyEffect::Set { call, .. }) => {
                    self.print_row(event, "calls the plugin: set 3");
                    return (call, self.log);
                }
                Some(effect) => {
                    self.execute_effect(event, effect);
                    event = "";
                }
                None => panic!("the push ends in a call"),
            }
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
        match effect {
            TopologyEffect::Write { operation, beliefs, .. } => {
                if let (Some(group), Some(write)) = (&mut self.log.0, beliefs.first()) {
                    group.belief = write.belief;
                }
                self.observe();
                self.print_row(event, "commits a record with this epoch");
                self.manager.written(operation, Ok(()), &self.log, &mut self.random, self.now);
            }
            TopologyEffect::AwaitCommit { operation } => {
                self.manager.written(operation, Ok(()), &self.log, &mut self.random, self.now);
            }
            TopologyEffect::Delete(call) => {
                self.print_row(event, "calls the plugin: delete");
                self.plugin.delete(&call);
                self.print_row("the plugin deletes it", "");
                self.manager.delete_ended(
                    &call,
                    Ending::Done,
                    &self.log,
                    &mut self.random,
                    self.now,
                );
            }
            TopologyEffect::AnswerPush { result, .. } => {
                self.print_row(
                    event,
                    if result.is_ok() { "acknowledges the push" } else { "refuses the push" },
                );
            }
            TopologyEffect::DeleteGroups { .. } => {
                if self.manager.may_remove(GROUP, self.log.0.as_ref()) {
                    self.log = Log(None);
                    self.observe();
                    self.print_row(event, "writes the tombstones, and responds");
                }
            }
            other => panic!("nothing here leads to {other:?}"),
        }
    }

    fn describe(&self, event: &str) {
        let described = Described {
            is_requested: true,
            error: ErrorCode::None,
            current: self.log.0.and_then(|group| group.current),
            stored: self.log.0.map(|group| group.belief.stored),
        };
        let response = match self.manager.describe(&described) {
            Describe::Answer(status) => status.name().to_owned(),
            Describe::Ask(epoch) => {
                let description = self.plugin.get(GROUP, epoch);
                format!("serves \"{}\"", description.copied().unwrap_or_default())
            }
        };
        self.print_row(event, &response);
    }
}
