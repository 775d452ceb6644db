//! Kafka's rules as a linear scan over all ACLs, and random inputs for it.

use kafka_coordination::access::{
    Acl, AclOperation, Operation, PatternType, PermissionType, Resource, ResourceType,
};
use proptest::prelude::*;
use proptest::sample::select;
use std::collections::BTreeMap;

/// Names that are prefixes of each other, share prefixes, or differ within a character.
pub(crate) const NAMES: [&str; 14] =
    ["", "*", "*a", "!", "a", "a*", "ab", "abc", "abd", "ac", "hard", "kafka", "é", "è"];

pub(crate) const OPERATIONS: [Operation; 11] = [
    Operation::Read,
    Operation::Write,
    Operation::Create,
    Operation::Delete,
    Operation::Alter,
    Operation::Describe,
    Operation::ClusterAction,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
    Operation::IdempotentWrite,
    Operation::TwoPhaseCommit,
];

const ADDRESSES: [&str; 4] = ["10.0.0.1", "::ffff:10.0.0.1", "10.0.1.1", "::1"];

/// Hosts, each with the addresses that it matches.
const HOSTS: [(&str, &[&str]); 7] = [
    ("*", &ADDRESSES),
    ("10.0.0.1", &["10.0.0.1", "::ffff:10.0.0.1"]),
    ("10.0.1.7/24", &["10.0.1.1"]),
    ("0:0:0:0:0:0:0:1", &["::1"]),
    ("::/0", &["::1"]),
    ("::1", &["::1"]),
    ("localhost", &[]),
];

pub(crate) type Update = Vec<(u128, Option<Acl<'static>>)>;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Client {
    pub(crate) principal: &'static str,
    pub(crate) address: &'static str,
}

#[derive(Clone, Debug)]
pub(crate) struct Model {
    pub(crate) allow_everyone: bool,
    pub(crate) acls: BTreeMap<u128, Acl<'static>>,
}

impl Model {
    pub(crate) fn update(&mut self, update: &Update) {
        for &(id, acl) in update {
            self.acls.remove(&id);
            self.acls.extend(acl.map(|acl| (id, acl)));
        }
    }

    pub(crate) fn covering(&self, resource: Resource<'_>) -> Vec<(u128, Acl<'static>)> {
        let (resource_type, name) = type_and_name(resource);
        let covers = |acl: &Acl<'_>| match acl.pattern_type {
            _ if acl.resource_type != resource_type => false,
            PatternType::LITERAL => acl.name == name || acl.name == "*",
            _ => name.starts_with(acl.name),
        };
        self.acls.iter().map(|(&id, &acl)| (id, acl)).filter(|(_, acl)| covers(acl)).collect()
    }

    pub(crate) fn allows(&self, client: Client, operation: Operation, on: Resource<'_>) -> bool {
        use Operation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        if on == Resource::AnyTopic {
            return self.allows(client, operation, Resource::Topic("hardcode"))
                || self.allows_any_topic(client, operation);
        }
        let acls = self.covering(on);
        let has = |is_allow, operation| {
            acls.iter().any(|(_, acl)| applies(acl, client, operation, is_allow))
        };
        let implying: &[_] = match operation {
            Describe => &[Read, Write, Delete, Alter],
            DescribeConfigs => &[AlterConfigs],
            _ => &[],
        };
        let is_allowed = has(true, operation) || implying.iter().any(|&it| has(true, it));
        !has(false, operation) && (is_allowed || self.allow_everyone && acls.is_empty())
    }

    fn allows_any_topic(&self, client: Client, operation: Operation) -> bool {
        let acls = |is_allow| {
            let acls = self.acls.values().filter(|acl| acl.resource_type == ResourceType::TOPIC);
            acls.filter(move |acl| applies(acl, client, operation, is_allow))
        };
        let is_literal = |acl: &Acl<'_>| acl.pattern_type == PatternType::LITERAL;
        let is_wildcard = |acl: &Acl<'_>| is_literal(acl) && acl.name == "*";
        let dominates = |deny: &Acl<'_>, allow: &Acl<'_>| {
            if is_literal(deny) {
                is_literal(allow) && allow.name == deny.name
            } else {
                allow.name.starts_with(deny.name)
            }
        };
        !acls(false).any(is_wildcard)
            && acls(true).any(|it| is_wildcard(it) || !acls(false).any(|deny| dominates(deny, it)))
    }
}

fn applies(acl: &Acl<'_>, client: Client, operation: Operation, is_allow: bool) -> bool {
    let (_, addresses) = HOSTS.iter().find(|(host, _)| *host == acl.host).unwrap();
    (acl.permission_type == PermissionType::ALLOW) == is_allow
        && [client.principal, "User:*"].contains(&acl.principal)
        && addresses.contains(&client.address)
        && [AclOperation::ALL, AclOperation(operation as i8)].contains(&acl.operation)
}

pub(crate) fn type_and_name(resource: Resource<'_>) -> (ResourceType, &str) {
    match resource {
        Resource::Topic(name) => (ResourceType::TOPIC, name),
        Resource::Group(name) => (ResourceType::GROUP, name),
        Resource::TransactionalId(name) => (ResourceType::TRANSACTIONAL_ID, name),
        Resource::Cluster => (ResourceType::CLUSTER, "kafka-cluster"),
        other => unreachable!("{other:?} has no name"),
    }
}

/// Every resource with one of [`NAMES`], longer topic names, and the cluster.
pub(crate) fn named_resources() -> impl Iterator<Item = Resource<'static>> {
    let named = NAMES.into_iter().flat_map(|name| {
        [Resource::Topic(name), Resource::Group(name), Resource::TransactionalId(name)]
    });
    named.chain(["abcd", "abx", "ha", "z"].map(Resource::Topic)).chain([Resource::Cluster])
}

/// Every operation on every resource.
pub(crate) fn questions() -> impl Iterator<Item = (Operation, Resource<'static>)> {
    let resources = named_resources().chain([Resource::AnyTopic]);
    resources.flat_map(|resource| OPERATIONS.map(|operation| (operation, resource)))
}

pub(crate) fn client() -> impl Strategy<Value = Client> {
    (select(&["User:alice", "User:alice", "User:bob", "Group:alice"]), select(&ADDRESSES))
        .prop_map(|(principal, address)| Client { principal, address })
}

/// One of the `usual` codes, and seldom any other.
fn code(usual: &'static [i8]) -> impl Strategy<Value = i8> {
    prop_oneof![18 => select(usual), 1 => 0..17_i8, 1 => any::<i8>()]
}

pub(crate) fn acl() -> impl Strategy<Value = Acl<'static>> {
    let principal = select(&["User:alice", "User:alice", "User:*", "User:bob", "User:root"]);
    let host = prop_oneof![Just("*"), select(&HOSTS).prop_map(|(host, _)| host)];
    let operation = code(&[2, 2, 2, 3, 4, 4, 5, 6, 7, 8, 9, 10, 11, 12, 15]);
    let codes = (code(&[2, 3, 3]), operation, code(&[2, 2, 2, 2, 3, 4, 5]), code(&[3, 4]));
    (codes, principal, host, select(&NAMES)).prop_map(|(codes, principal, host, name)| Acl {
        permission_type: PermissionType(codes.0),
        principal,
        host,
        operation: AclOperation(codes.1),
        resource_type: ResourceType(codes.2),
        pattern_type: PatternType(codes.3),
        name,
    })
}

pub(crate) fn acls() -> impl Strategy<Value = Vec<Acl<'static>>> {
    prop::collection::vec(acl(), 0..24)
}

/// Updates that add, replace and remove ACLs, and remove unknown ids.
pub(crate) fn history() -> impl Strategy<Value = Vec<Update>> {
    let change = (0..24_u128, prop::option::weighted(0.6, acl()));
    prop::collection::vec(prop::collection::vec(change, 0..30), 1..5)
}
