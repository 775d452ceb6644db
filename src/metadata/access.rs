//! The image's *access records*: ACLs, client quotas, SCRAM credentials and delegation tokens. The
//! crate stores them, and does not interpret them.

use super::error::ReplayError;
use super::record::{
    ClientQuotaRecord, EntityEntry, List, MetadataRecord, RemoveAccessControlEntryRecord,
    RemoveDelegationTokenRecord, RemoveUserScramCredentialRecord,
};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound;
use rpds::RedBlackTreeMapSync;

/// The key of an entry: the encoded record that would remove it.
///
/// Keys therefore sort by record type, in the order of a snapshot: quotas, ACLs, credentials,
/// tokens.
pub(super) type AccessEntryKey = Arc<[u8]>;

/// Maps each entry's key to the encoded record that set the entry. It has no `Debug`, since
/// credentials are secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct AccessRecords(RedBlackTreeMapSync<AccessEntryKey, Arc<[u8]>>);

impl AccessRecords {
    /// Applies a record that sets or removes an entry. Returns the entry's key.
    pub(super) fn replay(
        &mut self,
        record: &MetadataRecord<'_>,
    ) -> Result<AccessEntryKey, ReplayError> {
        match *record {
            MetadataRecord::AccessControlEntry(acl) => {
                self.set(&RemoveAccessControlEntryRecord { id: acl.id }.into(), record)
            }
            MetadataRecord::UserScramCredential(credential) => {
                let (name, mechanism) = (credential.name, credential.mechanism);
                self.set(&RemoveUserScramCredentialRecord { name, mechanism }.into(), record)
            }
            MetadataRecord::DelegationToken(token) => {
                self.set(&RemoveDelegationTokenRecord { token_id: token.token_id }.into(), record)
            }
            MetadataRecord::ClientQuota(quota) => {
                // An entity is a map from type to name, so its entries may come in any order.
                let mut by_type = BTreeMap::new();
                by_type.extend(quota.entity.iter().map(|entry| (entry.entity_type, entry)));
                let entity: Vec<EntityEntry<'_>> = by_type.into_values().collect();
                let quota = ClientQuotaRecord { entity: List::from(&*entity), ..quota };
                let removal = ClientQuotaRecord { value: 0.0, remove: true, ..quota }.into();
                if quota.remove { self.remove(&removal) } else { self.set(&removal, &quota.into()) }
            }
            _ => self.remove(record),
        }
    }

    fn set(
        &mut self,
        removal: &MetadataRecord<'_>,
        record: &MetadataRecord<'_>,
    ) -> Result<AccessEntryKey, ReplayError> {
        let key = AccessEntryKey::from(removal.to_bytes(0)?);
        self.0.insert_mut(Arc::clone(&key), record.to_bytes(0)?.into());
        Ok(key)
    }

    fn remove(&mut self, removal: &MetadataRecord<'_>) -> Result<AccessEntryKey, ReplayError> {
        let key = AccessEntryKey::from(removal.to_bytes(0)?);
        match (self.0.remove_mut(&key), removal) {
            (false, MetadataRecord::RemoveAccessControlEntry(acl)) => {
                Err(ReplayError::UnknownAcl { id: acl.id })
            }
            _ => Ok(key),
        }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &AccessEntryKey> {
        self.0.keys()
    }

    /// The bytes of the record that set this entry.
    pub(super) fn get(&self, key: &AccessEntryKey) -> Option<&[u8]> {
        self.0.get(key).map(|value| &**value)
    }

    pub(super) fn records(&self) -> impl Iterator<Item = MetadataRecord<'_>> {
        self.0.values().filter_map(|value| decode(value))
    }

    pub(super) fn has_acls(&self) -> bool {
        let lowest_acl_key =
            MetadataRecord::from(RemoveAccessControlEntryRecord::default()).to_bytes(0);
        let lowest_acl_key = AccessEntryKey::from(lowest_acl_key.unwrap_or_default());
        let mut from_acls = self.0.range((Bound::Included(lowest_acl_key), Bound::Unbounded));
        let first = from_acls.next().and_then(|(_, value)| decode(value));
        matches!(first, Some(MetadataRecord::AccessControlEntry(_)))
    }
}

/// Decodes a key or a value.
pub(super) fn decode(bytes: &[u8]) -> Option<MetadataRecord<'_>> {
    let decoded = MetadataRecord::decode(bytes);
    debug_assert!(decoded.is_ok(), "the bytes were encoded by this module");
    Some(decoded.ok()?.0)
}
