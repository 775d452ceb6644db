//! The expected effect of a message on the epoch and the leader, derived from the receiver's public
//! state.
//!
//! This is a second implementation of the common response handling (Kafka's
//! `maybeHandleCommonResponse`). Its cases count for coverage, and the replica's transitions are
//! checked against it.

use crate::cases::{MessageEffect, Row, Sender};
use crate::node::{LISTENER, Node};
use crate::transitions::State;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::Replica;
use kafka_coordination::kraft::ReplicaRole::{Candidate, Follower, Prospective, Unattached};
use kafka_coordination::kraft::message::{Answer, Request, Response};
use kafka_coordination::kraft::voters::{Endpoints, ListenerName};

/// The first transition that the replica must make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Forecast {
    /// It stays in its state.
    Stays,
    /// It enters this state.
    Enters(State),
    /// The transition depends on more than the epoch and its leader, so it is not checked.
    Open,
}

/// The coverage cases of a message, and its expected transition.
#[derive(Debug)]
pub(crate) struct Prediction {
    pub(crate) rows: Vec<Row>,
    pub(crate) forecast: Forecast,
}

/// The receiver's state before the message.
struct Known<'a> {
    replica: &'a Replica,
    local_id: i32,
    state: State,
    endpoints: usize,
}

impl<'a> Known<'a> {
    fn new(node: &'a Node) -> Self {
        let replica = node.replica.as_ref().expect("it is up");
        let state = replica.inspect().state();
        Self {
            replica,
            local_id: node.id(),
            endpoints: state.leader_endpoints().map_or(0, Endpoints::len),
            state: State::of(state),
        }
    }

    fn of_voters(&self, leader: i32) -> usize {
        self.replica.control_log().voters().endpoints(leader).len()
    }

    /// The transition for a message whose epoch is not older than the state.
    fn maybe(
        &self,
        leader: Option<i32>,
        epoch: i32,
        endpoints: usize,
    ) -> (MessageEffect, Forecast) {
        let enters = |kind| Forecast::Enters(State { kind, epoch, leader });
        if epoch > self.state.epoch {
            return match leader {
                Some(_) if endpoints > 0 => (MessageEffect::NewLeader, enters(Follower)),
                Some(_) => (MessageEffect::NewLeaderSomewhere, enters(Unattached)),
                None => (MessageEffect::NewEpoch, enters(Unattached)),
            };
        }
        match (leader, self.state.leader) {
            (Some(_), None) if endpoints > 0 => (MessageEffect::Leader, enters(Follower)),
            (Some(_), None) => (MessageEffect::LeaderSomewhere, enters(Unattached)),
            (Some(named), Some(known)) if named == known && endpoints > self.endpoints => {
                (MessageEffect::Endpoints, enters(Follower))
            }
            _ => (MessageEffect::Nothing, Forecast::Stays),
        }
    }

    fn common(&self, error: ErrorCode, leader: Option<i32>, epoch: i32, sent: usize) -> Prediction {
        // A replica does not learn from others that it leads.
        let leader = leader.filter(|leader| *leader != self.local_id);
        let of_voters = leader.map_or(0, |leader| self.of_voters(leader));
        let endpoints = if sent == 0 { of_voters } else { sent };
        let mut rows = Vec::new();
        if sent == 0 && of_voters > 0 {
            rows.push(Row::EndpointsOfVoters);
        }
        let of_error = match error {
            ErrorCode::UnknownLeaderEpoch => Some(Row::UnknownLeaderEpoch),
            ErrorCode::FencedLeaderEpoch => Some(Row::Fenced),
            ErrorCode::NotLeaderOrFollower => Some(Row::NotLeader),
            _ => None,
        };
        rows.extend(of_error);
        if epoch < self.state.epoch {
            rows.push(Row::OldEpoch);
            return Prediction { rows, forecast: Forecast::Stays };
        }
        if of_error == Some(Row::UnknownLeaderEpoch) {
            return Prediction { rows, forecast: Forecast::Stays };
        }
        if epoch > self.state.epoch {
            rows.push(Row::NewEpoch);
        }
        if epoch > self.state.epoch || of_error.is_some() {
            let (maybe, forecast) = self.maybe(leader, epoch, endpoints);
            rows.push(Row::MessageEffect(Sender::Answer, maybe));
            return Prediction { rows, forecast };
        }
        let mut means = |row, forecast| {
            rows.push(row);
            Prediction { rows: std::mem::take(&mut rows), forecast }
        };
        let follows = State { kind: Follower, epoch, leader };
        let is_somewhere = endpoints == 0;
        let row = if error.is_none() { Row::NamesLeader } else { Row::FailsAndNamesLeader };
        match (leader, self.state.leader) {
            (Some(_), None) if is_somewhere => {
                return means(row, Forecast::Enters(State { kind: Unattached, ..follows }));
            }
            (Some(_), None) => return means(row, Forecast::Enters(follows)),
            (Some(named), Some(known))
                if named == known && self.state.kind == Unattached && !is_somewhere =>
            {
                return means(Row::LocatesLeader, Forecast::Enters(follows));
            }
            _ => {}
        }
        match error {
            ErrorCode::BrokerNotAvailable => means(Row::BrokerNotAvailable, Forecast::Stays),
            ErrorCode::InvalidVoterKey => means(Row::InvalidVoterKey, Forecast::Stays),
            ErrorCode::InvalidRequest => means(Row::InvalidRequest, Forecast::Stays),
            ErrorCode::None => means(Row::Success, Forecast::Open),
            _ => means(Row::OtherError, Forecast::Open),
        }
    }

    fn for_response<T>(&self, response: &Answer<T>) -> Prediction {
        if !response.error.is_none() {
            return Self::without_partition(response.error);
        }
        let Some(partition) = &response.partition else {
            return Prediction { rows: Vec::new(), forecast: Forecast::Stays };
        };
        let sent = partition.leader_id.map_or_else(Endpoints::empty, |leader| {
            let nodes = response.nodes.iter().map(|node| (node.id, node.host.as_str(), node.port));
            Endpoints::from_response(&ListenerName::new(LISTENER), leader, nodes)
        });
        self.common(partition.error, partition.leader_id, partition.epoch, sent.len())
    }

    fn without_partition(error: ErrorCode) -> Prediction {
        let is_there = error != ErrorCode::BrokerNotAvailable;
        let row = if is_there { Row::NoPartition } else { Row::Unavailable };
        Prediction { rows: vec![row], forecast: Forecast::Stays }
    }
}

/// The expected effect of the response to a request in flight.
pub(crate) fn of_response(node: &Node, request: &Request, response: &Response) -> Prediction {
    let known = Known::new(node);
    let open = Prediction { rows: Vec::new(), forecast: Forecast::Open };
    match response {
        _ if matches!(request, Request::ApiVersions) => open,
        Response::Failed(error) | Response::Vote(Answer { error, .. })
            if *error == ErrorCode::UnsupportedVersion && known.state.kind == Prospective =>
        {
            let epoch = known.state.epoch + 1;
            let stands = State { kind: Candidate, epoch, leader: None };
            Prediction { rows: vec![Row::NoPreVotes], forecast: Forecast::Enters(stands) }
        }
        Response::Failed(error) => Known::without_partition(*error),
        Response::Vote(result) => known.for_response(result),
        Response::BeginQuorumEpoch(result) | Response::EndQuorumEpoch(result) => {
            known.for_response(result)
        }
        Response::Fetch(result) => known.for_response(result),
        Response::FetchSnapshot(result) => known.for_response(result),
        Response::UpdateVoter { error, leader_id, epoch, leader_endpoints } => {
            known.common(*error, *leader_id, *epoch, leader_endpoints.len())
        }
        _ => open,
    }
}

/// The expected effect of a request.
pub(crate) fn of_request(node: &Node, request: &Request) -> Prediction {
    let known = Known::new(node);
    let (leader, epoch, sent) = match request {
        Request::BeginQuorumEpoch(begin) => {
            (begin.leader_id, begin.epoch, begin.leader_endpoints.len())
        }
        Request::EndQuorumEpoch(end) => (end.leader_id, end.epoch, end.leader_endpoints.len()),
        _ => return Prediction { rows: Vec::new(), forecast: Forecast::Open },
    };
    let is_another = epoch == known.state.epoch
        && known.state.leader.is_some_and(|known| known != leader)
        || leader == known.local_id;
    if epoch < known.state.epoch || is_another {
        return Prediction { rows: Vec::new(), forecast: Forecast::Stays };
    }
    let endpoints = if sent == 0 { known.of_voters(leader) } else { sent };
    let (maybe, forecast) = known.maybe(Some(leader), epoch, endpoints);
    Prediction { rows: vec![Row::MessageEffect(Sender::Request, maybe)], forecast }
}

impl Forecast {
    /// Whether the states that a replica entered match the expected transition.
    pub(crate) fn is_met(self, entered: &[State]) -> bool {
        match self {
            Self::Stays => entered.is_empty(),
            Self::Enters(state) => entered.first() == Some(&state),
            Self::Open => true,
        }
    }
}
