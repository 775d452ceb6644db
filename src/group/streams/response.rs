//! The response to a heartbeat, and why a request is refused.

use alloc::string::String;
use alloc::vec::Vec;
use thiserror::Error;

use super::barrier::TopologyEpochs;
use super::configure::TopologyError;
use super::tasks::Tasks;
use crate::error_code::ErrorCode;
use crate::group::modern::ModernError;
use crate::group::runtime::GroupLimit;
use crate::group::shared_list::SharedList;
use crate::group_record::{Endpoint, InternalTopic};
use crate::topic::TopicName;

/// The response to a [`StreamsHeartbeat`](super::StreamsHeartbeat). Its member id is the request's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "StreamsGroupHeartbeatResponse")]
pub struct StreamsHeartbeatResponse {
    /// The member's epoch, which its next heartbeat carries.
    pub member_epoch: i32,
    /// When the next heartbeat is due, in milliseconds.
    pub heartbeat_interval_ms: i32,
    /// How often the member sends its task offsets, in milliseconds.
    pub task_offset_interval_ms: i32,
    /// The lag at which a warm-up task has caught up. Version 0 has a field of 32 bits instead,
    /// which is always 0.
    pub acceptable_recovery_lag: i64,
    /// The conditions of the group and the member. Never null in the message.
    pub status: Vec<Status>,
    /// The tasks that the member may run; `None`, which is three nulls, if they have not changed.
    pub tasks: Option<Tasks>,
    /// Counts the changes of `endpoints`.
    pub endpoint_epoch: i32,
    /// The partitions of each member that has an endpoint; `None` if the client has them already.
    pub endpoints: Option<SharedList<EndpointPartitions>>,
    /// The internal topics that are missing. They are not part of the message: the host
    /// [creates](super#internal-topics) them, and does not delay the response for that.
    pub topics_to_create: SharedList<InternalTopic>,
    /// The group's topology epochs, from which [`topology`](super#topology-descriptions) decides
    /// `is_description_required`.
    pub topology_epochs: TopologyEpochs,
    /// Whether the member is to push the description of its topology. The coordinator leaves it
    /// `false`.
    pub is_description_required: bool,
}

/// A condition that a successful response reports.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the message")]
pub struct Status {
    /// Which condition.
    pub code: StatusCode,
    /// A message for the client's log.
    pub detail: String,
}

/// The kinds of [`Status`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[repr(i8)]
pub enum StatusCode {
    /// The member's topology is older than the group's.
    StaleTopology = 0,
    /// A source topic does not exist. The client stops after two heartbeat intervals.
    MissingSourceTopics = 1,
    /// A topic has another number of partitions than the topology needs. The client stops.
    IncorrectlyPartitionedTopics = 2,
    /// Internal topics have to be created. The client waits.
    MissingInternalTopics = 3,
    /// A member has requested that the whole application shuts down.
    ShutdownApplication = 4,
    /// The next target assignment waits for the initial delay or for the assignment interval.
    AssignmentDelayed = 5,
    /// The member lacks one of the rack-aware tags. From version 1.
    MissingClientTags = 6,
}

impl StatusCode {
    /// Its number in a response.
    pub const fn number(self) -> i8 {
        self as i8
    }
}

/// The partitions whose state a member can serve to interactive queries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the message")]
#[doc(alias = "EndpointToPartitions")]
pub struct EndpointPartitions {
    /// The endpoint of its process.
    pub endpoint: Endpoint,
    /// The input partitions of its active tasks, by topic.
    pub active: Vec<(TopicName, Vec<i32>)>,
    /// Those of its standby and warm-up tasks.
    pub standby: Vec<(TopicName, Vec<i32>)>,
}

/// Why a streams group refuses a request.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StreamsGroupError {
    /// The [config](crate::group::GroupConfig::with_streams_groups) does not enable streams groups.
    #[error("streams groups are not enabled")]
    Disabled,
    /// A field of the request is missing, blank or out of range.
    #[error("{field} {fault}")]
    Request {
        /// Kafka's name of the field.
        field: &'static str,
        /// What is wrong with it.
        fault: &'static str,
    },
    /// The topology is not valid.
    #[error(transparent)]
    Topology(#[from] TopologyError),
    /// The member has another topology than the group, and not an older one. The group has to be
    /// deleted before that topology can be used.
    #[error("Topology updates are not supported yet.")]
    TopologyUpdate,
    /// There is no such group, or it is of another type.
    #[error("the streams group was not found")]
    GroupNotFound,
    /// The group does not know the member.
    #[error("the member is not in the group")]
    UnknownMember,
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
    FencedInstance,
    /// The member that has the instance id has not left.
    #[error("the instance id is in use")]
    UnreleasedInstance,
    /// The member has another epoch, and must drop its tasks and join again.
    #[error(
        "the request has epoch {received} and the member epoch {current}; it must abandon all its tasks and rejoin"
    )]
    FencedEpoch {
        /// The epoch of the request.
        received: i32,
        /// The member's epoch.
        current: i32,
    },
    /// A later version of Kafka wrote the member's state. It must drop its tasks and join again.
    #[error("the member is in an unknown state; it must abandon all its tasks and rejoin")]
    UnknownState,
    /// The assignor has failed, the group has reached its last epoch or has lost its topology, a
    /// tag occurs twice, or a string is too long for the log.
    #[error("the coordinator has failed")]
    Failed,
    /// The records of the request are not committed, or the coordinator is not ready.
    #[error("the coordinator is not available: {code}")]
    Unavailable {
        /// The code.
        code: ErrorCode,
    },
}

impl StreamsGroupError {
    /// The code that Kafka returns.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Disabled => ErrorCode::UnsupportedVersion,
            Self::Request { .. } | Self::TopologyUpdate => ErrorCode::InvalidRequest,
            Self::Topology(error) => error.code(),
            Self::GroupNotFound => ErrorCode::GroupIdNotFound,
            Self::UnknownMember => ErrorCode::UnknownMemberId,
            Self::Full { .. } => ErrorCode::GroupMaxSizeReached,
            Self::Limit(limit) => limit.code(ErrorCode::GroupMaxSizeReached),
            Self::FencedInstance => ErrorCode::FencedInstanceId,
            Self::UnreleasedInstance => ErrorCode::UnreleasedInstanceId,
            Self::FencedEpoch { .. } | Self::UnknownState => ErrorCode::FencedMemberEpoch,
            Self::Failed | Self::TooLarge => ErrorCode::UnknownServerError,
            Self::Unavailable { code } => *code,
        }
    }
}

impl From<ModernError> for StreamsGroupError {
    fn from(error: ModernError) -> Self {
        match error {
            ModernError::UnknownMember => Self::UnknownMember,
            ModernError::Full { max_size } => Self::Full { max_size },
            ModernError::FencedInstance => Self::FencedInstance,
            ModernError::UnreleasedInstance => Self::UnreleasedInstance,
            ModernError::FencedEpoch { received, current } => {
                Self::FencedEpoch { received, current }
            }
            ModernError::Limit(limit) => Self::Limit(limit),
            ModernError::LastEpoch => Self::Failed,
            ModernError::BackingOff { is_oversized: true } => Self::TooLarge,
            ModernError::BackingOff { .. } => {
                Self::Unavailable { code: ErrorCode::CoordinatorNotAvailable }
            }
        }
    }
}
