//! The requests of classic members, their responses, and why they are refused.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use thiserror::Error;

use crate::error_code::ErrorCode;
use crate::group::runtime::GroupLimit;

/// A protocol that a member lists, with its metadata: for consumers, their subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of JoinGroupRequestProtocol")]
pub struct GroupProtocol<'a> {
    /// The protocol's name.
    pub name: &'a str,
    /// The metadata. It is shared, not copied: a slice keeps all of its buffer in memory.
    pub metadata: &'a Bytes,
}

/// `JoinGroup`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of JoinGroupRequest")]
#[doc(alias = "JoinGroupRequest")]
pub struct JoinGroup<'a> {
    /// The version of the request. Members need an id of their own before they join from version 4
    /// on, and may be asked to skip the assignment from version 9 on.
    pub version: i16,
    /// The group.
    pub group_id: &'a str,
    /// The id that the member was given, or an empty string.
    pub member_id: &'a str,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<&'a str>,
    /// The client's id, from the header of the request.
    pub client_id: &'a str,
    /// The client's address as Java prints it: `/10.0.0.1`.
    pub client_host: &'a str,
    /// The member's session timeout, in milliseconds.
    pub session_timeout_ms: i32,
    /// How long the member may take to join again when the group rebalances, in milliseconds.
    /// Version 0 has none: repeat the session timeout.
    pub rebalance_timeout_ms: i32,
    /// What kind of group it is: `consumer`, `connect`, ...
    pub protocol_type: &'a str,
    /// What the member supports, the preferred protocol first.
    pub protocols: &'a [GroupProtocol<'a>],
}

impl JoinGroup<'_> {
    /// How long the member may take to join again.
    ///
    /// Deviation: a client whose rebalance timeout is missing or not positive gets its session
    /// timeout. In Kafka a group of such members never gets past its first rebalance.
    pub(in crate::group) const fn rebalance_timeout(&self) -> i32 {
        rebalance_timeout(self.rebalance_timeout_ms, self.session_timeout_ms)
    }
}

/// See [`JoinGroup::rebalance_timeout`].
pub(in crate::group) const fn rebalance_timeout(rebalance_ms: i32, session_ms: i32) -> i32 {
    if rebalance_ms > 0 { rebalance_ms } else { session_ms }
}

/// What a leader assigns to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of SyncGroupRequestAssignment")]
pub struct MemberAssignment<'a> {
    /// The member.
    pub member_id: &'a str,
    /// Its assignment. It is shared, not copied: a slice keeps all of its buffer in memory.
    pub assignment: &'a Bytes,
}

/// `SyncGroup`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of SyncGroupRequest")]
#[doc(alias = "SyncGroupRequest")]
pub struct SyncGroup<'a> {
    /// The group.
    pub group_id: &'a str,
    /// The member's id.
    pub member_id: &'a str,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<&'a str>,
    /// The generation that the member has joined.
    pub generation: i32,
    /// The group's protocol type as the member knows it, from version 5 on.
    pub protocol_type: Option<&'a str>,
    /// The selected protocol as the member knows it, from version 5 on.
    pub protocol: Option<&'a str>,
    /// What the leader assigns; empty for all others.
    pub assignments: &'a [MemberAssignment<'a>],
}

/// `Heartbeat`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of HeartbeatRequest")]
#[doc(alias = "HeartbeatRequest")]
pub struct Heartbeat<'a> {
    /// The group.
    pub group_id: &'a str,
    /// The member's id.
    pub member_id: &'a str,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<&'a str>,
    /// The generation that the member has joined.
    pub generation: i32,
}

/// A member that leaves, or is removed by an administrator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of MemberIdentity")]
pub struct LeavingMember<'a> {
    /// The member's id; an empty string, if the instance id alone names it.
    pub member_id: &'a str,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<&'a str>,
}

/// `LeaveGroup`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of LeaveGroupRequest")]
#[doc(alias = "LeaveGroupRequest")]
pub struct LeaveGroup<'a> {
    /// The group.
    pub group_id: &'a str,
    /// The members that leave. Below version 3 it is one member, whose result is that of the whole
    /// request.
    pub members: &'a [LeavingMember<'a>],
}

/// A member as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of JoinGroupResponseMember")]
pub struct JoinedMember {
    /// The member's id.
    pub member_id: Arc<str>,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// The member's metadata for the selected protocol.
    pub metadata: Bytes,
}

/// The response to `JoinGroup`. An absent string is empty on the wire, but for protocol type and
/// name, which are null from version 7 on.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of JoinGroupResponse")]
#[doc(alias = "JoinGroupResponse")]
pub struct JoinAnswer {
    /// Whether the member has joined.
    pub result: Result<(), ClassicGroupError>,
    /// The generation; -1 if there is none.
    pub generation: i32,
    /// The group's protocol type.
    pub protocol_type: Option<Arc<str>>,
    /// The selected protocol.
    pub protocol: Option<Arc<str>>,
    /// The id of the member that assigns.
    pub leader: Option<Arc<str>>,
    /// Whether the leader must not assign this time (KIP-814).
    pub skip_assignment: bool,
    /// The member's id.
    pub member_id: Option<Arc<str>>,
    /// All members, if this one is the leader.
    pub members: Vec<JoinedMember>,
}

impl JoinAnswer {
    /// The response to a request that is refused.
    pub(in crate::group) const fn refused(
        error: ClassicGroupError,
        member_id: Option<Arc<str>>,
    ) -> Self {
        Self {
            result: Err(error),
            generation: -1,
            protocol_type: None,
            protocol: None,
            leader: None,
            skip_assignment: false,
            member_id,
            members: Vec::new(),
        }
    }
}

/// The response to `SyncGroup`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of SyncGroupResponse")]
#[doc(alias = "SyncGroupResponse")]
pub struct SyncAnswer {
    /// The group's protocol type.
    pub protocol_type: Option<Arc<str>>,
    /// The selected protocol.
    pub protocol: Option<Arc<str>>,
    /// What the member has to do.
    pub assignment: Bytes,
}

/// What became of a member that was to leave.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of MemberResponse")]
#[doc(alias = "LeaveGroupResponse")]
pub struct LeaveAnswer {
    /// The member's id, as in the request.
    pub member_id: Box<str>,
    /// The instance id, as in the request.
    pub instance_id: Option<Box<str>>,
    /// Whether it has left.
    pub result: Result<(), ClassicGroupError>,
}

/// Why a request of a classic member is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ClassicGroupError {
    /// The group id is empty.
    #[error("a request without a group id")]
    NoGroupId,
    /// There is no group with this id.
    #[error("no such group")]
    NoSuchGroup,
    /// The group that is to be described is of another type.
    #[error("not a classic group")]
    NotClassic,
    /// A string has more bytes than a record can hold.
    #[error("a text of {bytes} bytes")]
    TextTooLong {
        /// How many.
        bytes: usize,
    },
    /// The member's session timeout is out of bounds.
    #[error("a session time-out of {timeout_ms} ms, not in {min_ms}..={max_ms}")]
    SessionTimeout {
        /// What the member wants, in milliseconds.
        timeout_ms: i32,
        /// The least that it may have.
        min_ms: i32,
        /// The most that it may have.
        max_ms: i32,
    },
    /// The protocol type is not the group's, or the member supports no protocol that all others
    /// support.
    #[error("the protocols do not fit those of the group")]
    Protocols,
    /// The group is one of share or streams consumers.
    #[error("the group is of another type")]
    OtherType,
    /// The group has no member with this id or instance id. The client joins anew.
    #[error("the group has no such member")]
    UnknownMember,
    /// Another member has the instance id by now.
    #[error("another member has taken over the instance id")]
    FencedInstance,
    /// The member has another generation than the group's.
    #[error("generation {received}, but the group is at {current}")]
    Generation {
        /// The value in the request.
        received: i32,
        /// The group's generation.
        current: i32,
    },
    /// The group gathers its members for the next generation. The client joins again.
    #[error("the group is rebalancing")]
    Rebalancing,
    /// The client joins again with the id in the response.
    #[error("a member joins with an id that it was given")]
    MemberIdRequired,
    /// The group is full.
    #[error("the group has {max} members, as many as it may have")]
    Full {
        /// Kafka's `group.max.size`.
        max: usize,
    },
    /// The request would exceed a limit of the coordinator: `GROUP_MAX_SIZE_REACHED`, or
    /// `COORDINATOR_NOT_AVAILABLE` for a backlog of writes.
    #[error(transparent)]
    Limit(#[from] GroupLimit),
    /// A member was given its id as a dynamic member, and joins as a static one.
    #[error("an instance id with the id of a dynamic member that has not joined")]
    NotStatic,
    /// A later request of the same member has taken the place of this one.
    #[error("the member has sent a later request")]
    Superseded,
    /// This coordinator does not serve the group at the moment, or could not write.
    #[error("the coordinator is not available: {code}")]
    Coordinator {
        /// The error code of the response.
        code: ErrorCode,
    },
}

impl ClassicGroupError {
    /// Kafka's error code.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::NoGroupId => ErrorCode::InvalidGroupId,
            Self::SessionTimeout { .. } => ErrorCode::InvalidSessionTimeout,
            Self::Protocols | Self::OtherType => ErrorCode::InconsistentGroupProtocol,
            Self::UnknownMember => ErrorCode::UnknownMemberId,
            Self::FencedInstance => ErrorCode::FencedInstanceId,
            Self::Generation { .. } => ErrorCode::IllegalGeneration,
            Self::Rebalancing => ErrorCode::RebalanceInProgress,
            Self::MemberIdRequired => ErrorCode::MemberIdRequired,
            Self::Full { .. } => ErrorCode::GroupMaxSizeReached,
            Self::Limit(limit) => limit.code(ErrorCode::GroupMaxSizeReached),
            Self::NoSuchGroup | Self::NotClassic => ErrorCode::GroupIdNotFound,
            Self::NotStatic | Self::TextTooLong { .. } => ErrorCode::UnknownServerError,
            Self::Superseded => ErrorCode::NotCoordinator,
            Self::Coordinator { code } => *code,
        }
    }
}
