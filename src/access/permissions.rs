//! The decision for one client.

use alloc::vec::Vec;
use core::fmt;
use core::net::IpAddr;

use super::acl::{Acl, AclOperation, PermissionType, ResourceType};
use super::host::Hosts;
use super::pattern_tree::PatternTree;
use crate::authorization::{Operation, Resource};

/// The name of the cluster in ACLs.
const CLUSTER_NAME: &str = "kafka-cluster";

/// The topic that Kafka tries first for [`Resource::AnyTopic`]. With another name, a client could
/// have other rights here than on Kafka's brokers.
const PROBED_TOPIC: &str = "hardcode";

/// What a decision needs of an ACL, once its principal and its pattern have matched.
#[derive(Clone, PartialEq)]
pub(super) struct Rule {
    pub(super) id: u128,
    hosts: Hosts,
    /// The [bits](Operation::bit) of the operations that the ACL names.
    operations: i32,
    is_allow: bool,
}

impl Rule {
    pub(super) fn new(id: u128, acl: &Acl<'_>, hosts: Hosts) -> Self {
        let operations = match acl.operation {
            AclOperation::ALL => !0,
            AclOperation(code @ 0..31) => 1 << code,
            AclOperation(_) => 0,
        };
        Self { id, hosts, operations, is_allow: acl.permission_type == PermissionType::ALLOW }
    }
}

/// A tree of patterns for each type of resource that a broker authorizes.
#[derive(Clone, Default)]
pub(super) struct Index<V> {
    topics: PatternTree<V>,
    groups: PatternTree<V>,
    cluster: PatternTree<V>,
    transactional_ids: PatternTree<V>,
}

impl<V: Clone + Default + PartialEq> Index<V> {
    pub(super) fn is_empty(&self) -> bool {
        let trees = [&self.topics, &self.groups, &self.cluster, &self.transactional_ids];
        trees.into_iter().all(PatternTree::is_empty)
    }

    /// Changes the value of the ACL's pattern, unless a broker never authorizes its resource type.
    pub(super) fn update(&mut self, acl: &Acl<'_>, change: impl FnOnce(&mut V)) {
        let tree = match acl.resource_type {
            ResourceType::TOPIC => &mut self.topics,
            ResourceType::GROUP => &mut self.groups,
            ResourceType::CLUSTER => &mut self.cluster,
            ResourceType::TRANSACTIONAL_ID => &mut self.transactional_ids,
            _ => return,
        };
        tree.update(acl.name.as_bytes(), acl.is_literal(), change);
    }

    fn covering(&self, resource: Resource<'_>) -> impl Iterator<Item = &V> {
        let (tree, name) = match resource {
            Resource::Topic(name) => (&self.topics, name),
            Resource::AnyTopic => (&self.topics, PROBED_TOPIC),
            Resource::Group(name) => (&self.groups, name),
            Resource::Cluster => (&self.cluster, CLUSTER_NAME),
            Resource::TransactionalId(name) => (&self.transactional_ids, name),
        };
        tree.covering(name.as_bytes())
    }
}

/// The operations that some ACLs allow and deny, as [bits](Operation::bit).
#[derive(Clone, Copy, Default)]
struct Grants {
    allowed: i32,
    denied: i32,
}

impl Grants {
    const fn allows(self, operation: Operation) -> bool {
        self.allowed & operation.bit() != 0
    }

    const fn denies(self, operation: Operation) -> bool {
        self.denied & operation.bit() != 0
    }

    fn implies(self, operation: Operation) -> bool {
        use Operation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        match operation {
            Describe => [Read, Write, Delete, Alter].into_iter().any(|it| self.allows(it)),
            DescribeConfigs => self.allows(AlterConfigs),
            _ => false,
        }
    }
}

/// What one client may do, by the ACLs of one [`Authorizer`](super::Authorizer).
#[derive(Clone, Copy)]
pub struct Permissions<'a> {
    pub(super) is_super_user: bool,
    /// The client's canonical address.
    pub(super) address: IpAddr,
    /// The rules of the client's principal, and those of `User:*`.
    pub(super) rules: [Option<&'a Index<Vec<Rule>>>; 2],
    /// The number of ACLs of each pattern, if everyone may use a resource without ACLs.
    pub(super) acl_counts: Option<&'a Index<usize>>,
}

impl Permissions<'_> {
    /// Whether the client may perform the operation, by [these rules](super#the-decision).
    ///
    /// O(length of the name + the client's ACLs that cover the resource). The ACLs of other
    /// resources and principals cost nothing. It allocates nothing, and emits no event.
    ///
    /// [`Resource::AnyTopic`] takes a pass over the client's topic ACLs. As in Kafka, it is allowed
    /// if the topic `hardcode` is, or if an ACL allows the operation itself or `ALL`, and no single
    /// ACL denies it on all of that ACL's topics.
    ///
    /// Deviation: the rules hold for every name.
    pub fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.is_super_user
            || self.allows_named(operation, resource)
            || resource == Resource::AnyTopic && self.allows_any_topic(operation)
    }

    /// The `authorized_operations` of a resource (KIP-430): for each operation that its type has
    /// and that is [allowed](Self::allows), the bit of the operation's code. It costs up to eight
    /// decisions.
    pub fn authorized_operations(&self, resource: Resource<'_>) -> i32 {
        resource.authorized_operations(|operation| self.allows(operation, resource))
    }

    /// [`allows`](Self::allows) as the function that `with_authorizer` takes in `wire`. O(1).
    pub fn hook(self) -> impl Fn(Operation, Resource<'_>) -> bool + Copy + Send + Sync {
        move |operation, resource| self.allows(operation, resource)
    }

    fn allows_named(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let indexes = self.rules.iter().flatten();
        let grants = self.grants(indexes.flat_map(|index| index.covering(resource)));
        let is_uncovered = |counts: &Index<usize>| counts.covering(resource).all(|&it| it == 0);
        !grants.denies(operation)
            && (grants.allows(operation)
                || grants.implies(operation)
                || self.acl_counts.is_some_and(is_uncovered))
    }

    fn allows_any_topic(&self, operation: Operation) -> bool {
        let trees = || self.rules.iter().flatten().map(|index| &index.topics);
        let wildcard = self.grants(trees().filter_map(PatternTree::wildcard));
        if wildcard.denies(operation) || wildcard.allows(operation) {
            return !wildcard.denies(operation);
        }
        trees().flat_map(PatternTree::iter).any(|(name, literal, prefixed)| {
            self.grants([literal]).allows(operation)
                && !self.grants(trees().flat_map(|it| it.covering(name))).denies(operation)
                || self.grants([prefixed]).allows(operation)
                    && !self.grants(trees().flat_map(|it| it.prefixes(name))).denies(operation)
        })
    }

    /// Combines the rules that apply to the client's address.
    fn grants<'r>(&self, rules: impl IntoIterator<Item = &'r Vec<Rule>>) -> Grants {
        rules.into_iter().flatten().fold(Grants::default(), |mut grants, rule| {
            #[cfg(test)]
            super::tests::count_step();
            if rule.hosts.contains(self.address) {
                let bits = if rule.is_allow { &mut grants.allowed } else { &mut grants.denied };
                *bits |= rule.operations;
            }
            grants
        })
    }
}

impl fmt::Debug for Permissions<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Permissions")
            .field("is_super_user", &self.is_super_user)
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}
