//! `DeleteRecords`: advances the log start offsets of partitions, and waits until the followers
//! have advanced theirs.

use super::dedup::dedup_partitions;
use crate::internal::is_internal;
use crate::topics::Topics;
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use std::sync::Arc;

pub(super) async fn handle(
    topics: Arc<Topics>,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let requested = request.topics.into_iter().map(|topic| (topic.name, topic.partitions));
    let deleted = dedup_partitions(requested, |it| it.partition_index).map(|(name, partitions)| {
        let partitions = partitions.map(|(requested, _)| {
            let deleted = match topics.partition(&name, requested.partition_index) {
                Err(error @ ErrorCode::UnknownTopicOrPartition) => Err(error),
                _ if is_internal(&name) => Err(ErrorCode::InvalidTopicException),
                found => {
                    found.and_then(|it| it.delete_records(requested.offset, request.timeout_ms))
                }
            };
            (requested.partition_index, deleted)
        });
        (partitions.collect::<Vec<_>>(), name)
    });
    // All partitions wait concurrently. The waits must not keep a deleted topic in memory.
    let deleted: Vec<_> = deleted.collect();
    drop(topics);
    let mut response = DeleteRecordsResponse::default();
    for (partitions, name) in deleted {
        let mut topic = DeleteRecordsTopicResult::default().with_name(name);
        for (index, deleted) in partitions {
            let (error, low_watermark) = match deleted {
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
