//! The records of a stored batch, compressed or not, one at a time.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use crate::codec::{
    BATCH_HEADER_SIZE, Compression, Reader, Record, RecordBatch, RecordBatchError, Records,
    put_record_with_timestamp_delta,
};
use crate::time::Timestamp;

/// The largest size of a record's length.
const MAX_LENGTH_BYTES: usize = 5;

/// The largest size of a record's attributes, timestamp delta and offset delta.
const MAX_PREFIX_BYTES: usize = 16;

/// The size of a key that is read whatever the limit of the codec.
pub(super) const READABLE_KEY_BYTES: usize = 1 << 20;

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
    /// A message for the operator. After more than half of [`record_bytes_max`](Self::record_bytes_max),
    /// the cleaner takes an error for a result that is too large, and keeps the batch whole if it can.
    fn compress(
        &self,
        compression: Compression,
        out: Vec<u8>,
        fill: &mut dyn FnMut(&mut Vec<u8>) -> bool,
    ) -> Result<Vec<u8>, String>;

    /// The size of the largest decompressed record that the cleaner may hold in memory. Of a larger
    /// one it holds only the key. If that is larger too, and exceeds 1 MiB, the record stays.
    fn record_bytes_max(&self) -> usize;

    /// Whether the decoder has failed for this batch only for lack of memory, as for a large window.
    /// By default it never does, so each failure ends the round.
    ///
    /// With `true` the cleaner keeps the batch whole, and all tombstones after it. **Deleted keys return
    /// if the limit is then raised**, unless the host [goes back to an earlier
    /// checkpoint](super::Cleaner::has_unread_batch).
    fn exceeds_limit(&self, _batch: &RecordBatch<'_>) -> bool {
        false
    }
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

/// What the cleaner decides by.
pub(super) struct KeyedRecord<'a> {
    pub(super) offset_delta: i32,
    pub(super) timestamp: Timestamp,
    /// `None` for null, and if it is unread.
    pub(super) key: Option<&'a [u8]>,
    /// Whether the key is too large to hold.
    pub(super) is_key_unread: bool,
    pub(super) has_value: bool,
}

impl<'a> From<Record<'a>> for KeyedRecord<'a> {
    #[inline(always)]
    fn from(Record { offset_delta, timestamp, key, value, .. }: Record<'a>) -> Self {
        Self { offset_delta, timestamp, key, is_key_unread: false, has_value: value.is_some() }
    }
}

/// A record's timestamp, its first bytes with at least the fields before the key, and how many more
/// it has.
type RecordStart<'a> = (Timestamp, &'a [u8], usize);

/// A reader of records, which may have any size. It must not be used after an error.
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
        if header.count == 0 {
            // An emptied batch may have kept its codec, and an empty stream of it.
            return Ok(Self::Uncompressed(batch.records_in(&[])));
        }
        if header.compression == Compression::None {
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
            record_rest: 0,
            key: Vec::new(),
        }))
    }

    /// Reads and validates the next record.
    #[inline(always)]
    pub(super) fn next(&mut self) -> Result<Option<KeyedRecord<'_>>, DecodeError> {
        match self {
            Self::Uncompressed(records) => Ok(records.next().transpose()?.map(KeyedRecord::from)),
            Self::Compressed(records) => records.next(),
        }
    }

    /// Appends the next record to `out`, with a timestamp delta from `base`. Of a compressed one it
    /// leaves a part to [`copy_rest`](Self::copy_rest). Returns `false` if a field would overflow.
    #[inline]
    pub(super) fn copy(&mut self, base: Timestamp, out: &mut Vec<u8>) -> Result<bool, DecodeError> {
        let start = match self {
            Self::Uncompressed(records) => {
                records.next().transpose()?.map(|it| (it.timestamp, it.bytes, 0))
            }
            Self::Compressed(records) => records.take_start()?,
        };
        let written = start.and_then(|(timestamp, bytes, missing_bytes)| {
            let delta = timestamp.as_millis().checked_sub(base.as_millis())?;
            put_record_with_timestamp_delta(bytes, missing_bytes, delta, out)
        });
        Ok(written.is_some())
    }

    /// Whether a record is only partly copied.
    #[inline]
    pub(super) const fn has_rest(&self) -> bool {
        matches!(self, Self::Compressed(records) if records.record_rest > 0)
    }

    /// Appends the next part of that record to `out`.
    pub(super) fn copy_rest(&mut self, out: &mut Vec<u8>) -> Result<(), DecodeError> {
        if let Self::Compressed(records) = self {
            out.extend_from_slice(records.take_part(usize::MAX)?);
        }
        Ok(())
    }

    /// Returns the offset delta and the timestamp of the next record.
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
    /// How many bytes are unread of a record that is read in parts.
    record_rest: usize,
    /// The key of that record.
    key: Vec<u8>,
}

impl CompressedRecords<'_> {
    fn next(&mut self) -> Result<Option<KeyedRecord<'_>>, DecodeError> {
        let Some((length_bytes, length)) = self.peek_length()? else { return Ok(None) };
        if length > self.record_bytes_max {
            let (offset_delta, timestamp, prefix_bytes) = self.begin(length_bytes, length)?;
            self.advance(prefix_bytes);
            return self.read_in_parts(offset_delta, timestamp).map(Some);
        }
        self.fill(length_bytes + length)?;
        let bytes = self.buffer.get(self.consumed..).unwrap_or_default();
        let (record, _) = self.parser.read_from(bytes)?;
        self.consumed += length_bytes + length;
        Ok(Some(record.into()))
    }

    /// Validates the fields from the key on, and holds no other than the key.
    #[cold]
    fn read_in_parts(
        &mut self,
        offset_delta: i32,
        timestamp: Timestamp,
    ) -> Result<KeyedRecord<'_>, DecodeError> {
        let key_bytes = self.take_length("key length", -1)?;
        let is_key_unread = key_bytes > Some(self.record_bytes_max.max(READABLE_KEY_BYTES));
        let mut key = core::mem::take(&mut self.key);
        key.clear();
        self.pass(key_bytes.unwrap_or(0), (!is_key_unread).then_some(&mut key))?;
        self.key = key;
        let has_value = self.skip_field("value length", -1)?;
        for _ in 0..self.take_length("headers count", 0)?.unwrap_or(0) {
            self.skip_field("header key length", 0)?;
            self.skip_field("header value length", -1)?;
        }
        if self.record_rest > 0 {
            let count = self.record_rest;
            return Err(RecordBatchError::Trailing { field: "record", count }.into());
        }
        let key = key_bytes.filter(|_| !is_key_unread).map(|_| self.key.as_slice());
        Ok(KeyedRecord { offset_delta, timestamp, key, is_key_unread, has_value })
    }

    fn skip(&mut self) -> Result<Option<(i32, Timestamp)>, DecodeError> {
        let Some((length_bytes, length)) = self.peek_length()? else { return Ok(None) };
        let (offset_delta, timestamp, _) = self.begin(length_bytes, length)?;
        self.pass(length, None)?;
        Ok(Some((offset_delta, timestamp)))
    }

    /// Takes the bytes of the next record that are decompressed already.
    fn take_start(&mut self) -> Result<Option<RecordStart<'_>>, DecodeError> {
        let Some((length_bytes, length)) = self.peek_length()? else { return Ok(None) };
        let (_, timestamp, _) = self.begin(length_bytes, length)?;
        let start = self.take_part(length)?;
        Ok(Some((timestamp, start, length - start.len())))
    }

    /// Begins to read a record in parts. Returns its offset delta, its timestamp, and the size of the
    /// fields before its key, which stay unread.
    fn begin(
        &mut self,
        length_bytes: usize,
        length: usize,
    ) -> Result<(i32, Timestamp, usize), DecodeError> {
        self.consumed += length_bytes;
        self.record_rest = length;
        let available = length.min(MAX_PREFIX_BYTES);
        self.fill(available)?;
        let mut fields = Reader::new(Reader::new(self.unread()).take(available, "record length")?);
        let (offset_delta, timestamp) = self.parser.read_prefix(&mut fields)?;
        Ok((offset_delta, timestamp, available - fields.len()))
    }

    /// Takes at least one byte of the record, and at most `len`.
    fn take_part(&mut self, len: usize) -> Result<&[u8], DecodeError> {
        self.fill(1)?;
        let (start, taken) = (self.consumed, self.unread().len().min(self.record_rest).min(len));
        if taken == 0 {
            let (field, needed) = ("record", len.min(self.record_rest.max(1)));
            return Err(RecordBatchError::Truncated { field, needed, remaining: 0 }.into());
        }
        self.advance(taken);
        Ok(self.buffer.get(start..self.consumed).unwrap_or_default())
    }

    /// Takes `len` bytes of the record, and appends them to `out` if there is one.
    fn pass(&mut self, mut len: usize, mut out: Option<&mut Vec<u8>>) -> Result<(), DecodeError> {
        while len > 0 {
            let part = self.take_part(len)?;
            len -= part.len();
            if let Some(out) = &mut out {
                out.extend_from_slice(part);
            }
        }
        Ok(())
    }

    /// Takes a length within the record, which must be at least `least`; `None` for null.
    fn take_length(
        &mut self,
        field: &'static str,
        least: i32,
    ) -> Result<Option<usize>, DecodeError> {
        self.fill(MAX_LENGTH_BYTES)?;
        let available = self.unread().len().min(self.record_rest);
        let mut bytes = Reader::new(self.unread().get(..available).unwrap_or_default());
        let length = bytes.varint(field)?;
        if length < least {
            return Err(RecordBatchError::Length { field, length, least }.into());
        }
        self.advance(available - bytes.len());
        Ok(length.try_into().ok())
    }

    /// Skips a field that follows its length. Returns `false` for null.
    fn skip_field(&mut self, field: &'static str, least: i32) -> Result<bool, DecodeError> {
        let length = self.take_length(field, least)?;
        self.pass(length.unwrap_or(0), None)?;
        Ok(length.is_some())
    }

    const fn advance(&mut self, len: usize) {
        self.consumed += len;
        self.record_rest -= len;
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
