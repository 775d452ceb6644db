//! The logs of the coordinators: topics of one partition that the broker writes, and clients only read.
//!
//! A coordinator opens its log when it is first asked for. What it appends is in the log when the call returns, and
//! replicated too, for there is one broker.

use crate::batch::Batch;
use crate::broker::{Broker, lock};
use crate::compression::invalid;
use crate::console::Trouble;
use crate::log::{self, Isolation, Log, Wish};
use crate::server::aside;
use crate::storage::Priority;
use crate::topics::{Topic, Topics};
use kafka_coordination::ErrorCode;
use kafka_coordination::fetch::Change;
use kafka_coordination::producer::{Guard, Origin, RecordBatch};
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex};

/// The log of the groups and their offsets.
pub(crate) const GROUPS: &str = "__consumer_offsets";
/// The log of the transactions.
pub(crate) const TRANSACTIONS: &str = "__transaction_state";

/// The only partition of such a topic.
pub(crate) const PARTITION: i32 = 0;
/// How many bytes are read at once.
const READ: usize = 1 << 20;

/// A full log is compacted once one part in so many of it is new.
const NEW_SHARE: usize = 8;

static STAYS_FULL: Trouble = Trouble::new();

/// Whether a topic is the log of a coordinator.
pub(crate) fn is_internal(topic: &str) -> bool {
    matches!(topic, GROUPS | TRANSACTIONS)
}

/// What was appended to the log of a coordinator since it was last compacted for lack of room.
#[derive(Debug, Default)]
struct Backlog {
    bytes: usize,
    /// Whether any of it has deleted or ended something.
    has_releases: bool,
}

/// Decides when the logs of the coordinators are compacted ahead of their schedule. Most of such a
/// log is usually obsolete, so that is how a full one gets room again.
#[derive(Debug, Default)]
pub(crate) struct Reclaimer {
    groups: Mutex<Backlog>,
    transactions: Mutex<Backlog>,
    /// Held during any compaction of these logs, so that a write can wait for its result.
    pub(crate) turn: Mutex<()>,
}

impl Reclaimer {
    fn backlog(&self, topic: &str) -> &Mutex<Backlog> {
        if topic == GROUPS { &self.groups } else { &self.transactions }
    }

    /// Compacts the logs if that is worth its cost, for a write of this priority that lacks room.
    /// Without a write, anything new is worth it.
    pub(crate) fn run(&self, broker: &Broker, write: Option<Priority>) {
        let topics = broker.topics();
        for it in [GROUPS, TRANSACTIONS].into_iter().filter_map(|it| InternalLog::find(&topics, it))
        {
            aside(usize::MAX, || {
                let _turn = lock(&self.turn);
                let size = lock(&it.log).size();
                let mut backlog = lock(self.backlog(&it.topic.name));
                let is_worth_it = match write {
                    None => true,
                    Some(Priority::Normal) if backlog.has_releases => true,
                    Some(_) => backlog.bytes >= size / NEW_SHARE,
                };
                if is_worth_it && backlog.bytes > 0 {
                    *backlog = Backlog::default();
                    drop(backlog);
                    if let Err(error) = log::reclaim(&it.log, broker.timestamp()) {
                        STAYS_FULL
                            .tell(format_args!("{} is not compacted: {error}", it.topic.name));
                        // So that the next scheduled check tries again.
                        lock(self.backlog(&it.topic.name)).bytes += 1;
                    }
                }
            });
        }
    }
}

/// The log of a coordinator.
#[derive(Clone, Debug)]
pub(crate) struct InternalLog {
    topic: Arc<Topic>,
    log: Arc<Mutex<Log>>,
}

impl InternalLog {
    /// Finds the log, if it has been created.
    pub(crate) fn find(topics: &Topics, name: &str) -> Option<Self> {
        let topic = Arc::clone(topics.by_name(name)?);
        let log = Arc::clone(topic.log(PARTITION)?);
        Some(Self { topic, log })
    }

    /// Finds the log, or creates it. No coordinator may be locked, since groups are told of each new topic.
    pub(crate) fn open(broker: &Broker, name: &str) -> Result<Self, ErrorCode> {
        if let Some(found) = Self::find(&broker.topics(), name) {
            return Ok(found);
        }
        match broker.create_topic(name, 1) {
            // If it exists now, another request has been faster.
            Ok(_) | Err(ErrorCode::TopicAlreadyExists) => {}
            Err(error) => return Err(error),
        }
        Self::find(&broker.topics(), name).ok_or(ErrorCode::CoordinatorNotAvailable)
    }

    /// Appends a batch; the offsets that it has. If it is of a transaction, the guard shows that the transaction may start
    /// here.
    pub(crate) fn append(
        &self,
        broker: &Broker,
        batch: Batch,
        guard: Option<Guard>,
    ) -> Result<Range<i64>, ErrorCode> {
        let (header, bytes) = (batch.header, batch.bytes().len());
        let priority = if header.is_control { Priority::Release } else { batch.priority };
        if !lock(&self.log).has_room(bytes) {
            broker.reclaimer.run(broker, Some(priority));
        }
        let appended =
            lock(&self.log).append(batch, Origin::Coordinator, guard, broker.timestamp());
        let appended = appended.map_err(|refusal| refusal.code)?;
        let mut backlog = lock(broker.reclaimer.backlog(&self.topic.name));
        backlog.bytes += bytes;
        backlog.has_releases |= priority == Priority::Release;
        drop(backlog);
        broker.appended(&self.topic, PARTITION, appended);
        if header.is_control {
            broker.partition_changed(&self.topic, PARTITION, Change::LastStableOffset);
        }
        let start = appended.base_offset;
        Ok(start..start + i64::from(header.last_offset_delta) + 1)
    }

    /// Reads the log from its start to its end, batch by batch. An error names the segment.
    pub(crate) fn read(
        &self,
        broker: &Broker,
        mut each: impl FnMut(&RecordBatch<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut offset = lock(&self.log).start();
        let bytes = lock(&self.log).size();
        *lock(broker.reclaimer.backlog(&self.topic.name)) = Backlog { bytes, has_releases: false };
        loop {
            let isolation = Isolation::Uncommitted;
            let wish = Wish { offset, max_bytes: READ, at_least_one: true, isolation };
            let Ok(read) = lock(&self.log).read(wish) else { return Ok(()) };
            if read.size == 0 {
                return Ok(());
            }
            for mut rest in read.records.iter().map(|piece| &piece[..]) {
                while !rest.is_empty() {
                    let (batch, behind) = RecordBatch::read_first(rest).map_err(invalid)?;
                    let base = batch.header().base_offset;
                    each(&batch).map_err(|error| lock(&self.log).damaged_at(base, error))?;
                    offset = batch.header().last_offset() + 1;
                    rest = behind;
                }
            }
        }
    }
}
