//! Disk space that is reserved for recovering from a full disk.
//!
//! Deleting data needs disk space before it frees any: for a tombstone, a line in the metadata
//! journal, or the copy that compaction makes. Ending a transaction needs space too. The file
//! `reserve`, filled with zeros, holds that space. Each log has a share of the reserve, the space
//! that it may need, and records are accepted only while the file covers all shares. On a full disk
//! the file is truncated to free space for those writes.

use super::disk::{self, DISK_BLOCK_BYTES, is_disk_full, with_path};
use crate::memory::budget::{Allocation, Budget};
use crate::sync::lock;
use crate::tasks::block;
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

/// The bytes reserved in addition to the shares of the logs.
const BASE_RESERVE_BYTES: usize = 8 * DISK_BLOCK_BYTES;
/// The file grows in steps of this many bytes.
const GROWTH_STEP_BYTES: usize = 4 * DISK_BLOCK_BYTES;

/// How much of the reserve a write may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Priority {
    /// Nothing. For a write whose content recovery can rebuild.
    Optional,
    /// Only the part of the file that exceeds `BASE_RESERVE_BYTES` plus the shares of the logs.
    Normal,
    /// Also half of `BASE_RESERVE_BYTES`, but no log's share. For a marker that only fences a
    /// producer, and ends no transaction.
    FencingMarker,
    /// The whole reserve. For a write that deletes data or ends a transaction.
    Cleanup,
}

/// The disk reserve of one log directory.
#[derive(Debug)]
pub(crate) struct DiskReserve {
    path: PathBuf,
    log_shares: Arc<Budget>,
    /// How many logs need each size for compaction. One log is compacted at a time, so only the
    /// largest counts.
    compaction_shares: Mutex<BTreeMap<usize, usize>>,
    compaction_bytes: AtomicUsize,
    /// The length of the file, which changes only while `resizing` is held.
    len: AtomicUsize,
    resizing: Mutex<()>,
}

/// The space that one log may need.
#[derive(Debug)]
pub(crate) struct ReserveShare {
    reserve: Arc<DiskReserve>,
    own: Allocation,
    compaction_bytes: usize,
}

impl ReserveShare {
    pub(crate) fn of(reserve: &Arc<DiskReserve>) -> Self {
        let own = Allocation::of(&reserve.log_shares);
        Self { reserve: Arc::clone(reserve), own, compaction_bytes: 0 }
    }

    pub(crate) fn set(&mut self, own_bytes: usize, compaction_bytes: usize) {
        self.own.set(own_bytes);
        let new = compaction_bytes.next_multiple_of(GROWTH_STEP_BYTES);
        let old = std::mem::replace(&mut self.compaction_bytes, new);
        if new != old {
            let mut shares = lock(&self.reserve.compaction_shares);
            if let Some(count) = shares.remove(&old).filter(|count| *count > 1) {
                shares.insert(old, count - 1);
            }
            if new > 0 {
                *shares.entry(new).or_default() += 1;
            }
            let largest = shares.keys().next_back().copied();
            self.reserve.compaction_bytes.store(largest.unwrap_or(0), Relaxed);
        }
    }

    /// Grows the file for an append, after which the log needs `compaction_bytes` for compaction.
    pub(crate) fn ensure(&self, compaction_bytes: usize) -> io::Result<()> {
        let covered = self.reserve.compaction_bytes.load(Relaxed);
        self.reserve.ensure(compaction_bytes.saturating_sub(covered) + DISK_BLOCK_BYTES)
    }
}

impl Drop for ReserveShare {
    fn drop(&mut self) {
        self.set(0, 0);
    }
}

impl DiskReserve {
    /// Opens the reserve file at `path`. The file is created when the first records are appended.
    pub(crate) fn open(path: PathBuf) -> io::Result<Self> {
        let metadata = disk::if_found(fs::metadata(&path)).map_err(with_path(&path))?;
        Ok(Self {
            path,
            log_shares: Arc::default(),
            compaction_shares: Mutex::default(),
            compaction_bytes: AtomicUsize::new(0),
            len: metadata.and_then(|it| it.len().try_into().ok()).unwrap_or(0).into(),
            resizing: Mutex::default(),
        })
    }

    fn required_bytes(&self) -> usize {
        BASE_RESERVE_BYTES + self.log_shares.used() + self.compaction_bytes.load(Relaxed)
    }

    /// Grows the file to cover all shares plus `extra_bytes`. Partial growth is kept after an
    /// error. If the file has the right size, it takes no lock.
    pub(crate) fn ensure(&self, extra_bytes: usize) -> io::Result<()> {
        let required_bytes = self.required_bytes() + extra_bytes;
        let target_len = required_bytes.next_multiple_of(GROWTH_STEP_BYTES);
        let len = self.len.load(Relaxed);
        if (required_bytes..=2 * target_len).contains(&len) {
            return Ok(());
        }
        // Even a small step may wait for another log's large one.
        block(|| {
            let _resizing = lock(&self.resizing);
            let len = self.len.load(Relaxed);
            if len > 2 * target_len {
                self.shrink(target_len);
            }
            let grown = if len < required_bytes { self.grow(target_len - len) } else { Ok(()) };
            if self.len.load(Relaxed) >= required_bytes { Ok(()) } else { grown }
        })
    }

    fn grow(&self, bytes: usize) -> io::Result<()> {
        let path = &self.path;
        let opened = disk::open(path, OpenOptions::new().create(true).append(true));
        let file = opened.map_err(with_path(path))?;
        let mut steps =
            (0..bytes).step_by(GROWTH_STEP_BYTES).map(|done| GROWTH_STEP_BYTES.min(bytes - done));
        let grown = steps.try_for_each(|bytes| disk::write_all(&file, [&vec![0; bytes]]));
        let len = file.metadata().map_err(with_path(path))?.len();
        self.len.store(len.try_into().unwrap_or(usize::MAX), Relaxed);
        grown.map_err(with_path(path))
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
            Priority::Optional => return written,
            Priority::Normal => self.required_bytes(),
            Priority::FencingMarker => self.required_bytes() - BASE_RESERVE_BYTES / 2,
            Priority::Cleanup => 0,
        };
        block(|| {
            let _resizing = lock(&self.resizing);
            let len = self.len.load(Relaxed);
            // Free only what this write needs at first, since other programs may take any free space.
            for target in [len.saturating_sub(bytes + DISK_BLOCK_BYTES).max(min_len), min_len] {
                if is_disk_full(&written) && self.shrink(target) {
                    written = write();
                }
            }
            written
        })
    }

    /// Truncates the file. Returns whether that has freed space.
    fn shrink(&self, target: usize) -> bool {
        let has_shrunk =
            target < self.len.load(Relaxed) && disk::truncate(&self.path, target as u64).is_ok();
        if has_shrunk {
            self.len.store(target, Relaxed);
        }
        has_shrunk
    }
}
