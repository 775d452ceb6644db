//! Why a request for committed offsets is refused.

use thiserror::Error;

use super::view::ClassicState;
use crate::codec::TextTooLong;
use crate::error_code::ErrorCode;
use crate::group::runtime::{GroupLimit, WriteFailure};

/// Why a request is refused as a whole. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum OffsetsError {
    /// There is no such group, or none that has offsets.
    #[error("no such group")]
    UnknownGroup,
    /// The group is being removed. The client looks for its coordinator again.
    #[error("the group is dead")]
    Dead,
    /// The group has no member of this id, or the request does not name one.
    #[error("no such member")]
    UnknownMember,
    /// Another member has the instance id.
    #[error("another member has taken the instance id")]
    FencedInstance,
    /// A member of the classic protocol has another generation than the group's.
    #[error("generation {received}, where the group is at {current}")]
    Generation {
        /// The value in the request.
        received: i32,
        /// The group's generation, or the member's epoch in a consumer group; -1 if there is no
        /// group.
        current: i32,
    },
    /// The member's epoch is not that of the request, and the partition was not the member's at
    /// that epoch.
    #[error("epoch {received}, where the member is at {current}")]
    StaleEpoch {
        /// The value in the request.
        received: i32,
        /// The member's epoch.
        current: i32,
    },
    /// The members of the classic group know their generation, but not what they are assigned.
    #[error("the group is being rebalanced")]
    Rebalance,
    /// A member of the consumer protocol commits with a version that has no member epochs.
    #[error("version {version} has no member epochs")]
    Version {
        /// The version.
        version: i16,
    },
    /// The group has members.
    #[error("the group is not empty")]
    NotEmpty {
        /// What it is doing, if it is a classic one.
        state: Option<ClassicState>,
    },
    /// No record can hold a name or the metadata.
    #[error(transparent)]
    TextTooLong(#[from] TextTooLong),
    /// The commit would exceed a limit: `POLICY_VIOLATION`, or `COORDINATOR_NOT_AVAILABLE` for a
    /// backlog of writes.
    #[error(transparent)]
    Limit(#[from] GroupLimit),
    /// The partition is being loaded, or is coordinated elsewhere, or its log has not taken what
    /// was to be written.
    #[error("not written: {code}")]
    NotWritten {
        /// The error code of the response.
        code: ErrorCode,
    },
}

impl OffsetsError {
    /// Kafka's error code.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::UnknownGroup => ErrorCode::GroupIdNotFound,
            Self::Dead => ErrorCode::CoordinatorNotAvailable,
            Self::UnknownMember => ErrorCode::UnknownMemberId,
            Self::FencedInstance => ErrorCode::FencedInstanceId,
            Self::Generation { .. } => ErrorCode::IllegalGeneration,
            Self::StaleEpoch { .. } => ErrorCode::StaleMemberEpoch,
            Self::Rebalance => ErrorCode::RebalanceInProgress,
            Self::Version { .. } => ErrorCode::UnsupportedVersion,
            Self::NotEmpty { .. } => ErrorCode::NonEmptyGroup,
            Self::TextTooLong(_) => ErrorCode::UnknownServerError,
            Self::Limit(limit) => limit.code(ErrorCode::PolicyViolation),
            Self::NotWritten { code } => *code,
        }
    }
}

impl From<WriteFailure> for OffsetsError {
    fn from(failure: WriteFailure) -> Self {
        Self::NotWritten { code: failure.code() }
    }
}
