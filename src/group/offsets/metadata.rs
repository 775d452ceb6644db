//! What few offsets have for themselves: metadata, an expiry time; and the ids of topics, which
//! many share.

use alloc::boxed::Box;
use alloc::vec::Vec;
use foldhash::fast::FixedState;
use hashbrown::HashTable;

use crate::group::heap::{self, HeapSize};
use crate::time::Timestamp;
use crate::topic::TopicId;

/// What is kept of an offset beside numbers.
#[derive(Clone, Debug, Default)]
pub(super) struct OffsetMetadata {
    pub(super) topic_id: TopicId,
    pub(super) metadata: Box<[u8]>,
    pub(super) expires: Option<Timestamp>,
    /// How many offsets have it.
    users: usize,
}

impl OffsetMetadata {
    fn is_plain(&self) -> bool {
        self.metadata.is_empty() && self.expires.is_none()
    }

    fn own_bytes(&self) -> usize {
        MetadataTable::own_bytes(self.metadata.len(), self.expires.is_some())
    }
}

/// All details, by key. Those with a topic id alone are shared by all offsets of the topic.
#[derive(Clone, Debug)]
pub(super) struct MetadataTable {
    slots: Vec<OffsetMetadata>,
    free: Vec<u32>,
    shared: HashTable<u32>,
    hasher: FixedState,
    /// The one that was shared last: most commits are of one topic.
    last: Option<(TopicId, u32)>,
    /// The sum of [`own_bytes`](Self::own_bytes) over all offsets.
    own_bytes: usize,
}

impl HeapSize for MetadataTable {
    fn heap_size(&self) -> usize {
        self.own_bytes + self.shared.len() * size_of::<OffsetMetadata>()
    }
}

impl MetadataTable {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            slots: Vec::new(),
            free: Vec::new(),
            shared: HashTable::new(),
            hasher: FixedState::with_seed(seed),
            last: None,
            own_bytes: 0,
        }
    }

    /// What an offset takes for its metadata and expiry time. The offsets of one request may share
    /// that, but each counts, because each can be overwritten alone.
    pub(super) const fn own_bytes(metadata: usize, expires: bool) -> usize {
        if metadata == 0 && !expires {
            0
        } else {
            size_of::<OffsetMetadata>() + heap::allocation(metadata)
        }
    }

    /// The memory of its tables beyond the details in use.
    pub(super) fn spare_bytes(&self) -> usize {
        heap::array::<OffsetMetadata>(self.slots.capacity() - self.slots.len() + self.free.len())
            + heap::array::<u32>(self.free.capacity())
            + heap::allocation(self.shared.allocation_size())
    }

    pub(super) fn own_bytes_of(&self, number: u32) -> usize {
        self.get(number).map_or(0, OffsetMetadata::own_bytes)
    }

    pub(super) fn get(&self, number: u32) -> Option<&OffsetMetadata> {
        self.slots.get(number as usize)
    }

    /// The key of these details, which the caller has to [share](Self::share).
    #[inline]
    pub(super) fn number(
        &mut self,
        topic_id: TopicId,
        metadata: &[u8],
        expires: Option<Timestamp>,
    ) -> u32 {
        if !metadata.is_empty() || expires.is_some() {
            return self.insert(OffsetMetadata {
                topic_id,
                metadata: metadata.into(),
                expires,
                users: 0,
            });
        }
        match self.last {
            Some((last, number)) if last == topic_id => number,
            _ => self.number_of_topic(topic_id),
        }
    }

    #[inline(never)]
    fn number_of_topic(&mut self, topic_id: TopicId) -> u32 {
        let is_it = |&number: &u32| self.get(number).is_some_and(|it| it.topic_id == topic_id);
        let found = self.shared.find(topic_id.seeded_hash(&self.hasher), is_it).copied();
        let number = found.unwrap_or_else(|| {
            self.insert(OffsetMetadata { topic_id, ..OffsetMetadata::default() })
        });
        self.last = Some((topic_id, number));
        number
    }

    /// So many more offsets have these details.
    #[inline]
    pub(super) fn share(&mut self, number: u32, offsets: usize) {
        if let Some(detail) = self.slots.get_mut(number as usize) {
            detail.users += offsets;
            self.own_bytes += offsets * detail.own_bytes();
        }
    }

    /// An offset that has these details is gone.
    #[inline]
    pub(super) fn release(&mut self, number: u32) {
        self.own_bytes -= self.own_bytes_of(number);
        match self.slots.get_mut(number as usize) {
            Some(detail) if detail.users > 1 => detail.users -= 1,
            _ => self.remove(number),
        }
    }

    #[inline(never)]
    fn remove(&mut self, number: u32) {
        let Some(detail) = self.slots.get_mut(number as usize).map(core::mem::take) else { return };
        if detail.is_plain() {
            self.last = None;
            let hash = detail.topic_id.seeded_hash(&self.hasher);
            if let Ok(entry) = self.shared.find_entry(hash, |&other| other == number) {
                entry.remove();
            }
        }
        self.free.push(number);
    }

    #[inline(never)]
    fn insert(&mut self, detail: OffsetMetadata) -> u32 {
        let (is_plain, topic_id) = (detail.is_plain(), detail.topic_id);
        let number = self.free.pop().unwrap_or_else(|| {
            self.slots.push(OffsetMetadata::default());
            // Each takes more bytes than 2^32 of them would leave.
            u32::try_from(self.slots.len() - 1).unwrap_or(u32::MAX)
        });
        if let Some(slot) = self.slots.get_mut(number as usize) {
            *slot = detail;
        }
        if is_plain {
            let Self { slots, shared, hasher, .. } = self;
            let rehash = |&number: &u32| {
                let detail = slots.get(number as usize);
                detail.map_or(0, |detail| detail.topic_id.seeded_hash(hasher))
            };
            shared.insert_unique(topic_id.seeded_hash(hasher), number, rehash);
        }
        number
    }
}
