//! The topology descriptions of streams groups in a cluster.

use super::{OFFSETS, eventually};
use crate::coordinator::descriptions_topic;
use crate::internal::DESCRIPTIONS_TOPIC;
use crate::self_test::client::{Client, TestTopic};
use crate::tests::groups::streams::{ERROR_CODE_RANGE, call, contains, heartbeat};
use crate::tests::replication::cluster::{
    Cluster, Node, log_bytes, partition_change, topic_records, wait_until,
};
use crate::tests::replication::{BOTH_REPLICAS, TWO_BROKERS};
use bytes::Bytes;
use kafka_coordination::group::streams::TopologyDescription;
use kafka_coordination::metadata::record::{FeatureLevelRecord, RemoveTopicRecord};
use kafka_coordination::producer::RecordBatch;
use kafka_coordination::wire::streams::{
    DescribeRequest, DescriptionUpdateRequest, FEATURE, StreamsRequest,
};
use kafka_coordination::{ErrorCode, TopicId};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{DeleteGroupsRequest, GroupId, ListGroupsRequest};
use kafka_protocol::protocol::StrBytes;

const GROUP: &str = "words";
const DESCRIPTIONS: TestTopic =
    TestTopic { id: TopicId::from_u128(11), name: StrBytes::from_static_str(DESCRIPTIONS_TOPIC) };
const COMPACTED: &[(&str, &str)] = &[("cleanup.policy", "compact")];
const NO_LEADER: Option<i32> = Some(-1);

/// A description of subtopologies with 9,004 bytes each.
fn description(count: usize) -> TopologyDescription {
    let subtopologies = vec![("described".repeat(1_000), Vec::new()); count];
    TopologyDescription { subtopologies, global_stores: Vec::new() }
}

/// Starts two brokers. Broker 0 coordinates the group, which has one member.
async fn start(arguments: &[&[&str]]) -> (Cluster, Client) {
    let mut cluster = Cluster::start(arguments).await;
    let feature = FeatureLevelRecord { name: FEATURE.0.into(), feature_level: 1 };
    cluster.commit_metadata(&[feature.into()]);
    cluster.commit_metadata(&topic_records(&OFFSETS, BOTH_REPLICAS, &[]));
    cluster.nodes.iter_mut().for_each(Node::start_fetching);
    let mut client = cluster.nodes[0].client().await;
    assert_eq!(error_code(&mut client, heartbeat(GROUP, 0, 1)).await, 0);
    (cluster, client)
}

async fn error_code(client: &mut Client, request: StreamsRequest) -> i16 {
    i16::from_be_bytes(call(client, request).await.unwrap()[ERROR_CODE_RANGE].try_into().unwrap())
}

async fn push(client: &mut Client, description: TopologyDescription) -> i16 {
    let mut update = DescriptionUpdateRequest::default();
    (update.group_id, update.member_id) = (GROUP.into(), "member".into());
    update.description = description;
    error_code(client, StreamsRequest::TopologyDescriptionUpdate(update)).await
}

async fn describe(client: &mut Client) -> Bytes {
    let mut describe = DescribeRequest::default();
    (describe.group_ids, describe.include_topology_description) = (vec![GROUP.into()], true);
    call(client, StreamsRequest::Describe(describe)).await.unwrap()
}

async fn delete(client: &mut Client) -> i16 {
    let request = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(GROUP.into())]);
    client.call(2, &request).await.unwrap().results[0].error_code
}

/// Moves the coordinator to a broker, and waits until it is loaded.
async fn move_coordinator(cluster: &mut Cluster, id: u8) -> Client {
    let change = partition_change(&OFFSETS, Some(id.into()), BOTH_REPLICAS, BOTH_REPLICAS);
    cluster.commit_metadata(&change);
    let mut client = cluster.nodes[usize::from(id)].client().await;
    let list = ListGroupsRequest::default();
    eventually("the load", async || client.call(4, &list).await.unwrap().error_code == 0).await;
    client
}

/// Whether the last record of the group in a broker's replica has a value.
fn has_description(node: &Node) -> bool {
    let bytes = log_bytes(node.broker.topics().partition(DESCRIPTIONS_TOPIC, 0).unwrap());
    let (mut rest, mut has_value) = (&bytes[..], false);
    while let Ok((batch, after)) = RecordBatch::read_first(rest) {
        for record in batch.records().unwrap().map(Result::unwrap) {
            if record.key.unwrap().ends_with(GROUP.as_bytes()) {
                has_value = record.value.is_some();
            }
        }
        rest = after;
    }
    has_value
}

#[tokio::test]
async fn the_topic_is_created_like_the_offsets_topic() {
    let mut cluster = Cluster::start(TWO_BROKERS).await;
    let create = |cluster: &Cluster| {
        let configured =
            CreatableTopic::default().with_num_partitions(50).with_replication_factor(3);
        let topic = descriptions_topic(cluster.nodes[0].broker.topics().image(), configured);
        let min_isr = topic.configs.iter().find(|it| it.name.as_str() == "min.insync.replicas");
        (topic.num_partitions, topic.replication_factor, min_isr.and_then(|it| it.value.clone()))
    };
    assert_eq!(create(&cluster), (50, 3, None));
    cluster.commit_metadata(&topic_records(
        &OFFSETS,
        BOTH_REPLICAS,
        &[("min.insync.replicas", "2")],
    ));
    assert_eq!(create(&cluster), (1, 2, Some("2".into())));
}

#[tokio::test]
async fn the_first_describe_after_a_failover_waits_for_the_description_of_a_stopped_application() {
    let (mut cluster, mut client) = start(TWO_BROKERS).await;
    cluster.commit_metadata(&topic_records(&DESCRIPTIONS, BOTH_REPLICAS, COMPACTED));
    let largest = description((1 << 20) / 9_004);
    assert_eq!(push(&mut client, largest.clone()).await, 0);
    assert_eq!(error_code(&mut client, heartbeat(GROUP, -1, 1)).await, 0);

    let change = |leader| partition_change(&DESCRIPTIONS, leader, BOTH_REPLICAS, BOTH_REPLICAS);
    cluster.commit_metadata(&change(NO_LEADER));
    let mut client = move_coordinator(&mut cluster, 1).await;
    let elect = async {
        // The describe was sent first, and must not block this query while it waits.
        let list = ListGroupsRequest::default();
        cluster.nodes[1].client().await.call(4, &list).await.unwrap();
        cluster.commit_metadata(&change(Some(1)));
    };
    assert!(contains(&tokio::join!(describe(&mut client), elect).0, &largest.to_bytes()));
    assert!(cluster.nodes.iter().all(has_description));

    let mut client = move_coordinator(&mut cluster, 0).await;
    assert_eq!(delete(&mut client).await, 0);
    assert!(!cluster.nodes.iter().any(has_description));
}

#[tokio::test]
async fn a_description_is_stored_again_after_its_topic_was_deleted() {
    let (mut cluster, mut client) = start(TWO_BROKERS).await;
    cluster.commit_metadata(&topic_records(&DESCRIPTIONS, &[1, 0], COMPACTED));
    assert_eq!(push(&mut client, description(1)).await, 0);
    cluster.commit_metadata(&[RemoveTopicRecord { topic_id: DESCRIPTIONS.id }.into()]);
    assert!(!contains(&describe(&mut client).await, b"described"));

    let recreated = TestTopic { id: TopicId::from_u128(12), ..DESCRIPTIONS };
    cluster.commit_metadata(&topic_records(&recreated, &[1, 0], &[]));
    let failed = ErrorCode::StreamsTopologyDescriptionUpdateFailed.code();
    assert_eq!(push(&mut client, description(2)).await, failed, "the topic is not compacted");

    // With this config the leader compresses the coordinator's batches.
    let configs = [COMPACTED[0], ("compression.type", "gzip")];
    cluster.commit_metadata(&topic_records(&recreated, &[1, 0], &configs)[2..]);
    assert_eq!(push(&mut client, description(2)).await, 0);
    let mut client = move_coordinator(&mut cluster, 1).await;
    assert!(contains(&describe(&mut client).await, &description(2).to_bytes()));
}

#[tokio::test]
async fn the_next_coordinator_deletes_the_description_of_a_stalled_push() {
    let (mut cluster, mut client) = start(&[&["--stall-plugin", "after"], &[]]).await;
    cluster.commit_metadata(&topic_records(&DESCRIPTIONS, BOTH_REPLICAS, COMPACTED));
    let fail_over = async {
        wait_until("the write", || cluster.nodes.iter().all(has_description)).await;
        move_coordinator(&mut cluster, 1).await
    };
    let (code, mut client) = tokio::join!(push(&mut client, description(1)), fail_over);
    assert_eq!(code, ErrorCode::NotCoordinator.code());
    assert_eq!(error_code(&mut client, heartbeat(GROUP, -1, 1)).await, 0);
    assert_eq!(delete(&mut client).await, 0);
    assert!(!cluster.nodes.iter().any(has_description));
}
