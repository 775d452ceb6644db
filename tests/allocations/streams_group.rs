//! Steady-state heartbeats of a streams group, and its memory. Each member is a stream thread.

use crate::allocations;
use crate::streams_host::{
    Host, StreamThread, config_without_delays, join, minimal_heartbeat, topology,
};
use kafka_coordination::group::GroupConfig;
use kafka_coordination::group::streams::{StreamsHeartbeat, TaskOffset};
use kafka_coordination::metadata::ClusterImage;

#[test]
fn a_heartbeat_that_changes_nothing_allocates_nothing() {
    for members in [10, 60] {
        let (mut host, threads) = Host::stable(members);
        for thread in &threads {
            assert_eq!((thread.tasks.active.len(), thread.tasks.standby.len()), (4, 4));
            thread.with_heartbeat(|full_heartbeat| {
                // The third request asks for the endpoints, which are built only once.
                let without_endpoints = StreamsHeartbeat { endpoint_epoch: -1, ..*full_heartbeat };
                host.heartbeat(&without_endpoints).unwrap();
                for request in [
                    minimal_heartbeat(&thread.id, thread.epoch),
                    *full_heartbeat,
                    without_endpoints,
                ] {
                    host.now += 1;
                    let count = allocations(|| {
                        let response = host.heartbeat(&request).unwrap();
                        assert_eq!((response.member_epoch, response.tasks), (thread.epoch, None));
                    });
                    assert_eq!(count, 0, "{request:?}");
                }
            });
        }
    }
}

/// The topics, the metadata hash, the target assignment and the records can grow with the group. An
/// idle heartbeat touches none of them.
#[test]
fn a_heartbeat_that_changes_nothing_does_no_work_that_grows_with_its_group() {
    for members in [4, 60] {
        let (mut host, threads) = Host::stable(members);
        // A heartbeat that looked at the topics would find them missing.
        host.image = ClusterImage::new();
        let before = (host.groups.stats(), host.log.len());
        for thread in &threads {
            thread.with_heartbeat(|full_heartbeat| {
                for request in [minimal_heartbeat(&thread.id, thread.epoch), *full_heartbeat] {
                    let response = host.heartbeat(&request).unwrap();
                    assert_eq!((response.member_epoch, response.tasks), (thread.epoch, None));
                    assert_eq!(response.status, []);
                }
            });
        }
        assert_eq!((host.groups.stats(), host.log.len()), before);
    }
}

/// Compares the memory estimate with the heap that dropping the coordinator frees, both for the
/// live coordinator and for one that is reloaded from the log.
fn assert_memory_estimate(case: &str, host: Host) {
    /// The allocator's overhead per allocation, in bytes.
    const ALLOCATOR_OVERHEAD: u64 = 16;
    let mut reloaded = host.clone();
    reloaded.reload();
    for groups in [host.groups, reloaded.groups] {
        let estimate = groups.stats().bytes;
        let freed = allocation_counter::measure(|| drop(groups));
        let heap = freed.bytes_current.unsigned_abs()
            + ALLOCATOR_OVERHEAD * freed.count_current.unsigned_abs();
        assert!((heap..5 * heap).contains(&estimate), "{case}: {estimate} bytes for {heap}");
    }
}

#[test]
fn streams_groups_take_no_more_than_the_estimate() {
    let config = GroupConfig::default()
        .with_streams_groups(config_without_delays().with_standby_replicas(1, 2));
    for (case, members, subtopologies, partitions) in
        [("members", 40, 4, 10), ("subtopologies", 3, 200, 2), ("tasks", 2, 1, 2_000)]
    {
        let topology = topology(subtopologies);
        let mut host = Host::new(config.clone(), &topology, partitions);
        let offset = |partition| TaskOffset { subtopology: "0", partition, offset: 7 };
        let task_offsets: Vec<_> = (0..partitions).map(offset).collect();
        let threads = (0..members).map(|member| {
            let id = format!("member-{member}");
            let request = StreamsHeartbeat {
                user_endpoint: Some(("host", 80)),
                client_tags: Some(&[("zone", "a")]),
                task_offsets: Some(&task_offsets),
                ..join(&id, &topology)
            };
            StreamThread::join(&mut host, &request)
        });
        let mut threads: Vec<_> = threads.collect();
        host.stabilize(&mut threads);
        assert_memory_estimate(case, host);
    }

    let topology = topology(1);
    let mut host = Host::new(config, &topology, 1);
    for group_id in (0..200).map(|group| group.to_string()) {
        for request in [join("a", &topology), minimal_heartbeat("a", 2)] {
            let user_endpoint = Some(("host", 80));
            host.heartbeat(&StreamsHeartbeat { group_id: &group_id, user_endpoint, ..request })
                .unwrap();
        }
    }
    assert_memory_estimate("groups", host);
}
