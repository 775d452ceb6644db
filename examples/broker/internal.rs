//! The topics of the coordinators, which the broker writes and clients only read.

/// The log of the groups and their offsets.
pub(crate) const GROUPS: &str = "__consumer_offsets";
/// The log of the transactions.
pub(crate) const TRANSACTIONS: &str = "__transaction_state";

/// Whether a topic is the log of a coordinator.
pub(crate) fn is_internal(topic: &str) -> bool {
    matches!(topic, GROUPS | TRANSACTIONS)
}
