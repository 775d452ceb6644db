//! How the coordinator distinguishes a retried `InitProducerId` from the request of a fenced
//! producer, also after it reloads its log.

use crate::host::{Host, MARKER_WRITTEN, Response, TIMEOUT_MS};
use kafka_coordination::transaction::{ProducerKey, TransactionError, TransactionState};
use kafka_coordination::{ErrorCode, TransactionVersion};

const FENCED: Response = Some(Err(ErrorCode::ProducerFenced));
const CONCURRENT: Response = Some(Err(ErrorCode::ConcurrentTransactions));
const EPOCH_EXHAUSTED: ProducerKey = ProducerKey::new(500, i16::MAX - 1);

#[test]
fn a_fenced_producer_does_not_abort_its_successor() {
    for version in [TransactionVersion::V0, TransactionVersion::V2] {
        let mut host = Host::default();
        host.version = version;
        let (first, second) = (host.init_new_producer("a"), host.init_new_producer("a"));
        let current = host.init_producer_id("a", Some(second)).unwrap().unwrap().unwrap();
        host.add_partitions("a", current, &[0]);
        let records = host.log.len();
        for stale in [first, second, ProducerKey::new(current.id, current.epoch + 1)] {
            assert_eq!(host.init_producer_id("a", Some(stale)), FENCED);
        }
        assert_eq!(host.log.len(), records);
        assert!(matches!(host.commit("a", current), Some(Ok(_))));
    }
}

#[test]
fn a_new_producer_or_the_current_one_aborts_the_open_transaction() {
    for sends_id_and_epoch in [false, true] {
        let mut host = Host::default();
        let producer = host.init_new_producer("a");
        host.add_partitions("a", producer, &[0]);
        assert_eq!(host.init_producer_id("a", sends_id_and_epoch.then_some(producer)), CONCURRENT);
        assert_eq!(host.state("a"), TransactionState::PrepareAbort);
    }
}

#[test]
fn an_abort_whose_write_failed_can_be_retried_with_the_same_epoch() {
    let mut host = Host::default();
    host.version = TransactionVersion::V0;
    let producer = host.init_new_producer("a");
    host.add_partitions("a", producer, &[0]);
    host.append_error = Some(ErrorCode::NotEnoughReplicas);
    assert_eq!(
        host.init_producer_id("a", Some(producer)),
        Some(Err(ErrorCode::CoordinatorNotAvailable))
    );
    host.append_error = None;
    assert_eq!(host.init_producer_id("a", Some(producer)), CONCURRENT);
    assert_eq!(host.state("a"), TransactionState::PrepareAbort);
}

#[test]
fn a_retry_gets_the_same_response_after_a_load() {
    let time_out: fn(&mut Host, ProducerKey) = |host, producer| {
        host.add_partitions("a", producer, &[0]);
        host.advance(i64::from(TIMEOUT_MS) + 1);
    };
    let commit: fn(&mut Host, ProducerKey) = |host, producer| {
        host.add_partitions("a", producer, &[0]);
        host.commit("a", producer);
    };
    let bump: fn(&mut Host, ProducerKey) = |host, producer| {
        host.init_producer_id("a", Some(producer));
    };
    let (low_epoch, new_id) = (ProducerKey::new(500, 7), ProducerKey::new(1_000, 0));
    let bumped = ProducerKey::new(500, 8);
    for (producer, bump_epoch, next) in [
        (low_epoch, time_out, bumped),
        (low_epoch, commit, bumped),
        (EPOCH_EXHAUSTED, time_out, new_id),
        (EPOCH_EXHAUSTED, commit, new_id),
        (EPOCH_EXHAUSTED, bump, new_id),
    ] {
        for reloads in [false, true] {
            let mut host = Host::with_producer("a", producer);
            bump_epoch(&mut host, producer);
            if reloads {
                host.reload();
            }
            host.report_markers(MARKER_WRITTEN);
            if reloads {
                host.reload();
            }
            let older = ProducerKey::new(producer.id, producer.epoch - 1);
            assert_eq!(host.init_producer_id("a", Some(older)), FENCED);
            assert_eq!(
                host.init_producer_id("a", Some(producer)),
                Some(Ok(Some(next))),
                "{producer:?}"
            );
        }
    }
}

/// A limitation that Kafka shares: the `__transaction_state` record lacks the previous producer
/// epoch.
#[test]
fn a_retried_epoch_bump_within_one_producer_id_is_fenced_after_a_load() {
    let [producer, bumped, next] = [7, 8, 9].map(|epoch| ProducerKey::new(500, epoch));
    let mut host = Host::with_producer("a", producer);
    assert_eq!(host.init_producer_id("a", Some(producer)), Some(Ok(Some(bumped))));
    assert_eq!(
        host.init_producer_id("a", Some(producer)),
        Some(Ok(Some(bumped))),
        "a retry before the load"
    );
    host.reload();
    assert_eq!(host.init_producer_id("a", Some(producer)), FENCED);
    assert_eq!(host.init_producer_id("a", Some(bumped)), Some(Ok(Some(next))));
}

#[test]
fn a_fenced_producer_stays_fenced_after_a_load() {
    for producer in [ProducerKey::new(500, 7), EPOCH_EXHAUSTED] {
        for times_out in [false, true] {
            let mut host = Host::with_producer("a", producer);
            if times_out {
                host.add_partitions("a", producer, &[0]);
                host.advance(i64::from(TIMEOUT_MS) + 1);
                host.report_markers(MARKER_WRITTEN);
            }
            let successor = host.init_new_producer("a");
            assert_eq!(host.init_producer_id("a", Some(producer)), FENCED);
            host.reload();
            assert_eq!(host.init_producer_id("a", Some(producer)), FENCED, "{producer:?}");
            assert_eq!(host.add_partitions("a", successor, &[0]), Some(Ok(None)));
        }
    }
}

#[test]
fn a_failed_first_write_leaves_no_transactional_id() {
    let mut host = Host::default();
    let initial_stats = host.coordinator.stats();
    host.append_error = Some(ErrorCode::NotEnoughReplicas);
    assert_eq!(host.init_producer_id("a", None), Some(Err(ErrorCode::CoordinatorNotAvailable)));
    assert_eq!(host.coordinator.describe("a"), Err(TransactionError::UnknownId));
    assert_eq!(host.coordinator.stats(), initial_stats);

    host.append_error = None;
    let producer = host.init_new_producer("a");
    host.append_error = Some(ErrorCode::NotEnoughReplicas);
    host.init_producer_id("a", None);
    assert_eq!(host.coordinator.describe("a").unwrap().values.producer(), producer);
}

#[test]
fn a_retried_epoch_bump_is_recognized_after_a_load_if_the_record_has_the_previous_epoch() {
    let [older, producer, bumped] = [6, 7, 8].map(|epoch| ProducerKey::new(500, epoch));
    let mut host = Host::with_producer("a", bumped);
    // Replaces the empty list of tagged fields by one with the tag 4, as Kafka 4.5 writes it.
    let value = host.log[0].1.as_mut().unwrap();
    assert_eq!(value.pop(), Some(0));
    value.extend([1, 4, 2, 0, 7]);
    host.reload();
    assert_eq!(host.init_producer_id("a", Some(older)), FENCED);
    assert_eq!(host.init_producer_id("a", Some(producer)), Some(Ok(Some(bumped))));
}

#[test]
fn a_commit_without_partitions_is_decided_by_the_log() {
    let producer = |epoch| ProducerKey::new(500, epoch);
    let histories: [fn(&mut Host, ProducerKey); 3] = [
        |host, it| _ = host.init_producer_id("a", Some(it)),
        |host, it| {
            host.add_partitions("a", it, &[0]);
            host.commit("a", it);
        },
        |host, it| {
            host.add_partitions("a", it, &[0]);
            host.advance(i64::from(TIMEOUT_MS) + 1);
        },
    ];
    for history in histories {
        let mut host = Host::with_producer("a", producer(7));
        history(&mut host, producer(7));
        host.report_markers(MARKER_WRITTEN);
        // A deposed coordinator has missed the partitions that its successor has added.
        host.append_error = Some(ErrorCode::NotLeaderOrFollower);
        assert_eq!(host.commit("a", producer(8)), Some(Err(ErrorCode::NotCoordinator)));

        host.append_error = None;
        for _ in 0..2 {
            assert_eq!(host.commit("a", producer(8)), Some(Ok(Some(producer(9)))));
            assert_eq!(
                (host.state("a"), host.markers.len()),
                (TransactionState::CompleteCommit, 0)
            );
        }
    }
}

#[test]
fn a_commit_without_partitions_is_refused_below_transaction_version_2() {
    let producer = ProducerKey::new(500, 7);
    let mut host = Host::with_producer("a", producer);
    host.version = TransactionVersion::V0;
    assert_eq!(host.commit("a", producer), Some(Err(ErrorCode::InvalidTxnState)));
}
