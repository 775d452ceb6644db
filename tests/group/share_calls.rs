//! The calls of share groups to the share coordinator, and a shard that cannot serve yet.

use crate::events::events;
use crate::share_group_host::{Host, heartbeat};
use kafka_coordination::broker::ShareState;
use kafka_coordination::group::share::{ShareGroupConfig, ShareHeartbeat};
use kafka_coordination::group::{GroupConfig, GroupResponse};
use kafka_coordination::{ErrorCode, RequestId, TopicId};

const REQUEST: RequestId = RequestId(1);
const JOIN: ShareHeartbeat<'_> = ShareHeartbeat { topics: Some(&["b"]), ..heartbeat("g", "m", 0) };

/// A host that was asked to set a group's start offset in the topic "a".
fn altering(group_id: &str) -> Host {
    let mut host = Host::new(GroupConfig::default().with_share_groups(ShareGroupConfig::default()));
    host.add_partitions(1, "a", 1);
    host.add_partitions(2, "b", 1);
    host.run(|it, env| it.alter_share_offsets(REQUEST, group_id, &[("a", &[(0, 5)])], env));
    host
}

#[test]
fn offsets_are_altered_only_if_the_group_id_fits_into_a_key() {
    assert_eq!(altering(&"g".repeat(32_767)).calls.len(), 1);
    let failed = GroupResponse::ShareGroupOffsets(Err(ErrorCode::UnknownServerError.into()));
    assert_eq!(altering(&"g".repeat(32_768)).responses, [(REQUEST, failed)]);
}

/// Both hosts have the same random numbers, and so their calls have the same id.
#[test]
fn the_result_for_another_group_is_ignored() {
    let result = altering("other").calls.remove(0).complete([Ok(ShareState::default())]);
    let mut host = altering("g");
    host.run(|it, env| it.share_state_completed(result, env));
    assert_eq!(host.responses, []);
}

#[test]
fn a_failed_deletion_is_logged_and_no_longer_puts_off_an_initialization() {
    let mut host = altering("g");
    host.complete_calls();
    host.run(|it, env| it.delete_share_offsets(REQUEST, "g", &["a"], env));
    let failure = host.calls.remove(0).complete([Err(ErrorCode::RequestTimedOut)]);
    let epoch = host.heartbeat(&JOIN).unwrap().member_epoch;
    assert_eq!(host.calls, []);
    let logged = events(|| host.run(|it, env| it.share_state_completed(failure, env)));
    assert!(logged.iter().any(|it| it.starts_with("INFO a share coordinator has failed a call")));
    host.heartbeat(&heartbeat("g", "m", epoch)).unwrap();
    assert_eq!(host.calls.len(), 1);
}

#[test]
fn a_group_with_members_keeps_its_state_when_it_is_named_with_an_empty_one() {
    let mut host = altering("empty");
    host.heartbeat(&JOIN).unwrap();
    host.complete_calls();
    host.run(|it, env| it.coordinator().delete_groups(REQUEST, &["g", "empty"], env));
    assert!(host.calls.iter().map(|it| &*it.request().group_id).eq(["empty"]));
}

#[test]
fn a_loading_shard_writes_nothing_for_a_deleted_topic() {
    let mut host = altering("g");
    host.complete_calls();
    let (records, mut delta) = (host.records.clone(), host.delta());
    host.reload(records.clone());
    host.apply(delta.delete_topic(TopicId::from_u128(1)));
    assert_eq!(host.records, records);
}

#[test]
fn the_host_of_a_shard_is_not_asked_for_a_call_that_the_shard_makes() {
    let mut host = Host::new(GroupConfig::default().with_share_groups(ShareGroupConfig::default()));
    host.holds = true;
    for _ in 0..10 {
        host.now += 3_000;
        let logged = events(|| host.run(|it, env| it.share_heartbeat(REQUEST, &JOIN, env)));
        assert!(logged.iter().all(|it| !it.contains("GroupCoordinator::committed")), "{logged:?}");
    }
    assert!(host.responses.len() < 10, "the last heartbeat waits for a commit");
}
