//! The requests that change topics.

use crate::client::{error, text};
use crate::host::Host;
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::kafka_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest,
    DescribeConfigsRequest, DescribeProducersRequest, IncrementalAlterConfigsRequest,
    create_partitions_request::CreatePartitionsTopic,
    create_topics_request::{CreatableTopic, CreatableTopicConfig},
    delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic},
    describe_configs_request::DescribeConfigsResource,
    describe_producers_request::TopicRequest,
    incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
};
use kafka_coordination::wire::standalone::BrokerConfig;

pub(crate) const CREATE_TOPICS: i16 = 7;
pub(crate) const CREATE_PARTITIONS: i16 = 3;
pub(crate) const DELETE_TOPICS: i16 = 5;
pub(crate) const DELETE_RECORDS: i16 = 2;
/// The version of `IncrementalAlterConfigs`.
pub(crate) const ALTER_CONFIGS: i16 = 1;
/// The type of a config resource.
pub(crate) const TOPIC: i8 = 2;

pub(crate) fn create_topics(
    topic: &str,
    partitions: i32,
    configs: &[(&str, &str)],
) -> CreateTopicsRequest {
    let config = |&(name, value)| {
        CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
    };
    let topic = CreatableTopic::default()
        .with_name(text(topic))
        .with_num_partitions(partitions)
        .with_replication_factor(1)
        .with_configs(configs.iter().map(config).collect());
    CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(60_000)
}

pub(crate) fn create_partitions(topic: &str, count: i32) -> CreatePartitionsRequest {
    let topic = CreatePartitionsTopic::default().with_name(text(topic)).with_count(count);
    let topics = vec![topic.with_assignments(None)];
    CreatePartitionsRequest::default().with_topics(topics).with_timeout_ms(60_000)
}

pub(crate) fn delete_topics(topic: &str) -> DeleteTopicsRequest {
    DeleteTopicsRequest::default().with_topic_names(vec![text(topic)]).with_timeout_ms(60_000)
}

pub(crate) fn delete_records(topic: &str, partition: i32, offset: i64) -> DeleteRecordsRequest {
    let partition = DeleteRecordsPartition::default().with_partition_index(partition);
    let partitions = vec![partition.with_offset(offset)];
    let topic = DeleteRecordsTopic::default().with_name(text(topic)).with_partitions(partitions);
    DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(60_000)
}

pub(crate) fn set_configs(topic: &str, configs: &[(&str, &str)]) -> IncrementalAlterConfigsRequest {
    let config = |&(name, value)| {
        AlterableConfig::default().with_name(text(name)).with_value(Some(text(value)))
    };
    let resource = AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text(topic))
        .with_configs(configs.iter().map(config).collect());
    IncrementalAlterConfigsRequest::default().with_resources(vec![resource])
}

pub(crate) fn describe_producers(topic: &str, partitions: &[i32]) -> DescribeProducersRequest {
    let topic = TopicRequest::default().with_name(text(topic));
    let topics = vec![topic.with_partition_indexes(partitions.into())];
    DescribeProducersRequest::default().with_topics(topics)
}

impl Host {
    /// The configs that are set for a topic, each as `NAME=VALUE`.
    pub(crate) fn own_configs(&mut self, topic: &str) -> Vec<String> {
        const TOPIC_CONFIG: i8 = 1;
        let resource = DescribeConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text(topic))
            .with_configuration_keys(None);
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        let result = self.request(4, request).results.remove(0);
        assert_eq!(error(result.error_code), ErrorCode::None);
        let own = result.configs.into_iter().filter(|it| it.config_source == TOPIC_CONFIG);
        own.map(|it| format!("{}={}", it.name, it.value.unwrap())).collect()
    }

    /// A broker with the topic `orders`, which has two partitions. No storage request is recorded yet.
    pub(crate) fn with_orders(config: BrokerConfig) -> Self {
        let mut host = Self::new(config);
        host.add_topic("orders", 2, &[]);
        host.requests.clear();
        host
    }

    pub(crate) fn add_topic(&mut self, topic: &str, partitions: i32, configs: &[(&str, &str)]) {
        let response = self.request(CREATE_TOPICS, create_topics(topic, partitions, configs));
        assert_eq!(error(response.topics[0].error_code), ErrorCode::None);
    }

    pub(crate) fn grow_topic(&mut self, topic: &str, partitions: i32) {
        let response = self.request(CREATE_PARTITIONS, create_partitions(topic, partitions));
        assert_eq!(error(response.results[0].error_code), ErrorCode::None);
    }

    pub(crate) fn remove_topic(&mut self, topic: &str) {
        let response = self.request(DELETE_TOPICS, delete_topics(topic));
        assert_eq!(error(response.responses[0].error_code), ErrorCode::None);
    }

    pub(crate) fn remove_records(&mut self, topic: &str, partition: i32, offset: i64) {
        let response = self.request(DELETE_RECORDS, delete_records(topic, partition, offset));
        assert_eq!(error(response.topics[0].partitions[0].error_code), ErrorCode::None);
    }
}
