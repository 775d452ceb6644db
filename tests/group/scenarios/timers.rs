//! A member's timeouts fire neither early nor late, even if writes fail or are delayed.

use super::classic_client::call_without_appending;
use super::host::{GROUP, Host, REQUEST, SESSION_TIMEOUT_MS, commit, join_heartbeat};
use kafka_coordination::ErrorCode;
use kafka_coordination::group::{
    ClassicGroupError, ConsumerHeartbeat, GroupConfig, GroupCoordinator, GroupEnv, GroupOutput,
    GroupResponse, Heartbeat, SyncGroup,
};

/// A consumer group with the member "m", and the classic member "i", which has joined but not
/// synced.
fn mixed_group(rebalance_timeout_ms: i32) -> Host {
    let mut host = Host::new(GroupConfig::default());
    host.rebalance_timeout_ms = rebalance_timeout_ms;
    host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
    host.join("i", &["a"], &[]);
    host
}

/// The id and the generation of the only classic member of the consumer group.
fn classic_member(host: &mut Host) -> (Box<str>, i32) {
    let mut members = host.coordinator.inspect().consumer_members(GROUP).into_iter();
    let member = members.find(|it| it.classic.is_some()).expect("it is a member");
    (member.member_id, member.assignment.epoch)
}

/// Returns a call that sends the classic member's `Heartbeat`.
fn heartbeat(host: &mut Host) -> impl Fn(&mut GroupCoordinator, &mut GroupEnv<'_>) + use<> {
    let (id, generation) = classic_member(host);
    move |groups, env| {
        let request = Heartbeat { group_id: GROUP, member_id: &id, instance_id: None, generation };
        groups.heartbeat(REQUEST, &request, env);
    }
}

/// Returns a call that sends the classic member's `SyncGroup`.
fn sync(host: &mut Host) -> impl Fn(&mut GroupCoordinator, &mut GroupEnv<'_>) + use<> {
    let (id, generation) = classic_member(host);
    move |groups, env| {
        let sync = SyncGroup {
            group_id: GROUP,
            member_id: &id,
            instance_id: None,
            generation,
            protocol_type: None,
            protocol: None,
            assignments: &[],
        };
        groups.sync(REQUEST, &sync, env);
    }
}

/// Lets writes succeed again, and asserts that the classic member's heartbeats succeed for 30
/// seconds.
fn assert_classic_member_stays(host: &mut Host) {
    (host.log_max_batch_bytes, host.advances_high_watermark) = (usize::MAX, true);
    let heartbeat = heartbeat(host);
    for _ in 0..10 {
        host.advance(3_000);
        assert_eq!(host.call(&heartbeat), [GroupResponse::Heartbeat(Ok(()))]);
    }
}

#[test]
fn a_member_that_rejoins_survives_the_late_replication_of_its_removal() {
    let mut host = Host::new(GroupConfig::default());
    host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
    host.advances_high_watermark = false;
    host.advance(45_000);
    assert_eq!(host.group().members.len(), 0);
    host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
    host.advance(44_999);
    assert_eq!(host.group().members.len(), 1);
}

#[test]
fn a_member_whose_join_got_its_response_from_a_failed_upgrade_still_expires() {
    let mut host = Host::new(GroupConfig::default());
    host.join("i", &["a"], &[]);
    host.join("j", &["a"], &[]);
    host.advance(7_000);
    host.sync("i", &[]);
    // The second member starts a rebalance. Its session timeout elapses while it waits for the
    // first.
    host.join("j", &["b"], &[]);
    host.advance(SESSION_TIMEOUT_MS - 1);
    host.log_max_batch_bytes = 0;
    host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
    assert_eq!(host.coordinator.stats().members, 2);
    host.advance(100 * SESSION_TIMEOUT_MS);
    assert_eq!(host.coordinator.stats().members, 0);
}

#[test]
fn a_non_positive_retention_check_interval_does_not_busy_loop() {
    for interval_ms in [0, -1] {
        let mut host =
            Host::new(GroupConfig::default().with_retention_check_interval_ms(interval_ms));
        host.call(|it, env| {
            it.handle_timeout(env);
            assert!(it.next_deadline() > Some(env.now));
        });
    }
}

#[test]
fn a_closed_coordinator_expires_no_offsets() {
    let mut host = Host::new(GroupConfig::default().with_offsets_retention_ms(1));
    host.call(commit("g", [0]));
    host.call(GroupCoordinator::close);
    host.advance(600_000);
    assert_eq!((host.log.len(), host.coordinator.next_deadline()), (1, None));
}

#[test]
fn a_member_that_does_not_sync_is_removed_although_the_first_write_fails_late() {
    let mut host = Host::new(GroupConfig::default());
    host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
    host.rebalance_timeout_ms = 1_000;
    host.join("i", &["a"], &[]);
    host.call(|it, env| {
        env.now = env.now.saturating_add(1_000);
        it.handle_timeout(env);
        let Some(GroupOutput::Append(removal)) = it.poll() else {
            panic!("the member is not removed")
        };
        env.now = env.now.saturating_add(5_000);
        it.handle_timeout(env);
        it.appended(removal.id(), Err(ErrorCode::NotEnoughReplicas), env);
    });
    assert_eq!(host.group().members.len(), 2);
    host.advance(7_000);
    assert_eq!(host.group().members.len(), 1);
}

#[test]
fn a_classic_member_need_not_rejoin_for_a_rolled_back_target_assignment() {
    let mut host = mixed_group(20_000);
    host.sync("i", &[]);
    let heartbeat = heartbeat(&mut host);
    host.log_max_batch_bytes = 0;
    let responses = host.call(|it, env| {
        it.consumer_heartbeat(REQUEST, &join_heartbeat("n", &["a"]), env);
        heartbeat(it, env);
    });
    let unavailable = ClassicGroupError::Coordinator { code: ErrorCode::CoordinatorNotAvailable };
    assert_eq!(responses.last(), Some(&GroupResponse::Heartbeat(Err(unavailable))));
    assert_classic_member_stays(&mut host);
}

#[test]
fn a_classic_member_need_not_rejoin_after_a_timeout_and_a_rollback() {
    let mut host = mixed_group(20_000);
    host.sync("i", &[]);
    let heartbeat = heartbeat(&mut host);
    let write = call_without_appending(&mut host, |it, env| {
        it.consumer_heartbeat(REQUEST, &join_heartbeat("n", &["a"]), env);
        heartbeat(it, env);
    });
    host.advance(6_000);
    host.call(|it, env| it.appended(write, Err(ErrorCode::NotEnoughReplicas), env));
    assert_classic_member_stays(&mut host);
}

#[test]
fn a_sync_completed_during_a_rolled_back_downgrade_cancels_the_sync_timeout() {
    let mut host = mixed_group(20_000);
    let sync = sync(&mut host);
    host.advances_high_watermark = false;
    host.call(commit("other", [0]));
    host.log_max_batch_bytes = 0;
    let end = host.log.len() as i64;
    let responses = host.call(|it, env| {
        sync(it, env);
        let leave_request = ConsumerHeartbeat { member_epoch: -1, ..join_heartbeat("m", &["a"]) };
        it.consumer_heartbeat(REQUEST, &leave_request, env);
        it.committed(end, env);
    });
    assert!(matches!(responses[1], GroupResponse::SyncGroup(Ok(_))), "{responses:?}");
    assert_classic_member_stays(&mut host);
}

/// Kafka stores the rebalance timeout as the client sends it, even if it is 0.
#[test]
fn a_loaded_classic_member_without_a_rebalance_timeout_has_time_to_join() {
    const PLACEHOLDER_TIMEOUT_MS: i32 = 0x1234_5678;
    let other_joins = join_heartbeat("n", &["a"]);
    let downgrading_leave = ConsumerHeartbeat { member_epoch: -1, ..join_heartbeat("m", &["a"]) };
    for (request, members) in [(other_joins, 3), (downgrading_leave, 1)] {
        let mut host = mixed_group(PLACEHOLDER_TIMEOUT_MS);
        host.sync("i", &[]);
        for value in host.log.iter_mut().filter_map(|(_, value)| value.as_mut()) {
            if let Some(position) =
                value.windows(4).position(|it| it == PLACEHOLDER_TIMEOUT_MS.to_be_bytes())
            {
                value[position..position + 4].fill(0);
            }
        }
        host.reload();
        let heartbeat = heartbeat(&mut host);
        host.consumer_heartbeat(&request);
        let rebalancing = GroupResponse::Heartbeat(Err(ClassicGroupError::Rebalancing));
        assert_eq!(host.call(heartbeat), [rebalancing]);
        host.advance(1);
        host.call(|it, env| assert!(it.next_deadline() > Some(env.now.saturating_add(1_000))));
        assert_eq!(host.coordinator.stats().members, members);
    }
}

#[test]
fn the_initial_rebalance_delay_ends_in_time_after_a_failed_upgrade() {
    let mut host = Host::new(GroupConfig::default());
    host.join("i", &["a"], &[]);
    host.log_max_batch_bytes = 0;
    host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
    host.log_max_batch_bytes = usize::MAX;
    // The member has to rejoin, and does so after the initial delay.
    host.advance(3_000);
    host.join("i", &["a"], &[]);
    host.sync("i", &[]);
}

#[test]
fn a_classic_member_whose_join_timed_out_expires_with_its_session() {
    let mut host = Host::new(GroupConfig::default());
    host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
    host.advances_high_watermark = false;
    host.join("i", &["a"], &[]);
    // The `JoinGroup` request times out, but its write is committed later.
    host.advance(5_000);
    host.advances_high_watermark = true;
    let end = host.log.len() as i64;
    host.call(|it, env| it.committed(end, env));
    assert_eq!(host.group().members.len(), 2);
    host.advance(SESSION_TIMEOUT_MS);
    assert!(
        host.coordinator.inspect().consumer_members(GROUP).iter().all(|it| it.classic.is_none())
    );
}

#[test]
fn a_rejected_removal_is_retried_after_half_a_second_unless_the_member_has_synced() {
    for (has_synced, members) in [(false, 1), (true, 2)] {
        let mut host = mixed_group(1_000);
        host.advances_high_watermark = false;
        host.call(commit("other", [0]));
        if has_synced {
            let sync = sync(&mut host);
            host.call(sync);
        }
        let removal = call_without_appending(&mut host, |it, env| {
            env.now = env.now.saturating_add(1_000);
            it.handle_timeout(env);
        });
        host.advance(1_200);
        let end = host.log.len() as i64;
        host.call(|it, env| it.committed(end, env));
        host.call(|it, env| it.appended(removal, Err(ErrorCode::NotEnoughReplicas), env));
        host.advance(499);
        assert_eq!(host.group().members.len(), 2);
        host.advance(1);
        assert_eq!(host.group().members.len(), members);
    }
}

#[test]
fn a_write_to_an_empty_group_does_not_postpone_the_expiry_of_its_offsets() {
    let mut host = Host::new(GroupConfig::default().with_offsets_retention_ms(500_000));
    host.call(commit(GROUP, [0]));
    host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
    // Without the member's records, the group is empty and its metadata hash is out of date.
    host.log.retain(|(key, _)| !key.ends_with(b"m"));
    host.reload();
    host.advance(300_000);
    host.resolve_regexes(GROUP, &[("a.*", &[])]);
    assert_eq!(host.group().epoch, 3);
    host.advance(300_000);
    assert_eq!(host.coordinator.stats().offsets, 0);
}
