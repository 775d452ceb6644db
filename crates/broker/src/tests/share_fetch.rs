//! Share consumers of a single node.

use super::configs::{alter, create_with};
use super::crash::Directory;
use super::disk::waits_for_a_disk_permit;
use super::share_state::call;
use crate::args::Args;
use crate::self_test::TestBroker;
use crate::self_test::client::{Client, TestTopic, batch};
use clap::Parser;
use kafka_coordination::broker::ShareStateOperation::Initialize;
use kafka_protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic,
};
use kafka_protocol::messages::share_fetch_response::PartitionData;
use kafka_protocol::messages::{FindCoordinatorRequest, GroupId, ShareFetchRequest};
use kafka_protocol::records::RecordBatchDecoder;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::{sleep, timeout};

pub(super) const ACCEPT: i8 = 1;
pub(super) const REJECT: i8 = 3;
const GROUP_CONFIGS: (i8, &str) = (32, "g");

/// A member of the group "g", which fetches from partition 0 of one topic.
pub(super) struct Member {
    client: Client,
    pub(super) request: ShareFetchRequest,
}

impl Member {
    pub(super) async fn connect(address: SocketAddr, id: &'static str, topic: &TestTopic) -> Self {
        let topic = FetchTopic::default().with_topic_id(topic.id.into());
        let request = ShareFetchRequest::default()
            .with_group_id(Some(GroupId("g".into())))
            .with_member_id(Some(id.into()))
            .with_min_bytes(1)
            .with_max_records(100)
            .with_batch_size(100)
            .with_topics(vec![topic.with_partitions(vec![FetchPartition::default()])]);
        Self { client: Client::connect(address).await.unwrap(), request }
    }

    /// Sends a fetch, which may acknowledge one offset.
    pub(super) async fn send(&mut self, max_wait_ms: i32, ack: Option<(i64, i8)>) -> PartitionData {
        let mut request = self.request.clone().with_max_wait_ms(max_wait_ms);
        request.topics[0].partitions[0].acknowledgement_batches.extend(ack.map(
            |(offset, kind)| {
                let batch = AcknowledgementBatch::default().with_acknowledge_types(vec![kind]);
                batch.with_first_offset(offset).with_last_offset(offset)
            },
        ));
        self.request.share_session_epoch += 1;
        let response = timeout(Duration::from_secs(60), self.client.call(1, &request)).await;
        let mut response = response.expect("the fetch is woken").unwrap();
        assert_eq!(response.error_code, 0);
        response.responses.pop().and_then(|mut it| it.partitions.pop()).unwrap_or_default()
    }

    /// Waits for records. Returns the offsets and the delivery count of each range.
    pub(super) async fn fetch(&mut self) -> Vec<(i64, i64, i16)> {
        let partition = self.send(i32::MAX, None).await;
        assert_eq!(partition.error_code, 0);
        let ranges = partition.acquired_records.iter();
        ranges.map(|it| (it.first_offset, it.last_offset, it.delivery_count)).collect()
    }

    /// Acknowledges an offset while no other record is free.
    pub(super) async fn acknowledge(&mut self, offset: i64, kind: i8) {
        let partition = self.send(0, Some((offset, kind))).await;
        assert_eq!((partition.acknowledge_error_code, partition.acquired_records), (0, vec![]));
    }
}

/// Creates a topic, and the group's state for it.
async fn create(client: &mut Client, topic: TestTopic) -> TestTopic {
    let keys = vec![format!("g:{}:0", topic.id).into()];
    let request = FindCoordinatorRequest::default().with_key_type(2).with_coordinator_keys(keys);
    client.call(6, &request).await.unwrap();
    call(client, Initialize, &topic, &[]).await.unwrap();
    topic
}

pub(super) async fn start(options: &str) -> (TestBroker, Client, TestTopic) {
    let args = Args::parse_from(["broker"].into_iter().chain(options.split_whitespace()));
    let (test_broker, _) = TestBroker::start(args).await.unwrap();
    let mut client = Client::connect(test_broker.address).await.unwrap();
    let topic = client.create("jobs", 1).await.unwrap();
    let topic = create(&mut client, topic).await;
    (test_broker, client, topic)
}

#[tokio::test]
async fn a_share_fetch_is_woken_by_an_append_and_by_a_disconnect() {
    let (test_broker, mut client, topic) =
        start("--config group.share.record.lock.duration.ms=60000").await;
    client.produce(&topic, 0, batch(&[1], 10).unwrap()).await.unwrap();
    assert!(test_broker.broker.replicas.shares.get().is_none(), "appends notify nothing yet");
    let mut first = Member::connect(test_broker.address, "first", &topic).await;
    assert_eq!(first.fetch().await, [(0, 0, 1)]);
    let (name, bytes) = (&*topic.name, batch(&[1], 10).unwrap().len());
    let read = format!(r#"topic_share_read_bytes_total{{topic="{name}"}} {bytes}"#);
    crate::metrics::assert_has(&test_broker.broker, &[&read]);
    first.acknowledge(0, ACCEPT).await;
    let append = async {
        sleep(Duration::from_millis(50)).await;
        client.produce(&topic, 0, batch(&[2, 3], 10).unwrap()).await.unwrap();
    };
    assert_eq!(tokio::join!(first.fetch(), append).0, [(1, 2, 1)]);

    let mut second = Member::connect(test_broker.address, "second", &topic).await;
    assert_eq!(second.send(1, None).await.acquired_records, []);
    drop(first);
    let released = timeout(Duration::from_secs(45), second.fetch()).await;
    assert_eq!(released.expect("sooner than the lock ends"), [(1, 2, 2)]);
}

#[tokio::test]
async fn a_share_fetch_from_the_disk_waits_for_a_permit() {
    let directory = Directory::new("share-permit").unwrap();
    let (test_broker, mut client, topic) =
        start(&format!("--data-dir {}", directory.path().display())).await;
    client.produce(&topic, 0, batch(&[1], 10).unwrap()).await.unwrap();
    let mut member = Member::connect(test_broker.address, "member", &topic).await;
    assert_eq!(waits_for_a_disk_permit(&test_broker, member.fetch()).await, [(0, 0, 1)]);
}

#[tokio::test]
async fn locks_of_share_groups_end_until_the_record_is_a_dead_letter() {
    let (test_broker, mut client, topic) =
        start("--config group.share.min.record.lock.duration.ms=1000").await;
    let enable = [("errors.deadletterqueue.group.enable", "true")];
    let queue = create_with(&mut client, "dlq.jobs", &enable).await.unwrap();
    let queue = create(&mut client, queue).await;
    let configs = [
        ("share.record.lock.duration.ms", 0, Some("1000")),
        ("share.delivery.count.limit", 0, Some("2")),
        ("errors.deadletterqueue.topic.name", 0, Some("dlq.jobs")),
        ("errors.deadletterqueue.copy.record.enable", 0, Some("true")),
    ];
    assert_eq!(alter(&mut client, 1, GROUP_CONFIGS, &configs, false).await.unwrap(), 0);
    client.produce(&topic, 0, batch(&[1], 10).unwrap()).await.unwrap();
    let mut member = Member::connect(test_broker.address, "member", &topic).await;
    assert_eq!((member.fetch().await, member.fetch().await), (vec![(0, 0, 1)], vec![(0, 0, 2)]));

    let mut reader = Member::connect(test_broker.address, "reader", &queue).await;
    let mut bytes = reader.send(i32::MAX, None).await.records.unwrap();
    let letter = RecordBatchDecoder::decode(&mut bytes).unwrap().records.remove(0);
    let message = letter.headers.last().unwrap().1.clone().unwrap();
    assert_eq!(message, "Offset delivery count exceeded the threshold.");
    assert_eq!(letter.value.map(|it| it.len()), Some(10));
}
