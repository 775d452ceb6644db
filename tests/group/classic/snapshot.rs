//! Snapshots of classic groups, and a summary of each call of the coordinator.

use kafka_coordination::Monotonic;
use kafka_coordination::group::{ClassicGroupState, InspectedClassicGroup, JoinAnswer};
use std::collections::BTreeSet;

/// The internal state of a group.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Snapshot {
    pub(crate) id: String,
    /// The serial number of the group. A group that is re-created gets a new one.
    pub(crate) incarnation: u64,
    pub(crate) state: ClassicGroupState,
    pub(crate) generation: i32,
    pub(crate) protocol: Option<String>,
    pub(crate) leader: Option<String>,
    pub(crate) phase_deadline: Option<i64>,
    pub(crate) is_in_initial_delay: bool,
    pub(crate) members: Vec<MemberSnapshot>,
    pub(crate) pending_members: Vec<(String, Option<i64>)>,
    /// The static members, as (instance id, member id).
    pub(crate) instances: Vec<(String, String)>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct MemberSnapshot {
    pub(crate) id: String,
    pub(crate) instance_id: Option<String>,
    pub(crate) session_deadline: Option<i64>,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) is_new: bool,
    pub(crate) awaits_join: bool,
    pub(crate) awaits_sync: bool,
    /// The id of the member's `JoinGroup` or `SyncGroup` that waits for its response.
    pub(crate) awaiting_request: Option<u64>,
    pub(crate) has_pending_sync: bool,
    pub(crate) protocols: Vec<String>,
    assignment: Vec<u8>,
}

impl Snapshot {
    pub(crate) fn of(group: &InspectedClassicGroup<'_>) -> Self {
        let members = group.members.iter().map(|member| MemberSnapshot {
            id: member.member_id.into(),
            instance_id: member.instance_id.map(Into::into),
            session_deadline: member.session.map(Monotonic::as_millis),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            is_new: member.is_new,
            awaits_join: member.awaits_join,
            awaits_sync: member.awaits_sync,
            awaiting_request: member.parked.map(|request| request.0),
            has_pending_sync: member.owes_sync,
            protocols: member.protocols.iter().map(|&name| name.into()).collect(),
            assignment: member.assignment.into(),
        });
        let pending = group.pending.iter();
        Self {
            id: group.group_id.into(),
            incarnation: group.born,
            state: group.state,
            generation: group.generation,
            protocol: group.protocol.map(Into::into),
            leader: group.leader.as_deref().map(Into::into),
            phase_deadline: group.phase.map(Monotonic::as_millis),
            is_in_initial_delay: group.is_initial,
            members: members.collect(),
            pending_members: pending
                .map(|&(id, at)| (id.into(), at.map(Monotonic::as_millis)))
                .collect(),
            instances: group.instances.iter().map(|&(a, b)| (a.into(), b.into())).collect(),
        }
    }

    /// The state that a load must restore for a group that is not rebalancing.
    pub(crate) fn stable_state(&self) -> impl PartialEq + std::fmt::Debug {
        let members = self.members.iter().map(|it| (it.id.clone(), it.assignment.clone()));
        let members: Vec<_> = members.collect();
        (self.state, self.generation, self.leader.clone(), self.protocol.clone(), members)
    }
}

/// The inputs and results of one call of the coordinator.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallSummary {
    pub(crate) now: i64,
    pub(crate) initial_delay_ms: i64,
    /// The call handles a timeout, so timers may expire.
    pub(crate) is_timeout: bool,
    /// Timers have fired late in this run.
    pub(crate) has_late_timers: bool,
    /// The call may restart sessions: a load, or a failed write of a static member's rejoin.
    pub(crate) renews_sessions: bool,
    /// The call closes the coordinator, so its groups are not checked.
    pub(crate) is_closing: bool,
    /// The call may remove members.
    pub(crate) removes_members: bool,
    /// The member that sent the request, and its instance id.
    pub(crate) member: Option<String>,
    pub(crate) instance_id: Option<String>,
    pub(crate) request: Option<u64>,
    /// The requests that got a response, and whether the request of this call was rejected.
    pub(crate) completed_requests: BTreeSet<u64>,
    pub(crate) is_rejected: bool,
    /// The successful `JoinGroup` responses, each with its group id.
    pub(crate) join_responses: Vec<(String, JoinAnswer)>,
}
