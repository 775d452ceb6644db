//! Share consumers of a partition whose leader moves.

use super::cluster::{Cluster, partition_change, topic_records, wait_until};
use super::{BOTH_REPLICAS, TWO_BROKERS};
use crate::internal::SHARE_STATE_TOPIC;
use crate::self_test::client::{TestTopic, batch};
use crate::tests::share_fetch::{ACCEPT, Member, REJECT};
use crate::tests::share_state::call;
use kafka_coordination::broker::ShareStateOperation::Initialize;
use kafka_coordination::metadata::record::{ConfigRecord, FeatureLevelRecord, Secret};
use kafka_coordination::{ErrorCode, TopicId};
use kafka_protocol::protocol::StrBytes;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const SHARE_STATE: TestTopic =
    TestTopic { id: TopicId::from_u128(11), name: StrBytes::from_static_str(SHARE_STATE_TOPIC) };
const QUEUE: TestTopic =
    TestTopic { id: TopicId::from_u128(12), name: StrBytes::from_static_str("dlq.orders") };

#[tokio::test]
async fn a_new_leader_delivers_what_a_share_group_has_not_finished() {
    // Broker 0 leads the topic. Broker 1 has its share coordinator and its dead-letter queue.
    let mut cluster = Cluster::start(TWO_BROKERS).await;
    let level = FeatureLevelRecord { name: "share.version".into(), feature_level: 2 };
    let queue = ConfigRecord {
        resource_type: 32,
        resource_name: "g".into(),
        name: "errors.deadletterqueue.topic.name".into(),
        value: Secret(Some("dlq.orders".into())),
    };
    cluster.commit_metadata(&[level.into(), queue.into()]);
    let topic = cluster.create(BOTH_REPLICAS, &[]);
    let enable = [("errors.deadletterqueue.group.enable", "true")];
    cluster.commit_metadata(&topic_records(&QUEUE, &[1], &enable));
    cluster.commit_metadata(&topic_records(&SHARE_STATE, &[1], &[]));
    for node in &mut cluster.nodes {
        node.start_fetching();
    }
    let mut coordinator = cluster.nodes[1].client().await;
    let initialize = async {
        while call(&mut coordinator, Initialize, &topic, &[]).await.is_err() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(60), initialize).await.expect("the coordinator loads");
    cluster.nodes[0]
        .client()
        .await
        .produce(&topic, 0, batch(&[1, 2, 3], 10).unwrap())
        .await
        .unwrap();
    cluster.await_convergence([0, 1], 3).await;

    let mut member = Member::connect(cluster.nodes[0].address, "member", &topic).await;
    assert_eq!(member.fetch().await, [(0, 2, 1)]);
    member.acknowledge(0, ACCEPT).await;
    member.acknowledge(2, REJECT).await;
    let queue = cluster.nodes[1].broker.topics().partition("dlq.orders", 0).cloned().unwrap();
    wait_until("the dead letter arrives", || queue.with_log(|log| log.end_offset()) == 1).await;

    cluster.commit_metadata(&partition_change(&topic, Some(1), BOTH_REPLICAS, BOTH_REPLICAS));
    let moved = member.send(0, Some((1, ACCEPT))).await;
    assert_eq!(moved.acknowledge_error_code, ErrorCode::UnknownTopicOrPartition.code());
    assert_eq!(
        (moved.error_code, moved.current_leader.leader_id),
        (ErrorCode::NotLeaderOrFollower.code(), 1)
    );
    let mut member = Member::connect(cluster.nodes[1].address, "member", &topic).await;
    assert_eq!(member.fetch().await, [(1, 1, 1)]);
}
