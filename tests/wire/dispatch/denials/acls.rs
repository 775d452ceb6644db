//! `DescribeAcls`.

use super::debug_json::{has_fields, to_json};
use super::{context, image};
use kafka_coordination::access::{
    Acl, AclOperation, Authorizer, AuthorizerConfig, PatternType, PermissionType, ResourceType,
};
use kafka_coordination::wire::dispatch::{Context, describe_acls};
use kafka_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse, RequestHeader};
use serde_json::json;

/// `User:admin` may describe the cluster. The first two ACLs are equal.
fn authorizer() -> Authorizer {
    let acl = Acl {
        permission_type: PermissionType::ALLOW,
        principal: "User:alice",
        host: "*",
        operation: AclOperation::READ,
        resource_type: ResourceType::TOPIC,
        pattern_type: PatternType::LITERAL,
        name: "orders",
    };
    let acls = [
        acl,
        acl,
        Acl { pattern_type: PatternType::PREFIXED, name: "o", ..acl },
        Acl { permission_type: PermissionType::DENY, host: "10.0.0.2", ..acl },
        Acl { name: "other", ..acl },
        Acl {
            principal: "User:admin",
            operation: AclOperation::DESCRIBE,
            resource_type: ResourceType::CLUSTER,
            name: "*",
            ..acl
        },
    ];
    let mut authorizer = Authorizer::new(AuthorizerConfig::default()).unwrap();
    authorizer.update((0..).zip(acls.map(Some)));
    authorizer
}

pub(super) fn describe(
    request: &DescribeAclsRequest,
    context: &Context<'_>,
) -> DescribeAclsResponse {
    describe_acls(request, context, &authorizer())
}

#[test]
fn describe_acls_has_an_entry_for_each_matching_pattern() {
    let (authorizer, header, image) = (authorizer(), RequestHeader::default(), image([]));
    let describe = |principal, request: &DescribeAclsRequest| {
        let hook = authorizer.client(principal, [10, 0, 0, 1].into()).unwrap().hook();
        to_json(&describe_acls(request, &context(&header, &image, &hook), &authorizer))
    };
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(2)
        .with_resource_name_filter(Some("orders".into()))
        .with_pattern_type_filter(2)
        .with_principal_filter(Some("User:alice".into()))
        .with_host_filter(None)
        .with_operation(3)
        .with_permission_type(1);
    let acl = |host, permission_type| json!({"Principal": "User:alice", "Host": host, "Operation": 3, "PermissionType": permission_type});
    let resource = |name, pattern_type, acls| json!({"ResourceType": 2, "ResourceName": name, "PatternType": pattern_type, "Acls": acls});
    let (allow, deny) = (acl("*", 3), acl("10.0.0.2", 2));
    let all = vec![resource("orders", 3, vec![&allow, &deny]), resource("o", 4, vec![&allow])];
    let only_deny = vec![resource("orders", 3, vec![&deny])];
    for (principal, request, code, resources) in [
        ("User:admin", request.clone(), 0, all),
        ("User:admin", request.clone().with_permission_type(2), 0, only_deny.clone()),
        ("User:admin", request.clone().with_host_filter(Some("10.0.0.2".into())), 0, only_deny),
        ("User:alice", request, 31, Vec::new()),
    ] {
        let response = describe(principal, &request);
        let expected = json!({"ErrorCode": code, "Resources": resources});
        assert!(has_fields(&response, &expected), "{response}");
    }
}
