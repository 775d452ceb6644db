//! The cases of a message and of a start, by what they mean for the epoch and its leader.

/// The initial state of a replica, and why. The first case that fits applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum First {
    /// The log is of a later epoch than what was persisted.
    OfLog,
    /// It led.
    Led,
    /// It followed a leader whose endpoints are known.
    Followed,
    /// It followed a leader whose endpoints are unknown.
    FollowedLeader,
    /// It was a candidate.
    WasCandidate,
    /// It voted for another, or is no voter any more.
    Voted,
    /// It knows nothing of the epoch.
    Plain,
}

/// A case of the epoch and the leader in a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Row {
    /// No response for the partition: the peer is unreachable.
    Unavailable,
    /// No response for the partition, for another reason.
    NoPartition,
    /// A peer does not support pre-votes.
    NoPreVotes,
    /// The leader's endpoints are those of the voters, as the response has none.
    EndpointsOfVoters,
    /// An older epoch.
    OldEpoch,
    /// `UNKNOWN_LEADER_EPOCH`
    UnknownLeaderEpoch,
    /// A newer epoch.
    NewEpoch,
    /// `FENCED_LEADER_EPOCH`
    Fenced,
    /// `NOT_LEADER_OR_FOLLOWER`
    NotLeader,
    /// A success that names a leader that was not known.
    NamesLeader,
    /// An error that names a leader that was not known.
    FailsAndNamesLeader,
    /// The endpoints of a leader that was known only by its id.
    LocatesLeader,
    /// `BROKER_NOT_AVAILABLE`
    BrokerNotAvailable,
    /// `INVALID_VOTER_KEY`
    InvalidVoterKey,
    /// `INVALID_REQUEST`: Kafka terminates, the crate backs off.
    InvalidRequest,
    /// A success, which the API's own handler processes.
    Success,
    /// Any other error, which the API's own handler processes.
    OtherError,
    /// A transition that a message may cause.
    MessageEffect(Sender, MessageEffect),
}

/// The kind of message that causes a transition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Sender {
    /// A response.
    Answer,
    /// `BeginQuorumEpoch` or `EndQuorumEpoch`.
    Request,
}

/// What a message means for the state. No seed has a message that contradicts the state; see
/// `tests/kraft/requests.rs` for those.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum MessageEffect {
    /// Newer, with a leader.
    NewLeader,
    /// Newer, with a leader that cannot be found.
    NewLeaderSomewhere,
    /// Newer, without a leader.
    NewEpoch,
    /// The epoch's leader becomes known.
    Leader,
    /// The epoch's leader becomes known by its id.
    LeaderSomewhere,
    /// More of the leader's endpoints become known.
    Endpoints,
    /// Nothing new.
    Nothing,
}
