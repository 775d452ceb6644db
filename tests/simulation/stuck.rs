//! The ways in which a fully connected cluster can be stuck.
//!
//! 1. A leader appended its own removal, and crashed before enough replicas had the record. It is
//!    not a voter according to its own log, so it starts no election. It grants no vote to a
//!    shorter log, and all other logs are shorter. If the others need its vote, no leader is
//!    elected.
//!
//! 2. A leader is permanently gone after it has added a Kafka replica as a voter, and that replica
//!    has not fetched the `VotersRecord`. The replica stays an observer: it starts no election, and
//!    grants no pre-vote because it has fetched from that leader (KIP-996). The crate's observer
//!    grants pre-votes after a fetch timeout.
//!
//! 3. A Kafka replica is the leader while other replicas are in later epochs: a removed voter that
//!    does not know of its removal starts elections, and raises the epoch of the replicas that get
//!    its requests. If none of them is among the leader's voters, the leader never learns these
//!    epochs, and rejects their fetches. The crate's leader moves to a later epoch in this case.

use crate::node::Node;
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::voters::{ReplicaKey, VoterSet};
use kafka_coordination::kraft::{Replica, ReplicaRole};

/// The state of a replica that matters in elections.
struct Candidacy<'a> {
    index: usize,
    key: ReplicaKey,
    end: OffsetAndEpoch,
    /// The latest voter set in its log, and the previous voter set.
    voters: &'a VoterSet,
    before: Option<&'a VoterSet>,
    /// Whether it rejects pre-votes indefinitely.
    rejects_pre_votes: bool,
}

impl<'a> Candidacy<'a> {
    fn new(node: &Node, replica: &'a Replica) -> Self {
        let control = replica.control_log();
        let sets: Vec<_> = control.voter_sets().map(|(_, voters)| voters).collect();
        let before = sets.len().checked_sub(2).map(|index| sets[index]);
        let (index, key, end) = (node.index, node.key(), replica.log().end());
        let rejects_pre_votes = !node.is_voter() && node.rejects_pre_votes();
        Self { index, key, end, voters: control.voters(), before, rejects_pre_votes }
    }

    fn is_voter(&self) -> bool {
        self.voters.is_voter(&self.key)
    }

    /// Whether `voters` would elect this replica: a majority of them is in `all`, with logs that
    /// are no longer than its own.
    fn is_electable_by(&self, voters: &VoterSet, all: &[Self]) -> bool {
        let grants = |other: &&Self| voters.is_voter(&other.key) && other.end <= self.end;
        voters.is_voter(&self.key) && all.iter().filter(grants).count() >= voters.majority()
    }

    /// Whether it would be elected if it had not removed itself.
    fn is_unelectable_due_to_removal(&self, all: &[Self]) -> bool {
        let removed = self.before.and_then(|before| before.remove_voter(&self.key).ok());
        removed.as_ref() == Some(self.voters)
            && self.before.is_some_and(|before| self.is_electable_by(before, all))
    }
}

/// Why a cluster is stuck.
#[derive(Debug)]
pub(crate) enum Stuck {
    /// No leader can be elected, because this node has removed itself.
    Removed(usize),
    /// No leader can be elected, because these Kafka nodes reject pre-votes although their leader
    /// is gone.
    PreVotesRejected(Vec<usize>),
    /// These nodes are in later epochs than the leader, a Kafka node that never learns of those
    /// epochs.
    AheadOfLeaderEpoch(Vec<usize>),
}

/// Why a cluster is stuck; `None` if it is not, or if a replica is down.
pub(crate) fn why_stuck(nodes: &[Node]) -> Option<Stuck> {
    let replicas: Option<Vec<_>> =
        nodes.iter().map(|node| Some((node, node.replica.as_ref()?))).collect();
    let replicas = replicas?;
    let leads = |(_, replica): &&(&Node, &Replica)| replica.role() == ReplicaRole::Leader;
    match replicas.iter().filter(leads).max_by_key(|(_, replica)| replica.epoch()) {
        Some((node, leader)) if node.behaves_like_kafka() => {
            ahead_of_leader_epoch(leader, &replicas).map(Stuck::AheadOfLeaderEpoch)
        }
        Some(_) => None,
        None => without_leader(&replicas),
    }
}

/// Why no replica is elected: observers reject the necessary pre-votes, or the voter with the
/// longest log has removed itself.
fn without_leader(replicas: &[(&Node, &Replica)]) -> Option<Stuck> {
    let all: Vec<_> =
        replicas.iter().map(|(node, replica)| Candidacy::new(node, replica)).collect();
    let is_elected =
        |all: &[Candidacy<'_>]| all.iter().any(|it| it.is_electable_by(it.voters, all));
    if is_elected(&all) {
        let (rejecting, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|it| it.rejects_pre_votes);
        let is_blocked = !is_elected(&others);
        return is_blocked
            .then(|| Stuck::PreVotesRejected(rejecting.iter().map(|it| it.index).collect()));
    }
    let removed =
        all.iter().filter(|it| it.is_unelectable_due_to_removal(&all)).max_by_key(|it| it.end)?;
    // Observers may have longer logs, which does not matter: they start no election.
    let is_longest = !all.iter().any(|it| it.is_voter() && it.end >= removed.end);
    is_longest.then_some(Stuck::Removed(removed.index))
}

/// The nodes that are in later epochs than the leader. `None` if one of them, or a receiver of
/// their vote requests, is among the leader's voters, since the leader would then learn the epoch.
fn ahead_of_leader_epoch(leader: &Replica, replicas: &[(&Node, &Replica)]) -> Option<Vec<usize>> {
    let is_later = |replica: &Replica| replica.epoch() > leader.epoch();
    let later: Vec<_> = replicas.iter().filter(|(_, replica)| is_later(replica)).collect();
    let is_in_later_epoch = |key: &ReplicaKey| later.iter().any(|(node, _)| node.key() == *key);
    let learns_epoch = leader.control_log().voters().keys().any(|voter| is_in_later_epoch(&voter));
    let contacts_others = |(node, replica): &&(&Node, &Replica)| {
        node.is_voter()
            && !replica.control_log().voters().keys().all(|voter| is_in_later_epoch(&voter))
    };
    let is_permanent = !later.is_empty() && !learns_epoch && !later.iter().any(contacts_others);
    is_permanent.then(|| later.iter().map(|(node, _)| node.index).collect())
}
