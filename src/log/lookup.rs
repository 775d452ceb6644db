//! Finding a batch by offset, and a record by timestamp.

use alloc::vec::Vec;
use core::cmp::Reverse;
use core::ops::ControlFlow;

use super::batch::BatchSummary;
use super::reader::{Files, Located, SegmentError, SegmentFile, SegmentReader, stop_if};
use super::records::{DecodeError, RecordStream, StreamCodec};
use super::segment::{Segment, index_containing};
use crate::codec::RecordBatch;
use crate::time::Timestamp;

/// Where a batch is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BatchPosition {
    /// The index of its segment in the list.
    pub segment: usize,
    /// Its position in the segment's `.log` file.
    pub position: u64,
    /// The batch.
    pub batch: BatchSummary,
}

/// A record that a search by timestamp has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimestampAndOffset {
    /// The record's timestamp.
    pub timestamp: Timestamp,
    /// The record's offset.
    pub offset: i64,
    /// The leader epoch of its batch.
    pub leader_epoch: i32,
}

/// Finds the first batch whose last offset is at or above `offset`, also across gaps. Reads
/// O(log entries) index entries and one index interval of headers, and allocates nothing.
///
/// # Errors
/// [`SegmentError`].
pub fn find_offset<R: SegmentReader>(
    segments: &[Segment],
    offset: i64,
    reader: &mut R,
) -> Result<Option<BatchPosition>, SegmentError<R::Error>> {
    for (index, segment) in segments.iter().enumerate().skip(index_containing(segments, offset)) {
        if let Some((position, batch)) = (Files { segment, reader }).find(offset)? {
            return Ok(Some(BatchPosition { segment: index, position, batch }));
        }
    }
    Ok(None)
}

/// Finds the first record at or above the log start offset whose timestamp is at or above
/// `timestamp`. Markers count as records. The record may be above the high watermark.
///
/// O(segments), two index lookups, and the headers up to the record. Only batches with a high
/// enough maximum timestamp are decoded, and no record is buffered. No CRC is verified.
///
/// Deviation: Kafka searches only the first segment whose largest timestamp is high enough. It
/// finds nothing if that is the timestamp of a deleted record or of an empty batch, or the
/// modification time.
///
/// # Errors
/// [`SegmentError`].
pub fn find_timestamp<R: SegmentReader>(
    segments: &[Segment],
    log_start_offset: i64,
    timestamp: Timestamp,
    reader: &mut R,
    codec: Option<&dyn StreamCodec>,
) -> Result<Option<TimestampAndOffset>, SegmentError<R::Error>> {
    let segments = from_offset(segments, log_start_offset);
    for segment in segments.iter().filter(|segment| segment.max_timestamp >= timestamp) {
        let mut files = Files { segment, reader };
        let entry = files.time_entries_while(|entry| entry.timestamp <= timestamp)?.last;
        // The batch of an entry with a lower timestamp need not be read. Zeros may be padding.
        let is_lower = |entry: Timestamp| entry.as_millis() > 0 && entry < timestamp;
        let offset = entry.map(|it| it.offset.saturating_add(is_lower(it.timestamp).into()));
        let offset = offset.map_or(log_start_offset, |offset| offset.max(log_start_offset));
        let may_match = |batch: &BatchSummary| batch.max_timestamp >= timestamp;
        let mut next = files.find_matching(offset, may_match)?;
        while let Some(batch) = next {
            let mut found = None;
            files.scan(batch, codec, |record| {
                if record.timestamp >= timestamp && record.offset >= log_start_offset {
                    found = Some(record);
                }
                stop_if(found.is_some())
            })?;
            if found.is_some() {
                return Ok(found);
            }
            next = files.walk(position_after(batch), |it| stop_if(may_match(it)))?;
        }
    }
    Ok(None)
}

/// Finds the first of the records at or above the log start offset that have the largest timestamp
/// (KIP-734), which is -1 if none has a timestamp.
///
/// It costs one [`find_timestamp`]. If the largest timestamp of the segments belongs to no such
/// record, it also reads all headers of each segment that may have the result.
///
/// Deviation: in that case Kafka returns a record below the log start offset, or nothing.
///
/// # Errors
/// [`SegmentError`].
pub fn find_max_timestamp<R: SegmentReader>(
    segments: &[Segment],
    log_start_offset: i64,
    reader: &mut R,
    codec: Option<&dyn StreamCodec>,
) -> Result<Option<TimestampAndOffset>, SegmentError<R::Error>> {
    let segments = from_offset(segments, log_start_offset);
    let Some(largest) = segments.iter().map(|it| it.max_timestamp).max() else { return Ok(None) };
    if let Some(found) = find_timestamp(segments, log_start_offset, largest, reader, codec)? {
        return Ok(Some(found));
    }
    let beats = |best: Option<TimestampAndOffset>, timestamp: Timestamp, offset: i64| {
        best.is_none_or(|it| (timestamp, Reverse(offset)) > (it.timestamp, Reverse(it.offset)))
    };
    let mut segments: Vec<&Segment> = segments.iter().collect();
    segments.sort_by_key(|segment| Reverse(segment.max_timestamp));
    let mut best = None;
    for segment in segments {
        if !beats(best, segment.max_timestamp, segment.base_offset) {
            break;
        }
        let mut files = Files { segment, reader };
        let Some((start, _)) = files.find(log_start_offset)? else { continue };
        // Timestamps mostly ascend. Trying the most promising batch first saves decoding the others.
        let mut promising = None;
        let mut position = start;
        files.walk(start, |batch| {
            let is_better = |(_, it): Located| batch.max_timestamp > it.max_timestamp;
            let is_empty = batch.base_offset.is_some()
                && batch.size_bytes as usize == BatchSummary::HEADER_BYTES;
            if !is_empty && promising.is_none_or(is_better) {
                promising = Some((position, *batch));
            }
            position += u64::from(batch.size_bytes);
            ControlFlow::Continue(())
        })?;
        let mut next = promising.filter(|(_, it)| beats(best, it.max_timestamp, it.last_offset));
        position = start;
        while let Some(batch) = next {
            files.scan(batch, codec, |record| {
                if record.offset >= log_start_offset && beats(best, record.timestamp, record.offset)
                {
                    best = Some(record);
                }
                ControlFlow::Continue(())
            })?;
            next = files
                .walk(position, |it| stop_if(beats(best, it.max_timestamp, it.last_offset)))?;
            position = next.map_or(position, position_after);
        }
    }
    Ok(best)
}

/// The segments from the one that contains `offset` on.
fn from_offset(segments: &[Segment], offset: i64) -> &[Segment] {
    segments.get(index_containing(segments, offset)..).unwrap_or_default()
}

fn position_after((position, batch): Located) -> u64 {
    position + u64::from(batch.size_bytes)
}

impl<R: SegmentReader> Files<'_, R> {
    /// Passes the records of a batch to `visit`, until it breaks.
    fn scan(
        &mut self,
        (position, batch): Located,
        codec: Option<&dyn StreamCodec>,
        mut visit: impl FnMut(TimestampAndOffset) -> ControlFlow<()>,
    ) -> Result<(), SegmentError<R::Error>> {
        let base_offset = self.segment.base_offset;
        let bytes = self.read(SegmentFile::Log, position, batch.size_bytes as usize)?;
        let mut scan = || {
            let (batch, _) = RecordBatch::read_first(bytes)?;
            let leader_epoch = batch.header().partition_leader_epoch;
            let mut records = RecordStream::new(&batch, codec)?;
            while let Some((offset_delta, timestamp)) = records.skip()? {
                let offset = batch.header().base_offset.saturating_add(offset_delta.into());
                if visit(TimestampAndOffset { timestamp, offset, leader_epoch }).is_break() {
                    break;
                }
            }
            Ok(())
        };
        scan().map_err(|error| match error {
            DecodeError::Batch(error) => SegmentError::Batch { base_offset, position, error },
            DecodeError::Codec(message) => SegmentError::Codec { base_offset, position, message },
        })
    }
}
