//! One process of the example, without its threads and sockets.

use crate::disk::{Coverage, SimulatedDisk, count};
use crate::file::FileStore;
use crate::fixture::{CLIENT, decode, encode};
use crate::groups::{Completion, Host, Job};
use crate::released;
use crate::released::store::records;
use crate::store::{Changes, Rows, Store, WriteError};
use crate::topics::{Change, Topics};
use kafka_coordination::group::GroupConfig;
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::dispatch::RequestOrder;
use kafka_coordination::wire::kafka_protocol::messages::{ApiKey, RequestKind, ResponseKind};
use kafka_coordination::wire::{Preamble, decode_request};
use kafka_coordination::{Clock, ErrorCode, Monotonic, SeededRandom, Timestamp};
use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver, TryRecvError};

pub(crate) const SESSION_TIMEOUT_MS: i32 = 15_000;

/// A mistake that is planted in the store, to show that the checks can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mistake {
    DropsTombstoneOfDowngrade,
    CommitsBeforeSync,
    ReportsFailureAsSuccess,
}

/// The wall clock, and its time at the start of the process.
struct ProcessClock(Arc<AtomicI64>, i64);

impl Clock for ProcessClock {
    fn monotonic(&self) -> Monotonic {
        Monotonic::from_millis(self.0.load(Relaxed) - self.1)
    }

    fn timestamp(&self) -> Timestamp {
        Timestamp::from_millis(self.0.load(Relaxed))
    }
}

/// What outlives a process.
pub(crate) struct Machine {
    pub(crate) time: Arc<AtomicI64>,
    pub(crate) groups: SimulatedDisk,
    pub(crate) topics: SimulatedDisk,
    pub(crate) coverage: Coverage,
    /// Whether the next process writes a table without the marker row.
    pub(crate) is_released: bool,
    possible_rows: Rc<RefCell<Vec<Rows>>>,
    mistake: Option<Mistake>,
}

impl Machine {
    pub(crate) fn new(seed: u64, mistake: Option<Mistake>, coverage: &Coverage) -> Self {
        let groups = SimulatedDisk::new(seed + 1, coverage);
        groups.0.borrow_mut().skips_syncs = mistake == Some(Mistake::CommitsBeforeSync);
        let topics = SimulatedDisk::new(seed + 2, coverage);
        let time = Arc::new(AtomicI64::new(1_700_000_000_000));
        let possible_rows = Rc::new(RefCell::new(vec![Rows::new()]));
        let coverage = Rc::clone(coverage);
        Self { time, groups, topics, coverage, is_released: false, possible_rows, mistake }
    }

    pub(crate) fn now(&self) -> i64 {
        self.time.load(Relaxed)
    }

    pub(crate) fn start(&self, seed: u64) -> io::Result<Broker> {
        let topics = Topics::load(FileStore::new(self.topics.clone(), 100, true))?;
        let config = GroupConfig::default()
            .with_initial_rebalance_delay_ms(500)
            .with_consumer_session_timeout_ms(SESSION_TIMEOUT_MS, (10_000, 60_000));
        let clock = ProcessClock(Arc::clone(&self.time), self.now());
        let (image, random) = (topics.image(), SeededRandom::new(seed));
        let program = if self.is_released {
            let (clock, random, (writer, jobs)) =
                (Box::new(clock), Box::new(random), mpsc::channel());
            let inputs = released::host::Inputs { clock, random, image };
            Program::Released(released::host::Host::new(config, inputs, writer).into(), jobs, None)
        } else {
            let (writer, jobs) = mpsc::channel();
            Program::Current(Host::new(config, image, random, clock, writer)?.into(), jobs, None)
        };
        let store = ObservedStore {
            file: FileStore::new(self.groups.clone(), 500, true),
            disk: self.groups.clone(),
            coverage: Rc::clone(&self.coverage),
            possible_rows: Rc::clone(&self.possible_rows),
            mistake: self.mistake,
            has_downgraded: false,
        };
        let order = RequestOrder::new(seed);
        let mut broker = Broker { program, order, image: topics.image(), topics, store };
        broker.poll();
        Ok(broker)
    }
}

pub(crate) struct ObservedStore {
    file: FileStore<SimulatedDisk>,
    disk: SimulatedDisk,
    coverage: Coverage,
    /// What a load may return: one state, or two after an unknown outcome.
    possible_rows: Rc<RefCell<Vec<Rows>>>,
    mistake: Option<Mistake>,
    /// Whether the last write was that of a downgrade.
    pub(crate) has_downgraded: bool,
}

fn has_tombstone(rows: &Rows) -> bool {
    records(rows).unwrap().iter().any(|(_, value)| value.is_none())
}

impl ObservedStore {
    fn observe(&self, changes: &Changes, result: &Result<(), WriteError>) {
        let mut possible = self.possible_rows.borrow_mut();
        assert_eq!(possible.len(), 1, "a write follows an unknown outcome without a load");
        let mut rows = possible[0].clone();
        for (key, row) in changes.clone() {
            match row {
                Some(row) => rows.insert(key, row),
                None => rows.remove(&key),
            };
        }
        match result {
            Ok(()) => possible[0] = rows,
            Err(WriteError::NotStored(_)) => count(&self.coverage, "a write that is not stored"),
            Err(WriteError::Unknown(_)) => {
                count(&self.coverage, "an unknown outcome");
                possible.push(rows);
            }
        }
    }
}

impl Store for ObservedStore {
    fn load(&mut self) -> io::Result<Rows> {
        let rows = self.file.load()?;
        let possible = self.possible_rows.replace(vec![rows.clone()]);
        // A planted mistake has to show in what the consumers get.
        assert!(self.mistake.is_some() || possible.contains(&rows), "a load returns wrong rows");
        if has_tombstone(&rows) {
            count(&self.coverage, "a load after a downgrade");
        }
        if self.mistake != Some(Mistake::DropsTombstoneOfDowngrade) {
            return Ok(rows);
        }
        let records = records(&rows)?.into_iter();
        let rows = records.filter_map(|(key, it)| Some((key.into(), [&[0; 8], it?].concat())));
        Ok(rows.collect())
    }

    fn write(&mut self, changes: &Changes) -> Result<(), WriteError> {
        let rows = changes.iter().filter_map(|(key, row)| Some((key.clone(), row.clone()?)));
        self.has_downgraded = has_tombstone(&rows.collect());
        let newest = self.disk.0.borrow().newest;
        let mut result = self.file.write(changes);
        if self.disk.0.borrow().newest != newest {
            count(&self.coverage, "a compaction");
        }
        if self.mistake == Some(Mistake::ReportsFailureAsSuccess) {
            result = Ok(());
        }
        self.observe(changes, &result);
        result
    }
}

impl released::store::Store for ObservedStore {
    fn load(&mut self) -> io::Result<Rows> {
        Store::load(self)
    }

    fn write(&mut self, changes: &Changes) -> Result<(), released::store::WriteError> {
        Store::write(self, changes).map_err(|error| match error {
            WriteError::NotStored(error) => released::store::WriteError::NotStored(error),
            WriteError::Unknown(error) => released::store::WriteError::Unknown(error),
        })
    }
}

/// A host, its jobs, and a result that the writer has sent and the host has not received.
enum Program {
    Current(Box<Host<ProcessClock>>, Receiver<Job>, Option<Completion>),
    Released(
        Box<released::host::Host<ClusterImage>>,
        Receiver<released::store::Job>,
        Option<released::store::Completion>,
    ),
}

/// A response that a client waits for.
#[derive(Debug)]
pub(crate) enum Response {
    Frame(Preamble, Receiver<Bytes>),
    Message(Receiver<ResponseKind>),
}

impl Response {
    pub(crate) fn try_recv(&self) -> Result<ResponseKind, TryRecvError> {
        match self {
            Self::Frame(request, frames) => frames.try_recv().map(|it| decode(*request, it)),
            Self::Message(messages) => messages.try_recv(),
        }
    }
}

pub(crate) struct Broker {
    program: Program,
    /// Each request has a connection of its own.
    order: RequestOrder,
    pub(crate) image: ClusterImage,
    topics: Topics<FileStore<SimulatedDisk>>,
    pub(crate) store: ObservedStore,
}

impl Broker {
    pub(crate) fn poll(&mut self) {
        match &mut self.program {
            Program::Current(host, ..) => _ = host.poll().unwrap(),
            Program::Released(host, ..) => _ = host.handle_timeouts(),
        }
    }

    pub(crate) fn send(&mut self, key: ApiKey, body: impl Into<RequestKind>) -> Response {
        let frame = encode(key, body);
        let response = match &mut self.program {
            Program::Current(host, ..) => {
                assert!(host.apis().iter().any(|it| it.0 == key as i16));
                let (preamble, (reply, frames)) =
                    (Preamble::read(&frame).unwrap(), mpsc::channel());
                host.request(frame, CLIENT, &self.order.accept(), reply);
                Response::Frame(preamble, frames)
            }
            Program::Released(host, ..) => {
                let ((header, body), (reply, messages)) =
                    (decode_request(frame).unwrap(), mpsc::channel());
                host.request(released::requests::Request { header, body, client: CLIENT }, reply);
                Response::Message(messages)
            }
        };
        self.poll();
        response
    }

    /// Executes a job, or passes the host its result. An error ends the process.
    pub(crate) fn step_writer(&mut self) -> io::Result<()> {
        match &mut self.program {
            Program::Current(host, jobs, completion) => match completion.take() {
                Some(completion) => host.completed(completion)?,
                None => *completion = jobs.try_recv().ok().map(|it| it.execute(&mut self.store)),
            },
            Program::Released(host, jobs, completion) => match completion.take() {
                Some(completion) => host.completed(completion)?,
                None => *completion = jobs.try_recv().ok().map(|it| it.execute(&mut self.store)),
            },
        }
        self.poll();
        Ok(())
    }

    pub(crate) fn change(
        &mut self,
        name: &str,
        change: Change,
    ) -> io::Result<Result<(), ErrorCode>> {
        let result = self.topics.change(name, change)?;
        self.image = self.topics.image();
        let result = result.map(|changes| match &mut self.program {
            Program::Current(host, ..) => host.image_changed(self.topics.image(), &changes),
            Program::Released(host, ..) => host.image_changed(self.topics.image(), &changes),
        });
        self.poll();
        Ok(result)
    }
}
