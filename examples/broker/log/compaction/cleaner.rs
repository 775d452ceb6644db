//! Removes the obsolete records from each batch. Kafka: `Cleaner`.

use super::offset_map::OffsetMap;
use super::rewrite::{delete_horizon, with_records, without_records};
use super::transactions::CleanedTransactionMetadata;
use crate::records::Records;
use crate::records::compression::invalid;
use kafka_coordination::producer::{BatchHeader, Record, RecordBatch};
use std::borrow::Cow;
use std::collections::HashMap;
use std::io;

/// A producer's last record. Kafka: `LastRecord`.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastRecord {
    /// The offset of the producer's last data record, if it has written any.
    pub(super) data_offset: Option<i64>,
    pub(super) epoch: i16,
}

/// Filters the batches of a log, from its start.
#[derive(Debug)]
pub(super) struct Cleaner {
    pub(super) offset_map: OffsetMap,
    pub(super) transactions: CleanedTransactionMetadata,
    pub(super) last_records: HashMap<i64, LastRecord>,
    /// How long tombstones and the markers of empty transactions are retained. `None` if this pass
    /// removes them.
    pub(super) delete_retention_ms: Option<i64>,
    pub(super) now: i64,
    /// The memory limit for decompressing a batch.
    pub(super) decompression_bytes: usize,
    /// The size beyond which no batch may grow.
    pub(super) max_batch_bytes: usize,
}

impl Cleaner {
    /// Returns the retained part of the next batch, if any. The last batch of a group of segments
    /// keeps at least its header. Fails if the batch is corrupt, or cannot be decoded or re-encoded.
    pub(super) fn clean<'b>(
        &mut self,
        batch: &RecordBatch<'b>,
        is_last_in_group: bool,
    ) -> io::Result<Option<Cow<'b, [u8]>>> {
        batch.check_checksum().map_err(invalid)?;
        let may_discard = self.transactions.may_discard(batch);
        Ok(match self.filter(batch, may_discard)? {
            Some(retained) => Some(retained),
            None if !is_last_in_group && !self.is_last_of_producer(batch) => None,
            None if batch.header().count > 0 => Some(Cow::Owned(without_records(batch.bytes()))),
            None => Some(Cow::Borrowed(batch.bytes())),
        })
    }

    /// Returns the batch with only its retained records, or `None` if no record is retained.
    fn filter<'b>(
        &self,
        batch: &RecordBatch<'b>,
        may_discard: bool,
    ) -> io::Result<Option<Cow<'b, [u8]>>> {
        let header = batch.header();
        // The delete horizon is set by the first pass that finds a tombstone, or the marker of an
        // empty transaction, in the batch.
        let horizon = delete_horizon(batch.bytes());
        let is_expired =
            self.delete_retention_ms.is_none() || horizon.is_some_and(|it| it <= self.now);
        if may_discard && (is_expired || !header.is_control) {
            return Ok(None);
        }
        let should_retain = |record: &Record<'_>| self.should_retain(header, record, is_expired);
        let (mut retained, mut needs_horizon) = (0, may_discard);
        let mut records = Records::of(batch, self.decompression_bytes);
        while let Some(record) = records.next()? {
            if should_retain(&record) {
                retained += 1;
                needs_horizon |= record.value.is_none() && !header.is_control;
            }
        }
        drop(records);
        let retention_ms = self.delete_retention_ms.filter(|_| needs_horizon && horizon.is_none());
        let new_horizon = retention_ms.map(|ms| self.now.saturating_add(ms));
        if retained == 0 {
            return Ok(None);
        }
        // A horizon makes each timestamp longer. If the batch has no room for that, it keeps its
        // tombstones.
        for horizon in new_horizon.map(Some).into_iter().chain([None]) {
            if retained == header.count && horizon.is_none() {
                return Ok(Some(Cow::Borrowed(batch.bytes())));
            }
            let bytes = with_records(batch, should_retain, horizon, self.decompression_bytes)?;
            if bytes.len() <= self.max_batch_bytes.max(batch.bytes().len()) {
                return Ok(Some(Cow::Owned(bytes)));
            }
        }
        Err(invalid("the rewritten batch is larger than segment.bytes"))
    }

    fn should_retain(&self, header: &BatchHeader, record: &Record<'_>, is_expired: bool) -> bool {
        let offset = header.base_offset.saturating_add(record.offset_delta.into());
        header.is_control
            || offset >= self.offset_map.end_offset
            || record.key.is_some_and(|key| {
                !self.offset_map.is_superseded(key, offset)
                    && (record.value.is_some() || !is_expired)
            })
    }

    /// Whether this is the producer's last batch, which preserves its sequence number and epoch.
    fn is_last_of_producer(&self, batch: &RecordBatch<'_>) -> bool {
        let header = batch.header();
        self.last_records.get(&header.producer_id).is_some_and(|last| match last.data_offset {
            Some(offset) => header.last_offset() == offset,
            None => header.is_control && header.producer_epoch == last.epoch,
        })
    }
}
