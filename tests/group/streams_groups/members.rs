//! Members of streams groups: retried, lost and rejected requests, and logs with missing records.

use super::{config, decode, host};
use crate::streams_host::{
    GROUP, Host, StreamThread, config_without_delays, join, minimal_heartbeat, topology,
};
use kafka_coordination::group::assignor::AssignorError;
use kafka_coordination::group::streams::assignor::{
    SubtopologySpec, TaskAssignment, TaskAssignor, TaskGroupSpec, TaskId, TaskMemberSpec,
};
use kafka_coordination::group::streams::{
    StatusCode, StreamsGroupError, StreamsGroupState, StreamsHeartbeat, StreamsSettings,
    TaskOffset, assignor,
};
use kafka_coordination::group::{GroupCoordinator, GroupProtocol, JoinGroup};
use kafka_coordination::group_record::{StreamsRecordValue, StreamsTopology};
use kafka_coordination::{ErrorCode, RequestId, TopicId};
use std::sync::Arc;

fn static_join<'a>(member_id: &'a str, topology: &'a StreamsTopology) -> StreamsHeartbeat<'a> {
    StreamsHeartbeat { instance_id: Some("i"), process_id: Some("p"), ..join(member_id, topology) }
}

fn static_leave(member_id: &str) -> StreamsHeartbeat<'_> {
    StreamsHeartbeat { instance_id: Some("i"), ..minimal_heartbeat(member_id, -2) }
}

#[test]
fn a_static_member_may_repeat_its_join() {
    let (mut host, topology) = (host(), topology(1));
    let first = host.heartbeat(&static_join("a", &topology)).unwrap();
    assert_eq!(first.tasks.as_ref().unwrap().active.len(), 4);
    assert_eq!(host.heartbeat(&static_join("a", &topology)), Ok(first.clone()));
    assert_eq!(
        host.heartbeat(&static_join("b", &topology)),
        Err(StreamsGroupError::UnreleasedInstance)
    );

    // The member that replaces "a" may also retry its join.
    host.heartbeat(&static_leave("a")).unwrap();
    for _ in 0..2 {
        assert_eq!(host.heartbeat(&static_join("b", &topology)), Ok(first.clone()));
    }
}

#[test]
fn every_response_of_a_rebalance_may_be_lost_twice() {
    let topology = topology(2);
    let mut host =
        Host::new(config(config_without_delays().with_standby_replicas(1, 2)), &topology, 3);
    let mut threads = Vec::new();
    for id in ["a", "b", "c"] {
        host.heartbeat(&join(id, &topology)).unwrap();
        threads.push(StreamThread::join(&mut host, &join(id, &topology)));
        for round in 0..4 * threads.len() {
            let count = threads.len();
            let thread = &mut threads[round % count];
            let mut repeated =
                (0..3).map(|_| thread.with_heartbeat(|request| host.heartbeat(request)));
            match repeated.by_ref().last().unwrap() {
                Ok(response) => {
                    thread.epoch = response.member_epoch;
                    thread.tasks = response.tasks.unwrap_or_else(|| thread.tasks.clone());
                }
                // The client still runs a standby task that was promoted, so it is fenced and
                // rejoins.
                Err(StreamsGroupError::FencedEpoch { .. }) => {
                    *thread = StreamThread::join(&mut host, &join(&thread.id, &topology));
                }
                Err(error) => panic!("{error}"),
            }
        }
        let group = host.describe();
        assert_eq!(group.state, StreamsGroupState::Stable);
        assert!(group.members.iter().map(|it| &it.target).eq(threads.iter().map(|it| &it.tasks)));
    }
}

#[test]
fn a_member_that_takes_over_a_released_instance_id_gets_all_tasks() {
    let (mut host, topology) = (host(), topology(1));
    let requests = [static_join("a", &topology), join("b", &topology)];
    let mut threads = requests.map(|request| StreamThread::join(&mut host, &request));
    host.stabilize(&mut threads);
    host.heartbeat(&static_leave("a")).unwrap();
    let mut threads = [StreamThread::join(&mut host, &static_join("b", &topology))];
    host.stabilize(&mut threads);
    assert_eq!((threads[0].tasks.active.len(), host.describe().members.len()), (4, 1));
}

#[test]
fn a_shutdown_ends_when_the_only_static_member_has_restarted() {
    let (mut host, topology) = (host(), topology(1));
    host.heartbeat(&static_join("a", &topology)).unwrap();
    let shutdown_request =
        StreamsHeartbeat { shutdown_application: true, ..minimal_heartbeat("a", 2) };
    assert_eq!(
        host.heartbeat(&shutdown_request).unwrap().status[0].code,
        StatusCode::ShutdownApplication
    );
    host.heartbeat(&static_leave("a")).unwrap();
    assert_eq!(host.heartbeat(&static_join("b", &topology)).unwrap().status, []);
}

#[test]
fn a_shutdown_ends_when_every_member_has_left_whoever_joins_next() {
    fn as_instance<'a>(id: &'a str, request: StreamsHeartbeat<'a>) -> StreamsHeartbeat<'a> {
        StreamsHeartbeat { instance_id: Some(id), ..request }
    }
    let topology = topology(1);
    let is_told_to_stop = |host: &mut Host, request: &StreamsHeartbeat<'_>| {
        let status = host.heartbeat(request).unwrap().status;
        status.iter().any(|it| it.code == StatusCode::ShutdownApplication)
    };
    let departures: [fn(&mut Host); 3] = [
        |host| _ = host.heartbeat(&as_instance("j", minimal_heartbeat("b", -2))).unwrap(),
        |host| _ = host.heartbeat(&as_instance("j", minimal_heartbeat("b", -1))).unwrap(),
        |host| host.advance(40_000),
    ];
    for depart in departures {
        for instance_id in [Some("i"), Some("j"), Some("new"), None] {
            let mut host = host();
            host.heartbeat(&as_instance("i", join("a", &topology))).unwrap();
            host.heartbeat(&as_instance("j", join("b", &topology))).unwrap();
            host.advance(10_000);
            let request =
                StreamsHeartbeat { shutdown_application: true, ..minimal_heartbeat("a", 2) };
            assert!(is_told_to_stop(&mut host, &request));
            host.heartbeat(&static_leave("a")).unwrap();
            let next = StreamsHeartbeat { instance_id, ..join("c", &topology) };
            if instance_id != Some("j") {
                assert!(is_told_to_stop(&mut host.clone(), &next), "a member still runs");
            }
            depart(&mut host);
            assert!(!is_told_to_stop(&mut host, &next));
            assert!(!is_told_to_stop(&mut host, &join("d", &topology)));
        }
    }
}

struct FailingAssignor;

impl TaskAssignor for FailingAssignor {
    fn name(&self) -> &'static str {
        "failing"
    }

    fn assign(&self, _: &TaskGroupSpec<'_>) -> Result<TaskAssignment, AssignorError> {
        Err(AssignorError::Failed { reason: "it always does".into() })
    }
}

#[test]
fn a_rejected_heartbeat_stores_neither_task_offsets_nor_a_shutdown_request() {
    let assignors =
        vec![Arc::new(assignor::StickyTaskAssignor) as _, Arc::new(FailingAssignor) as _];
    let mut host =
        Host::new(config(config_without_delays().with_assignors(assignors)), &topology(1), 4);
    host.heartbeat(&join("a", &topology(1))).unwrap();
    let [accepted, rejected] =
        [1, 2].map(|offset| [TaskOffset { subtopology: "0", partition: 0, offset }]);
    host.heartbeat(&StreamsHeartbeat {
        task_offsets: Some(&accepted),
        ..minimal_heartbeat("a", 2)
    })
    .unwrap();
    let mut settings = StreamsSettings::default();
    settings.assignor = Some("failing".into());
    host.groups.configure_streams(GROUP, settings);
    let before = host.describe();

    let request = StreamsHeartbeat {
        rack_id: Some("new"),
        task_offsets: Some(&rejected),
        shutdown_application: true,
        ..minimal_heartbeat("a", 2)
    };
    assert_eq!(host.heartbeat(&request), Err(StreamsGroupError::Failed));
    assert_eq!((&before, before.members[0].task_offsets[0].1), (&host.describe(), 1));
    assert_eq!(host.heartbeat(&minimal_heartbeat("a", 2)).unwrap().status, []);
}

#[test]
fn a_new_rack_of_a_broker_rebalances_the_group() {
    let mut host = host();
    let mut thread = StreamThread::join(&mut host, &join("a", &topology(1)));
    assert_eq!(thread.heartbeat(&mut host).member_epoch, 2);
    host.change_image(|delta| _ = delta.register_broker(1, Some("rack")));
    assert_eq!(thread.heartbeat(&mut host).member_epoch, 3);
}

#[test]
fn a_group_whose_deletion_is_rolled_back_still_detects_topic_changes() {
    let (mut host, topology) = (host(), topology(1));
    host.heartbeat(&join("a", &topology)).unwrap();
    host.heartbeat(&minimal_heartbeat("a", 2)).unwrap();
    host.defers_appends = true;
    host.send(&minimal_heartbeat("a", -1));
    host.call(|groups, env| groups.delete_groups(RequestId(2), &[GROUP], env));
    host.complete_write(Err(ErrorCode::NotEnoughReplicas));
    assert_eq!(host.heartbeat(&minimal_heartbeat("a", 2)).unwrap().status, []);
    host.change_image(|delta| _ = delta.delete_topic(TopicId::from_u128(1)));
    let status = host.heartbeat(&minimal_heartbeat("a", 2)).unwrap().status;
    assert_eq!(status[0].code, StatusCode::MissingSourceTopics);
    assert_eq!(status[0].detail, "Source topics in-0 are missing.");
}

#[test]
fn a_shutdown_request_survives_a_rollback_through_an_empty_group() {
    let (mut host, topology) = (host(), topology(1));
    host.heartbeat(&join("a", &topology)).unwrap();
    host.defers_appends = true;
    host.send(&minimal_heartbeat("a", -1));
    host.send(&StreamsHeartbeat { shutdown_application: true, ..join("b", &topology) });
    host.complete_write(Err(ErrorCode::NotEnoughReplicas));
    assert_eq!(
        host.heartbeat(&minimal_heartbeat("a", 2)).unwrap().status[0].code,
        StatusCode::ShutdownApplication
    );
}

#[test]
fn a_deletion_cancels_the_initial_delay_even_if_it_is_rolled_back() {
    let topology = topology(1);
    let mut host = Host::new(
        config(config_without_delays().with_initial_rebalance_delay_ms(3_000)),
        &topology,
        4,
    );
    let initial_delay =
        |host: &mut Host| host.groups.inspect().streams_groups().next().unwrap().1.delay;
    host.heartbeat(&join("a", &topology)).unwrap();
    host.defers_appends = true;
    host.send(&minimal_heartbeat("a", -1));
    assert!(initial_delay(&mut host).is_some());
    host.call(|groups, env| groups.delete_groups(RequestId(2), &[GROUP], env));
    host.complete_write(Err(ErrorCode::NotEnoughReplicas));
    assert_eq!(initial_delay(&mut host), None);
    assert_eq!(host.heartbeat(&minimal_heartbeat("a", 1)).unwrap().tasks.unwrap().active.len(), 4);
}

fn reload_without(host: &mut Host, is_lost: fn(&StreamsRecordValue<'_>) -> bool) {
    for batch in &mut host.log {
        batch.retain(|record| !is_lost(&decode(record)));
    }
    host.reload();
}

#[test]
fn only_the_member_that_has_lost_its_target_bumps_the_epoch_of_a_stable_group() {
    let mut host = host();
    let mut threads = ["a", "b"].map(|id| StreamThread::join(&mut host, &join(id, &topology(1))));
    host.stabilize(&mut threads);
    reload_without(&mut host, |it| {
        matches!(it, StreamsRecordValue::TargetAssignmentMember("b", _))
    });
    for (thread, epoch) in threads.iter_mut().zip([3, 4]) {
        thread.heartbeat(&mut host);
        assert_eq!(host.describe().epoch, epoch);
    }
}

#[test]
fn a_member_that_has_lost_its_metadata_has_no_rebalance_timeout_and_no_topology_epoch() {
    let mut host = host();
    let mut thread = StreamThread::join(&mut host, &join("a", &topology(1)));
    reload_without(&mut host, |it| matches!(it, StreamsRecordValue::MemberMetadata(..)));
    thread.heartbeat(&mut host);
    let StreamsRecordValue::MemberMetadata(_, Some(it)) = decode(&host.log[1][0]) else { panic!() };
    assert_eq!((it.rebalance_timeout_ms, it.topology_epoch), (-1, -1));
}

#[test]
fn a_group_that_has_lost_its_topology_gets_it_from_the_next_join() {
    let mut host = host();
    let mut thread = StreamThread::join(&mut host, &join("a", &topology(1)));
    reload_without(&mut host, |it| matches!(it, StreamsRecordValue::Topology(_)));
    let group = host.describe();
    assert_eq!((group.state, group.topology.epoch), (StreamsGroupState::NotReady, -1));
    assert_eq!(
        host.heartbeat(&minimal_heartbeat("a", thread.epoch)),
        Err(StreamsGroupError::Failed)
    );
    thread = StreamThread::join(&mut host, &join("a", &topology(1)));
    assert_eq!((thread.tasks.active.len(), host.describe().state), (4, StreamsGroupState::Stable));
}

#[test]
fn a_corrupt_record_is_skipped_and_the_rest_is_loaded() {
    let mut host = host();
    host.heartbeat(&join("a", &topology(1))).unwrap();
    let before = host.describe();
    host.groups = GroupCoordinator::new(host.config.clone());
    let mut rejected = 0;
    for (key, value) in &host.log[0] {
        host.groups.replay(key, value.as_deref()).unwrap();
        let value = value.as_deref().unwrap();
        for length in 0..value.len() {
            host.groups.replay(key, Some(&value[..length])).unwrap_err();
            rejected += 1;
        }
    }
    host.call(|it, env| it.loaded_at(0, 0, env));
    assert_eq!((host.describe(), host.groups.stats().skipped_records), (before, rejected));
}

#[test]
fn a_removed_member_rejoins_once_the_classic_group_that_took_its_id_is_empty() {
    let (mut host, topology) = (host(), topology(1));
    let epoch = host.heartbeat(&join("m", &topology)).unwrap().member_epoch;
    host.advance(45_001);
    let classic = JoinGroup {
        version: 9,
        group_id: GROUP,
        member_id: "",
        instance_id: Some("i"),
        client_id: "c",
        client_host: "h",
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "consumer",
        protocols: &[GroupProtocol { name: "stream", metadata: &<_>::default() }],
    };
    host.call(|groups, env| groups.join(RequestId(2), &classic, env));
    // No join can succeed while the classic group has members.
    let next = minimal_heartbeat("m", epoch);
    assert_eq!(host.heartbeat(&next).err(), Some(StreamsGroupError::GroupNotFound));

    // The generation begins, and then the session ends.
    host.advance(3_001);
    host.advance(10_001);
    assert_eq!(host.heartbeat(&next).err(), Some(StreamsGroupError::UnknownMember));
    host.reload();
    assert_eq!(host.heartbeat(&next).err(), Some(StreamsGroupError::UnknownMember));
    host.heartbeat(&join("m", &topology)).unwrap();
    assert_eq!(host.describe().members.len(), 1);
}

#[test]
fn a_static_member_that_restarts_without_a_rack_has_none() {
    let (mut host, topology) = (host(), topology(1));
    let rack = |host: &Host| host.describe().members[0].rack_id.as_deref().map(str::to_owned);
    let first = StreamsHeartbeat { rack_id: Some("east"), ..static_join("a", &topology) };
    StreamThread::join(&mut host, &first).heartbeat(&mut host);
    assert_eq!(rack(&host).as_deref(), Some("east"), "a heartbeat leaves out what is unchanged");
    host.heartbeat(&static_leave("a")).unwrap();
    host.heartbeat(&static_join("b", &topology)).unwrap();
    assert_eq!(rack(&host), None);
}

#[test]
fn a_member_is_described_with_the_tasks_that_it_has_not_revoked_yet() {
    let (mut host, topology) = (host(), topology(1));
    let described = |host: &Host| host.describe().members.remove(0).assignment;
    let mut thread = StreamThread::join(&mut host, &join("a", &topology));
    let all = thread.tasks.clone();
    host.heartbeat(&StreamsHeartbeat { process_id: Some("q"), ..join("b", &topology) }).unwrap();
    thread.heartbeat(&mut host);
    assert_eq!((thread.tasks.active.len(), described(&host)), (2, all));
    thread.heartbeat(&mut host);
    assert_eq!(described(&host), thread.tasks);
}

#[test]
fn the_error_for_a_topology_depends_on_its_epoch() {
    let of = |epoch, subtopologies| StreamsTopology { epoch, ..topology(subtopologies) };
    for (topology, expected) in [
        (of(1, 1), None),
        (of(0, 2), None),
        (of(1, 2), Some(ErrorCode::StreamsInvalidTopologyEpoch)),
        (of(2, 2), Some(ErrorCode::InvalidRequest)),
        (of(-1, 1), Some(ErrorCode::StreamsInvalidTopology)),
    ] {
        let mut host = host();
        host.heartbeat(&join("a", &of(1, 1))).unwrap();
        let error = host.heartbeat(&join("b", &topology)).err();
        assert_eq!(error.map(|it| it.code()), expected, "{topology:?}");
    }
}

#[test]
fn a_task_goes_to_the_first_holder_of_its_standby_that_is_below_its_quota() {
    let tasks = [0, 1, 2, 3].map(|partition| [TaskId { subtopology: 0, partition }]);
    let subtopologies = [SubtopologySpec::new("0", 4, true)];
    // Each member has room for one task, and each process has one already.
    for (full, expected) in [(0, [0, 3, 2, 1]), (1, [2, 0, 3, 1])] {
        let ids = [("a", "p"), ("b", "p"), ("c", "q"), ("d", "q")];
        let mut members = ids.map(|(id, process)| TaskMemberSpec::new(id, process));
        (members[full].active, members[3].active) = (&tasks[0], &tasks[1]);
        (members[0].standby, members[2].standby) = (&tasks[2], &tasks[2]);
        let group = TaskGroupSpec::new(&subtopologies, &members);
        let targets = Vec::from(expected.map(|it: usize| (tasks[it].to_vec(), Vec::new())));
        assert_eq!(assignor::StickyTaskAssignor.assign(&group), Ok(TaskAssignment::new(targets)));
    }
}
