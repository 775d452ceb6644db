//! The storage under the table of producers, where each append costs the cache lines that it reads:
//! an [`Index`] from hashes to slots, and [`Pages`] of entries.

use alloc::vec;
use alloc::vec::Vec;
use core::hash::{BuildHasher, Hash};
use core::mem;

use foldhash::fast::FixedState;

/// Numbers by the hashes of the things that they stand for.
///
/// Open addressing with linear probing. A look-up among many usually reads one cache line: hash and
/// number lie together, and a thing is looked at only if its whole hash is right. Places are in the
/// order of their hashes, so that a table grows by copying from front to back.
#[derive(Clone, Debug, Default)]
pub(super) struct Index {
    places: Vec<Position>,
    len: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C, align(8))]
struct Position {
    hash: u32,
    number: u32,
}

/// A place without a number.
const FREE: Position = Position { hash: 0, number: u32::MAX };

/// The fewest places of an index that is not empty.
const LEAST: usize = 8;

impl Index {
    /// An index for that many numbers.
    pub(super) fn with_capacity(numbers: usize) -> Self {
        let places = if numbers == 0 { 0 } else { (numbers + numbers / 2).max(LEAST) };
        Self { places: vec![FREE; places], len: 0 }
    }

    /// The part of a hash that an index goes by.
    #[inline]
    pub(super) fn hash(hasher: &FixedState, it: impl Hash) -> u32 {
        u32::try_from(hasher.hash_one(it) >> u32::BITS).unwrap_or_default()
    }

    /// Where the search for a hash starts.
    #[inline]
    fn home(&self, hash: u32) -> usize {
        let home = (u64::from(hash) * self.places.len() as u64) >> u32::BITS;
        usize::try_from(home).unwrap_or_default()
    }

    #[inline]
    const fn after(&self, at: usize) -> usize {
        if at + 1 == self.places.len() { 0 } else { at + 1 }
    }

    /// The first number with this hash that `is_it`.
    #[inline]
    pub(super) fn find(&self, hash: u32, is_it: impl FnMut(u32) -> bool) -> Option<u32> {
        self.position_of(hash, is_it).map(|(_, number)| number)
    }

    /// The first number with this hash that `is_it`, and its place.
    #[inline(always)]
    fn position_of(&self, hash: u32, mut is_it: impl FnMut(u32) -> bool) -> Option<(usize, u32)> {
        let mut at = self.home(hash);
        // Ends, as a quarter of the places is free.
        loop {
            let place = self.places.get(at)?;
            if place.number == FREE.number {
                return None;
            }
            if place.hash == hash && is_it(place.number) {
                return Some((at, place.number));
            }
            at = self.after(at);
        }
    }

    /// Adds a number that is not there: below 2^32 - 1, as more things would not fit into memory.
    #[inline]
    pub(super) fn insert(&mut self, hash: u32, number: u32) {
        if 4 * self.len >= 3 * self.places.len() {
            self.grow();
        }
        self.put(Position { hash, number });
        self.len += 1;
    }

    #[cold]
    fn grow(&mut self) {
        let places = vec![FREE; (self.places.len() / 2 * 3).max(LEAST)];
        for place in mem::replace(&mut self.places, places) {
            if place.number != FREE.number {
                self.put(place);
            }
        }
    }

    #[inline]
    fn put(&mut self, place: Position) {
        let mut at = self.home(place.hash);
        while let Some(other) = self.places.get_mut(at) {
            if other.number == FREE.number {
                *other = place;
                return;
            }
            at = self.after(at);
        }
    }

    /// Gives a thing another number.
    pub(super) fn renumber(&mut self, hash: u32, from: u32, to: u32) {
        if let Some((at, _)) = self.position_of(hash, |number| number == from) {
            self.set(at, Position { hash, number: to });
        }
    }

    /// Removes a number, if it is there.
    pub(super) fn remove(&mut self, hash: u32, number: u32) {
        let Some((mut gap, _)) = self.position_of(hash, |it| it == number) else { return };
        self.len -= 1;
        let mut at = self.after(gap);
        while let Some(&place) = self.places.get(at).filter(|place| place.number != FREE.number) {
            // What lies behind the gap moves into it, unless its search starts behind the gap.
            if self.distance(self.home(place.hash), at) >= self.distance(gap, at) {
                self.set(gap, place);
                gap = at;
            }
            at = self.after(at);
        }
        self.set(gap, FREE);
    }

    fn set(&mut self, at: usize, place: Position) {
        if let Some(it) = self.places.get_mut(at) {
            *it = place;
        }
    }

    /// How many steps a search takes from one place to another.
    const fn distance(&self, from: usize, to: usize) -> usize {
        if from <= to { to - from } else { to + self.places.len() - from }
    }
}

/// How many elements a page has. A power of two.
const PAGE: usize = 4096;

/// Elements by number, from 0 up, in pages: they grow without copying what they hold.
///
/// A vector that doubles wastes up to half of its memory; this one wastes at most an eighth, or
/// four elements.
#[derive(Clone, Debug)]
pub(super) struct Pages<T> {
    pages: Vec<Vec<T>>,
}

impl<T: Copy> Pages<T> {
    pub(super) fn with_capacity(elements: usize) -> Self {
        let full = elements / PAGE;
        let mut pages: Vec<_> = (0..full).map(|_| Vec::with_capacity(PAGE)).collect();
        if !elements.is_multiple_of(PAGE) {
            pages.push(Vec::with_capacity(elements % PAGE));
        }
        Self { pages }
    }

    #[inline]
    pub(super) fn get(&self, at: usize) -> Option<&T> {
        self.pages.get(at / PAGE)?.get(at % PAGE)
    }

    #[inline]
    pub(super) fn get_mut(&mut self, at: usize) -> Option<&mut T> {
        self.pages.get_mut(at / PAGE)?.get_mut(at % PAGE)
    }

    /// Appends an element behind the `len` that there are.
    #[inline]
    pub(super) fn push(&mut self, len: usize, element: T) {
        let page = len / PAGE;
        if page == self.pages.len() {
            self.pages.push(Vec::new());
        }
        if let Some(page) = self.pages.get_mut(page) {
            if page.len() == page.capacity() {
                page.reserve_exact((len / 8).clamp(4, PAGE - page.len()));
            }
            page.push(element);
        }
    }

    /// Drops all elements from number `len` on, and the pages that are then empty.
    pub(super) fn truncate(&mut self, len: usize) {
        self.pages.truncate(len.div_ceil(PAGE));
        if let Some(page) = self.pages.get_mut(len / PAGE) {
            page.truncate(len % PAGE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;
    use proptest::prelude::*;

    proptest! {
        /// Hashes of few values, so that they collide, at both ends of the range, so that searches
        /// go around.
        #[test]
        fn an_index_does_what_a_map_does(
            steps in prop::collection::vec((0_u32..3, any::<bool>(), 0_u32..40), 0..300),
        ) {
            let hash_of = |number: u32| match number % 5 {
                0 => u32::MAX - number / 10,
                1 => number / 10,
                _ => number.wrapping_mul(0x9e37_79b9),
            };
            let (mut index, mut map) = (Index::default(), BTreeMap::new());
            for (step, is_high, number) in steps {
                let number = if is_high { number + 1000 } else { number };
                let hash = hash_of(number % 1000);
                match step {
                    0 => {
                        index.remove(hash, number);
                        map.remove(&number);
                    }
                    1 if map.contains_key(&number) => {
                        let other = (number + 1000) % 2000;
                        if !map.contains_key(&other) {
                            index.renumber(hash, number, other);
                            map.remove(&number);
                            map.insert(other, hash);
                        }
                    }
                    _ if !map.contains_key(&number) => {
                        index.insert(hash, number);
                        map.insert(number, hash);
                    }
                    _ => {}
                }
                prop_assert_eq!(index.len, map.len());
                for number in (0..40).chain(1000..1040) {
                    let found = index.find(hash_of(number % 1000), |it| it == number);
                    prop_assert_eq!(found, map.get(&number).map(|_| number));
                }
            }
        }
    }
}
