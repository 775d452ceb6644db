//! The host's own batches.

use super::{Broker, Job, TIMEOUT, TIMEOUT_MS, encode, header, marker, transactional};
use crate::host::TODAY;
use kafka_coordination::ErrorCode::{
    CoordinatorLoadInProgress, CoordinatorNotAvailable, InvalidProducerEpoch, InvalidRecord,
    InvalidTxnState, NotCoordinator, NotLeaderOrFollower, ProducerFenced,
};
use kafka_coordination::WriteOutcome::{NotStored, Stored};
use kafka_coordination::kraft::log::{ControlRecord, encode_control_batch};
use kafka_coordination::kraft::voters::KRaftVersion;
use kafka_coordination::producer::MarkerKind::Abort;
use kafka_coordination::producer::{BatchHeader, TimestampType, TransactionVersion, encode_marker};

impl Broker {
    /// `version` is that of a `TxnOffsetCommit`.
    fn own(&mut self, bytes: Vec<u8>, version: Option<i16>) {
        self.tag += 1;
        self.partition.queue.submit_own(self.tag, bytes, version.map(|it| ("id", it)), TIMEOUT);
        self.drive();
    }
}

fn plain() -> Vec<u8> {
    encode(header(-1, -1, -1))
}

fn offsets() -> Vec<u8> {
    encode(transactional(7, 0, -1))
}

fn first_of_epoch() -> Vec<u8> {
    let mut bytes = Vec::new();
    let records = [ControlRecord::KRaftVersion(KRaftVersion::V1)];
    encode_control_batch(99, 99, TODAY, &records, &mut bytes).unwrap();
    bytes
}

#[test]
fn transactional_offsets_are_verified_once_and_end_with_their_marker_also_after_a_load() {
    for version in [4, 5] {
        let mut broker = Broker::new();
        (0..2).for_each(|_| broker.own(offsets(), Some(version)));
        assert_eq!(broker.partition.host.verifications[0].is_verify_only, version == 4);
        assert_eq!(
            (broker.commit_verified(), broker.last_stable_offset()),
            (vec![Ok(0), Ok(1)], Ok(0))
        );
        broker.delete_below(0);
        broker.work();
        let mut broker = Broker::leading(broker.disk().clone());
        broker.own(offsets(), Some(version));
        broker.send_marker(7, 1, Abort);
        broker.own(offsets(), Some(version));
        assert_eq!(broker.commit(), [Ok(2), Ok(3), Err(InvalidProducerEpoch)]);
        assert_eq!((broker.last_stable_offset(), broker.listed(0)), (Ok(4), vec![(0, 3)]));
    }
}

#[test]
fn a_marker_voids_the_offsets_that_it_passes() {
    let mut broker = Broker { version: TransactionVersion::V1, ..Broker::new() };
    (0..2).for_each(|_| broker.own(offsets(), Some(4)));
    broker.send_marker(7, 0, Abort);
    assert_eq!(broker.commit(), [Ok(0)]);
    assert_eq!(broker.commit_verified(), [Err(InvalidTxnState); 2]);
}

#[test]
fn the_errors_are_those_of_a_coordinator() {
    let mut broker = Broker::new();
    broker.own(offsets(), Some(5));
    broker.verify(Err(ProducerFenced));
    broker.own(offsets(), Some(5));
    broker.own(plain(), None);
    broker.end_job(NotStored, 0);
    broker.own(plain(), None);
    broker.work();
    broker.wait(TIMEOUT_MS);
    broker.lead(None);
    broker.own(plain(), None);
    let codes = [
        InvalidProducerEpoch,
        CoordinatorLoadInProgress,
        NotCoordinator,
        CoordinatorNotAvailable,
        NotCoordinator,
    ];
    assert_eq!(broker.responses(), codes.map(Err));
}

#[test]
fn a_batch_that_would_escape_a_check_is_rejected() {
    let mut broker = Broker::new();
    let mut damaged = plain();
    *damaged.last_mut().unwrap() ^= 1;
    let end = encode_marker(0, 0, 7, 0, marker(Abort)).to_vec();
    let wrong = [header(7, 0, 0), transactional(7, 0, 0), transactional(-1, -1, -1)].map(encode);
    for bytes in [vec![], damaged, [plain(), plain()].concat(), end].iter().chain(&wrong) {
        broker.own(bytes.clone(), None);
        broker.own(bytes.clone(), Some(5));
    }
    broker.own(offsets(), None);
    broker.own(plain(), Some(5));
    assert_eq!((broker.commit(), broker.log()), (vec![Err(InvalidRecord); 16], vec![]));
}

#[test]
fn the_first_batch_of_an_epoch_precedes_all_others_also_during_a_load() {
    let mut broker = Broker::new();
    broker.truncate(0);
    broker.send(0, header(7, 0, 0));
    broker.lead(None);
    broker.queue().set_leadership(Some(3));
    broker.own(first_of_epoch(), None);
    broker.send(1, header(7, 0, 0));
    assert_eq!(broker.commit(), [Err(NotLeaderOrFollower), Ok(0), Ok(1)]);
    let first = broker.disk().batches[0].0;
    assert!(first.is_control && first.partition_leader_epoch == 3);
    assert_eq!(Broker::leading(broker.disk().clone()).last_stable_offset(), Ok(2));
}

#[test]
fn only_a_resignation_keeps_the_later_batches_from_passing_a_failed_one() {
    for (leader_epoch, later) in [(Some(0), Ok(0)), (None, Err(NotCoordinator))] {
        let mut broker = Broker::new();
        broker.own(first_of_epoch(), None);
        broker.own(plain(), None);
        let Some(Job::Write(write)) = broker.partition.host.jobs.pop_front() else {
            panic!("no write")
        };
        let now = broker.monotonic();
        broker.queue().finish_write(write, NotStored, now, TODAY);
        broker.lead(leader_epoch);
        broker.end_job(Stored, 0);
        assert_eq!(broker.commit(), [Err(NotCoordinator), later]);
    }
}

/// Otherwise the checkpoint would name another batch than the log has.
#[test]
fn a_batch_with_an_append_time_gets_that_of_its_write_also_in_the_checkpoint() {
    let mut broker = Broker::new();
    broker.wait(5);
    let timestamp_type = TimestampType::LogAppendTime;
    broker.own(encode(BatchHeader { timestamp_type, ..header(-1, -1, -1) }), None);
    assert_eq!(broker.commit(), [Ok(0)]);
    assert_eq!(broker.disk().batches[0].0.max_timestamp, TODAY.saturating_add(5));
    broker.delete_below(0);
    broker.work();
    assert!(Broker::leading(broker.disk().clone()).disk().checkpoint.is_some());
}
