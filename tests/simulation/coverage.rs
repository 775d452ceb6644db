//! The coverage that all seeds together must reach: every transition, and every message case.

use crate::cases::{MessageCase, MessageEffect, MessageKind, StartCase};
use crate::transitions::State;
use kafka_coordination::kraft::ReplicaRole::{
    self, Candidate, Follower, Leader, Prospective, Resigned, Unattached,
};
use std::collections::HashMap;
use std::fmt;

/// How epochs change in a transition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Epochs {
    Same,
    Higher,
    /// The epoch increases by exactly one.
    Next,
}

/// The target of a transition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Target {
    State(ReplicaRole, Epochs),
    /// The replica keeps its role, and records a vote.
    AddsVote,
    /// To `Unattached` in the same epoch, whose leader becomes known by its id alone.
    ///
    /// Kafka has no such transition: it terminates instead.
    LearnsLeader,
}

/// A cell of the matrix of transitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Cell(ReplicaRole, Target);

const fn cell(from: ReplicaRole, to: ReplicaRole, epochs: Epochs) -> Cell {
    Cell(from, Target::State(to, epochs))
}

/// All legal transitions. Any other transition is an error.
///
/// `Resigned` to `Follower` in the same epoch is omitted, although the state's own guards allow it:
/// the replica was the leader of that epoch, and an epoch has one leader.
const CELLS: [Cell; 29] = [
    cell(Unattached, Unattached, Epochs::Higher),
    Cell(Unattached, Target::AddsVote),
    Cell(Unattached, Target::LearnsLeader),
    cell(Unattached, Prospective, Epochs::Same),
    cell(Unattached, Follower, Epochs::Same),
    cell(Unattached, Follower, Epochs::Higher),
    cell(Prospective, Unattached, Epochs::Same),
    cell(Prospective, Unattached, Epochs::Higher),
    Cell(Prospective, Target::AddsVote),
    Cell(Prospective, Target::LearnsLeader),
    cell(Prospective, Candidate, Epochs::Next),
    cell(Prospective, Follower, Epochs::Same),
    cell(Prospective, Follower, Epochs::Higher),
    cell(Candidate, Unattached, Epochs::Higher),
    Cell(Candidate, Target::LearnsLeader),
    cell(Candidate, Prospective, Epochs::Same),
    cell(Candidate, Leader, Epochs::Same),
    cell(Candidate, Follower, Epochs::Same),
    cell(Candidate, Follower, Epochs::Higher),
    cell(Follower, Unattached, Epochs::Higher),
    cell(Follower, Prospective, Epochs::Same),
    cell(Follower, Follower, Epochs::Same),
    cell(Follower, Follower, Epochs::Higher),
    cell(Leader, Unattached, Epochs::Higher),
    cell(Leader, Follower, Epochs::Higher),
    cell(Leader, Resigned, Epochs::Same),
    cell(Resigned, Unattached, Epochs::Higher),
    cell(Resigned, Prospective, Epochs::Same),
    cell(Resigned, Follower, Epochs::Higher),
];

/// The transitions that an observer makes.
const OBSERVERS: [Cell; 8] = [
    cell(Unattached, Unattached, Epochs::Higher),
    Cell(Unattached, Target::AddsVote),
    Cell(Unattached, Target::LearnsLeader),
    cell(Unattached, Follower, Epochs::Same),
    cell(Unattached, Follower, Epochs::Higher),
    cell(Follower, Unattached, Epochs::Higher),
    cell(Follower, Follower, Epochs::Same),
    cell(Follower, Follower, Epochs::Higher),
];

impl Cell {
    /// The cell of a transition; `None` if the transition is illegal.
    pub(crate) fn of(from: State, to: State) -> Option<Self> {
        let learns = from.leader.is_none() && to.leader.is_some();
        let into = match to.epoch - from.epoch {
            0 if to.kind == Unattached && learns => Target::LearnsLeader,
            0 if to.kind == from.kind && to.leader == from.leader && to.kind != Follower => {
                Target::AddsVote
            }
            0 => Target::State(to.kind, Epochs::Same),
            1 if to.kind == Candidate => Target::State(to.kind, Epochs::Next),
            1.. => Target::State(to.kind, Epochs::Higher),
            _ => return None,
        };
        let cell = Self(from.kind, into);
        CELLS.contains(&cell).then_some(cell)
    }

    pub(crate) const fn is_vote(self) -> bool {
        matches!(self.1, Target::AddsVote)
    }

    /// Whether the transition only gives a follower more endpoints of its leader.
    pub(crate) fn is_endpoint_update(self) -> bool {
        self == cell(Follower, Follower, Epochs::Same)
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.1 {
            Target::State(to, epochs) => write!(f, "{:?} to {to:?}, {epochs:?} epoch", self.0),
            Target::AddsVote => write!(f, "{:?} adds a vote", self.0),
            Target::LearnsLeader => write!(f, "{:?} to Unattached that knows a leader", self.0),
        }
    }
}

const MESSAGE_CASES: [MessageCase; 17] = [
    MessageCase::Unavailable,
    MessageCase::NoPartition,
    MessageCase::PreVoteUnsupported,
    MessageCase::EndpointsOfVoters,
    MessageCase::OldEpoch,
    MessageCase::UnknownLeaderEpoch,
    MessageCase::NewEpoch,
    MessageCase::Fenced,
    MessageCase::NotLeader,
    MessageCase::NamesLeader,
    MessageCase::FailsAndNamesLeader,
    MessageCase::LeaderEndpointsLearned,
    MessageCase::BrokerNotAvailable,
    MessageCase::InvalidVoterKey,
    MessageCase::InvalidRequest,
    MessageCase::Success,
    MessageCase::OtherError,
];

const MESSAGE_EFFECTS: [MessageEffect; 7] = [
    MessageEffect::NewLeader,
    MessageEffect::NewLeaderWithoutEndpoints,
    MessageEffect::NewEpoch,
    MessageEffect::Leader,
    MessageEffect::LeaderWithoutEndpoints,
    MessageEffect::Endpoints,
    MessageEffect::Nothing,
];

const START_CASES: [StartCase; 7] = [
    StartCase::LogEpochAhead,
    StartCase::WasLeader,
    StartCase::WasFollower,
    StartCase::WasFollowerWithoutEndpoints,
    StartCase::WasCandidate,
    StartCase::Voted,
    StartCase::NoLeaderOrVote,
];

/// A coverage point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Item {
    Transition(Cell),
    OfObserver(Cell),
    Message(MessageCase),
    Start(StartCase),
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Transition(cell) => cell.fmt(f),
            Self::OfObserver(cell) => write!(f, "observer: {cell}"),
            Self::Message(case) => write!(f, "message: {case:?}"),
            Self::Start(case) => write!(f, "start: {case:?}"),
        }
    }
}

/// The hit count of each coverage point.
#[derive(Clone, Debug, Default)]
pub(crate) struct Coverage(HashMap<Item, u64>);

impl Coverage {
    pub(crate) fn transition(&mut self, cell: Cell, is_observer: bool) {
        self.count(Item::Transition(cell), 1);
        if is_observer && OBSERVERS.contains(&cell) {
            self.count(Item::OfObserver(cell), 1);
        }
    }

    pub(crate) fn message(&mut self, case: MessageCase) {
        self.count(Item::Message(case), 1);
    }

    pub(crate) fn start(&mut self, case: StartCase) {
        self.count(Item::Start(case), 1);
    }

    fn count(&mut self, item: Item, times: u64) {
        *self.0.entry(item).or_default() += times;
    }

    pub(crate) fn add(&mut self, other: Self) {
        for (item, times) in other.0 {
            self.count(item, times);
        }
    }

    fn hits(&self, item: Item) -> u64 {
        self.0.get(&item).copied().unwrap_or(0)
    }

    /// All coverage points, with their hit counts.
    pub(crate) fn all(&self) -> Vec<(String, u64)> {
        items().map(|item| (item.to_string(), self.hits(item))).collect()
    }

    /// The points that seeds should have covered, and have not.
    pub(crate) fn missed(&self) -> Vec<String> {
        let missed = items().filter(|item| !DIRECTED.contains(item) && self.hits(*item) == 0);
        missed.map(|item| item.to_string()).collect()
    }

    /// The points that directed scenarios should have covered, and have not.
    pub(crate) fn missed_directed(&self) -> Vec<String> {
        let missed = DIRECTED.iter().filter(|item| self.hits(**item) == 0);
        missed.map(ToString::to_string).collect()
    }
}

fn items() -> impl Iterator<Item = Item> {
    let cells = CELLS.map(Item::Transition).into_iter().chain(OBSERVERS.map(Item::OfObserver));
    let effects = [MessageKind::Response, MessageKind::Request].into_iter().flat_map(|kind| {
        let cases = MESSAGE_EFFECTS.into_iter().filter(move |effect| is_possible(kind, *effect));
        cases.map(move |effect| MessageCase::MessageEffect(kind, effect))
    });
    let cases = MESSAGE_CASES.into_iter().chain(effects).map(Item::Message);
    cells.chain(cases).chain(START_CASES.map(Item::Start))
}

/// The points that correct clusters do not reach. Directed scenarios cover them.
///
/// - The epoch's leader becomes known only by its id: a replica that knows the leader has its
///   endpoints or finds them among the voters, and one that does not know the voters fetches from
///   replicas that do.
/// - The log has a later epoch than the election state: a host does not lose its election state and
///   keep its log.
const DIRECTED: [Item; 8] = [
    Item::Transition(Cell(Unattached, Target::LearnsLeader)),
    Item::Transition(Cell(Prospective, Target::LearnsLeader)),
    Item::Transition(Cell(Candidate, Target::LearnsLeader)),
    Item::OfObserver(Cell(Unattached, Target::LearnsLeader)),
    Item::Message(MessageCase::MessageEffect(
        MessageKind::Response,
        MessageEffect::LeaderWithoutEndpoints,
    )),
    Item::Message(MessageCase::MessageEffect(
        MessageKind::Request,
        MessageEffect::LeaderWithoutEndpoints,
    )),
    Item::Message(MessageCase::MessageEffect(
        MessageKind::Request,
        MessageEffect::NewLeaderWithoutEndpoints,
    )),
    Item::Start(StartCase::LogEpochAhead),
];

/// Whether `kind` can have this effect. Requests come from a leader, so they always name one.
fn is_possible(kind: MessageKind, effect: MessageEffect) -> bool {
    kind == MessageKind::Response || effect != MessageEffect::NewEpoch
}
