//! What a cluster has to achieve while [faults last](crate::lasting_faults).
//!
//! - A record that the client writes is committed within [`MAX_PAUSE_MS`], again and again.
//! - Elections end: few epochs begin in the second half of the run.
//! - A node that reaches the leader both ways catches up within [`MAX_LAG_MS`], also with a slow disk.
//! - No node sends requests in a tight loop.
//!
//! A run does not demand this:
//!
//! - A commit while the cluster is in the state of a [`Limit`].
//! - That a node catches up if it keeps restarting or cannot flush, since it cannot store the records.
//! - That a node outside the voters finds a new leader if some of its peers do not respond. No leader
//!   announces itself to it. It asks its bootstrap servers, or only the voters of its own log.
//!   [`crate::silent_nodes`] bounds the search of an observer whose peers are silent.
//! - That a download ends although its snapshot is deleted. The hosts keep their snapshots and logs
//!   once the faults last, as the guide demands for the time of a download.
//! - That elections end for good while messages are lost. Two losses in a row can outlast check-quorum.
//! - A commit if a follower of a bare majority needs four seconds for a flush, since check-quorum
//!   expires before it confirms a record. So in the core only an established leader is that slow.

use crate::cluster::Cluster;
use crate::lasting_faults::{DURATION_MS, FaultKind, LastingFaults, NodeFault};
use crate::node::Node;
use kafka_coordination::kraft::ReplicaEffect;
use std::collections::BTreeMap;

/// The longest time without a commit.
const MAX_PAUSE_MS: i64 = 60_000;

/// The longest time that a node may need to reach an offset that was committed.
const MAX_LAG_MS: i64 = 120_000;

/// The most requests that a node may send on one connection within a second, unless it makes progress.
/// The retry backoff allows 50.
const MAX_REQUESTS_PER_SECOND: u32 = 60;

/// The most epochs that may begin in the second half of a run. If each lost fetch cost an election,
/// a bare majority would have more.
const fn max_late_epochs(kind: FaultKind) -> i32 {
    if kind.loss_rate() > 0 { 14 } else { 3 }
}

/// The documented limits. In the first two, a leader outside the core cannot commit, but enough voters
/// fetch from it for check-quorum. A voter of the core receives its responses, and so rejects pre-votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Limit {
    /// The leader counts itself for check-quorum, though its flush never ends.
    HungFlushOfLeader,
    /// The leader counts the fetches of voters that do not receive its responses.
    OneWayFollowers,
    /// The core needs the vote of a node whose addition was never committed. That node has the
    /// longest log, from a later leader that lacked the addition, and so starts no election.
    AddedObserverIsAhead,
}

/// The requests that each node has sent since its last progress, by the id of their connection, with
/// the time of the first.
#[derive(Debug, Default)]
pub(crate) struct RequestCounts(BTreeMap<(usize, i32), (i64, u32)>);

impl RequestCounts {
    pub(crate) fn record(
        &mut self,
        index: usize,
        effect: &ReplicaEffect,
        now: i64,
    ) -> Result<(), String> {
        match effect {
            ReplicaEffect::Append(_) | ReplicaEffect::WriteSnapshot(_) => {
                self.0.retain(|(sender, _), _| *sender != index);
            }
            ReplicaEffect::Send { to, request, .. } => {
                let (since, count) = self.0.entry((index, to.id)).or_insert((now, 0));
                if now - *since >= 1_000 {
                    (*since, *count) = (now, 0);
                }
                *count += 1;
                if *count > MAX_REQUESTS_PER_SECOND {
                    return Err(format!("node {index} sends in a tight loop: {request:?}"));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// The progress of a run, from the time at which its faults begin to last.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) longest_pause_ms: i64,
    pub(crate) longest_lag_ms: i64,
    pub(crate) late_epochs: i32,
    /// The limit that has excused a long pause, if any.
    pub(crate) limit: Option<Limit>,
    /// The time of the last commit, and the last value that the client had written by then.
    last_commit: (i64, u64),
    /// The last time at which a commit was made or could not be demanded.
    paused_since_ms: i64,
    /// For each node, a time and the offset that was committed then, which the node has to reach.
    targets: Vec<(i64, i64)>,
    epoch: i32,
}

impl Progress {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        let targets = vec![(0, cluster.safety.committed_offset()); cluster.nodes.len()];
        Self { last_commit: (0, cluster.next_value), targets, ..Self::default() }
    }

    pub(crate) fn observe(&mut self, cluster: &Cluster, elapsed_ms: i64) {
        let lasting = cluster.lasting.as_ref().expect("the faults have started");
        let leader = cluster.leader().map(|index| &cluster.nodes[index]);

        self.longest_pause_ms = self.longest_pause_ms.max(elapsed_ms - self.paused_since_ms);
        let (committed_at, value) = self.last_commit;
        if cluster.safety.committed_offset_after_value(value).is_some() {
            self.last_commit = (elapsed_ms, cluster.next_value);
            self.paused_since_ms = elapsed_ms;
        } else if let Some(limit) = leader.map_or_else(
            || election_limit(cluster, lasting),
            |it| leader_limit(cluster, lasting, it),
        ) {
            self.paused_since_ms = elapsed_ms;
            if elapsed_ms - committed_at > MAX_PAUSE_MS {
                self.limit = Some(limit);
            }
        }

        let epochs = lasting.core.iter().map(|index| cluster.nodes[*index].state.epoch);
        let epoch = epochs.max().unwrap_or(0);
        if elapsed_ms > DURATION_MS / 2 && epoch > self.epoch {
            self.late_epochs += 1;
        }
        for (node, (since, offset)) in cluster.nodes.iter().zip(&mut self.targets) {
            self.longest_lag_ms = self.longest_lag_ms.max(elapsed_ms - *since);
            let is_behind = node.state_machine.next_offset < *offset;
            // A download starts again in each epoch.
            let must_catch_up = epoch == self.epoch
                && leader.is_some_and(|leader| must_catch_up(cluster, lasting, node, leader));
            if !is_behind || !must_catch_up {
                (*since, *offset) = (elapsed_ms, cluster.safety.committed_offset());
            }
        }
        self.epoch = epoch;
    }

    pub(crate) fn check(&self, kind: FaultKind) -> Result<(), String> {
        let Self { longest_pause_ms, longest_lag_ms, late_epochs, .. } = *self;
        if longest_pause_ms > MAX_PAUSE_MS {
            return Err(format!("nothing is committed for {longest_pause_ms} ms"));
        }
        if longest_lag_ms > MAX_LAG_MS {
            return Err(format!("a node does not catch up for {longest_lag_ms} ms"));
        }
        if late_epochs > max_late_epochs(kind) {
            return Err(format!("elections do not end: {late_epochs} late epochs"));
        }
        Ok(())
    }
}

/// Whether the latest voter set in the log of `owner` has `node`.
fn is_voter_of(owner: &Node, node: &Node) -> bool {
    owner.replica.as_ref().is_some_and(|it| it.control_log().voters().is_voter(&node.key()))
}

fn must_catch_up(cluster: &Cluster, lasting: &LastingFaults, node: &Node, leader: &Node) -> bool {
    let can_store = !matches!(
        cluster.fault_of(node.index),
        NodeFault::Down | NodeFault::Restarts | NodeFault::HungFlush
    );
    let finds_leader = is_voter_of(leader, node)
        || node.state.leader == Some(leader.id())
        || (0..cluster.nodes.len()).all(|peer| {
            lasting.connects(node.index, peer) && cluster.fault_of(peer) != NodeFault::Down
        });
    // A leader that cannot commit does not learn the high watermark.
    can_store
        && lasting.connects(node.index, leader.index)
        && finds_leader
        && leader_limit(cluster, lasting, leader).is_none()
}

/// The limit that keeps the core from electing a leader, if any.
fn election_limit(cluster: &Cluster, lasting: &LastingFaults) -> Option<Limit> {
    let core = || lasting.core.iter().map(|index| &cluster.nodes[*index]);
    let log_end = |node: &Node| node.replica.as_ref().map(|replica| replica.log().end());
    let longest_of_candidates = core().filter(|node| node.starts_elections()).map(log_end).max()?;
    let is_ahead = |node: &Node| {
        log_end(node) > longest_of_candidates
            && !cluster.safety.voters.is_voter(&node.key())
            && core().any(|other| is_voter_of(other, node))
    };
    core().any(is_ahead).then_some(Limit::AddedObserverIsAhead)
}

/// The limit that keeps this leader in office without commits, if any.
fn leader_limit(cluster: &Cluster, lasting: &LastingFaults, leader: &Node) -> Option<Limit> {
    if lasting.core.contains(&leader.index) {
        return None;
    }
    let majority = leader.replica.as_ref()?.control_log().voters().majority();
    let fetching = cluster.nodes.iter().filter(|node| {
        is_voter_of(leader, node)
            && node.replica.is_some()
            && (node.index == leader.index || lasting.delivers(node.index, leader.index))
    });
    let flushes = |node: &&Node| cluster.fault_of(node.index) != NodeFault::HungFlush;
    let receiving = fetching
        .clone()
        .filter(|node| node.index == leader.index || lasting.delivers(leader.index, node.index));
    let is_defended = receiving.clone().any(|node| lasting.core.contains(&node.index));
    if !is_defended || fetching.count() < majority {
        return None;
    }
    let replicating = receiving.filter(flushes).count();
    let own_flush_hangs = !flushes(&leader);
    (replicating < majority).then_some(if own_flush_hangs {
        Limit::HungFlushOfLeader
    } else {
        Limit::OneWayFollowers
    })
}

/// The worst figures of these runs, for the test's output.
pub(crate) fn summary(kind: FaultKind, runs: &[Progress]) -> String {
    let max = |figure: fn(&Progress) -> i64| runs.iter().map(figure).max().unwrap_or(0);
    let mut at_limits = BTreeMap::<Limit, usize>::new();
    runs.iter().filter_map(|run| run.limit).for_each(|it| *at_limits.entry(it).or_default() += 1);
    format!(
        "{} of {} runs stall; at most {} ms of pause, {} ms of lag, {} late epochs; runs at a limit: {at_limits:?}",
        runs.iter().filter(|run| run.check(kind).is_err()).count(),
        runs.len(),
        max(|run| run.longest_pause_ms),
        max(|run| run.longest_lag_ms),
        max(|run| run.late_epochs.into()),
    )
}
