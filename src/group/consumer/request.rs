//! The `ConsumerGroupHeartbeat` request, its validation, its response and its errors.

use alloc::boxed::Box;
use thiserror::Error;

use super::reconcile::{CurrentAssignment, OwnedPartition, OwnedReport, find_owned};
use crate::codec::MAX_STRING_LEN;
use crate::error_code::ErrorCode;
use crate::group::modern::{JOIN_EPOCH, LEAVE_EPOCH, ModernError, STATIC_LEAVE_EPOCH, is_blank};
use crate::group::runtime::GroupLimit;
use crate::group::shared_list::SharedList;
use crate::topic::TopicIdPartition;

/// `ConsumerGroupHeartbeat`, the only membership request of the consumer protocol. `None` is null,
/// which means unchanged since the last heartbeat. In a join that replaces a static member, it
/// means that the member has no such setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the request")]
#[doc(alias = "ConsumerGroupHeartbeatRequest")]
pub struct ConsumerHeartbeat<'a> {
    /// The group's id.
    pub group_id: &'a str,
    /// The member id; empty if the coordinator has to generate one, which version 0 permits.
    pub member_id: &'a str,
    /// The member epoch: 0 to join, -1 to leave, -2 if a static member leaves temporarily.
    pub member_epoch: i32,
    /// The instance id of a static member.
    pub instance_id: Option<&'a str>,
    /// The member's `client.rack`.
    pub rack_id: Option<&'a str>,
    /// The rebalance timeout, which limits a revocation, in milliseconds; -1 if unchanged.
    pub rebalance_timeout_ms: i32,
    /// The subscribed topic names, in any order.
    pub topics: Option<&'a [&'a str]>,
    /// The `SubscribedTopicRegex`. An empty regex removes the regex subscription.
    #[doc(alias = "SubscribedTopicRegex")]
    pub expression: Option<TopicExpression<'a>>,
    /// The server-side assignor that the member prefers: the request's `ServerAssignor`.
    pub assignor: Option<&'a str>,
    /// The partitions that the member owns: the request's `TopicPartitions`.
    pub owned: Option<OwnedReport<'a>>,
    /// The `client.id`, from the request header.
    pub client_id: &'a str,
    /// The client's address as Java prints it: `/10.0.0.1`.
    pub client_host: &'a str,
    /// The version of the request.
    pub version: i16,
}

/// A subscribed topic regex. `group` has no regex engine: the host compiles the pattern with RE2
/// syntax, and matches whole topic names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the inputs of a pure function")]
#[doc(alias = "SubscribedTopicRegex")]
pub struct TopicExpression<'a> {
    /// The pattern.
    pub text: &'a str,
    /// Whether the host's regex engine compiles the pattern. If not, the heartbeat is refused, unless
    /// it repeats the member's stored pattern and is not a join.
    ///
    /// Deviation: Kafka checks only a pattern that is new to the group.
    pub compiles: bool,
}

/// The response to a [`ConsumerHeartbeat`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the response")]
#[doc(alias = "ConsumerGroupHeartbeatResponse")]
pub struct ConsumerHeartbeatAnswer {
    /// The member id that the coordinator generated; `None` if the request had one.
    pub new_member_id: Option<Box<str>>,
    /// The member's epoch, which its next heartbeat carries.
    pub member_epoch: i32,
    /// The heartbeat interval, in milliseconds.
    pub heartbeat_interval_ms: i32,
    /// The member's assigned partitions, sorted; `None` (null) if unchanged.
    pub assignment: Option<SharedList<OwnedPartition>>,
}

/// An error of a consumer group request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ConsumerGroupError {
    /// A field of the request is missing, blank or out of range.
    #[error("{field} {fault}")]
    Request {
        /// Kafka's name of the field.
        field: &'static str,
        /// What is wrong with the field.
        fault: &'static str,
    },
    /// The member requests an assignor that is not configured: `UNSUPPORTED_ASSIGNOR`.
    #[error("the assignor is not supported")]
    Assignor,
    /// No such group exists, or a heartbeat is for a group of another type: `GROUP_ID_NOT_FOUND`.
    /// A removed member gets `NoMember` instead if its group is now a classic group of consumers.
    #[error("the group does not exist, or is not a consumer group")]
    NoGroup,
    /// The group to describe is not a consumer group.
    #[error("not a consumer group")]
    NotConsumer,
    /// The member is not in the group: `UNKNOWN_MEMBER_ID`.
    #[error("the member is not in the group")]
    NoMember,
    /// The group is full.
    #[error("the group has reached its maximum of {max_size} members")]
    Full {
        /// Kafka's `group.consumer.max.size`.
        max_size: usize,
    },
    /// The request would exceed a limit of the coordinator: `GROUP_MAX_SIZE_REACHED`, or
    /// `COORDINATOR_NOT_AVAILABLE` for a backlog of writes.
    #[error(transparent)]
    Limit(#[from] GroupLimit),
    /// The change needs a write that is larger than a batch of the log, and cannot be split.
    #[error("the group is too large for this change: its records exceed one batch of the log")]
    TooLarge,
    /// Another member has the instance id now: `FENCED_INSTANCE_ID`.
    #[error("another member has taken over the instance id")]
    Fenced,
    /// The member that has the instance id has not left: `UNRELEASED_INSTANCE_ID`.
    #[error("the instance id is in use")]
    InstanceInUse,
    /// The request's member epoch is fenced. The member must drop its partitions and rejoin.
    #[error(
        "the member says epoch {received} and is in epoch {current}; it must abandon all its partitions and join again"
    )]
    Epoch {
        /// The epoch of the request.
        received: i32,
        /// The member's epoch.
        current: i32,
    },
    /// A later version of Kafka wrote the member's state. The member must drop its partitions and
    /// rejoin.
    #[error("the member is in an unknown state; it must abandon all its partitions and join again")]
    UnknownState,
    /// The `SubscribedTopicRegex` does not compile: `INVALID_REGULAR_EXPRESSION`.
    #[error("the regular expression is not valid")]
    #[doc(alias("SubscribedTopicRegex", "InvalidRegularExpression"))]
    Expression,
    /// The assignor failed, the group epoch would overflow, or a string is too long for a record.
    #[error("the coordinator has failed")]
    Failed,
    /// The request's write failed or has an unknown outcome, or the coordinator is not ready.
    #[error("the coordinator answers {code}")]
    Unavailable {
        /// The error code of the response.
        code: ErrorCode,
    },
}

impl ConsumerGroupError {
    /// Returns Kafka's error code.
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
            ModernError::EpochOverflow => Self::Failed,
            ModernError::BackingOff { is_too_large: true } => Self::TooLarge,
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
    /// [`ConsumerGroupError::Request`]; [`ConsumerGroupError::Failed`] for a string that is too
    /// long for a record.
    pub(in crate::group) fn check(&self) -> Result<(), ConsumerGroupError> {
        let error = |field, fault| Err(ConsumerGroupError::Request { field, fault });
        let needs_id =
            self.version >= 1 || self.member_epoch > JOIN_EPOCH || self.member_epoch == LEAVE_EPOCH;
        let not_blank = |field, string: Option<&str>| {
            if string.is_some_and(is_blank) { error(field, "can't be empty") } else { Ok(()) }
        };
        not_blank("MemberId", needs_id.then_some(self.member_id))?;
        not_blank("GroupId", Some(self.group_id))?;
        not_blank("InstanceId", self.instance_id)?;
        not_blank("RackId", self.rack_id)?;
        if self.member_epoch == JOIN_EPOCH {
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
        if self.member_epoch < LEAVE_EPOCH && self.instance_id.is_none() {
            return error("InstanceId", "can't be null");
        }
        if self.member_epoch < STATIC_LEAVE_EPOCH {
            return error("MemberEpoch", "is invalid");
        }
        let expression = self.expression.map_or("", |expression| expression.text);
        if [self.group_id, self.member_id, expression].iter().any(|it| it.len() > MAX_STRING_LEN) {
            return Err(ConsumerGroupError::Failed);
        }
        Ok(())
    }

    /// The regex of the request, if the host's engine does not compile it.
    pub(in crate::group) fn invalid_regex(&self) -> Option<&str> {
        self.expression.filter(|it| !it.compiles && !it.text.is_empty()).map(|it| it.text)
    }

    /// Whether the request has a list of owned partitions, and all of them are assigned.
    pub(super) fn owns_only_assigned(
        &self,
        CurrentAssignment { assigned, .. }: &CurrentAssignment,
    ) -> bool {
        let all_assigned = |&(topic, partitions): &(_, &[i32])| {
            let is_assigned =
                |&it| find_owned(assigned, TopicIdPartition::new(topic, it)).is_some();
            let index = assigned.partition_point(|owned| owned.partition.topic_id < topic);
            assigned.get(index).is_some_and(|owned| owned.partition.topic_id == topic)
                && partitions.iter().all(is_assigned)
        };
        self.owned.is_some_and(|owned| owned.iter().all(all_assigned))
    }

    /// Whether this is a full heartbeat, which a client sends after an error or a lost response.
    /// The response to a full heartbeat includes the assignment.
    pub(super) const fn is_full(&self) -> bool {
        self.rebalance_timeout_ms != -1
            && (self.topics.is_some() || self.expression.is_some())
            && self.owned.is_some()
    }
}
