//! A quorum of raft-rs, with batched appends.

use crate::store::Store;
use crate::{Counts, Quorum, RECORD, VOTERS};
use protobuf::Message as _;
use raft::prelude::{ConfChange, ConfChangeType, Entry, EntryType, Message};
use raft::{Config, RawNode, Storage};
use std::collections::VecDeque;

/// A log is compacted once it has this many applied entries.
const ENTRIES_PER_COMPACTION: u64 = 512;
/// The number of applied entries that a compaction leaves, for followers that are behind.
const RETAINED_ENTRIES: u64 = 128;

enum Event {
    Message(Message),
    /// The number of a `Ready` that is durable, and the messages that have waited for that.
    Flushed(u64, Vec<Message>),
}

pub struct RaftRs {
    nodes: Vec<RawNode<Store>>,
    /// Each event, with the index of its node.
    events: VecDeque<(usize, Event)>,
    has_slow_flush: bool,
    counts: Counts,
}

fn node_id(index: usize) -> u64 {
    index as u64 + 1
}

fn start_node(index: usize, nodes: usize) -> RawNode<Store> {
    let config = Config {
        id: node_id(index),
        heartbeat_tick: 1,
        election_tick: 4,
        batch_append: true,
        check_quorum: true,
        pre_vote: true,
        max_size_per_msg: 1 << 20,
        ..Config::default()
    };
    let members = ((0..VOTERS).map(node_id), (VOTERS..nodes).map(node_id));
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    let mut store = Store::default();
    store.state.conf_state = members.into();
    RawNode::new(&config, store, &logger).unwrap()
}

impl RaftRs {
    fn run(&mut self, index: usize) {
        while self.nodes[index].has_ready() {
            let mut ready = self.nodes[index].ready();
            assert!(ready.snapshot().is_empty(), "a snapshot in a quorum without faults");
            self.send(ready.take_messages());
            self.apply(index, ready.take_committed_entries());
            let store = self.nodes[index].mut_store();
            store.append(ready.take_entries());
            if let Some(state) = ready.hs() {
                store.state.hard_state = state.clone();
            }
            let messages = ready.take_persisted_messages();
            let is_flush =
                |event: &(usize, Event)| matches!(event, (at, Event::Flushed(..)) if *at == index);
            if self.has_slow_flush && (ready.must_sync() || self.events.iter().any(is_flush)) {
                self.events.push_back((index, Event::Flushed(ready.number(), messages)));
                self.nodes[index].advance_append_async(ready);
            } else {
                self.send(messages);
                let mut light = self.nodes[index].advance_append(ready);
                self.send(light.take_messages());
                self.apply(index, light.take_committed_entries());
            }
            self.nodes[index].advance_apply();
        }
    }

    fn send(&mut self, messages: Vec<Message>) {
        self.counts.messages += messages.len();
        for message in messages {
            let index = usize::try_from(message.to - 1).unwrap();
            self.events.push_back((index, Event::Message(message)));
        }
    }

    fn apply(&mut self, index: usize, entries: Vec<Entry>) {
        let node = &mut self.nodes[index];
        let Some(applied) = entries.last().map(|entry| entry.index) else { return };
        for entry in entries {
            if entry.entry_type == EntryType::EntryConfChange {
                let change = ConfChange::parse_from_bytes(&entry.data).unwrap();
                let state = node.apply_conf_change(&change).unwrap();
                node.mut_store().state.conf_state = state;
            } else {
                self.counts.applied_bytes[index] += entry.data.len();
            }
        }
        if applied >= node.store().first_index().unwrap() + ENTRIES_PER_COMPACTION {
            node.mut_store().compact(applied - RETAINED_ENTRIES);
        }
    }
}

impl Quorum for RaftRs {
    fn start(nodes: usize, has_slow_flush: bool) -> Self {
        let mut quorum = Self {
            nodes: (0..nodes).map(|index| start_node(index, nodes)).collect(),
            events: VecDeque::new(),
            has_slow_flush,
            counts: Counts { applied_bytes: vec![0; nodes], ..Counts::default() },
        };
        quorum.nodes[0].campaign().unwrap();
        quorum.run(0);
        quorum.settle();
        quorum
    }

    fn propose(&mut self, records: usize) {
        // One message has all records, and shares their bytes. `RawNode::propose` would copy each.
        let entry = Entry { data: RECORD, ..Entry::default() };
        let message = Message {
            msg_type: raft::prelude::MessageType::MsgPropose,
            from: node_id(0),
            entries: vec![entry; records].into(),
            ..Message::default()
        };
        self.nodes[0].step(message).unwrap();
        self.counts.proposed_bytes += records * RECORD.len();
        self.run(0);
    }

    fn change_last_node(&mut self, is_voter: bool) {
        let change_type =
            if is_voter { ConfChangeType::AddNode } else { ConfChangeType::AddLearnerNode };
        let change = ConfChange { change_type, node_id: node_id(VOTERS), ..ConfChange::default() };
        self.nodes[0].propose_conf_change(Vec::new(), change).unwrap();
        self.run(0);
    }

    fn step(&mut self) -> bool {
        let count = self.events.len();
        for _ in 0..count {
            let (index, event) = self.events.pop_front().unwrap();
            match event {
                Event::Message(message) => self.nodes[index].step(message).unwrap(),
                Event::Flushed(number, messages) => {
                    self.nodes[index].on_persist_ready(number);
                    self.send(messages);
                }
            }
            self.run(index);
        }
        count > 0
    }

    fn tick(&mut self) {
        for index in 0..self.nodes.len() {
            self.nodes[index].tick();
            self.run(index);
        }
    }

    fn voter_counts(&self) -> impl Iterator<Item = usize> {
        self.nodes.iter().map(|node| node.raft.prs().conf().voters().ids().iter().count())
    }

    fn counts(&self) -> &Counts {
        &self.counts
    }
}
