//! Crash recovery of the batches that producers may retry, and of a last segment cut at any byte.

use super::leader::marker;
use crate::log::{Log, LogContext, RecoveryStats};
use crate::self_test::client::{BatchProducer, batch_from};
use crate::storage::disk::injection::{self, Fault};
use crate::tests::crash::Directory;
use kafka_coordination::broker::AbortedTransaction;
use kafka_coordination::producer::{CachedBatch, OngoingTransaction};
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::{Random, Timestamp, TransactionVersion};
use rand_pcg::Pcg32;
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::num::NonZeroU32;

const PRODUCERS: u32 = 3;
pub(super) const NOW: Timestamp = Timestamp::from_millis(1_000);

/// A log context with segments of a few batches each.
pub(super) fn log_context(max_bytes: Option<u64>) -> LogContext {
    let mut context = LogContext::default();
    let config = &mut context.config;
    (config.topic.segment_bytes, config.topic.index_interval_bytes) = (600, 100);
    (config.topic.retention_bytes, config.has_max_size) = (max_bytes, max_bytes.is_some());
    context
}

/// Producers that write to a log at random.
pub(super) struct RandomProducers {
    random: Pcg32,
    sequences: BTreeMap<i64, i32>,
}

impl RandomProducers {
    fn random_below(&mut self, bound: u32) -> u32 {
        self.random.below(NonZeroU32::new(bound).unwrap())
    }

    /// Appends a batch or ends a transaction.
    pub(super) fn step(&mut self, log: &mut Log) {
        let id = i64::from(self.random_below(PRODUCERS));
        let is_open = log.state.producers().has_ongoing_transaction(id, 0);
        // The last producer is not transactional.
        let transactional = id + 1 < i64::from(PRODUCERS);
        if is_open && self.random_below(3) == 0 {
            let marker =
                marker(ProducerKey::new(id, 0), self.random_below(2) != 0, TransactionVersion::V0);
            log.end_transaction(&marker, NOW).unwrap();
        } else {
            let count = usize::try_from(self.random_below(3)).unwrap() + 1;
            let sequence = self.sequences.entry(id).or_default();
            let writer = BatchProducer { id, epoch: 0, sequence: *sequence, transactional };
            let records = batch_from(writer, &vec![NOW.as_millis(); count], 10).unwrap();
            *sequence += i32::try_from(count).unwrap();
            log.produce(&records, NOW).unwrap();
        }
    }
}

/// What readers and writers of a log can observe.
#[derive(Debug, PartialEq)]
pub(super) struct ObservedState {
    start: i64,
    end: i64,
    last_stable_offset: i64,
    aborted: Vec<AbortedTransaction>,
    ongoing: Vec<OngoingTransaction>,
    /// Each producer's id, coordinator epoch, first offset of its open transaction, and last batch.
    producers: Vec<(i64, i32, Option<i64>, Option<CachedBatch>)>,
}

pub(super) fn observed_state(log: &Log) -> ObservedState {
    let producers = log.state.producers().producers().map(|(id, entry)| {
        let newest = entry.window().newest();
        (id, entry.coordinator_epoch(), entry.current_transaction(), newest)
    });
    ObservedState {
        start: log.start(),
        end: log.end(),
        last_stable_offset: log.last_stable_offset(),
        aborted: log.state.aborted_between(log.start(), log.end()),
        ongoing: log.state.producers().ongoing_transactions().copied().collect(),
        producers: producers.collect(),
    }
}

fn open(directory: &Directory, context: &LogContext) -> (Log, RecoveryStats) {
    Log::open(context, directory.path(), NOW).unwrap()
}

pub(super) fn random_producers(seed: u64) -> RandomProducers {
    RandomProducers { random: Pcg32::new(seed, 0), sequences: BTreeMap::new() }
}

/// A client may retry all five batches that it has in flight, but a snapshot has only the last.
#[test]
fn the_batches_before_the_newest_snapshot_are_recovered_for_retries() {
    let (context, directory) = (log_context(None), Directory::new("windows").unwrap());
    let (mut log, _) = open(&directory, &context);
    for sequence in 0.. {
        let writer = BatchProducer { id: 0, epoch: 0, sequence, transactional: false };
        log.produce(&batch_from(writer, &[NOW.as_millis()], 10).unwrap(), NOW).unwrap();
        if log.local.segments.list().len() == 4 {
            break;
        }
    }
    let (reopened, stats) = open(&directory, &context);
    assert_eq!(reopened.state.producers().producer(0).unwrap().window().len(), 5);
    assert!(stats.snapshots_loaded == 1 && stats.batches_replayed < 10, "{stats:?}");

    // A start that could not read them would append the retries.
    for reads in 0.. {
        injection::schedule(Fault::ReadIo, reads, 1);
        let opened = Log::open(&context, directory.path(), NOW);
        let has_failed = !injection::has_pending_failures();
        injection::clear();
        assert_eq!(opened.is_err(), has_failed, "{reads}");
        if !has_failed {
            break;
        }
    }
}

#[test]
fn a_truncated_last_segment_keeps_its_complete_batches() {
    let context = log_context(None);
    let directory = Directory::new("cut").unwrap();
    let (mut log, _) = open(&directory, &context);
    let mut random_producers = random_producers(1);
    // The observed state of the log, by the size of its last segment.
    let mut state_by_len = BTreeMap::new();
    while state_by_len.len() < 3 || directory.files("log").unwrap().len() < 4 {
        random_producers.step(&mut log);
        if directory.files("log").unwrap().len() == 4 {
            let last = directory.files("log").unwrap().pop().unwrap();
            state_by_len.insert(fs::metadata(last).unwrap().len(), observed_state(&log));
        }
    }
    let (full_len, shortest) =
        (*state_by_len.last_key_value().unwrap().0, *state_by_len.first_key_value().unwrap().0);
    for len in shortest..=full_len {
        let crashed_copy = directory.copy_as_if_crashed("cut-image").unwrap();
        let last = crashed_copy.files("log").unwrap().pop().unwrap();
        OpenOptions::new().write(true).open(last).unwrap().set_len(len).unwrap();
        let (reopened, stats) = open(&crashed_copy, &context);
        let (bytes, expected) = state_by_len.range(..=len).next_back().unwrap();
        assert_eq!(observed_state(&reopened), *expected, "{len} bytes");
        assert_eq!(stats.truncated_bytes as u64, len - bytes);
    }
}
