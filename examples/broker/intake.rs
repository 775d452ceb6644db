//! What a topic's settings make of the batches that clients produce.

#[cfg(test)]
mod tests;

use crate::batch::{Batch, MAX_RECORD_ERRORS, RecordError, Refusal};
use crate::fields;
use crate::records::{self, Records};
use kafka_coordination::producer::{Compression, RecordBatch, TimestampType};
use kafka_coordination::{ErrorCode, Timestamp};
use std::io;

/// The timestamp of a record that has none.
const NO_TIMESTAMP: i64 = -1;

const NO_KEY: &str = "Compacted topic cannot accept message without key";
const OUT_OF_RANGE: &str = "Timestamp of message is out of range of the topic's timestamp limits";

/// The settings about what comes in.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Intake {
    /// The most bytes of a batch.
    pub(crate) max_bytes: usize,
    /// The most bytes of a record that was compressed.
    pub(crate) max_record_bytes: usize,
    /// The limit of [`records`].
    pub(crate) codec_bytes: usize,
    /// Whether each record must have a key, because the topic is compacted.
    pub(crate) needs_keys: bool,
    /// Whose timestamps are kept.
    pub(crate) timestamps: TimestampType,
    /// How far those of producers may be behind the broker's time, and ahead of it.
    pub(crate) max_behind_ms: i64,
    pub(crate) max_ahead_ms: i64,
    /// How records are compressed, if not as their producer has chosen.
    pub(crate) compression: Option<Compression>,
}

/// What the records of a valid batch are like.
#[derive(Clone, Copy, Debug)]
struct Checked {
    /// The largest timestamp, of which the header may say something else.
    latest: i64,
    /// Whether the offset deltas count up from 0.
    is_numbered: bool,
}

impl Intake {
    /// Checks a batch, and makes it what the topic is to store.
    pub(crate) fn admit(&self, mut batch: Batch, now: Timestamp) -> Result<Batch, Refusal> {
        self.check_size(&batch)?;
        self.clear_append_time(&mut batch)?;
        let sent = RecordBatch::read(batch.bytes())?;
        let Checked { latest, is_numbered } = self.check_records(&sent, now)?;
        let compression = self.compression.unwrap_or(batch.header.compression);
        if compression != batch.header.compression || !is_numbered {
            batch = self.encode_anew(&sent, compression)?;
            self.check_size(&batch)?;
        }
        if self.timestamps == TimestampType::LogAppendTime {
            batch.rewrite(|bytes| {
                fields::set_attributes(bytes, fields::APPEND_TIME, fields::APPEND_TIME);
                fields::MAX_TIMESTAMP.set(bytes, now.as_millis().to_be_bytes());
            })?;
        } else if batch.header.max_timestamp.as_millis() != latest {
            // Searches by time go by it.
            batch.rewrite(|bytes| fields::MAX_TIMESTAMP.set(bytes, latest.to_be_bytes()))?;
        }
        Ok(batch)
    }

    fn check_size(&self, batch: &Batch) -> Result<(), Refusal> {
        if batch.bytes().len() <= self.max_bytes {
            return Ok(());
        }
        let text = "the record batch is larger than the topic's max.message.bytes";
        Err(Refusal::new(ErrorCode::MessageTooLarge, text))
    }

    /// As Kafka, clears the flag for append time where the producer's timestamps count, and
    /// refuses it otherwise.
    fn clear_append_time(&self, batch: &mut Batch) -> Result<(), Refusal> {
        match (batch.append_time(), self.timestamps) {
            (None, _) => Ok(()),
            (Some(NO_TIMESTAMP), _) | (_, TimestampType::LogAppendTime) => {
                let text = "producers may not set the append time";
                Err(Refusal::new(ErrorCode::InvalidTimestamp, text))
            }
            _ => batch.rewrite(|bytes| fields::set_attributes(bytes, fields::APPEND_TIME, 0)),
        }
    }

    fn check_records(&self, batch: &RecordBatch<'_>, now: Timestamp) -> Result<Checked, Refusal> {
        let now = now.as_millis();
        let possible = match self.timestamps {
            TimestampType::CreateTime => {
                now.saturating_sub(self.max_behind_ms)..=now.saturating_add(self.max_ahead_ms)
            }
            TimestampType::LogAppendTime => i64::MIN..=i64::MAX,
        };
        let is_compressed = batch.header().compression != Compression::None;
        let (mut checked, mut refusal) =
            (Checked { latest: NO_TIMESTAMP, is_numbered: true }, None);
        let (mut records, mut index) = (Records::of(batch, self.codec_bytes), 0);
        while let Some(record) = records.skim().map_err(unreadable)? {
            if is_compressed && record.size > self.max_record_bytes {
                let text = "a record is larger than the topic's max.decompressed.message.bytes";
                return Err(Refusal::new(ErrorCode::InvalidRecord, text));
            }
            if self.needs_keys && !record.has_key {
                refuse_record(&mut refusal, index, ErrorCode::InvalidRecord, NO_KEY);
            } else if record.timestamp != NO_TIMESTAMP && !possible.contains(&record.timestamp) {
                refuse_record(&mut refusal, index, ErrorCode::InvalidTimestamp, OUT_OF_RANGE);
            }
            checked.latest = checked.latest.max(record.timestamp);
            checked.is_numbered &= record.offset_delta == index;
            index += 1;
        }
        refusal.map_or(Ok(checked), Err)
    }

    /// The batch with this compression, and with consecutive offsets. Kafka stores false offsets
    /// of an uncompressed batch as they are, on which consumers repeat or skip records.
    fn encode_anew(&self, sent: &RecordBatch<'_>, to: Compression) -> Result<Batch, Refusal> {
        let (base, mut index) = (sent.header().base_timestamp.as_millis(), 0);
        let bytes = records::rewrite(sent, to, self.codec_bytes, |record, out| {
            records::put(out, record, record.timestamp.as_millis().wrapping_sub(base), index);
            index += 1;
        });
        Ok(Batch::sealed(bytes.map_err(unreadable)?)?)
    }
}

/// Adds an invalid record to the refusal of its batch. As in Kafka, an invalid timestamp in any
/// record decides the error code.
fn refuse_record(
    refusal: &mut Option<Refusal>,
    index: i32,
    code: ErrorCode,
    message: &'static str,
) {
    let refusal = refusal.get_or_insert_with(|| Refusal::new(code, message));
    if code == ErrorCode::InvalidTimestamp {
        (refusal.code, refusal.text) = (code, message.into());
    }
    if refusal.record_errors.len() < MAX_RECORD_ERRORS {
        refusal.record_errors.push(RecordError { index, message });
    }
}

#[allow(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn unreadable(error: io::Error) -> Refusal {
    match error.kind() {
        // On this error producers split the batch.
        io::ErrorKind::OutOfMemory => Refusal::of(ErrorCode::MessageTooLarge, &error),
        _ => Refusal::of(ErrorCode::InvalidRecord, &error),
    }
}
