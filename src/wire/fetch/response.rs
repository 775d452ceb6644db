//! Fetch responses.

use crate::broker::{self, Fetched};
use crate::error_code::ErrorCode;
use crate::fetch::{AnsweredTopic, FetchAnswer, FetchPartition, PartitionRead, ResponseHead};
use crate::topic::TopicId;
use alloc::borrow::ToOwned;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use kafka_protocol::messages::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint,
    PartitionData, SnapshotId,
};
use kafka_protocol::messages::{FetchRequest, FetchResponse, TopicName as WireTopicName};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::versions::{
    FLEXIBLE_VERSION, NODE_ENDPOINTS_VERSION, PREFERRED_REPLICA_VERSION, SESSIONS_VERSION,
    TOPIC_IDS_VERSION,
};

/// Builds a fetch response, partition by partition, in response order.
///
/// Adjacent partitions of a topic share one topic entry. The order is preserved, so a topic may
/// have several entries. Topics are identified by id from version 13 on, and by name in earlier
/// versions. Fields that the version lacks are omitted, so encoding never fails. Records are moved,
/// not copied.
///
/// Deviation: Kafka compares topic names if the topic ids are zero, even at versions without names,
/// and fails if the names are missing.
#[derive(Clone, Debug)]
pub struct ResponseBuilder {
    version: i16,
    message: FetchResponse,
}

impl ResponseBuilder {
    /// Starts a response of version 4 to 18. Below version 7 the error and the session id are
    /// omitted.
    pub fn new(version: i16, error: ErrorCode, session_id: i32, throttle_time_ms: i32) -> Self {
        let mut message = FetchResponse::default().with_throttle_time_ms(throttle_time_ms);
        if version >= SESSIONS_VERSION {
            message.error_code = error.code();
            message.session_id = session_id;
        }
        Self { version, message }
    }

    /// Starts a response of version 4 to 18 from the result of the fetch session cache.
    pub fn of(version: i16, result: &FetchAnswer) -> Self {
        let FetchAnswer { error, session_id, throttle_time_ms, .. } = *result;
        Self::new(version, error, session_id, throttle_time_ms)
    }

    /// Adds a partition.
    ///
    /// A null record set becomes empty, as Kafka's brokers send it. The aborted transactions are
    /// sent unchanged: a `read_uncommitted` fetcher expects `None`.
    ///
    /// O(1), or O(the name's length) below version 13.
    pub fn push(&mut self, id: TopicId, name: &str, mut partition: PartitionData) {
        partition.records.get_or_insert_with(Bytes::new);
        if self.version < PREFERRED_REPLICA_VERSION {
            partition.preferred_read_replica = (-1).into();
        }
        if self.version < FLEXIBLE_VERSION {
            partition.diverging_epoch = EpochEndOffset::default();
            partition.current_leader = LeaderIdAndEpoch::default();
            partition.snapshot_id = SnapshotId::default();
        }
        let id = Uuid::from_u128(id.as_u128());
        let by_id = self.version >= TOPIC_IDS_VERSION;
        match self.message.responses.last_mut() {
            Some(topic) if by_id && topic.topic_id == id => topic.partitions.push(partition),
            Some(topic) if !by_id && topic.topic.as_str() == name => {
                topic.partitions.push(partition);
            }
            _ => {
                let topic = FetchableTopicResponse::default().with_partitions(vec![partition]);
                self.message.responses.push(if by_id {
                    topic.with_topic_id(id)
                } else {
                    topic.with_topic(WireTopicName(StrBytes::from_string(name.to_owned())))
                });
            }
        }
    }

    /// Adds the endpoint of a partition's `current_leader` (KIP-951). Does nothing below version
    /// 16.
    pub fn endpoint(&mut self, node_id: i32, host: &str, port: i32, rack: Option<&str>) {
        if self.version < NODE_ENDPOINTS_VERSION {
            return;
        }
        self.message.node_endpoints.push(
            NodeEndpoint::default()
                .with_node_id(node_id.into())
                .with_host(StrBytes::from_string(host.to_owned()))
                .with_port(port)
                .with_rack(rack.map(|rack| StrBytes::from_string(rack.to_owned()))),
        );
    }

    /// Returns the response.
    pub fn finish(self) -> FetchResponse {
        self.message
    }
}

/// The response of version 4 to 18 to a request that failed with the top-level `error`.
///
/// It echoes the request's session id. Below version 13 it also sets the error on each requested
/// partition, with high watermark -1 and no records.
///
/// O(partitions in the request).
pub fn error_response(
    request: &FetchRequest,
    version: i16,
    error: ErrorCode,
    throttle_time_ms: i32,
) -> FetchResponse {
    let mut response = ResponseBuilder::new(version, error, request.session_id, throttle_time_ms);
    if version >= TOPIC_IDS_VERSION {
        return response.finish();
    }
    for topic in &request.topics {
        // A topic name can be long, so only the first partition is pushed by name.
        let mut partitions = topic.partitions.iter().map(|it| partition_error(it.partition, error));
        let Some(first) = partitions.next() else { continue };
        response.push(TopicId::ZERO, &topic.topic, first);
        if let Some(entry) = response.message.responses.last_mut() {
            entry.partitions.extend(partitions);
        }
    }
    response.finish()
}

/// Converts the result of [`fetch_batches`](broker::PartitionLog::fetch_batches) for a partition of
/// the fetch cache into the inputs of [`FetchCache::finish`](crate::fetch::FetchCache::finish) and
/// [`ResponseBuilder::push`].
pub fn partition_result(
    partition: &FetchPartition<'_>,
    fetched: Result<Fetched<Bytes>, ErrorCode>,
) -> (PartitionRead, PartitionData) {
    let &FetchPartition { slot, partition, .. } = partition;
    let fetched = match fetched {
        Ok(fetched) => fetched,
        Err(error) => {
            return (PartitionRead::failed(slot, error), partition_error(partition, error));
        }
    };
    let mut read = PartitionRead::new(slot, fetched.high_watermark, fetched.log_start_offset)
        .with_records(fetched.records.len().try_into().unwrap_or(u32::MAX));
    if let Some(aborted) = &fetched.aborted_transactions {
        read = read.with_aborted_transactions(aborted.len().try_into().unwrap_or(u32::MAX));
    }
    let data = PartitionData::default()
        .with_partition_index(partition)
        .with_high_watermark(fetched.high_watermark)
        .with_last_stable_offset(fetched.last_stable_offset)
        .with_log_start_offset(fetched.log_start_offset)
        .with_aborted_transactions(
            fetched.aborted_transactions.as_deref().map(aborted_transactions),
        )
        .with_records(Some(fetched.records));
    (read, data)
}

fn partition_error(partition: i32, error: ErrorCode) -> PartitionData {
    PartitionData::default()
        .with_partition_index(partition)
        .with_error_code(error.code())
        .with_high_watermark(-1)
        .with_aborted_transactions(None)
}

pub(in crate::wire) fn aborted_transactions(
    transactions: &[broker::AbortedTransaction],
) -> Vec<AbortedTransaction> {
    let convert = |it: &broker::AbortedTransaction| {
        AbortedTransaction::default()
            .with_producer_id(it.producer_id.into())
            .with_first_offset(it.first_offset)
    };
    transactions.iter().map(convert).collect()
}

/// The top-level fields of a `FetchResponse` of this version, for
/// [`FetcherSession::handle_response`](crate::fetch::FetcherSession::handle_response).
///
/// An unknown error code becomes [`UnknownServerError`](ErrorCode::UnknownServerError).
pub fn response_head(response: &FetchResponse, version: i16) -> ResponseHead {
    ResponseHead {
        version,
        error: ErrorCode::from_code(response.error_code).unwrap_or(ErrorCode::UnknownServerError),
        session_id: response.session_id,
        throttle_time_ms: response.throttle_time_ms,
    }
}

/// The topics of a response, for
/// [`FetcherSession::handle_response`](crate::fetch::FetcherSession::handle_response).
#[doc(alias = "response_topics")]
pub fn answered_topics(
    response: &FetchResponse,
) -> impl Iterator<Item = AnsweredTopic<'_, impl Iterator<Item = i32>>> {
    response.responses.iter().map(|topic| AnsweredTopic {
        id: TopicId::from_u128(topic.topic_id.as_u128()),
        name: &topic.topic,
        partitions: topic.partitions.iter().map(|partition| partition.partition_index),
    })
}
