//! A host that serves the admin APIs of topics with `wire::dispatch`.

use crate::coordinators::name;
use kafka_coordination::log::{ConfigDefinition, LogConfig};
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::wire::dispatch::{Context, TopicAdmin, check_api_versions, delete_records};
use kafka_coordination::{ErrorCode, TopicId, TopicName};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::{
    ApiVersionsRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsRequest,
    DeleteTopicsRequest, RequestHeader,
};
use std::collections::BTreeMap;

const ORDERS: TopicId = TopicId::from_u128(7);

/// It has room for one topic.
#[derive(Default)]
struct Topics(Option<(String, i32)>);

impl TopicAdmin for Topics {
    fn node_id(&self) -> i32 {
        1
    }

    fn default_partitions(&self) -> i32 {
        3
    }

    fn default_config(&self, _: &ConfigDefinition) -> Option<String> {
        None
    }

    fn find_topic(&self, name: &str) -> Option<(TopicId, i32)> {
        self.0.as_ref().filter(|it| it.0 == name).map(|it| (ORDERS, it.1))
    }

    fn topic_name(&self, id: TopicId) -> Option<TopicName> {
        self.0.as_ref().filter(|_| id == ORDERS).map(|it| it.0.as_str().into())
    }

    fn colliding_topic(&self, name: &str) -> Option<TopicName> {
        let collides = |it: &&(String, i32)| it.0.replace('.', "_") == name.replace('.', "_");
        self.0.as_ref().filter(collides).map(|it| it.0.as_str().into())
    }

    fn add_topic(
        &mut self,
        name: &str,
        partitions: i32,
        _: &BTreeMap<String, String>,
        validate_only: bool,
    ) -> Result<TopicId, (ErrorCode, String)> {
        if self.0.is_some() {
            return Err((ErrorCode::PolicyViolation, "there is a topic already".into()));
        }
        if !validate_only {
            self.0 = Some((name.into(), partitions));
        }
        Ok(ORDERS)
    }

    fn add_partitions(
        &mut self,
        _: TopicId,
        count: i32,
        validate_only: bool,
    ) -> Result<(), (ErrorCode, String)> {
        if let Some(topic) = self.0.as_mut().filter(|_| !validate_only) {
            topic.1 = count;
        }
        Ok(())
    }

    fn remove_topic(&mut self, _: TopicId) -> Result<(), (ErrorCode, String)> {
        self.0 = None;
        Ok(())
    }
}

#[test]
fn a_topic_is_created_grown_and_deleted() {
    let (header, image) =
        (RequestHeader::default().with_request_api_version(3), ClusterImage::new());
    let context = Context::new(&header, [127, 0, 0, 1].into(), &image, 1, 1);
    let mut topics = Topics::default();
    let mut create = |topic| {
        let topic = CreatableTopic::default().with_name(name(topic));
        let topic = topic.with_num_partitions(2).with_replication_factor(1);
        let request = CreateTopicsRequest::default().with_topics(vec![topic]);
        topics.create_topics(&request, &context).topics[0].error_code
    };
    assert_eq!(create("orders"), 0);
    assert_eq!(create("orders"), ErrorCode::TopicAlreadyExists.code());
    assert_eq!(create("payments"), ErrorCode::PolicyViolation.code());

    let topic = CreatePartitionsTopic::default().with_name(name("orders"));
    let topic = topic.with_count(5).with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![topic]);
    assert_eq!(topics.create_partitions(&request, &context).results[0].error_code, 0);
    assert_eq!(topics.find_topic("orders"), Some((ORDERS, 5)));

    let request = DeleteTopicsRequest::default().with_topic_names(vec![name("orders")]);
    assert_eq!(topics.delete_topics(&request, &context).responses[0].error_code, 0);
    assert_eq!(topics.find_topic("orders"), None);
}

#[test]
fn records_are_deleted_up_to_the_high_watermark() {
    let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(1));
    delta.create_topic(ORDERS, "orders").add_partition(ORDERS, 0, &[1]);
    image.apply(&delta).unwrap();
    let header = RequestHeader::default();
    let context = Context::new(&header, [127, 0, 0, 1].into(), &image, 1, 1);
    let partitions = vec![DeleteRecordsPartition::default().with_offset(-1)];
    let topic = DeleteRecordsTopic::default().with_name(name("orders")).with_partitions(partitions);
    let request = DeleteRecordsRequest::default().with_topics(vec![topic]);
    let response = delete_records(request, &context, |_, _, offset| {
        LogConfig::default().deletion_offset(offset, 10)
    });
    assert_eq!(response.topics[0].partitions[0].low_watermark, 10);
}

#[test]
fn a_client_must_name_its_software() {
    let unnamed = ApiVersionsRequest::default();
    assert_eq!(check_api_versions(&unnamed, 3, "cluster", 1), Err(ErrorCode::InvalidRequest));
    let named =
        unnamed.with_client_software_name(name("a")).with_client_software_version(name("1"));
    assert_eq!(check_api_versions(&named, 3, "cluster", 1), Ok(()));
}
