//! Sample requests about transactions, which `malformed` mutates.

use super::client::encode;
use super::malformed::{Sample, name};
use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DescribeProducersRequest,
    DescribeTransactionsRequest, EndTxnRequest, ListTransactionsRequest, WriteTxnMarkersRequest,
};
use std::ops::RangeInclusive;

pub(super) fn samples() -> [(&'static str, RangeInclusive<i16>, Sample); 7] {
    [
        ("AddPartitionsToTxn", 0..=5, |version| {
            let topic = AddPartitionsToTxnTopic::default()
                .with_name(name().into())
                .with_partitions(vec![0]);
            let request = AddPartitionsToTxnRequest::default();
            let request = if version < 4 {
                request
                    .with_v3_and_below_transactional_id(name().into())
                    .with_v3_and_below_topics(vec![topic])
            } else {
                let transaction = AddPartitionsToTxnTransaction::default()
                    .with_transactional_id(name().into())
                    .with_topics(vec![topic]);
                request.with_transactions(vec![transaction])
            };
            Ok(encode(version, 1, &request)?.into())
        }),
        ("AddOffsetsToTxn", 0..=4, |version| {
            let request = AddOffsetsToTxnRequest::default()
                .with_transactional_id(name().into())
                .with_group_id(name().into());
            Ok(encode(version, 1, &request)?.into())
        }),
        ("DescribeTransactions", 0..=0, |version| {
            let request =
                DescribeTransactionsRequest::default().with_transactional_ids(vec![name().into()]);
            Ok(encode(version, 1, &request)?.into())
        }),
        ("ListTransactions", 0..=2, |version| {
            let request = ListTransactionsRequest::default()
                .with_state_filters(vec![name()])
                .with_producer_id_filters(vec![1.into()])
                .with_transactional_id_pattern((version > 1).then(name));
            Ok(encode(version, 1, &request)?.into())
        }),
        ("EndTxn", 0..=5, |version| {
            let request = EndTxnRequest::default().with_transactional_id(name().into());
            Ok(encode(version, 1, &request)?.into())
        }),
        ("WriteTxnMarkers", 1..=1, |version| {
            let topic = WritableTxnMarkerTopic::default()
                .with_name(name().into())
                .with_partition_indexes(vec![0]);
            let marker = WritableTxnMarker::default().with_topics(vec![topic]);
            let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
            Ok(encode(version, 1, &request)?.into())
        }),
        ("DescribeProducers", 0..=0, |version| {
            let topic =
                TopicRequest::default().with_name(name().into()).with_partition_indexes(vec![0]);
            let request = DescribeProducersRequest::default().with_topics(vec![topic]);
            Ok(encode(version, 1, &request)?.into())
        }),
    ]
}
