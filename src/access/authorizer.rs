//! The set of ACLs, and its indexes.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::hash::{BuildHasher as _, Hash};
use core::net::IpAddr;
use foldhash::quality::FixedState;
use rpds::RedBlackTreeMapSync;
use thiserror::Error;

use super::acl::{Acl, AclFilter, AclOperation, PatternType, PermissionType, ResourceType};
use super::config::{AuthorizerConfig, AuthorizerConfigError};
use super::host::Hosts;
use super::permissions::{Index, Permissions, Rule};
use crate::events::{debug, info, warn};
#[cfg(feature = "cluster")]
use crate::metadata::record::MetadataRecord;

/// The principal of an ACL that applies to every client.
const ANY_PRINCIPAL: &str = "User:*";

/// The ACLs of a cluster. See the [module](super) for an example.
///
/// A clone is O(1), and later updates do not affect it. The number of ACLs has no limit, since only
/// an administrator creates them.
#[derive(Clone)]
#[doc(alias = "StandardAuthorizer")]
pub struct Authorizer {
    config: Arc<AuthorizerConfig>,
    is_loaded: bool,
    acls: RedBlackTreeMapSync<u128, Arc<OwnedAcl>>,
    /// The ACLs whose host can match, by principal and pattern.
    rules: RedBlackTreeMapSync<Arc<str>, Index<Vec<Rule>>>,
    /// The number of ACLs of each pattern. Only `allow.everyone.if.no.acl.found` needs it.
    acl_counts: Option<Arc<Index<usize>>>,
    /// The sum of the hashes of the config and of each ACL with its id.
    version: u64,
    invalid_hosts: usize,
}

/// The gauges of an [`Authorizer`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuthorizerStats {
    /// The number of ACLs.
    pub acls: usize,
    /// The ACLs whose [host](Acl::host) matches no client. Such an ACL denies nothing.
    pub invalid_hosts: usize,
}

/// A request arrived before the ACLs were loaded.
///
/// Close the connection. Do not respond with a denial, since clients do not retry those.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the authorizer has not loaded its ACLs yet")]
#[non_exhaustive]
#[doc(alias = "AuthorizerNotReadyException")]
pub struct NotReady;

impl Authorizer {
    /// Creates an authorizer that waits for its initial load. O(size of the config).
    ///
    /// # Errors
    /// If the config is [invalid](AuthorizerConfig::validate).
    pub fn new(config: AuthorizerConfig) -> Result<Self, AuthorizerConfigError> {
        config.validate()?;
        Ok(Self {
            is_loaded: false,
            acls: RedBlackTreeMapSync::new_sync(),
            rules: RedBlackTreeMapSync::new_sync(),
            acl_counts: config.allow_everyone_if_no_acl_found.then(Arc::default),
            version: hash(&config),
            invalid_hosts: 0,
            config: Arc::new(config),
        })
    }

    /// Applies one whole update: each change sets the ACL with an id, or removes it with `None`.
    /// The first call is the initial load, also if it has no changes.
    ///
    /// The host chooses the ids; Kafka's are UUIDs. Two ids may have equal ACLs. Removing an unknown
    /// id does nothing. No ACL is refused.
    ///
    /// A change costs O(log ACLs + its size + the ACLs with the same principal and name).
    pub fn update<'a>(&mut self, changes: impl IntoIterator<Item = (u128, Option<Acl<'a>>)>) {
        for (id, acl) in changes {
            self.set(id, acl);
        }
        self.complete_load();
    }

    /// Like [`update`](Self::update), with the access records of the first
    /// [image](crate::metadata::ClusterImage::access_records), and then of each
    /// [update](crate::metadata::ImageUpdate::access_records). Ignores records that are not about
    /// ACLs.
    #[cfg(feature = "cluster")]
    #[cfg_attr(docsrs, doc(cfg(feature = "cluster")))]
    pub fn apply<'a>(&mut self, records: impl IntoIterator<Item = MetadataRecord<'a>>) {
        for record in records {
            match record {
                MetadataRecord::AccessControlEntry(record) => {
                    let acl = Acl {
                        permission_type: PermissionType(record.permission_type),
                        principal: &record.principal.to_str_lossy(),
                        host: &record.host.to_str_lossy(),
                        operation: AclOperation(record.operation),
                        resource_type: ResourceType(record.resource_type),
                        pattern_type: PatternType(record.pattern_type),
                        name: &record.resource_name.to_str_lossy(),
                    };
                    self.set(record.id.as_u128(), Some(acl));
                }
                MetadataRecord::RemoveAccessControlEntry(record) => {
                    self.set(record.id.as_u128(), None);
                }
                _ => {}
            }
        }
        self.complete_load();
    }

    /// The permissions of the client with this principal, `Type:name`, and this address. A client
    /// that has not authenticated is `User:ANONYMOUS`. O(super users + log principals), without
    /// allocation.
    ///
    /// # Errors
    /// [`NotReady`] before the initial load, unless the client is a super user.
    pub fn client(&self, principal: &str, address: IpAddr) -> Result<Permissions<'_>, NotReady> {
        let is_super_user = self.config.super_users.iter().any(|it| **it == *principal);
        if !is_super_user && !self.is_loaded {
            return Err(NotReady);
        }
        Ok(Permissions {
            is_super_user,
            address: address.to_canonical(),
            rules: [self.rules.get(principal), self.rules.get(ANY_PRINCIPAL)],
            acl_counts: self.acl_counts.as_deref(),
        })
    }

    /// The ACLs that pass the filter, with their ids, in ascending order of id. O(ACLs).
    pub fn acls(&self, filter: AclFilter<'_>) -> impl Iterator<Item = (u128, Acl<'_>)> {
        let acls = self.acls.iter().map(|(&id, acl)| (id, acl.as_acl()));
        acls.filter(move |(_, acl)| filter.matches(acl))
    }

    /// A hash of the config and the ACLs, which changes when they do. O(1).
    ///
    /// A host that serves fetches with change tracking, but without `wire::dispatch`, adds it, the
    /// principal and the address to the session's profile. Idle partitions are then authorized
    /// again after a change. Do not store it: it may differ between builds.
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// The gauges. O(1).
    pub fn stats(&self) -> AuthorizerStats {
        AuthorizerStats { acls: self.acls.size(), invalid_hosts: self.invalid_hosts }
    }

    fn complete_load(&mut self) {
        if !self.is_loaded {
            info!(acls = self.acls.size(), "the ACLs are loaded");
            self.is_loaded = true;
        }
    }

    fn set(&mut self, id: u128, acl: Option<Acl<'_>>) {
        let previous = self.acls.get(&id).cloned();
        let previous = previous.as_deref().map(OwnedAcl::as_acl);
        if previous == acl {
            return;
        }
        if let Some(previous) = previous {
            self.remove(id, &previous);
        }
        if let Some(acl) = acl {
            self.insert(id, &acl);
        }
    }

    fn insert(&mut self, id: u128, acl: &Acl<'_>) {
        debug!(?acl, "an ACL was added");
        self.acls.insert_mut(id, Arc::new(OwnedAcl::new(acl)));
        self.version = self.version.wrapping_add(hash(&(id, acl)));
        if let Some(counts) = &mut self.acl_counts {
            Arc::make_mut(counts).update(acl, |count| *count += 1);
        }
        if let Some(hosts) = Hosts::parse(acl.host) {
            self.update_rules(acl, |rules| rules.push(Rule::new(id, acl, hosts)));
        } else {
            warn!(?acl, "the host of an ACL matches no client");
            self.invalid_hosts += 1;
        }
    }

    fn remove(&mut self, id: u128, acl: &Acl<'_>) {
        debug!(?acl, "an ACL was removed");
        self.acls.remove_mut(&id);
        self.version = self.version.wrapping_sub(hash(&(id, acl)));
        if let Some(counts) = &mut self.acl_counts {
            Arc::make_mut(counts).update(acl, |count| *count -= 1);
        }
        if Hosts::parse(acl.host).is_some() {
            self.update_rules(acl, |rules| rules.retain(|rule| rule.id != id));
        } else {
            self.invalid_hosts -= 1;
        }
    }

    /// Changes the rules of the ACL's principal and pattern. Keeps no principal without rules.
    fn update_rules(&mut self, acl: &Acl<'_>, change: impl FnOnce(&mut Vec<Rule>)) {
        if !self.rules.contains_key(acl.principal) {
            self.rules.insert_mut(acl.principal.into(), Index::default());
        }
        if let Some(index) = self.rules.get_mut(acl.principal) {
            index.update(acl, change);
            if index.is_empty() {
                self.rules.remove_mut(acl.principal);
            }
        }
    }
}

impl fmt::Debug for Authorizer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authorizer")
            .field("config", &self.config)
            .field("is_loaded", &self.is_loaded)
            .field("acls", &self.acls.size())
            .finish_non_exhaustive()
    }
}

fn hash(value: &impl Hash) -> u64 {
    FixedState::default().hash_one(value)
}

struct OwnedAcl {
    permission_type: PermissionType,
    principal: Box<str>,
    host: Box<str>,
    operation: AclOperation,
    resource_type: ResourceType,
    pattern_type: PatternType,
    name: Box<str>,
}

impl OwnedAcl {
    fn new(acl: &Acl<'_>) -> Self {
        Self {
            permission_type: acl.permission_type,
            principal: acl.principal.into(),
            host: acl.host.into(),
            operation: acl.operation,
            resource_type: acl.resource_type,
            pattern_type: acl.pattern_type,
            name: acl.name.into(),
        }
    }

    fn as_acl(&self) -> Acl<'_> {
        Acl {
            permission_type: self.permission_type,
            principal: &self.principal,
            host: &self.host,
            operation: self.operation,
            resource_type: self.resource_type,
            pattern_type: self.pattern_type,
            name: &self.name,
        }
    }
}
