//! The copy of the leader's log that replaces a log which compaction has overtaken.

use super::compaction::{DAY_MS, compacted, record, value};
use super::{Follower, batch, partition_change};
use kafka_coordination::ErrorCode;
use kafka_coordination::broker::{FetchedRecords, LogError, Refetch, ReplicationEffect};
use kafka_coordination::partition::FetchedPartition;
use kafka_coordination::producer::RecordBatch;

impl Follower {
    /// A member of the ISR with the offsets 0 and 2, which has missed offset 1.
    fn overtaken() -> Self {
        let mut follower = Self::in_sync(compacted()).away_for(DAY_MS);
        assert!(follower.is_overtaken_by(3, &value(2)));
        assert!(follower.begin_refetch().is_none(), "it is outside the ISR");
        follower.broker.apply(&[partition_change(None, &[1, 2])]);
        follower
    }

    fn begin_refetch(&mut self) -> Option<Refetch> {
        self.broker.replication.begin_refetch(&mut self.broker.logs[0], self.time)
    }

    fn copy(&self, refetch: &mut Refetch, high_watermark: i64, records: &[u8]) {
        let records = FetchedRecords::new(response(high_watermark), records);
        refetch.append_fetched(&records, self.time, |_, _| Ok(())).unwrap();
    }

    fn copy_own(&self, refetch: &mut Refetch, bytes: &[u8]) -> Result<(), LogError> {
        refetch.append_own(&RecordBatch::read(bytes).unwrap(), self.time, |_| Ok(()))
    }

    fn finish_refetch(&mut self, refetch: Refetch) -> Result<(), LogError> {
        self.broker.replication.finish_refetch(refetch, &mut self.broker.logs[0])
    }
}

const fn response(high_watermark: i64) -> FetchedPartition {
    FetchedPartition {
        error: ErrorCode::None,
        high_watermark,
        log_start_offset: 0,
        diverging_epoch: None,
    }
}

/// The abort marker was at offset 2. The producer's next commit would also commit offset 1.
#[test]
fn a_follower_that_has_missed_a_marker_keeps_nothing_of_its_transaction() {
    let mut follower = Follower::in_sync(compacted());
    follower.fetch(2, None, &batch(1, true));
    let mut follower = follower.away_for(DAY_MS);
    assert!(follower.is_overtaken_by(4, &batch(3, true)));
    assert_eq!(follower.broker.logs[0].offsets().last_stable, 1);
    follower.broker.apply(&[partition_change(None, &[1, 2])]);
    let mut refetch = follower.begin_refetch().unwrap();
    follower.copy(&mut refetch, 4, &[value(0), batch(3, true)].concat());
    follower.finish_refetch(refetch).unwrap();
    assert_eq!(follower.broker.logs[0].offsets().last_stable, 3);
    assert!(!follower.broker.logs[0].needs_refetch());
}

#[test]
fn a_copy_replaces_the_log_only_at_the_high_watermark_and_the_end_of_the_log() {
    let mut follower = Follower::overtaken();
    let mut refetch = follower.begin_refetch().unwrap();
    // A new leader has not restored its high watermark yet.
    follower.copy(&mut refetch, 0, &[]);
    assert_eq!(refetch.fetch_offset(), Some(0));
    follower.copy(&mut refetch, 4, &value(2));
    assert_eq!(refetch.fetch_offset(), Some(3));
    assert!(!refetch.can_replace(&follower.broker.logs[0]));
    follower.copy(&mut refetch, 4, &value(3));
    assert_eq!(refetch.fetch_offset(), None);
    assert!(!refetch.has_caught_up(&follower.broker.logs[0]));

    follower.fetch(4, None, &[value(3), value(4)].concat());
    assert!(refetch.has_caught_up(&follower.broker.logs[0]));
    assert!(!refetch.can_replace(&follower.broker.logs[0]));
    assert!(follower.copy_own(&mut refetch, &value(5)).is_err(), "it follows a gap");
    follower.copy_own(&mut refetch, &value(4)).unwrap();
    follower.finish_refetch(refetch).unwrap();
    assert_eq!(follower.offsets(), (5, 4));
    assert!(!follower.is_overtaken_by(6, &value(5)));
}

/// Compaction has left other batches in the copy than in the log.
#[test]
fn each_leader_epoch_starts_at_its_first_batch_in_the_log_or_its_copy() {
    let batches = |list: &[(i64, i32)]| -> Vec<u8> {
        list.iter().flat_map(|&(offset, epoch)| record(offset, epoch, Some(b"value"))).collect()
    };
    let mut follower = Follower::new(9);
    follower.broker.apply(&[compacted()]);
    for leader in [3, 3, 2] {
        follower.broker.apply(&[partition_change(Some(leader), &[1, 2, 3])]);
    }
    follower.fetch(3, None, &batches(&[(1, 0), (2, 1)]));
    let mut follower = follower.away_for(DAY_MS);
    assert!(follower.is_overtaken_by(6, &batches(&[(5, 3)])));
    follower.broker.apply(&[partition_change(None, &[1, 2])]);
    let mut refetch = follower.begin_refetch().unwrap();
    follower.copy(&mut refetch, 6, &batches(&[(0, 0), (3, 2), (4, 3), (5, 3)]));
    follower.broker.effects().for_each(drop);
    follower.finish_refetch(refetch).unwrap();

    let partition = follower.broker.replication.partition(&follower.broker.logs[0]).unwrap();
    let epochs = partition.log().epochs().entries().iter().map(|it| (it.epoch, it.start_offset));
    assert_eq!(epochs.collect::<Vec<_>>(), [(0, 0), (1, 2), (2, 3), (3, 4)]);
    let stores_epochs =
        |it| matches!(it, ReplicationEffect::Changed(it) if it.changes.leader_epochs);
    assert!(core::iter::from_fn(|| follower.broker.replication.poll_effect()).any(stores_epochs));
}

#[test]
fn a_copy_is_refused_after_a_change_of_the_partition_and_the_log_stays() {
    type Change = fn(&mut Follower);
    let changes: [(Change, bool); 4] = [
        (|it| drop(it.broker.apply(&[partition_change(Some(1), &[1])])), false),
        (|it| drop(it.broker.apply(&[partition_change(Some(3), &[1, 3])])), true),
        (|it| drop(it.broker.apply(&[partition_change(None, &[2])])), true),
        (|it| it.broker.logs[0].abandon_refetch("the disk is full"), false),
    ];
    for (change, needs_refetch) in changes {
        let mut follower = Follower::overtaken();
        let mut refetch = follower.begin_refetch().unwrap();
        follower.copy(&mut refetch, 3, &value(2));
        assert!(refetch.can_replace(&follower.broker.logs[0]));
        change(&mut follower);
        assert!(follower.finish_refetch(refetch).is_err());
        assert_eq!((follower.stored(), follower.offsets()), (vec![0, 2], (3, 3)));
        assert_eq!(follower.broker.logs[0].needs_refetch(), needs_refetch);
    }
}

#[test]
fn a_copy_takes_no_bad_response() {
    let mut follower = Follower::overtaken();
    let mut corrupt = value(2);
    *corrupt.last_mut().unwrap() ^= 1;
    let denied = FetchedPartition { error: ErrorCode::TopicAuthorizationFailed, ..response(-1) };
    for (partition, records, error) in [
        (response(3), corrupt, ErrorCode::CorruptMessage),
        (response(3), record(2, 1, None), ErrorCode::FencedLeaderEpoch),
        (denied, Vec::new(), ErrorCode::TopicAuthorizationFailed),
    ] {
        let mut refetch = follower.begin_refetch().unwrap();
        let records = FetchedRecords::new(partition, &records);
        assert_eq!(refetch.append_fetched(&records, follower.time, |_, _| Ok(())), Err(error));
        assert_eq!(refetch.fetch_offset(), Some(0));
    }
}

#[test]
fn a_response_with_any_error_adds_nothing_to_the_copy() {
    let mut follower = Follower::overtaken();
    let mut refetch = follower.begin_refetch().unwrap();
    let records = [value(0), value(1), value(2)].concat();
    for error in ErrorCode::all().filter(|error| !error.is_none()) {
        let records = FetchedRecords::new(FetchedPartition { error, ..response(3) }, &records);
        assert_eq!(refetch.append_fetched(&records, follower.time, |_, _| Ok(())), Err(error));
        assert_eq!((refetch.end_offset(), refetch.fetch_offset()), (0, Some(0)), "{error}");
    }
}
