//! Encoding a fetch response without copying its records.
//!
//! `kafka-protocol` writes a message into one buffer, and does not tell where its records belong. So
//! this module writes the fields itself, and a test compares the bytes with that library's.

use super::versions::{
    FLEXIBLE_VERSION, LOG_START_OFFSET_VERSION, PREFERRED_REPLICA_VERSION, SESSIONS_VERSION,
    TOPIC_IDS_VERSION,
};
use crate::codec::extend_with_uvarint;
use crate::wire::encode::{encode_response_with, malformed};
use crate::wire::{Preamble, WireError};
use alloc::vec::Vec;
use bytes::{BufMut as _, Bytes, BytesMut};
use core::convert::Infallible;
use kafka_protocol::messages::fetch_response::{NodeEndpoint, PartitionData};
use kafka_protocol::messages::{ApiKey, FetchResponse};
use kafka_protocol::protocol::Encodable;

const NO_TAGGED_FIELDS: u8 = 0;

/// Like [`encode_response`](crate::wire::encode_response) for a `Fetch` response, but shares the
/// records instead of copying them. Returns the buffers to send, in order, without the frame's
/// length prefix.
///
/// `records` has an entry for each partition of `response`, in order. The buffers of an entry,
/// concatenated, replace that partition's `records` field. The response must come from a
/// [`ResponseBuilder`](super::ResponseBuilder), and have no snapshot ids and no unknown tagged fields.
///
/// O(fields of the response + buffers). A usual response takes three allocations.
///
/// # Errors
///
/// As [`encode_response`](crate::wire::encode_response). [`WireError::Malformed`] also if `request`
/// is not a `Fetch`, or if the number of entries is not the number of partitions.
pub(in crate::wire) fn encode_response_vectored<'a>(
    request: Preamble,
    response: &FetchResponse,
    records: impl ExactSizeIterator<Item = &'a [Bytes]> + Clone,
) -> Result<Vec<Bytes>, WireError> {
    /// Enough for the fixed fields of a response, a topic or a partition.
    const FIXED_BYTES: usize = 48;
    let Preamble { api_key, api_version: version, .. } = request;
    let malformed = malformed(api_key, version);
    if api_key != ApiKey::Fetch as i16 {
        return Err(malformed("the request is not a Fetch"));
    }
    if records.len() != response.responses.iter().map(|it| it.partitions.len()).sum::<usize>() {
        return Err(malformed("each partition needs one entry of records"));
    }
    let topic_bytes: usize = response.responses.iter().map(|it| FIXED_BYTES + it.topic.len()).sum();
    let mut fields = BytesMut::with_capacity((1 + records.len()) * FIXED_BYTES + topic_bytes);
    // This checks the version, and writes the header.
    encode_response_with(request, &mut fields, |_, _| Ok::<_, Infallible>(()))?;
    let with_records = records.clone().filter(|it| !it.is_empty());
    // There is room for the last fields, and for a host that inserts the length prefix.
    let buffers = Vec::with_capacity(with_records.map(|it| 1 + it.len()).sum::<usize>() + 2);
    let mut writer = Writer { version, buffers, fields };
    writer.put_response(response, records).ok_or_else(|| malformed("a field is too long"))?;
    writer.buffers.push(writer.fields.freeze());
    Ok(writer.buffers)
}

/// Writes the body of a response. Its methods return `None` for a field that is too long.
struct Writer {
    version: i16,
    buffers: Vec<Bytes>,
    /// What follows `buffers`.
    fields: BytesMut,
}

impl Writer {
    fn put_response<'a>(
        &mut self,
        response: &FetchResponse,
        mut records: impl Iterator<Item = &'a [Bytes]>,
    ) -> Option<()> {
        self.fields.put_i32(response.throttle_time_ms);
        if self.version >= SESSIONS_VERSION {
            self.fields.put_i16(response.error_code);
            self.fields.put_i32(response.session_id);
        }
        self.put_length(Some(response.responses.len()))?;
        for topic in &response.responses {
            if self.version >= TOPIC_IDS_VERSION {
                self.fields.put_slice(topic.topic_id.as_bytes());
            } else {
                self.put_string(&topic.topic)?;
            }
            self.put_length(Some(topic.partitions.len()))?;
            for (partition, records) in topic.partitions.iter().zip(&mut records) {
                self.put_partition(partition, records)?;
            }
            self.put_tagged_field_count(NO_TAGGED_FIELDS);
        }
        self.put_node_endpoints(&response.node_endpoints)
    }

    fn put_partition(&mut self, partition: &PartitionData, records: &[Bytes]) -> Option<()> {
        self.fields.put_i32(partition.partition_index);
        self.fields.put_i16(partition.error_code);
        self.fields.put_i64(partition.high_watermark);
        self.fields.put_i64(partition.last_stable_offset);
        if self.version >= LOG_START_OFFSET_VERSION {
            self.fields.put_i64(partition.log_start_offset);
        }
        self.put_length(partition.aborted_transactions.as_ref().map(Vec::len))?;
        for aborted in partition.aborted_transactions.iter().flatten() {
            self.fields.put_i64(*aborted.producer_id);
            self.fields.put_i64(aborted.first_offset);
            self.put_tagged_field_count(NO_TAGGED_FIELDS);
        }
        if self.version >= PREFERRED_REPLICA_VERSION {
            self.fields.put_i32(*partition.preferred_read_replica);
        }
        self.put_length(Some(records.iter().map(Bytes::len).sum()))?;
        if !records.is_empty() {
            self.buffers.push(self.fields.split().freeze());
            self.buffers.extend_from_slice(records);
        }

        // A tagged field is left out if it has its default.
        let PartitionData { diverging_epoch, current_leader, .. } = partition;
        let has_epoch = (diverging_epoch.epoch, diverging_epoch.end_offset) != (-1, -1);
        let has_leader = (*current_leader.leader_id, current_leader.leader_epoch) != (-1, -1);
        self.put_tagged_field_count(u8::from(has_epoch) + u8::from(has_leader));
        if has_epoch {
            self.put_tagged_struct(0, diverging_epoch)?;
        }
        if has_leader {
            self.put_tagged_struct(1, current_leader)?;
        }
        Some(())
    }

    /// Writes the tagged fields of the response.
    fn put_node_endpoints(&mut self, endpoints: &[NodeEndpoint]) -> Option<()> {
        self.put_tagged_field_count((!endpoints.is_empty()).into());
        if endpoints.is_empty() {
            return Some(());
        }
        let mut value = Vec::new();
        extend_with_uvarint((endpoints.len() + 1).try_into().ok()?, &mut value);
        for endpoint in endpoints {
            endpoint.encode(&mut value, self.version).ok()?;
        }
        self.put_tag(0, value.len())?;
        self.fields.put_slice(&value);
        Some(())
    }

    fn put_tagged_field_count(&mut self, count: u8) {
        if self.version >= FLEXIBLE_VERSION {
            self.fields.put_u8(count);
        }
    }

    fn put_tagged_struct(&mut self, tag: u8, value: &impl Encodable) -> Option<()> {
        self.put_tag(tag, value.compute_size(self.version).ok()?)?;
        value.encode(&mut self.fields, self.version).ok()
    }

    fn put_tag(&mut self, tag: u8, size: usize) -> Option<()> {
        self.fields.put_u8(tag);
        extend_with_uvarint(size.try_into().ok()?, &mut self.fields);
        Some(())
    }

    fn put_string(&mut self, string: &str) -> Option<()> {
        if self.version >= FLEXIBLE_VERSION {
            self.put_length(Some(string.len()))?;
        } else {
            self.fields.put_i16(string.len().try_into().ok()?);
        }
        self.fields.put_slice(string.as_bytes());
        Some(())
    }

    /// Writes the length of an array or of bytes. `None` is null.
    fn put_length(&mut self, length: Option<usize>) -> Option<()> {
        let length = length.map_or(Ok(-1), i32::try_from).ok()?;
        if self.version >= FLEXIBLE_VERSION {
            extend_with_uvarint(length.checked_add(1)?.cast_unsigned(), &mut self.fields);
        } else {
            self.fields.put_i32(length);
        }
        Some(())
    }
}

#[cfg(test)]
mod tests;
