//! Why a request of a classic member is refused.

use thiserror::Error;

use crate::error_code::ErrorCode;
use crate::group::runtime::GroupLimit;

/// Why a request of a classic member is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ClassicGroupError {
    /// The group id is empty.
    #[error("a request without a group id")]
    NoGroupId,
    /// There is no group with this id.
    #[error("no such group")]
    NoSuchGroup,
    /// The group that is to be described is of another type.
    #[error("not a classic group")]
    NotClassic,
    /// A string has more bytes than a record can hold.
    #[error("a text of {bytes} bytes")]
    TextTooLong {
        /// How many.
        bytes: usize,
    },
    /// The member's session timeout is out of bounds.
    #[error("a session time-out of {timeout_ms} ms, not in {min_ms}..={max_ms}")]
    SessionTimeout {
        /// What the member wants, in milliseconds.
        timeout_ms: i32,
        /// The least that it may have.
        min_ms: i32,
        /// The most that it may have.
        max_ms: i32,
    },
    /// The protocol type is not the group's, or the member supports no protocol that all others
    /// support.
    #[error("the protocols do not fit those of the group")]
    Protocols,
    /// The group is one of share or streams consumers.
    #[error("the group is of another type")]
    OtherType,
    /// The group has no member with this id or instance id. The client joins anew.
    #[error("the group has no such member")]
    UnknownMember,
    /// Another member has the instance id by now.
    #[error("another member has taken over the instance id")]
    FencedInstance,
    /// The member has another generation than the group's.
    #[error("generation {received}, but the group is at {current}")]
    Generation {
        /// The value in the request.
        received: i32,
        /// The group's generation.
        current: i32,
    },
    /// The group gathers its members for the next generation. The client joins again.
    #[error("the group is rebalancing")]
    Rebalancing,
    /// The client joins again with the id in the response.
    #[error("a member joins with an id that it was given")]
    MemberIdRequired,
    /// The group is full.
    #[error("the group has {max} members, as many as it may have")]
    Full {
        /// Kafka's `group.max.size`.
        max: usize,
    },
    /// The request would exceed a limit of the coordinator: `GROUP_MAX_SIZE_REACHED`, or
    /// `COORDINATOR_NOT_AVAILABLE` for a backlog of writes.
    #[error(transparent)]
    Limit(#[from] GroupLimit),
    /// A member was given its id as a dynamic member, and joins as a static one.
    #[error("an instance id with the id of a dynamic member that has not joined")]
    NotStatic,
    /// A later request of the same member has taken the place of this one.
    #[error("the member has sent a later request")]
    Superseded,
    /// This coordinator does not serve the group at the moment, or could not write.
    #[error("the coordinator is not available: {code}")]
    Coordinator {
        /// The error code of the response.
        code: ErrorCode,
    },
}

impl ClassicGroupError {
    /// Kafka's error code.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::NoGroupId => ErrorCode::InvalidGroupId,
            Self::SessionTimeout { .. } => ErrorCode::InvalidSessionTimeout,
            Self::Protocols | Self::OtherType => ErrorCode::InconsistentGroupProtocol,
            Self::UnknownMember => ErrorCode::UnknownMemberId,
            Self::FencedInstance => ErrorCode::FencedInstanceId,
            Self::Generation { .. } => ErrorCode::IllegalGeneration,
            Self::Rebalancing => ErrorCode::RebalanceInProgress,
            Self::MemberIdRequired => ErrorCode::MemberIdRequired,
            Self::Full { .. } => ErrorCode::GroupMaxSizeReached,
            Self::Limit(limit) => limit.code(ErrorCode::GroupMaxSizeReached),
            Self::NoSuchGroup | Self::NotClassic => ErrorCode::GroupIdNotFound,
            Self::NotStatic | Self::TextTooLong { .. } => ErrorCode::UnknownServerError,
            Self::Superseded => ErrorCode::NotCoordinator,
            Self::Coordinator { code } => *code,
        }
    }
}
