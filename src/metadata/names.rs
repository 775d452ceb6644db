//! The map from topic ids to topic names.

use crate::topic::{TopicId, TopicName};
use alloc::collections::BTreeMap;
use core::hash::BuildHasher;
use hashbrown::HashMap;

/// Resolves topic ids to names, as of one version of the broker's metadata.
///
/// Implemented for closures, for maps, for [`ClusterImage`](super::ClusterImage), and for `()`,
/// which resolves no id.
pub trait TopicNames {
    /// The name of the topic with this id, if it exists.
    fn topic_name(&self, id: TopicId) -> Option<TopicName>;
}

impl<F: Fn(TopicId) -> Option<TopicName>> TopicNames for F {
    fn topic_name(&self, id: TopicId) -> Option<TopicName> {
        self(id)
    }
}

/// Metadata without topic ids.
impl TopicNames for () {
    fn topic_name(&self, _: TopicId) -> Option<TopicName> {
        None
    }
}

impl TopicNames for BTreeMap<TopicId, TopicName> {
    fn topic_name(&self, id: TopicId) -> Option<TopicName> {
        self.get(&id).cloned()
    }
}

impl<S: BuildHasher> TopicNames for HashMap<TopicId, TopicName, S> {
    fn topic_name(&self, id: TopicId) -> Option<TopicName> {
        self.get(&id).cloned()
    }
}

#[cfg(feature = "std")]
impl<S: BuildHasher> TopicNames for std::collections::HashMap<TopicId, TopicName, S> {
    fn topic_name(&self, id: TopicId) -> Option<TopicName> {
        self.get(&id).cloned()
    }
}

/// A trait object can be passed wherever an implementation is expected.
impl TopicNames for &(dyn TopicNames + '_) {
    fn topic_name(&self, id: TopicId) -> Option<TopicName> {
        (**self).topic_name(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORDERS: TopicId = TopicId::from_u128(7);

    fn resolves_only_orders(names: &impl TopicNames) -> bool {
        names.topic_name(ORDERS).as_deref() == Some("orders")
            && names.topic_name(TopicId::from_u128(8)).is_none()
    }

    #[test]
    fn closures_maps_and_trait_objects_resolve_ids() {
        let entry = (ORDERS, TopicName::from("orders"));
        let tree = BTreeMap::from([entry.clone()]);
        let table: HashMap<_, _, foldhash::fast::FixedState> = [entry].into_iter().collect();
        assert!(resolves_only_orders(&tree));
        assert!(resolves_only_orders(&table));
        assert!(resolves_only_orders(&|id| (id == ORDERS).then(|| TopicName::from("orders"))));
        let object: &dyn TopicNames = &tree;
        assert!(resolves_only_orders(&object));
        assert_eq!(().topic_name(ORDERS), None);
    }
}
