//! The ACL API, as in Kafka without an authorizer: there are no ACLs, and every client may do
//! everything.

use kafka_coordination::ErrorCode;
use kafka_protocol::messages::DescribeAclsResponse;
use kafka_protocol::protocol::StrBytes;

/// The response to every `DescribeAcls`. `MirrorMaker` stops syncing ACLs when it gets this error.
pub(super) fn describe() -> DescribeAclsResponse {
    let message = StrBytes::from_static_str("No Authorizer is configured on the broker");
    DescribeAclsResponse::default()
        .with_error_code(ErrorCode::SecurityDisabled.code())
        .with_error_message(Some(message))
}
