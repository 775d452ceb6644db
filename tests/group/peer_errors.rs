//! A share coordinator responds to the group coordinator with each error code.

use crate::share_group_host::{Host, heartbeat};
use kafka_coordination::group::share::{ShareGroupConfig, ShareHeartbeat};
use kafka_coordination::group::{GroupConfig, GroupResponse};
use kafka_coordination::{ErrorCode, RequestId};

fn new_host() -> Host {
    let mut host = Host::new(GroupConfig::default().with_share_groups(ShareGroupConfig::default()));
    host.add_partitions(1, "a", 1);
    host
}

fn fail_call(host: &mut Host, error: ErrorCode) {
    let result = host.calls.pop().unwrap().complete([Err(error)]);
    host.run(|shard, env| shard.share_state_completed(result, env));
}

#[test]
fn a_partition_whose_initialization_has_failed_is_not_assigned() {
    let join = ShareHeartbeat { topics: Some(&["a"]), ..heartbeat("g", "m", 0) };
    let is_assigned = |host: &mut Host, after_ms| {
        host.now += after_ms;
        host.heartbeat(&join).unwrap().assignment.is_some_and(|it| !it.is_empty())
    };
    for error in ErrorCode::all().filter(|error| !error.is_none()) {
        let mut host = new_host();
        host.heartbeat(&join).unwrap();
        fail_call(&mut host, error);
        assert!(!is_assigned(&mut host, 31_000), "{error}");
        host.complete_calls();
        assert!(is_assigned(&mut host, 1_000), "{error}");
    }
}

#[test]
fn a_group_whose_state_was_not_deleted_stays() {
    for error in ErrorCode::all().filter(|error| !error.is_none()) {
        let mut host = new_host();
        host.stabilize(&["m".into()], &["a"]);
        host.heartbeat(&heartbeat("g", "m", -1)).unwrap();
        host.run(|shard, env| shard.coordinator().delete_groups(RequestId(1), &["g"], env));
        fail_call(&mut host, error);
        let Some((_, GroupResponse::DeleteGroups(results))) = host.responses.pop() else {
            panic!()
        };
        assert!(results[0].1.is_err(), "{error}");
        assert!(
            host.shard.stats().groups_by_state().any(|it| it == ("share", "Empty", 1)),
            "{error}"
        );
    }
}
