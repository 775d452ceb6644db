//! The outputs of a group coordinator: the non-exhaustive enums [`GroupOutput`] and
//! [`GroupResponse`], and their deprecated, exhaustive counterparts.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use super::GroupCoordinator;
use super::admin::DeleteGroupError;
use crate::error_code::ErrorCode;
use crate::events::error;
use crate::group::classic::{
    ClassicGroupError, ClassicResponse, JoinAnswer, LeaveAnswer, SyncAnswer,
};
use crate::group::consumer::{ConsumerGroupError, ConsumerHeartbeatAnswer};
use crate::group::offsets::{OffsetsAnswer, OffsetsError};
use crate::group::runtime::{GroupWrite, WriteFailure};
#[cfg(feature = "share")]
use crate::group::share::{ShareGroupError, ShareHeartbeatResponse, ShareTopicOffsets};
use crate::group::streams::{StreamsGroupDescription, StreamsGroupError, StreamsHeartbeatResponse};
use crate::request_id::RequestId;
#[cfg(feature = "share")]
use crate::share_state::ShareStateCall;
#[cfg(feature = "share")]
use crate::topic::TopicPartition;

/// An action for the host, from [`poll`](GroupCoordinator::poll). Execute outputs in order.
///
/// A new variant is emitted only for a feature that the host has enabled, so a host may treat an
/// unknown variant as a bug.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupOutput {
    /// Append this batch, of the kind that [`GroupWrite::kind`] names, to the coordinator's
    /// partition. Then call [`appended`](GroupCoordinator::appended) with the result, even on
    /// failure. No further `Append` is emitted until then.
    Append(GroupWrite),
    /// Send the response to a request.
    Respond {
        /// The host's id of the request.
        request: RequestId,
        /// The response.
        response: GroupResponse,
    },
    /// Find the topics that match the regular expressions of a group, then call
    /// [`resolved`](GroupCoordinator::resolved), with `None` on failure. The group starts no other
    /// resolution before that call.
    ResolveRegexes {
        /// The request whose principal decides which topics are visible. Its response does not wait
        /// for the resolution.
        request: RequestId,
        /// The group's id.
        group_id: Box<str>,
        /// All regular expressions that the group's members subscribe to.
        regexes: Vec<Box<str>>,
    },
    /// Give this call of a share group to the persister, and its result to
    /// [`share_state_completed`](crate::broker::GroupShard::share_state_completed). Some requests of
    /// the group are rejected until then.
    #[cfg(feature = "share")]
    #[cfg_attr(docsrs, doc(cfg(feature = "share")))]
    ShareState(ShareStateCall),
    /// Ask the leaders of these partitions for their high watermarks, as `ListOffsets` does for the
    /// latest offset. Then call [`end_offsets_found`](crate::broker::GroupShard::end_offsets_found),
    /// with `LEADER_NOT_AVAILABLE` for a partition without a leader.
    #[cfg(feature = "share")]
    #[cfg_attr(docsrs, doc(cfg(feature = "share")))]
    FindEndOffsets {
        /// The `DescribeShareGroupOffsets` request that waits for them.
        request: RequestId,
        /// The partitions.
        partitions: Vec<TopicPartition>,
    },
}

/// The response to a request, with one variant per API.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupResponse {
    /// To `JoinGroup`.
    JoinGroup(JoinAnswer),
    /// To `SyncGroup`.
    SyncGroup(Result<SyncAnswer, ClassicGroupError>),
    /// To `Heartbeat`.
    Heartbeat(Result<(), ClassicGroupError>),
    /// To `LeaveGroup`: a result for each member of the request, in its order.
    LeaveGroup(Result<Vec<LeaveAnswer>, ClassicGroupError>),
    /// To `DeleteGroups`: a result for each group id, in the order of the request.
    DeleteGroups(Vec<(Box<str>, Result<(), DeleteGroupError>)>),
    /// To `ConsumerGroupHeartbeat`.
    ConsumerGroupHeartbeat(Result<ConsumerHeartbeatAnswer, ConsumerGroupError>),
    /// To `OffsetCommit`, `TxnOffsetCommit`, `OffsetFetch`, `OffsetDelete` and `WriteTxnMarkers`.
    Offsets(OffsetsAnswer),
    /// To `StreamsGroupHeartbeat`.
    StreamsGroupHeartbeat(Result<StreamsHeartbeatResponse, StreamsGroupError>),
    /// To one group of `StreamsGroupDescribe`, from a [`GroupShard`](crate::broker::GroupShard).
    StreamsGroupDescribe(Result<Box<StreamsGroupDescription>, StreamsGroupError>),
    /// To `StreamsGroupTopologyDescriptionUpdate`, from a
    /// [`GroupShard`](crate::broker::GroupShard).
    StreamsGroupTopologyDescriptionUpdate {
        /// The error code.
        code: ErrorCode,
        /// The error message.
        message: Option<String>,
    },
    /// To `ShareGroupHeartbeat`.
    #[cfg(feature = "share")]
    #[cfg_attr(docsrs, doc(cfg(feature = "share")))]
    ShareGroupHeartbeat(Result<ShareHeartbeatResponse, ShareGroupError>),
    /// To `AlterShareGroupOffsets`, `DeleteShareGroupOffsets`, and one group of
    /// `DescribeShareGroupOffsets`.
    #[cfg(feature = "share")]
    #[cfg_attr(docsrs, doc(cfg(feature = "share")))]
    ShareGroupOffsets(Result<Vec<ShareTopicOffsets>, ShareGroupError>),
}

impl From<ClassicResponse> for GroupResponse {
    fn from(response: ClassicResponse) -> Self {
        match response {
            ClassicResponse::Join(response) => Self::JoinGroup(response),
            ClassicResponse::Sync(response) => Self::SyncGroup(response),
        }
    }
}

impl GroupResponse {
    /// Returns this response if its write committed, else an error response of the same API.
    pub(super) fn with_write_result(self, result: Result<(), WriteFailure>) -> Self {
        let Err(failure) = result else { return self };
        let code = failure.code();
        let classic = ClassicGroupError::Coordinator { code };
        let consumer = ConsumerGroupError::Unavailable { code };
        let streams = StreamsGroupError::Unavailable { code };
        match self {
            Self::JoinGroup(_) => Self::JoinGroup(JoinAnswer::error(classic, None)),
            Self::SyncGroup(_) => Self::SyncGroup(Err(classic)),
            Self::Heartbeat(_) => Self::Heartbeat(Err(classic)),
            Self::LeaveGroup(_) => Self::LeaveGroup(Err(classic)),
            Self::ConsumerGroupHeartbeat(_) if failure.is_too_large() => {
                Self::ConsumerGroupHeartbeat(Err(ConsumerGroupError::TooLarge))
            }
            Self::ConsumerGroupHeartbeat(_) => Self::ConsumerGroupHeartbeat(Err(consumer)),
            Self::StreamsGroupHeartbeat(_) if failure.is_too_large() => {
                Self::StreamsGroupHeartbeat(Err(StreamsGroupError::TooLarge))
            }
            Self::StreamsGroupHeartbeat(_) => Self::StreamsGroupHeartbeat(Err(streams)),
            Self::StreamsGroupDescribe(_) => Self::StreamsGroupDescribe(Err(streams)),
            Self::StreamsGroupTopologyDescriptionUpdate { .. } => {
                Self::StreamsGroupTopologyDescriptionUpdate { code, message: None }
            }
            #[cfg(feature = "share")]
            Self::ShareGroupHeartbeat(_) => Self::ShareGroupHeartbeat(Err(code.into())),
            #[cfg(feature = "share")]
            Self::ShareGroupOffsets(_) => Self::ShareGroupOffsets(Err(code.into())),
            Self::Offsets(response) => {
                Self::Offsets(response.failed(OffsetsError::NotWritten { code }))
            }
            Self::DeleteGroups(mut groups) => {
                for (_, result) in &mut groups {
                    *result = Err(DeleteGroupError::Coordinator { code });
                }
                Self::DeleteGroups(groups)
            }
        }
    }

    /// Converts to [`GroupAnswer`]; `None` if that enum has no such variant.
    #[expect(deprecated, reason = "it converts to a deprecated type")]
    pub(super) fn into_answer(self) -> Option<GroupAnswer> {
        Some(match self {
            Self::JoinGroup(response) => GroupAnswer::Join(response),
            Self::SyncGroup(response) => GroupAnswer::Sync(response),
            Self::Heartbeat(response) => GroupAnswer::Heartbeat(response),
            Self::LeaveGroup(response) => GroupAnswer::Leave(response),
            Self::DeleteGroups(response) => GroupAnswer::Delete(response),
            Self::ConsumerGroupHeartbeat(response) => GroupAnswer::ConsumerHeartbeat(response),
            Self::Offsets(response) => GroupAnswer::Offsets(response),
            Self::StreamsGroupHeartbeat(_)
            | Self::StreamsGroupDescribe(_)
            | Self::StreamsGroupTopologyDescriptionUpdate { .. } => return None,
            #[cfg(feature = "share")]
            Self::ShareGroupHeartbeat(_) | Self::ShareGroupOffsets(_) => return None,
        })
    }
}

/// An action for the host, to be executed in order. New hosts use [`GroupOutput`], because this
/// enum is exhaustive and cannot gain variants.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a host must execute every variant")]
#[deprecated(since = "0.1.1", note = "use `GroupOutput`")]
#[allow(deprecated, reason = "its responses are deprecated with it")]
pub enum GroupEffect {
    /// As [`GroupOutput::Append`].
    Append(GroupWrite),
    /// Send the response to a request.
    Answer {
        /// The host's id of the request.
        request: RequestId,
        /// The response.
        answer: GroupAnswer,
    },
    /// As [`GroupOutput::ResolveRegexes`].
    Resolve {
        /// The request whose principal decides which topics are visible. Its response does not wait
        /// for the resolution.
        request: RequestId,
        /// The group id.
        group: Box<str>,
        /// All regular expressions that the group's members subscribe to.
        expressions: Vec<Box<str>>,
    },
}

/// The response to a request. New hosts use [`GroupResponse`], because this enum is exhaustive and
/// cannot gain variants.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "one variant for each request type")]
#[doc(alias = "Response")]
#[deprecated(since = "0.1.1", note = "use `GroupResponse`")]
pub enum GroupAnswer {
    /// To `JoinGroup`.
    Join(JoinAnswer),
    /// To `SyncGroup`.
    Sync(Result<SyncAnswer, ClassicGroupError>),
    /// To `Heartbeat`.
    Heartbeat(Result<(), ClassicGroupError>),
    /// To `LeaveGroup`: a result for each member of the request, in its order.
    Leave(Result<Vec<LeaveAnswer>, ClassicGroupError>),
    /// To `DeleteGroups`: a result for each group id, in the order of the request.
    Delete(Vec<(Box<str>, Result<(), DeleteGroupError>)>),
    /// To `ConsumerGroupHeartbeat`.
    ConsumerHeartbeat(Result<ConsumerHeartbeatAnswer, ConsumerGroupError>),
    /// To requests for committed offsets.
    Offsets(OffsetsAnswer),
}

impl GroupCoordinator {
    /// Returns the next effect. Execute effects in order. O(1). New hosts call [`poll`](Self::poll)
    /// instead, as must a host with streams groups: this method drops their responses, logs an
    /// `ERROR` event, and panics in a debug build.
    #[doc(hidden)]
    #[deprecated(
        since = "0.1.1",
        note = "use `poll`, which also returns the responses of streams groups"
    )]
    #[expect(deprecated, reason = "it converts to a deprecated type")]
    #[must_use = "the effect is returned only once, and must be executed"]
    pub fn poll_effect(&mut self) -> Option<GroupEffect> {
        loop {
            return Some(match self.poll()? {
                GroupOutput::Append(write) => GroupEffect::Append(write),
                GroupOutput::Respond { request, response } => {
                    let Some(answer) = response.into_answer() else {
                        error!(?request, "poll_effect has dropped a response: call poll instead");
                        debug_assert!(false, "responses of streams groups come from poll");
                        continue;
                    };
                    GroupEffect::Answer { request, answer }
                }
                GroupOutput::ResolveRegexes { request, group_id, regexes } => {
                    GroupEffect::Resolve { request, group: group_id, expressions: regexes }
                }
                // Only a `GroupShard` serves share groups, and it polls its coordinator itself.
                #[cfg(feature = "share")]
                GroupOutput::ShareState(_) | GroupOutput::FindEndOffsets { .. } => {
                    debug_assert!(false, "calls of share groups come from poll");
                    continue;
                }
            });
        }
    }
}
