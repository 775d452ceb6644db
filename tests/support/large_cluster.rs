//! The records of a cluster with three brokers and many partitions.

use kafka_coordination::metadata::record::{
    FeatureLevelRecord, MetadataRecord, PartitionChangeRecord, PartitionRecord, TopicRecord,
};
use kafka_coordination::{LogDirectoryId, TopicId};

/// Encodes a record in its highest version.
pub(crate) fn value<'a>(record: impl Into<MetadataRecord<'a>>) -> Vec<u8> {
    let record = record.into();
    record.to_bytes(record.record_type().highest_version()).expect("the record is valid")
}

/// Returns a deterministic topic id that is distributed like a random one.
pub(crate) const fn topic_id(topic: u32) -> TopicId {
    TopicId::from_u128((topic as u128 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835))
}

/// The records of a snapshot in which each partition has three replicas with their directories.
pub(crate) fn records(topics: u32, partitions: i32) -> Vec<Vec<u8>> {
    let level = FeatureLevelRecord { name: "metadata.version".into(), feature_level: 33 };
    let mut values = vec![value(level)];
    let directories = [100, 101, 102].map(LogDirectoryId::from_u128);
    for topic in 0..topics {
        let (name, topic_id) = (format!("topic-{topic:07}"), topic_id(topic));
        values.push(value(TopicRecord { name: name.as_str().into(), topic_id }));
        values.extend((0..partitions).map(|partition_id| {
            let replicas = [0, 1, 2].map(|index| (partition_id + index) % 3);
            value(PartitionRecord {
                partition_id,
                topic_id,
                replicas: (&replicas).into(),
                isr: (&replicas).into(),
                leader: replicas[0],
                directories: (&directories).into(),
                ..PartitionRecord::default()
            })
        }));
    }
    values
}

/// Encodes a `PartitionChangeRecord` that makes broker 1 the leader.
pub(crate) fn leader_change(topic: u32, partition_id: i32) -> Vec<u8> {
    let topic_id = topic_id(topic);
    value(PartitionChangeRecord { partition_id, topic_id, leader: 1, ..Default::default() })
}
