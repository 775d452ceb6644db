//! Disk space that is reserved for recovering from a full disk.
//!
//! Deleting data needs disk space before it frees any: for a tombstone, a line in the metadata
//! journal, or the copy that compaction makes. Ending a transaction needs space too. The file
//! `reserve`, filled with zeros, holds that space. Each log has a share of the reserve, the space
//! that it may need, and records are accepted only while the file covers all shares. On a full disk
//! the file is truncated to free space for those writes.

use super::disk::{self, DISK_BLOCK_BYTES, with_path};
use crate::memory::budget::{Allocation, Budget};
use crate::sync::lock;
use std::fs::{self, OpenOptions};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

/// The bytes reserved in addition to the shares of the logs.
const BASE_RESERVE_BYTES: usize = 8 * DISK_BLOCK_BYTES;
/// The file grows in steps of this many bytes.
const GROWTH_STEP_BYTES: usize = 4 * DISK_BLOCK_BYTES;

/// How much of the reserve a write may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Priority {
    /// Only the part of the file that exceeds `BASE_RESERVE_BYTES` plus the shares of the logs.
    Normal,
    /// Also half of `BASE_RESERVE_BYTES`, but no log's share. For a marker that only fences a
    /// producer, and ends no transaction.
    FencingMarker,
    /// The whole reserve. For a write that deletes data or ends a transaction.
    Cleanup,
}

/// The disk reserve. The default has no file, for a broker without `--data-dir`.
#[derive(Debug, Default)]
pub(crate) struct DiskReserve {
    path: Option<PathBuf>,
    log_shares: Arc<Budget>,
    /// The length of the file.
    len: Mutex<usize>,
}

impl DiskReserve {
    /// Opens the reserve file at `path`. The file is created when the first records are appended.
    pub(crate) fn open(path: PathBuf) -> io::Result<Self> {
        let metadata = disk::if_found(fs::metadata(&path)).map_err(with_path(&path))?;
        let len = metadata.and_then(|it| it.len().try_into().ok()).unwrap_or(0);
        Ok(Self { path: Some(path), log_shares: Arc::default(), len: Mutex::new(len) })
    }

    /// Creates an empty share of the reserve, for one log.
    pub(crate) fn new_share(&self) -> Allocation {
        Allocation::of(&self.log_shares)
    }

    fn required_bytes(&self) -> usize {
        BASE_RESERVE_BYTES + self.log_shares.used()
    }

    /// Grows the file to cover all shares plus `extra_bytes`. Partial growth is kept after an
    /// error.
    pub(crate) fn ensure(&self, extra_bytes: usize) -> io::Result<()> {
        let Some(path) = &self.path else { return Ok(()) };
        let required_bytes = self.required_bytes() + extra_bytes;
        let target_len = required_bytes.next_multiple_of(GROWTH_STEP_BYTES);
        let mut len = lock(&self.len);
        if *len > 2 * target_len {
            self.shrink(&mut len, target_len);
        }
        if *len >= required_bytes {
            return Ok(());
        }
        let opened = disk::mutate(|| OpenOptions::new().create(true).append(true).open(path));
        let file = opened.map_err(with_path(path))?;
        let missing = target_len - *len;
        let mut steps = (0..missing)
            .step_by(GROWTH_STEP_BYTES)
            .map(|done| GROWTH_STEP_BYTES.min(missing - done));
        let grown = steps.try_for_each(|bytes| disk::write_all(&file, [&vec![0; bytes]]));
        *len = file.metadata().map_err(with_path(path))?.len().try_into().unwrap_or(usize::MAX);
        if *len >= required_bytes { Ok(()) } else { grown.map_err(with_path(path)) }
    }

    /// Runs `write`, which writes about `bytes` bytes and must change nothing if it fails. If the
    /// disk is full, releases as much of the reserve as `priority` allows, and retries.
    pub(crate) fn write(
        &self,
        priority: Priority,
        bytes: usize,
        mut write: impl FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        let mut written = write();
        if !is_disk_full(&written) {
            return written;
        }
        let min_len = match priority {
            Priority::Normal => self.required_bytes(),
            Priority::FencingMarker => self.required_bytes() - BASE_RESERVE_BYTES / 2,
            Priority::Cleanup => 0,
        };
        let mut len = lock(&self.len);
        // Free only what this write needs at first, since other programs may take any free space.
        for target in [len.saturating_sub(bytes + DISK_BLOCK_BYTES).max(min_len), min_len] {
            if is_disk_full(&written) && self.shrink(&mut len, target) {
                written = write();
            }
        }
        written
    }

    /// Truncates the file. Returns whether that has freed space.
    fn shrink(&self, len: &mut usize, target: usize) -> bool {
        let path = self.path.as_ref().filter(|_| target < *len);
        let has_shrunk = path.is_some_and(|path| disk::truncate(path, target as u64).is_ok());
        if has_shrunk {
            *len = target;
        }
        has_shrunk
    }
}

fn is_disk_full(written: &io::Result<()>) -> bool {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    written.as_ref().is_err_and(|error| matches!(error.kind(), StorageFull | QuotaExceeded))
}
