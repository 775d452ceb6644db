//! The records of clients, and their batches.

use crate::coordinator_client::Producer;
use crate::record_codecs;
use crate::stored_log::{OwnedRecord, header_for};
use kafka_coordination::producer::{BatchHeader, Compression, RecordBatch};
use kafka_coordination::wire::bytes::Bytes;
use std::rc::Rc;

/// No two records of a log are equal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Record {
    pub(super) key: Option<Rc<str>>,
    /// Negative if it has none.
    pub(super) timestamp: i64,
    /// `None` in a tombstone.
    pub(super) value: Option<Rc<str>>,
    /// The value of its only header.
    pub(super) header: Option<Rc<str>>,
}

/// The records of a batch with their offsets, between which compaction may have left gaps.
pub(super) fn records(batch: &RecordBatch<'_>) -> Vec<(i64, Record)> {
    let text = |bytes: Vec<u8>| Rc::from(String::from_utf8_lossy(&bytes));
    let convert = |mut it: OwnedRecord| {
        let record = Record {
            key: it.key.map(text),
            timestamp: it.timestamp,
            value: it.value.map(text),
            header: it.headers.pop().and_then(|(_, value)| value).map(text),
        };
        (it.offset, record)
    };
    record_codecs::decode(batch).into_iter().map(convert).collect()
}

/// Without the feature `codecs`, the broker takes no compressed batch.
pub(super) const COMPRESSION: Compression =
    if cfg!(feature = "codecs") { Compression::Gzip } else { Compression::None };

pub(super) fn encode(
    producer: Producer,
    sequence: i32,
    compression: Compression,
    records: &[Record],
) -> Bytes {
    let bytes = |text: &Option<Rc<str>>| text.as_deref().map(Vec::from);
    let convert = |(offset, it): (i64, &Record)| OwnedRecord {
        offset,
        timestamp: it.timestamp,
        key: bytes(&it.key),
        value: bytes(&it.value),
        headers: bytes(&it.header).map(|it| ("header".into(), Some(it))).into_iter().collect(),
    };
    let records: Vec<_> = (0..).zip(records).map(convert).collect();
    let BatchHeader { base_timestamp, max_timestamp, last_offset_delta, count, .. } =
        header_for(&records);
    let header = BatchHeader {
        compression,
        last_offset_delta,
        base_timestamp,
        max_timestamp,
        count,
        ..producer.header(sequence)
    };
    record_codecs::encode(&header, &records).into()
}
