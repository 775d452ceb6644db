//! A log under test, the operations on it, and a model of its acknowledged records.

use crate::args::Args;
use crate::config::{BrokerDefaults, ConfigOverrides, TopicConfig};
use crate::log::compaction::{CompactionTrigger, Round, compact, reclaim};
use crate::log::tests::leader::parse;
use crate::log::tests::simulation::history::{Batch, History, Value};
use crate::log::{LastShutdown, Log, LogContext};
use crate::records::Codec;
use crate::storage::disk::injection::{self, Loss};
use crate::sync::lock;
use crate::tests::crash::Directory;
use kafka_coordination::broker::{Appended, IsolationLevel};
use kafka_coordination::producer::{Content, MarkerKind, RecordBatch};
use kafka_coordination::{ErrorCode, Timestamp};
use std::collections::HashSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of distinct keys.
pub(super) const KEY_COUNT: u8 = 12;

pub(super) const DELETE_RETENTION_MS: i64 = 100;
pub(super) const RETENTION_MS: i64 = 250;

#[derive(Clone, Debug)]
pub(super) enum Step {
    Write {
        producer: i64,
        records: Vec<(u8, Value)>,
    },
    EndTransaction {
        producer: i64,
        commits: bool,
    },
    /// Resends the last batches, as after a lost response.
    Retry {
        producer: i64,
    },
    Compact,
    /// Compaction for lack of space.
    ReclaimSpace,
    /// Compaction with concurrent steps: before the first new segment is written, and after.
    CompactConcurrently(Vec<Self>, Vec<Self>),
    EnforceRetention,
    /// A clean shutdown and a start.
    ShutDown,
    /// Deletes the given percentage of the log's offsets, from its start.
    DeleteRecords(i64),
    AdvanceTime(i64),
    Restart,
    /// Crashes the process after this many file operations.
    CrashAfter(usize),
    /// `FailIo(n, m)` lets `n` file operations succeed and the next `m` fail, without a crash.
    FailIo(usize, usize),
}

/// A batch that a producer has sent, or a marker.
#[derive(Clone, Debug)]
pub(super) enum Append {
    Records(i64, Vec<(u8, Value)>),
    Marker(i64, bool),
}

/// A log under test, and the model of the records that it has acknowledged.
pub(super) struct Fixture {
    pub(super) directory: Option<Directory>,
    pub(super) context: LogContext,
    topic_config: TopicConfig,
    pub(super) log: Mutex<Log>,
    /// Whether an injected I/O error simulates a crash, and whether any `Step::FailIo` has run.
    crashes: bool,
    may_fail: bool,
    pub(super) now: i64,
    history: History,
    /// The highest log start offset so far. What retention deleted may reappear after a restart.
    max_log_start: i64,
    /// Records below this offset were deleted by a client, and must not reappear.
    deleted_until: i64,
    /// Records below this offset must survive a power failure.
    flushed_until: i64,
    /// What the next restart loses. Afterwards the fixture can only be checked.
    pub(super) power_failure: Option<Loss>,
}

pub(super) fn config(has_delete_policy: bool) -> LogContext {
    let mut context = LogContext::default();
    let config = &mut context.config.topic;
    (config.compact, config.delete, config.segment_bytes) = (true, has_delete_policy, 400);
    (config.retention_ms, config.delete_retention_ms) = (Some(RETENTION_MS), DELETE_RETENTION_MS);
    config.min_cleanable_dirty_ratio = 0.0;
    context
}

impl Fixture {
    pub(super) fn new(context: LogContext, has_files: bool, compression: &str) -> Self {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let name = format!("compaction-{}", COUNT.fetch_add(1, Ordering::Relaxed));
        let directory = has_files.then(|| Directory::new(&name).unwrap());
        let overrides =
            ConfigOverrides::from([("compression.type".to_owned(), compression.to_owned())]);
        let topic_config =
            TopicConfig::new(&BrokerDefaults::of(&Args::default()), overrides).unwrap();
        let log = Mutex::new(Log::in_memory(&context));
        let mut fixture = Self {
            directory,
            context,
            topic_config,
            log,
            crashes: true,
            may_fail: false,
            now: 1_000_000,
            history: History::default(),
            max_log_start: 0,
            deleted_until: 0,
            flushed_until: 0,
            power_failure: None,
        };
        fixture.restart();
        fixture
    }

    pub(super) fn time(&self) -> Timestamp {
        Timestamp::from_millis(self.now)
    }

    pub(super) fn step(&mut self, step: Step) {
        match step {
            Step::Write { producer, records } => self.send(Append::Records(producer, records)),
            Step::EndTransaction { producer, commits } => {
                self.send(Append::Marker(producer, commits));
            }
            Step::Retry { producer } => self.retry(producer),
            Step::Compact => {
                let compacted = compact(&self.log, self.time());
                assert!(compacted.is_ok() || self.may_have_failed(), "{compacted:?}");
            }
            Step::ReclaimSpace => {
                let reclaimed = reclaim(&self.log, self.time());
                assert!(reclaimed.is_ok() || self.may_have_failed(), "{reclaimed:?}");
            }
            Step::CompactConcurrently(before, after) => self.compact_concurrently(before, after),
            Step::EnforceRetention => {
                let result = lock(&self.log).enforce_retention(self.time());
                assert!(result.is_ok() || self.may_have_failed(), "{result:?}");
            }
            Step::DeleteRecords(percent) => self.delete(percent),
            Step::AdvanceTime(ms) => self.now += ms,
            Step::Restart => self.restart(),
            Step::ShutDown => {
                let closed = lock(&self.log).shut_down();
                assert!(closed.is_ok() || self.may_have_failed(), "{closed:?}");
                if closed.is_ok() {
                    self.flushed_until = self.end();
                }
                self.restart_after(if closed.is_ok() {
                    LastShutdown::Clean
                } else {
                    LastShutdown::Unclean
                });
            }
            Step::CrashAfter(operations) => {
                if self.directory.is_some() {
                    self.crashes = true;
                    injection::crash_after(operations);
                }
            }
            Step::FailIo(after, count) => {
                (self.crashes, self.may_fail) = (false, true);
                injection::fail_after(after, count);
            }
        }
        self.max_log_start = self.max_log_start.max(lock(&self.log).start());
        if self.crashes && injection::is_failing() {
            injection::clear();
            self.restart();
        }
    }

    fn may_have_failed(&self) -> bool {
        self.may_fail || injection::is_failing()
    }

    fn compact_concurrently(&mut self, before: Vec<Step>, after: Vec<Step>) {
        let begun = Round::begin(&self.log, self.time(), CompactionTrigger::Schedule);
        let Some(mut pass) = begun.unwrap() else { return };
        for step in before {
            self.step(step);
        }
        let cleaned = pass.rewrite_next(&self.log);
        for step in after {
            self.step(step);
        }
        pass.finish(&self.log, cleaned, self.time()).unwrap();
    }

    /// Reopens the log from its files, and retries if recovery hits an injected failure.
    fn restart(&mut self) {
        self.restart_after(LastShutdown::Unclean);
    }

    fn restart_after(&mut self, mut shutdown: LastShutdown) {
        let Some(directory) = &self.directory else { return };
        let loss = self.power_failure.take();
        if let Some(loss) = loss {
            injection::clear();
            injection::power_failure(loss);
            // The cleaner's gaps must be accepted whatever the policy is now.
            self.context.config.topic.compact = false;
            if shutdown == LastShutdown::Unclean {
                shutdown = LastShutdown::Reported;
            }
        }
        let open =
            |shutdown| Log::open_after(shutdown, &self.context, directory.path(), self.time());
        let mut opened = open(shutdown);
        if injection::is_failing() || self.may_fail && opened.is_err() {
            injection::clear();
            opened = open(LastShutdown::Unclean);
        }
        let log = opened.unwrap().0;
        assert!(log.start() <= self.max_log_start, "a failed deletion took effect");
        if loss.is_some() {
            assert!(log.end() >= self.flushed_until, "flushed records are lost");
            self.history = self.history.until(log.end());
        } else {
            assert_eq!(directory.files("damaged").unwrap(), [] as [std::path::PathBuf; 0]);
        }
        self.log = Mutex::new(log);
    }

    fn append(&self, batch: &Batch) -> Result<Appended, ErrorCode> {
        let (mut log, now) = (lock(&self.log), self.time());
        match batch.marker() {
            Some(marker) => log.end_transaction(&marker, now),
            None => log.produce_with(&self.topic_config.validator, &batch.encode(), now),
        }
    }

    fn end(&self) -> i64 {
        self.history.0.last().map_or(0, |it| it.end())
    }

    pub(super) fn send(&mut self, append: Append) {
        let (history, log, now) = (&self.history, lock(&self.log), self.time());
        let batch = match append {
            Append::Records(producer, records) => history.next_batch(&log, producer, &records, now),
            Append::Marker(producer, commits) => history.next_marker(&log, producer, commits, now),
        };
        drop(log);
        match self.append(&batch) {
            Ok(appended) => {
                assert_eq!(appended.offsets.start, self.end());
                self.history.push(batch);
            }
            Err(error) => {
                assert!(injection::is_failing(), "{error:?}");
                injection::clear();
                self.restart();
            }
        }
    }

    fn retry(&self, producer: i64) {
        for batch in self.history.window(producer) {
            let retried = self.append(batch).unwrap();
            assert_eq!((retried.offsets.start, retried.is_duplicate), (batch.base(), true));
        }
    }

    fn delete(&mut self, percent: i64) {
        let mut log = lock(&self.log);
        let new_start = log.start() + (log.end() - log.start()) * percent / 100;
        if log.delete_records(new_start, self.time()).is_ok() {
            assert_eq!(log.start(), new_start);
            self.deleted_until = new_start;
        } else {
            assert!(self.may_have_failed() || !self.context.config.topic.delete);
        }
    }

    pub(super) fn check(&self) {
        let log = lock(&self.log);
        assert_eq!(log.end(), self.end());
        assert!((self.deleted_until..=self.max_log_start).contains(&log.start()));
        self.history.check(
            &log,
            &Batch::all_of(&log),
            &self.history.obsolete_offsets(),
            &self.history,
        );
    }
}

/// The offset, key and value of each record that a `read_committed` consumer reads.
pub(super) fn read(log: &Log) -> Vec<(i64, u8, Value)> {
    let found =
        log.state.fetch_batches(log.start(), IsolationLevel::ReadCommitted, |_| log.bytes().into());
    let found = found.unwrap();
    let mut aborted = found.aborted_transactions.unwrap();
    aborted.sort_by_key(|aborted| aborted.first_offset);
    let mut aborted = aborted.into_iter().peekable();
    let (mut aborted_producers, mut records) = (HashSet::new(), Vec::new());
    let mut end = log.start();
    for batch in parse(&found.records) {
        batch.check_checksum().unwrap();
        let header = batch.header();
        assert!(header.base_offset >= end || end == log.start());
        end = header.last_offset() + 1;
        while let Some(next) = aborted.next_if(|it| it.first_offset <= header.last_offset()) {
            aborted_producers.insert(next.producer_id);
        }
        if header.is_control {
            if let Content::Marker(marker) = batch.producer_batch().unwrap().content
                && marker.kind == MarkerKind::Abort
            {
                aborted_producers.remove(&header.producer_id);
            }
            continue;
        }
        if header.is_transactional && aborted_producers.contains(&header.producer_id) {
            continue;
        }
        let stored = Codec(usize::MAX).uncompressed(&batch).unwrap();
        for record in RecordBatch::read(&stored).unwrap().records().unwrap().map(Result::unwrap) {
            let offset = header.base_offset + i64::from(record.offset_delta);
            if offset >= log.start() {
                let value = record.value.map(|value| u16::from_be_bytes(value.try_into().unwrap()));
                records.push((offset, record.key.unwrap()[0], value));
            }
        }
    }
    records
}
