//! The errors of voter changes and of `kraft.version` upgrades.

use crate::error_code::ErrorCode;
use crate::kraft::voters::{
    BlankListenerName, KRaftVersion, ListenerName, ReplicaKey, SupportedVersions, VoterChangeError,
};
use alloc::boxed::Box;
use alloc::vec::Vec;
use thiserror::Error;

/// Why a voter change is rejected or aborted. [`code`](Self::code) is the response's error code. If
/// the response has an error message field, use this error's message; its wording differs from
/// Kafka's.
///
/// Kafka uses `REQUEST_TIMED_OUT` for conditions in which the client should retry later.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// The request is meant for another cluster.
    #[error("cluster id is {expected:?}, not {received:?}")]
    InconsistentClusterId {
        /// The cluster's id.
        expected: Box<str>,
        /// The cluster id in the request.
        received: Box<str>,
    },
    /// The replica does not lead.
    #[error("this replica does not lead")]
    NotLeader,
    /// The leader is about to shut down.
    #[error("the leader is shutting down")]
    ShuttingDown,
    /// The sender's epoch is below the replica's epoch.
    #[error("the epoch is {epoch}, later than {received}")]
    StaleEpoch {
        /// The replica's epoch.
        epoch: i32,
        /// The sender's epoch.
        received: i32,
    },
    /// The sender's epoch is above the replica's epoch.
    #[error("the epoch is {epoch}, earlier than {received}")]
    FutureEpoch {
        /// The replica's epoch.
        epoch: i32,
        /// The sender's epoch.
        received: i32,
    },
    /// The voter key is invalid: the id is negative, or there is no directory id.
    #[error("{voter} is no key of a voter")]
    InvalidVoter {
        /// The key.
        voter: ReplicaKey,
    },
    /// The request's supported `kraft.version` range is invalid.
    #[error("levels {min} to {max} of kraft.version are no range")]
    InvalidVersions {
        /// The lowest level.
        min: i16,
        /// The highest level.
        max: i16,
    },
    /// The voter has no endpoint for the default controller listener.
    #[error("there is no endpoint for listener {listener}")]
    NoDefaultListener {
        /// The listener.
        listener: ListenerName,
    },
    /// The request updates the leader's own voter set entry.
    #[error("replica {id} is the leader, and writes its own entry when it is elected")]
    VoterIsLeader {
        /// The id.
        id: i32,
    },
    /// Another change is in progress.
    #[error("another change of voters is in progress")]
    ChangePending,
    /// The leader has not committed a record of its own epoch yet.
    #[error("the leader has not committed a record of its epoch yet")]
    HighWatermarkUnknown,
    /// The level of `kraft.version` does not support voter changes.
    #[error("kraft.version is {}, which has no changes of voters", .level.level())]
    UnsupportedVersion {
        /// The level.
        level: KRaftVersion,
    },
    /// The voters are static: the log has no voter set.
    #[error("the log does not hold the voters")]
    VotersNotInLog,
    /// The last change is not committed.
    #[error("voters at offset {offset} are not committed: the high watermark is {high_watermark}")]
    UncommittedVoters {
        /// The offset of its `VotersRecord`.
        offset: i64,
        /// The high watermark.
        high_watermark: i64,
    },
    /// The voter set does not allow this change.
    #[error(transparent)]
    Voters(#[from] VoterChangeError),
    /// No `ApiVersions` request can be sent to the voter now.
    #[error("replica {id} cannot be asked now for what it supports")]
    Unreachable {
        /// The voter's id.
        id: i32,
    },
    /// The `ApiVersions` request to the voter failed.
    #[error("replica {id} failed ApiVersions: {error}")]
    ProbeFailed {
        /// The voter's id.
        id: i32,
        /// The error of its response, or the request's failure.
        error: ErrorCode,
    },
    /// The node's `ApiVersions` response shows that it is a broker, which cannot be a voter.
    #[error("node {id} is a broker, not a controller")]
    IsBroker {
        /// The node's id.
        id: i32,
    },
    /// The voter does not support the level of `kraft.version`.
    #[error("replica {id} does not support level {} of kraft.version", .level.level())]
    LevelUnsupported {
        /// The voter's id.
        id: i32,
        /// The level.
        level: KRaftVersion,
        /// The levels in the voter's `ApiVersions` response; `None` if it has none.
        supported: Option<SupportedVersions>,
    },
    /// The levels in the voter's `ApiVersions` response differ from the levels in its
    /// `UpdateRaftVoter` request.
    #[error("replica {id} supports other levels of kraft.version than it claimed")]
    OtherVersions {
        /// The voter's id.
        id: i32,
        /// The levels in the `UpdateRaftVoter` request.
        claimed: SupportedVersions,
        /// The levels in the `ApiVersions` response; `None` if it has none.
        supported: Option<SupportedVersions>,
    },
    /// The new voter is too far behind the leader.
    #[error("{voter} has not caught up with the leader")]
    NotCaughtUp {
        /// The new voter.
        voter: ReplicaKey,
    },
    /// An upgrade of `kraft.version` is being written.
    #[error("an upgrade of kraft.version is being written")]
    UpgradeUnderWay,
    /// The change timed out. If its record was written it may still be committed.
    #[error("the change was not done in time")]
    TimedOut,
    /// The leader resigned. If the change's record was written it may still be committed.
    #[error("the leader stepped down")]
    LeadershipLost,
    /// A listener's name is blank.
    #[error(transparent)]
    Listener(#[from] BlankListenerName),
    /// A listener name or a host has more than 32,767 bytes, the limit of a `VotersRecord`.
    /// Upper-casing can lengthen a listener name, so a name that fits in a request can still exceed
    /// the limit. Or all of the voter's listener names and hosts together exceed 128 KiB.
    ///
    /// Deviation: Kafka has no such check before it writes the record.
    #[error("listener names or hosts of {bytes} bytes are too long for a voters record")]
    EndpointTooLong {
        /// The length of the string, or of all strings.
        bytes: usize,
    },
    /// Too few of the voters that an addition or a removal would leave are alive. A voter is alive
    /// if it is the leader, or has fetched from this leader within one and a half fetch timeouts.
    ///
    /// Deviation: Kafka makes the change. The quorum then has no leader, which could undo the
    /// change, until the missing voters return.
    #[error("no majority of the new voters is alive: {unavailable:?} have not fetched recently")]
    NoLiveMajority {
        /// The ids of the new voters that are not alive.
        unavailable: Vec<i32>,
    },
    /// The voter to remove is alive, and so is another replica with its node id. The removal
    /// succeeds once either has stopped.
    ///
    /// Deviation: Kafka removes the voter. With auto-join, each of the two replicas takes the other
    /// for its own lost disk, and the voters change without end.
    #[error("{voter} is not removed while it and {other} both run with one node id: stop one")]
    DuplicateId {
        /// The voter.
        voter: ReplicaKey,
        /// The observer with the same id.
        other: ReplicaKey,
    },
}

impl ChangeError {
    /// The error code that Kafka returns.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::InconsistentClusterId { .. } => ErrorCode::InconsistentClusterId,
            Self::NotLeader | Self::LeadershipLost => ErrorCode::NotLeaderOrFollower,
            Self::ShuttingDown => ErrorCode::BrokerNotAvailable,
            Self::StaleEpoch { .. } => ErrorCode::FencedLeaderEpoch,
            Self::FutureEpoch { .. } => ErrorCode::UnknownLeaderEpoch,
            Self::UnsupportedVersion { .. } => ErrorCode::UnsupportedVersion,
            Self::Voters(error) => error.code(),
            Self::InvalidVoter { .. }
            | Self::InvalidVersions { .. }
            | Self::NoDefaultListener { .. }
            | Self::Listener(_)
            | Self::EndpointTooLong { .. }
            | Self::VoterIsLeader { .. }
            | Self::IsBroker { .. }
            | Self::LevelUnsupported { .. }
            | Self::OtherVersions { .. } => ErrorCode::InvalidRequest,
            Self::ChangePending
            | Self::HighWatermarkUnknown
            | Self::VotersNotInLog
            | Self::UncommittedVoters { .. }
            | Self::Unreachable { .. }
            | Self::ProbeFailed { .. }
            | Self::NotCaughtUp { .. }
            | Self::NoLiveMajority { .. }
            | Self::DuplicateId { .. }
            | Self::UpgradeUnderWay
            | Self::TimedOut => ErrorCode::RequestTimedOut,
        }
    }
}

/// Why `kraft.version` is not upgraded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum UpgradeError {
    /// The replica does not lead.
    #[error("this replica does not lead")]
    NotLeader,
    /// The caller's epoch is below the leader's epoch.
    #[error("the leader's epoch is {epoch}, later than {received}")]
    StaleEpoch {
        /// The leader's epoch.
        epoch: i32,
        /// The caller's epoch.
        received: i32,
    },
    /// The caller's epoch is above the leader's epoch.
    #[error("the leader's epoch is {epoch}, earlier than {received}")]
    FutureEpoch {
        /// The leader's epoch.
        epoch: i32,
        /// The caller's epoch.
        received: i32,
    },
    /// An upgrade to another level was accepted in this epoch.
    #[error("an upgrade to level {} of kraft.version is in progress", .requested.level())]
    OtherLevelRequested {
        /// The level of the accepted upgrade.
        requested: KRaftVersion,
    },
    /// `kraft.version` cannot be downgraded.
    #[error("kraft.version is {} and cannot go down to {}", .current.level(), .requested.level())]
    Downgrade {
        /// The level in the log.
        current: KRaftVersion,
        /// The requested level.
        requested: KRaftVersion,
    },
    /// The leader has no volatile (in-memory) voters, because its epoch did not start at
    /// `kraft.version` 0.
    #[error("no voters were collected in this epoch")]
    NothingCollected,
    /// The ids of the volatile voters differ from the static voters: an internal error.
    #[error("the collected voters are not those that are configured")]
    OtherVoters,
    /// A voter does not support the level, or has not reported yet that it does.
    #[error("voter {id} does not support level {} of kraft.version, or has not reported it", .level.level())]
    LevelUnsupported {
        /// One such voter.
        id: i32,
        /// The level.
        level: KRaftVersion,
    },
    /// A volatile voter has no directory id: an internal error.
    #[error("voter {id} has no directory id")]
    NoDirectoryId {
        /// The voter.
        id: i32,
    },
}

impl UpgradeError {
    /// The error code that Kafka returns for `UpdateFeatures`.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::NotLeader | Self::StaleEpoch { .. } => ErrorCode::NotLeaderOrFollower,
            Self::OtherVoters | Self::NoDirectoryId { .. } => ErrorCode::UnknownServerError,
            _ => ErrorCode::InvalidUpdateVersion,
        }
    }
}
