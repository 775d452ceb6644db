//! A copy: a write of the journal whose batches replace those at the same offsets.
//!
//! It takes effect as any write does, when it is committed or replayed. So a fenced broker's copy is never
//! read, and a crash leaves either the old batches or the new ones. Records may have been deleted since the
//! copy has read them. Their rows are ignored, so nothing returns.

use alloc::vec::Vec;
use core::ops::Range;

use super::format::{Damage, ensure};
use super::logs::{Logs, Partition};
use super::rows::{self, Row, WriteSize};
use crate::codec::Reader;

/// The header of a copy.
#[derive(Clone, Debug, Default)]
pub(super) struct Copied {
    /// Those of a partition are side by side, in the order of their offsets.
    pub(super) rows: Vec<Row>,
}

impl Copied {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        rows::put_rows(&self.rows, out);
        rows::put_write_times(&self.rows, out);
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, Damage> {
        let mut rows = rows::rows(reader)?;
        rows::read_write_times(&mut rows, reader)?;
        Ok(Self { rows })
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
        Ok(WriteSize { bytes: body.len() as u64, is_copy: true })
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
            self.objects.remove_batch(&replaced, self.next_write);
        }
        for batch in batches {
            self.objects.add_batch(&(partition, batch));
        }
        Ok(())
    }
}
