//! Durable state: files below `--data-dir`, with Kafka's names and formats.
//!
//! ```text
//! .lock                                          held by the node that runs
//! diverged                                       only after `Fatal::Diverged`; not one of Kafka's
//! meta.properties                                the cluster, node and directory ids
//! metadata-recovery-point                        how much of the log is synced; not one of Kafka's
//! __cluster_metadata-0/
//!   quorum-state                                 the election state
//!   00000000000000000000.log                     the log
//!   00000000000000000000-0000000000.checkpoint   the initial voters, as formatting wrote them
//!   00000000000000001000-0000000003.checkpoint   a snapshot of what is before offset 1000
//! ```
//!
//! A file is replaced by writing a new one, syncing it and renaming it, and the log is synced when
//! the replica requests a flush. So the node survives `kill -9` and a power failure. A node that
//! cannot write exits.
//!
//! A node that has lost acknowledged records must not vote: those records may be committed, and may
//! include the current voter set. So a node does not start if it detects corruption that a crash
//! cannot cause.

#[allow(dead_code, reason = "the broker uses more of this module")]
#[path = "../../../broker/src/storage/disk/mod.rs"]
mod disk;
mod diverged;
mod format;
mod log;
mod meta;
#[path = "../../../broker/src/config/properties.rs"]
mod properties;
mod quorum_state;
mod recovery;
mod recovery_point;
mod snapshots;
#[cfg(test)]
mod tests;

pub(crate) use format::{Identity, InitialVoters};
use kafka_coordination::kraft::Persist;
use kafka_coordination::kraft::log::OffsetAndEpoch;
use log::Log;
pub(crate) use meta::MetaProperties;
pub(crate) use recovery::Recovered;
use snapshots::Snapshots;
use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

/// The directory of the metadata log, within the data directory.
const METADATA_LOG_DIR: &str = "__cluster_metadata-0";

/// The data directory, locked by this process.
#[derive(Debug)]
pub(crate) struct Disk {
    pub(crate) log: Log,
    pub(crate) snapshots: Snapshots,
    root: PathBuf,
    directory: PathBuf,
    _lock: DirectoryLock,
}

impl Disk {
    /// Makes a replica's election state durable.
    pub(crate) fn persist(&self, persist: &Persist) -> io::Result<()> {
        quorum_state::write(&self.directory, persist)
    }

    /// Keeps the node from starting again, until an operator acts. Returns the error of such a start.
    pub(crate) fn mark_diverged(&self) -> io::Error {
        diverged::store(&self.root);
        diverged::refusal(&self.root)
    }

    /// Empties the log and starts it at the end offset of a fetched snapshot that is ahead of it.
    pub(crate) fn truncate_fully_and_start_at(
        &mut self,
        snapshot: OffsetAndEpoch,
    ) -> io::Result<()> {
        self.log.truncate_fully_and_start_at(snapshot.offset)?;
        self.snapshots.delete_before(snapshot)
    }

    /// Deletes the records and the older snapshots that this snapshot covers.
    pub(crate) fn delete_before(&mut self, snapshot: OffsetAndEpoch) -> io::Result<()> {
        self.log.delete_before(snapshot.offset)?;
        self.snapshots.delete_before(snapshot)
    }
}

/// The node waits for each file operation, so [`disk`] has no other work to move off its thread.
fn block<T>(work: impl FnOnce() -> T) -> T {
    work()
}

/// Replaces a file durably: after a crash at any time it holds its old content or its new one.
fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    disk::replace_synced(path, content)?;
    path.parent().map_or(Ok(()), disk::sync)
}

fn create_dir_all(path: &Path) -> io::Result<()> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(());
    }
    path.parent().map_or(Ok(()), create_dir_all)?;
    // Another node may have created a common parent meanwhile.
    disk::create_dir(path).or_else(|error| if path.is_dir() { Ok(()) } else { Err(error) })
}

#[derive(Debug)]
struct DirectoryLock(File);

impl Drop for DirectoryLock {
    /// Closing is not enough while a child process, before its `exec`, has a copy of the file.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

fn lock(root: &Path) -> io::Result<DirectoryLock> {
    create_dir_all(root)?;
    let lock = disk::create(&root.join(".lock")).map_err(disk::with_path(root))?;
    lock.try_lock().map_err(|error| match error {
        TryLockError::Error(error) => disk::with_path(root)(error),
        TryLockError::WouldBlock => {
            let message = format!("{}: another node is using it", root.display());
            io::Error::new(io::ErrorKind::WouldBlock, message)
        }
    })?;
    Ok(DirectoryLock(lock))
}
