//! One indexed table: things with numbers, found by a hash of what tells them apart.
//!
//! [`Index`] finds numbers by hashes. [`Slab`] and [`Pages`] keep things by number. [`Registry`] is a
//! whole table, of things with distinct names.

use alloc::vec;
use alloc::vec::Vec;
use core::hash::{BuildHasher, Hash, Hasher};
use core::marker::PhantomData;
use core::mem;

use foldhash::fast::FixedState;

/// Numbers by the hashes of the things that they stand for.
///
/// Open addressing with linear probing. A look-up among many usually reads one cache line: hash and
/// number lie together, and a thing is looked at only if its whole hash is right. Places are in the
/// order of their hashes, so that a table grows by copying from front to back.
#[derive(Clone, Debug, Default)]
pub(crate) struct Index {
    places: Vec<Place>,
    len: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C, align(8))]
struct Place {
    hash: u32,
    number: u32,
}

/// A place without a number.
const FREE: Place = Place { hash: 0, number: u32::MAX };

/// The fewest places of an index that is not empty.
const LEAST: usize = 8;

impl Index {
    /// An index for that many numbers.
    pub(crate) fn with_capacity(numbers: usize) -> Self {
        let places = if numbers == 0 { 0 } else { (numbers + numbers / 2).max(LEAST) };
        Self { places: vec![FREE; places], len: 0 }
    }

    /// The part of a hash that an index goes by.
    #[inline]
    pub(crate) fn hash(hasher: &FixedState, it: impl Hash) -> u32 {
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
    pub(crate) fn find(&self, hash: u32, is_it: impl FnMut(u32) -> bool) -> Option<u32> {
        self.place_of(hash, is_it).map(|(_, number)| number)
    }

    /// The first number with this hash that `is_it`, and its place.
    #[inline(always)]
    fn place_of(&self, hash: u32, mut is_it: impl FnMut(u32) -> bool) -> Option<(usize, u32)> {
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
    pub(crate) fn insert(&mut self, hash: u32, number: u32) {
        if 4 * self.len >= 3 * self.places.len() {
            self.grow();
        }
        self.put(Place { hash, number });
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
    fn put(&mut self, place: Place) {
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
    pub(crate) fn renumber(&mut self, hash: u32, from: u32, to: u32) {
        if let Some((at, _)) = self.place_of(hash, |number| number == from) {
            self.set(at, Place { hash, number: to });
        }
    }

    /// Removes a number, if it is there.
    pub(crate) fn remove(&mut self, hash: u32, number: u32) {
        let Some((mut gap, _)) = self.place_of(hash, |it| it == number) else { return };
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

    fn set(&mut self, at: usize, place: Place) {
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
pub(crate) struct Pages<T> {
    pages: Vec<Vec<T>>,
}

impl<T: Copy> Pages<T> {
    pub(crate) fn with_capacity(elements: usize) -> Self {
        let full = elements / PAGE;
        let mut pages: Vec<_> = (0..full).map(|_| Vec::with_capacity(PAGE)).collect();
        if !elements.is_multiple_of(PAGE) {
            pages.push(Vec::with_capacity(elements % PAGE));
        }
        Self { pages }
    }

    #[inline]
    pub(crate) fn get(&self, at: usize) -> Option<&T> {
        self.pages.get(at / PAGE)?.get(at % PAGE)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, at: usize) -> Option<&mut T> {
        self.pages.get_mut(at / PAGE)?.get_mut(at % PAGE)
    }

    /// Appends an element behind the `len` that there are.
    #[inline]
    pub(crate) fn push(&mut self, len: usize, element: T) {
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
    pub(crate) fn truncate(&mut self, len: usize) {
        self.pages.truncate(len.div_ceil(PAGE));
        if let Some(page) = self.pages.get_mut(len / PAGE) {
            page.truncate(len % PAGE);
        }
    }
}

/// How many things a slab has at most that doubles its memory when it is full.
const DOUBLED: usize = 1024;

/// Things, each with a number that stays while it is here and is given to another one later.
#[derive(Clone, Debug)]
pub(crate) struct Slab<T> {
    slots: Vec<Option<T>>,
    free: Vec<u32>,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Self { slots: Vec::new(), free: Vec::new() }
    }
}

impl<T> Slab<T> {
    #[inline]
    pub(crate) fn get(&self, number: u32) -> Option<&T> {
        self.slots.get(number as usize)?.as_ref()
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, number: u32) -> Option<&mut T> {
        self.slots.get_mut(number as usize)?.as_mut()
    }

    /// Takes a thing in. Returns its number.
    pub(crate) fn insert(&mut self, thing: T) -> u32 {
        let number = self.free.pop().unwrap_or_else(|| {
            if self.slots.is_empty() {
                // Many hold one thing for ever, as groups of one member do.
                self.slots.reserve_exact(1);
            } else if self.slots.len() == self.slots.capacity() && self.slots.len() >= DOUBLED {
                // Doubling would leave up to half of it unused.
                self.slots.reserve_exact(self.slots.len() / 8);
            }
            self.slots.push(None);
            // So many things take more memory than there is.
            u32::try_from(self.slots.len() - 1).unwrap_or(u32::MAX)
        });
        if let Some(slot) = self.slots.get_mut(number as usize) {
            *slot = Some(thing);
        }
        number
    }

    /// Puts back what was removed, under the number that it had. Returns whether the number is free.
    fn put_back(&mut self, number: u32, thing: T) -> bool {
        let Some(place) = self.free.iter().rposition(|&free| free == number) else { return false };
        self.free.remove(place);
        if let Some(slot) = self.slots.get_mut(number as usize) {
            *slot = Some(thing);
        }
        true
    }

    pub(crate) fn remove(&mut self, number: u32) -> Option<T> {
        let thing = self.slots.get_mut(number as usize)?.take()?;
        self.free.push(number);
        Some(thing)
    }

    /// How many numbers have been given, those that are free included.
    pub(crate) const fn numbers(&self) -> usize {
        self.slots.len()
    }

    /// All, in the order of their numbers.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.slots.iter().flatten()
    }

    /// All with their numbers, in their order.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (u32, &mut T)> {
        (0..).zip(&mut self.slots).filter_map(|(number, slot)| Some((number, slot.as_mut()?)))
    }
}

/// What is kept in a [`Registry`]. Names are text, or bytes that may be something else.
pub(crate) trait Named<N: ?Sized = str> {
    /// The name, which does not change.
    fn name(&self) -> &N;
}

/// A name is all that is hashed, so that it needs no mark of its end.
#[inline]
fn hash_name(hasher: &FixedState, name: &[u8]) -> u32 {
    struct Alone<'a>(&'a [u8]);

    impl Hash for Alone<'_> {
        #[inline]
        fn hash<H: Hasher>(&self, state: &mut H) {
            state.write(self.0);
        }
    }

    Index::hash(hasher, Alone(name))
}

/// Whether two names are equal. Those of usual lengths are compared as two pieces that overlap, without a call of `memcmp`.
#[inline(always)]
pub(crate) fn is_same_name<N: AsRef<[u8]> + ?Sized>(one: &N, other: &N) -> bool {
    #[inline(always)]
    fn have_same_ends<const BYTES: usize>(one: &[u8], other: &[u8]) -> bool {
        one.first_chunk::<BYTES>() == other.first_chunk()
            && one.last_chunk::<BYTES>() == other.last_chunk()
    }

    let (one, other) = (one.as_ref(), other.as_ref());
    match one.len() {
        length if length != other.len() => false,
        65.. => one == other,
        33.. => have_same_ends::<32>(one, other),
        17.. => have_same_ends::<16>(one, other),
        8.. => have_same_ends::<8>(one, other),
        4.. => have_same_ends::<4>(one, other),
        _ => one == other,
    }
}

/// Up to so many things are found by looking at each, which takes less time and room than an index.
const FEW: usize = 4;

/// Things with distinct names, each with a number as in a [`Slab`].
#[derive(Debug)]
pub(crate) struct Registry<T, N: ?Sized = str> {
    things: Slab<T>,
    /// Empty until there are more than a [few](FEW).
    index: Index,
    hasher: FixedState,
    names: PhantomData<fn(&N)>,
}

impl<T: Clone, N: ?Sized> Clone for Registry<T, N> {
    fn clone(&self) -> Self {
        Self {
            things: self.things.clone(),
            index: self.index.clone(),
            hasher: self.hasher.clone(),
            names: PhantomData,
        }
    }
}

impl<T: Named<N>, N: AsRef<[u8]> + ?Sized> Registry<T, N> {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            things: Slab::default(),
            index: Index::default(),
            hasher: FixedState::with_seed(seed),
            names: PhantomData,
        }
    }

    pub(crate) const fn len(&self) -> usize {
        self.things.slots.len() - self.things.free.len()
    }

    /// The memory of the table, without what its entries keep on the heap. O(1).
    pub(crate) const fn table_bytes(&self) -> usize {
        self.things.slots.capacity() * size_of::<Option<T>>()
            + self.things.free.capacity() * size_of::<u32>()
            + self.index.places.capacity() * size_of::<Place>()
    }

    /// The part of [`table_bytes`](Self::table_bytes) that its entries use.
    pub(crate) const fn used_bytes(&self) -> usize {
        self.len() * size_of::<Option<T>>()
    }

    /// The rest, which later entries will use.
    pub(crate) const fn spare_bytes(&self) -> usize {
        self.table_bytes() - self.used_bytes()
    }

    const fn is_indexed(&self) -> bool {
        self.things.numbers() > FEW
    }

    #[inline]
    pub(crate) fn get(&self, number: u32) -> Option<&T> {
        self.things.get(number)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, number: u32) -> Option<&mut T> {
        self.things.get_mut(number)
    }

    /// The number of the thing with this name.
    #[inline]
    pub(crate) fn find(&self, name: &N) -> Option<u32> {
        self.find_hashed(self.hash(name), name)
    }

    /// The thing with this name, and its number.
    #[inline(always)]
    pub(crate) fn find_mut(&mut self, name: &N) -> Option<(u32, &mut T)> {
        let number = self.find(name)?;
        Some((number, self.get_mut(number)?))
    }

    /// The hash by which a name is indexed, if names are.
    #[inline]
    fn hash(&self, name: &N) -> Option<u32> {
        self.is_indexed().then(|| hash_name(&self.hasher, name.as_ref()))
    }

    /// Whether the thing with this number has this name.
    #[inline(always)]
    pub(crate) fn is_named(&self, number: u32, name: &N) -> bool {
        match self.get(number) {
            Some(it) => is_same_name(it.name(), name),
            None => false,
        }
    }

    #[inline(always)]
    fn find_hashed(&self, hash: Option<u32>, name: &N) -> Option<u32> {
        if let Some(hash) = hash {
            return self.index.find(
                hash,
                #[inline(always)]
                |number| self.is_named(number, name),
            );
        }
        for (slot, number) in self.things.slots.iter().zip(0..) {
            if let Some(it) = slot
                && is_same_name(it.name(), name)
            {
                return Some(number);
            }
        }
        None
    }

    /// The number of the thing with this name, which is made if it is not here.
    #[inline]
    pub(crate) fn find_or_insert(&mut self, name: &N, make: impl FnOnce() -> T) -> u32 {
        let hash = self.hash(name);
        self.find_hashed(hash, name).unwrap_or_else(|| self.insert(hash, make()))
    }

    #[inline(never)]
    fn insert(&mut self, hash: Option<u32>, it: T) -> u32 {
        let number = self.things.insert(it);
        if let Some(hash) = hash {
            self.index.insert(hash, number);
        } else if self.is_indexed() {
            for (number, it) in self.things.iter_mut() {
                self.index.insert(hash_name(&self.hasher, it.name().as_ref()), number);
            }
        }
        number
    }

    pub(crate) fn remove(&mut self, number: u32) -> Option<T> {
        let it = self.things.remove(number)?;
        if self.is_indexed() {
            self.index.remove(hash_name(&self.hasher, it.name().as_ref()), number);
        }
        Some(it)
    }

    /// Puts back what was removed, under the number that it had. Does nothing if the number is taken.
    pub(crate) fn put_back(&mut self, number: u32, it: T) {
        let hash = hash_name(&self.hasher, it.name().as_ref());
        if self.things.put_back(number, it) && self.is_indexed() {
            self.index.insert(hash, number);
        }
    }

    /// No number is as high as this.
    pub(crate) fn end(&self) -> u32 {
        u32::try_from(self.things.numbers()).unwrap_or(u32::MAX)
    }

    /// All, in the order of their numbers.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.things.iter()
    }

    /// All with their numbers, in their order.
    pub(crate) fn numbered(&self) -> impl Iterator<Item = (u32, &T)> {
        (0..).zip(&self.things.slots).filter_map(|(number, slot)| Some((number, slot.as_ref()?)))
    }

    /// All with their numbers, in their order.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (u32, &mut T)> {
        self.things.iter_mut()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;
    use alloc::format;
    use alloc::string::String;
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

    #[test]
    fn names_of_any_length_differ_in_any_byte() {
        for length in 0..80 {
            let name = vec![b'a'; length];
            assert!(is_same_name(&name, &name.clone()));
            assert!(!is_same_name(&name, &vec![b'a'; length + 1]));
            for place in 0..length {
                let mut other = name.clone();
                other[place] = b'b';
                assert!(!is_same_name(&name, &other), "byte {place} of {length}");
            }
        }
    }

    impl Named for String {
        fn name(&self) -> &str {
            self
        }
    }

    #[test]
    fn numbers_stay_and_are_given_again() {
        let mut registry = Registry::new(3);
        let insert = |registry: &mut Registry<String>, name: &str| {
            registry.find_or_insert(name, || name.into())
        };
        let names: Vec<String> = (0..100).map(|at| format!("name {at}")).collect();
        for (number, name) in (0..).zip(&names) {
            assert_eq!(insert(&mut registry, name), number);
        }
        assert_eq!(registry.remove(7).as_deref(), Some("name 7"));
        assert_eq!(registry.remove(7), None);
        assert_eq!((registry.find("name 7"), registry.get(7)), (None, None));
        assert_eq!((registry.len(), registry.iter().count()), (99, 99));
        assert_eq!(insert(&mut registry, "another"), 7);
        assert_eq!(insert(&mut registry, "another"), 7);
        for (number, name) in (0..).zip(&names).filter(|(number, _)| *number != 7) {
            assert_eq!(registry.find(name), Some(number));
        }
        assert_eq!(
            registry.iter_mut().nth(7).map(|(number, name)| (number, name.as_str())),
            Some((7, "another"))
        );

        let (first, second) = (registry.remove(3), registry.remove(5));
        registry.put_back(3, first.unwrap());
        registry.put_back(3, second.unwrap());
        assert_eq!((registry.find("name 3"), registry.find("name 5")), (Some(3), None));
        assert_eq!(insert(&mut registry, "one more"), 5);
    }
}
