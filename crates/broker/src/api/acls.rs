//! `DescribeAcls`. The controller creates and deletes ACLs.

use kafka_coordination::ErrorCode;
use kafka_coordination::access::Authorizer;
use kafka_coordination::wire::dispatch::{Context, describe_acls};
use kafka_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};
use kafka_protocol::protocol::StrBytes;

pub(super) fn describe(
    authorizer: Option<&Authorizer>,
    context: &Context<'_>,
    request: &DescribeAclsRequest,
) -> DescribeAclsResponse {
    if let Some(authorizer) = authorizer {
        return describe_acls(request, context, authorizer);
    }
    // `MirrorMaker` stops syncing ACLs when it gets this error.
    let message = StrBytes::from_static_str("No Authorizer is configured on the broker");
    DescribeAclsResponse::default()
        .with_error_code(ErrorCode::SecurityDisabled.code())
        .with_error_message(Some(message))
}
