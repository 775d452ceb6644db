//! Record batches of format 2: what a produce request may store, and where its records are.
//!
//! The batch is the unit that the broker stores, indexes and returns. Its bytes stay what the producer sent, but for the
//! base offset and the leader epoch, which are outside of its checksum so that a broker can set them.

use crate::fields;
use crate::storage::Priority;
use bytes::{Bytes, BytesMut};
use kafka_coordination::ErrorCode;
use kafka_coordination::producer::{
    BatchHeader, Compression, EndMarker, RecordBatch, RecordBatchError, TimestampType,
    TransactionVersion, encode_marker, encode_records,
};
use std::borrow::Cow;
use std::fmt::Display;

/// The first version of Produce that may bring records compressed with Zstandard (KIP-110).
const FIRST_WITH_ZSTD: i16 = 7;

/// A batch that may be appended.
#[derive(Clone, Debug)]
pub(crate) struct Batch {
    pub(crate) header: BatchHeader,
    /// The level at which a marker was written.
    pub(crate) transaction_version: TransactionVersion,
    /// Whether it deletes or ends something. For a marker the log decides that.
    pub(crate) priority: Priority,
    bytes: BytesMut,
}

/// Why a batch is refused: the code and the text that go into the answer.
#[derive(Clone, Debug)]
pub(crate) struct Refusal {
    pub(crate) code: ErrorCode,
    pub(crate) text: Cow<'static, str>,
    /// The records for which the batch is refused. Clients may send the others again (KIP-467).
    pub(crate) record_errors: Vec<RecordError>,
}

/// The most invalid records that a response lists: a small compressed batch can have millions.
pub(crate) const MAX_RECORD_ERRORS: usize = 10_000;

/// An invalid record, by its index in the batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordError {
    pub(crate) index: i32,
    pub(crate) message: &'static str,
}

impl Refusal {
    pub(crate) const fn new(code: ErrorCode, text: &'static str) -> Self {
        Self { code, text: Cow::Borrowed(text), record_errors: Vec::new() }
    }

    /// A refusal of the crate's, in its words.
    pub(crate) fn of(code: ErrorCode, error: &impl Display) -> Self {
        Self { code, text: Cow::Owned(error.to_string()), record_errors: Vec::new() }
    }
}

impl From<RecordBatchError> for Refusal {
    fn from(error: RecordBatchError) -> Self {
        Self::of(error.code(), &error)
    }
}

impl Batch {
    /// Checks the records of one partition of a produce request of the given version.
    pub(crate) fn parse(records: &[u8], version: i16) -> Result<Self, Refusal> {
        let refuse = |code, text| Err(Refusal::new(code, text));
        let invalid = |text| refuse(ErrorCode::InvalidRecord, text);
        if records.is_empty() {
            return invalid("a produce request must hold one record batch for each partition");
        }
        let (batch, rest) = RecordBatch::read_first(records)?;
        if !rest.is_empty() {
            return invalid("a produce request must hold one record batch for each partition");
        }
        batch.check_checksum()?;
        let header = *batch.header();
        if header.is_control {
            return invalid("control batches are not taken");
        }
        if header.compression == Compression::Zstd && version < FIRST_WITH_ZSTD {
            let text = "zstd needs version 7 of the produce request";
            return refuse(ErrorCode::UnsupportedCompressionType, text);
        }
        batch.check_from_client()?;
        // A copy: what else the request has brought must not stay in memory for as long as the log does.
        Ok(Self::new(records.to_vec())?)
    }

    fn new(bytes: Vec<u8>) -> Result<Self, RecordBatchError> {
        Ok(Self {
            header: *RecordBatch::read(&bytes)?.header(),
            transaction_version: TransactionVersion::V0,
            priority: Priority::Normal,
            // Without spare capacity, which the log would keep and not count.
            bytes: Bytes::from(bytes.into_boxed_slice()).into(),
        })
    }

    /// The control batch that ends a producer's transaction.
    pub(crate) fn marker(
        producer_id: i64,
        producer_epoch: i16,
        marker: EndMarker,
        transaction_version: TransactionVersion,
    ) -> Result<Self, RecordBatchError> {
        let bytes = encode_marker(0, 0, producer_id, producer_epoch, marker);
        Ok(Self { transaction_version, ..Self::new(bytes.to_vec())? })
    }

    /// A batch of a coordinator: records with their keys, of which those without a value are tombstones.
    pub(crate) fn of_coordinator<'a>(
        header: BatchHeader,
        records: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Result<Self, RecordBatchError> {
        Self::new(encode_records(header, records)?)
    }

    /// A batch of these bytes, whose length and checksum are set here.
    pub(crate) fn sealed(mut bytes: Vec<u8>) -> Result<Self, RecordBatchError> {
        fields::seal(&mut bytes);
        Self::new(bytes)
    }

    pub(crate) fn with_priority(self, priority: Priority) -> Self {
        Self { priority, ..self }
    }

    /// The time of the append, if that is the time of the records.
    pub(crate) fn append_time(&self) -> Option<i64> {
        let has_it = self.header.timestamp_type == TimestampType::LogAppendTime;
        has_it.then(|| self.header.max_timestamp.as_millis())
    }

    /// How many records there are.
    pub(crate) fn record_count(&self) -> usize {
        usize::try_from(self.header.count).unwrap_or(0)
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Changes what the producer has sent, with the length and the checksum.
    pub(crate) fn rewrite(&mut self, change: impl FnOnce(&mut BytesMut)) -> Result<(), Refusal> {
        change(&mut self.bytes);
        fields::seal(&mut self.bytes);
        self.header = *RecordBatch::read(&self.bytes)?.header();
        Ok(())
    }

    /// The batch's bytes as they are stored when its first record gets `base_offset`.
    pub(crate) fn place(mut self, base_offset: i64, leader_epoch: i32) -> Bytes {
        fields::BASE_OFFSET.set(&mut self.bytes, base_offset.to_be_bytes());
        fields::LEADER_EPOCH.set(&mut self.bytes, leader_epoch.to_be_bytes());
        self.bytes.freeze()
    }
}
