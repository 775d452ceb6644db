//! A host that describes its replicas with `wire::dispatch`.

use crate::coordinators::name;
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::producer::{Content, ProducerBatch, ProducerConfig, ProducerStates};
use kafka_coordination::wire::dispatch::{Context, describe_log_dirs, describe_producers};
use kafka_coordination::{ErrorCode, Timestamp, TopicId};
use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::{DescribeLogDirsRequest, DescribeProducersRequest, RequestHeader};

/// This broker has the first of the topic's two partitions.
fn image() -> ClusterImage {
    let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(1));
    let id = TopicId::from_u128(7);
    delta.create_topic(id, "orders").add_partition(id, 0, &[1]).add_partition(id, 1, &[2]);
    image.apply(&delta).unwrap();
    image
}

#[test]
fn the_producers_of_a_replayed_log_are_described() {
    let now = Timestamp::from_millis(1_000);
    let batch = ProducerBatch {
        producer_id: 7,
        producer_epoch: 2,
        base_offset: 0,
        last_offset: 9,
        content: Content::Data { base_sequence: 0, max_timestamp: now, is_transactional: true },
        position: None,
    };
    let mut states = ProducerStates::new(ProducerConfig::recommended());
    assert!(states.replay(&batch, now).unwrap().is_none());

    let (header, image) = (RequestHeader::default(), image());
    let context = Context::new(&header, [127, 0, 0, 1].into(), &image, 1, 1);
    let topic =
        TopicRequest::default().with_name(name("orders")).with_partition_indexes(vec![0, 1]);
    let request = DescribeProducersRequest::default().with_topics(vec![topic]);
    let response = describe_producers(request, &context, |_, index| match index {
        0 => Ok(states.producers().map(|(id, entry)| (id, entry.clone())).collect()),
        _ => Err(ErrorCode::NotLeaderOrFollower),
    });
    let [own, other] = &response.topics[0].partitions[..] else { panic!() };
    let [producer] = &own.active_producers[..] else { panic!() };
    assert_eq!((producer.producer_id.0, producer.producer_epoch), (7, 2));
    assert_eq!((producer.last_sequence, producer.current_txn_start_offset), (9, 0));
    assert_eq!(other.error_code, ErrorCode::NotLeaderOrFollower.code());
}

#[test]
fn a_replica_is_listed_in_its_directory() {
    let (header, image) = (RequestHeader::default().with_request_api_version(4), image());
    let context = Context::new(&header, [127, 0, 0, 1].into(), &image, 1, 1);
    let directories =
        ["/a", "/b"].map(|it| DescribeLogDirsResult::default().with_log_dir(name(it)));
    let request = DescribeLogDirsRequest::default().with_topics(None);
    let response =
        describe_log_dirs(&request, &context, image.topics(), directories, |_, index| {
            (index == 0).then_some((1, 500))
        });
    assert!(response.results[0].topics.is_empty());
    let [replica] = &response.results[1].topics[0].partitions[..] else { panic!() };
    assert_eq!((replica.partition_index, replica.partition_size), (0, 500));
}
