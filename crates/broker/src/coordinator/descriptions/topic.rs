//! The topic of the topology descriptions: its configs, and its state in the metadata.

use crate::internal::{DESCRIPTIONS_TOPIC, OFFSETS_TOPIC};
use kafka_coordination::TopicId;
use kafka_coordination::metadata::{
    ClusterImage, ConfigResourceType, ImageUpdate, MetadataImage as _,
};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::protocol::StrBytes;

/// The topic overrides every default of the brokers on which the plugin depends.
pub(super) const CONFIGS: [(&str, &str); 7] = [
    ("cleanup.policy", "compact"),
    ("compression.type", "producer"),
    // Kafka's default, which a batch with the largest description does not exceed.
    ("max.message.bytes", "1048588"),
    // The leader rejects a write that is so late that its producer state may have expired.
    ("message.timestamp.type", "CreateTime"),
    ("message.timestamp.before.max.ms", "3600000"),
    // Each new coordinator reads its partition, and the active segment is never compacted.
    ("segment.bytes", "16777216"),
    ("max.compaction.lag.ms", "86400000"),
];

/// Builds the `CreateTopics` entry. The partition count, replication factor and minimum ISR are
/// those of `__consumer_offsets`, or of `configured` while that topic does not exist.
pub(crate) fn descriptions_topic(
    image: &ClusterImage,
    configured: CreatableTopic,
) -> CreatableTopic {
    const MIN_ISR: &str = "min.insync.replicas";
    let mut topic = configured.with_name(StrBytes::from_static_str(DESCRIPTIONS_TOPIC).into());
    if let Some(offsets) = image.topic_by_name(OFFSETS_TOPIC) {
        // A partition that is being reassigned has more replicas.
        let replicas = image.partitions(offsets.id()).map(|(_, it)| it.replicas().len()).min();
        topic.num_partitions = offsets.partition_count();
        topic.replication_factor = replicas.and_then(|it| it.try_into().ok()).unwrap_or(-1);
    }
    let min_isr = image.config(ConfigResourceType::TOPIC, OFFSETS_TOPIC, MIN_ISR);
    let configs = CONFIGS.into_iter().chain(min_isr.map(|value| (MIN_ISR, value)));
    let configs = configs.map(|(name, value)| {
        let value = Some(value.to_owned().into());
        CreatableTopicConfig::default().with_name(name.into()).with_value(value)
    });
    topic.with_configs(configs.collect())
}

/// Whether an update changes a partition or a config of the topic.
pub(crate) fn has_topic_changed(update: &ImageUpdate) -> bool {
    update.partitions().any(|it| it.topic.as_str() == DESCRIPTIONS_TOPIC)
        || update.configs().any(|it| it == (ConfigResourceType::TOPIC, DESCRIPTIONS_TOPIC))
}

/// A partition of the topic in one leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Partition {
    pub(super) topic_id: TopicId,
    pub(super) index: i32,
    pub(super) leader: Option<i32>,
    pub(super) leader_epoch: i32,
}

/// The topic, as it concerns one coordinator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TopicState {
    /// The coordinator's partition, if it exists.
    pub(super) partition: Option<Partition>,
    /// Why the topic cannot store descriptions. A client may have created it with other configs.
    pub(super) defect: Option<&'static str>,
}

impl TopicState {
    /// The state for the coordinator of partition `index` of `__consumer_offsets`.
    pub(super) fn of(image: &ClusterImage, index: i32) -> Self {
        let Some(topic) = image.topic_by_name(DESCRIPTIONS_TOPIC) else { return Self::default() };
        let partition = image.partition(topic.id(), index).map(|it| Partition {
            topic_id: topic.id(),
            index,
            leader: it.leader(),
            leader_epoch: it.leader_epoch(),
        });
        let policy = image.config(ConfigResourceType::TOPIC, DESCRIPTIONS_TOPIC, "cleanup.policy");
        let defect = if partition.is_none() {
            Some("it needs as many partitions as __consumer_offsets")
        } else {
            (policy.map(str::trim) != Some("compact")).then_some("it needs cleanup.policy=compact")
        };
        Self { partition, defect }
    }
}
