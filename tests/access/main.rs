//! The authorizer, as a host sees it. `tests/conformance` compares it with Kafka's, and
//! `tests/wire/dispatch/denials` checks the responses to denied requests.
#![allow(
    clippy::indexing_slicing,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    clippy::unwrap_used,
    reason = "a test program, which fails by panicking"
)]

mod costs;
#[path = "../support/events.rs"]
mod events;
mod invariants;
mod loading;
mod model;
#[path = "../support/seed.rs"]
mod seed;

use kafka_coordination::access::{
    Acl, AclOperation, Authorizer, AuthorizerConfig, Operation, PatternType, PermissionType,
    Resource, ResourceType,
};
use std::net::{IpAddr, Ipv4Addr};

const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));

/// Alice may read the topic `orders`.
const ACL: Acl<'static> = Acl {
    permission_type: PermissionType::ALLOW,
    principal: "User:alice",
    host: "*",
    operation: AclOperation::READ,
    resource_type: ResourceType::TOPIC,
    pattern_type: PatternType::LITERAL,
    name: "orders",
};

/// An authorizer with the super user `User:root`, before its initial load.
fn unloaded(allow_everyone: bool) -> Authorizer {
    let config = AuthorizerConfig::default().with_super_users("User:root");
    Authorizer::new(config.with_allow_everyone_if_no_acl_found(allow_everyone)).unwrap()
}

fn loaded<'a>(allow_everyone: bool, acls: impl IntoIterator<Item = Acl<'a>>) -> Authorizer {
    let mut authorizer = unloaded(allow_everyone);
    authorizer.update((0..).zip(acls.into_iter().map(Some)));
    authorizer
}

fn alice_may_read(authorizer: &Authorizer, topic: &str) -> bool {
    let alice = authorizer.client("User:alice", ADDRESS).unwrap();
    alice.allows(Operation::Read, Resource::Topic(topic))
}
