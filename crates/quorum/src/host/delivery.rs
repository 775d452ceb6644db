//! The committed records of one `Deliver`, which the host applies one at a time.

use super::Result;
use super::storage::{Disk, read_batches};
use bytes::Bytes;
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::message::LogBatch;
use std::vec;

pub(crate) struct Delivery {
    from: i64,
    pub(crate) to: i64,
    /// The offset of the first of `commands`.
    pub(crate) next_offset: i64,
    /// The rest of the current batch.
    commands: vec::IntoIter<Bytes>,
    /// The end offset and the epoch of that batch.
    batch_end: OffsetAndEpoch,
    /// The later batches that have been read. They can go on beyond `to`.
    batches: vec::IntoIter<LogBatch>,
}

/// One record. A batch of the quorum's own records is one step without a command.
pub(crate) struct Step {
    pub(crate) offset: i64,
    pub(crate) epoch: i32,
    pub(crate) command: Option<Bytes>,
    /// The end of its batch, if this is the last step of that.
    pub(crate) batch_end: Option<OffsetAndEpoch>,
}

impl Delivery {
    pub(crate) fn new(from: i64, to: i64) -> Self {
        Self {
            from,
            to,
            next_offset: from,
            commands: Vec::new().into_iter(),
            batch_end: OffsetAndEpoch::new(from, 0),
            batches: Vec::new().into_iter(),
        }
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.next_offset > self.from
    }

    /// Call it until a batch ends at `to`.
    pub(crate) fn next_step(&mut self, disk: &impl Disk) -> Result<Step> {
        if self.commands.as_slice().is_empty() {
            self.begin_batch(disk)?;
        }
        let offset = self.next_offset;
        let command = self.commands.next();
        let batch_end = self.commands.as_slice().is_empty().then_some(self.batch_end);
        self.next_offset = batch_end.map_or(offset + 1, |end| end.offset);
        Ok(Step { offset, epoch: self.batch_end.epoch, command, batch_end })
    }

    fn begin_batch(&mut self, disk: &impl Disk) -> Result<()> {
        let offset = self.next_offset;
        if self.batches.as_slice().is_empty() {
            self.batches = read_batches(disk, offset)?.into_iter();
        }
        let batch = self.batches.next().filter(|batch| batch.base_offset == offset);
        let batch = batch.ok_or_else(|| format!("the log has no batch at offset {offset}"))?;
        self.commands = batch.values()?.into_iter();
        self.batch_end = OffsetAndEpoch::new(batch.last_offset + 1, batch.epoch);
        Ok(())
    }
}
