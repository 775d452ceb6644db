//! The voters and the leader that a node misses, and its warnings about them.

use super::super::host::storage::dynamic_voter;
use super::calls::{Throttle, WARNING_INTERVAL};
use kafka_coordination::kraft::format::{Address, DynamicVoter};
use kafka_coordination::kraft::message::Response;
use kafka_coordination::kraft::{DescribeVersion, Replica};
use kafka_coordination::{Clock, ErrorCode, SystemClock};
use std::time::{Duration, Instant};

pub(crate) const NO_LEADER: &str = "this node knows no leader: check that a majority of the voters \
    runs, that its list of nodes has one of them, that all have one cluster id and differ in their \
    node ids, and that no link is too slow to carry a batch within the fetch timeout";
const NEVER_LED: &str = ". If no node has ever had a leader and the lowest node id has lost its \
    disk, stop all nodes and then empty all directories";

pub(crate) struct Silence {
    /// The voters at which the last request has failed, since this node has last had a leader.
    failed: Vec<DynamicVoter>,
    /// A voter that has never fetched from this leader is silent from this time on.
    leads_since: Option<Instant>,
    voter_warning: Throttle,
    /// When to warn, unless this node leads or fetches from a leader by then.
    leader_deadline: Instant,
}

impl Silence {
    pub(crate) fn new() -> Self {
        Self {
            failed: Vec::new(),
            leads_since: None,
            voter_warning: Throttle::default(),
            leader_deadline: Instant::now() + WARNING_INTERVAL,
        }
    }

    pub(crate) fn note_leader(&mut self) {
        self.leader_deadline = Instant::now() + WARNING_INTERVAL;
        self.failed.clear();
    }

    /// Takes the result of each request to a peer.
    pub(crate) fn note(&mut self, replica: &Replica, peer: &Address, response: Option<&Response>) {
        let has_failed = match response {
            None => true,
            Some(Response::Vote(it)) => {
                it.partition.as_ref().is_none_or(|it| it.error == ErrorCode::InvalidVoterKey)
            }
            // A node with a new disk responds in place of the former voter, and only a vote shows that.
            Some(_) if !replica.is_observer() => return,
            Some(_) => false,
        };
        let is_peer = |it: &DynamicVoter| it.host() == &*peer.host && it.port() == peer.port;
        self.failed.retain(|it| !is_peer(it));
        if has_failed {
            self.failed.extend(voters(replica).filter(is_peer));
        }
    }

    /// Returns `Status::silent_voters`, and logs the warning that is due.
    pub(crate) fn check(
        &mut self,
        replica: &Replica,
        follows: bool,
        clock: &SystemClock,
    ) -> Vec<DynamicVoter> {
        // `leader_id` would not do: a follower keeps the id of a leader that is long gone.
        if let Some(silent) = self.check_as_leader(replica, clock) {
            self.note_leader();
            return silent;
        }
        self.leads_since = None;
        if follows {
            self.failed.clear();
            return Vec::new();
        }
        let silent: Vec<_> = voters(replica).filter(|it| self.failed.contains(it)).collect();
        // A node that was set up wrongly waits like any other, so only the time shows the mistake.
        if self.leader_deadline <= Instant::now() {
            self.leader_deadline = Instant::now() + WARNING_INTERVAL;
            // In a later epoch, the directories can have committed commands.
            let advice = if replica.epoch() == 0 { NEVER_LED } else { "" };
            tracing::warn!(
                voters = replica.control_log().voters().len(),
                is_voter = !replica.is_observer(),
                silent = names(&silent),
                "{NO_LEADER}{advice}"
            );
        }
        silent
    }

    fn check_as_leader(
        &mut self,
        replica: &Replica,
        clock: &SystemClock,
    ) -> Option<Vec<DynamicVoter>> {
        let now = clock.timestamp();
        let quorum = replica.describe_quorum(DescribeVersion::V1, clock.monotonic(), now)?;
        let led = self.leads_since.get_or_insert_with(Instant::now).elapsed();
        let limit = 2 * Duration::from_millis(replica.config().quorum.fetch_timeout_ms.into());
        let mut silent = Vec::new();
        let mut longest = Duration::ZERO;
        for state in &quorum.voters {
            let time = Duration::from_millis(now.as_millis().abs_diff(state.last_fetch_timestamp));
            let time = time.min(led);
            if time >= limit {
                silent.extend(voters(replica).find(|it| it.node_id() == state.replica_id));
                longest = longest.max(time);
            }
        }
        if longest >= limit + WARNING_INTERVAL && self.voter_warning.is_due() {
            let count = quorum.voters.len();
            let spare = (count - silent.len()).saturating_sub(count / 2 + 1);
            tracing::warn!(
                silent = names(&silent),
                "voters do not fetch, and the quorum survives the loss of {spare} more: start them, \
                 or remove them if they are gone for good"
            );
        }
        Some(silent)
    }
}

fn voters(replica: &Replica) -> impl Iterator<Item = DynamicVoter> {
    replica.control_log().voters().iter().flat_map(dynamic_voter)
}

fn names(voters: &[DynamicVoter]) -> String {
    voters.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
