//! One process of the example, without its threads and sockets.

use crate::disk::{Coverage, SimulatedDisk, count};
use crate::file::FileStore;
use crate::host::{Host, Inputs};
use crate::requests::{APIS, Request};
use crate::store::{self, Changes, Completion, Job, Rows, Store, WriteError};
use crate::topics::{Change, Topics};
use kafka_coordination::group::GroupConfig;
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, RequestHeader, RequestKind, ResponseKind,
};
use kafka_coordination::{Clock, ErrorCode, Monotonic, SeededRandom, Timestamp};
use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver};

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
        Self { time, groups, topics, possible_rows, coverage: Rc::clone(coverage), mistake }
    }

    pub(crate) fn now(&self) -> i64 {
        self.time.load(Relaxed)
    }

    pub(crate) fn start(&self, seed: u64) -> io::Result<Broker> {
        let topics = Topics::load(FileStore::new(self.topics.clone(), 100, true))?;
        let config = GroupConfig::default()
            .with_initial_rebalance_delay_ms(500)
            .with_consumer_session_timeout_ms(SESSION_TIMEOUT_MS, (10_000, 60_000));
        let clock = Box::new(ProcessClock(Arc::clone(&self.time), self.now()));
        let inputs =
            Inputs { clock, random: Box::new(SeededRandom::new(seed)), image: topics.image() };
        let (writer, jobs) = mpsc::channel();
        let store = ObservedStore {
            file: FileStore::new(self.groups.clone(), 500, true),
            disk: self.groups.clone(),
            coverage: Rc::clone(&self.coverage),
            possible_rows: Rc::clone(&self.possible_rows),
            mistake: self.mistake,
            has_downgraded: false,
        };
        Ok(Broker {
            host: Host::new(config, inputs, writer),
            topics,
            store,
            jobs,
            completion: None,
        })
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
    store::records(rows).unwrap().iter().any(|(_, value)| value.is_none())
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
        let records = store::records(&rows)?.into_iter();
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

pub(crate) struct Broker {
    pub(crate) host: Host<ClusterImage>,
    topics: Topics<FileStore<SimulatedDisk>>,
    pub(crate) store: ObservedStore,
    jobs: Receiver<Job>,
    /// A result that the writer has sent, and the host has not received.
    completion: Option<Completion>,
}

impl Broker {
    /// Sends a request of the newest version that has topic names.
    pub(crate) fn send(
        &mut self,
        key: ApiKey,
        body: impl Into<RequestKind>,
    ) -> Receiver<ResponseKind> {
        let (_, versions) = APIS.into_iter().find(|it| it.0 == key).unwrap();
        let header = RequestHeader::default().with_request_api_version(9.min(*versions.end()));
        let (reply, response) = mpsc::channel();
        let request = Request { header, body: body.into(), client: [127, 0, 0, 1].into() };
        self.host.request(request, reply);
        response
    }

    /// Executes a job, or passes the host its result. An error ends the process.
    pub(crate) fn step_writer(&mut self) -> io::Result<()> {
        if let Some(completion) = self.completion.take() {
            return self.host.completed(completion);
        }
        self.completion = self.jobs.try_recv().ok().map(|job| job.execute(&mut self.store));
        Ok(())
    }

    pub(crate) fn change(
        &mut self,
        name: &str,
        change: Change,
    ) -> io::Result<Result<(), ErrorCode>> {
        let result = self.topics.change(name, change)?;
        Ok(result.map(|changes| self.host.image_changed(self.topics.image(), &changes)))
    }
}
