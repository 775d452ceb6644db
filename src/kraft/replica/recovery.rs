//! Recovery: builds a replica's [`Storage`] from the snapshots and batches that its host has stored.

use super::lifecycle::{StartReplicaError, Storage};
use crate::kraft::election_state::ElectionState;
use crate::kraft::log::{ControlLog, ControlRecord, LogIndex, OffsetAndEpoch};
use crate::kraft::message::LogBatch;
use crate::kraft::voters::VoterSet;
use alloc::collections::BTreeSet;

/// Builds the [`Storage`] of a replica from what its host has stored. Use it for every start, also
/// for the first one.
///
/// Add all snapshots, then all batches in the order of their offsets, and [`finish`](Self::finish).
/// A crash may have interrupted any effect, or a deletion of old records, so some of the stored data
/// may be obsolete. Pass it in all the same: the [`Discard`] says what to delete.
///
/// No batch is kept, so the log need not fit into memory. Memory is O(epochs + snapshots + voter
/// changes).
///
/// The example does not compare the log with its synced end offset, as step 2 of
/// `docs/modules/kraft-host.md` does. Without that, a node with a damaged log can lose committed records.
///
/// ```
/// use kafka_coordination::kraft::log::{OffsetAndEpoch, decode_log_batches, encode_data_batch};
/// use kafka_coordination::kraft::voters::{ListenerName, VoterSet};
/// use kafka_coordination::kraft::{Discard, ElectionState, Recovery};
/// use kafka_coordination::Timestamp;
///
/// // The node has stored the leader's snapshot, and has crashed before it could empty its log.
/// let snapshot = OffsetAndEpoch::new(2, 5);
/// let mut log = Vec::new();
/// encode_data_batch(0, 4, Timestamp::from_millis(0), ["a", "b", "c"], &mut log)?;
/// let election = ElectionState::with_unknown_leader(5, []);
///
/// // With static voters, the control records of a snapshot do not matter.
/// let voters = VoterSet::from_addresses(&ListenerName::new("RAFT"), [(1, "a", 9093)]);
/// let mut recovery = Recovery::new(voters);
/// recovery.add_snapshot(snapshot, Vec::new())?;
/// for batch in decode_log_batches(&log.into()) {
///     recovery.add_batch(&batch?)?;
/// }
/// let (storage, discard) = recovery.finish(Some(election));
///
/// // The log is longer than the snapshot, but its records are of an earlier epoch.
/// assert_eq!(discard, Discard::WholeLog(snapshot));
/// assert_eq!(storage.log.end(), snapshot);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Recovery {
    snapshots: BTreeSet<OffsetAndEpoch>,
    /// The control records of the latest snapshot, and of the batches that continue it.
    control: ControlLog,
    /// The base offset of the first batch.
    first_offset: Option<i64>,
    /// The end offset and the epoch of the last batch.
    end: OffsetAndEpoch,
    /// The last run of consecutive batches, from offset 0 or the end of a snapshot on.
    log: Option<LogIndex>,
}

/// What a host has to delete, durably, between [`Recovery::finish`] and
/// [`Replica::start`](crate::kraft::Replica::start).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "a log that keeps obsolete batches has two records for one offset"]
#[allow(clippy::exhaustive_enums, reason = "a host must not ignore any case")]
pub enum Discard {
    /// All stored batches and snapshots stay.
    Nothing,
    /// Delete the batches before the end offset of this snapshot, and the older snapshots, as after
    /// [`Replica::delete_before`](crate::kraft::Replica::delete_before). Any order is safe, and so is
    /// deleting less, such as whole files only.
    Before(OffsetAndEpoch),
    /// Delete all batches and the older snapshots, as for
    /// [`InstallSnapshot`](crate::kraft::ReplicaEffect::InstallSnapshot). The log continues at the
    /// end offset of this snapshot. It may be empty already, also after a clean stop.
    WholeLog(OffsetAndEpoch),
}

impl Recovery {
    /// Starts a recovery. `static_voters` are those of `controller.quorum.voters`. Pass
    /// [`VoterSet::empty`] if the voters are in the log, where they can change.
    pub const fn new(static_voters: VoterSet) -> Self {
        Self {
            snapshots: BTreeSet::new(),
            control: ControlLog::new(static_voters),
            first_offset: None,
            end: OffsetAndEpoch::BOOTSTRAP,
            log: None,
        }
    }

    /// Adds a complete snapshot, or the bootstrap checkpoint, in any order. Leave out a snapshot
    /// that was still being written or downloaded.
    ///
    /// [`SnapshotReader::control_records`](crate::kraft::log::SnapshotReader::control_records)
    /// returns the control records. Only those of the snapshot with the greatest id are used, so a
    /// host need not read the other snapshots.
    ///
    /// # Errors
    /// [`StartReplicaError::MisplacedSnapshot`], [`StartReplicaError::ControlRecords`]. Nothing changes then.
    pub fn add_snapshot(
        &mut self,
        snapshot: OffsetAndEpoch,
        control_records: impl IntoIterator<Item = ControlRecord>,
    ) -> Result<(), StartReplicaError> {
        // The batches that were added are already judged against the latest snapshot.
        if self.first_offset.is_some() || snapshot.offset < 0 || snapshot.epoch < 0 {
            return Err(StartReplicaError::MisplacedSnapshot { snapshot });
        }
        if snapshot >= self.latest_snapshot() {
            self.control.load_snapshot(snapshot.offset, control_records)?;
        }
        self.snapshots.insert(snapshot);
        Ok(())
    }

    /// Adds the next batch of the log. Leave out the batches that were not flushed, and delete them
    /// before the start: [`finish`](Self::finish) says why.
    /// [`decode_log_batches`](crate::kraft::log::decode_log_batches) makes batches from stored bytes.
    /// O(snapshots), plus O(voters) for a control batch.
    ///
    /// # Errors
    /// [`StartReplicaError::MisplacedBatch`] if records are missing or contradict the latest snapshot, and
    /// [`StartReplicaError::ControlRecords`]. Nothing changes then. If the host has executed its
    /// effects as documented, no crash causes either. The node may have lost committed records, so
    /// it must not start as the same voter.
    pub fn add_batch(&mut self, batch: &LogBatch) -> Result<(), StartReplicaError> {
        let &LogBatch { base_offset, last_offset, epoch, .. } = batch;
        let latest = self.latest_snapshot();
        let misplaced =
            |after| StartReplicaError::MisplacedBatch { base_offset, last_offset, epoch, after };
        let has_valid_offsets = (self.end.offset..=last_offset).contains(&base_offset);
        if !has_valid_offsets || last_offset == i64::MAX || epoch < self.end.epoch {
            return Err(misplaced(self.end));
        }
        // Any other batch is in the latest snapshot, or was never committed. Such batches may have
        // gaps, since their deletion may have been interrupted.
        if last_offset >= latest.offset && epoch >= latest.epoch {
            let is_first = self.control.next_offset() <= latest.offset;
            let after = if is_first { latest } else { self.end };
            let contradicts_snapshot = self.end.offset == after.offset && self.end != after;
            if base_offset != after.offset || contradicts_snapshot {
                return Err(misplaced(after));
            }
            match batch.control_records() {
                Some(records) => self.control.on_control_batch(base_offset, records)?,
                None => self.control.on_data(base_offset, last_offset)?,
            }
        }
        if self.log.is_none() || base_offset != self.end.offset {
            self.log = self.empty_log_at(base_offset);
        }
        if let Some(log) = &mut self.log {
            log.append(last_offset, epoch);
        }
        self.first_offset.get_or_insert(base_offset);
        self.end = OffsetAndEpoch::new(last_offset + 1, epoch);
        Ok(())
    }

    /// Returns the storage for [`Replica::start`](crate::kraft::Replica::start), and what the host
    /// has to delete before that call. `election` is the state of the last
    /// [`Persist`](crate::kraft::ReplicaEffect::Persist), and is `None` only on a new node.
    ///
    /// The replica takes all added batches for durable, and a sync at the start does not make them
    /// so. After a sync has failed, Linux can still return its bytes, and no later sync writes them.
    /// So store the end offset of each sync that has succeeded, before you report it with
    /// [`flushed`](crate::kraft::Replica::flushed), and add only the batches that begin below it.
    pub fn finish(self, election: Option<ElectionState>) -> (Storage, Discard) {
        let latest = self.latest_snapshot();
        let Self { snapshots, control, first_offset, log, .. } = self;
        let mut log = log.unwrap_or_default();
        let start_offset = log.start_offset();
        for &snapshot in snapshots.iter().filter(|snapshot| snapshot.offset >= start_offset) {
            log.add_snapshot(snapshot);
        }
        let has_obsolete_batches = first_offset.is_some_and(|first| first < start_offset);
        let has_obsolete_snapshots = log.snapshots().len() < snapshots.len();
        let discard = if log.truncate_to_latest_snapshot() {
            Discard::WholeLog(latest)
        } else if has_obsolete_batches || has_obsolete_snapshots {
            Discard::Before(log.snapshots().first().copied().unwrap_or(latest))
        } else {
            Discard::Nothing
        };
        (Storage { election, log, control }, discard)
    }

    /// Without a snapshot, the log starts where the bootstrap checkpoint would end.
    fn latest_snapshot(&self) -> OffsetAndEpoch {
        self.snapshots.last().copied().unwrap_or(OffsetAndEpoch::BOOTSTRAP)
    }

    /// An empty log that starts at this offset; `None` unless a snapshot has all earlier records.
    fn empty_log_at(&self, offset: i64) -> Option<LogIndex> {
        if offset == 0 {
            return Some(LogIndex::new());
        }
        let snapshot = self.snapshots.iter().find(|snapshot| snapshot.offset == offset)?;
        Some(LogIndex::after_snapshot(*snapshot))
    }
}
