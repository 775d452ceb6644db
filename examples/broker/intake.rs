//! What a topic's settings make of the batches that clients produce.

use crate::batch::{Batch, MAX_RECORD_ERRORS, RecordError, Refusal};
use crate::{compression, fields};
use kafka_coordination::producer::{Compression, RecordBatch, TimestampType};
use kafka_coordination::{ErrorCode, Timestamp};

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

impl Intake {
    /// Checks a batch, and makes it what the topic is to store.
    pub(crate) fn admit(&self, mut batch: Batch, now: Timestamp) -> Result<Batch, Refusal> {
        self.check_size(&batch)?;
        let sent = batch.header.compression;
        let opened = compression::open(&RecordBatch::read(batch.bytes())?).map_err(damaged)?;
        let latest = self.check_records(&opened, sent, now)?;
        if let Some(wanted) = self.compression.filter(|wanted| *wanted != sent) {
            let records = opened.get(fields::RECORDS..).unwrap_or_default();
            let records = compression::compress(records, wanted).map_err(damaged)?;
            batch.rewrite(|bytes| {
                bytes.truncate(fields::RECORDS);
                bytes.extend_from_slice(&records);
                fields::set_attributes(bytes, fields::COMPRESSION, compression::bits(wanted));
            })?;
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

    /// Checks each record of a batch that is opened, and was sent with this compression. Returns the latest timestamp, of which the header
    /// may say something else.
    fn check_records(
        &self,
        opened: &[u8],
        sent: Compression,
        now: Timestamp,
    ) -> Result<i64, Refusal> {
        let now = now.as_millis();
        let possible = match self.timestamps {
            TimestampType::CreateTime => {
                now.saturating_sub(self.max_behind_ms)..=now.saturating_add(self.max_ahead_ms)
            }
            TimestampType::LogAppendTime => i64::MIN..=i64::MAX,
        };
        let was_compressed = sent != Compression::None;
        let max_bytes = if was_compressed { self.max_record_bytes } else { usize::MAX };
        let invalid = |text| Err(Refusal::new(ErrorCode::InvalidRecord, text));
        let (mut latest, mut refusal) = (NO_TIMESTAMP, None);
        for (expected, record) in (0..).zip(RecordBatch::read(opened)?.records()?) {
            let record = record?;
            if record.offset_delta != expected {
                return invalid("the offsets of the batch's records do not follow each other");
            }
            if record.bytes.len() > max_bytes {
                return invalid(
                    "a record is larger than the topic's max.decompressed.message.bytes",
                );
            }
            let timestamp = record.timestamp.as_millis();
            if self.needs_keys && record.key.is_none() {
                refuse_record(&mut refusal, expected, ErrorCode::InvalidRecord, NO_KEY);
            } else if timestamp != NO_TIMESTAMP && !possible.contains(&timestamp) {
                refuse_record(&mut refusal, expected, ErrorCode::InvalidTimestamp, OUT_OF_RANGE);
            }
            latest = latest.max(timestamp);
        }
        refusal.map_or(Ok(latest), Err)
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
fn damaged(error: std::io::Error) -> Refusal {
    Refusal::of(ErrorCode::InvalidRecord, &error)
}
