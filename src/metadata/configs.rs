//! The dynamic configs of topics, brokers and other resources.

use alloc::sync::Arc;
use rpds::RedBlackTreeMapSync;

/// The type of a resource that has configs. Kafka: `ConfigResource.Type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[allow(clippy::exhaustive_structs, reason = "a newtype for the protocol's type code")]
pub struct ConfigResourceType(pub i8);

impl ConfigResourceType {
    /// A topic, by name.
    pub const TOPIC: Self = Self(2);
    /// A broker, by its id in decimal. The empty name holds the cluster-wide defaults.
    pub const BROKER: Self = Self(4);
    /// A subscription to client metrics (KIP-714).
    pub const CLIENT_METRICS: Self = Self(16);
    /// A group, by id.
    pub const GROUP: Self = Self(32);
}

type ByName<T> = RedBlackTreeMapSync<Arc<str>, T>;

/// The keys and values of one resource.
pub(super) type ConfigEntries = ByName<Arc<str>>;

/// The configs, by resource type and resource name. It has no `Debug`, since values may be
/// passwords. Invariant: no nested map is empty.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Configs(RedBlackTreeMapSync<ConfigResourceType, ByName<ConfigEntries>>);

impl Configs {
    pub(super) fn get(&self, kind: ConfigResourceType, name: &str) -> Option<&ConfigEntries> {
        self.0.get(&kind)?.get(name)
    }

    pub(super) fn iter(
        &self,
    ) -> impl Iterator<Item = (ConfigResourceType, &Arc<str>, &ConfigEntries)> {
        self.0.iter().flat_map(|(&kind, resources)| {
            resources.iter().map(move |(name, entries)| (kind, name, entries))
        })
    }

    /// Sets a config, or removes it if there is no value.
    pub(super) fn set(
        &mut self,
        kind: ConfigResourceType,
        name: &Arc<str>,
        key: Arc<str>,
        value: Option<Arc<str>>,
    ) {
        let mut entries = self.get(kind, name).cloned().unwrap_or_default();
        match value {
            Some(value) => entries.insert_mut(key, value),
            None => _ = entries.remove_mut(&key),
        }
        if entries.is_empty() {
            self.remove(kind, name);
        } else if let Some(resources) = self.0.get_mut(&kind) {
            resources.insert_mut(Arc::clone(name), entries);
        } else {
            self.0.insert_mut(kind, ByName::default().insert(Arc::clone(name), entries));
        }
    }

    /// Removes all configs of a resource.
    pub(super) fn remove(&mut self, kind: ConfigResourceType, name: &str) {
        if let Some(resources) = self.0.get_mut(&kind)
            && resources.remove_mut(name)
            && resources.is_empty()
        {
            self.0.remove_mut(&kind);
        }
    }
}
