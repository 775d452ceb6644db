//! A stored log: appends, lookups and a round of the cleaner.
//!
//! As with Kafka's classes, the batches are in a file and the indexes are in memory. The files are
//! in `/dev/shm` where that exists, so that no disk is measured.
//!
//! `cargo bench --bench log`

#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_sign_loss,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::std_instead_of_core,
    reason = "a benchmark, with small numbers"
)]

#[path = "../../tests/support/stored_log.rs"]
mod stored_log;
#[path = "../support/timing.rs"]
mod timing;

use criterion::Criterion;
use kafka_coordination::log::{
    BatchSummary, CleaningPlan, LogConfig, LogOffsets, OffsetMap, Segment, SegmentFile,
    SegmentReader, find_offset, find_timestamp,
};
use kafka_coordination::producer::RecordBatch;
use std::fs::{self, File};
use std::hint::black_box;
use std::io::{self, BufWriter, Write};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use stored_log::{Files, OwnedRecord, StoredLog, at, encode_batch, encode_records, header_for};
use timing::measure;

/// The log has this many records of 100 bytes, in one sealed segment.
const RECORDS: i64 = 100_000;
/// Each record has one of this many keys, so that 43 % of them stay.
const KEYS: i64 = 50_000;
const NOW: i64 = 1_000_000;
/// The size of the cleaner's buffers: half of `log.cleaner.io.buffer.size` each.
const BUFFER_BYTES: usize = 256 << 10;
/// `index.interval.bytes`.
const READ_AHEAD_BYTES: usize = 4096;

/// The sequence of `RandomIndexes.java`.
struct RandomIndexes(u64);

impl RandomIndexes {
    const fn new() -> Self {
        Self(0x9e37_79b9_7f4a_7c15)
    }

    const fn below(&mut self, size: i64) -> i64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (((self.0 >> 32) * size as u64) >> 32) as i64
    }
}

fn stored_log(batch_records: i64) -> StoredLog {
    let mut config = LogConfig::default();
    config.compact = true;
    let (mut log, mut random) = (StoredLog::new(0, config, at(NOW)), RandomIndexes::new());
    for base_offset in (0..RECORDS).step_by(batch_records as usize) {
        let record = |offset| OwnedRecord {
            offset,
            timestamp: NOW + offset,
            key: Some(format!("{:016}", random.below(KEYS)).into()),
            value: Some(vec![0; 84]),
            headers: Vec::new(),
        };
        let records: Vec<_> = (base_offset..base_offset + batch_records).map(record).collect();
        let header = header_for(&records);
        log.append(&encode_batch(&header, &encode_records(&header, &records)), at(NOW));
    }
    log.roll(RECORDS, at(NOW));
    log
}

/// Reads the batches of the first segment from its file.
struct FileReader<'a> {
    indexes: &'a Files,
    file: File,
    buffer: Vec<u8>,
}

impl SegmentReader for FileReader<'_> {
    type Error = io::Error;

    fn read(
        &mut self,
        base_offset: i64,
        file: SegmentFile,
        position: u64,
        len: usize,
    ) -> io::Result<&[u8]> {
        if file != SegmentFile::Log {
            let Ok(bytes) = self.indexes.read(base_offset, file, position, len);
            return Ok(bytes);
        }
        let read = read_at(&self.file, &mut self.buffer[..len + READ_AHEAD_BYTES], position)?;
        Ok(&self.buffer[..read])
    }
}

fn read_at(file: &File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
    #[cfg(unix)]
    return std::os::unix::fs::FileExt::read_at(file, buffer, position);
    #[cfg(windows)]
    return std::os::windows::fs::FileExt::seek_read(file, buffer, position);
}

impl FileReader<'_> {
    /// Passes each batch of the file to `visit`, until it breaks.
    fn scan(&mut self, mut visit: impl FnMut(&RecordBatch<'_>) -> ControlFlow<()>) {
        let mut position = 0;
        while let read @ 1.. = read_at(&self.file, &mut self.buffer, position).expect("a read") {
            let mut rest = &self.buffer[..read];
            while let Ok((batch, after)) = RecordBatch::read_first(rest) {
                if visit(&batch).is_break() {
                    return;
                }
                rest = after;
            }
            position += (read - rest.len()) as u64;
        }
    }
}

/// A whole round, which writes the new segment with its indexes. The old one stays, for the next.
fn clean(log: &StoredLog, reader: &mut FileReader<'_>, directory: &Path) -> Segment {
    let offsets =
        LogOffsets { start: 0, last_stable: RECORDS, high_watermark: RECORDS, end: RECORDS };
    let plan = CleaningPlan::new(&log.segments, offsets, None, &log.config, at(NOW));
    let mut map = OffsetMap::new(plan.expect("a compacted log"), Vec::new(), []);
    reader.scan(|batch| map.add(batch, None).expect("a valid batch"));
    let mut cleaner = map.finish().expect("all batches");

    let path = |name: &str| directory.join(name);
    let [mut batches, mut offset_index, mut time_index] = ["log", "index", "timeindex"]
        .map(|name| File::create(path(name)).expect("a new file"))
        .map(|file| BufWriter::with_capacity(BUFFER_BYTES, file));
    let mut segment = Segment::new(0, at(NOW));
    reader.scan(|batch| {
        if let Some(bytes) = cleaner.clean(batch, None).expect("a valid batch") {
            let summary = BatchSummary::read(bytes).expect("a valid batch");
            let entries = segment.append(&summary, &log.config, at(NOW));
            batches.write_all(bytes).expect("a write");
            offset_index.write_all(entries.offset.as_slice().as_flattened()).expect("a write");
            time_index.write_all(entries.time.as_slice().as_flattened()).expect("a write");
        }
        ControlFlow::Continue(())
    });
    time_index.write_all(segment.close().as_slice().as_flattened()).expect("a write");
    drop(black_box(cleaner.finish_group().expect("all batches")));
    for (name, file) in [("log", batches), ("index", offset_index), ("timeindex", time_index)] {
        file.into_inner().expect("a write").sync_all().expect("a flush");
        fs::rename(path(name), path(&format!("cleaned.{name}"))).expect("a rename");
    }
    segment
}

fn bench(criterion: &mut Criterion, directory: &Path, batch_records: i64) {
    let log = stored_log(batch_records);
    let path = directory.join("dirty.log");
    fs::write(&path, &log.files.0[0].log).expect("a new file");
    let file = File::open(path).expect("it was written");
    let mut reader = FileReader { indexes: &log.files, file, buffer: vec![0; BUFFER_BYTES] };
    let mut random = RandomIndexes::new();
    let name = |case| format!("log/{case}/{batch_records}");

    measure(criterion, &name("find offset"), || {
        let offset = random.below(RECORDS);
        let found = find_offset(&log.segments, offset, &mut reader).expect("a read");
        assert!(
            found.is_some_and(|it| it.batch.last_offset / batch_records == offset / batch_records)
        );
    });
    measure(criterion, &name("find offset in memory"), || {
        black_box(
            find_offset(&log.segments, random.below(RECORDS), &mut &log.files).expect("a read"),
        );
    });
    measure(criterion, &name("find timestamp"), || {
        let offset = random.below(RECORDS);
        let found = find_timestamp(&log.segments, 0, at(NOW + offset), &mut reader, None);
        assert_eq!(found.expect("a read").map(|it| it.offset), Some(offset));
    });
    measure(criterion, &name("clean"), || {
        assert!(clean(&log, &mut reader, directory).size_bytes < log.segments[0].size_bytes / 2);
    });

    let mut batch = BatchSummary::read(&log.files.0[0].log).expect("a valid batch");
    let mut segment = Segment::new(0, at(NOW));
    measure(criterion, &name("append"), || {
        batch.last_offset += batch_records;
        if segment.should_roll(black_box(&batch), &log.config, at(NOW)) {
            segment = Segment::new(batch.last_offset + 1 - batch_records, at(NOW));
        }
        let _ = black_box(segment.append(&batch, &log.config, at(NOW)));
    });
}

fn main() {
    let root = Some(PathBuf::from("/dev/shm")).filter(|it| it.is_dir());
    let directory =
        root.unwrap_or_else(std::env::temp_dir).join(format!("log-{}", std::process::id()));
    fs::create_dir(&directory).expect("a new directory");
    let mut criterion = timing::criterion();
    for batch_records in [1, 100] {
        bench(&mut criterion, &directory, batch_records);
    }
    criterion.final_summary();
    fs::remove_dir_all(directory).expect("it was created");
}
