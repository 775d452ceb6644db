//! The leader of a partition responds to a marker with each error code.

use crate::host::{Host, MARKER_WRITTEN};
use kafka_coordination::ErrorCode;
use kafka_coordination::transaction::{MarkOutcome, TransactionState};

#[test]
fn a_transaction_completes_only_when_its_marker_is_written_or_can_never_be() {
    for error in ErrorCode::all().filter(|error| !error.is_none()) {
        let mut host = Host::default();
        let producer = host.init_new_producer("a");
        host.add_partitions("a", producer, &[0]);
        host.commit("a", producer);
        let marker = host.markers[0].1;
        host.report_markers(MarkOutcome::Answered(error));
        host.advance(1_000);
        let retries: Vec<_> = host.markers.iter().map(|it| it.1).collect();
        let expected = match error {
            // As in Kafka: such a partition cannot hold transactional records either.
            ErrorCode::UnsupportedForMessageFormat | ErrorCode::UnsupportedVersion => {
                (TransactionState::CompleteCommit, vec![])
            }
            // The next coordinator sends the marker.
            ErrorCode::TransactionCoordinatorFenced => (TransactionState::PrepareCommit, vec![]),
            _ => (TransactionState::PrepareCommit, vec![marker]),
        };
        assert_eq!((host.state("a"), retries), expected, "{error}");
        host.report_markers(MARKER_WRITTEN);
        let is_complete = host.state("a") == TransactionState::CompleteCommit;
        assert_eq!(is_complete, error != ErrorCode::TransactionCoordinatorFenced, "{error}");
    }
}
