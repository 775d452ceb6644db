//! Kafka's error codes, as they appear in responses.

pub(super) use crate::self_test::error_codes::{
    CORRUPT_MESSAGE, FETCH_SESSION_ID_NOT_FOUND, GROUP_ID_NOT_FOUND, ILLEGAL_GENERATION,
    INVALID_PRODUCER_EPOCH, INVALID_RECORD, MESSAGE_TOO_LARGE, OFFSET_OUT_OF_RANGE,
    OUT_OF_ORDER_SEQUENCE_NUMBER, REBALANCE_IN_PROGRESS, TRANSACTION_ABORTABLE, UNKNOWN_MEMBER_ID,
    UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION,
};

pub(super) const OFFSET_METADATA_TOO_LARGE: i16 = 12;
pub(super) const INVALID_TOPIC_EXCEPTION: i16 = 17;
pub(super) const INCONSISTENT_GROUP_PROTOCOL: i16 = 23;
pub(super) const INVALID_GROUP_ID: i16 = 24;
pub(super) const INVALID_SESSION_TIMEOUT: i16 = 26;
pub(super) const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
pub(super) const INVALID_TIMESTAMP: i16 = 32;
pub(super) const UNSUPPORTED_VERSION: i16 = 35;
pub(super) const INVALID_PARTITIONS: i16 = 37;
pub(super) const INVALID_CONFIG: i16 = 40;
pub(super) const INVALID_REQUEST: i16 = 42;
pub(super) const POLICY_VIOLATION: i16 = 44;
pub(super) const TRANSACTION_COORDINATOR_FENCED: i16 = 52;
pub(super) const SECURITY_DISABLED: i16 = 54;
pub(super) const KAFKA_STORAGE_ERROR: i16 = 56;
pub(super) const NON_EMPTY_GROUP: i16 = 68;
pub(super) const FENCED_LEADER_EPOCH: i16 = 74;
pub(super) const UNKNOWN_LEADER_EPOCH: i16 = 75;
pub(super) const UNSTABLE_OFFSET_COMMIT: i16 = 88;
pub(super) const INCONSISTENT_TOPIC_ID: i16 = 103;
pub(super) const STALE_MEMBER_EPOCH: i16 = 113;
pub(super) const MISMATCHED_ENDPOINT_TYPE: i16 = 114;
pub(super) const UNSUPPORTED_ENDPOINT_TYPE: i16 = 115;
pub(super) const INVALID_REGULAR_EXPRESSION: i16 = 128;
