//! Streams topology descriptions on the real group coordinator and log. A push is a
//! `StreamsGroupTopologyDescriptionUpdate` request. The barrier is the record that marks the stored
//! topology epoch as uncertain before a plugin call.
//!
//! After every step the [`Host`] checks that no description is lost or leaked, in the committed log
//! and in each longer prefix, and that the plugin is called only after the barrier is committed.

mod guide;
mod host;
mod reconciliation;

use core::num::NonZeroU32;
use kafka_coordination::broker::PluginCall;
use kafka_coordination::group::streams::{TopologyDescription, TopologyNode};
use kafka_coordination::group::{DeleteGroupError, GroupResponse};
use kafka_coordination::topology::{DescriptionStatus, Ending, TopologyEpoch};
use kafka_coordination::{ErrorCode, Random, RequestId, SeededRandom};

use crate::recorded_groups::{PLAIN_REQUESTS, PRODUCER_IDS, send_plain_request};
use crate::seed::seeds;
use host::{GROUP, Host, MEMBER, NOT_STORED, TOPOLOGY_EPOCH, UNCERTAIN, description};

/// Longer than both the cleanup interval and the plugin call timeout.
const CLEANUP_MS: i64 = 600_001;

/// Returns a group with one member, from which the description has been requested.
fn group_with_member() -> Host {
    let mut host = Host::new();
    assert!(host.heartbeat_response(0, 1).is_description_required);
    host
}

/// Returns a group whose description is stored, and whose only member has left.
fn empty_group() -> Host {
    let mut host = group_with_member();
    let push = host.push_description(description());
    assert_eq!(error_code(&mut host, push), ErrorCode::None);
    host.heartbeat_response(-1, 1);
    host
}

/// The error code of the response to a push, a classic join, or the deletion of one group.
fn error_code(host: &mut Host, request: RequestId) -> ErrorCode {
    match host.response(request) {
        GroupResponse::StreamsGroupTopologyDescriptionUpdate { code, .. } => code,
        GroupResponse::JoinGroup(join) => {
            join.result.map_or_else(|it| it.code(), |()| ErrorCode::None)
        }
        GroupResponse::DeleteGroups(groups) => {
            groups[0].1.map_or_else(|error| error.code(), |()| ErrorCode::None)
        }
        other => panic!("{other:?}"),
    }
}

fn describe_topology(host: &mut Host) -> (i8, Option<TopologyDescription>) {
    let request = host.describe();
    match host.response(request) {
        GroupResponse::StreamsGroupDescribe(Ok(group)) => {
            (group.topology_description_status, group.topology_description)
        }
        other => panic!("{other:?}"),
    }
}

fn available_description() -> (i8, Option<TopologyDescription>) {
    (DescriptionStatus::Available.code(), Some(description()))
}

/// Crashes after each step of the operation that `start` begins, and then calls `recover`. Each
/// crash is run with the uncommitted batches kept and lost, and with the calls in flight taking
/// effect before and after recovery. Returns the step count.
fn crash_at_every_step(start: impl Fn() -> Host, recover: impl Fn(&mut Host)) -> usize {
    let mut host = start();
    let steps = core::iter::from_fn(|| host.step().then_some(())).count();
    for completed_steps in 0..=steps {
        for (keeps_uncommitted, applies_abandoned_calls_first) in
            [(false, false), (false, true), (true, false), (true, true)]
        {
            let mut host = start();
            (0..completed_steps).for_each(|_| assert!(host.step()));
            host.crash(keeps_uncommitted);
            if applies_abandoned_calls_first {
                host.apply_abandoned_calls();
            }
            host.run_until_idle();
            recover(&mut host);
            host.apply_abandoned_calls();
        }
    }
    steps
}

fn after_sending(mut host: Host, send: impl FnOnce(&mut Host) -> RequestId) -> Host {
    send(&mut host);
    host
}

#[test]
fn a_push_survives_a_crash_at_every_step() {
    let start = || after_sending(group_with_member(), |host| host.push_description(description()));
    let steps = crash_at_every_step(start, |host| {
        let is_stored = host.stored_epochs() == [Some(TOPOLOGY_EPOCH)];
        assert_eq!(host.heartbeat_response(0, 1).is_description_required, !is_stored);
        if !is_stored {
            assert_eq!(describe_topology(host), (DescriptionStatus::NotStored.code(), None));
            let push = host.push_description(description());
            assert_eq!(error_code(host, push), ErrorCode::None);
        }
        assert_eq!(describe_topology(host), available_description());
    });
    assert_eq!(steps, 4, "barrier, call, report, final write");
}

#[test]
fn an_interrupted_push_is_cleaned_up_if_its_member_never_rejoins() {
    crash_at_every_step(
        || after_sending(group_with_member(), |host| host.push_description(description())),
        |host| {
            for _ in 0..3 {
                host.advance_clock(CLEANUP_MS);
                host.run_until_idle();
            }
            assert_eq!(host.stored_epochs(), [None]);
        },
    );
}

#[test]
fn a_deletion_survives_a_crash_at_every_step() {
    let start = || after_sending(empty_group(), |host| host.delete(&[GROUP]));
    let steps = crash_at_every_step(start, |host| {
        let exists = host.stored_epochs() != [None];
        let deletion = host.delete(&[GROUP]);
        let expected = if exists { ErrorCode::None } else { ErrorCode::GroupIdNotFound };
        assert_eq!((error_code(host, deletion), host.stored_epochs()), (expected, vec![None]));
    });
    assert_eq!(steps, 5, "barrier, call, report, final write, tombstones");
}

#[test]
fn a_conversion_to_a_classic_group_survives_a_crash_at_every_step() {
    let start = || after_sending(empty_group(), |host| host.classic_join(""));
    let steps = crash_at_every_step(start, |host| {
        let join = host.classic_join("");
        host.run_until_idle();
        host.advance_clock(1);
        assert_eq!((error_code(host, join), host.stored_epochs()), (ErrorCode::None, vec![None]));
    });
    assert_eq!(steps, 5, "barrier, call, report, final write, tombstones");
}

#[test]
fn a_member_that_rejoins_during_an_interrupted_deletion_pushes_again() {
    crash_at_every_step(
        || after_sending(empty_group(), |host| host.delete(&[GROUP])),
        |host| {
            if host.heartbeat_response(0, 1).is_description_required {
                host.push_description(description());
                host.run_until_idle();
            }
            assert_eq!(describe_topology(host), available_description());
        },
    );
}

#[test]
#[should_panic(expected = "a description is leaked")]
fn the_invariants_detect_a_plugin_that_ignores_fencing_tokens() {
    let mut host = after_sending(group_with_member(), |host| host.push_description(description()));
    host.commit_next_batch();
    host.crash(true);
    host.heartbeat_response(-1, 1);
    let deletion = host.delete(&[GROUP]);
    assert_eq!(error_code(&mut host, deletion), ErrorCode::None);
    host.plugin.forget(GROUP);
    host.apply_abandoned_calls();
}

#[test]
fn only_one_v1_heartbeat_response_per_backoff_period_requests_the_description() {
    let mut host = Host::new();
    let mut is_requested = |version, ms| {
        host.advance_clock(ms);
        host.heartbeat_response(0, version).is_description_required
    };
    let requested =
        [is_requested(0, 0), is_requested(1, 0), is_requested(1, 23_000), is_requested(1, 14_000)];
    assert_eq!(requested, [false, true, false, true]);
}

#[test]
fn a_description_is_normalized_and_an_unknown_node_type_is_rejected() {
    let mut host = group_with_member();
    let mut pushed = description();
    let node = &mut pushed.subtopologies[0].1[0];
    (node.stores, node.sink_topic) = (vec!["store".into()], Some("sink".into()));
    node.successors = ["b", "a", "b"].map(Into::into).into();
    let mut unknown = pushed.clone();
    unknown.subtopologies[0].1.push(TopologyNode { node_type: 4, ..TopologyNode::default() });
    let push = host.push_description(unknown);
    assert_eq!(
        (error_code(&mut host, push), host.stored_epochs()),
        (ErrorCode::InvalidRequest, vec![Some(NOT_STORED)])
    );

    host.push_description(pushed);
    host.run_until_idle();
    let mut expected = description();
    expected.subtopologies[0].1[0].successors = vec!["b".into(), "a".into()];
    assert_eq!(describe_topology(&mut host).1, Some(expected));
}

#[test]
fn a_description_that_the_plugin_has_lost_is_requested_again() {
    let mut host = after_sending(group_with_member(), |host| host.push_description(description()));
    host.run_until_idle();
    let request = host.describe();
    host.fail_next_call(Ending::Failed(None));
    let GroupResponse::StreamsGroupDescribe(Ok(group)) = host.response(request) else { panic!() };
    assert_eq!(group.topology_description_status, DescriptionStatus::Error.code());
    assert!(!host.heartbeat_response(0, 1).is_description_required);

    host.describe();
    let Some(PluginCall::Get(call)) = host.calls.pop_front() else { panic!() };
    host.with_shard(|shard, env| shard.get_ended(call, Ok(None), env));
    assert!(host.heartbeat_response(0, 1).is_description_required);
}

#[test]
fn a_reconciliation_finds_lost_descriptions_and_those_without_a_group() {
    let reconcile = |host: &mut Host, stored: &[(&'static str, i32)]| {
        let stored = stored.iter().map(|&(id, epoch)| (id, TopologyEpoch::new(epoch).unwrap()));
        let mut orphans = None;
        host.with_shard(|shard, env| orphans = shard.reconcile_descriptions(stored, env));
        host.run_until_idle();
        (orphans, host.stored_epochs()[0].unwrap())
    };
    let both = [("gone", 0), (GROUP, TOPOLOGY_EPOCH)];
    let mut host = group_with_member();
    assert_eq!(reconcile(&mut host, &both), (Some(vec!["gone", GROUP]), NOT_STORED));
    host.push_description(description());
    host.crash(true);
    assert_eq!(reconcile(&mut host, &both), (None, UNCERTAIN), "the shard was loading");
    assert_eq!(reconcile(&mut host, &both), (Some(vec!["gone"]), UNCERTAIN));

    for stored in [&[][..], &[(GROUP, TOPOLOGY_EPOCH - 1)]] {
        let mut host = empty_group();
        assert_eq!(reconcile(&mut host, &both), (Some(vec!["gone"]), TOPOLOGY_EPOCH));
        assert_eq!(reconcile(&mut host, stored), (Some(Vec::new()), UNCERTAIN));
    }
}

#[test]
fn the_result_of_a_previous_shards_get_call_is_ignored() {
    let mut host = empty_group();
    host.crash(true);
    let stale_request = host.describe();
    let Some(PluginCall::Get(stale_call)) = host.calls.pop_front() else { panic!() };
    host.crash(true);
    let request = host.describe();
    assert_eq!(request, stale_request);
    host.with_shard(|shard, env| shard.get_ended(stale_call, Ok(None), env));
    let GroupResponse::StreamsGroupDescribe(Ok(group)) = host.response(request) else { panic!() };
    assert_eq!(group.topology_description, Some(description()));
    assert_eq!(host.stored_epochs(), [Some(TOPOLOGY_EPOCH)]);
}

#[test]
fn a_group_is_not_deleted_if_the_plugin_fails_to_delete_its_description() {
    let mut host = empty_group();
    let deletion = host.delete(&["gone", GROUP, "gone"]);
    host.commit_next_batch();
    host.fail_next_call(Ending::Failed(Some("disk".into())));
    let expected = [
        ("gone".into(), Err(DeleteGroupError::NoSuchGroup)),
        (GROUP.into(), Err(DeleteGroupError::DescriptionStored)),
    ];
    assert_eq!(host.response(deletion), GroupResponse::DeleteGroups(expected.into()));

    let join = host.classic_join("");
    host.fail_next_call(Ending::Failed(None));
    assert_eq!(error_code(&mut host, join), ErrorCode::RebalanceInProgress);
    let retry = host.classic_join("");
    assert!(host.calls.is_empty(), "classic clients retry without a backoff");
    assert_eq!(error_code(&mut host, retry), ErrorCode::RebalanceInProgress);
    assert_eq!(host.stored_epochs(), [Some(UNCERTAIN)]);
}

#[test]
fn a_second_deletion_gets_an_error_that_clients_retry_until_the_first_call_has_ended() {
    for (ending, first_code, last_code) in [
        (Some(Ending::Done), ErrorCode::None, ErrorCode::GroupIdNotFound),
        (Some(Ending::Failed(None)), ErrorCode::GroupDeletionFailed, ErrorCode::None),
        // The call times out.
        (None, ErrorCode::GroupDeletionFailed, ErrorCode::None),
    ] {
        let mut host = empty_group();
        let first = host.delete(&[GROUP]);
        while host.commit_next_batch() {}
        let slow_call = host.calls.pop_front().unwrap();
        for _ in 0..3 {
            let retry = host.delete(&[GROUP]);
            assert_eq!(error_code(&mut host, retry), ErrorCode::CoordinatorLoadInProgress);
        }
        match ending {
            Some(Ending::Done) => host.calls.push_back(slow_call),
            Some(failure) => {
                host.calls.push_back(slow_call);
                host.fail_next_call(failure);
            }
            None => {
                // A pending offset keeps the cleanup from deleting the group first.
                host.stage_offset(PRODUCER_IDS[0]);
                host.run_until_idle();
                host.advance_clock(CLEANUP_MS);
                host.end_transaction(PRODUCER_IDS[0], false);
            }
        }
        assert_eq!(error_code(&mut host, first), first_code);
        let last = host.delete(&[GROUP]);
        assert_eq!((error_code(&mut host, last), host.stored_epochs()), (last_code, vec![None]));
    }
}

#[test]
fn a_retried_deletion_whose_own_call_fails_is_not_retried_again() {
    let mut host = empty_group();
    for _ in 0..2 {
        let deletion = host.delete(&[GROUP, GROUP]);
        while host.commit_next_batch() {}
        host.fail_next_call(Ending::Failed(None));
        let expected = [(GROUP.into(), Err(DeleteGroupError::DescriptionStored))];
        assert_eq!(host.response(deletion), GroupResponse::DeleteGroups(expected.into()));
    }
}

#[test]
fn a_barrier_that_is_not_written_fails_only_its_own_group() {
    let mut host = empty_group();
    host.replica.disk.fails_writes = true;
    let deletion = host.delete(&[GROUP, "gone"]);
    // As in Kafka, clients get this code when the log fails with `KAFKA_STORAGE_ERROR`.
    let code = ErrorCode::NotCoordinator;
    let expected = [
        (GROUP.into(), Err(DeleteGroupError::Coordinator { code })),
        ("gone".into(), Err(DeleteGroupError::NoSuchGroup)),
    ];
    assert_eq!(host.response(deletion), GroupResponse::DeleteGroups(expected.into()));
    assert_eq!(describe_topology(&mut host), available_description());
}

#[test]
fn a_rejected_join_or_deletion_keeps_the_description() {
    let mut host = empty_group();
    let join = host.classic_join("unknown");
    assert_eq!(error_code(&mut host, join), ErrorCode::UnknownMemberId);
    host.heartbeat_response(0, 1);
    let deletion = host.delete(&[GROUP]);
    assert_eq!(error_code(&mut host, deletion), ErrorCode::NonEmptyGroup);
    assert_eq!(describe_topology(&mut host), available_description());
}

#[test]
fn a_push_gets_a_retriable_error_while_the_coordinator_is_loading() {
    let mut host = after_sending(group_with_member(), |host| host.push_description(description()));
    host.crash(true);
    let push = host.push_description(description());
    assert_eq!(error_code(&mut host, push), ErrorCode::CoordinatorLoadInProgress);
}

/// Sends a request that the descriptions depend on only through the queries of the manager.
fn send_other_request(host: &mut Host, random: &mut SeededRandom) {
    let mut below = |bound: usize| random.below(NonZeroU32::new(bound as u32).unwrap()) as usize;
    match below(4 + PLAIN_REQUESTS) {
        0..2 => host.stage_offset(PRODUCER_IDS[below(2)]),
        choice @ 2..4 => host.end_transaction(PRODUCER_IDS[below(2)], choice == 2),
        choice => {
            host.request(|shard, id, env| {
                send_plain_request(shard.coordinator(), id, (GROUP, MEMBER), choice - 4, env);
            });
        }
    }
}

#[test]
fn the_invariants_hold_under_random_overlaps_and_failures() {
    for seed in seeds(150) {
        println!("seed {seed}");
        let (mut host, mut random) = (group_with_member(), SeededRandom::new(seed));
        // Offsets and other members keep descriptions, so half of the runs have none.
        let choices = NonZeroU32::new(if seed % 2 == 0 { 27 } else { 36 }).unwrap();
        for _ in 0..80 {
            match random.below(choices) {
                0 | 1 => _ = host.heartbeat(0, 1),
                2 | 3 => _ = host.heartbeat(-1, 1),
                4..=6 => _ = host.push_description(description()),
                7 => _ = host.delete(&[GROUP]),
                8 => _ = host.classic_join(""),
                9 => _ = host.describe(),
                10..=13 => while host.commit_next_batch() {},
                14 | 15 => _ = host.execute_next_call(),
                16 | 17 => _ = host.report_next_result(),
                18 => host.fail_next_call(Ending::Failed(None)),
                19 => host.fail_next_call(Ending::Refused(None)),
                20 => host.apply_abandoned_calls(),
                21 => host.advance_clock(CLEANUP_MS),
                22 => host.replica.disk.fails_writes = true,
                23 | 24 => {
                    host.replica.disk.fails_writes = false;
                    host.commit_next_batch();
                }
                27.. => send_other_request(&mut host, &mut random),
                step => {
                    if step == 25 {
                        host.resign();
                    }
                    host.crash(random.below(NonZeroU32::new(2).unwrap()) == 0);
                }
            }
            host.check_queries();
        }
        host.replica.disk.fails_writes = false;
        host.run_until_idle();
        for producer_id in PRODUCER_IDS {
            host.end_transaction(producer_id, false);
        }
        host.run_until_idle();
        // A load reports each group to the manager again, and could hide a lost report.
        if random.below(NonZeroU32::new(2).unwrap()) == 0 {
            host.crash(true);
        }
        host.check_queries();
        // Without further requests the offset and the group expire, and its description is deleted.
        for _ in 0..5 {
            host.run_until_idle();
            host.advance_clock(CLEANUP_MS);
        }
        host.run_until_idle();
        host.apply_abandoned_calls();
        assert_eq!((host.stored_epochs(), host.pending_requests.len()), (vec![None], 0));
    }
}
