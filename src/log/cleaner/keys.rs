//! A table from keys to offsets, within a limit of memory.

use alloc::vec::Vec;
use core::fmt;
use hashbrown::HashTable;
use twox_hash::XxHash3_64;

/// The size of the offset and of the key's length, which precede each key in the buffer.
const ENTRY_HEADER_BYTES: usize = 12;

/// What the table takes for a key at most, which is while it grows.
const TABLE_BYTES_PER_KEY: usize = 32;

/// The latest offset of each key.
///
/// Deviation: Kafka stores MD5 digests in place of keys, so a collision deletes a record.
pub(super) struct KeyOffsets {
    table: HashTable<Slot>,
    /// The entries: an offset, the key's length, and the key.
    buffer: Vec<u8>,
    seed: u64,
    bytes_max: usize,
    keys_max: usize,
}

/// The latest record of a key. Offsets are not negative, so a tombstone's is stored inverted.
#[derive(Clone, Copy)]
pub(super) struct Latest(i64);

impl Latest {
    pub(super) const fn new(offset: i64, is_tombstone: bool) -> Self {
        Self(if is_tombstone { !offset } else { offset })
    }

    pub(super) const fn offset(self) -> i64 {
        if self.is_tombstone() { !self.0 } else { self.0 }
    }

    pub(super) const fn is_tombstone(self) -> bool {
        self.0 < 0
    }
}

#[derive(Clone, Copy)]
struct Slot {
    /// With it the table grows without reading the keys.
    hash: u32,
    /// The position of the entry in the buffer.
    position: u32,
}

/// Spreads a hash over 64 bits, since the table uses the lowest and the highest.
const fn widen(hash: u32) -> u64 {
    (hash as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

impl Slot {
    /// The slot's offset, if it has this key.
    #[inline]
    fn offset_if(self, hash: u32, key: &[u8], buffer: &[u8]) -> Option<i64> {
        if self.hash != hash {
            return None;
        }
        let (offset, rest) = buffer.get(self.position as usize..)?.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let has_key = rest.get(..u32::from_ne_bytes(*length) as usize)? == key;
        has_key.then(|| i64::from_ne_bytes(*offset))
    }
}

impl KeyOffsets {
    /// Clients choose the keys, so `seed` should be unknown to them. No result depends on it.
    pub(super) fn new(bytes_max: usize, keys_max: usize, seed: u64) -> Self {
        let bytes_max = bytes_max.min(u32::MAX as usize);
        Self { table: HashTable::new(), buffer: Vec::new(), seed, bytes_max, keys_max }
    }

    #[inline]
    #[allow(clippy::cast_possible_truncation, reason = "any 32 bits of the hash will do")]
    fn hash(&self, key: &[u8]) -> u32 {
        XxHash3_64::oneshot_with_seed(self.seed, key) as u32
    }

    #[inline]
    fn free_bytes(&self) -> usize {
        let table_bytes = self.table.len().saturating_mul(TABLE_BYTES_PER_KEY);
        self.bytes_max.saturating_sub(self.buffer.capacity().saturating_add(table_bytes))
    }

    /// Stores the offset of a key. Returns `false`, and stores nothing, if the table is full, also
    /// if it has the key.
    #[inline]
    pub(super) fn insert(&mut self, key: &[u8], Latest(offset): Latest) -> bool {
        let (keys, free_bytes) = (self.table.len(), self.free_bytes());
        if keys > 0 && (keys >= self.keys_max || free_bytes == 0) {
            return false;
        }
        let hash = self.hash(key);
        let has_key = |slot: &Slot| slot.offset_if(hash, key, &self.buffer).is_some();
        if let Some(slot) = self.table.find(widen(hash), has_key) {
            let entry = self.buffer.get_mut(slot.position as usize..);
            if let Some(stored) = entry.and_then(<[u8]>::first_chunk_mut) {
                *stored = offset.to_ne_bytes();
            }
            return true;
        }
        let (Ok(position), Ok(length)) = (self.buffer.len().try_into(), u32::try_from(key.len()))
        else {
            return false;
        };
        let entry_bytes = ENTRY_HEADER_BYTES + key.len();
        if self.buffer.capacity() - self.buffer.len() < entry_bytes {
            // Grow geometrically, but leave the table the memory for the keys that will fit.
            let share = free_bytes / (entry_bytes + TABLE_BYTES_PER_KEY) * entry_bytes;
            self.buffer.reserve_exact(self.buffer.len().min(share).max(entry_bytes));
        }
        self.buffer.extend_from_slice(&offset.to_ne_bytes());
        self.buffer.extend_from_slice(&length.to_ne_bytes());
        self.buffer.extend_from_slice(key);
        self.table.insert_unique(widen(hash), Slot { hash, position }, |slot| widen(slot.hash));
        true
    }

    #[inline]
    pub(super) fn get(&self, key: &[u8]) -> Option<Latest> {
        let hash = self.hash(key);
        let mut slots = self.table.iter_hash(widen(hash));
        slots.find_map(|slot| slot.offset_if(hash, key, &self.buffer)).map(Latest)
    }
}

/// Shows no keys: they are the clients' data.
impl fmt::Debug for KeyOffsets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyOffsets").field("keys", &self.table.len()).finish_non_exhaustive()
    }
}
