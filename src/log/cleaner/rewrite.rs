//! Encodes a batch anew, with some of its records. Offsets and sequence numbers do not change.

use alloc::vec::Vec;

use super::CleanerError;
use crate::codec::{
    BatchHeader, Compression, RecordBatch, set_delete_horizon_flag, set_length_and_crc,
};
use crate::log::batch::NO_TIMESTAMP;
use crate::log::records::{DecodeError, RecordStream, StreamCodec};
use crate::time::Timestamp;

/// How many bytes of records a compressor gets at a time, at least.
const CHUNK_BYTES: usize = 32 << 10;

/// The records of a batch that stay.
#[derive(Debug, Default)]
pub(super) struct Selection {
    /// One bit for each record of the batch.
    bits: Vec<u64>,
    len: usize,
    count: i32,
    /// The timestamp of the first record that stays, and the largest of all that stay.
    timestamps: Option<(Timestamp, Timestamp)>,
    /// Whether one of these records is too far from the first for a timestamp delta.
    has_distant_timestamp: bool,
}

impl Selection {
    pub(super) fn clear(&mut self) {
        self.bits.clear();
        (self.len, self.count, self.timestamps) = (0, 0, None);
        self.has_distant_timestamp = false;
    }

    /// Adds the next record of the batch.
    #[inline]
    pub(super) fn push(&mut self, stays: bool, timestamp: Timestamp) {
        let bit = self.len % 64;
        self.len += 1;
        if bit == 0 {
            self.bits.push(0);
        }
        if stays && let Some(word) = self.bits.last_mut() {
            *word |= 1 << bit;
            self.count += 1;
            let (first, largest) = self.timestamps.get_or_insert((timestamp, NO_TIMESTAMP));
            *largest = timestamp.max(*largest);
            self.has_distant_timestamp |=
                timestamp.as_millis().checked_sub(first.as_millis()).is_none();
        }
    }

    /// The number of records that stay.
    pub(super) const fn count(&self) -> i32 {
        self.count
    }

    #[inline]
    fn contains(&self, index: usize) -> bool {
        self.bits.get(index / 64).is_some_and(|word| word & (1 << (index % 64)) != 0)
    }

    /// Replaces `out` with the batch of the records that stay. Returns `false` if it would exceed
    /// `max_bytes` or the codec's limit, or a field would overflow.
    ///
    /// Deviation: Kafka always takes the first record that stays for the base timestamp, and lets a
    /// delta wrap around. Here such a batch keeps its base timestamp, from which all deltas fit.
    pub(super) fn write(
        &self,
        batch: &RecordBatch<'_>,
        delete_horizon: Option<Timestamp>,
        max_bytes: u64,
        codec: Option<&dyn StreamCodec>,
        out: &mut Vec<u8>,
    ) -> Result<bool, CleanerError> {
        let (first, max_timestamp) = self.timestamps.unwrap_or((NO_TIMESTAMP, NO_TIMESTAMP));
        let base = if self.has_distant_timestamp { batch.header().base_timestamp } else { first };
        let base_timestamp = delete_horizon.unwrap_or(base);
        let header =
            BatchHeader { base_timestamp, max_timestamp, count: self.count, ..*batch.header() };
        let mut header_bytes = header.to_bytes();
        if delete_horizon.is_some() {
            set_delete_horizon_flag(&mut header_bytes);
        }
        out.clear();
        out.extend_from_slice(&header_bytes);

        let mut writer = RecordWriter {
            selection: self,
            records: RecordStream::new(batch, codec)?,
            base_timestamp,
            index: 0,
            unwritten: self.count,
            has_overflowed: false,
        };
        if let Some(codec) = codec.filter(|_| header.compression != Compression::None) {
            let (mut failure, mut filled_bytes) = (None, 0);
            let mut fill = |chunk: &mut Vec<u8>| {
                let before = chunk.len();
                if failure.is_none() {
                    failure = writer.write(chunk, before.saturating_add(CHUNK_BYTES)).err();
                }
                filled_bytes += (chunk.len() - before) as u64;
                chunk.len() > before
            };
            let compressed = codec.compress(header.compression, core::mem::take(out), &mut fill);
            failure.map_or(Ok(()), Err)?;
            // A codec may limit its result as it limits a record, and none doubles the size of its input.
            if compressed.is_err() && filled_bytes > codec.record_bytes_max() as u64 / 2 {
                return Ok(false);
            }
            *out = compressed.map_err(DecodeError::Codec)?;
            if !writer.is_done() || !out.starts_with(&header_bytes) {
                let message = "the codec has not appended all records to its output".into();
                return Err(CleanerError::Codec { message });
            }
        } else {
            writer.write(out, usize::MAX)?;
        }
        set_length_and_crc(out);
        Ok(!writer.has_overflowed && out.len() as u64 <= max_bytes)
    }
}

/// Copies the records that stay.
struct RecordWriter<'a> {
    selection: &'a Selection,
    records: RecordStream<'a>,
    base_timestamp: Timestamp,
    /// The index of the next record in its batch.
    index: usize,
    /// How many records are still to be copied.
    unwritten: i32,
    has_overflowed: bool,
}

impl RecordWriter<'_> {
    const fn is_done(&self) -> bool {
        self.has_overflowed || self.unwritten == 0 && !self.records.has_rest()
    }

    /// Appends records, or parts of one, until `out` has `len` bytes, or none is left.
    fn write(&mut self, out: &mut Vec<u8>, len: usize) -> Result<(), DecodeError> {
        while !self.is_done() && out.len() < len {
            if self.records.has_rest() {
                self.records.copy_rest(out)?;
                continue;
            }
            if self.selection.contains(self.index) {
                self.has_overflowed = !self.records.copy(self.base_timestamp, out)?;
                self.unwritten -= 1;
            } else {
                self.records.skip()?;
            }
            self.index += 1;
        }
        Ok(())
    }
}

/// Replaces `out` with a batch that has this header and no records.
pub(super) fn write_empty(header: &BatchHeader, out: &mut Vec<u8>) {
    let (compression, base_timestamp) = (Compression::None, NO_TIMESTAMP);
    out.clear();
    out.extend(BatchHeader { compression, base_timestamp, count: 0, ..*header }.to_bytes());
    set_length_and_crc(out);
}
