//! Requests about the topic `orders`, and the error codes in their responses.

use kafka_coordination::ErrorCode;
use kafka_coordination::transaction::ProducerKey;
#[allow(clippy::wildcard_imports, reason = "one request of each API")]
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;

pub(super) fn str_bytes<T: From<StrBytes>>(string: &str) -> T {
    StrBytes::from_string(string.to_owned()).into()
}

pub(super) fn offset_commit(group: &str, topic: &str, offset: i64) -> OffsetCommitRequest {
    use offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
    let partitions = vec![OffsetCommitRequestPartition::default().with_committed_offset(offset)];
    let topic =
        OffsetCommitRequestTopic::default().with_name(str_bytes(topic)).with_partitions(partitions);
    OffsetCommitRequest::default().with_group_id(str_bytes(group)).with_topics(vec![topic])
}

/// A `TxnOffsetCommit` request of the transactional id `t`.
pub(super) fn txn_offset_commit(
    group: &str,
    producer: ProducerKey,
    offset: i64,
) -> TxnOffsetCommitRequest {
    use txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};
    let partitions = vec![TxnOffsetCommitRequestPartition::default().with_committed_offset(offset)];
    let topic = TxnOffsetCommitRequestTopic::default().with_name(str_bytes("orders"));
    TxnOffsetCommitRequest::default()
        .with_transactional_id(str_bytes("t"))
        .with_group_id(str_bytes(group))
        .with_producer_id(producer.id.into())
        .with_producer_epoch(producer.epoch)
        .with_topics(vec![topic.with_partitions(partitions)])
}

/// An `OffsetFetch` request (version 8 or later) for all offsets of these groups.
pub(super) fn offset_fetch(groups: &[&str]) -> OffsetFetchRequest {
    let group = offset_fetch_request::OffsetFetchRequestGroup::default().with_topics(None);
    let groups = groups.iter().map(|id| group.clone().with_group_id(str_bytes(id)));
    OffsetFetchRequest::default().with_groups(groups.collect())
}

pub(super) fn init_producer_id(id: Option<&str>) -> InitProducerIdRequest {
    let request = InitProducerIdRequest::default().with_transaction_timeout_ms(60_000);
    request.with_transactional_id(id.map(str_bytes))
}

pub(super) fn end_txn(producer: ProducerKey, commit: bool) -> EndTxnRequest {
    let request =
        EndTxnRequest::default().with_transactional_id(str_bytes("t")).with_committed(commit);
    request.with_producer_id(producer.id.into()).with_producer_epoch(producer.epoch)
}

pub(super) fn add_offsets(group: &str, producer: ProducerKey) -> AddOffsetsToTxnRequest {
    let request = AddOffsetsToTxnRequest::default().with_transactional_id(str_bytes("t"));
    let request = request.with_group_id(str_bytes(group));
    request.with_producer_id(producer.id.into()).with_producer_epoch(producer.epoch)
}

/// An `AddPartitionsToTxn` request with both the client fields (up to version 3) and the broker
/// fields, which set `verify_only`.
pub(super) fn add_partitions(producer: ProducerKey, topics: &[&str]) -> AddPartitionsToTxnRequest {
    use add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
    let topic = AddPartitionsToTxnTopic::default().with_partitions(vec![0]);
    let topics: Vec<_> =
        topics.iter().map(|name| topic.clone().with_name(str_bytes(name))).collect();
    let transaction = AddPartitionsToTxnTransaction::default()
        .with_transactional_id(str_bytes("t"))
        .with_producer_id(producer.id.into())
        .with_producer_epoch(producer.epoch)
        .with_verify_only(true)
        .with_topics(topics.clone());
    AddPartitionsToTxnRequest::default()
        .with_transactions(vec![transaction])
        .with_v3_and_below_transactional_id(str_bytes("t"))
        .with_v3_and_below_producer_id(producer.id.into())
        .with_v3_and_below_producer_epoch(producer.epoch)
        .with_v3_and_below_topics(topics)
}

pub(super) fn write_txn_markers(topic: &str, partitions: &[i32]) -> WriteTxnMarkersRequest {
    use write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
    let topic = WritableTxnMarkerTopic::default().with_name(str_bytes(topic));
    let topics = vec![topic.with_partition_indexes(partitions.to_vec())];
    WriteTxnMarkersRequest::default()
        .with_markers(vec![WritableTxnMarker::default().with_topics(topics)])
}

pub(super) fn join_group(group: &str) -> JoinGroupRequest {
    let protocol =
        join_group_request::JoinGroupRequestProtocol::default().with_name(str_bytes("range"));
    JoinGroupRequest::default()
        .with_group_id(str_bytes(group))
        .with_session_timeout_ms(30_000)
        .with_rebalance_timeout_ms(30_000)
        .with_protocol_type(str_bytes("consumer"))
        .with_protocols(vec![protocol])
}

pub(super) fn consumer_join(group: &str, topic: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(str_bytes(group))
        .with_member_id(str_bytes("member"))
        .with_rebalance_timeout_ms(30_000)
        .with_subscribed_topic_names(Some(vec![str_bytes(topic)]))
        .with_topic_partitions(Some(Vec::new()))
}

/// A request of each API that names the group `g`, with a version.
pub(super) fn group_requests() -> Vec<(i16, RequestKind)> {
    let g = || str_bytes::<GroupId>("g");
    vec![
        (9, join_group("g").into()),
        (3, SyncGroupRequest::default().with_group_id(g()).into()),
        (4, HeartbeatRequest::default().with_group_id(g()).into()),
        (5, LeaveGroupRequest::default().with_group_id(g()).into()),
        (1, consumer_join("g", "orders").into()),
        (9, offset_commit("g", "orders", 1).into()),
        (5, txn_offset_commit("g", ProducerKey::new(0, 0), 1).into()),
        (9, offset_fetch(&["g"]).into()),
        (0, OffsetDeleteRequest::default().with_group_id(g()).into()),
        (6, DescribeGroupsRequest::default().with_groups(vec![g()]).into()),
        (1, ConsumerGroupDescribeRequest::default().with_group_ids(vec![g()]).into()),
        (2, DeleteGroupsRequest::default().with_groups_names(vec![g()]).into()),
    ]
}

/// A client's request of each API that names the transactional id `t`.
pub(super) fn transaction_requests() -> Vec<(i16, RequestKind)> {
    let producer = ProducerKey::new(0, 0);
    vec![
        (5, init_producer_id(Some("t")).into()),
        (3, add_partitions(producer, &["orders"]).into()),
        (4, add_offsets("g", producer).into()),
        (5, end_txn(producer, true).into()),
        (5, txn_offset_commit("g", producer, 1).into()),
        (
            0,
            DescribeTransactionsRequest::default()
                .with_transactional_ids(vec![str_bytes("t")])
                .into(),
        ),
    ]
}

/// Returns the top-level error code of a response, or the codes of its groups, ids or partitions.
pub(super) fn error_codes(response: &ResponseKind) -> Vec<ErrorCode> {
    macro_rules! collect_error_codes {
        ($list:expr) => {
            $list.iter().map(|it| it.error_code).collect()
        };
        ($topics:expr, partitions) => {
            $topics.iter().flat_map(|it| &it.partitions).map(|it| it.error_code).collect()
        };
    }
    let codes: Vec<i16> = match response {
        ResponseKind::JoinGroup(it) => vec![it.error_code],
        ResponseKind::SyncGroup(it) => vec![it.error_code],
        ResponseKind::Heartbeat(it) => vec![it.error_code],
        ResponseKind::LeaveGroup(it) => vec![it.error_code],
        ResponseKind::ConsumerGroupHeartbeat(it) => vec![it.error_code],
        ResponseKind::OffsetDelete(it) => vec![it.error_code],
        ResponseKind::ListGroups(it) => vec![it.error_code],
        ResponseKind::InitProducerId(it) => vec![it.error_code],
        ResponseKind::AddOffsetsToTxn(it) => vec![it.error_code],
        ResponseKind::EndTxn(it) => vec![it.error_code],
        ResponseKind::ListTransactions(it) => vec![it.error_code],
        ResponseKind::AddPartitionsToTxn(it) if it.error_code != 0 => vec![it.error_code],
        ResponseKind::AddPartitionsToTxn(it) => {
            let topics = it.results_by_transaction.iter().flat_map(|it| &it.topic_results);
            let topics = topics.chain(&it.results_by_topic_v3_and_below);
            topics
                .flat_map(|it| &it.results_by_partition)
                .map(|it| it.partition_error_code)
                .collect()
        }
        ResponseKind::OffsetCommit(it) => collect_error_codes!(it.topics, partitions),
        ResponseKind::TxnOffsetCommit(it) => collect_error_codes!(it.topics, partitions),
        ResponseKind::WriteTxnMarkers(it) => collect_error_codes!(it.markers[0].topics, partitions),
        ResponseKind::OffsetFetch(it) => collect_error_codes!(it.groups),
        ResponseKind::DescribeGroups(it) => collect_error_codes!(it.groups),
        ResponseKind::ConsumerGroupDescribe(it) => collect_error_codes!(it.groups),
        ResponseKind::DeleteGroups(it) => collect_error_codes!(it.results),
        ResponseKind::DescribeTransactions(it) => collect_error_codes!(it.transaction_states),
        other => panic!("{other:?}"),
    };
    codes.into_iter().map(|code| ErrorCode::from_code(code).unwrap()).collect()
}
