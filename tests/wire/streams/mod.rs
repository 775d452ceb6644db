//! Streams group requests and responses, compared with the bytes that Apache Kafka 4.4.0 encodes.
//!
//! Each line of `kafka.txt` has a kind, the API key, the version and bytes. The kind `refused` is a
//! `NOT_COORDINATOR` response. A `request` line is followed by an `altered` line: for each byte of
//! the body, replaced by each of [`REPLACEMENT_BYTES`], the CRC-32C of the body as Kafka re-encodes
//! it without unknown tagged fields, or 0 if Kafka rejects it. `Streams.java` writes the file; run
//! it as `../altered/README.md` describes.

use bytes::{Bytes, BytesMut};
use kafka_coordination::group::streams::{
    EndpointPartitions, Status, StatusCode, StreamsHeartbeat, StreamsHeartbeatResponse, Task,
    TaskOffset, TaskRole, TopologyDescription, TopologyNode,
};
use kafka_coordination::group_record::{
    CopartitionGroup, Endpoint, InternalTopic, StreamsTopology, Subtopology,
};
use kafka_coordination::wire::group::GroupClient;
use kafka_coordination::wire::streams::{
    DescribeRequest, StreamsApi, StreamsRequest, StreamsResponse, decode_request, encode_request,
    encode_response,
};
use kafka_coordination::wire::{MAX_AMPLIFICATION, Preamble, WireError, request_elements};
use kafka_coordination::{ErrorCode, TopicName};
use kafka_protocol::messages::RequestHeader;

use crate::kafka_bytes::messages;

const KAFKA_VECTORS: &str = include_str!("kafka.txt");
const REPLACEMENT_BYTES: [u8; 7] = [0, 1, 2, 0x7f, 0x80, 0xed, 0xff];
/// The length of the header of Kafka's requests.
const HEADER_LENGTH: usize = 17;

/// Kafka's messages of this kind, API and version.
pub(crate) fn kafka_messages(kind: &str, api: StreamsApi, version: i16) -> Vec<Bytes> {
    let messages = messages(KAFKA_VECTORS, kind).filter(|it| (it.0, it.1) == (api as i16, version));
    messages.map(|(.., bytes)| bytes).collect()
}

/// Kafka's request at this index, decoded.
pub(crate) fn request(api: StreamsApi, version: i16, index: usize) -> StreamsRequest {
    decode(&kafka_messages("request", api, version)[index]).unwrap().1
}

/// The bytes of a response to Kafka's request.
pub(crate) fn encoded(api: StreamsApi, version: i16, response: &StreamsResponse) -> Bytes {
    let mut out = BytesMut::new();
    let request = Preamble::read(&kafka_messages("request", api, version)[0]).unwrap();
    encode_response(request, response, &mut out).unwrap();
    out.freeze()
}

/// Decodes a request, and checks that the peak memory stays within the documented bound.
fn decode(bytes: &[u8]) -> Result<(RequestHeader, StreamsRequest), WireError> {
    let (request, mut result) = (Bytes::copy_from_slice(bytes), None);
    let memory = allocation_counter::measure(|| result = Some(decode_request(request)));
    let bound = bytes.len() * MAX_AMPLIFICATION + 16 * 1024;
    assert!(memory.bytes_max <= bound as u64, "{memory:?} for {} bytes", bytes.len());
    result.unwrap()
}

fn encode(header: &RequestHeader, request: &StreamsRequest) -> Bytes {
    let mut out = BytesMut::new();
    encode_request(header, request, &mut out).unwrap();
    out.freeze()
}

fn apis() -> impl Iterator<Item = (StreamsApi, i16)> {
    StreamsApi::ALL.iter().flat_map(|&api| api.versions().map(move |version| (api, version)))
}

#[test]
fn requests_and_error_responses_equal_kafkas_at_every_version() {
    let kafka_versions: Vec<_> =
        messages(KAFKA_VECTORS, "refused").map(|it| (it.0, it.1)).collect();
    assert_eq!(
        kafka_versions,
        apis().map(|(api, version)| (api as i16, version)).collect::<Vec<_>>()
    );
    for (api, version) in apis() {
        for bytes in kafka_messages("request", api, version) {
            let (header, request) = decode(&bytes).unwrap();
            assert_eq!(encode(&header, &request), bytes, "{api:?} v{version}");
            let rejected = request.error_response(ErrorCode::NotCoordinator);
            assert_eq!(
                [encoded(api, version, &rejected)],
                *kafka_messages("refused", api, version)
            );
        }
    }
}

#[test]
fn an_altered_request_is_rejected_or_decoded_as_in_kafka() {
    let pairs = messages(KAFKA_VECTORS, "request").zip(messages(KAFKA_VECTORS, "altered"));
    for ((key, version, bytes), (.., checksums)) in pairs {
        let mut expected = checksums.chunks(4).map(|it| u32::from_be_bytes(it.try_into().unwrap()));
        for offset in HEADER_LENGTH..bytes.len() {
            assert!(decode(&bytes[..offset]).is_err(), "{key} v{version} truncated at {offset}");
            for value in REPLACEMENT_BYTES {
                let mut altered = bytes.to_vec();
                altered[offset] = value;
                let reencoded = decode(&altered).map(|(header, request)| encode(&header, &request));
                let checksum =
                    reencoded.as_ref().map_or(0, |it| crc32c::crc32c(&it[HEADER_LENGTH..]));
                assert_eq!(Some(checksum), expected.next(), "{key} v{version} {offset}:{value}");
            }
        }
        assert_eq!(expected.next(), None);
    }
}

#[test]
fn the_fields_of_a_heartbeat_reach_the_coordinator() {
    let topic = |name: &str| InternalTopic { name: name.into(), ..InternalTopic::default() };
    let configs = vec![("cleanup.policy".into(), "compact".into())];
    let subtopology = Subtopology {
        id: "0".into(),
        source_topics: vec!["orders".into()],
        source_topic_regex: Vec::new(),
        state_changelog_topics: vec![InternalTopic {
            replication_factor: 3,
            configs,
            ..topic("log")
        }],
        repartition_sink_topics: vec!["out".into()],
        repartition_source_topics: vec![InternalTopic { partitions: 2, ..topic("in") }],
        copartition_groups: vec![CopartitionGroup { source_topics: vec![0], ..<_>::default() }],
    };
    let topology = StreamsTopology { epoch: 4, subtopologies: vec![subtopology] };
    let client = GroupClient { id: "client", host: "/10.0.0.1" };
    let member = StreamsHeartbeat {
        group_id: "words",
        member_id: "m",
        client_id: client.id,
        client_host: client.host,
        ..StreamsHeartbeat::default()
    };
    let join = StreamsHeartbeat {
        endpoint_epoch: -1,
        instance_id: Some("i"),
        rack_id: Some("r"),
        rebalance_timeout_ms: 300_000,
        topology: Some(&topology),
        active_tasks: Some(&[]),
        standby_tasks: Some(&[]),
        warmup_tasks: Some(&[]),
        process_id: Some("p"),
        user_endpoint: Some(("h", 40_000)),
        client_tags: Some(&[("zone", "a")]),
        ..member
    };
    let task_report = StreamsHeartbeat {
        member_epoch: 2,
        endpoint_epoch: 3,
        active_tasks: Some(&[("0", &[0, 1])]),
        standby_tasks: Some(&[("1", &[2])]),
        warmup_tasks: Some(&[("2", &[3])]),
        task_offsets: Some(&[TaskOffset { subtopology: "0", partition: 1, offset: 5 }]),
        task_end_offsets: Some(&[TaskOffset { subtopology: "0", partition: 1, offset: 9 }]),
        shutdown_application: true,
        ..member
    };
    for (index, expected) in [join, task_report].iter().enumerate() {
        let StreamsRequest::Heartbeat(request) = request(StreamsApi::Heartbeat, 1, index) else {
            panic!()
        };
        request.with_heartbeat(1, client, |heartbeat| assert_eq!(heartbeat, expected));
    }
}

#[test]
fn a_topology_description_is_decoded_and_round_trips_through_bytes() {
    let api = StreamsApi::TopologyDescriptionUpdate;
    let StreamsRequest::TopologyDescriptionUpdate(push) = request(api, 0, 0) else { panic!() };
    assert_eq!((&*push.group_id, &*push.member_id, push.topology_epoch), ("words", "m", 4));
    let node =
        |name: &str, node_type| TopologyNode { name: name.into(), node_type, ..<_>::default() };
    let (source_topics, successors) = (vec!["orders".into()], vec!["b".into()]);
    let source = TopologyNode { source_topics, successors, ..node("a", TopologyNode::SOURCE) };
    let processor =
        TopologyNode { stores: vec!["counts".into()], ..node("b", TopologyNode::PROCESSOR) };
    let sink = TopologyNode { sink_topic: Some("out".into()), ..node("c", TopologyNode::SINK) };
    let expected = TopologyDescription {
        subtopologies: vec![("0".into(), vec![source.clone(), processor.clone(), sink])],
        global_stores: vec![(source, processor)],
    };
    assert_eq!(push.description, expected);

    let bytes = expected.to_bytes();
    assert_eq!(TopologyDescription::from_bytes(&bytes), Some(expected));
    assert_eq!(TopologyDescription::from_bytes(&[&bytes[..], &[0]].concat()), None);
    assert!((0..bytes.len()).all(|end| TopologyDescription::from_bytes(&bytes[..end]).is_none()));
}

#[test]
fn responses_equal_kafkas() {
    use TaskRole::{Active, Standby};
    let mut heartbeat = StreamsHeartbeatResponse::default();
    (heartbeat.member_epoch, heartbeat.endpoint_epoch) = (2, 3);
    (heartbeat.heartbeat_interval_ms, heartbeat.task_offset_interval_ms) = (5_000, 60_000);
    (heartbeat.acceptable_recovery_lag, heartbeat.is_description_required) = (10_000, true);
    heartbeat.status.push(Status { code: StatusCode::AssignmentDelayed, detail: "delayed".into() });
    let tasks = [(Active, "0", 0), (Active, "0", 1), (Active, "1", 0), (Standby, "1", 2)];
    heartbeat.tasks = Some(tasks.map(|it| (it.0, Task::new(it.1, it.2))).into_iter().collect());
    let endpoint = EndpointPartitions {
        endpoint: Endpoint { host: "h".into(), port: 40_000 },
        active: vec![(TopicName::from("orders"), vec![0, 1])],
        standby: vec![(TopicName::from("in"), vec![2])],
    };
    heartbeat.endpoints = Some(vec![endpoint].into());
    let heartbeat = StreamsResponse::Heartbeat { member_id: "m".into(), result: Ok(heartbeat) };
    let failed = StreamsResponse::TopologyDescriptionUpdate {
        code: ErrorCode::StreamsTopologyDescriptionUpdateFailed,
        message: Some("too large".into()),
    };
    for (api, response) in
        [(StreamsApi::Heartbeat, heartbeat), (StreamsApi::TopologyDescriptionUpdate, failed)]
    {
        for version in api.versions() {
            assert_eq!(
                [encoded(api, version, &response)],
                *kafka_messages("response", api, version)
            );
        }
    }
}

#[test]
fn an_error_message_is_truncated_to_the_maximum_string_length() {
    let response = StreamsResponse::TopologyDescriptionUpdate {
        code: ErrorCode::InvalidRequest,
        message: Some("é".repeat(20_000)),
    };
    let bytes = encoded(StreamsApi::TopologyDescriptionUpdate, 0, &response);
    assert_eq!(&bytes[14..bytes.len() - 1], "é".repeat(16_383).as_bytes());
}

#[test]
fn large_array_counts_stay_within_the_memory_bound() {
    let frame = &kafka_messages("request", StreamsApi::Describe, 1)[0];
    let huge_count = [&frame[..HEADER_LENGTH], b"\xff\xff\xff\xff\x07\x01\x01\0"].concat();
    assert!(matches!(
        decode(&huge_count),
        Err(WireError::CountTooLarge { field: "group_ids", .. })
    ));

    // The elements that are smallest on the wire, with a count just above a power of two.
    let mut describe = DescribeRequest::default();
    describe.group_ids = vec![String::new(); 16_385];
    let bytes = encode(&decode(frame).unwrap().0, &StreamsRequest::Describe(describe));
    assert!(decode(&bytes).is_ok());
    assert_eq!(request_elements(&bytes), Ok(16_385));

    let (header, mut join) =
        decode(&kafka_messages("request", StreamsApi::Heartbeat, 1)[0]).unwrap();
    let StreamsRequest::Heartbeat(heartbeat) = &mut join else { panic!() };
    let subtopology = Subtopology { source_topics: vec![String::new()], ..<_>::default() };
    heartbeat.topology =
        Some(StreamsTopology { epoch: 0, subtopologies: vec![subtopology; 4_097] });
    assert!(decode(&encode(&header, &join)).is_ok());
}

#[test]
fn other_apis_and_versions_are_rejected() {
    let mut frame = kafka_messages("request", StreamsApi::Heartbeat, 1)[0].to_vec();
    let response = StreamsResponse::Describe(Vec::new());
    let encoded = encode_response(Preamble::read(&frame).unwrap(), &response, &mut BytesMut::new());
    assert_eq!(encoded, Err(WireError::UnsupportedApi { api_key: 88 }));
    frame[3] = 2;
    assert!(matches!(decode(&frame), Err(WireError::UnsupportedVersion { last: 1, .. })));
    frame[1] = 68;
    assert_eq!(decode(&frame), Err(WireError::UnsupportedApi { api_key: 68 }));
}
