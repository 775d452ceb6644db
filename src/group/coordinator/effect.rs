//! What a group coordinator asks of its host.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::admin::DeleteGroupError;
use crate::group::classic::{ClassicGroupError, JoinAnswer, LeaveAnswer, SyncAnswer};
use crate::group::consumer::{ConsumerGroupError, ConsumerHeartbeatAnswer};
use crate::group::journal::WriteFailure;
use crate::group::offsets::{OffsetsAnswer, OffsetsError};
use crate::group::write::GroupWrite;
use crate::request_id::RequestId;

/// What the host has to do, in this order. New hosts use [`GroupOutput`](super::GroupOutput),
/// because this enum cannot grow.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a host carries out all of them")]
pub enum GroupEffect {
    /// Write this batch, of the kind that [`GroupWrite::kind`] names, to the coordinator's partition. Then call
    /// [`appended`](super::GroupCoordinator::appended) with the result, also if it failed. No other write is asked for before that.
    Append(GroupWrite),
    /// Answer a request.
    Answer {
        /// The request.
        request: RequestId,
        /// Its answer.
        answer: GroupAnswer,
    },
    /// Find the topics that match the regular expressions of a group, then call [`resolved`](super::GroupCoordinator::resolved),
    /// with `None` if the look-up failed. Until then the group asks for no other look-up.
    Resolve {
        /// The request whose caller's rights decide which topics are found. It does not wait for the result.
        request: RequestId,
        /// The group.
        group: Box<str>,
        /// All expressions that its members use.
        expressions: Vec<Box<str>>,
    },
}

/// The response to a request. New hosts use [`GroupResponse`](super::GroupResponse), because this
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

impl GroupAnswer {
    /// The answer of the same kind that says that the request has failed.
    pub(in crate::group) fn refused(self, failure: WriteFailure) -> Self {
        let code = failure.code();
        let classic = ClassicGroupError::Coordinator { code };
        match self {
            Self::Join(_) => Self::Join(JoinAnswer::refused(classic, None)),
            Self::Sync(_) => Self::Sync(Err(classic)),
            Self::Heartbeat(_) => Self::Heartbeat(Err(classic)),
            Self::Leave(_) => Self::Leave(Err(classic)),
            Self::ConsumerHeartbeat(_) if failure.is_too_large() => {
                Self::ConsumerHeartbeat(Err(ConsumerGroupError::TooLarge))
            }
            Self::ConsumerHeartbeat(_) => {
                Self::ConsumerHeartbeat(Err(ConsumerGroupError::Unavailable { code }))
            }
            Self::Offsets(answer) => {
                Self::Offsets(answer.failed(OffsetsError::NotWritten { code }))
            }
            Self::Delete(mut groups) => {
                for (_, result) in &mut groups {
                    *result = Err(DeleteGroupError::Coordinator { code });
                }
                Self::Delete(groups)
            }
        }
    }
}
