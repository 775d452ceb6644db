//! The places of writes and completions that are under way.

use alloc::vec::Vec;

/// Things that come and go, each under a ticket of its own.
///
/// The place of a thing that has gone keeps its value until the next one comes, which is written over it. So things are large
/// and never moved.
#[derive(Clone, Debug)]
pub(super) struct Slots<T> {
    slots: Vec<Slot<T>>,
    free: Vec<u32>,
}

#[derive(Clone, Debug)]
struct Slot<T> {
    /// How often a thing has come here or gone: odd while there is one.
    generation: u32,
    it: T,
}

/// Names a thing in [`Slots`]. Once that has gone, the ticket finds nothing: it is given again after 2^31 others had the same
/// place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Key {
    place: u32,
    generation: u32,
}

impl<T: Default> Slots<T> {
    pub(super) const fn new() -> Self {
        Self { slots: Vec::new(), free: Vec::new() }
    }

    /// A new thing, which `write` sets: it finds the default, or what was in this place before.
    #[inline]
    pub(super) fn insert(&mut self, write: impl FnOnce(&mut T)) -> Key {
        let place = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot { generation: 0, it: T::default() });
            u32::try_from(self.slots.len() - 1).unwrap_or(u32::MAX)
        });
        let Some(slot) = self.slots.get_mut(place as usize) else {
            return Key { place, generation: 0 };
        };
        write(&mut slot.it);
        slot.generation = slot.generation.wrapping_add(1);
        Key { place, generation: slot.generation }
    }

    #[inline]
    pub(super) fn get(&self, key: Key) -> Option<&T> {
        let slot = self.slots.get(key.place as usize)?;
        if slot.generation == key.generation { Some(&slot.it) } else { None }
    }

    #[inline]
    pub(super) fn get_mut(&mut self, key: Key) -> Option<&mut T> {
        let slot = self.slots.get_mut(key.place as usize)?;
        if slot.generation == key.generation { Some(&mut slot.it) } else { None }
    }

    /// The thing goes. Returns it where it stands, for the caller to take what it needs.
    #[inline]
    pub(super) fn remove(&mut self, key: Key) -> Option<&mut T> {
        let slot = self.slots.get_mut(key.place as usize)?;
        if slot.generation != key.generation {
            return None;
        }
        slot.generation = slot.generation.wrapping_add(1);
        self.free.push(key.place);
        Some(&mut slot.it)
    }

    /// The tickets of all that is here, in the order of their places.
    pub(super) fn keys(&self) -> impl Iterator<Item = Key> {
        let taken = (0..).zip(&self.slots).filter(|(_, slot)| slot.generation % 2 == 1);
        taken.map(|(place, slot)| Key { place, generation: slot.generation })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ticket_of_what_has_gone_finds_nothing() {
        let mut slots = Slots::new();
        let insert = |slots: &mut Slots<&str>, name| slots.insert(|it| *it = name);
        let (one, other) = (insert(&mut slots, "one"), insert(&mut slots, "other"));
        assert_eq!(slots.remove(one).copied(), Some("one"));
        assert_eq!(slots.remove(one), None);
        let next = insert(&mut slots, "next");
        assert_eq!((slots.get(one), slots.get(next)), (None, Some(&"next")));
        assert_eq!(slots.get_mut(one), None);
        assert_eq!(slots.get_mut(other).copied(), Some("other"));
        assert_eq!(slots.keys().collect::<Vec<_>>(), [next, other]);
    }
}
