//! A fetch returns the batches that the log has acknowledged, or fails.

use super::fixtures::at;
use super::host::{Host, ORDERS, ROOM, record, with_context};
use crate::assert_logs;
use crate::replica::{NOW, Replica, validated};
use bytes::Bytes;
use kafka_coordination::ErrorCode::KafkaStorageError;
use kafka_coordination::broker::IsolationLevel::ReadUncommitted;
use kafka_coordination::broker::{PartitionLog, WriteQueue, WriteStart};
use kafka_coordination::producer::{Attempt, RecordBatch};
use kafka_coordination::wire::dispatch::{AvailableBytes, FetchExchange, FetchSessions};
use kafka_coordination::{ErrorCode, Monotonic, SeededRandom};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, TopicName};

const FOREIGN: &[&str] = &["ERROR the storage has a batch that is not the log's"];
const MISSING: &[&str] = &["ERROR the storage lacks a batch"];

/// The ways in which a host serves a fetch.
#[derive(Clone, Copy, Debug)]
enum Way {
    BySize,
    WithoutSize,
    FetchBatches,
}

const WAYS: [Way; 3] = [Way::BySize, Way::WithoutSize, Way::FetchBatches];

/// The base offsets in the response to a fetch from `offset`, whose read returns `stored`.
fn fetch(
    way: Way,
    log: &PartitionLog,
    offset: i64,
    stored: &[Vec<u8>],
) -> Result<Vec<i64>, ErrorCode> {
    let stored = Bytes::from(stored.concat());
    let records = match way {
        Way::FetchBatches => log.fetch_batches(offset, ReadUncommitted, |_| stored)?.records,
        Way::BySize | Way::WithoutSize => exchange(way, log, offset, stored)?,
    };
    let mut offsets = Vec::new();
    let mut rest = &records[..];
    while let Ok((batch, after)) = RecordBatch::read_first(rest) {
        offsets.push(batch.header().base_offset);
        rest = after;
    }
    Ok(offsets)
}

fn exchange(way: Way, log: &PartitionLog, offset: i64, stored: Bytes) -> Result<Bytes, ErrorCode> {
    let partition =
        FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(TopicName(ORDERS.into()));
    let request = FetchRequest::default().with_topics(vec![topic.with_partitions(vec![partition])]);
    let sessions = &mut FetchSessions::default();
    let now = Monotonic::from_millis(0);
    let response = with_context(12, |context| {
        let mut fetch = FetchExchange::new(&request, 0, &context, sessions, now);
        let mut call = fetch.next_call().unwrap();
        assert!(fetch.start(&call, log).is_some());
        if matches!(way, Way::BySize) {
            fetch.available(&call, log, AvailableBytes::UNKNOWN);
            call = fetch.next_read(now).unwrap().0;
        }
        fetch.complete(&call, log, [stored]);
        fetch.finish(&context, sessions, &mut SeededRandom::new(0), 0, now).into_response()
    });
    let partition = &response.responses[0].partitions[0];
    match ErrorCode::from_code(partition.error_code).unwrap() {
        ErrorCode::None => Ok(partition.records.clone().unwrap_or_default()),
        code => Err(code),
    }
}

#[track_caller]
fn assert_fails(way: Way, log: &PartitionLog, offset: i64, stored: &[Vec<u8>], events: &[&str]) {
    assert_logs(events, || {
        assert_eq!(fetch(way, log, offset, stored), Err(KafkaStorageError), "{way:?}");
    });
}

fn stored(host: &Host) -> Vec<Vec<u8>> {
    host.stored(ORDERS).map(|it| it.bytes().to_vec()).collect()
}

/// Two writes are discarded, and a recovery in `leader_epoch` gives their offsets to other batches.
/// Returns the batch of the second, whose confirmation comes late.
fn discard_and_replace(host: &mut Host, leader_epoch: i32) -> Vec<u8> {
    let [failed, late] = [0, 1].map(|sequence| {
        host.produce(-1, record(1, sequence));
        host.next_write()
    });
    host.fail(failed);
    host.recover_in(ORDERS, leader_epoch);
    for sequence in 0..3 {
        host.produce(-1, record(2, sequence));
    }
    host.flush();
    let batch = late.batches()[0].parts().concat();
    assert_logs(&["WARN a discarded write was stored"], || host.confirm(late));
    batch
}

#[test]
fn a_discarded_batch_is_not_read_in_place_of_an_acknowledged_one() {
    for (way, leader_epoch) in WAYS.into_iter().flat_map(|way| [(way, 0), (way, 1)]) {
        let mut host = Host::new(ROOM);
        let discarded = discard_and_replace(&mut host, leader_epoch);
        let mut batches = stored(&host);
        let log = &host.logs[ORDERS];
        assert_eq!(fetch(way, log, 0, &batches), Ok(vec![0, 1, 2]));
        batches[1] = discarded;
        assert_eq!(fetch(way, log, 0, &batches), Ok(vec![0]));
        assert_fails(way, log, 1, &batches, FOREIGN);
    }
}

#[test]
fn a_former_owners_batch_is_neither_read_nor_recovered() {
    let mut host = Host::new(ROOM);
    let discarded = discard_and_replace(&mut host, 1);
    // This queue has not seen the failure.
    host.queue = WriteQueue::new(ROOM);
    host.recover_in(ORDERS, 1);
    let mut log = host.read_log(ORDERS).0;
    let refused = WriteQueue::new(ROOM).open(&mut log, 0).unwrap_err();
    assert_eq!(refused.to_string(), "the log has a batch of a later leader epoch");

    host.batches[1].1 = discarded;
    for way in WAYS {
        assert_fails(way, &host.logs[ORDERS], 1, &stored(&host), FOREIGN);
    }
    let mut log = host.read_log(ORDERS).0;
    let refused = host.queue.open(&mut log, 2).unwrap_err();
    assert!(refused.to_string().starts_with("the leader epochs of the replay fall"));
    assert_eq!((log.leader_epoch(), log.high_watermark()), (None, 0));
}

#[test]
fn a_log_that_was_opened_without_gaps_skips_no_batch_even_below_its_checkpoint() {
    let mut host = Host::new(ROOM);
    for sequence in 0..2 {
        host.produce(-1, record(1, sequence));
    }
    host.checkpoint(ORDERS);
    host.recover(ORDERS);
    let batches = stored(&host);
    let mut compacted = host.read_log(ORDERS).0;
    WriteQueue::new(ROOM).open_compacted(&mut compacted, 0).unwrap();
    for way in WAYS {
        assert_eq!(fetch(way, &host.logs[ORDERS], 0, &batches[..1]), Ok(vec![0]));
        assert_fails(way, &host.logs[ORDERS], 0, &batches[1..], MISSING);
        assert_logs(&[], || assert_eq!(fetch(way, &compacted, 0, &batches[1..]), Ok(vec![1])));
    }
}

#[test]
fn a_log_that_was_opened_without_gaps_notices_that_its_last_batch_is_missing() {
    let mut host = Host::new(ROOM);
    host.produce(-1, record(1, 0));
    host.flush();
    for way in WAYS {
        assert_fails(way, &host.logs[ORDERS], 0, &[], MISSING);
    }
}

/// A log whose storage has assigned these offsets.
fn assigned(offsets: impl IntoIterator<Item = i64>) -> Replica {
    let mut replica = Replica::new(ORDERS);
    for (sequence, offset) in (0..).zip(offsets) {
        let bytes = record(1, sequence);
        let start =
            replica.log.begin_write(&validated(&bytes, 12), Attempt::WITHOUT_CONNECTION, None, NOW);
        let Ok(WriteStart::New(write)) = start else { panic!("{start:?}") };
        replica.disk.batches.push(at(offset, &write.batch().parts().concat()));
        write.written(&mut replica.log, offset, NOW).unwrap();
    }
    replica
}

#[test]
fn a_batch_in_a_gap_of_the_assigned_offsets_is_not_read() {
    let Replica { log, disk } = assigned([500, 502]);
    let [first, second] = [0, 1].map(|index| disk.batches[index].clone());
    for way in WAYS {
        assert_eq!(fetch(way, &log, 0, &disk.batches), Ok(vec![500, 502]));
        // The host has stored the provisional offset.
        assert_fails(way, &log, 0, &[at(0, &first)], FOREIGN);
        // A write that timed out has landed before its retry.
        let repeated = [first.clone(), at(501, &second), second.clone()];
        assert_eq!(fetch(way, &log, 0, &repeated), Ok(vec![500]));
        assert_fails(way, &log, 501, &repeated, FOREIGN);
    }
}

#[test]
fn a_batch_that_is_missing_before_a_gap_is_noticed() {
    let mut replica = assigned([0, 1, 2, 10]);
    let mut batches = replica.disk.batches.clone();
    batches.remove(1);
    for _ in ["as written", "as recovered"] {
        let log = &replica.log;
        assert_eq!(fetch(Way::BySize, log, 0, &batches), Ok(vec![0]));
        assert_fails(Way::BySize, log, 1, &batches, MISSING);
        assert_fails(Way::BySize, log, 3, &[], MISSING);
        for way in WAYS {
            assert_logs(&[], || assert_eq!(fetch(way, log, 2, &batches), Ok(vec![2, 10])));
        }
        // These hosts need not report their compaction.
        for way in [Way::WithoutSize, Way::FetchBatches] {
            assert_logs(&["WARN a fetch skips a batch"], || {
                assert_eq!(fetch(way, log, 1, &batches), Ok(vec![2, 10]));
            });
        }
        replica.fail_over(i64::MAX, 1);
    }
}

#[test]
fn only_the_offsets_from_the_oldest_remembered_gap_on_are_judged() {
    let offsets: Vec<i64> = (1..=300).map(|it| 2 * it).collect();
    let Replica { mut log, disk } = assigned(offsets.clone());
    let batches = &disk.batches;
    assert_logs(&[], || {
        assert_eq!(fetch(Way::BySize, &log, 0, batches), Ok(offsets));
        assert_eq!(fetch(Way::BySize, &log, 2, &batches[1..2]), Ok(vec![4]));
    });
    assert_fails(Way::BySize, &log, 598, &batches[299..], MISSING);
    log.retain_aborted(|_| true);
    assert_eq!(fetch(Way::BySize, &log, 598, &batches[299..]), Ok(vec![600]));
}
