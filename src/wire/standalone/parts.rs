//! The objects of the index, which are called parts here.
//!
//! A part has the rows of a range of writes, as they were when it was written. Rows die later, when their
//! records are deleted or copied. A checkpoint therefore writes a part anew once most of its rows are dead,
//! and joins small neighbours, so that a load reads in proportion to the live rows. The rows of the writes
//! after the last part are in the checkpoint itself.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

use super::format::{Kind, Object, seal};
use super::logs::Logs;
use super::rows::{Listing, put_rows};

/// A part ends with the first write that takes it beyond this many rows.
const MAX_PART_ROWS: usize = 1 << 16;

#[derive(Debug, Default)]
pub(super) struct Part {
    pub(super) number: u64,
    pub(super) stored_rows: usize,
    pub(super) live_rows: usize,
    /// Whether a live row differs from its stored form.
    pub(super) is_outdated: bool,
    /// Whether it may have rows that a [rebuild](super::rebuild) has left out. It then stays listed.
    pub(super) is_damaged: bool,
}

impl Part {
    const fn needs_rewrite(&self) -> bool {
        !self.is_damaged && (self.is_outdated || self.live_rows * 2 < self.stored_rows)
    }
}

/// By the write after the last one of each.
#[derive(Debug, Default)]
pub(super) struct Parts(pub(super) BTreeMap<u64, Part>);

impl Parts {
    /// The part that has the rows of a write, with its key.
    pub(super) fn of_write(&mut self, write: u64) -> Option<(u64, &mut Part)> {
        self.0.range_mut(write.saturating_add(1)..).next().map(|(end, part)| (*end, part))
    }

    /// The first write whose rows are in no part.
    pub(super) fn end(&self) -> u64 {
        self.0.last_key_value().map_or(0, |(end, _)| *end)
    }

    pub(super) fn numbers(&self) -> Vec<u64> {
        self.0.values().map(|part| part.number).collect()
    }

    /// Marks the part with this number as damaged, and returns its writes. O(parts).
    pub(super) fn set_damaged(&mut self, number: u64) -> Range<u64> {
        let mut start = 0;
        for (end, part) in &mut self.0 {
            if part.number == number {
                part.is_damaged = true;
                return start..*end;
            }
            start = *end;
        }
        start..start
    }

    pub(super) fn needs_rewrite(&self) -> bool {
        self.0.values().any(Part::needs_rewrite)
    }

    /// The ranges of writes whose parts are to be replaced, each with at least one part. After `max_rows` it
    /// leaves the others to the next checkpoint.
    fn to_rewrite(&self, min_rows: usize, max_rows: usize) -> Vec<Range<u64>> {
        let starts = core::iter::once(0).chain(self.0.keys().copied());
        let parts: Vec<_> =
            starts.zip(&self.0).map(|(start, (end, part))| (start..*end, part)).collect();
        let may_join = |part: &Part| {
            let is_small = part.live_rows < min_rows.min(MAX_PART_ROWS / 2);
            part.needs_rewrite() || is_small && !part.is_damaged
        };
        let mut ranges = Vec::new();
        let mut rows = 0;
        for neighbours in parts.chunk_by(|a, b| may_join(a.1) && may_join(b.1)) {
            if matches!(neighbours, [(_, only)] if !only.needs_rewrite()) {
                continue;
            }
            let taken = neighbours.iter().take_while(|(_, part)| {
                let has_room = rows < max_rows;
                rows += part.live_rows;
                has_room
            });
            ranges.extend(taken.map(|(writes, _)| writes.clone()).reduce(|a, b| a.start..b.end));
        }
        ranges
    }
}

/// A part that is not stored yet.
#[derive(Debug)]
pub(super) struct NewPart {
    pub(super) object: Object,
    listing: Listing,
}

impl NewPart {
    pub(super) fn encode(&self) -> Bytes {
        let mut header = Vec::new();
        put_rows(&self.listing.rows, &mut header);
        self.listing.put_details(&mut header);
        seal(self.object, &header, 0).into()
    }
}

impl Logs {
    /// The writes whose rows are in no part.
    pub(super) fn tail(&self) -> Range<u64> {
        self.objects.parts.end()..self.next_write
    }

    /// Takes the new parts for a checkpoint that begins now. The tail gets parts once it has `min_rows`.
    /// `part_count` counts the parts of the current epoch.
    pub(super) fn take_parts(
        &mut self,
        min_rows: usize,
        part_count: &mut u32,
    ) -> VecDeque<NewPart> {
        // The rewrites must keep up with the new rows.
        let max_rows = MAX_PART_ROWS + self.row_count(self.tail());
        let mut ranges = self.objects.parts.to_rewrite(min_rows, max_rows);
        for writes in &ranges {
            self.objects.retire_parts(writes);
        }
        let tail = self.tail();
        ranges.retain(|writes| writes.end <= tail.start);
        if self.row_count(tail.clone()) >= min_rows {
            ranges.push(tail);
        }
        let mut parts = VecDeque::new();
        for mut writes in ranges {
            while let Some(end) = self.end_of_part(writes.clone()) {
                *part_count = part_count.wrapping_add(1);
                let number = u64::from(self.epoch.unsigned_abs()) << 32 | u64::from(*part_count);
                let listing = self.listing(writes.start..end);
                let rows = listing.rows.len();
                let part = Part { number, stored_rows: rows, live_rows: rows, ..Part::default() };
                self.objects.parts.0.insert(end, part);
                parts.push_back(NewPart { object: Object(Kind::Index, number), listing });
                writes.start = end;
            }
        }
        parts
    }

    pub(super) fn row_count(&self, writes: Range<u64>) -> usize {
        self.objects.writes.range(writes).map(|(_, write)| write.rows).sum()
    }

    /// Where the first part of these writes ends. `None` if they have no rows.
    fn end_of_part(&self, writes: Range<u64>) -> Option<u64> {
        let mut rows = 0;
        let taken = self.objects.writes.range(writes).take_while(|(_, write)| {
            let has_room = rows < MAX_PART_ROWS;
            rows += write.rows;
            has_room
        });
        taken.last().map(|(number, _)| number + 1)
    }

    /// The live rows of these writes.
    pub(super) fn listing(&self, writes: Range<u64>) -> Listing {
        let mut listing = Listing::default();
        for (number, write) in self.objects.writes.range(writes) {
            listing.rows.extend(self.rows_of(number));
            listing.sizes.push((number, write.size));
        }
        listing
    }
}
