//! The clock, the processes and the faults of a run. A run fails by panicking.
//!
//! Everything runs on one thread. To suspend a broker inside an operation of the storage, that
//! operation runs further steps of the world, which skip the broker.

use super::assignment::Assignment;
use super::network::{Connection, Request};
use super::server::Process;
use super::storage::{Contents, Storage};
use super::{Mistake, clients};
use crate::replica::NOW;
use kafka_coordination::broker::{GroupShard, Shard, TransactionShard};
use kafka_coordination::wire::kafka_protocol::messages::{ApiKey, RequestKind};
use kafka_coordination::{
    Monotonic, SeededRandom, Timestamp, TopicId, TopicIdPartition, TopicPartition,
};
use rand::RngExt;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::Range;
use std::panic::{self, AssertUnwindSafe};
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};

pub(super) const BROKERS: i32 = 3;
/// Node `n` runs broker `n`, and the last one can run a second process of broker 0.
const NODES: usize = BROKERS as usize + 1;
/// The partition count of both internal topics, and of the two others.
pub(super) const SHARDS: u32 = 2;
pub(super) const INPUT: &str = "input";
pub(super) const OUTPUT: &str = "output";
const STEP_MS: i64 = 5;
const FAULTS_MS: i64 = 15_000;
/// Far less than the timeout of a transaction, so that no timeout ends one that hangs.
const LIMIT_MS: i64 = 120_000;

pub(super) type Task = Pin<Box<dyn Future<Output = ()>>>;

/// Polls each task once, and removes those that have ended.
pub(super) fn poll_tasks(tasks: &mut Vec<Task>) {
    tasks.retain_mut(|task| {
        task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending()
    });
}

/// What a broker unwinds with if it ends inside an operation of the storage.
struct Killed;

#[derive(Default)]
pub(super) struct Node {
    /// It is borrowed while the broker runs, or is suspended in an operation of the storage.
    process: RefCell<Option<Process>>,
    is_killed: Cell<bool>,
    /// Whether it is suspended between two requests.
    pub(super) is_suspended: Cell<bool>,
    /// Whether its requests wait for the lock.
    pub(super) is_lock_held: Cell<bool>,
    /// The assignment as the broker has last read it, also before a restart.
    pub(super) assignment: RefCell<Rc<Assignment>>,
    /// Whether it reads no later one by itself.
    pub(super) lags: Cell<bool>,
    /// The requests that are on their way. They arrive in any order.
    pub(super) inbox: RefCell<Vec<Request>>,
}

/// A node that is suspended, and whose partitions are on other brokers meanwhile.
struct Absence {
    node: usize,
    end_ms: i64,
    partitions: Vec<TopicPartition>,
}

pub(super) struct World {
    pub(super) storage: RefCell<Contents>,
    /// Whether a script causes the faults. There are no random ones then.
    pub(super) is_scripted: bool,
    /// Whether a copier's group is in another shard than its transactional id.
    pub(super) splits_shards: bool,
    pub(super) nodes: [Node; NODES],
    this: Weak<Self>,
    mistake: Option<Mistake>,
    random: RefCell<SeededRandom>,
    ms: Cell<i64>,
    assignment: RefCell<Rc<Assignment>>,
    /// Also those of deleted topics.
    topic_names: RefCell<BTreeMap<TopicId, &'static str>>,
    /// The node that has the address of broker 0. The other one is not started again.
    node_of_broker_0: Cell<usize>,
    absence: RefCell<Option<Absence>>,
    clients: RefCell<Vec<Task>>,
}

impl World {
    pub(super) fn new(seed: u64, mistake: Option<Mistake>, is_scripted: bool) -> Rc<Self> {
        let mut random = SeededRandom::new(seed);
        let world = Rc::new_cyclic(|this| Self {
            storage: RefCell::default(),
            is_scripted,
            splits_shards: is_scripted || random.random(),
            nodes: Default::default(),
            this: this.clone(),
            mistake,
            random: RefCell::new(random),
            ms: Cell::new(0),
            assignment: RefCell::default(),
            topic_names: RefCell::default(),
            node_of_broker_0: Cell::new(0),
            absence: RefCell::default(),
            clients: RefCell::default(),
        });
        for name in [INPUT, OUTPUT, GroupShard::TOPIC, TransactionShard::TOPIC] {
            world.create_topic(name);
        }
        world.nodes.iter().for_each(|node| drop(node.assignment.replace(world.assignment())));
        world
    }

    pub(super) fn has(&self, mistake: Mistake) -> bool {
        self.mistake == Some(mistake)
    }

    pub(super) fn has_faults(&self) -> bool {
        !self.is_scripted && self.ms.get() < FAULTS_MS
    }

    pub(super) fn pick(&self, range: Range<usize>) -> usize {
        self.random.borrow_mut().random_range(range)
    }

    pub(super) fn one_in(&self, count: usize) -> bool {
        self.pick(0..count) == 0
    }

    pub(super) fn now(&self) -> Monotonic {
        Monotonic::from_millis(self.ms.get())
    }

    pub(super) fn time(&self) -> Timestamp {
        NOW.saturating_add(self.ms.get())
    }

    pub(super) async fn sleep(&self, ms: i64) {
        let end = self.ms.get() + ms;
        poll_fn(|_| if self.ms.get() < end { Poll::Pending } else { Poll::Ready(()) }).await;
    }

    /// The latest assignment.
    pub(super) fn assignment(&self) -> Rc<Assignment> {
        Rc::clone(&self.assignment.borrow())
    }

    /// What a node gets if it asks for the latest assignment.
    pub(super) fn read_assignment(&self, node: usize) -> Rc<Assignment> {
        if self.has(Mistake::DeletedByOldAssignment) {
            return Rc::clone(&self.nodes[node].assignment.borrow());
        }
        self.assignment()
    }

    pub(super) fn publish(&self, change: impl FnOnce(&mut Assignment)) {
        change(Rc::make_mut(&mut self.assignment.borrow_mut()));
    }

    pub(super) fn create_topic(&self, name: &'static str) {
        let mut names = self.topic_names.borrow_mut();
        let id = TopicId::from_u128(names.len() as u128 + 2);
        names.insert(id, name);
        self.publish(|it| it.create_topic(id, name));
    }

    /// No new owner fences those of a deleted topic, so the operator does.
    pub(super) fn delete_topic(&self, name: &str) {
        // By name, these claims would shut the next topic out, and hide what it inherits.
        if !self.has(Mistake::DeletesWithoutClaim) && !self.has(Mistake::StorageByName) {
            let (storage, assignment) =
                (Storage::new(self.this.upgrade().unwrap(), 0), self.assignment());
            for (partition, owner) in
                assignment.owners.iter().filter(|it| it.0.topic.as_str() == name)
            {
                let id = TopicIdPartition::new(owner.topic_id, partition.partition);
                storage.claim(id, owner.version + 1).unwrap();
            }
        }
        self.publish(|it| it.delete_topic(name));
    }

    pub(super) fn name_of(&self, partition: TopicIdPartition) -> TopicPartition {
        TopicPartition::new(self.topic_names.borrow()[&partition.topic_id], partition.partition)
    }

    /// The leader that a client finds. In a random run it asks any broker, which may lag.
    pub(super) fn find_leader(&self, partition: &TopicPartition) -> Option<i32> {
        if self.is_scripted {
            return self.assignment().leader(partition);
        }
        self.nodes[self.any_node()].assignment.borrow().leader(partition)
    }

    /// A request can still arrive after its sender has given it up, or was killed.
    pub(super) fn send(
        &self,
        broker: i32,
        api: ApiKey,
        version: i16,
        body: RequestKind,
    ) -> Connection {
        let (connection, mut request) = Connection::open(api, version, body);
        if self.has(Mistake::ServesClosedConnections) {
            request.socket.lose_close();
        }
        self.nodes[self.node_of(broker)].inbox.borrow_mut().push(request);
        connection
    }

    /// May suspend or kill a broker that uses a partition's storage, and move that partition.
    pub(super) fn interrupt(
        &self,
        node: usize,
        partition: &TopicPartition,
        on_kill: impl FnOnce(),
    ) {
        if !self.has_faults() || !self.one_in(100) {
            return;
        }
        if self.one_in(2) {
            self.move_partition(partition);
        }
        if self.one_in(3) {
            self.nodes[node].is_killed.set(true);
        } else {
            (0..self.pick(1..150)).for_each(|_| self.step());
        }
        if self.nodes[node].is_killed.get() {
            on_kill();
            self.stop(node);
        }
    }

    /// Ends the process that is running on this node.
    pub(super) fn stop(&self, node: usize) -> ! {
        self.nodes[node].is_killed.set(true);
        panic::resume_unwind(Box::new(Killed));
    }

    /// With threads, a request waits for the lock before each call. Its sender may give it up meanwhile.
    pub(super) async fn wait_for_lock(&self, node: usize) {
        if self.has_faults() && self.one_in(100) {
            self.sleep(self.pick(0..500) as i64).await;
        }
        while self.nodes[node].is_lock_held.get() {
            self.sleep(1).await;
        }
    }

    /// May move a partition away and back while a request waits, which leaves only a higher version.
    pub(super) async fn move_away_and_back(&self, partition: &TopicPartition) {
        if self.has_faults() && self.one_in(20) {
            self.publish(|it| it.assign(partition, it.leader(partition).unwrap()));
            self.sleep(self.pick(0..200) as i64).await;
        }
    }

    /// Starts broker 0 on its other node, which gets its address. The earlier process goes on.
    /// Returns that node.
    pub(super) fn start_second_process(&self) -> &Node {
        self.node_of_broker_0.set(NODES - 1 - self.node_of_broker_0.get());
        let node = &self.nodes[self.node_of(0)];
        node.is_killed.set(true);
        node.assignment.replace(self.assignment());
        node
    }

    pub(super) fn lose_power(&self) {
        self.nodes.iter().for_each(|node| node.is_killed.set(true));
        self.storage.borrow_mut().lose_power();
    }

    fn node_of(&self, broker: i32) -> usize {
        if broker == 0 { self.node_of_broker_0.get() } else { broker as usize }
    }

    fn any_node(&self) -> usize {
        self.node_of(self.pick(0..BROKERS as usize) as i32)
    }

    fn move_partition(&self, partition: &TopicPartition) {
        let distance = self.pick(1..BROKERS as usize) as i32;
        self.publish(|it| {
            it.assign(partition, (it.leader(partition).unwrap() + distance) % BROKERS);
        });
    }

    /// The requests that wait for this node meet their partitions again when it resumes.
    fn begin_absence(&self) {
        let (node, assignment) = (self.any_node(), self.assignment());
        let owned = assignment.owners.iter().filter(|(_, it)| it.broker == broker_of(node));
        let partitions: Vec<_> = owned.map(|(partition, _)| partition.clone()).collect();
        for partition in &partitions {
            self.move_partition(partition);
        }
        self.nodes[node].is_suspended.set(true);
        let end_ms = self.ms.get() + self.pick(300..2000) as i64;
        self.absence.replace(Some(Absence { node, end_ms, partitions }));
    }

    fn end_absence_if_due(&self) {
        let ended = self.absence.borrow_mut().take_if(|it| it.end_ms <= self.ms.get());
        let Some(Absence { node, partitions, .. }) = ended else { return };
        for partition in &partitions {
            self.publish(|it| it.assign(partition, broker_of(node)));
        }
        self.nodes[node].is_suspended.set(false);
        if self.one_in(2) {
            self.nodes[node].assignment.replace(self.assignment());
        }
    }

    fn inject_fault(&self) {
        match self.pick(0..2000) {
            0..24 => {
                let partitions: Vec<_> = self.assignment().owners.keys().cloned().collect();
                self.move_partition(&partitions[self.pick(0..partitions.len())]);
            }
            24..26 => self.nodes[self.pick(0..NODES)].is_killed.set(true),
            26..28 => self.lose_power(),
            28 => _ = self.start_second_process(),
            29..32 if self.absence.borrow().is_none() => self.begin_absence(),
            32..78 => self.storage.borrow_mut().land_late_write(self),
            _ => {}
        }
    }

    fn step(&self) {
        self.ms.set(self.ms.get() + STEP_MS);
        if self.has_faults() {
            self.inject_fault();
        }
        self.end_absence_if_due();
        poll_tasks(&mut self.clients.borrow_mut());
        for node in (0..NODES).filter(|_| !self.one_in(4)) {
            self.step_node(node);
        }
    }

    fn step_node(&self, index: usize) {
        let (node, broker) = (&self.nodes[index], broker_of(index));
        let Ok(mut process) = node.process.try_borrow_mut() else { return };
        if node.is_killed.get() || (process.is_none() && index != self.node_of(broker)) {
            *process = None;
            node.inbox.borrow_mut().clear();
            node.is_killed.set(!self.one_in(15));
            return;
        }
        if node.is_suspended.get() {
            return;
        }
        // The brokers read the assignment at different rates, so that one often lags far behind.
        let is_due = self.is_scripted || self.one_in(5 + 20 * broker as usize);
        if is_due && !node.lags.get() {
            node.assignment.replace(self.assignment());
        }
        let assignment = Rc::clone(&node.assignment.borrow());
        let waiting = node.inbox.borrow().len();
        let request = (waiting > 0).then(|| node.inbox.borrow_mut().remove(self.pick(0..waiting)));
        let process =
            process.get_or_insert_with(|| Process::new(self.this.upgrade().unwrap(), index));
        let step = AssertUnwindSafe(|| process.step(&assignment, request));
        if let Err(payload) = panic::catch_unwind(step)
            && !payload.is::<Killed>()
        {
            panic::resume_unwind(payload);
        }
    }

    /// Runs until the clients have ended, and each request has its response.
    pub(super) fn run_clients(&self, clients: Vec<Task>) {
        self.clients.replace(clients);
        let is_idle = |node: &Node| {
            node.inbox.borrow().is_empty() && node.process.borrow().iter().all(Process::is_idle)
        };
        while !self.clients.borrow().is_empty() || !self.nodes.iter().all(is_idle) {
            assert!(self.ms.get() < LIMIT_MS, "a client or a request waits for ever");
            self.step();
        }
    }

    /// Frees the processes, which refer to the world.
    pub(super) fn end(&self) {
        self.nodes.iter().for_each(|node| drop(node.process.take()));
    }
}

pub(super) const fn broker_of(node: usize) -> i32 {
    node as i32 % BROKERS
}

/// Returns how many records were copied.
pub(super) fn run(seed: u64, mistake: Option<Mistake>) -> usize {
    let world = World::new(seed, mistake, false);
    let inputs = Rc::default();
    world.run_clients(clients::produce_and_copy(&world, &inputs));
    // The check must read what the storage has, and not what a broker remembers.
    world.lose_power();
    world.run_clients(vec![Box::pin(clients::check(Rc::clone(&world), Rc::clone(&inputs)))]);
    world.end();
    inputs.iter().map(clients::Input::len).sum()
}
