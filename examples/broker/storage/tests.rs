//! Tests of the journal after a crash or corruption, and of the detection of a failed disk.

use super::Journal;
use super::disk;
use serde_json::{Value, json};
use std::fs;
use std::io;
use std::path::Path;
use std::path::PathBuf;

/// The path of a journal that is deleted on drop.
struct TempJournal(PathBuf);

impl TempJournal {
    fn new(name: &str) -> Self {
        let file_name = format!("kafka-coordination-{}-{name}.journal", std::process::id());
        Self(std::env::temp_dir().join(file_name))
    }

    fn open(&self) -> io::Result<(Journal, Vec<Value>)> {
        Journal::open(self.0.clone())
    }
}

impl Drop for TempJournal {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

fn record(number: usize) -> Value {
    json!({ "number": number, "text": "two\nlines" })
}

#[test]
fn a_truncated_journal_keeps_its_complete_records() {
    let file = TempJournal::new("cut");
    let (mut journal, records) = file.open().unwrap();
    assert!(records.is_empty());
    let mut line_ends = vec![0];
    for number in 0..3 {
        journal.append(&record(number)).unwrap();
        line_ends.push(fs::metadata(&file.0).unwrap().len());
    }
    let whole = fs::read(&file.0).unwrap();
    for len in 0..=whole.len() {
        fs::write(&file.0, &whole[..len]).unwrap();
        let (mut journal, records) = file.open().unwrap();
        // A line that lacks only its newline is complete.
        let kept = line_ends.iter().filter(|end| **end > 0 && **end <= len as u64 + 1).count();
        assert_eq!(records, (0..kept).map(record).collect::<Vec<_>>(), "{len} bytes");
        journal.append(&record(9)).unwrap();
        let (_, records) = file.open().unwrap();
        assert_eq!(records.last(), Some(&record(9)), "what is appended next is not lost");
        assert_eq!(records.len(), kept + 1);
    }
}

/// A journal of two records, and its bytes.
fn two_lines(file: &TempJournal) -> Vec<u8> {
    let (mut journal, _) = file.open().unwrap();
    journal.append(&record(0)).unwrap();
    journal.append(&record(1)).unwrap();
    fs::read(&file.0).unwrap()
}

#[test]
fn a_flipped_bit_is_harmless_or_reported() {
    let file = TempJournal::new("damage");
    let whole = two_lines(&file);
    for bit in 0..whole.len() * 8 {
        let mut bytes = whole.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        fs::write(&file.0, &bytes).unwrap();
        match file.open() {
            // The flip changed the case of a hexadecimal digit, or a leading zero into a space.
            Ok((_, records)) => assert_eq!(records, [record(0), record(1)], "bit {bit}"),
            Err(error) => assert!(error.to_string().contains(file.0.to_str().unwrap())),
        }
        assert_eq!(fs::read(&file.0).unwrap(), bytes);
    }
}

#[test]
fn whitespace_edits_lose_no_record() {
    let file = TempJournal::new("edited");
    let content = String::from_utf8(two_lines(&file)).unwrap();
    let trimmed = content.trim_end();
    for edited in [
        trimmed.to_owned(),
        format!("{trimmed} "),
        format!("{trimmed} \n"),
        format!("{content}\n\n"),
        format!("\u{feff}{content}"),
        content.replace('\n', "\r\n"),
        format!("{content}\0\0\0"),
        format!("{trimmed}\0\0\0"),
    ] {
        fs::write(&file.0, &edited).unwrap();
        file.open().unwrap().0.append(&record(2)).unwrap();
        assert_eq!(file.open().unwrap().1, [0, 1, 2].map(record), "{edited:?}");
    }
    fs::write(&file.0, trimmed.replace("\"number\":1", "\"number\":2")).unwrap();
    assert!(file.open().unwrap_err().to_string().ends_with("line 2 is damaged"));
}

#[test]
fn a_rewritten_journal_has_its_new_records_and_accepts_appends() {
    let file = TempJournal::new("rewritten");
    let (mut journal, _) = file.open().unwrap();
    for number in 0..30_000 {
        journal.append(&record(number)).unwrap();
    }
    assert!(journal.needs_rewrite());
    journal.rewrite([record(29_999)].into_iter()).unwrap();
    assert!(!journal.needs_rewrite());
    journal.append(&record(30_000)).unwrap();
    let (_, records) = file.open().unwrap();
    assert_eq!(records, [record(29_999), record(30_000)]);
}

#[cfg(unix)]
#[test]
fn only_an_io_error_or_a_read_only_file_system_is_a_failed_disk() {
    // EIO, EROFS, ENOSPC and EMFILE.
    for (code, is_failure) in [(5, true), (30, true), (28, false), (24, false)] {
        disk::with_path(Path::new("segment"))(io::Error::from_raw_os_error(code));
        let failure = disk::FIRST_DISK_FAILURE.send_replace(None);
        assert_eq!(failure.is_some_and(|it| it.starts_with("segment: ")), is_failure, "{code}");
    }
}
