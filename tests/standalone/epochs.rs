//! `OffsetForLeaderEpoch`, with which a consumer validates its position after a restart (KIP-320).

use crate::client::{PRODUCE, batch, error, metadata, produce, text};
use crate::host::{Host, config};
use crate::topic_client::{DELETE_RECORDS, delete_records};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::dispatch::{Operation, Resource};
use kafka_coordination::wire::kafka_protocol::messages::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic},
};

fn query(topic: &str, index: i32, current: i32, epoch: i32) -> OffsetForLeaderEpochRequest {
    let partition = OffsetForLeaderPartition::default()
        .with_partition(index)
        .with_current_leader_epoch(current)
        .with_leader_epoch(epoch);
    let topic = OffsetForLeaderTopic::default().with_topic(text(topic));
    OffsetForLeaderEpochRequest::default().with_topics(vec![topic.with_partitions(vec![partition])])
}

/// The epoch and its end offset.
fn end_of(response: &OffsetForLeaderEpochResponse) -> Result<(i32, i64), ErrorCode> {
    let partition = &response.topics[0].partitions[0];
    match error(partition.error_code) {
        ErrorCode::None => Ok((partition.leader_epoch, partition.end_offset)),
        code => Err(code),
    }
}

fn end(host: &mut Host, epoch: i32) -> Result<(i32, i64), ErrorCode> {
    end_of(&host.request(4, query("orders", 0, -1, epoch)))
}

fn leader_epoch(host: &mut Host) -> i32 {
    host.request(12, metadata("orders")).topics[0].partitions[0].leader_epoch
}

#[test]
fn each_epoch_up_to_the_current_one_ends_at_the_high_watermark() {
    let mut host = Host::with_orders(config());
    for high_watermark in [2, 4] {
        host.produce("orders", 0, batch(&["a", "b"])).unwrap();
        let current = leader_epoch(&mut host);
        // Some clients commit the epoch 0, or a stale one, with any offset.
        for epoch in [0, current - 1, current] {
            assert_eq!(end(&mut host, epoch), Ok((epoch, high_watermark)));
        }
        assert_eq!([-1, current + 1].map(|it| end(&mut host, it)), [Ok((-1, -1)); 2]);
        host.reload();
    }
}

#[test]
fn an_epoch_from_before_its_topic_ends_at_the_log_start_offset() {
    let mut host = Host::with_orders(config());
    host.reload();
    host.reload();
    host.remove_topic("orders");
    host.add_topic("orders", 1, &[]);
    host.produce("orders", 0, batch(&["a", "b", "c", "d"])).unwrap();
    assert_eq!(leader_epoch(&mut host), 3);
    for start in [0, 2] {
        host.request(DELETE_RECORDS, delete_records("orders", 0, start));
        let ends = [0, 1, 2, 3].map(|it| end(&mut host, it));
        assert_eq!(ends, [(0, 4), (1, start), (2, start), (3, 4)].map(Ok));
    }
}

/// A group may have committed that epoch with the offset 0, and then have kept it for later offsets.
#[test]
fn an_epoch_in_which_a_topic_was_still_empty_ends_at_the_high_watermark() {
    for checkpoint_writes in [1, 100] {
        let mut config = config();
        config.checkpoint_writes = checkpoint_writes;
        let mut host = Host::with_orders(config);
        host.reload();
        host.produce("orders", 0, batch(&["a", "b"])).unwrap();
        assert_eq!(end(&mut host, 1), Ok((1, 2)));
    }
}

#[test]
fn no_position_that_a_consumer_has_reached_looks_truncated() {
    let mut config = config();
    config.checkpoint_writes = 2;
    let mut host = Host::with_orders(config);
    let mut positions = Vec::new();
    for round in 0..4 {
        for _ in 0..round {
            let offset = host.produce("orders", 0, batch(&["a", "b"])).unwrap();
            positions.push((leader_epoch(&mut host), offset + 2));
        }
        // A batch that is lost with its broker was never part of the log.
        host.hold_writes();
        let client = host.connect();
        host.send(client, PRODUCE, produce("orders", 0, batch(&["lost"])));
        host.reload();
        let high_watermark = host.log_range("orders", 0).end;
        for version in 2..=4 {
            for &(epoch, position) in &positions {
                let end = end_of(&host.request(version, query("orders", 0, -1, epoch))).unwrap();
                assert!(end.0 == epoch && (position..=high_watermark).contains(&end.1), "{end:?}");
            }
        }
    }
}

#[test]
fn the_errors_are_kafkas() {
    let mut host = Host::with_orders(config());
    let epoch = leader_epoch(&mut host);
    for (request, expected) in [
        (query("orders", 0, epoch - 1, epoch), ErrorCode::FencedLeaderEpoch),
        (query("orders", 0, epoch + 1, epoch), ErrorCode::UnknownLeaderEpoch),
        (query("orders", 2, epoch, epoch), ErrorCode::UnknownTopicOrPartition),
        (query("missing", 0, epoch, epoch), ErrorCode::UnknownTopicOrPartition),
        (query("__consumer_offsets", 0, epoch, epoch), ErrorCode::UnknownTopicOrPartition),
    ] {
        assert_eq!(end_of(&host.request(4, request)), Err(expected));
    }
    let may_read = |operation, _: Resource<'_>| operation == Operation::Read;
    let client = host.broker.connect_with_authorizer([127, 0, 0, 1].into(), may_read).unwrap();
    let response = host.call(client, 4, query("orders", 0, epoch, epoch));
    assert_eq!(end_of(&response), Err(ErrorCode::TopicAuthorizationFailed));
}
