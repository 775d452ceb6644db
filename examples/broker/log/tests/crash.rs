//! Crash recovery after every append, and with the last segment truncated at every byte.

use super::leader::{marker, parse};
use crate::log::{Log, LogContext, RecoveryStats, flush};
use crate::self_test::client::{BatchProducer, batch_from};
use crate::tests::crash::Directory;
use kafka_coordination::broker::AbortedTransaction;
use kafka_coordination::producer::{BatchHeader, CachedBatch, OngoingTransaction};
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::{Random, Timestamp, TransactionVersion};
use rand_pcg::Pcg32;
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::num::NonZeroU32;
use std::sync::Mutex;

const PRODUCERS: u32 = 3;
const STEPS: usize = 80;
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

/// Checks that each producer's last batches are recovered, except those below the loaded snapshot.
fn assert_cached_batches(reopened: &Log, original: &Log) {
    for (id, entry) in original.state.producers().producers() {
        let restored = reopened.state.producers().producer(id).unwrap();
        assert_eq!(restored.window(), entry.window(), "producer {id}");
    }
}

fn open(directory: &Directory, context: &LogContext) -> (Log, RecoveryStats) {
    Log::open(context, directory.path(), NOW).unwrap()
}

pub(super) fn random_producers(seed: u64) -> RandomProducers {
    RandomProducers { random: Pcg32::new(seed, 0), sequences: BTreeMap::new() }
}

#[test]
fn recovery_restores_the_log_after_every_append() {
    let mut snapshot_checks = 0;
    for seed in super::seed::seeds(4) {
        let directory = Directory::new(&format!("appends-{seed}")).unwrap();
        let context = log_context(None);
        let (mut log, _) = open(&directory, &context);
        let mut random_producers = random_producers(seed);
        for step in 0..STEPS {
            random_producers.step(&mut log);
            if step % 7 == 0 {
                let flushed = Mutex::new(log);
                flush(&flushed).unwrap();
                log = flushed.into_inner().unwrap();
                log.store_checkpoints().unwrap();
            }
            let crashed_copy = directory.copy_as_if_crashed(&format!("image-{seed}")).unwrap();
            let (reopened, stats) = open(&crashed_copy, &context);
            assert_eq!(observed_state(&reopened), observed_state(&log), "seed {seed}, step {step}");
            assert_cached_batches(&reopened, &log);
            // The snapshot before the last one that is not above the recovery point.
            let flushed = log.local.files.as_ref().unwrap().recovery_point;
            if let Some(&snapshot) = log.local.snapshots.offsets.range(..=flushed).nth_back(1) {
                let after_snapshot =
                    parse(&log.bytes()).filter(|it| it.header().base_offset >= snapshot).count();
                assert_eq!(stats.snapshots_loaded, 1, "seed {seed}, step {step}");
                assert!(stats.batches_replayed <= after_snapshot, "seed {seed}, step {step}");
                snapshot_checks += 1;
            }
            assert_eq!(stats.truncated_bytes, 0);
        }
    }
    assert!(snapshot_checks > 0);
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

/// The offsets of the batches that `read_committed` consumers skip. After a restart a transaction's
/// first offset is unknown if its segment was deleted, which makes no difference.
fn aborted_batches(log: &Log) -> Vec<i64> {
    let aborted = log.state.aborted_between(log.start(), log.end());
    let bytes = log.bytes();
    let headers = parse(&bytes).map(|batch| *batch.header());
    let is_aborted = |header: &BatchHeader| {
        let mut of_producer = aborted.iter().filter(|it| it.producer_id == header.producer_id);
        of_producer.any(|it| (it.first_offset..it.last_offset).contains(&header.base_offset))
    };
    headers.filter(is_aborted).map(|header| header.base_offset).collect()
}

#[test]
fn retention_deletes_files_and_recovery_restores_the_log_start_offset() {
    let context = log_context(Some(1_500));
    let directory = Directory::new("retention").unwrap();
    let (mut log, _) = open(&directory, &context);
    let mut random_producers = random_producers(2);
    for step in 0..STEPS {
        random_producers.step(&mut log);
        let crashed_copy = directory.copy_as_if_crashed("retention-image").unwrap();
        let (reopened, _) = open(&crashed_copy, &context);
        assert_eq!(aborted_batches(&reopened), aborted_batches(&log), "step {step}");
        let (reopened, original) = (observed_state(&reopened), observed_state(&log));
        assert_eq!((reopened.start, reopened.end), (original.start, original.end), "step {step}");
        assert_eq!(reopened.last_stable_offset, original.last_stable_offset, "step {step}");
    }
    assert!(log.start() > 0);
    let (logs, snapshots) = (directory.files("log").unwrap(), directory.files("snapshot").unwrap());
    assert!(logs.len() < 6 && snapshots.len() < 6, "{logs:?} {snapshots:?}");
}
