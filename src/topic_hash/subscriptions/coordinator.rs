//! The calls that only the crate's own group coordinator makes.

use super::{Group, HashRetention, Subscriptions, Topic, TopicLookup};
use crate::metadata::{MetadataImage, TopicView};
use crate::slab::Named;
use crate::topic_hash::compare_names;

/// The most members, offsets or topics for which debug builds recompute indexes to check them.
pub(crate) const DEBUG_CHECK_MAX_LEN: usize = 32;

/// How many topics a check looks up, which bounds its cost.
const CHECKED_TOPICS_MAX: usize = 64;

impl Subscriptions {
    /// Sets the image of a load, unless a newer one was reported. No group is subscribed yet.
    pub(crate) fn on_load(&mut self, image: &dyn MetadataImage) {
        self.start_update(image.offset());
    }

    /// Notes an image whose topics a group stores without a hash.
    #[cfg(feature = "share")]
    pub(crate) fn note_image(&mut self, image: &dyn MetadataImage) {
        self.newest_offset = self.newest_offset.max(image.offset());
    }

    /// Whether a topic that `image` lacks may have been created since.
    pub(crate) fn has_seen_newer_image(&self, image: &dyn MetadataImage) -> bool {
        image.offset() < self.newest_offset
    }

    /// Makes room for this many topics in all, since each growth of the index hashes all names again.
    pub(crate) fn reserve_total(&mut self, topics: usize) {
        self.topics.reserve(topics.saturating_sub(self.topics.len()));
    }

    /// Adds one topic to a group, or removes it. O(log topics) comparisons.
    pub(crate) fn set_topic(
        &mut self,
        group: &str,
        name: &str,
        is_subscribed: bool,
        retention: HashRetention,
    ) {
        let key = self.groups.find_or_insert(group, || Group::new(group));
        let Self { groups, topics, newest_offset, .. } = self;
        let Some(entry) = groups.existing_mut(key) else { return };
        let name_of = |topic| topics.get(topic).map_or("", Named::name);
        let mut removed = None;
        match entry.topics.binary_search_by(|&topic| compare_names(name_of(topic), name)) {
            Err(index) if is_subscribed => {
                let topic = topics.find_or_insert(name, || Topic::new(name.into()));
                if let Some(topic) = topics.existing_mut(topic) {
                    topic.groups.insert(key);
                }
                entry.topics.insert(index, topic);
                entry.invalidate(*newest_offset);
            }
            Ok(index) if !is_subscribed => {
                removed = Some(entry.topics.remove(index));
                entry.invalidate(*newest_offset);
                if entry.topics.len() < entry.topics.capacity() / 4 {
                    entry.topics.shrink_to_fit();
                }
            }
            Ok(_) | Err(_) => {}
        }
        if entry.topics.is_empty() {
            groups.remove(key);
        }
        if let Some(topic) = removed {
            self.unsubscribe(key, topic, retention);
        }
    }

    /// Whether the topics of the groups and the groups of the topics agree. Debug builds check this
    /// after each call, so it allocates nothing and skips large tables.
    pub(crate) fn is_consistent(&self) -> bool {
        let is_indexed = |(key, group): (_, &Group)| {
            let has_group = |&it| self.topics.get(it).is_some_and(|it| it.groups.contains(&key));
            !group.topics.is_empty() && group.topics.iter().all(has_group)
        };
        self.groups.slot_count() + self.topics.slot_count() > DEBUG_CHECK_MAX_LEN
            || self.groups.iter_with_keys().all(is_indexed)
                && self.groups.iter().map(|it| it.topics.len()).sum::<usize>()
                    == self.topics.iter().map(|it| it.groups.len()).sum::<usize>()
    }

    /// The memory of the table entries, without names and sets. O(1).
    pub(crate) const fn used_bytes(&self) -> usize {
        self.topics.used_bytes() + self.groups.used_bytes()
    }

    /// The memory of the buffers, and the unused capacity of the tables. O(1).
    pub(crate) fn spare_bytes(&self) -> usize {
        let keys = self.new_topics.capacity() + self.affected.capacity();
        let buffers = self.hash_input.capacity() + keys * size_of::<u32>();
        self.topics.spare_bytes() + self.groups.spare_bytes() + buffers
    }

    /// Whether one of the first subscribed topics was created or deleted in `image`, or has got more
    /// partitions, since its hash was cached.
    pub(crate) fn has_stale_topic(&self, image: &dyn MetadataImage) -> bool {
        self.topics.iter().take(CHECKED_TOPICS_MAX).any(|topic| {
            let cached = match topic.lookup {
                TopicLookup::NotCached => return false,
                TopicLookup::Missing => None,
                TopicLookup::Exists { partitions, .. } => Some(partitions),
            };
            image.topic_by_name(&topic.name).map(TopicView::partition_count) != cached
        })
    }
}
