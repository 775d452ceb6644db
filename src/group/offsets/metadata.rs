//! The fields that few offsets have, metadata and an expiry time, and the topic ids that many share.

use alloc::boxed::Box;
use foldhash::fast::FixedState;
use hashbrown::HashTable;

use crate::group::heap::{self, HeapSize};
use crate::group_record::OffsetCommitValue;
use crate::slab::Slab;
use crate::time::Timestamp;
use crate::topic::TopicId;

/// The fields of an offset that are not in its slot.
#[derive(Clone, Debug)]
pub(super) struct OffsetMetadata {
    pub(super) topic_id: TopicId,
    pub(super) metadata: Box<[u8]>,
    pub(super) expires: Option<Timestamp>,
    /// How many offsets have it.
    references: usize,
}

impl OffsetMetadata {
    /// What an offset takes for its metadata and expiry time. The offsets of one request may share
    /// that, but each counts, because each can be overwritten alone.
    pub(super) const fn bytes(metadata: usize, expires: bool) -> usize {
        if metadata == 0 && !expires { 0 } else { size_of::<Self>() + heap::allocation(metadata) }
    }

    pub(super) fn own_bytes(&self) -> usize {
        Self::bytes(self.metadata.len(), self.expires.is_some())
    }
}

/// All entries, by key. One with a topic id alone is shared by all offsets of the topic.
#[derive(Clone, Debug)]
pub(super) struct MetadataTable {
    entries: Slab<OffsetMetadata>,
    shared: HashTable<(TopicId, u32)>,
    hasher: FixedState,
    /// The sum of [`own_bytes`](OffsetMetadata::own_bytes) over all offsets.
    own_bytes: usize,
}

impl HeapSize for MetadataTable {
    fn heap_size(&self) -> usize {
        self.own_bytes + self.shared.len() * size_of::<OffsetMetadata>()
    }
}

impl MetadataTable {
    pub(super) fn new(seed: u64) -> Self {
        let hasher = FixedState::with_seed(seed);
        Self { entries: Slab::default(), shared: HashTable::new(), hasher, own_bytes: 0 }
    }

    /// The memory of its tables beyond the entries in use.
    pub(super) fn spare_bytes(&self) -> usize {
        heap::allocation(self.entries.spare_bytes())
            + heap::allocation(self.shared.allocation_size())
    }

    pub(super) fn get(&self, key: u32) -> Option<&OffsetMetadata> {
        self.entries.get(key)
    }

    /// The key of the entry for a value, which the caller has to [retain](Self::retain).
    pub(super) fn intern(&mut self, value: &OffsetCommitValue<'_>) -> u32 {
        let (topic_id, expires) = (value.topic_id, value.expire_time);
        let mut insert = || {
            let metadata = value.metadata.as_bytes().into();
            self.entries.insert(OffsetMetadata { topic_id, metadata, expires, references: 0 })
        };
        if !value.metadata.is_empty() || expires.is_some() {
            return insert();
        }
        let hash = |id: TopicId| id.seeded_hash(&self.hasher);
        let entry = self.shared.entry(hash(topic_id), |it| it.0 == topic_id, |it| hash(it.0));
        entry.or_insert_with(|| (topic_id, insert())).get().1
    }

    /// So many more offsets have this entry.
    pub(super) fn retain(&mut self, key: u32, offsets: usize) {
        if let Some(entry) = self.entries.get_mut(key) {
            entry.references += offsets;
            self.own_bytes += offsets * entry.own_bytes();
        }
    }

    /// An offset that has this entry is gone.
    #[inline]
    pub(super) fn release(&mut self, key: u32) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        self.own_bytes -= entry.own_bytes();
        entry.references -= 1;
        if entry.references == 0 {
            let hash = entry.topic_id.seeded_hash(&self.hasher);
            if let Ok(shared) = self.shared.find_entry(hash, |it| it.1 == key) {
                shared.remove();
            }
            self.entries.remove(key);
        }
    }
}
