//! Each test is a scenario in which Kafka 4.4.0 loses records or stalls, and this crate does not.

use crate::host::{ACKS_ALL, Host, batch, response};
use kafka_coordination::partition::{Acks, FetchedPartition, LogOperation};
use kafka_coordination::{ErrorCode, OffsetAndEpoch, RequestId};

#[test]
fn a_write_waits_for_a_proposed_follower_when_the_metadata_of_the_previous_change_arrives() {
    let mut host = Host::new(1);
    host.apply_registration(1, (0, 0), &[1]);
    host.append(2, Acks::Leader);
    // Follower 2 joins the ISR. The `AlterPartition` response arrives before the metadata update.
    host.fetch(2, 2);
    host.respond_to_alter_partition(Ok(1));
    // While a write waits, follower 3 reaches the high watermark and is proposed for the ISR.
    host.append(2, ACKS_ALL);
    host.fetch(3, 2);
    // Now the metadata of the first change arrives.
    host.apply_registration(1, (0, 1), &[1, 2]);

    // The controller may already have added follower 3 to the ISR, and may elect it. So replication
    // to follower 2 is not enough.
    host.fetch(2, 4);
    assert_eq!(host.responses(), []);
    host.fetch(3, 4);
    assert_eq!(host.responses(), [ErrorCode::None]);
}

#[test]
fn a_leader_that_missed_an_epoch_resets_its_followers_offsets() {
    let mut host = Host::new(2);
    host.apply_registration(1, (0, 0), &[1, 2, 3]);
    host.append(2, ACKS_ALL);
    host.fetch(3, 2);
    // Broker 2 leads epoch 1, in which broker 3 truncates the write. Then broker 2 is fenced and
    // this broker is re-elected. This broker sees both elections in one metadata delta.
    host.set_fenced(2, true);
    host.apply_registration(1, (2, 2), &[1, 3]);

    // Only this broker has the write, until broker 3 has re-fetched it.
    assert_eq!(host.responses(), []);
    host.fetch(3, 0);
    host.fetch(3, 2);
    assert_eq!(host.responses(), [ErrorCode::None]);
}

#[test]
fn a_write_is_acknowledged_when_the_follower_that_it_waits_for_is_rejected_and_fenced() {
    let mut host = Host::new(1);
    host.apply_registration(1, (0, 0), &[1]);
    // Follower 2 is proposed for the ISR, and then crashes.
    host.fetch(2, 0);
    host.append(2, ACKS_ALL);
    host.respond_to_alter_partition(Err(ErrorCode::IneligibleReplica));
    assert_eq!(host.responses(), [], "follower 2 was recently caught up");

    host.set_fenced(2, true);
    assert_eq!(host.responses(), [ErrorCode::None]);
}

#[test]
fn lowering_min_insync_replicas_advances_the_high_watermark_without_another_write() {
    let mut host = Host::new(2);
    host.apply_registration(1, (0, 0), &[1]);
    host.append(2, Acks::Leader);
    assert_eq!(host.partition().log().high_watermark(), 0);

    host.manager.set_min_insync_replicas(host.key, 1, host.now).unwrap();
    assert_eq!(host.partition().log().high_watermark(), 2);
}

#[test]
fn delete_records_fails_immediately_when_leadership_is_lost() {
    let mut host = Host::new(1);
    host.apply_registration(1, (0, 0), &[1]);
    host.append(4, Acks::Leader);
    host.manager.delete_records(RequestId(1), host.key, 2, 60_000, host.now).unwrap();
    assert_eq!(host.responses(), [], "the followers still have the records");

    host.apply_registration(2, (1, 1), &[2]);
    assert_eq!(host.responses(), [ErrorCode::NotLeaderOrFollower]);
}

#[test]
fn a_follower_fetches_at_once_after_a_truncation_that_follows_an_error() {
    let mut host = Host::new(1);
    host.apply_registration(1, (0, 0), &[1, 2]);
    host.append(10, Acks::Leader);
    // The new leader has not seen its election yet.
    host.apply_registration(2, (1, 1), &[2]);
    host.fetch_from_leader(
        FetchedPartition { error: ErrorCode::UnknownLeaderEpoch, ..response(-1, -1) },
        &[],
    );
    assert!(host.manager.begin_fetch(2, host.now).is_none());

    host.advance(1_000);
    let diverging_epoch = Some(OffsetAndEpoch::new(6, 0));
    let operation =
        host.fetch_from_leader(FetchedPartition { diverging_epoch, ..response(0, 6) }, &[]);
    assert_eq!(operation, Some(LogOperation::Truncate { end_offset: 6 }));
    assert!(host.manager.begin_fetch(2, host.now).is_some());
}

#[test]
fn a_follower_recovers_when_the_leaders_log_starts_inside_a_batch() {
    let mut host = Host::new(1);
    host.apply_registration(1, (1, 0), &[1, 2]);
    host.append(10, Acks::Leader);
    // The new leader wrote offsets 5 to 9 in one batch, and then deleted the records below 7.
    host.apply_registration(2, (2, 1), &[2]);
    let diverging_epoch = Some(OffsetAndEpoch::new(7, 1));
    host.fetch_from_leader(FetchedPartition { diverging_epoch, ..response(7, 10) }, &[]);

    // That batch starts below this log's end offset. The leader has deleted all records that this
    // log has.
    let operation = host.fetch_from_leader(response(7, 10), &[batch(5, 9, 2)]);
    assert_eq!(operation, Some(LogOperation::TruncateFully { start_offset: 5, batches: 1 }));
    let log = host.partition().log();
    assert_eq!((log.start_offset(), log.high_watermark(), log.end_offset()), (7, 10, 10));
    assert!(!host.partition().is_failed());
}
