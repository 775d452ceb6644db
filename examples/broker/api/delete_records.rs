//! `DeleteRecords`: the oldest records of partitions go, up to an offset.

use super::each_once::each_partition_once;
use crate::broker::{Broker, lock};
use crate::internal::is_internal;
use crate::topics::Topics;
use kafka_coordination::ErrorCode;
use kafka_coordination::fetch::Change;
use kafka_protocol::messages::delete_records_request::DeleteRecordsPartition;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};

/// Where the log begins, if nothing was deleted.
const UNKNOWN: i64 = -1;

pub(super) fn answer(broker: &Broker, request: DeleteRecordsRequest) -> DeleteRecordsResponse {
    let topics = broker.topics();
    let wanted = request.topics.into_iter().map(|topic| (topic.name, topic.partitions));
    let results = each_partition_once(wanted, |it| it.partition_index).map(|(name, partitions)| {
        let partitions = partitions.map(|(wanted, _)| {
            let deleted = delete(broker, &topics, &name, &wanted);
            let result = DeleteRecordsPartitionResult::default()
                .with_partition_index(wanted.partition_index);
            match deleted {
                Ok(start) => result.with_low_watermark(start),
                Err(error) => result.with_low_watermark(UNKNOWN).with_error_code(error.code()),
            }
        });
        let partitions = partitions.collect();
        DeleteRecordsTopicResult::default().with_name(name).with_partitions(partitions)
    });
    DeleteRecordsResponse::default().with_topics(results.collect())
}

/// Deletes records of a partition; where its log begins now.
fn delete(
    broker: &Broker,
    topics: &Topics,
    name: &str,
    wanted: &DeleteRecordsPartition,
) -> Result<i64, ErrorCode> {
    let topic = topics.by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let log = topic.log(wanted.partition_index).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    if is_internal(name) {
        return Err(ErrorCode::InvalidTopicException);
    }
    let deleted = lock(log).delete_records(wanted.offset, broker.timestamp());
    let start = deleted.map_err(|refusal| refusal.code)?;
    broker.partition_changed(topic, wanted.partition_index, Change::LogStartOffset);
    Ok(start)
}
