//! Steady-state heartbeats of a share group, and its memory.

use crate::allocations;
use crate::bounded_group::{Step, assert_bounded, checked_estimate};
use crate::share_group_host::{Host, heartbeat};
use kafka_coordination::RequestId;
use kafka_coordination::group::share::{ShareGroupConfig, ShareHeartbeat};
use kafka_coordination::group::{GroupConfig, GroupCoordinator};

fn host_with(config: GroupConfig, topics: &[&str], partitions: i32) -> Host {
    let mut host = Host::new(config.with_share_groups(ShareGroupConfig::default()));
    (1..).zip(topics).for_each(|(id, name)| host.add_partitions(id, name, partitions));
    host
}

#[test]
fn a_share_heartbeat_that_changes_nothing_allocates_nothing_and_reads_no_topic() {
    for count in [3, 60] {
        let mut host = host_with(GroupConfig::default(), &["a", "b"], 20);
        let members: Vec<_> = (0..count).map(|index| format!("member-{index}")).collect();
        let epoch = host.stabilize(&members, &["a", "b"]);
        let before = (host.shard.stats().comparisons, host.records.len());
        for member in &members {
            for topics in [None, Some(&["b", "a"][..])] {
                host.now += 1;
                let request = ShareHeartbeat { topics, ..heartbeat("g", member, epoch) };
                let count = allocations(|| {
                    let response = host.heartbeat(&request).unwrap();
                    assert_eq!(response.member_epoch, epoch);
                    assert_eq!(response.assignment.map(|it| it.is_empty()), topics.map(|_| false));
                });
                assert_eq!(count, 0, "{request:?}");
            }
        }
        assert_eq!((host.shard.stats().comparisons, host.records.len()), before);
    }
}

/// Checks groups whose members each join like `request`.
fn check_memory(case: &str, [groups, members, partitions]: [i32; 3], request: &ShareHeartbeat<'_>) {
    let send = |host: &mut Host, member_epoch| {
        for index in 0..groups * members {
            let (group_id, member_id) = (&*(index / members).to_string(), &*index.to_string());
            let request = ShareHeartbeat { group_id, member_id, member_epoch, ..*request };
            host.run(|shard, env| shard.share_heartbeat(RequestId(0), &request, env));
        }
        host.complete_calls();
        host.now += 1_000;
    };
    assert_bounded(case, |config, steps| {
        let mut host = host_with(config, request.topics.unwrap(), partitions);
        for step in steps {
            match step {
                Step::Join => (0..3).for_each(|_| send(&mut host, 0)),
                Step::Leave => send(&mut host, -1),
                Step::Stall => host.holds = true,
                Step::Reload => host.reload(host.records.clone()),
            }
            host.run(|_, _| {});
        }
        let records = host.records.len();
        (into_coordinator(host), records)
    });
}

fn into_coordinator(mut host: Host) -> GroupCoordinator {
    core::mem::replace(host.shard.coordinator(), GroupCoordinator::new(GroupConfig::default()))
}

#[test]
fn the_memory_of_share_groups_is_estimated_and_limited() {
    let (long, names) = (&*"x".repeat(10_000), (0..50).map(|topic| format!("{topic:0100}")));
    let names: Vec<_> = names.collect();
    let topics: Vec<_> = names.iter().map(String::as_str).collect();
    let plain = ShareHeartbeat { topics: Some(&["a"]), ..heartbeat("", "", 0) };
    for (case, size, request) in [
        ("groups", [50, 1, 1], plain),
        ("members", [1, 60, 1], plain),
        ("partitions", [8, 1, 1_000], plain),
        ("topics", [1, 1, 1], ShareHeartbeat { topics: Some(&topics), ..plain }),
        ("subscriptions", [1, 10, 1], ShareHeartbeat { topics: Some(&topics), ..plain }),
        ("client", [1, 8, 1], ShareHeartbeat { client_id: long, client_host: long, ..plain }),
        ("rack", [1, 8, 1], ShareHeartbeat { rack_id: Some(long), ..plain }),
    ] {
        check_memory(case, size, &request);
    }

    // Groups without members have only their state partition metadata, and its undo entries.
    for (case, groups, rewrites) in [("state", 20, 0), ("uncommitted state", 1, 20)] {
        let mut host = host_with(GroupConfig::default(), &topics, 1);
        let offsets: Vec<_> = topics.iter().map(|&topic| (topic, &[(0, 7)][..])).collect();
        for id in (0..groups).map(|group| group.to_string()) {
            host.run(|shard, env| shard.alter_share_offsets(RequestId(0), &id, &offsets, env));
            host.complete_calls();
        }
        host.holds = true;
        for _ in 0..rewrites {
            host.run(|shard, env| shard.delete_share_offsets(RequestId(0), "0", &["other"], env));
        }
        checked_estimate(case, into_coordinator(host));
    }
}

#[test]
fn the_first_subscriber_of_a_group_needs_room_for_its_stored_partitions() {
    const MAX_BYTES: usize = 300_000;
    let mut host = host_with(GroupConfig::default().with_bytes_max(MAX_BYTES), &["a"], 2_000);
    let offsets: Vec<_> = (0..2_000).map(|partition| (partition, 0)).collect();
    let groups = ["1", "2", "3", "4", "5", "6"];
    for id in groups {
        host.run(|shard, env| shard.alter_share_offsets(RequestId(0), id, &[("a", &offsets)], env));
        host.complete_calls();
    }
    let joins = groups.map(|id| {
        let join = ShareHeartbeat { topics: Some(&["a"]), ..heartbeat(id, "m", 0) };
        host.heartbeat(&join).is_ok()
    });
    assert_eq!((joins[0], joins[5]), (true, false));
    // Other members need no such room.
    host.heartbeat(&ShareHeartbeat { topics: Some(&["a"]), ..heartbeat("1", "n", 0) }).unwrap();
    let bytes = host.shard.stats().bytes;
    assert!(bytes <= MAX_BYTES as u64, "{bytes} bytes after {joins:?}");
}
