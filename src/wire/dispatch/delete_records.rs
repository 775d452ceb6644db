//! `DeleteRecords`.

use core::mem::swap;
use kafka_protocol::messages::delete_records_request::DeleteRecordsTopic;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};

use super::{Context, Operation, Resource};
use crate::error_code::ErrorCode;
use crate::log::LogConfig;
use crate::topic::is_internal;
use crate::wire::repeats::Repeats;

/// The response to `DeleteRecords`, in versions 0 to 2. O(n log n) in the request.
///
/// `delete` gets the topic, the index and the requested offset of each authorized partition that the
/// context's image has, unless its topic is internal. It checks the offset with
/// [`LogConfig::deletion_offset`], raises the log start offset, and returns the low watermark. Send the
/// response once these offsets are stored.
///
/// The calls have the order of the response, so a host that waits for replicas can fill in its entries
/// later. As in Kafka, the last offset of a repeated partition counts.
pub fn delete_records(
    request: DeleteRecordsRequest,
    context: &Context<'_>,
    mut delete: impl FnMut(&str, i32, i64) -> Result<i64, ErrorCode>,
) -> DeleteRecordsResponse {
    let mut topics = request.topics;
    topics.retain(|topic| !topic.partitions.is_empty());
    Repeats::new().merge(
        &mut topics,
        |one, other| one.name.cmp(&other.name),
        |first, later| first.partitions.append(&mut later.partitions),
    );
    let mut repeats = Repeats::new();
    let results = topics.into_iter().map(|DeleteRecordsTopic { name, mut partitions, .. }| {
        repeats.merge(&mut partitions, |a, b| a.partition_index.cmp(&b.partition_index), swap);
        let authorized = context.authorize(Operation::Delete, Resource::Topic(&name));
        let mut delete = |index, offset| {
            authorized?;
            context.check_partition(&name, index)?;
            if is_internal(&name) {
                return Err(ErrorCode::InvalidTopicException);
            }
            delete(&name, index, offset)
        };
        let partitions = partitions.iter().map(|partition| {
            let deleted = delete(partition.partition_index, partition.offset);
            DeleteRecordsPartitionResult::default()
                .with_partition_index(partition.partition_index)
                .with_low_watermark(deleted.unwrap_or(-1))
                .with_error_code(deleted.err().map_or(0, ErrorCode::code))
        });
        DeleteRecordsTopicResult::default().with_partitions(partitions.collect()).with_name(name)
    });
    DeleteRecordsResponse::default().with_topics(results.collect())
}

#[cfg_attr(docsrs, doc(cfg(feature = "wire")))]
impl LogConfig {
    /// The offset below which [`delete_records`] may delete the records of a log with this config. The
    /// request -1 means the high watermark.
    ///
    /// # Errors
    /// `POLICY_VIOLATION` if the only policy is `compact`. `OFFSET_OUT_OF_RANGE` for another negative
    /// offset, or one above the high watermark.
    pub fn deletion_offset(&self, requested: i64, high_watermark: i64) -> Result<i64, ErrorCode> {
        if self.compact && !self.delete {
            return Err(ErrorCode::PolicyViolation);
        }
        let offset = if requested == -1 { high_watermark } else { requested };
        (0..=high_watermark).contains(&offset).then_some(offset).ok_or(ErrorCode::OffsetOutOfRange)
    }
}
