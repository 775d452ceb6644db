//! Encoding a fetch response without copying its records.

use super::versions::FLEXIBLE_VERSION;
use crate::codec::{put_compact_count, put_count};
use crate::wire::encode::{encode_response_with, malformed};
use crate::wire::{Preamble, WireError, validation};
use alloc::vec::Vec;
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, FetchResponse};
use kafka_protocol::protocol::Encodable as _;

/// Like [`encode_response`](crate::wire::encode_response) for a `Fetch` response, but shares the
/// records instead of copying them. Returns the buffers to send, in order, without the frame's
/// length prefix.
///
/// `records` has an entry for each partition of `response`, in order. The buffers of an entry,
/// concatenated, replace that partition's `records` field. A partition whose entry has no bytes
/// keeps its field.
///
/// O(fields of the response + buffers).
///
/// # Errors
///
/// As [`encode_response`](crate::wire::encode_response). [`WireError::Malformed`] also if `request`
/// is not a `Fetch`, or if the number of entries is not the number of partitions. A response beyond
/// Kafka's limits gets the error of [`decode_fetch_response`](crate::wire::decode_fetch_response).
pub(in crate::wire) fn encode_response_vectored<'a>(
    request: Preamble,
    response: &FetchResponse,
    records: impl ExactSizeIterator<Item = &'a [Bytes]>,
) -> Result<Vec<Bytes>, WireError> {
    /// Usually enough for a partition with its topic, and for the rest of the response.
    const PARTITION_BYTES: usize = 64;
    let Preamble { api_key, api_version: version, .. } = request;
    if api_key != ApiKey::Fetch as i16 {
        return Err(malformed(api_key, version)("the request is not a Fetch"));
    }
    let mut encoded = BytesMut::with_capacity((records.len() + 1) * PARTITION_BYTES);
    encode_response_with(request, &mut encoded, |out, version| response.encode(out, version))?;
    splice_records(request, encoded, version >= FLEXIBLE_VERSION, records)
}

/// Puts `records` into an encoded response whose schema has no other byte strings.
pub(in crate::wire) fn splice_records<'a>(
    Preamble { api_key, api_version: version, .. }: Preamble,
    encoded: BytesMut,
    is_flexible: bool,
    records: impl ExactSizeIterator<Item = &'a [Bytes]>,
) -> Result<Vec<Bytes>, WireError> {
    let malformed = malformed(api_key, version);
    let fields = validation::byte_fields_of_response(&encoded, api_key, version)?;
    if fields.len() != records.len() {
        return Err(malformed("each partition needs one entry of records"));
    }

    let encoded = encoded.freeze();
    let (mut buffers, mut position) = (Vec::new(), 0);
    let mut length = Vec::new();
    for (field, records) in fields.into_iter().zip(records) {
        let size: usize = records.iter().map(Bytes::len).sum();
        if size == 0 {
            continue;
        }
        if size >= i32::MAX as usize {
            return Err(malformed("the records of a partition are too long"));
        }
        length.clear();
        if is_flexible {
            put_compact_count(Some(size), &mut length);
        } else {
            put_count(size, &mut length);
        }
        buffers.push([&encoded.slice(position..field.start)[..], &length].concat().into());
        buffers.extend_from_slice(records);
        position = field.end;
    }
    buffers.push(encoded.slice(position..));
    Ok(buffers)
}

#[cfg(test)]
mod tests;
