//! A host of the module `log` that keeps its files in memory, and an encoder of batches.

#![allow(
    dead_code,
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_sign_loss,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::std_instead_of_core,
    reason = "each test program uses a part of it, and fails by panicking"
)]

use kafka_coordination::Timestamp;
use kafka_coordination::log::{
    BatchSummary, LogConfig, Segment, SegmentError, SegmentFile, SegmentReader,
};
use kafka_coordination::producer::{BatchHeader, Compression, RecordBatch, TimestampType};
use std::convert::Infallible;

pub(crate) const fn at(ms: i64) -> Timestamp {
    Timestamp::from_millis(ms)
}

/// The files of a segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SegmentFiles {
    pub(crate) base_offset: i64,
    pub(crate) log: Vec<u8>,
    pub(crate) offset_index: Vec<u8>,
    pub(crate) time_index: Vec<u8>,
}

/// The files of all segments, in offset order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Files(pub(crate) Vec<SegmentFiles>);

impl SegmentReader for &Files {
    type Error = Infallible;

    fn read(
        &mut self,
        base_offset: i64,
        file: SegmentFile,
        position: u64,
        _: usize,
    ) -> Result<&[u8], Infallible> {
        let files = &self.0[self.0.partition_point(|it| it.base_offset < base_offset)];
        let bytes = match file {
            SegmentFile::Log => &files.log,
            SegmentFile::OffsetIndex => &files.offset_index,
            SegmentFile::TimeIndex => &files.time_index,
        };
        Ok(bytes.get(position as usize..).unwrap_or_default())
    }
}

#[derive(Clone, Debug)]
pub(crate) struct StoredLog {
    pub(crate) config: LogConfig,
    pub(crate) segments: Vec<Segment>,
    pub(crate) files: Files,
}

impl StoredLog {
    /// A log with one empty segment.
    pub(crate) fn new(base_offset: i64, config: LogConfig, now: Timestamp) -> Self {
        let files = Files(vec![SegmentFiles { base_offset, ..SegmentFiles::default() }]);
        Self { config, segments: vec![Segment::new(base_offset, now)], files }
    }

    pub(crate) fn active(&self) -> &Segment {
        self.segments.last().expect("a log has a segment")
    }

    fn active_mut(&mut self) -> (&mut Segment, &mut SegmentFiles) {
        self.segments.last_mut().zip(self.files.0.last_mut()).expect("a log has a segment")
    }

    /// Appends a batch, to a new segment if that is due.
    pub(crate) fn append(&mut self, bytes: &[u8], now: Timestamp) {
        let batch = BatchSummary::read(bytes).expect("a valid header");
        if self.active().should_roll(&batch, &self.config, now) {
            self.roll(batch.base_offset.unwrap_or_else(|| self.active().next_offset()), now);
        }
        self.append_to_active(bytes, now);
    }

    pub(crate) fn append_to_active(&mut self, bytes: &[u8], now: Timestamp) {
        let (batch, config) = (BatchSummary::read(bytes).expect("a valid header"), self.config);
        let (segment, files) = self.active_mut();
        let entries = segment.append(&batch, &config, now);
        files.log.extend_from_slice(bytes);
        files.offset_index.extend(entries.offset.into_iter().flatten());
        files.time_index.extend(entries.time.into_iter().flatten());
    }

    pub(crate) fn close(&mut self) {
        let (segment, files) = self.active_mut();
        files.time_index.extend(segment.close().into_iter().flatten());
    }

    pub(crate) fn roll(&mut self, base_offset: i64, now: Timestamp) {
        self.close();
        self.segments.push(Segment::new(base_offset, now));
        self.files.0.push(SegmentFiles { base_offset, ..SegmentFiles::default() });
    }

    /// Opens each segment from its files.
    pub(crate) fn reopen(&mut self, now: Timestamp) -> Result<(), SegmentError<Infallible>> {
        for (segment, files) in self.segments.iter_mut().zip(&self.files.0) {
            let mut stored = Segment::new(files.base_offset, segment.modified);
            stored.size_bytes = files.log.len() as u64;
            stored.offset_entries = (files.offset_index.len() / Segment::OFFSET_ENTRY_BYTES) as u32;
            stored.time_entries = (files.time_index.len() / Segment::TIME_ENTRY_BYTES) as u32;
            *segment = stored.resume(&mut &self.files, now)?;
        }
        Ok(())
    }

    /// Builds all indexes anew from the batches.
    pub(crate) fn rebuild_indexes(&mut self) {
        for index in 0..self.segments.len() {
            let (log, modified) = (self.files.0[index].log.clone(), self.segments[index].modified);
            self.replace(index..index + 1, &log, modified);
        }
    }

    /// Replaces the segments with these indexes by one that has the batches in `log`.
    pub(crate) fn replace(&mut self, old: std::ops::Range<usize>, log: &[u8], modified: Timestamp) {
        let mut new = Self::new(self.segments[old.start].base_offset, self.config, modified);
        split_batches(log).for_each(|batch| new.append_to_active(batch, modified));
        new.close();
        self.segments.splice(old.clone(), new.segments);
        self.files.0.splice(old, new.files.0);
    }

    pub(crate) fn truncate(&mut self, offset: i64, now: Timestamp) {
        let count = self.segments.partition_point(|it| it.base_offset <= offset).max(1);
        self.segments.truncate(count);
        self.files.0.truncate(count);
        let truncated = self.active().truncated(offset, &mut &self.files, now).expect("intact");
        let (segment, files) = self.active_mut();
        *segment = truncated;
        files.log.truncate(segment.size_bytes as usize);
        files.offset_index.truncate(segment.offset_entries as usize * Segment::OFFSET_ENTRY_BYTES);
        files.time_index.truncate(segment.time_entries as usize * Segment::TIME_ENTRY_BYTES);
    }

    /// The batches of the segments that start in `offsets`, which must have format 2.
    pub(crate) fn batches(
        &self,
        offsets: std::ops::Range<i64>,
    ) -> impl Iterator<Item = RecordBatch<'_>> {
        let files = self.files.0.iter().filter(move |it| offsets.contains(&it.base_offset));
        let batches = files.flat_map(|files| split_batches(&files.log));
        batches.map(|bytes| RecordBatch::read(bytes).expect("a valid batch"))
    }
}

/// The batches of a `.log` file.
pub(crate) fn split_batches(mut log: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = u32::from_be_bytes(*log.get(8..)?.first_chunk()?);
        Some(log.split_off(..12 + length as usize).expect("a whole batch"))
    })
}

/// A record with all of its fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OwnedRecord {
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

fn put_varint(value: i64, out: &mut Vec<u8>) {
    let mut bits = ((value << 1) ^ (value >> 63)) as u64;
    while bits >= 0x80 {
        out.push(bits as u8 | 0x80);
        bits >>= 7;
    }
    out.push(bits as u8);
}

fn put_bytes(bytes: Option<&[u8]>, out: &mut Vec<u8>) {
    put_varint(bytes.map_or(-1, |bytes| bytes.len() as i64), out);
    out.extend_from_slice(bytes.unwrap_or_default());
}

/// The uncompressed bytes that follow `header`.
pub(crate) fn encode_records(header: &BatchHeader, records: &[OwnedRecord]) -> Vec<u8> {
    let mut out = Vec::new();
    for record in records {
        let mut fields = vec![0];
        put_varint(record.timestamp - header.base_timestamp.as_millis(), &mut fields);
        put_varint(record.offset - header.base_offset, &mut fields);
        put_bytes(record.key.as_deref(), &mut fields);
        put_bytes(record.value.as_deref(), &mut fields);
        put_varint(record.headers.len() as i64, &mut fields);
        for (key, value) in &record.headers {
            put_bytes(Some(key), &mut fields);
            put_bytes(value.as_deref(), &mut fields);
        }
        put_bytes(Some(&fields), &mut out);
    }
    out
}

/// The header of a batch from the first to the last of `records`, without a producer.
pub(crate) fn header_for(records: &[OwnedRecord]) -> BatchHeader {
    let (first, last) = (&records[0], &records[records.len() - 1]);
    BatchHeader {
        base_offset: first.offset,
        last_offset_delta: (last.offset - first.offset) as i32,
        max_timestamp: at(records.iter().map(|it| it.timestamp).fold(-1, i64::max)),
        count: records.len() as i32,
        ..BatchHeader::new(at(first.timestamp))
    }
}

/// A batch of exactly this header and these bytes, with its length and CRC.
pub(crate) fn encode_batch(header: &BatchHeader, records: &[u8]) -> Vec<u8> {
    let codecs = [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
    let attributes = codecs.iter().position(|it| *it == header.compression).map_or(0, |it| it + 1)
        | usize::from(header.timestamp_type == TimestampType::LogAppendTime) << 3
        | usize::from(header.is_transactional) << 4
        | usize::from(header.is_control) << 5;
    let checked = [
        &(attributes as i16).to_be_bytes()[..],
        &header.last_offset_delta.to_be_bytes(),
        &header.base_timestamp.as_millis().to_be_bytes(),
        &header.max_timestamp.as_millis().to_be_bytes(),
        &header.producer_id.to_be_bytes(),
        &header.producer_epoch.to_be_bytes(),
        &header.base_sequence.to_be_bytes(),
        &header.count.to_be_bytes(),
        records,
    ]
    .concat();
    [
        &header.base_offset.to_be_bytes()[..],
        &(checked.len() as i32 + 9).to_be_bytes(),
        &header.partition_leader_epoch.to_be_bytes(),
        &[2],
        &crc32c::crc32c(&checked).to_be_bytes(),
        &checked,
    ]
    .concat()
}
