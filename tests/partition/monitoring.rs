//! The `tracing` events of ISR changes, log truncations and rejected fetches.

use crate::events::events;
use crate::host::{Host, ID, batch, response};
use kafka_coordination::partition::{Acks, FetchedPartition, LogState, RemovalReason};
use kafka_coordination::{ErrorCode, OffsetAndEpoch, TopicIdPartition};

#[test]
fn an_isr_expansion_and_a_rejected_isr_shrink_are_logged() {
    let mut host = Host::new(1);
    host.apply_registration(1, (0, 0), &[1]);
    let expansion = events(|| {
        host.fetch(2, 0);
        host.respond_to_alter_partition(Ok(1));
    });
    assert_eq!(
        expansion,
        [
            "INFO expanding the ISR topic=orders partition=0 isr=[1, 2] replica_id=2",
            "INFO ISR updated topic=orders partition=0 isr=[1, 2]",
        ]
    );

    // Follower 2 lags for longer than `replica.lag.time.max.ms`.
    host.append(2, Acks::Leader);
    let shrink = events(|| {
        host.advance(60_000);
        host.respond_to_alter_partition(Err(ErrorCode::FencedLeaderEpoch));
    });
    assert_eq!(
        shrink,
        [
            "INFO shrinking the ISR topic=orders partition=0 isr=[1] log_end_offset=2 \
             replica_id=2 replica_log_end_offset=0 ms_since_caught_up=60000",
            "INFO ISR change failed topic=orders partition=0 error=FencedLeaderEpoch",
        ]
    );
}

#[test]
fn an_isr_with_an_outdated_partition_epoch_is_logged() {
    let mut host = Host::new(1);
    host.apply_registration(1, (0, 5), &[1]);
    host.fetch(2, 0);
    assert_eq!(
        events(|| host.respond_to_alter_partition(Ok(4))).last().unwrap(),
        "INFO ISR ignored topic=orders partition=0 leader_epoch=0 partition_epoch=4 isr=[1, 2]"
    );
}

#[test]
fn a_follower_logs_a_truncation_but_not_an_append() {
    let mut host = Host::new(1);
    host.apply_registration(2, (1, 0), &[1, 2]);
    let append = events(|| {
        host.fetch_from_leader(response(0, 4), &[batch(0, 5, 0), batch(6, 9, 0)]);
    });
    assert_eq!(append, [""; 0]);

    let diverging_epoch = Some(OffsetAndEpoch::new(6, 0));
    let truncation = events(|| {
        host.fetch_from_leader(FetchedPartition { diverging_epoch, ..response(0, 4) }, &[]);
    });
    // `log_end_offset` is the offset before the truncation.
    assert_eq!(
        truncation,
        ["INFO log truncated topic=orders partition=0 log_end_offset=10 high_watermark=4 \
          operation=Truncate { end_offset: 6 }"]
    );
}

#[test]
fn a_shrink_names_each_replica_that_leaves() {
    let mut host = Host::new(1);
    host.apply_registration(1, (0, 0), &[1, 2, 3]);
    host.append(4, Acks::Leader);
    host.advance(1_000);
    host.fetch(2, 4);
    host.append(3, Acks::Leader);
    let shrinking = "INFO shrinking the ISR topic=orders partition=0 isr=[1] log_end_offset=7";
    assert_eq!(
        events(|| host.advance(44_000)),
        [
            format!("{shrinking} replica_id=2 replica_log_end_offset=4 ms_since_caught_up=44000"),
            format!("{shrinking} replica_id=3 replica_log_end_offset=-1 ms_since_caught_up=45000"),
        ]
    );
}

#[test]
fn an_isr_change_that_completes_a_reassignment_is_not_logged_as_a_failure() {
    let mut host = Host::new(1);
    host.apply_registration(1, (0, 0), &[1]);
    host.fetch(2, 0);
    assert_eq!(
        events(|| host.respond_to_alter_partition(Err(ErrorCode::NewLeaderElected))),
        ["DEBUG the ISR change has elected another leader topic=orders partition=0"]
    );
}

#[test]
fn a_removal_is_logged_but_not_a_shutdown() {
    let mut host = Host::new(1);
    assert_eq!(
        events(|| host.manager.remove(host.key, RemovalReason::NotReplica)),
        ["INFO partition removed topic=orders partition=0 reason=NotReplica"]
    );
    let mut host = Host::new(1);
    assert_eq!(events(|| host.manager.close()), [""; 0]);
}

/// The warnings of a rejected follower that a fetch with this error causes.
fn rejections(host: &mut Host, error: ErrorCode) -> Vec<String> {
    let mut logged =
        events(|| _ = host.fetch_from_leader(FetchedPartition { error, ..response(0, 0) }, &[]));
    logged.retain(|event| event.starts_with("WARN the leader rejects this follower"));
    logged
}

#[test]
fn a_follower_warns_of_the_errors_that_no_metadata_update_ends() {
    let lasting = [
        ErrorCode::TopicAuthorizationFailed,
        ErrorCode::CorruptMessage,
        ErrorCode::UnknownServerError,
    ];
    for error in ErrorCode::all() {
        let mut host = Host::new(1);
        host.apply_registration(2, (0, 0), &[1, 2]);
        let logged = rejections(&mut host, error);
        assert_eq!(logged.len(), usize::from(lasting.contains(&error)), "{error}");
        let fields = format!("topic=orders partition=0 leader_id=2 error={error}");
        assert!(logged.iter().all(|it| it.ends_with(&fields)), "{logged:?}");
    }
}

#[test]
fn a_broker_warns_of_its_rejected_followers_once_a_minute() {
    let mut host = Host::new(1);
    let mut warned_at = Vec::new();
    for second in 1..=130 {
        let id = TopicIdPartition::new(ID.topic_id, second);
        host.key = host.manager.open(id, "orders".into(), LogState::default(), 1).unwrap();
        host.apply_registration(2 + second % 2, (0, 0), &[1, 2, 3]);
        let logged = rejections(&mut host, ErrorCode::TopicAuthorizationFailed);
        warned_at.extend(logged.iter().map(|_| second));
        host.advance(1_000);
    }
    assert_eq!(warned_at, [1, 61, 121]);
}
