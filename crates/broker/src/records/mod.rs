//! The crate's [`Codecs`], within the broker's memory.

pub(crate) mod batch_fields;
#[cfg(test)]
pub(crate) mod tests;

use crate::console::RateLimitedWarning;
use crate::memory::codec::{CodecMemory, CodecReservation};
use kafka_coordination::ErrorCode;
use kafka_coordination::broker::{LogError, RecordCodec, RecordSummary};
use kafka_coordination::codecs::Codecs;
use kafka_coordination::log::{self, StreamCodec};
use kafka_coordination::producer::{Compression, RecordBatch};
use std::borrow::Cow;
use std::error::Error;
use std::io;

static CODEC_LIMIT_WARNING: RateLimitedWarning = RateLimitedWarning::new();

/// The `RecordCodec` for `LogValidator`. The field is the memory limit in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Codec(pub(crate) usize);

impl Codec {
    /// As in Kafka, a batch that is streamed may decompress to more than fits into memory.
    pub(crate) const fn codecs(self) -> Codecs {
        Codecs::new(self.0).with_decompressed_bytes_max(usize::MAX)
    }

    /// Returns the batch with its records uncompressed. Its checksum is not updated.
    pub(crate) fn uncompressed<'a>(self, batch: &RecordBatch<'a>) -> io::Result<Cow<'a, [u8]>> {
        let compression = batch.header().compression;
        if compression == Compression::None {
            return Ok(Cow::Borrowed(batch.bytes()));
        }
        let (header, compressed) = batch.bytes().split_at(batch_fields::HEADER_BYTES);
        let mut bytes =
            self.codecs().decompress_to_vec(compression, compressed).map_err(invalid)?;
        bytes.splice(..0, header.iter().copied());
        batch_fields::set_attributes(&mut bytes, batch_fields::COMPRESSION_MASK, 0);
        batch_fields::set_length(&mut bytes);
        Ok(Cow::Owned(bytes))
    }
}

impl RecordCodec for Codec {
    fn scan(
        &mut self,
        batch: &RecordBatch<'_>,
        on_record: &mut dyn FnMut(RecordSummary) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        self.codecs().scan(batch, on_record).map_err(name_flag)
    }

    fn encode(&mut self, batch: &RecordBatch<'_>, to: Compression) -> Result<Vec<u8>, LogError> {
        self.codecs().encode(batch, to).map_err(name_flag)
    }
}

/// Adds to the error for an exceeded limit how to raise it, and logs it: few clients show the message.
fn name_flag(mut error: LogError) -> LogError {
    if let LogError::Codec { code: ErrorCode::MessageTooLarge, message } = &mut error {
        message.push_str(", which depends on --memory-bytes");
        CODEC_LIMIT_WARNING.warn(format_args!("a batch is refused: {message}"));
    }
    error
}

/// A [`Codec`] for one produced batch, which waits for the memory that the batch needs. Drop it
/// after the append: it keeps the memory by which re-encoding has grown the batch.
#[derive(Debug)]
pub(crate) struct ReservingCodec<'a> {
    codec: Codec,
    memory: CodecReservation<'a>,
    /// The size of the largest record, and of all records, once a compressed batch is scanned.
    record_bytes: Option<(usize, usize)>,
}

impl<'a> ReservingCodec<'a> {
    pub(crate) const fn new(codec: Codec, memory: &'a CodecMemory) -> Self {
        Self { codec, memory: memory.reservation(), record_bytes: None }
    }
}

impl RecordCodec for ReservingCodec<'_> {
    fn scan(
        &mut self,
        batch: &RecordBatch<'_>,
        on_record: &mut dyn FnMut(RecordSummary) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        let (largest, total) = self.record_bytes.insert((0, 0));
        let reserve = |bytes| self.memory.reserve_for_decoder(bytes);
        let scanned = self.codec.codecs().scan_reserving(batch, reserve, |record| {
            *largest = record.size_bytes.max(*largest);
            *total = total.saturating_add(record.size_bytes);
            on_record(record)
        });
        self.memory.shrink_to(0);
        scanned.map_err(name_flag)
    }

    fn encode(&mut self, batch: &RecordBatch<'_>, to: Compression) -> Result<Vec<u8>, LogError> {
        let (size, limit) = (batch.bytes().len(), self.codec.0);
        // Without a codec this runs on an async worker, within the request's working memory.
        if to != Compression::None || self.record_bytes.is_some() {
            let (largest, total) = self.record_bytes.unwrap_or((size, size));
            // A record is in memory as it is read, and as it is written.
            let records = 2 * largest.min(limit) + total.min(limit.saturating_add(size));
            let codecs = self.memory.decoder_bytes() + self.codec.codecs().encoder_bytes(to);
            self.memory.reserve(records + codecs);
        }
        let encoded = self.codec.encode(batch, to);
        self.memory.shrink_to(encoded.as_ref().map_or(0, |it| it.len().saturating_sub(size)));
        encoded
    }
}

/// The codecs for the cleaner and for timestamp searches.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Streams<'a> {
    pub(crate) limit: usize,
    /// Where a search reserves its decoder. The cleaner handles one batch at a time, and has none.
    pub(crate) memory: Option<&'a CodecMemory>,
    /// The size of the batch that is rewritten. It may grow by `limit` bytes.
    pub(crate) batch_bytes: usize,
}

impl StreamCodec for Streams<'_> {
    fn decompress<'a>(&'a self, compression: Compression, bytes: &'a [u8]) -> log::Decoder<'a> {
        let memory = self.memory.map(CodecMemory::reservation);
        let reserve = move |bytes| memory.iter().for_each(|it| it.reserve_for_decoder(bytes));
        Codec(self.limit).codecs().decompress_reserving(compression, bytes, reserve)
    }

    fn compress(
        &self,
        compression: Compression,
        out: Vec<u8>,
        fill: &mut dyn FnMut(&mut Vec<u8>) -> bool,
    ) -> Result<Vec<u8>, String> {
        Codec(self.limit.saturating_add(self.batch_bytes)).codecs().compress(compression, out, fill)
    }

    fn record_bytes_max(&self) -> usize {
        self.limit
    }

    fn exceeds_limit(&self, batch: &RecordBatch<'_>) -> bool {
        let scanned = Codec(self.limit).codecs().scan(batch, &mut |_| Ok(()));
        scanned.is_err_and(|error| error.code() == ErrorCode::MessageTooLarge)
    }
}

pub(crate) fn invalid(error: impl Into<Box<dyn Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
