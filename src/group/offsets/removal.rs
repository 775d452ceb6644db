//! Deleting offsets: on request, when they expire, and with their topic.

use alloc::vec::Vec;
use core::cmp::Reverse;

use super::request::{OffsetsError, RefusedPartitions};
use super::store::{Key, OffsetStore};
use super::view::{ClassicState, ExpiryBase, GroupView};
use crate::error_code::ErrorCode;
use crate::events::info;
use crate::group::heap::HeapSize;
use crate::group::protocol::CONSUMER;
use crate::group::runtime::Journal;
use crate::group_record::{GroupRecord, Text};
use crate::sort::{sort, sort_by_key};
use crate::time::Timestamp;
use crate::topic::TopicId;

impl<U: HeapSize, T> Journal<U, T, OffsetStore> {
    /// Deletes offsets, and writes their tombstones in as many batches as they need.
    ///
    /// Deviation: Kafka deletes a group in one batch, and so cannot delete a group with very many
    /// offsets.
    fn delete_offsets(&mut self, keys: Vec<Key>) {
        self.split_point();
        for key in keys {
            if self.store.committed(key).is_some() || self.store.has_pending(key) {
                let tombstone =
                    GroupRecord::OffsetCommit { key: self.store.resolve_key(key), value: None };
                let written = self.records.put_record(&tombstone);
                debug_assert!(written.is_ok(), "stored names have been in a record");
                self.store.remove(key);
            }
            self.split_point();
        }
    }

    /// Deletes all offsets of a group that is being deleted. O(offsets).
    pub(in crate::group) fn delete_group_offsets(&mut self, group_id: &str) {
        let mut keys = Vec::new();
        if let Some(group) = self.store.find_group(group_id.into()) {
            keys.extend(self.store.slots(group, None).map(|(key, _)| key));
            keys.extend(self.store.pending_keys(group));
        }
        sort(&mut keys);
        self.delete_offsets(keys);
        self.store.mark_deleted(group_id.into());
    }

    /// Deletes the expired offsets of a group. Returns whether the group is deleted too:
    /// `may_delete_group` is set, and the group is unused and has no offsets left. The caller then
    /// writes the group's tombstones. O(offsets).
    pub(in crate::group) fn expire_offsets(
        &mut self,
        group_id: Text<'_>,
        group: Option<&GroupView<'_>>,
        may_delete_group: bool,
        now: Timestamp,
    ) -> bool {
        if group.is_none() && !self.store.group_exists(group_id) {
            // The group was deleted after its expiration was scheduled.
            self.store.mark_deleted(group_id);
            return false;
        }
        let view = group.unwrap_or(&GroupView::SIMPLE);
        let (keys, all_expired) = self.store.expired_keys(group_id, view, now);
        self.delete_offsets(keys);
        let is_deleted = all_expired && may_delete_group && view.is_unused();
        if is_deleted {
            self.store.mark_deleted(group_id);
        } else {
            if let Some(group_key) = self.store.find_group(group_id) {
                self.store.reschedule_expiration(group_key);
            }
            self.store.schedule_if_empty(group_id, view);
        }
        is_deleted
    }

    /// Deletes the offsets [of deleted topics](OffsetStore::keys_of_deleted_topics). Returns
    /// whether there were any.
    pub(in crate::group) fn delete_topics(
        &mut self,
        topics: &[(&str, TopicId)],
        match_zero_id: bool,
    ) -> bool {
        let keys = self.store.keys_of_deleted_topics(topics, match_zero_id);
        let has_offsets = !keys.is_empty();
        if has_offsets {
            info!(
                topics = topics.len(),
                offsets = keys.len(),
                "deleting offsets of deleted topics"
            );
        }
        self.delete_offsets(keys);
        has_offsets
    }

    /// `OffsetDelete`: deletes the offsets of topics that the group does not consume.
    /// O(partitions).
    ///
    /// # Errors
    /// [`OffsetsError`]. Nothing changed.
    pub(in crate::group) fn delete_partitions(
        &mut self,
        group_id: &str,
        partitions: &[(&str, i32)],
        group: Option<&GroupView<'_>>,
    ) -> Result<RefusedPartitions, OffsetsError> {
        match group {
            None if !self.store.group_exists(group_id.into()) => {
                return Err(OffsetsError::UnknownGroup);
            }
            Some(GroupView::Share) => return Err(OffsetsError::UnknownGroup),
            Some(GroupView::Classic(group)) => match group.state {
                ClassicState::Dead => return Err(OffsetsError::UnknownGroup),
                ClassicState::Empty => {}
                _ if group.protocol_type == Some(CONSUMER) => {}
                state => return Err(OffsetsError::NotEmpty { state: Some(state) }),
            },
            _ => {}
        }
        let mut rejected = RefusedPartitions::none(ErrorCode::GroupSubscribedToTopic);
        let group_key = self.store.find_group(group_id.into());
        let mut keys = Vec::new();
        for (position, &(topic, partition)) in partitions.iter().enumerate() {
            if group.is_some_and(|group| group.subscribes_to(topic)) {
                rejected.places.push(position);
            } else if let Some(group) = group_key
                && let Some(topic) = self.store.find_topic(topic.into())
            {
                keys.push(Key { group, topic, partition });
            }
        }
        self.delete_offsets(keys);
        Ok(rejected)
    }
}

impl OffsetStore {
    /// Checks that `DeleteGroups` may delete a group.
    pub(super) fn may_delete(
        &self,
        group_id: &str,
        group: Option<&GroupView<'_>>,
    ) -> Result<(), OffsetsError> {
        match group {
            None if !self.group_exists(group_id.into()) => Err(OffsetsError::UnknownGroup),
            Some(GroupView::Classic(group))
                if !matches!(group.state, ClassicState::Empty | ClassicState::Dead) =>
            {
                Err(OffsetsError::NotEmpty { state: Some(group.state) })
            }
            Some(GroupView::Consumer(group)) if group.empty_since.is_none() => {
                Err(OffsetsError::NotEmpty { state: None })
            }
            Some(GroupView::Share) => Err(OffsetsError::UnknownGroup),
            _ => Ok(()),
        }
    }

    /// Returns the expired offsets of a group: past their retention, not of a subscribed topic, and
    /// in no open transaction. Also returns whether all of the group's offsets expired. O(offsets).
    fn expired_keys(
        &self,
        group_id: Text<'_>,
        view: &GroupView<'_>,
        now: Timestamp,
    ) -> (Vec<Key>, bool) {
        let Some(group) = self.find_group(group_id) else { return (Vec::new(), true) };
        let (base, mut all_expired) =
            (view.expiry_base(), self.pending_keys(group).next().is_none());
        let mut keys = Vec::new();
        let mut last_topic = None;
        for (key, slot) in self.slots(group, None).filter(|(_, slot)| !slot.is_vacant()) {
            let value = self.value(slot);
            let is_expired =
                is_due(value.commit_time, value.expire_time, base, now, self.retention_ms)
                    && !self.has_pending(key)
                    && !match last_topic {
                        Some((topic, is_subscribed)) if topic == key.topic => is_subscribed,
                        _ => {
                            let name = self.topic_name(key.topic).to_str_lossy();
                            last_topic.insert((key.topic, view.subscribes_to(&name))).1
                        }
                    };
            keys.extend(is_expired.then_some(key));
            all_expired &= is_expired;
        }
        if !keys.is_empty() {
            info!(group = &*group_id.to_str_lossy(), offsets = keys.len(), "offsets have expired");
        }
        (keys, all_expired)
    }

    /// Schedules the expiration of a group, if it is empty. O(log groups).
    pub(in crate::group) fn schedule_if_empty(&mut self, group_id: Text<'_>, view: &GroupView<'_>) {
        if view.is_empty() {
            self.schedule_empty_group(group_id);
        }
    }

    /// Marks a group as deleted. Its offsets are deleted separately.
    pub(in crate::group) fn mark_deleted(&mut self, group_id: Text<'_>) {
        if let Some(group_key) = self.find_group(group_id) {
            self.set_created(group_key, false);
            self.reschedule_expiration(group_key);
        }
    }

    /// Returns the name and the id in each offset whose topic name does not exist, without repetitions.
    /// It leaves out the offsets without a topic id, which no deletion is known to have hit.
    #[cfg(feature = "wire")]
    pub(in crate::group) fn missing_topics(
        &self,
        exists: impl Fn(&str) -> bool,
    ) -> Vec<(&str, TopicId)> {
        let missing = self.topic_names().filter(|(_, name)| !exists(name));
        let offsets = missing.flat_map(|(topic, name)| {
            self.keys_of_topic(topic).flat_map(|key| self.topic_ids(key)).map(move |id| (name, id))
        });
        crate::sort::sorted_distinct(offsets.filter(|(_, id)| !id.is_zero()))
    }

    /// The topic ids of a partition's committed and pending offsets.
    fn topic_ids(&self, key: Key) -> impl Iterator<Item = TopicId> {
        let pending = { self.pending_index.range((key, i64::MIN)..=(key, i64::MAX)) }
            .filter_map(|&(key, producer_id)| self.pending.get(&(producer_id, key)));
        self.committed(key).into_iter().chain(pending).map(|it| self.value(it).topic_id)
    }

    /// Returns the keys of the offsets of deleted topics, in all groups. O(n log n) for n keys.
    /// With `match_zero_id`, offsets without a topic id match by topic name alone.
    ///
    /// Deviation: Kafka also deletes an offset committed for a re-created topic, if a transaction
    /// has a pending offset of the old topic. It writes a tombstone for the committed offset and
    /// one for each pending offset, although one is enough.
    fn keys_of_deleted_topics(&self, topics: &[(&str, TopicId)], match_zero_id: bool) -> Vec<Key> {
        let interned =
            topics.iter().filter_map(|&(name, id)| Some((self.find_topic(name.into())?, id)));
        let mut topics: Vec<_> = interned.collect();
        sort(&mut topics);
        let names = topics.chunk_by(|one, next| one.0 == next.0).filter_map(<[_]>::first);
        let mut keys: Vec<Key> = names.flat_map(|&(topic, _)| self.keys_of_topic(topic)).collect();
        // By group, then by descending topic and partition.
        sort_by_key(&mut keys, |&key| (key.group, Reverse(key)));
        keys.dedup();
        keys.retain(|key| {
            self.topic_ids(*key).all(|id| {
                match_zero_id && id.is_zero() || topics.binary_search(&(key.topic, id)).is_ok()
            })
        });
        keys
    }
}

/// Whether an offset has expired: at its own expire timestamp if it has one, or else `retention_ms`
/// after the time that `base` selects.
#[doc(alias = "isOffsetExpired")]
pub fn is_due(
    committed: Timestamp,
    expires: Option<Timestamp>,
    base: ExpiryBase,
    now: Timestamp,
    retention_ms: i64,
) -> bool {
    let since = match (expires, base) {
        (_, ExpiryBase::Never) => return false,
        (Some(expires), _) => return now >= expires,
        (None, ExpiryBase::Commit) => committed,
        (None, ExpiryBase::Since(since)) => since,
        (None, ExpiryBase::NotBefore(since)) => committed.max(since),
    };
    now.as_millis().saturating_sub(since.as_millis()) >= retention_ms
}
