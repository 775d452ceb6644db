//! No response depends on a batch that is only queued.

use super::fixtures::three_records;
use super::host::{Host, OFFSETS, ORDERS, ROOM, group_shard, record};
use crate::assert_logs;
use crate::replica::{NOW, validated};
use crate::seed::{exact_seeds, scaled};
use bytes::Bytes;
use core::num::NonZeroU32;
use kafka_coordination::ErrorCode::{
    CoordinatorNotAvailable, NotCoordinator, NotEnoughReplicas, NotLeaderOrFollower,
    RequestTimedOut, UnknownServerError,
};
use kafka_coordination::broker::{LogError, PartitionLog, Shard as _, WriteQueue};
use kafka_coordination::producer::Attempt;
use kafka_coordination::transaction::{ProducerKey, TransactionMarker};
use kafka_coordination::{
    ErrorCode, Random as _, SeededRandom, TopicPartition, TransactionVersion,
};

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
    log.append(&second, Attempt::WITHOUT_CONNECTION, None, NOW, |it| host.queue.push(it)).unwrap();
    // A wrong buffer only costs a copy.
    let bytes = record(1, 2);
    let third = validated(&bytes, 12).with_buffer(&other);
    log.append(&third, Attempt::WITHOUT_CONNECTION, None, NOW, |it| host.queue.push(it)).unwrap();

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
fn a_host_cannot_commit_a_queued_batch() {
    for commit in [PartitionLog::advance_high_watermark, PartitionLog::advance_start_offset] {
        let mut host = Host::new(ROOM);
        let mut produce = host.produce(-1, record(1, 0));
        assert_logs(&["ERROR only the write queue commits"], || commit(host.log(ORDERS), 1));
        assert!(!produce.is_complete(host.log(ORDERS)));
        assert_eq!(host.log(ORDERS).start_offset(), 0);
    }
}

#[test]
fn a_full_queue_refuses_producers_but_not_markers_and_commits() {
    let mut host = Host::new(2 * record(1, 0).len());
    let [_, _, refused] = [0, 1, 2].map(|sequence| host.produce(-1, record(1, sequence)));
    assert_eq!(refused.result(host.log(ORDERS)), Some(Err(NotEnoughReplicas)));
    let log = host.logs.get_mut(ORDERS).unwrap();
    log.append_marker(&abort_marker(), NOW, |it| host.queue.push(it)).unwrap();
    host.commit("a", 0, 1);
    let write = host.next_write();
    // Writes in flight count, and the coordinators have a limit too.
    assert_eq!(
        host.produce(0, record(1, 2)).result(host.log(ORDERS)),
        Some(Err(NotEnoughReplicas))
    );
    host.commit("a", 0, 2);
    host.confirm(write);
    assert_eq!(host.commit_results(), [CoordinatorNotAvailable, ErrorCode::None]);
    let retry = host.produce(-1, record(1, 2));
    host.flush();
    assert_eq!(retry.result(host.log(ORDERS)), Some(Ok(3)));
}

#[test]
fn a_lost_offset_commit_is_not_confirmed_by_a_later_one() {
    let mut host = Host::new(ROOM);
    host.commit("a", 0, 1);
    host.flush();
    host.commit("a", 0, 40);
    // The host recovers the log, but keeps its shard.
    let write = host.next_write();
    drop(host.queue.failed(write));
    let mut log = host.read_log(OFFSETS).0;
    host.queue.open(&mut log, 0).unwrap();
    host.logs.insert(OFFSETS, log);
    assert_logs(&["ERROR coordinator closed: its log was replaced"], || host.commit("b", 0, 7));
    host.flush();
    assert_eq!(host.commit_results(), [ErrorCode::None, NotCoordinator, NotCoordinator]);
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
fn a_failed_write_ends_the_logs_that_have_queued_batches() {
    let mut host = Host::new(ROOM);
    let first = host.produce(1, record(1, 0));
    let failed = host.next_write();
    let second = host.produce(1, record(1, 1));
    let later = host.next_write();
    let updates = host.queue.failed(failed);
    // Neither a late result nor an append before the update gets past the lost batch.
    host.confirm(later);
    let third = host.produce(1, record(1, 2));
    host.apply(updates);
    assert_logs(&["ERROR a log cannot lead"], || host.log(ORDERS).set_leader_epoch(Some(0)));
    let results = [first, second, third].map(|it| it.result(&host.logs[ORDERS]));
    // The first two may be stored.
    let errors = [RequestTimedOut, RequestTimedOut, NotLeaderOrFollower];
    assert_eq!(results, errors.map(|it| Some(Err(it))));
    assert_eq!([ORDERS, OFFSETS].map(|it| host.log(it).needs_recovery()), [true, false]);
    assert_eq!((host.log(ORDERS).high_watermark(), host.queue.size_bytes()), (0, 0));
}

#[test]
fn a_dropped_write_fails_when_a_later_one_is_stored() {
    let mut host = Host::new(ROOM);
    host.commit("a", 0, 1);
    drop(host.next_write());
    host.commit("a", 0, 2);
    assert_logs(&["ERROR a write was dropped", "WARN a write has failed"], || host.flush());
    assert_eq!(host.commit_results(), [NotCoordinator; 2]);
}

#[test]
fn a_batch_is_refused_if_its_log_is_not_open_or_an_earlier_one_has_bypassed_the_queue() {
    let mut host = Host::new(ROOM);
    host.log(ORDERS).append_marker(&abort_marker(), NOW, |_| Ok(())).unwrap();
    for event in ["ERROR batch refused: an earlier one", "ERROR batch refused: pass its log"] {
        assert_logs(&[event], || {
            let result = host.produce(1, record(2, 0)).result(host.log(ORDERS));
            assert_eq!(result, Some(Err(UnknownServerError)));
        });
        *host.log(ORDERS) = host.read_log(ORDERS).0;
        host.log(ORDERS).set_leader_epoch(Some(0));
    }
}

#[test]
fn a_log_that_lacks_batches_cannot_be_opened() {
    let reason = |result: Result<(), LogError>| result.unwrap_err().to_string();
    let mut host = Host::new(ROOM);
    for sequence in 0..3 {
        host.produce(-1, record(1, sequence));
    }
    let mut log = host.read_log(ORDERS).0;
    assert!(reason(host.queue.open(&mut log, 0)).ends_with("has queued batches"));
    host.flush();
    assert!(reason(host.queue.open(&mut log, 0)).ends_with("lacks committed batches"));
    let log = host.logs.get_mut(ORDERS).unwrap();
    assert!(reason(host.queue.open(log, 0)).starts_with("only a new or recovered log"));

    host.batches.remove(1);
    let (mut log, mut queue) = (host.read_log(ORDERS).0, WriteQueue::new(ROOM));
    assert!(reason(queue.open(&mut log, 0)).ends_with("skipped offsets"));
    assert_eq!((log.leader_epoch(), log.high_watermark()), (None, 0));
    queue.open_compacted(&mut log, 0).unwrap();
    assert_eq!((log.leader_epoch(), log.high_watermark()), (Some(0), 3));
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
fn a_shard_that_lacks_a_batch_does_not_serve() {
    const MISSING: &str = "ERROR a coordinator starts without its records";
    const DELETED: &str = "ERROR records of a coordinator were deleted";
    let cases = [(&[0][..], 0, MISSING), (&[0, 2], 0, MISSING), (&[1, 2], 1, DELETED)];
    for (replayed, start_offset, event) in cases {
        let mut host = Host::new(ROOM);
        for group_id in ["a", "b", "c"] {
            host.commit(group_id, 0, 1);
        }
        host.flush();
        host.responses.clear();
        host.log(OFFSETS).advance_start_offset(start_offset);
        let mut shard = group_shard();
        for batch in host.stored(OFFSETS).filter(|it| replayed.contains(&it.header().base_offset)) {
            shard.replay(&batch, &mut |_, _| None).unwrap();
        }
        shard.end_replay(3);
        host.groups = shard;
        assert_logs(&[event], || host.poll());
        host.commit("a", 0, 2);
        assert_eq!(host.commit_results(), [NotCoordinator]);
        assert!(host.groups.load_from(&host.logs[OFFSETS]).is_err());
    }
}

#[test]
fn a_queue_without_room_takes_one_batch_at_a_time() {
    let mut host = Host::new(0);
    for sequence in [0, 3] {
        let produce = host.produce(-1, three_records(sequence));
        let refused = host.produce(-1, record(2, 0)).result(host.log(ORDERS));
        assert_eq!(refused, Some(Err(NotEnoughReplicas)));
        host.flush();
        assert_eq!(produce.result(host.log(ORDERS)), Some(Ok(sequence.into())));
    }
}

#[test]
fn a_result_for_another_queue_or_another_log_commits_nothing() {
    let [mut host, mut other] = [ROOM; 2].map(Host::new);
    host.commit("a", 0, 1);
    host.produce(-1, record(1, 0));
    let write = host.next_write();
    for report in [WriteQueue::stored, WriteQueue::failed] {
        other.produce(-1, record(1, 0));
        assert!(report(&mut host.queue, other.next_write()).is_empty());
        other = Host::new(ROOM);
    }
    let mut updates = host.queue.stored(write);
    let of_orders = updates.pop().unwrap();
    assert_logs(&["ERROR an update was applied to the wrong partition"], || {
        of_orders.apply(host.log(OFFSETS));
    });
    assert_eq!([ORDERS, OFFSETS].map(|it| host.log(it).high_watermark()), [0, 0]);
    host.apply(updates);
    assert_eq!(host.commit_results(), [ErrorCode::None]);
}

#[test]
fn closing_a_replaced_log_leaves_its_successor_open() {
    let mut host = Host::new(ROOM);
    let mut replaced = host.logs.remove(ORDERS).unwrap();
    host.recover(ORDERS);
    host.queue.close(&mut replaced);
    let produce = host.produce(-1, record(1, 0));
    host.flush();
    assert_eq!(produce.result(host.log(ORDERS)), Some(Ok(0)));
}

/// One write in ten fails. Half of these reach the storage.
#[test]
fn each_acknowledged_record_is_stored_once_through_failed_writes() {
    for (seed, acks) in exact_seeds(2 * scaled(3)).zip([1, -1].into_iter().cycle()) {
        let (mut host, mut random) = (Host::new(ROOM), SeededRandom::new(seed));
        let mut below = |bound| random.below(NonZeroU32::new(bound).unwrap());
        let (mut sequences, mut acknowledged) = ([0; 4], Vec::new());
        let (mut requests, mut writes) = ([const { None }; 4], Vec::new());
        let mut steps = 0..100_000;
        while acknowledged.len() < 600 {
            assert!(steps.next().is_some(), "the producers make no progress");
            let producer = below(4) as usize;
            let records = record(producer as i64, sequences[producer]);
            let request = requests[producer].get_or_insert_with(|| host.produce(acks, records));
            if request.is_complete(host.log(ORDERS))
                && let Some(Ok(offset)) =
                    requests[producer].take().unwrap().result(host.log(ORDERS))
            {
                acknowledged.push((offset, producer as i64, sequences[producer]));
                sequences[producer] += 1;
            }
            match below(60) {
                0..30 => writes.extend(host.queue.next_write(200)),
                _ if writes.is_empty() => {}
                fate => {
                    let write = writes.remove(0);
                    if fate < 58 {
                        host.put(&write);
                    }
                    if fate < 56 {
                        host.confirm(write);
                    } else {
                        host.fail(write);
                        host.recover_failed();
                        // The storage is fenced against the other writes, whose results come late.
                        writes.drain(..).for_each(|write| host.confirm(write));
                    }
                }
            }
        }
        let headers = host.stored(ORDERS).map(|it| *it.header());
        let mut stored: Vec<_> =
            headers.map(|it| (it.base_offset, it.producer_id, it.base_sequence)).collect();
        assert!(acknowledged.iter().all(|it| stored[it.0 as usize] == *it), "seed {seed}");
        stored.sort_unstable_by_key(|it| (it.1, it.2));
        assert!(stored.is_sorted_by(|a, b| (a.1, a.2) < (b.1, b.2)), "seed {seed}");
    }
}
