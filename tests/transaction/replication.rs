//! No response or marker depends on an uncommitted record, and leader changes of
//! `__transaction_state` may arrive in any order.

use crate::host::{Host, MARKER_WRITTEN};
use kafka_coordination::transaction::{ProducerKey, TransactionState};
use kafka_coordination::{CoordinatorError, Coordinators, ErrorCode};

#[test]
fn the_response_and_the_markers_wait_for_the_high_watermark() {
    let mut host = Host::default();
    let producer = host.init_new_producer("a");
    host.add_partitions("a", producer, &[0]);
    host.is_replication_stalled = true;
    assert_eq!(host.commit("a", producer), None);
    assert!(host.markers.is_empty());
    assert_eq!(host.replicate(), Some(Ok(Some(ProducerKey::new(producer.id, 1)))));
    assert_eq!(host.markers.len(), 1);
    assert_eq!(host.advance(5_000), None);
}

#[test]
fn a_write_that_times_out_stays_appended() {
    let mut host = Host::default();
    let producer = host.init_new_producer("a");
    host.add_partitions("a", producer, &[0]);
    host.is_replication_stalled = true;
    host.commit("a", producer);
    assert_eq!(host.advance(4_999), None);
    assert_eq!(host.advance(1), Some(Err(ErrorCode::CoordinatorNotAvailable)));
    assert_eq!(host.commit("a", producer), Some(Err(ErrorCode::ConcurrentTransactions)));
    assert_eq!(host.replicate(), None, "the request gets one response");
    host.report_markers(MARKER_WRITTEN);
    assert_eq!(host.commit("a", producer), Some(Ok(Some(ProducerKey::new(producer.id, 1)))));
}

#[test]
fn a_loaded_prepare_record_sends_no_marker_until_it_is_committed() {
    let mut host = Host::default();
    let producer = host.init_new_producer("a");
    host.add_partitions("a", producer, &[0]);
    host.is_replication_stalled = true;
    host.commit("a", producer);
    host.reload();
    assert_eq!(host.commit("a", producer), Some(Err(ErrorCode::CoordinatorLoadInProgress)));
    let below_end_offset = host.log.len() as i64 - 1;
    host.call(|coordinator, env| coordinator.committed(below_end_offset, env));
    assert_eq!((host.markers.len(), host.coordinator.next_deadline()), (0, None));

    host.replicate();
    assert!(matches!(host.markers[..], [(_, marker, 0)] if marker.commit));
    assert_eq!(host.state("a"), TransactionState::PrepareCommit);
}

#[test]
fn a_closed_coordinator_commits_nothing() {
    let mut host = Host::default();
    host.is_replication_stalled = true;
    host.init_producer_id("a", None);
    assert_eq!(host.call(|it, _| it.close()), Some(Err(ErrorCode::NotCoordinator)));
    assert_eq!(host.replicate(), None);

    host.is_replication_stalled = true;
    host.log.push(host.log[0].clone());
    host.reload();
    host.coordinator.close();
    host.replicate();
    assert_eq!(host.init_producer_id("a", None), Some(Err(ErrorCode::NotCoordinator)));
}

#[test]
fn stale_elections_and_resignations_are_ignored() {
    for is_loaded in [false, true] {
        let mut coordinators = Coordinators::new(1);
        coordinators.elected(0, 5, "current");
        assert!(!is_loaded || coordinators.loaded(0, 5));
        assert_eq!(coordinators.elected(0, 3, "stale"), Some("stale"));
        assert!(!coordinators.loaded(0, 3));
        assert_eq!(coordinators.resigned(0, Some(4)), None);
        assert_eq!(coordinators.resigned(0, Some(5)), None);
        assert_eq!(coordinators.at(0, 5), Some(&mut "current"));
        assert_eq!(coordinators.find("a").is_ok(), is_loaded);

        assert_eq!(coordinators.elected(0, 5, "reloaded"), Some("current"));
        assert_eq!(coordinators.resigned(0, Some(7)), Some("reloaded"));
        assert_eq!(coordinators.elected(0, 6, "overtaken"), Some("overtaken"));
        assert_eq!(coordinators.find("a"), Err(CoordinatorError::Elsewhere { partition: 0 }));

        coordinators.resigned(0, None);
        assert_eq!(coordinators.elected(0, 0, "of a new topic"), None);
    }
}
