//! A copy: a write of the journal whose batches replace those at the same offsets.
//!
//! It takes effect as any write does, when it is committed or replayed. So a fenced broker's copy is never
//! read, and a crash leaves either the old batches or the new ones. Records may have been deleted since the
//! copy has read them. Their rows are ignored, so nothing returns.
//!
//! A copy of compaction has a row for each offset of its ranges: a batch, or a gap. It also has their aborted
//! transactions, so a fetch sees both old or both new.

use alloc::vec::Vec;
use core::ops::Range;

use super::format::{self, Damage, array, ensure, number, put_partition};
use super::live_writes::cost;
use super::logs::{Logs, Partition};
use super::rows::{self, Row, WriteSize};
use crate::codec::{Reader, put_compact_count, put_varlong};
use crate::log::{AbortedTransaction, CleanedGroup};
use crate::time::Timestamp;
use crate::topic::TopicIdPartition;

/// A range of offsets that compaction has filtered.
#[derive(Clone, Debug)]
pub(super) struct CleanedRange {
    pub(super) partition: TopicIdPartition,
    pub(super) group: CleanedGroup,
    /// The cleaner's checkpoint once this range is replaced.
    pub(super) first_dirty_offset: i64,
}

impl CleanedRange {
    fn encode(&self, out: &mut Vec<u8>) {
        put_partition(self.partition, out);
        for offset in [self.group.offsets.start, self.group.offsets.end, self.first_dirty_offset] {
            put_varlong(offset, out);
        }
        put_compact_count(Some(self.group.aborted.len()), out);
        out.extend(self.group.aborted.iter().flat_map(AbortedTransaction::to_bytes));
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Damage> {
        let partition = format::partition(reader)?;
        let offsets = number(reader)?..number(reader)?;
        let first_dirty_offset = number(reader)?;
        let aborted = array(reader, |reader| {
            let aborted = AbortedTransaction::from_bytes(&reader.array("aborted transaction")?);
            Ok(aborted.ok_or("an aborted transaction is invalid")?)
        })?;
        let group =
            CleanedGroup { offsets, modified: Timestamp::default(), aborted, is_changed: true };
        Ok(Self { partition, group, first_dirty_offset })
    }
}

/// The header of a copy.
#[derive(Clone, Debug, Default)]
pub(super) struct Copied {
    /// Those of a partition are side by side, in the order of their offsets.
    pub(super) rows: Vec<Row>,
    /// Empty if the batches are only moved.
    pub(super) cleaned: Vec<CleanedRange>,
}

impl Copied {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        rows::put_rows(&self.rows, out);
        rows::put_write_times(&self.rows, out);
        put_compact_count(Some(self.cleaned.len()), out);
        for range in &self.cleaned {
            range.encode(out);
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, Damage> {
        let mut rows = rows::rows(reader)?;
        rows::read_write_times(&mut rows, reader)?;
        Ok(Self { rows, cleaned: array(reader, CleanedRange::decode)? })
    }

    /// Gives the rows their places in the write, whose `body` they must fill. Returns the size of the write.
    pub(super) fn place(&mut self, write: u64, body: Range<usize>) -> Result<WriteSize, Damage> {
        let mut position = body.start;
        for (_, batch) in &mut self.rows {
            batch.write = write;
            batch.position = position.try_into().or(Err("it is too large"))?;
            position = batch.bytes().end;
        }
        ensure(position == body.end, "its body does not have the size of its batches")?;
        Ok(body.len())
    }
}

/// A copy that is not written yet.
#[derive(Debug, Default)]
pub(super) struct Draft {
    pub(super) header: Copied,
    pub(super) body: Vec<u8>,
}

impl Draft {
    pub(super) const fn is_empty(&self) -> bool {
        self.header.rows.is_empty()
    }

    /// Adds a row, whose batch has these bytes now.
    pub(super) fn push(&mut self, (partition, mut batch): Row, bytes: &[u8]) {
        batch.write = 0;
        batch.position = 0;
        batch.size = bytes.len().try_into().unwrap_or(u32::MAX);
        self.header.rows.push((partition, batch));
        self.body.extend_from_slice(bytes);
    }

    /// Adds the offsets of a row as a gap. The last row, if there is one, must be the one before it.
    pub(super) fn push_gap(&mut self, row: Row) {
        match self.header.rows.last_mut() {
            Some((_, last)) if last.is_gap() => last.offset_count += row.1.offset_count,
            _ => self.push(row, &[]),
        }
    }

    pub(super) const fn cost(&self) -> u64 {
        cost(self.header.rows.len(), self.body.len() as u64)
    }

    pub(super) fn append(&mut self, mut other: Self) {
        self.header.rows.append(&mut other.header.rows);
        self.header.cleaned.append(&mut other.header.cleaned);
        self.body.append(&mut other.body);
    }
}

impl Logs {
    /// Applies the copy `next_write`, whose batches are at `body` in its object.
    pub(super) fn apply_copy(
        &mut self,
        mut copied: Copied,
        body: Range<usize>,
    ) -> Result<(), Damage> {
        let size = copied.place(self.next_write, body)?;
        let is_next = |a: &Row, b: &Row| a.0 == b.0 && a.1.end_offset() == b.1.base_offset;
        for rows in copied.rows.chunk_by(is_next) {
            self.replace(rows)?;
        }
        for range in &copied.cleaned {
            let TopicIdPartition { topic_id, partition } = range.partition;
            if let Ok(Partition { log, .. }) = self.topics.get(topic_id, partition) {
                // A replay may repeat this, since the log of a checkpoint can be later than its index.
                log.apply_cleaned(&range.group);
                self.cleaned.add(range, self.next_write, log.start_offset());
            }
        }
        if !self.objects.writes.set_copy(self.next_write) {
            // Its records were deleted while they were copied.
            self.objects.add_obsolete_records(self.next_write);
        }
        self.end_write(size);
        Ok(())
    }

    /// `rows` are of one partition, and follow each other.
    fn replace(&mut self, rows: &[Row]) -> Result<(), Damage> {
        let Some(&(partition, _)) = rows.first() else { return Ok(()) };
        // The topic was deleted during the copy.
        let Ok(Partition { log, index }) = self.topics.get(partition.topic_id, partition.partition)
        else {
            return Ok(());
        };
        let batches = rows.iter().map(|(_, batch)| *batch);
        // So were these records.
        let batches: Vec<_> = batches.filter(|it| it.end_offset() > log.start_offset()).collect();
        let is_valid =
            batches.iter().all(|it| it.offset_count > 0 && it.end_offset() <= log.end_offset());
        ensure(is_valid, "it has offsets that its log lacks")?;
        for replaced in index.replace(&batches)? {
            // This copy would count as dead, and be deleted with its live batches.
            ensure(replaced.write != self.next_write, "it has an offset twice")?;
            self.objects.remove_batch(&replaced, self.next_write);
        }
        for batch in batches {
            self.objects.add_batch(&(partition, batch));
        }
        Ok(())
    }
}
