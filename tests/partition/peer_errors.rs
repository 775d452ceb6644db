//! The controller responds to a leader with each error code. `broker_layer` has a follower's errors.

use crate::host::{ACKS_ALL, Host};
use kafka_coordination::ErrorCode;

/// The errors which prove that the controller has not applied an ISR change.
const NOT_APPLIED: [ErrorCode; 2] =
    [ErrorCode::IneligibleReplica, ErrorCode::OperationNotAttempted];

/// The errors after which the leader waits for new metadata, as in Kafka's `handleAlterPartitionError`.
const NOT_RETRIED: [ErrorCode; 6] = [
    ErrorCode::FencedLeaderEpoch,
    ErrorCode::InvalidUpdateVersion,
    ErrorCode::InvalidRequest,
    ErrorCode::NewLeaderElected,
    ErrorCode::UnknownTopicOrPartition,
    ErrorCode::UnknownTopicId,
];

#[test]
fn a_write_waits_for_a_replica_that_the_controller_may_have_added() {
    for error in ErrorCode::all().filter(|error| !error.is_none()) {
        let mut host = Host::new(1);
        host.apply_registration(1, (0, 0), &[1]);
        host.fetch(2, 0);
        host.append(1, ACKS_ALL);
        // The write would also wait for a replica that can be proposed again.
        host.set_fenced(2, true);
        host.respond_to_alter_partition(Err(error));
        let is_refused = NOT_APPLIED.contains(&error);
        assert_eq!(
            host.responses(),
            Vec::from_iter(is_refused.then_some(ErrorCode::None)),
            "{error}"
        );
        host.advance(50);
        let is_retried = host.take_alter_partition().is_some();
        assert_eq!(is_retried, !is_refused && !NOT_RETRIED.contains(&error), "{error}");
    }
}

#[test]
fn a_write_waits_for_a_replica_whose_removal_has_failed() {
    for error in ErrorCode::all().filter(|error| !error.is_none()) {
        let mut host = Host::new(1);
        host.apply_registration(1, (0, 0), &[1, 2]);
        host.append(1, ACKS_ALL);
        host.advance(50_000);
        host.respond_to_alter_partition(Err(error));
        assert_eq!(
            (host.responses(), host.partition().log().high_watermark()),
            (vec![], 0),
            "{error}"
        );
    }
}
