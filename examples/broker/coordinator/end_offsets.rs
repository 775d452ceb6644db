//! Looks up the high watermarks from which a group coordinator computes the lag of a share group.
//! Kafka: `NetworkPartitionMetadataClient`.

use crate::peers::BrokerPool;
use crate::topics::{MetadataCache, Topics};
use kafka_coordination::metadata::MetadataImage as _;
use kafka_coordination::{ErrorCode, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// Returns the result of each partition, in order. The leaders are asked one after another.
pub(super) async fn find(
    cache: &MetadataCache,
    brokers: &BrokerPool,
    partitions: &[TopicPartition],
) -> Vec<Result<i64, ErrorCode>> {
    let (topics, mut found) = (cache.topics(), BTreeMap::new());
    let mut remote = BTreeMap::<_, BTreeSet<_>>::new();
    for partition in partitions {
        match leader(&topics, partition) {
            Some(id) if id != cache.node.id => _ = remote.entry(id).or_default().insert(partition),
            Some(_) => _ = found.insert(partition.clone(), high_watermark(&topics, partition)),
            None => _ = found.insert(partition.clone(), Err(ErrorCode::LeaderNotAvailable)),
        }
    }
    drop(topics);
    for (id, led) in remote {
        match brokers.end_offsets(id, &led).await {
            Ok(results) => found.extend(results.into_iter().filter(|it| led.contains(&it.0))),
            Err(code) => found.extend(led.into_iter().map(|it| (it.clone(), Err(code)))),
        }
    }
    let missing = Err(ErrorCode::UnknownServerError);
    partitions.iter().map(|it| found.get(it).copied().unwrap_or(missing)).collect()
}

fn leader(topics: &Topics, partition: &TopicPartition) -> Option<i32> {
    let topic = topics.image().topic_by_name(&partition.topic)?;
    topics.image().partition(topic.id(), partition.partition)?.leader()
}

fn high_watermark(topics: &Topics, partition: &TopicPartition) -> Result<i64, ErrorCode> {
    let replica = topics.partition(&partition.topic, partition.partition)?;
    let offset = replica.with_log(|log| log.leader_epoch().map(|_| log.high_watermark()));
    offset.ok_or(ErrorCode::NotLeaderOrFollower)
}
