//! The known states in which a cluster makes no progress although the network is healthy. Each
//! takes a node that behaves like Apache Kafka.
//!
//! 1. The log of an Apache Kafka replica has its removal, and the leader crashed before enough
//!    replicas had the record. The replica starts no election. It grants no vote to a candidate with
//!    a shorter log, and all other logs are shorter. If the other replicas need its vote, no leader
//!    is elected. This crate's replica starts elections until its removal is committed.
//!
//! 2. A leader is permanently down after it has added an Apache Kafka replica as a voter, and that
//!    replica has not fetched the `VotersRecord`. The replica stays an observer: it starts no
//!    election, and grants no pre-vote because it has fetched from that leader (KIP-996). This
//!    crate's observer grants pre-votes after a fetch timeout.
//!
//! 3. An Apache Kafka replica is the leader while other replicas are in later epochs: a removed
//!    voter that does not know of its removal starts elections, and raises the epoch of the
//!    replicas that get its requests. If none of these replicas is in the leader's voter set, the
//!    leader never learns their epochs, and rejects their fetches. This crate's leader moves to a
//!    later epoch in this case.

use crate::node::Node;
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::voters::{ReplicaKey, VoterSet};
use kafka_coordination::kraft::{Replica, ReplicaRole};

/// The state of a replica that matters in elections.
struct ElectionView<'a> {
    index: usize,
    key: ReplicaKey,
    log_end: OffsetAndEpoch,
    /// The latest voter set in the replica's log, and the previous voter set.
    voters: &'a VoterSet,
    previous_voters: Option<&'a VoterSet>,
    starts_elections: bool,
    /// Whether the replica rejects pre-votes indefinitely.
    rejects_pre_votes: bool,
}

impl<'a> ElectionView<'a> {
    fn new(node: &Node, replica: &'a Replica) -> Self {
        let control = replica.control_log();
        let voter_sets: Vec<_> = control.voter_sets().map(|(_, voters)| voters).collect();
        let previous_voters = voter_sets.len().checked_sub(2).map(|index| voter_sets[index]);
        let (index, key, log_end) = (node.index, node.key(), replica.log().end());
        let rejects_pre_votes = !node.is_voter() && node.rejects_pre_votes();
        let (voters, starts_elections) = (control.voters(), node.starts_elections());
        Self { index, key, log_end, voters, previous_voters, starts_elections, rejects_pre_votes }
    }

    /// Whether `voters` would elect this replica: a majority of them is in `all`, with logs that
    /// are no longer than this replica's.
    fn is_electable_by(&self, voters: &VoterSet, all: &[Self]) -> bool {
        let grants = |other: &&Self| voters.is_voter(&other.key) && other.log_end <= self.log_end;
        all.iter().filter(grants).count() >= voters.majority()
    }

    /// Whether this replica would be elected if it had not been removed from the voter set.
    fn is_unelectable_due_to_removal(&self, all: &[Self]) -> bool {
        let removed = self
            .previous_voters
            .and_then(|previous_voters| previous_voters.remove_voter(&self.key).ok());
        !self.starts_elections
            && removed.as_ref() == Some(self.voters)
            && self
                .previous_voters
                .is_some_and(|previous_voters| self.is_electable_by(previous_voters, all))
    }
}

/// Why a cluster is stuck.
#[derive(Debug)]
pub(crate) enum StuckReason {
    /// No leader can be elected, because this Kafka node is removed and has the longest log.
    RemovedVoterIsAhead(usize),
    /// No leader can be elected, because these Kafka nodes reject pre-votes although their leader
    /// is gone.
    PreVotesRejected(Vec<usize>),
    /// These nodes are in later epochs than the leader, a Kafka node that never learns of those
    /// epochs.
    AheadOfLeaderEpoch(Vec<usize>),
}

/// Why a cluster is stuck; `None` if it is not, or if a replica is down.
pub(crate) fn stuck_reason(nodes: &[Node]) -> Option<StuckReason> {
    let replicas: Option<Vec<_>> =
        nodes.iter().map(|node| Some((node, node.replica.as_ref()?))).collect();
    let replicas = replicas?;
    let is_leader = |(_, replica): &&(&Node, &Replica)| replica.role() == ReplicaRole::Leader;
    match replicas.iter().filter(is_leader).max_by_key(|(_, replica)| replica.epoch()) {
        Some((node, leader)) if node.behaves_like_kafka() => {
            ahead_of_leader_epoch(leader, &replicas).map(StuckReason::AheadOfLeaderEpoch)
        }
        Some(_) => None,
        None => no_leader_reason(&replicas),
    }
}

/// Why no replica is elected: observers reject the necessary pre-votes, or the voter with the
/// longest log is removed.
fn no_leader_reason(replicas: &[(&Node, &Replica)]) -> Option<StuckReason> {
    let all: Vec<_> =
        replicas.iter().map(|(node, replica)| ElectionView::new(node, replica)).collect();
    let can_elect_leader = |all: &[ElectionView<'_>]| {
        all.iter().any(|it| it.starts_elections && it.is_electable_by(it.voters, all))
    };
    if can_elect_leader(&all) {
        let (rejecting, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|it| it.rejects_pre_votes);
        let is_blocked = !can_elect_leader(&others);
        return is_blocked
            .then(|| StuckReason::PreVotesRejected(rejecting.iter().map(|it| it.index).collect()));
    }
    let removed = all
        .iter()
        .filter(|it| it.is_unelectable_due_to_removal(&all))
        .max_by_key(|it| it.log_end)?;
    // Observers may have longer logs, which does not matter: they start no election.
    let is_longest = !all.iter().any(|it| it.starts_elections && it.log_end >= removed.log_end);
    is_longest.then_some(StuckReason::RemovedVoterIsAhead(removed.index))
}

/// The nodes that are in later epochs than the leader. `None` if the leader may still learn the
/// epoch: one of them is among its voters, or sends vote requests to a replica in no later epoch.
fn ahead_of_leader_epoch(leader: &Replica, replicas: &[(&Node, &Replica)]) -> Option<Vec<usize>> {
    let is_later = |replica: &Replica| replica.epoch() > leader.epoch();
    let in_later_epoch: Vec<_> = replicas.iter().filter(|(_, replica)| is_later(replica)).collect();
    let is_in_later_epoch =
        |key: &ReplicaKey| in_later_epoch.iter().any(|(node, _)| node.key() == *key);
    let learns_epoch = leader.control_log().voters().keys().any(|voter| is_in_later_epoch(&voter));
    let spreads_epoch = |(node, replica): &&(&Node, &Replica)| {
        node.starts_elections()
            && !replica.control_log().voters().keys().all(|voter| is_in_later_epoch(&voter))
    };
    let is_permanent =
        !in_later_epoch.is_empty() && !learns_epoch && !in_later_epoch.iter().any(spreads_epoch);
    is_permanent.then(|| in_later_epoch.iter().map(|(node, _)| node.index).collect())
}
