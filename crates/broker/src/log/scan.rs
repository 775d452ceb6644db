//! Reading one segment at startup. It is *resumed* from the ends of its indexes, or else *scanned*:
//! each batch is verified, and the indexes are rebuilt. No file is changed.

use super::LocalLog;
use super::files::{Files, LOG, OFFSET_INDEX, Operation, TIME_INDEX, TXN_INDEX};
use super::listing::Listing;
use super::reader::{Reader, SEQUENTIAL_BYTES};
use super::segments::{NewSegment, Segments, file_len};
use crate::records::batch_fields;
use crate::storage::disk::{self, corrupt_file_error, with_path};
use crate::torn_write;
use kafka_coordination::Timestamp;
use kafka_coordination::broker::AbortedTransaction;
use kafka_coordination::log::{BatchSummary, Segment, SegmentFile, SegmentReader};
use kafka_coordination::producer::RecordBatch;
use std::time::UNIX_EPOCH;
use std::{fs, io};
use tracing::warn;

/// The leader epoch of every batch of a single node.
pub(super) const SINGLE_NODE_EPOCH: i32 = 0;
/// The rebuilt indexes stay in memory until all logs are verified. Once they have used up the memory
/// for records, they get an entry for this many bytes.
const SPARSE_INDEX_INTERVAL_BYTES: u32 = 256 << 10;

/// The result of a scan.
#[derive(Debug)]
pub(super) struct Scanned {
    /// The valid batches at the start of the file.
    pub(super) new: NewSegment,
    pub(super) invalid_tail: Option<InvalidTail>,
    /// The offset of the first transaction marker.
    pub(super) first_marker: Option<i64>,
    /// The position of the first batch that does not continue the offsets.
    pub(super) first_gap: Option<u64>,
}

/// The end of a segment, from its first invalid batch on.
#[derive(Debug)]
pub(super) struct InvalidTail {
    pub(super) bytes: u64,
    /// `None` for a torn write.
    pub(super) corruption: Option<io::Error>,
}

/// An empty segment with the size and the modification time of its `.log` file.
fn stat(segments: &Segments, base: i64) -> io::Result<Segment> {
    let path = segments.path(base, SegmentFile::Log).unwrap_or_default();
    let metadata = fs::metadata(&path).map_err(with_path(&path))?;
    let modified = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
    let modified = Timestamp::from_millis(modified.as_millis().try_into().unwrap_or(i64::MAX));
    let mut segment = Segment::new(base, modified);
    segment.size_bytes = metadata.len();
    Ok(segment)
}

/// Restores a segment and its transaction index without reading its batches, except the last ones of
/// the active segment. `end` is the next base offset. `InvalidData` means that it needs a scan.
pub(super) fn resume(
    segments: &Segments,
    files: &Files,
    listing: &Listing,
    base: i64,
    end: Option<i64>,
) -> io::Result<(Segment, Vec<AbortedTransaction>)> {
    let entries = |extension, entry_bytes: usize| {
        let path = files.path(base, extension);
        let len = disk::if_found(fs::metadata(&path)).map_err(with_path(&path))?.map(|it| it.len());
        let whole = len.filter(|len| len % entry_bytes as u64 == 0);
        let count = whole.and_then(|len| u32::try_from(len / entry_bytes as u64).ok());
        count.ok_or_else(|| corrupt_file_error(&path, "it is missing, or has a partial entry"))
    };
    let mut stored = stat(segments, base)?;
    stored.offset_entries = entries(OFFSET_INDEX, Segment::OFFSET_ENTRY_BYTES)?;
    stored.time_entries = entries(TIME_INDEX, Segment::TIME_ENTRY_BYTES)?;
    let reader = &mut segments.lookup_reader();
    let segment =
        stored.resume(reader, stored.modified).map_err(|error| segments.io_error(error))?;
    match end {
        Some(end) if segment.next_offset() > end => {
            return Err(segments.damage(base, 0, "it overlaps the next segment"));
        }
        Some(_) => {}
        None => verify_last_batches(segments, reader, &segment)?,
    }
    let path = files.path(base, TXN_INDEX);
    let content = if listing.has(base, TXN_INDEX) { disk::read(&path)? } else { None };
    let (entries, rest) = content.as_deref().unwrap_or_default().as_chunks();
    let is_valid = |entries: &Vec<AbortedTransaction>| {
        let is_within =
            |it: &AbortedTransaction| (base..segment.next_offset()).contains(&it.last_offset);
        rest.is_empty()
            && entries.is_sorted_by(|a, b| a.last_offset < b.last_offset)
            && entries.iter().all(|it| is_within(it) && it.first_offset <= it.last_offset)
    };
    let aborted = entries.iter().map(AbortedTransaction::from_bytes).collect::<Option<Vec<_>>>();
    let aborted = aborted.filter(is_valid);
    Ok((
        segment,
        aborted.ok_or_else(|| corrupt_file_error(&path, "it does not match its segment"))?,
    ))
}

/// Verifies the CRCs from the last entry of the offset index on.
fn verify_last_batches(
    segments: &Segments,
    reader: &mut Reader<'_>,
    segment: &Segment,
) -> io::Result<()> {
    let (base, mut position) = (segment.base_offset, 0);
    // An entry ends with its position.
    if let Some(at) = file_len(segment, SegmentFile::OffsetIndex).checked_sub(4) {
        let bytes = reader.read(base, SegmentFile::OffsetIndex, at, 4)?;
        position = bytes.first_chunk().map_or(0, |it| u32::from_be_bytes(*it).into());
    }
    while position < segment.size_bytes {
        let read = reader.batch_at(base, position, segment.size_bytes)?;
        let size = read.and_then(|(it, bytes)| it.check_checksum(bytes).map(|()| it.size_bytes));
        position += u64::from(size.map_err(|error| segments.damage(base, position, error))?);
    }
    Ok(())
}

impl LocalLog {
    /// Verifies and indexes the batches of a segment, up to the first invalid one, and adds their
    /// leader epochs. `end` is the next base offset.
    pub(super) fn scan(&mut self, base: i64, end: Option<i64>) -> io::Result<Scanned> {
        let Self { segments, files, epochs, resources, .. } = self;
        let Segment { size_bytes: size, modified, .. } = stat(segments, base)?;
        let mut config = self.config.topic;
        if resources.record_memory.available() == 0 {
            config.index_interval_bytes =
                config.index_interval_bytes.max(SPARSE_INDEX_INTERVAL_BYTES);
        }
        let min_bytes = usize::try_from(size).unwrap_or(usize::MAX).min(SEQUENTIAL_BYTES);
        let (mut reader, mut new) = (segments.reader(min_bytes), NewSegment::new(base, modified));
        let (mut invalid_tail, mut first_marker, mut first_gap) = (None, None, None);
        while new.segment.size_bytes < size {
            let (position, next_offset) = (new.segment.size_bytes, new.segment.next_offset());
            let damage = |reason: String| segments.damage(base, position, reason);
            let read = reader.batch_at(base, position, size)?;
            let (batch, bytes) = match read.and_then(|it| it.0.check_checksum(it.1).map(|()| it)) {
                Ok(valid) => valid,
                Err(error) => {
                    let is_torn = is_torn(&mut reader, base, position..size, next_offset)?;
                    let corruption = (!is_torn).then(|| damage(error.to_string()));
                    invalid_tail = Some(InvalidTail { bytes: size - position, corruption });
                    break;
                }
            };
            // The CRC covers neither the offset nor the leader epoch.
            let first = batch.base_offset.unwrap_or(batch.last_offset);
            if first < next_offset || end.is_some_and(|end| batch.last_offset >= end) {
                let corruption = damage(format!("a batch at offset {first} is out of order"));
                invalid_tail =
                    Some(InvalidTail { bytes: size - position, corruption: Some(corruption) });
                break;
            }
            first_gap = first_gap.or_else(|| (first > next_offset).then_some(position));
            if let Ok(batch) = RecordBatch::read(bytes) {
                let epoch = batch.header().partition_leader_epoch;
                first_marker = first_marker.or_else(|| batch.header().is_control.then_some(first));
                if resources.is_replicated {
                    epochs.recover(epoch, first);
                } else if let Some(files) = files.as_mut().filter(|_| epoch != SINGLE_NODE_EPOCH) {
                    let path = files.path(base, LOG);
                    warn!(
                        "{}: byte {position}: an unknown leader epoch is ignored",
                        path.display()
                    );
                    let at = position + batch_fields::LENGTH_END as u64;
                    files.queue([Operation::Overwrite(
                        path,
                        at,
                        SINGLE_NODE_EPOCH.to_be_bytes().into(),
                    )]);
                }
            }
            new.index(&batch, &config);
        }
        new.close(modified);
        self.usage.records.grow(new.offset_index.len() + new.time_index.len());
        Ok(Scanned { new, invalid_tail, first_marker, first_gap })
    }
}

/// Whether the end of a file is the start of one batch, and then only zeros.
fn is_torn(
    reader: &mut Reader<'_>,
    base: i64,
    tail: std::ops::Range<u64>,
    next_offset: i64,
) -> io::Result<bool> {
    let mut read = |at: u64, len: usize| -> io::Result<Vec<u8>> {
        let len = len.min(usize::try_from(tail.end - at).unwrap_or(len));
        let bytes = reader.read(base, SegmentFile::Log, at, len)?;
        Ok(bytes.get(..len).unwrap_or(bytes).to_vec())
    };
    let length = i32::from_be_bytes(
        batch_fields::LENGTH.get(&read(tail.start, BatchSummary::HEADER_BYTES)?),
    );
    let head = read(tail.start, usize::try_from(length).unwrap_or(0) + BatchSummary::HEADER_BYTES)?;
    for at in (tail.start + head.len() as u64..tail.end).step_by(SEQUENTIAL_BYTES) {
        if read(at, SEQUENTIAL_BYTES)?.iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
    }
    Ok(torn_write::is_torn(&head, next_offset))
}
