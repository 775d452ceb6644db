//! Simulates clients, a coordinator, and a log that may delay or reject writes, be compacted, or
//! fail over to another broker.
//!
//! The parent module defines the invariant labels GN-n and GM-n.

mod checks;
mod convergence;
mod requests;

use crate::late_writes::WriteHistory;
use crate::mixed_protocols::checker;
use crate::mixed_protocols::client::{Client, RebalanceProtocol, SUBSCRIPTIONS, matching_topics};
use crate::mixed_protocols::snapshot::{
    Record, Snapshot, compacted, compare, groups, offsets, replayed,
};
use kafka_coordination::group::{
    ClassicGroupError, ConsumerGroupError, GroupConfig, GroupCoordinator, GroupEnv, GroupOutput,
    GroupResponse, GroupWrite, MigrationPolicy, ResolvedExpressions,
};
use kafka_coordination::group_record::{
    ConsumerGroupMetadataValue, ConsumerGroupTargetAssignmentMetadataValue, GroupRecord,
};
use kafka_coordination::metadata::{ClusterImage, ImageDelta, MetadataImage};
use kafka_coordination::{ErrorCode, Monotonic, SeededRandom, Timestamp, TopicId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A bug that is injected on purpose, and that the checker must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    None,
    /// A member acknowledges a revocation and keeps consuming, as if its partitions were reassigned
    /// too early.
    KeepsConsuming,
    /// A failed write is reported as appended.
    KeepsFailedWrite,
    /// A member is fenced although only responses were lost.
    FencesAfterLostResponse,
    /// Another broker serves the groups before it has read the log to its end.
    PartialLoad,
}

/// An operation. Indexes are taken modulo the number of items.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Op {
    /// A client sends its next request.
    NextRequest(u8),
    /// Like `NextRequest`, and then all pending writes are committed.
    NextRequestAndFlush(u8),
    /// A consumer protocol client sends a heartbeat without adopting its pending assignment first.
    Heartbeat(u8),
    /// The response that a client waits for is lost.
    LoseResponse(u8),
    /// A client crashes and restarts, maybe with another protocol.
    Restart(u8, u8),
    Leave(u8),
    /// A rolling restart of a group's clients with another protocol. The `u64` selects the faults
    /// that occur during the restart.
    RollingRestart(u8, u8, u64),
    Subscribe(u8, u8),
    /// A client commits an offset, in a transaction or not. A transaction stays open until the next
    /// load, which finds it committed.
    CommitOffset(u8, bool),
    /// A request that no client should send.
    InvalidRequest(u8, u8),
    /// Time passes, and each timer fires when it is due.
    AdvanceClock(u16),
    /// The broker's wall clock jumps.
    SkewWallClock(i16),
    /// The write in flight succeeds.
    WriteSucceeds,
    /// The write in flight fails. The value selects the error code.
    WriteFails(u8),
    /// The high watermark advances to the log end offset.
    AdvanceHighWatermark,
    /// The resolution of regexes succeeds or fails.
    ResolveRegexes(bool),
    /// A topic is created, gets another partition, or is deleted.
    ChangeTopic(u8),
    /// Another broker loads the log. The value selects the records that compaction has removed; 0
    /// removes none.
    Failover(u64),
    DeleteGroup(u8),
    ExpireOffsets,
    /// All clients send requests for several rounds, without faults.
    Converge,
}

pub(crate) const GROUPS: [&str; 2] = ["a", "b"];
pub(crate) const CLIENTS: usize = 7;
const PROTOCOLS: [RebalanceProtocol; 4] = [
    RebalanceProtocol::Cooperative,
    RebalanceProtocol::Eager,
    RebalanceProtocol::Consumer,
    RebalanceProtocol::Cooperative,
];
const JOIN_VERSIONS: [i16; CLIENTS] = [9, 8, 9, 3, 9, 9, 5];
const TOPIC_NAMES: [&str; 3] = ["a", "ab", "b"];
const SESSION_TIMEOUT_MS: i32 = 12_000;
const REBALANCE_TIMEOUT_MS: i32 = 9_000;
const COMMIT_TIMEOUT_MS: i64 = 5_000;

const fn group_of(client: usize) -> &'static str {
    GROUPS[(client > 4) as usize]
}

/// Returns the `group.instance.id` of a client. The first group has two static clients, and the
/// second has one.
fn instance_of(client: usize) -> Option<&'static str> {
    [Some("i0"), Some("i1"), None, None, None, Some("i0"), None][client]
}

pub(crate) struct Simulation {
    config: GroupConfig,
    policy: MigrationPolicy,
    fault: Fault,
    coordinator: GroupCoordinator,
    image: ClusterImage,
    last_topic_id: u128,
    now: i64,
    clock_skew_ms: i64,
    log: Vec<Record>,
    /// The end offsets of the writes that are not committed yet.
    uncommitted_end_offsets: Vec<usize>,
    high_watermark: usize,
    /// The groups as replayed from the log.
    log_replay: GroupCoordinator,
    in_flight: Option<GroupWrite>,
    writes: WriteHistory,
    /// The time since which writes have been pending.
    writes_pending_since: Option<i64>,
    /// Whether the current call rolls back a failed write.
    is_rolling_back: bool,
    /// Classic groups whose last record may differ from their live state.
    maybe_unpersisted: BTreeSet<String>,
    regex_resolutions: VecDeque<(Box<str>, Vec<Box<str>>, i64, Timestamp)>,
    clients: Vec<Client>,
    /// The groups that have clients.
    active_groups: &'static [&'static str],
    /// The metadata image offset of each group's last assignment, unless a partition was withheld.
    assignment_offset: BTreeMap<&'static str, Option<i64>>,
    sent_requests: BTreeMap<u64, usize>,
    request_count: u64,
    /// The request count at the last upgrade or downgrade of a group.
    last_request_pre_migration: u64,
    client_start_count: u32,
    /// All responses and appended records.
    pub(crate) recorded_outputs: Vec<String>,
}

impl Simulation {
    pub(crate) fn new(
        fault: Fault,
        policy: MigrationPolicy,
        active_groups: &'static [&'static str],
        hash_seed: u64,
    ) -> Self {
        let config = GroupConfig::default()
            .with_hash_seed(hash_seed)
            .with_initial_rebalance_delay_ms(500)
            .with_consumer_migration_policy(policy)
            .with_consumer_session_timeout_ms(SESSION_TIMEOUT_MS, (1_000, 60_000))
            .with_consumer_assignment_interval_ms(100, (0, 15_000));
        let mut simulation = Self {
            coordinator: GroupCoordinator::new(config.clone()),
            log_replay: GroupCoordinator::new(config.clone()),
            config,
            policy,
            fault,
            image: ClusterImage::new(),
            last_topic_id: 0,
            now: 1_000_000,
            clock_skew_ms: 0,
            log: Vec::new(),
            uncommitted_end_offsets: Vec::new(),
            high_watermark: 0,
            in_flight: None,
            writes: WriteHistory::default(),
            writes_pending_since: None,
            is_rolling_back: false,
            maybe_unpersisted: BTreeSet::new(),
            regex_resolutions: VecDeque::new(),
            clients: (0..CLIENTS)
                .map(|i| Client { rebalance_protocol: PROTOCOLS[i % 4], ..Client::default() })
                .collect(),
            active_groups,
            assignment_offset: BTreeMap::new(),
            sent_requests: BTreeMap::new(),
            request_count: 0,
            last_request_pre_migration: 0,
            client_start_count: 0,
            recorded_outputs: Vec::new(),
        };
        simulation.call(|it, env| it.loaded_at(0, 0, env));
        for topic in 0..3 {
            simulation.change_topic(topic);
        }
        simulation
    }

    /// Restarts the coordinator at time `now`, with empty consumer groups at `epoch`.
    pub(crate) fn restart_at(&mut self, now: i64, epoch: i32) {
        for group_id in GROUPS.map(Into::into) {
            let group = ConsumerGroupMetadataValue { epoch, metadata_hash: 0 };
            let target =
                ConsumerGroupTargetAssignmentMetadataValue { epoch, time: Timestamp::default() };
            for record in [
                GroupRecord::ConsumerGroupMetadata { group_id, value: Some(group) },
                GroupRecord::ConsumerGroupTargetAssignmentMetadata {
                    group_id,
                    value: Some(target),
                },
            ] {
                let (mut key, mut value) = (Vec::new(), Vec::new());
                record.encode_key(&mut key).unwrap();
                record.encode_value(&mut value).unwrap();
                self.log.push((key, Some(value)));
            }
        }
        (self.now, self.high_watermark) = (now, self.log.len());
        self.fail_over(0);
    }

    /// Calls the coordinator, executes its effects, and checks the resulting groups.
    fn call(&mut self, operation: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>)) {
        let before = groups(&mut self.coordinator, &self.image);
        let offsets = self.coordinator.inspect().offsets();
        let waiting: Vec<_> =
            self.coordinator.inspect().waiting_responses().map(|it| it.0).collect();
        let env = &mut GroupEnv {
            now: Monotonic::from_millis(self.now),
            time: Timestamp::from_millis(self.now.saturating_add(self.clock_skew_ms)),
            image: &self.image,
            random: &mut SeededRandom::new(self.request_count),
        };
        operation(&mut self.coordinator, env);
        let mut responses = Vec::new();
        while let Some(effect) = self.coordinator.poll() {
            match effect {
                GroupOutput::Append(write) => {
                    assert!(self.in_flight.is_none(), "one write at a time");
                    self.writes.push(&write);
                    self.in_flight = Some(write);
                    self.writes_pending_since.get_or_insert(self.now);
                }
                GroupOutput::Respond { request, response } => responses.push((request.0, response)),
                GroupOutput::ResolveRegexes { group_id: group, regexes, .. } => {
                    self.regex_resolutions.push_back((
                        group,
                        regexes,
                        self.image.offset(),
                        env.time,
                    ));
                }
                other => panic!("{other:?}"),
            }
        }
        let after = groups(&mut self.coordinator, &self.image);
        if self.is_rolling_back {
            self.check_rollback(&after);
        } else {
            checker::check_transition(&before, &after);
            self.check_migrations(&before, &after, &offsets);
        }
        self.check(&after);
        self.mark_zombies(&before, &after);
        for id in GROUPS {
            if let Some(Snapshot::Consumer(group, _)) = after.get(id)
                && !matches!(before.get(id), Some(Snapshot::Consumer(previous, _)) if previous.assignment_epoch == group.assignment_epoch)
            {
                self.assignment_offset.insert(id, Some(self.image.offset()));
            }
        }
        for (request, response) in responses {
            self.recorded_outputs.push(format!("{request} {response:?}"));
            let client = self.sent_requests.remove(&request).expect("GM-11: exactly one response");
            if self.clients[client].in_flight_request == Some(request) {
                self.clients[client].in_flight_request = None;
                let was_deferred = waiting.iter().any(|it| it.0 == request);
                self.check_response(client, request, &response, was_deferred);
                self.handle_response(client, response, &after);
            }
        }
    }

    /// A client is a zombie if its group has removed it, or has begun a generation without it.
    fn mark_zombies(
        &mut self,
        before: &BTreeMap<String, Snapshot>,
        after: &BTreeMap<String, Snapshot>,
    ) {
        for (client_index, client) in
            self.clients.iter_mut().enumerate().filter(|(_, it)| it.epoch > 0)
        {
            let id = group_of(client_index);
            let is_member = after.get(id).is_some_and(|group| group.has_member(&client.member_id));
            let missed_generation = match (before.get(id), after.get(id)) {
                (Some(Snapshot::Classic(before)), Some(Snapshot::Classic(after))) => {
                    let member = before.members.get(&client.member_id);
                    after.generation != before.generation
                        && member.is_some_and(|member| !member.awaits_join)
                        && client.in_flight_request.is_none()
                }
                _ => false,
            };
            client.is_zombie |= !is_member || missed_generation;
            if let Some(Snapshot::Consumer(_, members)) = after.get(id)
                && let Some(member) = members.iter().find(|it| *it.member_id == *client.member_id)
                && member.assignment.epoch != client.coordinator_member_epoch
            {
                client.previous_epoch = client.coordinator_member_epoch;
                client.coordinator_member_epoch = member.assignment.epoch;
            }
        }
    }

    fn handle_response(
        &mut self,
        client_index: usize,
        response: GroupResponse,
        groups: &BTreeMap<String, Snapshot>,
    ) {
        let client = &mut self.clients[client_index];
        match response {
            GroupResponse::ConsumerGroupHeartbeat(mut response) => {
                let has_lost_response = client.sends_full_heartbeat && client.epoch > 0;
                if self.fault == Fault::FencesAfterLostResponse
                    && has_lost_response
                    && response.is_ok()
                {
                    response =
                        Err(ConsumerGroupError::Epoch { received: client.epoch, current: 0 });
                }
                let is_fenced = matches!(response, Err(ConsumerGroupError::Epoch { .. }));
                let is_resumable_epoch = [client.coordinator_member_epoch, client.previous_epoch]
                    .contains(&client.epoch);
                // GN-12: lost responses do not fence a member. That holds for the current and the
                // previous epoch, and only if the client owns no partition that a lost response has
                // revoked. Kafka fences all other clients too.
                let group = groups.get(group_of(client_index));
                let must_revoke =
                    |it| group.is_some_and(|group| group.must_revoke(&client.member_id, it));
                assert!(
                    !is_fenced
                        || client.is_zombie
                        || !is_resumable_epoch
                        || client.held_partitions().any(must_revoke),
                    "GN-12: {response:?} {client:?}"
                );
                let is_member = group.is_some_and(|group| group.has_member(&client.member_id));
                let is_unreleased = matches!(response, Err(ConsumerGroupError::InstanceInUse));
                assert!(!is_unreleased || !is_member, "GN-19: {client:?}");
                client.on_heartbeat_response(response);
            }
            GroupResponse::JoinGroup(response) => {
                let assignment_offset =
                    self.assignment_offset.get(group_of(client_index)).copied().flatten();
                let leader = response.leader.as_ref().zip(groups.get(group_of(client_index)));
                let names_previous_leader_id =
                    leader.is_some_and(|(leader, group)| !group.has_member(leader));
                client.on_join_response(response, assignment_offset, &self.image);
                // Before version 9 a static leader that rejoins does not learn that it is the
                // leader, so no real client monitors the topics (KAFKA-13435). This client does.
                if names_previous_leader_id
                    && JOIN_VERSIONS[client_index] < 9
                    && instance_of(client_index).is_some()
                {
                    client.leader_image_offset = Some(assignment_offset.unwrap_or(-1));
                }
            }
            GroupResponse::SyncGroup(Ok(response)) => {
                if client.sync_image_offset.is_some() {
                    self.assignment_offset.insert(group_of(client_index), client.sync_image_offset);
                }
                client.on_sync_response(&response.assignment, &self.image);
            }
            GroupResponse::SyncGroup(Err(error)) | GroupResponse::Heartbeat(Err(error)) => {
                assert_ne!(error, ClassicGroupError::Protocols, "GM-17: {client:?}");
                client.on_classic_error(error);
            }
            GroupResponse::Heartbeat(Ok(()))
            | GroupResponse::LeaveGroup(_)
            | GroupResponse::DeleteGroups(_)
            | GroupResponse::Offsets(_) => {}
            other => panic!("{other:?}"),
        }
        let (id, held) = (group_of(client_index), self.clients[client_index].held_partitions());
        for partition in held.copied().collect::<Vec<_>>() {
            for (other, client) in self.clients.iter().enumerate() {
                let is_other_member =
                    other != client_index && group_of(other) == id && !client.is_zombie;
                let consumed =
                    is_other_member && client.held_partitions().any(|held| *held == partition);
                assert!(
                    !consumed || self.clients[client_index].is_zombie,
                    "GN-8, GM-1: {client_index} and {other} read {partition:?}: {:?}\n{client:?}\n{:?}",
                    self.clients[client_index],
                    groups.get(id),
                );
            }
        }
    }

    pub(crate) fn apply_op(&mut self, op: Op) {
        let client = |client_index: u8| usize::from(client_index) % CLIENTS;
        match op {
            Op::NextRequest(client_index) => self.send_next_request(client(client_index)),
            Op::NextRequestAndFlush(client_index) => self.send_and_flush(client(client_index)),
            Op::Heartbeat(client_index) => {
                let client_index = client(client_index);
                let client = &self.clients[client_index];
                let (epoch, is_consumer_protocol) =
                    (client.epoch, client.rebalance_protocol == RebalanceProtocol::Consumer);
                if is_consumer_protocol
                    && client.is_running
                    && epoch > 0
                    && client.in_flight_request.is_none()
                {
                    self.consumer_heartbeat(client_index, epoch, false);
                }
            }
            Op::LoseResponse(client_index) => {
                let client = &mut self.clients[client(client_index)];
                client.sends_full_heartbeat |= client.in_flight_request.take().is_some();
            }
            Op::Restart(client_index, rebalance_protocol) => {
                let client = &mut self.clients[client(client_index)];
                client.stop();
                client.rebalance_protocol =
                    PROTOCOLS[usize::from(rebalance_protocol) % PROTOCOLS.len()];
            }
            Op::Leave(client_index) => self.leave(client(client_index)),
            Op::RollingRestart(group, rebalance_protocol, faults) => {
                self.rolling_restart(GROUPS[usize::from(group) % 2], rebalance_protocol, faults)
            }
            Op::Subscribe(client_index, to) => {
                let client = &mut self.clients[client(client_index)];
                client.subscription = usize::from(to) % SUBSCRIPTIONS.len();
                client.sends_full_heartbeat = true;
            }
            Op::CommitOffset(client_index, is_transactional) => {
                self.commit(client(client_index), is_transactional)
            }
            Op::InvalidRequest(client_index, kind) => {
                self.invalid_request(client(client_index), kind)
            }
            Op::AdvanceClock(ms) => self.advance(ms.into()),
            Op::SkewWallClock(ms) => self.clock_skew_ms = i64::from(ms) * 100,
            Op::WriteSucceeds => self.complete_write(None),
            Op::WriteFails(code) => {
                let codes = [ErrorCode::NotEnoughReplicas, ErrorCode::MessageTooLarge];
                self.complete_write(Some(codes[usize::from(code) % 2]));
            }
            Op::AdvanceHighWatermark => self.replicate(),
            Op::ResolveRegexes(succeeds) => self.resolve_regexes(succeeds),
            Op::ChangeTopic(topic) => self.change_topic(topic),
            Op::Failover(selector) => self.fail_over(selector),
            Op::DeleteGroup(group) => {
                let ids = [GROUPS[usize::from(group) % 2]];
                let request = self.admin_request();
                self.call(|it, env| it.delete_groups(request, &ids, env));
            }
            Op::ExpireOffsets => self.call(|it, env| it.inspect().sweep(env)),
            Op::Converge => self.stabilize(4),
        }
    }

    /// Advances the clock, and fires each timer at its deadline.
    fn advance(&mut self, ms: i64) {
        // Deadlines saturate at `i64::MAX`, so the clock stops just before it.
        let end_ms = self.now.saturating_add(ms).min(i64::MAX - 1);
        while let Some(due) =
            self.coordinator.next_deadline().filter(|due| due.as_millis() <= end_ms)
        {
            self.now = self.now.max(due.as_millis());
            if !self.no_write_timed_out() {
                self.maybe_unpersisted.extend(GROUPS.map(str::to_owned));
            }
            self.handle_timeout();
        }
        self.now = end_ms;
        self.check_nothing_is_overdue();
    }

    /// Whether no write has timed out.
    fn no_write_timed_out(&self) -> bool {
        self.writes_pending_since.is_none_or(|since| self.now - since < COMMIT_TIMEOUT_MS)
    }

    fn complete_write(&mut self, write_error: Option<ErrorCode>) {
        let Some(write) = self.in_flight.take() else { return };
        let offset = self.log.len() as i64;
        if write_error.is_some() {
            self.maybe_unpersisted.extend(GROUPS.map(str::to_owned));
            self.writes_pending_since = None;
        }
        for (key, value) in write.records().filter(|_| write_error.is_none()) {
            self.recorded_outputs.push(format!("{key:?} {value:?}"));
            self.log_replay.replay(key, value).expect("the coordinator wrote it");
            self.log.push((key.into(), value.map(Into::into)));
            if let Ok(GroupRecord::GroupMetadata { group_id, .. }) = GroupRecord::decode(key, value)
                && self.no_write_timed_out()
            {
                self.maybe_unpersisted.retain(|id| group_id != **id);
            }
        }
        self.uncommitted_end_offsets.push(self.log.len());
        let is_kept = write_error.is_none() || self.fault == Fault::KeepsFailedWrite;
        let result = if is_kept { Ok(offset) } else { Err(write_error.unwrap_or(ErrorCode::None)) };
        self.is_rolling_back = write_error.is_some();
        let late = self.writes.earlier_ids();
        self.call(|it, env| {
            for id in late {
                it.appended(id, Err(ErrorCode::NotLeaderOrFollower), env);
            }
            it.appended(write.id(), result, env);
        });
        self.is_rolling_back = false;
    }

    fn replicate(&mut self) {
        self.high_watermark = self.log.len();
        self.uncommitted_end_offsets.clear();
        if self.in_flight.is_none() {
            self.writes_pending_since = None;
        }
        let offset = self.high_watermark as i64;
        self.call(|it, env| it.committed(offset, env));
    }

    /// Appends and commits all pending writes.
    fn commit_all_writes(&mut self) {
        while self.in_flight.is_some() {
            self.complete_write(None);
        }
        self.replicate();
    }

    fn resolve_regexes(&mut self, succeeds: bool) {
        let Some((group, regexes, image_offset, started)) = self.regex_resolutions.pop_front()
        else {
            return;
        };
        if !succeeds {
            return self.call(|it, env| it.resolved(&group, None, env));
        }
        let found = regexes.iter().map(|regex| (&**regex, matching_topics(regex, &self.image)));
        let found: Vec<(&str, Vec<String>)> = found.collect();
        let names = found.iter().map(|(_, names)| names.iter().map(String::as_str).collect());
        let names: Vec<Vec<&str>> = names.collect();
        let topics: Vec<_> =
            found.iter().zip(&names).map(|((regex, _), names)| (*regex, &**names)).collect();
        let resolved = ResolvedExpressions { image_offset, started, topics: &topics };
        self.call(|it, env| it.resolved(&group, Some(&resolved), env));
    }

    fn change_topic(&mut self, selector: u8) {
        let name = TOPIC_NAMES[usize::from(selector) % TOPIC_NAMES.len()];
        let mut delta = ImageDelta::new(self.image.offset() + 1);
        match self.image.topic_by_name(name).map(|topic| (topic.id(), topic.partition_count())) {
            None => {
                self.last_topic_id += 1;
                let id = TopicId::from_u128(self.last_topic_id);
                delta.create_topic(id, name);
                delta.add_partition(id, 0, &[1]).add_partition(id, 1, &[1]);
            }
            Some((id, 4..)) => {
                delta.delete_topic(id);
            }
            Some((id, count)) => {
                delta.add_partition(id, count, &[1]);
            }
        }
        let changes = self.image.apply(&delta).unwrap();
        self.call(|it, env| it.image_changed(&changes, env));
    }

    /// Loads the log into a new coordinator. The log may have lost uncommitted writes, and may
    /// contain writes that were never acknowledged.
    fn fail_over(&mut self, selector: u64) {
        self.close_coordinator();
        checker::check_log(&self.log);
        if selector % 2 == 0 && self.in_flight.is_some() {
            let records = self.in_flight.iter().flat_map(GroupWrite::records);
            self.log.extend(records.map(|(key, value)| (key.into(), value.map(Into::into))));
            self.uncommitted_end_offsets.push(self.log.len());
        }
        self.uncommitted_end_offsets.insert(0, self.high_watermark);
        self.log.truncate(
            self.uncommitted_end_offsets
                [(selector >> 1) as usize % self.uncommitted_end_offsets.len()],
        );
        self.uncommitted_end_offsets.clear();
        self.high_watermark = self.log.len();
        (self.in_flight, self.writes_pending_since) = (None, None);
        let mut kept: Vec<&Record> = self.log.iter().collect();
        if selector > 0 {
            kept = compacted(&self.log, selector, false);
        }
        if self.fault == Fault::PartialLoad {
            kept.truncate(kept.len() * 3 / 4);
        }
        self.coordinator = replayed(&self.config, kept);
        self.log_replay = replayed(&self.config, &self.log);
        let live = groups(&mut self.coordinator, &self.image);
        let log_replay = groups(&mut self.log_replay, &self.image);
        compare(&live, &log_replay, &BTreeSet::new(), "its whole log");
        assert_eq!(
            offsets(&mut self.coordinator),
            offsets(&mut self.log_replay),
            "GN-3, GM-5: a load"
        );
        let mut without_tombstones = replayed(&self.config, compacted(&self.log, selector, true));
        compare(
            &groups(&mut without_tombstones, &self.image),
            &log_replay,
            &BTreeSet::new(),
            "its log without old tombstones",
        );
        self.maybe_unpersisted.clear();
        // A consumer that has lost a response may lose another in this failover, and be fenced.
        for client in self.clients.iter_mut().filter(|client| client.sends_full_heartbeat) {
            client.is_zombie |= client.rebalance_protocol == RebalanceProtocol::Consumer;
        }
        self.call(|it, env| it.loaded_at(0, 0, env));
    }

    fn close_coordinator(&mut self) {
        let env = &mut GroupEnv {
            now: Monotonic::from_millis(self.now),
            time: Timestamp::from_millis(self.now.saturating_add(self.clock_skew_ms)),
            image: &self.image,
            random: &mut SeededRandom::new(0),
        };
        self.coordinator.close(env);
        let mut responses = Vec::new();
        while let Some(effect) = self.coordinator.poll() {
            if let GroupOutput::Respond { request, response } = effect {
                responses.push((request.0, response));
            }
        }
        for (request, response) in responses {
            let client = self.sent_requests.remove(&request).expect("GM-11: exactly one response");
            if self.clients[client].in_flight_request == Some(request) {
                self.clients[client].in_flight_request = None;
                self.handle_response(client, response, &BTreeMap::new());
            }
        }
        assert!(self.sent_requests.is_empty(), "GM-11: {:?} after close", self.sent_requests);
    }

    /// A client leaves permanently.
    pub(crate) fn leave_permanently(&mut self, client_index: usize) {
        self.leave(client_index);
        self.clients[client_index].has_left_permanently = true;
    }

    /// A client shuts down cleanly, and restarts with another protocol.
    pub(crate) fn restart_with_protocol(
        &mut self,
        client_index: usize,
        rebalance_protocol: RebalanceProtocol,
    ) {
        self.leave(client_index);
        self.clients[client_index].rebalance_protocol = rebalance_protocol;
    }

    /// Whether the client is a member of a consumer group, including uncommitted state.
    pub(crate) fn has_member(&mut self, client_index: usize) -> bool {
        let members = self.coordinator.inspect().consumer_members(group_of(client_index));
        members.iter().any(|it| *it.member_id == *self.clients[client_index].member_id)
    }

    /// Sends the client's next request, then appends and commits all pending writes.
    pub(crate) fn send_and_flush(&mut self, client_index: usize) {
        self.send_next_request(client_index);
        self.commit_all_writes();
    }
}
