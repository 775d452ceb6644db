//! Invariants whose check needs the log, the clock, or a client's request. `mixed_protocols/mod.rs`
//! defines the labels GN-n and GM-n.

use super::{GROUPS, REBALANCE_TIMEOUT_MS, SESSION_TIMEOUT_MS, Simulation, group_of};
use crate::mixed_protocols::checker;
use crate::mixed_protocols::client::read_assignment;
use crate::mixed_protocols::snapshot::{Record, Snapshot, compare, deadlines, groups, offsets};
use kafka_coordination::group::offsets::InspectOffsets;
use kafka_coordination::group::{ClassicGroupError, GroupCoordinator, GroupResponse, GroupWrite};
use std::collections::BTreeMap;
use std::mem::discriminant;

impl Simulation {
    fn has_pending_writes(&self) -> bool {
        self.in_flight.is_some() || self.high_watermark < self.log.len()
    }

    /// Checks the invariants that hold after every call. GN-3, GM-5: groups and offsets equal the
    /// replay of the log.
    pub(super) fn check(&mut self, after: &BTreeMap<String, Snapshot>) {
        let has_pending_writes = self.has_pending_writes();
        checker::check_state(&mut self.coordinator, &self.image, has_pending_writes);
        checker::check_listing(&self.coordinator, &self.image);
        checker::check_group_types(after, self.policy);
        let mut log_replay = self.log_replay.clone();
        let unappended_records: Vec<Record> = { self.in_flight.iter() }
            .flat_map(GroupWrite::records)
            .map(|(key, value)| (key.to_vec(), value.map(<[u8]>::to_vec)))
            .chain(self.coordinator.inspect().gathered_records())
            .collect();
        for (key, value) in &unappended_records {
            log_replay.replay(key, value.as_deref()).expect("the coordinator wrote it");
        }
        compare(after, &groups(&mut log_replay, &self.image), &self.maybe_unpersisted, "its log");
        assert_eq!(
            offsets(&mut self.coordinator),
            offsets(&mut log_replay),
            "GN-3, GM-5: offsets and their log"
        );
    }

    /// GN-4, GM-10: after a failed write, consumer groups equal the replay of the log and their
    /// members have their timers.
    pub(super) fn check_rollback(&mut self, after: &BTreeMap<String, Snapshot>) {
        let log_replay = groups(&mut self.log_replay, &self.image);
        let is_consumer = |group: &&Snapshot| matches!(group, Snapshot::Consumer(..));
        for id in GROUPS {
            let [live, log_replay] = [after, &log_replay].map(|it| it.get(id).filter(is_consumer));
            assert_eq!(live, log_replay, "GN-3, GN-4, GM-10: {id} after a failed write");
            for member in self.coordinator.inspect().consumer_members(id) {
                assert!(
                    checker::has_expected_timers(&member, self.has_pending_writes()),
                    "GN-4, GM-10: {member:?}"
                );
            }
        }
    }

    /// Checks that a migration does not change offsets (GM-5), and restarts all timeouts (GM-12).
    pub(super) fn check_migrations(
        &mut self,
        before: &BTreeMap<String, Snapshot>,
        after: &BTreeMap<String, Snapshot>,
        offsets_before: &InspectOffsets,
    ) {
        for id in GROUPS {
            let Some((before, after)) = before.get(id).zip(after.get(id)) else { continue };
            if discriminant(before) == discriminant(after) {
                continue;
            }
            self.last_request_pre_migration = self.request_count;
            let offsets_after = self.coordinator.inspect().offsets();
            assert_eq!(offsets_after.committed, offsets_before.committed, "GM-5: {id}");
            assert_eq!(offsets_after.staged, offsets_before.staged, "GM-5: {id}");
            if before.epoch_and_size().1 > 0 {
                let restarted_deadlines = [SESSION_TIMEOUT_MS, REBALANCE_TIMEOUT_MS]
                    .map(|ms| self.now.saturating_add(ms.into()));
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
        let mut without_due_timers = groups(&mut self.coordinator, &self.image);
        without_due_timers.retain(|id, group| {
            let is_due = deadlines(&mut self.coordinator, id).iter().any(|&at| at <= self.now);
            !is_due && !self.has_pending_writes() && group.epoch_and_size().1 > 0
        });
        self.call(GroupCoordinator::handle_timeout);
        let after = groups(&mut self.coordinator, &self.image);
        for (id, before) in &without_due_timers {
            assert_eq!(after.get(id), Some(before), "GM-12: no timer of {id} was due");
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
