//! Classic groups (KIP-62, KIP-345, KIP-389): members join, one of them assigns, and all receive
//! their assignments.
//!
//! One file a step: [`join`], [`rebalance`] with heartbeats, leaves and timeouts, [`sync`], and
//! [`record`] for the log. [`group`] has the states, [`members`] the members, [`protocols`] what
//! they have in common.
//!
//! | from | to | when |
//! | --- | --- | --- |
//! | `Empty` | `PreparingRebalance` | the first member joins |
//! | `PreparingRebalance` | `CompletingRebalance` | all have joined, or the time for it is over |
//! | `PreparingRebalance` | `Empty` | the same, and no member is left |
//! | `CompletingRebalance` | `Stable` | the leader's assignments are replicated |
//! | `CompletingRebalance`, `Stable` | `PreparingRebalance` | a member joins, leaves, times out or changes, or the log refuses the assignments |
//!
//! # Invariants
//!
//! - GC-1: a group is `Empty` if and only if it has no members, but while members are gathered.
//! - GC-2: the leader is a member; there is one as long as there are members.
//! - GC-3: an instance id has one member, and is found if and only if that is in the group.
//! - GC-4: no id is a member's and pending at once.
//! - GC-5: only members of the present generation owe a `SyncGroup`.
//! - GC-6: a `JoinGroup` waits only while members are gathered, or while a static member's rejoin
//!   is on its way to the log.
//! - GC-7: a `SyncGroup` waits only in `CompletingRebalance`.
//! - GC-8: the generation rises by one when a join phase ends, and at no other time.
//! - GC-9: in `CompletingRebalance` and `Stable` all members list the selected protocol.
//! - GC-10: all joins that a generation begins with get the same generation, leader and protocol.
//! - GC-11: the leader alone receives the list of members, and it is complete.
//! - GC-12: the assignments of a generation are those of one `SyncGroup` of its leader.
//! - GC-13: no member receives them before their record is replicated.
//! - GC-14: each request gets one response, or the group or the log still has it.
//! - GC-15, GC-16: a phase has a deadline as long as a member is waited for.
//! - GC-17: a member that waits for nothing has a session that ends; only a sign of life, or a
//!   response to it, prolongs it.
//! - GC-18: a group without requests becomes `Empty`.
//! - GC-19: a request that is refused changes nothing, but that a full group removes a member that
//!   it refuses.
//! - GC-20: a load gives back what was `Stable` or `Empty` when its last record was written.
//! - GC-21: a dynamic member that does not join in time is out; a static one stays until its
//!   session ends.
//! - GC-22: equal inputs give equal responses, records and deadlines.
//! - GC-23: groups do not concern each other, but that all wait for one log.
//! - GC-24: a group that was empty waits for more members, and no longer than its first member
//!   allows.
//! - GC-25: no more members wait for a generation than a group may have.

mod describe;
mod group;
mod join;
mod members;
mod protocols;
mod rebalance;
mod record;
mod request;
mod sync;

pub use describe::{ClassicGroupView, ClassicMemberView};
#[doc(hidden)]
pub use describe::{InspectedClassicGroup, InspectedClassicMember};
pub use group::{ClassicGroupState, Joiner, accepts};
pub use members::validate_member;
pub use protocols::select_protocol;
pub use request::{
    ClassicGroupError, GroupProtocol, Heartbeat, JoinAnswer, JoinGroup, JoinedMember, LeaveAnswer,
    LeaveGroup, LeavingMember, MemberAssignment, SyncAnswer, SyncGroup,
};

pub(super) use group::{
    ClassicConfig, ClassicGroup, ClassicGroupMut, ClassicResponse, ClassicRuntime, Downgrade,
};
pub(super) use join::{MEMBER_ID_REQUIRED, SKIP_ASSIGNMENT, check_first_protocols};
pub(super) use members::{Awaiting, Member};
pub(super) use protocols::{Protocol, ProtocolCounts, protocols_bytes};
pub(super) use record::load_classic_group;
pub(super) use request::rebalance_timeout;
pub(super) use sync::ClassicEvent;
