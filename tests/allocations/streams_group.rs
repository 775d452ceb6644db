//! Steady-state heartbeats of a streams group, and its memory. Each member is a stream thread.

use crate::allocations;
use crate::bounded_group::{Step, assert_bounded};
use crate::streams_host::{Host, config_without_delays, join, minimal_heartbeat, topology};
use kafka_coordination::group::streams::{StreamsHeartbeat, TaskOffset};
use kafka_coordination::group_record::{CopartitionGroup, Subtopology};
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

/// Checks groups whose members each join like `request`. Its tags are the rack-aware ones.
fn check_memory(
    case: &str,
    [groups, members, partitions]: [i32; 3],
    request: &StreamsHeartbeat<'_>,
) {
    let send = |host: &mut Host, request: &StreamsHeartbeat<'_>| {
        for index in 0..groups * members {
            let (group_id, id) = (&*(index / members).to_string(), &*index.to_string());
            let process = request.process_id.map(|it| format!("{it}{id}"));
            let (instance_id, process_id) = (Some(id), process.as_deref());
            host.send(&StreamsHeartbeat {
                group_id,
                member_id: id,
                instance_id,
                process_id,
                ..*request
            });
        }
    };
    assert_bounded(case, |config, steps| {
        let tags = request.client_tags.into_iter().flatten().map(|it| it.0.into()).collect();
        let streams =
            config_without_delays().with_standby_replicas(1, 2).with_rack_aware_tags(tags);
        let mut host =
            Host::new(config.with_streams_groups(streams), request.topology.unwrap(), partitions);
        for step in steps {
            match step {
                Step::Join => (0..3).for_each(|_| send(&mut host, request)),
                Step::Leave => send(&mut host, &minimal_heartbeat("", -1)),
                Step::Stall => host.defers_appends = true,
                Step::Reload => host.reload(),
            }
        }
        (host.groups, host.log.iter().flatten().count())
    });
}

#[test]
fn the_memory_of_streams_members_is_estimated_and_limited() {
    let (topology, long) = (topology(1), &*"x".repeat(10_000));
    let plain = StreamsHeartbeat { user_endpoint: Some(("host", 80)), ..join("", &topology) };
    check_memory("groups", [50, 1, 1], &plain);
    check_memory("members", [1, 30, 10], &plain);
    check_memory("tasks", [1, 2, 500], &plain);
    let offsets = (0..500).map(|partition| TaskOffset { subtopology: "0", partition, offset: 7 });
    let offsets: Vec<_> = offsets.collect();
    let of_long_id: Vec<_> =
        offsets.iter().take(20).map(|&it| TaskOffset { subtopology: long, ..it }).collect();
    for (case, request) in [
        ("process id", StreamsHeartbeat { process_id: Some(long), ..plain }),
        ("endpoint", StreamsHeartbeat { user_endpoint: Some((long, 80)), ..plain }),
        ("tag", StreamsHeartbeat { client_tags: Some(&[(long, "a")]), ..plain }),
        ("offsets", StreamsHeartbeat { task_offsets: Some(&offsets), ..plain }),
        ("end offsets", StreamsHeartbeat { task_end_offsets: Some(&of_long_id), ..plain }),
    ] {
        check_memory(case, [6, 2, 2], &request);
    }
}

#[test]
fn the_memory_of_topologies_is_estimated_and_limited() {
    let check = |case, size, change: fn(&mut Subtopology)| {
        let mut topology = topology(2);
        topology.subtopologies.iter_mut().for_each(change);
        let user_endpoint = Some(("host", 80));
        check_memory(case, size, &StreamsHeartbeat { user_endpoint, ..join("", &topology) });
    };
    check_memory("subtopologies", [1, 3, 2], &join("", &topology(50)));
    check("id", [1, 2, 2], |it| it.id = it.id.repeat(10_000));
    for size in [[1, 8, 8], [1, 1, 200]] {
        check("inputs", size, |it| {
            it.source_topics.extend((0..100).map(|n| format!("{}-{n}", it.id)));
        });
    }
    check("configs", [4, 1, 1], |it| {
        for topic in &mut it.state_changelog_topics {
            topic.name.push_str(&"x".repeat(200));
            topic.configs.push(("key".into(), "x".repeat(10_000)));
        }
    });
    check("copartition groups", [4, 1, 1], |it| {
        it.copartition_groups
            .push(CopartitionGroup { source_topics: vec![0; 2_000], ..<_>::default() });
    });
}
