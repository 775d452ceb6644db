//! Selecting the batches of a fetch response from the bytes that the host has read.

use bytes::Bytes;
use core::ops::Range;

use super::PartitionLog;
use crate::codec::{BATCH_HEADER_SIZE, BatchHeader, RecordBatchError};
use crate::error_code::ErrorCode;
use crate::events::{error, warn};
use crate::log::BatchSummary;
use crate::topic::TopicPartition;

/// What one partition of a fetch response may contain.
#[derive(Clone, Debug)]
pub(crate) struct ReadLimits {
    /// The offsets that the fetcher may read. No batch ends beyond them.
    pub(crate) offsets: Range<i64>,
    pub(crate) max_bytes: usize,
    /// Whether the first batch may exceed `max_bytes` (KIP-74).
    pub(crate) min_one_batch: bool,
    /// The maximum distance from the first batch's base offset to the end of the last batch.
    pub(crate) max_offsets: i64,
    /// Whether the reader may be a replica, which rebuilds its producers from the empty batches too.
    /// A `Refetch` reads as a consumer.
    pub(crate) keeps_empty_batches: bool,
    /// Whether the host reads by sizes, and so has to report each compaction.
    pub(crate) is_by_size: bool,
}

/// The batches that [`ReadLimits::select`] has kept.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Selection {
    pub(crate) size: usize,
    /// The offset after the last batch; the fetch offset if there is none.
    pub(crate) end_offset: i64,
    /// Whether a limit keeps a batch out, or would keep out the next one.
    #[cfg_attr(not(feature = "wire"), allow(dead_code, reason = "only `wire` lets a fetch wait"))]
    pub(crate) is_full: bool,
    /// Whether no batch begins within the offsets, or before them.
    pub(crate) lacks_batch: bool,
}

/// Why a selection ends.
#[derive(Debug)]
enum Stop {
    EndOfRange,
    /// The next batch begins beyond the offsets.
    BeyondRange,
    /// The next batch skips offsets that the log has.
    Skipped,
    /// The log cannot have the next batch.
    Foreign,
    Limit,
    Unreadable(RecordBatchError),
    OutOfOrder,
}

impl ReadLimits {
    /// Passes the parts of `buffers` that are within the limits to `keep`. Only batch headers are
    /// read, and no buffer is taken after the last batch that fits. O(batches).
    ///
    /// The batches before damaged bytes are kept, so the next fetch starts at the damage and gets
    /// the error, which is `CORRUPT_MESSAGE`. So are those before missing or foreign batches, whose
    /// error is `KAFKA_STORAGE_ERROR`. After an error, discard what was kept.
    ///
    /// Deviation: without `keeps_empty_batches`, an empty batch is kept only as the last one, where it
    /// moves the consumer's position. Compaction keeps more of them than in Kafka, and kafka-go panics
    /// at two. With `read_committed`, aiokafka and kafka-python fail at an empty marker.
    pub(crate) fn select(
        &self,
        log: &PartitionLog,
        buffers: impl IntoIterator<Item = Bytes>,
        mut keep: impl FnMut(Bytes),
    ) -> Result<Selection, ErrorCode> {
        let partition = log.partition();
        let mut scan = Scan {
            limits: self,
            log,
            is_strict: self.is_by_size || log.stored_batches.is_complete,
            selection: Selection::empty(self.offsets.start, false),
            max_end_offset: i64::MAX,
            skipped_offset: None,
            last_empty: None,
        };
        let stop = buffers.into_iter().find_map(|buffer| scan.scan(buffer, &mut keep));
        if let Some(batch) = scan.last_empty {
            scan.selection.size += batch.len();
            keep(batch);
        }
        let Selection { size, end_offset, .. } = scan.selection;
        let has_records = size > 0 || !self.min_one_batch;
        let lacks_batch = size == 0 && matches!(stop, None | Some(Stop::BeyondRange));
        let is_full = match stop {
            Some(Stop::EndOfRange | Stop::BeyondRange) => size >= self.max_bytes.max(1),
            Some(Stop::Limit) => true,
            // The host has stopped at a limit or at the end of a segment. If it has found no batch
            // for an empty response, the rest of the range is a gap that compaction has left.
            None => has_records,
            Some(Stop::Unreadable(RecordBatchError::Incomplete { .. })) if has_records => true,
            Some(Stop::Unreadable(_) | Stop::Skipped | Stop::Foreign) if size > 0 => true,
            Some(Stop::Skipped) => return Err(missing_batch(partition, end_offset)),
            Some(Stop::Foreign) => {
                let offset = end_offset;
                error!(%partition, offset, "the storage has a batch that is not the log's");
                return Err(ErrorCode::KafkaStorageError);
            }
            Some(Stop::Unreadable(error)) => {
                error!(%partition, offset = end_offset, %error, "a stored batch is unreadable");
                return Err(ErrorCode::CorruptMessage);
            }
            Some(Stop::OutOfOrder) => {
                error!(%partition, offset = end_offset, "stored batches were read out of order");
                return Err(ErrorCode::CorruptMessage);
            }
        };
        if let Some(offset) = scan.skipped_offset {
            warn!(%partition, offset, "a fetch skips a batch, though no compaction was reported");
        }
        Ok(Selection { size, end_offset, is_full, lacks_batch })
    }
}

impl Selection {
    pub(crate) const fn empty(offset: i64, is_full: bool) -> Self {
        Self { size: 0, end_offset: offset, is_full, lacks_batch: false }
    }
}

impl PartitionLog {
    /// Fails if the storage, which has returned no batch for these offsets, must have one. A batch
    /// above the high watermark may still be queued.
    pub(crate) fn check_gap(&self, offsets: &Range<i64>) -> Result<(), ErrorCode> {
        let committed = offsets.start..offsets.end.min(self.high_watermark);
        let stored = &self.stored_batches;
        if stored.is_known(offsets.start) && stored.has_batch_in(committed) {
            return Err(missing_batch(self.partition(), offsets.start));
        }
        Ok(())
    }
}

/// Logs that the storage has not returned a batch that the log has, and returns the error.
fn missing_batch(partition: &TopicPartition, offset: i64) -> ErrorCode {
    error!(%partition, offset, "the storage lacks a batch, though the log has no gap there");
    ErrorCode::KafkaStorageError
}

/// Reads the header of a whole batch. The formats 0 and 1 are served unchanged, as by Kafka.
#[inline]
fn read_first(bytes: &[u8]) -> Result<BatchSummary, RecordBatchError> {
    let batch = BatchSummary::read(bytes)?;
    // Only its CRC tells such a batch from one of format 2 whose magic byte is damaged.
    if batch.base_offset.is_none() {
        batch.check_checksum(bytes)?;
    }
    let (needed, available) = (batch.size_bytes as usize, bytes.len());
    (needed <= available).then_some(batch).ok_or(RecordBatchError::Incomplete { needed, available })
}

/// Whether compaction has removed all records of a batch. Such a marker no longer says whether it
/// aborts, so no consumer can use it.
#[inline]
fn is_empty(batch: &BatchSummary, bytes: &[u8]) -> bool {
    batch.size_bytes as usize == BATCH_HEADER_SIZE
        && batch.base_offset.is_some()
        && BatchHeader::read_fields(bytes).is_ok_and(|(it, _)| it.count == 0)
}

struct Scan<'a> {
    limits: &'a ReadLimits,
    log: &'a PartitionLog,
    /// Whether the log knows of each compaction, so that no other can explain what is read.
    is_strict: bool,
    selection: Selection,
    max_end_offset: i64,
    /// Where the selection first skips a batch that the log has seen.
    skipped_offset: Option<i64>,
    /// The last batch so far, if it is left out unless it stays the last. The size does not include it.
    last_empty: Option<Bytes>,
}

impl Scan<'_> {
    /// Passes the selected parts of `buffer` to `keep`. Returns why no more follow, if so.
    fn scan(&mut self, buffer: Bytes, keep: &mut impl FnMut(Bytes)) -> Option<Stop> {
        let mut kept = 0..0;
        let stop = loop {
            let Some(bytes) = buffer.get(kept.end..).filter(|it| !it.is_empty()) else {
                break None;
            };
            let batch = match read_first(bytes) {
                Ok(batch) => batch,
                Err(error) => break Some(Stop::Unreadable(error)),
            };
            let end = kept.end + batch.size_bytes as usize;
            if self.is_at_start() && batch.last_offset < self.limits.offsets.start {
                kept = end..end;
                continue;
            }
            if let Err(stop) = self.add(&batch, bytes) {
                break Some(stop);
            }
            if !self.limits.keeps_empty_batches && is_empty(&batch, bytes) {
                self.last_empty = Some(buffer.slice(kept.end..end));
                if !kept.is_empty() {
                    keep(buffer.slice(kept));
                }
                kept = end..end;
            } else {
                self.last_empty = None;
                self.selection.size += batch.size_bytes as usize;
                kept.end = end;
            }
            if self.selection.end_offset == self.limits.offsets.end {
                break Some(Stop::EndOfRange);
            }
        };
        if !kept.is_empty() {
            keep(if kept.len() == buffer.len() { buffer } else { buffer.slice(kept) });
        }
        stop
    }

    const fn is_at_start(&self) -> bool {
        self.selection.end_offset == self.limits.offsets.start
    }

    /// Moves the selection's end past `batch`, which is at the start of `bytes`, if it fits.
    fn add(&mut self, batch: &BatchSummary, bytes: &[u8]) -> Result<(), Stop> {
        let (limits, base_offset) = (self.limits, batch.base_offset.unwrap_or(batch.last_offset));
        let end_offset = batch.last_offset.saturating_add(1);
        let size = self.selection.size.saturating_add(batch.size_bytes as usize);
        if !self.is_at_start() && base_offset < self.selection.end_offset {
            return Err(Stop::OutOfOrder);
        }
        if self.is_at_start() {
            self.max_end_offset = base_offset.saturating_add(limits.max_offsets);
        }
        // A message of the formats 0 and 1 tells neither its first offset nor its leader epoch.
        if batch.base_offset.is_some() {
            self.check(base_offset..end_offset, bytes)?;
        }
        if end_offset > limits.offsets.end {
            let is_beyond = batch.base_offset.is_some_and(|it| it >= limits.offsets.end);
            return Err(if is_beyond { Stop::BeyondRange } else { Stop::EndOfRange });
        }
        let is_required = self.selection.size == 0 && limits.min_one_batch;
        if size > limits.max_bytes && !is_required || end_offset > self.max_end_offset {
            return Err(Stop::Limit);
        }
        self.selection.end_offset = end_offset;
        Ok(())
    }

    /// Compares the next batch with what the log knows.
    fn check(&mut self, offsets: Range<i64>, bytes: &[u8]) -> Result<(), Stop> {
        let stored = &self.log.stored_batches;
        let skipped = self.selection.end_offset..offsets.start.min(self.limits.offsets.end);
        if stored.has_batch_in(skipped) {
            if self.is_strict {
                return Err(Stop::Skipped);
            }
            self.skipped_offset.get_or_insert(self.selection.end_offset);
        }
        // Such a batch has a provisional offset, or its write was given up and arrived later. Its
        // records would be read twice, outside of their transaction, or in place of others.
        let is_foreign = stored.overlaps_assigned_gap(&offsets)
            || self.log.is_queued() && stored.has_older_epoch(offsets.end, bytes)
            || self.is_strict && stored.is_discarded(offsets.start, bytes);
        if is_foreign { Err(Stop::Foreign) } else { Ok(()) }
    }
}
