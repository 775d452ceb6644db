//! A `Produce` request allocates for its topics, and not for each partition or record.

use crate::allocations;
use allocation_counter::measure;
use kafka_coordination::broker::{LogValidator, PartitionLog};
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::producer::{BatchHeader, encode_records};
use kafka_coordination::wire::dispatch::{Call, Context, ProduceOrder, ProduceOutcome};
use kafka_coordination::{Timestamp, TopicId, TopicPartition};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, RequestHeader, TopicName};
use std::collections::HashMap;

const NOW: Timestamp = Timestamp::from_millis(1_700_000_000_000);

/// The allocations from a decoded `acks=all` request to its response. The topics and partitions are
/// in descending order, so the search for repeats has to sort them.
fn produce(version: i16, topics: u128, partitions: i32) -> u64 {
    let (mut image, mut delta, mut logs) =
        (ClusterImage::new(), ImageDelta::new(1), HashMap::new());
    let records = encode_records(BatchHeader::new(NOW), [(&b"key"[..], None); 10]).unwrap();
    let data = PartitionProduceData::default().with_records(Some(records.into()));
    let mut request = ProduceRequest::default().with_acks(-1);
    for number in (1..=topics).rev() {
        let (id, name) = (TopicId::from_u128(number), format!("topic-{number:02}"));
        delta.create_topic(id, &*name);
        for index in 0..partitions {
            delta.add_partition(id, index, &[1]);
            let mut log = PartitionLog::new(TopicPartition::new(&*name, index), <_>::default());
            log.set_leader_epoch(Some(0));
            logs.insert(log.partition().clone(), log);
        }
        let partitions = (0..partitions).rev().map(|index| data.clone().with_index(index));
        let topic = TopicProduceData::default().with_partition_data(partitions.collect());
        request.topic_data.push(match version {
            13 => topic.with_topic_id(id.into()),
            _ => topic.with_name(TopicName(name.into())),
        });
    }
    image.apply(&delta).unwrap();
    let header = RequestHeader::default().with_request_api_version(version);
    let context = Context::new(&header, [10, 0, 0, 1].into(), &image, 1, 1);
    // A connection allocates at its first request.
    let mut order = ProduceOrder::default();
    let mut first = order.begin(ProduceRequest::default(), &context);
    order.end(&mut first);
    let count = allocations(|| {
        let mut exchange = order.begin(request, &context);
        while let Some((id, Call::Append(call))) = exchange.next_call() {
            let log = logs.get_mut(call.partition()).unwrap();
            let mut append = call.validate(&LogValidator::default(), NOW, &mut |_, _| None);
            append.append(log, NOW, |_| Ok(()));
            log.advance_high_watermark(log.end_offset());
            exchange.complete(id, append.finish(log));
        }
        assert!(exchange.is_complete());
        order.end(&mut exchange);
        assert!(matches!(exchange.into_response(&context, 0), ProduceOutcome::Respond(_)));
    });
    assert!(logs.values().all(|log| log.end_offset() == 10));
    count
}

#[test]
fn a_produce_request_allocates_a_few_times_for_each_topic() {
    // The limit is the count of the example broker's own handler at commit `a37e4295`.
    for (topics, partitions, by_name, by_id, limit) in [
        (1, 1, 4, 3, 7),
        (1, 2, 5, 4, 7),
        (2, 2, 8, 6, 10),
        (1, 100, 10, 9, 22),
        (10, 1, 25, 15, 42),
        (10, 10, 29, 19, 85),
    ] {
        let counts = [12, 13].map(|version| produce(version, topics, partitions));
        assert_eq!(counts, [by_name, by_id], "{topics} topics of {partitions} partitions");
        assert!(counts.iter().all(|count| *count <= limit));
    }
}

/// Sends a batch to each partition of a topic, in three turns and with `per_request` in a request.
/// Returns the connection, and the allocations of the last turn.
fn produce_in_turns(partitions: i32, per_request: usize, producer_id: i64) -> (ProduceOrder, u64) {
    let (mut image, mut delta, id) =
        (ClusterImage::new(), ImageDelta::new(1), TopicId::from_u128(1));
    delta.create_topic(id, "orders");
    let (indexes, mut logs): (Vec<_>, _) = ((0..partitions).collect(), Vec::new());
    for &index in &indexes {
        delta.add_partition(id, index, &[1]);
        let mut log = PartitionLog::new(TopicPartition::new("orders", index), <_>::default());
        log.set_leader_epoch(Some(0));
        logs.push(log);
    }
    image.apply(&delta).unwrap();
    let header = RequestHeader::default().with_request_api_version(13);
    let context = Context::new(&header, [10, 0, 0, 1].into(), &image, 1, 1);
    let (mut order, mut count) = (ProduceOrder::default(), 0);
    for base_sequence in 0..3 {
        let mut header = BatchHeader::new(NOW);
        if producer_id >= 0 {
            header = BatchHeader { producer_id, producer_epoch: 0, base_sequence, ..header };
        }
        let records = encode_records(header, [(&b"key"[..], None)]).unwrap();
        let data = PartitionProduceData::default().with_records(Some(records.into()));
        let requests = indexes.chunks(per_request).map(|indexes| {
            let partitions = indexes.iter().map(|it| data.clone().with_index(*it)).collect();
            let topic = TopicProduceData::default().with_topic_id(id.into());
            let topics = vec![topic.with_partition_data(partitions)];
            ProduceRequest::default().with_acks(-1).with_topic_data(topics)
        });
        let requests: Vec<_> = requests.collect();
        count = allocations(|| {
            for request in requests {
                let mut exchange = order.begin(request, &context);
                while let Some((id, Call::Append(call))) = exchange.next_call() {
                    let log =
                        logs.get_mut(usize::try_from(call.partition().partition).unwrap()).unwrap();
                    let mut append = call.validate(&LogValidator::default(), NOW, &mut |_, _| None);
                    append.append(log, NOW, |_| Ok(()));
                    log.advance_high_watermark(log.end_offset());
                    exchange.complete(id, append.finish(log));
                }
                order.end(&mut exchange);
            }
        });
    }
    assert!(logs.iter().all(|log| log.end_offset() == 3));
    (order, count)
}

#[test]
fn the_notes_of_a_thousand_partitions_allocate_nothing_in_the_steady_state() {
    // An idle connection keeps the list of only 64 batches, so that of 1,000 doubles 4 times and shrinks.
    for (per_request, further) in [(1, 0), (50, 0), (1_000, 5)] {
        let [without, with] = [-1, 7].map(|id| produce_in_turns(1_000, per_request, id).1);
        assert_eq!(with, without + further, "{per_request} in a request");
    }
}

#[test]
fn an_idle_connection_keeps_little_of_many_partitions() {
    for (per_request, limit) in [(1, 200_000), (3_000, 10_000)] {
        let (order, _) = produce_in_turns(3_000, per_request, 7);
        let bytes = -measure(|| drop(order)).bytes_current;
        assert!(bytes <= limit, "{bytes} bytes with {per_request} in a request");
    }
}
