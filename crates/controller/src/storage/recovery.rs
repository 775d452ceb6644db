//! Recovery from the disk at startup.
//!
//! 1. `meta.properties` identifies the directory. A directory without that file is formatted.
//! 2. The log is read batch by batch, up to a torn write at its end. If it has other corruption, or
//!    there is an election state but no log, the disk has lost data.
//! 3. A [`Recovery`] builds the replica's state from the snapshots and the batches.
//! 4. Only now are files changed. All that was read is made durable, since the replica acts on it.

use super::format::{self, Identity, InitialVoters};
use super::log::Log;
use super::meta::MetaProperties;
use super::snapshots::Snapshots;
use super::{Disk, METADATA_LOG_DIR, disk, diverged, lock, quorum_state};
use kafka_coordination::kraft::voters::VoterSet;
use kafka_coordination::kraft::{Discard, ElectionState, Recovery, Storage};
use kafka_coordination::{Random, Timestamp};
use std::io;
use std::path::Path;

/// The file that some versions of Kafka write when they format a node, instead of a log directory.
const LEGACY_BOOTSTRAP_FILE: &str = "bootstrap.checkpoint";

/// The file in which Kafka lists the start offset of each epoch.
const LEADER_EPOCH_FILE: &str = "leader-epoch-checkpoint";

/// The recovered disk, and the replica's initial state.
#[derive(Debug)]
pub(crate) struct Recovered {
    pub(crate) meta: MetaProperties,
    pub(crate) disk: Disk,
    pub(crate) storage: Storage,
    /// The size of the torn write that was truncated from the log.
    pub(crate) truncated_bytes: u64,
}

impl Disk {
    /// Locks and formats the directory, unless it is formatted.
    pub(crate) fn format(
        root: &Path,
        identity: &Identity,
        initial_voters: &InitialVoters,
        now: Timestamp,
        random: &mut impl Random,
    ) -> io::Result<MetaProperties> {
        let _lock = lock(root)?;
        diverged::check(root)?;
        if MetaProperties::read(root, random)?.is_some() {
            let message = format!("{}: it is formatted already", root.display());
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, message));
        }
        format::format(root, identity, initial_voters, now, random)
    }

    /// Locks and opens the directory, and formats it if necessary.
    pub(crate) fn open(
        root: &Path,
        identity: &Identity,
        initial_voters: &InitialVoters,
        static_voters: VoterSet,
        now: Timestamp,
        random: &mut impl Random,
    ) -> io::Result<Recovered> {
        let lock = lock(root)?;
        diverged::check(root)?;
        let (meta, is_id_new) = match MetaProperties::read(root, random)? {
            Some(found) => found,
            None => (format::format(root, identity, initial_voters, now, random)?, false),
        };
        check_identity(root, &meta, identity)?;
        let directory = root.join(METADATA_LOG_DIR);
        if !directory.is_dir() {
            if !root.join(LEGACY_BOOTSTRAP_FILE).exists() {
                return Err(disk::corrupt_file_error(
                    &directory,
                    "missing from a directory that is formatted",
                ));
            }
            disk::create_dir(&directory)?;
        }
        let election = quorum_state::read(&directory)?;
        // The log is created before the first election state is written.
        if election.is_some() && !Log::exists(&directory)? {
            return Err(disk::corrupt_file_error(
                &directory,
                "the log is missing, but quorum-state is there",
            ));
        }
        let snapshots = Snapshots::open(&directory)?;
        let has_snapshot = |offset| snapshots.ids().iter().any(|id| id.offset == offset);
        // An epoch is persisted before a batch of it is appended.
        let max_epoch = election.as_ref().map_or(i32::MAX, ElectionState::epoch);
        let mut recovery = Recovery::new(static_voters);
        let corrupt = |error| disk::corrupt_file_error(&directory, error);
        for id in snapshots.ids() {
            let is_latest = snapshots.ids().last() == Some(id);
            let records = if is_latest { snapshots.control_records(*id)? } else { Vec::new() };
            recovery.add_snapshot(*id, records).map_err(corrupt)?;
        }
        let may_start_at = |start| start == 0 || has_snapshot(start);
        let add_batch = |batch: &_| recovery.add_batch(batch).map_err(corrupt);
        let log = Log::open(root, may_start_at, max_epoch, add_batch)?;
        let (storage, discard) = recovery.finish(election);

        // The last process may have ended between a rename and the fsync of its directory.
        disk::sync(root)?;
        // The quorum must not learn a directory id that the next start would replace.
        if is_id_new {
            meta.write(root)?;
        }
        let log = log.map_or_else(|| Log::create(root, 0), Ok)?;
        // This node does not update the file, and Kafka would trust it and make followers truncate
        // committed records. Kafka builds a missing one from the log.
        disk::remove(&directory.join(LEADER_EPOCH_FILE))?;
        disk::sync(&directory)?;
        snapshots.delete_partial_files()?;
        let truncated_bytes = log.repair()?;
        let mut disk = Self { log, snapshots, root: root.to_owned(), directory, _lock: lock };
        match discard {
            Discard::Nothing => {}
            Discard::Before(snapshot) => disk.delete_before(snapshot)?,
            Discard::WholeLog(snapshot) => disk.truncate_fully_and_start_at(snapshot)?,
        }
        Ok(Recovered { meta, disk, storage, truncated_bytes })
    }
}

fn check_identity(root: &Path, meta: &MetaProperties, identity: &Identity) -> io::Result<()> {
    if meta.node_id != identity.node_id {
        return Err(disk::corrupt_file_error(root, format!("it is node {}'s", meta.node_id)));
    }
    if identity.cluster_id.as_ref().is_some_and(|id| *id != meta.cluster_id) {
        return Err(disk::corrupt_file_error(
            root,
            format!("it is of cluster {}", meta.cluster_id.escape_debug()),
        ));
    }
    Ok(())
}
