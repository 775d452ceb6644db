//! Sample requests about configs, records and log directories, which `malformed` mutates.

use super::client::encode;
use super::malformed::{Sample, name};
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
    AlterConfigsRequest, AlterReplicaLogDirsRequest, DeleteRecordsRequest, DescribeConfigsRequest,
    DescribeLogDirsRequest, DescribeTopicPartitionsRequest, IncrementalAlterConfigsRequest,
    ListConfigResourcesRequest, alter_configs_request, incremental_alter_configs_request,
};
use std::ops::RangeInclusive;

const TOPIC_RESOURCE: i8 = 2;

pub(super) fn samples() -> [(&'static str, RangeInclusive<i16>, Sample); 8] {
    [
        ("DescribeConfigs", 1..=4, |version| {
            let resource = DescribeConfigsResource::default()
                .with_resource_type(TOPIC_RESOURCE)
                .with_resource_name(name())
                .with_configuration_keys(Some(vec![name()]));
            let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
            Ok(encode(version, 1, &request)?.into())
        }),
        ("AlterConfigs", 0..=2, |version| {
            let config = alter_configs_request::AlterableConfig::default()
                .with_name(name())
                .with_value(Some(name()));
            let resource = alter_configs_request::AlterConfigsResource::default()
                .with_resource_type(TOPIC_RESOURCE)
                .with_resource_name(name())
                .with_configs(vec![config]);
            let request = AlterConfigsRequest::default().with_resources(vec![resource]);
            Ok(encode(version, 1, &request)?.into())
        }),
        ("IncrementalAlterConfigs", 0..=1, |version| {
            let config = incremental_alter_configs_request::AlterableConfig::default()
                .with_name(name())
                .with_value(Some(name()));
            let resource = incremental_alter_configs_request::AlterConfigsResource::default()
                .with_resource_type(TOPIC_RESOURCE)
                .with_resource_name(name())
                .with_configs(vec![config]);
            let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
            Ok(encode(version, 1, &request)?.into())
        }),
        ("DeleteRecords", 0..=2, |version| {
            let topic = DeleteRecordsTopic::default()
                .with_name(name().into())
                .with_partitions(vec![DeleteRecordsPartition::default()]);
            let request = DeleteRecordsRequest::default().with_topics(vec![topic]);
            Ok(encode(version, 1, &request)?.into())
        }),
        ("DescribeLogDirs", 1..=4, |version| {
            let topic = DescribableLogDirTopic::default()
                .with_topic(name().into())
                .with_partitions(vec![0]);
            let request = DescribeLogDirsRequest::default().with_topics(Some(vec![topic]));
            Ok(encode(version, 1, &request)?.into())
        }),
        ("AlterReplicaLogDirs", 1..=2, |version| {
            let topic = AlterReplicaLogDirTopic::default()
                .with_name(name().into())
                .with_partitions(vec![0]);
            let dir = AlterReplicaLogDir::default().with_path(name()).with_topics(vec![topic]);
            let request = AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]);
            Ok(encode(version, 1, &request)?.into())
        }),
        ("ListConfigResources", 1..=1, |version| {
            let request =
                ListConfigResourcesRequest::default().with_resource_types(vec![TOPIC_RESOURCE]);
            Ok(encode(version, 1, &request)?.into())
        }),
        ("DescribeTopicPartitions", 0..=0, |version| {
            let topic = TopicRequest::default().with_name(name().into());
            let request = DescribeTopicPartitionsRequest::default()
                .with_topics(vec![topic])
                .with_cursor(Some(Cursor::default().with_topic_name(name().into())));
            Ok(encode(version, 1, &request)?.into())
        }),
    ]
}
