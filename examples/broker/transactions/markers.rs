//! The ends of transactions in the logs of partitions.

use crate::batch::Batch;
use crate::broker::{Broker, lock};
use crate::internal::GROUPS;
use kafka_coordination::ErrorCode;
use kafka_coordination::fetch::Change;
use kafka_coordination::producer::{EndMarker, MarkerKind, Origin};
use kafka_coordination::transaction::TransactionMarker;

/// Ends the transaction of a producer in one partition.
pub(crate) fn write_marker(
    broker: &Broker,
    marker: &TransactionMarker,
    topic: &str,
    partition: i32,
) -> Result<(), ErrorCode> {
    let timestamp = broker.timestamp();
    let end = EndMarker {
        kind: if marker.commit { MarkerKind::Commit } else { MarkerKind::Abort },
        coordinator_epoch: marker.coordinator_epoch,
        timestamp,
    };
    let (producer, version) = (marker.producer, marker.transaction_version);
    let topics = broker.topics();
    let topic = topics.by_name(topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let log = topic.log(partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    if topic.name.as_str() == GROUPS {
        broker.groups.open(broker)?;
        return broker.groups.end_transaction(broker, producer, end, version);
    }
    let batch = Batch::marker(producer.id, producer.epoch, end, version);
    let batch = batch.map_err(|error| error.code())?;
    let appended = lock(log).append(batch, Origin::Coordinator, None, timestamp);
    broker.appended(topic, partition, appended.map_err(|refusal| refusal.code)?);
    // What readers of committed records may read has moved with the end of the log.
    broker.partition_changed(topic, partition, Change::LastStableOffset);
    Ok(())
}
