//! Reading the files of a segment through the host.

use alloc::string::String;
use core::ops::ControlFlow;
use thiserror::Error;

use super::batch::BatchSummary;
use super::index::{OffsetEntry, Prefix};
use super::segment::Segment;
use crate::codec::RecordBatchError;
use crate::error_code::ErrorCode;

/// Two entries of the offset index that are further apart have a large batch between them: twice
/// the default of `index.interval.bytes`.
const LARGE_GAP_BYTES: u64 = 8192;

/// One of the files of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "a reader must serve each of them")]
pub enum SegmentFile {
    /// The batches: `.log`.
    Log,
    /// The offset index: `.index`.
    OffsetIndex,
    /// The time index: `.timeindex`.
    TimeIndex,
}

/// The host's access to the stored bytes of a log's segments.
///
/// A read of an index is either within its newest 256 entries, or ends before them. A lookup near
/// the end of a segment needs only those, so a host may keep them in memory.
pub trait SegmentReader {
    /// An I/O error.
    type Error;

    /// Returns at least `len` bytes of a file of the segment with this base offset, from `position`
    /// on. The [`Segment`] says that they exist; fewer are reported as corruption.
    ///
    /// Further bytes save calls. From memory return all that follow. From a `.log` file read about
    /// `index.interval.bytes` more.
    ///
    /// # Errors
    /// The host's error, which the caller gets as [`SegmentError::Storage`].
    fn read(
        &mut self,
        base_offset: i64,
        file: SegmentFile,
        position: u64,
        len: usize,
    ) -> Result<&[u8], Self::Error>;
}

/// Why a segment cannot be read. `base_offset` names the segment, and `position` is in its file.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the message of each variant explains its fields")]
#[non_exhaustive]
pub enum SegmentError<E> {
    /// The [`SegmentReader`] has failed.
    #[error(transparent)]
    Storage(E),
    /// A file is shorter than its segment says, or an index does not match the batches.
    #[error("segment {base_offset}: {file:?} is corrupt at position {position}")]
    Corrupt { base_offset: i64, file: SegmentFile, position: u64 },
    /// There is no valid batch where one should start, or its records are needed and it has the
    /// format 0 or 1.
    #[error("segment {base_offset}, position {position}: {error}")]
    Batch { base_offset: i64, position: u64, error: RecordBatchError },
    /// The [`StreamCodec`](super::StreamCodec) has failed.
    #[error("segment {base_offset}, position {position}: {message}")]
    Codec { base_offset: i64, position: u64, message: String },
}

impl<E> SegmentError<E> {
    /// Kafka's error code: `UNSUPPORTED_FOR_MESSAGE_FORMAT` for the formats 0 and 1, and otherwise
    /// `KAFKA_STORAGE_ERROR`. Java's consumer retries that in silence, so respond to the fetch of a
    /// damaged batch with `CORRUPT_MESSAGE` instead.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Batch { error: RecordBatchError::Magic { magic: 0 | 1 }, .. } => {
                ErrorCode::UnsupportedForMessageFormat
            }
            _ => ErrorCode::KafkaStorageError,
        }
    }
}

/// A batch and its position in the `.log` file.
pub(super) type Located = (u64, BatchSummary);

/// The files of one segment.
pub(super) struct Files<'a, R> {
    pub(super) segment: &'a Segment,
    pub(super) reader: &'a mut R,
}

impl<R: SegmentReader> Files<'_, R> {
    /// Reads at least `len` bytes.
    #[inline]
    pub(super) fn read(
        &mut self,
        file: SegmentFile,
        position: u64,
        len: usize,
    ) -> Result<&[u8], SegmentError<R::Error>> {
        let base_offset = self.segment.base_offset;
        let bytes =
            self.reader.read(base_offset, file, position, len).map_err(SegmentError::Storage)?;
        if bytes.len() < len {
            return Err(SegmentError::Corrupt { base_offset, file, position });
        }
        Ok(bytes)
    }

    /// Returns the first batch whose last offset is at or above `offset`.
    pub(super) fn find(&mut self, offset: i64) -> Result<Option<Located>, SegmentError<R::Error>> {
        self.find_matching(offset, |_| true)
    }

    /// Like [`find`](Self::find), among the batches that match.
    pub(super) fn find_matching(
        &mut self,
        offset: i64,
        matches: impl Fn(&BatchSummary) -> bool,
    ) -> Result<Option<Located>, SegmentError<R::Error>> {
        let Prefix { last, next, .. } = self.offset_entries_through(offset)?;
        // Large batches each have an entry, and then the next entry saves a read.
        let start = last.map_or(0, |entry| entry.position);
        if let Some(next) = next.filter(|next| next.position > start + LARGE_GAP_BYTES)
            && last.is_none_or(|last| last.offset < offset)
            && let Some((position, batch)) = self.walk(next.position, |_| ControlFlow::Break(()))?
            && batch.base_offset.is_some_and(|base| (base..=batch.last_offset).contains(&offset))
            && matches(&batch)
        {
            return Ok(Some((position, batch)));
        }
        self.walk_from_entry(last, |batch| stop_if(batch.last_offset >= offset && matches(batch)))
    }

    /// Like [`walk`](Self::walk), from an entry of the offset index, or from the segment's start.
    pub(super) fn walk_from_entry(
        &mut self,
        entry: Option<OffsetEntry>,
        mut visit: impl FnMut(&BatchSummary) -> ControlFlow<()>,
    ) -> Result<Option<Located>, SegmentError<R::Error>> {
        let Some(OffsetEntry { offset, position }) = entry else { return self.walk(0, visit) };
        // Older versions of Kafka wrote one entry for several batches, so the entry's offset may
        // be above the batch. If it is below, records would be skipped.
        let mut matches = None;
        let found = self.walk(position, |batch| {
            if *matches.get_or_insert_with(|| batch.base_offset.is_none_or(|base| base <= offset)) {
                visit(batch)
            } else {
                ControlFlow::Break(())
            }
        })?;
        if matches != Some(true) {
            let base_offset = self.segment.base_offset;
            return Err(SegmentError::Corrupt { base_offset, file: SegmentFile::Log, position });
        }
        Ok(found)
    }

    /// Passes the batches from `position` on to `visit`. Returns the batch at which it breaks.
    #[inline]
    pub(super) fn walk(
        &mut self,
        mut position: u64,
        mut visit: impl FnMut(&BatchSummary) -> ControlFlow<()>,
    ) -> Result<Option<Located>, SegmentError<R::Error>> {
        let &Segment { base_offset, size_bytes, .. } = self.segment;
        let mut next_offset = base_offset;
        let mut bytes: &[u8] = &[];
        while position < size_bytes {
            let available = usize::try_from(size_bytes - position).unwrap_or(usize::MAX);
            let header_bytes = available.min(BatchSummary::HEADER_BYTES);
            if bytes.len() < header_bytes {
                bytes = self.read(SegmentFile::Log, position, header_bytes)?;
            }
            let invalid = |error| SegmentError::Batch { base_offset, position, error };
            let batch = BatchSummary::read(bytes).map_err(invalid)?;
            let needed = batch.size_bytes as usize;
            if needed > available {
                return Err(invalid(RecordBatchError::Incomplete { needed, available }));
            }
            if batch.base_offset.unwrap_or(batch.last_offset) < next_offset {
                return Err(SegmentError::Corrupt {
                    base_offset,
                    file: SegmentFile::Log,
                    position,
                });
            }
            if visit(&batch).is_break() {
                return Ok(Some((position, batch)));
            }
            next_offset = batch.last_offset.saturating_add(1);
            position += u64::from(batch.size_bytes);
            bytes = bytes.get(needed..).unwrap_or_default();
        }
        Ok(None)
    }
}

pub(super) const fn stop_if(condition: bool) -> ControlFlow<()> {
    if condition { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
}
