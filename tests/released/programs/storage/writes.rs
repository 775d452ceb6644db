//! Writes through a queue and in two steps, a takeover, and what a replica stores beside its log.

use super::host::{Host, OFFSETS, ORDERS, Produce, ROOM, record};
use bytes::Bytes;
use kafka_coordination::ErrorCode::{self, KafkaStorageError, NotLeaderOrFollower};
use kafka_coordination::broker::{
    CaughtUp, CheckpointError, LogValidator, PartitionLog, ValidBatch,
};
use kafka_coordination::producer::{BatchHeader, encode_records};
use kafka_coordination::transaction::{ProducerKey, TransactionMarker};
use kafka_coordination::{Timestamp, TopicPartition, TransactionVersion};

pub(crate) const NOW: Timestamp = Timestamp::from_millis(1_700_000_000_000);

pub(crate) fn batch(
    producer: ProducerKey,
    sequence: i32,
    is_transactional: bool,
    value: i64,
) -> Vec<u8> {
    let header = BatchHeader {
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        base_sequence: sequence,
        is_transactional,
        ..BatchHeader::new(NOW)
    };
    encode_records(header, [(&b"key"[..], Some(&value.to_be_bytes()[..]))]).unwrap()
}

pub(crate) fn validated(bytes: &[u8], version: i16) -> ValidBatch<'_> {
    LogValidator::default().validate(bytes, version, NOW, &mut |_, _| None).unwrap()
}

fn abort_marker() -> TransactionMarker {
    TransactionMarker::new(ProducerKey::new(1, 0), false, 0, TransactionVersion::V0)
}

#[test]
fn acks_1_and_all_wait_for_the_write_and_so_does_a_duplicate() {
    for acks in [1, -1] {
        let mut host = Host::new(ROOM);
        let mut requests = [(); 2].map(|()| host.produce(acks, record(1, 0)));
        let write = host.next_write();
        assert_eq!(write.batches().len(), 1);
        assert!(requests.iter_mut().all(|it| !it.is_complete(&host.logs[ORDERS])));
        host.confirm(write);
        assert_eq!(requests.map(|it| it.result(&host.logs[ORDERS])), [Some(Ok(0)); 2]);
        assert_eq!(host.produce(acks, record(1, 0)).result(&host.logs[ORDERS]), Some(Ok(0)));
    }
    let mut host = Host::new(ROOM);
    assert_eq!(host.produce(0, record(1, 0)).result(&host.logs[ORDERS]), None);
    assert!(host.queue.has_write());
}

#[test]
fn a_write_has_the_batches_of_all_logs_by_partition_and_shares_the_requests() {
    let (mut host, records) = (Host::new(ROOM), Bytes::from(record(1, 0)));
    host.produce(-1, records.clone());
    host.commit("a", 0, 1);
    let (other, log) = (Bytes::from(record(1, 1)), host.logs.get_mut(ORDERS).unwrap());
    let second = validated(&other, 12).with_buffer(&other);
    log.append(&second, None, NOW, |it| host.queue.push(it)).unwrap();
    // A wrong buffer only costs a copy.
    let bytes = record(1, 2);
    let third = validated(&bytes, 12).with_buffer(&other);
    log.append(&third, None, NOW, |it| host.queue.push(it)).unwrap();

    let (size, write) = (host.queue.size_bytes(), host.next_write());
    let batches = write.batches();
    let order = batches.iter().map(|it| (it.partition().topic.as_str(), it.offsets().start));
    assert!(order.eq([(OFFSETS, 0), (ORDERS, 0), (ORDERS, 1), (ORDERS, 2)]));
    assert_eq!(batches[1].parts()[1].as_ptr(), records[61..].as_ptr());
    assert_eq!(batches[2].parts()[1].as_ptr(), other[61..].as_ptr());
    assert_eq!(batches[3].parts()[1], bytes[61..]);
    assert_eq!(batches.iter().map(|it| it.parts().concat().len()).sum::<usize>(), size);
    host.confirm(write);
    assert_eq!((host.queue.size_bytes(), host.commit_results()), (0, vec![ErrorCode::None]));
}

#[test]
fn a_write_commits_only_its_own_batches_and_only_after_the_earlier_writes() {
    let mut host = Host::new(ROOM);
    for sequence in 0..5 {
        host.produce(-1, record(1, sequence));
    }
    let size = record(1, 0).len();
    let [first, second, third] = [0, 2 * size, size].map(|it| host.queue.next_write(it).unwrap());
    host.confirm(third);
    assert_eq!(host.log(ORDERS).high_watermark(), 0);
    let early = host.queue.stored(first);
    host.confirm(second);
    assert_eq!(host.log(ORDERS).high_watermark(), 4);
    host.apply(early);
    assert_eq!((host.log(ORDERS).high_watermark(), host.queue.size_bytes()), (4, size));
}

#[test]
fn a_lost_marker_is_not_confirmed_by_the_batch_that_takes_its_offset() {
    let mut host = Host::new(ROOM);
    let log = host.logs.get_mut(ORDERS).unwrap();
    let marker = log.append_marker(&abort_marker(), NOW, |it| host.queue.push(it)).unwrap();
    assert_eq!(marker.poll(log), None);
    host.lose();
    host.produce(-1, record(2, 0));
    host.flush();
    assert_eq!(host.log(ORDERS).high_watermark(), marker.offsets.end);
    assert_eq!(marker.poll(host.log(ORDERS)), Some(Err(NotLeaderOrFollower)));
}

#[test]
fn a_deleted_partition_can_be_created_again_once_its_batches_are_written() {
    let mut host = Host::new(ROOM);
    let produce = host.produce(-1, record(1, 0));
    host.queue.close(host.logs.get_mut(ORDERS).unwrap());
    assert_eq!(produce.result(host.log(ORDERS)), Some(Err(NotLeaderOrFollower)));
    let mut log = PartitionLog::new(TopicPartition::new(ORDERS, 0), <_>::default());
    assert!(host.queue.open(&mut log, 0).is_err());
    let write = host.next_write();
    let updates = host.queue.stored(write);
    host.queue.open(&mut log, 0).unwrap();
    *host.log(ORDERS) = log;
    let mut produce = host.produce(-1, record(1, 0));
    host.apply(updates);
    assert!(!produce.is_complete(host.log(ORDERS)));
}

#[test]
fn a_takeover_from_checkpoints_knows_the_producers_and_the_offsets() {
    let mut host = Host::new(ROOM);
    host.produce(-1, record(1, 0));
    host.commit("a", 0, 7);
    host.checkpoint(ORDERS);
    host.checkpoint(OFFSETS);
    host.batches.clear();
    host.produce(-1, record(1, 1));
    host.flush();
    host.produce(-1, record(1, 2));
    host.commit("a", 0, 8);
    host.lose();
    let retries = [0, 1, 2].map(|sequence| host.produce(-1, record(1, sequence)));
    host.flush();
    assert_eq!(retries.map(|it| it.result(&host.logs[ORDERS])), [0, 1, 2].map(|it| Some(Ok(it))));
    let offsets = host.groups.coordinator().inspect().offsets().committed;
    assert!(offsets.iter().map(|it| &it.value[2..10]).eq([7_i64.to_be_bytes()]));

    let (other, bytes) = (TopicPartition::new(ORDERS, 1), &host.checkpoints[ORDERS]);
    let refused = PartitionLog::from_checkpoint(other, Default::default(), Some(bytes));
    assert!(matches!(refused, Err(CheckpointError::Corrupt { .. })));
}

/// Produces a batch that the storage puts at `base_offset`, or refuses.
fn produce(
    log: &mut PartitionLog,
    sequence: i32,
    base_offset: Option<i64>,
) -> Result<i64, ErrorCode> {
    let (produce, mut append) = Produce::new(-1, record(1, sequence));
    if append.begin_write(log, NOW).is_some() {
        match base_offset {
            Some(base_offset) => drop(append.written(log, base_offset, NOW)),
            None => append.refused(log),
        }
    }
    produce.finish(append, log).result(log).unwrap()
}

#[test]
fn the_storage_assigns_the_offsets() {
    let mut log = PartitionLog::new(TopicPartition::new(ORDERS, 0), Default::default());
    log.set_leader_epoch(Some(0));
    assert_eq!(produce(&mut log, 0, Some(500)), Ok(500));
    assert_eq!(produce(&mut log, 0, Some(600)), Ok(500));
    assert_eq!(produce(&mut log, 1, None), Err(KafkaStorageError));
    assert_eq!(produce(&mut log, 1, Some(700)), Ok(700));

    log.begin_marker_write(&abort_marker(), NOW).unwrap().refused(&mut log);
    let write = log.begin_marker_write(&abort_marker(), NOW).unwrap();
    assert!(write.batch().header().is_control);
    assert_eq!(write.written(&mut log, 800, NOW).unwrap().poll(&log), Some(Ok(())));

    drop(log.begin_marker_write(&abort_marker(), NOW).unwrap());
    assert!(log.needs_recovery());
}

#[test]
fn a_replica_restores_when_it_was_caught_up() {
    let mut log = PartitionLog::new(TopicPartition::new(ORDERS, 0), Default::default());
    assert_eq!(log.caught_up(), None);
    log.restore_caught_up(CaughtUp { offset: 0, time: NOW });
    let CaughtUp { offset, time } = log.caught_up().unwrap();
    assert_eq!((offset, time), (0, NOW));
}
