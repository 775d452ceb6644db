//! Record batches with magic 2, as stored in the metadata log and its snapshots.

use super::control_record::{
    ControlMessage, ControlRecord, ControlRecordType, InvalidControlRecord,
};
use super::record_error::{EncodeError, RecordError, write_or_roll_back};
use crate::codec::{
    BATCH_HEADER_SIZE, BatchHeader, MAGIC, Malformed, Reader, RecordBatchError, checksums,
    put_record, set_length_and_crc, split_first_batch,
};
use crate::time::Timestamp;
use alloc::vec::Vec;
use thiserror::Error;

/// A batch of the metadata log or of a snapshot, as it was read.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MetadataBatch<'a> {
    /// The offset of the first record.
    pub base_offset: i64,
    /// The offset of the last record.
    pub last_offset: i64,
    /// The epoch of the leader that appended it.
    pub epoch: i32,
    /// The highest timestamp of the records.
    pub append_timestamp: Timestamp,
    /// The control records, or `None` for a data batch, whose records are not decoded.
    pub control_records: Option<Vec<ControlMessage<'a>>>,
    /// The batch's bytes.
    pub bytes: &'a [u8],
}

/// Reads the batches of a log or a snapshot, up to the end or the first error.
///
/// Each batch's checksum is verified before it is decoded. A truncated last batch is ignored.
/// Kafka: `RecordsIterator`.
///
/// Allocation is bounded by the input size, not by the record count in a batch header.
///
/// Deviation: Kafka 4.4 also decodes the records of a data batch, and fails on a malformed one. Its
/// trunk does not (KAFKA-16517).
#[derive(Clone, Debug)]
pub struct MetadataBatches<'a> {
    rest: &'a [u8],
}

impl<'a> MetadataBatches<'a> {
    /// The batches in these bytes.
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    /// Whether no bytes are left, not even a truncated batch.
    pub(super) const fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    fn read(&mut self) -> Result<Option<MetadataBatch<'a>>, BatchError> {
        let (bytes, rest) = match split_first_batch(self.rest) {
            Ok(split) => split,
            Err(RecordBatchError::BatchLength { length }) => {
                return Err(BatchError::Length { length });
            }
            Err(RecordBatchError::Magic { magic }) => return Err(BatchError::Magic { magic }),
            // Only a partial batch is left, or nothing.
            Err(_) => return Ok(None),
        };
        let batch = parse(bytes)?;
        self.rest = rest;
        Ok(Some(batch))
    }
}

impl<'a> Iterator for MetadataBatches<'a> {
    type Item = Result<MetadataBatch<'a>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        let result = self.read();
        if result.is_err() {
            self.rest = &[];
        }
        result.transpose()
    }
}

/// Decodes a complete batch.
fn parse(bytes: &[u8]) -> Result<MetadataBatch<'_>, BatchError> {
    let (expected, actual) = checksums(bytes);
    if actual != expected {
        return Err(BatchError::Checksum { expected, actual });
    }
    let (header, _attributes) = BatchHeader::read_fields(bytes)?;
    let BatchHeader { base_offset, count, .. } = header;
    let (control_records, delta) = if header.is_control {
        if count <= 0 {
            return Err(BatchError::Count { count });
        }
        // Kafka uses the record count here, not the header's last offset delta.
        let records = Reader::new(bytes.get(BATCH_HEADER_SIZE..).unwrap_or_default());
        (Some(parse_records(records, count)?), count - 1)
    } else {
        (None, header.last_offset_delta)
    };
    let last_offset = base_offset
        .checked_add(delta.into())
        .filter(|&last| last >= base_offset)
        .ok_or(BatchError::Offsets { base_offset, delta })?;
    Ok(MetadataBatch {
        base_offset,
        last_offset,
        epoch: header.partition_leader_epoch,
        append_timestamp: header.max_timestamp,
        control_records,
        bytes,
    })
}

fn parse_records(
    mut reader: Reader<'_>,
    count: i32,
) -> Result<Vec<ControlMessage<'_>>, BatchError> {
    // Not preallocated, since the count is untrusted.
    let mut records = Vec::new();
    for _ in 0..count {
        let size = reader.varint("record size")?;
        let size = usize::try_from(size).map_err(|_| BatchError::RecordSize { size })?;
        records.push(parse_record(Reader::new(reader.take(size, "record")?))?);
    }
    Ok(records)
}

/// Reads a control record by the rules of Kafka's `RecordsIterator`, which differ from the rules
/// for client records: it must have a key, a value, the batch's timestamp and no headers.
fn parse_record(mut reader: Reader<'_>) -> Result<ControlMessage<'_>, BatchError> {
    reader.int8("attributes")?;
    let delta = reader.varint("timestamp delta")?;
    if delta != 0 {
        return Err(BatchError::TimestampDelta { delta });
    }
    reader.varint("offset delta")?;
    let key = read_key_or_value(&mut reader, "key")?;
    let value = read_key_or_value(&mut reader, "value")?;
    let headers = reader.varint("header count")?;
    if headers != 0 {
        return Err(BatchError::Headers { headers });
    }
    Ok(ControlMessage::decode(key, value)?)
}

/// Reads a length-prefixed key or value, which must be neither null nor empty.
fn read_key_or_value<'a>(
    reader: &mut Reader<'a>,
    field: &'static str,
) -> Result<&'a [u8], BatchError> {
    let size = reader.varint(field)?;
    match usize::try_from(size) {
        Ok(length @ 1..) => Ok(reader.take(length, field)?),
        _ => Err(BatchError::RecordSize { size }),
    }
}

/// Encodes a batch at the end of a buffer. All records have the batch's timestamp, and no headers.
#[derive(Debug)]
pub(super) struct Encoder<'o> {
    out: &'o mut Vec<u8>,
    start: usize,
    header: BatchHeader,
}

impl<'o> Encoder<'o> {
    pub(super) fn new(
        base_offset: i64,
        epoch: i32,
        timestamp: Timestamp,
        is_control: bool,
        out: &'o mut Vec<u8>,
    ) -> Self {
        let header = BatchHeader {
            base_offset,
            partition_leader_epoch: epoch,
            is_control,
            ..BatchHeader::new(timestamp)
        };
        let start = out.len();
        out.extend_from_slice(&[0; BATCH_HEADER_SIZE]);
        Self { out, start, header }
    }

    /// Writes a record.
    ///
    /// # Errors
    /// [`EncodeError::TooLarge`], [`EncodeError::Offsets`]. The batch is unchanged.
    pub(super) fn push(&mut self, key: Option<&[u8]>, value: &[u8]) -> Result<(), EncodeError> {
        let BatchHeader { base_offset, count: offset_delta, .. } = self.header;
        let count = usize::try_from(offset_delta).unwrap_or_default() + 1;
        let overflow = EncodeError::Offsets { base_offset, count };
        base_offset.checked_add(offset_delta.into()).ok_or(overflow)?;
        let written = put_record(offset_delta, key, Some(value), self.out);
        written.ok_or(EncodeError::TooLarge { length: value.len() })?;
        self.header.count = offset_delta.saturating_add(1);
        Ok(())
    }

    /// Completes the batch.
    ///
    /// # Errors
    /// [`EncodeError::Offsets`] if it has no record, and [`EncodeError::TooLarge`] above `i32::MAX`
    /// bytes. The bytes written so far remain at the end of the buffer.
    pub(super) fn finish(self) -> Result<(), EncodeError> {
        let Self { out, start, mut header, .. } = self;
        if header.count == 0 {
            return Err(EncodeError::Offsets { base_offset: header.base_offset, count: 0 });
        }
        let batch = out.get_mut(start..).unwrap_or_default();
        let length = batch.len();
        header.last_offset_delta = header.count - 1;
        match batch.first_chunk_mut() {
            Some(header_bytes) if i32::try_from(length).is_ok() => {
                *header_bytes = header.to_bytes();
            }
            _ => return Err(EncodeError::TooLarge { length }),
        }
        set_length_and_crc(batch);
        Ok(())
    }
}

/// Encodes these control records as one batch with the given base offset, epoch and timestamp, and
/// appends it to `out`. The bytes equal Kafka's. O(bytes).
///
/// # Errors
/// [`EncodeError`]. Nothing is appended then.
pub fn encode_control_batch(
    base_offset: i64,
    epoch: i32,
    timestamp: Timestamp,
    records: &[ControlRecord],
    out: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    write_or_roll_back(out, |out| {
        let mut batch = ControlBatch::new(base_offset, epoch, timestamp, out);
        for record in records {
            batch.push(record)?;
        }
        batch.finish()
    })
}

/// A builder that encodes one batch of control records.
#[derive(Debug)]
pub struct ControlBatch<'o> {
    encoder: Encoder<'o>,
    value: Vec<u8>,
}

impl<'o> ControlBatch<'o> {
    /// Starts a batch at the end of `out`.
    pub fn new(base_offset: i64, epoch: i32, timestamp: Timestamp, out: &'o mut Vec<u8>) -> Self {
        let encoder = Encoder::new(base_offset, epoch, timestamp, true, out);
        Self { encoder, value: Vec::new() }
    }

    /// Writes a record.
    ///
    /// # Errors
    /// [`EncodeError`]. The batch is unchanged.
    pub fn push(&mut self, record: &ControlRecord) -> Result<(), EncodeError> {
        self.value.clear();
        record.encode_value(&mut self.value)?;
        self.encoder.push(Some(&record.control_type().key()), &self.value)
    }

    /// Writes a record whose value is encoded already.
    ///
    /// # Errors
    /// [`EncodeError::TooLarge`], [`EncodeError::Offsets`]. The batch is unchanged.
    pub fn push_value(
        &mut self,
        control_type: ControlRecordType,
        value: &[u8],
    ) -> Result<(), EncodeError> {
        self.encoder.push(Some(&control_type.key()), value)
    }

    /// Completes the batch.
    ///
    /// # Errors
    /// [`EncodeError::Offsets`] if it has no record, and [`EncodeError::TooLarge`] above `i32::MAX`
    /// bytes. The bytes written so far remain at the end of `out`.
    pub fn finish(self) -> Result<(), EncodeError> {
        self.encoder.finish()
    }
}

/// Encodes these values as the keyless records of one uncompressed data batch with the given base
/// offset, epoch and timestamp, and appends it to `out`. The bytes equal Kafka's. O(bytes).
///
/// # Errors
/// [`EncodeError`], also if `values` is empty. Nothing is appended then.
pub fn encode_data_batch<V: AsRef<[u8]>>(
    base_offset: i64,
    epoch: i32,
    timestamp: Timestamp,
    values: impl IntoIterator<Item = V>,
    out: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    write_or_roll_back(out, |out| {
        let mut batch = Encoder::new(base_offset, epoch, timestamp, false, out);
        for value in values {
            batch.push(None, value.as_ref())?;
        }
        batch.finish()
    })
}

/// Why bytes are not a valid batch of the metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BatchError {
    /// The batch length is below the minimum.
    #[error("a batch of length {length}")]
    Length {
        /// The length.
        length: i32,
    },
    /// The batch's magic is not 2.
    #[error("a batch of magic {magic}")]
    Magic {
        /// The magic number.
        magic: i8,
    },
    /// The checksum is wrong.
    #[error("checksum {expected:08x}, but the bytes have {actual:08x}")]
    Checksum {
        /// The checksum in the batch's header.
        expected: u32,
        /// The checksum of its bytes.
        actual: u32,
    },
    /// A control batch without records.
    #[error("{count} control records")]
    Count {
        /// The record count.
        count: i32,
    },
    /// The offsets decrease or overflow.
    #[error("a batch from offset {base_offset} on, which spans {delta} more")]
    Offsets {
        /// The first offset.
        base_offset: i64,
        /// The last offset delta.
        delta: i32,
    },
    /// A record has a negative size, or its key or value is null or empty.
    #[error("a record, key or value of size {size}")]
    RecordSize {
        /// The size.
        size: i32,
    },
    /// A control record has a non-zero timestamp delta.
    #[error("a control record with timestamp delta {delta}")]
    TimestampDelta {
        /// The timestamp delta.
        delta: i32,
    },
    /// A control record has headers.
    #[error("a control record with {headers} headers")]
    Headers {
        /// The header count.
        headers: i32,
    },
    /// A record cannot be read.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The batches of a snapshot do not end with a `SnapshotFooterRecord`: the file is truncated,
    /// or has bytes after its footer.
    #[error("a snapshot that does not end with its footer")]
    NoFooter,
    /// A control record parses, but is invalid.
    #[error(transparent)]
    ControlRecord(InvalidControlRecord),
    /// The records of a data batch cannot be read.
    #[error(transparent)]
    Values(RecordBatchError),
}

impl BatchError {
    /// Whether the bytes are corrupt, rather than intact but invalid. Kafka returns
    /// `CORRUPT_MESSAGE` for these errors.
    pub const fn is_corrupt(&self) -> bool {
        matches!(self, Self::Length { .. } | Self::Checksum { .. } | Self::NoFooter)
            || matches!(self, Self::Magic { magic } if *magic < 0 || *magic > MAGIC)
    }
}

impl From<Malformed> for BatchError {
    fn from(malformed: Malformed) -> Self {
        RecordError::from(malformed).into()
    }
}
