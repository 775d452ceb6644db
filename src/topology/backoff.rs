//! Backoff windows, in which a group is not asked for its description, or converted, again.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::config::BackoffConfig;
use crate::random::Random;
use crate::time::Monotonic;

/// A backoff period in which members of a group are not asked for its description, or in which the
/// group is not converted. Kafka: `StreamsGroupTopologyDescriptionBackoff`.
///
/// Windows of conversions have the epoch -2, which is "uncertain" in records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[allow(clippy::exhaustive_structs, reason = "the whole of it, for hosts that keep it elsewhere")]
pub struct BackoffWindow {
    /// The epoch whose description is not asked for.
    pub epoch: i32,
    /// The number of earlier windows of this epoch. It keeps growing when a window ends, and starts
    /// at 0 for another epoch or after the window was cleared.
    pub attempts: i32,
    /// The first moment after the window.
    pub ends: Monotonic,
}

impl BackoffWindow {
    /// Whether the window is open, and of this epoch.
    #[inline]
    pub fn is_active(&self, epoch: i32, now: Monotonic) -> bool {
        self.epoch == epoch && now < self.ends
    }

    /// The window that follows `before`: the next one of the same epoch, or the first of another.
    pub fn next(
        before: Option<&Self>,
        epoch: i32,
        config: &BackoffConfig,
        random: &mut (impl Random + ?Sized),
        now: Monotonic,
    ) -> Self {
        let attempts = match before {
            Some(window) if window.epoch == epoch => window.attempts.saturating_add(1),
            _ => 0,
        };
        let ends = now.saturating_add(i64::from(config.delay_ms(attempts, random)));
        Self { epoch, attempts, ends }
    }

    #[inline(never)]
    fn renew(
        &mut self,
        epoch: i32,
        config: &BackoffConfig,
        random: &mut (impl Random + ?Sized),
        now: Monotonic,
    ) {
        *self = Self::next(Some(self), epoch, config, random, now);
    }
}

/// The windows of all groups that have one. Other groups take no memory.
///
/// If the clock goes back, windows get longer, never shorter.
#[derive(Clone, Debug)]
pub struct Backoff {
    config: BackoffConfig,
    windows: ById<BackoffWindow>,
}

impl Backoff {
    /// No windows. Draw the seed at random, because clients choose the keys of the hash table.
    pub fn new(config: BackoffConfig, hash_seed: u64) -> Self {
        Self { config, windows: ById::new(hash_seed) }
    }

    /// The last window of a group, open or not. O(1).
    #[inline]
    pub fn get(&self, group_id: &str) -> Option<&BackoffWindow> {
        self.windows.get(group_id)
    }

    /// Whether a window of the group is open for exactly this epoch. O(1).
    #[inline]
    pub fn is_active(&self, group_id: &str, epoch: i32, now: Monotonic) -> bool {
        self.get(group_id).is_some_and(|window| window.is_active(epoch, now))
    }

    /// Opens a window unless one is open for this epoch. Returns whether it did. A window of
    /// another epoch is replaced. O(1); the first window of a group allocates.
    pub fn arm_if_not_active(
        &mut self,
        group_id: &str,
        epoch: i32,
        random: &mut (impl Random + ?Sized),
        now: Monotonic,
    ) -> bool {
        self.arm_if(|| true, group_id, epoch, random, now)
    }

    /// As [`arm_if_not_active`](Self::arm_if_not_active), if it is allowed; that is asked only when
    /// no window is in effect. Not inlined, so that what decides whether a window is looked up at
    /// all can be.
    #[inline(never)]
    pub(super) fn arm_if(
        &mut self,
        is_allowed: impl FnOnce() -> bool,
        group_id: &str,
        epoch: i32,
        random: &mut (impl Random + ?Sized),
        now: Monotonic,
    ) -> bool {
        if let Some(window) = self.windows.get_mut(group_id) {
            if window.is_active(epoch, now) || !is_allowed() {
                return false;
            }
            window.renew(epoch, &self.config, random, now);
        } else {
            if !is_allowed() {
                return false;
            }
            self.open(group_id, epoch, random, now);
        }
        true
    }

    /// Opens the next window, even if one is open for this epoch. A window of a later epoch stays.
    /// O(1); the first window of a group allocates.
    pub fn arm_or_extend(
        &mut self,
        group_id: &str,
        epoch: i32,
        random: &mut (impl Random + ?Sized),
        now: Monotonic,
    ) {
        if let Some(window) = self.windows.get_mut(group_id) {
            if window.epoch <= epoch {
                window.renew(epoch, &self.config, random, now);
            }
        } else {
            self.open(group_id, epoch, random, now);
        }
    }

    /// The first window of a group. It is not inlined, so that heartbeats in a window save no
    /// registers.
    #[inline(never)]
    fn open(
        &mut self,
        group_id: &str,
        epoch: i32,
        random: &mut (impl Random + ?Sized),
        now: Monotonic,
    ) {
        let first = BackoffWindow::next(None, epoch, &self.config, random, now);
        self.windows.insert(group_id, first);
    }

    /// Removes the window of a group if it is of exactly this epoch. O(1).
    pub fn clear(&mut self, group_id: &str, epoch: i32) {
        if self.get(group_id).is_some_and(|window| window.epoch == epoch) {
            self.windows.remove(group_id);
        }
    }

    /// Removes the window of a group. O(1).
    pub fn clear_group(&mut self, group_id: &str) {
        self.windows.remove(group_id);
    }

    /// Removes all windows, and frees their memory.
    pub fn clear_all(&mut self) {
        self.windows.clear();
    }

    /// The number of groups with a window.
    pub fn len(&self) -> usize {
        self.windows.len()
    }

    /// Whether no group has a window.
    pub fn is_empty(&self) -> bool {
        self.windows.is_empty()
    }

    /// All windows by ascending group id. O(n log n).
    pub fn export(&self) -> Vec<(Box<str>, BackoffWindow)> {
        let mut windows: Vec<_> = self.windows.iter().map(|(id, it)| (id, *it)).collect();
        windows.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        windows
    }

    /// Adds an exported window. Returns whether the group had none.
    #[allow(clippy::needless_pass_by_value, reason = "as it is exported")]
    pub fn insert(&mut self, group_id: Box<str>, window: BackoffWindow) -> bool {
        self.windows.insert(&group_id, window).is_none()
    }
}

/// Values by group id. Among many groups a look-up costs what memory it reads: that of an id of up
/// to 23 bytes, as most are, reads no more than the value's place.
#[derive(Clone, Debug)]
struct ById<V> {
    short: HashMap<ShortId, V, FixedState>,
    long: HashMap<Box<str>, V, FixedState>,
}

/// The bytes of an id, zeros behind them, and in the last byte how many they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ShortId([u64; 3]);

impl<V> ById<V> {
    fn new(hash_seed: u64) -> Self {
        let hasher = FixedState::with_seed(hash_seed);
        Self { short: HashMap::with_hasher(hasher.clone()), long: HashMap::with_hasher(hasher) }
    }

    #[inline]
    fn get(&self, id: &str) -> Option<&V> {
        // Mostly there are none, and then nothing is hashed.
        if self.is_empty() {
            return None;
        }
        match ShortId::new(id) {
            Some(short) => self.short.get(&short),
            None => self.long.get(id),
        }
    }

    #[inline]
    fn get_mut(&mut self, id: &str) -> Option<&mut V> {
        match ShortId::new(id) {
            Some(short) => self.short.get_mut(&short),
            None => self.long.get_mut(id),
        }
    }

    /// Puts a value in the place of the one that is there, which it returns.
    fn insert(&mut self, id: &str, value: V) -> Option<V> {
        match ShortId::new(id) {
            Some(short) => self.short.insert(short, value),
            None => self.long.insert(id.into(), value),
        }
    }

    fn remove(&mut self, id: &str) -> Option<V> {
        if self.is_empty() {
            return None;
        }
        match ShortId::new(id) {
            Some(short) => self.short.remove(&short),
            None => self.long.remove(id),
        }
    }

    /// Removes all, and gives their memory back.
    fn clear(&mut self) {
        self.short.clear();
        self.short.shrink_to_fit();
        self.long.clear();
        self.long.shrink_to_fit();
    }

    fn len(&self) -> usize {
        self.short.len() + self.long.len()
    }

    fn is_empty(&self) -> bool {
        self.short.is_empty() && self.long.is_empty()
    }

    /// All, in no particular order.
    fn iter(&self) -> impl Iterator<Item = (Box<str>, &V)> {
        let short = self.short.iter().map(|(id, value)| (id.text(), value));
        short.chain(self.long.iter().map(|(id, value)| (id.clone(), value)))
    }
}

impl ShortId {
    /// How many bits a byte has.
    const BYTE: usize = u8::BITS as usize;

    /// The longest of these ids.
    const LONGEST: usize = size_of::<Self>() - 1;

    /// The id, if it is short enough.
    #[inline]
    fn new(id: &str) -> Option<Self> {
        if id.len() > Self::LONGEST {
            return None;
        }
        let mut words = [0; 3];
        let (whole, rest) = id.as_bytes().as_chunks();
        let mut places = words.iter_mut();
        for (bytes, word) in whole.iter().zip(places.by_ref()) {
            *word = u64::from_le_bytes(*bytes);
        }
        if let Some(word) = places.next() {
            *word = match id.as_bytes().last_chunk() {
                // Of the last eight bytes, those that are left.
                Some(last) if !rest.is_empty() => {
                    u64::from_le_bytes(*last) >> (Self::BYTE * (size_of::<u64>() - rest.len()))
                }
                _ => rest.iter().rev().fold(0, |word, byte| word << Self::BYTE | u64::from(*byte)),
            };
        }
        let [.., last] = &mut words;
        *last |= (id.len() as u64) << (Self::BYTE * (size_of::<u64>() - 1));
        Some(Self(words))
    }

    fn text(self) -> Box<str> {
        let bytes = self.0.map(u64::to_le_bytes);
        let bytes = bytes.as_flattened();
        let len = bytes.last().copied().unwrap_or_default();
        let text = bytes.get(..usize::from(len)).unwrap_or_default();
        String::from_utf8_lossy(text).into()
    }
}

impl Hash for ShortId {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        // As numbers: bytes would be hashed as a string of any length is.
        for word in self.0 {
            state.write_u64(word);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;
    use alloc::vec::Vec;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn it_does_what_a_map_does(
            steps in prop::collection::vec((any::<bool>(), "(\0|a|é){0,4}.{0,24}"), 0..60),
        ) {
            let (mut table, mut map) = (ById::new(1), BTreeMap::new());
            for (number, (inserts, id)) in steps.iter().enumerate() {
                if *inserts {
                    prop_assert_eq!(table.insert(id, number), map.insert(id.as_str(), number));
                } else {
                    prop_assert_eq!(table.remove(id), map.remove(id.as_str()));
                }
                prop_assert_eq!((table.len(), table.is_empty()), (map.len(), map.is_empty()));
                for (_, id) in &steps {
                    prop_assert_eq!(table.get(id), map.get(id.as_str()));
                    prop_assert_eq!(table.get_mut(id).copied(), map.get(id.as_str()).copied());
                }
            }
            let mut all: Vec<_> = table.iter().collect();
            all.sort_unstable();
            let expected = map.iter().map(|(&id, number)| (id.into(), number));
            prop_assert_eq!(all, expected.collect::<Vec<(Box<str>, _)>>());
            table.clear();
            prop_assert!(table.is_empty());
        }
    }

    #[test]
    fn zeros_at_the_end_of_an_id_count() {
        let ids = (0..=23).map(|len| ShortId::new(&"\0".repeat(len)).unwrap());
        let ids: Vec<_> = ids.collect();
        for (at, id) in ids.iter().enumerate() {
            assert!(!ids[..at].contains(id));
            assert_eq!(id.text().len(), at);
        }
        assert_eq!(ShortId::new(&"\0".repeat(24)), None);
    }
}
