//! Deleting offsets: on request, when they expire, and with their topic.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::cmp::Reverse;
use tracing::info;

use super::error::OffsetsError;
use super::request::RefusedPartitions;
use super::store::{Key, OffsetStore};
use super::view::{ClassicState, ExpiryBase, GroupView};
use crate::error_code::ErrorCode;
use crate::group::heap::HeapSize;
use crate::group::protocol::CONSUMER;
use crate::group::runtime::Journal;
use crate::group::runtime::Records;
use crate::group_record::{GroupRecord, Text, TextTooLong};
use crate::time::Timestamp;
use crate::topic::TopicId;

/// Offsets whose tombstones are to be written.
#[derive(Clone, Debug, Default)]
pub(in crate::group) struct PendingTombstones {
    pub(super) keys: Vec<Key>,
    /// Whether the group has none left then, and may go too.
    pub(in crate::group) is_last: bool,
}

impl PendingTombstones {
    pub(in crate::group) const fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }
}

impl<U: HeapSize, T> Journal<U, T, OffsetStore> {
    /// Deletes offsets, and writes their tombstones in as many batches as they need.
    ///
    /// Deviation: Kafka deletes a group in one batch, and so cannot delete one with very many
    /// offsets.
    pub(in crate::group) fn delete_offsets(&mut self, tombstones: PendingTombstones) {
        self.split_point();
        for key in tombstones.keys.into_iter().rev() {
            let (store, records) = self.store_and_records();
            let written = store.write_tombstone(key, records);
            debug_assert!(written.is_ok(), "stored names have been in a record");
            self.split_point();
        }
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
        let is_simple = group.is_none() && self.store.knows(group_id.into());
        match group {
            None if !is_simple => return Err(OffsetsError::UnknownGroup),
            Some(GroupView::Share) => return Err(OffsetsError::UnknownGroup),
            Some(GroupView::Classic(group)) => match group.state {
                ClassicState::Dead => return Err(OffsetsError::UnknownGroup),
                ClassicState::Empty => {}
                _ if group.protocol_type == Some(CONSUMER) => {}
                state => return Err(OffsetsError::NotEmpty { state: Some(state) }),
            },
            _ => {}
        }
        let mut refused = RefusedPartitions::none(ErrorCode::GroupSubscribedToTopic);
        let index = self.store.find(group_id.into());
        let mut keys = Vec::new();
        for (position, &(topic, partition)) in partitions.iter().enumerate() {
            if group.is_some_and(|group| group.subscribes_to(topic)) {
                refused.places.push(position);
            } else if let Some(group) = index
                && let Some(topic) = self.store.find_topic(topic.into())
            {
                keys.push(Key { group, topic, partition });
            }
        }
        keys.reverse();
        self.delete_offsets(PendingTombstones { keys, is_last: false });
        Ok(refused)
    }
}

impl OffsetStore {
    /// Writes the tombstone of a partition that has an offset, committed or pending, and deletes
    /// it.
    fn write_tombstone(&mut self, key: Key, records: &mut Records) -> Result<(), TextTooLong> {
        if self.live(key).is_some() || self.is_open(key) {
            records.put_record(&GroupRecord::OffsetCommit { key: self.named(key), value: None })?;
            self.remove(key);
        }
        Ok(())
    }

    /// `DeleteGroups`, for one group: all its offsets are to go.
    ///
    /// # Errors
    /// [`OffsetsError`]. Nothing changed.
    pub(in crate::group) fn delete_group(
        &self,
        group_id: &str,
        group: Option<&GroupView<'_>>,
    ) -> Result<PendingTombstones, OffsetsError> {
        match group {
            None if !self.knows(group_id.into()) => return Err(OffsetsError::UnknownGroup),
            Some(GroupView::Classic(group))
                if !matches!(group.state, ClassicState::Empty | ClassicState::Dead) =>
            {
                return Err(OffsetsError::NotEmpty { state: Some(group.state) });
            }
            Some(GroupView::Consumer(group)) if group.empty_since.is_none() => {
                return Err(OffsetsError::NotEmpty { state: None });
            }
            Some(GroupView::Share) => return Err(OffsetsError::UnknownGroup),
            _ => {}
        }
        Ok(self.all_of(group_id.into()))
    }

    /// All offsets of a group. O(offsets).
    pub(in crate::group) fn all_of(&self, group_id: Text<'_>) -> PendingTombstones {
        let keys = self.find(group_id).map(|index| self.keys_of(index));
        PendingTombstones { keys: keys.unwrap_or_default(), is_last: true }
    }

    /// All partitions of a group, each once. The last one stands first.
    fn keys_of(&self, group: u32) -> Vec<Key> {
        let pages = self.groups.get(group).map(|group| group.pages.iter());
        let committed = pages.into_iter().flatten().filter(|(_, slot)| !slot.is_gone());
        let committed =
            committed.map(|(topic, slot)| Key { group, topic, partition: slot.partition });
        let mut keys: Vec<Key> = committed.chain(self.open_of(group)).collect();
        keys.sort_unstable_by(|one, other| other.cmp(one));
        keys.dedup();
        keys
    }

    /// The groups that an expiration of this time has to look at. O(1) if there is none.
    pub(in crate::group) fn due_groups(&self, now: Timestamp) -> impl Iterator<Item = Text<'_>> {
        self.due(now).map(|index| self.named(Key { group: index, ..Key::FIRST }).group_id)
    }

    /// The offsets of a group that are due: too old, not of a topic that the group consumes, and in
    /// no open transaction. O(offsets).
    pub(in crate::group) fn expired(
        &self,
        group_id: Text<'_>,
        view: &GroupView<'_>,
        now: Timestamp,
    ) -> PendingTombstones {
        let Some(index) = self.find(group_id) else {
            return PendingTombstones { keys: Vec::new(), is_last: view.is_unused() };
        };
        let is_open = self.open_of(index).next().is_some();
        let Some(group) = self.groups.get(index).filter(|group| group.offsets > 0) else {
            return PendingTombstones { keys: Vec::new(), is_last: !is_open && view.is_unused() };
        };
        let base = view.expiry_base();
        if base == ExpiryBase::Never {
            return PendingTombstones::default();
        }
        let mut is_last = !is_open;
        let mut keys = Vec::new();
        let mut subscribed: Option<(u32, bool)> = None;
        for (topic, slot) in group.pages.iter().filter(|(_, slot)| !slot.is_gone()) {
            let key = Key { group: index, topic, partition: slot.partition };
            let expires = self.offset_metadata.get(slot.detail).and_then(|detail| detail.expires);
            let committed = Timestamp::from_millis(slot.commit_time);
            let is_expired = is_due(committed, expires, base, now, self.retention_ms)
                && !self.is_open(key)
                && !match subscribed {
                    Some((last, is_subscribed)) if last == topic => is_subscribed,
                    _ => {
                        let name = self.topic_name(topic).to_str_lossy();
                        subscribed.insert((topic, view.subscribes_to(&name))).1
                    }
                };
            if is_expired {
                keys.push(key);
            } else {
                is_last = false;
            }
        }
        if !keys.is_empty() {
            info!(group = %group_id, offsets = keys.len(), "offsets have expired");
        }
        keys.reverse();
        PendingTombstones { keys, is_last: is_last && view.is_unused() }
    }

    /// An expiration is through with a group, which stays.
    pub(in crate::group) fn after_expiration(&mut self, group_id: Text<'_>, view: &GroupView<'_>) {
        if let Some(index) = self.find(group_id) {
            self.reschedule_expiration(index);
        }
        self.emptied(group_id, view);
    }

    /// Has expirations look at a group that may have become empty. O(log groups).
    pub(in crate::group) fn emptied(&mut self, group_id: Text<'_>, view: &GroupView<'_>) {
        let is_empty = match view {
            GroupView::Classic(group) => group.state == ClassicState::Empty,
            GroupView::Consumer(group) => group.empty_since.is_some(),
            GroupView::Share => false,
        };
        if is_empty {
            let since = match view.expiry_base() {
                ExpiryBase::Since(since) => Some(since),
                _ => None,
            };
            self.watch(group_id, since);
        }
    }

    /// The group is gone, with all its offsets.
    pub(in crate::group) fn forget(&mut self, group_id: Text<'_>) {
        if let Some(index) = self.find(group_id) {
            self.set_known(index, false);
            self.reschedule_expiration(index);
        }
    }

    /// The offsets of topics that were deleted, in all groups. O(those offsets × log).
    /// `or_unknown_id` includes offsets without a topic id, by the name alone.
    ///
    /// Deviation: Kafka also deletes what was committed for a new topic of the name, if a
    /// transaction has a pending offset of the old one. It writes a tombstone for the committed
    /// offset and one for each pending one, where one is enough.
    pub(in crate::group) fn of_deleted(
        &self,
        topics: &[(&str, TopicId)],
        or_unknown_id: bool,
    ) -> PendingTombstones {
        let topics: BTreeSet<(u32, TopicId)> = { topics.iter() }
            .filter_map(|&(name, id)| Some((self.find_topic(name.into())?, id)))
            .collect();
        if topics.is_empty() {
            return PendingTombstones::default();
        }
        let names: BTreeSet<u32> = topics.iter().map(|&(topic, _)| topic).collect();
        let mut keys: Vec<Key> = names.into_iter().flat_map(|it| self.keys_of_topic(it)).collect();
        // By group, each from its last partition to its first.
        keys.sort_unstable_by_key(|&key| (key.group, Reverse(key)));
        keys.dedup();
        keys.retain(|key| {
            let pending = { self.open.range((*key, i64::MIN)..=(*key, i64::MAX)) }
                .filter_map(|&(key, producer_id)| self.pending.get(&(producer_id, key)));
            let mut ids = self.live(*key).into_iter().chain(pending).map(|slot| {
                self.offset_metadata
                    .get(slot.detail)
                    .map(|detail| detail.topic_id)
                    .unwrap_or_default()
            });
            ids.all(|id| or_unknown_id && id.is_zero() || topics.contains(&(key.topic, id)))
        });
        if !keys.is_empty() {
            info!(
                topics = topics.len(),
                offsets = keys.len(),
                "deleting offsets of deleted topics"
            );
        }
        keys.reverse();
        PendingTombstones { keys, is_last: false }
    }
}

/// Whether an offset has been kept for long enough: until its own time, or else for the retention,
/// from the base that its group gives counts.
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
