//! `ApiVersions`, `Metadata` and the admin APIs. The expected messages are those in Kafka's source.

mod alter_configs;
mod authorization;
mod configs;
mod limits;
mod queued;
mod replicas;
mod topics;
mod versions;

use crate::client::{error, text};
use crate::host::Host;
use crate::topic_client::TOPIC;
use kafka_coordination::wire::kafka_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteRecordsResponse,
    DeleteTopicsRequest, DescribeConfigsRequest, MetadataRequest,
    create_partitions_request::CreatePartitionsTopic,
    create_topics_request::{CreatableTopic, CreatableTopicConfig},
    delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic},
    delete_topics_request::DeleteTopicState,
    describe_configs_request::DescribeConfigsResource,
    metadata_request::MetadataRequestTopic,
};
use kafka_coordination::wire::kafka_protocol::protocol::StrBytes;
use kafka_coordination::{ErrorCode, TopicId};

/// The other types of config resources.
const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;

fn topic(name: &str, partitions: i32) -> CreatableTopic {
    let topic = CreatableTopic::default().with_name(text(name));
    topic.with_num_partitions(partitions).with_replication_factor(-1)
}

fn configured(name: &str, configs: &[(&str, &str)]) -> CreatableTopic {
    let config = |&(name, value): &(&str, &str)| {
        CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
    };
    topic(name, 1).with_configs(configs.iter().map(config).collect())
}

fn create(topics: impl IntoIterator<Item = CreatableTopic>) -> CreateTopicsRequest {
    CreateTopicsRequest::default().with_topics(topics.into_iter().collect())
}

fn grow(name: &str, count: i32) -> CreatePartitionsRequest {
    let topic = CreatePartitionsTopic::default().with_name(text(name)).with_count(count);
    CreatePartitionsRequest::default().with_topics(vec![topic.with_assignments(None)])
}

/// A request of version 6, with the name or the id of each topic.
fn delete_each(topics: &[(Option<&str>, TopicId)]) -> DeleteTopicsRequest {
    let topic = |&(name, id): &(Option<&str>, TopicId)| {
        DeleteTopicState::default().with_name(name.map(text)).with_topic_id(id.into())
    };
    DeleteTopicsRequest::default().with_topics(topics.iter().map(topic).collect())
}

fn delete(name: &str) -> DeleteTopicsRequest {
    delete_each(&[(Some(name), TopicId::ZERO)])
}

fn delete_records(name: &str, index: i32, offset: i64) -> DeleteRecordsRequest {
    let partition = DeleteRecordsPartition::default().with_partition_index(index);
    let topic = DeleteRecordsTopic::default().with_name(text(name));
    let topic = topic.with_partitions(vec![partition.with_offset(offset)]);
    DeleteRecordsRequest::default().with_topics(vec![topic])
}

fn low_watermark(response: &DeleteRecordsResponse) -> Result<i64, ErrorCode> {
    let partition = &response.topics[0].partitions[0];
    if partition.error_code == 0 {
        return Ok(partition.low_watermark);
    }
    assert_eq!(partition.low_watermark, -1);
    Err(error(partition.error_code))
}

fn describe(resources: &[(i8, &str)]) -> DescribeConfigsRequest {
    let resource = |&(kind, name): &(i8, &str)| {
        let resource = DescribeConfigsResource::default().with_resource_type(kind);
        resource.with_resource_name(text(name)).with_configuration_keys(None)
    };
    DescribeConfigsRequest::default().with_resources(resources.iter().map(resource).collect())
}

/// A code and its message, which is empty if there is none.
fn outcome(code: i16, message: Option<&StrBytes>) -> (ErrorCode, String) {
    (error(code), message.map(ToString::to_string).unwrap_or_default())
}

/// The error of each topic of a `Metadata` request that may create them, in the order of their names.
fn auto_create(host: &mut Host, names: &[&str]) -> Vec<ErrorCode> {
    let topics = names.iter().map(|it| MetadataRequestTopic::default().with_name(Some(text(it))));
    let request = MetadataRequest::default().with_topics(Some(topics.collect()));
    host.request(12, request).topics.iter().map(|it| error(it.error_code)).collect()
}

/// Creates a topic, and returns its id.
#[track_caller]
fn add(host: &mut Host, topic: CreatableTopic) -> TopicId {
    let result = host.request(7, create([topic])).topics.remove(0);
    assert_eq!(error(result.error_code), ErrorCode::None);
    result.topic_id.into()
}

fn try_add(host: &mut Host, topic: CreatableTopic) -> (ErrorCode, String) {
    let result = host.request(7, create([topic])).topics.remove(0);
    outcome(result.error_code, result.error_message.as_ref())
}

fn try_grow(host: &mut Host, request: CreatePartitionsRequest) -> (ErrorCode, String) {
    let results = host.request(3, request).results;
    assert_eq!(results.len(), 1);
    outcome(results[0].error_code, results[0].error_message.as_ref())
}

/// Each topic as `NAME:PARTITIONS`.
fn listing(host: &mut Host) -> Vec<String> {
    let topics = host.request(12, MetadataRequest::default().with_topics(None)).topics;
    topics.into_iter().map(|it| format!("{}:{}", *it.name.unwrap(), it.partitions.len())).collect()
}
