//! The offsets of one partition of `__consumer_offsets`: committed, and pending in open
//! transactions.
//!
//! Records and markers are applied to the store when they are generated, and when they are
//! replayed.

mod undo_log;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use core::ops::Bound;

use super::config::OffsetsConfig;
use super::pages::{MetadataTable, Pages, Slot, TopicKey, committed_slot_mut};
use crate::group::heap::{self, HeapSize};
use crate::group::runtime::{UndoLog, Usage};
use crate::group_record::{GroupRecord, OffsetCommitKey, OffsetCommitValue, PartitionFields, Text};
use crate::slab::{Named, NamedSlab, SlabKey};
use crate::time::Timestamp;
use crate::topic_hash::DEBUG_CHECK_MAX_LEN;
use undo_log::{ChangeKind, UndoEntry};

/// Identifies a group id that the store has interned. The coordinator's group table has other keys.
pub(super) type GroupKey = SlabKey<Group>;

/// A group, topic and partition, with the group id and topic name as interned keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) group: GroupKey,
    pub(super) topic: TopicKey,
    pub(super) partition: i32,
}

impl Key {
    pub(super) const FIRST: Self =
        Self { group: SlabKey::MIN, topic: SlabKey::MIN, partition: i32::MIN };
}

#[derive(Clone, Debug, Default)]
pub(super) struct Group {
    name: Box<[u8]>,
    pub(super) pages: Pages,
    /// The earliest time at which an expiration has to check this group.
    due: i64,
    /// The number of committed offsets.
    pub(super) offsets: u32,
    /// The number of pending offsets and undo entries that refer to the group's key.
    references: u32,
    /// The group was created by a commit and not deleted since. It exists even without offsets.
    is_created: bool,
    /// The next expiration has to check the group, even if it has no offsets.
    needs_check: bool,
}

impl Group {
    const fn exists(&self) -> bool {
        self.is_created || self.offsets > 0
    }
}

impl Named<[u8]> for Group {
    fn name(&self) -> &[u8] {
        &self.name
    }
}

#[derive(Clone, Debug)]
struct Topic {
    name: Box<[u8]>,
    /// The number of pages, pending offsets and undo entries that refer to the topic's key.
    references: u64,
    /// The groups that have pages or pending offsets for this topic.
    groups: BTreeSet<GroupKey>,
}

impl Named<[u8]> for Topic {
    fn name(&self) -> &[u8] {
        &self.name
    }
}

/// The memory of a group, without its slot in the table and its offsets.
const fn group_bytes(name: &[u8]) -> usize {
    heap::allocation(name.len()) + heap::tree_entry::<(i64, GroupKey)>()
}

/// The memory of a topic, without its slot in the table.
const fn topic_bytes(name: &[u8]) -> usize {
    heap::allocation(name.len()) + heap::tree::<u32>(0)
}

/// The size of an offset's record, without its metadata.
pub(super) const fn log_bytes(group_id: &[u8], topic: &[u8]) -> usize {
    /// The framing and the fixed fields of the key and the value.
    const OVERHEAD_BYTES: usize = 70;
    OVERHEAD_BYTES + group_id.len() + topic.len()
}

pub(super) const PENDING_OFFSET_BYTES: usize = heap::tree_entry::<((i64, Key), Slot)>()
    + heap::tree_entry::<(Key, i64)>()
    + heap::tree_entry::<u32>();

/// The position of an expiration pass in the index of groups by due time.
#[derive(Clone, Copy, Debug)]
pub(in crate::group) struct DueCursor((i64, GroupKey));

/// The due time of a group that needs no expiration.
const NEVER: i64 = i64::MAX;

/// The due time of a group that the next expiration has to check.
const NEXT_EXPIRATION: i64 = i64::MIN;

#[derive(Clone, Debug)]
pub(in crate::group) struct OffsetStore {
    pub(super) retention_ms: i64,
    pub(super) metadata_max: usize,
    /// The maximum total size of the group ids and topic names in the records of one commit.
    pub(super) names_max_bytes: usize,
    pub(super) groups: NamedSlab<Group, GroupKey, [u8]>,
    topics: NamedSlab<Topic, TopicKey, [u8]>,
    pub(super) offset_metadata: MetadataTable,
    pub(super) pending: BTreeMap<(i64, Key), Slot>,
    /// The keys of `pending`, ordered by partition and then producer id.
    pub(super) pending_index: BTreeSet<(Key, i64)>,
    /// Groups by the time at which an expiration has to check them.
    due: BTreeSet<(i64, GroupKey)>,
    /// `undo_start` is the position of the first entry; positions wrap around.
    undo_log: VecDeque<UndoEntry>,
    undo_start: u32,
    /// The number of offset records applied so far, which gives each its position in log order.
    sequence: u64,
    /// The number of committed offsets.
    offsets: usize,
    /// The memory of names and pages, and of [long keys](heap::long_key_bytes).
    bytes: usize,
    /// The [`log_bytes`] of all committed and pending offsets.
    log_bytes: usize,
}

impl OffsetStore {
    pub(in crate::group) fn new(config: &OffsetsConfig) -> Self {
        let seed = config.hash_seed;
        Self {
            retention_ms: config.retention_ms,
            metadata_max: config.metadata_max,
            names_max_bytes: config.batch_max_bytes.max(OffsetsConfig::default().batch_max_bytes),
            groups: NamedSlab::new(seed),
            topics: NamedSlab::new(seed),
            offset_metadata: MetadataTable::new(seed),
            pending: BTreeMap::new(),
            pending_index: BTreeSet::new(),
            due: BTreeSet::new(),
            undo_log: VecDeque::new(),
            undo_start: 0,
            sequence: 0,
            offsets: 0,
            bytes: 0,
            log_bytes: 0,
        }
    }

    /// Returns the group count, offset count and memory, without undo entries. O(1).
    pub(in crate::group) fn usage(&self) -> Usage {
        // The roots of the three trees.
        const ROOT_BYTES: usize = 3 * heap::tree::<((i64, Key), Slot)>(0);
        let tables = self.groups.used_bytes() + self.topics.used_bytes();
        let pending = self.pending.len() * PENDING_OFFSET_BYTES;
        Usage {
            groups: self.groups.len(),
            members: 0,
            offsets: self.offsets + self.pending.len(),
            bytes: self.bytes + tables + self.offset_metadata.heap_size() + pending + ROOT_BYTES,
            log_bytes: self.log_bytes + self.offset_metadata.unshared_bytes,
        }
    }

    /// The approximate memory that a new group adds to the store.
    pub(super) const fn new_group_bytes(name: &str) -> usize {
        size_of::<Group>() + group_bytes(name.as_bytes())
    }

    /// The memory that a new topic adds to the store.
    pub(super) const fn new_topic_bytes(name: &str) -> usize {
        size_of::<Option<Topic>>() + topic_bytes(name.as_bytes())
    }

    /// The spare capacity of the tables and the undo log, in bytes.
    pub(super) fn spare_bytes(&self) -> usize {
        heap::spare(&self.undo_log)
            + self.groups.spare_bytes()
            + self.topics.spare_bytes()
            + self.offset_metadata.spare_bytes()
    }

    /// Whether the offset counts and both indexes match a recount. Debug builds check this after
    /// each call, so it allocates nothing and skips a large store.
    pub(in crate::group) fn is_consistent(&self) -> bool {
        let size = self.groups.slot_count() + self.usage().offsets + self.undo_log.len();
        let is_indexed = |(key, group): (GroupKey, &Group)| {
            let committed = self.slots(key, None).filter(|(_, slot)| !slot.is_vacant());
            committed.count() == group.offsets as usize
                && (group.due == NEVER || self.due.contains(&(group.due, key)))
        };
        size > DEBUG_CHECK_MAX_LEN
            || self.groups.iter_with_keys().all(is_indexed)
                && self.groups.iter().map(|it| it.offsets as usize).sum::<usize>() == self.offsets
                && self.groups.iter().filter(|it| it.due != NEVER).count() == self.due.len()
                && self.pending.keys().all(|&(id, key)| self.pending_index.contains(&(key, id)))
                && self.pending.len() == self.pending_index.len()
    }

    /// Replays an offset record or a group tombstone. Ignores other records.
    pub(in crate::group) fn replay(&mut self, record: &GroupRecord<'_>, producer_id: Option<i64>) {
        match record {
            GroupRecord::OffsetCommit { key, value }
            | GroupRecord::LegacyOffsetCommit { key, value } => {
                if let Some(value) = value {
                    let group = self.intern_group(key.group_id);
                    self.set_created(group, true);
                    let fields = core::iter::once(value.partition_fields(key.partition));
                    self.apply_offsets(group, key.topic, value, fields, producer_id);
                } else if let Some(group) = self.find_group(key.group_id)
                    && let Some(topic) = self.find_topic(key.topic)
                {
                    self.remove(Key { group, topic, partition: key.partition });
                }
            }
            GroupRecord::GroupMetadata { group_id, value: None }
            | GroupRecord::ConsumerGroupMetadata { group_id, value: None }
            | GroupRecord::StreamsGroupMetadata { group_id, is_present: false } => {
                self.mark_deleted(*group_id);
            }
            _ => return,
        }
        self.clear_undo_log();
    }

    /// Applies a transaction marker: commits or discards the producer's pending offsets. O(s log
    /// n), with s pending offsets.
    pub(in crate::group) fn end_transaction(&mut self, producer_id: i64, is_committed: bool) {
        let first = (producer_id, Key::FIRST);
        while let Some((&(id, key), &slot)) = self.pending.range(first..).next()
            && id == producer_id
        {
            self.set_pending(producer_id, key, Slot::vacant(key.partition));
            let current = self.committed(key).map(|current| current.sequence);
            if is_committed && wins(slot.sequence, current) {
                self.offset_metadata.retain(slot.metadata, 1);
                self.set_committed(key, slot);
            }
        }
    }

    #[inline]
    pub(super) fn find_group(&self, name: Text<'_>) -> Option<GroupKey> {
        self.groups.find(name.as_bytes())
    }

    /// Returns the key of a group, inserting an entry if there is none.
    pub(super) fn intern_group(&mut self, name: Text<'_>) -> GroupKey {
        let name = name.as_bytes();
        self.groups.find_or_insert(name, || {
            self.bytes += group_bytes(name);
            Group { name: name.into(), due: NEVER, ..Group::default() }
        })
    }

    /// Returns the partitions of a topic that have committed or pending offsets, in all groups. A
    /// partition may be returned more than once. O(those offsets).
    pub(super) fn keys_of_topic(&self, topic: TopicKey) -> impl Iterator<Item = Key> {
        let groups = self.topics.get(topic).into_iter().flat_map(|topic| &topic.groups);
        groups.flat_map(move |&group| {
            let committed = self.slots(group, Some(topic)).filter(|(_, slot)| !slot.is_vacant());
            committed.map(|(key, _)| key).chain(self.pending_topic_keys(group, topic))
        })
    }

    /// Returns a group's slots in order, for one topic or for all topics. Some may be vacant.
    pub(super) fn slots(
        &self,
        group: GroupKey,
        topic: Option<TopicKey>,
    ) -> impl Iterator<Item = (Key, &Slot)> {
        let slots = self.groups.get(group).into_iter().flat_map(move |it| it.pages.range(topic));
        slots.map(move |(topic, slot)| (Key { group, topic, partition: slot.partition }, slot))
    }

    #[inline]
    pub(super) fn value(&self, slot: &Slot) -> OffsetCommitValue<'_> {
        let entry = self.offset_metadata.get(slot.metadata);
        OffsetCommitValue {
            offset: slot.offset,
            leader_epoch: Some(slot.leader_epoch).filter(|&epoch| epoch != -1),
            metadata: entry.map_or(&[][..], |entry| &entry.metadata).into(),
            commit_time: Timestamp::from_millis(slot.commit_time),
            expire_time: entry.and_then(|entry| entry.expires),
            topic_id: entry.map(|entry| entry.topic_id).unwrap_or_default(),
        }
    }

    fn pending_topic_keys(&self, group: GroupKey, topic: TopicKey) -> impl Iterator<Item = Key> {
        let key = |partition| Key { group, topic, partition };
        self.pending_index
            .range((key(i32::MIN), i64::MIN)..=(key(i32::MAX), i64::MAX))
            .map(|&(key, _)| key)
    }

    /// The topics that have offsets, unless a name is not UTF-8.
    #[cfg(feature = "wire")]
    pub(super) fn topic_names(&self) -> impl Iterator<Item = (TopicKey, &str)> {
        let topics = self.topics.iter_with_keys();
        topics.filter_map(|(key, topic)| Some((key, str::from_utf8(&topic.name).ok()?)))
    }

    pub(super) fn find_topic(&self, name: Text<'_>) -> Option<TopicKey> {
        self.topics.find(name.as_bytes())
    }

    /// Whether a group with this id exists: it has offsets, or was created and not deleted.
    pub(in crate::group) fn group_exists(&self, group_id: Text<'_>) -> bool {
        self.groups.get_by_name(group_id.as_bytes()).is_some_and(Group::exists)
    }

    /// Whether a group has committed or pending transactional offsets, or uncommitted changes.
    pub(in crate::group) fn has_offsets(&self, group_id: Text<'_>) -> bool {
        let group = self.groups.get_by_name(group_id.as_bytes());
        // A deleted offset keeps its page until its tombstone is committed.
        group.is_some_and(|group| !group.pages.is_empty() || group.references > 0)
    }

    /// Returns the ids of the groups that exist, in no particular order.
    pub(in crate::group) fn group_ids(&self) -> impl Iterator<Item = Text<'_>> {
        self.groups.iter().filter(|group| group.exists()).map(|group| Text::from(&*group.name))
    }

    #[inline]
    pub(super) fn set_created(&mut self, group_key: GroupKey, is_created: bool) {
        let Some(group) = self.groups.existing_mut(group_key) else { return };
        if group.is_created != is_created {
            group.is_created = is_created;
            group.references += 1;
            let key = Key { group: group_key, ..Key::FIRST };
            let kind = ChangeKind::Created(!is_created);
            self.undo_log.push_back(UndoEntry { key, kind, before: Slot::vacant(key.partition) });
        }
    }

    pub(super) fn resolve_key(&self, key: Key) -> OffsetCommitKey<'_> {
        let group_id = self.groups.get(key.group).map_or(&[][..], |group| &*group.name).into();
        OffsetCommitKey { group_id, topic: self.topic_name(key.topic), partition: key.partition }
    }

    pub(super) fn topic_name(&self, topic: TopicKey) -> Text<'_> {
        self.topics.get(topic).map_or(&[][..], |topic| &*topic.name).into()
    }

    /// Writes one or more offsets that differ from `value` only in partition, offset and leader
    /// epoch.
    #[inline]
    pub(super) fn apply_offsets(
        &mut self,
        group: GroupKey,
        topic: Text<'_>,
        value: &OffsetCommitValue<'_>,
        offsets: impl ExactSizeIterator<Item = PartitionFields> + Clone,
        producer_id: Option<i64>,
    ) {
        let name = topic.as_bytes();
        let topic = self.topics.find_or_insert(name, || {
            self.bytes += topic_bytes(name);
            Topic { name: name.into(), references: 0, groups: BTreeSet::new() }
        });
        let metadata = self.offset_metadata.intern(value);
        self.offset_metadata.retain(metadata, offsets.len());
        let (commit_time, mut sequence) = (value.commit_time.as_millis(), self.sequence);
        self.sequence += offsets.len() as u64;
        let mut slots = offsets.map(move |PartitionFields { partition, offset, leader_epoch }| {
            sequence += 1;
            let leader_epoch = leader_epoch.unwrap_or(-1);
            Slot { offset, commit_time, sequence, leader_epoch, partition, metadata, change: 0 }
        });
        let key = |slot: &Slot| Key { group, topic, partition: slot.partition };
        if let Some(producer_id) = producer_id {
            return slots.for_each(|slot| self.set_pending(producer_id, key(&slot), slot));
        }
        while let Some(slot) = self.overwrite_in_page(group, topic, &mut slots) {
            // Most requests list the partitions of a topic in order.
            let additional = || {
                let mut last = slot.partition;
                let follows = |next: &Slot| {
                    let previous = core::mem::replace(&mut last, next.partition);
                    previous < last && Slot::is_same_page(previous, last)
                };
                1 + slots.clone().take_while(follows).count()
            };
            self.replace_slot(key(&slot), slot, additional);
        }
        self.schedule_expiration(group, self.expires_at(value));
    }

    /// The fast path: commits offsets as long as they overwrite existing offsets in one page, which
    /// is the common case. Returns the first offset that needs the slow path.
    #[inline]
    fn overwrite_in_page(
        &mut self,
        group: GroupKey,
        topic: TopicKey,
        slots: &mut impl Iterator<Item = Slot>,
    ) -> Option<Slot> {
        let (mut slot, mut change) = (slots.next()?, self.position());
        let pages = &mut self.groups.existing_mut(group)?.pages;
        let Some(page) = pages.page_mut(topic, slot.partition) else { return Some(slot) };
        while let Some(current) = committed_slot_mut(page, slot.partition) {
            let key = Key { group, topic, partition: slot.partition };
            self.undo_log.push_back(UndoEntry { key, kind: ChangeKind::Stored, before: *current });
            *current = Slot { change, ..slot };
            (slot, change) = (slots.next()?, change.wrapping_add(1));
        }
        Some(slot)
    }

    /// Removes the committed and pending offsets of a partition.
    pub(super) fn remove(&mut self, key: Key) {
        while let Some(producer_id) = self.first_producer(key) {
            self.set_pending(producer_id, key, Slot::vacant(key.partition));
        }
        if self.committed(key).is_some() {
            self.set_committed(key, Slot::vacant(key.partition));
        }
    }

    /// Replaces the committed offset, or deletes it if `slot` is vacant.
    fn set_committed(&mut self, key: Key, slot: Slot) {
        self.replace_slot(key, slot, || 1);
        self.schedule_expiration(key.group, self.slot_due_time(&slot));
    }

    /// Like `set_committed`, but schedules no expiration. See [`Pages::entry`] for `additional`.
    fn replace_slot(&mut self, key: Key, mut slot: Slot, additional: impl FnOnce() -> usize) {
        slot.change = self.position();
        let Some(group) = self.groups.existing_mut(key.group) else { return };
        let entry = group.pages.entry(key.topic, key.partition, additional, &mut self.bytes);
        let Some((current, is_new_page)) = entry else { return };
        let kind = if slot.is_vacant() { ChangeKind::Removed } else { ChangeKind::Stored };
        let had_offset = !current.is_vacant();
        self.undo_log.push_back(UndoEntry { key, kind, before: core::mem::replace(current, slot) });
        if is_new_page && let Some(topic) = self.topics.existing_mut(key.topic) {
            topic.references += 1;
            topic.groups.insert(key.group);
        }
        if had_offset == slot.is_vacant() {
            self.update_offset_counts(key, had_offset);
        }
    }

    /// Updates the counts for an added or deleted offset. A group without offsets becomes due for
    /// the next expiration.
    #[cold]
    fn update_offset_counts(&mut self, key: Key, is_removed: bool) {
        self.update_key_bytes(key, is_removed);
        let Some(group) = self.groups.existing_mut(key.group) else { return };
        group.offsets = if is_removed { group.offsets - 1 } else { group.offsets + 1 };
        self.offsets = if is_removed { self.offsets - 1 } else { self.offsets + 1 };
        if group.offsets == 0 {
            self.schedule_expiration(key.group, NEXT_EXPIRATION);
        }
    }

    /// Updates the sizes that depend on the names of an added or deleted offset.
    fn update_key_bytes(&mut self, key: Key, is_removed: bool) {
        let OffsetCommitKey { group_id, topic, .. } = self.resolve_key(key);
        let (group_id, topic) = (group_id.as_bytes(), topic.as_bytes());
        let (memory, log) = (heap::long_key_bytes(group_id), log_bytes(group_id, topic));
        for (sum, bytes) in [(&mut self.bytes, memory), (&mut self.log_bytes, log)] {
            *sum = if is_removed { *sum - bytes } else { *sum + bytes };
        }
    }

    /// Returns the earliest time at which an offset can expire, whatever its group's state.
    fn slot_due_time(&self, slot: &Slot) -> i64 {
        if slot.is_vacant() { NEVER } else { self.expires_at(&self.value(slot)) }
    }

    fn expires_at(&self, value: &OffsetCommitValue<'_>) -> i64 {
        let retention_end = value.commit_time.saturating_add(self.retention_ms);
        value.expire_time.unwrap_or(retention_end).as_millis()
    }

    /// Schedules the expiration of a group's offsets, unless it is scheduled earlier.
    #[inline]
    fn schedule_expiration(&mut self, group_key: GroupKey, at: i64) {
        if self.groups.get(group_key).is_some_and(|group| at < group.due) {
            self.set_due(group_key, at);
        }
    }

    /// Sets the due time of a group, and updates the `due` index.
    #[cold]
    fn set_due(&mut self, group_key: GroupKey, at: i64) {
        let Some(group) = self.groups.existing_mut(group_key) else { return };
        let previous = core::mem::replace(&mut group.due, at);
        if previous != NEVER {
            self.due.remove(&(previous, group_key));
        }
        if at != NEVER {
            self.due.insert((at, group_key));
        }
    }

    /// Schedules a group that has become empty for the next expiration, if it has no offsets. Otherwise
    /// its offsets have scheduled it.
    pub(in crate::group) fn schedule_empty_group(&mut self, group_id: Text<'_>) {
        let group_key = self.intern_group(group_id);
        let Some(group) = self.groups.existing_mut(group_key) else { return };
        group.needs_check = true;
        if group.offsets == 0 {
            self.schedule_expiration(group_key, NEXT_EXPIRATION);
        }
    }

    /// After an expiration pass, schedules the group's next check for the offset that expires
    /// first.
    pub(super) fn reschedule_expiration(&mut self, group_key: GroupKey) {
        let Some(group) = self.groups.existing_mut(group_key) else { return };
        group.needs_check = false;
        let lacks_offsets = group.offsets == 0 && group.is_created;
        let earliest = self.slots(group_key, None).map(|(_, slot)| self.slot_due_time(slot)).min();
        let due = if lacks_offsets { NEXT_EXPIRATION } else { earliest.unwrap_or(NEVER) };
        self.set_due(group_key, due);
        self.remove_if_unused(group_key);
    }

    /// Returns the groups after `cursor` that an expiration has to check, each with its offset
    /// count. O(1) if there is none.
    pub(in crate::group) fn due_groups(
        &self,
        cursor: Option<DueCursor>,
        now: Timestamp,
    ) -> impl Iterator<Item = (DueCursor, Text<'_>, usize)> {
        let start = cursor.map_or(Bound::Unbounded, |cursor| Bound::Excluded(cursor.0));
        let later = self.due.range((start, Bound::Unbounded));
        later.take_while(move |(at, _)| *at <= now.as_millis()).filter_map(|&(at, key)| {
            let group = self.groups.get(key)?;
            Some((DueCursor((at, key)), Text::from(&*group.name), group.offsets as usize))
        })
    }

    /// Replaces or removes a producer's pending transactional offset.
    fn set_pending(&mut self, producer_id: i64, key: Key, slot: Slot) {
        // The undo entry keeps the group and topic keys alive, even if nothing is pending any more.
        self.retain(key);
        let before = self.put_pending(producer_id, key, slot);
        self.undo_log.push_back(UndoEntry { key, kind: ChangeKind::Pending(producer_id), before });
    }

    /// Like `set_pending`, but adds no undo entry. Returns the previous slot.
    fn put_pending(&mut self, producer_id: i64, key: Key, slot: Slot) -> Slot {
        let vacant = Slot::vacant(key.partition);
        if !slot.is_vacant() {
            return self.pending.insert((producer_id, key), slot).unwrap_or_else(|| {
                self.update_key_bytes(key, false);
                self.pending_index.insert((key, producer_id));
                self.retain(key);
                vacant
            });
        }
        let Some(before) = self.pending.remove(&(producer_id, key)) else { return vacant };
        self.update_key_bytes(key, true);
        self.pending_index.remove(&(key, producer_id));
        if self.groups.get(key.group).is_some_and(|group| group.offsets == 0) {
            self.schedule_expiration(key.group, NEXT_EXPIRATION);
        }
        self.release_topic_and_group(key);
        before
    }

    fn retain(&mut self, key: Key) {
        if let Some(group) = self.groups.existing_mut(key.group) {
            group.references += 1;
        }
        if let Some(topic) = self.topics.existing_mut(key.topic) {
            topic.references += 1;
            topic.groups.insert(key.group);
        }
    }

    fn release_topic_and_group(&mut self, key: Key) {
        self.release_topic(key);
        self.release_group(key.group);
    }

    fn release_group(&mut self, group_key: GroupKey) {
        if let Some(group) = self.groups.existing_mut(group_key) {
            group.references -= 1;
        }
        self.remove_if_unused(group_key);
    }

    /// Drops one reference to a topic, and removes the topic with its last reference.
    fn release_topic(&mut self, Key { group, topic, .. }: Key) {
        let is_used = self.slots(group, Some(topic)).next().is_some()
            || self.pending_topic_keys(group, topic).next().is_some();
        let Some(entry) = self.topics.existing_mut(topic) else { return };
        if !is_used {
            entry.groups.remove(&group);
        }
        entry.references -= 1;
        if entry.references == 0 {
            self.bytes -= topic_bytes(&entry.name);
            self.topics.remove(topic);
        }
    }

    fn remove_if_unused(&mut self, group_key: GroupKey) {
        let is_unused = |it: &Group| {
            it.pages.is_empty() && it.references == 0 && !it.is_created && !it.needs_check
        };
        if self.groups.get(group_key).is_some_and(is_unused) {
            self.set_due(group_key, NEVER);
            self.bytes -= self.groups.remove(group_key).map_or(0, |group| group_bytes(&group.name));
        }
    }

    pub(super) fn committed(&self, key: Key) -> Option<&Slot> {
        let slot = self.groups.get(key.group)?.pages.get(key.topic, key.partition);
        slot.filter(|slot| !slot.is_vacant())
    }

    /// Returns the lowest producer id that has a pending offset for a partition.
    fn first_producer(&self, key: Key) -> Option<i64> {
        self.pending_index.range((key, i64::MIN)..=(key, i64::MAX)).next().map(|&(_, id)| id)
    }

    /// Whether any open transaction has a pending offset of a partition.
    pub(super) fn has_pending(&self, key: Key) -> bool {
        !self.pending_index.is_empty() && self.first_producer(key).is_some()
    }

    /// The partitions of a group for which open transactions have pending offsets, in order.
    pub(super) fn pending_keys(&self, group: GroupKey) -> impl Iterator<Item = Key> {
        let first = Key { group, ..Key::FIRST };
        let keys = self.pending_index.range((first, i64::MIN)..).map(|&(key, _)| key);
        let mut last = None;
        keys.take_while(move |key| key.group == group)
            .filter(move |&key| last.replace(key) != Some(key))
    }

    /// Frees the spare capacity of all pages, at the end of the load. O(offsets).
    pub(in crate::group) fn loaded(&mut self) {
        self.bytes -= self.groups.iter_mut().map(|(_, group)| group.pages.shrink()).sum::<usize>();
    }
}

/// Whether a pending transactional offset replaces the committed offset when its transaction
/// commits: it does if its record is later in the log. The arguments are the positions of the two
/// records. The position of the marker does not matter.
pub const fn wins(pending: u64, committed: Option<u64>) -> bool {
    match committed {
        Some(committed) => pending > committed,
        None => true,
    }
}
