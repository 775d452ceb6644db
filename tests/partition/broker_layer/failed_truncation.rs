//! A truncation that has cut the storage, and then cannot read it to rebuild the log.

use super::{Follower, TIME, batch, partition_change};
use crate::replicating_broker::NOW;
use kafka_coordination::broker::{MetadataStep, ReplicaError};
use kafka_coordination::producer::{EndMarker, MarkerKind, encode_marker};
use kafka_coordination::{ErrorCode, LeaderEpochs};

/// Has an aborted transaction at the offsets 0 and 1. The storage has lost the batch at offset 2,
/// which is committed after an unclean election if the high watermark is 3.
fn failed_follower(high_watermark: i64) -> Follower {
    let mut follower = Follower::new(9);
    let abort = EndMarker { kind: MarkerKind::Abort, coordinator_epoch: 0, timestamp: TIME };
    let records = [&batch(0, true)[..], &encode_marker(1, 0, 7, 0, abort), &batch(2, false)];
    follower.fetch(high_watermark, None, &records.concat());
    (follower.storage.is_readable, follower.expected) = (false, Err(ErrorCode::KafkaStorageError));
    follower.fetch(2, Some(2), &[]);
    assert_eq!(follower.storage.batches.len(), 2);
    follower
}

/// The retry of a removed batch would be a duplicate after the next start, and be lost.
#[test]
fn no_checkpoint_has_the_removed_batches() {
    for high_watermark in [2, 3] {
        let log = &mut failed_follower(high_watermark).broker.logs[0];
        log.advance_high_watermark(3);
        assert_eq!(log.checkpoint().producers, []);
        assert_eq!(log.begin_checkpoint().unwrap().poll(log), None);
    }
}

#[test]
fn aborted_records_stay_hidden() {
    assert_eq!(failed_follower(2).broker.logs[0].aborted_between(0, 2).len(), 1);
}

#[test]
fn the_log_is_not_opened_until_it_is_recovered() {
    let Follower { mut broker, mut storage, .. } = failed_follower(2);
    let steps = broker.steps(&[partition_change(Some(1), &[1])]);
    let [MetadataStep::Open(change)] = &steps[..] else { panic!("{steps:?}") };
    let (replication, log) = (&mut broker.replication, &mut broker.logs[0]);
    let opened = replication.open(change.clone(), log, LeaderEpochs::new(), NOW);
    assert_eq!((opened, log.leader_epoch()), (Err(ReplicaError::NeedsRecovery), None));

    storage.is_readable = true;
    log.recover(&mut storage, 0, 2, TIME).unwrap();
    assert_eq!(replication.open(change.clone(), log, LeaderEpochs::new(), NOW), Ok(()));
    assert_eq!((log.leader_epoch(), log.checkpoint().offset), (Some(1), 2));
}
