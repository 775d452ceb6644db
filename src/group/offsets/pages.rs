//! The offsets of one group, in the least memory.
//!
//! Most groups consume one topic: its offsets stand in one list, at the place of their partition. More topics, and very many
//! partitions, make more lists.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The details of an offset that is gone.
const GONE: u32 = u32::MAX;

/// A page has 1024 partitions, so that one that comes late moves few.
const PAGE_BITS: u32 = 10;

/// A committed or staged offset, or the place of one that is gone.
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
    /// The number of its details.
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
}

/// A topic by its number, and some of its partitions.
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

/// The offsets of a group by topic and partition.
#[derive(Clone, Debug)]
pub(super) struct Pages(Kind);

/// The place of an offset.
#[derive(Debug)]
pub(super) struct Place<'a> {
    /// What is there. One that was not there before is gone.
    pub(super) slot: &'a mut Slot,
    /// Whether this is the first one of its page.
    pub(super) is_new_page: bool,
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

    /// The place of an offset, which is made if it is not there. `more` offsets of its topic are to come, with this one: room is made for
    /// them at once.
    #[inline]
    pub(super) fn place(&mut self, topic: u32, partition: i32, more: usize) -> Option<Place<'_>> {
        let key = PageKey::of(topic, partition);
        if let Kind::One(present, slots) = &mut self.0
            && *present != key
        {
            if slots.is_empty() {
                *present = key;
            } else {
                let page = (*present, core::mem::take(slots));
                self.0 = Kind::Many(BTreeMap::from([page]));
            }
        }
        let slots = match &mut self.0 {
            Kind::One(_, slots) => slots,
            Kind::Many(pages) => pages.entry(key).or_default(),
        };
        let is_new_page = slots.is_empty();
        let place = find(slots, partition).unwrap_or_else(|place| {
            insert(slots, place, partition, more);
            place
        });
        Some(Place { slot: slots.get_mut(place)?, is_new_page })
    }

    /// Takes the place of an offset away. Returns whether it was the last one of its page.
    pub(super) fn remove(&mut self, topic: u32, partition: i32) -> bool {
        let key = PageKey::of(topic, partition);
        let Some(slots) = self.slots_mut(key) else { return false };
        let Ok(place) = find(slots, partition) else { return false };
        slots.remove(place);
        let is_page_gone = slots.is_empty();
        if is_page_gone {
            match &mut self.0 {
                Kind::One(_, slots) => *slots = Vec::new(),
                Kind::Many(pages) => _ = pages.remove(&key),
            }
        }
        is_page_gone
    }

    /// All with the numbers of their topics, in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &Slot)> {
        let (one, many) = match &self.0 {
            Kind::One(key, slots) => (Some((key, slots)), None),
            Kind::Many(pages) => (None, Some(pages.iter())),
        };
        let pages = one.into_iter().chain(many.into_iter().flatten());
        pages.flat_map(|(key, slots)| slots.iter().map(|slot| (key.topic, slot)))
    }

    /// Gives back the room for offsets that may come.
    pub(super) fn shrink(&mut self) {
        match &mut self.0 {
            Kind::One(_, slots) => slots.shrink_to_fit(),
            Kind::Many(pages) => pages.values_mut().for_each(Vec::shrink_to_fit),
        }
    }
}

#[cold]
fn insert(slots: &mut Vec<Slot>, place: usize, partition: i32, more: usize) {
    if slots.len() == slots.capacity() {
        slots.reserve_exact(more.min(1 << PAGE_BITS).max(slots.len() / 8 + 1));
    }
    slots.insert(place, Slot::gone(partition));
}

/// The offset of a partition, if this page has one.
#[inline]
pub(super) fn live_in(page: &mut [Slot], partition: i32) -> Option<&mut Slot> {
    page.get_mut(find(page, partition).ok()?).filter(|slot| !slot.is_gone())
}

/// The place of a partition in its page, or where it belongs. Without gaps that is its number.
#[inline]
fn find(slots: &[Slot], partition: i32) -> Result<usize, usize> {
    let guess = (partition & ((1 << PAGE_BITS) - 1)).cast_unsigned() as usize;
    match slots.get(guess) {
        Some(slot) if slot.partition == partition => Ok(guess),
        None if slots.last().is_none_or(|last| last.partition < partition) => Err(slots.len()),
        _ => slots.binary_search_by_key(&partition, |slot| slot.partition),
    }
}
