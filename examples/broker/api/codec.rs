//! Encoding responses into frames.

use crate::fetch::FetchResponseParts;
use crate::net::Frame;
use crate::net::server::RequestOutcome;
use crate::records::varint::put_unsigned;
use bytes::{BufMut, Bytes, BytesMut};
use kafka_coordination::wire::{Preamble, encode_response};
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::{FetchResponse, ResponseKind};
use kafka_protocol::protocol::Encodable;

/// The first flexible version of `Fetch`, with compact lengths and tagged fields.
const FIRST_FLEXIBLE_FETCH_VERSION: i16 = 12;

/// Encodes a response as a frame. `request` is the fixed-size prefix of the request header: the API
/// key, version and correlation id.
pub(super) fn encode(request: Preamble, response: &ResponseKind) -> RequestOutcome {
    reply(encode_message(request, response).map(|bytes| vec![bytes.freeze()]))
}

/// Encodes a `Fetch` response. Its records are not copied: the frame shares their bytes with the
/// logs.
pub(super) fn encode_fetch(request: Preamble, fetched: FetchResponseParts) -> RequestOutcome {
    let response = ResponseKind::from(fetched.response);
    let bytes = encode_message(request, &response);
    let ResponseKind::Fetch(response) = response else { return RequestOutcome::Close };
    reply(
        bytes.and_then(|bytes| {
            splice_records(request.api_version, &response, &fetched.records, &bytes)
        }),
    )
}

fn encode_message(request: Preamble, response: &ResponseKind) -> Option<BytesMut> {
    let mut bytes = BytesMut::new();
    encode_response(request, response, &mut bytes).ok()?;
    Some(bytes)
}

fn reply(slices: Option<Vec<Bytes>>) -> RequestOutcome {
    slices.and_then(Frame::of).map_or(RequestOutcome::Close, RequestOutcome::Reply)
}

/// Splices the records of each partition into a response that was encoded with empty records.
///
/// The records are the last field of a partition, the partitions are the last field of a topic, and
/// the topics are the last field of the response. In flexible versions, each is followed by a
/// tagged field count of 0.
fn splice_records(
    version: i16,
    response: &FetchResponse,
    records: &[Vec<Bytes>],
    bytes: &[u8],
) -> Option<Vec<Bytes>> {
    let is_flexible = version >= FIRST_FLEXIBLE_FETCH_VERSION;
    let (tag_count_bytes, empty_records_bytes) =
        if is_flexible { (1, 1) } else { (0, size_of::<i32>()) };
    let topic_size = |topic: &FetchableTopicResponse| topic.compute_size(version).ok();
    let size = |partition: &PartitionData| partition.compute_size(version).ok();

    let topics = &response.responses;
    let mut topic_end =
        bytes.len() - tag_count_bytes - topics.iter().map(topic_size).sum::<Option<usize>>()?;
    let (mut slices, mut pending_bytes, mut copied_until) = (Vec::new(), BytesMut::new(), 0);
    let mut records = records.iter();
    for topic in topics {
        topic_end += topic_size(topic)?;
        let partitions = &topic.partitions;
        let mut end =
            topic_end - tag_count_bytes - partitions.iter().map(size).sum::<Option<usize>>()?;
        for partition in partitions {
            end += size(partition)?;
            let records = records.next()?;
            if records.is_empty() {
                continue;
            }
            let records_end = end - tag_count_bytes;
            pending_bytes.put_slice(bytes.get(copied_until..records_end - empty_records_bytes)?);
            copied_until = records_end;
            let len = records.iter().map(Bytes::len).sum::<usize>();
            if is_flexible {
                put_unsigned(&mut pending_bytes, len as u64 + 1);
            } else {
                pending_bytes.put_i32(len.try_into().ok()?);
            }
            slices.push(pending_bytes.split().freeze());
            slices.extend(records.iter().cloned());
        }
    }
    pending_bytes.put_slice(bytes.get(copied_until..)?);
    slices.push(pending_bytes.freeze());
    Some(slices)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Buf;
    use kafka_coordination::wire::fetch::ResponseBuilder;
    use kafka_coordination::{ErrorCode, TopicId};

    /// The bytes of the response frame.
    fn frame_bytes(outcome: RequestOutcome) -> Bytes {
        let RequestOutcome::Reply(mut frame) = outcome else { panic!("{outcome:?}") };
        frame.copy_to_bytes(frame.remaining())
    }

    #[test]
    fn zero_copy_fetch_encoding_equals_the_regular_encoding() {
        // Topic, partition, and the sizes of its record buffers. The totals need varints of one
        // byte and of several bytes.
        let partitions: [(&str, i32, &[usize]); 5] = [
            ("a", 0, &[]),
            ("a", 1, &[3, 4]),
            ("b", 0, &[127]),
            ("c", 0, &[]),
            ("c", 7, &[70_000, 1]),
        ];
        for version in 4..=18 {
            let mut without_records = ResponseBuilder::new(version, ErrorCode::None, 9, 0);
            let mut with_records = without_records.clone();
            let mut records = Vec::new();
            for (fill_byte, (name, index, lens)) in (1..).zip(partitions) {
                let slices: Vec<_> =
                    lens.iter().map(|len| Bytes::from(vec![fill_byte; *len])).collect();
                let id = TopicId::from_u128(name.as_bytes()[0].into());
                let partition = PartitionData::default().with_partition_index(index);
                without_records.push(id, name, partition.clone());
                with_records.push(id, name, partition.with_records(Some(slices.concat().into())));
                records.push(slices);
            }
            let fetched = FetchResponseParts { response: without_records.finish(), records };
            let [high, low] = version.to_be_bytes();
            let request = Preamble::read(&[0, 1, high, low, 0, 0, 0, 5]).unwrap();
            let copied = encode(request, &with_records.finish().into());
            assert_eq!(
                frame_bytes(encode_fetch(request, fetched)),
                frame_bytes(copied),
                "version {version}"
            );
        }
    }
}
