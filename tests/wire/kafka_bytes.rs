//! Reads files of messages that Apache Kafka 4.4.0 has encoded. Each line has a kind (such as
//! `request` or `response`), the API key, the version, and the message in hex, header included.

use bytes::{Bytes, BytesMut};
use kafka_coordination::wire::{Preamble, decode_request, encode_response};
use kafka_protocol::messages::{RequestKind, ResponseKind};

/// Returns the API key, version and bytes of all messages of a kind.
pub(super) fn messages(file: &str, kind: &str) -> impl Iterator<Item = (i16, i16, Bytes)> {
    file.lines().filter_map(move |line| {
        let columns: Vec<_> = line.split(' ').collect();
        let hex = columns[3].as_bytes().chunks(2);
        let bytes = hex.map(|byte| u8::from_str_radix(str::from_utf8(byte).unwrap(), 16).unwrap());
        let (key, version) = (columns[1].parse().unwrap(), columns[2].parse().unwrap());
        (columns[0] == kind).then(|| (key, version, bytes.collect()))
    })
}

/// Decodes the request of this API and version.
pub(super) fn request(file: &str, key: i16, version: i16) -> RequestKind {
    let found = messages(file, "request").find(|it| (it.0, it.1) == (key, version)).unwrap();
    decode_request(found.2).unwrap().1
}

/// Encodes a response with correlation id 7.
pub(super) fn encoded(key: i16, version: i16, response: &ResponseKind) -> Bytes {
    let request = [&key.to_be_bytes()[..], &version.to_be_bytes(), &[0, 0, 0, 7]].concat();
    let mut out = BytesMut::new();
    encode_response(Preamble::read(&request).unwrap(), response, &mut out).unwrap();
    out.freeze()
}
