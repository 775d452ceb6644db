//! A producer's `Produce` requests, and the checks of their responses against the committed log.

use super::Connection;
use crate::checker::Invariant;
use crate::coverage::RareState;
use crate::network::{Context, Request, Response};
use crate::protocol::{
    self, TOPIC_IDS_VERSION, check_endpoint, check_error_code, is_partition, wire_name,
};
use crate::scenario::{SEGMENT_BYTES, WRITE_TIMEOUT_MS};
use crate::storage::checksum;
use bytes::Bytes;
use kafka_coordination::{ErrorCode, TopicIdPartition};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{ProduceRequest, ResponseKind, TransactionalId};
use kafka_protocol::protocol::StrBytes;
use std::mem;

#[derive(Debug)]
pub(super) struct Sender {
    version: i16,
    transactional_id: Option<&'static str>,
    /// The `acks` of the last request.
    acks: i16,
    /// The partition, the checksum and the size of each batch of the last request.
    in_flight: Vec<(TopicIdPartition, u32, usize)>,
}

impl Sender {
    pub(super) fn new(transactional_id: Option<&'static str>, cx: &mut Context) -> Self {
        // From version 12 on, a transactional write adds its partition to the transaction.
        let version = match transactional_id {
            Some(_) if cx.scenario.transaction_version.raises_epoch() => cx.rng.between(12, 13),
            Some(_) => cx.rng.between(3, 11),
            None if cx.rng.percent(50) => 13,
            None => cx.rng.between(3, 12),
        };
        Self::of_version(version as i16, transactional_id)
    }

    pub(super) const fn of_version(version: i16, transactional_id: Option<&'static str>) -> Self {
        Self { version, transactional_id, acks: 0, in_flight: Vec::new() }
    }

    pub(super) const fn is_by_name(&self) -> bool {
        self.version < TOPIC_IDS_VERSION
    }

    /// Builds a request with a batch for each of some partitions of one topic.
    pub(super) fn request(
        &mut self,
        acks: i16,
        batches: Vec<(TopicIdPartition, Bytes)>,
        cx: &mut Context,
    ) -> Request {
        self.acks = acks;
        self.in_flight = batches.iter().map(|(id, it)| (*id, checksum(it), it.len())).collect();
        let topic_id = batches[0].0.topic_id;
        let partitions = batches.into_iter().map(|(id, batch)| {
            PartitionProduceData::default().with_index(id.partition).with_records(Some(batch))
        });
        let topic = TopicProduceData::default().with_partition_data(partitions.collect());
        let topic = if self.is_by_name() {
            topic.with_name(wire_name(topic_id))
        } else {
            topic.with_topic_id(topic_id.into())
        };
        let transactional_id = self.transactional_id.map(StrBytes::from_static_str);
        let message = ProduceRequest::default()
            .with_transactional_id(transactional_id.map(TransactionalId))
            .with_acks(acks)
            .with_timeout_ms(WRITE_TIMEOUT_MS)
            .with_topic_data(vec![topic]);
        protocol::encode(message, self.version, cx)
    }

    /// Checks the response, and returns the result of each batch of the request.
    pub(super) fn receive(
        &mut self,
        response: Response,
        connection: &mut Connection,
        cx: &mut Context,
    ) -> Vec<(TopicIdPartition, Result<(), ErrorCode>)> {
        let batches = mem::take(&mut self.in_flight);
        let Ok(ResponseKind::Produce(response)) = protocol::decode(response, cx) else {
            connection.leaders.clear();
            return batches.iter().map(|it| (it.0, Err(ErrorCode::NetworkException))).collect();
        };
        for it in &response.node_endpoints {
            check_endpoint(it.node_id.0, &it.host, it.port, cx);
        }
        let mut results = Vec::new();
        for &(id, checksum, size) in &batches {
            let mut entries = response.responses.iter().flat_map(|topic| {
                let name = (topic.topic_id.into(), topic.name.as_str());
                topic.partition_responses.iter().filter(move |it| is_partition(id, name, it.index))
            });
            let (Some(data), None) = (entries.next(), entries.next()) else {
                cx.checker.fail(Invariant::ResponseIsWellFormed, format!("{id:?}: {response:?}"));
                continue;
            };
            let result = check_error_code(data.error_code);
            match result {
                Ok(()) if self.acks == -1 => self.check_committed(id, checksum, data, cx),
                Ok(()) => {}
                Err(ErrorCode::RecordListTooLarge) => {
                    assert!(size > SEGMENT_BYTES, "a batch of {size} bytes fits into a segment");
                    cx.coverage.reach(RareState::BatchAboveSegmentSizeRejected);
                }
                Err(error) => {
                    // A batch that is held back behind a failed one has the same code.
                    let message = data.error_message.as_deref().unwrap_or_default();
                    let is_under_min_isr = error == ErrorCode::NotEnoughReplicas
                        && !message.ends_with("after a batch that is not stored");
                    cx.coverage.reach_if(is_under_min_isr, RareState::NotEnoughReplicas);
                    let hint = (data.current_leader.leader_id.0, data.current_leader.leader_epoch);
                    connection.handle_partition_error(id, hint, cx);
                }
            }
            results.push((id, result));
        }
        let failures = results.iter().filter(|it| it.1.is_err()).count();
        cx.coverage
            .reach_if((1..results.len()).contains(&failures), RareState::ProduceFailedInPart);
        results
    }

    fn check_committed(
        &self,
        id: TopicIdPartition,
        checksum: u32,
        data: &PartitionProduceResponse,
        cx: &mut Context,
    ) {
        let (invariant, offset) = (Invariant::AcknowledgedWriteIsCommitted, data.base_offset);
        cx.checker.check_log(invariant, id, self.is_by_name(), |log| {
            let batch = log.batch_at(offset);
            let is_committed =
                batch.is_some_and(|it| (it.base_offset, it.checksum) == (offset, checksum));
            let is_deleted = (0..log.start_offset).contains(&offset);
            if is_committed || is_deleted { Ok(()) } else { Err(format!("{offset} has {batch:?}")) }
        });
    }
}
