//! The internal topics, which coordinators write and clients only read.

/// The topic for group metadata and committed offsets.
pub(crate) const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The topic for transaction metadata.
pub(crate) const TRANSACTION_STATE_TOPIC: &str = "__transaction_state";
/// The topic for the state of share partitions. Its coordinators prune it, and it is never compacted.
pub(crate) const SHARE_STATE_TOPIC: &str = "__share_group_state";
/// The topic for the topology descriptions of streams groups in a cluster. It is no internal topic
/// for Kafka's brokers or for this one: coordinators write to it with `Produce`.
pub(crate) const DESCRIPTIONS_TOPIC: &str = "__streams_topology_descriptions";
/// Kafka's metadata log. No topic may have its name.
pub(crate) const METADATA_TOPIC: &str = "__cluster_metadata";

/// Whether a topic is an internal topic.
pub(crate) fn is_internal(topic: &str) -> bool {
    matches!(topic, OFFSETS_TOPIC | TRANSACTION_STATE_TOPIC | SHARE_STATE_TOPIC)
}
