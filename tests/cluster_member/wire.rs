//! Requests to the controller that the `conformance` tests do not cover, and corrupted responses.

use crate::large_cluster::{records, topic_id};
use crate::metadata_log::batch;
use bytes::{Bytes, BytesMut};
use kafka_coordination::lifecycle::{DirectoryAssignment, Heartbeat, kafka_features};
use kafka_coordination::metadata::{CoordinatorType, MetadataLoader};
use kafka_coordination::wire::cluster::{
    Call, ClusterView, ControllerConnection, forwarded_versions, internal_topic,
};
use kafka_coordination::wire::{MAX_AMPLIFICATION, WireError};
use kafka_coordination::{ErrorCode, LogDirectoryId, TopicIdPartition};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::assign_replicas_to_dirs_response::{
    DirectoryData, PartitionData, TopicData,
};
use kafka_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use kafka_protocol::messages::{
    AllocateProducerIdsResponse, ApiVersionsResponse, AssignReplicasToDirsRequest,
    AssignReplicasToDirsResponse, CreateTopicsRequest, CreateTopicsResponse, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable as _, Encodable, HeaderVersion};

/// A connection that has completed `ApiVersions` with a controller that supports only `api_key`, up
/// to `version`.
fn connection(api_key: i16, version: i16) -> ControllerConnection {
    let mut connection = ControllerConnection::new("");
    let api = ApiVersion::default().with_api_key(api_key).with_max_version(version);
    let call = connection.api_versions().unwrap();
    connection.set_versions(decode_response(
        &call,
        &ApiVersionsResponse::default().with_api_keys(vec![api]),
        3,
    ));
    connection
}

/// Decodes `response`, after checking that corrupted copies of it cause no panic and no large
/// allocation.
fn decode_response<T, R: Encodable + HeaderVersion>(
    call: &Call<T>,
    response: &R,
    version: i16,
) -> T {
    let id = i32::from_be_bytes(call.bytes()[4..8].try_into().unwrap());
    let mut bytes = BytesMut::new();
    ResponseHeader::default()
        .with_correlation_id(id)
        .encode(&mut bytes, R::header_version(version))
        .unwrap();
    response.encode(&mut bytes, version).unwrap();
    for at in 0..bytes.len() {
        for corruption in [&[0x7f, 0xff, 0xff, 0xff][..], &[0xff, 0xff, 0xff, 0xff, 0x07]] {
            let corrupted = Bytes::from([&bytes[..at], corruption, &bytes[at + 1..]].concat());
            let memory =
                allocation_counter::measure(|| assert!(call.decode(&corrupted).is_err() || at > 3));
            assert!(
                memory.bytes_max as usize <= MAX_AMPLIFICATION * corrupted.len() + 16_384,
                "{memory:?}"
            );
        }
    }
    call.decode(&bytes.freeze()).unwrap()
}

#[test]
fn an_internal_topic_is_created_in_every_version() {
    let topic = internal_topic(CoordinatorType::Transaction, 50, 3);
    assert_eq!((topic.name.as_str(), topic.configs.len()), ("__transaction_state", 5));
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    for version in forwarded_versions(19).unwrap() {
        let configs = (version >= 5).then(CreatableTopicConfigs::default).into_iter().collect();
        let result = CreatableTopicResult::default()
            .with_error_code(ErrorCode::InvalidReplicationFactor.code())
            .with_configs(Some(configs));
        let response = CreateTopicsResponse::default().with_topics(vec![result]);
        let call = connection(19, version).create_topics(&request).unwrap();
        assert_eq!(decode_response(&call, &response, version), response);
    }
}

#[test]
fn directory_assignments_are_grouped_and_failed_ones_are_returned() {
    let assignments = [(101, 1, 0), (100, 0, 0), (101, 1, 1)].map(|(directory, topic, index)| {
        DirectoryAssignment {
            directory: LogDirectoryId::from_u128(directory),
            partition: TopicIdPartition::new(topic_id(topic), index),
        }
    });
    let call = connection(73, 0).assign_replicas_to_dirs(7, 40, &assignments).unwrap();
    let request = AssignReplicasToDirsRequest::decode(&mut call.bytes().slice(11..), 0).unwrap();
    let sizes =
        request.directories.iter().map(|it| (it.id.as_u128(), it.topics[0].partitions.len()));
    assert!(sizes.eq([(100, 1), (101, 2)]));
    let failed = PartitionData::default()
        .with_partition_index(1)
        .with_error_code(ErrorCode::NotLeaderOrFollower.code());
    let topic = TopicData::default()
        .with_topic_id(topic_id(1).into())
        .with_partitions(vec![PartitionData::default(), failed]);
    let directory =
        DirectoryData::default().with_id(assignments[2].directory.into()).with_topics(vec![topic]);
    let response = AssignReplicasToDirsResponse::default().with_directories(vec![directory]);
    assert_eq!(
        decode_response(&call, &response, 0),
        Ok(vec![(assignments[2], ErrorCode::NotLeaderOrFollower)])
    );
}

#[test]
fn a_request_needs_a_common_version() {
    let mut connection = connection(67, 9);
    let error = connection.heartbeat(&Heartbeat::default()).unwrap_err();
    assert!(matches!(error, WireError::UnsupportedVersion { api_key: 63, .. }), "{error}");
    let call = connection.allocate_producer_ids(7, 40).unwrap();
    let response =
        AllocateProducerIdsResponse::default().with_error_code(ErrorCode::StaleBrokerEpoch.code());
    assert_eq!(decode_response(&call, &response, 0), Err(ErrorCode::StaleBrokerEpoch));
}

#[test]
fn api_versions_has_the_features_that_its_version_allows() {
    let mut loader = MetadataLoader::new();
    loader.load_batches(&batch(0, 1, &records(1, 1))).unwrap();
    let image = loader.publish().unwrap().image().clone();
    let view = ClusterView::new(&image, "A", "cluster");
    let features = |version| {
        let it = view.with_features(ApiVersionsResponse::default(), version, &kafka_features(), 1);
        (it.supported_features.len(), it.finalized_features.len(), it.finalized_features_epoch)
    };
    assert_eq!([2, 3, 4].map(features), [(0, 0, -1), (1, 2, 2), (7, 2, 2)]);
}
