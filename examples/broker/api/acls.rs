//! Access control as a Kafka without an authorizer has it: there are no ACLs, and every client may
//! do everything.

use kafka_coordination::ErrorCode;
use kafka_protocol::messages::DescribeAclsResponse;
use kafka_protocol::protocol::StrBytes;

/// Kafka's `AclOperation`s, each as the bit of its code.
const READ: i32 = 1 << 3;
const WRITE: i32 = 1 << 4;
const CREATE: i32 = 1 << 5;
const DELETE: i32 = 1 << 6;
const ALTER: i32 = 1 << 7;
const DESCRIBE: i32 = 1 << 8;
const CLUSTER_ACTION: i32 = 1 << 9;
const DESCRIBE_CONFIGS: i32 = 1 << 10;
const ALTER_CONFIGS: i32 = 1 << 11;
const IDEMPOTENT_WRITE: i32 = 1 << 12;

/// The authorized operations on each type of resource (KIP-430).
pub(super) const GROUP_OPERATIONS: i32 =
    READ | DELETE | DESCRIBE | DESCRIBE_CONFIGS | ALTER_CONFIGS;
pub(super) const TOPIC_OPERATIONS: i32 = GROUP_OPERATIONS | WRITE | CREATE | ALTER;
pub(super) const CLUSTER_OPERATIONS: i32 = CREATE
    | ALTER
    | DESCRIBE
    | CLUSTER_ACTION
    | DESCRIBE_CONFIGS
    | ALTER_CONFIGS
    | IDEMPOTENT_WRITE;

/// The value of an `authorized_operations` field.
pub(super) const fn authorized(operations: i32, is_requested: bool) -> i32 {
    if is_requested { operations } else { i32::MIN }
}

/// The response to every `DescribeAcls`. `MirrorMaker` stops syncing ACLs when it gets this error.
pub(super) fn describe() -> DescribeAclsResponse {
    let message = StrBytes::from_static_str("No Authorizer is configured on the broker");
    DescribeAclsResponse::default()
        .with_error_code(ErrorCode::SecurityDisabled.code())
        .with_error_message(Some(message))
}
