//! The response to a fetch: its size, the update of its session, and its encoding.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;
use kafka_protocol::messages::FetchResponse;
use kafka_protocol::messages::fetch_response::{EpochEndOffset, LeaderIdAndEpoch, PartitionData};

use super::read::PartitionState;
use super::{Context, FetchExchange, FetchSessions};
use crate::error_code::ErrorCode;
use crate::fetch::{ContextKind, PartitionRead};
use crate::random::Random;
use crate::time::Monotonic;
use crate::wire::fetch::{ResponseBuilder, aborted_transactions, encode_response_vectored};
use crate::wire::{Preamble, WireError};

/// An upper bound on the size of the fixed fields of a response, or of a partition with its topic.
const FIXED_FIELDS_BYTES: usize = 80;
/// The size of an aborted transaction in a response, with its tagged fields.
const ABORTED_TRANSACTION_BYTES: usize = 17;

/// The response to a `Fetch` request. It shares its records with the buffers that the host has read.
#[derive(Clone, Debug)]
#[must_use = "the session counts the response as sent"]
pub struct FetchOutcome {
    request: Preamble,
    kind: ContextKind,
    response: FetchResponse,
    buffers: Vec<Bytes>,
    /// For each partition of `response`, the indexes of its buffers.
    records: Vec<Range<usize>>,
}

impl FetchExchange {
    /// An upper bound on the size of the response without its node endpoints, for a host that
    /// reserves memory. O(partitions in the pass).
    pub fn max_response_bytes(&self) -> usize {
        let partition_bytes = |state: &PartitionState| {
            let aborted = state.aborted_transactions.as_ref().map_or(0, Vec::len);
            let name = state.topic.as_ref().map_or(0, |name| name.len());
            FIXED_FIELDS_BYTES + name + aborted * ABORTED_TRANSACTION_BYTES
        };
        let partitions: usize = self.partitions.iter().map(partition_bytes).sum();
        FIXED_FIELDS_BYTES + self.record_bytes + partitions
    }

    /// The size that Kafka charges to the client's quota for the response, as
    /// [`FetchCache::response_size`](crate::fetch::FetchCache::response_size) defines it.
    /// O(partitions in the pass).
    pub fn response_size(&self, sessions: &FetchSessions) -> u64 {
        sessions.cache.response_size(&self.session, &self.reads)
    }

    /// Updates the session, and builds the response. A partition whose call has no answer gets
    /// `KAFKA_STORAGE_ERROR`, which clients retry, so a host may call this after a timeout.
    ///
    /// If `throttle_time_ms` is positive, the response has no partitions and asks the client to
    /// wait. The session then reports them in its next response. A follower is never throttled.
    ///
    /// `random` generates session ids, which clients must not be able to predict. Costs as much as
    /// [`FetchCache::finish`](crate::fetch::FetchCache::finish).
    pub fn finish(
        mut self,
        context: &Context<'_>,
        sessions: &mut FetchSessions,
        random: &mut impl Random,
        throttle_time_ms: i32,
        now: Monotonic,
    ) -> FetchOutcome {
        let (kind, is_from_follower) = (self.session.kind(), self.is_from_follower());
        let top_level = if throttle_time_ms > 0 && !is_from_follower {
            sessions.cache.throttle(self.session, throttle_time_ms)
        } else {
            sessions.cache.finish(self.session, &mut self.reads, random, now)
        };
        if let Some(evicted) = top_level.evicted {
            sessions.wake_session(evicted.session_id);
        }
        let mut response = ResponseBuilder::of(self.request.api_version, &top_level);
        let mut records =
            Vec::with_capacity(self.reads.iter().filter(|it| it.is_included()).count());
        let mut leaders = BTreeSet::new();
        for (state, read) in self.partitions.iter_mut().zip(&self.reads) {
            if read.has_current_leader() {
                state.current_leader = state.current_leader.or_else(|| {
                    let topic = context.image.topic_by_name(state.topic.as_ref()?)?;
                    context.current_leader(topic.id(), state.index)
                });
                leaders.extend(state.current_leader.map(|(leader_id, _)| leader_id));
            }
            if read.is_included() {
                let name = state.topic.as_deref().unwrap_or_default();
                response.push(state.topic_id, name, partition_data(state, read));
                records.push(state.buffers.clone());
            }
        }
        for leader_id in leaders.into_iter().filter(|_| !is_from_follower) {
            if let Some((host, port, rack)) = context.endpoint(leader_id) {
                response.endpoint(leader_id, host, port.into(), rack);
            }
        }
        sessions.keep_lists(self.partitions, self.reads);
        FetchOutcome {
            request: self.request,
            kind: if top_level.error == ErrorCode::None { kind } else { ContextKind::Error },
            response: response.finish(),
            buffers: self.buffers,
            records,
        }
    }
}

fn partition_data(state: &PartitionState, read: &PartitionRead) -> PartitionData {
    let mut data = PartitionData::default()
        .with_partition_index(state.index)
        .with_error_code(read.error().code())
        .with_high_watermark(read.high_watermark())
        .with_log_start_offset(read.log_start_offset())
        .with_aborted_transactions(state.aborted_transactions.as_deref().map(aborted_transactions))
        .with_preferred_read_replica(state.preferred_read_replica.unwrap_or(-1).into());
    if read.error() == ErrorCode::None {
        data.last_stable_offset = state.last_stable_offset;
    }
    if let Some(end) = state.diverging_epoch {
        data.diverging_epoch =
            EpochEndOffset::default().with_epoch(end.epoch).with_end_offset(end.offset);
    }
    if let Some((id, epoch)) = state.current_leader {
        data.current_leader =
            LeaderIdAndEpoch::default().with_leader_id(id.into()).with_leader_epoch(epoch);
    }
    data
}

impl FetchOutcome {
    /// The kind of the request, or [`ContextKind::Error`] if it has failed as a whole.
    pub const fn kind(&self) -> ContextKind {
        self.kind
    }

    /// The response with empty record sets, for metrics.
    pub const fn without_records(&self) -> &FetchResponse {
        &self.response
    }

    /// Encodes the response with its header, without the frame's length prefix. Returns the buffers
    /// to send, in order. Records are not copied. O(partitions + buffers).
    ///
    /// # Errors
    /// [`WireError`], if the response is too large for a frame.
    pub fn encode(&self) -> Result<Vec<Bytes>, WireError> {
        let records =
            self.records.iter().map(|it| self.buffers.get(it.clone()).unwrap_or_default());
        encode_response_vectored(self.request, &self.response, records)
    }

    /// Returns the response with its records, for a host that encodes all responses in one way.
    /// The records of a partition are copied if they are in several buffers.
    pub fn into_response(mut self) -> FetchResponse {
        let partitions = self.response.responses.iter_mut().flat_map(|it| &mut it.partitions);
        for (partition, records) in partitions.zip(self.records) {
            partition.records = Some(match self.buffers.get(records).unwrap_or_default() {
                [buffer] => buffer.clone(),
                buffers => buffers.concat().into(),
            });
        }
        self.response
    }
}
