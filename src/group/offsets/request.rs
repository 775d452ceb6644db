//! Requests for offsets, their responses, and why they are refused.

use alloc::boxed::Box;
use alloc::vec::Vec;
use thiserror::Error;

use super::view::ClassicState;
use crate::codec::TextTooLong;
use crate::error_code::ErrorCode;
use crate::group::runtime::{GroupLimit, GroupWriteKind, WriteFailure};
use crate::topic::TopicId;

/// The member that commits, as the request identifies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the requests")]
pub struct Caller<'a> {
    /// The version of the request, `OffsetCommit` or `TxnOffsetCommit`.
    pub version: i16,
    /// The member's id; empty for a client that is no member.
    pub member_id: &'a str,
    /// The instance id of a static member.
    pub instance_id: Option<&'a str>,
    /// The member's epoch, or the generation; negative for a client that is no member.
    pub epoch: i32,
}

/// `OffsetCommit`, or `TxnOffsetCommit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the requests")]
#[doc(alias("OffsetCommitRequest", "TxnOffsetCommitRequest"))]
pub struct CommitOffsets<'a> {
    /// The group's id.
    pub group_id: &'a str,
    /// The member that commits.
    pub caller: Caller<'a>,
    /// How long the offsets are to be kept, in milliseconds, in place of the group's retention.
    /// Only versions 2 to 4 of `OffsetCommit` have it; -1 stands for none.
    pub retention_ms: Option<i64>,
    /// The offsets, in the order of the request.
    pub offsets: &'a [OffsetToCommit<'a>],
}

/// Whose transaction an offset is pending in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "what names a producer")]
pub struct Producer {
    /// The producer's id.
    pub id: i64,
    /// Its epoch, which the log has checked.
    pub epoch: i16,
}

/// The end of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of a marker")]
#[doc(alias = "EndTransactionMarker")]
pub struct TransactionEnd {
    /// Whose transaction it is.
    pub producer: Producer,
    /// Whether it is committed, or else aborted.
    pub is_committed: bool,
    /// The epoch of the transaction's coordinator.
    pub coordinator_epoch: i32,
}

impl TransactionEnd {
    /// The write of its marker.
    pub(in crate::group) const fn marker(&self) -> GroupWriteKind {
        GroupWriteKind::Marker {
            producer_id: self.producer.id,
            producer_epoch: self.producer.epoch,
            commit: self.is_committed,
            coordinator_epoch: self.coordinator_epoch,
        }
    }
}

/// An offset of a request. It is where the group goes on reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the requests")]
pub struct OffsetToCommit<'a> {
    /// The topic's name.
    pub topic: &'a str,
    /// The topic's id; zero if it is not known.
    pub topic_id: TopicId,
    /// The partition's index.
    pub partition: i32,
    /// The offset of the next record to read.
    pub offset: i64,
    /// The leader epoch of the last record that was read, unless it is -1.
    pub leader_epoch: Option<i32>,
    /// What the consumer notes beside it; null is empty.
    pub metadata: &'a str,
}

/// `OffsetFetch` for one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the request")]
#[doc(alias = "OffsetFetchRequest")]
pub struct FetchOffsets<'a> {
    /// The group's id.
    pub group_id: &'a str,
    /// The member's id.
    pub member_id: Option<&'a str>,
    /// The member's epoch; negative for a client that is no member.
    pub epoch: i32,
    /// Whether partitions with offsets in open transactions are to be refused, and the response is
    /// to hold whatever happens to the coordinator. Without it the client gets what is replicated.
    pub require_stable: bool,
    /// The partitions, in the order of the request; `None` for all that have an offset.
    pub partitions: Option<&'a [OffsetToFetch<'a>]>,
}

/// A partition whose offset is requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the request")]
pub struct OffsetToFetch<'a> {
    /// The topic's name.
    pub topic: &'a str,
    /// The id that the topic has now, whether the request names it or not: an offset of a deleted
    /// topic of the same name is not returned. Zero if it is not known.
    pub topic_id: TopicId,
    /// The partition's index.
    pub partition: i32,
}

/// The result for one partition of an `OffsetFetch`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "all that Kafka answers")]
pub enum FetchedOffset {
    /// None is committed: offset -1, without an error.
    None,
    /// A transaction has a pending one and is still open: `UNSTABLE_OFFSET_COMMIT`. The client
    /// retries.
    Unstable,
    /// The group goes on here.
    Committed {
        /// The offset of the next record to read.
        offset: i64,
        /// The leader epoch of the last record that was read.
        leader_epoch: Option<i32>,
        /// What the consumer has noted beside it.
        metadata: Box<str>,
    },
}

/// The offsets of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "all or some")]
pub enum FetchedOffsets {
    /// One for each partition that was requested, in the order of the request.
    Asked(Vec<FetchedOffset>),
    /// Topic, partition and offset of all partitions that have one, by topic.
    All(Vec<(Box<str>, i32, FetchedOffset)>),
}

/// The partitions of a request that were refused, while the others succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedPartitions {
    pub(super) code: ErrorCode,
    /// Their indexes in the request, in order.
    pub(super) places: Vec<usize>,
}

impl RefusedPartitions {
    pub(super) const fn none(code: ErrorCode) -> Self {
        Self { code, places: Vec::new() }
    }

    /// The code for the partition at this index of the request: `NONE` if it was not refused. O(log
    /// n) of those refused.
    pub fn code(&self, place: usize) -> ErrorCode {
        if self.places.binary_search(&place).is_ok() { self.code } else { ErrorCode::None }
    }

    /// The indexes in the request, in order, of the partitions that were refused.
    pub fn places(&self) -> &[usize] {
        &self.places
    }
}

/// The response to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "one for each request")]
// Released with this representation.
#[repr(u64)]
#[doc(alias("OffsetCommitResponse", "OffsetFetchResponse", "OffsetDeleteResponse"))]
pub enum OffsetsAnswer {
    /// To `OffsetCommit` and `TxnOffsetCommit`. Partitions are refused whose metadata are too long.
    /// An error counts for each partition.
    Commit(Result<RefusedPartitions, OffsetsError>),
    /// To `OffsetFetch`, for one group.
    Fetch(Result<FetchedOffsets, OffsetsError>),
    /// To `OffsetDelete`. Partitions are refused whose topic the group subscribes to.
    Delete(Result<RefusedPartitions, OffsetsError>),
    /// To `DeleteGroups`, for one group.
    DeleteGroup(Result<(), OffsetsError>),
    /// To `WriteTxnMarkers`, for this partition.
    EndTransaction(Result<(), ErrorCode>),
}

impl OffsetsAnswer {
    /// Whether the request is refused as a whole.
    pub(in crate::group) const fn is_err(&self) -> bool {
        matches!(
            self,
            Self::Commit(Err(_))
                | Self::Fetch(Err(_))
                | Self::Delete(Err(_))
                | Self::DeleteGroup(Err(_))
                | Self::EndTransaction(Err(_))
        )
    }

    /// The error response of the same API.
    pub(in crate::group) fn failed(self, error: OffsetsError) -> Self {
        match self {
            Self::Commit(_) => Self::Commit(Err(error)),
            Self::Fetch(_) => Self::Fetch(Err(match error {
                // The only place where Kafka sends the client to look for the coordinator.
                OffsetsError::NotWritten { code: ErrorCode::CoordinatorNotAvailable } => {
                    OffsetsError::NotWritten { code: ErrorCode::NotCoordinator }
                }
                error => error,
            })),
            Self::Delete(_) => Self::Delete(Err(error)),
            Self::DeleteGroup(_) => Self::DeleteGroup(Err(error)),
            Self::EndTransaction(_) => Self::EndTransaction(Err(match error.code() {
                // The transaction coordinator tries again on this code, and does not know the
                // others.
                ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::NotCoordinator => ErrorCode::NotLeaderOrFollower,
                code => code,
            })),
        }
    }
}

/// Whether two strings of a request are equal. Names of topics mostly are the same string.
#[inline]
pub(super) fn is_same(one: &str, other: &str) -> bool {
    core::ptr::eq(one, other) || one == other
}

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
