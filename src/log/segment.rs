//! A segment: when it rolls, and which index entries it gets.

use core::ops::ControlFlow;

use super::batch::{BatchSummary, NO_TIMESTAMP};
use super::config::LogConfig;
use super::index::{OffsetEntry, TimeEntry};
use super::reader::{Files, SegmentError, SegmentFile, SegmentReader};
use crate::time::Timestamp;

/// The offsets of a log that retention and compaction depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "constructed by hosts")]
pub struct LogOffsets {
    /// The log start offset.
    pub start: i64,
    /// The last stable offset.
    pub last_stable: i64,
    /// The high watermark.
    pub high_watermark: i64,
    /// The log end offset.
    pub end: i64,
}

/// The state of one segment without its bytes: Kafka's `LogSegment`.
///
/// A segment may be empty, may start above its base offset, and may end below the base offset of
/// the next one.
///
/// ```
/// use kafka_coordination::Timestamp;
/// use kafka_coordination::log::{BatchSummary, LogConfig, Segment};
/// use kafka_coordination::producer::{BatchHeader, RecordBatchError, encode_records};
///
/// let now = Timestamp::from_millis(1_000);
/// let mut config = LogConfig::default();
/// (config.segment_bytes, config.index_interval_bytes) = (250, 100);
/// let (mut active, mut sealed) = (Segment::new(0, now), Vec::new());
/// let (mut offset_index, mut time_index) = (Vec::new(), Vec::new());
/// for base_offset in 0..4 {
///     let header = BatchHeader { base_offset, ..BatchHeader::new(now) };
///     let batch = BatchSummary::read(&encode_records(header, [(&b"key"[..], None)])?)?;
///     if active.should_roll(&batch, &config, now) {
///         time_index.extend(active.close());
///         sealed.push((active, offset_index, time_index));
///         (active, offset_index, time_index) = (Segment::new(base_offset, now), vec![], vec![]);
///     }
///     // Store the batch, and then its entries.
///     let entries = active.append(&batch, &config, now);
///     offset_index.extend(entries.offset);
///     time_index.extend(entries.time);
/// }
/// assert_eq!((active.base_offset, active.size_bytes), (3, 71));
/// assert_eq!(sealed[0].1, [[0, 0, 0, 2, 0, 0, 0, 142]]);
/// # Ok::<(), RecordBatchError>(())
/// ```
#[doc(alias = "LogSegment")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Segment {
    /// The offset that names the segment. None of its batches starts below it.
    pub base_offset: i64,
    /// The size of its batches.
    pub size_bytes: u64,
    /// The number of entries in its offset index.
    pub offset_entries: u32,
    /// The number of entries in its time index.
    pub time_entries: u32,
    /// The largest timestamp of its batches; -1 if there is none.
    pub max_timestamp: Timestamp,
    /// The maximum timestamp of its first batch; -1 if there is none.
    pub first_timestamp: Timestamp,
    /// The modification time of its `.log` file, which stands in for missing timestamps.
    pub modified: Timestamp,
    next_offset: i64,
    /// The last offset of the first batch that has `max_timestamp`.
    max_timestamp_offset: i64,
    /// The timestamp of the last entry of the time index.
    indexed_timestamp: Timestamp,
    /// The bytes since the last entry of the offset index.
    unindexed_bytes: u64,
    /// When the segment was created, resumed, or truncated to nothing.
    created: Timestamp,
}

/// The bytes to append to the index files of a segment, after a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use = "the segment counts these entries, so they must be stored"]
#[non_exhaustive]
pub struct IndexEntries {
    /// An entry for the offset index.
    pub offset: Option<[u8; Segment::OFFSET_ENTRY_BYTES]>,
    /// An entry for the time index.
    pub time: Option<[u8; Segment::TIME_ENTRY_BYTES]>,
}

impl Segment {
    /// The size of an entry of the offset index.
    pub const OFFSET_ENTRY_BYTES: usize = 8;

    /// The size of an entry of the time index.
    pub const TIME_ENTRY_BYTES: usize = 12;

    /// Creates an empty segment. After a roll, `base_offset` is that of its first batch.
    pub const fn new(base_offset: i64, now: Timestamp) -> Self {
        Self {
            base_offset,
            size_bytes: 0,
            offset_entries: 0,
            time_entries: 0,
            max_timestamp: NO_TIMESTAMP,
            first_timestamp: NO_TIMESTAMP,
            modified: now,
            next_offset: base_offset,
            max_timestamp_offset: base_offset,
            indexed_timestamp: NO_TIMESTAMP,
            unindexed_bytes: 0,
            created: now,
        }
    }

    /// The offset after the last batch, or the base offset if there is none.
    pub const fn next_offset(&self) -> i64 {
        self.next_offset
    }

    /// Whether `batch` must go to a new segment. Ask for each batch, on a leader and on a follower.
    /// O(1), and allocates nothing.
    ///
    /// `segment.ms` limits the difference of the batch's timestamp and the first batch's. `now`
    /// counts only if the first batch has no timestamp.
    pub fn should_roll(&self, batch: &BatchSummary, config: &LogConfig, now: Timestamp) -> bool {
        if !self.can_index(batch.last_offset) {
            return true;
        }
        let age_ms = if self.first_timestamp.as_millis() < 0 {
            now.millis_since(self.created)
        } else {
            batch.max_timestamp.millis_since(self.first_timestamp)
        };
        let index_bytes = config.segment_index_bytes as usize;
        // The time index keeps room for its closing entry.
        let max_time_entries = (index_bytes / Self::TIME_ENTRY_BYTES).saturating_sub(1);
        self.size_bytes > 0
            && (self.size_bytes.saturating_add(batch.size_bytes.into()) > config.segment_bytes
                || age_ms > config.segment_ms
                || (config.compact && age_ms > config.max_compaction_lag_ms)
                || self.offset_entries as usize >= index_bytes / Self::OFFSET_ENTRY_BYTES
                || self.time_entries as usize >= max_time_entries)
    }

    /// Adds a batch that the host has stored at position [`size_bytes`](Self::size_bytes). O(1),
    /// and allocates nothing.
    pub fn append(
        &mut self,
        batch: &BatchSummary,
        config: &LogConfig,
        now: Timestamp,
    ) -> IndexEntries {
        if self.size_bytes == 0 {
            self.first_timestamp = batch.max_timestamp;
        }
        self.observe(batch);
        let mut entries = IndexEntries::default();
        if self.unindexed_bytes > config.index_interval_bytes.into() {
            let entry = OffsetEntry { offset: batch.last_offset, position: self.size_bytes };
            entries.offset = entry.to_bytes(self.base_offset);
            entries.time = self.index_max_timestamp();
            self.offset_entries =
                self.offset_entries.saturating_add(entries.offset.is_some().into());
            self.unindexed_bytes = 0;
        }
        self.unindexed_bytes += u64::from(batch.size_bytes);
        self.size_bytes = self.size_bytes.saturating_add(batch.size_bytes.into());
        self.modified = now;
        entries
    }

    /// Returns the closing entry of the time index, unless its last entry has the largest timestamp
    /// already. Call it before a roll, at a clean shutdown, and after the last batch of a rebuilt
    /// or cleaned segment. Batches may still follow. O(1).
    #[must_use = "without this entry, Kafka's retention deletes records that have not expired"]
    pub fn close(&mut self) -> Option<[u8; Self::TIME_ENTRY_BYTES]> {
        self.index_max_timestamp()
    }

    /// Restores the state of a stored segment, active or sealed. `self` is a [new](Self::new)
    /// segment with the size, the numbers of entries and the modification time of the files.
    ///
    /// Reads the first header, the end of each index, and the headers from the last offset entry
    /// on. It verifies no CRC.
    ///
    /// # Errors
    /// [`SegmentError`]. Unless the reader has failed, the files are damaged: verify the batches,
    /// and rebuild the indexes.
    pub fn resume<R: SegmentReader>(
        &self,
        reader: &mut R,
        now: Timestamp,
    ) -> Result<Self, SegmentError<R::Error>> {
        let &Self { base_offset, size_bytes, offset_entries, time_entries, modified, .. } = self;
        let mut files = Files { segment: self, reader };
        files.check_not_padded::<{ Self::OFFSET_ENTRY_BYTES }>(
            SegmentFile::OffsetIndex,
            offset_entries,
        )?;
        files
            .check_not_padded::<{ Self::TIME_ENTRY_BYTES }>(SegmentFile::TimeIndex, time_entries)?;
        let empty = Self::new(base_offset, now);
        let mut resumed = Self { size_bytes, offset_entries, time_entries, modified, ..empty };
        if let Some((_, first)) = files.walk(0, |_| ControlFlow::Break(()))? {
            resumed.first_timestamp = first.max_timestamp;
        }
        let time_entry = files.time_entries_while(|_| true)?.last;
        if let Some(TimeEntry { timestamp, offset }) = time_entry {
            (resumed.max_timestamp, resumed.max_timestamp_offset) = (timestamp, offset);
            resumed.indexed_timestamp = timestamp;
        }
        let last_entry = files.offset_entries_through(i64::MAX)?.last;
        files.walk_from_entry(last_entry, |batch| {
            resumed.observe(batch);
            ControlFlow::Continue(())
        })?;
        // A time index that has lost its entries would let retention delete records too early.
        let is_consistent = match time_entry {
            Some(entry) => entry.offset < resumed.next_offset,
            None => last_entry.is_none() || resumed.first_timestamp.as_millis() < 0,
        };
        if !is_consistent {
            let position =
                u64::from(time_entries.saturating_sub(1)) * Self::TIME_ENTRY_BYTES as u64;
            return Err(SegmentError::Corrupt {
                base_offset,
                file: SegmentFile::TimeIndex,
                position,
            });
        }
        Ok(resumed)
    }

    /// Returns the segment without the batches whose last offset is at or above `offset`. Cut its
    /// three files to the new sizes, and remove the entries of those batches from its transaction
    /// index. Costs a lookup and a [`resume`](Self::resume).
    ///
    /// # Errors
    /// [`SegmentError`].
    pub fn truncated<R: SegmentReader>(
        &self,
        offset: i64,
        reader: &mut R,
        now: Timestamp,
    ) -> Result<Self, SegmentError<R::Error>> {
        let mut files = Files { segment: self, reader };
        let mut truncated = self.clone();
        if let Some((position, _)) = files.find(offset)? {
            truncated.size_bytes = position;
            truncated.offset_entries =
                files.offset_entries_through(offset.saturating_sub(1))?.count;
            truncated.time_entries = files.time_entries_while(|entry| entry.offset < offset)?.count;
            truncated.modified = now;
        }
        truncated.resume(reader, if truncated.size_bytes == 0 { now } else { self.created })
    }

    /// The timestamp by which the segment expires.
    pub(super) const fn largest_timestamp(&self) -> Timestamp {
        if self.max_timestamp.as_millis() < 0 { self.modified } else { self.max_timestamp }
    }

    /// Whether `offset` is low enough for an index entry.
    pub(super) fn can_index(&self, offset: i64) -> bool {
        offset.saturating_sub(self.base_offset) <= i32::MAX.into()
    }

    fn observe(&mut self, batch: &BatchSummary) {
        self.next_offset = batch.last_offset.saturating_add(1);
        if batch.max_timestamp > self.max_timestamp {
            self.max_timestamp = batch.max_timestamp;
            self.max_timestamp_offset = batch.last_offset;
        }
    }

    fn index_max_timestamp(&mut self) -> Option<[u8; Self::TIME_ENTRY_BYTES]> {
        if self.max_timestamp <= self.indexed_timestamp {
            return None;
        }
        self.indexed_timestamp = self.max_timestamp;
        self.time_entries = self.time_entries.saturating_add(1);
        let entry = TimeEntry { timestamp: self.max_timestamp, offset: self.max_timestamp_offset };
        Some(entry.to_bytes(self.base_offset))
    }
}

/// The index of the last segment whose base offset is at or below `offset`, or 0. O(log n).
pub(super) fn index_containing(segments: &[Segment], offset: i64) -> usize {
    segments.partition_point(|segment| segment.base_offset <= offset).saturating_sub(1)
}

/// Each segment with its end: the next base offset, or `end_offset` for the last.
pub(super) fn with_ends(
    segments: &[Segment],
    end_offset: i64,
) -> impl Iterator<Item = (&Segment, i64)> {
    let ends = segments.iter().skip(1).map(|next| next.base_offset);
    segments.iter().zip(ends.chain([end_offset]))
}

pub(super) fn total_bytes<'a>(segments: impl IntoIterator<Item = &'a Segment>) -> u64 {
    segments.into_iter().fold(0, |total, segment| total.saturating_add(segment.size_bytes))
}
