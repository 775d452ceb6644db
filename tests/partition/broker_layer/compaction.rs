//! Replicas of a compacted topic: when a follower fetches its log again, and what the cleaner keeps
//! for other replicas.

use super::{Follower, batch, config, non_idempotent_batch, partition_change, produce};
use crate::replicating_broker::{BROKER_EPOCH, NOW, TOPIC, fetch_params};
use kafka_coordination::Timestamp;
use kafka_coordination::broker::{CaughtUp, FetchOrigin};
use kafka_coordination::fetch::FetchParams;
use kafka_coordination::log::{CleaningPlan, LogConfig};
use kafka_coordination::metadata::record::{MetadataRecord, PartitionChangeRecord};
use kafka_coordination::producer::{BatchHeader, RecordBatch, encode_records};

/// The default of `delete.retention.ms`.
const DAY_MS: i64 = 86_400_000;
const START: Timestamp = Timestamp::from_millis(1_000 * DAY_MS);

fn record(base_offset: i64, partition_leader_epoch: i32, value: Option<&[u8]>) -> Vec<u8> {
    let header = BatchHeader { base_offset, partition_leader_epoch, ..BatchHeader::new(START) };
    encode_records(header, [(&b"key"[..], value)]).unwrap()
}

fn value(offset: i64) -> Vec<u8> {
    record(offset, 0, Some(b"value"))
}

fn compacted() -> Vec<u8> {
    config(2, "orders", "cleanup.policy", "delete, compact")
}

pub(super) fn electable(isr: &[i32], elr: &[i32], last_known_elr: &[i32]) -> Vec<u8> {
    let record = PartitionChangeRecord {
        topic_id: TOPIC,
        leader: PartitionChangeRecord::NO_LEADER_CHANGE,
        isr: Some(isr.into()),
        eligible_leader_replicas: Some(elr.into()),
        last_known_elr: Some(last_known_elr.into()),
        ..Default::default()
    };
    MetadataRecord::from(record).to_bytes(2).unwrap()
}

impl Follower {
    /// A member of the ISR that has the committed offset 0.
    fn in_sync(config: Vec<u8>) -> Self {
        let mut follower = Self { time: START, ..Self::new(9) };
        follower.broker.apply(&[config]);
        follower.fetch(1, None, &value(0));
        follower
    }

    fn away_for(mut self, ms: i64) -> Self {
        self.broker.apply(&[partition_change(None, &[2, 3])]);
        self.time = self.time.saturating_add(ms);
        self
    }

    /// Responds with these records until the log changes, three times at most. Returns the offsets
    /// of the stored batches.
    fn receive(&mut self, high_watermark: i64, records: &[u8]) -> Vec<i64> {
        let before = self.stored();
        for _ in 0..3 {
            self.now = self.now.saturating_add(1_000);
            if self.stored() == before {
                self.fetch(high_watermark, None, records).unwrap();
            }
        }
        self.stored()
    }

    fn stored(&self) -> Vec<i64> {
        let batches = self.storage.batches.iter();
        batches.map(|it| RecordBatch::read(it).unwrap().header().base_offset).collect()
    }

    /// Runs a round of the cleaner, and returns the offsets of the stored batches.
    fn compact(&mut self, after_ms: i64) -> Vec<i64> {
        let (log, mut config) = (&mut self.broker.logs[0], LogConfig::default());
        config.compact = true;
        let now = START.saturating_add(after_ms);
        let plan = CleaningPlan::without_segments(log.offsets(), None, &config, now).unwrap();
        let mut map = log.begin_cleaning(plan).unwrap();
        let batches = self.storage.batches.iter().map(|it| RecordBatch::read(it).unwrap());
        assert!(batches.clone().all(|it| map.add(&it, None).unwrap().is_continue()));
        let mut cleaner = map.finish().unwrap();
        let kept = batches.filter_map(|it| cleaner.clean(&it, None).unwrap().map(<[u8]>::to_vec));
        self.storage.batches = kept.collect();
        log.apply_cleaned(&cleaner.finish_group().unwrap());
        self.stored()
    }
}

const DROPPED: [i64; 0] = [];

#[test]
fn a_follower_that_may_have_missed_a_tombstone_fetches_its_log_again() {
    let mut former = Follower::in_sync(compacted());
    former.fetch(2, None, &record(1, 0, None));
    former.compact(0);
    former.compact(DAY_MS);
    let emptied_batch = former.storage.batches.concat();
    for records in [value(2), [value(1), value(3)].concat(), emptied_batch] {
        let mut follower = Follower::in_sync(compacted()).away_for(DAY_MS / 2);
        assert_eq!(follower.receive(9, &records), DROPPED);
        assert_eq!(follower.offsets(), (0, 0));
        assert_eq!(follower.fetch(9, None, &records), Some(true));
        assert_eq!(follower.storage.batches.concat(), records);
    }
}

/// The abort marker was at offset 2. The producer's next commit would also commit offset 1.
#[test]
fn a_follower_that_has_missed_a_marker_keeps_nothing_of_its_transaction() {
    let mut follower = Follower::in_sync(compacted());
    follower.fetch(2, None, &batch(1, true));
    let mut follower = follower.away_for(DAY_MS);
    assert!(follower.broker.logs[0].producers().has_ongoing_transaction(7, 0));
    assert_eq!(follower.receive(4, &batch(3, true)), DROPPED);
    assert_eq!(follower.receive(4, &[value(0), batch(3, true)].concat()), [0, 3]);
    assert_eq!(follower.broker.logs[0].offsets().last_stable, 3);
}

#[test]
fn a_short_absence_keeps_the_log() {
    let mut follower = Follower::in_sync(compacted()).away_for(DAY_MS / 2 - 1);
    assert_eq!(follower.receive(9, &value(2)), [0, 2]);
    // Fetching without catching up is no better than being away.
    assert_eq!(follower.away_for(1).receive(9, &value(4)), DROPPED);
}

#[test]
fn only_a_compacted_topic_has_a_time_and_is_fetched_again() {
    let mut follower = Follower::in_sync(config(4, "", "log.cleanup.policy", "delete"));
    assert_eq!(follower.broker.logs[0].caught_up(), None);
    assert_eq!(follower.away_for(DAY_MS).receive(9, &value(2)), [0, 2]);

    follower = Follower::in_sync(config(4, "", "log.cleanup.policy", "compact"));
    follower.time = START.saturating_add(DAY_MS);
    follower.fetch(1, None, &[]);
    assert_eq!(follower.broker.logs[0].caught_up(), Some(CaughtUp { offset: 1, time: START }));
    assert_eq!(follower.away_for(0).receive(9, &value(2)), DROPPED);
}

/// Such a follower may be in a proposed ISR, or in an ISR that its metadata does not have yet.
#[test]
fn no_clock_drops_the_log_of_a_follower_that_may_have_all_committed_records() {
    for jump_ms in [i64::MIN, -DAY_MS, DAY_MS, i64::MAX] {
        let mut follower = Follower::in_sync(compacted()).away_for(jump_ms);
        assert_eq!(follower.receive(1, &[]), [0]);
        assert_eq!(follower.receive(1, &value(1)), [0, 1]);
    }
}

#[test]
fn neither_a_clock_that_goes_back_nor_a_late_response_hides_an_absence() {
    assert_eq!(Follower::in_sync(compacted()).away_for(-1).receive(9, &value(2)), DROPPED);
    let mut suspended = Follower::in_sync(compacted()).away_for(DAY_MS);
    assert_eq!(suspended.receive(2, &value(1)), [0, 1]);
    assert_eq!(suspended.receive(9, &value(3)), DROPPED);
}

#[test]
fn only_a_committed_append_shows_that_a_leader_is_caught_up() {
    let mut broker = Follower::in_sync(compacted()).broker;
    broker.apply(&[partition_change(Some(1), &[1, 2])]);
    produce(&mut broker, &non_idempotent_batch());
    assert_eq!(broker.logs[0].caught_up().unwrap().offset, 1);
    broker.apply(&[partition_change(None, &[1])]);
    assert_eq!(broker.logs[0].caught_up().unwrap().offset, 2);
}

#[test]
fn a_follower_keeps_its_log_while_its_metadata_allows_its_election() {
    for change in
        [electable(&[1, 2], &[], &[]), electable(&[2], &[1], &[]), electable(&[2], &[], &[1])]
    {
        let [mut removed, mut staying] = [(); 2].map(|()| {
            let mut follower = Follower::in_sync(compacted()).away_for(DAY_MS);
            follower.broker.apply(std::slice::from_ref(&change));
            assert_eq!(follower.receive(9, &value(2)), [0]);
            follower
        });
        removed.broker.apply(&[electable(&[2, 3], &[], &[])]);
        assert_eq!(removed.receive(9, &value(2)), DROPPED);
        // The partition may need this replica to reach min ISR.
        staying.now = staying.now.saturating_add(300_000);
        assert_eq!(staying.receive(9, &value(2)), [0, 2]);
    }
}

#[test]
fn an_overtaken_follower_keeps_its_log_once_the_isr_is_empty() {
    let mut follower = Follower::in_sync(compacted()).away_for(DAY_MS);
    follower.fetch(9, None, &value(2));
    follower.broker.apply(&[partition_change(Some(-1), &[])]);
    follower.now = NOW.saturating_add(DAY_MS);
    assert_eq!((follower.fetch(9, None, &value(2)), follower.stored()), (None, vec![0]));
    // The next leader may have less than the last.
    follower.broker.apply(&[partition_change(Some(2), &[2])]);
    assert_eq!(follower.receive(1, &[]), [0]);
    assert_eq!(follower.receive(1, &value(1)), [0, 1]);
}

#[test]
fn a_log_without_a_stored_time_is_kept_and_one_that_has_lost_its_tail_is_not() {
    let stored = |offset, ms| Some(CaughtUp { offset, time: START.saturating_add(ms) });
    for (caught_up, is_kept) in
        [(None, true), (stored(1, 0), false), (stored(1, DAY_MS), true), (stored(2, DAY_MS), false)]
    {
        let mut follower =
            Follower::in_sync(config(2, "orders", "cleanup.policy", "delete")).away_for(DAY_MS);
        if let Some(caught_up) = caught_up {
            follower.broker.logs[0].restore_caught_up(caught_up);
        }
        follower.broker.apply(&[compacted()]);
        assert_eq!(follower.receive(9, &value(2)).contains(&0), is_kept, "{caught_up:?}");
    }
}

#[test]
fn a_refetch_finishes_with_a_retention_of_zero_and_under_new_leaders() {
    let mut follower = Follower::in_sync(compacted()).away_for(0);
    follower.broker.apply(&[config(2, "orders", "delete.retention.ms", "0")]);
    assert_eq!(follower.receive(9, &value(2)), DROPPED);
    for offset in [2, 4, 6] {
        follower.broker.apply(&[partition_change(Some(2), &[2])]);
        follower.time = follower.time.saturating_add(DAY_MS);
        // The leader has not restored its high watermark yet.
        follower.receive(0, &value(offset));
    }
    assert_eq!(follower.stored(), [2, 4, 6]);
    follower.broker.apply(&[partition_change(None, &[1, 2])]);
    assert_eq!(follower.away_for(0).receive(9, &value(8)), DROPPED);
}

#[test]
fn a_tombstone_waits_for_an_absent_replica_for_a_bounded_time() {
    for (leader, isr, fetch_offset, days) in
        [(1, &[1, 2][..], 1, 8), (1, &[1, 2], 2, 1), (2, &[1, 2], 2, 8), (2, &[1, 2, 3], 2, 1)]
    {
        let mut replica = Follower::in_sync(compacted());
        let header =
            BatchHeader { base_offset: 2, partition_leader_epoch: 0, ..BatchHeader::new(START) };
        let other_key = encode_records(header, [(&b"other"[..], Some(&b""[..]))]).unwrap();
        replica.fetch(3, None, &[record(1, 0, None), other_key].concat());
        let broker = &mut replica.broker;
        broker.apply(&[partition_change(Some(leader), isr)]);
        let origin = FetchOrigin::follower(18, 3, BROKER_EPOCH);
        let params = FetchParams { leader_epoch: Some(1), ..fetch_params(fetch_offset) };
        drop(broker.replication.read(&mut broker.logs[0], &origin, &params, NOW));
        broker.replication.sync(&mut broker.logs[0], NOW);
        assert_eq!(replica.compact(0), [1, 2]);
        assert_eq!(replica.compact(days * DAY_MS - 1), [1, 2]);
        assert_eq!(replica.compact(days * DAY_MS), [2], "{leader} {isr:?} {fetch_offset}");
    }
}

#[test]
fn compaction_keeps_the_start_of_each_leader_epoch() {
    let mut follower = Follower::in_sync(compacted());
    follower.broker.apply(&[partition_change(Some(2), &[1, 2, 3])]);
    follower.fetch(4, None, &[1, 2, 3].map(|offset| record(offset, 1, Some(b""))).concat());
    assert_eq!([0, DAY_MS].map(|ms| follower.compact(ms)), [[1, 3]; 2]);
}
