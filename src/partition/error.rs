//! The errors of requests for a partition, and of the host's calls.

use crate::error_code::ErrorCode;
use thiserror::Error;

/// Why a request for a partition is rejected. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum PartitionError {
    /// The [`PartitionKey`](super::PartitionKey) belongs to a partition that has been removed.
    #[error("the partition is not open on this broker")]
    NotOpen,
    /// This broker is not the leader, or the request is for a leader epoch that has ended.
    #[error("this broker is not the leader of the partition")]
    NotLeader,
    /// The request has an older leader epoch than this broker.
    #[error("the request's leader epoch is older than the partition's")]
    FencedLeaderEpoch,
    /// The request has a newer leader epoch than this broker, or comes from a replica that this
    /// broker's metadata does not list yet.
    #[error("the request is ahead of this broker's metadata")]
    UnknownLeaderEpoch,
    /// A fetch without a leader epoch comes from a broker that is not a follower of the partition.
    #[error("the fetcher is not a follower of the partition")]
    UnknownReplica,
    /// A fetch comes from an earlier incarnation of the follower's broker (KIP-903).
    #[error("the follower's broker epoch is older than the registered one")]
    StaleBrokerEpoch,
    /// The offset or the last fetched epoch is outside the log.
    #[error("the offset is out of range")]
    OffsetOutOfRange,
    /// A new leader's high watermark may still be behind the previous leader's (KIP-207).
    #[error("the high watermark has not reached the start of the leader epoch")]
    OffsetNotAvailable,
    /// As [`OffsetNotAvailable`](Self::OffsetNotAvailable), for `ListOffsets` below version 5.
    #[error("the high watermark has not reached the start of the leader epoch")]
    LeaderNotAvailable,
    /// `acks` is not -1, 0 or 1.
    #[error("acks must be -1, 0 or 1")]
    InvalidRequiredAcks,
    /// The ISR is smaller than `min.insync.replicas`, so an `acks=all` write is rejected.
    #[error("the ISR is smaller than min.insync.replicas")]
    NotEnoughReplicas,
    /// [`max_delayed_operations`](super::ReplicationConfig::max_delayed_operations) is reached, so
    /// an `acks=all` write is rejected.
    #[error("too many requests are waiting for replication")]
    TooManyDelayedOperations,
}

impl PartitionError {
    /// The error code of the response.
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::NotOpen | Self::NotLeader | Self::UnknownReplica | Self::StaleBrokerEpoch => {
                ErrorCode::NotLeaderOrFollower
            }
            Self::FencedLeaderEpoch => ErrorCode::FencedLeaderEpoch,
            Self::UnknownLeaderEpoch => ErrorCode::UnknownLeaderEpoch,
            Self::OffsetOutOfRange => ErrorCode::OffsetOutOfRange,
            Self::OffsetNotAvailable => ErrorCode::OffsetNotAvailable,
            Self::LeaderNotAvailable => ErrorCode::LeaderNotAvailable,
            Self::InvalidRequiredAcks => ErrorCode::InvalidRequiredAcks,
            // Both are retriable, and mean to a producer that nothing was appended.
            Self::NotEnoughReplicas | Self::TooManyDelayedOperations => {
                ErrorCode::NotEnoughReplicas
            }
        }
    }
}

/// Why a partition cannot be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The log start offset is negative or above the log end offset.
    #[error("a log cannot start at offset {start_offset} and end at {end_offset}")]
    InvalidOffsets {
        /// The log start offset.
        start_offset: i64,
        /// The log end offset.
        end_offset: i64,
    },
    /// A partition with this topic id and index is open.
    #[error("the partition is already open")]
    AlreadyOpen,
}

/// Why the result of a write to the log is rejected. Nothing has changed.
///
/// If the host has modified the log, the log and the partition are now inconsistent: remove the
/// partition, and reopen it from its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum LogWriteError {
    /// The partition was removed, got a new leader epoch, or had another append after this write
    /// began.
    #[error("the partition changed between the decision and its completion")]
    Superseded,
    /// The offsets are invalid: an append must start at the log end offset, and a duplicate must be
    /// within the log.
    #[error("a batch cannot have the offsets {base_offset} to {last_offset}")]
    InvalidOffsets {
        /// The offset of the first record.
        base_offset: i64,
        /// The offset of the last record.
        last_offset: i64,
    },
}
