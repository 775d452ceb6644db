//! The coordinator must not delete a streams group while the topology description plugin may hold
//! the group's description. Tests the description epochs, their events, and blocked deletions.

use super::config;
use crate::events::host_mistakes;
use crate::streams_host::{GROUP, Host, config_without_delays, join, minimal_heartbeat, topology};
use bytes::Bytes;
use kafka_coordination::group::streams::{
    DescriptionEpochs, DescriptionEvent, StreamsHeartbeat, TopologyDescription,
};
use kafka_coordination::group::{GroupCoordinator, GroupProtocol, GroupResponse, JoinGroup};
use kafka_coordination::{ErrorCode, RequestId};

const UNCERTAIN_EPOCHS: DescriptionEpochs = DescriptionEpochs { stored: -2, failed: -1 };

fn host() -> Host {
    Host::new(config(config_without_delays().with_description_plugin(true)), &topology(1), 4)
}

fn changed_event() -> DescriptionEvent {
    DescriptionEvent::Changed { group_id: GROUP.into() }
}

const fn written_event(result: Result<(), ErrorCode>) -> DescriptionEvent {
    DescriptionEvent::Written { tag: 7, result }
}

impl Host {
    fn description_events(&mut self) -> Vec<DescriptionEvent> {
        std::iter::from_fn(|| self.groups.poll_description_event()).collect()
    }

    fn write_epochs(&mut self, epochs: &[(&str, DescriptionEpochs)]) {
        self.call(|groups, env| groups.write_description_epochs(7, epochs, env));
    }

    fn classic_join(&mut self) -> ErrorCode {
        let join = JoinGroup {
            version: 9,
            group_id: GROUP,
            member_id: "",
            instance_id: None,
            client_id: "classic",
            client_host: "/10.0.0.1",
            session_timeout_ms: 45_000,
            rebalance_timeout_ms: 45_000,
            protocol_type: "consumer",
            protocols: &[GroupProtocol { name: "range", metadata: &Bytes::new() }],
        };
        match self.call(|groups, env| groups.join(RequestId(1), &join, env)) {
            Some(GroupResponse::JoinGroup(response)) => response.result.unwrap_err().code(),
            response => panic!("{response:?}"),
        }
    }
}

#[test]
fn each_change_of_the_topology_epochs_emits_an_event() {
    let (mut host, topology) = (host(), topology(1));
    host.heartbeat(&join("a", &topology)).unwrap();
    assert_eq!(host.description_events(), [changed_event()]);
    host.heartbeat(&join("b", &topology)).unwrap();
    host.heartbeat(&minimal_heartbeat("b", -1)).unwrap();
    host.heartbeat(&minimal_heartbeat("a", 99)).unwrap_err();
    assert_eq!(host.description_events(), []);
    host.reload();
    assert_eq!(host.description_events(), [changed_event()]);
    host.advance(45_000);
    assert_eq!(host.description_events(), [changed_event()]);
    assert!(host.groups.topology_epochs(GROUP).unwrap().is_empty);
    assert_eq!(host.classic_join(), ErrorCode::MemberIdRequired);
    assert_eq!(
        (host.description_events(), host.groups.topology_epochs(GROUP)),
        (vec![changed_event()], None)
    );
}

#[test]
fn a_rollback_emits_a_description_event() {
    let mut host = host();
    host.defers_appends = true;
    host.send(&join("a", &topology(1)));
    assert!(host.groups.has_streams_member(GROUP, "a"));
    assert_eq!(host.groups.committed_topology_epochs(GROUP), None);
    assert_eq!(host.description_events(), [changed_event()]);
    host.complete_write(Err(ErrorCode::NotEnoughReplicas));
    assert!(!host.groups.has_streams_member(GROUP, "a"));
    assert_eq!(
        (host.description_events(), host.groups.topology_epochs(GROUP)),
        (vec![changed_event()], None)
    );
}

#[test]
fn without_a_plugin_no_event_is_queued() {
    let mut host = super::host();
    host.heartbeat(&join("a", &topology(1))).unwrap();
    host.reload();
    assert_eq!(host.description_events(), []);
}

#[test]
fn a_write_of_description_epochs_has_one_result_and_changes_nothing_else() {
    let mut with_write_in_flight = host();
    with_write_in_flight.heartbeat(&join("a", &topology(1))).unwrap();
    with_write_in_flight.description_events();
    let before = with_write_in_flight.describe();
    with_write_in_flight.defers_appends = true;
    with_write_in_flight.write_epochs(&[(GROUP, UNCERTAIN_EPOCHS), ("gone", UNCERTAIN_EPOCHS)]);
    assert_eq!(with_write_in_flight.description_events(), [changed_event()]);
    let stored = |host: &Host| {
        let epochs =
            [host.groups.topology_epochs(GROUP), host.groups.committed_topology_epochs(GROUP)];
        epochs.map(|epochs| epochs.unwrap().description.stored)
    };
    assert_eq!(
        (stored(&with_write_in_flight), with_write_in_flight.describe()),
        ([-2, -1], before.clone())
    );

    let mut host = with_write_in_flight.clone();
    host.complete_write(Ok(()));
    assert_eq!((host.description_events(), stored(&host)), (vec![written_event(Ok(()))], [-2, -2]));
    let mut after = host.describe();
    after.topology_epochs = before.topology_epochs;
    assert_eq!((after, host.log[1].len()), (before, 1));

    let unavailable = written_event(Err(ErrorCode::CoordinatorNotAvailable));
    let mut host = with_write_in_flight.clone();
    host.complete_write(Err(ErrorCode::NotEnoughReplicas));
    assert_eq!(
        (host.description_events(), stored(&host)),
        (vec![changed_event(), unavailable.clone()], [-1, -1])
    );

    let mut host = with_write_in_flight.clone();
    host.advance(5_000);
    host.complete_write(Ok(()));
    assert_eq!((host.description_events(), stored(&host)), (vec![unavailable], [-2, -2]));

    with_write_in_flight.call(GroupCoordinator::close);
    with_write_in_flight.write_epochs(&[]);
    assert_eq!(
        with_write_in_flight.description_events(),
        vec![written_event(Err(ErrorCode::NotCoordinator)); 2]
    );
}

#[test]
fn a_write_without_groups_waits_for_earlier_writes() {
    let mut host = host();
    host.defers_appends = true;
    host.send(&join("a", &topology(1)));
    host.write_epochs(&[]);
    assert_eq!(host.description_events(), [changed_event()]);
    host.complete_write(Ok(()));
    assert_eq!(host.description_events(), [written_event(Ok(()))]);
}

#[test]
fn the_epochs_of_many_groups_are_split_into_batches() {
    let (mut host, topology) = (host(), topology(1));
    host.config = host.config.with_batch_max_bytes(1_000);
    host.reload();
    let ids: Vec<_> = (0..30).map(|group| format!("group-{group}")).collect();
    for group_id in &ids {
        host.heartbeat(&StreamsHeartbeat { group_id, ..join("a", &topology) }).unwrap();
    }
    host.log.clear();
    host.write_epochs(&ids.iter().map(|id| (&**id, UNCERTAIN_EPOCHS)).collect::<Vec<_>>());
    assert!(host.log.len() > 1 && host.log.iter().flatten().count() == 30);
    assert_eq!(host.description_events().last(), Some(&written_event(Ok(()))));
}

#[test]
fn no_group_is_removed_while_the_plugin_may_hold_its_description() {
    for stored in [-2, 0] {
        let mut host = host();
        host.heartbeat(&join("a", &topology(1))).unwrap();
        host.commit("a", 2);
        host.write_epochs(&[(GROUP, DescriptionEpochs { stored, failed: -1 })]);
        assert_eq!(host.delete().unwrap_err().code(), ErrorCode::NonEmptyGroup);
        host.heartbeat(&minimal_heartbeat("a", -1)).unwrap();
        assert_eq!(host.delete().unwrap_err().code(), ErrorCode::GroupDeletionFailed);
        assert_eq!(host.classic_join(), ErrorCode::RebalanceInProgress);
        assert!(host.groups.has_offsets(GROUP));

        // The group's offsets still expire.
        host.advance(8 * 86_400_000);
        assert!(!host.groups.has_offsets(GROUP) && host.groups.topology_epochs(GROUP).is_some());
        host.write_epochs(&[(GROUP, DescriptionEpochs::NONE)]);
        assert_eq!(host.clone().delete(), Ok(()));
        assert_eq!(host.clone().classic_join(), ErrorCode::MemberIdRequired);
        host.advance(600_000);
        assert_eq!(host.groups.topology_epochs(GROUP), None);
    }
}

#[test]
fn a_description_is_stored_as_in_kafkas_messages() {
    let subtopologies = vec![("0".into(), Vec::new())];
    let description = TopologyDescription { subtopologies, global_stores: Vec::new() };
    // A compact length is one too high, and each struct ends with its number of tagged fields.
    let bytes = [2, 2, b'0', 1, 0, 1, 0];
    assert_eq!(description.to_bytes(), bytes);
    assert_eq!(TopologyDescription::from_bytes(&bytes), Some(description));
}

#[test]
fn a_new_group_has_no_description_epochs() {
    let response = host().heartbeat(&join("a", &topology(1))).unwrap();
    assert_eq!(response.topology_epochs.description, DescriptionEpochs::NONE);
}

#[test]
fn epochs_that_are_written_without_a_declared_plugin_are_named_at_a_bounded_rate() {
    for (has_plugin, epochs, is_mistake) in [
        (false, UNCERTAIN_EPOCHS, true),
        (true, UNCERTAIN_EPOCHS, false),
        // A host that has removed its plugin may reset the epochs.
        (false, DescriptionEpochs::NONE, false),
    ] {
        let streams = config_without_delays().with_description_plugin(has_plugin);
        let mut host = Host::new(config(streams), &topology(1), 4);
        host.heartbeat(&join("m", &topology(1))).unwrap();
        let ((), mistakes) =
            host_mistakes(|| (0..3).for_each(|_| host.write_epochs(&[(GROUP, epochs)])));
        let expected = is_mistake.then_some("StreamsConfig::with_description_plugin");
        assert_eq!(mistakes, expected.as_slice());
    }
}
