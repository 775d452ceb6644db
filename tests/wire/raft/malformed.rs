//! A malicious peer: its messages are rejected, with bounded memory.

use super::{from_hex, header_prefix, kafka, listener};
use bytes::Bytes;
use kafka_coordination::wire::kraft::{Received, decode_answer, log_batches};
use kafka_coordination::wire::{MAX_AMPLIFICATION, WireError};

/// The bytes that decoding may allocate in addition to [`MAX_AMPLIFICATION`] per input byte.
const FIXED_OVERHEAD_BYTES: usize = 16 * 1024;

fn assert_memory_is_bounded(length: usize, decode: impl FnOnce()) {
    let memory = allocation_counter::measure(decode);
    let bound = u64::try_from(length * MAX_AMPLIFICATION + FIXED_OVERHEAD_BYTES).unwrap();
    assert!(memory.bytes_max <= bound, "{memory:?} for {length} bytes");
}

/// Returns Kafka's requests of all versions. The first element, the API key, is always 0.
fn request_frames() -> impl Iterator<Item = (i16, i16, Bytes)> {
    let requests = [
        kafka::VOTE,
        kafka::BEGIN_QUORUM_EPOCH,
        kafka::END_QUORUM_EPOCH,
        kafka::FETCH,
        kafka::FETCH_SNAPSHOT,
        kafka::ADD_VOTER,
        kafka::REMOVE_VOTER,
        kafka::UPDATE_VOTER,
        kafka::API_VERSIONS,
    ];
    requests.into_iter().flatten().map(|(version, hex)| (0, *version, from_hex(hex)))
}

fn response_frames() -> impl Iterator<Item = (i16, i16, Bytes)> {
    let responses = [
        (52, kafka::VOTE_FENCED),
        (53, kafka::BEGIN_QUORUM_EPOCH_RESPONSE),
        (54, kafka::END_QUORUM_EPOCH_RESPONSE),
        (1, kafka::FETCH_RESPONSE),
        (1, kafka::FETCH_DIVERGING),
        (59, kafka::SNAPSHOT_CHUNK),
        (80, kafka::ADD_VOTER_DUPLICATE),
        (81, kafka::REMOVE_VOTER_RESPONSE),
        (82, kafka::UPDATE_VOTER_RESPONSE),
        (18, kafka::API_VERSIONS_RESPONSE),
    ];
    responses.into_iter().flat_map(|(api_key, versions)| {
        versions.iter().map(move |(version, hex)| (api_key, *version, from_hex(hex)))
    })
}

#[test]
fn truncated_messages_and_responses_with_trailing_bytes_are_rejected() {
    for (_, version, message) in request_frames() {
        for end in 0..message.len() {
            assert!(Received::decode(message.slice(..end)).is_err(), "version {version}, {end}");
        }
        let longer = [&message[..], &[0]].concat();
        let expected = Received::decode(message).unwrap();
        assert_eq!(Received::decode(longer.into()), Ok(expected), "version {version}");
    }
    for (api_key, version, response) in response_frames() {
        let request_prefix = header_prefix(api_key, version);
        for end in 0..response.len() {
            let truncated = decode_answer(request_prefix, response.slice(..end), &listener());
            // If an ApiVersions response does not decode at the request's version, Kafka decodes it
            // as version 0.
            let decodes_as_version_0 =
                api_key == 18 && (1..=2).contains(&version) && end == response.len() - 4;
            assert_eq!(
                truncated.is_ok(),
                decodes_as_version_0,
                "api {api_key} version {version}, {end}: {truncated:?}"
            );
        }
        let longer = [&response[..], &[0]].concat();
        let trailing = WireError::TrailingBytes { offset: response.len(), count: 1 };
        assert_eq!(
            decode_answer(request_prefix, longer.into(), &listener()),
            Err(trailing),
            "api {api_key}"
        );
    }
}

#[test]
fn corruption_at_any_byte_stays_within_the_memory_bound() {
    for (_, _, message) in request_frames() {
        for at in 8..message.len() {
            for byte in [0, 1, 0x7f, 0x80, 0xff] {
                let mut message = message.to_vec();
                message[at] = byte;
                let message = Bytes::from(message);
                assert_memory_is_bounded(message.len(), || {
                    if let Ok(received) = Received::decode(message) {
                        drop(received.asked(&listener()));
                    }
                });
            }
        }
    }
    for (api_key, version, response) in response_frames() {
        let request_prefix = header_prefix(api_key, version);
        for at in 4..response.len() {
            for byte in [0, 1, 0x7f, 0x80, 0xff] {
                let mut response = response.to_vec();
                response[at] = byte;
                let response = Bytes::from(response);
                assert_memory_is_bounded(response.len(), || {
                    drop(decode_answer(request_prefix, response, &listener()));
                });
            }
        }
    }
}

/// A leader claims more endpoints than its response can hold.
#[test]
fn an_oversized_count_is_rejected_before_any_allocation() {
    // Error 0, no topics; one tagged field: 2147483647 node endpoints.
    let response = from_hex("00000007000000010100058080808008");
    let (request_prefix, listener) = (header_prefix(52, 1), listener());
    let mut error = None;
    let memory = allocation_counter::measure(|| {
        error = decode_answer(request_prefix, response, &listener).err();
    });
    assert!(
        matches!(error, Some(WireError::CountTooLarge { field: "node_endpoints", .. })),
        "{error:?}"
    );
    assert_eq!(memory.count_total, 0, "{memory:?}");
}

#[test]
fn many_small_batches_stay_within_the_memory_bound() {
    // A data batch without records, as compaction leaves when it removes all of a batch's records.
    let empty = {
        let mut batch = from_hex(kafka::DATA_BATCH)[..61].to_vec();
        batch[8..12].copy_from_slice(&49i32.to_be_bytes());
        batch[57..61].copy_from_slice(&0i32.to_be_bytes());
        let checksum = crc32c::crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&checksum.to_be_bytes());
        batch
    };
    for batch in [empty, from_hex(kafka::CONTROL_BATCH).to_vec()] {
        let records = Bytes::from(batch.repeat(500));
        assert_memory_is_bounded(records.len(), || {
            assert_eq!(log_batches(&records).unwrap().len(), 500);
        });
    }
}
