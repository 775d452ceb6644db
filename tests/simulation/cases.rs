//! Coverage cases for message handling and for startup, classified by how they change the replica's
//! epoch and leader.

/// The reason for a replica's initial state. The first matching case applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum StartCase {
    /// The log's last epoch is later than the epoch of the election state.
    LogEpochAhead,
    /// The replica was the leader.
    WasLeader,
    /// The replica followed a leader whose endpoints are known.
    WasFollower,
    /// The replica followed a leader whose endpoints are unknown.
    WasFollowerWithoutEndpoints,
    /// The replica was a candidate.
    WasCandidate,
    /// The replica voted for another replica, or is no longer a voter.
    Voted,
    /// The replica has neither a leader nor a vote in the epoch.
    NoLeaderOrVote,
}

/// A branch of the common response handling (Kafka's `maybeHandleCommonResponse`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum MessageCase {
    /// No response for the partition: the peer is unreachable.
    PeerUnreachable,
    /// No response for the partition, for another reason.
    NoPartition,
    /// A peer does not support pre-votes.
    PreVoteUnsupported,
    /// The response has no leader endpoints, so they are taken from the voter set.
    EndpointsFromVoterSet,
    /// An older epoch.
    OldEpoch,
    /// `UNKNOWN_LEADER_EPOCH`
    UnknownLeaderEpoch,
    /// A newer epoch.
    NewEpoch,
    /// `FENCED_LEADER_EPOCH`
    FencedLeaderEpoch,
    /// `NOT_LEADER_OR_FOLLOWER`
    NotLeader,
    /// A successful response with a leader id that the replica did not know.
    SuccessWithNewLeader,
    /// An error response with a leader id that the replica did not know.
    ErrorWithNewLeader,
    /// The endpoints of a leader that was known only by its id.
    LeaderEndpointsLearned,
    /// `BROKER_NOT_AVAILABLE`
    BrokerNotAvailable,
    /// `INVALID_VOTER_KEY`
    InvalidVoterKey,
    /// `INVALID_REQUEST`: Kafka terminates, but this crate backs off.
    InvalidRequest,
    /// A successful response, which the API's own handler processes.
    Success,
    /// Any other error, which the API's own handler processes.
    OtherError,
    /// A transition that a message may cause.
    MessageEffect(MessageKind, MessageEffect),
}

/// The kind of message that causes a transition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum MessageKind {
    /// A response.
    Response,
    /// `BeginQuorumEpoch` or `EndQuorumEpoch`.
    Request,
}

/// The effect of a message on the state. No seed generates a message that contradicts the state;
/// `tests/kraft/invalid_messages.rs` tests such messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum MessageEffect {
    /// A newer epoch, with a leader.
    NewLeader,
    /// A newer epoch, with a leader whose endpoints are unknown.
    NewLeaderWithoutEndpoints,
    /// A newer epoch, without a leader.
    NewEpoch,
    /// The epoch's leader becomes known.
    LeaderLearned,
    /// The epoch's leader becomes known, but not its endpoints.
    LeaderWithoutEndpoints,
    /// More of the leader's endpoints become known.
    EndpointsLearned,
    /// The epoch, the leader and its endpoints are unchanged.
    NoChange,
}
