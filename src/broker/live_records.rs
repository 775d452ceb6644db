//! The records of a coordinator's log that a load needs, kept in memory for checkpoints.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::batch::LogError;
use crate::codec::{BatchHeader, Compression, RecordBatch, encode_records};
use crate::producer::{Content, MarkerKind};
use crate::time::Timestamp;

/// What compaction would leave of a coordinator's log: the last committed record of each key, and
/// the records of open transactions.
///
/// The records keep their offsets. Their order decides whether a pending offset replaces a
/// committed one, so a log that had them appended again would load wrongly after a crash between
/// the two.
#[derive(Debug, Default)]
pub(super) struct LiveRecords {
    /// Whether all records stay until they are pruned, as a share coordinator's updates must.
    keeps_all: bool,
    records: BTreeMap<i64, LiveRecord>,
    /// The offset of each key's record, by the producer for which it is pending, if any.
    offsets: BTreeMap<(Arc<[u8]>, Option<i64>), i64>,
    /// The producer id and the offset of each pending record.
    pending: BTreeSet<(i64, i64)>,
    last_tombstone: Option<(i64, LiveRecord)>,
    #[cfg(feature = "wire")]
    snapshot: Option<Snapshot>,
}

/// The records as they were at one time, for a reader that takes several steps.
#[cfg(feature = "wire")]
#[derive(Debug)]
struct Snapshot {
    unread: core::ops::Range<i64>,
    /// What each unread offset had at that time, if it has changed since.
    originals: BTreeMap<i64, Option<LiveRecord>>,
}

#[derive(Clone, Debug)]
pub(super) struct LiveRecord {
    pub(super) key: Arc<[u8]>,
    pub(super) value: Option<Box<[u8]>>,
    /// The producer whose open transaction has the record.
    pub(super) producer_id: Option<i64>,
}

impl LiveRecord {
    /// Encodes a batch with only this record.
    pub(super) fn to_batch(&self, base_offset: i64) -> Result<Vec<u8>, LogError> {
        let header = BatchHeader {
            base_offset,
            is_transactional: self.producer_id.is_some(),
            producer_id: self.producer_id.unwrap_or(-1),
            ..BatchHeader::new(Timestamp::default())
        };
        Ok(encode_records(header, [(&*self.key, self.value.as_deref())])?)
    }
}

/// What a batch changes in the [`LiveRecords`]. It is read before the batch is stored, since
/// nothing may fail afterwards.
#[derive(Debug)]
pub(super) enum LiveBatch {
    Marker {
        producer_id: i64,
        kind: MarkerKind,
    },
    /// The records, with their offsets.
    Records(Vec<(i64, LiveRecord)>),
}

impl LiveBatch {
    pub(super) fn read(batch: &RecordBatch<'_>) -> Result<Self, LogError> {
        let header = batch.header();
        if header.is_control {
            let Content::Marker(marker) = batch.producer_batch()?.content else {
                return Ok(Self::Records(Vec::new()));
            };
            return Ok(Self::Marker { producer_id: header.producer_id, kind: marker.kind });
        }
        if header.compression != Compression::None {
            return Err(LogError::invalid("a checkpoint cannot have compressed records"));
        }
        let producer_id = header.is_transactional.then_some(header.producer_id);
        if producer_id.is_some_and(|id| id < 0) {
            // No marker can commit these records.
            return Ok(Self::Records(Vec::new()));
        }
        let records = batch.records()?.collect::<Result<Vec<_>, _>>()?;
        let deltas = records.iter().map(|it| i64::from(it.offset_delta));
        let end = i64::from(header.last_offset_delta) + 1;
        if ![-1].into_iter().chain(deltas).chain([end]).is_sorted_by(|a, b| a < b) {
            return Err(LogError::invalid("the offsets of the records are out of order"));
        }
        let records = records.into_iter().map(|record| {
            let (key, value) = (record.key.unwrap_or_default().into(), record.value.map(Box::from));
            let offset = header.base_offset.saturating_add(record.offset_delta.into());
            (offset, LiveRecord { key, value, producer_id })
        });
        Ok(Self::Records(records.collect()))
    }
}

impl LiveRecords {
    pub(super) fn new(keeps_all: bool) -> Self {
        Self { keeps_all, ..Self::default() }
    }

    /// The records by offset.
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = (i64, &LiveRecord)> {
        self.records.iter().map(|(offset, record)| (*offset, record))
    }

    /// Adds the next batch of the log. O(log n) for each record.
    pub(super) fn add_batch(&mut self, batch: LiveBatch) {
        match batch {
            LiveBatch::Marker { producer_id, kind } => self.end_transaction(producer_id, kind),
            LiveBatch::Records(records) => {
                for (offset, record) in records {
                    self.add(offset, record);
                }
            }
        }
    }

    /// Adds the next record of the log, whose offset is above all earlier ones.
    pub(super) fn add(&mut self, offset: i64, record: LiveRecord) {
        if self.keeps_all {
            self.records.insert(offset, record);
        } else if record.value.is_none() {
            // A tombstone also deletes the key's pending offsets.
            let versions = (record.key.clone(), None)..=(record.key.clone(), Some(i64::MAX));
            while let Some((_, &deleted)) = self.offsets.range(versions.clone()).next() {
                self.remove(deleted);
            }
            self.last_tombstone = Some((offset, record));
        } else {
            // A load recognizes a downgraded group by the tombstone directly before its record.
            // Their keys differ only in the type.
            let is_downgrade = |(at, tombstone): &(i64, LiveRecord)| {
                at.checked_add(1) == Some(offset) && tombstone.key.get(2..) == record.key.get(2..)
            };
            if let Some((at, tombstone)) = self.last_tombstone.take().filter(is_downgrade) {
                self.keep_original(at);
                self.records.insert(at, tombstone);
            }
            self.put(offset, record);
        }
    }

    /// Drops the records that a share coordinator has declared redundant.
    #[cfg(feature = "share")]
    pub(super) fn prune(&mut self, before: i64) {
        self.records = self.records.split_off(&before);
    }

    fn end_transaction(&mut self, producer_id: i64, kind: MarkerKind) {
        let offsets = (producer_id, i64::MIN)..=(producer_id, i64::MAX);
        while let Some(&(_, offset)) = self.pending.range(offsets.clone()).next() {
            if let Some(record) = self.remove(offset)
                && kind == MarkerKind::Commit
                && self.offsets.get(&(record.key.clone(), None)).is_none_or(|it| *it < offset)
            {
                self.put(offset, LiveRecord { producer_id: None, ..record });
            }
        }
    }

    fn put(&mut self, offset: i64, record: LiveRecord) {
        let key = (record.key.clone(), record.producer_id);
        if let Some(&previous) = self.offsets.get(&key) {
            self.remove(previous);
        }
        self.offsets.insert(key, offset);
        self.pending.extend(record.producer_id.map(|id| (id, offset)));
        self.records.insert(offset, record);
    }

    /// Removes a record, and the tombstone that was kept for it.
    fn remove(&mut self, offset: i64) -> Option<LiveRecord> {
        let before = offset.saturating_sub(1);
        if self.records.get(&before).is_some_and(|it| it.value.is_none()) {
            self.keep_original(before);
            self.records.remove(&before);
        }
        self.keep_original(offset);
        let record = self.records.remove(&offset)?;
        self.offsets.remove(&(record.key.clone(), record.producer_id));
        if let Some(producer_id) = record.producer_id {
            self.pending.remove(&(producer_id, offset));
        }
        Some(record)
    }

    /// Comes before each change of an offset below the log end offset.
    #[cfg_attr(
        not(feature = "wire"),
        allow(unused_variables, clippy::unused_self, reason = "as with `wire`")
    )]
    fn keep_original(&mut self, offset: i64) {
        #[cfg(feature = "wire")]
        if let Some(snapshot) = self.snapshot.as_mut().filter(|it| it.unread.contains(&offset)) {
            snapshot.originals.entry(offset).or_insert_with(|| self.records.get(&offset).cloned());
        }
    }
}

#[cfg(feature = "wire")]
impl LiveRecords {
    /// Begins a snapshot of the current records, which are below `end_offset`. It does not keep those
    /// that are pruned. O(1).
    pub(super) fn begin_snapshot(&mut self, end_offset: i64) {
        self.snapshot = Some(Snapshot { unread: i64::MIN..end_offset, originals: BTreeMap::new() });
    }

    /// Passes the snapshot's next records to `read`, until that returns false. Returns whether it has
    /// found the end instead.
    pub(super) fn read_snapshot(&mut self, mut read: impl FnMut(i64, &LiveRecord) -> bool) -> bool {
        let Some(Snapshot { unread, originals }) = &mut self.snapshot else { return true };
        let mut records = self.records.range(unread.clone()).peekable();
        loop {
            let next_offset = records.peek().map_or(i64::MAX, |(offset, _)| **offset);
            let original = originals.first_entry().filter(|it| *it.key() <= next_offset);
            let original = original.map(alloc::collections::btree_map::OccupiedEntry::remove_entry);
            let (offset, record) = if let Some((offset, record)) = &original {
                records.next_if(|(at, _)| *at == offset);
                (*offset, record.as_ref())
            } else if let Some((offset, record)) = records.next() {
                (*offset, Some(record))
            } else {
                self.snapshot = None;
                return true;
            };
            unread.start = offset + 1;
            if record.is_some_and(|record| !read(offset, record)) {
                return false;
            }
        }
    }
}
