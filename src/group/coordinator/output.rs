//! What a group coordinator asks of its host, in enums that later releases may extend.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::{DeleteGroupError, GroupAnswer, GroupCoordinator, GroupEffect};
use crate::group::classic::{ClassicGroupError, JoinAnswer, LeaveAnswer, SyncAnswer};
use crate::group::consumer::{ConsumerGroupError, ConsumerHeartbeatAnswer};
use crate::group::offsets::OffsetsAnswer;
use crate::group::write::GroupWrite;
use crate::request_id::RequestId;

/// What the host has to do, from [`poll`](GroupCoordinator::poll). Execute outputs in the order in
/// which they come.
///
/// A new variant comes only with a feature that the host has turned on, so a host may treat one
/// that it does not know as a bug.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupOutput {
    /// Append this batch, of the kind that [`GroupWrite::kind`] names, to the coordinator's
    /// partition. Then call [`appended`](GroupCoordinator::appended) with the result, also if it
    /// failed. No other write comes before that.
    Append(GroupWrite),
    /// Send the response to a request.
    Respond {
        /// The host's id of the request.
        request: RequestId,
        /// The response.
        response: GroupResponse,
    },
    /// Find the topics that match the regular expressions of a group, then call
    /// [`resolved`](GroupCoordinator::resolved), with `None` if that failed. Until then the group
    /// starts no other resolution.
    ResolveRegexes {
        /// The request whose principal decides which topics are visible. It does not wait for the
        /// result.
        request: RequestId,
        /// The group's id.
        group_id: Box<str>,
        /// All regular expressions that its members use.
        regexes: Vec<Box<str>>,
    },
}

/// The response to a request, by the name of its API.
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
    /// To `DeleteGroups`: a result for each group of the request, in its order.
    DeleteGroups(Vec<(Box<str>, Result<(), DeleteGroupError>)>),
    /// To `ConsumerGroupHeartbeat`.
    ConsumerGroupHeartbeat(Result<ConsumerHeartbeatAnswer, ConsumerGroupError>),
    /// To `OffsetCommit`, `TxnOffsetCommit`, `OffsetFetch`, `OffsetDelete` and `WriteTxnMarkers`.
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

impl GroupCoordinator {
    /// The next thing for the host to do. Call it after each other call, until it returns `None`.
    /// O(1).
    ///
    /// [`poll_effect`](Self::poll_effect) takes from the same queue, with enums that cannot grow.
    pub fn poll(&mut self) -> Option<GroupOutput> {
        self.poll_effect().map(GroupOutput::from)
    }
}
