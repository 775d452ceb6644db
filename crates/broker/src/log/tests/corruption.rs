//! Without a recovery point, recovery removes only a torn write. Any other corruption loses no
//! record, and is reported with the file's name.

use super::crash::{NOW, log_context, observed_state, random_producers};
use super::leader::parse;
use crate::log::{LastShutdown, Log, LogContext, RecoveryStats, read_blocking};
use crate::self_test::client::batch;
use crate::sync::lock;
use crate::tests::crash::Directory;
use kafka_coordination::ErrorCode;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

/// A log with several segments, snapshots and aborted transactions, and its files.
struct Fixture {
    directory: Directory,
    context: LogContext,
    log: Log,
    files: BTreeMap<PathBuf, Vec<u8>>,
}

impl Fixture {
    fn new(name: &str) -> Self {
        let (directory, context) = (Directory::new(name).unwrap(), log_context(None));
        let (mut log, _) = Log::open(&context, directory.path(), NOW).unwrap();
        let mut random_producers = random_producers(1);
        while log.local.segments.list().len() < 3
            || log.local.segments.active().unwrap().size_bytes < 250
            || directory.files("txnindex").unwrap().is_empty()
        {
            random_producers.step(&mut log);
        }
        fs::remove_file(directory.path().join("recovery-point-offset-checkpoint")).unwrap();
        Self { files: directory.contents(), directory, context, log }
    }

    fn open(&self) -> io::Result<(Log, RecoveryStats)> {
        Log::open(&self.context, self.directory.path(), NOW)
    }

    fn restore(&self) {
        for path in self.directory.contents().keys().filter(|it| !self.files.contains_key(*it)) {
            fs::remove_file(path).unwrap();
        }
        self.files.iter().for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
    }

    fn last_segment(&self) -> PathBuf {
        self.directory.files("log").unwrap().pop().unwrap()
    }

    /// Checks that opening the log fails, that the error names `path`, and that no file changes.
    fn assert_open_fails(&self, path: &Path, what: &str) {
        let before = self.directory.contents();
        let error = self.open().map(drop).expect_err(what).to_string();
        assert!(error.contains(path.to_str().unwrap()), "{what}: {error}");
        assert!(self.directory.contents() == before, "{what}");
    }

    fn assert_intact(&self, opened: &Log, what: &str) {
        assert_eq!(observed_state(opened), observed_state(&self.log), "{what}");
        assert!(opened.bytes() == self.log.bytes(), "{what}");
    }
}

/// The bits to flip: all bits of each batch's bytes before the CRC, and one bit of every other
/// byte. Each pair is the byte's position in its batch and the bit's position in the segment.
fn bits_to_flip(segment: &[u8]) -> Vec<(usize, usize)> {
    let (mut bits_to_flip, mut batch) = (Vec::new(), 0);
    while batch < segment.len() {
        let length = u32::from_be_bytes(segment[batch + 8..batch + 12].try_into().unwrap());
        let size = 12 + length as usize;
        let bits_of = |at: usize| if at < 17 { 0..8 } else { at % 8..at % 8 + 1 };
        bits_to_flip.extend(
            (0..size).flat_map(|at| bits_of(at).map(move |bit| (at, (batch + at) * 8 + bit))),
        );
        batch += size;
    }
    bits_to_flip
}

fn flip(path: &Path, bytes: &[u8], bit: usize) {
    let mut bytes = bytes.to_vec();
    bytes[bit / 8] ^= 1 << (bit % 8);
    fs::write(path, bytes).unwrap();
}

#[test]
fn a_flipped_bit_in_a_segment_is_reported_and_nothing_is_truncated() {
    let fixture = Fixture::new("flipped-segment");
    for path in fixture.directory.files("log").unwrap() {
        let original_bytes = &fixture.files[&path];
        for (byte_in_batch, bit) in bits_to_flip(original_bytes) {
            let what = format!("{}, bit {bit}", path.display());
            flip(&path, original_bytes, bit);
            if (12..16).contains(&byte_in_batch) {
                // A single node has only one leader epoch, so the stored value is ignored.
                fixture.assert_intact(&fixture.open().unwrap().0, &what);
                fixture.restore();
            } else {
                fixture.assert_open_fails(&path, &what);
            }
        }
        fixture.restore();
    }
}

#[test]
fn a_corrupt_snapshot_is_quarantined() {
    let mut fixture = Fixture::new("flipped-derived");
    fixture.log.shut_down().unwrap();
    fixture.files = fixture.directory.contents();
    // The one that is loaded.
    for path in fixture.directory.files("snapshot").unwrap().into_iter().rev().take(1) {
        let original_bytes = &fixture.files[&path];
        for bit in (0..original_bytes.len() * 8).step_by(9) {
            flip(&path, original_bytes, bit);
            let corrupt_bytes = fs::read(&path).unwrap();
            let (context, directory) = (&fixture.context, fixture.directory.path());
            let (opened, _) =
                Log::open_after(LastShutdown::Clean, context, directory, NOW).unwrap();
            fixture.assert_intact(&opened, &format!("{}, {bit}", path.display()));
            assert_eq!(fs::read(format!("{}.damaged", path.display())).unwrap(), corrupt_bytes);
            fixture.restore();
        }
    }
}

#[test]
fn aborted_records_stay_aborted_without_their_index() {
    let fixture = Fixture::new("no-index");
    let indexes = fixture.directory.files("txnindex").unwrap();
    for index in &indexes {
        fs::remove_file(index).unwrap();
    }
    fixture.assert_intact(&fixture.open().unwrap().0, "without indexes");
    assert!(indexes.iter().all(|index| fs::read(index).unwrap() == fixture.files[index]));
}

#[test]
fn a_missing_or_emptied_segment_is_reported() {
    let fixture = Fixture::new("missing");
    let last = fixture.last_segment();
    for path in fixture.directory.files("log").unwrap() {
        fs::remove_file(&path).unwrap();
        fixture.assert_open_fails(&path, "missing");
        if path != last {
            fs::write(&path, []).unwrap();
            fixture.assert_open_fails(&path, "emptied");
        }
        fixture.restore();
    }
}

#[test]
fn a_torn_write_is_removed_with_its_trailing_zeros() {
    let fixture = Fixture::new("torn");
    let path = fixture.last_segment();
    let original_bytes = &fixture.files[&path];
    let last = parse(original_bytes).last().unwrap().bytes();
    for (written, zeros) in [(0, 4_096), (5, 0), (30, 4_096), (62, 0), (62, 3), (62, 4_096)] {
        fs::write(&path, [original_bytes, &last[..written], &vec![0; zeros]].concat()).unwrap();
        let (opened, recovered) = fixture.open().unwrap();
        fixture.assert_intact(&opened, &format!("{written} bytes and {zeros} zeros"));
        assert_eq!(
            (recovered.truncated_bytes, &fs::read(&path).unwrap()),
            (written + zeros, original_bytes)
        );
    }
}

#[test]
fn an_overwritten_header_is_not_treated_as_a_torn_write() {
    let fixture = Fixture::new("overwritten");
    let path = fixture.last_segment();
    for (bytes, value) in [(0..61, 0), (0..61, 0x55), (8..12, 0x7f), (8..16, 0x01), (30..90, 0)] {
        let mut corrupt_bytes = fixture.files[&path].clone();
        corrupt_bytes[bytes.clone()].fill(value);
        fs::write(&path, corrupt_bytes).unwrap();
        fixture.assert_open_fails(&path, &format!("{bytes:?}"));
    }
    // Both the length and the checksum are corrupt.
    let mut corrupt_bytes = fixture.files[&path].clone();
    (corrupt_bytes[9], corrupt_bytes[18]) = (1, !corrupt_bytes[18]);
    fs::write(&path, corrupt_bytes).unwrap();
    fixture.assert_open_fails(&path, "two bytes");
}

#[test]
fn a_log_start_offset_beyond_the_end_deletes_no_segment() {
    let fixture = Fixture::new("start");
    let path = fixture.directory.path().join("log-start-offset-checkpoint");
    fs::write(&path, "0\n1\norders 0 1000\n").unwrap();
    fixture.assert_open_fails(fixture.directory.path(), "beyond the end");
    fs::write(&path, "0\n1\norders 0 2\n").unwrap();
    assert_eq!(fixture.open().unwrap().0.start(), 2);
}

#[test]
fn a_suspect_index_is_rebuilt_after_a_clean_shutdown() {
    let mut fixture = Fixture::new("suspect");
    fixture.log.shut_down().unwrap();
    fixture.files = fixture.directory.contents();
    let indexes = ["index", "timeindex", "txnindex"].map(|it| fixture.directory.files(it).unwrap());
    for path in indexes.concat() {
        let original = &fixture.files[&path];
        let is_optional = path.extension().unwrap() == "txnindex";
        let (partial, padded) = ([original, &[0][..]].concat(), [original, &[0; 408][..]].concat());
        for content in
            [Some(partial), Some(padded)].into_iter().chain((!is_optional).then_some(None))
        {
            content
                .as_ref()
                .map_or_else(|| fs::remove_file(&path), |it| fs::write(&path, it))
                .unwrap();
            let (context, directory) = (&fixture.context, fixture.directory.path());
            let (opened, _) =
                Log::open_after(LastShutdown::Clean, context, directory, NOW).unwrap();
            fixture.assert_intact(&opened, &path.display().to_string());
            assert_eq!(&fs::read(&path).unwrap(), original, "{}", path.display());
        }
    }
}

/// A start checks only the ends of an index, so a read finds the wrong entry.
#[test]
fn a_wrong_index_entry_is_not_blamed_on_the_log_alone() {
    let (directory, mut context) = (Directory::new("entry").unwrap(), LogContext::default());
    context.config.topic.index_interval_bytes = 1;
    let (mut log, _) = Log::open(&context, directory.path(), NOW).unwrap();
    for _ in 0..20 {
        log.produce(&batch(&[1], 100).unwrap(), NOW).unwrap();
    }
    log.shut_down().unwrap();
    let index = directory.files("index").unwrap().remove(0);
    let original = fs::read(&index).unwrap();
    // An entry has an offset and a position. These are of the tenth entry and the next.
    let (fields, _) = original.as_chunks();
    let [offset, position, later_position] = [18, 19, 21].map(|at| u32::from_be_bytes(fields[at]));
    let read = || {
        let (log, _) =
            Log::open_after(LastShutdown::Clean, &context, directory.path(), NOW).unwrap();
        let log = Mutex::new(log);
        let read = read_blocking(&log, offset.into()..i64::MAX, 1, true);
        lock(&log).shut_down().unwrap();
        read
    };
    let expected = read().unwrap();
    // Within a batch, at a later batch, and beyond the file.
    for wrong_position in [position + 30, later_position, 1 << 20] {
        let mut wrong = original.clone();
        wrong.as_chunks_mut().0[19] = wrong_position.to_be_bytes();
        fs::write(&index, wrong).unwrap();
        let error = read().unwrap_err();
        assert_eq!(Log::read_error(&error), ErrorCode::CorruptMessage);
        for path in [&index, &index.with_extension("log")] {
            assert!(error.to_string().contains(path.to_str().unwrap()), "{error}");
        }
        assert!(error.to_string().contains("Deleting the index of a stopped broker"), "{error}");

        fs::remove_file(&index).unwrap();
        assert_eq!(read().unwrap(), expected);
        assert_eq!(fs::read(&index).unwrap(), original);
    }
}
