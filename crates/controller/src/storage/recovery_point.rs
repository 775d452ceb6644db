//! `metadata-recovery-point`: an offset below which the log is known to be fsynced.
//!
//! A flush raises it without a second fsync, so after a power failure it may be too low. It is
//! lowered durably before other records get the offsets below it.

use super::{disk, replace};
use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub(super) struct RecoveryPoint(PathBuf);

impl RecoveryPoint {
    pub(super) fn new(root: &Path) -> Self {
        Self(root.join("metadata-recovery-point"))
    }

    /// `None` if the file is invalid, or missing, as in a directory of Kafka's.
    pub(super) fn read(&self) -> io::Result<Option<i64>> {
        let content = disk::read(&self.0)?.unwrap_or_default();
        let offset = String::from_utf8_lossy(&content).trim().parse().ok();
        Ok(offset.filter(|it| encode(*it) == content))
    }

    /// Stores an offset durably.
    pub(super) fn store(&self, offset: i64) -> io::Result<()> {
        if self.read()?.is_none() {
            return replace(&self.0, &encode(offset));
        }
        self.overwrite(offset)?;
        disk::sync(&self.0)
    }

    /// Needs no free space. A power failure may undo it.
    pub(super) fn overwrite(&self, offset: i64) -> io::Result<()> {
        disk::overwrite(&self.0, 0, &encode(offset))
    }
}

/// The length is fixed, and within one sector, so an overwrite is atomic.
fn encode(offset: i64) -> Vec<u8> {
    format!("{offset:020}\n").into_bytes()
}
