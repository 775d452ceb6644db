//! Messages that Apache Kafka 4.4.0 has encoded, with a few bytes altered. This crate accepts every
//! message that Kafka accepts, decodes it to the same values, and re-encodes it to the same bytes.
//! The exception is a response with trailing bytes, which is accepted only without them.
//! See `README.md` in this directory.

use bytes::{Bytes, BytesMut};
use core::ops::RangeInclusive;
use kafka_coordination::wire::{
    Preamble, WireError, decode_request, decode_response, encode_request, encode_response,
    request_versions, supported_response_versions,
};
use kafka_protocol::messages::{ApiKey, RequestKind};
use kafka_protocol::protocol::Encodable;

const REQUESTS: &str = include_str!("requests.txt");
const RESPONSES: &str = include_str!("responses.txt");
const STRINGS: &str = include_str!("text.txt");

fn from_hex(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

/// Returns `original` with `edits` applied.
fn apply_edits(original: &[u8], edits: &str) -> Vec<u8> {
    let mut bytes = original.to_vec();
    if let Some(suffix) = edits.strip_prefix('+') {
        bytes.extend(from_hex(suffix));
    } else if let Some(count) = edits.strip_prefix('-') {
        bytes.truncate(bytes.len() - count.parse::<usize>().unwrap());
    } else {
        for edit in edits.split(',') {
            let (at, byte) = edit.split_once(':').unwrap();
            bytes[at.parse::<usize>().unwrap()] = from_hex(byte)[0];
        }
    }
    bytes
}

/// Returns Kafka's re-encoding of `bytes`, or `None` if Kafka rejects them.
fn reencoded_by_kafka(bytes: &[u8], columns: &[&str]) -> Option<Vec<u8>> {
    match columns {
        ["!"] => None,
        ["="] => Some(bytes.to_vec()),
        [start, end, middle @ ..] => {
            let (start, end): (usize, usize) = (start.parse().unwrap(), end.parse().unwrap());
            let middle = from_hex(middle.first().unwrap_or(&""));
            Some([&bytes[..start], &middle, &bytes[bytes.len() - end..]].concat())
        }
        _ => panic!("{columns:?}"),
    }
}

/// Checks each message of a test vector file. `reencode` decodes and re-encodes a message;
/// `versions` returns the versions of each API that the file must contain.
fn check_vectors(
    file: &str,
    versions: impl Fn(i16) -> Option<RangeInclusive<i16>>,
    reencode: impl Fn(i16, i16, Bytes) -> Result<Vec<u8>, String>,
) {
    let mut file_versions = Vec::new();
    let mut original = Vec::new();
    let (mut accepted, mut rejected, mut mismatches) = (0, 0, Vec::new());
    for line in file.lines() {
        let columns: Vec<_> = line.split(' ').collect();
        let (label, bytes, expected) = if let [key, version, hex] = columns[..]
            && key.bytes().all(|byte| byte.is_ascii_digit())
        {
            file_versions.push((key.parse().unwrap(), version.parse().unwrap()));
            original = from_hex(hex);
            ("as written", original.clone(), Some(original.clone()))
        } else {
            let bytes = apply_edits(&original, columns[0]);
            let expected = reencoded_by_kafka(&bytes, &columns[1..]);
            (columns[0], bytes, expected)
        };
        let (key, version) = *file_versions.last().unwrap();
        let reencoded = reencode(key, version, bytes.into());
        if reencoded.as_ref().ok() != expected.as_ref() {
            mismatches.push(format!(
                "{key} v{version} {label}\nof      {original:02x?}\nKafka   {expected:02x?}\nwritten {reencoded:02x?}"
            ));
        }
        if expected.is_some() { accepted += 1 } else { rejected += 1 }
    }
    assert!(
        mismatches.is_empty(),
        "{} wrong:\n{}",
        mismatches.len(),
        mismatches[..mismatches.len().min(20)].join("\n")
    );
    assert!(accepted > 1_000 && rejected > 1_000, "{accepted} {rejected}");
    let expected_versions = ApiKey::iter().flat_map(|key| {
        versions(key as i16).into_iter().flatten().map(move |version| (key as i16, version))
    });
    file_versions.sort_unstable();
    assert_eq!(
        file_versions,
        expected_versions.collect::<Vec<_>>(),
        "an API needs an entry in `Altered.java`"
    );
}

/// The request of this API and version as Kafka has written it.
pub(crate) fn original_request(key: ApiKey, version: i16) -> RequestKind {
    let prefix = format!("{} {version} ", key as i16);
    let hex = REQUESTS.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap();
    decode_request(from_hex(hex).into()).unwrap().1
}

#[test]
fn altered_requests_are_decoded_as_in_kafka() {
    check_vectors(REQUESTS, request_versions, |_, _, bytes| {
        let (header, body) = decode_request(bytes).map_err(|error| error.to_string())?;
        let mut out = BytesMut::new();
        encode_request(&header, &body, &mut out).map_err(|error| error.to_string())?;
        Ok(out.to_vec())
    });
}

/// Removes the bytes after the last field of a response, which Kafka ignores and this crate rejects.
/// Like Kafka, it reads an `ApiVersions` response that is malformed as version 0.
fn without_trailing_bytes(bytes: &Bytes, api_key: i16, version: i16) -> Bytes {
    match decode_response(bytes.clone(), api_key, version) {
        Err(WireError::TrailingBytes { offset, .. }) => bytes.slice(..offset),
        Err(_) if api_key == ApiKey::ApiVersions as i16 && version > 0 => {
            without_trailing_bytes(bytes, api_key, 0)
        }
        _ => bytes.clone(),
    }
}

#[test]
fn a_response_of_any_api_is_rejected_if_it_has_trailing_bytes() {
    let mut count = 0;
    for line in RESPONSES.lines() {
        let [key, version, hex] = line.split(' ').collect::<Vec<_>>()[..] else { continue };
        if !key.bytes().all(|byte| byte.is_ascii_digit()) {
            continue;
        }
        let original = from_hex(hex);
        let longer = apply_edits(&original, "+0000").into();
        let error = decode_response(longer, key.parse().unwrap(), version.parse().unwrap()).err();
        assert_eq!(error, Some(WireError::TrailingBytes { offset: original.len(), count: 2 }));
        count += 1;
    }
    assert!(count > 50, "{count}");
}

#[test]
fn altered_responses_are_decoded_as_in_kafka() {
    check_vectors(RESPONSES, supported_response_versions, |api_key, api_version, bytes| {
        let bytes = without_trailing_bytes(&bytes, api_key, api_version);
        let (header, body) =
            decode_response(bytes, api_key, api_version).map_err(|error| error.to_string())?;
        // No broker sends unknown tagged fields in a response header, but Kafka accepts them.
        let header_version =
            ApiKey::try_from(api_key).unwrap().response_header_version(api_version);
        let mut out = BytesMut::new();
        header.encode(&mut out, header_version).unwrap();
        let request = [
            &api_key.to_be_bytes()[..],
            &api_version.to_be_bytes(),
            &header.correlation_id.to_be_bytes(),
        ];
        let request = Preamble::read(&request.concat()).unwrap();
        let mut response = BytesMut::new();
        encode_response(request, &body, &mut response).map_err(|error| error.to_string())?;
        let header_length = 4 + usize::try_from(header_version).unwrap();
        Ok([&out[..], &response[header_length..]].concat())
    });
}

#[test]
fn invalid_utf_8_is_decoded_as_java_decodes_it() {
    let mut count = 0;
    for line in STRINGS.lines() {
        let (bytes, expected) = line.split_once(' ').unwrap();
        let (bytes, expected) = (from_hex(bytes), String::from_utf8(from_hex(expected)).unwrap());
        // The string is both the client id and the group id of a version 0 Heartbeat.
        let length = u8::try_from(bytes.len()).unwrap();
        let string = [&[0, length], &bytes[..]].concat();
        let request = [b"\0\x0c\0\0\0\0\0\x07", &string[..], &string, b"\0\0\0\x01\0\0"].concat();
        let (header, RequestKind::Heartbeat(body)) = decode_request(request.into()).unwrap() else {
            panic!("{line}")
        };
        assert_eq!(header.client_id.as_deref(), Some(expected.as_str()), "{line}");
        assert_eq!(body.group_id.as_str(), expected, "{line}");
        count += 1;
    }
    assert!(count > 5_000, "{count}");
}
