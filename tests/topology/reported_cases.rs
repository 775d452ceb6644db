//! Scenarios from public Kafka bug reports about topology descriptions (KIP-1331), named after
//! their tickets. A stored epoch of -1 means no description, and -2 uncertain. The barrier is the
//! write of -2 before a plugin call.

use crate::driver::{broker_with_groups, complete_all};
use crate::streams_broker::{Behaviour, Broker, Event, Group, Response};
use core::num::NonZeroU32;
use kafka_coordination::topology::{
    Backoff, BackoffConfig, BackoffWindow, Belief, Describe, Described, DescriptionStatus, Fencing,
    GetEnding, Heartbeat, Plugin, StoredEpoch, TopologyConfig, TopologyEpoch, TopologyManager,
};
use kafka_coordination::{ErrorCode, Monotonic, Random};
use std::collections::BTreeMap;

fn epoch(number: i32) -> TopologyEpoch {
    TopologyEpoch::new(number).unwrap()
}

/// A group at topology epoch 3, with this stored epoch and these members.
fn group(stored: i32, members: &[&str]) -> Group {
    let mut group = Group { epoch: 7, current: Some(epoch(3)), ..Group::new("streams") };
    group.description_epochs = Belief::from_record(stored, -1).unwrap();
    group.members = members.iter().map(|it| (*it).to_owned()).collect();
    group
}

fn stored_epoch(broker: &Broker, group_id: &str) -> i32 {
    broker.log.latest.streams(group_id).unwrap().belief.stored.to_record()
}

/// Joins a new member, and returns whether the response requests the description.
fn requests_description(broker: &mut Broker, member_id: &str) -> bool {
    broker.heartbeat(99, "g", member_id, 0, 1, None);
    broker.commit();
    matches!(broker.responses.remove(&99), Some(Response::Heartbeat { is_requested: true, .. }))
}

fn describe_group(broker: &Broker) -> Describe {
    let group = broker.log.committed.streams("g").unwrap();
    broker.manager.describe(&Described {
        is_requested: true,
        error: ErrorCode::None,
        current: group.current,
        stored: Some(group.belief.stored),
    })
}

/// The broker crashes after each step of a push (`StreamsGroupTopologyDescriptionUpdate`).
#[test]
fn kafka_20748_a_push_recovers_from_a_crash_at_every_step() {
    const NOT_STORED: Describe = Describe::Answer(DescriptionStatus::NotStored);
    for (steps, expected_stored, plugin_epoch, is_requested, is_deletable, described) in [
        (0, -1, None, true, false, NOT_STORED),
        (1, -2, None, true, true, NOT_STORED),
        (2, -2, Some(3), true, true, NOT_STORED),
        (3, 3, Some(3), false, true, Describe::Ask(epoch(3))),
    ] {
        let mut broker = broker_with_groups(&[("g", group(-1, &["m"]))]);
        if steps >= 1 {
            broker.push(0, "g", "m", 3);
        }
        if steps >= 2 {
            // The plugin call has succeeded. The final record is lost in the crash, unless `steps`
            // is 3.
            broker.log.commits_at_once = steps >= 3;
            broker.complete_call(0, Behaviour::Success);
        }
        broker.restart(false);
        broker.log.commits_at_once = true;
        assert_eq!(stored_epoch(&broker, "g"), expected_stored, "{steps} steps");
        assert_eq!(broker.plugin.description_epoch("g"), plugin_epoch, "{steps} steps");
        assert_eq!(describe_group(&broker), described, "{steps} steps");
        assert_eq!(requests_description(&mut broker, "n"), is_requested, "{steps} steps");
        for member in ["m", "n"] {
            broker.heartbeat(1, "g", member, -1, 1, None);
        }
        broker.plugin.on_delete = Behaviour::Success;
        broker.events.clear();
        broker.cleanup(2);
        let deletes = broker.events.iter().filter(|it| matches!(it, Event::Delete { .. })).count();
        assert_eq!(deletes == 1, is_deletable, "{steps} steps");
        assert_eq!(
            (stored_epoch(&broker, "g"), broker.plugin.description_epoch("g")),
            (-1, None),
            "{steps} steps"
        );
    }
}

/// The conditions under which a heartbeat response requests a push. Also covers KAFKA-20621 and
/// KAFKA-20817.
#[test]
fn kafka_20623_a_heartbeat_requests_the_description_if_all_conditions_hold() {
    let now = Monotonic::from_millis(0);
    let groups = broker_with_groups(&[("g", group(-1, &["m"]))]).log.groups();
    let belief = |stored, failed| Belief::from_record(stored, failed).unwrap();
    let base = Heartbeat {
        group_id: "g",
        version: 1,
        member_epoch: 5,
        error: ErrorCode::None,
        statuses: &[],
        current: Some(epoch(3)),
        belief: belief(-1, -1),
    };
    let manager = |plugin| {
        let mut manager = TopologyManager::new(TopologyConfig::default().with_plugin(plugin));
        manager.loaded(0, now).unwrap();
        manager
    };
    let is_requested_by = |manager: &mut TopologyManager, heartbeat: &Heartbeat<'_>| {
        manager.heartbeat(heartbeat, &groups, &mut MidpointRandom, now)
    };
    let present = Plugin::Present(Fencing::Tokens);

    let mut absent = manager(Plugin::Absent);
    assert!(!is_requested_by(&mut absent, &base));
    assert_eq!(absent.push_window("g"), None);
    for not_requested in [
        Heartbeat { version: 0, ..base },
        Heartbeat { member_epoch: -1, ..base },
        Heartbeat { member_epoch: -2, ..base },
        Heartbeat { error: ErrorCode::UnknownMemberId, ..base },
        Heartbeat { current: None, ..base },
        Heartbeat { belief: belief(3, -1), ..base },
        Heartbeat { belief: belief(-1, 3), ..base },
        Heartbeat { statuses: &[1, 0], ..base },
    ] {
        let mut manager = manager(present);
        assert!(!is_requested_by(&mut manager, &not_requested), "{not_requested:?}");
        assert_eq!(manager.push_window("g"), None, "{not_requested:?}");
    }
    for requested in [
        base,
        Heartbeat { belief: belief(-2, -1), ..base },
        Heartbeat { belief: belief(2, -1), ..base },
        Heartbeat { belief: belief(4, -1), ..base },
        Heartbeat { belief: belief(-1, 2), ..base },
        // The heartbeat itself raises the topology epoch.
        Heartbeat { current: Some(epoch(4)), belief: belief(3, -1), ..base },
    ] {
        let mut manager = manager(present);
        assert!(is_requested_by(&mut manager, &requested), "{requested:?}");
        assert_eq!(manager.push_window("g").unwrap().epoch, requested.current.unwrap().get());
        assert!(
            !is_requested_by(&mut manager, &requested),
            "the second member in the same instant"
        );
    }
    let mut manager = manager(present);
    assert!(is_requested_by(&mut manager, &Heartbeat { current: Some(epoch(2)), ..base }));
    assert!(is_requested_by(&mut manager, &base), "the window is for another epoch");
}

/// Returns the midpoint of the range, which makes the jitter factor 1.
struct MidpointRandom;

impl Random for MidpointRandom {
    fn below(&mut self, bound: NonZeroU32) -> u32 {
        bound.get() / 2
    }
}

/// The exponential backoff arithmetic.
#[test]
fn kafka_20623_the_backoff_doubles_up_to_an_hour() {
    let at = Monotonic::from_millis;
    let mut backoff = Backoff::new(BackoffConfig::default(), 0);
    let assert_ends_at = |window: Option<&BackoffWindow>, ends: i64| {
        let actual = window.unwrap().ends.as_millis();
        assert!((ends - 1..=ends).contains(&actual), "{actual} for {ends}");
    };
    assert!(backoff.arm_if_not_active("g", 3, &mut MidpointRandom, at(0)));
    assert_ends_at(backoff.get("g"), 30_000);
    assert!(!backoff.arm_if_not_active("g", 3, &mut MidpointRandom, at(29_998)));
    assert!(backoff.arm_if_not_active("g", 3, &mut MidpointRandom, at(30_000)));
    assert_ends_at(backoff.get("g"), 90_000);
    assert_eq!(backoff.get("g").unwrap().attempts, 1);

    let config = BackoffConfig::default();
    let delays = [30_000, 60_000, 120_000, 240_000, 480_000, 960_000, 1_920_000, 3_600_000];
    for (attempts, delay) in (0..).zip(delays) {
        assert!(config.delay_ms(attempts, &mut MidpointRandom).abs_diff(delay) <= 1, "{attempts}");
    }

    let mut backoff = Backoff::new(config, 0);
    backoff.arm_or_extend("g", 3, &mut MidpointRandom, at(0));
    assert!(backoff.arm_if_not_active("g", 4, &mut MidpointRandom, at(100)));
    assert_ends_at(backoff.get("g"), 30_100);
    let window = *backoff.get("g").unwrap();
    backoff.arm_or_extend("g", 3, &mut MidpointRandom, at(200));
    backoff.clear("g", 3);
    assert_eq!(backoff.get("g"), Some(&window));
    backoff.clear("g", 4);
    assert_eq!(backoff.get("g"), None);
    backoff.arm_or_extend("g", 7, &mut MidpointRandom, at(0));
    backoff.clear_group("g");
    assert!(backoff.is_empty());
}

#[test]
fn kafka_20623_only_the_plugins_result_changes_a_backoff_window() {
    for (member, topology_epoch, error) in [
        ("unknown", 3, ErrorCode::UnknownMemberId),
        ("m", 4, ErrorCode::StreamsInvalidTopologyEpoch),
    ] {
        let mut broker = broker_with_groups(&[("g", group(-1, &["m"]))]);
        broker.push(0, "g", member, topology_epoch);
        assert_eq!(broker.responses[&0], Response::Push { error, message: None });
        assert_eq!(broker.manager.push_window("g"), None);
    }
    let mut broker = broker_with_groups(&[]);
    broker.push(0, "g", "m", 3);
    let error = ErrorCode::GroupIdNotFound;
    assert_eq!(broker.responses[&0], Response::Push { error, message: None });
    assert_eq!(broker.manager.push_window("g"), None);

    for (behaviour, keeps_window) in [
        (Behaviour::TransientFailure, true),
        (Behaviour::PermanentFailure, false),
        (Behaviour::Success, false),
    ] {
        let mut broker = broker_with_groups(&[("g", group(-1, &["m"]))]);
        assert!(requests_description(&mut broker, "n"));
        broker.plugin.on_set = behaviour;
        broker.push(0, "g", "m", 3);
        assert_eq!(broker.manager.push_window("g").is_some(), keeps_window, "{behaviour:?}");
    }
}

/// Pushes and conversions to a classic group have separate backoff windows.
#[test]
fn kafka_20748_a_failed_conversion_does_not_change_the_push_backoff() {
    let mut broker = broker_with_groups(&[("g", group(3, &["m"]))]);
    broker.heartbeat(0, "g", "m", -1, 1, None);
    broker.plugin.on_delete = Behaviour::TransientFailure;
    broker.classic_join(1, "g", "");
    let error = ErrorCode::RebalanceInProgress;
    assert_eq!(broker.responses[&1], Response::Other { error });
    assert!(requests_description(&mut broker, "n"));
    let (push_window, conversion_window) = (
        *broker.manager.push_window("g").unwrap(),
        *broker.manager.conversion_window("g").unwrap(),
    );
    assert_eq!((push_window.epoch, conversion_window.epoch), (3, -2));
    broker.heartbeat(2, "g", "n", -1, 1, None);
    broker.events.clear();
    broker.classic_join(3, "g", "");
    assert_eq!(broker.responses[&3], Response::Other { error });
    assert_eq!(broker.events, [], "the plugin is not called");
    assert_eq!(broker.manager.push_window("g"), Some(&push_window));
    assert_eq!(broker.manager.conversion_window("g"), Some(&conversion_window));
}

/// The description status in a `StreamsGroupDescribe` response.
#[test]
fn kafka_20624_only_the_description_of_the_current_topology_is_served() {
    let described = |current: Option<i32>, stored: i32| Described {
        is_requested: true,
        error: ErrorCode::None,
        current: current.map(epoch),
        stored: Some(StoredEpoch::from_record(stored).unwrap()),
    };
    let manager_with = |plugin| TopologyManager::new(TopologyConfig::default().with_plugin(plugin));
    let (absent, present) =
        (manager_with(Plugin::Absent), manager_with(Plugin::Present(Fencing::Tokens)));
    let response = |status| Describe::Answer(status);
    let not_requested = Described { is_requested: false, ..described(Some(3), 3) };
    let in_error = Described { error: ErrorCode::GroupIdNotFound, ..described(Some(3), 3) };
    for manager in [&absent, &present] {
        assert_eq!(manager.describe(&not_requested), response(DescriptionStatus::NotRequested));
        assert_eq!(manager.describe(&in_error), response(DescriptionStatus::NotRequested));
    }
    let not_stored = response(DescriptionStatus::NotStored);
    assert_eq!(absent.describe(&described(Some(3), 3)), not_stored);
    assert_eq!(present.describe(&described(None, -1)), not_stored);
    for stored in [-1, -2, 2, 4] {
        assert_eq!(present.describe(&described(Some(3), stored)), not_stored);
    }
    assert_eq!(present.describe(&described(Some(3), 3)), Describe::Ask(epoch(3)));
    for (call_result, status) in [
        (GetEnding::Found, DescriptionStatus::Available),
        (GetEnding::Missing, DescriptionStatus::NotStored),
        (GetEnding::Failed, DescriptionStatus::Error),
        (GetEnding::Unreadable, DescriptionStatus::Error),
    ] {
        assert_eq!(call_result.status(), status);
    }
}

/// `DeleteGroups` while some plugin calls fail.
#[test]
fn kafka_20748_delete_groups_keeps_what_the_plugin_did_not_delete() {
    let mut broker = broker_with_groups(&[
        ("a", group(3, &[])),
        ("b", group(3, &[])),
        ("c", group(3, &["m"])),
        ("d", group(-1, &[])),
    ]);
    for group_id in ["a", "b"] {
        // Members join and leave, so that both groups have a backoff window.
        broker.log.latest.0.get_mut(group_id).unwrap().current = Some(epoch(4));
        broker.heartbeat(0, group_id, "x", 0, 1, None);
        broker.heartbeat(0, group_id, "x", -1, 1, None);
        assert!(broker.manager.push_window(group_id).is_some());
    }
    broker.events.clear();
    broker.delete_groups(1, ["a", "b", "c", "d"].map(str::to_owned).into());
    let Event::Append { records, .. } = &broker.events[0] else { panic!("no barrier") };
    assert_eq!(records.keys().collect::<Vec<_>>(), ["a", "b"]);
    assert_eq!(["a", "b", "c", "d"].map(|id| stored_epoch(&broker, id)), [-2, -2, 3, -1]);

    broker.complete_call(0, Behaviour::Success);
    broker.complete_call(1, Behaviour::TransientFailure);
    let results = BTreeMap::from([
        (String::from("a"), ErrorCode::None),
        (String::from("b"), ErrorCode::GroupDeletionFailed),
        (String::from("c"), ErrorCode::NonEmptyGroup),
        (String::from("d"), ErrorCode::None),
    ]);
    assert_eq!(broker.responses[&1], Response::DeleteGroups { results });
    assert_eq!(broker.log.latest.0.keys().collect::<Vec<_>>(), ["b", "c"]);
    assert_eq!(["b", "c"].map(|id| stored_epoch(&broker, id)), [-2, 3]);
    assert_eq!(broker.manager.push_window("a"), None);
    assert!(broker.manager.push_window("b").is_some());
}

#[test]
fn kafka_20748_without_a_barrier_the_plugin_is_not_called() {
    let mut broker = broker_with_groups(&[("a", group(3, &[])), ("d", group(-1, &[]))]);
    broker.log.errors.push_back(ErrorCode::NotEnoughReplicas);
    broker.delete_groups(0, ["a", "d"].map(str::to_owned).into());
    let code = ErrorCode::CoordinatorNotAvailable;
    let results = ["a", "d"].map(|id| (id.to_owned(), code)).into();
    assert_eq!(broker.responses[&0], Response::DeleteGroups { results });
    assert!(broker.plugin.pending().is_empty());

    broker.events.clear();
    broker.delete_groups(1, vec![String::from("d")]);
    let records = BTreeMap::from([(String::from("d"), None)]);
    let tombstone = Event::Append { error: ErrorCode::None, records };
    assert_eq!(broker.events, [tombstone], "no barrier if nothing is stored");
}

/// The race that KAFKA-20748 documents: a set call takes effect after a delete call, and reports a
/// failure.
#[test]
fn kafka_20748_a_push_during_a_delete_is_rejected_and_requested_again() {
    let mut broker = broker_with_groups(&[("g", group(3, &[]))]);
    broker.cleanup(0);
    assert!(requests_description(&mut broker, "m"));
    broker.push(1, "g", "m", 3);
    let error = ErrorCode::StreamsTopologyDescriptionUpdateFailed;
    assert!(matches!(broker.responses[&1], Response::Push { error: it, .. } if it == error));
    assert_eq!(broker.plugin.pending(), [0], "only the delete is pending");
    broker.complete_call(0, Behaviour::Success);
    assert_eq!((stored_epoch(&broker, "g"), broker.plugin.description_epoch("g")), (-1, None));

    assert!(
        requests_description(&mut broker, "n"),
        "while the group has members, a heartbeat response requests the description again"
    );
    broker.push(2, "g", "n", 3);
    complete_all(&mut broker);
    assert_eq!((stored_epoch(&broker, "g"), broker.plugin.description_epoch("g")), (3, Some(3)));
}
