//! What a log needs to know of a batch, in each of Kafka's three formats.
//!
//! All start with an offset, a length, four more bytes and the magic byte. In the formats 0 and 1
//! the offset is the last one, and the four bytes are a CRC-32 of everything after them.

use hashcrew::crc::crc32_iso_hdlc;

use crate::codec::{
    BATCH_HEADER_SIZE, BatchHeader, LOG_OVERHEAD, MAGIC, MAGIC_POSITION, MIN_BATCH_LENGTH_V0,
    MIN_BATCH_LENGTH_V2, Reader, RecordBatch, RecordBatchError, checksums,
};
use crate::time::Timestamp;

pub(super) const NO_TIMESTAMP: Timestamp = Timestamp::from_millis(-1);

/// Format 1 adds a timestamp to format 0.
const MIN_BATCH_LENGTH_V1: i32 = MIN_BATCH_LENGTH_V0 + 8;

/// The offsets, the size and the timestamp of a stored batch of any format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BatchSummary {
    /// The base offset. `None` in the formats 0 and 1, whose header lacks it.
    pub base_offset: Option<i64>,
    /// The last offset.
    pub last_offset: i64,
    /// The size of the whole batch.
    pub size_bytes: u32,
    /// The largest timestamp of the records; -1 if there is none.
    pub max_timestamp: Timestamp,
}

impl BatchSummary {
    /// How many bytes of a batch [`read`](Self::read) needs at most.
    pub const HEADER_BYTES: usize = BATCH_HEADER_SIZE;

    /// Reads the header at the start of `bytes`. The rest of the batch may be missing. O(1).
    ///
    /// # Errors
    /// [`RecordBatchError`], if the header is incomplete, or its length, format or offsets are
    /// invalid.
    #[inline]
    pub fn read(bytes: &[u8]) -> Result<Self, RecordBatchError> {
        let incomplete = |needed| RecordBatchError::Incomplete { needed, available: bytes.len() };
        let magic = bytes.get(MAGIC_POSITION).ok_or_else(|| incomplete(MAGIC_POSITION + 1))?;
        let magic = magic.cast_signed();
        let mut fields = Reader::new(bytes);
        let (offset, length) = (fields.int64("offset")?, fields.int32("batch length")?);
        let min_length = match magic {
            0 => MIN_BATCH_LENGTH_V0,
            1 => MIN_BATCH_LENGTH_V1,
            MAGIC => MIN_BATCH_LENGTH_V2,
            _ => return Err(RecordBatchError::Magic { magic }),
        };
        if length < min_length {
            return Err(RecordBatchError::BatchLength { length });
        }
        let header_bytes = LOG_OVERHEAD + min_length.cast_unsigned() as usize;
        if bytes.len() < header_bytes {
            return Err(incomplete(header_bytes));
        }
        let size_bytes = LOG_OVERHEAD + length.cast_unsigned() as usize;
        if magic == MAGIC {
            let (header, _) = BatchHeader::read_fields(bytes)?;
            header.check_offsets(offset)?;
            return Ok(Self::new(&header, size_bytes));
        }
        fields.take(6, "checksum, magic and attributes")?;
        let timestamp = match magic {
            0 => NO_TIMESTAMP,
            _ => Timestamp::from_millis(fields.int64("timestamp")?),
        };
        let header = BatchHeader { base_offset: offset, ..BatchHeader::new(timestamp) };
        header.check_offsets(offset)?;
        Ok(Self { base_offset: None, ..Self::new(&header, size_bytes) })
    }

    #[inline]
    pub(crate) fn new(header: &BatchHeader, size_bytes: usize) -> Self {
        Self {
            base_offset: Some(header.base_offset),
            last_offset: header.last_offset(),
            size_bytes: u32::try_from(size_bytes).unwrap_or(u32::MAX),
            max_timestamp: header.max_timestamp,
        }
    }

    /// Verifies the CRC of this batch, which is at the start of `bytes`. O(bytes of the batch).
    ///
    /// # Errors
    /// [`RecordBatchError::Incomplete`], [`RecordBatchError::Checksum`].
    pub fn check_checksum(&self, bytes: &[u8]) -> Result<(), RecordBatchError> {
        let (needed, available) = (self.size_bytes as usize, bytes.len());
        let batch =
            bytes.get(..needed).ok_or(RecordBatchError::Incomplete { needed, available })?;
        let (expected, actual) = if self.base_offset.is_some() {
            checksums(batch)
        } else {
            let mut fields = Reader::new(batch);
            fields.take(LOG_OVERHEAD, "offset and length")?;
            (fields.int32("crc")?.cast_unsigned(), crc32_iso_hdlc(fields.rest()))
        };
        if expected != actual {
            return Err(RecordBatchError::Checksum { expected, actual });
        }
        Ok(())
    }
}

impl From<&RecordBatch<'_>> for BatchSummary {
    fn from(batch: &RecordBatch<'_>) -> Self {
        Self::new(batch.header(), batch.bytes().len())
    }
}
