//! The partitions of a session, indexed by topic and partition, and the changes that the request
//! builder in progress made to them.

use crate::fetch::request::{FetchParams, PartitionRequest};
use crate::slab::existing;
use crate::topic::TopicId;
use alloc::vec::Vec;
use core::hash::BuildHasher;
use core::slice;
use foldhash::fast::FixedState;
use hashbrown::HashTable;

/// The absence of a slot. Never a valid index.
pub(super) const NO_SLOT: u32 = u32::MAX;

/// The fetch parameters of one partition: 48 bytes. Kafka: `FetchRequest.PartitionData`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PartitionData {
    /// The topic id.
    pub(super) id: TopicId,
    pub(super) fetch_offset: i64,
    log_start_offset: i64,
    /// -1 if absent. Not adjacent to the other epoch: the compiler would store both as one vector,
    /// which is slower than two stores.
    leader_epoch: i32,
    max_bytes: i32,
    /// -1 if absent.
    last_fetched_epoch: i32,
    pub(super) partition: i32,
}

impl PartitionData {
    pub(super) fn new(id: TopicId, request: &PartitionRequest) -> Self {
        let &PartitionRequest { partition, params } = request;
        Self {
            id,
            fetch_offset: params.fetch_offset,
            log_start_offset: params.log_start_offset,
            max_bytes: params.max_bytes,
            leader_epoch: params.leader_epoch.unwrap_or(-1).max(-1),
            last_fetched_epoch: params.last_fetched_epoch.unwrap_or(-1).max(-1),
            partition,
        }
    }

    /// Whether this data equals `request` with the topic id `id`.
    ///
    /// Compared field by field: the request was just written, and wider loads would stall on those
    /// stores.
    #[inline]
    pub(super) fn matches(&self, id: TopicId, request: &PartitionRequest) -> bool {
        let params = &request.params;
        self.partition == request.partition
            && self.fetch_offset == params.fetch_offset
            && self.log_start_offset == params.log_start_offset
            && self.max_bytes == params.max_bytes
            && self.leader_epoch == params.leader_epoch.unwrap_or(-1).max(-1)
            && self.last_fetched_epoch == params.last_fetched_epoch.unwrap_or(-1).max(-1)
            && self.id == id
    }

    pub(super) fn params(&self) -> FetchParams {
        let epoch_if_present = |epoch: i32| (epoch >= 0).then_some(epoch);
        FetchParams {
            fetch_offset: self.fetch_offset,
            log_start_offset: self.log_start_offset,
            max_bytes: self.max_bytes,
            leader_epoch: epoch_if_present(self.leader_epoch),
            last_fetched_epoch: epoch_if_present(self.last_fetched_epoch),
        }
    }

    pub(super) fn request(&self) -> PartitionRequest {
        PartitionRequest { partition: self.partition, params: self.params() }
    }
}

/// How the request builder in progress has changed an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PendingChange(u32);

impl PendingChange {
    /// The entry is unchanged.
    pub(super) const UNCHANGED: Self = Self(u32::MAX);
    /// The builder in progress added the entry.
    pub(super) const NEW: Self = Self(u32::MAX - 1);

    /// The parameters changed; `index` points into `Changes`. If that change belongs to another
    /// entry, the index is left over from an earlier builder and this entry is unchanged.
    fn at_index(index: usize) -> Self {
        // There are at most as many changes as entries.
        Self(u32::try_from(index).unwrap_or(Self::UNCHANGED.0))
    }
}

/// One partition of the session: 64 bytes.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) data: PartitionData,
    /// The topic's slot; `NO_SLOT` in a free entry.
    pub(super) topic: u32,
    /// The generation of the last builder or response that contained the entry.
    pub(super) seen_generation: u32,
    pub(super) pending: PendingChange,
    /// A lookup hint: the slot of the entry that was added after this entry in the last builder.
    /// Not updated if that entry is in the adjacent slot. In a free entry, the next free slot.
    pub(super) next: u32,
}

impl Entry {
    /// Records the data of the entry in `slot` before it is changed.
    #[inline]
    pub(super) fn save_previous(&mut self, slot: u32, changes: &mut Changes) {
        self.pending = PendingChange::at_index(changes.len());
        changes.record(slot, &self.data);
    }

    /// The recorded data of the entry in `slot`.
    pub(super) fn previous_data<'a>(
        &self,
        slot: u32,
        changes: &'a Changes,
    ) -> Option<&'a PartitionData> {
        changes.previous(self.pending.0 as usize, slot)
    }
}

/// The entries that the builder in progress changed, each once, with their previous data.
#[derive(Clone, Debug, Default)]
pub(super) struct Changes {
    /// Separate from the previous data, since most requests need only the slots.
    slots: Vec<u32>,
    previous: Vec<PartitionData>,
}

impl Changes {
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn slots(&self) -> &[u32] {
        &self.slots
    }

    /// The previous data of the entry in `slot`, if the change at this index belongs to that entry.
    pub(super) fn previous(&self, index: usize, slot: u32) -> Option<&PartitionData> {
        self.previous.get(index).filter(|_| self.slots.get(index) == Some(&slot))
    }

    /// Records that the entry in `slot` changes from `previous`.
    #[inline]
    pub(super) fn record(&mut self, slot: u32, previous: &PartitionData) {
        self.slots.push(slot);
        // `push` would copy the data twice.
        self.previous.extend_from_slice(slice::from_ref(previous));
    }

    /// Moves the slots to the end of `list`.
    pub(super) fn move_slots_to(&mut self, list: &mut Vec<u32>) {
        list.append(&mut self.slots);
        self.previous.clear();
    }

    pub(super) fn clear(&mut self) {
        self.slots.clear();
        self.previous.clear();
    }

    /// Removes all changes, and returns each slot with its previous data.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = (u32, PartitionData)> {
        self.slots.drain(..).zip(self.previous.drain(..))
    }
}

/// A slab of entries, with a hash index by topic and partition.
#[derive(Clone, Debug)]
pub(super) struct Entries {
    slots: Vec<Entry>,
    index: HashTable<u32>,
    free_list_head: u32,
    hasher: FixedState,
}

#[allow(clippy::indexing_slicing, reason = "slots come from the slab, which never shrinks")]
impl Entries {
    pub(super) fn new(hasher: FixedState) -> Self {
        Self { slots: Vec::new(), index: HashTable::new(), free_list_head: NO_SLOT, hasher }
    }

    /// The number of slots, including free slots.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn get(&self, slot: u32) -> &Entry {
        &self.slots[slot as usize]
    }

    pub(super) fn get_mut(&mut self, slot: u32) -> &mut Entry {
        &mut self.slots[slot as usize]
    }

    /// The entry in `slot`, if there is such a slot.
    pub(super) fn try_get(&self, slot: u32) -> Option<&Entry> {
        self.slots.get(slot as usize)
    }

    /// The entry in `slot`, if there is such a slot.
    pub(super) fn try_get_mut(&mut self, slot: u32) -> Option<&mut Entry> {
        self.slots.get_mut(slot as usize)
    }

    pub(super) fn find(&self, topic: u32, partition: i32) -> Option<u32> {
        let hash = hash(&self.hasher, topic, partition);
        let is_match = |slot: &u32| {
            let entry = &self.slots[*slot as usize];
            entry.data.partition == partition && entry.topic == topic
        };
        self.index.find(hash, is_match).copied()
    }

    /// Inserts an entry. Its topic and partition must not be present yet.
    pub(super) fn insert(
        &mut self,
        topic: u32,
        data: PartitionData,
        pending: PendingChange,
    ) -> u32 {
        let entry = Entry { data, topic, seen_generation: 0, pending, next: NO_SLOT };
        let slot = if self.free_list_head == NO_SLOT {
            // Two values are reserved, see `PendingChange`. That many entries would take 256 GiB.
            let slot = u32::try_from(self.slots.len()).unwrap_or(NO_SLOT);
            assert!(slot < PendingChange::NEW.0, "too many partitions in one fetch session");
            self.slots.push(entry);
            slot
        } else {
            let slot = self.free_list_head;
            self.free_list_head = self.slots[slot as usize].next;
            self.slots[slot as usize] = entry;
            slot
        };
        let (slots, hasher) = (&self.slots, &self.hasher);
        let rehash = |slot: &u32| {
            let entry = &slots[*slot as usize];
            hash(hasher, entry.topic, entry.data.partition)
        };
        self.index.insert_unique(hash(hasher, topic, data.partition), slot, rehash);
        slot
    }

    pub(super) fn remove(&mut self, slot: u32) {
        let entry = &mut self.slots[slot as usize];
        let hash = hash(&self.hasher, entry.topic, entry.data.partition);
        entry.topic = NO_SLOT;
        entry.next = self.free_list_head;
        self.free_list_head = slot;
        if let Some(found) = existing(self.index.find_entry(hash, |indexed| *indexed == slot).ok())
        {
            found.remove();
        }
    }

    /// Resets the `seen_generation` of all entries.
    pub(super) fn reset_seen_generations(&mut self) {
        for entry in &mut self.slots {
            entry.seen_generation = 0;
        }
    }
}

fn hash(hasher: &FixedState, topic: u32, partition: i32) -> u64 {
    hasher.hash_one((u64::from(topic) << 32) | u64::from(partition.cast_unsigned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;

    #[test]
    fn the_hashes_of_neighbouring_partitions_do_not_collide() {
        let hasher = &FixedState::with_seed(1);
        let values = (0..8).flat_map(|topic| (-4..4).map(move |index| hash(hasher, topic, index)));
        assert_eq!(values.collect::<BTreeSet<_>>().len(), 64);
    }
}
