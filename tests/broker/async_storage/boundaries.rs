//! Saved states at each boundary, and calls that the API allows though no tidy host makes them.

use super::host::{Host, OFFSETS, ORDERS, ROOM, record};
use crate::assert_logs;
use crate::replica::{NOW, batch, validated};
use kafka_coordination::broker::IsolationLevel::ReadCommitted;
use kafka_coordination::broker::{PartitionLog, WriteQueue, WriteStart};
use kafka_coordination::producer::{
    BatchHeader, EndMarker, ExpiryTime, MarkerKind, ProducerConfig, RecordBatch, encode_marker,
    encode_records,
};
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::{ErrorCode, TopicPartition};

fn orders() -> TopicPartition {
    TopicPartition::new(ORDERS, 0)
}

fn new_log() -> PartitionLog {
    PartitionLog::new(orders(), ProducerConfig::default())
}

/// Producer 1's batch of three records.
fn three_records(base_sequence: i32) -> Vec<u8> {
    let header = BatchHeader::new(NOW);
    let header = BatchHeader { producer_id: 1, producer_epoch: 0, base_sequence, ..header };
    encode_records(header, [(&b"key"[..], None); 3]).unwrap()
}

/// Transactions that overlap, of which the last stays open, and sequences that wrap.
fn history() -> Vec<Vec<u8>> {
    let data = |producer_id, sequence| batch(ProducerKey::new(producer_id, 0), sequence, true, 0);
    let marker = |producer_id, kind| {
        let marker = EndMarker { kind, coordinator_epoch: 3, timestamp: NOW };
        encode_marker(0, 0, producer_id, 0, marker).to_vec()
    };
    let mut batches = vec![
        data(3, 0),
        three_records(i32::MAX - 1),
        data(2, 0),
        marker(3, MarkerKind::Abort),
        data(3, 1),
        marker(2, MarkerKind::Abort),
        data(2, 1),
        three_records(1),
        marker(3, MarkerKind::Commit),
    ];
    let mut offset = 0_i64;
    for bytes in &mut batches {
        bytes[..8].copy_from_slice(&offset.to_be_bytes());
        offset = RecordBatch::read(bytes).unwrap().header().last_offset() + 1;
    }
    batches
}

fn replay(log: &mut PartitionLog, batches: &[Vec<u8>]) {
    for bytes in batches {
        log.replay(&RecordBatch::read(bytes).unwrap(), NOW).unwrap();
    }
    log.advance_high_watermark(log.end_offset());
}

/// What consumers learn of a log.
fn consumers_view(log: &PartitionLog) -> impl PartialEq + core::fmt::Debug + use<> {
    let offsets = log.start_offset()..log.end_offset();
    let aborted: Vec<_> = offsets.clone().map(|it| log.aborted_between(it, it + 1)).collect();
    (offsets, log.high_watermark(), log.latest_offset(ReadCommitted), aborted)
}

fn from_checkpoint(log: &PartitionLog) -> PartitionLog {
    let bytes = log.begin_checkpoint().unwrap().poll(log).unwrap().unwrap();
    PartitionLog::from_checkpoint(orders(), log.producers().config().clone(), Some(&bytes)).unwrap()
}

#[test]
fn a_checkpoint_at_any_offset_with_any_log_start_offset_changes_nothing() {
    let history = history();
    for count in 0..=history.len() {
        let (before, after) = history.split_at(count);
        let mut whole = new_log();
        replay(&mut whole, before);
        for start_offset in 0..=whole.end_offset() {
            let mut log = new_log();
            replay(&mut log, before);
            log.advance_start_offset(start_offset);
            let mut recovered = from_checkpoint(&log);
            let checkpoint = log.try_checkpoint().unwrap();
            let mut restored =
                PartitionLog::restore(orders(), <_>::default(), checkpoint, i64::MAX, NOW).unwrap();
            restored.advance_start_offset(start_offset);
            for batches in [&[], after] {
                for log in [&mut log, &mut recovered, &mut restored] {
                    replay(log, batches);
                }
                assert_eq!(consumers_view(&recovered), consumers_view(&log));
                assert_eq!(consumers_view(&restored), consumers_view(&log));
                assert!(recovered.producers().producers().eq(log.producers().producers()));
            }
        }
    }
}

#[test]
fn a_producer_expires_at_the_same_time_after_a_checkpoint() {
    let config = ProducerConfig::default().with_expiry_time(ExpiryTime::Append);
    let mut log = PartitionLog::new(orders(), config);
    // The batch is appended a day before its timestamp.
    let heard_of = NOW.saturating_add(-86_400_000);
    log.replay(&RecordBatch::read(&record(1, 0)).unwrap(), heard_of).unwrap();
    log.advance_high_watermark(1);
    let mut recovered = from_checkpoint(&log);
    let times = [-86_400_000, -1, 0, 86_399_999, 86_400_000].map(|it| NOW.saturating_add(it));
    let expired = times.map(|now| log.expire_producers(now));
    assert_eq!(expired.iter().sum::<usize>(), 1);
    assert_eq!(times.map(|now| recovered.expire_producers(now)), expired);
}

#[test]
fn a_log_without_batches_goes_on_at_its_start_offset() {
    let mut log = new_log();
    log.advance_start_offset(700);
    let mut log = from_checkpoint(&log);
    let mut queue = WriteQueue::new(ROOM);
    queue.open(&mut log, 0).unwrap();
    let bytes = three_records(0);
    let appended = log.append(&validated(&bytes, 12), None, NOW, |it| queue.push(it)).unwrap();
    let write = queue.next_write(0).unwrap();
    for update in queue.stored(write) {
        update.apply(&mut log);
    }
    assert_eq!((appended.offsets, log.start_offset(), log.high_watermark()), (700..703, 700, 703));
}

#[test]
fn a_queue_without_room_takes_one_batch_at_a_time() {
    let mut host = Host::new(0);
    for sequence in [0, 3] {
        let produce = host.produce(-1, three_records(sequence));
        let refused = host.produce(-1, record(2, 0)).result(host.log(ORDERS));
        assert_eq!(refused, Some(Err(ErrorCode::NotEnoughReplicas)));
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

#[test]
fn an_assigned_offset_is_judged_by_all_records_of_both_batches() {
    for (base_offset, is_accepted) in
        [(12, false), (13, true), (i64::MAX - 3, true), (i64::MAX - 2, false)]
    {
        let mut log = new_log();
        log.set_leader_epoch(Some(0));
        let results = [(0, 10), (3, base_offset)].map(|(sequence, base_offset)| {
            let bytes = three_records(sequence);
            let start = log.begin_write(&validated(&bytes, 12), None, NOW);
            let Ok(WriteStart::New(write)) = start else { panic!("{start:?}") };
            write.written(&mut log, base_offset, NOW).ok().map(|it| it.offsets)
        });
        assert_eq!(results, [Some(10..13), is_accepted.then(|| base_offset..base_offset + 3)]);
        assert_eq!(log.needs_recovery(), !is_accepted);
    }
}

#[test]
fn a_write_that_outlasts_its_leader_epoch_is_not_acknowledged() {
    for leader_epoch in [None, Some(1)] {
        let mut log = new_log();
        log.set_leader_epoch(Some(0));
        let bytes = record(1, 0);
        let start = log.begin_write(&validated(&bytes, 12), None, NOW);
        let Ok(WriteStart::New(write)) = start else { panic!("{start:?}") };
        log.set_leader_epoch(leader_epoch);
        let refused = write.written(&mut log, 0, NOW).unwrap_err();
        assert_eq!(refused.code(), ErrorCode::NotLeaderOrFollower);
        assert!(log.needs_recovery());
    }
}
