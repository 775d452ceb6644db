//! The safety invariants of a cluster.
//!
//! - One leader per epoch; one vote per replica and epoch, across restarts; a leader has the votes
//!   of a majority.
//! - Log matching: two logs that share a batch are identical up to that batch.
//! - A committed record is durable on a majority of the voters, stays committed, and is the same on
//!   every replica. Every later leader has the record, and at least one voter always has it.
//! - Consecutive voter sets in the committed log differ by at most one voter, and `kraft.version`
//!   never decreases.
//! - All state machines and snapshots have the same state at the same offset.

use crate::disk::{Snapshot, control_records};
use crate::node::Node;
use bytes::Bytes;
use kafka_coordination::kraft::inside::EpochState;
use kafka_coordination::kraft::log::{ControlRecord, OffsetAndEpoch};
use kafka_coordination::kraft::message::{BatchContent, LogBatch};
use kafka_coordination::kraft::voters::{KRaftVersion, ReplicaKey, VoterSet};
use kafka_coordination::kraft::{ElectionState, Persist};
use std::collections::BTreeMap;

/// Records the history of the whole cluster, and checks the invariants against it.
#[derive(Default)]
pub(crate) struct SafetyChecker {
    leaders: BTreeMap<i32, i32>,
    votes: BTreeMap<(ReplicaKey, i32), ReplicaKey>,
    /// The last election state that each replica has made durable.
    elections: BTreeMap<ReplicaKey, ElectionState>,
    /// The incarnation of each replica, and its last high watermark in that incarnation.
    high_watermarks: BTreeMap<ReplicaKey, (u64, i64)>,
    /// For each batch ever appended, by its end offset and epoch: a digest of the log up to it.
    prefix_digests: BTreeMap<(i64, i32), u64>,
    pub(crate) committed: Vec<LogBatch>,
    /// For each committed batch, the epoch of its commit.
    commit_epochs: Vec<i32>,
    /// The state machine's digest at the end of each committed batch.
    digests: BTreeMap<i64, u64>,
    snapshots: BTreeMap<OffsetAndEpoch, Snapshot>,
    /// The latest committed voter set.
    pub(crate) voters: VoterSet,
    kraft_version: KRaftVersion,
}

/// Whether two keys identify the same replica. Older versions have no directory id.
fn is_same_replica(one: &ReplicaKey, other: &ReplicaKey) -> bool {
    one.matches(other) || other.matches(one)
}

/// The number of voters added or removed. Keys without a directory id are compared by node id.
fn changed_voter_count(one: &VoterSet, other: &VoterSet) -> usize {
    let lacks =
        |set: &VoterSet, key: &ReplicaKey| !set.keys().any(|voter| is_same_replica(&voter, key));
    let removed = one.keys().filter(|key| lacks(other, key));
    let added = other.keys().filter(|key| lacks(one, key));
    removed.count() + added.count()
}

/// The record values of a batch, concatenated.
fn values(batch: &LogBatch) -> Bytes {
    match &batch.content {
        BatchContent::Records(values) => Bytes::from(values.concat()),
        BatchContent::Control(_) => Bytes::new(),
        BatchContent::Encoded { bytes, .. } => bytes.clone(),
    }
}

fn is_same_batch(one: &LogBatch, other: &LogBatch) -> bool {
    let span = |batch: &LogBatch| (batch.base_offset, batch.last_offset, batch.epoch);
    span(one) == span(other)
        && values(one) == values(other)
        && control_records(one) == control_records(other)
}

/// The state machine's digest after a batch.
pub(crate) fn digest(state: u64, batch: &LogBatch) -> u64 {
    let values = values(batch);
    let offset = batch.base_offset.to_be_bytes();
    let bytes = offset.iter().chain(values.iter());
    bytes.fold(state, |state, byte| (state ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

impl SafetyChecker {
    /// Creates the empty history of a cluster with these initial voters.
    pub(crate) fn new(voters: VoterSet) -> Self {
        Self { voters, ..Self::default() }
    }

    pub(crate) fn committed_offset(&self) -> i64 {
        self.committed.last().map_or(0, |batch| batch.last_offset + 1)
    }

    /// The end offset of the last committed data batch, if its last record value is greater than
    /// `value`. The client appends increasing values.
    pub(crate) fn committed_offset_after_value(&self, value: u64) -> Option<i64> {
        let batch = self.committed.iter().rev().find(|batch| control_records(batch).is_none())?;
        let last = *values(batch).last_chunk()?;
        (u64::from_be_bytes(last) > value).then_some(batch.last_offset + 1)
    }

    /// Checks and records an election state that a replica has persisted.
    pub(crate) fn on_election_persisted(
        &mut self,
        node: &Node,
        persist: &Persist,
    ) -> Result<(), String> {
        let (index, election) = (node.index, &persist.election);
        let (epoch, leader, voted) = (election.epoch(), election.leader_id(), election.voted_key());
        let last = self.elections.insert(node.key(), election.clone());
        if let Some(last) = last {
            if last.epoch() > epoch {
                return Err(format!(
                    "node {index} goes back from epoch {} to {epoch}",
                    last.epoch()
                ));
            }
            let is_same_epoch = last.epoch() == epoch;
            if is_same_epoch && last.leader_id().is_some() && last.leader_id() != leader {
                return Err(format!("node {index} loses the leader of epoch {epoch}"));
            }
            let is_leader = leader == Some(node.id());
            if is_same_epoch && last.voted_key().is_some() && voted.is_none() && !is_leader {
                return Err(format!("node {index} loses its vote in epoch {epoch}"));
            }
        }
        // A leader has voted for itself, even if that vote was not persisted separately.
        let own_vote = (leader == Some(node.id())).then(|| node.key());
        if let Some(key) = voted.or(own_vote) {
            let known = self.votes.entry((node.key(), epoch)).or_insert(key);
            if !is_same_replica(known, &key) {
                return Err(format!("node {index} votes for {known} and {key} in epoch {epoch}"));
            }
        }
        leader.map_or(Ok(()), |leader| self.check_single_leader(epoch, leader))
    }

    /// Checks that a granted vote is durable.
    pub(crate) fn check_vote_durable(
        &self,
        node: &Node,
        epoch: i32,
        candidate: &ReplicaKey,
    ) -> Result<(), String> {
        let vote = self.votes.get(&(node.key(), epoch));
        let on_disk = node.disk.election().filter(|election| election.epoch() == epoch);
        let on_disk = on_disk.and_then(ElectionState::voted_key);
        if [vote, on_disk.as_ref()]
            .iter()
            .all(|vote| vote.is_some_and(|it| is_same_replica(it, candidate)))
        {
            return Ok(());
        }
        Err(format!(
            "node {} grants {candidate} its vote in epoch {epoch}, and {on_disk:?} is durable",
            node.index
        ))
    }

    pub(crate) fn check_single_leader(&mut self, epoch: i32, leader: i32) -> Result<(), String> {
        let known = *self.leaders.entry(epoch).or_insert(leader);
        if known == leader {
            return Ok(());
        }
        Err(format!("epoch {epoch} is led by {known} and by {leader}"))
    }

    /// Checks that a new leader has the votes of a majority, and all records committed in earlier
    /// epochs. A vote may arrive so late that later epochs already exist.
    pub(crate) fn check_new_leader(&self, node: &Node) -> Result<(), String> {
        let replica = node.replica.as_ref().expect("node is up");
        let EpochState::Leader(leader) = replica.inspect().state() else { return Ok(()) };
        let (index, epoch) = (node.index, leader.epoch());
        let has_voted = |id: &i32| {
            let mut votes = self.votes.iter().filter(|((voter, _), _)| voter.id == *id);
            votes.any(|((_, vote_epoch), vote)| {
                *vote_epoch == epoch && is_same_replica(vote, &node.key())
            })
        };
        let votes = leader.granting_voters();
        if let Some(id) = votes.iter().find(|id| !has_voted(id)) {
            return Err(format!("leader {index} of epoch {epoch} has no vote of {id}"));
        }
        if votes.len() < leader.voters().majority() {
            return Err(format!(
                "leader {index} of epoch {epoch} has the votes of {votes:?} alone"
            ));
        }
        let start = node.disk.start_offset();
        let first = self.committed.partition_point(|batch| batch.base_offset < start);
        let end = self.commit_epochs.partition_point(|committed| *committed < epoch).max(first);
        for batch in &self.committed[first..end] {
            let stored = node.disk.batch_at(batch.base_offset);
            if !stored.is_some_and(|stored| is_same_batch(stored, batch)) {
                return Err(format!(
                    "leader {index} lacks the committed {batch:?}, has {stored:?}"
                ));
            }
        }
        let committed = self.committed[..end].last().map_or(0, |batch| batch.last_offset + 1);
        if node.disk.end_offset() < committed {
            return Err(format!("leader {index} ends below the committed offset"));
        }
        Ok(())
    }

    /// Checks log matching for the batch that a replica has just appended.
    pub(crate) fn check_log_matching(&mut self, node: &Node) -> Result<(), String> {
        let mut log = node.disk.log.iter().rev();
        let (Some(batch), last) = (log.next(), log.next()) else { return Ok(()) };
        let end_of = |batch: &LogBatch| (batch.last_offset + 1, batch.epoch);
        let before = last.map(end_of).or_else(|| {
            let first = node.disk.snapshots.keys().find(|id| id.offset == node.disk.start_offset());
            first.map(|id| (id.offset, id.epoch))
        });
        let before = before.and_then(|end| self.prefix_digests.get(&end)).copied().unwrap_or(0);
        let (offset, epoch) = end_of(batch);
        if last.is_some_and(|last| last.epoch > epoch) {
            return Err(format!("node {} appends {batch:?} after {last:?}", node.index));
        }
        let prefix = digest(before ^ u64::from(epoch.unsigned_abs()), batch);
        let known = *self.prefix_digests.entry((offset, epoch)).or_insert(prefix);
        if known == prefix {
            return Ok(());
        }
        Err(format!("log matching fails on node {} at {offset} in {epoch}", node.index))
    }

    /// Checks that a majority of a leader's voters has flushed the log up to its high watermark
    /// `offset`.
    pub(crate) fn check_majority_flushed(
        nodes: &[Node],
        node: &Node,
        offset: i64,
    ) -> Result<(), String> {
        let replica = node.replica.as_ref().expect("node is up");
        let EpochState::Leader(leader) = replica.inspect().state() else { return Ok(()) };
        if offset <= leader.epoch_start_offset() {
            return Err(format!("leader {} commits before its epoch starts: {offset}", node.index));
        }
        let voters = replica.control_log().voters();
        let disks = nodes.iter().flat_map(|node| {
            let current = (node.key(), node.disk.flushed_end_offset());
            // A disk that has since been lost still counts for the records that it had flushed.
            [Some(current), node.lost_disk].into_iter().flatten()
        });
        let flushed_voters = disks.filter(|(key, end)| voters.is_voter(key) && *end >= offset);
        let flushed_voters = flushed_voters.count();
        if flushed_voters >= voters.majority() {
            return Ok(());
        }
        Err(format!("leader {} commits {offset}, flushed by {flushed_voters} voters", node.index))
    }

    /// Checks that some voter still has the last committed batch.
    pub(crate) fn check_committed_retained(&self, nodes: &[Node]) -> Result<(), String> {
        let end = self.committed_offset();
        let Some(last) = self.committed.last() else { return Ok(()) };
        let has_last_batch = |node: &Node| {
            self.voters.is_voter(&node.key())
                && (node.disk.start_offset() >= end
                    || node
                        .disk
                        .batch_at(last.base_offset)
                        .is_some_and(|stored| is_same_batch(stored, last)))
        };
        if nodes.iter().any(has_last_batch) {
            return Ok(());
        }
        Err(format!("no voter of {:?} has {last:?}, which is committed", self.voters))
    }

    /// Checks and records a replica's high watermark. Returns the number of newly committed
    /// records.
    pub(crate) fn on_high_watermark(&mut self, node: &Node, offset: i64) -> Result<u64, String> {
        let index = node.index;
        let epoch = node.replica.as_ref().expect("node is up").epoch();
        let last = self.high_watermarks.entry(node.key()).or_insert((node.incarnation, 0));
        if last.0 == node.incarnation && last.1 > offset {
            return Err(format!(
                "the high watermark of node {index} goes from {} to {offset}",
                last.1
            ));
        }
        let from = if last.0 == node.incarnation { last.1 } else { 0 };
        *last = (node.incarnation, offset);
        let mut newly_committed = 0;
        for batch in node.disk.batches_from(from) {
            if batch.base_offset >= offset {
                break;
            }
            if batch.last_offset >= offset {
                return Err(format!("node {index} commits {offset}, in the middle of {batch:?}"));
            }
            let position =
                self.committed.partition_point(|known| known.last_offset < batch.base_offset);
            match self.committed.get(position) {
                Some(known) if is_same_batch(known, batch) => {}
                Some(known) => {
                    return Err(format!(
                        "node {index} commits {batch:?}, where {known:?} is committed"
                    ));
                }
                None => {
                    newly_committed +=
                        u64::try_from(batch.last_offset - batch.base_offset).unwrap_or(0) + 1;
                    self.commit(batch.clone(), epoch)?;
                }
            }
        }
        Ok(newly_committed)
    }

    fn commit(&mut self, batch: LogBatch, epoch: i32) -> Result<(), String> {
        if batch.base_offset != self.committed_offset() {
            return Err(format!("{batch:?} is committed before its predecessor"));
        }
        for record in control_records(&batch).unwrap_or_default() {
            match record {
                ControlRecord::Voters(voters) => {
                    let changed = changed_voter_count(&self.voters, voters);
                    let overlaps = self.voters.has_overlapping_majority(voters);
                    // A static voter that gains a directory id is still the same voter.
                    if changed > 1 || changed == 1 && !overlaps {
                        return Err(format!("{voters:?} follows {:?}", self.voters));
                    }
                    self.voters = voters.clone();
                }
                ControlRecord::KRaftVersion(version) => {
                    if *version < self.kraft_version {
                        return Err(format!("{version:?} follows {:?}", self.kraft_version));
                    }
                    self.kraft_version = *version;
                }
                _ => {}
            }
        }
        let state = self.digests.last_key_value().map_or(0, |(_, state)| *state);
        self.digests.insert(batch.last_offset + 1, digest(state, &batch));
        self.committed.push(batch);
        self.commit_epochs.push(epoch);
        Ok(())
    }

    /// Checks a node's state machine against the committed log.
    pub(crate) fn check_state_machine(&self, node: &Node) -> Result<(), String> {
        let (offset, state) = (node.state_machine.next_offset, node.state_machine.digest);
        match self.digests.get(&offset) {
            Some(expected) if *expected != state => {
                Err(format!("the state machine of node {} differs at {offset}", node.index))
            }
            None if offset > 0 => Err(format!(
                "the state machine of node {} is at {offset}, which is not committed",
                node.index
            )),
            _ => Ok(()),
        }
    }

    /// Records a new snapshot, and checks that it equals any other snapshot with the same id.
    pub(crate) fn record_snapshot(
        &mut self,
        id: OffsetAndEpoch,
        snapshot: &Snapshot,
    ) -> Result<(), String> {
        let known = self.snapshots.entry(id).or_insert_with(|| snapshot.clone());
        if known == snapshot {
            return Ok(());
        }
        Err(format!("snapshot {id} is {known:?} and {snapshot:?}"))
    }

    pub(crate) fn snapshot(&self, id: OffsetAndEpoch) -> Option<&Snapshot> {
        self.snapshots.get(&id)
    }
}
