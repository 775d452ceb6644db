//! Finding a record by its timestamp. A search may decompress batches, so it locks the log for one
//! read at a time.

use super::Log;
use crate::records::Streams;
use crate::sync::lock;
use bytes::Bytes;
use kafka_coordination::log::{self, SegmentError, SegmentFile, SegmentReader, TimestampAndOffset};
use kafka_coordination::{ErrorCode, Timestamp};
use std::sync::Mutex;

/// How often a search starts over before the client gets a retriable error.
const MAX_ATTEMPTS: usize = 16;

/// Finds the first record with this timestamp or a later one, or with `None` the first of the
/// records with the largest timestamp.
pub(crate) fn find_timestamp(
    log: &Mutex<Log>,
    timestamp: Option<Timestamp>,
) -> Result<Option<TimestampAndOffset>, ErrorCode> {
    for _ in 0..MAX_ATTEMPTS {
        let locked = lock(log);
        let (local, start) = (&locked.local, locked.state.start_offset());
        let segments = local.live_segments();
        let codec = Streams { limit: local.resources.decompression_bytes, batch_bytes: 0 };
        let first = segments.first().and_then(|it| {
            let stored = &local.segments.containing(it.base_offset)?.segment;
            Some((it.base_offset, stored.size_bytes - it.size_bytes))
        });
        let generation = local.segments.generation;
        let reader = &mut Reader { log, generation, first, bytes: Bytes::new() };
        drop(locked);
        let found = match timestamp {
            Some(timestamp) => {
                log::find_timestamp(&segments, start, timestamp, reader, Some(&codec))
            }
            None => log::find_max_timestamp(&segments, start, reader, Some(&codec)),
        };
        if !matches!(found, Err(SegmentError::Storage(Removed))) {
            return found.map_err(|error| error.code());
        }
    }
    Err(ErrorCode::LeaderNotAvailable)
}

/// Retention, compaction or a truncation has removed the bytes since the search began.
#[derive(Debug)]
struct Removed;

/// Reads the segments as they were when the search began.
struct Reader<'a> {
    log: &'a Mutex<Log>,
    generation: u64,
    /// The base offset of the first segment, and how many of its bytes were no longer in memory.
    first: Option<(i64, u64)>,
    bytes: Bytes,
}

impl SegmentReader for Reader<'_> {
    type Error = Removed;

    fn read(
        &mut self,
        base: i64,
        file: SegmentFile,
        at: u64,
        len: usize,
    ) -> Result<&[u8], Removed> {
        let local = &lock(self.log).local;
        let is_same = local.segments.generation == self.generation;
        let stored = local.segments.containing(base).filter(|_| is_same).ok_or(Removed)?;
        let index = match file {
            SegmentFile::OffsetIndex => &stored.offset_index,
            SegmentFile::TimeIndex => &stored.time_index,
            SegmentFile::Log => {
                let skipped = self.first.filter(|first| first.0 == base).map_or(0, |first| first.1);
                let dropped = stored.segment.size_bytes - local.live_bytes(&stored.segment);
                let at = (skipped + at).checked_sub(dropped).ok_or(Removed)?;
                self.bytes = local.batches.chunk_at(base, at).unwrap_or_default();
                return Ok(&self.bytes);
            }
        };
        let index = Some(index).filter(|_| base >= local.start()).ok_or(Removed)?;
        let entry = usize::try_from(at).ok().and_then(|at| index.get(at..)?.get(..len));
        self.bytes = Bytes::copy_from_slice(entry.unwrap_or_default());
        Ok(&self.bytes)
    }
}
