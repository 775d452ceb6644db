//! The invariants of a single replica, and of its transitions.
//!
//! - The election state in memory is durable. Epochs and high watermarks never decrease, and the
//!   leader and the vote of an epoch never change.
//! - Each state is complete: a follower has its leader's endpoints, and a leader's high watermark
//!   is above its epoch start offset.
//! - Only a voter starts an election, or a removed one that does not know its removal to be committed.
//! - The log matches its `LogIndex`, and no batch has a later epoch than the replica.
//! - Only responses from a follower's leader reset the follower's fetch timeout.
//! - Every request gets its response in time.

use crate::node::{Node, ObservedState, StateMachine};
use crate::safety::SafetyChecker;
use crate::transitions::State;
use kafka_coordination::Monotonic;
use kafka_coordination::kraft::inside::EpochState;
use kafka_coordination::kraft::log::ControlLog;
use kafka_coordination::kraft::message::{Answer, Request, Response};
use kafka_coordination::kraft::voters::Endpoints;
use kafka_coordination::kraft::{ElectionState, Replica, ReplicaRole};

/// The kind of input that the replica has handled since its last check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InputKind {
    /// An input that may reset a follower's fetch timeout.
    FromLeader,
    Other,
}

/// The observable state of a replica.
pub(crate) fn observable_state(node: &Node, replica: &Replica, clock: Monotonic) -> ObservedState {
    let state = replica.inspect().state();
    let fetch_deadline = match state {
        EpochState::Follower(follower) => {
            let remaining = follower.remaining_fetch_ms(clock);
            (remaining > 0).then(|| clock.saturating_add(remaining))
        }
        _ => None,
    };
    ObservedState {
        state: State::of(state),
        transition_count: replica.inspect().generation(),
        voted_key: state.voted_key(),
        leader_endpoint_count: state.leader_endpoints().map_or(0, Endpoints::len),
        high_watermark: state.high_watermark(),
        log_high_watermark: replica.log().high_watermark(),
        is_observer: !replica.control_log().voters().is_voter(&node.key()),
        fetch_deadline,
    }
}

/// Checks the change between two consecutive observations.
pub(crate) fn check_state_change(
    node: &Node,
    now: &ObservedState,
    input_kind: InputKind,
) -> Result<(), String> {
    let (index, Some(before)) = (node.index, &node.observed) else { return Ok(()) };
    let (old, new) = (before.state, now.state);
    let err = |what: &str| Err(format!("node {index} {what}: {before:?}, then {now:?}"));
    if new.epoch < old.epoch {
        return err("goes back to an earlier epoch");
    }
    if new.epoch == old.epoch {
        if old.leader.is_some() && new.leader != old.leader {
            return err("changes the leader of an epoch");
        }
        let has_led = matches!(new.role, ReplicaRole::Leader | ReplicaRole::Resigned);
        if before.voted_key.is_some() && now.voted_key != before.voted_key && !has_led {
            return err("changes its vote");
        }
    }
    if now.log_high_watermark < before.log_high_watermark {
        return err("lowers the high watermark of its log");
    }
    let may_reset = matches!(new.role, ReplicaRole::Leader | ReplicaRole::Resigned);
    if now.high_watermark < before.high_watermark && (!may_reset || new == old) {
        return err("lowers its high watermark");
    }
    let is_same_state = now.transition_count == before.transition_count;
    if is_same_state && now.fetch_deadline > before.fetch_deadline && input_kind == InputKind::Other
    {
        return err("resets its fetch timeout without a response from its leader");
    }
    Ok(())
}

/// Checks that the epoch and the vote in a request are durable.
pub(crate) fn check_request(node: &Node, request: &Request) -> Result<(), String> {
    let (epoch, is_vote) = match request {
        Request::Vote(vote) => (vote.epoch, !vote.is_pre_vote),
        Request::BeginQuorumEpoch(begin) => (begin.epoch, false),
        Request::EndQuorumEpoch(end) => (end.epoch, false),
        Request::Fetch(fetch) => (fetch.leader_epoch, false),
        Request::FetchSnapshot(fetch) => (fetch.leader_epoch, false),
        Request::UpdateVoter(update) => (update.leader_epoch, false),
        _ => return Ok(()),
    };
    let stored = node.disk.election().filter(|stored| stored.epoch() == epoch);
    let voted = stored.and_then(ElectionState::voted_key);
    if stored.is_some() && (!is_vote || voted.is_some_and(|voted| voted.matches(&node.key()))) {
        return Ok(());
    }
    Err(format!("node {} sends {request:?}, and {stored:?} is durable", node.index))
}

/// Checks that the epoch, the leader and the vote in a response are durable.
pub(crate) fn check_response(
    node: &Node,
    safety: &SafetyChecker,
    request: &Request,
    response: &Response,
) -> Result<(), String> {
    fn epoch_and_leader<T>(result: &Answer<T>) -> Option<(i32, Option<i32>)> {
        result.partition.as_ref().map(|partition| (partition.epoch, partition.leader_id))
    }
    let sent = match response {
        Response::Vote(result) => epoch_and_leader(result),
        Response::BeginQuorumEpoch(result) | Response::EndQuorumEpoch(result) => {
            epoch_and_leader(result)
        }
        Response::Fetch(result) => epoch_and_leader(result),
        Response::FetchSnapshot(result) => epoch_and_leader(result),
        _ => None,
    };
    let (index, stored) = (node.index, node.disk.election());
    let durable = stored.map(|stored| (stored.epoch(), stored.leader_id()));
    // A response for an epoch that has since ended is valid if it contains no leader id.
    let is_past_epoch = |(epoch, leader): (i32, Option<i32>)| {
        leader.is_none() && durable.is_some_and(|(durable_epoch, _)| epoch < durable_epoch)
    };
    if sent.is_some_and(|sent| Some(sent) != durable && !is_past_epoch(sent)) {
        return Err(format!("node {index} responds with {response:?}, and {stored:?} is durable"));
    }
    let (Request::Vote(vote), Response::Vote(result)) = (request, response) else { return Ok(()) };
    let grants = result.partition.as_ref().is_some_and(|partition| partition.body);
    let role = node.replica.as_ref().map(Replica::role);
    match role {
        Some(ReplicaRole::Unattached | ReplicaRole::Prospective) if grants => {}
        Some(ReplicaRole::Leader) | None if grants => {
            return Err(format!("leader {index} grants {vote:?}"));
        }
        Some(role) if grants && !vote.is_pre_vote => {
            return Err(format!("{role:?} {index} grants {vote:?}"));
        }
        _ => {}
    }
    if grants && !vote.is_pre_vote {
        return safety.check_vote_durable(node, vote.epoch, &vote.candidate);
    }
    Ok(())
}

/// Checks the invariants that hold after every input.
pub(crate) fn check_invariants(
    node: &Node,
    safety: &mut SafetyChecker,
    persists_votes: bool,
) -> Result<(), String> {
    let Some(replica) = &node.replica else { return Ok(()) };
    let index = node.index;
    if let Some(fatal) = replica.fatal() {
        return Err(format!("node {index} has stopped: {fatal}"));
    }
    let state = replica.inspect().state();
    if let Some(leader) = state.leader_id() {
        safety.check_single_leader(state.epoch(), leader)?;
    }
    let stored = node.disk.election();
    if persists_votes && !stored.is_some_and(|stored| matches_durable_state(stored, state)) {
        return Err(format!("node {index} is {state:?}, and {stored:?} is durable"));
    }
    let endpoint_count = state.leader_endpoints().map_or(0, Endpoints::len);
    match state {
        EpochState::Follower(follower)
            if endpoint_count == 0 || follower.leader_id() == node.id() =>
        {
            return Err(format!("node {index} follows {}", follower.leader_id()));
        }
        EpochState::Leader(leader) => {
            let start = leader.epoch_start_offset();
            if leader.high_watermark().is_some_and(|offset| offset <= start) {
                return Err(format!("leader {index} commits nothing of its own epoch"));
            }
        }
        EpochState::Prospective(_) | EpochState::Candidate(_)
            if !node.is_voter() && !node.has_uncommitted_removal() =>
        {
            return Err(format!("node {index} starts an election but is not a voter"));
        }
        EpochState::Unattached(_) | EpochState::Candidate(_) if endpoint_count > 0 => {
            return Err(format!("node {index} has endpoints of an unknown leader"));
        }
        _ => {}
    }
    check_log(node, replica)
}

fn check_log(node: &Node, replica: &Replica) -> Result<(), String> {
    let (index, log, control) = (node.index, replica.log(), replica.control_log());
    let (start, high_watermark, end) = (log.start_offset(), log.high_watermark(), log.end_offset());
    let first = log.snapshots().first().copied();
    let is_valid = start <= high_watermark
        && high_watermark <= end
        && control.next_offset() == end
        && replica.inspect().state().high_watermark().is_none_or(|offset| offset <= end)
        && first.is_none_or(|first| start <= first.offset || first.offset == 0)
        && (start == 0 || first.is_some_and(|first| first.offset == start));
    if !is_valid {
        return Err(format!(
            "the log of node {index} is {log:?}, read up to {}",
            control.next_offset()
        ));
    }
    if log.last_fetched_epoch() > replica.epoch() {
        return Err(format!("the log of node {index} is of a later epoch than the node"));
    }
    Ok(())
}

/// Checks a leader change notification to the state machine.
pub(crate) fn check_leader_change(
    node: &Node,
    leader: Option<i32>,
    epoch: i32,
) -> Result<(), String> {
    let (index, StateMachine { next_offset, leader: last, .. }) = (node.index, node.state_machine);
    let is_new = last.is_none_or(|(last_leader, last_epoch)| {
        epoch > last_epoch || epoch == last_epoch && last_leader.is_none() && leader.is_some()
    });
    if !is_new {
        return Err(format!("node {index} is notified of {leader:?} in {epoch} late"));
    }
    let replica = node.replica.as_ref().expect("node is up");
    if let EpochState::Leader(leader_state) = replica.inspect().state()
        && leader == Some(node.id())
        && epoch == leader_state.epoch()
        && next_offset <= leader_state.epoch_start_offset()
    {
        return Err(format!(
            "node {index} is notified that it leads {epoch}, and is at {next_offset}"
        ));
    }
    Ok(())
}

/// Checks the invariants of an idle replica.
pub(crate) fn check_idle(node: &Node, replica: &Replica, clock: Monotonic) -> Result<(), String> {
    let index = node.index;
    for (id, pending) in &node.pending_requests {
        let max_wait = match &pending.request {
            Some(Request::Fetch(fetch)) => i64::from(fetch.max_wait_ms),
            Some(Request::AddVoter(_) | Request::RemoveVoter(_) | Request::UpdateVoter(_))
            | None => i64::from(node.config.request_timeout_ms),
            Some(_) => 0,
        };
        if clock.millis_since(pending.received_at) > max_wait || max_wait == 0 {
            return Err(format!("node {index} does not respond to {id:?}: {pending:?}"));
        }
    }
    let state = replica.inspect().state();
    if let EpochState::Leader(leader) = state
        && leader.is_resignation_requested()
    {
        return Err(format!("leader {index} must resign, but does not"));
    }
    let leads_alone = state.kind() == ReplicaRole::Leader
        && replica.control_log().voters().is_only_voter(&node.key());
    if node.is_voter() && !leads_alone && replica.next_deadline().is_none() {
        return Err(format!("voter {index} has no deadline"));
    }
    Ok(())
}

/// Checks that a replica's log end offset, voter sets and `kraft.version` history equal those read
/// from its disk. Expensive.
pub(crate) fn check_log_matches_disk(node: &Node) -> Result<(), String> {
    let Some(replica) = &node.replica else { return Ok(()) };
    let index = node.index;
    let ends = (node.disk.end_offset(), replica.log().end_offset());
    if ends.0 != ends.1 {
        return Err(format!("the log of node {index} ends at {} and not at {}", ends.0, ends.1));
    }
    let from_disk = node.disk.control_log(None);
    let control_log = replica.control_log();
    // The two histories may differ before the latest snapshot.
    let from = node.disk.snapshots.keys().map(|id| id.offset - 1).max().unwrap_or(-1);
    let entries = [&from_disk, control_log].into_iter().flat_map(|log| {
        let voters = log.voter_sets().map(|(offset, _)| offset);
        voters.chain(log.kraft_versions().map(|(offset, _)| offset)).collect::<Vec<_>>()
    });
    let changes = entries.chain([from]).filter(|offset| *offset >= from);
    for offset in changes.filter(|offset| *offset < from_disk.next_offset()) {
        let (read, known) = (from_disk.voters_at(offset), control_log.voters_at(offset));
        if read != known
            || from_disk.kraft_version_at(offset) != control_log.kraft_version_at(offset)
        {
            return Err(format!("node {index} knows {known:?} at {offset}, its log has {read:?}"));
        }
    }
    let latest = |log: &ControlLog| (log.voters().clone(), log.kraft_version(), log.next_offset());
    if latest(&from_disk) != latest(control_log) {
        return Err(format!(
            "node {index} reads {:?}, its log has {:?}",
            latest(control_log),
            latest(&from_disk)
        ));
    }
    Ok(())
}

/// Whether the durable election state equals the state in memory. Ignores the voters, and the voted
/// directory id if the file's version has none.
fn matches_durable_state(stored: &ElectionState, state: &EpochState) -> bool {
    let is_vote_same = match (stored.voted_key(), state.voted_key()) {
        (Some(stored), Some(memory)) => stored.matches(&memory),
        (stored, memory) => stored == memory,
    };
    is_vote_same && stored.epoch() == state.epoch() && stored.leader_id() == state.leader_id()
}
