//! Messages that Apache Kafka 4.4.0 has encoded, with a few bytes altered. Whatever Kafka accepts
//! is accepted, decodes to the same values, and is encoded as Kafka encodes it. See `README.md` in
//! this directory.

use bytes::{Bytes, BytesMut};
use core::ops::RangeInclusive;
use kafka_coordination::wire::{
    Preamble, decode_request, decode_response, encode_request, encode_response, request_versions,
    supported_response_versions,
};
use kafka_protocol::messages::{ApiKey, RequestKind};
use kafka_protocol::protocol::Encodable;

const REQUESTS: &str = include_str!("requests.txt");
const RESPONSES: &str = include_str!("responses.txt");
const STRINGS: &str = include_str!("text.txt");

fn bytes_of(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

/// Returns `original` with `edits` applied.
fn altered(original: &[u8], edits: &str) -> Vec<u8> {
    let mut bytes = original.to_vec();
    if let Some(more) = edits.strip_prefix('+') {
        bytes.extend(bytes_of(more));
    } else if let Some(count) = edits.strip_prefix('-') {
        bytes.truncate(bytes.len() - count.parse::<usize>().unwrap());
    } else {
        for edit in edits.split(',') {
            let (at, byte) = edit.split_once(':').unwrap();
            bytes[at.parse::<usize>().unwrap()] = bytes_of(byte)[0];
        }
    }
    bytes
}

/// Returns Kafka's re-encoding of `bytes`, or `None` if Kafka rejects them.
fn reencoded_by_kafka(bytes: &[u8], words: &[&str]) -> Option<Vec<u8>> {
    match words {
        ["!"] => None,
        ["="] => Some(bytes.to_vec()),
        [start, end, middle @ ..] => {
            let (start, end): (usize, usize) = (start.parse().unwrap(), end.parse().unwrap());
            let middle = bytes_of(middle.first().unwrap_or(&""));
            Some([&bytes[..start], &middle, &bytes[bytes.len() - end..]].concat())
        }
        _ => panic!("{words:?}"),
    }
}

/// Replays a file. `rewrite` decodes and re-encodes a message; `versions` returns the versions of
/// each API that the file must contain.
fn replay(
    file: &str,
    versions: impl Fn(i16) -> Option<RangeInclusive<i16>>,
    rewrite: impl Fn(i16, i16, Bytes) -> Result<Vec<u8>, String>,
) {
    let mut found = Vec::new();
    let mut original = Vec::new();
    let (mut accepted, mut refused, mut wrong) = (0, 0, Vec::new());
    for line in file.lines() {
        let words: Vec<_> = line.split(' ').collect();
        let (what, bytes, expected) = if let [key, version, hex] = words[..]
            && key.bytes().all(|byte| byte.is_ascii_digit())
        {
            found.push((key.parse().unwrap(), version.parse().unwrap()));
            original = bytes_of(hex);
            ("as written", original.clone(), Some(original.clone()))
        } else {
            let bytes = altered(&original, words[0]);
            let expected = reencoded_by_kafka(&bytes, &words[1..]);
            (words[0], bytes, expected)
        };
        let (key, version) = *found.last().unwrap();
        let rewritten = rewrite(key, version, bytes.into());
        if rewritten.as_ref().ok() != expected.as_ref() {
            wrong.push(format!(
                "{key} v{version} {what}\nof      {original:02x?}\nKafka   {expected:02x?}\nwritten {rewritten:02x?}"
            ));
        }
        if expected.is_some() { accepted += 1 } else { refused += 1 }
    }
    assert!(
        wrong.is_empty(),
        "{} wrong:\n{}",
        wrong.len(),
        wrong[..wrong.len().min(20)].join("\n")
    );
    assert!(accepted > 1_000 && refused > 1_000, "{accepted} {refused}");
    let known = ApiKey::iter().flat_map(|key| {
        versions(key as i16).into_iter().flatten().map(move |version| (key as i16, version))
    });
    found.sort_unstable();
    assert_eq!(found, known.collect::<Vec<_>>(), "an API needs an entry in `Altered.java`");
}

#[test]
fn altered_requests_are_decoded_as_in_kafka() {
    replay(REQUESTS, request_versions, |_, _, bytes| {
        let (header, body) = decode_request(bytes).map_err(|error| error.to_string())?;
        let mut out = BytesMut::new();
        encode_request(&header, &body, &mut out).map_err(|error| error.to_string())?;
        Ok(out.to_vec())
    });
}

#[test]
fn altered_responses_are_decoded_as_in_kafka() {
    replay(RESPONSES, supported_response_versions, |api_key, api_version, bytes| {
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
        let own_header = 4 + usize::try_from(header_version).unwrap();
        Ok([&out[..], &response[own_header..]].concat())
    });
}

#[test]
fn invalid_utf_8_is_decoded_as_java_decodes_it() {
    let mut count = 0;
    for line in STRINGS.lines() {
        let (bytes, expected) = line.split_once(' ').unwrap();
        let (bytes, expected) = (bytes_of(bytes), String::from_utf8(bytes_of(expected)).unwrap());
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
