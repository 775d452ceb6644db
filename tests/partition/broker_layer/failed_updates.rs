//! Updates of a follower that fail halfway, so that its log could differ from its storage.

use super::{Follower, TIME, batch, partition_change};
use crate::replicating_broker::{Broker, NOW};
use kafka_coordination::broker::{MetadataStep, PartitionLog, ReplicaError};
use kafka_coordination::partition::RemovalReason;
use kafka_coordination::producer::{EndMarker, MarkerKind, ProducerConfig, encode_marker};
use kafka_coordination::{ErrorCode, LeaderEpochs};

/// A follower that has cut the batch at offset 2 from its storage, and then cannot read it. The
/// offsets below have an aborted transaction. A high watermark of 3 takes an unclean election.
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
        assert!(log.try_checkpoint().is_err());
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
    assert_eq!((log.leader_epoch(), log.try_checkpoint().unwrap().offset), (Some(1), 2));
}

/// The follower fetches a refused batch again, and would store it each time.
#[test]
fn a_batch_that_no_checkpoint_can_have_is_not_stored() {
    let mut broker = Broker::new("__consumer_offsets", 1, 2);
    broker.replication.remove(&mut broker.logs[0], RemovalReason::StorageFailure);
    let steps = broker.steps(&[partition_change(Some(2), &[1, 2])]);
    let Some(MetadataStep::Open(change)) = steps.first() else { panic!("{steps:?}") };
    let (replication, log) = (&mut broker.replication, &mut broker.logs[0]);
    let partition = log.partition().clone();
    *log = PartitionLog::from_checkpoint(partition, ProducerConfig::default(), None).unwrap();
    replication.open(change.clone(), log, LeaderEpochs::new(), NOW).unwrap();

    let mut gzip = batch(1, false);
    gzip[22] |= 1;
    let checksum = crc32c::crc32c(&gzip[21..]);
    gzip[17..21].copy_from_slice(&checksum.to_be_bytes());
    let mut follower = Follower { broker, ..Follower::new(9) };
    follower.fetch(2, None, &[batch(0, false), gzip].concat());
    assert_eq!((follower.offsets(), follower.storage.batches.len()), ((1, 1), 1));
}
