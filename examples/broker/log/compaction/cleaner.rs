//! What stays of each batch.

use super::latest::Latest;
use super::rewrite::{delete_horizon, emptied, with_records};
use super::transactions::Transactions;
use crate::records::Records;
use kafka_coordination::producer::{BatchHeader, Record, RecordBatch};
use std::borrow::Cow;
use std::collections::HashMap;
use std::io;

/// What is known last of a producer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Last {
    /// The offset of its last record, if it has written any.
    pub(super) data: Option<i64>,
    pub(super) epoch: i16,
}

/// Goes through a log from its start.
#[derive(Debug)]
pub(super) struct Cleaner {
    pub(super) latest: Latest,
    pub(super) transactions: Transactions,
    pub(super) last: HashMap<i64, Last>,
    /// How long tombstones and spent markers stay. `None` if they go in this pass.
    pub(super) delete_retention_ms: Option<i64>,
    pub(super) now: i64,
    pub(super) codec_bytes: usize,
}

impl Cleaner {
    /// What stays of the next batch, if anything does. Of the last one of a segment the header
    /// stays at least, and a batch that cannot be rewritten stays whole.
    pub(super) fn clean<'b>(
        &mut self,
        batch: &RecordBatch<'b>,
        is_last: bool,
    ) -> Option<Cow<'b, [u8]>> {
        let may_discard = self.transactions.may_discard(batch);
        match self.filter(batch, may_discard) {
            Ok(Some(kept)) => Some(kept),
            Ok(None) if !is_last && !self.is_last_of_producer(batch) => None,
            Ok(None) if batch.header().count > 0 => Some(Cow::Owned(emptied(batch.bytes()))),
            Ok(None) | Err(_) => Some(Cow::Borrowed(batch.bytes())),
        }
    }

    /// The batch with the records that stay, unless none does.
    fn filter<'b>(
        &self,
        batch: &RecordBatch<'b>,
        may_discard: bool,
    ) -> io::Result<Option<Cow<'b, [u8]>>> {
        let header = batch.header();
        // Set when the batch was first seen with a tombstone, or with a marker that ends nothing.
        let horizon = delete_horizon(batch.bytes());
        let is_over =
            self.delete_retention_ms.is_none() || horizon.is_some_and(|it| it <= self.now);
        if may_discard && (is_over || !header.is_control) {
            return Ok(None);
        }
        let stays = |record: &Record<'_>| self.stays(header, record, is_over);
        let (mut kept, mut ends_soon) = (0, may_discard);
        let mut records = Records::of(batch, self.codec_bytes);
        while let Some(record) = records.next()? {
            if stays(&record) {
                kept += 1;
                ends_soon |= record.value.is_none() && !header.is_control;
            }
        }
        drop(records);
        let retention_ms = self.delete_retention_ms.filter(|_| ends_soon && horizon.is_none());
        let new_horizon = retention_ms.map(|ms| self.now.saturating_add(ms));
        Ok(match kept {
            0 => None,
            _ if kept == header.count && new_horizon.is_none() => {
                Some(Cow::Borrowed(batch.bytes()))
            }
            _ => Some(Cow::Owned(with_records(batch, stays, new_horizon, self.codec_bytes)?)),
        })
    }

    fn stays(&self, header: &BatchHeader, record: &Record<'_>, is_over: bool) -> bool {
        let offset = header.base_offset.saturating_add(record.offset_delta.into());
        header.is_control
            || offset >= self.latest.until
            || record.key.is_some_and(|key| {
                !self.latest.is_replaced(key, offset) && (record.value.is_some() || !is_over)
            })
    }

    /// Whether the producer's sequence is known from this batch.
    fn is_last_of_producer(&self, batch: &RecordBatch<'_>) -> bool {
        let header = batch.header();
        self.last.get(&header.producer_id).is_some_and(|last| match last.data {
            Some(offset) => header.last_offset() == offset,
            None => header.is_control && header.producer_epoch == last.epoch,
        })
    }
}
