//! The state of one producer, how an accepted batch changes it, and its serialized form.

use alloc::vec::Vec;
use core::fmt;

use thiserror::Error;

use super::batch::{
    Content, EndMarker, MarkerKind, ProducerBatch, decrement, increment, last_sequence,
};
use super::stored_entry::SnapshotEntry;
use crate::aborted_transaction::AbortedTransaction;
use crate::codec::{Malformed, Reader, VarlongWriter};
use crate::time::Timestamp;

/// The epoch of an unknown producer.
pub(super) const NO_EPOCH: i16 = -1;

/// The offset that means "none", in memory and in snapshots.
pub(super) const NO_OFFSET: i64 = -1;

/// The state of one producer: Kafka's `ProducerStateEntry`.
///
/// A plain value of about 150 bytes. Hosts that keep producers in their own storage read the entry
/// with [`from_bytes`](Self::from_bytes), validate a batch with the function
/// [`judge`](crate::producer::judge()), update the entry with [`apply`](Self::apply), and write it atomically
/// with the batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(
    feature = "serde",
    serde(into = "super::stored_entry::StoredEntry", from = "super::stored_entry::StoredEntry")
)]
#[repr(C)]
#[doc(alias = "ProducerStateEntry")]
pub struct ProducerEntry {
    // In access order: validation reads the epoch first, then the fields that identify a duplicate.
    epoch: i16,
    coordinator_epoch: i32,
    window: BatchWindow,
    last_timestamp: Timestamp,
    /// The first offset of the open transaction; -1 if none is open.
    transaction: i64,
}

/// How an applied batch changed its producer's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a batch starts a transaction, ends it, or neither")]
#[must_use = "a host with transactions must record where each starts and ends"]
pub enum TransactionChange {
    /// No transaction started or ended, or an empty transaction ended.
    Unchanged,
    /// A transaction started. Its first offset is the base offset of the batch.
    Started,
    /// A transaction ended.
    Completed(CompletedTransaction),
}

/// A transaction whose marker was appended. Kafka: `CompletedTxn`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[allow(clippy::exhaustive_structs, reason = "Kafka's CompletedTxn")]
#[doc(alias = "CompletedTxn")]
pub struct CompletedTransaction {
    /// The producer id, 0 and above.
    pub producer_id: i64,
    /// The offset of the first record.
    pub first_offset: i64,
    /// The offset of the marker.
    pub last_offset: i64,
    /// Whether it was aborted. Only aborted transactions go into the transaction index.
    pub is_aborted: bool,
}

impl CompletedTransaction {
    /// Its entry in the transaction index, if it was aborted.
    pub(in crate::producer) fn index_entry(
        self,
        last_stable_offset: i64,
    ) -> Option<AbortedTransaction> {
        let Self { producer_id, first_offset, last_offset, is_aborted } = self;
        let entry =
            AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset };
        is_aborted.then_some(entry)
    }
}

impl ProducerEntry {
    /// The entry of an unknown producer.
    pub const UNKNOWN: Self = Self {
        epoch: NO_EPOCH,
        coordinator_epoch: -1,
        window: BatchWindow::EMPTY,
        last_timestamp: Timestamp::from_millis(-1),
        transaction: NO_OFFSET,
    };

    /// Creates an entry. The epochs are -1 and above. `current_transaction` is the first offset of
    /// the open transaction; a negative offset means that none is open.
    pub const fn new(
        epoch: i16,
        coordinator_epoch: i32,
        last_timestamp: Timestamp,
        current_transaction: Option<i64>,
        window: BatchWindow,
    ) -> Self {
        let transaction = match current_transaction {
            Some(first_offset) if first_offset >= 0 => first_offset,
            _ => NO_OFFSET,
        };
        Self { epoch, coordinator_epoch, window, last_timestamp, transaction }
    }

    /// Whether the producer is unknown. Any epoch and sequence is then accepted.
    pub const fn is_unknown(&self) -> bool {
        self.epoch == NO_EPOCH
    }

    /// The producer's epoch; -1 if it is unknown.
    pub const fn epoch(&self) -> i16 {
        self.epoch
    }

    /// The last five batches of this epoch.
    #[doc(alias = "batchMetadata")]
    pub const fn window(&self) -> &BatchWindow {
        &self.window
    }

    /// The first offset of the open transaction.
    #[doc(alias = "currentTxnFirstOffset")]
    pub const fn current_transaction(&self) -> Option<i64> {
        if self.transaction < 0 { None } else { Some(self.transaction) }
    }

    /// Whether a transaction of that epoch is open.
    pub const fn is_in_transaction(&self, epoch: i16) -> bool {
        self.transaction >= 0 && self.epoch == epoch
    }

    /// The coordinator epoch of the last marker; -1 if there was none.
    pub const fn coordinator_epoch(&self) -> i32 {
        self.coordinator_epoch
    }

    /// The highest timestamp of the last batch, or the timestamp of the last marker, whichever was
    /// written last. It can decrease. -1 if there was neither.
    pub const fn last_timestamp(&self) -> Timestamp {
        self.last_timestamp
    }

    /// Takes the next entry of this producer in a snapshot. A negative last offset means that it has
    /// no batch.
    #[inline(always)]
    pub(in crate::producer) fn load(&mut self, from: &SnapshotEntry) {
        self.epoch = from.producer_epoch;
        self.coordinator_epoch = from.coordinator_epoch;
        self.last_timestamp = Timestamp::from_millis(from.timestamp);
        self.transaction = from.current_txn_first_offset.max(NO_OFFSET);
        if from.last_offset >= 0 {
            let &SnapshotEntry { last_sequence, last_offset, offset_delta, .. } = from;
            let timestamp = self.last_timestamp;
            self.window.push(CachedBatch { last_sequence, last_offset, offset_delta, timestamp });
        }
    }

    /// Applies an accepted batch. The result is the producer's state once the batch is written.
    ///
    /// Deviation: an empty control batch bumps the producer epoch. Kafka ignores such a batch for a
    /// known producer, so after a compacted log is replayed, Kafka accepts epochs that were fenced
    /// before. For an unknown producer Kafka creates an entry without an epoch.
    #[inline]
    pub fn apply(&mut self, batch: &ProducerBatch) -> TransactionChange {
        match batch.content {
            Content::Data { base_sequence, max_timestamp, is_transactional } => {
                let offset_delta = batch.offset_delta().unwrap_or_default();
                self.set_epoch(batch.producer_epoch);
                self.window.push(CachedBatch {
                    last_sequence: last_sequence(base_sequence, offset_delta),
                    last_offset: batch.last_offset,
                    offset_delta,
                    timestamp: max_timestamp,
                });
                self.last_timestamp = max_timestamp;
                if is_transactional && self.transaction < 0 {
                    self.transaction = batch.base_offset;
                    return TransactionChange::Started;
                }
                TransactionChange::Unchanged
            }
            Content::Marker(marker) => self.apply_marker(batch, marker),
            Content::EmptiedMarker { max_timestamp } => {
                if self.is_unknown() {
                    self.last_timestamp = max_timestamp;
                }
                self.set_epoch(self.epoch.max(batch.producer_epoch));
                TransactionChange::Unchanged
            }
        }
    }

    fn apply_marker(&mut self, batch: &ProducerBatch, marker: EndMarker) -> TransactionChange {
        let change = match self.current_transaction() {
            Some(first_offset) => TransactionChange::Completed(CompletedTransaction {
                producer_id: batch.producer_id,
                first_offset,
                last_offset: batch.base_offset,
                is_aborted: marker.kind == MarkerKind::Abort,
            }),
            None => TransactionChange::Unchanged,
        };
        self.set_epoch(batch.producer_epoch);
        self.coordinator_epoch = marker.coordinator_epoch;
        self.transaction = NO_OFFSET;
        self.last_timestamp = marker.timestamp;
        change
    }

    /// Sets the producer epoch, which may decrease. If the epoch changes, the cached batches are
    /// dropped. An open transaction stays open.
    #[inline]
    fn set_epoch(&mut self, epoch: i16) {
        if self.epoch != epoch {
            self.window.clear();
            self.epoch = epoch;
        }
    }

    /// Sets the epoch of this updated copy of an entry to the epoch of `batch`, which is about to
    /// be applied. `committed` is the producer's entry before the append.
    ///
    /// The batches of one append may change the epoch and then change it back to the committed
    /// epoch. The cached batches of `committed` are then restored, as in Kafka, which merges the
    /// updated entry into the committed entry. This happens only on a follower whose leader had
    /// lost its producer state.
    pub(in crate::producer) fn set_pending_epoch(
        &mut self,
        batch: &ProducerBatch,
        committed: &Self,
    ) {
        let is_empty_marker = matches!(batch.content, Content::EmptiedMarker { .. });
        if self.epoch != batch.producer_epoch && !is_empty_marker {
            self.set_epoch(batch.producer_epoch);
            if committed.epoch == self.epoch {
                self.window = committed.window;
            }
        }
    }
}

/// The format version of a serialized entry.
const VERSION: u8 = 1;

/// Why an entry cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the message of each variant explains its fields")]
#[non_exhaustive]
pub enum ProducerEntryError {
    /// A later release of the crate wrote the bytes.
    #[error("version {version} of an entry is not known")]
    Version { version: u8 },
    /// The bytes end too early.
    #[error("the entry ends within {field}")]
    Truncated { field: &'static str },
    /// Bytes follow the last batch.
    #[error("{count} bytes follow the entry")]
    Trailing { count: usize },
    /// A value is out of range.
    #[error("{field} is {value}")]
    Value { field: &'static str, value: i64 },
}

impl From<Malformed> for ProducerEntryError {
    fn from(malformed: Malformed) -> Self {
        let (Malformed::Truncated { field, .. }
        | Malformed::VarintTooLong { field }
        | Malformed::InvalidLength { field, .. }
        | Malformed::NotUtf8 { field }) = malformed;
        Self::Truncated { field }
    }
}

/// Serialization.
impl ProducerEntry {
    /// Serializes the entry, with all its cached batches, to about 20 to 60 bytes. Every later
    /// release can read these bytes.
    ///
    /// ```
    /// use kafka_coordination::producer::{ProducerEntry, ProducerEntryError};
    ///
    /// let bytes = ProducerEntry::UNKNOWN.to_bytes();
    /// assert_eq!(ProducerEntry::from_bytes(&bytes)?, ProducerEntry::UNKNOWN);
    /// # Ok::<(), ProducerEntryError>(())
    /// ```
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut buffer = VarlongWriter::BUFFER;
        self.encode(VarlongWriter::new(&mut buffer)).to_vec()
    }

    /// The bytes of [`to_bytes`](Self::to_bytes), without an allocation.
    #[inline]
    pub(in crate::producer) fn encode<'a>(&self, mut out: VarlongWriter<'a>) -> &'a [u8] {
        out.put_byte(VERSION);
        out.put(self.epoch.into());
        out.put(self.coordinator_epoch.into());
        out.put(self.last_timestamp.as_millis());
        out.put(self.transaction);
        out.put(self.window.len.into());
        let mut previous = self.delta_base();
        for batch in self.window.iter() {
            // Each field is delta-encoded against its expected value, which usually takes one byte.
            let expected = previous.expected_next(batch.offset_delta);
            out.put(batch.offset_delta.into());
            out.put(batch.last_offset.wrapping_sub(expected.last_offset));
            out.put(i64::from(batch.last_sequence) - i64::from(expected.last_sequence));
            out.put(batch.timestamp.as_millis().wrapping_sub(expected.timestamp.as_millis()));
            previous = batch;
        }
        out.bytes()
    }

    /// Deserializes the output of [`to_bytes`](Self::to_bytes) of this or an earlier release.
    ///
    /// # Errors
    /// [`ProducerEntryError`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, ProducerEntryError> {
        let mut entry = Self::UNKNOWN;
        entry.decode(bytes)?;
        Ok(entry)
    }

    /// [`from_bytes`](Self::from_bytes), into an entry that has no batches.
    #[inline]
    pub(in crate::producer) fn decode(&mut self, bytes: &[u8]) -> Result<(), ProducerEntryError> {
        let mut reader = Reader::new(bytes);
        let [version] = reader.array("version")?;
        if version != VERSION {
            return Err(ProducerEntryError::Version { version });
        }
        self.epoch = checked_field(reader.varlong("epoch")?, "epoch", NO_EPOCH)?;
        let coordinator_epoch = reader.varlong("coordinator epoch")?;
        self.coordinator_epoch = checked_field(coordinator_epoch, "coordinator epoch", i32::MIN)?;
        self.last_timestamp = Timestamp::from_millis(reader.varlong("timestamp")?);
        self.transaction = checked_field(reader.varlong("transaction")?, "transaction", NO_OFFSET)?;
        let batches = reader.varlong("number of batches")?;
        let is_valid = usize::try_from(batches).is_ok_and(|batches| batches <= WINDOW);
        if !is_valid {
            let (field, value) = ("number of batches", batches);
            return Err(ProducerEntryError::Value { field, value });
        }
        let mut previous = self.delta_base();
        for _ in 0..batches {
            let offset_delta = checked_field(reader.varlong("offset delta")?, "offset delta", 0)?;
            let expected = previous.expected_next(offset_delta);
            let last_offset = expected.last_offset.wrapping_add(reader.varlong("last offset")?);
            let last_sequence =
                i64::from(expected.last_sequence).saturating_add(reader.varlong("last sequence")?);
            let timestamps_ms =
                (expected.timestamp.as_millis(), reader.varlong("batch timestamp")?);
            previous = CachedBatch {
                last_sequence: checked_field(last_sequence, "last sequence", -1)?,
                last_offset: checked_field(last_offset, "last offset", i64::from(offset_delta))?,
                offset_delta,
                timestamp: Timestamp::from_millis(timestamps_ms.0.wrapping_add(timestamps_ms.1)),
            };
            self.window.push(previous);
        }
        match reader.len() {
            0 => Ok(()),
            count => Err(ProducerEntryError::Trailing { count }),
        }
    }

    /// The base against which the first cached batch is delta-encoded.
    const fn delta_base(&self) -> CachedBatch {
        CachedBatch {
            last_sequence: -1,
            last_offset: -1,
            offset_delta: 0,
            timestamp: self.last_timestamp,
        }
    }
}

/// Converts a field's value, checking that it fits `T` and is at least `min`.
fn checked_field<T: TryFrom<i64> + PartialOrd + Copy>(
    value: i64,
    field: &'static str,
    min: T,
) -> Result<T, ProducerEntryError> {
    let number = T::try_from(value).ok().filter(|number| *number >= min);
    number.ok_or(ProducerEntryError::Value { field, value })
}

/// The number of batches cached per producer: as many as a client may have in flight (KAFKA-5494).
#[doc(alias = "NUM_BATCHES_TO_RETAIN")]
pub const WINDOW: usize = 5;

/// The cached metadata of an appended batch. Kafka: `BatchMetadata`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[allow(clippy::exhaustive_structs, reason = "Kafka's BatchMetadata, as in its snapshots")]
#[doc(alias = "BatchMetadata")]
pub struct CachedBatch {
    /// The sequence of the last record; -1 if it has none.
    pub last_sequence: i32,
    /// The offset of the last record, 0 and above.
    pub last_offset: i64,
    /// The last offset minus the first, 0 and above. The sequences have the same delta.
    pub offset_delta: i32,
    /// The highest timestamp of the records. A snapshot has the producer's last timestamp in its
    /// place for the newest batch, and at most that for the others.
    pub timestamp: Timestamp,
}

impl CachedBatch {
    /// The sequence of the first record. Meaningless for a batch without sequences.
    pub const fn first_sequence(&self) -> i32 {
        decrement(self.last_sequence, self.offset_delta)
    }

    /// The offset of the first record.
    pub const fn first_offset(&self) -> i64 {
        // `i64::from` is not const.
        self.last_offset.saturating_sub(self.offset_delta as i64)
    }

    /// The batch with this offset delta that would directly follow this batch.
    const fn expected_next(&self, offset_delta: i32) -> Self {
        Self {
            last_sequence: increment(increment(self.last_sequence, 1), offset_delta),
            last_offset: self.last_offset.wrapping_add(offset_delta as i64 + 1),
            offset_delta,
            timestamp: self.timestamp,
        }
    }
}

/// The last batches of a producer, used to detect duplicates: at most [`WINDOW`], oldest first,
/// stored inline.
///
/// With many producers, cache misses dominate the cost of a lookup. The fields that identify a
/// duplicate are therefore stored together for all batches, before the offsets and timestamps.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct BatchWindow {
    last_sequences: [i32; WINDOW],
    /// The ring position of the next batch. With fewer than five batches, all batches are at lower
    /// positions.
    next_position: u8,
    len: u8,
    offset_deltas: [i32; WINDOW],
    offsets_and_timestamps: [OffsetAndTimestamp; WINDOW],
}

/// The last offset of a batch, and its timestamp in ms.
#[derive(Clone, Copy)]
struct OffsetAndTimestamp {
    offset: i64,
    timestamp: i64,
}

impl BatchWindow {
    /// No batches.
    pub const EMPTY: Self = Self {
        last_sequences: [0; WINDOW],
        next_position: 0,
        len: 0,
        offset_deltas: [0; WINDOW],
        offsets_and_timestamps: [OffsetAndTimestamp { offset: 0, timestamp: 0 }; WINDOW],
    };

    /// The number of batches, 0 to 5.
    pub const fn len(&self) -> usize {
        self.len as usize
    }

    /// Whether there are no batches.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the oldest batch with exactly these first and last sequences. Part of a batch, or a
    /// range that spans two batches, does not match.
    #[doc(alias = "findDuplicateBatch")]
    #[inline]
    pub fn find(&self, first_sequence: i32, last_sequence: i32) -> Option<CachedBatch> {
        // Fast path: most batches are new and match no last sequence.
        if !self.last_sequences.contains(&last_sequence) {
            return None;
        }
        // Read `offsets_and_timestamps` at all positions, and mask out the positions that do not
        // match. The CPU then loads their cache lines in parallel, before the match is known.
        let (mut matches, mut stored) = (0_u32, OffsetAndTimestamp { offset: 0, timestamp: 0 });
        for position in 0..WINDOW {
            if let (Some(&last), Some(it)) =
                (self.last_sequences.get(position), self.offsets_and_timestamps.get(position))
            {
                let is_match = last == last_sequence;
                matches |= u32::from(is_match) << position;
                stored.offset |= it.offset & -i64::from(is_match);
                stored.timestamp |= it.timestamp & -i64::from(is_match);
            }
        }
        if !matches.is_power_of_two() {
            return self.find_in_order(first_sequence, last_sequence);
        }
        let position = matches.trailing_zeros() as usize;
        let batch = CachedBatch {
            last_sequence,
            last_offset: stored.offset,
            offset_delta: *self.offset_deltas.get(position)?,
            timestamp: Timestamp::from_millis(stored.timestamp),
        };
        (position < self.len() && batch.first_sequence() == first_sequence).then_some(batch)
    }

    /// The slow path of `find`, if several ring positions, live or stale, have this last sequence.
    #[cold]
    fn find_in_order(&self, first_sequence: i32, last_sequence: i32) -> Option<CachedBatch> {
        self.iter().find(|batch| {
            batch.last_sequence == last_sequence && batch.first_sequence() == first_sequence
        })
    }

    /// Whether a batch ends at this offset or above.
    #[inline]
    pub(in crate::producer) fn reaches(&self, offset: i64) -> bool {
        self.offsets_and_timestamps.iter().take(self.len()).any(|it| it.offset >= offset)
    }

    /// The last sequence of the newest batch; -1 without batches.
    #[inline]
    pub fn last_sequence(&self) -> i32 {
        let newest = self.last_sequences.get(self.position(0)).copied();
        newest.filter(|_| !self.is_empty()).unwrap_or(-1)
    }

    /// The batch that was appended last.
    pub fn newest(&self) -> Option<CachedBatch> {
        if self.is_empty() { None } else { self.batch_at(self.position(0)) }
    }

    /// The oldest batch.
    pub fn oldest(&self) -> Option<CachedBatch> {
        self.iter().next()
    }

    /// The batches, oldest first.
    #[inline]
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = CachedBatch> + '_ {
        (0..self.len()).rev().filter_map(|age| self.batch_at(self.position(age)))
    }

    /// Appends a batch. If five batches are cached, the oldest batch is dropped.
    #[inline(always)]
    pub fn push(&mut self, batch: CachedBatch) {
        let at = usize::from(self.next_position);
        let fields = (
            self.last_sequences.get_mut(at),
            self.offset_deltas.get_mut(at),
            self.offsets_and_timestamps.get_mut(at),
        );
        if let (Some(sequence), Some(delta), Some(stored)) = fields {
            *sequence = batch.last_sequence;
            *delta = batch.offset_delta;
            *stored = OffsetAndTimestamp {
                offset: batch.last_offset,
                timestamp: batch.timestamp.as_millis(),
            };
        }
        self.next_position = if at + 1 == WINDOW { 0 } else { self.next_position + 1 };
        if self.len() < WINDOW {
            self.len += 1;
        }
    }

    /// Drops all batches.
    pub const fn clear(&mut self) {
        (self.next_position, self.len) = (0, 0);
    }

    /// The batch at that position of the ring.
    #[inline]
    fn batch_at(&self, position: usize) -> Option<CachedBatch> {
        let stored = self.offsets_and_timestamps.get(position)?;
        Some(CachedBatch {
            last_sequence: *self.last_sequences.get(position)?,
            last_offset: stored.offset,
            offset_delta: *self.offset_deltas.get(position)?,
            timestamp: Timestamp::from_millis(stored.timestamp),
        })
    }

    /// The position in the ring of the batch of that age. The newest has age 0.
    const fn position(&self, age: usize) -> usize {
        let position = self.next_position as usize + WINDOW - 1 - age;
        if position >= WINDOW { position - WINDOW } else { position }
    }
}

impl Default for BatchWindow {
    fn default() -> Self {
        Self::EMPTY
    }
}

impl PartialEq for BatchWindow {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for BatchWindow {}

impl fmt::Debug for BatchWindow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl Extend<CachedBatch> for BatchWindow {
    fn extend<I: IntoIterator<Item = CachedBatch>>(&mut self, batches: I) {
        for batch in batches {
            self.push(batch);
        }
    }
}

impl FromIterator<CachedBatch> for BatchWindow {
    /// The last five of `batches`.
    fn from_iter<I: IntoIterator<Item = CachedBatch>>(batches: I) -> Self {
        let mut window = Self::EMPTY;
        window.extend(batches);
        window
    }
}
