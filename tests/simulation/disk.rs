//! A node's storage, which survives a crash.

use crate::injected_bug::InjectedBug;
use kafka_coordination::kraft::log::{ControlLog, ControlRecord, LogIndex, OffsetAndEpoch};
use kafka_coordination::kraft::message::{BatchContent, LogBatch};
use kafka_coordination::kraft::voters::{ReplicaKey, VoterSet};
use kafka_coordination::kraft::{ElectionState, Persist, Recovery, Storage};
use std::collections::BTreeMap;

/// A snapshot: its control records and the state machine's digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Snapshot {
    pub(crate) control: Vec<ControlRecord>,
    pub(crate) digest: u64,
}

/// A disk. A crash may lose unflushed batches.
#[derive(Clone, Debug)]
pub(crate) struct Disk {
    /// The static voters, from `controller.quorum.voters`.
    static_voters: VoterSet,
    /// The replica that owns the disk.
    own_key: ReplicaKey,
    /// The election state, after a round trip through the `quorum-state` file format.
    election: Option<ElectionState>,
    pub(crate) log: Vec<LogBatch>,
    /// The number of durable batches in `log`.
    flushed_batches: usize,
    start_offset: i64,
    pub(crate) snapshots: BTreeMap<OffsetAndEpoch, Snapshot>,
}

/// The control records of a batch.
pub(crate) fn control_records(batch: &LogBatch) -> Option<&[ControlRecord]> {
    match &batch.content {
        BatchContent::Control(records) | BatchContent::Encoded { control: Some(records), .. } => {
            Some(records)
        }
        BatchContent::Records(_) | BatchContent::Encoded { control: None, .. } => None,
    }
}

impl Disk {
    pub(crate) const fn new(own_key: ReplicaKey, static_voters: VoterSet) -> Self {
        Self {
            static_voters,
            own_key,
            election: None,
            log: Vec::new(),
            flushed_batches: 0,
            start_offset: 0,
            snapshots: BTreeMap::new(),
        }
    }

    pub(crate) fn persist(&mut self, persist: &Persist) {
        let file = persist.election.to_file(persist.version);
        let read = ElectionState::from_file(file.as_bytes());
        self.election = Some(read.expect("it was written by the crate"));
    }

    pub(crate) const fn election(&self) -> Option<&ElectionState> {
        self.election.as_ref()
    }

    /// The election state as a replica reads it when it starts.
    fn stored_election(&self, bug: Option<InjectedBug>) -> Option<ElectionState> {
        let stored = self.election.clone()?;
        // A leader's file does not record its vote.
        let has_led = stored.leader_id() == Some(self.own_key.id);
        if !has_led || bug != Some(InjectedBug::ReusesEpochAfterRestart) {
            return Some(stored);
        }
        let voters = stored.voters().iter().copied();
        let candidate = ElectionState::with_voted_candidate(stored.epoch(), self.own_key, voters);
        Some(candidate.expect("an id"))
    }

    pub(crate) fn end_offset(&self) -> i64 {
        self.log.last().map_or(self.start_offset, |batch| batch.last_offset + 1)
    }

    /// Appends a batch that continues the log.
    pub(crate) fn append(&mut self, batch: LogBatch) -> Result<(), String> {
        if batch.base_offset != self.end_offset() {
            return Err(format!("{batch:?} does not continue a log up to {}", self.end_offset()));
        }
        self.log.push(batch);
        Ok(())
    }

    pub(crate) fn flush(&mut self, end_offset: i64) {
        let flushed = self.log.partition_point(|batch| batch.last_offset < end_offset);
        self.flushed_batches = self.flushed_batches.max(flushed);
    }

    /// Truncates the log. Returns the new end offset.
    pub(crate) fn truncate(&mut self, end_offset: i64) -> i64 {
        self.log.retain(|batch| batch.last_offset < end_offset);
        self.flushed_batches = self.flushed_batches.min(self.log.len());
        self.end_offset()
    }

    pub(crate) const fn start_offset(&self) -> i64 {
        self.start_offset
    }

    /// The offset below which a crash loses nothing.
    pub(crate) fn flushed_end_offset(&self) -> i64 {
        self.log
            .get(self.flushed_batches)
            .map_or_else(|| self.end_offset(), |batch| batch.base_offset)
    }

    /// The number of batches that a crash may lose.
    pub(crate) fn unflushed_batches(&self) -> usize {
        self.log.len() - self.flushed_batches
    }

    /// Drops the last `batches` batches, as a crash does.
    pub(crate) fn drop_last_batches(&mut self, batches: usize) {
        let kept = self.log.len() - batches;
        self.log.truncate(kept);
        self.flushed_batches = kept;
    }

    /// Deletes the whole log and starts it at the end offset of `snapshot`, which is ahead of the
    /// log.
    pub(crate) fn truncate_fully_and_start_at(&mut self, snapshot: OffsetAndEpoch) {
        self.log.clear();
        self.flushed_batches = 0;
        self.start_offset = snapshot.offset;
        self.snapshots.retain(|id, _| *id >= snapshot);
    }

    /// Copies the log and the snapshots of another disk, but not its election state.
    pub(crate) fn copy_log(&mut self, other: &Self) {
        self.log.clone_from(&other.log);
        self.snapshots.clone_from(&other.snapshots);
        (self.flushed_batches, self.start_offset) = (self.log.len(), other.start_offset);
    }

    pub(crate) fn delete_before(&mut self, snapshot: OffsetAndEpoch) {
        let deleted = self.log.partition_point(|batch| batch.last_offset < snapshot.offset);
        self.log.drain(..deleted);
        self.flushed_batches -= deleted.min(self.flushed_batches);
        self.start_offset = snapshot.offset;
        self.snapshots.retain(|id, _| *id >= snapshot);
    }

    /// The batch that contains `offset`.
    pub(crate) fn batch_at(&self, offset: i64) -> Option<&LogBatch> {
        self.batches_from(offset).first().filter(|batch| batch.base_offset <= offset)
    }

    /// The batches that end at or after `offset`.
    pub(crate) fn batches_from(&self, offset: i64) -> &[LogBatch] {
        &self.log[self.log.partition_point(|batch| batch.last_offset < offset)..]
    }

    /// The epoch of the batch that ends at `end_offset`, if there is one.
    pub(crate) fn epoch_of_batch_ending_at(&self, end_offset: i64) -> Option<i32> {
        let batch = self.log.iter().find(|batch| batch.last_offset + 1 == end_offset)?;
        Some(batch.epoch)
    }

    /// The state that a replica recovers from this disk. A log that ends before the latest snapshot
    /// starts at the snapshot's end, also if it is empty, as in Kafka's `truncateToLatestSnapshot`.
    pub(crate) fn open(&mut self, bug: Option<InjectedBug>) -> Storage {
        let epoch = self.log.last().map_or(0, |batch| batch.epoch);
        let end = OffsetAndEpoch::new(self.end_offset(), epoch);
        let latest = self.snapshots.last_key_value().map(|(id, _)| *id);
        if let Some(latest) = latest.filter(|latest| *latest > end) {
            self.truncate_fully_and_start_at(latest);
        }
        let mut log = LogIndex::new();
        if self.start_offset > 0 {
            let first = self.snapshots.keys().find(|id| id.offset >= self.start_offset);
            log = LogIndex::after_snapshot(*first.expect("the log's start has a snapshot"));
        }
        for snapshot in self.snapshots.keys() {
            log.add_snapshot(*snapshot);
        }
        for batch in &self.log {
            log.append(batch.last_offset, batch.epoch);
        }
        let control = self.control_log(bug);
        if bug.is_none() {
            let recovered = self.recover();
            assert_eq!(recovered.log, log);
            assert!(recovered.control.voter_sets().eq(control.voter_sets()));
            assert!(recovered.control.kraft_versions().eq(control.kraft_versions()));
        }
        Storage { election: self.stored_election(bug), control, log }
    }

    /// The same state, from the crate's own recovery.
    fn recover(&self) -> Storage {
        let mut recovery = Recovery::new(self.static_voters.clone());
        for (id, snapshot) in &self.snapshots {
            recovery.add_snapshot(*id, snapshot.control.clone()).expect("the snapshot is valid");
        }
        for batch in &self.log {
            recovery.add_batch(batch).expect("the log is valid");
        }
        recovery.finish(None).0
    }

    /// The control records on the disk.
    pub(crate) fn control_log(&self, bug: Option<InjectedBug>) -> ControlLog {
        let mut control = ControlLog::new(self.static_voters.clone());
        let latest = self.snapshots.last_key_value();
        let mut read_from = 0;
        if let Some((id, snapshot)) = latest.filter(|(id, _)| id.offset >= self.start_offset) {
            // The log is read from the snapshot's end offset on.
            read_from = id.offset;
            control
                .load_snapshot(read_from, snapshot.control.iter().cloned())
                .expect("it is valid");
        }
        _ = control.next_read(latest.map(|(id, _)| *id), self.start_offset, self.end_offset());
        let last_voters = self.log.iter().rposition(|batch| {
            let records = control_records(batch).unwrap_or_default();
            records.iter().any(|record| matches!(record, ControlRecord::Voters(_)))
        });
        for (index, batch) in self.log.iter().enumerate() {
            if batch.base_offset < read_from {
                continue;
            }
            let is_skipped = bug == Some(InjectedBug::StaleVoters) && last_voters == Some(index);
            let records = control_records(batch).filter(|_| !is_skipped);
            let read = match records {
                Some(records) => control.on_control_batch(batch.base_offset, records),
                None => control.on_data(batch.base_offset, batch.last_offset),
            };
            read.expect("the log is read in order");
        }
        control
    }
}
