//! The requests, responses and errors of share groups.

use alloc::boxed::Box;
use alloc::vec::Vec;
use thiserror::Error;

use crate::codec::MAX_STRING_LEN;
use crate::error_code::ErrorCode;
use crate::group::modern::{JOIN_EPOCH, LEAVE_EPOCH, ModernError, is_blank};
use crate::group::runtime::GroupLimit;
use crate::group::shared_list::SharedList;
use crate::topic::{TopicId, TopicIdPartition, TopicName};

/// The maximum length of a member id in UTF-16 code units: that of a UUID.
const MAX_MEMBER_ID_LEN: usize = 36;

/// A `ShareGroupHeartbeat` request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "hosts construct it and must set every field")]
pub struct ShareHeartbeat<'a> {
    /// The group's id.
    pub group_id: &'a str,
    /// The member's id, which the client chooses.
    pub member_id: &'a str,
    /// The member epoch; 0 to join, -1 to leave.
    pub member_epoch: i32,
    /// The member's `client.rack`; `None` if it is unchanged.
    pub rack_id: Option<&'a str>,
    /// The subscribed topic names; `None` if they are unchanged.
    pub topics: Option<&'a [&'a str]>,
    /// The `client.id` in the request header.
    pub client_id: &'a str,
    /// The client's address, such as `/10.0.0.1`.
    pub client_host: &'a str,
}

impl ShareHeartbeat<'_> {
    /// Runs the checks that come before the group is looked up.
    pub(in crate::group) fn validate(&self) -> Result<(), ShareGroupError> {
        let Self { group_id, member_id, rack_id, client_id, client_host, .. } = *self;
        let topics = self.topics.unwrap_or_default();
        let strings = [group_id, rack_id.unwrap_or_default(), client_id, client_host];
        let is_long_id = member_id.len() > MAX_MEMBER_ID_LEN
            && member_id.encode_utf16().nth(MAX_MEMBER_ID_LEN).is_some();
        let reason = if is_blank(member_id) || is_long_id {
            "MemberId must have 1 to 36 characters"
        } else if is_blank(group_id) {
            "GroupId can't be empty"
        } else if rack_id.is_some_and(is_blank) {
            "RackId can't be empty"
        } else if self.member_epoch < LEAVE_EPOCH {
            "MemberEpoch is invalid"
        } else if self.member_epoch == JOIN_EPOCH && topics.is_empty() {
            "SubscribedTopicNames must be provided by a member that joins"
        } else if strings.iter().chain(topics).any(|it| it.len() > MAX_STRING_LEN) {
            // No record can hold such a string.
            return Err(ErrorCode::UnknownServerError.into());
        } else {
            return Ok(());
        };
        Err(ShareGroupError::InvalidRequest { reason })
    }
}

/// The response to a [`ShareHeartbeat`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareHeartbeatResponse {
    /// The epoch for the member's next heartbeat; -1 if it has left.
    pub member_epoch: i32,
    /// The time until the next heartbeat, in milliseconds.
    pub heartbeat_interval_ms: i32,
    /// The member's partitions, sorted. `None` if they are unchanged and the request had no topics.
    pub assignment: Option<SharedList<TopicIdPartition>>,
}

/// A share group, as `ShareGroupDescribe` shows it. The assignor is always `simple`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareGroupDescription {
    /// `Empty`, or `Stable` if the group has members.
    pub state: &'static str,
    /// The group epoch.
    pub epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub assignment_epoch: i32,
    /// The members, sorted by member id.
    pub members: Vec<ShareMemberDescription>,
}

/// A member, as `ShareGroupDescribe` shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareMemberDescription {
    /// The member id.
    pub member_id: Box<str>,
    /// The member's `client.rack`.
    pub rack_id: Option<Box<str>>,
    /// The member epoch.
    pub epoch: i32,
    /// The member's `client.id`.
    pub client_id: Box<str>,
    /// The client's host address.
    pub client_host: Box<str>,
    /// The subscribed topic names.
    pub topics: SharedList<TopicName>,
    /// The member's partitions, sorted, without those of deleted topics.
    pub assignment: Vec<TopicIdPartition>,
}

/// A topic in the response to a request that alters, deletes or describes start offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareTopicOffsets {
    /// The topic's name.
    pub name: TopicName,
    /// The topic's id; zero if it is unknown.
    pub topic_id: TopicId,
    /// The result of a deletion.
    pub error: ErrorCode,
    /// The results of the other two requests.
    pub partitions: Vec<SharePartitionOffset>,
}

impl ShareTopicOffsets {
    pub(crate) fn new(
        name: &str,
        topic_id: Option<TopicId>,
        partitions: impl IntoIterator<Item = (i32, ErrorCode)>,
    ) -> Self {
        let partitions = partitions.into_iter().map(|(partition, error)| SharePartitionOffset {
            partition,
            error,
            start_offset: -1,
            leader_epoch: 0,
            lag: -1,
        });
        Self {
            name: name.into(),
            topic_id: topic_id.unwrap_or_default(),
            error: ErrorCode::None,
            partitions: partitions.collect(),
        }
    }
}

/// A partition of [`ShareTopicOffsets`]. Only a description has the fields after `error`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SharePartitionOffset {
    /// The partition's index.
    pub partition: i32,
    /// The partition's error.
    pub error: ErrorCode,
    /// The offset below which all records are finished; -1 if it is unknown.
    pub start_offset: i64,
    /// The leader epoch that the share coordinator has stored.
    pub leader_epoch: i32,
    /// The number of unfinished offsets below the high watermark; -1 if it is unknown.
    pub lag: i64,
}

/// Why a request of a share group has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ShareGroupError {
    /// A field of the heartbeat is invalid.
    #[error("{reason}")]
    InvalidRequest {
        /// The field and its fault.
        reason: &'static str,
    },
    /// The group id is empty.
    #[error("the group id is empty")]
    InvalidGroupId,
    /// There is no group with this id, or it is of another type.
    #[error("the group does not exist, or is not a share group")]
    GroupNotFound,
    /// The request needs a group without members.
    #[error("the group is not empty")]
    NotEmpty,
    /// The group has no such member.
    #[error("the group has no such member")]
    UnknownMember,
    /// The member epoch is neither the current nor the previous one. The client joins again.
    #[error("the member epoch is {current}, and the request has {received}")]
    FencedEpoch {
        /// The epoch in the request.
        received: i32,
        /// The member's epoch.
        current: i32,
    },
    /// The group has its maximum size.
    #[error("the group has reached its maximum of {max_size} members")]
    Full {
        /// The maximum.
        max_size: usize,
    },
    /// The coordinator has reached a limit.
    #[error(transparent)]
    Limit(#[from] GroupLimit),
    /// Share groups are disabled, or the coordinator cannot serve the request.
    #[error("the coordinator has failed with {code}")]
    Coordinator {
        /// The error code of the response.
        code: ErrorCode,
    },
}

impl ShareGroupError {
    /// Returns Kafka's error code.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::InvalidRequest { .. } => ErrorCode::InvalidRequest,
            Self::InvalidGroupId => ErrorCode::InvalidGroupId,
            Self::GroupNotFound => ErrorCode::GroupIdNotFound,
            Self::NotEmpty => ErrorCode::NonEmptyGroup,
            Self::UnknownMember => ErrorCode::UnknownMemberId,
            Self::FencedEpoch { .. } => ErrorCode::FencedMemberEpoch,
            Self::Full { .. } => ErrorCode::GroupMaxSizeReached,
            Self::Limit(limit) => limit.code(ErrorCode::GroupMaxSizeReached),
            Self::Coordinator { code } => *code,
        }
    }
}

impl From<ErrorCode> for ShareGroupError {
    fn from(code: ErrorCode) -> Self {
        Self::Coordinator { code }
    }
}

impl From<ModernError> for ShareGroupError {
    fn from(error: ModernError) -> Self {
        match error {
            ModernError::UnknownMember => Self::UnknownMember,
            ModernError::Full { max_size } => Self::Full { max_size },
            ModernError::FencedEpoch { received, current } => {
                Self::FencedEpoch { received, current }
            }
            ModernError::Limit(limit) => Self::Limit(limit),
            ModernError::FencedInstance
            | ModernError::UnreleasedInstance
            | ModernError::EpochOverflow
            | ModernError::BackingOff { .. } => ErrorCode::UnknownServerError.into(),
        }
    }
}
