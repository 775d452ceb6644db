//! The clock, the network, the assignment and the faults of a run. A run fails by panicking.
//!
//! Everything runs on one thread. To suspend a broker inside an operation of the storage, that
//! operation runs further steps of the world, which skip the broker.

use super::server::Process;
use super::storage::Contents;
use super::{Mistake, clients};
use crate::replica::NOW;
use kafka_coordination::broker::{GroupShard, Shard, TransactionShard};
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, RequestHeader, RequestKind, ResponseKind,
};
use kafka_coordination::{Monotonic, SeededRandom, Timestamp, TopicId, TopicPartition};
use rand::RngExt;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::Range;
use std::panic::{self, AssertUnwindSafe};
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::task::{Context, Poll, Waker};

pub(super) const BROKERS: i32 = 3;
/// The partition count of both internal topics, and of the two others.
pub(super) const SHARDS: u32 = 2;
pub(super) const INPUT: &str = "input";
pub(super) const OUTPUT: &str = "output";
const STEP_MS: i64 = 5;
const FAULTS_MS: i64 = 15_000;
/// Far less than the timeout of a transaction, so that no timeout ends one that hangs.
const LIMIT_MS: i64 = 120_000;

#[derive(Clone, Copy, PartialEq)]
pub(super) struct Owner {
    pub(super) broker: i32,
    /// It rises with each move of the partition.
    pub(super) version: u32,
}

/// A partition of `__consumer_offsets` also stands for that of `__transaction_state`.
pub(super) type Assignment = BTreeMap<TopicPartition, Owner>;

fn assignment_key(partition: &TopicPartition) -> TopicPartition {
    match partition.topic.as_str() {
        TransactionShard::TOPIC => TopicPartition::new(GroupShard::TOPIC, partition.partition),
        _ => partition.clone(),
    }
}

pub(super) struct Request {
    pub(super) header: RequestHeader,
    pub(super) body: RequestKind,
    pub(super) connection: Sender<ResponseKind>,
}

pub(super) type Task = Pin<Box<dyn Future<Output = ()>>>;

/// Polls each task once, and removes those that have ended.
pub(super) fn poll_tasks(tasks: &mut Vec<Task>) {
    tasks.retain_mut(|task| {
        task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending()
    });
}

/// Returns `None` if the sender is dropped, or once the receiver `gives_up`.
pub(super) async fn receive<T>(receiver: Receiver<T>, gives_up: impl Fn() -> bool) -> Option<T> {
    poll_fn(|_| match receiver.try_recv() {
        Err(TryRecvError::Empty) if !gives_up() => Poll::Pending,
        result => Poll::Ready(result.ok()),
    })
    .await
}

/// What a broker unwinds with if it is killed inside an operation of the storage.
struct Killed;

struct Node {
    /// It is borrowed while the broker runs or is suspended.
    process: RefCell<Option<Process>>,
    is_killed: Cell<bool>,
    /// The assignment as the broker has last read it, also before a restart.
    assignment: RefCell<Rc<Assignment>>,
    /// The requests that are on their way. They arrive in any order.
    inbox: RefCell<Vec<Request>>,
}

pub(super) struct World {
    pub(super) image: ClusterImage,
    pub(super) storage: RefCell<Contents>,
    this: Weak<Self>,
    mistake: Option<Mistake>,
    random: RefCell<SeededRandom>,
    ms: Cell<i64>,
    assignment: RefCell<Rc<Assignment>>,
    nodes: [Node; BROKERS as usize],
    clients: RefCell<Vec<Task>>,
}

impl World {
    fn new(seed: u64, mistake: Option<Mistake>) -> Rc<Self> {
        let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(1));
        let mut assignment = Assignment::new();
        for (id, topic) in (2..).zip([INPUT, OUTPUT, GroupShard::TOPIC, TransactionShard::TOPIC]) {
            delta.create_topic(TopicId::from_u128(id), topic);
            for index in 0..SHARDS.cast_signed() {
                delta.add_partition(TopicId::from_u128(id), index, &[index]);
                let key = assignment_key(&TopicPartition::new(topic, index));
                assignment.insert(key, Owner { broker: index, version: 0 });
            }
        }
        image.apply(&delta).unwrap();
        let assignment = RefCell::new(Rc::new(assignment));
        Rc::new_cyclic(|this| Self {
            image,
            storage: RefCell::default(),
            this: this.clone(),
            mistake,
            random: RefCell::new(SeededRandom::new(seed)),
            ms: Cell::new(0),
            nodes: std::array::from_fn(|_| Node {
                process: RefCell::new(None),
                is_killed: Cell::new(false),
                assignment: assignment.clone(),
                inbox: RefCell::default(),
            }),
            assignment,
            clients: RefCell::default(),
        })
    }

    pub(super) fn has(&self, mistake: Mistake) -> bool {
        self.mistake == Some(mistake)
    }

    pub(super) fn has_faults(&self) -> bool {
        self.ms.get() < FAULTS_MS
    }

    pub(super) fn pick(&self, range: Range<usize>) -> usize {
        self.random.borrow_mut().random_range(range)
    }

    pub(super) fn one_in(&self, count: usize) -> bool {
        self.pick(0..count) == 0
    }

    pub(super) fn any_broker(&self) -> i32 {
        self.pick(0..self.nodes.len()) as i32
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

    pub(super) fn assignment_at(&self, broker: i32) -> Rc<Assignment> {
        Rc::clone(&self.node(broker).assignment.borrow())
    }

    /// The leader of a partition, as far as `broker` knows.
    pub(super) fn leader_at(&self, broker: i32, partition: &TopicPartition) -> i32 {
        self.assignment_at(broker)[&assignment_key(partition)].broker
    }

    /// A request can still arrive after its sender has given it up, or was killed.
    pub(super) fn send(
        &self,
        broker: i32,
        api: ApiKey,
        version: i16,
        body: RequestKind,
    ) -> Receiver<ResponseKind> {
        let header = RequestHeader::default().with_request_api_key(api as i16);
        let (header, (connection, response)) =
            (header.with_request_api_version(version), mpsc::channel());
        self.node(broker).inbox.borrow_mut().push(Request { header, body, connection });
        response
    }

    /// May suspend or kill a broker that uses a partition's storage, and move that partition.
    pub(super) fn interrupt(
        &self,
        broker: i32,
        partition: &TopicPartition,
        on_kill: impl FnOnce(),
    ) {
        if !self.has_faults() || !self.one_in(100) {
            return;
        }
        if self.one_in(2) {
            self.move_partition(&assignment_key(partition));
        }
        if self.one_in(3) {
            self.node(broker).is_killed.set(true);
        } else {
            (0..self.pick(1..150)).for_each(|_| self.step());
        }
        if self.node(broker).is_killed.get() {
            on_kill();
            panic::resume_unwind(Box::new(Killed));
        }
    }

    /// With threads, a request waits for the lock between two of its calls. Its partition may move away
    /// and back meanwhile, which leaves only a higher version.
    pub(super) async fn wait_for_lock(&self, partition: &TopicPartition) {
        if self.has_faults() && self.one_in(20) {
            let key = assignment_key(partition);
            Rc::make_mut(&mut self.assignment.borrow_mut()).get_mut(&key).unwrap().version += 2;
            self.sleep(self.pick(0..200) as i64).await;
        }
    }

    fn node(&self, broker: i32) -> &Node {
        &self.nodes[broker as usize]
    }

    fn move_partition(&self, key: &TopicPartition) {
        let mut assignment = self.assignment.borrow_mut();
        let owner = Rc::make_mut(&mut assignment).get_mut(key).unwrap();
        owner.broker = (owner.broker + self.pick(1..self.nodes.len()) as i32) % BROKERS;
        owner.version += 1;
    }

    fn lose_power(&self) {
        self.nodes.iter().for_each(|node| node.is_killed.set(true));
        self.storage.borrow_mut().lose_power(self);
    }

    fn inject_fault(&self) {
        match self.pick(0..1000) {
            0..15 => {
                let keys: Vec<_> = self.assignment.borrow().keys().cloned().collect();
                self.move_partition(&keys[self.pick(0..keys.len())]);
            }
            15 => self.node(self.any_broker()).is_killed.set(true),
            16 => self.lose_power(),
            17..40 => self.storage.borrow_mut().land_late_write(self),
            _ => {}
        }
    }

    fn step(&self) {
        self.ms.set(self.ms.get() + STEP_MS);
        if self.has_faults() {
            self.inject_fault();
        }
        poll_tasks(&mut self.clients.borrow_mut());
        for broker in (0..BROKERS).filter(|_| !self.one_in(4)) {
            self.step_broker(broker);
        }
    }

    fn step_broker(&self, broker: i32) {
        let node = self.node(broker);
        let Ok(mut process) = node.process.try_borrow_mut() else { return };
        if node.is_killed.get() {
            *process = None;
            node.inbox.borrow_mut().clear();
            node.is_killed.set(!self.one_in(15));
            return;
        }
        // The brokers read the assignment at different rates, so that one often lags far behind.
        if self.one_in(5 + 20 * broker as usize) {
            node.assignment.replace(Rc::clone(&self.assignment.borrow()));
        }
        let waiting = node.inbox.borrow().len();
        let request = (waiting > 0).then(|| node.inbox.borrow_mut().remove(self.pick(0..waiting)));
        let process =
            process.get_or_insert_with(|| Process::new(self.this.upgrade().unwrap(), broker));
        if let Err(payload) = panic::catch_unwind(AssertUnwindSafe(|| process.step(request)))
            && !payload.is::<Killed>()
        {
            panic::resume_unwind(payload);
        }
    }

    /// Runs until the clients have ended, and each request has its response.
    fn run_clients(&self, clients: Vec<Task>) {
        self.clients.replace(clients);
        let is_idle = |node: &Node| {
            node.inbox.borrow().is_empty() && node.process.borrow().iter().all(Process::is_idle)
        };
        while !self.clients.borrow().is_empty() || !self.nodes.iter().all(is_idle) {
            assert!(self.ms.get() < LIMIT_MS, "a client or a request waits for ever");
            self.step();
        }
    }
}

/// Returns how many records were copied.
pub(super) fn run(seed: u64, mistake: Option<Mistake>) -> usize {
    let world = World::new(seed, mistake);
    let inputs = Rc::default();
    world.run_clients(clients::produce_and_copy(&world, &inputs));
    // The check must read what the storage has, and not what a broker remembers.
    world.lose_power();
    world.run_clients(vec![Box::pin(clients::check(Rc::clone(&world), Rc::clone(&inputs)))]);
    // The processes refer to the world.
    world.nodes.iter().for_each(|node| drop(node.process.take()));
    inputs.iter().map(clients::Input::len).sum()
}
