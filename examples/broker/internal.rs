//! The internal topics, which coordinators write and clients only read.

/// The topic for group metadata and committed offsets.
pub(crate) const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The topic for transaction metadata.
pub(crate) const TRANSACTION_STATE_TOPIC: &str = "__transaction_state";

/// Whether a topic is an internal topic.
pub(crate) fn is_internal(topic: &str) -> bool {
    matches!(topic, OFFSETS_TOPIC | TRANSACTION_STATE_TOPIC)
}
