//! A producer's batches stay in order when the storage refuses one, or its outcome is unknown.

use super::fixtures::arrive;
use super::host::{Host, ORDERS, Produce, ROOM, record};
use crate::replica::{NOW, Replica, batch, validated};
use kafka_coordination::ErrorCode::{
    self, KafkaStorageError, NotEnoughReplicas, NotLeaderOrFollower, OutOfOrderSequenceNumber,
    RequestTimedOut,
};
use kafka_coordination::broker::{PartitionLog, WriteStart};
use kafka_coordination::producer::ProducerConnection;
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::wire::dispatch::ProduceOrder;

impl Host {
    fn produce_and_flush(&mut self, producer_id: i64, sequence: i32) -> Result<i64, ErrorCode> {
        let produce = self.produce(-1, record(producer_id, sequence));
        self.flush();
        produce.result(self.log(ORDERS)).unwrap()
    }
}

fn append(
    connection: &mut ProducerConnection,
    replica: &mut Replica,
    sequence: i32,
) -> Result<i64, ErrorCode> {
    let (bytes, Replica { log, disk }) = (record(7, sequence), replica);
    let mut client = arrive(connection, &bytes);
    let appended =
        log.append(&validated(&bytes, 12), client.attempt(), None, NOW, |it| disk.store(it))?;
    client.take_receipt().confirm();
    Ok(appended.offsets.start)
}

fn begin_write(
    connection: &mut ProducerConnection,
    log: &mut PartitionLog,
    sequence: i32,
) -> Result<WriteStart, ErrorCode> {
    let bytes = record(7, sequence);
    Ok(log.begin_write(&validated(&bytes, 12), arrive(connection, &bytes).attempt(), None, NOW)?)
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
        assert_eq!(first.result(host.log(ORDERS)), Some(Err(RequestTimedOut)));
        assert_eq!(host.produce_and_flush(7, 2), Err(NotEnoughReplicas));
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
fn a_recovered_log_waits_for_the_batches_that_came_while_it_needed_recovery() {
    let mut host = Host::new(ROOM);
    let _queued = host.produce(-1, record(1, 0));
    let write = host.next_write();
    host.fail(write);
    assert_eq!(host.produce_and_flush(7, 0), Err(NotLeaderOrFollower));
    host.recover_failed();
    let results = [1, 0, 1].map(|sequence| host.produce_and_flush(7, sequence));
    assert_eq!(results, [Err(NotEnoughReplicas), Ok(0), Ok(1)]);
}

#[test]
fn no_batch_overtakes_one_whose_write_has_failed() {
    let (connection, replica) = (&mut ProducerConnection::new(), &mut Replica::new(ORDERS));
    for first in [0, 2] {
        replica.disk.fails_writes = true;
        assert_eq!(append(connection, replica, first), Err(KafkaStorageError));
        replica.disk.fails_writes = false;
        assert_eq!(append(connection, replica, first + 1), Err(NotEnoughReplicas));
        assert_eq!(append(connection, replica, first), Ok(first.into()));
        assert_eq!(append(connection, replica, first + 1), Ok(i64::from(first) + 1));
    }
}

#[test]
fn no_batch_overtakes_one_that_a_new_leader_has_refused_as_a_follower() {
    let (connection, replica) = (&mut ProducerConnection::new(), &mut Replica::new(ORDERS));
    replica.log.set_leader_epoch(None);
    assert_eq!(append(connection, replica, 0), Err(NotLeaderOrFollower));
    let [first, second] = [0, 1].map(|it| batch(ProducerKey::new(8, 0), it, true, 0));
    drop(arrive(connection, &first));
    assert!(replica.log.admission(&validated(&first, 11), NOW).is_err());

    replica.log.set_leader_epoch(Some(1));
    assert_eq!(append(connection, replica, 1), Err(NotEnoughReplicas));
    let attempt = arrive(connection, &second).attempt();
    let later = replica.log.append(&validated(&second, 11), attempt, None, NOW, |_| Ok(()));
    assert_eq!(later.map_err(ErrorCode::from), Err(NotEnoughReplicas));
    assert_eq!(append(connection, replica, 0), Ok(0));
}

#[test]
fn no_batch_overtakes_one_that_its_host_has_dropped() {
    let (connection, replica) = (&mut ProducerConnection::new(), &mut Replica::new(ORDERS));
    drop(arrive(connection, &record(7, 0)));
    let results = [1, 0, 1].map(|sequence| append(connection, replica, sequence));
    assert_eq!(results, [Err(NotEnoughReplicas), Ok(0), Ok(1)]);
}

#[test]
fn a_log_rejects_the_batch_of_a_dropped_connection() {
    let (log, bytes) = (&mut Replica::new(ORDERS).log, record(7, 0));
    let mut connection = ProducerConnection::new();
    let client = arrive(&mut connection, &bytes);
    drop(connection);
    let result = log.append(&validated(&bytes, 12), client.attempt(), None, NOW, |_| Ok(()));
    assert_eq!(result.map_err(ErrorCode::from), Err(NotEnoughReplicas));
}

#[test]
fn no_batch_overtakes_a_refused_write_in_two_steps() {
    let (connection, log) = (&mut ProducerConnection::new(), &mut Replica::new(ORDERS).log);
    let Ok(WriteStart::New(write)) = begin_write(connection, log, 0) else { panic!() };
    write.refused(log);
    assert_eq!(begin_write(connection, log, 1).err(), Some(NotEnoughReplicas));

    let Ok(WriteStart::New(write)) = begin_write(connection, log, 0) else { panic!() };
    assert_eq!(begin_write(connection, log, 1).err(), Some(NotEnoughReplicas));
    write.written(log, 500, NOW).unwrap();
    assert_eq!(begin_write(connection, log, 2).err(), Some(NotEnoughReplicas));
    assert!(matches!(begin_write(connection, log, 1), Ok(WriteStart::New(_))));
}

#[test]
fn a_new_log_waits_for_a_write_in_two_steps_that_was_refused_or_dropped() {
    for (is_refused, code) in [(false, RequestTimedOut), (true, KafkaStorageError)] {
        let (order, log) = (&mut ProduceOrder::default(), &mut Replica::new(ORDERS).log);
        let (produce, mut append) = Produce::on(order, -1, record(7, 0));
        assert!(append.begin_write(log, NOW).is_some());
        if is_refused {
            append.refused(log);
        }
        assert_eq!(produce.finish(append, log).end(order).result(log), Some(Err(code)));

        let log = &mut Replica::new(ORDERS).log;
        let (produce, mut append) = Produce::on(order, -1, record(7, 1));
        assert!(append.begin_write(log, NOW).is_none());
        assert_eq!(produce.finish(append, log).result(log), Some(Err(NotEnoughReplicas)));
    }
}
