//! Invariants whose check needs the log, the clock, or a client's request. `mixed_protocols/mod.rs`
//! defines the labels GN-n and GM-n.

use super::log::replay;
use super::{
    CLIENTS, GROUPS, SESSION_TIMEOUT_MS, Simulation, classic_session_timeout_ms, group_of,
    instance_of,
};
use crate::mixed_protocols::checker;
use crate::mixed_protocols::client::{RebalanceProtocol, read_assignment};
use crate::mixed_protocols::snapshot::{Snapshot, deadlines, groups, offsets};
use crate::{client_fields, rebalance_timeout_ms};
use kafka_coordination::group::offsets::OffsetsAnswer;
use kafka_coordination::group::{ClassicGroupError, GroupCoordinator, GroupFilter, GroupResponse};
use kafka_coordination::{ErrorCode, Monotonic, RequestId};
use std::collections::BTreeMap;
use std::mem::discriminant;

impl Simulation {
    pub(super) fn has_pending_writes(&self) -> bool {
        self.in_flight.is_some() || self.high_watermark < self.log.len()
    }

    /// Checks the invariants that hold after every call. GN-3, GM-5: groups and offsets equal the
    /// replay of the log.
    pub(super) fn check(
        &mut self,
        before: &BTreeMap<String, Snapshot>,
        after: &BTreeMap<String, Snapshot>,
    ) {
        let has_pending_writes = self.has_pending_writes();
        checker::check_state(&mut self.coordinator, after, has_pending_writes);
        if before == after
            && self.in_flight.is_none()
            && self.compared_log_end == self.log.len()
            && !self.is_rolling_back
        {
            // Neither side has changed since the last comparison.
            return;
        }
        self.compared_log_end = self.log.len();
        self.check_client_fields(after);
        checker::check_listing(&self.coordinator, &self.image);
        // A group is not downgraded soon after the log has rejected an oversized write.
        if !self.has_small_batches {
            checker::check_group_types(after, self.policy);
        }
        let unappended = self.unappended();
        let mut copy = (!unappended.is_empty()).then(|| self.log_replay.clone());
        let log_replay = copy.as_mut().unwrap_or(&mut self.log_replay);
        for entry in &unappended {
            replay(log_replay, None, entry);
        }
        let (log_groups, log_offsets) = (groups(log_replay, &self.image), offsets(log_replay));
        self.compare(after, &log_groups, "its log");
        assert_eq!(
            offsets(&mut self.coordinator),
            log_offsets,
            "GN-3, GM-5: offsets and their log"
        );
    }

    /// GP-10. A member's client id tells its client.
    fn check_client_fields(&self, groups: &BTreeMap<String, Snapshot>) {
        let client_of = |client_id: &str, client_host: &str, instance_id: Option<&str>| {
            let client: usize = client_id.trim_start_matches("client-").parse().expect("GP-10");
            let [_, host, rack_id] = client_fields(client);
            assert_eq!((client_host, instance_id), (&*host, instance_of(client)), "GP-10");
            (client, rack_id)
        };
        for (id, group) in groups {
            if let Snapshot::Consumer(group, members) = group {
                for (it, member) in group.members.iter().zip(members) {
                    let (client, rack_id) =
                        client_of(&it.client_id, &it.client_host, it.instance_id.as_deref());
                    assert_eq!(it.rack_id.as_deref(), Some(&*rack_id), "GP-10");
                    let is_own = |it: &(i32, _)| it.0 == classic_session_timeout_ms(client);
                    assert!(member.classic.as_ref().is_none_or(is_own), "GP-10: {member:?}");
                }
            } else if let Ok(group) = self.coordinator.describe(id) {
                group
                    .members()
                    .for_each(|it| _ = client_of(it.client_id, it.client_host, it.instance_id));
            }
        }
    }

    /// GN-3, GM-9: groups equal the replay of the log.
    pub(super) fn compare(
        &self,
        live: &BTreeMap<String, Snapshot>,
        log_replay: &BTreeMap<String, Snapshot>,
        log_description: &str,
    ) {
        for id in GROUPS {
            let (live, log_replay) = (live.get(id), log_replay.get(id));
            let is_persisted = !self.maybe_unpersisted.contains(id);
            let is_same = match (live, log_replay) {
                (Some(live), Some(log_replay)) => live.matches_replay(log_replay, is_persisted),
                // A group without a record of its own outlives its last offset until it expires.
                (Some(only), None) | (None, Some(only)) => {
                    self.may_have_simple_groups && only.may_lack_record(is_persisted)
                }
                (None, None) => true,
            };
            assert!(
                is_same,
                "GN-3, GM-9: {id} and {log_description}\n  live   {live:?}\n  replay {log_replay:?}"
            );
        }
    }

    /// GN-20: the coordinator knows of each partition that a member of the consumer protocol holds.
    pub(super) fn check_ownership(&self) {
        for (client_index, client) in self.clients.iter().enumerate() {
            if client.rebalance_protocol == RebalanceProtocol::Consumer
                && let Some(Snapshot::Consumer(_, members)) =
                    self.groups.get(group_of(client_index))
                && let Some(member) = members.iter().find(|it| *it.member_id == *client.member_id)
            {
                let is_owned = |held| member.assignment.owned().any(|it| it.partition == held);
                let is_known = client.held_partitions().copied().all(is_owned);
                assert!(is_known, "GN-20: {client:?}\n{member:?}");
            }
        }
    }

    /// GP-7: a coordinator that is loading rejects each request at once, and starts nothing.
    pub(super) fn check_loading(&self, responses: &[(RequestId, GroupResponse)]) {
        let loading = ErrorCode::CoordinatorLoadInProgress;
        assert_eq!(self.coordinator.list(&GroupFilter::default()).err(), Some(loading), "GP-7");
        assert_eq!((&self.in_flight, self.coordinator.next_deadline()), (&None, None), "GP-7");
        assert_eq!(responses.len(), self.sent_requests.len(), "GP-7: {responses:?}");
        for (_, response) in responses {
            let code = match response {
                GroupResponse::JoinGroup(it) => it.result.expect_err("GP-7").code(),
                GroupResponse::Heartbeat(Err(error)) | GroupResponse::LeaveGroup(Err(error)) => {
                    error.code()
                }
                GroupResponse::ConsumerGroupHeartbeat(Err(error)) => error.code(),
                GroupResponse::DeleteGroups(groups) => groups[0].1.expect_err("GP-7").code(),
                GroupResponse::Offsets(
                    OffsetsAnswer::Commit(Err(error))
                    | OffsetsAnswer::Fetch(Err(error))
                    | OffsetsAnswer::Delete(Err(error)),
                ) => error.code(),
                // These responses have the codes with which their senders retry.
                GroupResponse::Offsets(OffsetsAnswer::EndTransaction(Err(
                    ErrorCode::NotLeaderOrFollower,
                )))
                | GroupResponse::SyncGroup(Err(ClassicGroupError::Rebalancing))
                | GroupResponse::Heartbeat(Ok(())) => continue,
                _ => panic!("GP-7: {response:?}"),
            };
            assert_eq!(code, loading, "GP-7: {response:?}");
        }
    }

    /// GN-4, GM-10: after a failed write, consumer groups equal the replay of the log and their
    /// members have their timers.
    pub(super) fn check_rollback(&mut self, after: &BTreeMap<String, Snapshot>) {
        let log_replay = groups(&mut self.log_replay, &self.image);
        let is_consumer = |group: &&Snapshot| matches!(group, Snapshot::Consumer(..));
        for id in GROUPS {
            let [live, log_replay] = [after, &log_replay].map(|it| it.get(id).filter(is_consumer));
            assert_eq!(live, log_replay, "GN-3, GN-4, GM-10: {id} after a failed write");
            let next = self.coordinator.next_deadline().map(Monotonic::as_millis);
            for at in deadlines(&mut self.coordinator, id) {
                assert!(next.is_some_and(|next| next <= at), "GN-4, GM-10: a timer is not queued");
            }
            for member in self.coordinator.inspect().consumer_members(id) {
                assert!(
                    checker::has_expected_timers(&member, self.has_pending_writes()),
                    "GN-4, GM-10: {member:?}"
                );
            }
        }
    }

    /// Checks that a migration restarts all timeouts (GM-12).
    pub(super) fn check_migrations(
        &mut self,
        before: &BTreeMap<String, Snapshot>,
        after: &BTreeMap<String, Snapshot>,
    ) {
        for id in GROUPS {
            let Some((before, after)) = before.get(id).zip(after.get(id)) else { continue };
            if discriminant(before) == discriminant(after) {
                continue;
            }
            self.last_request_pre_migration = self.request_count;
            if before.epoch_and_size().1 > 0 {
                let clients = (0..CLIENTS).filter(|&client| group_of(client) == id);
                let timeouts = clients.flat_map(|client| {
                    [
                        SESSION_TIMEOUT_MS,
                        classic_session_timeout_ms(client),
                        rebalance_timeout_ms(client),
                    ]
                });
                let restarted_deadlines: Vec<_> =
                    timeouts.map(|ms| self.now.saturating_add(ms.into())).collect();
                for at in deadlines(&mut self.coordinator, id) {
                    assert!(
                        restarted_deadlines.contains(&at),
                        "GM-12: {at} at {}: {after:?}",
                        self.now
                    );
                }
            }
        }
    }

    /// Handles the earliest deadline. GM-12: unless a write is pending, a non-empty group changes
    /// only if one of its current timers is due.
    pub(super) fn handle_timeout(&mut self) {
        let mut without_due_timers = (*self.groups).clone();
        without_due_timers.retain(|id, group| {
            let is_due = deadlines(&mut self.coordinator, id).iter().any(|&at| at <= self.now);
            !is_due && !self.has_pending_writes() && group.epoch_and_size().1 > 0
        });
        self.call(GroupCoordinator::handle_timeout);
        for (id, before) in &without_due_timers {
            assert_eq!(self.groups.get(id), Some(before), "GM-12: no timer of {id} was due");
        }
    }

    /// GN-4, GN-10: every due timer has fired, including the timers that a rollback has restored.
    pub(super) fn check_nothing_is_overdue(&mut self) {
        for id in GROUPS {
            for at in deadlines(&mut self.coordinator, id) {
                assert!(at > self.now, "GN-4, GN-10: a timer of {id} did not fire at {at}");
            }
        }
    }

    /// Checks the response of a consumer group to a classic member: its partitions have no other
    /// owner (GM-14), and it has a join or sync timeout exactly if it has to join or sync (GM-13).
    pub(super) fn check_response(
        &mut self,
        client_index: usize,
        request: u64,
        response: &GroupResponse,
        was_deferred: bool,
    ) {
        let client = &self.clients[client_index];
        let members = self.coordinator.inspect().consumer_members(group_of(client_index));
        // A migration since the request has cancelled the member's timers.
        let member = |id: &str| {
            members
                .iter()
                .find(|it| *it.member_id == *id && request > self.last_request_pre_migration)
        };
        match response {
            GroupResponse::SyncGroup(Ok(response)) => {
                let received = read_assignment(&response.assignment, &self.image);
                assert!(
                    received.is_disjoint(&client.owned_by_others),
                    "GM-14: {received:?} for {client:?}"
                );
            }
            GroupResponse::JoinGroup(response) if response.result.is_ok() => {
                let member = response.member_id.as_deref().and_then(member);
                assert!(member.is_none_or(|it| it.sync.is_some()), "GM-13: {member:?}");
            }
            // The member has synced and is reconciled. Only its session timeout may remove it.
            GroupResponse::Heartbeat(Ok(())) if !was_deferred => {
                let member = member(&client.member_id);
                let has_join_or_sync_timer =
                    member.is_some_and(|it| it.join.is_some() || it.sync.is_some());
                assert!(!has_join_or_sync_timer, "GM-10, GM-13: {member:?}");
            }
            // If this response was deferred, an earlier `JoinGroup` that cancels the timer may have
            // been deferred too.
            GroupResponse::SyncGroup(Err(ClassicGroupError::Rebalancing))
            | GroupResponse::Heartbeat(Err(ClassicGroupError::Rebalancing))
                if !was_deferred =>
            {
                let member = member(&client.member_id);
                assert!(member.is_none_or(|it| it.join.is_some()), "GM-13: {member:?}");
            }
            _ => {}
        }
    }
}
