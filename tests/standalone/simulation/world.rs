//! The brokers, their store, and the connections to them.
//!
//! A client connects only to the newest broker that has been ready, as under a lease. It stays with a
//! fenced broker until that connection ends.

use super::link::Link;
use crate::dice::Dice;
use crate::host::{MAX_IDLE_STEPS, START_MS, Store, execute};
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::standalone::{
    Broker, BrokerConfig, BrokerError, CallError, ConnectionId, Output, StorageId, StorageRequest,
    StorageResponse,
};
use kafka_coordination::{Clock, ManualClock, SeededRandom, Timestamp};
use std::collections::{BTreeMap, VecDeque};

const TICK_MS: i64 = 10;
/// The longest delay of the storage, before and again after a request takes effect.
const STALL_MS: u32 = 1_500;

struct Node {
    broker: Broker,
    is_ready: bool,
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
    config: BrokerConfig,
    dice: &'a Dice,
    clock: ManualClock,
    has_faults: bool,
    /// By the order of their starts.
    nodes: BTreeMap<usize, Node>,
    started: usize,
    /// The highest leader epoch of a broker that has been ready, and that broker.
    newest: (i32, usize),
    links: &'a [Link],
    /// That of each link.
    connections: Vec<Option<Connection>>,
    store: Store,
    operations: Vec<Operation>,
}

impl<'a> World<'a> {
    pub(super) fn new(config: BrokerConfig, dice: &'a Dice, links: &'a [Link]) -> Self {
        Self {
            config,
            dice,
            clock: ManualClock::new(Timestamp::from_millis(START_MS)),
            has_faults: true,
            nodes: BTreeMap::new(),
            started: 0,
            newest: (0, 0),
            links,
            connections: links.iter().map(|_| None).collect(),
            store: Store::new(),
            operations: Vec::new(),
        }
    }

    pub(super) fn tick(&mut self, has_faults: bool) {
        self.has_faults = has_faults;
        self.clock.advance(TICK_MS);
        self.start_and_stop_brokers();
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

    /// Ends the connections, checks that the broker then holds nothing, and returns the store.
    pub(super) fn finish(mut self) -> Store {
        for index in 0..self.links.len() {
            self.disconnect(index);
        }
        let is_idle = |node: &Node| {
            let stats = node.broker.stats();
            node.is_ready
                && (stats.connections, stats.response_bytes, stats.queued_bytes) == (0, 0, 0)
        };
        for _ in 0..10_000 {
            self.tick(false);
            if self.operations.is_empty() && self.nodes.values().all(is_idle) {
                return self.store;
            }
        }
        panic!("{:?}", self.nodes.values().map(|it| it.broker.stats()).collect::<Vec<_>>());
    }

    fn now_ms(&self) -> i64 {
        self.clock.monotonic().as_millis()
    }

    fn has_fault(&self, one_in: u32) -> bool {
        self.has_faults && self.dice.one_in(one_in)
    }

    fn start_and_stop_brokers(&mut self) {
        let is_fenced = |number: usize, node: &Node| node.is_ready && number != self.newest.1;
        let mut nodes = self.nodes.iter();
        let stopped = nodes.find(|(number, node)| {
            self.has_fault(600) || !self.has_faults && is_fenced(**number, node)
        });
        if let Some((&number, _)) = stopped {
            self.stop(number);
        }
        let is_served = self.nodes.iter().any(|(it, node)| !node.is_ready || *it == self.newest.1);
        if !is_served || self.has_fault(400) {
            self.started += 1;
            let random = SeededRandom::new(self.started as u64);
            let broker = Broker::new(self.config.clone(), random).unwrap();
            self.nodes.insert(self.started, Node { broker, is_ready: false, needs_poll: true });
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

    fn storage_deadline(&self) -> i64 {
        self.now_ms() + i64::from(self.dice.below(if self.has_fault(60) { STALL_MS } else { 25 }))
    }

    fn run_storage(&mut self) {
        let now_ms = self.now_ms();
        let mut due: Vec<_> = self.operations.extract_if(.., |it| it.due_ms <= now_ms).collect();
        while !due.is_empty() {
            let mut operation = due.swap_remove(self.dice.index(due.len()));
            if self.has_fault(25) {
                self.respond(operation.caller.take(), StorageResponse::Failed);
                if operation.response.is_none() && self.dice.one_in(2) {
                    operation.due_ms = now_ms + i64::from(self.dice.below(STALL_MS));
                    self.operations.push(operation);
                }
            } else if let Some(response) = operation.response {
                self.respond(operation.caller, response);
            } else {
                operation.response = Some(execute(&mut self.store, &operation.request));
                operation.due_ms = self.storage_deadline();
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
        while connection.outstanding < self.config.pipelined_requests_max {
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
        let node = self.nodes.get_mut(&number).unwrap();
        let is_expected = std::mem::take(&mut node.needs_poll) || is_due(node);
        // A poll that nothing has asked for would hide a missing deadline of work without an output.
        if !is_expected && !self.dice.one_in(20) {
            return;
        }
        let mut idle_steps = 0;
        loop {
            let node = self.nodes.get_mut(&number).unwrap();
            match node.broker.poll(&self.clock) {
                Ok(Some(output)) => {
                    assert!(is_expected, "no deadline has announced {output:?}");
                    self.handle(number, output);
                }
                Ok(None) if is_due(node) => idle_steps += 1,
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
                let due_ms = self.storage_deadline();
                let caller = Some((number, id));
                self.operations.push(Operation { caller, request, response: None, due_ms });
            }
            other => panic!("{other:?}"),
        }
    }
}
