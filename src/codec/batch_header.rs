//! The header of a record batch: 61 bytes, whose checksum covers the records too.

use super::checksum::crc32c;
use super::reader::{Malformed, Reader};
use super::record_batch::RecordBatchError;
use super::writer::Fixed;
use crate::time::Timestamp;

/// The bytes of a header.
pub(crate) const HEADER: usize = 61;

/// Where the field of the length ends. The length counts from here.
pub(super) const LENGTH_END: usize = 12;

/// Where the checksum is.
const CHECKSUM: usize = 17;

/// Where the bytes start that the checksum covers: the broker sets base offset and leader epoch.
const CHECKED_FROM: usize = 21;

/// The only format since Kafka 4.0 (KIP-98, KIP-724).
pub(crate) const MAGIC: i8 = 2;

/// The bytes of a record without key, value and headers.
const LEAST_RECORD: usize = 7;

const COMPRESSION: i16 = 0b111;
const APPEND_TIME: i16 = 1 << 3;
const TRANSACTIONAL: i16 = 1 << 4;
const CONTROL: i16 = 1 << 5;

/// How the records of a batch are compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Compression {
    /// Not at all.
    None,
    /// With gzip.
    Gzip,
    /// With snappy.
    Snappy,
    /// With LZ4.
    Lz4,
    /// With Zstandard (KIP-110).
    Zstd,
}

/// Whose timestamps the records of a batch have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "one bit")]
pub enum TimestampType {
    /// The producer's.
    CreateTime,
    /// The broker's: the maximum timestamp of the batch holds for each record.
    LogAppendTime,
}

/// The header of a record batch: its 61 bytes, except for the length and the checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of format 2")]
pub struct BatchHeader {
    /// The offset of the first record, even if compaction removed that record; 0 in a request.
    pub base_offset: i64,
    /// The epoch of the leader that appended the batch; -1 in a request.
    pub partition_leader_epoch: i32,
    /// How the records are compressed.
    pub compression: Compression,
    /// Whose timestamps the records have.
    pub timestamp_type: TimestampType,
    /// Whether the batch belongs to a transaction.
    pub is_transactional: bool,
    /// Whether the batch ends a transaction or is of the metadata quorum, and holds no records of a
    /// client.
    pub is_control: bool,
    /// The offset of the last record less that of the first, 0 and above.
    pub last_offset_delta: i32,
    /// The timestamp that those of the records count from.
    pub base_timestamp: Timestamp,
    /// The highest timestamp of the records; -1 if there is none.
    pub max_timestamp: Timestamp,
    /// The producer's id; below 0 if the batch has no producer.
    pub producer_id: i64,
    /// The producer's epoch; -1 if the batch has no producer.
    pub producer_epoch: i16,
    /// The sequence of the first record; -1 if the records have none.
    pub base_sequence: i32,
    /// The number of records: 0 if compaction removed all.
    pub count: i32,
}

impl BatchHeader {
    /// The header of a batch at offset 0 without records, producer and transaction, whose records
    /// will have this time.
    pub const fn new(timestamp: Timestamp) -> Self {
        Self {
            base_offset: 0,
            partition_leader_epoch: -1,
            compression: Compression::None,
            timestamp_type: TimestampType::CreateTime,
            is_transactional: false,
            is_control: false,
            last_offset_delta: 0,
            base_timestamp: timestamp,
            max_timestamp: timestamp,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            count: 0,
        }
    }

    /// The offset of the last record.
    pub const fn last_offset(&self) -> i64 {
        // Headers whose last offset overflows are rejected when they are read. `i64::from` is not
        // const.
        self.base_offset.saturating_add(self.last_offset_delta as i64)
    }

    /// Reads the header of the batch that these bytes are, and checks it.
    pub(super) fn read(batch: &[u8]) -> Result<Self, RecordBatchError> {
        let (mut header, attributes) = Self::read_fields(batch)?;
        header.compression = compression(attributes)?;
        header.check_offsets(header.base_offset)?;
        header.check_count(batch.len().saturating_sub(HEADER))?;
        Ok(header)
    }

    /// Reads the fields as they are, whether or not they are possible.
    ///
    /// The compression is yet to be read from the attributes, which are returned too.
    #[inline]
    pub(crate) fn read_fields(batch: &[u8]) -> Result<(Self, i16), Malformed> {
        let mut fields = Reader::new(batch);
        let base_offset = fields.int64("base offset")?;
        let _length = fields.int32("batch length")?;
        let partition_leader_epoch = fields.int32("partition leader epoch")?;
        let _magic = fields.int8("magic")?;
        let _checksum = fields.int32("crc")?;
        let attributes = fields.int16("attributes")?;
        let header = Self {
            base_offset,
            partition_leader_epoch,
            compression: Compression::None,
            timestamp_type: if attributes & APPEND_TIME == 0 {
                TimestampType::CreateTime
            } else {
                TimestampType::LogAppendTime
            },
            is_transactional: attributes & TRANSACTIONAL != 0,
            is_control: attributes & CONTROL != 0,
            last_offset_delta: fields.int32("last offset delta")?,
            base_timestamp: Timestamp::from_millis(fields.int64("base timestamp")?),
            max_timestamp: Timestamp::from_millis(fields.int64("max timestamp")?),
            producer_id: fields.int64("producer id")?,
            producer_epoch: fields.int16("producer epoch")?,
            base_sequence: fields.int32("base sequence")?,
            count: fields.int32("records count")?,
        };
        Ok((header, attributes))
    }

    /// Whether the batch can lie at that offset.
    pub(crate) fn check_offsets(&self, base_offset: i64) -> Result<(), RecordBatchError> {
        let last_offset_delta = self.last_offset_delta;
        let end = base_offset.checked_add(last_offset_delta.into()).filter(|&end| end < i64::MAX);
        if base_offset < 0 || last_offset_delta < 0 || end.is_none() {
            return Err(RecordBatchError::Offsets { base_offset, last_offset_delta });
        }
        Ok(())
    }

    /// Whether the number of records fits the offsets, and the bytes behind the header.
    fn check_count(&self, bytes: usize) -> Result<(), RecordBatchError> {
        let &Self { count, last_offset_delta, .. } = self;
        let possible = match (self.compression, bytes) {
            (_, 0) => 0..=0,
            (Compression::None, bytes) => 1..=bytes / LEAST_RECORD,
            _ => 1..=usize::MAX,
        };
        let has_offsets = i64::from(count) <= i64::from(last_offset_delta) + 1;
        if has_offsets && usize::try_from(count).is_ok_and(|count| possible.contains(&count)) {
            return Ok(());
        }
        Err(RecordBatchError::Count { count, last_offset_delta, bytes })
    }

    /// The bytes of the header. [`seal`] completes them once the records follow.
    pub(crate) fn to_bytes(self) -> [u8; HEADER] {
        let compression = match self.compression {
            Compression::None => 0,
            Compression::Gzip => 1,
            Compression::Snappy => 2,
            Compression::Lz4 => 3,
            Compression::Zstd => 4,
        };
        let flag = |is_set, bit| if is_set { bit } else { 0 };
        let attributes = compression
            | flag(self.timestamp_type == TimestampType::LogAppendTime, APPEND_TIME)
            | flag(self.is_transactional, TRANSACTIONAL)
            | flag(self.is_control, CONTROL);
        Fixed::new()
            .put(self.base_offset.to_be_bytes())
            .put([0; 4]) // length
            .put(self.partition_leader_epoch.to_be_bytes())
            .put(MAGIC.to_be_bytes())
            .put([0; 4]) // checksum
            .put(attributes.to_be_bytes())
            .put(self.last_offset_delta.to_be_bytes())
            .put(self.base_timestamp.as_millis().to_be_bytes())
            .put(self.max_timestamp.as_millis().to_be_bytes())
            .put(self.producer_id.to_be_bytes())
            .put(self.producer_epoch.to_be_bytes())
            .put(self.base_sequence.to_be_bytes())
            .put(self.count.to_be_bytes())
            .bytes()
    }
}

const fn compression(attributes: i16) -> Result<Compression, RecordBatchError> {
    Ok(match attributes & COMPRESSION {
        0 => Compression::None,
        1 => Compression::Gzip,
        2 => Compression::Snappy,
        3 => Compression::Lz4,
        4 => Compression::Zstd,
        _ => return Err(RecordBatchError::UnknownCompression { attributes }),
    })
}

/// Writes the length and the checksum of the batch that these bytes are.
pub(crate) fn seal(batch: &mut [u8]) {
    if let Some((header, records)) = batch.split_first_chunk_mut() {
        seal_header(header, records);
    }
}

/// Writes the length and the checksum into the header that these records follow.
pub(crate) fn seal_header(header: &mut [u8; HEADER], records: &[u8]) {
    let length = i32::try_from(HEADER - LENGTH_END + records.len()).unwrap_or(i32::MAX);
    put(header, LENGTH_END - 4, length.to_be_bytes());
    let checksum = crc32c(&[&header[CHECKED_FROM..], records]);
    put(header, CHECKSUM, checksum.to_be_bytes());
}

/// The checksum that a batch claims, and that of its bytes.
pub(crate) fn checksums(batch: &[u8]) -> (u32, u32) {
    let claimed = batch.get(CHECKSUM..).and_then(<[u8]>::first_chunk);
    let claimed = claimed.map_or(0, |bytes| u32::from_be_bytes(*bytes));
    (claimed, crc32c(&[batch.get(CHECKED_FROM..).unwrap_or_default()]))
}

fn put(batch: &mut [u8], at: usize, field: [u8; 4]) {
    if let Some(target) = batch.get_mut(at..).and_then(<[u8]>::first_chunk_mut) {
        *target = field;
    }
}
