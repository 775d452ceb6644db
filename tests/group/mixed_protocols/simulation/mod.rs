//! Simulates clients, a coordinator, and a log that may delay or reject writes, be compacted, or
//! fail over to another broker.
//!
//! The parent module defines the invariant labels GN-n and GM-n.

mod checks;
mod convergence;
mod gap;
mod log;
mod metadata;
mod offsets;
mod requests;
mod responses;

use crate::WALL_CLOCK_LEAD_MS;
use crate::late_writes::WriteHistory;
use crate::mixed_protocols::checker;
use crate::mixed_protocols::client::{Client, RebalanceProtocol, SUBSCRIPTIONS};
use crate::mixed_protocols::plain_offsets::PlainOffsets;
use crate::mixed_protocols::snapshot::{Snapshot, groups};
use crate::outage::{self, Outage};
use kafka_coordination::group::{
    GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupResponse, GroupWrite,
    GroupWriteKind, MigrationPolicy,
};
use kafka_coordination::group_record::{
    ConsumerGroupMetadataValue, ConsumerGroupTargetAssignmentMetadataValue, GroupRecord,
};
use kafka_coordination::metadata::{ClusterImage, MetadataImage};
use kafka_coordination::topic_hash::RegexRefresh;
use kafka_coordination::{ErrorCode, Monotonic, RequestId, SeededRandom, Timestamp, TopicId};
use log::{Entry, Load};
use metadata::Resolution;
use offsets::DeletedTopic;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

pub(crate) use gap::Gap;

/// A bug that is injected on purpose, and that the checker must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    None,
    /// A member acknowledges a revocation and keeps consuming, as if its partitions were reassigned
    /// too early.
    KeepsConsuming,
    /// A classic member keeps the partitions that its new assignment lacks.
    IgnoresRevocation,
    /// A failed write is reported as appended.
    KeepsFailedWrite,
    /// A member is fenced although only responses were lost.
    FencesAfterLostResponse,
    /// Another broker serves the groups before it has read the log to its end.
    PartialLoad,
    /// A host that stores the last value of each key keeps no tombstone at all.
    DropsDowngradeTombstone,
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
    /// An administrator removes a client's member.
    RemoveMember(u8),
    /// A client commits offsets, in a transaction or not.
    CommitOffset(u8, bool),
    /// A client that is no member commits an offset for a group, in a transaction or not.
    CommitWithoutMember(u8, bool),
    /// The transaction commits or aborts.
    EndTransaction(bool),
    /// An administrator deletes an offset of a group.
    DeleteOffset(u8),
    /// A client fetches the offsets of a group, and describes the group.
    Read(u8),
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
    /// The high watermark advances by one write.
    CommitOldestWrite,
    /// All pending writes are appended and committed.
    Flush,
    /// The host makes reports that are late, early or repeated.
    RepeatReports,
    /// The resolution of regexes succeeds or fails.
    ResolveRegexes(bool),
    /// The result of a resolution that a previous coordinator has requested arrives for a group.
    ResolveLate(u8, bool),
    /// The host sets or removes the config overrides of all groups.
    Configure(bool),
    /// A topic is deleted, if it exists.
    DeleteTopic(u8),
    /// A topic is created, gets another partition, or is deleted.
    ChangeTopic(u8),
    /// Another broker loads the log. The value selects the records that compaction has removed; 0
    /// removes none.
    Failover(u64),
    /// Like `Failover`, but unless the log has transactions, the host has kept only the last value
    /// of each key. The value also selects the order of the keys.
    LoadTable(u64),
    /// Like `Failover`, but the new coordinator has replayed nothing yet.
    BeginLoad(u64),
    /// The load replays this percentage of the remaining records.
    ContinueLoad(u8),
    /// The load replays the remaining records, and calls `loaded_at`.
    EndReplay,
    DeleteGroup(u8),
    ExpireOffsets,
    /// Like `ExpireOffsets`, after the retention of all offsets.
    ExpireOldOffsets,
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
const SESSION_TIMEOUT_MS: i32 = 12_000;
const COMMIT_TIMEOUT_MS: i64 = 5_000;

const fn group_of(client: usize) -> &'static str {
    GROUPS[(client > 4) as usize]
}

/// Returns the `group.instance.id` of a client. The first group has two static clients, and the
/// second has one.
fn instance_of(client: usize) -> Option<&'static str> {
    [Some("i0"), Some("i1"), None, None, None, Some("i0"), None][client]
}

const fn classic_session_timeout_ms(client: usize) -> i32 {
    SESSION_TIMEOUT_MS - 1 - client as i32
}

#[derive(Clone)]
pub(crate) struct Simulation {
    config: GroupConfig,
    policy: MigrationPolicy,
    fault: Fault,
    coordinator: GroupCoordinator,
    /// The groups after the last call that checked them.
    groups: Rc<BTreeMap<String, Snapshot>>,
    load: Option<Load>,
    has_overrides: bool,
    has_small_batches: bool,
    image: ClusterImage,
    last_topic_id: u128,
    now: i64,
    clock_skew_ms: i64,
    log: Vec<Entry>,
    /// The length of the log when the groups were last compared with it.
    compared_log_end: usize,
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
    /// The number of the call that reported the last append, if that append failed.
    last_rollback: Option<u64>,
    pub(crate) call_count: u64,
    /// Classic groups whose last record may differ from their live state.
    maybe_unpersisted: BTreeSet<String>,
    /// Whether a group may exist only because of offsets, so that it has no record of its own.
    may_have_simple_groups: bool,
    plain_offsets: PlainOffsets,
    /// The topic id of each commit, by topic name and offset.
    committed_topic_ids: BTreeMap<(Box<str>, i64), TopicId>,
    deleted_topics: Vec<DeletedTopic>,
    regex_resolutions: VecDeque<Resolution>,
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
    /// All responses and appended records, if recording is enabled.
    pub(crate) recorded_outputs: Option<Vec<String>>,
}

impl Simulation {
    pub(crate) fn new(
        fault: Fault,
        policy: MigrationPolicy,
        active_groups: &'static [&'static str],
        hash_seed: u64,
    ) -> Self {
        // The periodic refresh writes although nothing has changed, and would hide a missed one. A
        // day is longer than a run with its steps of the wall clock. `aging` tests that refresh.
        let regex_refresh = RegexRefresh::default().with_interval_ms(86_400_000).unwrap();
        let config = GroupConfig::default()
            .with_hash_seed(hash_seed)
            .with_consumer_expression_refresh(regex_refresh)
            .with_initial_rebalance_delay_ms(500)
            .with_consumer_migration_policy(policy)
            .with_consumer_session_timeout_ms(SESSION_TIMEOUT_MS, (1_000, 60_000))
            .with_consumer_assignment_interval_ms(100, (0, 15_000));
        let mut simulation = Self {
            coordinator: GroupCoordinator::new(config.clone()),
            log_replay: GroupCoordinator::new(config.clone()),
            groups: Rc::default(),
            load: None,
            has_overrides: false,
            has_small_batches: false,
            config,
            policy,
            fault,
            image: ClusterImage::new(),
            last_topic_id: 0,
            now: 1_000_000,
            clock_skew_ms: 0,
            log: Vec::new(),
            compared_log_end: 0,
            uncommitted_end_offsets: Vec::new(),
            high_watermark: 0,
            in_flight: None,
            writes: WriteHistory::default(),
            writes_pending_since: None,
            is_rolling_back: false,
            last_rollback: None,
            call_count: 0,
            maybe_unpersisted: BTreeSet::new(),
            may_have_simple_groups: false,
            plain_offsets: PlainOffsets::default(),
            committed_topic_ids: BTreeMap::new(),
            deleted_topics: Vec::new(),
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
            recorded_outputs: None,
        };
        simulation.call(|it, env| it.loaded_at(0, 0, env));
        for topic in 0..3 {
            simulation.change_topic(topic);
        }
        simulation
    }

    /// Restarts the coordinator with batches that are too small for a migration, and that few
    /// operations can share. The log still accepts larger ones.
    pub(crate) fn restart_with_small_batches(&mut self) {
        self.config = self.config.clone().with_batch_max_bytes(350);
        self.has_small_batches = true;
        self.fail_over(0);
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
                self.log.push((GroupWriteKind::Plain, (key, Some(value))));
            }
        }
        (self.now, self.high_watermark) = (now, self.log.len());
        self.fail_over(0);
    }

    fn with_env(&self, call: impl FnOnce(&mut GroupEnv<'_>)) {
        call(&mut GroupEnv {
            now: Monotonic::from_millis(self.now),
            time: self.wall_time(),
            image: &self.image,
            random: &mut SeededRandom::new(self.request_count),
        });
    }

    const fn wall_time(&self) -> Timestamp {
        Timestamp::from_millis(self.now.saturating_add(WALL_CLOCK_LEAD_MS + self.clock_skew_ms))
    }

    pub(crate) fn survive(&self, outage: &Outage) {
        let log = self.log.iter().map(|(kind, it)| (*kind == GroupWriteKind::Plain).then_some(it));
        let clocks = (self.now, self.wall_time());
        outage::Host::new(&self.coordinator, &self.image, clocks, self.in_flight.as_ref(), log)
            .survive(outage);
    }

    /// Calls the coordinator and executes its effects. Returns the responses.
    fn execute(
        &mut self,
        operation: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>),
    ) -> Vec<(RequestId, GroupResponse)> {
        self.call_count += 1;
        let env = &mut GroupEnv {
            now: Monotonic::from_millis(self.now),
            time: self.wall_time(),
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
                GroupOutput::Respond { request, response } => responses.push((request, response)),
                GroupOutput::ResolveRegexes { group_id, regexes, .. } => {
                    self.regex_resolutions.push_back(self.look_up(group_id, regexes));
                }
                other => panic!("{other:?}"),
            }
        }
        responses
    }

    /// Like `execute`, but also checks the resulting groups, and delivers the responses.
    fn call(&mut self, operation: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>)) {
        let waiting: Vec<_> =
            self.coordinator.inspect().waiting_responses().map(|it| it.0).collect();
        let responses = self.execute(operation);
        self.finish_call(responses, &waiting);
    }

    /// Like `call`, for a request that no rebalance holds up. Returns the response that the request
    /// has got, or will get if its write is committed.
    fn request(
        &mut self,
        request: RequestId,
        operation: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>),
    ) -> GroupResponse {
        let responses = self.execute(operation);
        let inspect = self.coordinator.inspect();
        let sent = responses.iter().map(|(request, response)| (*request, response));
        let found = sent.chain(inspect.waiting_responses()).find(|it| it.0 == request);
        let response = found.expect("GM-11: a response").1.clone();
        self.finish_call(responses, &[]);
        response
    }

    /// `waiting` has the requests whose responses were deferred before the call.
    fn finish_call(&mut self, responses: Vec<(RequestId, GroupResponse)>, waiting: &[RequestId]) {
        self.load.take_if(|load| load.is_reported && self.high_watermark == self.log.len());
        if self.load.is_some() {
            self.check_loading(&responses);
            return self.deliver(responses, waiting, &BTreeMap::new());
        }
        let after = Rc::new(groups(&mut self.coordinator, &self.image));
        let before = std::mem::replace(&mut self.groups, Rc::clone(&after));
        if self.is_rolling_back {
            self.check_rollback(&after);
        } else {
            checker::check_transition(&before, &after);
            self.check_migrations(&before, &after);
        }
        self.check(&before, &after);
        self.mark_zombies(&before, &after);
        for id in GROUPS {
            if let Some(Snapshot::Consumer(group, _)) = after.get(id)
                && !matches!(before.get(id), Some(Snapshot::Consumer(previous, _)) if previous.assignment_epoch == group.assignment_epoch)
            {
                self.assignment_offset.insert(id, Some(self.image.offset()));
            }
        }
        self.deliver(responses, waiting, &after);
        self.check_ownership();
    }

    pub(crate) fn apply_op(&mut self, op: Op) {
        let client = |client_index: u8| usize::from(client_index) % CLIENTS;
        let group = |index: u8| GROUPS[usize::from(index) % GROUPS.len()];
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
            Op::RollingRestart(index, rebalance_protocol, faults) => {
                self.rolling_restart(group(index), rebalance_protocol, faults)
            }
            Op::RemoveMember(client_index) => self.remove_member(client(client_index)),
            Op::Subscribe(client_index, to) => {
                let client = &mut self.clients[client(client_index)];
                client.subscription = usize::from(to) % SUBSCRIPTIONS.len();
                client.sends_full_heartbeat = true;
            }
            Op::CommitOffset(client_index, is_transactional) => {
                self.commit(client(client_index), is_transactional)
            }
            Op::CommitWithoutMember(index, is_transactional) => {
                self.commit_without_member(group(index), is_transactional)
            }
            Op::EndTransaction(is_committed) => self.end_transaction(is_committed),
            Op::DeleteOffset(index) => self.delete_offset(group(index)),
            Op::Read(index) => self.read(group(index)),
            Op::InvalidRequest(client_index, kind) => {
                self.invalid_request(client(client_index), kind)
            }
            Op::AdvanceClock(ms) => self.advance(ms.into()),
            Op::SkewWallClock(ms) => {
                // Repeated steps at one monotonic time are what a stopped monotonic clock looks like,
                // and the coordinator rightly warns of that.
                self.advance(1);
                self.clock_skew_ms = i64::from(ms) * 100;
            }
            Op::WriteSucceeds => self.complete_write(None),
            Op::WriteFails(code) => {
                let codes = [ErrorCode::NotEnoughReplicas, ErrorCode::MessageTooLarge];
                self.complete_write(Some(codes[usize::from(code) % 2]));
            }
            Op::AdvanceHighWatermark => self.replicate(self.log.len()),
            Op::CommitOldestWrite => {
                self.replicate(*self.uncommitted_end_offsets.first().unwrap_or(&self.log.len()))
            }
            Op::Flush => self.commit_all_writes(),
            Op::RepeatReports => self.repeat_reports(),
            Op::ResolveRegexes(succeeds) => self.resolve_regexes(succeeds),
            Op::ResolveLate(index, succeeds) => self.resolve_late(group(index), succeeds),
            Op::Configure(has_overrides) => {
                self.has_overrides = has_overrides;
                self.configure();
            }
            Op::DeleteTopic(topic) => self.delete_topic(topic),
            Op::ChangeTopic(topic) => self.change_topic(topic),
            Op::Failover(selector) => self.fail_over(selector),
            Op::LoadTable(selector) => self.load_table(selector),
            Op::BeginLoad(selector) => self.begin_load(selector),
            Op::ContinueLoad(percent) => self.continue_load(percent),
            Op::EndReplay => self.end_replay(),
            Op::DeleteGroup(index) => self.delete_group(group(index)),
            Op::ExpireOffsets => self.expire_offsets(),
            Op::ExpireOldOffsets => self.expire_old_offsets(),
            Op::Converge => self.stabilize(4),
        }
        self.check_offsets();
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
