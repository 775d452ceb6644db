//! What follows when the log rejects a write, or does not commit it in time.

use super::classic_client::join_request;
use super::host::{GROUP, Host, REQUEST, commit, join_heartbeat, subscription};
use super::requests::{error_code, names};
use crate::streams_host;
use kafka_coordination::ErrorCode;
use kafka_coordination::group::streams::StreamsHeartbeat;
use kafka_coordination::group::{
    ConsumerHeartbeat, GroupConfig, GroupCoordinator, GroupProtocol, GroupResponse, JoinGroup,
    LeaveGroup, LeavingMember, SyncGroup,
};

#[test]
fn a_late_timeout_handles_the_earliest_deadline_and_a_close_ends_the_others() {
    let mut host = Host::new(GroupConfig::default());
    host.advances_high_watermark = false;
    host.join_consumer(GROUP, "m", &["a"]);
    let responses = host.call(|it, env| {
        env.now = env.now.saturating_add(60_000);
        it.handle_timeout(env);
    });
    assert_eq!(error_code(&responses), ErrorCode::CoordinatorNotAvailable);
    assert_eq!(host.coordinator.stats().members, 1);
    host.call(GroupCoordinator::close);
    assert_eq!(host.coordinator.next_deadline(), None);
}

#[test]
fn only_a_large_group_backs_off_after_a_rejected_assignment() {
    let topology = streams_host::topology(1);
    let config = GroupConfig::default().with_streams_groups(streams_host::config_without_delays());
    for (members, backs_off) in [(5, false), (100, true)] {
        for is_streams in [false, true] {
            let join = |host: &mut Host, id: &str| {
                if is_streams {
                    let join =
                        StreamsHeartbeat { group_id: GROUP, ..streams_host::join(id, &topology) };
                    host.call(|it, env| it.streams_heartbeat(REQUEST, &join, env));
                } else {
                    host.join_consumer(GROUP, id, &["in-0"]);
                }
            };
            let mut host = Host::new(config.clone());
            for id in &names("m", members) {
                join(&mut host, id);
            }
            host.create_topic("in-0", 100);
            host.create_topic("log-0", 100);
            host.writes_until_failure = 0;
            join(&mut host, "m-0");
            host.call(|it, env| {
                assert_eq!(it.inspect().end_rebalance_backoff(GROUP, env), backs_off);
            });
        }
    }
}

#[test]
fn a_streams_member_can_retry_if_the_log_lacks_replicas() {
    let topology = streams_host::topology(1);
    let config = GroupConfig::default().with_streams_groups(streams_host::config_without_delays());
    let mut host = streams_host::Host::new(config, &topology, 1);
    host.defers_appends = true;
    host.send(&streams_host::join("m", &topology));
    let response = host.complete_write(Err(ErrorCode::NotEnoughReplicas));
    let Some(GroupResponse::StreamsGroupHeartbeat(Err(error))) = response else { panic!() };
    assert_eq!(error.code(), ErrorCode::CoordinatorNotAvailable);
}

/// The same write removes another member, and downgrades a group that has the same member id.
#[test]
fn a_sync_completed_during_a_rolled_back_removal_cancels_the_sync_timeout() {
    let mut host = Host::new(GroupConfig::default());
    host.join_consumer(GROUP, "m", &["a"]);
    host.join_consumer(GROUP, "n", &["a"]);
    host.rebalance_timeout_ms = 1_000;
    host.join("i", &["a"], &[]);
    let member = host.group().members.into_iter().find(|it| it.is_classic).unwrap();
    let (member_id, instance_id) = (&*member.member_id, Some("i"));
    host.join_consumer("other", member_id, &["a"]);
    let protocols = [GroupProtocol { name: "sticky", metadata: &subscription(&["a"], &[]) }];
    let join = JoinGroup { group_id: "other", ..join_request("i", &protocols) };
    host.call(|it, env| it.join(REQUEST, &join, env));
    host.advances_high_watermark = false;
    host.call(commit("simple", [0]));
    host.writes_until_failure = 0;
    let end = host.log.len() as i64;
    let sync = SyncGroup {
        group_id: GROUP,
        member_id,
        instance_id,
        generation: member.epoch,
        protocol_type: None,
        protocol: None,
        assignments: &[],
    };
    let responses = host.call(|it, env| {
        it.sync(REQUEST, &sync, env);
        for (group_id, id) in [("other", member_id), (GROUP, "n")] {
            let leave = ConsumerHeartbeat { group_id, member_epoch: -1, ..join_heartbeat(id, &[]) };
            it.consumer_heartbeat(REQUEST, &leave, env);
        }
        let members = &[LeavingMember { member_id, instance_id }];
        it.leave(REQUEST, &LeaveGroup { group_id: GROUP, members }, env);
        it.committed(end, env);
    });
    assert!(matches!(responses[1], GroupResponse::SyncGroup(Ok(_))), "{responses:?}");
    host.writes_until_failure = usize::MAX;
    host.advance(2_000);
    assert_eq!(host.group().members.len(), 3);
}
