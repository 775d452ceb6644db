//! The first `Fetch` version with each feature that the conversions depend on.

pub(super) const LOG_START_OFFSET_VERSION: i16 = 5;
pub(super) const SESSIONS_VERSION: i16 = 7;
pub(super) const PREFERRED_REPLICA_VERSION: i16 = 11;
/// Tagged fields, and `last_fetched_epoch`.
pub(super) const FLEXIBLE_VERSION: i16 = 12;
pub(in crate::wire) const TOPIC_IDS_VERSION: i16 = 13;
pub(super) const REPLICA_STATE_VERSION: i16 = 15;
pub(super) const NODE_ENDPOINTS_VERSION: i16 = 16;
