//! The records of a batch, compressed or not, read and rewritten one at a time.
//!
//! No batch is ever decompressed as a whole. `limit` bounds the decoder's window, and the size of a
//! record that has to be in memory. Exceeding it fails with [`io::ErrorKind::OutOfMemory`].

pub(crate) mod batch_fields;
pub(crate) mod compression;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod varint;

use crate::memory::codec::{CodecMemory, CodecReservation};
use compression::{Decoder, invalid, too_large};
use kafka_coordination::broker::{LogError, RecordCodec, RecordSummary};
use kafka_coordination::log::{self, StreamCodec};
use kafka_coordination::producer::{
    self, BatchHeader, Compression, Record, RecordBatch, RecordBatchError, TimestampType,
};
use kafka_coordination::{ErrorCode, Timestamp};
use std::io::{self, BufRead, Read};
use varint::{put_signed, read_signed, signed_len};

/// The `RecordCodec` for `LogValidator`. The field is the memory limit in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Codec(pub(crate) usize);

impl RecordCodec for Codec {
    fn scan(
        &mut self,
        batch: &RecordBatch<'_>,
        on_record: &mut dyn FnMut(RecordSummary) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        Records::of(batch, self.0).scan(on_record)
    }

    fn encode(&mut self, batch: &RecordBatch<'_>, to: Compression) -> Result<Vec<u8>, LogError> {
        let (base_timestamp, mut index) = (batch.header().base_timestamp.as_millis(), 0);
        let bytes = rewrite(batch, to, self.0, |record, out| {
            put_record(
                out,
                record,
                record.timestamp.as_millis().wrapping_sub(base_timestamp),
                index,
            );
            index += 1;
        });
        let mut bytes = bytes.map_err(|error| codec_error(&error))?;
        bytes.drain(..batch_fields::HEADER_BYTES);
        Ok(bytes)
    }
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
        let scanned = Records::within(batch, self.codec.0, reserve).scan(|record| {
            *largest = record.size_bytes.max(*largest);
            *total = total.saturating_add(record.size_bytes);
            on_record(record)
        });
        self.memory.shrink_to(0);
        scanned
    }

    fn encode(&mut self, batch: &RecordBatch<'_>, to: Compression) -> Result<Vec<u8>, LogError> {
        let (size, limit) = (batch.bytes().len(), self.codec.0);
        // Without a codec this runs on an async worker, within the request's working memory.
        if to != Compression::None || self.record_bytes.is_some() {
            let (largest, total) = self.record_bytes.unwrap_or((size, size));
            // A record is in memory as it is read, and as it is written.
            let records = 2 * largest.min(limit) + total.min(limit.saturating_add(size));
            let codecs = self.memory.decoder_bytes() + compression::encoder_bytes(to);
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
        let mut decoder = compression::decompress_within(bytes, compression, self.limit, reserve);
        Box::new(move |out| {
            let chunk = decoder.fill_buf().map_err(|error| error.to_string())?;
            let len = chunk.len();
            out.extend_from_slice(chunk);
            decoder.consume(len);
            Ok(len > 0)
        })
    }

    fn compress(
        &self,
        compression: Compression,
        out: Vec<u8>,
        fill: &mut dyn FnMut(&mut Vec<u8>) -> bool,
    ) -> Result<Vec<u8>, String> {
        let max_bytes = self.limit.saturating_add(self.batch_bytes);
        compression::compress(out, compression, max_bytes, |chunk| Ok(fill(chunk)))
            .map_err(|error| error.to_string())
    }

    fn record_bytes_max(&self) -> usize {
        self.limit
    }
}

fn codec_error(error: &io::Error) -> LogError {
    let code = match error.kind() {
        io::ErrorKind::OutOfMemory => ErrorCode::MessageTooLarge,
        _ => ErrorCode::InvalidRecord,
    };
    LogError::Codec { code, message: error.to_string() }
}

/// A reader of records. It must not be used after an error.
pub(crate) enum Records<'a> {
    Uncompressed(Result<producer::Records<'a>, RecordBatchError>),
    Compressed(Box<CompressedRecords<'a>>),
}

pub(crate) struct CompressedRecords<'a> {
    header: BatchHeader,
    decoder: Decoder<'a>,
    remaining_records: i32,
    limit: usize,
    /// The current record, wrapped in an uncompressed batch so that `RecordBatch` can parse it.
    current_record: Vec<u8>,
}

impl<'a> Records<'a> {
    pub(crate) fn of(batch: &RecordBatch<'a>, limit: usize) -> Self {
        Self::within(batch, limit, |_| {})
    }

    fn within(batch: &RecordBatch<'a>, limit: usize, reserve: impl Fn(usize) + 'a) -> Self {
        let header = *batch.header();
        if header.compression == Compression::None {
            return Self::Uncompressed(batch.records());
        }
        let (header_bytes, compressed) = batch.bytes().split_at(batch_fields::HEADER_BYTES);
        let mut current_record = header_bytes.to_vec();
        // Take the timestamp type from `header`, not from the bytes: the validator ignores a
        // `LogAppendTime` flag that a producer has set.
        let is_append_time = header.timestamp_type == TimestampType::LogAppendTime;
        let flag = if is_append_time { batch_fields::LOG_APPEND_TIME_FLAG } else { 0 };
        batch_fields::set_attributes(
            &mut current_record,
            batch_fields::COMPRESSION_MASK | batch_fields::LOG_APPEND_TIME_FLAG,
            flag,
        );
        batch_fields::RECORD_COUNT.set(&mut current_record, 1_i32.to_be_bytes());
        let decoder =
            compression::decompress_within(compressed, header.compression, limit, reserve);
        Self::Compressed(Box::new(CompressedRecords {
            header,
            decoder,
            remaining_records: header.count,
            limit,
            current_record,
        }))
    }

    /// Reads the next record.
    pub(crate) fn next(&mut self) -> io::Result<Option<Record<'_>>> {
        match self {
            Self::Uncompressed(Ok(records)) => records.next().transpose().map_err(invalid),
            Self::Uncompressed(Err(error)) => Err(invalid(*error)),
            Self::Compressed(stream) => stream.next(),
        }
    }

    /// Validates and summarizes the next record without buffering it, so it may have any size.
    pub(crate) fn next_summary(&mut self) -> io::Result<Option<RecordSummary>> {
        if let Self::Compressed(stream) = self {
            return stream.next_summary();
        }
        Ok(self.next()?.map(RecordSummary::from))
    }

    fn scan(
        mut self,
        mut on_record: impl FnMut(RecordSummary) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        while let Some(record) = self.next_summary().map_err(|error| codec_error(&error))? {
            on_record(record)?;
        }
        Ok(())
    }
}

impl CompressedRecords<'_> {
    /// Reads the size of the next record. After the last record the stream must end.
    fn begin_record(&mut self) -> io::Result<Option<u32>> {
        if self.remaining_records > 0 {
            self.remaining_records -= 1;
            return read_length(&mut self.decoder)?.ok_or_else(negative_length).map(Some);
        }
        match self.decoder.fill_buf()? {
            [] => Ok(None),
            _ => Err(invalid("bytes follow the last record")),
        }
    }

    fn next(&mut self) -> io::Result<Option<Record<'_>>> {
        let Some(size) = self.begin_record()? else { return Ok(None) };
        if size as usize > self.limit {
            return Err(too_large("a compressed record", self.limit));
        }
        self.current_record.truncate(batch_fields::HEADER_BYTES);
        put_signed(&mut self.current_record, size.into());
        (&mut self.decoder).take(size.into()).read_to_end(&mut self.current_record)?;
        batch_fields::set_length(&mut self.current_record);
        let records = RecordBatch::read(&self.current_record).and_then(|batch| batch.records());
        records.and_then(|mut records| records.next().transpose()).map_err(invalid)
    }

    fn next_summary(&mut self) -> io::Result<Option<RecordSummary>> {
        let Some(size) = self.begin_record()? else { return Ok(None) };
        let size_bytes = size as usize;
        // Most records lie within one chunk, and a slice is much quicker to read than a stream.
        let (fields, is_read) = if let Some(mut record) = self.decoder.fill_buf()?.get(..size_bytes)
        {
            let read = (skip_record(&mut record)?, record.is_empty());
            self.decoder.consume(size_bytes);
            read
        } else {
            let mut record = (&mut self.decoder).take(size.into());
            (skip_record(&mut record)?, record.limit() == 0)
        };
        if !is_read {
            return Err(invalid("a record is shorter than its length"));
        }
        let (timestamp_delta, offset_delta, has_key) = fields;
        let timestamp = match self.header.timestamp_type {
            TimestampType::LogAppendTime => Some(self.header.max_timestamp.as_millis()),
            TimestampType::CreateTime => {
                self.header.base_timestamp.as_millis().checked_add(timestamp_delta)
            }
        };
        let timestamp = timestamp.ok_or_else(|| invalid("a timestamp overflows"))?;
        let timestamp = Timestamp::from_millis(timestamp);
        Ok(Some(RecordSummary { offset_delta, timestamp, has_key, size_bytes }))
    }
}

/// Reads what follows the length of a record. Returns its timestamp delta, its offset delta, and
/// whether it has a key.
fn skip_record(record: &mut impl BufRead) -> io::Result<(i64, i32, bool)> {
    record.read_exact(&mut [0])?; // The attributes.
    let timestamp_delta = read_signed(record, i64::BITS)?;
    let offset_delta = i32::try_from(read_signed(record, i32::BITS)?).map_err(invalid)?;
    let has_key = skip_field(record)?;
    skip_field(record)?;
    for _ in 0..read_length(record)?.ok_or_else(negative_length)? {
        skip_field(record)?.then_some(()).ok_or_else(negative_length)?;
        skip_field(record)?;
    }
    Ok((timestamp_delta, offset_delta, has_key))
}

/// Reads a length; `None` for null.
#[inline]
fn read_length(source: &mut impl BufRead) -> io::Result<Option<u32>> {
    match read_signed(source, i32::BITS)? {
        -1 => Ok(None),
        length => u32::try_from(length).map(Some).map_err(|_| negative_length()),
    }
}

/// Skips a length-prefixed field. Returns `false` for null.
#[inline]
fn skip_field(source: &mut impl BufRead) -> io::Result<bool> {
    let Some(length) = read_length(source)? else { return Ok(false) };
    let mut remaining = length as usize;
    while remaining > 0 {
        let skipped = source.fill_buf()?.len().min(remaining);
        if skipped == 0 {
            return Err(invalid("a record is longer than its length"));
        }
        source.consume(skipped);
        remaining -= skipped;
    }
    Ok(true)
}

fn negative_length() -> io::Error {
    invalid("a length in a record is negative")
}

/// Appends a length-prefixed record, with the given timestamp and offset deltas.
pub(crate) fn put_record(
    out: &mut Vec<u8>,
    record: &Record<'_>,
    timestamp_delta: i64,
    offset_delta: i32,
) {
    let (attributes, mut rest) = record.bytes.split_at_checked(1).unwrap_or_default();
    let deltas = [timestamp_delta, offset_delta.into()];
    for _ in deltas {
        // The record has been read, so both of its deltas are there.
        let _ = read_signed(&mut rest, i64::BITS);
    }
    let len = attributes.len() + deltas.map(signed_len).iter().sum::<usize>() + rest.len();
    put_signed(out, i64::try_from(len).unwrap_or(i64::MAX));
    out.extend_from_slice(attributes);
    for delta in deltas {
        put_signed(out, delta);
    }
    out.extend_from_slice(rest);
}

/// Re-encodes a batch with `compression`, from what `write` appends for each record. The batch may
/// grow by `limit` bytes. The caller updates the header, including its length and CRC.
pub(crate) fn rewrite(
    batch: &RecordBatch<'_>,
    compression: Compression,
    limit: usize,
    mut write: impl FnMut(&Record<'_>, &mut Vec<u8>),
) -> io::Result<Vec<u8>> {
    let mut header_bytes = batch.bytes().split_at(batch_fields::HEADER_BYTES).0.to_vec();
    batch_fields::set_attributes(
        &mut header_bytes,
        batch_fields::COMPRESSION_MASK,
        compression::attribute_bits(compression),
    );
    let mut records = Records::of(batch, limit);
    let max_bytes = limit.saturating_add(batch.bytes().len());
    compression::compress(header_bytes, compression, max_bytes, |out| {
        Ok(records.next()?.map(|record| write(&record, out)).is_some())
    })
}
