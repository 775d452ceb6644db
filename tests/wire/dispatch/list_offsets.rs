//! `ListOffsets` on logs without `Replication`. The expected values are those of Kafka's
//! `ReplicaManager` and `Partition`.

use super::data_host::{DataHost, batch, request, results, transactional};
use super::requests::str_bytes;
use super::{OK, start_producer};
use core::sync::atomic::{AtomicUsize, Ordering};
use kafka_coordination::ErrorCode::{
    self, FencedLeaderEpoch, NotLeaderOrFollower, RequestTimedOut, TopicAuthorizationFailed,
    UnknownLeaderEpoch, UnknownServerError, UnsupportedVersion,
};
use kafka_coordination::wire::dispatch::{
    Call, Exchange, ListOffsetsCall, Operation, RecordSearch, Resource,
};
use kafka_coordination::{OffsetAndEpoch, Timestamp};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

/// The error, the timestamp, the offset and the leader epoch of a partition.
pub(super) type Listed = (ErrorCode, i64, i64, i32);

const NOTHING: Listed = failed(OK);

pub(super) const fn failed(code: ErrorCode) -> Listed {
    (code, -1, -1, -1)
}

/// A consumer's request, with a topic entry for each partition and timestamp.
pub(super) fn list(partitions: &[(&str, i32, i64)]) -> ListOffsetsRequest {
    let topics = partitions.iter().map(|&(topic, index, timestamp)| {
        let partition = ListOffsetsPartition::default().with_partition_index(index);
        let partitions = vec![partition.with_timestamp(timestamp)];
        ListOffsetsTopic::default().with_name(str_bytes(topic)).with_partitions(partitions)
    });
    ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(topics.collect())
}

pub(super) fn listed(response: &ListOffsetsResponse) -> Vec<Listed> {
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    let code = |code| ErrorCode::from_code(code).unwrap();
    partitions.map(|it| (code(it.error_code), it.timestamp, it.offset, it.leader_epoch)).collect()
}

/// Searches a log whose record at offset `n` has the timestamp `10 * n` and the leader epoch 0.
pub(super) fn search(call: &ListOffsetsCall, end: i64) -> Option<(Timestamp, OffsetAndEpoch)> {
    let offset = match call.search()? {
        RecordSearch::AtOrAfter(time) => (0..end).find(|it| 10 * it >= time.as_millis())?,
        RecordSearch::MaxTimestamp => end - 1,
    };
    Some((Timestamp::from_millis(10 * offset), OffsetAndEpoch::new(offset, 0)))
}

/// `orders-0` starts at 1. Its last stable offset is 3, its high watermark 4, its end 6, and its
/// leader epoch 5.
fn start() -> DataHost {
    let mut host = DataHost::new();
    let open = transactional(start_producer(&mut host.coordinators, "t"), 0);
    for (records, commits, offset) in [(batch(3), true, 0), (open, true, 3), (batch(2), false, 4)] {
        host.commits = commits;
        let outcome = host.produce(12, request([("orders", 0, records)]).with_acks(1));
        assert_eq!(results(outcome), [(OK, offset)]);
    }
    host.orders(0).advance_start_offset(1);
    host.orders(0).set_leader_epoch(Some(5));
    host
}

fn serve(host: &DataHost, version: i16, request: ListOffsetsRequest) -> Vec<Listed> {
    host.coordinators.with_context(version, |context| {
        let mut exchange = Exchange::list_offsets(request, context);
        while let Some((id, call)) = exchange.next_call() {
            let Call::ListOffsets(call) = call else { panic!("{call:?}") };
            let log = &host.logs[call.partition()];
            let found = search(&call, log.end_offset());
            exchange.complete(id, call.finish(log, found));
        }
        listed(&exchange.into_response(context))
    })
}

#[test]
fn each_client_sees_the_log_up_to_its_limit() {
    let host = start();
    // A follower and a debugging tool see the log end, whatever their isolation level.
    for (replica_id, isolation, limit) in [(-1, 0, 4), (-1, 1, 3), (2, 1, 6), (-2, 1, 6)] {
        let at = |timestamp| {
            let request = list(&[("orders", 0, timestamp)]).with_isolation_level(isolation);
            serve(&host, 7, request.with_replica_id(replica_id.into()))[0]
        };
        assert_eq!([at(-1), at(-2)], [(OK, -1, limit, 5), (OK, -1, 1, -1)]);
        let last = limit - 1;
        assert_eq!([at(10 * last - 5), at(10 * limit)], [(OK, 10 * last, last, 0), NOTHING]);
        assert_eq!(at(-3), if limit == 6 { (OK, 50, 5, 0) } else { NOTHING });
    }
    assert_eq!(serve(&host, 3, list(&[("orders", 0, -1)])), [(OK, -1, 4, -1)]);
    assert_eq!(serve(&host, 4, list(&[("orders", 0, -1)])), [(OK, -1, 4, 5)]);
}

#[test]
fn each_special_timestamp_needs_its_version() {
    let (host, unsupported) = (start(), [failed(UnsupportedVersion)]);
    for (timestamp, version, result) in
        [(-3, 7, NOTHING), (-4, 8, (OK, -1, 1, -1)), (-5, 9, NOTHING), (-6, 11, NOTHING)]
    {
        assert_eq!(serve(&host, version, list(&[("orders", 0, timestamp)])), [result]);
        assert_eq!(serve(&host, version - 1, list(&[("orders", 0, timestamp)])), unsupported);
    }
    assert_eq!(serve(&host, 11, list(&[("orders", 0, -7)])), unsupported);
}

#[test]
fn the_leader_epoch_and_the_leader_are_checked() {
    let mut host = start();
    for (epoch, result) in
        [(4, failed(FencedLeaderEpoch)), (5, (OK, -1, 4, 5)), (6, failed(UnknownLeaderEpoch))]
    {
        let mut request = list(&[("orders", 0, -1)]);
        request.topics[0].partitions[0].current_leader_epoch = epoch;
        assert_eq!(serve(&host, 7, request), [result]);
    }
    host.orders(0).set_leader_epoch(None);
    let from = |id: i32| serve(&host, 7, list(&[("orders", 0, -1)]).with_replica_id(id.into()))[0];
    let not_leader = failed(NotLeaderOrFollower);
    assert_eq!([-1, 2, -2].map(from), [not_leader, not_leader, (OK, -1, 6, -1)]);
}

#[test]
fn a_consumer_needs_describe_on_each_topic() {
    static CHECKS: AtomicUsize = AtomicUsize::new(0);
    let mut host = start();
    host.coordinators.authorizer = |operation, resource| {
        CHECKS.fetch_add(1, Ordering::Relaxed);
        (operation, resource) == (Operation::Describe, Resource::Topic("orders"))
    };
    let request = list(&[("secret", 0, -1), ("none", 0, -1), ("orders", 1, -1), ("secret", 1, -9)]);
    let denied = failed(TopicAuthorizationFailed);
    assert_eq!(serve(&host, 7, request), [denied, denied, denied, (OK, -1, 0, 0)]);
    assert_eq!(CHECKS.load(Ordering::Relaxed), 3);
}

#[test]
fn a_replica_id_without_cluster_action_counts_as_a_consumer() {
    let mut host = start();
    for replica_id in [0, 2, -2] {
        let request = list(&[("orders", 0, -1)]).with_replica_id(replica_id.into());
        host.coordinators.authorizer = |operation, _| operation != Operation::ClusterAction;
        assert_eq!(serve(&host, 7, request.clone()), [(OK, -1, 4, 5)], "as for a consumer");
        host.coordinators.authorizer = |_, _| false;
        assert_eq!(serve(&host, 7, request.clone()), [failed(TopicAuthorizationFailed)]);
        host.coordinators.authorizer = |operation, resource| {
            (operation, resource) == (Operation::ClusterAction, Resource::Cluster)
        };
        assert_eq!(serve(&host, 7, request), [(OK, -1, 6, 5)]);
    }
}

#[test]
fn a_missing_or_wrong_reply_lists_no_offset() {
    let host = start();
    let partitions = [("orders", 0), ("orders", 1), ("secret", 0), ("secret", 1)];
    let request = list(&partitions.map(|(topic, index)| (topic, index, -1)));
    let response = host.coordinators.with_context(7, |context| {
        let mut exchange = Exchange::list_offsets(request, context);
        let [(_, missing), (swapped, _), (wrong_log, call), (no_result, late)] =
            [(); 4].map(|()| match exchange.next_call() {
                Some((id, Call::ListOffsets(call))) => (id, call),
                other => panic!("{other:?}"),
            });
        let (log, late_log) = (&host.logs[missing.partition()], &host.logs[late.partition()]);
        exchange.complete(swapped, missing.finish(log, None));
        exchange.complete(wrong_log, call.finish(log, None));
        exchange.complete(no_result, OK.into());
        exchange.complete(no_result, late.finish(late_log, None));
        exchange.into_response(context)
    });
    let wrong = failed(UnknownServerError);
    assert_eq!(listed(&response), [failed(RequestTimedOut), wrong, wrong, wrong]);
}
