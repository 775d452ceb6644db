//! `DescribeProducers` and `DescribeLogDirs`.

use super::outcome;
use crate::client::{PRODUCE, batch, text};
use crate::host::{Host, START_MS, config, decode, frame};
use crate::topic_client::describe_producers;
use kafka_coordination::ErrorCode::{self, InvalidTopicException, UnknownTopicOrPartition};
use kafka_coordination::wire::bytes::BytesMut;
use kafka_coordination::wire::kafka_protocol::messages::{
    DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeProducersResponse,
    describe_log_dirs_request::DescribableLogDirTopic,
};

/// The id, epoch, last sequence, coordinator epoch and transaction of each producer of the first partition.
fn producers(response: &DescribeProducersResponse) -> Vec<(i64, i32, i32, i32, i64)> {
    let producers = response.topics[0].partitions[0].active_producers.iter();
    let fields = producers.map(|it| {
        let (id, start) = (it.producer_id.0, it.current_txn_start_offset);
        (id, it.producer_epoch, it.last_sequence, it.coordinator_epoch, start)
    });
    fields.collect()
}

#[test]
fn the_producers_of_a_partition_show_its_open_transaction() {
    let host = &mut Host::with_orders(config());
    let mut transactional = host.start_producer(Some("t"));
    let idempotent = host.start_producer(None);
    host.produce_as(idempotent, 0, "a").unwrap();
    host.produce_as(idempotent, 1, "b").unwrap();
    host.produce_as(transactional, 0, "c").unwrap();
    host.reload();
    let response = host.request(0, describe_producers("orders", &[0]));
    let other = (idempotent.id, 0, 1, -1, -1);
    assert_eq!(producers(&response), [(transactional.id, 0, 0, -1, 2), other]);
    assert_eq!(response.topics[0].partitions[0].active_producers[0].last_timestamp, START_MS);

    host.end_transaction(&mut transactional, true);
    let ended = (transactional.id, 1, -1, host.broker.stats().leader_epoch, -1);
    assert_eq!(producers(&host.request(0, describe_producers("orders", &[0]))), [ended, other]);
    assert_eq!(producers(&host.request(0, describe_producers("orders", &[1]))), []);
}

#[test]
fn the_producers_of_a_queued_batch_are_described_once_it_is_stored() {
    let host = &mut Host::with_orders(config());
    let producer = host.start_producer(None);
    let clients = [(); 2].map(|()| host.connect());
    host.hold_writes();
    host.send(clients[0], PRODUCE, producer.produce("orders", 0, 0, "a"));
    let pending = host.send(clients[1], 0, describe_producers("orders", &[0]));
    assert!(!host.has_response(clients[1]));
    assert_eq!(producers(&host.request(0, describe_producers("orders", &[1]))), []);
    host.release();
    assert_eq!(producers(&host.response(pending)), [(producer.id, 0, 0, -1, -1)]);
}

#[test]
fn the_responses_that_wait_have_a_limited_number_of_producers() {
    const PRODUCERS: i64 = 5_001;
    let host = &mut Host::with_orders(config());
    let mut producer = host.start_producer(None);
    let client = host.connect();
    for id in 1..PRODUCERS {
        producer.id = id;
        host.call(client, PRODUCE, producer.produce("orders", 0, 0, "a"));
    }
    host.hold_writes();
    producer.id = PRODUCERS;
    host.send(client, PRODUCE, producer.produce("orders", 0, 0, "a"));
    let clients = [(); 100].map(|()| host.connect());
    for client in clients {
        host.send(client, 0, describe_producers("orders", &[0]));
    }
    assert_eq!(clients.iter().filter(|it| host.is_closed(**it)).count(), 1);
}

#[test]
fn each_partition_of_describe_producers_gets_one_result_of_its_own() {
    let mut request = describe_producers("orders", &[1, 2, 1]);
    for (name, indexes) in [("absent", &[0, 1]), (".", &[0, 1]), ("orders", &[1, -1])] {
        request.topics.extend(describe_producers(name, indexes).topics);
    }
    let topics = Host::with_orders(config()).request(0, request).topics;
    let results = topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|it| (it.partition_index, outcome(it.error_code, it.error_message.as_ref())))
    });
    let absent = "This server does not host this topic-partition.";
    let expected = [
        (1, ErrorCode::None, ""),
        (2, UnknownTopicOrPartition, ""),
        (-1, UnknownTopicOrPartition, ""),
        (0, UnknownTopicOrPartition, absent),
        (1, UnknownTopicOrPartition, absent),
        (0, InvalidTopicException, "Topic name is invalid: '.' is not allowed"),
        (1, InvalidTopicException, ""),
    ];
    let expected = expected.map(|(index, code, message)| (index, (code, message.into())));
    assert_eq!(results.collect::<Vec<_>>(), expected);
}

/// Each partition of the only directory, as `TOPIC-INDEX:BYTES`.
fn sizes(response: &DescribeLogDirsResponse) -> Vec<String> {
    let [directory] = &response.results[..] else { panic!("{response:?}") };
    assert_eq!((directory.error_code, directory.log_dir.as_str()), (0, "store"));
    assert_eq!((directory.total_bytes, directory.usable_bytes), (-1, -1));
    let sizes = directory.topics.iter().flat_map(|topic| {
        assert!(!topic.partitions.is_empty());
        let partitions = topic.partitions.iter();
        partitions.map(|it| format!("{}-{}:{}", *topic.name, it.partition_index, it.partition_size))
    });
    sizes.collect()
}

#[test]
fn the_size_of_a_partition_is_that_of_the_batches_that_can_be_fetched() {
    let host = &mut Host::with_orders(config());
    host.add_topic("empty", 1, &[]);
    let batches = [batch(&["a"]), batch(&["b", "c"]), batch(&["d"])];
    for batch in &batches {
        host.produce("orders", 1, batch.clone()).unwrap();
    }
    let all = || DescribeLogDirsRequest::default().with_topics(None);
    let expected = |first: usize| {
        let size = format!("orders-1:{}", batches[first..].concat().len());
        ["empty-0:0".into(), "orders-0:0".into(), size]
    };
    for version in 1..=4 {
        assert_eq!(sizes(&host.request(version, all())), expected(0));
    }
    host.remove_records("orders", 1, 2);
    assert_eq!(sizes(&host.request(4, all())), expected(1));

    // Version 5 adds `is_cordoned` before the last two lists of tagged fields.
    let client = host.connect();
    host.broker.receive(client, frame(5, 7, all())).unwrap();
    host.poll();
    let mut response = BytesMut::from(host.take_frame(client).unwrap());
    assert_eq!(response.split_off(response.len() - 1), [0][..]);
    let length = u32::try_from(response.len() - 4).unwrap();
    response[..4].copy_from_slice(&length.to_be_bytes());
    assert_eq!(sizes(&decode(4, 7, response.freeze())), expected(1));
}

#[test]
fn a_log_directory_has_each_requested_partition_that_exists_once() {
    let host = &mut Host::with_orders(config());
    host.add_topic("other", 1, &[]);
    let topic = |(name, indexes): (&str, &[i32])| {
        DescribableLogDirTopic::default().with_topic(text(name)).with_partitions(indexes.into())
    };
    let topics =
        [("orders", &[1, 2, -1, 1][..]), ("absent", &[0]), ("other", &[]), ("orders", &[1])];
    let request = DescribeLogDirsRequest::default().with_topics(Some(topics.map(topic).into()));
    assert_eq!(sizes(&host.request(4, request)), ["orders-1:0"]);
    let request = DescribeLogDirsRequest::default().with_topics(Some(Vec::new()));
    assert!(sizes(&host.request(4, request)).is_empty());
}
