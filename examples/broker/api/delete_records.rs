//! `DeleteRecords`: advances the log start offsets of partitions, and waits until the followers
//! have advanced theirs.

use super::dedup::dedup_partitions;
use crate::access::Requester;
use crate::internal::is_internal;
use crate::tasks::block;
use crate::topics::Topics;
use kafka_coordination::ErrorCode;
use kafka_coordination::access::{Operation, Resource};
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use std::io;
use std::sync::Arc;
use tracing::warn;

pub(super) async fn handle(
    topics: Arc<Topics>,
    store_checkpoints: impl FnOnce() -> io::Result<()>,
    requester: Requester<'_>,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let by_topic = request.topics.into_iter().map(|topic| (topic.name, topic.partitions));
    let deleted = dedup_partitions(by_topic, |it| it.partition_index).map(|(name, partitions)| {
        let allowed = requester.authorize(Operation::Delete, Resource::Topic(&name));
        let partitions = partitions.map(|(partition, _)| {
            let deleted =
                allowed.and_then(|()| match topics.partition(&name, partition.partition_index) {
                    Err(error @ ErrorCode::UnknownTopicOrPartition) => Err(error),
                    _ if is_internal(&name) => Err(ErrorCode::InvalidTopicException),
                    found => {
                        found.and_then(|it| it.delete_records(partition.offset, request.timeout_ms))
                    }
                });
            (partition.partition_index, deleted)
        });
        (partitions.collect::<Vec<_>>(), name)
    });
    // All partitions wait concurrently. The waits must not keep a deleted topic in memory.
    let deleted: Vec<_> = deleted.collect();
    drop(topics);
    let is_stored = deleted.iter().flat_map(|it| &it.0).all(|it| it.1.is_err())
        || block(store_checkpoints)
            .inspect_err(|error| warn!("log start offsets are not stored: {error}"))
            .is_ok();
    let mut response = DeleteRecordsResponse::default();
    for (partitions, name) in deleted {
        let mut topic = DeleteRecordsTopicResult::default().with_name(name);
        for (index, deleted) in partitions {
            let (error, low_watermark) = match deleted {
                Ok(_) if !is_stored => (ErrorCode::KafkaStorageError, -1),
                Ok(pending) => pending.outcome().await,
                Err(error) => (error, -1),
            };
            let result = DeleteRecordsPartitionResult::default().with_partition_index(index);
            topic
                .partitions
                .push(result.with_low_watermark(low_watermark).with_error_code(error.code()));
        }
        response.topics.push(topic);
    }
    response
}
