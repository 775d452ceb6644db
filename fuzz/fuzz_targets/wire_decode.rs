//! Arbitrary bytes as requests, responses and log batches: decoding does not panic and takes
//! bounded memory, a decoded message converts to the input of the fetch session cache or the
//! `KRaft` replica, and an error response can be encoded for every `KRaft` request.
#![no_main]

use bytes::{Bytes, BytesMut};
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::voters::ListenerName;
use kafka_coordination::wire::fetch::{FetchSender, with_request};
use kafka_coordination::wire::kraft::{Received, decode_answer, log_batches, served_versions};
use kafka_coordination::wire::streams::{self, StreamsApi};
use kafka_coordination::wire::{
    MAX_AMPLIFICATION, Preamble, decode_request, decode_response, request_versions,
    supported_response_versions,
};
use kafka_protocol::messages::RequestKind;
use libfuzzer_sys::fuzz_target;
use std::ops::RangeInclusive;

/// The decoder that gets the input.
#[derive(Clone)]
enum Decoder {
    Request,
    Response,
    /// A `KRaft` request.
    QuorumRequest,
    /// A `KRaft` response.
    QuorumResponse,
    Batches,
    /// A streams group request.
    Streams,
}

// The first byte selects the decoder and the API key, and the second the API version. The remaining
// bytes are the message after those two header fields.
fuzz_target!(|input: &[u8]| {
    let [decoder, version, rest @ ..] = input else {
        return;
    };
    let decoders = decoders();
    let (decoder, key, versions) = decoders[usize::from(*decoder) % decoders.len()].clone();
    let count = i16::try_from(versions.clone().count()).unwrap();
    let version = versions.start() + i16::from(*version) % count;
    let key_and_version = [key.to_be_bytes(), version.to_be_bytes()].concat();
    let listener = ListenerName::new("CONTROLLER");
    match decoder {
        Decoder::Request => check_memory_bound([&key_and_version, rest].concat(), |bytes| {
            if let Ok((_, RequestKind::Fetch(message))) = decode_request(bytes) {
                with_request(&message, version, FetchSender::default(), |request| {
                    assert_eq!(request.topics.len(), message.topics.len());
                });
            }
        }),
        Decoder::Response => {
            check_memory_bound(rest.to_vec(), |bytes| drop(decode_response(bytes, key, version)));
        }
        Decoder::QuorumRequest => check_memory_bound([&key_and_version, rest].concat(), |bytes| {
            if let Ok(received) = Received::decode(bytes) {
                drop(received.asked(&listener));
                received.reply_to().encode_error(ErrorCode::InvalidRequest).unwrap();
            }
        }),
        Decoder::QuorumResponse => {
            let header_prefix =
                [&key_and_version[..], &rest.first_chunk().copied().unwrap_or([0; 4])].concat();
            let header_prefix = Preamble::read(&header_prefix).unwrap();
            check_memory_bound(rest.to_vec(), |bytes| {
                drop(decode_answer(header_prefix, bytes, &listener))
            });
        }
        Decoder::Streams => {
            let mut decoded = None;
            check_memory_bound([&key_and_version, rest].concat(), |bytes| {
                decoded = streams::decode_request(bytes).ok()
            });
            if let Some((header, request)) = decoded {
                let mut bytes = BytesMut::new();
                let (header_prefix, error_response) = (
                    Preamble::read(&[&key_and_version, rest].concat()).unwrap(),
                    request.error_response(ErrorCode::NotCoordinator),
                );
                streams::encode_response(header_prefix, &error_response, &mut bytes).unwrap();
                streams::encode_request(&header, &request, &mut bytes).unwrap();
            }
        }
        Decoder::Batches => check_memory_bound(rest.to_vec(), |bytes| drop(log_batches(&bytes))),
    }
});

fn decoders() -> Vec<(Decoder, i16, RangeInclusive<i16>)> {
    let keys = || 0..=i16::from(u8::MAX);
    let requests = keys().filter_map(|key| Some((Decoder::Request, key, request_versions(key)?)));
    let responses =
        keys().filter_map(|key| Some((Decoder::Response, key, supported_response_versions(key)?)));
    let quorum_requests =
        served_versions().map(|(key, versions)| (Decoder::QuorumRequest, key, versions));
    let quorum_responses =
        served_versions().map(|(key, versions)| (Decoder::QuorumResponse, key, versions));
    let batches = [(Decoder::Batches, 0, 0..=0)];
    let streams = StreamsApi::ALL.iter().map(|&api| (Decoder::Streams, api as i16, api.versions()));
    requests
        .chain(responses)
        .chain(quorum_requests)
        .chain(quorum_responses)
        .chain(batches)
        .chain(streams)
        .collect()
}

fn check_memory_bound(bytes: Vec<u8>, decode: impl FnOnce(Bytes)) {
    let bound = bytes.len() * MAX_AMPLIFICATION + 16 * 1024;
    let bytes = Bytes::from(bytes);
    let memory = allocation_counter::measure(|| decode(bytes));
    assert!(memory.bytes_max <= bound as u64, "{memory:?}");
}
