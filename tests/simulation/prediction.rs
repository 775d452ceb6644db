//! Predicts how a message changes the receiver's epoch and leader, from the receiver's public
//! state.
//!
//! This is a second implementation of the common response handling (Kafka's
//! `maybeHandleCommonResponse`). Each of its branches is a coverage point, and the replica's
//! transitions are checked against its predictions.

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
    /// The replica stays in its state.
    Stays,
    /// The replica enters this state.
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
    /// The number of known leader endpoints.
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
        let enters = |role| ExpectedTransition::Enters(State { role, epoch, leader });
        if epoch > self.state.epoch {
            return match leader {
                Some(_) if endpoints > 0 => (MessageEffect::NewLeader, enters(Follower)),
                Some(_) => (MessageEffect::NewLeaderWithoutEndpoints, enters(Unattached)),
                None => (MessageEffect::NewEpoch, enters(Unattached)),
            };
        }
        match (leader, self.state.leader) {
            (Some(_), None) if endpoints > 0 => (MessageEffect::LeaderLearned, enters(Follower)),
            (Some(_), None) => (MessageEffect::LeaderWithoutEndpoints, enters(Unattached)),
            (Some(reported_leader), Some(known_leader))
                if reported_leader == known_leader && endpoints > self.endpoints =>
            {
                (MessageEffect::EndpointsLearned, enters(Follower))
            }
            _ => (MessageEffect::NoChange, ExpectedTransition::Stays),
        }
    }

    fn common_response_handling(
        &self,
        error: ErrorCode,
        leader: Option<i32>,
        epoch: i32,
        sent_endpoints: usize,
    ) -> Prediction {
        // A replica ignores a leader id in a response that equals its own id.
        let leader = leader.filter(|leader| *leader != self.local_id);
        let voter_endpoints = leader.map_or(0, |leader| self.voter_endpoint_count(leader));
        let endpoints = if sent_endpoints == 0 { voter_endpoints } else { sent_endpoints };
        let mut cases = Vec::new();
        if sent_endpoints == 0 && voter_endpoints > 0 {
            cases.push(MessageCase::EndpointsFromVoterSet);
        }
        let error_case = match error {
            ErrorCode::UnknownLeaderEpoch => Some(MessageCase::UnknownLeaderEpoch),
            ErrorCode::FencedLeaderEpoch => Some(MessageCase::FencedLeaderEpoch),
            ErrorCode::NotLeaderOrFollower => Some(MessageCase::NotLeader),
            _ => None,
        };
        cases.extend(error_case);
        if epoch < self.state.epoch {
            cases.push(MessageCase::OldEpoch);
            return Prediction { cases, expected: ExpectedTransition::Stays };
        }
        if error_case == Some(MessageCase::UnknownLeaderEpoch) {
            return Prediction { cases, expected: ExpectedTransition::Stays };
        }
        if epoch > self.state.epoch {
            cases.push(MessageCase::NewEpoch);
        }
        if epoch > self.state.epoch || error_case.is_some() {
            let (effect, expected) = self.message_effect(leader, epoch, endpoints);
            cases.push(MessageCase::MessageEffect(MessageKind::Response, effect));
            return Prediction { cases, expected };
        }
        let mut predict = |case, expected| {
            cases.push(case);
            Prediction { cases: std::mem::take(&mut cases), expected }
        };
        let follower_state = State { role: Follower, epoch, leader };
        let lacks_endpoints = endpoints == 0;
        let case = if error.is_none() {
            MessageCase::SuccessWithNewLeader
        } else {
            MessageCase::ErrorWithNewLeader
        };
        match (leader, self.state.leader) {
            (Some(_), None) if lacks_endpoints => {
                return predict(
                    case,
                    ExpectedTransition::Enters(State { role: Unattached, ..follower_state }),
                );
            }
            (Some(_), None) => return predict(case, ExpectedTransition::Enters(follower_state)),
            (Some(reported_leader), Some(known_leader))
                if reported_leader == known_leader
                    && self.state.role == Unattached
                    && !lacks_endpoints =>
            {
                return predict(
                    MessageCase::LeaderEndpointsLearned,
                    ExpectedTransition::Enters(follower_state),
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
        let sent_endpoints = partition.leader_id.map_or_else(Endpoints::empty, |leader| {
            let nodes = response.nodes.iter().map(|node| (node.id, node.host.as_str(), node.port));
            Endpoints::from_response(&ListenerName::new(LISTENER), leader, nodes)
        });
        self.common_response_handling(
            partition.error,
            partition.leader_id,
            partition.epoch,
            sent_endpoints.len(),
        )
    }

    fn without_partition(error: ErrorCode) -> Prediction {
        let is_reachable = error != ErrorCode::BrokerNotAvailable;
        let case =
            if is_reachable { MessageCase::NoPartition } else { MessageCase::PeerUnreachable };
        Prediction { cases: vec![case], expected: ExpectedTransition::Stays }
    }
}

/// The expected effect of the response to a request in flight.
pub(crate) fn predict_response(node: &Node, request: &Request, response: &Response) -> Prediction {
    let receiver = Receiver::new(node);
    let unchecked = Prediction { cases: Vec::new(), expected: ExpectedTransition::Unchecked };
    match response {
        _ if matches!(request, Request::ApiVersions) => unchecked,
        Response::Failed(error) | Response::Vote(Answer { error, .. })
            if *error == ErrorCode::UnsupportedVersion && receiver.state.role == Prospective =>
        {
            let epoch = receiver.state.epoch + 1;
            let candidate = State { role: Candidate, epoch, leader: None };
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
            receiver.common_response_handling(*error, *leader_id, *epoch, leader_endpoints.len())
        }
        _ => unchecked,
    }
}

/// The expected effect of a request.
pub(crate) fn predict_request(node: &Node, request: &Request) -> Prediction {
    let receiver = Receiver::new(node);
    let (leader, epoch, sent_endpoints) = match request {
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
    let endpoints =
        if sent_endpoints == 0 { receiver.voter_endpoint_count(leader) } else { sent_endpoints };
    let (effect, expected) = receiver.message_effect(Some(leader), epoch, endpoints);
    Prediction { cases: vec![MessageCase::MessageEffect(MessageKind::Request, effect)], expected }
}

impl ExpectedTransition {
    /// Whether the states that a replica entered match the expected transition.
    pub(crate) fn matches(self, entered: &[State]) -> bool {
        match self {
            Self::Stays => entered.is_empty(),
            Self::Enters(state) => entered.first() == Some(&state),
            Self::Unchecked => true,
        }
    }
}
