//! The internal topics, which coordinators write and clients only read.

/// The topic for group metadata and committed offsets.
pub(crate) const GROUPS: &str = "__consumer_offsets";
/// The topic for transaction metadata.
pub(crate) const TRANSACTIONS: &str = "__transaction_state";

/// Whether a topic is an internal topic.
pub(crate) fn is_internal(topic: &str) -> bool {
    matches!(topic, GROUPS | TRANSACTIONS)
}
