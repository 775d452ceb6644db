//! The benchmark cluster: brokers in three racks, whose names have eight characters.

use kafka_coordination::TopicId;
use kafka_coordination::metadata::{ClusterImage, ImageDelta, MetadataImage};

const RACKS: [&str; 3] = ["rack-aaa", "rack-bbb", "rack-ccc"];

/// Returns a topic name of 25 characters.
pub(crate) fn topic_name(topic: u32) -> String {
    format!("topic-with-a-name-{topic:07}")
}

pub(crate) fn topic_id(topic: u32) -> TopicId {
    TopicId::from_u128(0x0102_0304_0506_0708_0000_0000_0000_0000 + u128::from(topic) + 1)
}

/// The replicas of a partition, each in a different rack, placed as Kafka places them: leaders
/// round-robin, and followers with a shift that grows with each round.
pub(crate) fn replicas(partition: i32, brokers: i32) -> [i32; 3] {
    let brokers_per_rack = brokers / 3;
    let (leader, shift) = (partition % brokers, partition / brokers % brokers_per_rack);
    [leader, (leader + 1 + 3 * shift) % brokers, (leader + 2 + 3 * shift) % brokers]
}

/// A cluster of brokers without topics.
pub(crate) fn cluster(brokers: i32) -> ClusterImage {
    let mut delta = ImageDelta::new(1);
    for (broker, rack) in (0..brokers).zip(RACKS.into_iter().cycle()) {
        delta.register_broker(broker, Some(rack));
    }
    let mut image = ClusterImage::new();
    image.apply(&delta).expect("a valid delta");
    image
}

/// Adds topics that all have the same number of partitions.
pub(crate) fn add_topics(image: &mut ClusterImage, topics: u32, partitions: i32, brokers: i32) {
    let mut delta = ImageDelta::new(image.offset() + 1);
    for topic in 0..topics {
        delta.create_topic(topic_id(topic), topic_name(topic));
        for partition in 0..partitions {
            delta.add_partition(topic_id(topic), partition, &replicas(partition, brokers));
        }
    }
    image.apply(&delta).expect("a valid delta");
}
