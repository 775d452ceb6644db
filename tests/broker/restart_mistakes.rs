//! Mistakes of the host (the embedding broker) in a restart or a load, which would lose records or
//! committed offsets, or stall a coordinator. Each is refused, or logged once.

use crate::assert_logs;
use crate::cluster::{Cluster, OFFSETS, Reply, Request, TRANSACTION_STATE};
use crate::replica::{NOW, Replica, batch, validated};
use kafka_coordination::broker::{GroupShard, LocalProducerIds, Shard, TransactionShard};
use kafka_coordination::group::{GroupConfig, GroupEnv};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::producer::{BatchHeader, RecordBatchError, encode_records};
use kafka_coordination::transaction::{
    ProducerKey, TransactionConfig, TransactionEnv, TransactionMarker,
};
use kafka_coordination::{ErrorCode, Monotonic, SeededRandom, TransactionVersion};

/// A shard of either type, with what these tests need of it.
trait TestShard: Shard {
    fn create(leader_epoch: i32) -> Self;

    /// Polls the shard at this time. Returns the error that a request would get.
    fn error_at(&mut self, replica: &mut Replica, now_ms: i64) -> Option<ErrorCode>;

    fn replay_all(&mut self, replica: &Replica) {
        for batch in replica.disk.read() {
            self.replay(&batch, &mut |_, _| None).unwrap();
        }
        self.end_replay(replica.log.end_offset());
    }
}

impl TestShard for GroupShard {
    fn create(leader_epoch: i32) -> Self {
        Self::new(GroupConfig::default(), leader_epoch)
    }

    fn error_at(&mut self, replica: &mut Replica, now_ms: i64) -> Option<ErrorCode> {
        let (image, random) = (&ClusterImage::new(), &mut SeededRandom::new(0));
        let env = &mut GroupEnv { now: Monotonic::from_millis(now_ms), time: NOW, image, random };
        assert_eq!(self.poll(&mut replica.log, env, |_| panic!("stored")), None);
        let error = self.as_ref().describe_consumer_group("unknown", image).unwrap_err();
        Some(error.code()).filter(|&code| code != ErrorCode::GroupIdNotFound)
    }
}

impl TestShard for TransactionShard {
    fn create(leader_epoch: i32) -> Self {
        Self::new(TransactionConfig::default(), leader_epoch)
    }

    fn error_at(&mut self, replica: &mut Replica, now_ms: i64) -> Option<ErrorCode> {
        let env = &mut TransactionEnv {
            now: Monotonic::from_millis(now_ms),
            time: NOW,
            transaction_version: TransactionVersion::V0,
            producer_id: &mut None,
        };
        assert_eq!(self.poll(&mut replica.log, env, |_| panic!("stored")), None);
        let error = self.as_ref().describe("unknown").unwrap_err();
        Some(error.code()).filter(|&code| code != ErrorCode::TransactionalIdNotFound)
    }
}

/// Returns the log of `S` after a committed and an aborted transaction, and a new shard for it.
fn restart<S: TestShard>() -> (Replica, S) {
    let mut cluster = Cluster::new(TransactionVersion::V0);
    let Ok(Reply::Producer(producer)) = cluster.call(Request::InitProducerId) else { panic!() };
    for (offset, commit) in [(1, true), (2, false)] {
        cluster.call(Request::AddPartitions(producer)).unwrap();
        cluster.call(Request::CommitOffset(producer, offset)).unwrap();
        cluster.call(Request::EndTxn(producer, commit)).unwrap();
    }
    let mut replica = core::mem::replace(cluster.replica(S::TOPIC), Replica::new(S::TOPIC));
    replica.fail_over(i64::MAX, 1);
    (replica, S::create(1))
}

/// A restarted partition with one batch of each of these producers.
fn recovered_log(producer_ids: &[i64]) -> Replica {
    let mut replica = Replica::new("orders");
    for &id in producer_ids {
        let bytes = batch(ProducerKey::new(id, 0), 0, false, 0);
        replica.append(&validated(&bytes, 12), None).unwrap();
    }
    replica.fail_over(i64::MAX, 1);
    replica
}

#[test]
fn a_producer_id_is_issued_only_below_the_stored_block_end() {
    let (mut stored, mut issued) = (0, Vec::new());
    for count in [1, 999, 1_000, 1_001, 2] {
        let replica = recovered_log(&issued[issued.len().saturating_sub(2)..]);
        assert_logs(&[], || {
            let mut ids = LocalProducerIds::recover(stored, [&replica.log]);
            let failure = ErrorCode::KafkaStorageError;
            assert_eq!(ids.take(|_| Err(failure)), Err(failure));
            for _ in 0..count {
                let id = ids.take(|block_end| {
                    stored = block_end;
                    Ok(())
                });
                issued.push(id.unwrap());
                assert!(id.unwrap() < stored);
            }
        });
    }
    assert!(issued.is_sorted_by(|one, next| one < next));
    assert_eq!(stored, 6_000);

    let exhausted = LocalProducerIds::recover(i64::MAX, []).take(|_| panic!("stored"));
    assert_eq!(exhausted, Err(ErrorCode::UnknownServerError));
}

#[test]
fn producer_ids_that_restart_at_zero_are_logged_and_skip_those_of_the_logs() {
    let replicas = [recovered_log(&[0, 3]), recovered_log(&[1, i64::MAX])];
    assert_logs(&["ERROR a log has a producer id beyond the stored block"], || {
        let mut ids = LocalProducerIds::recover(0, replicas.iter().map(|it| &it.log));
        assert_eq!([(); 3].map(|()| ids.take(|_| Ok(())).unwrap()), [2, 4, 5]);
    });
}

#[test]
fn the_first_batch_under_a_producer_id_that_was_issued_twice_is_logged() {
    let mut replica = recovered_log(&[7]);
    let mut is_duplicate = |producer_id, later_ms| {
        let header = BatchHeader::new(NOW.saturating_add(later_ms));
        let header = BatchHeader { producer_id, producer_epoch: 0, base_sequence: 0, ..header };
        let bytes = encode_records(header, [(&b"key"[..], None)]).unwrap();
        replica.append(&validated(&bytes, 12), None).unwrap().is_duplicate
    };
    assert_logs(&[], || {
        assert!(is_duplicate(7, 0));
        // This client takes a new timestamp for a retry.
        assert!(!is_duplicate(8, 0) && is_duplicate(8, 1));
    });
    assert_logs(&["ERROR a duplicate differs from its original"], || {
        assert!(is_duplicate(7, 1) && is_duplicate(7, 1));
    });
}

const DELETED: &str = "ERROR records of a coordinator were deleted";

#[test]
fn a_replay_of_batches_that_overlap_fails_and_names_two_writers() {
    let (mut replica, other) = (recovered_log(&[1, 2]), recovered_log(&[3, 4]));
    let overlapping = other.disk.read().last().unwrap();
    assert_logs(&["WARN batches overlap: two brokers have probably written to this log"], || {
        let error = RecordBatchError::Offsets { base_offset: 1, last_offset_delta: 0 };
        assert_eq!(replica.log.replay(&overlapping, NOW), Err(error.into()));
    });
    assert_eq!(replica.log.end_offset(), 2);
}

#[test]
fn retention_of_a_coordinators_log_is_logged() {
    fn check<S: TestShard>() {
        let (mut replica, mut shard) = restart::<S>();
        // Compaction may remove the first batch, but leaves the log start offset.
        replica.disk.batches.remove(0);
        replica.fail_over(i64::MAX, 1);
        shard.replay_all(&replica);
        assert_logs(&[], || assert_eq!(shard.error_at(&mut replica, 0), None));
        for (offset, expected) in [(0, &[][..]), (2, &[DELETED]), (3, &[])] {
            replica.log.advance_start_offset(offset);
            assert_logs(expected, || assert_eq!(shard.error_at(&mut replica, 0), None));
        }

        // Retention has deleted the first batch before the load.
        let (mut replica, mut shard) = restart::<S>();
        replica.disk.batches.remove(0);
        replica.log.advance_start_offset(1);
        shard.replay_all(&replica);
        assert_logs(&[DELETED], || assert_eq!(shard.error_at(&mut replica, 0), None));

        // Retention has deleted everything before the load.
        replica.log.advance_start_offset(replica.log.end_offset());
        assert_logs(&[DELETED], || assert_eq!(S::create(1).error_at(&mut replica, 0), None));
    }
    check::<GroupShard>();
    check::<TransactionShard>();
}

#[test]
fn end_replay_without_replay_is_logged() {
    fn check<S: TestShard>() {
        let (mut replica, mut shard) = restart::<S>();
        shard.end_replay(replica.log.end_offset());
        assert_logs(&["ERROR a coordinator starts without its records"], || {
            assert_eq!([0, 1].map(|now| shard.error_at(&mut replica, now)), [None; 2]);
        });

        let (mut empty, mut shard) = (Replica::new(S::TOPIC), S::create(0));
        shard.end_replay(0);
        assert_logs(&[], || assert_eq!(shard.error_at(&mut empty, 0), None));
    }
    check::<GroupShard>();
    check::<TransactionShard>();
}

#[test]
fn a_load_that_skips_a_batch_is_logged() {
    fn check<S: TestShard>() {
        for skips_last in [true, false] {
            let (mut replica, mut shard) = restart::<S>();
            let end = replica.disk.batches.len() - usize::from(!skips_last);
            replica.disk.batches.drain(1..end);
            shard.replay_all(&replica);
            assert_logs(&["ERROR a coordinator starts without its records"], || {
                assert_eq!(shard.error_at(&mut replica, 0), None);
            });
        }
    }
    check::<GroupShard>();
    check::<TransactionShard>();
}

#[test]
fn a_shard_closes_when_its_log_is_replaced_in_the_same_leader_epoch() {
    fn check<S: TestShard>() {
        let (mut replica, mut shard) = restart::<S>();
        shard.replay_all(&replica);
        assert_eq!(shard.error_at(&mut replica, 0), None);
        replica.fail_over(i64::MAX, 1);
        assert_logs(&["ERROR coordinator closed: its log was replaced"], || {
            let errors = [0, 1].map(|now| shard.error_at(&mut replica, now));
            assert_eq!(errors, [Some(ErrorCode::NotCoordinator); 2]);
        });
    }
    check::<GroupShard>();
    check::<TransactionShard>();
}

#[test]
fn a_group_shard_whose_coordinator_is_loaded_directly_does_not_serve() {
    let (mut replica, mut shard) = restart::<GroupShard>();
    for batch in replica.disk.read().filter(|it| !it.header().is_control) {
        let record = batch.records().unwrap().next().unwrap().unwrap();
        let offset = batch.header().base_offset;
        shard.coordinator().replay_at(offset, record.key.unwrap(), record.value).unwrap();
    }
    shard.end_replay(replica.log.end_offset());
    assert_logs(&["ERROR group coordinator closed: load it with GroupShard::replay"], || {
        let errors = [0, 1].map(|now| shard.error_at(&mut replica, now));
        assert_eq!(errors, [Some(ErrorCode::NotCoordinator); 2]);
    });
}

#[test]
fn a_load_that_makes_no_progress_is_logged() {
    const STALLED: &[&str] = &["WARN the load of a coordinator makes no progress"];
    fn assert_loading<S: TestShard>(shard: &mut S, replica: &mut Replica, now: i64, logs: &[&str]) {
        let loading = Some(ErrorCode::CoordinatorLoadInProgress);
        assert_logs(logs, || assert_eq!(shard.error_at(replica, now), loading));
    }
    fn check<S: TestShard>() {
        let (mut replica, mut shard) = restart::<S>();
        assert_loading(&mut shard, &mut replica, 50_000, &[]);
        shard.replay(&replica.disk.read().next().unwrap(), &mut |_, _| None).unwrap();
        for (now, logs) in [(80_000, &[][..]), (109_999, &[]), (110_000, STALLED), (999_000, &[])] {
            assert_loading(&mut shard, &mut replica, now, logs);
        }

        // The host has recovered the log, but not its high watermark.
        let (recovered, mut shard) = restart::<S>();
        let mut replica = Replica { disk: recovered.disk, ..Replica::new(S::TOPIC) };
        replica.fail_over(i64::MAX, 1);
        shard.replay_all(&replica);
        assert_loading(&mut shard, &mut replica, 0, &[]);
        assert_loading(&mut shard, &mut replica, 30_000, STALLED);

        let (mut replica, mut shard) = restart::<S>();
        shard.replay_all(&replica);
        assert_logs(&[], || {
            assert_eq!([0, 999_000].map(|now| shard.error_at(&mut replica, now)), [None; 2]);
        });
    }
    check::<GroupShard>();
    check::<TransactionShard>();
}

#[test]
fn a_marker_that_bypasses_the_group_shard_is_logged() {
    let marker = TransactionMarker::new(ProducerKey::new(1, 0), true, 0, TransactionVersion::V0);
    let warning = "WARN a marker for __consumer_offsets needs GroupShard::write_marker";
    for (topic, expected) in [(OFFSETS, &[warning][..]), (TRANSACTION_STATE, &[])] {
        let mut replica = Replica::new(topic);
        assert_logs(expected, || {
            for _retry in 0..2 {
                replica.log.append_marker(&marker, NOW, |_| panic!("stored")).unwrap_err();
            }
        });
    }
}
