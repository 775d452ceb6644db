//! Recovery from the disk at startup.
//!
//! 1. `meta.properties` identifies the directory. A directory without that file is formatted.
//! 2. The log is read batch by batch, up to a torn write at its end. If it has other corruption, or
//!    there is an election state but no log, the disk has lost data.
//! 3. If the latest snapshot is ahead of the log, the node crashed before it could replace the log.
//!    The log then counts as empty, and starts at the snapshot's end offset.
//! 4. [`ControlLog::next_read`] returns the snapshot and the batches to read control records from.
//! 5. Only now are files changed. All that was read is made durable, since the replica acts on it.

use super::format::{self, Identity, InitialVoters};
use super::log::Log;
use super::meta::MetaProperties;
use super::snapshots::Snapshots;
use super::{Disk, METADATA_LOG_DIR, disk, lock, quorum_state};
use kafka_coordination::kraft::log::{ControlLog, LogIndex, MetadataBatches, NextRead};
use kafka_coordination::kraft::voters::VoterSet;
use kafka_coordination::kraft::{ElectionState, Storage};
use kafka_coordination::{Random, Timestamp};
use std::io;
use std::path::Path;

/// Bytes of the log that are read at a time.
const MAX_READ_BYTES: usize = 1 << 20;

/// The file that some versions of Kafka write when they format a node, instead of a log directory.
const LEGACY_BOOTSTRAP_FILE: &str = "bootstrap.checkpoint";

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
        if MetaProperties::read(root)?.is_some() {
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
        let meta = match MetaProperties::read(root)? {
            Some(meta) => meta,
            None => format::format(root, identity, initial_voters, now, random)?,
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
        let log = Log::open(root, |start| start == 0 || has_snapshot(start), max_epoch)?;
        let mut index = index(log.as_ref(), &snapshots);
        let is_replaced = index.truncate_to_latest_snapshot();
        let control = control_log(log.as_ref(), &snapshots, &index, static_voters)?;

        // The last process may have ended between a rename and the fsync of its directory.
        disk::sync(root)?;
        let log = log.map_or_else(|| Log::create(root, 0), Ok)?;
        disk::sync(&directory)?;
        snapshots.delete_partial_files()?;
        let truncated_bytes = log.repair()?;
        let mut disk = Self { log, snapshots, directory, _lock: lock };
        match index.snapshots().first() {
            Some(&first) if is_replaced => disk.truncate_fully_and_start_at(first)?,
            // Finishes an interrupted deletion of older snapshots.
            Some(&first) => disk.snapshots.delete_before(first)?,
            None => {}
        }
        Ok(Recovered {
            meta,
            disk,
            storage: Storage { election, log: index, control },
            truncated_bytes,
        })
    }
}

/// Builds the index of the log's offsets and epochs, and of the snapshots from its start on.
fn index(log: Option<&Log>, snapshots: &Snapshots) -> LogIndex {
    let start = log.map_or(0, Log::start_offset);
    let mut index = match snapshots.ids().iter().find(|id| id.offset == start) {
        Some(snapshot) if start > 0 => LogIndex::after_snapshot(*snapshot),
        _ => LogIndex::new(),
    };
    for batch in log.into_iter().flat_map(Log::batches) {
        index.append(batch.last_offset, batch.epoch);
    }
    for snapshot in snapshots.ids().iter().filter(|id| id.offset >= start) {
        index.add_snapshot(*snapshot);
    }
    index
}

/// Reads the control records of the latest snapshot and of the log.
fn control_log(
    log: Option<&Log>,
    snapshots: &Snapshots,
    index: &LogIndex,
    static_voters: VoterSet,
) -> io::Result<ControlLog> {
    let mut control = ControlLog::new(static_voters);
    let invalid_data = |error: &dyn std::error::Error| {
        disk::corrupt_file_error(Path::new(METADATA_LOG_DIR), error)
    };
    loop {
        let (latest, start, end) =
            (index.latest_snapshot(), index.start_offset(), index.end_offset());
        match control.next_read(latest, start, end) {
            NextRead::Snapshot(id) => {
                let records = snapshots.control_records(id)?;
                control.load_snapshot(id.offset, records).map_err(|error| invalid_data(&error))?;
            }
            NextRead::Log { from } => {
                let bytes = log.ok_or(io::ErrorKind::NotFound)?.read(from, MAX_READ_BYTES)?;
                for batch in MetadataBatches::new(&bytes) {
                    let batch = batch.map_err(|error| invalid_data(&error))?;
                    control.on_batch(&batch).map_err(|error| invalid_data(&error))?;
                }
            }
            NextRead::Nothing => return Ok(control),
        }
    }
}

fn check_identity(root: &Path, meta: &MetaProperties, identity: &Identity) -> io::Result<()> {
    if meta.node_id != identity.node_id {
        return Err(disk::corrupt_file_error(root, format!("it is node {}'s", meta.node_id)));
    }
    if identity.cluster_id.as_ref().is_some_and(|id| *id != meta.cluster_id) {
        return Err(disk::corrupt_file_error(
            root,
            format!("it is of cluster {}", meta.cluster_id),
        ));
    }
    Ok(())
}
