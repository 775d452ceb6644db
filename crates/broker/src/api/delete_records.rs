//! `DeleteRecords`: advances the log start offsets of partitions, and waits until the followers
//! have advanced theirs.

use crate::access::Requester;
use crate::tasks::block;
use crate::topics::Topics;
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::dispatch::delete_records;
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse, RequestHeader};
use std::io;
use std::sync::Arc;
use tracing::warn;

pub(super) async fn handle(
    topics: Arc<Topics>,
    store_checkpoints: impl FnOnce() -> io::Result<()>,
    requester: Requester<'_>,
    header: &RequestHeader,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let timeout_ms = request.timeout_ms;
    let mut waits = Vec::new();
    let delete = |name: &str, index, offset| {
        waits.push(topics.partition(name, index)?.delete_records(offset, timeout_ms)?);
        // The wait has the low watermark.
        Ok(-1)
    };
    let mut response = delete_records(request, &requester.context(&topics, header), delete);
    // All partitions wait concurrently. The waits must not keep a deleted topic in memory.
    drop(topics);
    let is_stored = waits.is_empty()
        || block(store_checkpoints)
            .inspect_err(|error| warn!("log start offsets are not stored: {error}"))
            .is_ok();
    let mut waits = waits.into_iter();
    for topic in &mut response.topics {
        for result in &mut topic.partitions {
            if result.error_code == 0
                && let Some(wait) = waits.next()
            {
                let (error, low_watermark) = if is_stored {
                    wait.outcome().await
                } else {
                    (ErrorCode::KafkaStorageError, -1)
                };
                result.error_code = error.code();
                result.low_watermark = low_watermark;
            }
        }
    }
    response
}
