//! The encoding of a `Fetch` response without copies, against the encoding of `kafka-protocol`.

use super::encode_response_vectored;
use crate::wire::{Preamble, WireError, decode_fetch_response};
use alloc::vec;
use alloc::vec::Vec;
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint,
    PartitionData,
};
use kafka_protocol::messages::{FetchResponse, ResponseHeader};
use kafka_protocol::protocol::{Encodable, HeaderVersion, StrBytes};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use uuid::Uuid;

fn preamble(api_key: u8, version: i16) -> Preamble {
    let [high, low] = version.to_be_bytes();
    Preamble::read(&[0, api_key, high, low, 0, 0, 0, 5]).unwrap()
}

/// Draws a field if `exists`, and leaves it at its default in some cases.
fn field<T: Clone + Default + core::fmt::Debug + 'static>(
    exists: bool,
    value: impl Strategy<Value = T> + 'static,
) -> BoxedStrategy<T> {
    let default = Just(T::default());
    if exists { prop_oneof![1 => default, 3 => value].boxed() } else { default.boxed() }
}

/// Draws bytes whose length takes a varint of one, two or three bytes.
fn bytes() -> impl Strategy<Value = Bytes> {
    let length = prop_oneof![6 => 0_usize..4, 3 => 124_usize..130, 1 => 16_380_usize..16_386];
    (length, any::<u8>()).prop_map(|(length, byte)| vec![byte; length].into())
}

fn string() -> impl Strategy<Value = StrBytes> {
    prop_oneof![0_usize..4, 124_usize..130].prop_map(|length| "s".repeat(length).into())
}

fn partition(version: i16) -> impl Strategy<Value = PartitionData> {
    let aborted = any::<[i64; 2]>().prop_map(|[id, offset]| {
        AbortedTransaction::default().with_producer_id(id.into()).with_first_offset(offset)
    });
    // -1 is the default of these fields.
    let number = || prop_oneof![Just(-1), any::<i32>()];
    let diverging = (number(), number()).prop_map(|(epoch, offset)| {
        EpochEndOffset::default().with_epoch(epoch).with_end_offset(offset.into())
    });
    let leader = (number(), number()).prop_map(|(id, epoch)| {
        LeaderIdAndEpoch::default().with_leader_id(id.into()).with_leader_epoch(epoch)
    });
    let tagged = (field(version >= 12, diverging), field(version >= 12, leader));
    let numbers = (any::<[i32; 2]>(), any::<i16>(), any::<[i64; 3]>());
    (numbers, option::of(vec(aborted, 0..3)), tagged).prop_map(
        move |(([index, replica], error, offsets), aborted, tagged)| {
            PartitionData::default()
                .with_partition_index(index)
                .with_error_code(error)
                .with_high_watermark(offsets[0])
                .with_last_stable_offset(offsets[1])
                .with_log_start_offset(if version >= 5 { offsets[2] } else { -1 })
                .with_aborted_transactions(aborted)
                .with_preferred_read_replica(if version >= 11 { replica } else { -1 }.into())
                .with_diverging_epoch(tagged.0)
                .with_current_leader(tagged.1)
        },
    )
}

/// Draws all fields that a `FetchExchange` sets. It has no snapshot ids and no unknown tagged fields.
fn response(version: i16) -> impl Strategy<Value = FetchResponse> {
    let (name, id) = (field(version <= 12, string()), field(version >= 13, any::<u128>()));
    let topic = (name, id, vec(partition(version), 0..4)).prop_map(|(name, id, partitions)| {
        FetchableTopicResponse::default()
            .with_topic(name.into())
            .with_topic_id(Uuid::from_u128(id))
            .with_partitions(partitions)
    });
    let endpoint =
        (any::<[i32; 2]>(), string(), option::of(string())).prop_map(|([id, port], host, rack)| {
            let endpoint = NodeEndpoint::default().with_node_id(id.into()).with_host(host);
            endpoint.with_port(port).with_rack(rack)
        });
    let (session, endpoints) =
        (field(version >= 7, any::<(i16, i32)>()), field(version >= 16, vec(endpoint, 1..3)));
    (any::<i32>(), session, vec(topic, 0..4), endpoints).prop_map(
        |(throttle_time_ms, (error, session_id), topics, endpoints)| {
            FetchResponse::default()
                .with_throttle_time_ms(throttle_time_ms)
                .with_error_code(error)
                .with_session_id(session_id)
                .with_responses(topics)
                .with_node_endpoints(endpoints)
        },
    )
}

/// Draws a version, a response, and the buffers of each of its partitions.
fn response_and_records() -> impl Strategy<Value = (i16, FetchResponse, Vec<Vec<Bytes>>)> {
    let responses = (4_i16..=18).prop_flat_map(|version| (Just(version), response(version)));
    responses.prop_flat_map(|(version, response)| {
        let count: usize = response.responses.iter().map(|topic| topic.partitions.len()).sum();
        (Just(version), Just(response), vec(vec(bytes(), 0..3), count))
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn the_vectored_encoding_equals_the_regular_encoding(
        (version, mut response, records) in response_and_records()
    ) {
        let entries = records.iter().map(Vec::as_slice);
        let buffers = encode_response_vectored(preamble(1, version), &response, entries).unwrap();
        for shared in records.iter().flatten().filter(|it| !it.is_empty()) {
            prop_assert!(buffers.iter().any(|buffer| buffer.as_ptr() == shared.as_ptr()));
        }
        let partitions = response.responses.iter_mut().flat_map(|topic| &mut topic.partitions);
        for (partition, records) in partitions.zip(&records) {
            partition.records = Some(records.concat().into());
        }
        let mut expected = BytesMut::new();
        let header = ResponseHeader::default().with_correlation_id(5);
        header.encode(&mut expected, FetchResponse::header_version(version)).unwrap();
        response.encode(&mut expected, version).unwrap();
        prop_assert!(buffers.concat() == expected);

        let offset = expected.len();
        decode_fetch_response(expected.clone().freeze(), version).unwrap();
        expected.extend([0]);
        let trailing = decode_fetch_response(expected.freeze(), version);
        prop_assert_eq!(trailing, Err(WireError::TrailingBytes { offset, count: 1 }));
    }
}

#[test]
fn records_that_do_not_match_the_response_are_rejected() {
    let topic = FetchableTopicResponse::default().with_partitions(vec![PartitionData::default()]);
    let response = FetchResponse::default().with_responses(vec![topic]);
    let (small, huge) = (vec![Bytes::from_static(b"a")], vec![Bytes::from(vec![0; 1 << 20]); 2048]);
    let encode = |api_key, records: &[&Vec<Bytes>]| {
        encode_response_vectored(
            preamble(api_key, 12),
            &response,
            records.iter().map(|it| it.as_slice()),
        )
    };
    encode(1, &[&small]).unwrap();
    for result in
        [encode(1, &[]), encode(1, &[&small; 2]), encode(1, &[&huge]), encode(3, &[&small])]
    {
        assert!(matches!(result, Err(WireError::Malformed { .. })));
    }
}
