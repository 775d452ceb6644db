//! Checks compacted logs against a model of all records ever stored. A consumer that reads from the
//! start always gets the latest value of each key, and no record changes its offset.

mod fixture;

use super::compact;
use crate::log::tests::leader::parse;
use crate::log::tests::simulation::history::{
    NON_IDEMPOTENT_PRODUCER, PRODUCERS, TRANSACTIONAL_PRODUCERS, Value,
};
use crate::log::{Log, LogResources};
use crate::records::tests::{barely_compressible, compressed_batch, decompressed};
use crate::self_test::client;
use crate::storage::disk::injection::{self, Loss};
use crate::sync::lock;
use fixture::{Append, DELETE_RETENTION_MS, Fixture, KEY_COUNT, RETENTION_MS, Step, config, read};
use kafka_coordination::broker::LogValidator;
use kafka_coordination::producer::{BatchHeader, Compression, RecordBatch, encode_records};
use kafka_coordination::{Random as _, SeededRandom};
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// Generates client operations and time-based retention.
fn client_step() -> impl Strategy<Value = Step> {
    let records =
        prop::collection::vec((0..KEY_COUNT, prop::option::weighted(0.8, any::<u16>())), 1..4);
    prop_oneof![
        12 => (0..PRODUCERS, records).prop_map(|(producer, records)| Step::Write { producer, records }),
        5 => (0..TRANSACTIONAL_PRODUCERS, any::<bool>())
            .prop_map(|(producer, commits)| Step::EndTransaction { producer, commits }),
        2 => (0..NON_IDEMPOTENT_PRODUCER).prop_map(|producer| Step::Retry { producer }),
        1 => Just(Step::EnforceRetention),
        1 => (0_i64..=100).prop_map(Step::DeleteRecords),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let concurrent_steps = || prop::collection::vec(client_step(), 0..6);
    prop_oneof![
        21 => client_step(),
        2 => Just(Step::Compact),
        1 => Just(Step::ReclaimSpace),
        2 => (concurrent_steps(), concurrent_steps())
            .prop_map(|(before, after)| Step::CompactConcurrently(before, after)),
        3 => (1_i64..150).prop_map(Step::AdvanceTime),
    ]
}

proptest! {
    #![proptest_config(crate::log::tests::seed::cases(256))]

    /// In memory, with each codec and with a small offset map. The simulation has the logs on disk.
    #[test]
    fn compaction_retains_the_latest_value_of_each_key(
        steps in prop::collection::vec(step(), 1..120),
        has_delete_policy: bool,
        compaction_bytes in prop::sample::select(vec![200, usize::MAX]),
        compression in prop::sample::select(vec!["producer", "gzip", "snappy", "lz4", "zstd"]),
    ) {
        let mut config = config(has_delete_policy);
        config.resources = Arc::new(LogResources { compaction_bytes, ..LogResources::default() });
        let mut fixture = Fixture::new(config, false, compression);
        for step in steps {
            fixture.step(step);
            fixture.check();
        }
    }
}

/// The producer's sequence number survives only in a snapshot that is not at a segment's base
/// offset, which recovery must not delete as stray before loading it.
#[test]
fn a_crash_in_a_roll_keeps_a_producer_whose_records_were_deleted() {
    for operations in 0..20 {
        let mut fixture = Fixture::new(config(true), true, "producer");
        write(&mut fixture, 0, &[(0, None)]);
        fixture.step(Step::EndTransaction { producer: 0, commits: true });
        fixture.step(Step::DeleteRecords(50));
        fixture.step(Step::CrashAfter(operations));
        (0..12).for_each(|_| write(&mut fixture, NON_IDEMPOTENT_PRODUCER, &[(0, None)]));
        injection::clear();
        write(&mut fixture, 0, &[(0, None)]);
        fixture.check();
    }
}

#[test]
fn delete_records_is_persisted_after_retention_failed_to_delete_files() {
    for operations in 0..12 {
        let mut fixture = Fixture::new(config(true), true, "producer");
        write(&mut fixture, NON_IDEMPOTENT_PRODUCER, &[(0, Some(0))]);
        fixture.now += RETENTION_MS + 1;
        fixture.step(Step::FailIo(operations, 3));
        fixture.step(Step::EnforceRetention);
        fixture.step(Step::DeleteRecords(0));
        injection::clear();
        fixture.step(Step::Restart);
        fixture.check();
    }
}

/// Creates a log on disk.
fn fixture(segment_bytes: u64) -> Fixture {
    let mut config = config(false);
    config.config.topic.segment_bytes = segment_bytes;
    Fixture::new(config, true, "producer")
}

fn write(fixture: &mut Fixture, producer: i64, records: &[(u8, Value)]) {
    fixture.send(Append::Records(producer, records.to_vec()));
}

fn offsets(fixture: &Fixture) -> Vec<i64> {
    read(&lock(&fixture.log)).into_iter().map(|(offset, ..)| offset).collect()
}

#[test]
fn earlier_values_are_removed_except_in_the_active_segment() {
    let mut fixture = fixture(1);
    for value in 0..4 {
        write(
            &mut fixture,
            NON_IDEMPOTENT_PRODUCER,
            &[(0, Some(value)), (value.to_be_bytes()[1], Some(0))],
        );
    }
    fixture.step(Step::Compact);
    assert_eq!(offsets(&fixture), [3, 4, 5, 6, 7]);
    let files = fixture.directory.as_ref().unwrap().files("log").unwrap();
    assert!(files.len() > 1);
    fixture.step(Step::Restart);
    assert_eq!(offsets(&fixture), [3, 4, 5, 6, 7]);
}

#[test]
fn a_tombstone_stays_for_delete_retention_ms() {
    let mut fixture = fixture(1);
    write(&mut fixture, NON_IDEMPOTENT_PRODUCER, &[(0, Some(0))]);
    write(&mut fixture, NON_IDEMPOTENT_PRODUCER, &[(0, None)]);
    write(&mut fixture, NON_IDEMPOTENT_PRODUCER, &[(1, Some(0))]);
    fixture.step(Step::Compact);
    assert_eq!(offsets(&fixture), [1, 2]);
    fixture.now += DELETE_RETENTION_MS - 1;
    write(&mut fixture, NON_IDEMPOTENT_PRODUCER, &[(2, Some(0))]);
    fixture.step(Step::Compact);
    assert_eq!(offsets(&fixture), [1, 2, 3]);
    fixture.now += 1;
    write(&mut fixture, NON_IDEMPOTENT_PRODUCER, &[(3, Some(0))]);
    fixture.step(Step::Compact);
    assert_eq!(offsets(&fixture), [2, 3, 4]);
}

#[test]
fn a_log_is_compacted_only_when_it_is_due() {
    let mut context = config(false);
    (context.config.topic.segment_bytes, context.config.topic.min_cleanable_dirty_ratio) = (1, 0.5);
    let mut fixture = Fixture::new(context, false, "producer");
    let mut keys = 0..KEY_COUNT;
    for (batches, is_due) in [(5, true), (2, false), (3, true)] {
        for _ in 0..batches {
            write(&mut fixture, NON_IDEMPOTENT_PRODUCER, &[(keys.next().unwrap(), Some(0))]);
        }
        assert_eq!(compact(&fixture.log, fixture.time()).unwrap(), is_due, "{batches}");
    }
}

/// A power failure keeps only what was fsynced. That includes the first value of each key.
#[test]
fn a_power_failure_during_or_after_compaction_loses_no_flushed_key() {
    assert_power_failures_lose_no_key(2);
}

/// The commit marker is in the active segment. Without it the new values could still be aborted.
#[test]
fn a_power_failure_loses_no_flushed_key_that_a_transaction_has_superseded() {
    assert_power_failures_lose_no_key(0);
}

/// `producer` writes new values, which are not flushed.
fn assert_power_failures_lose_no_key(producer: i64) {
    let mut context = config(false);
    context.resources = Arc::new(LogResources { is_replicated: true, ..LogResources::default() });
    for operations in 0.. {
        let mut fixture = Fixture::new(context.clone(), true, "producer");
        injection::track_flushes(fixture.directory.as_ref().unwrap().path());
        (0..KEY_COUNT).for_each(|key| write(&mut fixture, 2, &[(key, Some(0))]));
        fixture.step(Step::ShutDown);
        (0..KEY_COUNT).for_each(|key| write(&mut fixture, producer, &[(key / 2, Some(1))]));
        fixture.step(Step::EndTransaction { producer, commits: true });
        injection::crash_after(operations);
        let is_complete = compact(&fixture.log, fixture.time()).is_ok() && !injection::is_failing();
        fixture.power_failure = Some(Loss::Data);
        fixture.step(Step::Restart);
        let keys: BTreeSet<_> =
            read(&lock(&fixture.log)).into_iter().map(|(_, key, _)| key).collect();
        assert_eq!(keys.len(), usize::from(KEY_COUNT), "{operations}");
        if is_complete {
            assert!(!offsets(&fixture).contains(&0));
            break;
        }
    }
}

/// The cleaner does not see the value below the log start offset, and removes its tombstone.
#[test]
fn a_value_that_retention_has_deleted_does_not_outlive_its_tombstone() {
    let mut context = config(true);
    context.config.topic.segment_bytes = 150;
    let mut fixture = Fixture::new(context.clone(), true, "producer");
    for record in [(0, Some(0)), (1, Some(0)), (0, None), (2, Some(0)), (3, Some(0))] {
        write(&mut fixture, NON_IDEMPOTENT_PRODUCER, &[record]);
    }
    // As on a follower, which stores the offset with the next checkpoint.
    lock(&fixture.log).state.advance_start_offset(1);
    super::reclaim(&fixture.log, fixture.time()).unwrap();
    assert_eq!(offsets(&fixture), [1, 3, 4]);
    let directory = fixture.directory.as_ref().unwrap();
    let (opened, _) = Log::open(&context, directory.path(), fixture.time()).unwrap();
    assert_eq!(read(&opened), read(&lock(&fixture.log)));
}

#[test]
fn a_compacted_segment_keeps_its_modification_time() {
    let mut fixture = fixture(1);
    (0..2).for_each(|_| write(&mut fixture, NON_IDEMPOTENT_PRODUCER, &[(0, Some(0)), (0, None)]));
    let written = UNIX_EPOCH + Duration::from_millis(fixture.now.unsigned_abs());
    fixture.now += 10;
    fixture.step(Step::Compact);
    let first = fixture.directory.as_ref().unwrap().files("log").unwrap().remove(0);
    assert_eq!(first.metadata().unwrap().modified().unwrap(), written);
}

/// Writes two batches, compacts the log, and lets tombstones expire.
fn write_and_compact(fixture: &mut Fixture, producer: i64, key: u8) {
    write(fixture, producer, &[(key, Some(0))]);
    write(fixture, NON_IDEMPOTENT_PRODUCER, &[(key + 1, Some(0))]);
    fixture.step(Step::Compact);
    fixture.now += DELETE_RETENTION_MS;
}

#[test]
fn recovery_does_not_reopen_a_transaction_whose_marker_was_compacted() {
    let mut fixture = fixture(160);
    write(&mut fixture, 0, &[(0, Some(0))]);
    write(&mut fixture, NON_IDEMPOTENT_PRODUCER, &[(1, Some(0))]);
    // This append rolls the segment, which takes a snapshot.
    write(&mut fixture, 2, &[(2, Some(0))]);
    fixture.send(Append::Marker(0, false));
    let files = fixture.directory.as_ref().unwrap().files("snapshot").unwrap();
    assert_eq!(files.len(), 1);
    fixture.now += 2 * 86_400_000;
    lock(&fixture.log).expire_producers(fixture.time());
    // Recovery replays this producer's last five batches, so it would load that snapshot.
    for key in [3, 5, 7, 9] {
        write_and_compact(&mut fixture, 2, key);
    }
    fixture.step(Step::Restart);
    fixture.check();
}

#[test]
fn recovery_does_not_reopen_an_aborted_transaction_below_the_log_start() {
    let mut fixture = Fixture::new(config(true), true, "producer");
    write(&mut fixture, 0, &[(0, None)]);
    fixture.send(Append::Marker(0, false));
    write(&mut fixture, 2, &[(0, None)]);
    for step in [Step::DeleteRecords(67), Step::ReclaimSpace, Step::Restart] {
        fixture.step(step);
        fixture.check();
    }
}

#[test]
fn aborted_records_stay_hidden_after_a_crash_in_segment_deletion() {
    for operations in 0.. {
        let mut fixture = Fixture::new(config(true), true, "producer");
        for key in 0..KEY_COUNT {
            write(&mut fixture, 0, &[(key, Some(0))]);
            fixture.send(Append::Marker(0, false));
        }
        fixture.now += RETENTION_MS + 1;
        write(&mut fixture, NON_IDEMPOTENT_PRODUCER, &[(0, Some(1))]);
        injection::crash_after(operations);
        fixture.step(Step::EnforceRetention);
        fixture.check();
        if injection::has_pending_failures() {
            injection::clear();
            assert!(operations > 5 && lock(&fixture.log).start() > 0);
            break;
        }
    }
}

/// In a single pass the tombstones would be removed while the values that they delete remain.
#[test]
fn a_batch_whose_keys_overflow_the_offset_map_takes_several_passes() {
    let mut config = config(false);
    config.resources = Arc::new(LogResources { compaction_bytes: 200, ..LogResources::default() });
    let mut fixture = Fixture::new(config, true, "producer");
    for value in [Some(1), None] {
        write(
            &mut fixture,
            NON_IDEMPOTENT_PRODUCER,
            &(0..KEY_COUNT).map(|key| (key, value)).collect::<Vec<_>>(),
        );
    }
    fixture.step(Step::ReclaimSpace);
    assert!(offsets(&fixture).is_empty());
}

type KeyValue<'a> = (&'a [u8], Option<&'a [u8]>);

/// A log whose cleaner may hold 1 MiB.
fn with_batches(compression: Compression, batches: &[&[KeyValue<'_>]]) -> Fixture {
    let mut config = config(false);
    config.config.topic.segment_bytes = 1;
    config.resources =
        Arc::new(LogResources { decompression_bytes: 1 << 20, ..LogResources::default() });
    let fixture = Fixture::new(config, true, "producer");
    for records in batches {
        let now = fixture.time();
        let batch = encode_records(BatchHeader::new(now), records.iter().copied()).unwrap();
        lock(&fixture.log).produce(&compressed_batch(&batch, compression), now).unwrap();
    }
    fixture
}

/// It has the key 1, then a batch with the key 0 and 2 MiB for the key 2, and then tombstones for all
/// three.
fn with_large_record(compression: Compression) -> Fixture {
    let large = vec![0; 2 << 20];
    let tombstones = [(&[0][..], None), (&[1], None), (&[2], None)];
    let second = [(&[0][..], Some(&[0][..])), (&[2], Some(&large))];
    with_batches(compression, &[&[(&[1], Some(&[0]))], &second, &tombstones])
}

/// It has the key 1, then a small batch of 400 records, and then `later`. Without its records of the key
/// 0 that batch takes 1.6 MB: only they keep the other records' bytes within the window of gzip.
fn with_growing_batch(later: &[KeyValue<'_>]) -> Fixture {
    let mut random = SeededRandom::new(1);
    let byte = |_| u8::try_from(random.below(256.try_into().unwrap())).unwrap();
    let noise: Vec<_> = (0..8_000).map(byte).collect();
    let padded = [vec![0; 20_000], noise.clone(), vec![0; 20_000]].concat();
    let keys: Vec<_> = (0..200).map(|index| [2, index]).collect();
    let pairs = keys.iter().map(|key| [(&[0][..], Some(&noise[..])), (key, Some(&padded))]);
    let growing: Vec<_> = pairs.flatten().collect();
    with_batches(Compression::Gzip, &[&[(&[1], Some(&[0]))], &growing, later])
}

/// Runs enough rounds to remove a tombstone, each after an update of the key 9. Returns the base
/// offset and the number of records of each batch that was there before.
fn compact_thrice(fixture: &mut Fixture) -> Vec<(i64, i32)> {
    for _ in 0..3 {
        let now = fixture.time();
        let update = encode_records(BatchHeader::new(now), [(&[9][..], Some(&[0][..]))]).unwrap();
        lock(&fixture.log).produce(&update, now).unwrap();
        assert!(compact(&fixture.log, now).unwrap());
        fixture.now += DELETE_RETENTION_MS;
    }
    let bytes = lock(&fixture.log).bytes();
    let mut batches: Vec<_> =
        parse(&bytes).map(|it| (it.header().base_offset, it.header().count)).collect();
    // The last update is in the active segment, so it hides nothing yet.
    batches.truncate(batches.len() - 2);
    batches
}

#[test]
fn a_stored_record_above_the_limit_is_compacted() {
    assert_eq!(compact_thrice(&mut with_large_record(Compression::Gzip)), []);
}

#[test]
fn a_batch_that_would_outgrow_the_codec_stays_whole() {
    let mut fixture = with_growing_batch(&[(&[0], Some(&[1])), (&[1], None)]);
    assert_eq!(compact_thrice(&mut fixture), [(1, 400), (401, 1)]);
}

#[test]
fn a_deleted_key_in_a_batch_that_would_outgrow_the_codec_keeps_its_tombstone_and_pauses_the_log() {
    let mut fixture = with_growing_batch(&[(&[0], None)]);
    for round in 0..3 {
        for _ in 0..2 {
            let header = BatchHeader::new(fixture.time());
            let update = encode_records(header, [(&[8][..], None)]).unwrap();
            lock(&fixture.log).produce(&update, fixture.time()).unwrap();
        }
        assert!(!compact(&fixture.log, fixture.time()).unwrap(), "the scheduler would go on");
        let stored = lock(&fixture.log).bytes();
        let batches: Vec<_> =
            parse(&stored).map(|it| (it.header().base_offset, it.header().count)).collect();
        // The last update is in the active segment, so it hides nothing yet.
        assert_eq!(
            batches,
            [(0, 1), (1, 400), (401, 1), (402 + 2 * round, 1), (403 + 2 * round, 1)]
        );
        for (ms, is_due) in [(0, false), (3_599_999, false), (1, true)] {
            fixture.now += ms;
            assert_eq!(lock(&fixture.log).dirty_ratio_if_due(fixture.time()).is_some(), is_due);
        }
    }
    fixture.context.resources = Arc::default();
    fixture.step(Step::ShutDown);
    assert_eq!(compact_thrice(&mut fixture), [(0, 1), (1, 200)]);
}

#[test]
fn a_batch_whose_decoder_lacks_memory_stays_with_the_later_tombstones_until_there_is_enough() {
    for truncates in [false, true] {
        // Its window has 2 MiB.
        let mut fixture = with_large_record(Compression::Zstd);
        assert_eq!(compact_thrice(&mut fixture), [(1, 2), (3, 3)]);
        if truncates {
            lock(&fixture.log).local.lower_checkpoints();
        }
        fixture.context.resources = Arc::default();
        fixture.step(Step::ShutDown);
        assert_eq!(compact_thrice(&mut fixture), []);
    }
}

#[test]
fn a_rewritten_batch_of_several_blocks_is_readable() {
    let document = barely_compressible();
    for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
        let mut config = config(false);
        config.config.topic.segment_bytes = 1;
        let mut fixture = Fixture::new(config, true, "producer");
        let (mut validator, now) = (LogValidator::default(), fixture.time());
        validator.compression = Some(codec);
        for records in [
            &[(&b"a"[..], Some(&b"old"[..])), (b"document", Some(&document))][..],
            &[(b"a", Some(b"new"))],
            &[(b"b", Some(b"active"))],
        ] {
            let batch = encode_records(BatchHeader::new(now), records.iter().copied()).unwrap();
            lock(&fixture.log).produce_with(&validator, &batch, now).unwrap();
        }
        fixture.now += 1;
        assert!(compact(&fixture.log, fixture.time()).unwrap());
        let bytes = lock(&fixture.log).bytes();
        let (batch, _) = RecordBatch::read_first(&bytes).unwrap();
        assert_eq!((batch.header().compression, batch.header().count), (codec, 1));
        // The value is followed by the number of headers.
        assert!(
            decompressed(batch.bytes()).ends_with(&[&document[..], &[0]].concat()),
            "{codec:?}"
        );
    }
}

/// A flipped bit turns key 1 into key 0, which must not remove the value of key 0.
#[test]
fn a_corrupt_batch_supersedes_nothing_and_fails_the_round() {
    let mut fixture = fixture(1);
    for key in 0..3 {
        write(&mut fixture, NON_IDEMPOTENT_PRODUCER, &[(key, Some(7))]);
    }
    let directory = fixture.directory.as_ref().unwrap();
    let path = directory.files("log").unwrap().remove(1);
    let mut corrupt = std::fs::read(&path).unwrap();
    // The key is followed by the value, its length, and the number of headers.
    *corrupt.iter_mut().nth_back(4).unwrap() ^= 1;
    std::fs::write(&path, corrupt).unwrap();

    let stored = || lock(&fixture.log).bytes();
    let (before, error) = (stored(), compact(&fixture.log, fixture.time()).unwrap_err());
    assert_eq!(stored(), before);
    assert!(error.to_string().contains(path.to_str().unwrap()), "{error}");
    assert!(!compact(&fixture.log, fixture.time()).unwrap(), "the log is skipped after a failure");
    assert_eq!(lock(&fixture.log).local.cleaner.first_dirty_offset, None);
}

#[test]
fn records_without_timestamps_expire_by_segment_modification_time() {
    let mut fixture = Fixture::new(config(true), false, "producer");
    // Each batch fills a segment. Only the last has a timestamp.
    for timestamp in [-1, -1, fixture.now + 30] {
        fixture.now += 10;
        let records = client::batch(&[timestamp], 300).unwrap();
        lock(&fixture.log).produce(&records, fixture.time()).unwrap();
    }
    for (wait, start) in [(RETENTION_MS - 20, 0), (1, 1), (9, 1), (1, 2), (9, 2), (1, 3)] {
        fixture.now += wait;
        lock(&fixture.log).enforce_retention(fixture.time()).unwrap();
        assert_eq!(lock(&fixture.log).start(), start);
    }
}
