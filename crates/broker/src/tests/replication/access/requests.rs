//! Requests of every API and version, for a client without ACLs.

use super::str_bytes;
use bytes::{Bytes, BytesMut};
use kafka_coordination::broker::{ShareState, ShareStateOperation, ShareStateRequest};
use kafka_coordination::wire::streams::{
    self, DescriptionUpdateRequest, StreamsApi, StreamsRequest,
};
use kafka_coordination::wire::{Preamble, encode_request};
use kafka_coordination::{TopicId, TopicIdPartition};
use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AlterConfigsRequest, AlterReplicaLogDirsRequest,
    AlterShareGroupOffsetsRequest, ApiKey, DeleteShareGroupOffsetsRequest, DescribeAclsRequest,
    DescribeClusterRequest, DescribeShareGroupOffsetsRequest, IncrementalAlterConfigsRequest,
    ListConfigResourcesRequest, RequestHeader, RequestKind, ShareAcknowledgeRequest,
    ShareFetchRequest, ShareGroupDescribeRequest, ShareGroupHeartbeatRequest,
};
use serde_json::Value;
use std::sync::LazyLock;

/// Resources that the requests name. They exist on one broker of the test, and not on the other.
pub(super) const TOPIC: &str = "open-2";
pub(super) const GROUP: &str = "open-offsets-b";
pub(super) const TRANSACTIONAL_ID: &str = "open-transaction-b";

/// The lines of the vectors: the topics of Kafka's cluster, then requests with Kafka's responses.
static VECTORS: LazyLock<Vec<Value>> = LazyLock::new(|| {
    let lines =
        include_str!("../../../../../../tests/golden/authorizer/broker_denials.jsonl").lines();
    lines.map(|line| line.parse().unwrap()).collect()
});

/// The name and id of each topic in the vectors, other than the internal topics.
pub(super) fn topics() -> impl Iterator<Item = (&'static str, u128)> {
    let topics = VECTORS[0]["topics"].as_object().unwrap().iter();
    let topics = topics.filter(|(name, _)| !name.starts_with("__"));
    topics.map(|(name, id)| (&**name, u128::from_str_radix(id.as_str().unwrap(), 16).unwrap()))
}

/// The requests that Kafka got from a client without ACLs, each with Kafka's response.
pub(super) fn vectors() -> impl Iterator<Item = (Bytes, &'static Value)> {
    VECTORS.iter().filter(|line| line["principal"] == "nobody").map(|line| {
        let hex = line["request"].as_str().unwrap().as_bytes().chunks(2);
        let bytes = hex.map(|byte| u8::from_str_radix(str::from_utf8(byte).unwrap(), 16).unwrap());
        (bytes.collect(), &line["response"])
    })
}

/// The requests of an API in one version. A new API needs an arm in [`sample`].
pub(super) fn samples(key: i16, version: i16) -> Vec<Bytes> {
    static OF_KAFKA: LazyLock<Vec<Bytes>> = LazyLock::new(|| vectors().map(|it| it.0).collect());
    let of_kafka = OF_KAFKA.iter().filter(|request| {
        Preamble::read(request).is_ok_and(|it| (it.api_key, it.api_version) == (key, version))
    });
    of_kafka.cloned().chain(sample(key, version)).collect()
}

/// A request header without a body, for an API whose requests the broker does not decode.
pub(super) fn opaque(key: i16, version: i16) -> Bytes {
    [&key.to_be_bytes()[..], &version.to_be_bytes(), &[0, 0, 0, 7, 0, 0, 0]].concat().into()
}

/// A request of an API or a version that the vectors lack.
fn sample(key: i16, version: i16) -> Option<Bytes> {
    let header = RequestHeader::default().with_request_api_key(key);
    let (header, mut bytes) = (header.with_request_api_version(version), BytesMut::new());
    if key == StreamsApi::TopologyDescriptionUpdate as i16 {
        let mut update = DescriptionUpdateRequest::default();
        (update.group_id, update.member_id) = (GROUP.into(), "member".into());
        let update = StreamsRequest::TopologyDescriptionUpdate(update);
        streams::encode_request(&header, &update, &mut bytes).unwrap();
        return Some(bytes.freeze());
    }
    let request: RequestKind = match ApiKey::try_from(key).ok()? {
        ApiKey::DescribeCluster => DescribeClusterRequest::default()
            .with_include_cluster_authorized_operations(true)
            .into(),
        ApiKey::AddPartitionsToTxn => add_partitions(version).into(),
        ApiKey::DescribeAcls => DescribeAclsRequest::default()
            .with_resource_type_filter(1)
            .with_resource_name_filter(None)
            .with_pattern_type_filter(1)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(1)
            .with_permission_type(1)
            .into(),
        ApiKey::AlterReplicaLogDirs => {
            let topic = AlterReplicaLogDirTopic::default().with_name(str_bytes(TOPIC));
            let dir =
                AlterReplicaLogDir::default().with_topics(vec![topic.with_partitions(vec![0])]);
            AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]).into()
        }
        ApiKey::ListConfigResources => ListConfigResourcesRequest::default().into(),
        ApiKey::ShareGroupHeartbeat => ShareGroupHeartbeatRequest::default()
            .with_group_id(str_bytes(GROUP))
            .with_member_id(str_bytes("member"))
            .with_subscribed_topic_names(Some(vec![str_bytes(TOPIC)]))
            .into(),
        ApiKey::ShareFetch => ShareFetchRequest::default()
            .with_group_id(Some(str_bytes(GROUP)))
            .with_member_id(Some(str_bytes("member")))
            .into(),
        ApiKey::ShareAcknowledge => ShareAcknowledgeRequest::default()
            .with_group_id(Some(str_bytes(GROUP)))
            .with_member_id(Some(str_bytes("member")))
            .into(),
        ApiKey::ShareGroupDescribe => {
            ShareGroupDescribeRequest::default().with_group_ids(vec![str_bytes(GROUP)]).into()
        }
        ApiKey::DescribeShareGroupOffsets => {
            let group =
                DescribeShareGroupOffsetsRequestGroup::default().with_group_id(str_bytes(GROUP));
            DescribeShareGroupOffsetsRequest::default().with_groups(vec![group]).into()
        }
        ApiKey::AlterShareGroupOffsets => {
            AlterShareGroupOffsetsRequest::default().with_group_id(str_bytes(GROUP)).into()
        }
        ApiKey::DeleteShareGroupOffsets => {
            DeleteShareGroupOffsetsRequest::default().with_group_id(str_bytes(GROUP)).into()
        }
        ApiKey::InitializeShareGroupState => share_state(ShareStateOperation::Initialize),
        ApiKey::ReadShareGroupState => share_state(ShareStateOperation::Read),
        ApiKey::WriteShareGroupState => share_state(ShareStateOperation::Write),
        ApiKey::DeleteShareGroupState => share_state(ShareStateOperation::Delete),
        ApiKey::ReadShareGroupStateSummary => share_state(ShareStateOperation::ReadSummary),
        ApiKey::AlterConfigs => AlterConfigsRequest::default().into(),
        ApiKey::IncrementalAlterConfigs => IncrementalAlterConfigsRequest::default().into(),
        _ => return None,
    };
    encode_request(&header, &request, &mut bytes).unwrap();
    Some(bytes.freeze())
}

fn share_state(operation: ShareStateOperation) -> RequestKind {
    let partitions = vec![(TopicIdPartition::new(TopicId::from_u128(1), 0), ShareState::default())];
    (&ShareStateRequest { operation, group_id: GROUP.into(), partitions }).into()
}

fn add_partitions(version: i16) -> AddPartitionsToTxnRequest {
    let topic = AddPartitionsToTxnTopic::default().with_name(str_bytes(TOPIC));
    let (request, topics) =
        (AddPartitionsToTxnRequest::default(), vec![topic.with_partitions(vec![0])]);
    if version <= 3 {
        let request = request.with_v3_and_below_transactional_id(str_bytes(TRANSACTIONAL_ID));
        return request.with_v3_and_below_topics(topics);
    }
    let transaction = AddPartitionsToTxnTransaction::default().with_topics(topics);
    request.with_transactions(vec![transaction.with_transactional_id(str_bytes(TRANSACTIONAL_ID))])
}
