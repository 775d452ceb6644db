//! The layout of offsets in memory.
//!
//! Most groups consume one topic: its offsets are in one page, indexed by partition. More topics,
//! or very many partitions, need more pages. A separate table holds the rarely used fields
//! (metadata and expire timestamp), and the topic ids, which many offsets share.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use foldhash::fast::FixedState;
use hashbrown::HashTable;

use crate::group::heap::{self, HeapSize};
use crate::group_record::OffsetCommitValue;
use crate::slab::{Slab, SlabKey};
use crate::time::Timestamp;
use crate::topic::TopicId;

/// Identifies a topic name that the offset store has interned.
pub(super) type TopicKey = SlabKey<TopicTag>;
pub(super) enum TopicTag {}

/// The metadata key that marks a slot without an offset.
const VACANT: u32 = u32::MAX;

/// A page has 1024 partitions, which bounds the slots shifted by an out-of-order insert.
const PAGE_BITS: u32 = 10;

/// The memory of a page without its slots, including its entry in the topic's set of groups.
pub(super) const PAGE_BYTES: usize =
    heap::tree_entry::<(PageKey, Vec<Slot>)>() + heap::allocation(1) + heap::tree_entry::<u32>();

/// A committed offset, a pending transactional offset, or the vacant slot of a deleted offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Slot {
    pub(super) offset: i64,
    /// The commit timestamp, in milliseconds.
    pub(super) commit_time: i64,
    /// The position of the offset's record among all applied records.
    pub(super) sequence: u64,
    /// -1 for none.
    pub(super) leader_epoch: i32,
    pub(super) partition: i32,
    /// The key of the offset's entry in the [`MetadataTable`].
    pub(super) metadata: u32,
    /// The undo log position of the last change to this partition.
    pub(super) change: u32,
}

impl Slot {
    pub(super) fn vacant(partition: i32) -> Self {
        Self { partition, metadata: VACANT, ..Self::default() }
    }

    pub(super) const fn is_vacant(&self) -> bool {
        self.metadata == VACANT
    }

    pub(super) const fn is_same_page(one: i32, other: i32) -> bool {
        one >> PAGE_BITS == other >> PAGE_BITS
    }
}

/// Identifies a page: a topic key and a range of its partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PageKey {
    topic: TopicKey,
    index: i32,
}

impl PageKey {
    const fn of(topic: TopicKey, partition: i32) -> Self {
        Self { topic, index: partition >> PAGE_BITS }
    }
}

/// The offsets of a group by topic and partition.
#[derive(Clone, Debug)]
pub(super) enum Pages {
    /// At most one page. An empty vector means no page.
    One(PageKey, Vec<Slot>),
    Many(BTreeMap<PageKey, Vec<Slot>>),
}

/// The memory of [`Pages::Many`] without its pages.
pub(super) const PAGE_MAP_BYTES: usize = heap::tree::<(PageKey, Vec<Slot>)>(0);

impl Default for Pages {
    fn default() -> Self {
        Self::One(PageKey { topic: TopicKey::MIN, index: 0 }, Vec::new())
    }
}

impl Pages {
    pub(super) fn is_empty(&self) -> bool {
        match self {
            Self::One(_, slots) => slots.is_empty(),
            Self::Many(pages) => pages.is_empty(),
        }
    }

    /// O(1) for a group that consumes all partitions of one topic, else O(log partitions).
    pub(super) fn get(&self, topic: TopicKey, partition: i32) -> Option<&Slot> {
        let slots = self.page(topic, partition)?;
        slots.get(search_page(slots, partition).ok()?)
    }

    /// The page that a partition belongs in, if there is one.
    pub(super) fn page(&self, topic: TopicKey, partition: i32) -> Option<&Vec<Slot>> {
        let key = PageKey::of(topic, partition);
        match self {
            Self::One(current, slots) => (*current == key).then_some(slots),
            Self::Many(pages) => pages.get(&key),
        }
    }

    /// Like `page`, but mutable.
    #[inline]
    pub(super) fn page_mut(&mut self, topic: TopicKey, partition: i32) -> Option<&mut Vec<Slot>> {
        let key = PageKey::of(topic, partition);
        match self {
            Self::One(current, slots) => (*current == key).then_some(slots),
            Self::Many(pages) => pages.get_mut(&key),
        }
    }

    /// Returns the slot of a partition, inserting it if missing, and whether its page is new. A
    /// full page grows by at least `additional()`, the number of offsets about to be inserted,
    /// including this offset. The allocated memory is added to `bytes`.
    pub(super) fn entry(
        &mut self,
        topic: TopicKey,
        partition: i32,
        additional: impl FnOnce() -> usize,
        bytes: &mut usize,
    ) -> Option<(&mut Slot, bool)> {
        let key = PageKey::of(topic, partition);
        if let Self::One(current, slots) = self
            && *current != key
        {
            if slots.is_empty() {
                *current = key;
            } else {
                let mut pages = BTreeMap::new();
                pages.insert(*current, core::mem::take(slots));
                *self = Self::Many(pages);
                *bytes += PAGE_MAP_BYTES;
            }
        }
        let slots = match self {
            Self::One(_, slots) => slots,
            Self::Many(pages) => pages.entry(key).or_default(),
        };
        let (is_new_page, before) = (slots.is_empty(), page_bytes(slots));
        let index = search_page(slots, partition).unwrap_or_else(|index| {
            if slots.len() == slots.capacity() {
                slots.reserve_exact(additional().max(slots.len() / 8 + 1));
            }
            slots.insert(index, Slot::vacant(partition));
            index
        });
        *bytes += page_bytes(slots) - before;
        debug_assert!(index < slots.len(), "the slot was found or inserted");
        Some((slots.get_mut(index)?, is_new_page))
    }

    /// Removes the slot of an offset, and subtracts the freed memory from `bytes`. Returns whether
    /// its page was removed.
    pub(super) fn remove(&mut self, topic: TopicKey, partition: i32, bytes: &mut usize) -> bool {
        debug_assert!(self.get(topic, partition).is_some(), "the partition has no slot");
        let Some(slots) = self.page_mut(topic, partition) else { return false };
        let Ok(index) = search_page(slots, partition) else { return false };
        slots.remove(index);
        if slots.len() <= slots.capacity() / 4 {
            *bytes -= shrink(slots);
        }
        let is_page_removed = slots.is_empty();
        if is_page_removed && let Self::Many(pages) = self {
            pages.remove(&PageKey::of(topic, partition));
            if pages.is_empty() {
                *self = Self::default();
                *bytes -= PAGE_MAP_BYTES;
            }
        }
        is_page_removed
    }

    /// Returns the slots of one topic or of all topics in order, each with the key of its topic.
    pub(super) fn range(&self, topic: Option<TopicKey>) -> impl Iterator<Item = (TopicKey, &Slot)> {
        let (first, last) = (topic.unwrap_or(TopicKey::MIN), topic.unwrap_or(TopicKey::MAX));
        let keys = PageKey::of(first, i32::MIN)..=PageKey::of(last, i32::MAX);
        let (one, many) = match self {
            Self::One(key, slots) => (keys.contains(key).then_some((key, slots)), None),
            Self::Many(pages) => (None, Some(pages.range(keys))),
        };
        let pages = one.into_iter().chain(many.into_iter().flatten());
        pages.flat_map(|(key, slots)| slots.iter().map(|slot| (key.topic, slot)))
    }

    /// Frees the spare capacity of all pages. Returns the bytes freed.
    pub(super) fn shrink(&mut self) -> usize {
        match self {
            Self::One(_, slots) => shrink(slots),
            Self::Many(pages) => pages.values_mut().map(shrink).sum(),
        }
    }
}

/// Frees the spare capacity of a page. Returns the bytes freed.
fn shrink(slots: &mut Vec<Slot>) -> usize {
    let before = page_bytes(slots);
    slots.shrink_to_fit();
    before - page_bytes(slots)
}

const fn page_bytes(slots: &Vec<Slot>) -> usize {
    if slots.capacity() == 0 { 0 } else { PAGE_BYTES + slots.capacity() * size_of::<Slot>() }
}

/// The committed offset of a partition, if this page has one.
#[inline]
pub(super) fn committed_slot_mut(page: &mut [Slot], partition: i32) -> Option<&mut Slot> {
    page.get_mut(search_page(page, partition).ok()?).filter(|slot| !slot.is_vacant())
}

/// Returns the index of a partition's slot in its page, or its insertion point. O(1) if the page
/// has no gaps.
#[inline]
fn search_page(slots: &[Slot], partition: i32) -> Result<usize, usize> {
    let dense_index = (partition & ((1 << PAGE_BITS) - 1)).cast_unsigned() as usize;
    match slots.get(dense_index) {
        Some(slot) if slot.partition == partition => Ok(dense_index),
        None if slots.last().is_none_or(|last| last.partition < partition) => Err(slots.len()),
        _ => slots.binary_search_by_key(&partition, |slot| slot.partition),
    }
}

/// The fields of an offset that are not in its slot.
#[derive(Clone, Debug)]
pub(super) struct OffsetMetadata {
    pub(super) topic_id: TopicId,
    pub(super) metadata: Box<[u8]>,
    pub(super) expires: Option<Timestamp>,
    /// How many offsets refer to this entry.
    references: usize,
}

impl OffsetMetadata {
    /// The memory charged to an offset for its metadata and expire timestamp. Offsets of one
    /// request may share an entry, but each offset is charged, because each can be overwritten
    /// separately.
    pub(super) const fn bytes(metadata: usize, expires: bool) -> usize {
        if metadata == 0 && !expires { 0 } else { size_of::<Self>() + heap::allocation(metadata) }
    }

    pub(super) fn unshared_bytes(&self) -> usize {
        Self::bytes(self.metadata.len(), self.expires.is_some())
    }
}

/// The [`OffsetMetadata`] entries. Offsets without metadata or expiry share one entry per topic id.
#[derive(Clone, Debug)]
pub(super) struct MetadataTable {
    entries: Slab<OffsetMetadata>,
    shared: HashTable<(TopicId, u32)>,
    hasher: FixedState,
    /// The sum of [`unshared_bytes`](OffsetMetadata::unshared_bytes) over all offsets.
    pub(super) unshared_bytes: usize,
}

impl HeapSize for MetadataTable {
    fn heap_size(&self) -> usize {
        self.unshared_bytes + self.shared.len() * size_of::<OffsetMetadata>()
    }
}

impl MetadataTable {
    pub(super) fn new(seed: u64) -> Self {
        let hasher = FixedState::with_seed(seed);
        Self { entries: Slab::default(), shared: HashTable::new(), hasher, unshared_bytes: 0 }
    }

    /// The spare capacity of the tables, in bytes.
    pub(super) fn spare_bytes(&self) -> usize {
        heap::allocation(self.entries.spare_bytes())
            + heap::allocation(self.shared.allocation_size())
    }

    pub(super) fn get(&self, key: u32) -> Option<&OffsetMetadata> {
        self.entries.get(key)
    }

    /// The memory that an offset of this topic without metadata or expiry adds.
    pub(super) fn bytes_to_share(&self, topic_id: TopicId) -> usize {
        let shared = self.shared.find(topic_id.seeded_hash(&self.hasher), |it| it.0 == topic_id);
        if shared.is_some() { 0 } else { size_of::<OffsetMetadata>() }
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

    /// Adds `offsets` references to an entry.
    pub(super) fn retain(&mut self, key: u32, offsets: usize) {
        if let Some(entry) = self.entries.existing_mut(key) {
            entry.references += offsets;
            self.unshared_bytes += offsets * entry.unshared_bytes();
        }
    }

    /// Drops one reference to an entry, and removes the entry with its last reference. Does
    /// nothing for the key of a vacant slot.
    #[inline]
    pub(super) fn release(&mut self, key: u32) {
        debug_assert!(key == VACANT || self.get(key).is_some(), "a reference is released twice");
        let Some(entry) = self.entries.get_mut(key) else { return };
        self.unshared_bytes -= entry.unshared_bytes();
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
