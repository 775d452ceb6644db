//! The forms of a producer's entry in a snapshot, and with `serde`.

#[cfg(feature = "serde")]
use alloc::vec::Vec;

use super::batch::NO_SEQUENCE;
use super::entry::{CachedBatch, NO_OFFSET, ProducerEntry, WINDOW};
#[cfg(feature = "serde")]
use crate::time::Timestamp;

/// An entry of a snapshot: a producer with one of its batches. Kafka writes only the newest. This
/// crate writes an entry for each earlier batch of the window directly before that one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of version 1, the only one")]
pub struct SnapshotEntry {
    /// The producer id, 0 and above.
    pub producer_id: i64,
    /// The producer epoch; -1 if it is unknown.
    pub producer_epoch: i16,
    /// The last sequence of the batch; -1 if there is no batch, or it has no sequence.
    pub last_sequence: i32,
    /// The last offset of the batch; -1 without a batch.
    pub last_offset: i64,
    /// The last offset of the batch minus its first; 0 without a batch.
    pub offset_delta: i32,
    /// The producer's last timestamp, in ms; -1 if there is none. An earlier batch has its own, if
    /// that is not later.
    pub timestamp: i64,
    /// The coordinator epoch of the last marker; -1 if there was none.
    pub coordinator_epoch: i32,
    /// The first offset of the open transaction; -1 if none is open.
    pub current_txn_first_offset: i64,
}

impl SnapshotEntry {
    /// Converts a producer's entry to the snapshot entry of its newest batch.
    pub fn new(producer_id: i64, entry: &ProducerEntry) -> Self {
        let newest = entry.window().newest();
        Self {
            producer_id,
            producer_epoch: entry.epoch(),
            last_sequence: newest.map_or(NO_SEQUENCE, |batch| batch.last_sequence),
            last_offset: newest.map_or(NO_OFFSET, |batch| batch.last_offset),
            offset_delta: newest.map_or(0, |batch| batch.offset_delta),
            timestamp: entry.last_timestamp().as_millis(),
            coordinator_epoch: entry.coordinator_epoch(),
            current_txn_first_offset: entry.current_transaction().unwrap_or(NO_OFFSET),
        }
    }

    /// An entry for each cached batch of a producer, the newest last.
    pub(in crate::producer) fn of_window(
        producer_id: i64,
        entry: &ProducerEntry,
    ) -> impl Iterator<Item = Self> + use<> {
        let newest = Self::new(producer_id, entry);
        let (mut entries, mut first) = ([newest; WINDOW], WINDOW - 1);
        for batch in entry.window().iter().rev().skip(1) {
            let CachedBatch { last_sequence, last_offset, offset_delta, .. } = batch;
            // Kafka would load an earlier entry alone if only the newest had expired.
            let timestamp = batch.timestamp.as_millis().min(newest.timestamp);
            let earlier = Self { last_sequence, last_offset, offset_delta, timestamp, ..newest };
            // If the offsets did not ascend, a load would find the producer twice.
            if let Some([target, next, ..]) = entries.get_mut(first - 1..)
                && earlier.is_earlier_batch_of(next)
            {
                (*target, first) = (earlier, first - 1);
            }
        }
        entries.into_iter().skip(first)
    }

    /// Whether this only adds an earlier batch to the producer of the next entry.
    #[inline]
    pub(in crate::producer) fn is_earlier_batch_of(&self, next: &Self) -> bool {
        let producer = |it: &Self| {
            (it.producer_id, it.producer_epoch, it.coordinator_epoch, it.current_txn_first_offset)
        };
        producer(self) == producer(next) && (0..next.last_offset).contains(&self.last_offset)
    }
}

impl From<&SnapshotEntry> for ProducerEntry {
    /// Converts a loaded snapshot entry. A negative last offset means that there is no batch.
    #[inline]
    fn from(snapshot_entry: &SnapshotEntry) -> Self {
        let mut entry = Self::UNKNOWN;
        entry.load(snapshot_entry);
        entry
    }
}

/// The serialized form of a [`ProducerEntry`], with a variant for each released format version. The
/// newest version is written, and all versions are read.
#[cfg(feature = "serde")]
#[derive(serde::Serialize, serde::Deserialize)]
pub(super) enum StoredEntry {
    V1 {
        epoch: i16,
        coordinator_epoch: i32,
        last_timestamp: Timestamp,
        transaction: Option<i64>,
        batches: Vec<CachedBatch>,
    },
}

#[cfg(feature = "serde")]
impl From<ProducerEntry> for StoredEntry {
    fn from(entry: ProducerEntry) -> Self {
        Self::V1 {
            epoch: entry.epoch(),
            coordinator_epoch: entry.coordinator_epoch(),
            last_timestamp: entry.last_timestamp(),
            transaction: entry.current_transaction(),
            batches: entry.window().iter().collect(),
        }
    }
}

#[cfg(feature = "serde")]
impl From<StoredEntry> for ProducerEntry {
    fn from(stored: StoredEntry) -> Self {
        let StoredEntry::V1 { epoch, coordinator_epoch, last_timestamp, transaction, batches } =
            stored;
        let window = batches.into_iter().collect();
        Self::new(epoch, coordinator_epoch, last_timestamp, transaction, window)
    }
}
