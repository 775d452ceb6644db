//! The client's requests about its topic, and about groups.

use super::client::{Client, name, succeeded};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::kafka_protocol::messages;
use messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use messages::metadata_request::MetadataRequestTopic;
use messages::metadata_response::MetadataResponseTopic;
use messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use messages::offset_fetch_request::OffsetFetchRequestTopic;
use messages::{
    CreateTopicsRequest, DeleteRecordsRequest, ListOffsetsRequest, MetadataRequest,
    OffsetCommitRequest, OffsetFetchRequest,
};

const EARLIEST: i64 = -2;

impl Client {
    pub(super) async fn create_topic(&mut self, partitions: i32) {
        self.create_topic_with(partitions, &[]).await;
    }

    pub(super) async fn create_topic_with(&mut self, partitions: i32, configs: &[(&str, i64)]) {
        let configs = configs.iter().map(|(config, value)| {
            let value = name(&value.to_string());
            CreatableTopicConfig::default().with_name(name(config)).with_value(Some(value))
        });
        let topic = CreatableTopic::default()
            .with_name(name(self.topic))
            .with_num_partitions(partitions)
            .with_replication_factor(1)
            .with_configs(configs.collect());
        let request = CreateTopicsRequest::default().with_topics(vec![topic]);
        let code = self.call(4, &request, |it| Some(it.topics[0].error_code)).await;
        assert!(code == 0 || code == ErrorCode::TopicAlreadyExists.code(), "{code}");
    }

    /// The topic must exist.
    pub(super) async fn describe_topic(&mut self) -> MetadataResponseTopic {
        let topic = MetadataRequestTopic::default().with_name(Some(name(self.topic)));
        let request = MetadataRequest::default()
            .with_topics(Some(vec![topic]))
            .with_allow_auto_topic_creation(false);
        let topic = self.call(12, &request, Some).await.topics.remove(0);
        assert_eq!(topic.error_code, 0, "{}", self.topic);
        topic
    }

    /// The cluster id, and all topics.
    pub(super) async fn describe_cluster(&mut self) -> (String, Vec<MetadataResponseTopic>) {
        let response = self.call(12, &MetadataRequest::default().with_topics(None), Some).await;
        (response.cluster_id.unwrap().to_string(), response.topics)
    }

    /// Returns the new log start offset.
    pub(super) async fn delete_records(&mut self, partition: i32, offset: i64) -> i64 {
        let partition =
            DeleteRecordsPartition::default().with_partition_index(partition).with_offset(offset);
        let topic = DeleteRecordsTopic::default().with_name(name(self.topic));
        let request = DeleteRecordsRequest::default()
            .with_topics(vec![topic.with_partitions(vec![partition])])
            .with_timeout_ms(30_000);
        self.call(2, &request, |it| {
            let partition = &it.topics[0].partitions[0];
            succeeded(partition.error_code).then_some(partition.low_watermark)
        })
        .await
    }

    pub(super) async fn start_offset(&mut self, partition: i32) -> i64 {
        let partition = ListOffsetsPartition::default().with_partition_index(partition);
        let topic = ListOffsetsTopic::default()
            .with_name(name(self.topic))
            .with_partitions(vec![partition.with_timestamp(EARLIEST)]);
        let request =
            ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
        self.call(7, &request, |it| {
            let partition = &it.topics[0].partitions[0];
            succeeded(partition.error_code).then_some(partition.offset)
        })
        .await
    }

    /// Commits the offset of a group in partition 0.
    pub(super) async fn commit_offset(&mut self, group: &str, offset: i64, metadata: &str) {
        let partition = OffsetCommitRequestPartition::default()
            .with_committed_offset(offset)
            .with_committed_metadata(Some(name(metadata)));
        let topic = OffsetCommitRequestTopic::default().with_name(name(self.topic));
        let request = OffsetCommitRequest::default()
            .with_group_id(name(group))
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        self.call(8, &request, |it| succeeded(it.topics[0].partitions[0].error_code).then_some(()))
            .await;
    }

    /// The stable offset of a group in partition 0.
    pub(super) async fn committed_offset(&mut self, group: &str) -> i64 {
        let topic = OffsetFetchRequestTopic::default()
            .with_name(name(self.topic))
            .with_partition_indexes(vec![0]);
        let request = OffsetFetchRequest::default()
            .with_group_id(name(group))
            .with_topics(Some(vec![topic]))
            .with_require_stable(true);
        self.call(7, &request, |it| {
            let partition =
                it.topics.first().filter(|_| succeeded(it.error_code))?.partitions.first()?;
            succeeded(partition.error_code).then_some(partition.committed_offset)
        })
        .await
    }
}

/// Otherwise `DescribeConfigs` reports it as a config of the broker, and tools print it for each topic.
#[test]
fn a_retention_size_is_a_default_of_topics_only_with_its_flag() {
    let default = |flags: &[&str]| {
        let args = <crate::Args as clap::Parser>::parse_from(["diskless"].iter().chain(flags));
        crate::config(&args, args.listen, 1).broker.topic_defaults.remove("retention.bytes")
    };
    assert_eq!(default(&[]), None);
    assert_eq!(default(&["--retention-bytes", "7"]).as_deref(), Some("7"));
}

#[test]
fn topics_are_created_on_request_unless_the_flag_turns_that_off() {
    let creates = |flags: &[&str]| {
        let args = <crate::Args as clap::Parser>::try_parse_from(["diskless"].iter().chain(flags));
        args.ok().map(|args| crate::config(&args, args.listen, 1).broker.auto_create_topics)
    };
    assert_eq!(creates(&[]), Some(true));
    for (value, expected) in [("on", Some(true)), ("off", Some(false)), ("yes", None)] {
        assert_eq!(creates(&["--auto-create", value]), expected);
    }
}
