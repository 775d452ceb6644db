//! The offsets of one group, in the least memory.
//!
//! Most groups consume one topic: its offsets stand in one list, at the place of their partition.
//! More topics, and very many partitions, make more lists.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::group::heap;

/// The details of an offset that is gone.
const GONE: u32 = u32::MAX;

/// A page has 1024 partitions, so that one that comes late moves few.
const PAGE_BITS: u32 = 10;

/// What a page takes beside its offsets, with its entry in the index of its topic's groups.
pub(super) const PAGE_BYTES: usize =
    heap::tree_entry::<(PageKey, Vec<Slot>)>() + heap::allocation(1) + heap::tree_entry::<u32>();

/// A committed or pending offset, or the slot of one that is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Slot {
    pub(super) offset: i64,
    /// When it was committed, in milliseconds.
    pub(super) commit_time: i64,
    /// Its record's place among all that were applied.
    pub(super) sequence: u64,
    /// -1 for none.
    pub(super) leader_epoch: i32,
    pub(super) partition: i32,
    /// The key of its details.
    pub(super) detail: u32,
    /// The last change of this partition.
    pub(super) change: u32,
}

impl Slot {
    /// No offset.
    pub(super) const fn gone(partition: i32) -> Self {
        Self {
            offset: 0,
            commit_time: 0,
            sequence: 0,
            leader_epoch: 0,
            partition,
            detail: GONE,
            change: 0,
        }
    }

    pub(super) const fn is_gone(&self) -> bool {
        self.detail == GONE
    }

    /// Whether two partitions of a topic are in one page.
    pub(super) const fn share_page(one: i32, other: i32) -> bool {
        one >> PAGE_BITS == other >> PAGE_BITS
    }
}

/// A topic by its key, and some of its partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PageKey {
    topic: u32,
    number: i32,
}

impl PageKey {
    const fn of(topic: u32, partition: i32) -> Self {
        Self { topic, number: partition >> PAGE_BITS }
    }
}

/// By topic and partition.
#[derive(Clone, Debug)]
enum Kind {
    /// One page, or none if it is empty.
    One(PageKey, Vec<Slot>),
    Many(BTreeMap<PageKey, Vec<Slot>>),
}

/// What [`Kind::Many`] takes beside its pages.
const MANY_BYTES: usize = heap::tree::<(PageKey, Vec<Slot>)>(0);

/// The offsets of a group by topic and partition.
#[derive(Clone, Debug)]
pub(super) struct Pages(Kind);

/// The slot of an offset.
#[derive(Debug)]
pub(super) struct Place<'a> {
    /// What is there. One that was not there before is gone.
    pub(super) slot: &'a mut Slot,
    /// Whether this is the first one of its page.
    pub(super) is_new_page: bool,
    /// The memory that was allocated for it.
    pub(super) added_bytes: usize,
}

/// What the removal of a slot has freed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Removed {
    pub(super) is_page_gone: bool,
    pub(super) bytes: usize,
}

impl Pages {
    pub(super) const fn new() -> Self {
        Self(Kind::One(PageKey { topic: 0, number: 0 }, Vec::new()))
    }

    pub(super) fn is_empty(&self) -> bool {
        match &self.0 {
            Kind::One(_, slots) => slots.is_empty(),
            Kind::Many(pages) => pages.is_empty(),
        }
    }

    /// O(1) for a group that consumes all partitions of one topic, else O(log partitions).
    pub(super) fn get(&self, topic: u32, partition: i32) -> Option<&Slot> {
        let key = PageKey::of(topic, partition);
        let slots = match &self.0 {
            Kind::One(present, slots) => (*present == key).then_some(slots)?,
            Kind::Many(pages) => pages.get(&key)?,
        };
        slots.get(find(slots, partition).ok()?)
    }

    /// The page that a partition belongs in. Empty if there is none.
    #[inline]
    pub(super) fn page_mut(&mut self, topic: u32, partition: i32) -> &mut [Slot] {
        self.slots_mut(PageKey::of(topic, partition)).map_or(&mut [], |slots| slots)
    }

    #[inline]
    fn slots_mut(&mut self, key: PageKey) -> Option<&mut Vec<Slot>> {
        match &mut self.0 {
            Kind::One(present, slots) => (*present == key).then_some(slots),
            Kind::Many(pages) => pages.get_mut(&key),
        }
    }

    /// The slot of an offset, which is made if it is not there. If the page is full, it grows at
    /// once by the `more` offsets that are to come, with this one.
    pub(super) fn place(
        &mut self,
        topic: u32,
        partition: i32,
        more: impl FnOnce() -> usize,
    ) -> Option<Place<'_>> {
        let mut added_bytes = 0;
        let key = PageKey::of(topic, partition);
        if let Kind::One(present, slots) = &mut self.0
            && *present != key
        {
            if slots.is_empty() {
                *present = key;
            } else {
                let page = (*present, core::mem::take(slots));
                self.0 = Kind::Many(BTreeMap::from([page]));
                added_bytes = MANY_BYTES;
            }
        }
        let slots = match &mut self.0 {
            Kind::One(_, slots) => slots,
            Kind::Many(pages) => pages.entry(key).or_default(),
        };
        let (is_new_page, before) = (slots.is_empty(), page_bytes(slots));
        let place = find(slots, partition).unwrap_or_else(|place| {
            insert(slots, place, partition, more);
            place
        });
        added_bytes += page_bytes(slots) - before;
        Some(Place { slot: slots.get_mut(place)?, is_new_page, added_bytes })
    }

    /// Removes the slot of an offset.
    pub(super) fn remove(&mut self, topic: u32, partition: i32) -> Removed {
        let key = PageKey::of(topic, partition);
        let Some(slots) = self.slots_mut(key) else { return Removed::default() };
        let Ok(place) = find(slots, partition) else { return Removed::default() };
        let before = page_bytes(slots);
        slots.remove(place);
        if slots.len() <= slots.capacity() / 4 {
            slots.shrink_to_fit();
        }
        let mut removed =
            Removed { is_page_gone: slots.is_empty(), bytes: before - page_bytes(slots) };
        if removed.is_page_gone
            && let Kind::Many(pages) = &mut self.0
        {
            pages.remove(&key);
            if pages.is_empty() {
                *self = Self::new();
                removed.bytes += MANY_BYTES;
            }
        }
        removed
    }

    /// The slots of one topic, in order.
    pub(super) fn of_topic(&self, topic: u32) -> impl Iterator<Item = &Slot> {
        let (one, many) = match &self.0 {
            Kind::One(key, slots) => ((key.topic == topic).then_some(slots), None),
            Kind::Many(pages) => (
                None,
                Some(pages.range(PageKey::of(topic, i32::MIN)..=PageKey::of(topic, i32::MAX))),
            ),
        };
        one.into_iter().chain(many.into_iter().flatten().map(|(_, slots)| slots)).flatten()
    }

    /// All with the keys of their topics, in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &Slot)> {
        let (one, many) = match &self.0 {
            Kind::One(key, slots) => (Some((key, slots)), None),
            Kind::Many(pages) => (None, Some(pages.iter())),
        };
        let pages = one.into_iter().chain(many.into_iter().flatten());
        pages.flat_map(|(key, slots)| slots.iter().map(|slot| (key.topic, slot)))
    }

    /// Frees the room for offsets that may come. Returns its bytes.
    pub(super) fn shrink(&mut self) -> usize {
        let shrink = |slots: &mut Vec<Slot>| {
            let before = page_bytes(slots);
            slots.shrink_to_fit();
            before - page_bytes(slots)
        };
        match &mut self.0 {
            Kind::One(_, slots) => shrink(slots),
            Kind::Many(pages) => pages.values_mut().map(shrink).sum(),
        }
    }
}

const fn page_bytes(slots: &Vec<Slot>) -> usize {
    if slots.capacity() == 0 { 0 } else { PAGE_BYTES + slots.capacity() * size_of::<Slot>() }
}

fn insert(slots: &mut Vec<Slot>, place: usize, partition: i32, more: impl FnOnce() -> usize) {
    if slots.len() == slots.capacity() {
        slots.reserve_exact(more().max(slots.len() / 8 + 1));
    }
    slots.insert(place, Slot::gone(partition));
}

/// The offset of a partition, if this page has one.
#[inline]
pub(super) fn live_in(page: &mut [Slot], partition: i32) -> Option<&mut Slot> {
    page.get_mut(find(page, partition).ok()?).filter(|slot| !slot.is_gone())
}

/// The slot of a partition in its page, or where it belongs. Without gaps that is its index.
#[inline]
fn find(slots: &[Slot], partition: i32) -> Result<usize, usize> {
    let guess = (partition & ((1 << PAGE_BITS) - 1)).cast_unsigned() as usize;
    match slots.get(guess) {
        Some(slot) if slot.partition == partition => Ok(guess),
        None if slots.last().is_none_or(|last| last.partition < partition) => Err(slots.len()),
        _ => slots.binary_search_by_key(&partition, |slot| slot.partition),
    }
}
