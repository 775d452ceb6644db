//! Checks the invariants of classic groups after every call. Their labels, GC-n, are defined in
//! `src/group/classic/mod.rs`.

use crate::classic::snapshot::{CallSummary, MemberSnapshot, Snapshot};
use bytes::Bytes;
use kafka_coordination::group::{ClassicGroupState, JoinAnswer};
use std::collections::{BTreeMap, BTreeSet};

/// The assignments of a generation: by instance id, or by member id for dynamic members.
pub(crate) type GenerationAssignments = BTreeMap<String, Bytes>;

/// A client changes both timeouts together, since a snapshot shows only one of them.
pub(crate) const fn session_timeout_ms(rebalance_timeout_ms: i32) -> i32 {
    10_000 + rebalance_timeout_ms % 10
}

#[derive(Default)]
pub(crate) struct Checker {
    /// All assignments that leaders have sent for a generation of a group. A load may restore a
    /// generation id that has been reused since.
    leader_assignments: BTreeMap<(String, i32), Vec<GenerationAssignments>>,
    /// The leader assignments that match all `SyncGroup` responses so far, by failover count, group
    /// incarnation and generation.
    matching_assignments: BTreeMap<(u64, u64, i32), Vec<GenerationAssignments>>,
    /// The latest allowed end of each group's initial rebalance delay, by group incarnation.
    initial_delay_deadlines: BTreeMap<u64, i64>,
    /// The last state of each member id that has left its group.
    former_members: BTreeMap<String, MemberSnapshot>,
}

impl Checker {
    /// Records the assignment in a leader's `SyncGroup` request.
    pub(crate) fn record_leader_assignment(
        &mut self,
        group: &str,
        generation: i32,
        assigned: GenerationAssignments,
    ) {
        self.leader_assignments.entry((group.into(), generation)).or_default().push(assigned);
    }

    /// GC-12: all members of a generation receive parts of the same assignment. `incarnation` is
    /// the failover count and the group's incarnation.
    pub(crate) fn check_sync_response(
        &mut self,
        group: &str,
        incarnation: (u64, u64),
        generation: i32,
        member: &str,
        received: &Bytes,
    ) {
        let sent =
            self.leader_assignments.get(&(group.into(), generation)).cloned().unwrap_or_default();
        let sent = self
            .matching_assignments
            .entry((incarnation.0, incarnation.1, generation))
            .or_insert(sent);
        sent.retain(|assigned| assigned.get(member).cloned().unwrap_or_default() == *received);
        assert!(
            !sent.is_empty(),
            "GC-12: {member} of {group} receives {received:?} at {generation}"
        );
    }

    /// Checks the invariants that hold for a group at any time:
    ///
    /// - GC-1, GC-2: the state matches the member count, and the leader is a member.
    /// - GC-3, GC-4: instance ids and member ids are unique.
    /// - GC-5 to GC-7: a `JoinGroup` or `SyncGroup` is pending only in the states that allow it.
    /// - GC-9: all members support the selected protocol.
    /// - GC-15 to GC-17: the join phase, the sync phase and sessions have deadlines.
    /// - GC-25: at most `group.max.size` members await a `JoinGroup` response.
    pub(crate) fn check_state(group: &Snapshot, max_size: usize, has_pending_writes: bool) {
        use ClassicGroupState::{CompletingRebalance, Empty, PreparingRebalance, Stable};
        let (state, members) = (group.state, &group.members);
        match state {
            Empty => assert!(members.is_empty(), "GC-1: {group:?}"),
            PreparingRebalance => {}
            CompletingRebalance | Stable => assert!(!members.is_empty(), "GC-1: {group:?}"),
        }
        let leader = members.iter().find(|member| Some(&member.id) == group.leader.as_ref());
        assert_eq!(leader.is_some(), !members.is_empty(), "GC-2: {group:?}");
        assert_eq!(group.leader.is_some(), leader.is_some(), "GC-2: {group:?}");
        let mut instances: Vec<_> = { members.iter() }
            .filter_map(|member| Some((member.instance_id.clone()?, member.id.clone())))
            .collect();
        instances.sort();
        assert_eq!(instances, group.instances, "GC-3");
        let instance_ids: BTreeSet<_> = instances.iter().map(|(id, _)| id).collect();
        assert_eq!(instance_ids.len(), instances.len(), "GC-3: {group:?}");
        let ids = members.iter().map(|member| &member.id);
        let ids: BTreeSet<_> = ids.chain(group.pending_members.iter().map(|(id, _)| id)).collect();
        assert_eq!(ids.len(), members.len() + group.pending_members.len(), "GC-4: {group:?}");

        let has_pending_sync = members.iter().any(|member| member.has_pending_sync);
        let may_sync = matches!(state, CompletingRebalance | Stable);
        assert!(!has_pending_sync || may_sync, "GC-5: {group:?}");
        for member in members {
            let is_static_rejoin =
                state == Stable && member.instance_id.is_some() && has_pending_writes;
            let may_wait = state == PreparingRebalance || is_static_rejoin;
            assert!(!member.awaits_join || may_wait, "GC-6: {group:?}");
            assert!(!member.awaits_sync || state == CompletingRebalance, "GC-7: {group:?}");
            let is_awaiting = member.awaits_join || member.awaits_sync;
            let needs_session = member.is_new || !is_awaiting;
            assert!(!needs_session || member.session_deadline.is_some(), "GC-17: {member:?}");
            if may_sync {
                let protocol = group.protocol.as_ref().expect("GC-9: there is a protocol");
                assert!(member.protocols.contains(protocol), "GC-9: {group:?}");
            }
        }
        assert!(
            group.pending_members.iter().all(|(_, session)| session.is_some()),
            "GC-17: {group:?}"
        );
        let needs_deadline = if state == PreparingRebalance { true } else { has_pending_sync };
        assert_eq!(group.phase_deadline.is_some(), needs_deadline, "GC-15, GC-16: {group:?}");
        let joining = members.iter().filter(|member| member.awaits_join).count();
        assert!(joining <= max_size, "GC-25: {group:?}");
    }

    /// Checks the transition of a group during one call: the generation is bumped by one when a
    /// join phase ends (GC-8), no member is removed early (GC-21), and only a member's own requests
    /// renew its session (GC-17).
    pub(crate) fn check_transition(
        &mut self,
        before: &Snapshot,
        after: &Snapshot,
        call: &CallSummary,
    ) {
        let is_new_generation = after.generation != before.generation;
        if is_new_generation {
            let next = before.generation.checked_add(1).unwrap_or(1);
            assert_eq!(after.generation, next, "GC-8: {before:?} {after:?}");
            let states_after_join_phase =
                [ClassicGroupState::CompletingRebalance, ClassicGroupState::Empty];
            assert!(states_after_join_phase.contains(&after.state), "GC-8: {after:?}");
            Self::check_join_phase_end(before, after, call);
            Self::check_join_responses(after, call);
        }
        // GC-21: each phase lasts the full rebalance timeout, whatever was left of the previous
        // phase.
        let phases =
            [ClassicGroupState::PreparingRebalance, ClassicGroupState::CompletingRebalance];
        if after.state != before.state
            && phases.contains(&after.state)
            && !after.is_in_initial_delay
        {
            let max_timeout_ms =
                after.members.iter().map(|it| i64::from(it.rebalance_timeout_ms)).max();
            let end = call.now + max_timeout_ms.unwrap_or_default();
            assert_eq!(after.phase_deadline, Some(end), "GC-21: {before:?} {after:?}");
        }
        let is_due = |at: Option<i64>| call.is_timeout && at.is_some_and(|at| at <= call.now);
        for member in &before.members {
            let is_still_member = after.members.iter().any(|it| match &member.instance_id {
                Some(_) => it.instance_id == member.instance_id,
                None => it.id == member.id,
            });
            let has_phase_timed_out = is_due(before.phase_deadline)
                && (member.instance_id.is_none()
                    || before.state != ClassicGroupState::PreparingRebalance);
            let may_be_removed =
                call.removes_members || is_due(member.session_deadline) || has_phase_timed_out;
            assert!(is_still_member || may_be_removed, "GC-21: {member:?} is gone: {call:?}");
        }
        for member in after.members.iter().filter(|_| !is_new_generation && !call.renews_sessions) {
            let previous = before.members.iter().find(|it| it.id == member.id);
            let Some(previous) = previous else { continue };
            // A request that has failed with a log error stays queued, and gets no second response.
            let has_completed_sync = previous.awaits_sync && !member.awaits_sync;
            let may_renew_session = call.member.as_ref() == Some(&member.id)
                || has_completed_sync
                || previous
                    .awaiting_request
                    .is_some_and(|request| call.completed_requests.contains(&request));
            let is_session_renewed = member.session_deadline.is_some()
                && member.session_deadline != previous.session_deadline;
            assert!(
                may_renew_session || !is_session_renewed,
                "GC-17: no heartbeat from {member:?}"
            );
        }
        self.check_initial_delay(before.is_in_initial_delay, after, call);
        self.check_restored_members(before, after, call);
    }

    /// A member that a failed write restores keeps nothing of the request that replaced it.
    fn check_restored_members(&mut self, before: &Snapshot, after: &Snapshot, call: &CallSummary) {
        let lacks = |group: &Snapshot, id: &str| group.members.iter().all(|it| it.id != id);
        for member in before.members.iter().filter(|it| lacks(after, &it.id)) {
            self.former_members.insert(member.id.clone(), member.clone());
        }
        for member in after.members.iter().filter(|it| lacks(before, &it.id)) {
            let Some(former) = self.former_members.get(&member.id) else { continue };
            let deadline = call.now + i64::from(session_timeout_ms(former.rebalance_timeout_ms));
            assert_eq!(
                (member.rebalance_timeout_ms, member.session_deadline),
                (former.rebalance_timeout_ms, Some(deadline)),
                "{former:?} is restored as {member:?}"
            );
            // Its former protocols would otherwise leave the group without a common one (GC-9).
            let all = before.members.iter().chain(&after.members);
            let others = all.filter(|it| it.instance_id != member.instance_id);
            if former
                .protocols
                .iter()
                .any(|name| others.clone().all(|it| it.protocols.contains(name)))
            {
                assert_eq!(member.protocols, former.protocols, "{member:?} is restored");
            }
        }
    }

    /// GC-21: the join phase lasts until all members have joined or the rebalance timeout elapses.
    fn check_join_phase_end(before: &Snapshot, after: &Snapshot, call: &CallSummary) {
        let has_timed_out =
            call.is_timeout && before.phase_deadline.is_some_and(|at| at <= call.now);
        if before.state != ClassicGroupState::PreparingRebalance || has_timed_out {
            return;
        }
        assert!(!before.is_in_initial_delay, "GC-24: {before:?} does not wait: {call:?}");
        let is_missing = |id: &String| {
            let previous = before.members.iter().find(|it| it.id == *id);
            previous.is_some_and(|it| !it.awaits_join) && call.member.as_ref() != Some(id)
        };
        let missing: Vec<_> = { after.members.iter() }
            .filter(|it| is_missing(&it.id) && it.instance_id.as_ref() != call.instance_id.as_ref())
            .collect();
        assert!(missing.is_empty(), "GC-21: {missing:?} had time to join: {call:?}");
        assert!(
            after.pending_members.is_empty(),
            "GC-21: {:?} had time to join",
            after.pending_members
        );
    }

    /// GC-10 and GC-11: all `JoinGroup` responses of a generation agree, and the leader's response
    /// lists all members.
    fn check_join_responses(group: &Snapshot, call: &CallSummary) {
        let generation_fields = |response: &JoinAnswer| {
            let string =
                |string: &Option<std::sync::Arc<str>>| string.as_deref().map(str::to_owned);
            (response.generation, string(&response.leader), string(&response.protocol))
        };
        for response in
            call.join_responses.iter().filter(|(id, _)| *id == group.id).map(|(_, it)| it)
        {
            let expected = (group.generation, group.leader.clone(), group.protocol.clone());
            assert_eq!(generation_fields(response), expected, "GC-10");
            let received: Vec<_> =
                response.members.iter().map(|it| it.member_id.to_string()).collect();
            let members: Vec<_> = group.members.iter().map(|it| it.id.clone()).collect();
            let is_leader = response.member_id.as_deref() == group.leader.as_deref();
            assert_eq!(received, if is_leader { members } else { Vec::new() }, "GC-11");
        }
    }

    /// GC-24: the initial rebalance delay of an empty group is bounded. `was_in_initial_delay` is
    /// whether the delay had begun before the call.
    pub(crate) fn check_initial_delay(
        &mut self,
        was_in_initial_delay: bool,
        after: &Snapshot,
        call: &CallSummary,
    ) {
        if !after.is_in_initial_delay {
            self.initial_delay_deadlines.remove(&after.incarnation);
            return;
        }
        if !was_in_initial_delay {
            let max_timeout_ms =
                after.members.iter().map(|it| i64::from(it.rebalance_timeout_ms)).max();
            let max_timeout_ms = max_timeout_ms.unwrap_or_default().max(call.initial_delay_ms);
            assert!(
                after.phase_deadline >= Some(call.now + call.initial_delay_ms),
                "GC-24: {after:?}"
            );
            self.initial_delay_deadlines.insert(after.incarnation, call.now + max_timeout_ms);
        }
        let latest = self.initial_delay_deadlines.get(&after.incarnation).copied();
        assert!(
            call.has_late_timers || after.phase_deadline <= latest,
            "GC-24: {after:?}, at most {latest:?}"
        );
    }
}
