//! Deliberate differences from Kafka's handling of topology descriptions (KIP-1331), and why they
//! do not affect clients. A group's stored epoch is the topology epoch of the description in the
//! plugin: -1 for none, -2 for uncertain. A push is a `StreamsGroupTopologyDescriptionUpdate`
//! request.

use crate::driver::broker_with_groups;
use crate::fixtures::{PUSH_REQUEST, SingleGroup, ZeroRandom, at_ms, drain, heartbeat, manager};
use crate::streams_broker::{Behaviour, Broker, Event, Group, Response};
use kafka_coordination::ErrorCode;
use kafka_coordination::topology::{
    Belief, ClassicJoin, DescriptionStatus, Ending, Fencing, GetEnding, Life, StoredEpoch,
    TopologyEffect, TopologyEpoch,
};
use std::collections::BTreeMap;

const UPDATE_FAILED: ErrorCode = ErrorCode::StreamsTopologyDescriptionUpdateFailed;

pub(crate) fn group(stored: i32, members: &[&str]) -> Group {
    let mut group = Group { current: TopologyEpoch::new(3), ..Group::new("streams") };
    group.description_epochs = Belief::from_record(stored, -1).unwrap();
    group.members = members.iter().map(|it| (*it).to_owned()).collect();
    group
}

pub(crate) fn stored_epoch(broker: &Broker) -> i32 {
    broker.log.latest.streams("g").unwrap().belief.stored.to_record()
}

pub(crate) fn error(response: &Response) -> ErrorCode {
    match response {
        Response::Push { error, .. } | Response::Other { error } => *error,
        Response::DeleteGroups { results } => results["g"],
        other => panic!("{other:?}"),
    }
}

/// Kafka calls the plugin a second time, and serves no description during that call.
#[test]
fn a_push_of_the_stored_epoch_succeeds_without_the_plugin() {
    let mut broker = broker_with_groups(&[("g", group(3, &["m"]))]);
    broker.push(0, "g", "m", 3);
    assert_eq!(error(&broker.responses[&0]), ErrorCode::None);
    assert_eq!(
        (broker.events.len(), broker.plugin.pending().len(), stored_epoch(&broker)),
        (0, 0, 3)
    );
}

/// Kafka accepts -1 as the epoch of a group without a topology, and then records that nothing is
/// stored.
#[test]
fn a_push_with_a_negative_topology_epoch_is_rejected() {
    let mut group = group(-1, &["m"]);
    group.current = None;
    let mut broker = broker_with_groups(&[("g", group)]);
    for (request, pushed) in [(0, -1), (1, -2), (2, i32::MIN)] {
        broker.push(request, "g", "m", pushed);
        assert_eq!(error(&broker.responses[&request]), ErrorCode::StreamsInvalidTopologyEpoch);
    }
    assert_eq!((broker.events.len(), stored_epoch(&broker)), (0, -1));
}

/// Kafka lets the operations overlap, and loses or leaks the plugin's description.
#[test]
fn a_second_operation_is_rejected_until_the_first_completes() {
    let mut broker = broker_with_groups(&[("g", group(-1, &["m"]))]);
    broker.push(0, "g", "m", 3);
    broker.push(1, "g", "m", 3);
    assert_eq!(error(&broker.responses[&1]), UPDATE_FAILED);
    assert!(
        broker.manager.push_window("g").is_some(),
        "the description is requested again after a backoff"
    );
    broker.delete_groups(2, vec![String::from("g")]);
    assert_eq!(error(&broker.responses[&2]), ErrorCode::NonEmptyGroup);
    broker.heartbeat(3, "g", "m", -1, 1, None);
    broker.delete_groups(4, vec![String::from("g")]);
    assert_eq!(error(&broker.responses[&4]), ErrorCode::GroupDeletionFailed);
    broker.classic_join(5, "g", "");
    assert_eq!(error(&broker.responses[&5]), ErrorCode::RebalanceInProgress);
    broker.cleanup(6);
    assert_eq!(broker.plugin.pending(), [0], "only the set is pending");
    broker.complete_call(0, Behaviour::Success);
    assert_eq!((error(&broker.responses[&0]), stored_epoch(&broker)), (ErrorCode::None, 3));
}

/// Kafka converts the group first, regardless of what the plugin has stored by then.
#[test]
fn a_classic_join_commits_that_nothing_is_stored_before_it_converts() {
    let mut broker = broker_with_groups(&[("g", group(3, &[]))]);
    broker.log.commits_at_once = false;
    broker.classic_join(0, "g", "");
    broker.commit();
    broker.complete_call(0, Behaviour::Success);
    assert_eq!(stored_epoch(&broker), -1, "but that is not committed yet");
    assert!(!broker.responses.contains_key(&0));
    broker.commit();
    assert_eq!(error(&broker.responses[&0]), ErrorCode::MemberIdRequired);
    assert_eq!(broker.log.latest.0["g"].kind, "classic");
}

/// Kafka deletes the group, and leaks any description that the plugin still holds.
#[test]
fn a_group_whose_delete_could_not_be_recorded_is_not_removed() {
    let mut broker = broker_with_groups(&[("g", group(3, &[]))]);
    broker.delete_groups(0, vec![String::from("g")]);
    broker.log.errors.push_back(ErrorCode::NotEnoughReplicas);
    broker.complete_call(0, Behaviour::Success);
    assert_eq!(
        (error(&broker.responses[&0]), stored_epoch(&broker)),
        (ErrorCode::GroupDeletionFailed, -2)
    );
    broker.plugin.on_delete = Behaviour::Success;
    broker.delete_groups(1, vec![String::from("g")]);
    assert_eq!(error(&broker.responses[&1]), ErrorCode::None);
    assert_eq!(broker.log.latest.0, BTreeMap::new());
}

/// In Kafka, `StreamsGroupDescribe` reports the description as not stored forever.
#[test]
fn a_description_that_the_plugin_lost_is_requested_again() {
    let mut broker = broker_with_groups(&[("g", group(3, &["m"]))]);
    let epoch = TopologyEpoch::new(3).unwrap();
    let status_after_get = |broker: &mut Broker, call_result| {
        let groups = broker.log.groups();
        let status = broker.manager.described("g", epoch, call_result, &groups);
        broker.commit();
        status
    };
    assert_eq!(status_after_get(&mut broker, GetEnding::Failed), DescriptionStatus::Error);
    assert_eq!(stored_epoch(&broker), 3, "a failure proves nothing about what the plugin stores");
    assert_eq!(status_after_get(&mut broker, GetEnding::Missing), DescriptionStatus::NotStored);
    assert_eq!(broker.log.committed.streams("g").unwrap().belief.stored, StoredEpoch::Uncertain);
    broker.heartbeat(0, "g", "n", 0, 1, None);
    assert!(matches!(broker.responses[&0], Response::Heartbeat { is_requested: true, .. }));
    broker.plugin.on_set = Behaviour::Success;
    broker.push(1, "g", "n", 3);
    assert_eq!((error(&broker.responses[&1]), stored_epoch(&broker)), (ErrorCode::None, 3));
    assert_eq!(broker.manager.operation_count(), 0);
}

/// Kafka keeps the backoff window until the group id is reused, and requests no description from
/// the new group while the window lasts.
#[test]
fn a_backoff_window_is_removed_with_its_group_and_with_its_shard() {
    let mut broker = broker_with_groups(&[("g", group(-1, &[]))]);
    let requests_description = |broker: &mut Broker| {
        broker.heartbeat(0, "g", "m", 0, 1, TopologyEpoch::new(3));
        let is_requested =
            matches!(broker.responses[&0], Response::Heartbeat { is_requested: true, .. });
        broker.heartbeat(1, "g", "m", -1, 1, None);
        is_requested
    };
    assert!(requests_description(&mut broker));
    assert!(!requests_description(&mut broker), "within the backoff window");
    broker.expire_groups(2);
    assert_eq!(broker.manager.push_window("g"), None);
    assert!(requests_description(&mut broker), "after the group is recreated");
    broker.unload();
    broker.load();
    assert!(requests_description(&mut broker), "after the shard is reloaded");
}

/// In Kafka, completing the batch of deletes clears the uncertain epoch that the push wrote before
/// its plugin call (the barrier).
#[test]
fn a_group_accepts_a_push_while_other_deletes_of_its_batch_are_pending() {
    let mut broker = broker_with_groups(&[("g", group(3, &[])), ("slow", group(3, &[]))]);
    broker.cleanup(0);
    broker.complete_call(0, Behaviour::Success);
    broker.heartbeat(1, "g", "m", 0, 1, None);
    broker.push(2, "g", "m", 3);
    assert_eq!(broker.plugin.pending(), [1, 2], "the other delete, and the set");
    broker.events.clear();
    broker.complete_call(1, Behaviour::Success);
    let records = BTreeMap::from([(String::from("slow"), Some((0, -1, -1)))]);
    assert_eq!(broker.events, [Event::Append { error: ErrorCode::None, records }]);
    assert_eq!(stored_epoch(&broker), -2, "the barrier of the push stays");
    broker.complete_call(2, Behaviour::Success);
    assert_eq!((stored_epoch(&broker), broker.plugin.description_epoch("g")), (3, Some(3)));
}

/// In Kafka, completing the batch of deletes clears the push's backoff window.
#[test]
fn a_completed_batch_keeps_the_backoff_window_of_a_later_push() {
    let mut broker = broker_with_groups(&[("g", group(3, &[])), ("slow", group(3, &[]))]);
    broker.cleanup(0);
    broker.complete_call(0, Behaviour::Success);
    broker.heartbeat(1, "g", "m", 0, 1, None);
    broker.push(2, "g", "m", 3);
    broker.complete_call(2, Behaviour::TransientFailure);
    let window = broker.manager.push_window("g").copied();
    assert!(window.is_some(), "the plugin failed: pushes back off");
    broker.complete_call(1, Behaviour::Success);
    assert_eq!(broker.manager.push_window("g").copied(), window);
    assert_eq!((stored_epoch(&broker), broker.manager.operation_count()), (-2, 0));
}

/// Kafka has converted the group by then. Rejected clients rejoin at once, and each join would call
/// the plugin.
#[test]
fn a_classic_join_whose_delete_could_not_be_recorded_backs_off() {
    let mut manager = manager(Fencing::Tokens, None);
    let mut group = SingleGroup::new(-2, Life::Empty);
    manager.observe("g", group.0.as_ref());
    assert!(matches!(manager.classic_join("g", &group, at_ms(0)), ClassicJoin::Pending(_)));
    let call = drain(&mut manager, &mut group, at_ms(0)).delete_calls.remove(0);
    manager.delete_ended(&call, Ending::Done, &group, &mut ZeroRandom, at_ms(0));
    let Some(TopologyEffect::Write { operation, .. }) = manager.poll_effect() else {
        panic!("not recorded")
    };
    manager.written(
        operation,
        Err(ErrorCode::NotEnoughReplicas),
        &group,
        &mut ZeroRandom,
        at_ms(0),
    );
    assert!(matches!(manager.poll_effect(), Some(TopologyEffect::Join { .. })));
    assert!(!manager.may_remove("g", group.0.as_ref()), "the join gets REBALANCE_IN_PROGRESS");
    assert_eq!(manager.classic_join("g", &group, at_ms(23_999)), ClassicJoin::Refused);
    assert!(!manager.has_effects());
    assert!(matches!(manager.classic_join("g", &group, at_ms(24_000)), ClassicJoin::Pending(_)));
}

/// When the plugin's get call returns, either another epoch is stored, or a push is in progress.
#[test]
fn a_stale_get_that_found_no_description_changes_nothing() {
    let mut manager = manager(Fencing::Tokens, None);
    let mut group = SingleGroup::new(3, Life::Live);
    let [old, current] = [2, 3].map(|it| TopologyEpoch::new(it).unwrap());
    _ = manager.described("g", old, GetEnding::Missing, &group);
    for stored in [-2, -1] {
        _ = manager.described(
            "g",
            current,
            GetEnding::Missing,
            &SingleGroup::new(stored, Life::Live),
        );
    }
    assert!(!manager.has_effects());
    let push = manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, at_ms(0));
    _ = manager.described("g", current, GetEnding::Missing, &group);
    assert_eq!(drain(&mut manager, &mut group, at_ms(0)).push_responses, [(push, Ok(()))]);
    assert_eq!((manager.operation_count(), manager.is_busy("g")), (0, false));
    assert_eq!(group.0.unwrap().belief.stored, StoredEpoch::Held(current));
}

/// A heartbeat that was handled before the description was stored may still request the description
/// afterwards, which starts a backoff window.
#[test]
fn a_push_of_the_stored_epoch_clears_the_backoff_window() {
    let mut manager = manager(Fencing::Tokens, None);
    let mut group = SingleGroup::new(3, Life::Live);
    assert!(manager.heartbeat(&heartbeat(), &group, &mut ZeroRandom, at_ms(0)));
    manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, at_ms(0));
    assert_eq!(drain(&mut manager, &mut group, at_ms(0)).push_responses[0].1, Ok(()));
    assert_eq!(manager.push_window("g"), None);
}
