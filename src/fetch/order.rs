//! The order in which a session's partitions are fetched. A partition is identified by its slot,
//! which is its index in the session's partition table.

use alloc::vec::Vec;
use core::ops::Range;

use super::read::Slot;
use super::table::{NIL, as_u32};

/// An ordered list of slots. A removal leaves a hole, so that other slots keep their positions.
///
/// Partitions are removed anywhere and appended at the end. Partitions that are served round-robin
/// are removed from the front, where holes cost nothing.
#[derive(Clone, Debug)]
pub(super) struct PartitionOrder {
    slots: Vec<u32>,
    /// The number of holes before the first slot.
    leading_holes: usize,
    /// The position of `slots[0]`. Positions wrap around.
    first_position: u32,
}

/// The number of holes that is tolerated regardless of the number of slots.
const TOLERATED_HOLES: usize = 16;

impl PartitionOrder {
    pub(super) fn with_capacity(slots: usize) -> Self {
        Self { slots: Vec::with_capacity(slots), leading_holes: 0, first_position: 0 }
    }

    /// Reserves capacity for this many slots in an empty order.
    pub(super) fn reserve(&mut self, slots: usize) {
        self.slots.reserve_exact(slots);
    }

    /// The allocated size in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.slots.capacity() * size_of::<u32>()
    }

    /// Appends a slot. Returns its position.
    #[inline]
    pub(super) fn push(&mut self, slot: Slot) -> u32 {
        let position = self.next_position();
        self.slots.push(slot.0);
        position
    }

    /// Appends slots.
    pub(super) fn extend(&mut self, slots: Range<u32>) {
        self.slots.extend(slots);
    }

    /// The position of the next slot that is appended.
    #[inline]
    pub(super) const fn next_position(&self) -> u32 {
        self.first_position.wrapping_add(as_u32(self.slots.len()))
    }

    /// How far from the front a position is, counting holes.
    #[inline]
    pub(super) const fn distance_from_front(&self, position: u32) -> u32 {
        position.wrapping_sub(self.first_position)
    }

    /// Leaves a hole at a position.
    #[inline]
    pub(super) fn remove(&mut self, position: u32) {
        let distance = self.distance_from_front(position) as usize;
        if distance == self.leading_holes {
            self.leading_holes += 1;
        } else if let Some(slot) = self.slots.get_mut(distance) {
            *slot = NIL;
            return;
        }
        while self.slots.get(self.leading_holes) == Some(&NIL) {
            self.leading_holes += 1;
        }
    }

    /// Removes the holes if they outnumber the `live_count` slots. Calls `on_moved` with each slot
    /// whose position may have changed, and its new position. Amortised O(1) per removal.
    pub(super) fn remove_holes(&mut self, live_count: usize, mut on_moved: impl FnMut(Slot, u32)) {
        if self.slots.len() <= 2 * live_count + TOLERATED_HOLES {
            return;
        }
        self.slots.drain(..self.leading_holes);
        self.first_position = self.first_position.wrapping_add(as_u32(self.leading_holes));
        self.leading_holes = 0;
        if self.slots.len() == live_count {
            return;
        }
        let mut position = self.first_position;
        self.slots.retain(|&slot| {
            if slot == NIL {
                return false;
            }
            on_moved(Slot(slot), position);
            position = position.wrapping_add(1);
            true
        });
    }

    /// Removes all slots.
    pub(super) fn clear(&mut self) {
        self.slots.clear();
        self.leading_holes = 0;
        self.first_position = 0;
    }

    /// The slots in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = Slot> {
        self.as_slice().iter().filter(|&&slot| slot != NIL).map(|&slot| Slot(slot))
    }

    /// The slots in order, with holes that are [`NIL`].
    pub(super) fn as_slice(&self) -> &[u32] {
        self.slots.get(self.leading_holes..).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn slots_keep_their_order_through_removals_and_compaction(
            first_position: u32,
            operations in proptest::collection::vec((0_u8..8, any::<usize>()), 1..200),
        ) {
            let mut order = PartitionOrder { slots: Vec::new(), leading_holes: 0, first_position };
            let mut positions = BTreeMap::new();
            let mut model: Vec<u32> = Vec::new();
            for (next, (operation, choice)) in (0_u32..).zip(operations) {
                let at = choice.checked_rem(model.len());
                match (operation, at) {
                    (0..3, _) => {
                        model.push(next);
                        prop_assert_eq!(order.next_position(), order.push(Slot(next)));
                        positions.insert(next, order.next_position().wrapping_sub(1));
                    }
                    (3..5, Some(at)) => {
                        order.remove(positions.remove(&model.remove(at)).unwrap());
                    }
                    (5..7, Some(at)) => {
                        let slot = model.remove(at);
                        model.push(slot);
                        let position = order.push(Slot(slot));
                        order.remove(positions.insert(slot, position).unwrap());
                    }
                    _ => {
                        let holes = order.slots.len() - model.len();
                        order.remove_holes(model.len(), |slot, position| {
                            positions.insert(slot.0, position);
                        });
                        let kept = if holes > model.len() + TOLERATED_HOLES { 0 } else { holes };
                        prop_assert_eq!(order.slots.len(), model.len() + kept);
                    }
                }
                let slots: Vec<u32> = order.iter().map(|slot| slot.0).collect();
                prop_assert_eq!(&slots, &model);
                prop_assert!(model.is_sorted_by_key(|slot| order.distance_from_front(positions[slot])));
            }
        }
    }
}
