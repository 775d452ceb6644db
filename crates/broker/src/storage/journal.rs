//! An append-only file of records. Each line has a checksum, followed by one JSON value.
//!
//! Each record is fsynced, so a crash can tear only the last line, which is dropped. Any other line
//! that does not match its checksum is corruption. An editor's changes to surrounding whitespace,
//! line endings and byte order marks are tolerated.

use super::disk::{self, corrupt_file_error};
use serde_json::Value;
use std::io;
use std::path::PathBuf;

/// The size in bytes up to which a journal is never rewritten.
const MIN_REWRITE_BYTES: u64 = 1 << 20;
/// The factor by which a journal may grow since its last rewrite.
const GROWTH_FACTOR: u64 = 4;

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
const CHECKSUM_DIGITS: usize = 8;

#[derive(Debug)]
pub(crate) struct Journal {
    path: PathBuf,
    /// The file length in bytes, excluding a torn last line.
    len: u64,
    len_when_rewritten: u64,
    /// Whether the last record is complete but has no line ending.
    lacks_newline: bool,
    /// Whether the directory was fsynced since the file got its name.
    is_name_synced: bool,
}

impl Journal {
    /// Reads a journal and its records, without changing the file. A missing file is an empty
    /// journal.
    pub(crate) fn open(path: PathBuf) -> io::Result<(Self, Vec<Value>)> {
        let file = disk::read(&path)?.unwrap_or_default();
        // A file system may leave zeros instead of a torn write.
        let mut len = file.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let (content, _zeros) = file.split_at(len);
        let content = content.strip_prefix(BYTE_ORDER_MARK).unwrap_or(content);
        let (mut records, mut lacks_newline) = (Vec::new(), false);
        let mut lines = (1..).zip(content.split_inclusive(|byte| *byte == b'\n')).peekable();
        while let Some((line_number, line)) = lines.next() {
            if let Some(record) = parse_line(line) {
                records.push(record);
                lacks_newline = !line.ends_with(b"\n");
            } else if lines.peek().is_none() && (is_torn(line) || has_lost_sector(line)) {
                len -= line.len();
            } else if !line.trim_ascii().is_empty() {
                return Err(corrupt_file_error(
                    &path,
                    format_args!("line {line_number} is damaged"),
                ));
            }
        }
        let len = len as u64;
        Ok((
            Self { path, len, len_when_rewritten: len, lacks_newline, is_name_synced: false },
            records,
        ))
    }

    /// Appends a record, durably. After an error it is removed, at the latest by the next append or
    /// by [`close`](Self::close).
    pub(crate) fn append(&mut self, record: &Value) -> io::Result<()> {
        let content = if self.lacks_newline {
            format!("\n{}", encode_line(record))
        } else {
            encode_line(record)
        };
        disk::append(&self.path, self.len, content.as_bytes())?;
        self.sync().inspect_err(|_| drop(disk::truncate(&self.path, self.len)))?;
        self.len += content.len() as u64;
        self.lacks_newline = false;
        Ok(())
    }

    /// Removes what a failed append has left, durably. The next start would apply a whole record.
    pub(crate) fn close(&mut self) -> io::Result<()> {
        disk::open_at_end(&self.path, self.len).map_err(disk::with_path(&self.path))?;
        self.sync()
    }

    /// Fsyncs the records, and the name of the file.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        disk::sync(&self.path)?;
        self.sync_name()
    }

    fn sync_name(&mut self) -> io::Result<()> {
        if !self.is_name_synced {
            self.path.parent().map_or(Ok(()), disk::sync)?;
            self.is_name_synced = true;
        }
        Ok(())
    }

    /// Whether the journal has grown enough that most of its records are probably obsolete.
    pub(crate) fn needs_rewrite(&self) -> bool {
        self.len > MIN_REWRITE_BYTES && self.len / GROWTH_FACTOR > self.len_when_rewritten
    }

    /// Replaces all records, durably.
    pub(crate) fn rewrite(&mut self, records: impl Iterator<Item = Value>) -> io::Result<()> {
        let content: String = records.map(|record| encode_line(&record)).collect();
        disk::replace_synced(&self.path, content.as_bytes())?;
        self.len = content.len() as u64;
        self.len_when_rewritten = self.len;
        (self.lacks_newline, self.is_name_synced) = (false, false);
        self.sync_name()
    }
}

fn encode_line(record: &Value) -> String {
    let record = record.to_string();
    format!("{:08x} {record}\n", crc32c::crc32c(record.as_bytes()))
}

fn parse_line(line: &[u8]) -> Option<Value> {
    let (checksum, record) = str::from_utf8(line.trim_ascii()).ok()?.split_once(' ')?;
    let checksum_matches =
        u32::from_str_radix(checksum, 16).ok()? == crc32c::crc32c(record.as_bytes());
    serde_json::from_str(record).ok().filter(|_| checksum_matches)
}

/// Whether `line` has zeros that no flipped bit explains: its end has reached the disk, and an earlier
/// part has not.
fn has_lost_sector(line: &[u8]) -> bool {
    line.starts_with(&[0]) || line.windows(2).any(|pair| pair == [0, 0])
}

/// Whether `line` is a torn write: only a prefix of a line.
fn is_torn(line: &[u8]) -> bool {
    let (checksum, rest) = line.split_at(CHECKSUM_DIGITS.min(line.len()));
    let is_unfinished = |json| serde_json::from_slice::<Value>(json).is_err_and(|it| it.is_eof());
    !line.ends_with(b"\n")
        && checksum.iter().all(u8::is_ascii_hexdigit)
        && (rest.is_empty() || rest.strip_prefix(b" ").is_some_and(is_unfinished))
}
