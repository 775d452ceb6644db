//! The records of a stored batch, compressed or not, one at a time.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::codec::{
    BATCH_HEADER_SIZE, Compression, Reader, Record, RecordBatch, RecordBatchError, Records,
};
use crate::time::Timestamp;

/// The largest size of a record's length.
const MAX_LENGTH_BYTES: usize = 5;

/// The largest size of a record's attributes, timestamp delta and offset delta.
const MAX_PREFIX_BYTES: usize = 16;

/// The host's compression libraries, for the cleaner and for searches by timestamp. They work on
/// streams, so that no batch has to fit into memory uncompressed. With the feature `codecs`,
/// `codecs::Codecs` is one.
///
/// Where a call takes `None` for the codec, a compressed batch is an error.
pub trait StreamCodec {
    /// Returns a decoder for the bytes that follow a batch's header.
    fn decompress<'a>(&'a self, compression: Compression, compressed: &'a [u8]) -> Decoder<'a>;

    /// Compresses a stream at the default level, appends the result to `out`, and returns it.
    /// `fill` appends the next bytes of the stream to its argument, and returns `false`, with no
    /// bytes, at the end.
    ///
    /// # Errors
    /// A message for the operator.
    fn compress(
        &self,
        compression: Compression,
        out: Vec<u8>,
        fill: &mut dyn FnMut(&mut Vec<u8>) -> bool,
    ) -> Result<Vec<u8>, String>;

    /// The size of the largest decompressed record that the cleaner may hold in memory. A larger
    /// one fails the round.
    fn record_bytes_max(&self) -> usize;
}

/// Appends the next decompressed bytes to its argument, as many as it likes. Returns whether more
/// may follow, or a message for the operator.
pub type Decoder<'a> = Box<dyn FnMut(&mut Vec<u8>) -> Result<bool, String> + 'a>;

/// Why the records of a batch cannot be read.
pub(super) enum DecodeError {
    Batch(RecordBatchError),
    Codec(String),
}

impl<E: Into<RecordBatchError>> From<E> for DecodeError {
    fn from(error: E) -> Self {
        Self::Batch(error.into())
    }
}

/// A reader of records. It must not be used after an error.
pub(super) enum RecordStream<'a> {
    Uncompressed(Records<'a>),
    Compressed(CompressedRecords<'a>),
}

impl<'a> RecordStream<'a> {
    #[inline]
    pub(super) fn new(
        batch: &RecordBatch<'a>,
        codec: Option<&'a dyn StreamCodec>,
    ) -> Result<Self, RecordBatchError> {
        let header = batch.header();
        let compressed = batch.bytes().get(BATCH_HEADER_SIZE..).unwrap_or_default();
        if header.compression == Compression::None || header.count == 0 {
            return Ok(Self::Uncompressed(batch.records_in(compressed)));
        }
        let codec = codec.ok_or(RecordBatchError::Compressed)?;
        Ok(Self::Compressed(CompressedRecords {
            parser: batch.records_in(&[]),
            remaining_count: header.count,
            record_bytes_max: codec.record_bytes_max(),
            decoder: Some(codec.decompress(header.compression, compressed)),
            chunk: Vec::new(),
            buffer: Vec::new(),
            consumed: 0,
        }))
    }

    /// Reads and validates the next record.
    #[inline(always)]
    pub(super) fn next(&mut self) -> Result<Option<Record<'_>>, DecodeError> {
        match self {
            Self::Uncompressed(records) => Ok(records.next().transpose()?),
            Self::Compressed(records) => records.next(),
        }
    }

    /// Returns the offset delta and the timestamp of the next record, which may have any size.
    #[inline]
    pub(super) fn skip(&mut self) -> Result<Option<(i32, Timestamp)>, DecodeError> {
        match self {
            Self::Uncompressed(records) => {
                Ok(records.next().transpose()?.map(|it| (it.offset_delta, it.timestamp)))
            }
            Self::Compressed(records) => records.skip(),
        }
    }
}

pub(super) struct CompressedRecords<'a> {
    /// Knows the batch's timestamps.
    parser: Records<'static>,
    remaining_count: i32,
    record_bytes_max: usize,
    /// `None` after the end of the stream.
    decoder: Option<Decoder<'a>>,
    /// The decoder's output. It is empty before each call, so a decoder may also overwrite it.
    chunk: Vec<u8>,
    buffer: Vec<u8>,
    /// How many bytes of `buffer` are read.
    consumed: usize,
}

impl CompressedRecords<'_> {
    fn next(&mut self) -> Result<Option<Record<'_>>, DecodeError> {
        let Some((length_bytes, length)) = self.peek_length()? else { return Ok(None) };
        let limit = self.record_bytes_max;
        if length > limit {
            let message = format!("a compressed record has {length} bytes, more than {limit}");
            return Err(DecodeError::Codec(message));
        }
        self.fill(length_bytes + length)?;
        let bytes = self.buffer.get(self.consumed..).unwrap_or_default();
        let record = self.parser.read_from(bytes)?;
        self.consumed += length_bytes + length;
        Ok(Some(record))
    }

    fn skip(&mut self) -> Result<Option<(i32, Timestamp)>, DecodeError> {
        let Some((length_bytes, length)) = self.peek_length()? else { return Ok(None) };
        self.consumed += length_bytes;
        let prefix_bytes = length.min(MAX_PREFIX_BYTES);
        self.fill(prefix_bytes)?;
        let prefix = Reader::new(self.unread()).take(prefix_bytes, "record length")?;
        let prefix = self.parser.read_prefix(&mut Reader::new(prefix))?;
        let mut unskipped = length;
        while unskipped > 0 {
            self.fill(1)?;
            let skipped = self.unread().len().min(unskipped);
            if skipped == 0 {
                let (field, remaining) = ("record length", length - unskipped);
                return Err(RecordBatchError::Truncated { field, needed: length, remaining }.into());
            }
            self.consumed += skipped;
            unskipped -= skipped;
        }
        Ok(Some(prefix))
    }

    /// Returns the size of the next record's length, and that length. After the last record the
    /// stream must end.
    fn peek_length(&mut self) -> Result<Option<(usize, usize)>, DecodeError> {
        self.fill(MAX_LENGTH_BYTES)?;
        let count = self.unread().len();
        if self.remaining_count <= 0 {
            return match count {
                0 => Ok(None),
                _ => Err(RecordBatchError::Trailing { field: "records", count }.into()),
            };
        }
        self.remaining_count -= 1;
        let (field, mut bytes) = ("record length", Reader::new(self.unread()));
        let length = bytes.varint(field)?;
        let negative = RecordBatchError::Length { field, length, least: 0 };
        Ok(Some((count - bytes.len(), usize::try_from(length).map_err(|_| negative)?)))
    }

    fn unread(&self) -> &[u8] {
        self.buffer.get(self.consumed..).unwrap_or_default()
    }

    /// Decompresses until `len` bytes are unread, or the stream ends.
    #[inline]
    fn fill(&mut self, len: usize) -> Result<(), DecodeError> {
        while self.buffer.len() - self.consumed < len
            && let Some(decoder) = &mut self.decoder
        {
            if !decoder(&mut self.chunk).map_err(DecodeError::Codec)? {
                self.decoder = None;
            }
            self.buffer.drain(..self.consumed);
            self.consumed = 0;
            if self.buffer.is_empty() {
                core::mem::swap(&mut self.buffer, &mut self.chunk);
            } else {
                self.buffer.append(&mut self.chunk);
            }
        }
        Ok(())
    }
}
