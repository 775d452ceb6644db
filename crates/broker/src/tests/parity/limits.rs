//! What Kafka takes with its defaults. A client cannot learn a lower limit, and would meet it again
//! with each retry.

use super::{start_with, str_bytes};
use crate::args::Args;
use crate::memory::Limits;
use crate::memory::budget::Allocation;
use crate::self_test::client::{batch, produce};
use crate::self_test::error_codes::MEMBER_ID_REQUIRED;
use crate::self_test::member::Member;
use crate::self_test::producers::{new_producer, nth_batch};
use crate::self_test::transactional::TransactionalProducer;
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::ApiVersionsRequest;
use kafka_protocol::messages::produce_request::PartitionProduceData;

const MIB: usize = 1 << 20;

fn with_memory(mebibytes: usize) -> Args {
    Args { memory_bytes: Some(mebibytes * MIB), ..Args::default() }
}

/// franz-go sends a batch of each partition that has a backlog, up to 100 MiB in all.
#[tokio::test]
async fn a_produce_of_100_mib_is_served_with_512_mib_of_memory() {
    const PARTITIONS: i32 = 100;
    let (_, mut client) = start_with(with_memory(512)).await;
    let topic = client.create("topic", PARTITIONS).await.unwrap();
    let records = batch(&[1], MIB - 100).unwrap();
    let mut request = produce(&topic, 0, records.clone());
    let data = PartitionProduceData::default().with_records(Some(records));
    request.topic_data[0].partition_data =
        (0..PARTITIONS).map(|index| data.clone().with_index(index)).collect();
    let response = client.call(12, &request).await.unwrap();
    let errors = response.responses[0].partition_responses.iter().map(|it| it.error_code);
    assert!(errors.eq((0..PARTITIONS).map(|_| 0)));
}

#[tokio::test]
async fn only_a_produce_may_exceed_the_memory_for_requests() {
    let (test_broker, mut client) = start_with(with_memory(16)).await;
    let bytes = test_broker.broker.limits.pool_bytes;
    let topic = client.create("topic", 1).await.unwrap();
    assert!(client.produce(&topic, 0, batch(&[1], bytes).unwrap()).await.is_ok());
    let request = ApiVersionsRequest::default().with_unknown_tagged_field(9, vec![0; bytes].into());
    assert!(client.call(3, &request).await.is_err());
}

/// Java's consumer sends its subscription for each of two assignors, and the log gets one of them.
#[tokio::test]
async fn each_protocol_of_a_member_may_fill_most_of_a_batch() {
    let (test_broker, _) = start_with(Args::default()).await;
    let mut member = Member::connect(test_broker.address, "group").await.unwrap();
    let mut request = member.join_request();
    let range = request.protocols.remove(0).with_metadata(Bytes::from(vec![0; 600_000]));
    request.protocols = vec![range.clone(), range.with_name(str_bytes("cooperative-sticky"))];
    let response = member.client.call(9, &request).await.unwrap();
    assert_eq!(response.error_code, MEMBER_ID_REQUIRED);
    let request = request.with_member_id(response.member_id);
    assert_eq!(member.client.call(9, &request).await.unwrap().error_code, 0);
}

/// Transactions that end together, as at a checkpoint of Flink, would otherwise wait for each other.
#[tokio::test]
async fn idle_producers_of_other_partitions_keep_no_transaction_out() {
    let (test_broker, mut client) = start_with(with_memory(16)).await;
    let topic = client.create("topic", 1).await.unwrap();
    let budget = &test_broker.broker.logs.user_topic_resources.producer_memory;
    let mut of_others = Allocation::of(budget);
    // That includes all that small partitions may take.
    of_others.set(budget.max() / 2 * 3);
    let write = async |id| {
        let producer = TransactionalProducer::init(test_broker.address, id, 60_000).await;
        producer.unwrap().write(&topic, 0).await.unwrap().0
    };
    for id in ["0", "1", "2", "3", "4", "5", "6", "7", "8", "9"] {
        assert_eq!(write(id).await, 0, "{id}");
    }
    of_others.set(2 * budget.max());
    assert_eq!(write("beyond the reserve").await, ErrorCode::NotEnoughReplicas.code());
}

/// Lets each producer write a batch to a new partition, and the first one retry. The producers of other
/// partitions take this share of their memory. Returns whether the retry is recognized.
async fn is_retry_recognized(producers: usize, percent_of_others: usize) -> bool {
    let (test_broker, mut client) = start_with(with_memory(16)).await;
    let topic = client.create("topic", 1).await.unwrap();
    let budget = &test_broker.broker.logs.user_topic_resources.producer_memory;
    let mut of_others = Allocation::of(budget);
    of_others.set(budget.max() * percent_of_others / 100);
    let mut batches = Vec::new();
    for _ in 0..producers {
        let batch = nth_batch(new_producer(&mut client).await.unwrap(), 0, 0).unwrap();
        assert_eq!(client.produce(&topic, 0, batch.clone()).await.unwrap().0, 0);
        batches.push(batch);
    }
    client.produce(&topic, 0, batches.swap_remove(0)).await.unwrap() == (0, 0)
}

#[tokio::test]
async fn idle_producers_of_other_partitions_leave_a_partition_a_thousand() {
    assert!(is_retry_recognized(1_000, 100).await);
    assert!(!is_retry_recognized(1_001, 100).await);
}

#[tokio::test]
async fn small_partitions_take_at_most_half_as_much_memory_again() {
    assert!(is_retry_recognized(9, 149).await);
    assert!(is_retry_recognized(8, 150).await);
    assert!(!is_retry_recognized(9, 150).await);
}

#[test]
fn by_default_only_memory_limits_the_connections() {
    assert!(Limits::of(&with_memory(4_000)).connections > 20_000);
}
