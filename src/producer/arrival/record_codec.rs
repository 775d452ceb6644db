//! How the validation reads and writes the records of a compressed batch.

use alloc::vec::Vec;

use super::log_error::LogError;
use super::log_validator::{RecordValidator, Totals};
use crate::codec::{BATCH_HEADER_SIZE, Compression, Record, RecordBatch, Records};
use crate::time::Timestamp;

pub(crate) const LZ4_MAGIC: &[u8] = b"\x04\x22\x4d\x18";
/// A bit of the FLG byte, which follows the magic number of an LZ4 frame.
pub(crate) const LZ4_INDEPENDENT_BLOCKS: u8 = 1 << 5;

const NOT_REENCODED: LogError =
    LogError::invalid("the records need consecutive offsets, and the topic's compression");

/// The host's decompression function. It returns the encoded records in the compressed bytes, or
/// `None` if the bytes are corrupt or expand beyond the host's limit. `&mut |_, _| None` rejects
/// compressed batches.
///
/// The feature `codecs` has all four codecs: `&mut |compression, bytes|
/// codecs.decompress_to_vec(compression, bytes).ok()`, with a `codecs::Codecs`.
///
/// One batch that Java's consumer cannot read stops each such consumer of its partition. So a function of
/// your own must accept what that consumer reads, and refuse all else:
///
/// | codec | accept | refuse |
/// | --- | --- | --- |
/// | gzip | several members in a row | a wrong checksum or a truncated member |
/// | Snappy | one raw block, and the framing of snappy-java, which Java's producer sends and the crate `snap` does not know | Snappy's own frame format |
/// | LZ4 | one frame of independent blocks | a block that ends too soon after a match. `lz4_flex` accepts it, so give the blocks to the crate `lz4`. The validation refuses linked blocks itself. |
/// | Zstandard | several frames in a row, with windows of up to 128 MiB | a match beyond the frame's window. libzstd finds it only with a new context, as a stream, and with Java's output buffer of 16 KiB. |
///
/// `None` becomes `INVALID_RECORD`, after which no producer splits its batch. So choose a limit that ordinary
/// batches stay below, such as 128 MiB, or implement [`RecordCodec`] and return `MESSAGE_TOO_LARGE`.
///
/// A few kilobytes can expand to gigabytes, so a function of your own must stop reading at the
/// limit. With the crate `flate2`:
///
/// ```
/// use flate2::read::{GzEncoder, MultiGzDecoder};
/// use kafka_coordination::producer::{Compression, Decompress};
/// use std::io::{Read, repeat};
///
/// const MAX_BYTES: u64 = 1 << 20;
///
/// let decompress: Decompress<'_> = &mut |compression, bytes| {
///     let decoder = match compression {
///         Compression::Gzip => MultiGzDecoder::new(bytes),
///         _ => return None,
///     };
///     let mut records = Vec::new();
///     let size = decoder.take(MAX_BYTES + 1).read_to_end(&mut records).ok()?;
///     (size as u64 <= MAX_BYTES).then_some(records)
/// };
///
/// for (size, is_accepted) in [(MAX_BYTES, true), (MAX_BYTES + 1, false)] {
///     let mut bytes = Vec::new();
///     GzEncoder::new(repeat(0).take(size), Default::default()).read_to_end(&mut bytes)?;
///     assert_eq!(decompress(Compression::Gzip, &bytes).is_some(), is_accepted);
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub type Decompress<'a> = &'a mut dyn FnMut(Compression, &[u8]) -> Option<Vec<u8>>;

/// Calls `read` with the records of a batch, compressed or not.
pub(crate) fn with_records<T>(
    batch: &RecordBatch<'_>,
    decompress: Decompress<'_>,
    read: impl FnOnce(Records<'_>) -> Result<T, LogError>,
) -> Result<T, LogError> {
    let compression = batch.header().compression;
    if compression == Compression::None {
        return read(batch.records()?);
    }
    let records =
        decompress(compression, batch.bytes().get(BATCH_HEADER_SIZE..).unwrap_or_default());
    read(batch.records_in(&records.ok_or(LogError::invalid("the records cannot be decompressed"))?))
}

/// A record without its key, value and headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "constructed by hosts")]
pub struct RecordSummary {
    /// The record's offset, relative to the base offset of its batch.
    pub offset_delta: i32,
    /// The record's timestamp.
    pub timestamp: Timestamp,
    /// Whether the record has a non-null key.
    pub has_key: bool,
    /// The record's uncompressed size.
    pub size_bytes: usize,
}

impl From<Record<'_>> for RecordSummary {
    fn from(Record { offset_delta, timestamp, key, bytes, .. }: Record<'_>) -> Self {
        Self { offset_delta, timestamp, has_key: key.is_some(), size_bytes: bytes.len() }
    }
}

/// The compression codec of a host that decompresses batches as streams, or re-encodes them. Other
/// hosts need only a [`Decompress`]. With the feature `codecs`, `codecs::Codecs` is one.
pub trait RecordCodec {
    /// Checks the format of each record of a compressed batch, and passes it to `each`.
    ///
    /// # Errors
    /// [`LogError::Codec`], or the first error of `each`.
    fn scan(
        &mut self,
        batch: &RecordBatch<'_>,
        each: &mut dyn FnMut(RecordSummary) -> Result<(), LogError>,
    ) -> Result<(), LogError>;

    /// Re-encodes the batch's records with `compression` and with consecutive offset deltas from 0.
    /// Returns the bytes that follow the batch header.
    ///
    /// # Errors
    /// [`LogError::Codec`].
    fn encode(
        &mut self,
        batch: &RecordBatch<'_>,
        compression: Compression,
    ) -> Result<Vec<u8>, LogError>;

    /// It is compiled for each codec, so that no record of an inlined `scan` needs an indirect call.
    #[doc(hidden)]
    fn scan_into(
        &mut self,
        batch: &RecordBatch<'_>,
        validator: RecordValidator<'_>,
    ) -> Result<Totals, LogError> {
        validator.validate_compressed(batch, self)
    }
}

fn has_linked_lz4_blocks(batch: &RecordBatch<'_>) -> bool {
    let frame = batch.bytes().get(BATCH_HEADER_SIZE..).and_then(|it| it.strip_prefix(LZ4_MAGIC));
    batch.header().compression == Compression::Lz4
        && frame.and_then(<[u8]>::first).is_some_and(|flags| flags & LZ4_INDEPENDENT_BLOCKS == 0)
}

/// A [`RecordCodec`] that decompresses records, but cannot re-encode them.
pub(crate) struct DecompressOnlyCodec<'a>(pub(crate) Decompress<'a>);

impl RecordCodec for DecompressOnlyCodec<'_> {
    fn scan(
        &mut self,
        batch: &RecordBatch<'_>,
        each: &mut dyn FnMut(RecordSummary) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        // LZ4's libraries read linked blocks, but such a batch would stop each Java consumer.
        if has_linked_lz4_blocks(batch) {
            return Err(LogError::invalid("the LZ4 frame has linked blocks"));
        }
        with_records(batch, self.0, |mut records| records.try_for_each(|it| each(it?.into())))
    }

    fn encode(&mut self, _: &RecordBatch<'_>, _: Compression) -> Result<Vec<u8>, LogError> {
        Err(NOT_REENCODED)
    }
}

/// The codec of a host that has none, and **stores compressed batches unread**.
///
/// It believes their headers. So one faulty producer can make Java's consumer skip the records of
/// others, a compacted topic takes records without a key, and a wrong largest timestamp stays.
/// Uncompressed batches are validated in full.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "constructed by hosts")]
pub struct StoreUnread;

impl RecordCodec for StoreUnread {
    fn scan(
        &mut self,
        batch: &RecordBatch<'_>,
        each: &mut dyn FnMut(RecordSummary) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        // One record stands for all, since a few bytes can claim two billion.
        let timestamp = batch.header().max_timestamp;
        each(RecordSummary { offset_delta: 0, timestamp, has_key: true, size_bytes: 0 })
    }

    fn encode(&mut self, _: &RecordBatch<'_>, _: Compression) -> Result<Vec<u8>, LogError> {
        Err(NOT_REENCODED)
    }
}
