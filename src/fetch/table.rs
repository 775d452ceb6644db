//! The ordered partitions of one session or one full request, indexed by topic and partition.
//!
//! A partition's *slot* is its index in the table. Its *position* is its place in the *fetch
//! order*, the order in which the partitions are read.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::hash::BuildHasher;

use foldhash::fast::FixedState;
use hashbrown::HashTable;

use super::dirty_list::TrackingState;
use super::order::PartitionOrder;
use super::read::Slot;
use super::request::{FetchParams, FetchRequest, PartitionRequest};
use super::response::Reported;
use super::state::CachedPartition;
use super::topics::{StridedRun, Topic, TopicKey, TopicTable};
use crate::metadata::TopicNames;
use crate::slab::existing;

/// The absence of a slot, a topic index or a position in the fetch order.
pub(super) const NIL: u32 = u32::MAX;

/// How many unused slots a table may keep regardless of its size.
const SPARE_SLOTS: usize = 16;

/// How an absent epoch is stored.
const NO_EPOCH: i32 = -1;

/// The number of bits in an entry's topic index. The two bits above them hold a [`TrackingState`].
const TOPIC_BITS: u32 = 30;
const TOPIC_MASK: u32 = (1 << TOPIC_BITS) - 1;
/// The topic index of an entry that is on the free list.
const FREE_ENTRY_TOPIC: u32 = TOPIC_MASK;

/// One partition: 56 bytes.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    fetch_offset: i64,
    fetcher_log_start_offset: i64,
    pub(super) reported: Reported,
    /// The topic's index in the table, and a [`TrackingState`].
    topic: u32,
    pub(super) partition: i32,
    // Not adjacent to the other epoch: the compiler would store both as one vector, which is slower
    // than two stores.
    leader_epoch: i32,
    max_bytes: i32,
    last_fetched_epoch: i32,
    /// The entry's position in the fetch order. On the free list, the slot of the next free
    /// entry.
    pub(super) position: u32,
}

impl Entry {
    fn new(topic: u32, requested: &PartitionRequest, position: u32) -> Self {
        let PartitionRequest { partition, params } = requested;
        Self {
            fetch_offset: params.fetch_offset,
            fetcher_log_start_offset: params.log_start_offset,
            reported: Reported::NOTHING,
            topic: topic & TOPIC_MASK,
            partition: *partition,
            leader_epoch: stored_epoch(params.leader_epoch),
            max_bytes: params.max_bytes,
            last_fetched_epoch: stored_epoch(params.last_fetched_epoch),
            position,
        }
    }

    fn set_params(&mut self, params: &FetchParams) {
        self.fetch_offset = params.fetch_offset;
        self.fetcher_log_start_offset = params.log_start_offset;
        self.max_bytes = params.max_bytes;
        self.leader_epoch = stored_epoch(params.leader_epoch);
        self.last_fetched_epoch = stored_epoch(params.last_fetched_epoch);
    }

    pub(super) fn params(&self) -> FetchParams {
        FetchParams {
            fetch_offset: self.fetch_offset,
            log_start_offset: self.fetcher_log_start_offset,
            max_bytes: self.max_bytes,
            leader_epoch: (self.leader_epoch != NO_EPOCH).then_some(self.leader_epoch),
            last_fetched_epoch: (self.last_fetched_epoch != NO_EPOCH)
                .then_some(self.last_fetched_epoch),
        }
    }

    pub(super) const fn topic(&self) -> u32 {
        self.topic & TOPIC_MASK
    }

    pub(super) const fn is_live(&self) -> bool {
        self.topic() != FREE_ENTRY_TOPIC
    }

    pub(super) const fn state(&self) -> TrackingState {
        match self.topic >> TOPIC_BITS {
            0 => TrackingState::Clean,
            1 => TrackingState::CleanInList,
            2 => TrackingState::Dirty,
            _ => TrackingState::NewlyDirty,
        }
    }

    pub(super) const fn set_state(&mut self, state: TrackingState) {
        self.topic = self.topic & TOPIC_MASK | (state as u32) << TOPIC_BITS;
    }
}

fn stored_epoch(epoch: Option<i32>) -> i32 {
    epoch.unwrap_or(NO_EPOCH).max(NO_EPOCH)
}

/// The changes that a request's requested and forgotten partitions made to a table.
#[derive(Debug, Default)]
pub(super) struct TableDelta {
    /// The slots of partitions that were added. Some may have been forgotten by the same request.
    pub(super) added_slots: Vec<u32>,
    /// The slots of requested partitions that were already in the table. Some may have been
    /// forgotten by the same request.
    pub(super) updated_slots: Vec<u32>,
    /// The topics that lost their last partition. [`TopicTable::release`] frees their indexes.
    pub(super) emptied_topics: Vec<u32>,
}

/// How many elements the lists of a [`TableDelta`] keep capacity for.
const RETAINED_CAPACITY: usize = 1024;

impl TableDelta {
    pub(super) fn clear(&mut self) {
        for list in [&mut self.added_slots, &mut self.updated_slots, &mut self.emptied_topics] {
            list.clear();
            // One huge request must not keep its memory allocated.
            list.shrink_to(RETAINED_CAPACITY);
        }
    }
}

/// A table of partitions with O(1) lookup. A partition keeps its slot until it is removed.
///
/// Slots and topic indexes have 30 bits. A table cannot outgrow them: a request has at most 2^31
/// bytes, a partition or topic takes 16 of them, and a session is limited to 2^27 partitions.
#[derive(Clone, Debug)]
pub(super) struct PartitionTable {
    /// The entries, indexed by slot. Some entries may be free.
    pub(super) entries: Vec<Entry>,
    pub(super) order: PartitionOrder,
    pub(super) topics: TopicTable,
    partition_count: u32,
    /// The slots of the partitions that are in no [`StridedRun`], whose slots are computed instead.
    index: HashTable<u32>,
    free_list_head: u32,
    hasher: FixedState,
}

impl PartitionTable {
    /// An empty table with capacity for that many partitions and topics.
    pub(super) fn new(uses_topic_ids: bool, partitions: usize, topics: usize, seed: u64) -> Self {
        Self {
            entries: Vec::with_capacity(partitions),
            order: PartitionOrder::with_capacity(partitions),
            topics: TopicTable::new(uses_topic_ids, topics),
            partition_count: 0,
            index: HashTable::new(),
            free_list_head: NIL,
            hasher: FixedState::with_seed(seed),
        }
    }

    /// Builds the table of a full request. A duplicate partition keeps its first position and its
    /// last parameters. `closed_table` is a table that is no longer needed, such as that of the
    /// session that the request closed: its memory is reused.
    #[allow(clippy::unnecessary_box_returns, reason = "a session keeps its table in a box")]
    pub(super) fn of_request(
        request: &FetchRequest<'_>,
        names: &impl TopicNames,
        seed: u64,
        closed_table: Option<Box<Self>>,
    ) -> Box<Self> {
        let partitions = request.topics.iter().map(|topic| topic.partitions.len()).sum();
        let mut table = closed_table.unwrap_or_else(|| {
            let (uses_ids, topics) = (request.uses_topic_ids(), request.topics.len());
            Box::new(Self::new(uses_ids, partitions, topics, seed))
        });
        table.clear(request.uses_topic_ids());
        table.entries.reserve_exact(partitions);
        table.order.reserve(partitions);
        table.put_all(request, names, None);
        table
    }

    fn clear(&mut self, uses_topic_ids: bool) {
        self.entries.clear();
        self.order.clear();
        self.topics.clear(uses_topic_ids);
        self.partition_count = 0;
        self.index.clear();
        self.free_list_head = NIL;
    }

    /// The number of partitions.
    pub(super) const fn len(&self) -> usize {
        self.partition_count as usize
    }

    /// Adds or alters the partitions that the request lists, in its order.
    pub(super) fn put_all(
        &mut self,
        request: &FetchRequest<'_>,
        names: &impl TopicNames,
        mut delta: Option<&mut TableDelta>,
    ) {
        for topic in request.topics {
            let key = TopicKey::new(self.topics.uses_ids, &topic.id, topic.name);
            let hash = key.hash(&self.hasher);
            // `any_topic` is any topic with this key. `current_topic` is the topic for new
            // partitions. It has the name from the current metadata, which is looked up once, and
            // only if a partition is new.
            let mut any_topic = self.topics.find(key, hash);
            let mut current_topic = None;
            let mut partitions = topic.partitions;
            if any_topic.is_none() && self.free_list_head == NIL && !partitions.is_empty() {
                let index = self.topics.intern(key, hash, any_topic, names);
                (any_topic, current_topic) = (Some(index), Some(index));
                let (run, rest) = partitions.split_at(StridedRun::length(partitions));
                self.append_run(index, run, delta.as_deref_mut());
                partitions = rest;
            }
            for requested in partitions {
                let found =
                    any_topic.and_then(|topic| self.find_in_topic(topic, requested.partition));
                if let Some(entry) = found.and_then(|slot| self.entry_mut(slot)) {
                    entry.set_params(&requested.params);
                    if let Some((delta, slot)) = delta.as_deref_mut().zip(found) {
                        delta.updated_slots.push(slot.0);
                    }
                    continue;
                }
                let index = match current_topic {
                    Some(index) => index,
                    None => *current_topic.insert(self.topics.intern(key, hash, any_topic, names)),
                };
                any_topic = any_topic.or(current_topic);
                let slot = self.append(index, hash, requested);
                if let Some(delta) = delta.as_deref_mut() {
                    delta.added_slots.push(slot);
                }
            }
        }
    }

    /// Appends partitions of a new topic that form a [`StridedRun`].
    fn append_run(&mut self, topic: u32, run: &[PartitionRequest], delta: Option<&mut TableDelta>) {
        let first = as_u32(self.entries.len());
        let slots = first..first + as_u32(run.len());
        let mut position = self.order.next_position();
        self.order.extend(slots.clone());
        self.entries.extend(run.iter().map(|requested| {
            let entry = Entry::new(topic, requested, position);
            position = position.wrapping_add(1);
            entry
        }));
        self.partition_count += as_u32(run.len());
        if let Some(topic) = self.topics.existing_mut(topic) {
            topic.partitions += as_u32(run.len());
            topic.run = StridedRun::new(first, run);
        }
        if let Some(delta) = delta {
            delta.added_slots.extend(slots);
        }
    }

    /// Appends a partition that is in no [`StridedRun`]. Returns its slot.
    fn append(&mut self, topic: u32, topic_hash: u32, requested: &PartitionRequest) -> u32 {
        let slot = self.insert(Entry::new(topic, requested, self.order.next_position()));
        self.order.push(Slot(slot));
        self.partition_count += 1;
        if let Some(topic) = self.topics.existing_mut(topic) {
            topic.partitions += 1;
        }
        let hash = slot_hash(&self.hasher, topic_hash, requested.partition);
        let (entries, topics, hasher) = (&self.entries, &self.topics, &self.hasher);
        self.index.insert_unique(hash, slot, |&slot| rehash(entries, topics, hasher, slot));
        slot
    }

    fn insert(&mut self, mut new_entry: Entry) -> u32 {
        if self.free_list_head == NIL {
            self.entries.push(new_entry);
            return as_u32(self.entries.len() - 1);
        }
        let slot = self.free_list_head;
        if let Some(free) = existing(self.entries.get_mut(slot as usize)) {
            self.free_list_head = free.position;
            // The slot may still be in the dirty list, so its tracking state is kept.
            new_entry.set_state(free.state());
            *free = new_entry;
        }
        slot
    }

    /// Removes the request's forgotten partitions. Unknown partitions are skipped.
    pub(super) fn remove_all(&mut self, request: &FetchRequest<'_>, delta: &mut TableDelta) {
        for topic in request.forgotten {
            let key = TopicKey::new(self.topics.uses_ids, &topic.id, topic.name);
            let Some(index) = self.find_topic(key) else { continue };
            for &partition in topic.partitions {
                if let Some(slot) = self.find_in_topic(index, partition) {
                    self.remove(slot, delta);
                }
            }
        }
    }

    fn remove(&mut self, slot: Slot, delta: &mut TableDelta) {
        if !self.index.is_empty() {
            let hash = rehash(&self.entries, &self.topics, &self.hasher, slot.0);
            if let Ok(found) = self.index.find_entry(hash, |&other| other == slot.0) {
                found.remove();
            }
        }
        let entry = self.entries.get_mut(slot.as_usize()).filter(|entry| entry.is_live());
        let Some(entry) = existing(entry) else { return };
        let (topic, position) = (entry.topic(), entry.position);
        entry.topic |= FREE_ENTRY_TOPIC;
        entry.position = core::mem::replace(&mut self.free_list_head, slot.0);
        self.partition_count -= 1;
        self.order.remove(position);
        if let Some(topic_entry) = self.topics.existing_mut(topic) {
            topic_entry.partitions -= 1;
            if topic_entry.partitions == 0 {
                delta.emptied_topics.push(topic);
            }
        }
    }

    /// Removes the partitions that have no position in the fetch order.
    pub(super) fn remove_unpositioned(&mut self) {
        let mut delta = TableDelta::default();
        for slot in (0..as_u32(self.entries.len())).map(Slot) {
            if self.entry(slot).is_some_and(|entry| entry.position == NIL) {
                self.remove(slot, &mut delta);
            }
        }
        for topic in delta.emptied_topics {
            self.topics.release(topic);
        }
    }

    /// Removes the holes that removed partitions left in the fetch order, if they outnumber the
    /// partitions.
    pub(super) fn remove_holes(&mut self) {
        let entries = &mut self.entries;
        self.order.remove_holes(self.partition_count as usize, |slot, position| {
            if let Some(entry) = existing(entries.get_mut(slot.as_usize())) {
                entry.position = position;
            }
        });
    }

    /// The table's size in bytes, including the struct itself. Topic names shared with the metadata
    /// are not counted.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.entries.capacity() * size_of::<Entry>()
            + self.order.bytes()
            + self.index.allocation_size()
            + self.topics.bytes()
    }

    /// Whether most of the table's memory is held for partitions or topics that were removed.
    ///
    /// When this is true, enough entries were added since the last compaction to amortise the cost
    /// of [`compacted`](Self::compacted).
    pub(super) fn is_sparse(&self) -> bool {
        let (topics, topic_capacity) = self.topics.len_and_capacity();
        self.entries.capacity() > 4 * self.len() + SPARE_SLOTS
            || topic_capacity > (4 * topics + SPARE_SLOTS).max(self.len())
    }

    /// Returns a copy without unused capacity. Slots and topic indexes are reassigned.
    pub(super) fn compacted(&self) -> Self {
        let (topics, _) = self.topics.len_and_capacity();
        let mut compact = Self {
            hasher: self.hasher.clone(),
            ..Self::new(self.topics.uses_ids, self.len(), topics, 0)
        };
        for partition in self.export() {
            compact.import(&partition);
        }
        compact
    }

    /// The partitions in fetch order, as exported.
    pub(super) fn export(&self) -> impl Iterator<Item = CachedPartition> {
        self.order.iter().filter_map(|slot| {
            let entry = existing(self.entry(slot))?;
            let topic = existing(self.topics.get(entry.topic()))?;
            Some(CachedPartition {
                topic_id: topic.id,
                topic: topic.name.clone(),
                partition: entry.partition,
                params: entry.params(),
                reported: entry.reported,
                is_changed: entry.state().is_dirty(),
            })
        })
    }

    /// Appends an exported partition, which must be absent.
    pub(super) fn import(&mut self, exported: &CachedPartition) {
        let key = match &exported.topic {
            Some(name) if !self.topics.uses_ids => TopicKey::Name(name),
            _ => TopicKey::Id(&exported.topic_id),
        };
        let hash = key.hash(&self.hasher);
        let topic = self.topics.intern_named(exported.topic_id, exported.topic.clone(), hash);
        let requested = PartitionRequest { partition: exported.partition, params: exported.params };
        let slot = self.append(topic, hash, &requested);
        if let Some(entry) = existing(self.entry_mut(Slot(slot))) {
            entry.reported = exported.reported;
            if exported.is_changed {
                entry.set_state(TrackingState::Dirty);
            }
        }
    }

    /// Returns the index of any topic with this key.
    pub(super) fn find_topic(&self, key: TopicKey<'_>) -> Option<u32> {
        self.topics.find(key, key.hash(&self.hasher))
    }

    /// The slot of a partition of this topic, whatever name the partition's topic was resolved to.
    pub(super) fn find_in_topic(&self, topic: u32, partition: i32) -> Option<Slot> {
        let Topic { run, hash, .. } = existing(self.topics.get(topic))?;
        let in_run = run.slot_of(partition).filter(|&slot| self.slot_holds(slot, topic, partition));
        if in_run.is_some() || self.index.is_empty() {
            return in_run;
        }
        let hash = slot_hash(&self.hasher, *hash, partition);
        let is_match = |&slot: &u32| self.slot_holds(Slot(slot), topic, partition);
        self.index.find(hash, is_match).map(|&slot| Slot(slot))
    }

    /// Whether a slot holds this partition of this topic, whatever name the topic was resolved to.
    #[inline]
    pub(super) fn slot_holds(&self, slot: Slot, topic: u32, partition: i32) -> bool {
        self.entry(slot).is_some_and(|entry| {
            entry.partition == partition && self.topics.is_same(entry.topic(), topic)
        })
    }

    #[inline]
    pub(super) fn entry(&self, slot: Slot) -> Option<&Entry> {
        self.entries.get(slot.as_usize()).filter(|entry| entry.is_live())
    }

    #[inline]
    pub(super) fn entry_mut(&mut self, slot: Slot) -> Option<&mut Entry> {
        self.entries.get_mut(slot.as_usize()).filter(|entry| entry.is_live())
    }

    /// How far from the front of the fetch order a partition is.
    pub(super) fn distance_from_front(&self, slot: Slot) -> u32 {
        self.entries
            .get(slot.as_usize())
            .map_or(NIL, |entry| self.order.distance_from_front(entry.position))
    }
}

fn rehash(entries: &[Entry], topics: &TopicTable, hasher: &FixedState, slot: u32) -> u64 {
    entries
        .get(slot as usize)
        .and_then(|entry| Some((topics.get(entry.topic())?, entry.partition)))
        .map_or(0, |(topic, partition)| slot_hash(hasher, topic.hash, partition))
}

#[inline]
fn slot_hash(hasher: &FixedState, topic_hash: u32, partition: i32) -> u64 {
    hasher.hash_one(u64::from(topic_hash) << 32 | u64::from(partition.cast_unsigned()))
}

/// Casts a length to a slot, a topic index or a count. See [`PartitionTable`] for why it fits.
#[allow(clippy::cast_possible_truncation, reason = "table sizes fit in a `u32`")]
pub(super) const fn as_u32(len: usize) -> u32 {
    len as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topic::TopicId;
    use alloc::collections::BTreeSet;

    #[test]
    fn the_hashes_of_neighbouring_partitions_do_not_collide() {
        let hasher = &FixedState::with_seed(1);
        let values = (0..8).flat_map(|topic| (-4..4).map(move |it| slot_hash(hasher, topic, it)));
        assert_eq!(values.collect::<BTreeSet<_>>().len(), 64);
    }

    #[test]
    fn a_compacted_table_keeps_its_seed() {
        let table = PartitionTable::new(true, 0, 0, 7);
        let key = TopicKey::Id(&TopicId::ZERO);
        assert_eq!(key.hash(&table.compacted().hasher), key.hash(&table.hasher));
    }
}
