//! The files of a log: segments, transaction indexes and producer snapshots, with Kafka's file
//! names and formats.
//!
//! Neither segment names nor the file `start` have a checksum. Empty marker files detect corruption
//! instead: `OFFSET.exists` for each segment, and `OFFSET.start` for the value in `start`. Logs
//! written by earlier versions lack the marker files.

use super::replacement::{self, CLEANED};
use crate::storage::disk::{self, DISK_BLOCK_BYTES, TEMP_EXTENSION, corrupt_file_error, with_path};
use crate::storage::{DiskReserve, Priority};
use kafka_coordination::producer::{snapshot_file_name, snapshot_offset};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// The extensions of files that are named by an offset.
pub(super) const LOG_EXTENSION: &str = "log";
pub(super) const TXN_INDEX_EXTENSION: &str = "txnindex";
const EXISTS_EXTENSION: &str = "exists";
/// An extension too, and the name of the file that has the log start offset after `DeleteRecords`.
const START: &str = "start";

/// The directory of one log.
#[derive(Clone, Debug)]
pub(super) struct Files {
    directory: PathBuf,
    pub(super) reserve: Arc<DiskReserve>,
}

/// The files found in a log's directory.
#[derive(Debug)]
pub(super) struct FileListing {
    /// The file of each segment, by base offset.
    pub(super) segments: BTreeMap<i64, PathBuf>,
    /// The offsets of the producer snapshots.
    pub(super) snapshots: Vec<i64>,
    pub(super) start: Option<i64>,
}

impl Files {
    /// Creates a handle to a log directory. The directory itself is created with the first batch.
    pub(super) const fn new(directory: PathBuf, reserve: Arc<DiskReserve>) -> Self {
        Self { directory, reserve }
    }

    /// Lists the files, and checks that no segment is missing. With `may_lose_tail`, trailing
    /// segments may be missing. Changes nothing.
    pub(super) fn list(&self, may_lose_tail: bool) -> io::Result<FileListing> {
        let names = self.names()?;
        let mut segments: BTreeMap<_, _> = offsets(&names, LOG_EXTENSION)
            .map(|base| (base, self.path(base, LOG_EXTENSION)))
            .collect();
        let is_tail = |base| may_lose_tail && segments.range(base..).next().is_none();
        let is_missing = |base: &i64| !segments.contains_key(base) && !is_tail(*base);
        if let Some(missing) = offsets(&names, EXISTS_EXTENSION).find(is_missing) {
            let marker = self.path(missing, EXISTS_EXTENSION);
            let reason = format!("the segment is missing, though {} is there", marker.display());
            return Err(corrupt_file_error(&self.path(missing, LOG_EXTENSION), reason));
        }
        if names.iter().any(|name| name == CLEANED) {
            replacement::apply_to_listing(self, &mut segments)?;
        }
        let snapshots = names.iter().filter_map(|name| snapshot_offset(name)).collect();
        Ok(FileListing { segments, snapshots, start: self.read_start(&names)? })
    }

    /// Repairs the files `start` and `cleaned`, if a power failure has left them empty or zeroed.
    pub(super) fn repair_unflushed(&self) -> io::Result<()> {
        let is_zeroed = |name| -> io::Result<_> {
            Ok(disk::read(&self.path_of(name))?.is_some_and(|it| it.iter().all(|byte| *byte == 0)))
        };
        if is_zeroed(START)? {
            // Two `.start` markers mean that `DeleteRecords` did not complete, so use the lower.
            let start = offsets(&self.names()?, START).min().unwrap_or(0);
            disk::replace(&self.path_of(START), start.to_string().as_bytes())?;
        }
        if is_zeroed(CLEANED)? {
            // If the swap of compacted segments has already deleted a segment, the log ends there.
            disk::remove(&self.path_of(CLEANED))?;
        }
        Ok(())
    }

    /// Finishes or undoes the file operations that a crash interrupted, in a log with these
    /// segments.
    pub(super) fn clean_up(&self, segments: &[i64]) -> io::Result<()> {
        replacement::finish(self)?;
        let names = self.names()?;
        let mut unfinished =
            names.iter().filter(|name| name.rsplit('.').next() == Some(TEMP_EXTENSION));
        unfinished.try_for_each(|name| disk::remove(&self.path_of(name)))?;
        let is_known = |base: &i64| segments.binary_search(base).is_ok();
        for extension in [TXN_INDEX_EXTENSION, EXISTS_EXTENSION] {
            let mut stray = offsets(&names, extension).filter(|base| !is_known(base));
            stray.try_for_each(|base| disk::remove(&self.path(base, extension)))?;
        }
        if offsets(&names, EXISTS_EXTENSION).filter(is_known).count() < segments.len() {
            for base in segments {
                self.mark_existing(*base);
            }
        }
        Ok(())
    }

    /// Creates an empty segment.
    pub(super) fn create(&self, segment: i64, priority: Priority) -> io::Result<()> {
        self.reserve.write(priority, 2 * DISK_BLOCK_BYTES, || {
            disk::mutate(|| fs::create_dir_all(&self.directory))
                .map_err(with_path(&self.directory))?;
            disk::touch(&self.path(segment, LOG_EXTENSION))
        })?;
        self.mark_existing(segment);
        Ok(())
    }

    /// Creates the `.exists` marker. Errors are ignored: the marker is optional, and startup
    /// retries.
    fn mark_existing(&self, segment: i64) {
        let _ = disk::touch(&self.path(segment, EXISTS_EXTENSION));
    }

    /// Appends a batch to a segment of `len` bytes. On error nothing is appended.
    pub(super) fn append(
        &self,
        segment: i64,
        len: u64,
        batch: &[u8],
        priority: Priority,
    ) -> io::Result<()> {
        let path = self.path(segment, LOG_EXTENSION);
        self.reserve.write(priority, batch.len(), || disk::append(&path, len, batch))
    }

    pub(super) fn delete(&self, segment: i64) -> io::Result<()> {
        [EXISTS_EXTENSION, TXN_INDEX_EXTENSION, LOG_EXTENSION]
            .into_iter()
            .try_for_each(|extension| disk::remove(&self.path(segment, extension)))
    }

    pub(super) fn snapshot(&self, offset: i64) -> PathBuf {
        self.path_of(&snapshot_file_name(offset))
    }

    /// Deletes the snapshots below an offset.
    pub(super) fn delete_snapshots_before(&self, offset: i64) -> io::Result<()> {
        let names = self.names()?;
        let snapshots = names.iter().filter_map(|name| snapshot_offset(name));
        snapshots.filter(|it| *it < offset).try_for_each(|it| disk::remove(&self.snapshot(it)))
    }

    /// Stores the log start offset. At every step a `.start` marker matches the file `start`.
    pub(super) fn write_start_offset(&self, start: i64) -> io::Result<()> {
        let names = self.names()?;
        let old = self.read_start(&names)?.unwrap_or(0);
        self.reserve.write(Priority::Cleanup, DISK_BLOCK_BYTES, || {
            disk::touch(&self.path(old, START))?;
            disk::touch(&self.path(start, START))?;
            disk::replace(&self.path_of(START), start.to_string().as_bytes())
        })?;
        for stale in offsets(&names, START).chain([old]).filter(|offset| *offset != start) {
            // The new start offset is stored, even if a stale marker cannot be deleted.
            let _ = disk::remove(&self.path(stale, START));
        }
        Ok(())
    }

    fn read_start(&self, names: &[String]) -> io::Result<Option<i64>> {
        let path = self.path_of(START);
        let parse = |bytes: Vec<u8>| {
            let content = String::from_utf8_lossy(&bytes);
            let start = content.trim_start_matches('\u{feff}').trim().parse().ok();
            start
                .filter(|start| *start >= 0)
                .ok_or_else(|| corrupt_file_error(&path, "this is no offset"))
        };
        let exists = names.iter().any(|name| name == START);
        let start = if exists { disk::read(&path)?.map(parse).transpose()? } else { None };
        let markers: Vec<_> = offsets(names, START).collect();
        match markers.iter().max() {
            Some(expected) if !markers.contains(&start.unwrap_or(0)) => Err(corrupt_file_error(
                &path,
                format_args!("missing or damaged: it should hold {expected}"),
            )),
            _ => Ok(start),
        }
    }

    /// The error for a log start offset that is beyond the end of the log.
    pub(super) fn start_beyond_end_error(&self, end: i64) -> io::Error {
        corrupt_file_error(
            &self.path_of(START),
            format_args!("beyond the end of the log, offset {end}"),
        )
    }

    /// Fsyncs these segments and the log start offset.
    pub(super) fn sync_segments(&self, segments: impl Iterator<Item = i64>) -> io::Result<()> {
        let paths = segments.map(|base| self.path(base, LOG_EXTENSION));
        paths.chain([self.path_of(START)]).try_for_each(|path| disk::sync(&path))
    }

    /// Fsyncs the names of the files.
    pub(super) fn sync_directory(&self) -> io::Result<()> {
        disk::sync(&self.directory)
    }

    /// Fsyncs the files and their parent directories.
    pub(super) fn sync(&self) -> io::Result<()> {
        let names = self.names()?;
        names.iter().try_for_each(|name| disk::sync(&self.path_of(name)))?;
        // The partition's directory, the topic's directory, and `topics`.
        let directories = if names.is_empty() { 0 } else { 3 };
        self.directory.ancestors().take(directories).try_for_each(disk::sync)
    }

    pub(super) fn names(&self) -> io::Result<Vec<String>> {
        disk::names(&self.directory)
    }

    /// The path of the file `name` in the log's directory.
    pub(super) fn path_of(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    pub(super) fn path(&self, offset: i64, extension: &str) -> PathBuf {
        self.directory.join(format!("{offset:020}.{extension}"))
    }
}

/// Parses the offsets from the file names that have this extension.
fn offsets(names: &[String], extension: &str) -> impl Iterator<Item = i64> {
    names.iter().filter_map(move |name| {
        let digits = name.strip_suffix(extension)?.strip_suffix('.')?;
        let offset = digits.parse().ok().filter(|offset| (0..i64::MAX).contains(offset))?;
        (digits == format!("{offset:020}")).then_some(offset)
    })
}
