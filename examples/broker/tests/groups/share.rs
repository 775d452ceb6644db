//! A share group on a single node: its configs, its assignment, its start offset and its deletion.

use crate::args::Args;
use crate::self_test::TestBroker;
use crate::self_test::client::{Client, batch};
use crate::tests::configs::alter;
use clap::Parser;
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteGroupsRequest, DescribeShareGroupOffsetsRequest, GroupId,
    ShareGroupHeartbeatRequest, TopicName,
};

const GROUP_RESOURCE: i8 = 32;

fn group_id() -> GroupId {
    GroupId("workers".into())
}

/// The start offset of the group in partition 0 of `jobs`.
async fn start_offset(client: &mut Client) -> Option<i64> {
    let group = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(group_id());
    let request =
        DescribeShareGroupOffsetsRequest::default().with_groups(vec![group.with_topics(None)]);
    let group = client.call(0, &request).await.unwrap().groups.remove(0);
    assert_eq!(group.error_code, 0);
    group.topics.first().map(|it| it.partitions[0].start_offset)
}

#[tokio::test]
async fn a_share_group_has_its_configs_and_its_offset_until_it_is_deleted() {
    let configs =
        ["max.size=1", "heartbeat.interval.ms=6000"].map(|it| format!("--config=group.share.{it}"));
    let args = Args::parse_from(["broker"].into_iter().chain(configs.iter().map(String::as_str)));
    let (test_broker, _) = TestBroker::start(args).await.unwrap();
    let client = &mut Client::connect(test_broker.address).await.unwrap();
    let topic = client.create("jobs", 1).await.unwrap();
    client.produce(&topic, 0, batch(&[1, 2, 3, 4, 5], 1).unwrap()).await.unwrap();

    let partition = AlterShareGroupOffsetsRequestPartition::default().with_start_offset(2);
    let jobs = TopicName("jobs".into());
    let topic = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(jobs.clone());
    let request = AlterShareGroupOffsetsRequest::default()
        .with_group_id(group_id())
        .with_topics(vec![topic.with_partitions(vec![partition])]);
    let response = client.call(0, &request).await.unwrap();
    assert_eq!((response.error_code, response.responses[0].partitions[0].error_code), (0, 0));
    assert_eq!(start_offset(client).await, Some(2));

    let join = ShareGroupHeartbeatRequest::default()
        .with_group_id(group_id())
        .with_member_id("first".into())
        .with_subscribed_topic_names(Some(vec![jobs]));
    let joined = client.call(1, &join).await.unwrap();
    assert_eq!(joined.heartbeat_interval_ms, 6_000);
    assert_eq!(joined.assignment.unwrap().topic_partitions[0].partitions, [0]);
    let second = client.call(1, &join.clone().with_member_id("second".into())).await.unwrap();
    assert_eq!(second.error_code, ErrorCode::GroupMaxSizeReached.code());
    let change = [("share.heartbeat.interval.ms", 0, Some("7000"))];
    assert_eq!(alter(client, 1, (GROUP_RESOURCE, "workers"), &change, false).await.unwrap(), 0);
    assert_eq!(client.call(1, &join).await.unwrap().heartbeat_interval_ms, 7_000);

    let delete = DeleteGroupsRequest::default().with_groups_names(vec![group_id()]);
    let response = client.call(2, &delete).await.unwrap();
    assert_eq!(response.results[0].error_code, ErrorCode::NonEmptyGroup.code());
    assert_eq!(client.call(1, &join.with_member_epoch(-1)).await.unwrap().error_code, 0);
    assert_eq!(client.call(2, &delete).await.unwrap().results[0].error_code, 0);
    assert_eq!(start_offset(client).await, None);
}
