//! The host's storage, which survives a crash.

use kafka_coordination::kraft::log::{ControlLog, ControlRecord, LogIndex, OffsetAndEpoch};
use kafka_coordination::kraft::message::{BatchContent, LogBatch};
use kafka_coordination::kraft::voters::VoterSet;
use kafka_coordination::kraft::{Discard, ElectionState, Recovery, Storage};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Disk {
    pub(super) election: Option<ElectionState>,
    pub(super) log: Vec<LogBatch>,
    /// The offset below which the log is durable.
    pub(super) flushed: i64,
    pub(super) snapshots: BTreeMap<OffsetAndEpoch, Vec<ControlRecord>>,
    pub(super) start_offset: i64,
}

impl Disk {
    pub(super) fn end_offset(&self) -> i64 {
        self.log.last().map_or(self.start_offset, |batch| batch.last_offset + 1)
    }

    pub(super) fn truncate(&mut self, end_offset: i64) {
        self.log.retain(|batch| batch.last_offset < end_offset);
        self.flushed = self.flushed.min(self.end_offset());
    }

    pub(super) fn delete_before(&mut self, snapshot: OffsetAndEpoch) {
        self.log.retain(|batch| batch.last_offset >= snapshot.offset);
        self.start_offset = snapshot.offset;
        self.snapshots.retain(|id, _| *id >= snapshot);
    }

    pub(super) fn control_log(&self) -> ControlLog {
        let mut control = ControlLog::new(VoterSet::empty());
        let (id, records) = self.snapshots.last_key_value().expect("a snapshot exists");
        control.load_snapshot(id.offset, records.iter().cloned()).expect("valid control records");
        for batch in self.log.iter().filter(|batch| batch.base_offset >= id.offset) {
            let result = match control_records(batch) {
                Some(records) => control.on_control_batch(batch.base_offset, records),
                None => control.on_data(batch.base_offset, batch.last_offset),
            };
            result.expect("valid control records");
        }
        control
    }

    pub(super) fn end(&self) -> OffsetAndEpoch {
        let epoch = self.log.last().map_or(0, |batch| batch.epoch);
        OffsetAndEpoch::new(self.end_offset(), epoch)
    }

    /// Recovers the storage. A log that ends before the latest snapshot restarts at the snapshot's
    /// end offset.
    pub(super) fn open(&mut self) -> Storage {
        let (recovered, discard) = self.recover();
        let latest = self.snapshots.last_key_value().map(|(id, _)| *id);
        if let Some(latest) = latest.filter(|latest| *latest > self.end()) {
            self.delete_before(latest);
            self.flushed = self.end_offset();
        }
        let mut log = LogIndex::new();
        if self.start_offset > 0 {
            let first = self.snapshots.keys().find(|id| id.offset == self.start_offset);
            log = LogIndex::after_snapshot(*first.expect("the log's start has a snapshot"));
        }
        self.snapshots.keys().for_each(|id| log.add_snapshot(*id));
        self.log.iter().for_each(|batch| log.append(batch.last_offset, batch.epoch));
        let control = self.control_log();
        assert_eq!((&recovered.election, &recovered.log), (&self.election, &log));
        assert!(recovered.control.voter_sets().eq(control.voter_sets()));
        assert!(recovered.control.kraft_versions().eq(control.kraft_versions()));
        // This disk deletes in one step, so a crash leaves nothing obsolete.
        let keeps_all = match discard {
            Discard::Nothing => true,
            Discard::Before(_) => false,
            Discard::WholeLog(snapshot) => self.log.is_empty() && Some(snapshot) == latest,
        };
        assert!(keeps_all, "{discard:?} for {log:?}");
        Storage { election: self.election.clone(), log, control }
    }

    /// What the crate's own recovery makes of this disk.
    fn recover(&self) -> (Storage, Discard) {
        let mut recovery = Recovery::new(VoterSet::empty());
        for (id, records) in &self.snapshots {
            recovery.add_snapshot(*id, records.clone()).expect("the replica has accepted it");
        }
        for batch in &self.log {
            recovery.add_batch(batch).expect("the replica has appended it");
        }
        recovery.finish(self.election.clone())
    }
}

pub(super) fn control_records(batch: &LogBatch) -> Option<&[ControlRecord]> {
    match &batch.content {
        BatchContent::Control(records) | BatchContent::Encoded { control: Some(records), .. } => {
            Some(records)
        }
        _ => None,
    }
}
