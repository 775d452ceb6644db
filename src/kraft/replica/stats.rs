//! A replica's metrics, and the log events of elections and voter changes.

use super::Replica;
use crate::events::info;
use crate::kraft::epoch::{EpochState, ReplicaRole};
use crate::kraft::voters::VoterSet;

/// The metrics of a [`Replica`]. A field's doc names the equivalent metric of Kafka's
/// `raft-metrics` group, if there is one. Counters start at 0 when the replica starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "KafkaRaftMetrics")]
pub struct ReplicaStats {
    /// `current-state`.
    pub role: ReplicaRole,
    /// `current-epoch`.
    pub epoch: i32,
    /// `current-leader`, if it is known.
    pub leader_id: Option<i32>,
    /// `high-watermark`: the offset below which the log is known to be committed.
    pub high_watermark: i64,
    /// `log-end-offset`.
    pub log_end_offset: i64,
    /// `number-of-voters`: the latest voters in the log, committed or not.
    pub voters: u64,
    /// `number-of-observers`: the observers that a leader tracks. 0 in any other role.
    pub observers: u64,
    /// The number of delayed fetches, which wait at a leader for new records.
    pub delayed_fetches: u64,
    /// The number of elections in which this replica was a candidate. Pre-votes do not count.
    pub elections: u64,
    /// The number of epochs in which this replica has discovered the leader or become the leader.
    pub leader_changes: u64,
    /// The number of log truncations after a divergence from a leader's log.
    pub truncations: u64,
}

/// The counters of [`ReplicaStats`].
#[derive(Debug, Default)]
pub(super) struct Counters {
    elections: u64,
    leader_changes: u64,
    truncations: u64,
}

impl Replica {
    /// The replica's metrics. O(1).
    pub fn stats(&self) -> ReplicaStats {
        let observers = match self.quorum.state() {
            EpochState::Leader(leader) => leader.observer_states().len(),
            _ => 0,
        };
        ReplicaStats {
            role: self.role(),
            epoch: self.epoch(),
            leader_id: self.leader_id(),
            high_watermark: self.log.committed_offset(),
            log_end_offset: self.log.end_offset(),
            voters: self.control_log.voters().len() as u64,
            observers: observers as u64,
            delayed_fetches: self.delayed_fetches.len() as u64,
            elections: self.counters.elections,
            leader_changes: self.counters.leader_changes,
            truncations: self.counters.truncations,
        }
    }

    /// Counts and logs the transition from the state `previous` to the current one.
    pub(super) fn record_transition(&mut self, previous: &EpochState) {
        let (epoch, leader_id) = (self.epoch(), self.leader_id());
        match self.role() {
            ReplicaRole::Candidate => {
                self.counters.elections = self.counters.elections.saturating_add(1);
                info!(epoch, "election started");
            }
            ReplicaRole::Resigned => info!(epoch, "leader resigned"),
            _ if leader_id.is_some()
                && (previous.epoch(), previous.leader_id()) != (epoch, leader_id) =>
            {
                self.counters.leader_changes = self.counters.leader_changes.saturating_add(1);
                info!(epoch, leader_id, "leader elected");
            }
            _ => {}
        }
    }

    /// Counts and logs a truncation of the log, which ended at offset `from`.
    pub(super) fn record_truncation(&mut self, from: i64) {
        self.counters.truncations = self.counters.truncations.saturating_add(1);
        info!(from, to = self.log.end_offset(), "log truncated");
    }

    /// Logs the latest voters, if an append, a truncation or a snapshot has changed them.
    pub(super) fn log_if_voters_changed(&self, previous_voters: &VoterSet) {
        let voters = self.control_log.voters();
        if voters != previous_voters {
            info!(offset = self.control_log.voters_offset(), %voters, "voters changed");
        }
    }
}
