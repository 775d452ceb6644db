//! The [injected bugs](super::bugs) that alter a request or a response between the network and the
//! crate.

use super::requests::encode;
use super::{Broker, Bug, Disk};
use crate::network::Context;
use crate::protocol::{EncodedResponse, batches, records};
use crate::scenario::SEGMENT_BYTES;
use bytes::Bytes;
use kafka_coordination::TopicIdPartition;
use kafka_coordination::partition::Partition;
use kafka_coordination::wire::Preamble;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse, RequestKind, ResponseKind};
use kafka_protocol::protocol::Encodable as _;

impl Broker {
    pub(super) fn inject_request_bug(&self, request: &mut RequestKind, cx: &Context) {
        match (cx.bug, request) {
            (Some(bug), RequestKind::Fetch(request)) => self.inject_fetch_request_bug(bug, request),
            // A debugging tool gets the log end offset.
            (Some(Bug::ListOffsetsIgnoresHighWatermark), RequestKind::ListOffsets(request)) => {
                request.replica_id = (-2).into();
            }
            (Some(Bug::ListOffsetsIgnoresIsolationLevel), RequestKind::ListOffsets(request)) => {
                request.isolation_level = 0;
            }
            _ => {}
        }
    }

    fn inject_fetch_request_bug(&self, bug: Bug, request: &mut FetchRequest) {
        match bug {
            Bug::BrokerEpochsAreIgnored => request.replica_state.replica_epoch = -1,
            Bug::FetchIgnoresMaxBytes => request.max_bytes = i32::MAX,
            Bug::FetchIgnoresIsolationLevel => request.isolation_level = 0,
            Bug::FetchDoesNotWait => request.max_wait_ms /= 2,
            _ => {}
        }
        for topic in &mut request.topics {
            for partition in &mut topic.partitions {
                let id = TopicIdPartition::new(topic.topic_id.into(), partition.partition);
                let epoch = &mut partition.last_fetched_epoch;
                match (bug, self.replica(id).map(Partition::log)) {
                    (Bug::LeaderEpochsAreNotChecked, _) => partition.current_leader_epoch = -1,
                    (Bug::DivergenceCheckIgnoresEpochs, Some(log)) if *epoch >= 0 => {
                        let end = log.epochs().end_offset_for(*epoch, log.end_offset());
                        *epoch = end.map_or(*epoch, |end| end.epoch);
                    }
                    _ => {}
                }
            }
        }
    }
}

/// Returns the bytes to send for the crate's response to a fetch.
pub(super) fn fetch_response(
    encoded: EncodedResponse,
    is_from_follower: bool,
    disk: &Disk,
    cx: &Context,
) -> Bytes {
    let decode = || match encoded.decode() {
        Ok(ResponseKind::Fetch(response)) => response,
        other => panic!("{other:?}"),
    };
    match cx.bug {
        Some(Bug::RecordsAreInsertedTooLate) if encoded.request.api_version >= 16 => {
            insert_records_from_end(encoded.request, decode())
        }
        Some(Bug::FetchIgnoresSegmentBytes) if is_from_follower => {
            encode(encoded.request, read_again(decode(), (usize::MAX, 1 << 31), disk, cx))
        }
        Some(Bug::FetchIgnoresOffsetRange) if is_from_follower => {
            encode(encoded.request, read_again(decode(), (SEGMENT_BYTES, 1 << 62), disk, cx))
        }
        Some(Bug::LeaderHintHasPreviousEpoch) => {
            let mut response = decode();
            for data in partitions_mut(&mut response) {
                let epoch = &mut data.current_leader.leader_epoch;
                *epoch -= i32::from(*epoch > 0);
            }
            encode(encoded.request, response)
        }
        _ => encoded.bytes,
    }
}

fn partitions_mut(response: &mut FetchResponse) -> impl Iterator<Item = &mut PartitionData> {
    response.responses.iter_mut().flat_map(|topic| &mut topic.partitions)
}

/// Replaces the records of a response to a follower by what the request's limits allow, if a segment
/// had room for these many bytes and offsets.
fn read_again(
    mut response: FetchResponse,
    (segment_bytes, segment_offsets): (usize, i64),
    disk: &Disk,
    cx: &Context,
) -> FetchResponse {
    let limits = cx.scenario.replica_fetch_limits;
    let total_bytes = partitions_mut(&mut response).map(|data| records(data).len()).sum();
    let mut spare_bytes = (limits.max_bytes as usize).saturating_sub(total_bytes);
    for topic in &mut response.responses {
        for data in &mut topic.partitions {
            let Some(first) = batches(data).next().map(|it| it.header().base_offset) else {
                continue;
            };
            let room = records(data).len() + spare_bytes;
            let max_bytes = room.min(limits.partition_max_bytes as usize).min(segment_bytes);
            let id = TopicIdPartition::new(topic.topic_id.into(), data.partition_index);
            let records = disk.logs[&id].read(first..first + segment_offsets, max_bytes);
            spare_bytes = room - records.len();
            data.records = Some(records);
        }
    }
    response
}

/// Encodes a response of a flexible version without its records, and then inserts them. The
/// positions are counted from the end, with one byte for each set of tagged fields.
fn insert_records_from_end(request: Preamble, mut response: FetchResponse) -> Bytes {
    let take = |data: &mut PartitionData| data.records.replace(Bytes::new()).unwrap();
    let mut all_records: Vec<_> = partitions_mut(&mut response).map(take).collect();
    let mut bytes = encode(request, response.clone()).to_vec();
    let mut topic_end = bytes.len() - 1;
    for topic in response.responses.iter().rev() {
        let mut end = topic_end - 1;
        for data in topic.partitions.iter().rev() {
            let records = all_records.pop().unwrap();
            if !records.is_empty() {
                // The length is an unsigned varint, and replaces that of the empty records.
                let (mut field, mut length) = (Vec::new(), records.len() + 1);
                while length >= 0x80 {
                    field.push(length as u8 | 0x80);
                    length >>= 7;
                }
                field.push(length as u8);
                field.extend_from_slice(&records);
                bytes.splice(end - 2..end - 1, field);
            }
            end -= data.compute_size(request.api_version).unwrap();
        }
        topic_end -= topic.compute_size(request.api_version).unwrap();
    }
    bytes.into()
}
