//! Changes of offsets that are not replicated.
//!
//! Each change leaves an entry that takes it back, until the log has replicated it. A place points to the last entry of its partition,
//! and that to the one before, so that what is replicated can be read at any time.

use super::{Key, OffsetStore, SOON};
use crate::group::offsets::pages::Slot;

/// What a change has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum What {
    Committed,
    Removed,
    /// The offset that this producer has staged.
    Staged(i64),
    /// Whether the group was known.
    Known(bool),
}

/// What takes a change back. `before` comes first, so that it is copied in aligned pieces.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub(super) struct Change {
    before: Slot,
    group: u32,
    topic: u32,
    what: What,
}

impl Change {
    pub(super) const fn new(key: Key, what: What, before: Slot) -> Self {
        Self { group: key.group, topic: key.topic, what, before }
    }

    const fn key(&self) -> Key {
        Key { group: self.group, topic: self.topic, partition: self.before.partition }
    }
}

/// Changes of the store that belong together. They count until they are taken back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OffsetChanges {
    start: u32,
    end: u32,
}

impl OffsetChanges {
    /// Earlier and later changes as one.
    #[inline]
    pub(in crate::group) fn join(earlier: Option<Self>, later: Option<Self>) -> Option<Self> {
        match (earlier, later) {
            (Some(Self { start, .. }), Some(Self { end, .. })) => Some(Self { start, end }),
            _ => earlier.or(later),
        }
    }
}

impl OffsetStore {
    /// The number of the next change.
    pub(super) fn position(&self) -> u32 {
        // Each change takes more bytes than 2^32 of them would leave.
        self.first.wrapping_add(u32::try_from(self.changes.len()).unwrap_or(u32::MAX))
    }

    /// The start of changes that belong together.
    pub(in crate::group) fn start(&self) -> OffsetChanges {
        OffsetChanges { start: self.position(), end: self.position() }
    }

    /// The changes since their [start](Self::start), if there are any.
    pub(in crate::group) fn since(&self, start: OffsetChanges) -> Option<OffsetChanges> {
        let changes = OffsetChanges { end: self.position(), ..start };
        (changes.start != changes.end).then_some(changes)
    }

    /// Takes back changes, and all later ones.
    pub(in crate::group) fn take_back(&mut self, changes: OffsetChanges) {
        let left = changes.start.wrapping_sub(self.first) as usize;
        while self.changes.len() > left
            && let Some(change) = self.changes.pop_back()
        {
            let (key, before) = (change.key(), change.before);
            match change.what {
                What::Committed | What::Removed => self.put_back(key, before),
                What::Staged(producer_id) => {
                    let after = self.put_staged(producer_id, key, before);
                    self.details.release(after.detail);
                    self.let_go(key);
                }
                What::Known(was_known) => {
                    if let Some(group) = self.groups.get_mut(key.group) {
                        group.is_known = was_known;
                        group.held -= 1;
                        if was_known && group.offsets == 0 {
                            self.look_at(key.group, SOON);
                        }
                    }
                    self.settle(key.group);
                }
            }
        }
    }

    fn put_back(&mut self, key: Key, before: Slot) {
        let has_place =
            !before.is_gone() || self.change_of(&before, key, self.changes.len()).is_some();
        let Some(group) = self.groups.get_mut(key.group) else { return };
        let Some(place) = group.pages.place(key.topic, key.partition, 1) else { return };
        let after = core::mem::replace(place.slot, before);
        let is_page_gone = !has_place && group.pages.remove(key.topic, key.partition);
        self.details.release(after.detail);
        if after.is_gone() != before.is_gone() {
            self.count(key.group, before.is_gone());
        }
        self.look_at(key.group, self.due_at(&before));
        if is_page_gone {
            self.let_go_topic(key.topic);
            self.settle(key.group);
        }
    }

    /// Changes, and all before them, are replicated: they are not taken back any more.
    #[inline]
    pub(in crate::group) fn keep(&mut self, changes: OffsetChanges) {
        let count = changes.end.wrapping_sub(self.first) as usize;
        if count > self.changes.len() {
            return;
        }
        for _ in 0..count {
            let Some(change) = self.changes.pop_front() else { return };
            self.details.release(change.before.detail);
            if change.what != What::Committed {
                self.let_go_change(change.key(), change.what, self.first);
            }
            self.first = self.first.wrapping_add(1);
        }
    }

    /// Lets go of the places and names that the change with this number has held.
    #[inline(never)]
    fn let_go_change(&mut self, key: Key, what: What, position: u32) {
        match what {
            What::Committed => {}
            What::Removed => self.clear_place(key, position),
            What::Staged(_) => self.let_go(key),
            What::Known(_) => {
                if let Some(group) = self.groups.get_mut(key.group) {
                    group.held -= 1;
                }
                self.settle(key.group);
            }
        }
    }

    /// Gives up the place of an offset that is gone for good.
    fn clear_place(&mut self, key: Key, position: u32) {
        let Some(group) = self.groups.get_mut(key.group) else { return };
        let place = group.pages.get(key.topic, key.partition);
        if place.is_some_and(|slot| slot.is_gone() && slot.change == position)
            && group.pages.remove(key.topic, key.partition)
        {
            self.let_go_topic(key.topic);
            self.settle(key.group);
        }
    }

    /// Which change, before that with the number `below`, has left a partition as it is in `slot`.
    fn change_of(&self, slot: &Slot, key: Key, below: usize) -> Option<usize> {
        let index = slot.change.wrapping_sub(self.first) as usize;
        let change = self.changes.get(index).filter(|_| index < below)?;
        let is_it = change.key() == key && matches!(change.what, What::Committed | What::Removed);
        is_it.then_some(index)
    }

    /// What of a place is replicated. O(changes of the partition that are not).
    pub(in crate::group::offsets) fn replicated<'a>(
        &'a self,
        key: Key,
        mut slot: &'a Slot,
    ) -> Option<&'a Slot> {
        let mut below = self.changes.len();
        while let Some(index) = self.change_of(slot, key, below) {
            slot = &self.changes.get(index)?.before;
            below = index;
        }
        (!slot.is_gone()).then_some(slot)
    }

    /// Everything that has changed is in the log, and is not taken back any more.
    pub(in crate::group) fn keep_all(&mut self) {
        self.keep(OffsetChanges { start: self.first, end: self.position() });
    }
}
