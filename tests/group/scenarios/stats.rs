//! The gauges of `stats()`, and when a group is recounted for them.

use super::host::{GROUP, Host, REQUEST, SESSION_TIMEOUT_MS, commit, join_heartbeat};
use crate::streams_host::{self, minimal_heartbeat};
use kafka_coordination::group::{
    ConsumerHeartbeat, GroupConfig, GroupCoordinator, GroupResponse, Heartbeat,
};

/// The states that have groups.
fn states(coordinator: &GroupCoordinator) -> Vec<(&'static str, &'static str, u64)> {
    coordinator.stats().groups_by_state().filter(|&(_, _, count)| count > 0).collect()
}

#[test]
fn groups_are_counted_by_state_through_rebalances_migrations_rollbacks_and_loads() {
    let mut host = Host::new(GroupConfig::default());
    assert_eq!(host.coordinator.stats().groups_by_state().count(), 15);
    host.join("i", &["a"], &[]);
    host.call(commit("simple", [0]));
    let simple = ("classic", "Empty", 1);
    assert_eq!(states(&host.coordinator), [simple, ("classic", "PreparingRebalance", 1)]);
    host.advance(3_000);
    assert_eq!(states(&host.coordinator), [simple, ("classic", "CompletingRebalance", 1)]);
    host.sync("i", &[("a", &[0, 1])]);
    assert_eq!(states(&host.coordinator), [simple, ("classic", "Stable", 1)]);
    assert_eq!(host.coordinator.stats().generations, 1);

    host.writes_until_failure = 0;
    host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
    assert_eq!(states(&host.coordinator), [simple, ("classic", "Stable", 1)]);
    host.writes_until_failure = usize::MAX;
    host.consumer_heartbeat(&join_heartbeat("m", &["a"]));
    assert_eq!(states(&host.coordinator), [simple, ("consumer", "Reconciling", 1)]);
    host.reload();
    assert_eq!(states(&host.coordinator), [simple, ("consumer", "Reconciling", 1)]);
    host.advance(SESSION_TIMEOUT_MS);
    assert_eq!(states(&host.coordinator), [simple, ("consumer", "Assigning", 1)]);
    host.advance(45_000);
    assert_eq!(states(&host.coordinator), [simple, ("consumer", "Empty", 1)]);
    host.call(|it, env| it.delete_groups(REQUEST, &[GROUP, "simple"], env));
    assert_eq!(states(&host.coordinator), []);
}

#[test]
fn a_classic_or_consumer_heartbeat_that_changes_nothing_recounts_no_group() {
    let mut host = Host::new(GroupConfig::default());
    host.join("i", &["a"], &[]);
    host.advance(3_000);
    host.sync("i", &[("a", &[0, 1])]);
    let member_id =
        host.coordinator.inspect().classic().next().unwrap().members[0].member_id.to_owned();
    let classic =
        Heartbeat { group_id: GROUP, member_id: &member_id, instance_id: None, generation: 1 };
    let consumer = ConsumerHeartbeat { group_id: "other", ..join_heartbeat("m", &["a"]) };
    let before_join = host.coordinator.inspect().recounts();
    host.consumer_heartbeat(&consumer);
    let recounts = host.coordinator.inspect().recounts();
    assert!(recounts > before_join);

    let responses = host.call(|it, env| it.heartbeat(REQUEST, &classic, env));
    assert_eq!(responses, [GroupResponse::Heartbeat(Ok(()))]);
    let responses = host.consumer_heartbeat(&ConsumerHeartbeat { member_epoch: 2, ..consumer });
    assert!(matches!(*responses, [GroupResponse::ConsumerGroupHeartbeat(Ok(_))]), "{responses:?}");
    assert_eq!(host.coordinator.inspect().recounts(), recounts);
}

#[test]
fn a_streams_heartbeat_that_changes_nothing_recounts_no_group() {
    let (mut host, threads) = streams_host::Host::stable(2);
    assert_eq!(states(&host.groups), [("streams", "Stable", 1)]);
    let recounts = host.groups.inspect().recounts();
    for thread in &threads {
        host.heartbeat(&minimal_heartbeat(&thread.id, thread.epoch)).unwrap();
    }
    assert_eq!(host.groups.inspect().recounts(), recounts);
}
