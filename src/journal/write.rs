//! A record batch of a coordinator, and the records in it.

use alloc::vec::Vec;

use crate::codec::BATCH_HEADER_SIZE;
use crate::group_record::{
    GroupRecord, OffsetCommitKey, OffsetCommitValue, PartitionFields, TextTooLong,
};
use crate::heap::{self, HeapSize};
use crate::time::Timestamp;

/// Identifies a write to `__consumer_offsets`.
///
/// Writes of different coordinators of a partition have different ids, unless they are the same
/// write: the same records with the same timestamp, at the same position after the same log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct GroupWriteId {
    /// Counts the writes of one coordinator.
    pub(crate) sequence: u64,
    /// A hash of the write, and of the length of the log that its coordinator has loaded.
    pub(super) fingerprint: u64,
}

/// The batch type of a write: non-transactional, transactional, or a transaction marker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "a host must write every variant")]
pub enum GroupWriteKind {
    /// Non-transactional records.
    #[default]
    Plain,
    /// Records of a transaction. Their batch carries the producer id and epoch.
    Transactional {
        /// The producer's id.
        producer_id: i64,
        /// The producer epoch.
        producer_epoch: i16,
    },
    /// A transaction marker: only the control record that ends a producer's transaction.
    Marker {
        /// The producer's id.
        producer_id: i64,
        /// The producer epoch.
        producer_epoch: i16,
        /// `true` for a commit, `false` for an abort.
        commit: bool,
        /// The epoch of the transaction's coordinator.
        coordinator_epoch: i32,
    },
}

/// Records in log order, in one buffer. Each is prefixed with the lengths of its key and value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Records {
    bytes: Vec<u8>,
    count: usize,
}

/// A record count, and the size of those records in [`Records`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecordsSize {
    pub(crate) count: usize,
    bytes: usize,
}

impl RecordsSize {
    /// The size of one record whose key and value total `bytes`.
    pub(crate) const fn record(bytes: usize) -> Self {
        Self { count: 1, bytes: PREFIX_SIZE + bytes }
    }

    pub(crate) const fn plus(self, other: Self) -> Self {
        Self { count: self.count + other.count, bytes: self.bytes + other.bytes }
    }

    pub(crate) const fn minus(self, other: Self) -> Self {
        Self { count: self.count - other.count, bytes: self.bytes - other.bytes }
    }

    /// Returns an upper bound on the size of a record batch with these records.
    pub(crate) const fn batch_bytes(self) -> usize {
        // At most 5 bytes each for three lengths and the offset delta, and one byte each for the
        // attributes, the timestamp delta and the header count.
        const MAX_FRAMING_SIZE: usize = 4 * 5 + 3;
        BATCH_HEADER_SIZE + self.bytes + self.count * (MAX_FRAMING_SIZE - PREFIX_SIZE)
    }
}

impl HeapSize for Records {
    fn heap_size(&self) -> usize {
        heap::allocation(self.bytes.capacity())
    }
}

/// The value length that marks a tombstone.
const NULL_LENGTH: u32 = u32::MAX;

/// The size of a record's prefix: the lengths of its key and value.
const PREFIX_SIZE: usize = 2 * size_of::<u32>();

/// The maximum capacity that is reserved from an estimate, or kept after `clear`.
const MAX_RESERVED_BYTES: usize = 1 << 20;

impl Records {
    /// Adds a record.
    ///
    /// # Errors
    /// [`TextTooLong`]. Nothing was added.
    pub(crate) fn put_record(&mut self, record: &GroupRecord<'_>) -> Result<(), TextTooLong> {
        self.put(|key| record.encode_key(key), |value| record.encode_value(value))
    }

    /// Adds the tombstone of an encoded key.
    pub(crate) fn put_tombstone(&mut self, key: &[u8]) {
        let put_key = |out: &mut Vec<u8>| {
            out.extend_from_slice(key);
            Ok(())
        };
        _ = self.put(put_key, |_| Ok(false));
    }

    /// Adds a record whose key and value are encoded by these functions. `value` returns `false`
    /// for a tombstone.
    ///
    /// # Errors
    /// [`TextTooLong`]. Nothing was added.
    pub(crate) fn put(
        &mut self,
        key: impl FnOnce(&mut Vec<u8>) -> Result<(), TextTooLong>,
        value: impl FnOnce(&mut Vec<u8>) -> Result<bool, TextTooLong>,
    ) -> Result<(), TextTooLong> {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&[0; PREFIX_SIZE]);
        let written = key(&mut self.bytes).and_then(|()| {
            let key_end = self.bytes.len();
            Ok((key_end, value(&mut self.bytes)?))
        });
        let (key_end, has_value) = written.inspect_err(|_| self.bytes.truncate(start))?;
        // Cannot overflow: the data comes from a request, whose size fits in an `i32`.
        let length = |length: usize| u32::try_from(length).unwrap_or(NULL_LENGTH - 1);
        let value = if has_value { length(self.bytes.len() - key_end) } else { NULL_LENGTH };
        let lengths = [length(key_end - start - PREFIX_SIZE), value].map(u32::to_ne_bytes);
        if let Some(prefix) = self.bytes.get_mut(start..start + PREFIX_SIZE) {
            prefix.copy_from_slice(lengths.as_flattened());
        }
        self.count += 1;
        Ok(())
    }

    /// Adds an offset commit record, and a copy for each of `others` with only the partition,
    /// offset and leader epoch replaced.
    ///
    /// # Errors
    /// [`TextTooLong`]. Nothing was added.
    #[inline]
    pub(crate) fn put_offsets(
        &mut self,
        key: &OffsetCommitKey<'_>,
        value: &OffsetCommitValue<'_>,
        others: impl Iterator<Item = PartitionFields>,
    ) -> Result<(), TextTooLong> {
        let (start, mut key_end) = (self.bytes.len(), 0);
        let put_value = |out: &mut Vec<u8>| {
            key_end = out.len();
            value.encode(value.version(), out).map(|()| true)
        };
        self.put(|out| key.encode(out), put_value)?;
        let end = self.bytes.len();
        for fields in others {
            let position = self.bytes.len() + (key_end - start) - size_of::<i32>();
            self.bytes.extend_from_within(start..end);
            if let Some(bytes) = self.bytes.get_mut(position..).and_then(<[u8]>::first_chunk_mut) {
                fields.overwrite(value.version(), bytes);
            }
            self.count += 1;
        }
        Ok(())
    }

    /// Reserves capacity for `records` records of about `bytes` bytes each.
    #[inline]
    pub(crate) fn reserve(&mut self, records: usize, bytes: usize) {
        self.bytes.reserve(records.saturating_mul(PREFIX_SIZE + bytes).min(MAX_RESERVED_BYTES));
    }

    pub(crate) const fn size(&self) -> RecordsSize {
        RecordsSize { count: self.count, bytes: self.bytes.len() }
    }

    /// Removes the records that were added since a call of `size`.
    pub(crate) fn split_off(&mut self, at: RecordsSize) -> Self {
        let bytes = self.bytes.split_off(at.bytes);
        Self { bytes, count: core::mem::replace(&mut self.count, at.count) - at.count }
    }

    pub(crate) fn shrink_to_fit(&mut self) {
        self.bytes.shrink_to_fit();
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        let mut rest = self.bytes.as_slice();
        core::iter::from_fn(move || {
            let ([key, value], _) = rest.split_off(..PREFIX_SIZE)?.as_chunks() else { return None };
            let (key, value) = (u32::from_ne_bytes(*key), u32::from_ne_bytes(*value));
            let key = rest.split_off(..key as usize)?;
            Some((key, if value == NULL_LENGTH { None } else { rest.split_off(..value as usize) }))
        })
    }

    pub(crate) fn append(&mut self, other: &mut Self) {
        self.bytes.append(&mut other.bytes);
        self.count += core::mem::take(&mut other.count);
    }

    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(MAX_RESERVED_BYTES);
        self.count = 0;
    }
}

/// A record batch for `__consumer_offsets`, to be appended atomically.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupWrite {
    pub(crate) id: GroupWriteId,
    pub(crate) kind: GroupWriteKind,
    pub(crate) timestamp: Timestamp,
    pub(crate) records: Records,
}

impl GroupWrite {
    /// The id with which to report the result of the append.
    pub const fn id(&self) -> GroupWriteId {
        self.id
    }

    /// The batch type.
    pub const fn kind(&self) -> GroupWriteKind {
        self.kind
    }

    /// The timestamp of the batch's records.
    pub const fn timestamp(&self) -> Timestamp {
        self.timestamp
    }

    /// The key and value of each record, in log order; a tombstone has no value.
    pub fn records(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.records.iter()
    }
}
