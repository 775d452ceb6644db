//! Resource limits of streams groups, and splitting a large group's records into batches.

use super::{config, decode, host};
use crate::streams_host::{
    Host, StreamThread, config_without_delays, join, minimal_heartbeat, topology,
};
use kafka_coordination::ErrorCode;
use kafka_coordination::group::GroupLimit;
use kafka_coordination::group::streams::{
    StatusCode, StreamsGroupError, StreamsHeartbeat, Task, TaskOffset, TaskReport, TaskRole, Tasks,
    configure,
};
use kafka_coordination::group_record::{
    InternalTopic, StreamsRecordValue, StreamsTopology, Subtopology,
};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

/// Checks that a request gets an error, and changes nothing.
fn assert_rejected(host: &mut Host, request: &StreamsHeartbeat<'_>, error: StreamsGroupError) {
    let state = |host: &mut Host| {
        let groups: Vec<_> = host.groups.inspect().streams_groups().map(|it| it.1).collect();
        (groups, host.groups.stats().all_groups, host.log.len())
    };
    let before = state(host);
    assert_eq!(host.heartbeat(request), Err(error));
    assert_eq!(state(host), before);
}

#[test]
fn limits_reject_new_groups_and_members_but_not_leaves() {
    let topology = topology(1);
    let mut host = Host::new(
        config(config_without_delays()).with_groups_max(1).with_members_max(2),
        &topology,
        4,
    );
    let mut threads = ["a", "b"].map(|id| StreamThread::join(&mut host, &join(id, &topology)));
    assert_rejected(&mut host, &join("c", &topology), GroupLimit::Members { max: 2 }.into());
    let join_other_group = StreamsHeartbeat { group_id: "other", ..join("c", &topology) };
    assert_rejected(&mut host, &join_other_group, GroupLimit::Groups { max: 1 }.into());
    // A task takes about as much memory while it is revoked.
    let bytes = host.groups.stats().bytes;
    threads[0].heartbeat(&mut host);
    assert!(host.groups.stats().bytes < 2 * bytes);
    host.stabilize(&mut threads);

    // A load keeps all state, even beyond the limits.
    host.config = host.config.with_members_max(1).with_bytes_max(1);
    host.reload();
    host.heartbeat(&minimal_heartbeat("b", -1)).unwrap();
    host.stabilize(&mut threads[..1]);
    assert_eq!(threads[0].tasks.active.len(), 4);
}

#[test]
fn joins_get_a_retriable_error_while_replication_lags() {
    let topology = topology(1);
    let mut host =
        Host::new(config(config_without_delays()).with_pending_bytes_max(1), &topology, 4);
    host.defers_appends = true;
    assert_eq!(host.send(&join("a", &topology)), None);
    let error = host.heartbeat(&join("b", &topology)).unwrap_err();
    assert_eq!(error.code(), ErrorCode::CoordinatorNotAvailable);
    host.complete_write(Ok(()));
    host.heartbeat(&join("b", &topology)).unwrap();
}

#[test]
fn neither_a_topology_nor_its_tasks_exceed_the_memory_limit() {
    let max = 200_000;
    let limited = || config(config_without_delays()).with_bytes_max(max);
    let mut host = Host::new(limited(), &topology(1), 4);
    assert_rejected(&mut host, &join("a", &topology(500)), GroupLimit::Bytes { max }.into());
    let mut host = Host::new(limited(), &topology(1), 5_000);
    assert_rejected(&mut host, &join("a", &topology(1)), GroupLimit::Bytes { max }.into());
}

#[test]
fn a_group_whose_topics_outgrow_the_memory_limit_keeps_its_tasks() {
    let mut topology = topology(1);
    topology.subtopologies[0].state_changelog_topics.clear();
    let mut host = Host::new(config(config_without_delays()).with_bytes_max(200_000), &topology, 4);
    let mut thread = StreamThread::join(&mut host, &join("a", &topology));
    let source = kafka_coordination::TopicId::from_u128(1);
    host.change_image(|delta| (4..5_000).for_each(|it| _ = delta.add_partition(source, it, &[1])));
    let status = thread.heartbeat(&mut host).status.remove(0);
    assert_eq!(status.code, StatusCode::AssignmentDelayed);
    assert!(status.detail.contains("exceeded a limit"), "{status:?}");
    assert_eq!(thread.tasks.active.len(), 4);
}

#[test]
fn task_offsets_beyond_the_memory_limit_are_dropped() {
    let mut host =
        Host::new(config(config_without_delays()).with_bytes_max(200_000), &topology(1), 4);
    host.heartbeat(&join("a", &topology(1))).unwrap();
    let offsets =
        (0..10_000).map(|partition| TaskOffset { subtopology: "0", partition, offset: 1 });
    let offsets: Vec<_> = offsets.collect();
    for sent in [&offsets[..10], &offsets] {
        host.heartbeat(&StreamsHeartbeat { task_offsets: Some(sent), ..minimal_heartbeat("a", 2) })
            .unwrap();
        assert_eq!(host.describe().members[0].task_offsets.len(), 10);
    }
}

#[test]
fn the_partition_count_of_a_missing_internal_topic_uses_no_memory() {
    let missing_topic =
        InternalTopic { name: "claimed".into(), partitions: i32::MAX, ..Default::default() };
    let mut topology = topology(1);
    topology.subtopologies[0].repartition_source_topics.push(missing_topic);
    topology.subtopologies[0].state_changelog_topics.clear();
    let mut host = host();
    let request = StreamsHeartbeat { user_endpoint: Some(("host", 80)), ..join("a", &topology) };
    assert_eq!(host.heartbeat(&request).unwrap().topics_to_create[0].partitions, i32::MAX);
    assert!(host.groups.stats().bytes < 50_000);
}

#[test]
fn a_long_chain_of_subtopologies_is_configured_in_linear_time() {
    let count = 5_000;
    let subtopology_at = |id: usize| Subtopology {
        id: id.to_string(),
        source_topics: (id == count - 1).then(|| "in".into()).into_iter().collect(),
        repartition_source_topics: (id < count - 1)
            .then(|| InternalTopic { name: format!("r{}", id + 1), ..Default::default() })
            .into_iter()
            .collect(),
        repartition_sink_topics: vec![format!("r{id}")],
        ..Default::default()
    };
    let topology =
        StreamsTopology { epoch: 0, subtopologies: (0..count).map(subtopology_at).collect() };
    let lookups = Cell::new(0);
    let configured = configure(&topology, |topic| {
        lookups.set(lookups.get() + 1);
        (topic == "in").then_some(3)
    });
    assert!(configured.unwrap().subtopologies.iter().all(|subtopology| subtopology.tasks == 3));
    assert!(lookups.get() <= 3 * count);
}

#[test]
fn a_long_subtopology_id_is_not_compared_for_each_reported_partition() {
    let long = "x".repeat(32_767);
    let active = |id: &str, partition: i32| (TaskRole::Active, Task::new(id, partition));
    let tasks = Tasks::from_iter([active("0", 0), active(&long, 0), active(&long, 1)]);
    let partitions: Vec<i32> = (0..200_000).map(|index| index % 2).collect();
    let entries = [(long.as_str(), &partitions[..]), ("0", &partitions[..1])];

    let report = TaskReport { active: &entries, ..TaskReport::default() };
    assert!(report.is_within(&tasks) && report.is_exactly(&tasks));
    let report = TaskReport { active: &entries[..1], ..TaskReport::default() };
    assert!(report.has_any(&tasks) && !report.is_exactly(&tasks));
    let report = TaskReport { standby: &entries, ..TaskReport::default() };
    assert!(!report.has_any(&tasks) && !report.is_exactly(&tasks));
}

#[test]
fn a_string_too_long_for_a_record_is_rejected() {
    let (mut host, topology, long) = (host(), topology(1), "x".repeat(32_768));
    let (mut long_id, mut long_config) = (topology.clone(), topology.clone());
    long_id.subtopologies[0].id.clone_from(&long);
    long_config.subtopologies[0].state_changelog_topics[0]
        .configs
        .push(("key".into(), long.clone()));
    let (valid, long) = (join("a", &topology), &*long);
    let offsets = [TaskOffset { subtopology: long, partition: 0, offset: 0 }];
    for request in [
        StreamsHeartbeat { group_id: long, ..valid },
        StreamsHeartbeat { member_id: long, ..valid },
        StreamsHeartbeat { instance_id: Some(long), ..valid },
        StreamsHeartbeat { rack_id: Some(long), ..valid },
        StreamsHeartbeat { process_id: Some(long), ..valid },
        StreamsHeartbeat { client_id: long, ..valid },
        StreamsHeartbeat { user_endpoint: Some((long, 80)), ..valid },
        StreamsHeartbeat { client_tags: Some(&[("key", long)]), ..valid },
        StreamsHeartbeat { task_offsets: Some(&offsets), ..valid },
        join("a", &long_id),
        join("a", &long_config),
    ] {
        assert_rejected(&mut host, &request, StreamsGroupError::Failed);
    }
    for len in [32_767, 0] {
        long_id.subtopologies[0].id.truncate(len);
        let offsets = [TaskOffset { subtopology: &long_id.subtopologies[0].id, ..offsets[0] }];
        let request = StreamsHeartbeat { task_offsets: Some(&offsets), ..join("a", &long_id) };
        host.clone().heartbeat(&request).unwrap();
    }
}

#[test]
fn long_ids_are_truncated_in_status_and_error_messages() {
    let (mut host, mut topology, long) = (host(), topology(1), "x".repeat(32_767));
    host.heartbeat(&join(&long, &topology)).unwrap();
    let response = host
        .heartbeat(&StreamsHeartbeat { shutdown_application: true, ..minimal_heartbeat(&long, 2) });
    assert!(response.unwrap().status[0].detail.len() < 1_000);
    topology.subtopologies.push(Subtopology { id: long, ..Default::default() });
    let error = configure(&topology, |_| Some(1)).unwrap_err();
    assert!(error.to_string().len() < 1_000, "{:?}", error.code());
}

#[test]
fn a_target_assignment_that_exceeds_a_batch_is_split_and_any_prefix_of_it_loads() {
    let topology = topology(1);
    let config = config(config_without_delays().with_standby_replicas(1, 2));
    let mut host = Host::new(config, &topology, 400);
    let mut threads: Vec<_> =
        (1..9).map(|id| StreamThread::join(&mut host, &join(&id.to_string(), &topology))).collect();
    host.stabilize(&mut threads);
    let (start, before) = (host.log.len(), host.describe().members);
    // The targets take about 4,000 bytes. The first member joins, and others may have left.
    for (max, left) in [(2_500, 0), (2_500, 2), (8_000, 0)] {
        let mut host = host.clone();
        host.config = host.config.with_batch_max_bytes(max);
        host.reload();
        for thread in &threads[..left] {
            host.heartbeat(&minimal_heartbeat(&thread.id, -1)).unwrap();
        }
        host.heartbeat(&join("0", &topology)).unwrap();
        let after = host.describe().members;
        let (mut stored, mut targets) = (BTreeMap::new(), Vec::new());
        for (index, batch) in host.log.iter().enumerate() {
            let bytes = batch.iter().map(|(key, it)| key.len() + it.as_ref().map_or(0, Vec::len));
            assert!(index < start || bytes.sum::<usize>() <= max);
            for record in batch {
                if let StreamsRecordValue::TargetAssignmentMember(id, Some(_)) = decode(record) {
                    assert_ne!(stored.insert(id, record), Some(record), "a target is repeated");
                    targets.extend((index >= start).then_some(id));
                }
            }
        }
        assert!(max < 4_000 || targets.is_sorted(), "one batch has the targets in their order");

        for end in start + left..=host.log.len() {
            let (mut host, mut threads) = (host.clone(), threads[left..].to_vec());
            host.log.truncate(end);
            host.reload();
            let mut active = BTreeSet::new();
            let members = host.describe().members;
            assert!(
                members.iter().flat_map(|it| &it.target.active).all(|task| active.insert(task))
            );
            let [old, new, loaded] =
                [&before, &after, &members].map(|it| &it.last().unwrap().target);
            assert!(
                old.iter().all(|(role, it)| loaded.contains(role, it) || !new.contains(role, it))
            );
            threads.push(StreamThread::join(&mut host, &join("0", &topology)));
            host.stabilize(&mut threads);
            assert_eq!(threads.iter().map(|thread| thread.tasks.active.len()).sum::<usize>(), 400);
        }
    }
}

#[test]
fn a_join_whose_write_is_too_large_leaves_no_group() {
    let mut host = host();
    host.defers_appends = true;
    host.send(&join("a", &topology(1)));
    let response = host.complete_write(Err(ErrorCode::MessageTooLarge));
    let error = Err(StreamsGroupError::TooLarge);
    assert_eq!(
        response,
        Some(kafka_coordination::group::GroupResponse::StreamsGroupHeartbeat(error))
    );
    assert_eq!(host.groups.stats().all_groups, 0);
}
