//! Input that Kafka accepts although no client should send it, and how Kafka decodes it.

use crate::sample_requests;
use bytes::Bytes;
use kafka_coordination::wire::{WireError, decode_request, decode_response};
use kafka_protocol::messages::{ApiKey, RequestKind, ResponseKind};

fn decode(bytes: &[u8]) -> (Option<String>, RequestKind) {
    let (header, body) = decode_request(Bytes::copy_from_slice(bytes)).unwrap();
    (header.client_id.map(|id| id.to_string()), body)
}

#[test]
fn trailing_bytes_are_ignored() {
    for (key, version) in sample_requests::apis() {
        let (header, body) = sample_requests::request(key, version);
        let longer = [&sample_requests::encode(&header, &body)[..], &[0, 0, 0]].concat();
        assert_eq!(decode_request(longer.into()), Ok((header, body)), "{key:?} v{version}");
    }
}

/// librdkafka 2.15 and later request all topics with an array length of 0 and three trailing bytes.
#[test]
fn librdkafkas_request_for_all_topics_is_accepted() {
    let bytes = b"\0\x03\0\x0c\0\0\0\x07\0\x07rdkafka\0\0\0\0\0\0\0\0";
    let (client_id, RequestKind::Metadata(request)) = decode(bytes) else { panic!() };
    assert_eq!(client_id.as_deref(), Some("rdkafka"));
    assert_eq!(request.topics, None);
}

#[test]
fn each_invalid_utf_8_byte_becomes_a_replacement_character() {
    // Heartbeat version 4 and 0: client and group are "café", the member is "ü".
    let flexible = b"\0\x0c\0\x04\0\0\0\x07\0\x04caf\xe9\0\x05caf\xe9\0\0\0\x01\x02\xfc\0\0";
    let legacy = b"\0\x0c\0\0\0\0\0\x07\0\x04caf\xe9\0\x04caf\xe9\0\0\0\x01\0\x01\xfc";
    for bytes in [&flexible[..], legacy] {
        let (client_id, RequestKind::Heartbeat(request)) = decode(bytes) else { panic!() };
        assert_eq!(client_id.as_deref(), Some("caf\u{fffd}"));
        assert_eq!(request.group_id.as_str(), "caf\u{fffd}");
        assert_eq!(request.member_id.as_str(), "\u{fffd}");
    }
}

/// An invalid client id does not make the broker copy the records of a `Produce` request.
#[test]
fn records_are_shared_with_a_request_whose_client_id_is_not_utf_8() {
    let (header, body) = sample_requests::request(ApiKey::Produce, 9);
    let mut bytes = sample_requests::encode(&header, &body).to_vec();
    bytes[10] = 0xe9;
    let bytes = Bytes::from(bytes);
    let (header, RequestKind::Produce(produce)) = decode_request(bytes.clone()).unwrap() else {
        panic!()
    };
    assert_eq!(header.client_id.as_deref(), Some("\u{fffd}lient"));
    let records = produce.topic_data[0].partition_data[0].records.as_ref().unwrap();
    assert!(bytes.as_ptr_range().contains(&records.as_ptr()));
}

#[test]
fn any_negative_length_is_null() {
    // Metadata version 1 and 9 for "all" topics, and Heartbeat version 3 with an instance id of
    // length -2.
    let legacy = b"\0\x03\0\x01\0\0\0\x07\x80\0\x80\0\0\0";
    let flexible = b"\0\x03\0\x09\0\0\0\x07\xff\xf0\0\x81\x80\x80\x80\x08\0\0\0\0";
    for bytes in [&legacy[..], flexible] {
        let (client_id, RequestKind::Metadata(request)) = decode(bytes) else { panic!() };
        assert_eq!((client_id, request.topics), (None, None));
    }
    let bytes = b"\0\x0c\0\x03\0\0\0\x07\xff\xff\0\x01g\0\0\0\x01\0\x01m\xff\xfe";
    let (_, RequestKind::Heartbeat(request)) = decode(bytes) else { panic!() };
    assert_eq!((request.member_id.as_str(), request.group_instance_id), ("m", None));
}

#[test]
fn tagged_fields_come_in_any_order_and_their_sizes_are_ignored() {
    // Fetch version 15 without topics. The replica state (id 1, epoch 7) comes before the cluster
    // id, and declares 9 bytes but has 13; an unknown field is between them.
    let start = b"\0\x01\0\x0f\0\0\0\x07\xff\xff\0\0\0\x01\xf4\0\0\0\x01\0\x10\0\0\0\0\0\0\0\0\0\0\0\x01\x01\x01";
    let tags = b"\x03\x01\x09\0\0\0\x01\0\0\0\0\0\0\0\x07\0\x63\x02hi\0\x7f\x08cluster";
    let (_, RequestKind::Fetch(request)) = decode(&[&start[..], tags].concat()) else { panic!() };
    assert_eq!(request.max_wait_ms, 500);
    assert_eq!(*request.replica_state.replica_id, 1);
    assert_eq!(request.replica_state.replica_epoch, 7);
    assert_eq!(request.cluster_id.as_deref(), Some("cluster"));
    assert_eq!(request.unknown_tagged_fields.get(&99).map(|value| &value[..]), Some(&b"hi"[..]));
}

#[test]
fn forty_unknown_tagged_fields_are_accepted() {
    let heartbeat = b"\0\x0c\0\x04\0\0\0\x07\xff\xff\0\x02g\0\0\0\x01\x02m\0";
    let tags: Vec<u8> = (1..=40).flat_map(|tag| [tag, 0]).collect();
    let bytes = [&heartbeat[..], &[40], &tags].concat();
    let (_, RequestKind::Heartbeat(request)) = decode(&bytes) else { panic!() };
    assert_eq!(request.unknown_tagged_fields.len(), 40);
}

#[test]
fn strings_of_quorum_responses_are_decoded_as_leniently_as_in_requests() {
    // A Vote response of version 1: no topics, and a node at "caf\xe9".
    let bytes = b"\0\0\0\x07\0\0\0\x01\x01\0\x01\x02\0\0\0\x04\x05caf\xe9\x23\x84\0";
    let (header, ResponseKind::Vote(response)) =
        decode_response(Bytes::from_static(bytes), ApiKey::Vote as i16, 1).unwrap()
    else {
        panic!()
    };
    assert_eq!(header.correlation_id, 7);
    assert_eq!(response.node_endpoints[0].host.as_str(), "caf\u{fffd}");
    assert_eq!(response.node_endpoints[0].port, 9_092);
}

#[test]
fn a_string_too_long_after_utf_8_replacement_is_rejected() {
    // Heartbeat version 0. Each byte of the group id becomes the three bytes of U+FFFD.
    let heartbeat = |length: u16| {
        let (header, rest) = (b"\0\x0c\0\0\0\0\0\x07\0\0", b"\0\0\0\x01\0\0");
        let group_id = vec![0xe9; length.into()];
        decode_request([&header[..], &length.to_be_bytes(), &group_id, rest].concat().into())
    };
    heartbeat(10_922).unwrap();
    assert!(matches!(heartbeat(10_923), Err(WireError::TextTooLong { length: 32_769, .. })));
}
