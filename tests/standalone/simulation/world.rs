//! The brokers, their store, and the connections to them.
//!
//! A client connects only to the newest broker that has been ready, as under a lease. It stays with a
//! fenced broker until that connection ends.

use super::audit::{audit, audit_damaged, redundant_folders};
use super::copies;
use super::ledger::Ledger;
use super::link::Link;
use super::store::{FaultyStore, damage};
use super::{FAULTY_MS, Reached};
use crate::dice::Dice;
use crate::host::{MAX_IDLE_STEPS, START_MS, Store};
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::standalone::{
    Broker, BrokerConfig, BrokerError, CallError, ConnectionId, Output, StorageId, StorageRequest,
    StorageResponse,
};
use kafka_coordination::{Clock, ManualClock, SeededRandom, Timestamp};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};

const TICK_MS: i64 = 10;
/// The longest delay of the storage, before and again after a request takes effect.
const STALL_MS: u32 = 1_500;
/// The longest pause of a broker. Another can meanwhile take several checkpoints.
const PAUSE_MS: u32 = 5_000;
/// For how long the faults last that a copy has set off.
const COPY_FAULTS_MS: i64 = 1_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Faults {
    /// Those of the connections and the storage. One broker runs throughout.
    SpareBroker,
    All,
    /// All, but only during a merge and for a while after it. Otherwise the storage has no delay, since
    /// a broker would make too few copies to merge them.
    AtMerges,
    /// Likewise at some copies of compaction. With faults throughout, a run has only a few rounds.
    AtCompactions,
}

struct Node {
    broker: Broker,
    pipelined_requests_max: usize,
    /// It is not polled before this time.
    resumes_ms: i64,
    is_ready: bool,
    /// Whether its load has read a damaged write, which only a rebuild gets past.
    has_read_damage: bool,
    /// Whether it has had a call since its last poll.
    needs_poll: bool,
}

struct Connection {
    node: usize,
    id: ConnectionId,
    /// The requests whose responses are not sent.
    outstanding: usize,
    unsent: VecDeque<Bytes>,
}

struct Operation {
    /// `None` if the request has been reported as failed, and takes effect all the same.
    caller: Option<(usize, StorageId)>,
    request: StorageRequest,
    /// `Some` once it has taken effect.
    response: Option<StorageResponse>,
    due_ms: i64,
}

pub(super) struct World<'a> {
    /// Returns the config of a start.
    config: fn(&Dice) -> BrokerConfig,
    faults: Faults,
    dice: &'a Dice,
    ledger: &'a RefCell<Ledger>,
    reached: Reached,
    clock: ManualClock,
    /// At one in how many requests to the storage something happens to its broker.
    interruptions: u32,
    /// By the order of their starts.
    nodes: BTreeMap<usize, Node>,
    started: usize,
    /// The highest leader epoch of a broker that has been ready, and that broker.
    newest: (i32, usize),
    links: &'a [Link],
    /// That of each link.
    connections: Vec<Option<Connection>>,
    store: FaultyStore,
    operations: Vec<Operation>,
    /// All requests to the storage fail before this time.
    outage_end_ms: i64,
    /// A write whose batches cannot be read, and until when.
    unreadable: Option<(String, i64)>,
    /// When the faults end that a copy has set off.
    copy_faults_end_ms: i64,
    /// When the damaged write is restored.
    repair_ms: i64,
}

impl<'a> World<'a> {
    pub(super) fn new(
        config: fn(&Dice) -> BrokerConfig,
        faults: Faults,
        dice: &'a Dice,
        links: &'a [Link],
        ledger: &'a RefCell<Ledger>,
        objects: Store,
    ) -> Self {
        Self {
            config,
            faults,
            dice,
            ledger,
            reached: Reached::new(),
            clock: ManualClock::new(Timestamp::from_millis(START_MS)),
            interruptions: dice.pick(&[150, 400, 2_000]),
            nodes: BTreeMap::new(),
            started: 0,
            newest: (0, 0),
            links,
            connections: links.iter().map(|_| None).collect(),
            store: FaultyStore::new(objects),
            operations: Vec::new(),
            outage_end_ms: 0,
            unreadable: None,
            copy_faults_end_ms: 0,
            repair_ms: 0,
        }
    }

    pub(super) fn tick(&mut self) {
        self.advance_clock();
        self.start_and_stop_brokers();
        self.harm_store();
        self.lose_or_repair_write();
        self.run_storage();
        for index in 0..self.links.len() {
            self.links[index].now_ms.set(self.now_ms());
            if self.has_fault(300) {
                self.disconnect(index);
            } else if !self.dice.one_in(4) {
                self.move_frames(index);
            }
        }
        for node in self.nodes.keys().copied().collect::<Vec<_>>() {
            if !self.dice.one_in(4) {
                self.poll(node);
            }
        }
    }

    /// Ends the connections, checks that the broker then holds nothing, and audits the store.
    pub(super) fn finish(mut self) -> (Reached, FaultyStore) {
        assert!(!self.has_faults(), "the clients run for as long as the faults");
        for index in 0..self.links.len() {
            self.disconnect(index);
        }
        let is_idle = |node: &Node| {
            let stats = node.broker.stats();
            node.is_ready
                && (stats.connections, stats.response_bytes, stats.queued_bytes) == (0, 0, 0)
        };
        for _ in 0..10_000 {
            self.tick();
            if self.operations.is_empty() && self.nodes.values().all(is_idle) {
                audit(self.store.objects.clone(), &self.ledger.borrow(), self.dice);
                return (self.reached, self.store);
            }
        }
        panic!("{:?}", self.nodes.values().map(|it| it.broker.stats()).collect::<Vec<_>>());
    }

    pub(super) fn now_ms(&self) -> i64 {
        self.clock.monotonic().as_millis()
    }

    fn has_faults(&self) -> bool {
        self.now_ms() < FAULTY_MS
    }

    fn has_fault(&self, one_in: u32) -> bool {
        self.has_faults() && !self.awaits_copy() && self.dice.one_in(one_in)
    }

    fn awaits_copy(&self) -> bool {
        matches!(self.faults, Faults::AtMerges | Faults::AtCompactions)
            && self.now_ms() >= self.copy_faults_end_ms
    }

    fn has_broker_fault(&self, one_in: u32) -> bool {
        self.faults != Faults::SpareBroker && self.has_fault(one_in)
    }

    fn reach(&mut self, step: &str) {
        self.reached.insert(step.into());
    }

    fn advance_clock(&mut self) {
        self.clock.advance(TICK_MS);
        if self.has_broker_fault(1_000) {
            let jump_ms = self.dice.pick(&[-20_000, -1_000, 1_000, 20_000]);
            self.clock.set_timestamp(self.clock.timestamp().saturating_add(jump_ms));
            self.reach(if jump_ms < 0 { "clock set back" } else { "clock set ahead" });
        }
        self.ledger.borrow_mut().set_time(self.clock.timestamp().as_millis());
    }

    fn start_and_stop_brokers(&mut self) {
        let is_fenced = |number: usize, node: &Node| node.is_ready && number != self.newest.1;
        let mut nodes = self.nodes.iter();
        let stopped = nodes.find(|(number, node)| {
            self.has_broker_fault(1_500) || !self.has_faults() && is_fenced(**number, node)
        });
        if let Some((&number, _)) = stopped {
            self.stop(number);
        }
        let is_served = self.nodes.iter().any(|(it, node)| !node.is_ready || *it == self.newest.1);
        if !is_served || self.has_broker_fault(600) {
            self.start();
        }
    }

    fn start(&mut self) {
        self.started += 1;
        let mut config = (self.config)(self.dice);
        config.connections_max = self.links.len();
        let node = Node {
            pipelined_requests_max: config.pipelined_requests_max,
            broker: Broker::new(config, SeededRandom::new(self.started as u64)).unwrap(),
            resumes_ms: 0,
            is_ready: false,
            has_read_damage: false,
            needs_poll: true,
        };
        self.nodes.insert(self.started, node);
    }

    /// May kill, pause or replace a broker that has just made a request. Returns for how long a pause holds
    /// that request up.
    fn interrupt(&mut self, number: usize, request: &StorageRequest) -> i64 {
        let is_ready = self.nodes[&number].is_ready;
        let task = copies::kind_of(request)
            .or_else(|| self.store.is_rebuilt_by(request).then_some("rebuild"));
        self.reached.extend(task.map(String::from));
        let begins_faults = match self.faults {
            Faults::AtMerges => task == Some("merge"),
            Faults::AtCompactions => task == Some("compaction") && self.dice.one_in(10),
            Faults::SpareBroker | Faults::All => false,
        };
        if begins_faults {
            self.copy_faults_end_ms = self.now_ms() + COPY_FAULTS_MS;
        }
        let one_in = match (task, request) {
            _ if begins_faults => 1,
            (Some("merge" | "rebuild"), _) => 3,
            (Some("move"), _) => 4,
            (Some(_), _) => 6,
            // These are rare, and decide what a later load reads.
            (_, StorageRequest::Create { .. }) if !is_ready => 6,
            (_, StorageRequest::Create { name, .. }) if !name.starts_with("journal/") => {
                self.interruptions / 10
            }
            _ => self.interruptions,
        };
        if !self.has_broker_fault(one_in) {
            return 0;
        }
        let at = |fault| task.map(|task| format!("{fault} at a {task}"));
        if self.dice.one_in(2) {
            self.reached.extend(at("takeover"));
            self.start();
        }
        if self.dice.one_in(if task.is_some() { 2 } else { 3 }) {
            self.reach("kill at a request");
            self.reached.extend(at("kill"));
            self.stop(number);
            return 0;
        }
        self.reach(if is_ready { "paused owner" } else { "paused starter" });
        self.reached.extend(at("pause"));
        let pause_ms = self.dice.below(PAUSE_MS).into();
        self.pause(number, pause_ms);
        self.dice.pick(&[0, pause_ms])
    }

    fn pause(&mut self, number: usize, ms: i64) {
        let resumes_ms = self.now_ms() + ms;
        let node = self.nodes.get_mut(&number).unwrap();
        node.resumes_ms = resumes_ms;
        node.needs_poll = true;
    }

    fn harm_store(&mut self) {
        if self.has_fault(2_000) {
            self.reach("outage");
            self.outage_end_ms = self.now_ms() + i64::from(self.dice.below(4_000));
        }
        if self.has_broker_fault(1_000)
            && redundant_folders(&self.store.objects).contains(&"index/")
            && damage(&mut self.store.objects, "index/", self.dice).is_some()
        {
            self.store.has_damaged_index = true;
            self.start();
        }
        // No start is promised with two damaged checkpoints.
        if self.store.damaged.is_none() && self.has_broker_fault(2_000) {
            self.store.damaged = damage(&mut self.store.objects, "checkpoints/", self.dice);
            if self.store.damaged.is_some() {
                self.reach("damage");
                self.start();
            }
        }
    }

    /// Without the index too, the next broker has offsets that it cannot list.
    fn lose_or_repair_write(&mut self) {
        if self.store.lost_write.is_some() {
            if self.now_ms() >= self.repair_ms {
                self.store.repair_write();
                // An operator has to restart the broker, and one that is starting may have read the damage.
                for node in self.nodes.keys().copied().collect::<Vec<_>>() {
                    self.stop(node);
                }
            }
        } else if self.has_broker_fault(1_500) && self.store.lose_write(self.dice) {
            self.reach("damaged write");
            self.ledger.borrow_mut().has_lost_write = true;
            self.repair_ms = FAULTY_MS.min(self.now_ms() + i64::from(self.dice.below(8_000)));
            if redundant_folders(&self.store.objects).contains(&"index/") && !self.dice.one_in(4) {
                self.store.objects.retain(|name, _| !name.starts_with("index/"));
                self.store.has_damaged_index = true;
                self.start();
            }
        }
    }

    /// Audits a copy of the store, in which it may damage any object.
    fn audit(&mut self) {
        let mut objects = self.store.objects.clone();
        let mut damaged = self.store.lost_write.as_ref().map(|(name, _)| name.clone());
        if damaged.is_none() && !self.store.has_damage() && self.dice.one_in(2) {
            let folders = objects.keys().map(|name| &name[..=name.find('/').unwrap()]);
            let mut folders: Vec<_> = folders.collect();
            folders.dedup();
            let folder = self.dice.pick(&folders).to_owned();
            damaged = damage(&mut objects, &folder, self.dice);
            // The rebuild of the index may then need that write.
            if folder == "journal/" && self.dice.one_in(2) {
                objects.retain(|name, _| !name.starts_with("index/") || self.dice.one_in(2));
            }
        }
        self.reach(if damaged.is_some() { "audit with damage" } else { "audit" });
        let ledger = &self.ledger.borrow();
        match damaged {
            Some(name) => audit_damaged(objects, &name, ledger, self.dice),
            None => audit(objects, ledger, self.dice),
        }
    }

    /// Its requests to the storage still take effect.
    fn stop(&mut self, node: usize) {
        self.nodes.remove(&node);
        for index in 0..self.links.len() {
            if self.connections[index].as_ref().is_some_and(|it| it.node == node) {
                self.disconnect(index);
            }
        }
    }

    /// A broker for a call, unless it has stopped.
    fn broker(&mut self, node: usize) -> Option<&mut Broker> {
        let node = self.nodes.get_mut(&node)?;
        node.needs_poll = true;
        Some(&mut node.broker)
    }

    fn storage_deadline(&self, request: &StorageRequest) -> i64 {
        if self.awaits_copy() {
            return self.now_ms();
        }
        let is_list = matches!(request, StorageRequest::List { .. });
        let stalls = self.has_fault(if is_list { 30 } else { 100 });
        self.now_ms() + i64::from(self.dice.below(if stalls { STALL_MS } else { 25 }))
    }

    /// Whether an attempt fails. Some failures outlast all attempts of a read.
    fn fails(&mut self, request: &StorageRequest) -> bool {
        let now_ms = self.now_ms();
        self.unreadable.take_if(|(_, end_ms)| *end_ms <= now_ms);
        if let StorageRequest::ReadRange { name, .. } = request {
            if self.unreadable.is_none() && self.has_fault(100) {
                self.reach("unreadable write");
                self.unreadable = Some((name.clone(), now_ms + i64::from(self.dice.below(4_000))));
            }
            if self.unreadable.as_ref().is_some_and(|(it, _)| it == name) {
                return true;
            }
        }
        self.has_fault(25) || self.has_faults() && now_ms < self.outage_end_ms
    }

    fn run_storage(&mut self) {
        let now_ms = self.now_ms();
        let mut due: Vec<_> = self.operations.extract_if(.., |it| it.due_ms <= now_ms).collect();
        while !due.is_empty() {
            let mut operation = due.swap_remove(self.dice.index(due.len()));
            if self.fails(&operation.request) {
                self.respond(operation.caller.take(), StorageResponse::Failed);
                if operation.response.is_none() && self.dice.one_in(2) {
                    operation.due_ms = now_ms + i64::from(self.dice.below(STALL_MS));
                    self.operations.push(operation);
                }
            } else if let Some(response) = operation.response {
                let response = self.store.end_list(&operation.request, response, self.dice);
                self.respond(operation.caller, response);
            } else {
                let response = self.store.execute(&operation.request);
                // A successor need not care for the reads of its predecessor.
                if let StorageRequest::ReadRange { name, .. } = &operation.request
                    && operation.caller.is_some_and(|(node, _)| node == self.newest.1)
                    && self.nodes.contains_key(&self.newest.1)
                {
                    assert_ne!(response, StorageResponse::NotFound, "the owner reads {name}");
                }
                if response == StorageResponse::Done && self.has_broker_fault(100) {
                    self.audit();
                }
                operation.response = Some(response);
                operation.due_ms = self.storage_deadline(&operation.request);
                self.operations.push(operation);
            }
        }
    }

    fn respond(&mut self, caller: Option<(usize, StorageId)>, response: StorageResponse) {
        if let Some((node, id)) = caller
            && let Some(broker) = self.broker(node)
        {
            broker.complete(id, response).unwrap();
        }
    }

    fn disconnect(&mut self, index: usize) {
        let Some(connection) = self.connections[index].take() else { return };
        if let Some(broker) = self.broker(connection.node) {
            broker.disconnect(connection.id);
        }
        self.links[index].requests.borrow_mut().clear();
        self.links[index].is_reset.set(true);
    }

    fn connect(&mut self) -> Option<Connection> {
        let node = self.newest.1;
        match self.broker(node)?.connect([127, 0, 0, 1].into()) {
            Err(CallError::TooManyConnections) => None,
            id => {
                Some(Connection { node, id: id.unwrap(), outstanding: 0, unsent: VecDeque::new() })
            }
        }
    }

    /// Moves one response to a client, and its requests to the broker.
    fn move_frames(&mut self, index: usize) {
        let link = &self.links[index];
        if self.connections[index].is_none() && !link.requests.borrow().is_empty() {
            self.connections[index] = self.connect();
        }
        let Some(connection) = &mut self.connections[index] else { return };
        let node = self.nodes.get_mut(&connection.node).unwrap();
        if let Some(response) = connection.unsent.pop_front() {
            link.responses.borrow_mut().push_back(response);
            connection.outstanding -= 1;
            node.broker.sent(connection.id).unwrap();
            node.needs_poll = true;
        }
        while connection.outstanding < node.pipelined_requests_max {
            let Some(frame) = link.requests.borrow_mut().pop_front() else { return };
            connection.outstanding += 1;
            node.needs_poll = true;
            match node.broker.receive(connection.id, frame) {
                // The next poll reports that.
                Err(CallError::ConnectionClosed) => return,
                result => result.unwrap(),
            }
        }
    }

    /// Also polls a broker that has asked for no poll, which must then have no output.
    fn poll(&mut self, number: usize) {
        let now = self.clock.monotonic();
        let is_due = |node: &Node| node.broker.next_deadline().is_some_and(|it| it <= now);
        let is_awake = |node: &&mut Node| node.resumes_ms <= now.as_millis();
        let Some(node) = self.nodes.get_mut(&number).filter(is_awake) else { return };
        let is_expected = std::mem::take(&mut node.needs_poll) || is_due(node);
        // A poll that nothing has asked for would hide a missing deadline of work without an output.
        if !is_expected && !self.dice.one_in(20) {
            return;
        }
        let mut idle_steps = 0;
        while let Some(node) = self.nodes.get_mut(&number).filter(is_awake) {
            match node.broker.poll(&self.clock) {
                Ok(Some(output)) => {
                    assert!(is_expected, "no deadline has announced {output:?}");
                    self.handle(number, output);
                }
                Ok(None) if is_due(node) => {
                    idle_steps += 1;
                    // Writes are stored between the steps of a long task.
                    if self.has_broker_fault(2) {
                        self.reach("task in steps");
                        self.pause(number, self.dice.below(60).into());
                    }
                }
                Ok(None) => return,
                Err(BrokerError::Fenced) if self.started > 1 => return self.stop(number),
                Err(BrokerError::StorageFailed) if !node.is_ready => return self.stop(number),
                Err(error) => panic!("{error}"),
            }
            assert!(idle_steps < MAX_IDLE_STEPS, "a deadline stays in the past");
        }
    }

    fn link_of(&self, node: usize, id: ConnectionId) -> Option<usize> {
        self.connections
            .iter()
            .position(|it| it.as_ref().is_some_and(|it| (it.node, it.id) == (node, id)))
    }

    fn handle(&mut self, number: usize, output: Output) {
        match output {
            Output::Ready => {
                let node = self.nodes.get_mut(&number).unwrap();
                node.is_ready = true;
                let epoch = node.broker.stats().leader_epoch;
                self.reached.extend(node.has_read_damage.then(|| "unlisted offsets".into()));
                assert_ne!(epoch, self.newest.0, "two brokers have one epoch");
                self.newest = self.newest.max((epoch, number));
            }
            Output::Send { connection, response, .. } => {
                let index = self.link_of(number, connection).unwrap();
                let connection = self.connections[index].as_mut().unwrap();
                connection.unsent.push_back(response.concat().into());
                assert!(connection.unsent.len() <= connection.outstanding);
            }
            // The client may have left between the `connect` that has replaced it and this poll.
            Output::Close { connection, .. } => {
                if let Some(index) = self.link_of(number, connection) {
                    self.disconnect(index);
                }
            }
            Output::Storage { id, request, .. } => {
                if let StorageRequest::Create { name, .. } = &request
                    && !self.nodes[&number].is_ready
                {
                    self.store.fences.insert(name.clone());
                }
                if let StorageRequest::Read { name, .. } = &request
                    && self.store.lost_write.as_ref().is_some_and(|(lost, _)| lost == name)
                {
                    self.nodes.get_mut(&number).unwrap().has_read_damage = true;
                }
                let due_ms = self.interrupt(number, &request) + self.storage_deadline(&request);
                let caller = Some((number, id));
                self.operations.push(Operation { caller, request, response: None, due_ms });
            }
            other @ Output::Request { .. } => panic!("{other:?}"),
        }
    }
}
