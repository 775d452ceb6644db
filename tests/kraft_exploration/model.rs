//! The model of a quorum and its actions: elections, fetches, voter changes and crashes.

use crate::elections::electing_sets;
use crate::fixtures::REPLICAS;
use crate::replica::{Log, Replica, VoterChange};
use stateright::{Model, Property};
use std::hash::{Hash, Hasher};

/// The bounds of the model, and the rule that its replicas omit, if any.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// The number of replicas, at most five.
    pub(crate) replicas: usize,
    /// The number of initial voters.
    pub(crate) voters: usize,
    /// The highest epoch that an election may start. The first is epoch 1.
    pub(crate) max_epoch: u8,
    /// The number of voter changes that leaders accept.
    pub(crate) voter_changes: u8,
    pub(crate) bug: InjectedBug,
}

/// A rule that replicas omit, to verify that the model checker finds the violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InjectedBug {
    None,
    /// A leader changes voters before it has committed a record of its own epoch.
    ChangesBeforeItsFirstCommit,
    /// A leader changes voters while the latest voter set is uncommitted.
    ChangesUncommittedVoters,
    /// The leader stops tracking a `VotersRecord` that is still queued when its change times out.
    IgnoresQueuedRecords,
    /// A leader changes voters regardless of which of them have fetched from it.
    IgnoresUnavailableVoters,
    /// A removed voter counts its own vote towards a majority of the latest voters.
    RemovedVoterCountsOwnVote,
    /// A voter starts no election once its log has its removal.
    RemovedVoterStartsNoElection,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Quorum {
    pub(crate) replicas: Vec<Replica>,
    /// The number of accepted voter changes.
    pub(crate) voter_changes: u8,
    /// The longest log prefix that any leader has committed.
    pub(crate) committed: Log,
    /// Whether a committed record was lost.
    pub(crate) has_lost_commit: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    /// The replicas in the bit mask `granting` elect the candidate among them. A leader among them
    /// has crashed or resigns, and loses its leader state but not its log.
    Elect { candidate: usize, granting: u8 },
    /// A replica fetches all records that it lacks, and the leader learns its new end offset.
    Fetch { replica: usize, leader: usize },
    /// A leader accepts a voter change. A voter to be added first catches up with the leader.
    VoterChange { leader: usize, change: VoterChange },
    /// A leader appends its queued `VotersRecord`.
    AppendQueued { leader: usize },
    /// A leader's voter change times out.
    TimeOut { leader: usize },
}

impl Quorum {
    pub(crate) fn leaders(&self) -> impl Iterator<Item = (usize, &Replica)> {
        self.replicas.iter().enumerate().filter(|(_, replica)| replica.leader_state.is_some())
    }

    /// Extends the committed prefix, and flags a commit that conflicts with it.
    fn record_commits(&mut self) {
        for replica in &self.replicas {
            let Some(leader_state) = &replica.leader_state else { continue };
            let Some(high_watermark) = leader_state.leader.high_watermark() else { continue };
            let committed = &replica.log[..usize::try_from(high_watermark).unwrap()];
            let common = committed.len().min(self.committed.len());
            self.has_lost_commit |= committed[..common] != self.committed[..common];
            if committed.len() > self.committed.len() {
                self.committed = committed.to_vec();
            }
        }
    }
}

impl Model for Bounds {
    type State = Quorum;
    type Action = Action;

    fn init_states(&self) -> Vec<Quorum> {
        let replica = Replica::new((1 << self.voters) - 1);
        vec![Quorum {
            committed: replica.log.clone(),
            replicas: vec![replica; self.replicas],
            voter_changes: 0,
            has_lost_commit: false,
        }]
    }

    fn actions(&self, state: &Quorum, actions: &mut Vec<Action>) {
        for candidate in 0..self.replicas {
            self.add_election_actions(state, candidate, actions);
        }
        for (leader, replica) in state.leaders() {
            let leader_state = replica.leader_state.as_ref().unwrap();
            if leader_state.queued.is_some() {
                // A timeout after the append makes no difference: the uncommitted record blocks the
                // next change.
                actions.extend([Action::TimeOut { leader }, Action::AppendQueued { leader }]);
            }
            let (_, voters) = replica.voters();
            for other in (0..self.replicas).filter(|&other| other != leader) {
                // A replica that is in no voter set of either log also fetches, but its progress does
                // not count and it starts no election, so the model omits those fetches.
                if (replica.all_voters() | state.replicas[other].all_voters()) >> other & 1 == 1 {
                    actions.push(Action::Fetch { replica: other, leader });
                }
            }
            if state.voter_changes < self.voter_changes {
                for id in (0..self.replicas).filter(|&id| id != leader || voters >> id & 1 == 1) {
                    let is_voter = voters >> id & 1 == 1;
                    let change =
                        if is_voter { VoterChange::Remove(id) } else { VoterChange::Add(id) };
                    actions.push(Action::VoterChange { leader, change });
                }
            }
        }
    }

    fn next_state(&self, before: &Quorum, action: Action) -> Option<Quorum> {
        let mut state = before.clone();
        match action {
            Action::Elect { candidate, granting } => {
                let epoch = next_epoch(&state, granting);
                for id in ids_in_mask(granting) {
                    state.replicas[id].epoch = epoch;
                    state.replicas[id].leader_state = None;
                }
                let candidate_log = &state.replicas[candidate].log;
                state.has_lost_commit |= !candidate_log.starts_with(&state.committed);
                state.replicas[candidate].become_leader(candidate, epoch);
            }
            Action::Fetch { replica, leader } => {
                if !fetch(&mut state.replicas, replica, leader) {
                    return None;
                }
            }
            Action::VoterChange { leader, change } => {
                let (VoterChange::Add(id) | VoterChange::Remove(id)) = change;
                if let VoterChange::Add(_) = change {
                    // The new voter catches up, unless it is in a later epoch.
                    fetch(&mut state.replicas, id, leader);
                }
                if !self.start_voter_change(&mut state, leader, change) {
                    return None;
                }
                state.voter_changes += 1;
            }
            Action::AppendQueued { leader } => state.replicas[leader].append_queued(),
            Action::TimeOut { leader } => {
                if !state.replicas[leader].time_out() {
                    return None;
                }
            }
        }
        state.record_commits();
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = crate::properties::all();
        // A removal is truncated only after a third election.
        if self.max_epoch >= 3 {
            properties.push(crate::properties::removal_is_truncated());
        }
        properties
    }
}

impl Bounds {
    /// Adds an `Elect` action for every minimal majority that may elect `candidate`.
    fn add_election_actions(&self, state: &Quorum, candidate: usize, actions: &mut Vec<Action>) {
        for granting in self.majorities_for(state, candidate) {
            if next_epoch(state, granting) <= self.max_epoch {
                actions.push(Action::Elect { candidate, granting });
            }
        }
    }

    /// The minimal majorities that would elect `candidate`, each together with the candidate.
    pub(crate) fn majorities_for(&self, state: &Quorum, candidate: usize) -> Vec<u8> {
        let replica = &state.replicas[candidate];
        let is_voter = replica.voters().1 >> candidate & 1 == 1;
        if !is_voter && self.bug == InjectedBug::RemovedVoterStartsNoElection {
            return Vec::new();
        }
        let mut sets = electing_sets(candidate, &replica.log);
        if !is_voter && self.bug == InjectedBug::RemovedVoterCountsOwnVote {
            let without_one = |&set: &u8| ids_in_mask(set).map(move |id| set ^ 1 << id);
            sets = sets.iter().flat_map(without_one).collect();
        }
        let grants = |id: usize| state.replicas[id].is_no_more_up_to_date_than(&replica.log);
        let granted = sets.into_iter().filter(|set| ids_in_mask(*set).all(grants));
        granted.map(|set| set | 1 << candidate).collect()
    }

    /// Makes a leader start a voter change. Returns whether the leader accepts it.
    fn start_voter_change(&self, state: &mut Quorum, leader: usize, change: VoterChange) -> bool {
        let replica = &mut state.replicas[leader];
        match self.bug {
            InjectedBug::None
            | InjectedBug::RemovedVoterCountsOwnVote
            | InjectedBug::RemovedVoterStartsNoElection => replica.start_voter_change(change),
            _ => replica.change_with_bug(self.bug, change, &state.committed),
        }
    }
}

/// The first epoch in which all of `granting` can vote. A candidate in an earlier epoch retries.
fn next_epoch(state: &Quorum, granting: u8) -> u8 {
    ids_in_mask(granting).map(|id| state.replicas[id].epoch + 1).max().unwrap()
}

pub(crate) fn ids_in_mask(bits: u8) -> impl Iterator<Item = usize> {
    (0..REPLICAS).filter(move |id| bits >> id & 1 == 1)
}

/// A replica truncates its diverging records, appends the records that it lacks, and reports its
/// end offset. Returns whether anything changes.
///
/// A real replica reports its end offset only with its next fetch, so a real leader may know less.
/// The model loses no behaviour by this: such a leader only waits longer, and has committed less if
/// it is replaced meanwhile.
fn fetch(replicas: &mut [Replica], replica: usize, leader: usize) -> bool {
    let (epoch, log, end) =
        (replicas[leader].epoch, replicas[leader].log.clone(), replicas[leader].end_offset());
    let follower = &mut replicas[replica];
    if follower.epoch > epoch {
        return false;
    }
    let before = follower.clone();
    if follower.epoch < epoch {
        follower.leader_state = None;
        follower.epoch = epoch;
    }
    follower.log = log;
    let is_changed = before != *follower;
    let known_end_offset = replicas[leader].replica_end_offset(replica);
    replicas[leader].fetched(replica, end);
    is_changed || known_end_offset != Some(end)
}

/// Hashes only the state that affects later steps, and is invariant under permutations of replicas
/// with the same initial role. State that no leader decision depends on, such as the check-quorum
/// interval, is omitted.
impl Hash for Quorum {
    fn hash<H: Hasher>(&self, state: &mut H) {
        crate::symmetry::canonical_encoding(self).hash(state);
    }
}
