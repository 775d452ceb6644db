//! A heartbeat of the consumer protocol, what is wrong with it whatever the group, and its
//! response.

use alloc::boxed::Box;
use thiserror::Error;

use super::reconcile::{CurrentAssignment, OwnedPartition, OwnedReport, find};
use crate::codec::SHORT_STRING_MAX;
use crate::error_code::ErrorCode;
use crate::group::modern::{AWAY, JOIN, LEAVE, ModernError, is_blank};
use crate::group::runtime::GroupLimit;
use crate::group::shared_list::SharedList;

/// `ConsumerGroupHeartbeat`: all that a member of the consumer protocol ever sends. `None` is null,
/// which means that nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the request")]
#[doc(alias = "ConsumerGroupHeartbeatRequest")]
pub struct ConsumerHeartbeat<'a> {
    /// The group's id.
    pub group_id: &'a str,
    /// The member's id; empty if the coordinator has to make one, which version 0 of the request
    /// permits.
    pub member_id: &'a str,
    /// The member's epoch: 0 to join, -1 to leave, -2 if a static member leaves for a while.
    pub member_epoch: i32,
    /// The instance id of a static member.
    pub instance_id: Option<&'a str>,
    /// The rack of the client.
    pub rack_id: Option<&'a str>,
    /// How long the member may take to revoke partitions, in milliseconds; -1 if that has not
    /// changed.
    pub rebalance_timeout_ms: i32,
    /// The topics that it subscribes to by name, in any order.
    pub topics: Option<&'a [&'a str]>,
    /// The regular expression that matches more topics; an empty one unsubscribes from the last
    /// one.
    pub expression: Option<TopicExpression<'a>>,
    /// The assignor that it votes for.
    pub assignor: Option<&'a str>,
    /// The partitions that it owns.
    pub owned: Option<OwnedReport<'a>>,
    /// The client id in the header of the request.
    pub client_id: &'a str,
    /// Where it connects from: `/` and the address.
    pub client_host: &'a str,
    /// The version of the request.
    pub version: i16,
}

/// A regular expression for the names of topics. The crate has no engine for them: the host has
/// one, with the syntax of RE2, and matches whole names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "all that decides")]
#[doc(alias = "SubscribedTopicRegex")]
pub struct TopicExpression<'a> {
    /// The pattern.
    pub text: &'a str,
    /// Whether the host's engine takes it.
    pub compiles: bool,
}

/// The response to a [`ConsumerHeartbeat`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the answer")]
#[doc(alias = "ConsumerGroupHeartbeatResponse")]
pub struct ConsumerHeartbeatAnswer {
    /// The id that the coordinator has made for the member; `None` for that of the request.
    pub new_member_id: Option<Box<str>>,
    /// The member's epoch, which its next heartbeat carries.
    pub member_epoch: i32,
    /// When the next heartbeat is due, in milliseconds.
    pub heartbeat_interval_ms: i32,
    /// The partitions that the member may use, in order; `None`, which is null, if that has not
    /// changed.
    pub assignment: Option<SharedList<OwnedPartition>>,
}

/// Why a consumer group refuses a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ConsumerGroupError {
    /// A field of the request is missing, blank or out of range.
    #[error("{field} {fault}")]
    Request {
        /// Kafka's name of the field.
        field: &'static str,
        /// What is wrong with it.
        fault: &'static str,
    },
    /// The member votes for an assignor that this broker does not have.
    #[error("the assignor is not supported")]
    Assignor,
    /// There is no such group, or a heartbeat names one of another type.
    #[error("the consumer group was not found")]
    NoGroup,
    /// The group that is to be described is of another type.
    #[error("not a consumer group")]
    NotConsumer,
    /// The group does not know the member.
    #[error("the member is not in the group")]
    NoMember,
    /// The group is full.
    #[error("the group has reached its maximum of {max_size} members")]
    Full {
        /// How many members it may have.
        max_size: usize,
    },
    /// The request would exceed a limit of the coordinator: `GROUP_MAX_SIZE_REACHED`, or
    /// `COORDINATOR_NOT_AVAILABLE` for a backlog of writes.
    #[error(transparent)]
    Limit(#[from] GroupLimit),
    /// The change needs a write that is larger than a batch of the log, and cannot be split.
    #[error("the group is too large for this change: its records exceed one batch of the log")]
    TooLarge,
    /// Another member has the instance id now.
    #[error("another member has taken over the instance id")]
    Fenced,
    /// The member that has the instance id has not left.
    #[error("the instance id is in use")]
    InstanceInUse,
    /// The member has another epoch, and must drop its partitions and join again.
    #[error(
        "the member says epoch {received} and is in epoch {current}; it must abandon all its partitions and join again"
    )]
    Epoch {
        /// The epoch of the request.
        received: i32,
        /// The member's epoch.
        current: i32,
    },
    /// A later version of Kafka wrote the member's state. It must drop its partitions and join
    /// again.
    #[error("the member is in an unknown state; it must abandon all its partitions and join again")]
    UnknownState,
    /// The host's engine does not take the regular expression.
    #[error("the regular expression is not valid")]
    Expression,
    /// The assignor has failed, or the group has come to its last epoch, or a string is too long
    /// for the log.
    #[error("the coordinator has failed")]
    Failed,
    /// What the request has written is not, or not known to be, in the log; or the coordinator is
    /// not ready.
    #[error("the coordinator answers {code}")]
    Unavailable {
        /// The code.
        code: ErrorCode,
    },
}

impl ConsumerGroupError {
    /// The code that Kafka returns.
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::Request { .. } => ErrorCode::InvalidRequest,
            Self::Assignor => ErrorCode::UnsupportedAssignor,
            Self::NoGroup | Self::NotConsumer => ErrorCode::GroupIdNotFound,
            Self::NoMember => ErrorCode::UnknownMemberId,
            Self::Full { .. } => ErrorCode::GroupMaxSizeReached,
            Self::Limit(limit) => limit.code(ErrorCode::GroupMaxSizeReached),
            Self::Fenced => ErrorCode::FencedInstanceId,
            Self::InstanceInUse => ErrorCode::UnreleasedInstanceId,
            Self::Epoch { .. } | Self::UnknownState => ErrorCode::FencedMemberEpoch,
            Self::Expression => ErrorCode::InvalidRegularExpression,
            Self::Failed | Self::TooLarge => ErrorCode::UnknownServerError,
            Self::Unavailable { code } => code,
        }
    }
}

impl From<ModernError> for ConsumerGroupError {
    fn from(error: ModernError) -> Self {
        match error {
            ModernError::UnknownMember => Self::NoMember,
            ModernError::Full { max_size } => Self::Full { max_size },
            ModernError::FencedInstance => Self::Fenced,
            ModernError::UnreleasedInstance => Self::InstanceInUse,
            ModernError::FencedEpoch { received, current } => Self::Epoch { received, current },
            ModernError::Limit(limit) => Self::Limit(limit),
            ModernError::LastEpoch => Self::Failed,
            ModernError::BackingOff { is_oversized: true } => Self::TooLarge,
            ModernError::BackingOff { .. } => {
                Self::Unavailable { code: ErrorCode::CoordinatorNotAvailable }
            }
        }
    }
}

impl ConsumerHeartbeat<'_> {
    /// Checks everything that does not depend on the group, in Kafka's order.
    ///
    /// # Errors
    /// [`ConsumerGroupError::Request`]; [`ConsumerGroupError::Failed`] for strings that no record
    /// can hold.
    pub(in crate::group) fn check(&self) -> Result<(), ConsumerGroupError> {
        let error = |field, fault| Err(ConsumerGroupError::Request { field, fault });
        let needs_id = self.version >= 1 || self.member_epoch > JOIN || self.member_epoch == LEAVE;
        let not_blank = |field, string: Option<&str>| {
            if string.is_some_and(is_blank) { error(field, "can't be empty") } else { Ok(()) }
        };
        not_blank("MemberId", needs_id.then_some(self.member_id))?;
        not_blank("GroupId", Some(self.group_id))?;
        not_blank("InstanceId", self.instance_id)?;
        not_blank("RackId", self.rack_id)?;
        if self.member_epoch == JOIN {
            if self.rebalance_timeout_ms == -1 {
                return error("RebalanceTimeoutMs", "must be provided by a member that joins");
            }
            if self.owned.is_none_or(|owned| !owned.is_empty()) {
                return error("TopicPartitions", "must be empty when a member joins");
            }
            if self.topics.is_none() && self.expression.is_none() {
                let field = "SubscribedTopicNames";
                return error(
                    field,
                    "or SubscribedTopicRegex must be provided by a member that joins",
                );
            }
        }
        if self.member_epoch < LEAVE && self.instance_id.is_none() {
            return error("InstanceId", "can't be null");
        }
        if self.member_epoch < AWAY {
            return error("MemberEpoch", "is invalid");
        }
        let expression = self.expression.map_or("", |expression| expression.text);
        if [self.group_id, self.member_id, expression].iter().any(|it| it.len() > SHORT_STRING_MAX)
        {
            return Err(ConsumerGroupError::Failed);
        }
        Ok(())
    }

    /// The regex of the request, if the host's engine does not compile it.
    pub(in crate::group) fn invalid_regex(&self) -> Option<&str> {
        self.expression.filter(|it| !it.compiles && !it.text.is_empty()).map(|it| it.text)
    }

    /// Whether the request has a list of owned partitions, and all of them are assigned.
    pub(super) fn fits(&self, CurrentAssignment { assigned, .. }: &CurrentAssignment) -> bool {
        let has_all = |&(topic, partitions): &(_, &[i32])| {
            let index = assigned.partition_point(|owned| owned.partition.topic_id < topic);
            assigned.get(index).is_some_and(|owned| owned.partition.topic_id == topic)
                && partitions.iter().all(|&partition| find(assigned, topic, partition).is_some())
        };
        self.owned.is_some_and(|owned| owned.iter().all(has_all))
    }

    /// Whether it is a full request, as after an error or a lost response. The response then has
    /// the assignment.
    pub(super) const fn is_full(&self) -> bool {
        self.rebalance_timeout_ms != -1
            && (self.topics.is_some() || self.expression.is_some())
            && self.owned.is_some()
    }
}
