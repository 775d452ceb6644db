//! A replica of the model: its log, its epoch and, on a leader, the crate's `Leader` and
//! `VoterChanges`.

use crate::fixtures::{endpoints, key, listener, voter, voter_set};
use kafka_coordination::Monotonic;
use kafka_coordination::RequestId;
use kafka_coordination::kraft::inside::ChangeDriver;
use kafka_coordination::kraft::log::{ControlRecord, LogVoters};
use kafka_coordination::kraft::message::{Acknowledge, AddVoter, RemoveVoter};
use kafka_coordination::kraft::voter_changes::{
    ChangeConfig, ChangeEffect, Election, Leader, PendingChange, ProbeOutcome,
};
use kafka_coordination::kraft::voters::{KRaftVersion, SupportedVersions, VoterSet};

/// The clock stays at `NOW`. Only a timeout is handled at `LATER`.
const NOW: Monotonic = Monotonic::from_millis(0);
const LATER: Monotonic = Monotonic::from_millis(1 << 40);

/// A log record: a `LeaderChange` record, or a `VotersRecord` with its voter set as a bit mask.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LogRecord {
    pub(crate) epoch: u8,
    pub(crate) voters: Option<u8>,
}

pub(crate) type Log = Vec<LogRecord>;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Replica {
    pub(crate) log: Log,
    pub(crate) epoch: u8,
    pub(crate) leader_state: Option<Box<LeaderState>>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LeaderState {
    pub(crate) leader: Leader,
    pub(crate) changes: ChangeDriver,
    /// The voter set of a `VotersRecord` that the leader has accepted but not yet appended.
    pub(crate) queued: Option<u8>,
}

/// A voter change request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum VoterChange {
    Add(usize),
    Remove(usize),
}

impl Replica {
    pub(crate) fn new(voters: u8) -> Self {
        Self {
            log: vec![LogRecord { epoch: 0, voters: Some(voters) }],
            epoch: 0,
            leader_state: None,
        }
    }

    pub(crate) fn end_offset(&self) -> i64 {
        i64::try_from(self.log.len()).unwrap()
    }

    /// The offset and the voter set of the latest `VotersRecord` in the log.
    pub(crate) fn voters(&self) -> (i64, u8) {
        let index = self.log.iter().rposition(|entry| entry.voters.is_some()).unwrap();
        (i64::try_from(index).unwrap(), self.log[index].voters.unwrap())
    }

    /// The replicas that are in any voter set of the log.
    pub(crate) fn all_voters(&self) -> u8 {
        self.log.iter().filter_map(|entry| entry.voters).fold(0, |all, voters| all | voters)
    }

    /// Whether the candidate's log is at least as up to date as this replica's, which a vote
    /// requires.
    pub(crate) fn is_no_more_up_to_date_than(&self, candidate: &Log) -> bool {
        let last = |log: &Log| (log.last().unwrap().epoch, log.len());
        last(candidate) >= last(&self.log)
    }

    /// Becomes the leader of `epoch`.
    pub(crate) fn become_leader(&mut self, id: usize, epoch: u8) {
        self.epoch = epoch;
        let (_, voters) = self.voters();
        let election = Election {
            local: voter(id),
            epoch: i32::from(epoch),
            epoch_start_offset: self.end_offset(),
            // `Leader::new` takes only a voter. The append below gives it the log's voters.
            voters: voter_set(voters | 1 << id),
            kraft_version: KRaftVersion::V1,
            granting_voters: Vec::new(),
            fetch_timeout_ms: 1,
        };
        self.leader_state = Some(Box::new(LeaderState {
            leader: Leader::new(election, NOW).unwrap(),
            changes: ChangeDriver::new(ChangeConfig::new("cluster", listener())),
            queued: None,
        }));
        self.append(LogRecord { epoch, voters: None });
    }

    /// Writes a record and flushes it. Returns whether the high watermark moved.
    fn append(&mut self, entry: LogRecord) -> bool {
        self.log.push(entry);
        let (end, voters) = (self.end_offset(), voter_set(self.voters().1));
        let Some(leader_state) = &mut self.leader_state else { return false };
        let appended = leader_state.leader.appended(end, &voters).unwrap();
        let flushed = leader_state.leader.flushed(end).unwrap();
        self.report_high_watermark();
        appended.or(flushed).is_some()
    }

    /// Handles a fetch from `replica`, which has all records below `offset`.
    pub(crate) fn fetched(&mut self, replica: usize, offset: i64) {
        let Some(leader_state) = &mut self.leader_state else { return };
        if leader_state.leader.fetched(key(replica), offset, NOW).unwrap().is_some() {
            self.report_high_watermark();
        }
    }

    /// The log end offset of `replica`, as this leader knows it.
    pub(crate) fn replica_end_offset(&self, replica: usize) -> Option<i64> {
        self.leader_state.as_ref()?.leader.replica(&key(replica))?.end_offset()
    }

    /// Reports the high watermark to `VoterChanges`.
    fn report_high_watermark(&mut self) {
        let (offset, voters) = self.voters();
        let (current_voters, Some(leader_state)) = (voter_set(voters), &mut self.leader_state)
        else {
            return;
        };
        leader_state
            .changes
            .high_watermark_moved(&mut leader_state.leader, log_voters(&current_voters, offset));
        while leader_state.changes.poll_effect().is_some() {}
    }

    /// Starts a voter change, whose `ApiVersions` request succeeds at once. Returns whether a
    /// `VotersRecord` was queued.
    pub(crate) fn start_voter_change(&mut self, change: VoterChange) -> bool {
        let (offset, voters) = self.voters();
        let (end, current_voters) = (self.end_offset(), voter_set(voters));
        let Some(leader_state) = &mut self.leader_state else { return false };
        let LeaderState { leader, changes, queued } = leader_state.as_mut();
        let log = log_voters(&current_voters, offset);
        let request = RequestId(0);
        match change {
            VoterChange::Add(id) => {
                let add = AddVoter {
                    cluster_id: None,
                    voter: key(id),
                    endpoints: endpoints(),
                    acknowledge: Acknowledge::Committed,
                };
                changes.add_voter(request, &add, leader, log, NOW);
            }
            VoterChange::Remove(id) => {
                let remove = RemoveVoter { cluster_id: None, voter: key(id) };
                changes.remove_voter(request, &remove, leader, log, NOW);
            }
        }
        let mut is_queued = false;
        while let Some(effect) = changes.poll_effect() {
            match effect {
                ChangeEffect::Probe { id, .. } => {
                    let supports = ProbeOutcome::Supports(Some(SupportedVersions::ALL));
                    let _ = changes.probed(id, supports, leader, log, NOW);
                }
                ChangeEffect::Append { records } => {
                    let [ControlRecord::Voters(voters)] = records.as_slice() else {
                        panic!("{records:?}")
                    };
                    assert_eq!(*queued, None, "two records are queued");
                    *queued = Some(crate::fixtures::voter_mask(voters));
                    is_queued = true;
                    changes.appended(end, leader);
                }
                ChangeEffect::Answer { .. } | ChangeEffect::Resign => {}
            }
        }
        is_queued
    }

    /// Appends the queued `VotersRecord`, if there is one.
    pub(crate) fn append_queued(&mut self) {
        let queued = self.leader_state.as_mut().and_then(|leader_state| leader_state.queued.take());
        if let Some(voters) = queued {
            self.append(LogRecord { epoch: self.epoch, voters: Some(voters) });
        }
    }

    /// Times out the voter change in progress. Returns whether there was such a change.
    pub(crate) fn time_out(&mut self) -> bool {
        let Some(leader_state) = &mut self.leader_state else { return false };
        let LeaderState { leader, changes, .. } = leader_state.as_mut();
        if changes.pending() == PendingChange::No {
            return false;
        }
        changes.handle_timeout(leader, LATER);
        while changes.poll_effect().is_some() {}
        true
    }
}

pub(crate) fn log_voters(voters: &VoterSet, offset: i64) -> LogVoters<'_> {
    LogVoters { voters, offset: Some(offset), kraft_version: KRaftVersion::V1 }
}
