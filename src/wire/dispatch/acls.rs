//! `DescribeAcls`.

use alloc::collections::{BTreeMap, BTreeSet};
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};

use super::{Context, Operation, Resource};
use crate::access::{
    AclFilter, AclOperation, Authorizer, PatternType, PermissionType, ResourceType,
};
use crate::wire::str_bytes;

/// The response to `DescribeAcls`, which needs `DESCRIBE` on the cluster. O(ACLs + *n* log *n*) for
/// *n* ACLs in the response.
///
/// The [context's authorizer](Context::with_authorizer) decides, and `authorizer` supplies the
/// ACLs. A broker without ACLs responds with `SECURITY_DISABLED` instead.
pub fn describe_acls(
    request: &DescribeAclsRequest,
    context: &Context<'_>,
    authorizer: &Authorizer,
) -> DescribeAclsResponse {
    let response = DescribeAclsResponse::default();
    if let Err(code) = context.authorize(Operation::Describe, Resource::Cluster) {
        let message = str_bytes("DescribeAcls needs DESCRIBE permission on the cluster.");
        return response.with_error_code(code.code()).with_error_message(Some(message));
    }
    let filter = AclFilter {
        permission_type: PermissionType(request.permission_type),
        principal: request.principal_filter.as_deref(),
        host: request.host_filter.as_deref(),
        operation: AclOperation(request.operation),
        resource_type: ResourceType(request.resource_type_filter),
        pattern_type: PatternType(request.pattern_type_filter),
        name: request.resource_name_filter.as_deref(),
    };
    let mut by_pattern = BTreeMap::<_, BTreeSet<_>>::new();
    for (_, acl) in authorizer.acls(filter) {
        let entries = by_pattern.entry((acl.resource_type.0, acl.pattern_type.0, acl.name));
        entries.or_default().insert((
            acl.principal,
            acl.host,
            acl.operation.0,
            acl.permission_type.0,
        ));
    }
    let resources = by_pattern.into_iter().map(|((resource_type, pattern_type, name), entries)| {
        let acls = entries.into_iter().map(|(principal, host, operation, permission_type)| {
            AclDescription::default()
                .with_principal(str_bytes(principal))
                .with_host(str_bytes(host))
                .with_operation(operation)
                .with_permission_type(permission_type)
        });
        DescribeAclsResource::default()
            .with_resource_type(resource_type)
            .with_resource_name(str_bytes(name))
            .with_pattern_type(pattern_type)
            .with_acls(acls.collect())
    });
    response.with_resources(resources.collect())
}
