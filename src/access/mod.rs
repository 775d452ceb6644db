//! Decides whether a client may perform an operation on a resource, by Kafka's ACLs (feature
//! `access`). Kafka: `StandardAuthorizer`.
//!
//! An [`Authorizer`] holds the ACLs. The host (the broker that embeds this crate) authenticates
//! each client, and gets its [`Permissions`] once for each request.
//!
//! ```
//! use kafka_coordination::access::{
//!     Acl, AclOperation, Authorizer, AuthorizerConfig, Operation, PatternType, PermissionType,
//!     Resource, ResourceType,
//! };
//!
//! // Alice may read the topics whose names start with "orders", except one.
//! let allow = Acl {
//!     permission_type: PermissionType::ALLOW,
//!     principal: "User:alice",
//!     host: "10.0.0.0/8",
//!     operation: AclOperation::READ,
//!     resource_type: ResourceType::TOPIC,
//!     pattern_type: PatternType::PREFIXED,
//!     name: "orders",
//! };
//! let deny = Acl { permission_type: PermissionType::DENY, name: "orders-audit", ..allow };
//! let config = AuthorizerConfig::default().with_super_users("User:broker");
//! let mut authorizer = Authorizer::new(config)?;
//! authorizer.update([(1, Some(allow)), (2, Some(deny))]);
//!
//! let alice = authorizer.client("User:alice", [10, 0, 0, 7].into())?;
//! assert!(alice.allows(Operation::Read, Resource::Topic("orders-eu")));
//! assert!(alice.allows(Operation::Describe, Resource::Topic("orders-eu")));
//! assert!(!alice.allows(Operation::Write, Resource::Topic("orders-eu")));
//! assert!(!alice.allows(Operation::Read, Resource::Topic("orders-audit")));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # The decision
//!
//! The first rule that applies decides:
//!
//! 1. A [super user](AuthorizerConfig::with_super_users) is allowed.
//! 2. An [`Acl`] denies the operation, or `ALL`, to this client on this resource: denied. A more
//!    specific pattern has no priority.
//! 3. An ACL allows the operation, `ALL`, or an operation that implies it: allowed. `READ`, `WRITE`,
//!    `DELETE` and `ALTER` imply `DESCRIBE`, and `ALTER_CONFIGS` implies `DESCRIBE_CONFIGS`. A
//!    denial implies nothing.
//! 4. No ACL at all covers the resource, and the config
//!    [allows everyone](AuthorizerConfig::with_allow_everyone_if_no_acl_found) then: allowed.
//! 5. Denied.
//!
//! # Serving requests
//!
//! With the feature `wire`, pass [`Permissions::hook`] to `Context::with_authorizer` of
//! `wire::dispatch`, and to `ClusterView::with_authorizer` of `wire::cluster`. They know which
//! permissions each request needs. `wire::dispatch::describe_acls` lists the ACLs.
//!
#![cfg_attr(feature = "wire", doc = "```")]
#![cfg_attr(not(feature = "wire"), doc = "```text")]
//! use kafka_coordination::ErrorCode;
//! use kafka_coordination::access::{Authorizer, AuthorizerConfig};
//! use kafka_coordination::metadata::ClusterImage;
//! use kafka_coordination::wire::bytes::Bytes;
//! use kafka_coordination::wire::decode_request;
//! use kafka_coordination::wire::dispatch::{Context, RequestOrder};
//! use kafka_coordination::wire::kafka_protocol::messages::ResponseKind;
//!
//! let mut authorizer = Authorizer::new(AuthorizerConfig::default())?;
//! authorizer.update([]);
//!
//! // Heartbeat (12) version 0 for the group "billing", from a client without ACLs.
//! let frame = b"\0\x0c\0\0\0\0\0\x07\xff\xff\0\x07billing\0\0\0\x01\0\x01m";
//! let (header, request) = decode_request(Bytes::from_static(frame))?;
//! let (address, image) = ([10, 0, 0, 7].into(), ClusterImage::new());
//!
//! let hook = authorizer.client("User:alice", address)?.hook();
//! let context = Context::new(&header, address, &image, 50, 50).with_authorizer(&hook);
//!
//! let mut order = RequestOrder::new(7);
//! let connection = order.accept();
//! let mut exchange = connection.begin(request, &context, || &mut order).or(Err("another API"))?;
//! assert!(exchange.next_call().is_none());
//! let ResponseKind::Heartbeat(response) = exchange.into_response(&context) else { panic!() };
//! assert_eq!(response.error_code, ErrorCode::GroupAuthorizationFailed.code());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Loading and changing ACLs
//!
//! A member of a cluster (feature `cluster`) passes the `access_records` of its first metadata image
//! to `Authorizer::apply`, and then those of each update. Another host passes its own ACLs to
//! [`Authorizer::update`]. Accept no connection before the first of these calls.
//!
//! A clone is O(1), and later updates do not affect it. So keep the authorizer beside the metadata
//! image, replace both together, and let each request keep the clone that it began with.

mod acl;
mod authorizer;
mod config;
mod host;
mod pattern_tree;
mod permissions;

pub use crate::authorization::{Operation, Resource};
pub use acl::{Acl, AclFilter, AclOperation, PatternType, PermissionType, ResourceType};
pub use authorizer::{Authorizer, AuthorizerStats, NotReady};
pub use config::{AuthorizerConfig, AuthorizerConfigError};
pub use permissions::Permissions;

#[cfg(test)]
mod tests {
    use alloc::format;
    use alloc::vec::Vec;
    use core::cell::Cell;

    use super::*;

    std::thread_local! {
        static STEPS: Cell<usize> = const { Cell::new(0) };
    }

    /// Counts a node that a decision searches, or a rule that it reads.
    pub(super) fn count_step() {
        STEPS.set(STEPS.get() + 1);
    }

    /// The steps to decide on a topic with one ACL of the client, on one with only ACLs of others,
    /// and on a long name without ACLs. The client and `User:*` have ACLs on `others` more topics,
    /// and as many other principals have ACLs on the first two.
    fn steps(others: usize) -> [usize; 3] {
        let acl = |principal, pattern_type, name| Acl {
            permission_type: PermissionType::ALLOW,
            principal,
            host: "*",
            operation: AclOperation::READ,
            resource_type: ResourceType::TOPIC,
            pattern_type,
            name,
        };
        let config = AuthorizerConfig::default().with_allow_everyone_if_no_acl_found(true);
        let mut authorizer = Authorizer::new(config).unwrap();
        authorizer.update([(0, Some(acl("User:alice", PatternType::LITERAL, "orders-1-own")))]);
        let names = (0..others).map(|n| (format!("orders-{n}-other"), format!("User:{n}")));
        let names: Vec<_> = names.collect();
        let acls = names.iter().flat_map(|(topic, principal)| {
            [
                acl("User:alice", PatternType::LITERAL, topic),
                acl("User:*", PatternType::PREFIXED, topic),
                acl(principal, PatternType::LITERAL, "orders-1-own"),
                acl(principal, PatternType::PREFIXED, "orders-1-closed"),
            ]
        });
        authorizer.update((1..).zip(acls.map(Some)));

        let alice = authorizer.client("User:alice", [10, 0, 0, 1].into()).unwrap();
        let long = format!("orders-1-{}", "x".repeat(32_000));
        [("orders-1-own", true), ("orders-1-closed", false), (&long, true)].map(
            |(name, allowed)| {
                STEPS.set(0);
                assert_eq!(alice.allows(Operation::Read, Resource::Topic(name)), allowed);
                STEPS.get()
            },
        )
    }

    #[test]
    fn the_steps_of_a_decision_do_not_grow_with_the_acls_of_other_resources_and_principals() {
        let few = steps(25);
        assert_eq!(few, steps(2_500));
        assert!(few.iter().all(|steps| (1..20).contains(steps)), "{few:?}");
    }
}
