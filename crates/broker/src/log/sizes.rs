//! The size of the batches that a waiting fetch could read, from their positions.

use super::Log;
use super::segments::Segments;
use kafka_coordination::TopicIdPartition;
use kafka_coordination::log::{self, BatchSummary, Segment, SegmentFile, SegmentReader};
use kafka_coordination::wire::dispatch::AvailableBytes;
use std::collections::HashMap;
use std::ops::Range;
use std::slice;

/// How many batch headers are read to follow an end offset, before the index is used.
const MAX_HEADERS: usize = 64;

/// Where the batches of one waiting fetch begin and end in its partitions, so that the next pass
/// need not look them up. Kafka: `LogOffsetMetadata`.
#[derive(Debug, Default)]
pub(crate) struct Positions(HashMap<TopicIdPartition, Span>);

/// Batches of one segment.
#[derive(Debug)]
struct Span {
    generation: u64,
    offsets: Range<i64>,
    positions: Range<u64>,
    first_batch: BatchSummary,
}

impl Positions {
    /// The size of the batches with these offsets. It is unknown if they are in several segments,
    /// or if the lookup fails or might wait for the disk. The fetch then reads at once.
    pub(crate) fn available(
        &mut self,
        id: TopicIdPartition,
        log: &Log,
        offsets: Range<i64>,
    ) -> AvailableBytes {
        let known = self.0.remove(&id);
        let span = log.local.readable().ok().and_then(|it| it.span(offsets, known));
        let Some(span) = span else { return AvailableBytes::UNKNOWN };
        let total = span.positions.end.saturating_sub(span.positions.start);
        let first_batch = span.first_batch.size_bytes as usize;
        self.0.insert(id, span);
        AvailableBytes { first_batch, total: total.try_into().unwrap_or(usize::MAX) }
    }
}

impl Segments {
    fn span(&self, offsets: Range<i64>, known: Option<Span>) -> Option<Span> {
        let reader = &mut self.lookup_reader().without_blocking();
        let is_valid = |it: &Span| {
            (it.generation, it.offsets.start) == (self.generation, offsets.start)
                && it.offsets.end <= offsets.end
        };
        let mut span = known.filter(is_valid).or_else(|| {
            let first = log::find_offset(self.list(), offsets.start, reader).ok()??;
            Some(Span {
                generation: self.generation,
                offsets: offsets.start..offsets.start,
                positions: first.position..first.position,
                first_batch: first.batch,
            })
        })?;
        let segment = self.containing(span.first_batch.last_offset)?;
        if span.first_batch.last_offset >= offsets.end || segment.next_offset() < offsets.end {
            return None;
        }
        span.positions.end = if segment.next_offset() == offsets.end {
            segment.size_bytes
        } else if let Some(position) = self.follow(segment, &span, offsets.end) {
            position
        } else {
            log::find_offset(slice::from_ref(segment), offsets.end, reader).ok()??.position
        };
        span.offsets = offsets;
        Some(span)
    }

    /// The position of `end_offset`, if it is a few batches after an earlier end. A high watermark
    /// moves so, and a lookup for each of its steps would read more than the batches have.
    fn follow(&self, segment: &Segment, span: &Span, end_offset: i64) -> Option<u64> {
        if span.offsets.is_empty() {
            return None;
        }
        let reader = &mut self.reader(0).without_blocking();
        let (mut offset, mut position) = (span.offsets.end, span.positions.end);
        for _ in 0..MAX_HEADERS {
            if offset >= end_offset {
                return Some(position).filter(|_| offset == end_offset);
            }
            let (base, len) = (segment.base_offset, BatchSummary::HEADER_BYTES);
            let batch =
                BatchSummary::read(reader.read(base, SegmentFile::Log, position, len).ok()?);
            let batch = batch.ok()?;
            (offset, position) =
                (batch.last_offset.saturating_add(1), position + u64::from(batch.size_bytes));
        }
        None
    }
}
