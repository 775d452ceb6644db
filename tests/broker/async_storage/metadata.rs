//! `Metadata` of a host that is no member of a cluster.

use super::host::{ORDERS, image, with_context};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::dispatch::{Operation, Resource, metadata};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, TopicName};

#[test]
fn metadata_has_the_owners_and_only_what_the_client_may_see_or_create() {
    let image = image();
    let authorizer = |operation, resource: Resource<'_>| match resource {
        Resource::Topic("secret") | Resource::Cluster => false,
        Resource::Topic("fixed") => operation == Operation::Describe,
        _ => true,
    };
    let topics = ["fixed", "new", ORDERS, "secret", "new"]
        .map(|name| MetadataRequestTopic::default().with_name(Some(TopicName(name.into()))));
    let request = MetadataRequest::default().with_topics(Some(topics.into()));
    let (response, to_create) = with_context(12, |context| {
        let (context, brokers) = (context.with_authorizer(&authorizer), [(3, "a", 1), (2, "b", 2)]);
        metadata(&request, &context, "id", &brokers, image.topics(), |_, it| {
            (it == 0).then_some((2, 7))
        })
    });
    assert_eq!((*response.controller_id, response.brokers.len()), (3, 2));
    assert_eq!(to_create, ["new".into()] as [kafka_coordination::TopicName; 1]);
    let codes = response.topics.iter().map(|it| ErrorCode::from_code(it.error_code).unwrap());
    let denied = ErrorCode::TopicAuthorizationFailed;
    assert!(codes.eq([denied, ErrorCode::UnknownTopicOrPartition, ErrorCode::None, denied]));
    let orders = &response.topics[2];
    assert_eq!(orders.topic_id.as_u128(), 1);
    let partitions = orders.partitions.iter();
    let partitions =
        partitions.map(|it| (it.error_code, *it.leader_id, it.leader_epoch, it.isr_nodes.len()));
    assert!(partitions.eq([(0, 2, 7, 1), (ErrorCode::LeaderNotAvailable.code(), -1, -1, 0)]));
}
