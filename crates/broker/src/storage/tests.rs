//! Tests of the journal after a crash or corruption, of the detection of a failed disk, and
//! of the parts of a log directory.

use super::disk::{self, injection};
use super::folder::{Suffix, parse_name};
use super::parallel::on_threads;
use super::{Checkpoints, Journal, check_mode};
use crate::tests::crash::Directory;
use kafka_coordination::TopicPartition;
use serde_json::{Value, json};
use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Barrier};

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
fn a_lost_sector_is_a_torn_write_only_in_the_last_line() {
    let file = TempJournal::new("sector");
    let whole = two_lines(&file);
    for (start, expected) in [(10, None), (whole.len() / 2 + 10, Some(vec![record(0)]))] {
        let mut bytes = whole.clone();
        bytes[start..start + 8].fill(0);
        fs::write(&file.0, bytes).unwrap();
        assert_eq!(file.open().ok().map(|(_, records)| records), expected);
    }
}

#[test]
fn an_io_error_in_the_rollback_of_an_append_to_a_full_disk_is_a_disk_failure() {
    let directory = Directory::new("rollback").unwrap();
    let append = || disk::append(&directory.path().join("file"), 0, b"record");
    injection::exhaust_disk(directory.path());
    assert!(disk::is_disk_full(&append()) && !disk::has_failed());

    // The rollback is the last operation.
    injection::schedule(injection::Fault::Io, injection::OPERATIONS.get() - 1, 1);
    let appended = append();
    assert!(appended.is_err() && !disk::is_disk_full(&appended), "{appended:?}");
    assert!(disk::has_failed());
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
        let error = io::Error::from_raw_os_error(code);
        assert_eq!(disk::is_disk_failure(&error), is_failure, "{code}");
    }
}

#[test]
fn a_directory_of_the_other_mode_is_rejected() {
    for (path, opens) in [
        ("lock", [true, true]),
        ("metadata.journal", [true, false]),
        ("meta.properties", [false, true]),
        ("topics/id", [true, false]),
        ("orders-0/partition.metadata", [true, false]),
        ("__cluster_metadata-0/quorum-state", [false, true]),
    ] {
        let directory = Directory::new("mode").unwrap();
        let path = directory.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, "").unwrap();
        let checked = [false, true].map(|it| check_mode(directory.path(), it).is_ok());
        assert_eq!(checked, opens, "{}", path.display());
    }
}

#[test]
fn the_names_of_folders_are_kafkas() {
    for topic in ["a-1", "a.b-stray", &"t".repeat(249)] {
        assert_eq!(
            parse_name(&format!("{topic}-20")),
            Some((TopicPartition::new(topic, 20), None))
        );
        for suffix in [Suffix::Delete, Suffix::Stray, Suffix::Future] {
            let name = suffix.folder_name(topic, 20);
            let (parsed, parsed_suffix) = parse_name(&name).unwrap();
            assert_eq!((parsed.partition, parsed_suffix), (20, Some(suffix)));
            assert!(*parsed.topic == *topic || name.len() == 255, "{name}");
        }
    }
    for name in ["topics", "-1", "a-", "a-01", "a-+1", "a-1-delete", "remote-log-index-cache"] {
        assert_eq!(parse_name(name), None, "{name}");
    }
}

#[test]
fn an_offset_that_has_fallen_is_stored_before_an_append_also_after_an_error() {
    let (directory, log) = (Directory::new("checkpoints").unwrap(), TopicPartition::new("t", 0));
    let reserve = Arc::new(super::DiskReserve::open(directory.path().join("reserve")).unwrap());
    let read = || Checkpoints::read(directory.path(), Arc::clone(&reserve)).unwrap();
    let checkpoints = read();
    checkpoints.update(&log, |it| it.first_dirty = Some(9));
    checkpoints.store_if_lowered().unwrap();
    assert_eq!(read().get(&log), super::CheckpointedOffsets::default(), "a rise can wait");
    checkpoints.store().unwrap();
    assert_eq!((read().get(&log).first_dirty, read().get(&log).recovery_point), (Some(9), Some(0)));
    checkpoints.update(&log, |it| it.first_dirty = Some(4));
    injection::fail_after(0, 1);
    checkpoints.store_if_lowered().unwrap_err();
    checkpoints.store_if_lowered().unwrap();
    assert_eq!(read().get(&log).first_dirty, Some(4));
}

#[test]
fn parallel_work_uses_all_threads_and_keeps_its_order() {
    let barrier = Barrier::new(3);
    let work = |item: usize| {
        barrier.wait();
        if item < 6 { Ok(item) } else { Err(io::Error::other(item.to_string())) }
    };
    assert_eq!(on_threads(3, (0..6).collect(), work).unwrap(), [0, 1, 2, 3, 4, 5]);
    assert_eq!(on_threads(3, (0..9).collect(), work).unwrap_err().to_string(), "6");
}
