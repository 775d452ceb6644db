//! The expected effect of a message on the epoch and the leader, derived from the receiver's public
//! state.
//!
//! This is a second implementation of the common response handling (Kafka's
//! `maybeHandleCommonResponse`). Its cases count for coverage, and the replica's transitions are
//! checked against it.

use crate::cases::{MessageCase, MessageEffect, MessageKind};
use crate::node::{LISTENER, Node};
use crate::transitions::State;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::Replica;
use kafka_coordination::kraft::ReplicaRole::{Candidate, Follower, Prospective, Unattached};
use kafka_coordination::kraft::message::{Answer, Request, Response};
use kafka_coordination::kraft::voters::{Endpoints, ListenerName};

/// The first transition that the replica must make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExpectedTransition {
    /// It stays in its state.
    Stays,
    /// It enters this state.
    Enters(State),
    /// The transition depends on more than the epoch and its leader, so it is not checked.
    Unchecked,
}

/// The coverage cases of a message, and its expected transition.
#[derive(Debug)]
pub(crate) struct Prediction {
    pub(crate) cases: Vec<MessageCase>,
    pub(crate) expected: ExpectedTransition,
}

/// The receiver's state before the message.
struct Receiver<'a> {
    replica: &'a Replica,
    local_id: i32,
    state: State,
    endpoints: usize,
}

impl<'a> Receiver<'a> {
    fn new(node: &'a Node) -> Self {
        let replica = node.replica.as_ref().expect("node is up");
        let state = replica.inspect().state();
        Self {
            replica,
            local_id: node.id(),
            endpoints: state.leader_endpoints().map_or(0, Endpoints::len),
            state: State::of(state),
        }
    }

    fn voter_endpoint_count(&self, leader: i32) -> usize {
        self.replica.control_log().voters().endpoints(leader).len()
    }

    /// The transition for a message whose epoch is not older than the state.
    fn message_effect(
        &self,
        leader: Option<i32>,
        epoch: i32,
        endpoints: usize,
    ) -> (MessageEffect, ExpectedTransition) {
        let enters = |kind| ExpectedTransition::Enters(State { kind, epoch, leader });
        if epoch > self.state.epoch {
            return match leader {
                Some(_) if endpoints > 0 => (MessageEffect::NewLeader, enters(Follower)),
                Some(_) => (MessageEffect::NewLeaderWithoutEndpoints, enters(Unattached)),
                None => (MessageEffect::NewEpoch, enters(Unattached)),
            };
        }
        match (leader, self.state.leader) {
            (Some(_), None) if endpoints > 0 => (MessageEffect::Leader, enters(Follower)),
            (Some(_), None) => (MessageEffect::LeaderWithoutEndpoints, enters(Unattached)),
            (Some(named), Some(known)) if named == known && endpoints > self.endpoints => {
                (MessageEffect::Endpoints, enters(Follower))
            }
            _ => (MessageEffect::Nothing, ExpectedTransition::Stays),
        }
    }

    fn common(&self, error: ErrorCode, leader: Option<i32>, epoch: i32, sent: usize) -> Prediction {
        // A replica ignores a response that names the replica itself as the leader.
        let leader = leader.filter(|leader| *leader != self.local_id);
        let in_voter_set = leader.map_or(0, |leader| self.voter_endpoint_count(leader));
        let endpoints = if sent == 0 { in_voter_set } else { sent };
        let mut cases = Vec::new();
        if sent == 0 && in_voter_set > 0 {
            cases.push(MessageCase::EndpointsOfVoters);
        }
        let of_error = match error {
            ErrorCode::UnknownLeaderEpoch => Some(MessageCase::UnknownLeaderEpoch),
            ErrorCode::FencedLeaderEpoch => Some(MessageCase::Fenced),
            ErrorCode::NotLeaderOrFollower => Some(MessageCase::NotLeader),
            _ => None,
        };
        cases.extend(of_error);
        if epoch < self.state.epoch {
            cases.push(MessageCase::OldEpoch);
            return Prediction { cases, expected: ExpectedTransition::Stays };
        }
        if of_error == Some(MessageCase::UnknownLeaderEpoch) {
            return Prediction { cases, expected: ExpectedTransition::Stays };
        }
        if epoch > self.state.epoch {
            cases.push(MessageCase::NewEpoch);
        }
        if epoch > self.state.epoch || of_error.is_some() {
            let (effect, expected) = self.message_effect(leader, epoch, endpoints);
            cases.push(MessageCase::MessageEffect(MessageKind::Response, effect));
            return Prediction { cases, expected };
        }
        let mut predict = |case, expected| {
            cases.push(case);
            Prediction { cases: std::mem::take(&mut cases), expected }
        };
        let follows = State { kind: Follower, epoch, leader };
        let lacks_endpoints = endpoints == 0;
        let case = if error.is_none() {
            MessageCase::NamesLeader
        } else {
            MessageCase::FailsAndNamesLeader
        };
        match (leader, self.state.leader) {
            (Some(_), None) if lacks_endpoints => {
                return predict(
                    case,
                    ExpectedTransition::Enters(State { kind: Unattached, ..follows }),
                );
            }
            (Some(_), None) => return predict(case, ExpectedTransition::Enters(follows)),
            (Some(named), Some(known))
                if named == known && self.state.kind == Unattached && !lacks_endpoints =>
            {
                return predict(
                    MessageCase::LeaderEndpointsLearned,
                    ExpectedTransition::Enters(follows),
                );
            }
            _ => {}
        }
        match error {
            ErrorCode::BrokerNotAvailable => {
                predict(MessageCase::BrokerNotAvailable, ExpectedTransition::Stays)
            }
            ErrorCode::InvalidVoterKey => {
                predict(MessageCase::InvalidVoterKey, ExpectedTransition::Stays)
            }
            ErrorCode::InvalidRequest => {
                predict(MessageCase::InvalidRequest, ExpectedTransition::Stays)
            }
            ErrorCode::None => predict(MessageCase::Success, ExpectedTransition::Unchecked),
            _ => predict(MessageCase::OtherError, ExpectedTransition::Unchecked),
        }
    }

    fn for_response<T>(&self, response: &Answer<T>) -> Prediction {
        if !response.error.is_none() {
            return Self::without_partition(response.error);
        }
        let Some(partition) = &response.partition else {
            return Prediction { cases: Vec::new(), expected: ExpectedTransition::Stays };
        };
        let sent = partition.leader_id.map_or_else(Endpoints::empty, |leader| {
            let nodes = response.nodes.iter().map(|node| (node.id, node.host.as_str(), node.port));
            Endpoints::from_response(&ListenerName::new(LISTENER), leader, nodes)
        });
        self.common(partition.error, partition.leader_id, partition.epoch, sent.len())
    }

    fn without_partition(error: ErrorCode) -> Prediction {
        let is_reachable = error != ErrorCode::BrokerNotAvailable;
        let case = if is_reachable { MessageCase::NoPartition } else { MessageCase::Unavailable };
        Prediction { cases: vec![case], expected: ExpectedTransition::Stays }
    }
}

/// The expected effect of the response to a request in flight.
pub(crate) fn of_response(node: &Node, request: &Request, response: &Response) -> Prediction {
    let receiver = Receiver::new(node);
    let unchecked = Prediction { cases: Vec::new(), expected: ExpectedTransition::Unchecked };
    match response {
        _ if matches!(request, Request::ApiVersions) => unchecked,
        Response::Failed(error) | Response::Vote(Answer { error, .. })
            if *error == ErrorCode::UnsupportedVersion && receiver.state.kind == Prospective =>
        {
            let epoch = receiver.state.epoch + 1;
            let candidate = State { kind: Candidate, epoch, leader: None };
            Prediction {
                cases: vec![MessageCase::PreVoteUnsupported],
                expected: ExpectedTransition::Enters(candidate),
            }
        }
        Response::Failed(error) => Receiver::without_partition(*error),
        Response::Vote(result) => receiver.for_response(result),
        Response::BeginQuorumEpoch(result) | Response::EndQuorumEpoch(result) => {
            receiver.for_response(result)
        }
        Response::Fetch(result) => receiver.for_response(result),
        Response::FetchSnapshot(result) => receiver.for_response(result),
        Response::UpdateVoter { error, leader_id, epoch, leader_endpoints } => {
            receiver.common(*error, *leader_id, *epoch, leader_endpoints.len())
        }
        _ => unchecked,
    }
}

/// The expected effect of a request.
pub(crate) fn of_request(node: &Node, request: &Request) -> Prediction {
    let receiver = Receiver::new(node);
    let (leader, epoch, sent) = match request {
        Request::BeginQuorumEpoch(begin) => {
            (begin.leader_id, begin.epoch, begin.leader_endpoints.len())
        }
        Request::EndQuorumEpoch(end) => (end.leader_id, end.epoch, end.leader_endpoints.len()),
        _ => return Prediction { cases: Vec::new(), expected: ExpectedTransition::Unchecked },
    };
    let is_conflicting = epoch == receiver.state.epoch
        && receiver.state.leader.is_some_and(|current| current != leader)
        || leader == receiver.local_id;
    if epoch < receiver.state.epoch || is_conflicting {
        return Prediction { cases: Vec::new(), expected: ExpectedTransition::Stays };
    }
    let endpoints = if sent == 0 { receiver.voter_endpoint_count(leader) } else { sent };
    let (effect, expected) = receiver.message_effect(Some(leader), epoch, endpoints);
    Prediction { cases: vec![MessageCase::MessageEffect(MessageKind::Request, effect)], expected }
}

impl ExpectedTransition {
    /// Whether the states that a replica entered match the expected transition.
    pub(crate) fn is_met(self, entered: &[State]) -> bool {
        match self {
            Self::Stays => entered.is_empty(),
            Self::Enters(state) => entered.first() == Some(&state),
            Self::Unchecked => true,
        }
    }
}
