//! The leader's replica states: check quorum, the high watermark and `DescribeQuorum`.

use crate::nodes::{key, key_with_directory, voters};
use crate::quorum::{LEADER, Quorum};
use kafka_coordination::kraft::DescribeVersion;
use kafka_coordination::kraft::voter_changes::{Election, Leader, LeaderError};
use kafka_coordination::kraft::voters::{KRaftVersion, ReplicaKey};
use kafka_coordination::{ErrorCode, Monotonic, Timestamp};

#[test]
fn check_quorum_is_skipped_with_one_voter() {
    let quorum = Quorum::new([1]);
    assert_eq!(quorum.leader.check_quorum_remaining_ms(quorum.now), i64::MAX);
    assert_eq!(quorum.leader.next_deadline(), None);

    let mut quorum = Quorum::caught_up([1, 2]);
    quorum.remove_replica(key(1));
    assert_eq!(quorum.voter_ids(), [2]);
    quorum.advance(10_000);
    assert_eq!(quorum.leader.check_quorum_remaining_ms(quorum.now), i64::MAX);
    // The other voter still gets `BeginQuorumEpoch`.
    quorum.leader.restart_begin_quorum(quorum.now);
    assert_eq!(quorum.leader.next_deadline(), Some(quorum.now.saturating_add(1_000)));
}

/// etcd PR 10864 has the same rule: a removed voter does not count for check quorum.
#[test]
fn the_fetch_of_a_voter_that_is_removed_does_not_count_later() {
    let mut quorum = Quorum::caught_up([1, 2, 3, 4, 5]);
    quorum.advance(200);
    quorum.fetch(key(2), 3);
    quorum.advance(100);
    quorum.remove_replica(key(2));
    quorum.advance(100);
    quorum.fetch(key(3), 3);
    assert_eq!(quorum.leader.check_quorum_remaining_ms(quorum.now), 2_600);
    quorum.advance(100);
    quorum.fetch(key(4), 3);
    assert_eq!(quorum.leader.check_quorum_remaining_ms(quorum.now), 3_000);
}

#[test]
fn unflushed_records_of_the_leader_do_not_count_for_the_high_watermark() {
    let mut quorum = Quorum::new([1]);
    let leader = &mut quorum.leader;
    assert_eq!(leader.high_watermark(), Some(4));
    assert_eq!(leader.appended(9, &voters([1])), Ok(None));
    assert_eq!(leader.high_watermark(), Some(4));
    assert_eq!(leader.end_offset(), Some(9));
    assert_eq!(leader.flushed(7), Ok(Some(7)));
    assert_eq!(leader.flushed(10), Err(LeaderError::BeyondEnd { offset: 10, end: 9 }));
    assert_eq!(leader.flushed(6), Err(LeaderError::EndOffsetWentBack { from: 7, to: 6 }));
    assert_eq!(leader.flushed(9), Ok(Some(9)));

    // A majority of followers commits records that the leader has not flushed.
    let mut quorum = Quorum::new([1, 2, 3]);
    let leader = &mut quorum.leader;
    leader.appended(9, &voters([1, 2, 3])).unwrap();
    assert_eq!(leader.fetched(key(2), 9, quorum.now), Ok(Some(4)));
    assert_eq!(leader.fetched(key(3), 9, quorum.now), Ok(Some(9)));
}

#[test]
fn a_rejected_call_changes_nothing() {
    let mut quorum = Quorum::caught_up([1, 2, 3]);
    let before = quorum.leader.clone();
    let (leader, now) = (&mut quorum.leader, quorum.now);
    let own_id_error = leader.fetched(key(LEADER), 3, now).unwrap_err();
    assert_eq!(own_id_error.code(), ErrorCode::UnknownServerError);
    assert!(leader.heard_from(key_with_directory(LEADER, 4), now).is_err());
    let negative_offset_error = leader.fetched(key(2), -1, now).unwrap_err();
    assert_eq!(negative_offset_error.code(), ErrorCode::InvalidRequest);
    assert!(leader.appended(1, &voters([1])).is_err());
    assert!(leader.flushed(1_000).is_err());
    leader.acknowledged(77);
    assert_eq!(leader.fetched(ReplicaKey::without_directory(-1), 3, now), Ok(None));
    assert_eq!(*leader, before);
}

/// KAFKA-17604, KAFKA-16953.
#[test]
fn describe_quorum_has_the_fields_of_its_version() {
    let mut quorum = Quorum::caught_up([1, 2]);
    quorum.catch_up(key(3));
    quorum.advance(250);
    let timestamp = Timestamp::from_millis(1_800_000_000_000);
    let fetch_ms = timestamp.as_millis() - 250;
    let now = quorum.now;

    let v0 = quorum.leader.describe_quorum(DescribeVersion::V0, now, timestamp);
    assert_eq!((v0.leader_id, v0.leader_epoch, v0.high_watermark), (1, 5, 4));
    assert!(v0.nodes.is_empty());
    assert_eq!((v0.voters[1].replica_id, v0.voters[1].log_end_offset), (2, 4));
    assert_eq!((v0.voters[1].directory_id, v0.voters[1].last_fetch_timestamp), (None, -1));

    let v1 = quorum.leader.describe_quorum(DescribeVersion::V1, now, timestamp);
    assert!(v1.nodes.is_empty());
    assert_eq!((v1.voters[1].directory_id, v1.voters[1].last_fetch_timestamp), (None, fetch_ms));
    assert_eq!(v1.voters[0].last_caught_up_timestamp, timestamp.as_millis());

    let request = quorum.add_replica(key(3));
    let _ = quorum.complete_api_versions(crate::quorum::SUPPORTS_ALL_VERSIONS);
    assert_eq!(quorum.error_code(request), None);
    let v2 = quorum.leader.describe_quorum(DescribeVersion::V2, now, timestamp);
    assert_eq!(v2.voters[2].directory_id, key(3).directory_id);
    assert_eq!(v2.voters[2].last_caught_up_timestamp, fetch_ms);
    assert_eq!(v2.nodes.len(), 3);
    assert_eq!(v2.nodes[2].endpoints, crate::nodes::endpoints(3));
    assert!(v2.observers.is_empty());

    // A voter that is removed has no endpoints any more, and is an observer.
    quorum.catch_up_all();
    quorum.remove_replica(key(2));
    let v2 = quorum.leader.describe_quorum(DescribeVersion::V2, now, timestamp);
    assert_eq!(v2.nodes.iter().map(|node| node.node_id).collect::<Vec<_>>(), [1, 3]);
    assert_eq!(v2.observers[0].replica_id, 2);
    assert!(quorum.leader.replica(&key(2)).unwrap().endpoints().is_empty());
}

#[test]
fn describe_quorum_reports_minus_one_for_a_voter_that_never_fetched() {
    let quorum = Quorum::new([1, 2]);
    let (now, timestamp) = (quorum.now, Timestamp::from_millis(7));
    let reported = quorum.leader.describe_quorum(DescribeVersion::V2, now, timestamp);
    assert_eq!((reported.high_watermark, reported.voters[1].log_end_offset), (-1, -1));
    assert_eq!(reported.voters[1].last_fetch_timestamp, -1);
    assert_eq!(reported.voters[0].last_fetch_timestamp, 7);
}

/// Kafka treats a timestamp of 0 or less as "never fetched".
#[test]
fn a_fetch_at_time_0_counts_as_a_fetch() {
    let mut quorum = Quorum::new([1, 2, 3]);
    let now = Monotonic::from_millis(0);
    let election = Election {
        local: quorum.leader.local().clone(),
        epoch: 5,
        epoch_start_offset: 3,
        voters: voters([1, 2, 3]),
        kraft_version: KRaftVersion::V1,
        granting_voters: Vec::new(),
        fetch_timeout_ms: 2_000,
    };
    quorum.leader = Leader::new(election, now).unwrap();
    let leader = &mut quorum.leader;
    let targets: Vec<_> = leader.begin_quorum_targets(now).map(|it| it.key().id).collect();
    assert_eq!(targets, [2, 3], "they have never fetched");
    leader.appended(4, &voters([1, 2, 3])).unwrap();
    leader.fetched(key(9), 4, now).unwrap();
    assert!(leader.is_caught_up(&key(9), now));
    leader.fetched(key(2), 4, now).unwrap();
    let targets: Vec<_> = leader.begin_quorum_targets(now).map(|it| it.key().id).collect();
    assert_eq!(targets, [3]);
}
