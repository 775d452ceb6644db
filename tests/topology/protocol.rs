//! The values that a host copies into Kafka's responses and records.

use kafka_coordination::ErrorCode;
#[cfg(feature = "coordinators")]
use kafka_coordination::group_record::StreamsGroupMetadataValue;
#[cfg(feature = "coordinators")]
use kafka_coordination::topology::{Belief, StoredEpoch, TopologyEpoch};
use kafka_coordination::topology::{DescriptionStatus, PushError};

#[test]
fn description_statuses_have_kafkas_codes_and_names() {
    for (status, code, name) in [
        (DescriptionStatus::NotRequested, 0, "NOT_REQUESTED"),
        (DescriptionStatus::NotStored, 1, "NOT_STORED"),
        (DescriptionStatus::Error, 2, "ERROR"),
        (DescriptionStatus::Available, 3, "AVAILABLE"),
    ] {
        assert_eq!((status.code(), status.name()), (code, name));
    }
}

#[test]
fn a_failed_push_has_a_message_unless_the_plugin_gave_none_or_a_write_failed() {
    let update_failed = ErrorCode::StreamsTopologyDescriptionUpdateFailed;
    let stranger = PushError::UnknownMember { group_id: "g".into(), member_id: "m".into() };
    for (error, code, message) in [
        (stranger, ErrorCode::UnknownMemberId, Some("Member m is not a member of group g.")),
        (PushError::Failed(Some("too large".into())), update_failed, Some("too large")),
        (PushError::Failed(None), update_failed, None),
        (PushError::Write(ErrorCode::NotCoordinator), ErrorCode::NotCoordinator, None),
    ] {
        assert_eq!((error.code(), error.message().as_deref()), (code, message));
    }
}

#[cfg(feature = "coordinators")]
#[test]
fn the_epochs_are_two_fields_of_the_metadata_record() {
    let record = |stored, failed| StreamsGroupMetadataValue {
        epoch: 9,
        metadata_hash: 8,
        validated_topology_epoch: 7,
        last_assignment_configs: None,
        stored_description_topology_epoch: stored,
        failed_description_topology_epoch: failed,
    };
    let belief = Belief { stored: StoredEpoch::Uncertain, failed: TopologyEpoch::new(4) };
    let mut value = record(3, -1);
    belief.put_into(&mut value);
    assert_eq!(value, record(-2, 4));
    assert_eq!(Belief::of_value(&value), Ok(belief));
    assert_eq!(Belief::of_value(&record(4, -2)).map_err(|error| error.value), Err(-2));
}
