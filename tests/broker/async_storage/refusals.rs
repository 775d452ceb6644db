//! A producer's batches stay in order when the storage refuses one, or its outcome is unknown.

use super::host::{Host, ORDERS, Produce, ROOM, record};
use crate::replica::{NOW, Replica, batch, validated};
use kafka_coordination::ErrorCode::{
    self, KafkaStorageError, NotEnoughReplicas, NotLeaderOrFollower, OutOfOrderSequenceNumber,
};
use kafka_coordination::broker::{PartitionLog, WriteStart};
use kafka_coordination::transaction::ProducerKey;

impl Host {
    fn produce_and_flush(&mut self, producer_id: i64, sequence: i32) -> Result<i64, ErrorCode> {
        let produce = self.produce(-1, record(producer_id, sequence));
        self.flush();
        produce.result(self.log(ORDERS)).unwrap()
    }
}

fn append(replica: &mut Replica, sequence: i32) -> Result<i64, ErrorCode> {
    Ok(replica.append(&validated(&record(7, sequence), 12), None)?.offsets.start)
}

fn begin_write(log: &mut PartitionLog, sequence: i32) -> Result<WriteStart, ErrorCode> {
    Ok(log.begin_write(&validated(&record(7, sequence), 12), None, NOW)?)
}

#[test]
fn no_batch_overtakes_one_that_a_full_queue_has_refused() {
    let mut host = Host::new(1);
    for (other, first, offset) in [(1, 0, 1), (2, 2, 4)] {
        let _queued = host.produce(-1, record(other, 0));
        assert_eq!(host.produce_and_flush(7, first), Err(NotEnoughReplicas));
        assert_eq!(host.produce_and_flush(7, first + 1), Err(NotEnoughReplicas));
        assert_eq!(host.produce_and_flush(7, first), Ok(offset));
        assert_eq!(host.produce_and_flush(7, first + 1), Ok(offset + 1));
    }
    assert_eq!(host.produce_and_flush(7, 5), Err(OutOfOrderSequenceNumber));
}

#[test]
fn a_recovered_log_waits_for_the_batches_that_its_queue_has_discarded() {
    for is_stored in [false, true] {
        let mut host = Host::new(ROOM);
        let first = host.produce(-1, record(7, 0));
        let write = host.next_write();
        let _second = host.produce(-1, record(7, 1));
        if is_stored {
            host.put(&write);
        }
        host.fail(write);
        host.recover_failed();
        assert!(first.closes(host.log(ORDERS)));
        assert_eq!(host.produce_and_flush(7, 2), Err(NotLeaderOrFollower));
        for sequence in 0..3 {
            assert_eq!(host.produce_and_flush(7, sequence), Ok(sequence.into()));
        }
        assert_eq!(host.stored(ORDERS).count(), 3);
    }
}

#[test]
fn a_recovered_log_waits_for_the_batches_that_its_queue_has_refused() {
    let mut host = Host::new(1);
    let _queued = host.produce(-1, record(1, 0));
    assert_eq!(
        host.produce(-1, record(7, 0)).result(host.log(ORDERS)),
        Some(Err(NotEnoughReplicas))
    );
    host.lose();
    let results = [1, 0, 1].map(|sequence| host.produce_and_flush(7, sequence));
    assert_eq!(results, [Err(NotEnoughReplicas), Ok(0), Ok(1)]);
}

#[test]
fn a_log_that_needs_recovery_closes_the_connections_of_idempotent_producers() {
    let mut host = Host::new(ROOM);
    let without_producer = || batch(ProducerKey::new(-1, -1), -1, false, 0);
    let queued = [record(7, 0), without_producer()].map(|it| host.produce(-1, it));
    let write = host.next_write();
    host.fail(write);
    let refused = [record(8, 0), without_producer()].map(|it| host.produce(-1, it));
    for produces in [queued, refused] {
        assert_eq!(produces.map(|it| it.closes(host.log(ORDERS))), [true, false]);
    }
}

#[test]
fn no_batch_overtakes_one_whose_write_has_failed() {
    let mut replica = Replica::new(ORDERS);
    for first in [0, 2] {
        replica.disk.fails_writes = true;
        assert_eq!(append(&mut replica, first), Err(KafkaStorageError));
        replica.disk.fails_writes = false;
        assert_eq!(append(&mut replica, first + 1), Err(KafkaStorageError));
        assert_eq!(append(&mut replica, first), Ok(first.into()));
        assert_eq!(append(&mut replica, first + 1), Ok(i64::from(first) + 1));
    }
}

#[test]
fn a_new_leader_remembers_what_it_has_refused_as_a_follower() {
    let mut replica = Replica::new(ORDERS);
    replica.log.set_leader_epoch(None);
    assert_eq!(append(&mut replica, 0), Err(NotLeaderOrFollower));
    let transactional = [0, 1].map(|it| batch(ProducerKey::new(8, 0), it, true, 0));
    assert!(replica.log.admission(&validated(&transactional[0], 11), NOW).is_err());
    replica.log.set_leader_epoch(Some(1));
    assert_eq!(append(&mut replica, 1), Err(NotLeaderOrFollower));
    let later = replica.append(&validated(&transactional[1], 11), None);
    assert_eq!(later.map_err(ErrorCode::from), Err(NotLeaderOrFollower));
    assert_eq!(append(&mut replica, 0), Ok(0));
}

#[test]
fn a_log_remembers_a_refusal_that_its_host_reports() {
    let mut replica = Replica::new(ORDERS);
    let error = replica.log.refuse(&validated(&record(7, 0), 12), NotEnoughReplicas, NOW);
    assert_eq!(error.code(), NotEnoughReplicas);
    assert_eq!(append(&mut replica, 1), Err(NotEnoughReplicas));
    assert_eq!(append(&mut replica, 0), Ok(0));
}

#[test]
fn no_batch_overtakes_a_refused_write_in_two_steps() {
    let log = &mut Replica::new(ORDERS).log;
    let Ok(WriteStart::New(write)) = begin_write(log, 0) else { panic!() };
    write.refused(log);
    assert_eq!(begin_write(log, 1).err(), Some(KafkaStorageError));

    let Ok(WriteStart::New(write)) = begin_write(log, 0) else { panic!() };
    assert_eq!(begin_write(log, 1).err(), Some(NotEnoughReplicas));
    write.written(log, 500, NOW).unwrap();
    assert_eq!(begin_write(log, 2).err(), Some(NotEnoughReplicas));
    assert!(matches!(begin_write(log, 1), Ok(WriteStart::New(_))));
}

#[test]
fn only_an_unknown_outcome_of_a_write_in_two_steps_closes_the_connection() {
    for is_refused in [false, true] {
        let log = &mut Replica::new(ORDERS).log;
        let (produce, mut append) = Produce::new(-1, record(7, 0));
        assert!(append.begin_write(log, NOW).is_some());
        if is_refused {
            append.refused(log);
        }
        assert_eq!(produce.finish(append, log).closes(log), !is_refused);
    }
}
