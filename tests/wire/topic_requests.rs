//! Requests about the configs, partitions, records and log directories of topics, with every field
//! set.

use crate::sample_requests::{str_bytes, topic};
use kafka_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterReplicaLogDirsRequest, ApiKey, DeleteRecordsRequest,
    DescribeConfigsRequest, DescribeLogDirsRequest, DescribeTopicPartitionsRequest,
    IncrementalAlterConfigsRequest, ListConfigResourcesRequest, RequestKind, alter_configs_request,
    incremental_alter_configs_request,
};

/// The config resource type of a topic.
const TOPIC: i8 = 2;

pub(crate) fn sample_request(key: ApiKey, version: i16) -> RequestKind {
    match key {
        ApiKey::DescribeConfigs => RequestKind::DescribeConfigs(describe_configs(version)),
        ApiKey::AlterConfigs => RequestKind::AlterConfigs(alter_configs()),
        ApiKey::IncrementalAlterConfigs => {
            RequestKind::IncrementalAlterConfigs(incremental_alter_configs())
        }
        ApiKey::DeleteRecords => RequestKind::DeleteRecords(delete_records()),
        ApiKey::DescribeTopicPartitions => {
            RequestKind::DescribeTopicPartitions(describe_partitions())
        }
        ApiKey::DescribeLogDirs => RequestKind::DescribeLogDirs(describe_log_dirs()),
        ApiKey::AlterReplicaLogDirs => RequestKind::AlterReplicaLogDirs(alter_replica_log_dirs()),
        ApiKey::ListConfigResources => {
            let types = if version >= 1 { vec![TOPIC] } else { Vec::new() };
            ListConfigResourcesRequest::default().with_resource_types(types).into()
        }
        other => panic!("{other:?} is not about topics"),
    }
}

fn describe_configs(version: i16) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(str_bytes("foo"))
        .with_configuration_keys(Some(vec![str_bytes("retention.ms"), str_bytes("segment.bytes")]));
    DescribeConfigsRequest::default()
        .with_resources(vec![resource.clone(), resource.with_configuration_keys(None)])
        .with_include_synonyms(true)
        .with_include_documentation(version >= 3)
}

fn alter_configs() -> AlterConfigsRequest {
    use alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let config = AlterableConfig::default().with_name(str_bytes("retention.ms"));
    let configs = vec![config.clone().with_value(Some(str_bytes("1"))), config.with_value(None)];
    let resource = AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(str_bytes("foo"))
        .with_configs(configs);
    AlterConfigsRequest::default().with_resources(vec![resource]).with_validate_only(true)
}

fn incremental_alter_configs() -> IncrementalAlterConfigsRequest {
    use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let config = AlterableConfig::default().with_name(str_bytes("retention.ms"));
    let set = config.clone().with_value(Some(str_bytes("1")));
    let resource = AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(str_bytes("foo"))
        .with_configs(vec![set, config.with_config_operation(1).with_value(None)]);
    IncrementalAlterConfigsRequest::default()
        .with_resources(vec![resource])
        .with_validate_only(true)
}

fn delete_records() -> DeleteRecordsRequest {
    let partition = DeleteRecordsPartition::default().with_partition_index(1).with_offset(12);
    let topic = DeleteRecordsTopic::default()
        .with_name(topic("foo"))
        .with_partitions(vec![partition.clone(), partition]);
    DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(1_000)
}

fn describe_partitions() -> DescribeTopicPartitionsRequest {
    let topics = ["foo", "bar"].map(|name| TopicRequest::default().with_name(topic(name)));
    let cursor = Cursor::default().with_topic_name(topic("foo")).with_partition_index(3);
    DescribeTopicPartitionsRequest::default()
        .with_topics(topics.to_vec())
        .with_response_partition_limit(100)
        .with_cursor(Some(cursor))
}

fn describe_log_dirs() -> DescribeLogDirsRequest {
    let topic =
        DescribableLogDirTopic::default().with_topic(topic("foo")).with_partitions(vec![1, 2]);
    DescribeLogDirsRequest::default().with_topics(Some(vec![topic]))
}

fn alter_replica_log_dirs() -> AlterReplicaLogDirsRequest {
    let topic =
        AlterReplicaLogDirTopic::default().with_name(topic("foo")).with_partitions(vec![1, 2]);
    let dir = AlterReplicaLogDir::default().with_path(str_bytes("/data")).with_topics(vec![topic]);
    AlterReplicaLogDirsRequest::default().with_dirs(vec![dir])
}
