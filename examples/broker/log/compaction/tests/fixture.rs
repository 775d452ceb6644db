//! A log under test, the operations on it, and a model of its acknowledged records.

use crate::args::Args;
use crate::config::{BrokerDefaults, ConfigOverrides, TopicConfig};
use crate::log::compaction::{CompactionTrigger, Round, compact, reclaim};
use crate::log::tests::leader::{marker, parse};
use crate::log::{LastShutdown, Log, LogContext, flush};
use crate::records::Records;
use crate::storage::Priority;
use crate::storage::disk::injection::{self, Loss};
use crate::sync::lock;
use crate::tests::crash::Directory;
use kafka_coordination::broker::{Appended, IsolationLevel};
use kafka_coordination::producer::{BatchHeader, Content, MarkerKind, encode_records};
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::{ErrorCode, Timestamp, TransactionVersion};
use std::collections::{BTreeMap, HashSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Producer ids below this are transactional.
pub(super) const TRANSACTIONAL_PRODUCERS: i64 = 2;
pub(super) const PRODUCERS: i64 = 4;
/// The producer whose epoch is bumped by each transaction (`transaction.version` 2).
pub(super) const TRANSACTION_V2_PRODUCER: i64 = 1;
pub(super) const NON_IDEMPOTENT_PRODUCER: i64 = PRODUCERS - 1;

/// The number of distinct keys.
pub(super) const KEY_COUNT: u8 = 12;

pub(super) const DELETE_RETENTION_MS: i64 = 100;
pub(super) const RETENTION_MS: i64 = 250;

pub(super) type Value = Option<u16>;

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
    /// Resends the last batch, as after a lost response.
    Retry {
        producer: i64,
    },
    Compact,
    /// Compaction for lack of space.
    ReclaimSpace,
    /// Compaction with concurrent steps: before the first new segment is written, and after.
    CompactConcurrently(Vec<Self>, Vec<Self>),
    EnforceRetention,
    /// The background flush, and the checkpoints.
    Flush,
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

/// A record that was stored.
#[derive(Clone, Copy, Debug)]
pub(super) struct ModelRecord {
    producer: i64,
    key: u8,
    value: Value,
    /// Whether the record is committed; `None` while its transaction is open.
    is_committed: Option<bool>,
    /// The offset of its transaction's marker, or its own.
    decided_at: i64,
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
    context: LogContext,
    topic_config: TopicConfig,
    pub(super) log: Mutex<Log>,
    /// How many times the log was opened.
    open_count: usize,
    /// Whether an injected I/O error simulates a crash, and whether any `Step::FailIo` has run.
    crashes: bool,
    may_fail: bool,
    pub(super) now: i64,
    stored: BTreeMap<i64, ModelRecord>,
    end: i64,
    /// The epoch and the next sequence of each producer, and the last batch with its offset.
    sequences: BTreeMap<i64, (i16, i32)>,
    last_batches: BTreeMap<i64, (Vec<u8>, i64)>,
    /// The highest log start offset so far. What retention deleted may reappear after a restart.
    max_log_start: i64,
    /// Records below this offset were deleted by a client, and must not reappear.
    deleted_until: i64,
    /// Records below this offset must survive a power failure.
    flushed_until: i64,
    /// What the next restart loses. Afterwards the fixture can only be checked.
    pub(super) power_failure: Option<Loss>,
    pub(super) has_lost_power: bool,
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
            open_count: 0,
            crashes: true,
            may_fail: false,
            now: 1_000_000,
            stored: BTreeMap::new(),
            end: 0,
            sequences: BTreeMap::new(),
            last_batches: BTreeMap::new(),
            max_log_start: 0,
            deleted_until: 0,
            flushed_until: 0,
            power_failure: None,
            has_lost_power: false,
        };
        fixture.restart();
        fixture
    }

    pub(super) fn time(&self) -> Timestamp {
        Timestamp::from_millis(self.now)
    }

    pub(super) fn step(&mut self, step: Step) {
        let has_open_txn = self.stored.values().any(|record| record.is_committed.is_none());
        match step {
            Step::Write { producer, records } => self.send(Append::Records(producer, records)),
            Step::EndTransaction { producer, commits } => {
                if self.first_open_offset(producer).is_some() {
                    self.send(Append::Marker(producer, commits));
                }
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
            Step::EnforceRetention if !has_open_txn => {
                let result = lock(&self.log).enforce_retention(self.time());
                assert!(result.is_ok() || self.may_have_failed(), "{result:?}");
            }
            Step::DeleteRecords(percent) if !has_open_txn => self.delete(percent),
            Step::EnforceRetention | Step::DeleteRecords(_) => {}
            Step::AdvanceTime(ms) => self.now += ms,
            Step::Restart => self.restart(),
            Step::Flush => {
                let base = lock(&self.log).local.segments.active_base();
                let flushed = flush(&self.log).and_then(|()| lock(&self.log).store_checkpoints());
                assert!(flushed.is_ok() || self.may_have_failed(), "{flushed:?}");
                if flushed.is_ok() {
                    self.flushed_until = self.flushed_until.max(base);
                }
            }
            Step::ShutDown => {
                let closed = lock(&self.log).shut_down();
                assert!(closed.is_ok() || self.may_have_failed(), "{closed:?}");
                if closed.is_ok() {
                    self.flushed_until = self.end;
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
        let open_count = self.open_count;
        let begun = Round::begin(&self.log, self.time(), CompactionTrigger::Schedule);
        assert!(begun.is_ok() || self.may_have_failed(), "{begun:?}");
        let Ok(Some(mut pass)) = begun else { return };
        for step in before {
            self.step(step);
        }
        if self.open_count != open_count {
            return;
        }
        let cleaned = pass.rewrite_next(&self.log);
        for step in after {
            self.step(step);
        }
        if self.open_count == open_count {
            let compacted = pass.finish(&self.log, cleaned, self.time());
            assert!(compacted.is_ok() || self.may_have_failed(), "{compacted:?}");
        }
    }

    /// Reopens the log from its files, and retries if recovery hits an injected failure.
    fn restart(&mut self) {
        self.restart_after(LastShutdown::Unclean);
    }

    fn restart_after(&mut self, mut shutdown: LastShutdown) {
        let Some(directory) = &self.directory else { return };
        self.open_count += 1;
        if let Some(loss) = self.power_failure.take() {
            injection::clear();
            injection::power_failure(loss);
            self.has_lost_power = true;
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
        if self.has_lost_power {
            assert!(
                (self.flushed_until..=self.end).contains(&log.end()),
                "flushed records are lost"
            );
            self.end = log.end();
            self.stored.split_off(&self.end);
            let undecided = self.stored.values_mut().filter(|it| it.decided_at >= self.end);
            undecided.for_each(|record| record.is_committed = None);
        } else {
            assert_eq!(directory.files("damaged").unwrap(), [] as [std::path::PathBuf; 0]);
        }
        self.log = Mutex::new(log);
    }

    fn batch(&self, producer: i64, records: &[(u8, Value)]) -> Vec<u8> {
        let mut header = BatchHeader::new(self.time());
        if producer != NON_IDEMPOTENT_PRODUCER {
            header.producer_id = producer;
            (header.producer_epoch, header.base_sequence) = self.sequence(producer);
            header.is_transactional = producer < TRANSACTIONAL_PRODUCERS;
        }
        let records: Vec<_> =
            records.iter().map(|(key, value)| ([*key], value.map(u16::to_be_bytes))).collect();
        let records =
            records.iter().map(|(key, value)| (&key[..], value.as_ref().map(|value| &value[..])));
        encode_records(header, records).unwrap()
    }

    fn produce(&self, batch: &[u8]) -> Result<Appended, ErrorCode> {
        lock(&self.log).produce_with(&self.topic_config.validator, batch, self.time())
    }

    fn end_transaction(&self, producer: i64, commits: bool) -> Result<Appended, ErrorCode> {
        let (epoch, _) = self.sequence(producer);
        let (epoch, version) = match producer {
            TRANSACTION_V2_PRODUCER => (epoch + 1, TransactionVersion::V2),
            _ => (epoch, TransactionVersion::V0),
        };
        let marker = marker(ProducerKey::new(producer, epoch), commits, version);
        lock(&self.log).end_transaction(&marker, self.time())
    }

    fn sequence(&self, producer: i64) -> (i16, i32) {
        self.sequences.get(&producer).copied().unwrap_or_default()
    }

    pub(super) fn send(&mut self, append: Append) {
        let (appended, batch) = match &append {
            Append::Records(producer, records) => {
                let batch = self.batch(*producer, records);
                (self.produce(&batch), batch)
            }
            Append::Marker(producer, commits) => {
                (self.end_transaction(*producer, *commits), Vec::new())
            }
        };
        match appended {
            Ok(appended) => assert_eq!(appended.offsets.start, self.end),
            Err(_) if !self.crashes => return,
            Err(error) if self.may_have_lost_sequence(&append, error) => return,
            Err(error) => {
                assert!(injection::is_failing(), "{error:?}");
                // The client has no response, so the batch may be stored or not.
                injection::clear();
                self.restart();
                if lock(&self.log).end() == self.end {
                    return;
                }
            }
        }
        self.record_stored(append, batch);
    }

    /// A failed snapshot write is ignored, so that a full disk can be emptied. After a restart the
    /// sequence number of a producer whose records were all deleted is then unknown.
    fn may_have_lost_sequence(&self, append: &Append, code: ErrorCode) -> bool {
        let Append::Records(producer, _) = append else { return false };
        let is_deleted =
            self.last_batches.get(producer).is_some_and(|last| last.1 < self.max_log_start);
        self.may_fail && is_deleted && code == ErrorCode::OutOfOrderSequenceNumber
    }

    /// Adds a stored batch to the model.
    fn record_stored(&mut self, append: Append, batch: Vec<u8>) {
        match append {
            Append::Records(producer, records) => {
                self.last_batches.insert(producer, (batch, self.end));
                for (key, value) in records {
                    let is_committed = (producer >= TRANSACTIONAL_PRODUCERS).then_some(true);
                    self.stored.insert(
                        self.end,
                        ModelRecord { producer, key, value, is_committed, decided_at: self.end },
                    );
                    self.end += 1;
                    self.sequences.entry(producer).or_default().1 += 1;
                }
            }
            Append::Marker(producer, commits) => {
                let is_open =
                    |it: &&mut ModelRecord| it.producer == producer && it.is_committed.is_none();
                for record in self.stored.values_mut().filter(is_open) {
                    (record.is_committed, record.decided_at) = (Some(commits), self.end);
                }
                if producer == TRANSACTION_V2_PRODUCER {
                    self.sequences.insert(producer, (self.sequence(producer).0 + 1, 0));
                    self.last_batches.remove(&producer);
                }
                self.end += 1;
            }
        }
    }

    fn retry(&mut self, producer: i64) {
        let Some((batch, offset)) = self.last_batches.get(&producer).cloned() else { return };
        // The state of a producer whose records were deleted may be gone.
        if offset >= self.max_log_start {
            let retried = self.produce(&batch).unwrap();
            assert_eq!((retried.offsets.start, retried.is_duplicate), (offset, true));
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

    fn first_open_offset(&self, producer: i64) -> Option<i64> {
        let mut records = self.stored.iter();
        records.find(|(_, it)| it.producer == producer && it.is_committed.is_none()).map(|it| *it.0)
    }

    pub(super) fn check(&self) {
        let mut log = lock(&self.log);
        // Until the renames of a compaction have succeeded, reads fail.
        if log.local.readable().is_err() && log.local.catch_up(Priority::Cleanup).is_err() {
            return assert!(self.may_have_failed());
        }
        assert_eq!(log.end(), self.end);
        assert!((self.deleted_until..=self.max_log_start).contains(&log.start()));
        let open = (0..TRANSACTIONAL_PRODUCERS)
            .filter_map(|producer| self.first_open_offset(producer))
            .min();
        let (last_stable_offset, expected) = (log.last_stable_offset(), open.unwrap_or(self.end));
        // A power failure may take the marker of a transaction whose records were deleted.
        assert!(
            last_stable_offset == expected || self.has_lost_power && expected < log.start(),
            "{last_stable_offset} for {expected} in {:?}",
            log.state.offsets()
        );

        let mut consumed = BTreeMap::new();
        for (offset, key, value) in read(&log) {
            let stored = &self.stored[&offset];
            assert_eq!((stored.key, stored.value), (key, value), "offset {offset}");
            assert_eq!(stored.is_committed, Some(true), "offset {offset}");
            consumed.insert(key, value);
        }
        for key in 0..KEY_COUNT {
            let mut records = self.stored.range(..last_stable_offset).rev();
            let last = records.find(|(_, it)| it.key == key && it.is_committed == Some(true));
            let last = last.filter(|(offset, _)| **offset >= log.start());
            let consumed = consumed.get(&key).copied().flatten();
            let is_deleted = last.is_none_or(|(offset, _)| *offset < self.max_log_start);
            if consumed.is_some() || !is_deleted {
                assert_eq!(consumed, last.and_then(|(_, record)| record.value), "key {key}");
            }
        }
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
        let mut stored = Records::of(&batch, usize::MAX);
        while let Some(record) = stored.next().unwrap() {
            let offset = header.base_offset + i64::from(record.offset_delta);
            if offset >= log.start() {
                let value = record.value.map(|value| u16::from_be_bytes(value.try_into().unwrap()));
                records.push((offset, record.key.unwrap()[0], value));
            }
        }
    }
    records
}
