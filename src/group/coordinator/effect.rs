//! What a group coordinator asks of its host.

use alloc::boxed::Box;
use alloc::vec::Vec;
use tracing::error;

use super::GroupCoordinator;
use super::admin::DeleteGroupError;
use super::output::{GroupOutput, GroupResponse};
use crate::group::classic::{ClassicGroupError, JoinAnswer, LeaveAnswer, SyncAnswer};
use crate::group::consumer::{ConsumerGroupError, ConsumerHeartbeatAnswer};
use crate::group::offsets::OffsetsAnswer;
use crate::group::runtime::GroupWrite;
use crate::request_id::RequestId;

/// What the host has to do, in this order. New hosts use [`GroupOutput`],
/// because this enum cannot grow.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a host carries out all of them")]
pub enum GroupEffect {
    /// Write this batch, of the kind that [`GroupWrite::kind`] names, to the coordinator's
    /// partition. Then call [`appended`](GroupCoordinator::appended) with the result, also if it
    /// failed. No other write comes before that.
    Append(GroupWrite),
    /// Send the response to a request.
    Answer {
        /// The request.
        request: RequestId,
        /// Its response.
        answer: GroupAnswer,
    },
    /// Find the topics that match the regular expressions of a group, then call
    /// [`resolved`](GroupCoordinator::resolved), with `None` if that failed. Until then the group
    /// starts no other resolution.
    Resolve {
        /// The request whose principal decides which topics are visible. It does not wait for the
        /// result.
        request: RequestId,
        /// The group.
        group: Box<str>,
        /// All regular expressions that its members use.
        expressions: Vec<Box<str>>,
    },
}

/// The response to a request. New hosts use [`GroupResponse`], because this
/// enum cannot grow.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "one for each request")]
pub enum GroupAnswer {
    /// To `JoinGroup`.
    Join(JoinAnswer),
    /// To `SyncGroup`.
    Sync(Result<SyncAnswer, ClassicGroupError>),
    /// To `Heartbeat`.
    Heartbeat(Result<(), ClassicGroupError>),
    /// To `LeaveGroup`: a result for each member of the request, in its order.
    Leave(Result<Vec<LeaveAnswer>, ClassicGroupError>),
    /// To `DeleteGroups`: a result for each group of the request, in its order.
    Delete(Vec<(Box<str>, Result<(), DeleteGroupError>)>),
    /// To `ConsumerGroupHeartbeat`.
    ConsumerHeartbeat(Result<ConsumerHeartbeatAnswer, ConsumerGroupError>),
    /// To requests for committed offsets.
    Offsets(OffsetsAnswer),
}

impl From<GroupAnswer> for GroupResponse {
    fn from(answer: GroupAnswer) -> Self {
        match answer {
            GroupAnswer::Join(response) => Self::JoinGroup(response),
            GroupAnswer::Sync(response) => Self::SyncGroup(response),
            GroupAnswer::Heartbeat(response) => Self::Heartbeat(response),
            GroupAnswer::Leave(response) => Self::LeaveGroup(response),
            GroupAnswer::Delete(response) => Self::DeleteGroups(response),
            GroupAnswer::ConsumerHeartbeat(response) => Self::ConsumerGroupHeartbeat(response),
            GroupAnswer::Offsets(response) => Self::Offsets(response),
        }
    }
}

impl From<GroupEffect> for GroupOutput {
    fn from(effect: GroupEffect) -> Self {
        match effect {
            GroupEffect::Append(write) => Self::Append(write),
            GroupEffect::Answer { request, answer } => {
                Self::Respond { request, response: answer.into() }
            }
            GroupEffect::Resolve { request, group, expressions } => {
                Self::ResolveRegexes { request, group_id: group, regexes: expressions }
            }
        }
    }
}

impl GroupResponse {
    /// The same response in the enum that cannot grow, if that has its variant.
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
        })
    }
}

impl GroupCoordinator {
    /// The next thing to do; they must take effect in this order. O(1). New hosts call
    /// [`poll`](Self::poll), and so does a host with streams groups: their responses are dropped
    /// here, with an `ERROR` event, and with a panic in a debug build.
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
            });
        }
    }
}
