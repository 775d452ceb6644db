//! A new coordinator whose log is not fully committed, and topics that were deleted meanwhile.

use super::classic_client::{Client, form_stable_group};
use super::host::{GROUP, Host, SESSION_TIMEOUT_MS};
use super::requests::{error_code, offset};
use kafka_coordination::ErrorCode;
use kafka_coordination::group::offsets::OffsetToCommit;
use kafka_coordination::group::{ClassicGroupError, GroupConfig, GroupCoordinator};

const LOAD_IN_PROGRESS: ErrorCode = ErrorCode::CoordinatorLoadInProgress;

#[test]
fn a_sync_during_a_load_makes_the_member_join_again() {
    let mut host = Host::new(GroupConfig::default());
    let [mut leader, mut follower] = ["i", "j"].map(|it| Client::new(it, &["a"]));
    form_stable_group(&mut host, [&mut leader, &mut follower], [&[], &[]]);
    let end = host.log.len() as i64;
    host.replay(GroupConfig::default());
    assert_eq!(follower.sync(&mut host, &[]), Err(ClassicGroupError::Rebalancing));
    assert_eq!(error_code(&follower.join(&mut host)), LOAD_IN_PROGRESS);

    host.call(|it, env| it.loaded_at(end, end, env));
    assert_eq!(follower.sync(&mut host, &[]).err(), None);
}

#[test]
fn nothing_is_served_until_the_loaded_log_is_committed() {
    let mut host = Host::new(GroupConfig::default());
    host.commit_offsets(GROUP, None, &[offset("a", 0)]);
    host.join_consumer(GROUP, "m", &["a"]);
    let (end, writes) = (host.log.len() as i64, host.writes);
    host.replay(GroupConfig::default());
    host.call(|it, env| it.loaded_at(end, 1, env));
    for high_watermark in [1, end - 1] {
        host.call(|it, env| it.committed(high_watermark, env));
        assert_eq!(
            host.fetch_offsets(GROUP, None).map_err(|error| error.code()),
            Err(LOAD_IN_PROGRESS)
        );
        assert_eq!(host.join_consumer(GROUP, "m", &["a"]), LOAD_IN_PROGRESS);
        host.advance(10 * SESSION_TIMEOUT_MS);
    }
    host.coordinator.replay(&host.log[0].0, None).unwrap();
    host.call(|it, env| it.committed(end, env));
    assert_eq!(host.fetch_offsets(GROUP, None), Ok(vec![0]), "a record after the load is ignored");
    assert_eq!((host.group().members.len(), host.writes), (1, writes), "no session has expired");

    host.replay(GroupConfig::default());
    host.call(|it, env| it.loaded_at(end, end, env));
    assert_eq!(host.fetch_offsets(GROUP, None), Ok(vec![0]));
}

#[test]
fn a_closed_coordinator_stays_closed_when_the_high_watermark_advances() {
    let mut host = Host::new(GroupConfig::default());
    host.replay(GroupConfig::default());
    host.call(|it, env| it.loaded_at(1, 0, env));
    host.call(GroupCoordinator::close);
    host.call(|it, env| it.committed(1, env));
    assert_eq!(host.join_consumer(GROUP, "m", &["a"]), ErrorCode::NotCoordinator);
}

/// A group with an offset of the topic "t".
fn host_with_offset() -> Host {
    let mut host = Host::new(GroupConfig::default());
    let topic_id = host.create_topic("t", 2);
    host.commit_offsets(GROUP, None, &[OffsetToCommit { topic_id, ..offset("t", 0) }]);
    assert_eq!(host.fetch_offsets(GROUP, None), Ok(vec![0]));
    host
}

#[test]
fn offsets_of_a_topic_that_is_deleted_during_the_load_are_deleted_after_it() {
    let mut host = host_with_offset();
    host.replay(GroupConfig::default());
    host.delete_topic("t");
    host.call(|it, env| it.loaded_at(0, 0, env));
    host.reload();
    assert_eq!(host.coordinator.stats().offsets, 0);
}

#[test]
fn offsets_of_a_deleted_topic_are_hidden_and_a_failed_deletion_is_retried() {
    let mut host = host_with_offset();
    host.writes_until_failure = 0;
    host.create_topic("t", 2);
    assert_eq!(
        (host.coordinator.stats().offsets, host.fetch_offsets(GROUP, None)),
        (1, Ok(vec![]))
    );
    host.advance(600_000);
    host.writes_until_failure = usize::MAX;
    host.commit_offsets(GROUP, None, &[offset("t", 1)]);
    host.advance(600_000);
    assert_eq!(
        (host.coordinator.stats().offsets, host.fetch_offsets(GROUP, None)),
        (1, Ok(vec![1]))
    );
}
