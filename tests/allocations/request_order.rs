//! A `RequestOrder` allocates only for a new sender or connection, and its memory is bounded.

use crate::allocations;
use core::ops::Range;
use kafka_coordination::TopicId;
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::wire::dispatch::{ConnectionOrder, Context, RequestOrder};
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{
    EndTxnRequest, RequestHeader, TopicName, TransactionalId, WriteTxnMarkersRequest,
};

#[test]
fn a_request_that_can_be_late_allocates_no_more_than_one_that_cannot() {
    let (mut order, image) = (RequestOrder::new(7), ClusterImage::new());
    let connection = order.accept();
    // From version 5 on, `EndTxn` has no sender.
    let [first, second, without_sender] = [4, 4, 5].map(|version| {
        let header = RequestHeader::default().with_request_api_version(version);
        let context = Context::new(&header, [10, 0, 0, 1].into(), &image, 1, 1);
        let request = EndTxnRequest::default().with_transactional_id(TransactionalId("t".into()));
        allocations(|| {
            let mut exchange = connection.begin(request.into(), &context, || &mut order).unwrap();
            assert!(exchange.next_call().is_some());
        })
    });
    assert!(first > second);
    assert_eq!(second, without_sender);
}

/// Sends a marker of each producer. Returns whether they are refused as late.
fn is_late(order: &mut RequestOrder, connection: &ConnectionOrder, producers: Range<i64>) -> bool {
    let (mut image, mut delta, id) =
        (ClusterImage::new(), ImageDelta::new(1), TopicId::from_u128(1));
    delta.create_topic(id, "orders").add_partition(id, 0, &[1]);
    image.apply(&delta).unwrap();
    let topic = WritableTxnMarkerTopic::default().with_name(TopicName("orders".into()));
    let marker =
        WritableTxnMarker::default().with_topics(vec![topic.with_partition_indexes(vec![0])]);
    let markers = producers.map(|id| marker.clone().with_producer_id(id.into())).collect();
    let request = WriteTxnMarkersRequest::default().with_markers(markers);
    let header = RequestHeader::default();
    let context = Context::new(&header, [10, 0, 0, 1].into(), &image, 1, 1);
    connection.begin(request.into(), &context, || order).unwrap().next_call().is_none()
}

#[test]
fn the_last_fifty_thousand_senders_are_remembered_in_bounded_memory() {
    let mut order = RequestOrder::new(7);
    let (given_up, newest) = (order.accept(), order.accept());
    let kept = allocation_counter::measure(|| {
        for first in (0..200_000).step_by(1_000) {
            assert!(!is_late(&mut order, &newest, first..first + 1_000));
        }
    });
    // An allocator adds about 8 bytes to each of the 200,000 numbers.
    assert!(kept.bytes_current < 10 << 20, "{}", kept.bytes_current);
    // The first of these senders makes it forget the oldest.
    assert!(!is_late(&mut order, &newest, 200_000..200_001));
    assert!(is_late(&mut order, &given_up, 150_001..150_002));
    assert!(!is_late(&mut order, &given_up, 0..1));
}

#[test]
fn forgetting_senders_allocates_no_new_table() {
    let mut order = RequestOrder::new(7);
    let connection = order.accept();
    let mut bytes_from = |first| {
        let send = || assert!(!is_late(&mut order, &connection, first..first + 1_000));
        allocation_counter::measure(send).bytes_total
    };
    let bytes: Vec<_> = (0..101_000).step_by(1_000).map(&mut bytes_from).collect();
    assert_eq!(bytes[100], bytes[99]);
}
