//! The records in the batches of the metadata log and of its snapshots.

use super::error::LoadError;
use super::record::MetadataRecord;
use crate::codec::{Reader, RecordBatch, RecordBatchError};

/// A batch with a valid checksum and one record for each offset.
#[derive(Clone, Copy)]
pub(super) struct Batch<'a>(pub(super) RecordBatch<'a>);

/// The value of a data record.
#[derive(Clone, Copy)]
pub(super) struct RecordValue<'a> {
    pub(super) offset: i64,
    bytes: &'a [u8],
}

impl<'a> RecordValue<'a> {
    #[inline]
    pub(super) fn decode(self) -> Result<MetadataRecord<'a>, LoadError> {
        match MetadataRecord::decode(self.bytes) {
            Ok((record, _)) => Ok(record),
            Err(source) => Err(LoadError::Record { offset: self.offset, source }),
        }
    }
}

impl<'a> Batch<'a> {
    /// Splits the first batch off `bytes`. `offset` is its expected base offset, for errors.
    pub(super) fn split(bytes: &mut &'a [u8], offset: i64) -> Result<Self, LoadError> {
        let invalid = |source| LoadError::Batch { offset, source };
        let (batch, rest) = RecordBatch::read_first(bytes).map_err(invalid)?;
        batch.check_checksum().map_err(invalid)?;
        let (count, last_offset_delta) = (batch.header().count, batch.header().last_offset_delta);
        if count - 1 != last_offset_delta {
            let bytes = batch.bytes().len();
            return Err(invalid(RecordBatchError::Count { count, last_offset_delta, bytes }));
        }
        *bytes = rest;
        Ok(Self(batch))
    }

    /// The offset after the last record.
    pub(super) const fn end_offset(self) -> i64 {
        self.0.header().last_offset().saturating_add(1)
    }

    /// Iterates over the record values of a data batch. Yields nothing for a control batch.
    pub(super) fn values(
        self,
    ) -> Result<impl Iterator<Item = Result<RecordValue<'a>, LoadError>>, LoadError> {
        let header = *self.0.header();
        let records = self.0.records();
        let records =
            records.map_err(|source| LoadError::Batch { offset: header.base_offset, source })?;
        let data = records.take_while(move |_| !header.is_control).zip(0..);
        Ok(data.map(move |(record, index)| {
            let offset = header.base_offset.saturating_add(index);
            let record = record.map_err(|source| LoadError::Batch { offset, source })?;
            Ok(RecordValue { offset, bytes: record.value.unwrap_or_default() })
        }))
    }

    /// The type of the first record of a control batch.
    pub(super) fn control_type(self) -> Option<i16> {
        let first = self.0.records().ok().filter(|_| self.0.header().is_control)?.next()?.ok()?;
        let mut key = Reader::new(first.key?);
        key.int16("version").and_then(|_| key.int16("type")).ok()
    }
}
