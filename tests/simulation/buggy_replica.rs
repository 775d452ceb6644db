//! Emulates a deliberately injected bug in one node by rewriting that replica's inputs and effects.

use crate::in_flight::InFlightRequests;
use crate::injected_bug::InjectedBug;
use crate::node::{Node, id};
use kafka_coordination::kraft::inside::EpochState;
use kafka_coordination::kraft::log::ControlRecord;
use kafka_coordination::kraft::message::{
    BatchContent, LogBatch, PartitionAnswer, Request, Response, VoteRequest,
};
use kafka_coordination::kraft::voter_changes::majority_end_offset;
use kafka_coordination::kraft::voters::{VoterNode, VoterSet};
use kafka_coordination::kraft::{Correlation, ReplicaEffect, ReplicaRole};

/// Rewrites a request so that a correct replica handles it as a buggy replica would.
pub(crate) fn rewrite_request(bug: InjectedBug, node: &Node, request: &mut Request) {
    let replica = node.replica.as_ref().expect("node is up");
    let log_end = replica.log().end();
    match request {
        Request::Vote(vote) if bug == InjectedBug::GrantsToShorterLogs => {
            let VoteRequest { epoch, is_pre_vote, .. } = *vote;
            // An invalid request is left unchanged.
            if log_end.epoch < epoch + i32::from(is_pre_vote) {
                vote.log_end = vote.log_end.max(log_end);
            }
        }
        Request::Fetch(fetch) => {
            let EpochState::Leader(leader) = replica.inspect().state() else { return };
            let voters = leader.voters();
            match bug {
                InjectedBug::InflatesFetchOffset => fetch.log_end = log_end,
                InjectedBug::CountsObserverFetches if !voters.is_voter(&fetch.replica) => {
                    let other = voters.keys().find(|voter| *voter != node.key());
                    fetch.replica = other.unwrap_or(fetch.replica);
                }
                InjectedBug::IgnoresDirectoryId => {
                    let voter = voters.get(fetch.replica.id).map(|voter| voter.key);
                    fetch.replica = voter.unwrap_or(fetch.replica);
                }
                _ => {}
            }
        }
        _ => {}
    }
}

/// The high watermark of a leader that only counts replicas, without requiring a committed record
/// of its own epoch.
pub(crate) fn high_watermark_ignoring_epoch_start(node: &Node) -> Option<i64> {
    let EpochState::Leader(leader) = node.replica.as_ref()?.inspect().state() else { return None };
    if leader.high_watermark().is_some() {
        return None;
    }
    let ends = leader.voter_states().map(|voter| voter.end_offset().unwrap_or(-1));
    let mut ends: Vec<_> = ends.collect();
    majority_end_offset(&mut ends).filter(|end| *end > 0)
}

/// Rewrites a stale response so that the replica accepts it for its current request.
pub(crate) fn rewrite_stale_response(
    bug: InjectedBug,
    node: &Node,
    from: usize,
    response: &Response,
) -> Option<(Correlation, Response)> {
    let state = node.replica.as_ref()?.inspect().state();
    let mut response = response.clone();
    match &mut response {
        Response::Vote(result)
            if bug == InjectedBug::CountsOldVotes && state.kind() == ReplicaRole::Candidate =>
        {
            let vote = result.partition.as_mut().filter(|vote| vote.body)?;
            let correlation = vote_request_to(&node.in_flight, Some(from))?;
            (vote.epoch, vote.leader_id) = (state.epoch(), None);
            Some((correlation, response))
        }
        Response::Fetch(result)
            if bug == InjectedBug::AcceptsStaleRecords && state.kind() == ReplicaRole::Follower =>
        {
            let PartitionAnswer { leader_id, epoch, body, .. } = result.partition.as_mut()?;
            (*epoch, *leader_id) = (state.epoch(), state.leader_id());
            // The replica itself rejects batches that do not continue its log.
            let end = node.disk.end_offset();
            body.records.retain(|batch| batch.base_offset >= end);
            let mut in_flight = node.in_flight.iter();
            let (correlation, _) =
                in_flight.find(|(_, request)| matches!(request, Request::Fetch(_)))?;
            Some((correlation, response))
        }
        _ => None,
    }
}

/// The correlation id of an in-flight vote request to `node`, or to any node if it is `None`.
fn vote_request_to(in_flight: &InFlightRequests, node: Option<usize>) -> Option<Correlation> {
    let is_vote_to_node = |request: &Request| match request {
        Request::Vote(vote) => {
            let voter = vote.voter.map(|voter| voter.id);
            !vote.is_pre_vote && node.is_none_or(|node| voter == Some(id(node)))
        }
        _ => false,
    };
    in_flight
        .iter()
        .find(|(_, request)| is_vote_to_node(request))
        .map(|(correlation, _)| correlation)
}

/// If `response` grants a vote, returns another in-flight vote request, so that the vote can be
/// counted twice.
pub(crate) fn other_vote_request(node: &Node, response: &Response) -> Option<Correlation> {
    let state = node.replica.as_ref()?.inspect().state();
    let Response::Vote(result) = response else { return None };
    let is_granted = result.partition.as_ref().is_some_and(|vote| vote.body);
    if !is_granted || state.kind() != ReplicaRole::Candidate {
        return None;
    }
    vote_request_to(&node.in_flight, None)
}

/// Hides the control records of fetched batches below `node.hidden_end_offset` from the replica.
pub(crate) fn hide_control_records(node: &mut Node, response: &mut Response) {
    let Response::Fetch(result) = response else { return };
    let Some(partition) = &mut result.partition else { return };
    for batch in &mut partition.body.records {
        if batch.base_offset >= node.hidden_end_offset {
            continue;
        }
        if let BatchContent::Encoded { bytes, control: Some(_) } = &batch.content {
            let bytes = bytes.clone();
            let content = BatchContent::Encoded { bytes, control: None };
            let as_data_batch = LogBatch { content, ..batch.clone() };
            node.hidden_batches.insert(batch.base_offset, std::mem::replace(batch, as_data_batch));
        }
    }
}

/// Rewrites an effect to the effect that a buggy replica would emit.
pub(crate) fn rewrite_effect(
    bug: InjectedBug,
    node: &mut Node,
    others: &[VoterNode],
    effect: ReplicaEffect,
) -> ReplicaEffect {
    let replica = node.replica.as_ref().expect("node is up");
    let (start, high_watermark, end) = {
        let log = replica.log();
        (log.start_offset(), log.high_watermark(), log.end_offset())
    };
    match (bug, effect) {
        (InjectedBug::TwoVotersAtOnce, ReplicaEffect::Append(batch)) => {
            ReplicaEffect::Append(with_extra_voter(batch, others))
        }
        (InjectedBug::SkipsReplacedControlRecords, ReplicaEffect::Append(batch)) => {
            ReplicaEffect::Append(node.hidden_batches.remove(&batch.base_offset).unwrap_or(batch))
        }
        (InjectedBug::SkipsReplacedControlRecords, ReplicaEffect::Truncate { end_offset }) => {
            node.hidden_end_offset = end;
            ReplicaEffect::Truncate { end_offset }
        }
        (InjectedBug::TruncatesCommitted, ReplicaEffect::Truncate { .. })
            if high_watermark > start =>
        {
            ReplicaEffect::Truncate { end_offset: high_watermark - 1 }
        }
        (InjectedBug::DeliversUncommitted, ReplicaEffect::Deliver { from, .. }) => {
            ReplicaEffect::Deliver { from, to: end }
        }
        (_, effect) => effect,
    }
}

/// Adds one more voter to each `VotersRecord` of the batch that has several voters.
fn with_extra_voter(batch: LogBatch, others: &[VoterNode]) -> LogBatch {
    let BatchContent::Control(records) = batch.content else { return batch };
    let add_one_voter = |voters: &VoterSet| {
        let other = others.iter().find(|other| voters.get(other.key.id).is_none());
        other.and_then(|other| voters.add_voter(other.clone()).ok())
    };
    let records = records.into_iter().map(|record| match record {
        ControlRecord::Voters(voters) if voters.len() > 1 => {
            ControlRecord::Voters(add_one_voter(&voters).unwrap_or(voters))
        }
        record => record,
    });
    LogBatch { content: BatchContent::Control(records.collect()), ..batch }
}

/// Whether a leader that has removed itself keeps leading.
pub(crate) fn keeps_leading(node: &Node) -> bool {
    let state = node.replica.as_ref().map(|replica| replica.inspect().state());
    let must_resign =
        matches!(state, Some(EpochState::Leader(leader)) if leader.is_resignation_requested());
    must_resign && !node.is_voter()
}
