//! The coverage points that all seeds together must hit: every state transition, every branch of
//! message handling, and every startup case.

use crate::cases::{MessageCase, MessageEffect, MessageKind, StartCase};
use crate::transitions::State;
use kafka_coordination::kraft::ReplicaRole::{
    self, Candidate, Follower, Leader, Prospective, Resigned, Unattached,
};
use std::collections::HashMap;
use std::fmt;

/// How the epoch changes in a transition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum EpochChange {
    Same,
    Higher,
    /// The epoch increases by exactly one.
    Next,
}

/// The target of a transition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TransitionTarget {
    State(ReplicaRole, EpochChange),
    /// The replica keeps its role, and records a vote.
    AddsVote,
    /// The replica becomes `Unattached` in the same epoch, and learns the leader's id but not its
    /// endpoints.
    ///
    /// Kafka has no such transition: it terminates instead.
    LearnsLeader,
}

/// A state transition: the source role and the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Transition(ReplicaRole, TransitionTarget);

const fn transition(from: ReplicaRole, to: ReplicaRole, epoch_change: EpochChange) -> Transition {
    Transition(from, TransitionTarget::State(to, epoch_change))
}

/// All legal transitions. Any other transition is an error.
///
/// `Resigned` to `Follower` in the same epoch is omitted, although the crate's transition checks
/// allow it: the replica was the leader of that epoch, and an epoch has one leader.
const LEGAL_TRANSITIONS: [Transition; 29] = [
    transition(Unattached, Unattached, EpochChange::Higher),
    Transition(Unattached, TransitionTarget::AddsVote),
    Transition(Unattached, TransitionTarget::LearnsLeader),
    transition(Unattached, Prospective, EpochChange::Same),
    transition(Unattached, Follower, EpochChange::Same),
    transition(Unattached, Follower, EpochChange::Higher),
    transition(Prospective, Unattached, EpochChange::Same),
    transition(Prospective, Unattached, EpochChange::Higher),
    Transition(Prospective, TransitionTarget::AddsVote),
    Transition(Prospective, TransitionTarget::LearnsLeader),
    transition(Prospective, Candidate, EpochChange::Next),
    transition(Prospective, Follower, EpochChange::Same),
    transition(Prospective, Follower, EpochChange::Higher),
    transition(Candidate, Unattached, EpochChange::Higher),
    Transition(Candidate, TransitionTarget::LearnsLeader),
    transition(Candidate, Prospective, EpochChange::Same),
    transition(Candidate, Leader, EpochChange::Same),
    transition(Candidate, Follower, EpochChange::Same),
    transition(Candidate, Follower, EpochChange::Higher),
    transition(Follower, Unattached, EpochChange::Higher),
    transition(Follower, Prospective, EpochChange::Same),
    transition(Follower, Follower, EpochChange::Same),
    transition(Follower, Follower, EpochChange::Higher),
    transition(Leader, Unattached, EpochChange::Higher),
    transition(Leader, Follower, EpochChange::Higher),
    transition(Leader, Resigned, EpochChange::Same),
    transition(Resigned, Unattached, EpochChange::Higher),
    transition(Resigned, Prospective, EpochChange::Same),
    transition(Resigned, Follower, EpochChange::Higher),
];

/// The transitions that an observer makes.
const OBSERVER_TRANSITIONS: [Transition; 8] = [
    transition(Unattached, Unattached, EpochChange::Higher),
    Transition(Unattached, TransitionTarget::AddsVote),
    Transition(Unattached, TransitionTarget::LearnsLeader),
    transition(Unattached, Follower, EpochChange::Same),
    transition(Unattached, Follower, EpochChange::Higher),
    transition(Follower, Unattached, EpochChange::Higher),
    transition(Follower, Follower, EpochChange::Same),
    transition(Follower, Follower, EpochChange::Higher),
];

impl Transition {
    /// Classifies the transition between two states; `None` if it is illegal.
    pub(crate) fn of(from: State, to: State) -> Option<Self> {
        let learns_leader = from.leader.is_none() && to.leader.is_some();
        let target = match to.epoch - from.epoch {
            0 if to.role == Unattached && learns_leader => TransitionTarget::LearnsLeader,
            0 if to.role == from.role && to.leader == from.leader && to.role != Follower => {
                TransitionTarget::AddsVote
            }
            0 => TransitionTarget::State(to.role, EpochChange::Same),
            1 if to.role == Candidate => TransitionTarget::State(to.role, EpochChange::Next),
            1.. => TransitionTarget::State(to.role, EpochChange::Higher),
            _ => return None,
        };
        let transition = Self(from.role, target);
        LEGAL_TRANSITIONS.contains(&transition).then_some(transition)
    }

    pub(crate) const fn only_records_vote(self) -> bool {
        matches!(self.1, TransitionTarget::AddsVote)
    }

    /// Whether the transition only gives a follower more endpoints of its leader.
    pub(crate) fn is_endpoint_update(self) -> bool {
        self == transition(Follower, Follower, EpochChange::Same)
    }
}

impl fmt::Display for Transition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.1 {
            TransitionTarget::State(to, epoch_change) => {
                write!(f, "{:?} to {to:?}, {epoch_change:?} epoch", self.0)
            }
            TransitionTarget::AddsVote => write!(f, "{:?} adds a vote", self.0),
            TransitionTarget::LearnsLeader => {
                write!(f, "{:?} to Unattached that knows a leader", self.0)
            }
        }
    }
}

const MESSAGE_CASES: [MessageCase; 17] = [
    MessageCase::PeerUnreachable,
    MessageCase::NoPartition,
    MessageCase::PreVoteUnsupported,
    MessageCase::EndpointsFromVoterSet,
    MessageCase::OldEpoch,
    MessageCase::UnknownLeaderEpoch,
    MessageCase::NewEpoch,
    MessageCase::FencedLeaderEpoch,
    MessageCase::NotLeader,
    MessageCase::SuccessWithNewLeader,
    MessageCase::ErrorWithNewLeader,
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
    MessageEffect::LeaderLearned,
    MessageEffect::LeaderWithoutEndpoints,
    MessageEffect::EndpointsLearned,
    MessageEffect::NoChange,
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

/// What a leader does for a peer, apart from replication.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum LeaderCase {
    /// It accepts an `UpdateRaftVoter` at once.
    UpdateWithoutProbe,
    /// It accepts the `UpdateRaftVoter` of a voter that has moved, after a probe.
    UpdateAfterProbe,
    /// It reports a missing snapshot with a top-level error, as Kafka does.
    KafkaLacksSnapshot,
}

const LEADER_CASES: [LeaderCase; 3] =
    [LeaderCase::UpdateWithoutProbe, LeaderCase::UpdateAfterProbe, LeaderCase::KafkaLacksSnapshot];

/// A coverage point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum CoveragePoint {
    Transition(Transition),
    ObserverTransition(Transition),
    Message(MessageCase),
    Start(StartCase),
    Leader(LeaderCase),
}

impl fmt::Display for CoveragePoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Transition(transition) => transition.fmt(f),
            Self::ObserverTransition(transition) => write!(f, "observer: {transition}"),
            Self::Message(case) => write!(f, "message: {case:?}"),
            Self::Start(case) => write!(f, "start: {case:?}"),
            Self::Leader(case) => write!(f, "leader: {case:?}"),
        }
    }
}

/// The hit count of each coverage point.
#[derive(Clone, Debug, Default)]
pub(crate) struct Coverage(HashMap<CoveragePoint, u64>);

impl Coverage {
    pub(crate) fn transition(&mut self, transition: Transition, is_observer: bool) {
        self.count(CoveragePoint::Transition(transition), 1);
        if is_observer && OBSERVER_TRANSITIONS.contains(&transition) {
            self.count(CoveragePoint::ObserverTransition(transition), 1);
        }
    }

    pub(crate) fn message(&mut self, case: MessageCase) {
        self.count(CoveragePoint::Message(case), 1);
    }

    pub(crate) fn start(&mut self, case: StartCase) {
        self.count(CoveragePoint::Start(case), 1);
    }

    pub(crate) fn leader(&mut self, case: LeaderCase) {
        self.count(CoveragePoint::Leader(case), 1);
    }

    pub(crate) fn has_reached(&self, case: LeaderCase) -> bool {
        self.hits(CoveragePoint::Leader(case)) > 0
    }

    fn count(&mut self, point: CoveragePoint, times: u64) {
        *self.0.entry(point).or_default() += times;
    }

    pub(crate) fn add(&mut self, other: Self) {
        for (point, times) in other.0 {
            self.count(point, times);
        }
    }

    fn hits(&self, point: CoveragePoint) -> u64 {
        self.0.get(&point).copied().unwrap_or(0)
    }

    /// All coverage points, with their hit counts.
    pub(crate) fn all(&self) -> Vec<(String, u64)> {
        all_points().map(|point| (point.to_string(), self.hits(point))).collect()
    }

    /// The coverage points that the random runs should have hit, but have not.
    pub(crate) fn missed(&self) -> Vec<String> {
        let missed =
            all_points().filter(|point| !SCRIPTED_POINTS.contains(point) && self.hits(*point) == 0);
        missed.map(|point| point.to_string()).collect()
    }

    /// The coverage points that the scripted scenarios should have hit, but have not.
    pub(crate) fn missed_by_scripted_scenarios(&self) -> Vec<String> {
        let missed = SCRIPTED_POINTS.iter().filter(|point| self.hits(**point) == 0);
        missed.map(ToString::to_string).collect()
    }
}

fn all_points() -> impl Iterator<Item = CoveragePoint> {
    let transitions = LEGAL_TRANSITIONS
        .map(CoveragePoint::Transition)
        .into_iter()
        .chain(OBSERVER_TRANSITIONS.map(CoveragePoint::ObserverTransition));
    let effects = [MessageKind::Response, MessageKind::Request].into_iter().flat_map(|kind| {
        let cases = MESSAGE_EFFECTS.into_iter().filter(move |effect| is_possible(kind, *effect));
        cases.map(move |effect| MessageCase::MessageEffect(kind, effect))
    });
    let cases = MESSAGE_CASES.into_iter().chain(effects).map(CoveragePoint::Message);
    transitions
        .chain(cases)
        .chain(START_CASES.map(CoveragePoint::Start))
        .chain(LEADER_CASES.map(CoveragePoint::Leader))
}

/// The coverage points that random runs of correct clusters do not hit. Scripted scenarios do.
///
/// - A replica learns the leader's id but not its endpoints: a replica that knows the leader has
///   the endpoints or finds them in the voter set, and a replica without a voter set fetches from
///   replicas that have one.
/// - The log has a later epoch than the election state: a host does not lose its election state and
///   keep its log.
const SCRIPTED_POINTS: [CoveragePoint; 8] = [
    CoveragePoint::Transition(Transition(Unattached, TransitionTarget::LearnsLeader)),
    CoveragePoint::Transition(Transition(Prospective, TransitionTarget::LearnsLeader)),
    CoveragePoint::Transition(Transition(Candidate, TransitionTarget::LearnsLeader)),
    CoveragePoint::ObserverTransition(Transition(Unattached, TransitionTarget::LearnsLeader)),
    CoveragePoint::Message(MessageCase::MessageEffect(
        MessageKind::Response,
        MessageEffect::LeaderWithoutEndpoints,
    )),
    CoveragePoint::Message(MessageCase::MessageEffect(
        MessageKind::Request,
        MessageEffect::LeaderWithoutEndpoints,
    )),
    CoveragePoint::Message(MessageCase::MessageEffect(
        MessageKind::Request,
        MessageEffect::NewLeaderWithoutEndpoints,
    )),
    CoveragePoint::Start(StartCase::LogEpochAhead),
];

/// Whether `kind` can have this effect. Requests come from a leader, so they always contain a
/// leader id.
fn is_possible(kind: MessageKind, effect: MessageEffect) -> bool {
    kind == MessageKind::Response || effect != MessageEffect::NewEpoch
}
