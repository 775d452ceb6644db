//! Classic groups (KIP-62, KIP-345, KIP-389): members join, the leader computes the assignments,
//! and `SyncGroup` distributes them.
//!
//! One file per step: [`join`], [`rebalance`] with heartbeats, leaves and timeouts, [`sync`], and
//! [`record`] for persistence. [`group`] has the states, [`members`] the members, [`protocols`] the
//! protocol selection, and [`timers`] the deadlines.
//!
//! | from | to | when |
//! | --- | --- | --- |
//! | `Empty` | `PreparingRebalance` | the first member joins |
//! | `PreparingRebalance` | `CompletingRebalance` | all members have joined, or the join phase times out |
//! | `PreparingRebalance` | `Empty` | the join phase ends, and no member is left |
//! | `CompletingRebalance` | `Stable` | the leader's assignments are replicated |
//! | `CompletingRebalance`, `Stable` | `PreparingRebalance` | a member joins, leaves, times out or changes its metadata, or the log rejects the assignments |
//!
//! # Invariants
//!
//! - GC-1: outside `PreparingRebalance`, a group is `Empty` if and only if it has no members.
//! - GC-2: the leader is a member, and a group with members has a leader.
//! - GC-3: an instance id maps to one member, and is indexed exactly while that member exists.
//! - GC-4: a member id is either pending or belongs to a member, never both.
//! - GC-5: only members of the current generation have a pending `SyncGroup`.
//! - GC-6: a `JoinGroup` waits only in `PreparingRebalance`, or while the write of a static
//!   member's rejoin is in flight.
//! - GC-7: a `SyncGroup` waits only in `CompletingRebalance`.
//! - GC-8: the generation increases by one when a join phase ends, and at no other time.
//! - GC-9: in `CompletingRebalance` and `Stable` all members support the selected protocol.
//! - GC-10: the `JoinGroup` responses that begin a generation have the same generation, leader and
//!   protocol.
//! - GC-11: only the leader receives the member list, and that list is complete.
//! - GC-12: all assignments of a generation come from one `SyncGroup` of its leader.
//! - GC-13: no member receives its assignment before the group's record is replicated.
//! - GC-14: each request gets exactly one response, or is waiting for its group or for a write.
//! - GC-15, GC-16: the join and sync phases have a deadline as long as they wait for a member.
//! - GC-17: a member without an awaiting request has a session deadline. Only a request from
//!   that member, or a response to it, extends the deadline.
//! - GC-18: a group that receives no requests eventually becomes `Empty`.
//! - GC-19: a rejected request changes nothing, except that a full group removes the member that it
//!   rejects.
//! - GC-20: a load restores each group that was `Stable` or `Empty` when its last record was
//!   written.
//! - GC-21: a dynamic member that does not rejoin in time is removed; a static member stays until
//!   its session expires.
//! - GC-22: equal inputs give equal responses, records and deadlines.
//! - GC-23: groups are independent, except that all wait for the same log.
//! - GC-24: a group that was empty waits for the initial rebalance delay, which is not extended
//!   beyond the first member's rebalance timeout.
//! - GC-25: at most `group.max.size` members wait for a `JoinGroup` response.

mod describe;
mod group;
mod join;
mod members;
mod protocols;
mod rebalance;
mod record;
mod request;
mod sync;
mod timers;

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
pub(super) use join::{MEMBER_ID_REQUIRED_VERSION, SKIP_ASSIGNMENT_VERSION, check_first_member};
pub(super) use members::{Awaiting, Member};
pub(super) use protocols::{Protocol, ProtocolCounts, protocols_bytes};
pub(super) use rebalance::Cause;
pub(super) use record::load_classic_group;
pub(super) use request::rebalance_timeout;
pub(super) use sync::ClassicEvent;
