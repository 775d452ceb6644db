//! Simulates clients, a coordinator, and a log that may delay or reject writes, be compacted, or
//! fail over to another broker.
//!
//! The parent module defines the invariant labels GS-n.

mod cluster;
mod load;
mod requests;

use super::checker::{self, Groups, clear_unpersisted_state, deadlines, groups, without_timers};
use super::client::Client;
use crate::WALL_CLOCK_LEAD_MS;
use crate::late_writes::WriteHistory;
use crate::mixed_protocols::Record;
use crate::outage::{self, Outage};
use kafka_coordination::group::assignor::AssignorError;
use kafka_coordination::group::streams::assignor::{
    StickyTaskAssignor, TaskAssignment, TaskAssignor, TaskGroupSpec,
};
use kafka_coordination::group::streams::{
    DescriptionEpochs, DescriptionEvent, StreamsConfig, StreamsGroupState, StreamsSettings,
    TaskRole,
};
use kafka_coordination::group::{
    GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupResponse, GroupWrite, MemberState,
};
use kafka_coordination::group_record::{StreamsGroupRecord, StreamsRecordValue};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::{ErrorCode, Monotonic, RequestId, SeededRandom, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A bug that is injected on purpose, and that the checker must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    None,
    /// A member acknowledges a revocation and keeps running the tasks.
    KeepsRunning,
    /// Each thread reports a different process id, even if threads share a process.
    IgnoresProcesses,
    /// As in Kafka, a response has the tasks only if its own request has changed them.
    SendsTasksOnce,
    /// Another broker serves the groups before it has read the log to its end.
    PartialLoad,
    /// A failed write is reported as appended.
    KeepsFailedWrite,
    /// The assignor leaves the standbys out.
    NoStandbys,
    /// The coordinator is configured without the topology description plugin.
    NoPlugin,
}

/// An operation. Indexes are taken modulo the number of items.
#[derive(Clone, Copy, Debug)]
pub(super) enum Op {
    /// A client sends a heartbeat, unless it waits for a response.
    Heartbeat(u8),
    /// A client revokes its unassigned tasks and sends a heartbeat. All pending writes are
    /// committed.
    HeartbeatAndFlush(u8),
    /// Time passes, topics are created, and each client does a `HeartbeatAndFlush`. The bits select
    /// the clients whose responses are lost.
    HeartbeatRound(u8),
    /// The response that a client waits for is lost.
    LoseResponse(u8),
    /// A client crashes and restarts, maybe in another process.
    Restart(u8, Option<u8>),
    /// A client leaves; temporarily if it is static and the flag is set.
    Leave(u8, bool),
    /// All clients of a group leave.
    StopGroup(u8),
    CommitOffset(u8),
    /// A request that the coordinator must reject.
    InvalidRequest(u8, u8),
    /// Time passes, and each timer fires when it is due.
    AdvanceClock(u16),
    /// The broker's wall clock jumps.
    SkewWallClock(i16),
    /// The write in flight succeeds.
    WriteSucceeds,
    /// The write in flight fails.
    WriteFails(u8),
    AdvanceHighWatermark,
    /// The internal topics that responses have asked for are created.
    CreateTopics,
    /// A topic is created, gets another partition, or is deleted.
    ChangeTopic(u8),
    /// A group's `streams.num.standby.replicas` is set.
    SetStandbyReplicas(u8, u8),
    /// Sets the topology description epochs of a group, or of both. The second value has them as
    /// digits in base 3.
    SetDescriptionEpoch(u8, u8),
    /// Another broker loads the log. The value selects where the log is truncated, and the records
    /// that compaction has removed.
    Failover(u64),
    /// Like `Failover`, but the new coordinator has replayed only half of the log.
    BeginLoad(u64),
    DeleteGroup(u8),
    /// A classic member joins, which converts an empty streams group to a classic group.
    ClassicJoin(u8),
    ExpireOffsets,
    /// All clients send heartbeats, without faults, until the groups are stable.
    Converge,
}

/// The time between two steps of a process, in the second group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gap {
    Replaying,
    WriteInFlight,
    WriteAppended,
    /// A member has tasks to revoke.
    Unrevoked,
    /// The group waits for its internal topics.
    NotReady,
}

const GROUPS: [&str; 2] = ["a", "b"];
/// The group, the instance id and the first process of each client.
pub(super) const CLIENTS: [(&str, Option<&str>, u8); 7] = [
    ("a", Some("i0"), 0),
    ("a", None, 0),
    ("a", Some("i1"), 1),
    ("a", None, 1),
    ("a", None, 2),
    ("b", Some("i0"), 0),
    ("b", None, 1),
];
const SESSION_TIMEOUT_MS: i32 = 12_000;
const STANDBYS_MAX: usize = 2;

/// The kind of a coordinator call, which selects the invariants to check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CallKind {
    Heartbeat,
    WriteDescriptionEpochs,
    /// A failed write or a load, after which the groups may be in an earlier state.
    RollbackOrLoad,
    Other,
}

#[derive(Debug)]
struct WithoutStandbys;

impl TaskAssignor for WithoutStandbys {
    fn name(&self) -> &'static str {
        "faulty"
    }

    fn assign(&self, group: &TaskGroupSpec<'_>) -> Result<TaskAssignment, AssignorError> {
        StickyTaskAssignor.assign(&TaskGroupSpec::new(group.subtopologies, group.members))
    }
}

#[derive(Clone)]
pub(super) struct Simulation {
    config: GroupConfig,
    fault: Fault,
    coordinator: GroupCoordinator,
    /// During a load, the records that are left to replay.
    unread: Option<Vec<Record>>,
    /// The groups after the last call.
    current_groups: Groups,
    image: ClusterImage,
    topics_to_create: BTreeMap<String, i32>,
    standbys: [usize; GROUPS.len()],
    now: i64,
    clock_skew_ms: i64,
    /// The groups may have reached the maximum epoch.
    is_near_max_epoch: bool,
    log: Vec<Record>,
    /// The end offsets of the writes that are not committed yet.
    uncommitted_end_offsets: Vec<usize>,
    high_watermark: usize,
    /// Coordinators that replayed the whole log and its committed part, each with its groups.
    log_replay: (GroupCoordinator, Groups),
    committed_replay: (GroupCoordinator, Groups),
    in_flight: Option<GroupWrite>,
    writes: WriteHistory,
    clients: Vec<Client>,
    /// The last value used for a request id or member id.
    last_id: u64,
    /// The requests without a response.
    open_requests: BTreeSet<u64>,
    rebalance_deadlines: checker::RebalanceDeadlines,
    /// All outputs of the coordinator, if recording is enabled.
    pub(super) recorded_outputs: Option<Vec<String>>,
}

impl Simulation {
    pub(super) fn new(fault: Fault, batch_max_bytes: usize, hash_seed: u64) -> Self {
        let mut streams = StreamsConfig::default()
            .with_session_timeout_ms(SESSION_TIMEOUT_MS, (1_000, 60_000))
            .with_assignment_interval_ms(100, (0, 15_000))
            .with_initial_rebalance_delay_ms(500)
            .with_standby_replicas(1, STANDBYS_MAX as i32)
            .with_description_plugin(fault != Fault::NoPlugin);
        if fault == Fault::NoStandbys {
            streams = streams.with_assignors(vec![Arc::new(WithoutStandbys)]);
        }
        let config = GroupConfig::default()
            .with_hash_seed(hash_seed)
            .with_batch_max_bytes(batch_max_bytes)
            .with_offsets_retention_ms(20_000)
            .with_streams_groups(streams);
        let empty = || (GroupCoordinator::new(config.clone()), Groups::new());
        let clients = (0..).zip(CLIENTS).map(|(index, (group_id, instance_id, process))| {
            let mut client = Client { index, group_id, instance_id, ..Client::default() };
            client.restart(index as u64 + 1, process);
            client
        });
        let mut simulation = Self {
            coordinator: empty().0,
            log_replay: empty(),
            committed_replay: empty(),
            config,
            fault,
            unread: None,
            current_groups: Groups::new(),
            image: ClusterImage::new(),
            topics_to_create: BTreeMap::new(),
            standbys: [1; GROUPS.len()],
            now: 1_000_000,
            clock_skew_ms: WALL_CLOCK_LEAD_MS,
            is_near_max_epoch: false,
            log: Vec::new(),
            uncommitted_end_offsets: Vec::new(),
            high_watermark: 0,
            in_flight: None,
            writes: WriteHistory::default(),
            clients: clients.collect(),
            last_id: CLIENTS.len() as u64,
            open_requests: BTreeSet::new(),
            rebalance_deadlines: BTreeSet::new(),
            recorded_outputs: None,
        };
        simulation.call(CallKind::RollbackOrLoad, |it, env| it.loaded_at(0, 0, env));
        simulation.create_sources(3);
        simulation
    }

    /// Continues with empty groups at this epoch, and a clock that is about to overflow.
    pub(super) fn begin_near_overflow(&mut self, epoch: i32) {
        for group in 0..GROUPS.len() as u8 {
            self.apply_op(Op::HeartbeatAndFlush(group * 5));
            self.apply_op(Op::StopGroup(group));
        }
        for (key, value) in &mut self.log {
            let mut record = StreamsGroupRecord::decode(key, value.as_deref()).unwrap();
            match &mut record.value {
                StreamsRecordValue::Metadata(Some(it)) => it.epoch = epoch,
                StreamsRecordValue::TargetAssignmentMetadata(Some(it)) => it.epoch = epoch,
                _ => continue,
            }
            record.encode_value(value.insert(Vec::new()));
        }
        (self.is_near_max_epoch, self.clock_skew_ms) = (true, i64::MAX - self.now - 20_000);
        self.fail_over(0);
        (0..CLIENTS.len()).for_each(|client| self.restart(client, None));
    }

    pub(super) fn apply_op(&mut self, operation: Op) {
        let client = |index: u8| usize::from(index) % CLIENTS.len();
        let group = |index: u8| usize::from(index) % GROUPS.len();
        match operation {
            Op::Heartbeat(index) => self.heartbeat(client(index)),
            Op::HeartbeatAndFlush(index) => self.send_and_flush(client(index), false),
            Op::HeartbeatRound(lost_response_mask) => self.heartbeat_round(600, lost_response_mask),
            Op::LoseResponse(index) => self.clients[client(index)].on_failure(),
            Op::Restart(index, process) => self.restart(client(index), process),
            Op::Leave(index, is_temporary) => self.leave(client(index), is_temporary),
            Op::StopGroup(index) => {
                let clients =
                    (0..CLIENTS.len()).filter(|&it| CLIENTS[it].0 == GROUPS[group(index)]);
                clients.for_each(|client| self.leave(client, false));
                self.commit_all_writes();
            }
            Op::CommitOffset(index) => self.commit_offset(client(index)),
            Op::InvalidRequest(index, kind) => self.send_invalid(client(index), kind),
            Op::AdvanceClock(ms) => self.advance_clock(ms.into()),
            Op::SkewWallClock(ms) => {
                // Repeated steps at one monotonic time would be named as a stopped clock.
                self.advance_clock(1);
                self.clock_skew_ms = self.clock_skew_ms.saturating_add(ms.into());
            }
            Op::WriteSucceeds => self.complete_append(Ok(())),
            Op::WriteFails(code) => {
                let codes = [ErrorCode::NotEnoughReplicas, ErrorCode::MessageTooLarge];
                self.complete_append(Err(codes[usize::from(code % 8 == 0)]));
            }
            Op::AdvanceHighWatermark => self.commit_oldest_write(),
            Op::CreateTopics => self.create_internal_topics(),
            Op::ChangeTopic(selector) => self.change_topic(selector),
            Op::SetStandbyReplicas(index, replicas) => {
                self.standbys[group(index)] = usize::from(replicas) % (STANDBYS_MAX + 1);
                self.configure_standbys();
            }
            Op::SetDescriptionEpoch(index, digits) => {
                let digit = |place| i32::from(digits / 3_u8.pow(place) % 3);
                let groups = [(group(index), 0), (1 - group(index), 2)].map(|(group, place)| {
                    let (stored, failed) = (digit(place) - 2, digit(place + 1) - 1);
                    (GROUPS[group], DescriptionEpochs { stored, failed })
                });
                let groups = &groups[..=usize::from(index / 128)];
                self.call(CallKind::WriteDescriptionEpochs, |it, env| {
                    it.write_description_epochs(0, groups, env);
                });
                for &(id, epochs) in groups {
                    let stored =
                        self.current_groups.get(id).map(|it| it.description.topology_epochs);
                    assert!(stored.is_none_or(|it| it.description == epochs), "GS-11: {stored:?}");
                }
            }
            Op::Failover(selector) => self.fail_over(selector),
            Op::BeginLoad(selector) => self.begin_load(selector),
            Op::DeleteGroup(index) => {
                let request = self.request_id();
                self.call(CallKind::Other, |it, env| {
                    it.delete_groups(request, &[GROUPS[group(index)]], env);
                });
            }
            Op::ClassicJoin(index) => self.join_classic(GROUPS[group(index)]),
            // A load has no timer for the expiration.
            Op::ExpireOffsets if self.unread.is_some() => {}
            Op::ExpireOffsets => _ = self.call(CallKind::Other, |it, env| it.inspect().sweep(env)),
            Op::Converge => self.converge(),
        }
    }

    /// The gap that the coordinator is in. Of several, it is the first in the order of the variants.
    pub(super) fn gap(&self) -> Option<Gap> {
        let group = self.current_groups.get(GROUPS[1]);
        let mut members = group.into_iter().flat_map(|group| &group.members);
        let state = group.map(|group| group.description.state);
        let gaps = [
            (self.unread.is_some(), Gap::Replaying),
            (self.in_flight.is_some(), Gap::WriteInFlight),
            (self.high_watermark < self.log.len(), Gap::WriteAppended),
            (members.any(|it| it.tasks.state == MemberState::Unrevoked), Gap::Unrevoked),
            (state == Some(StreamsGroupState::NotReady), Gap::NotReady),
        ];
        gaps.into_iter().find_map(|(is_in, gap)| is_in.then_some(gap))
    }

    const fn wall_time(&self) -> Timestamp {
        Timestamp::from_millis(self.now.saturating_add(self.clock_skew_ms))
    }

    pub(super) fn survive(&self, outage: &Outage) {
        let (clocks, log) = ((self.now, self.wall_time()), self.log.iter().map(Some));
        outage::Host::new(&self.coordinator, &self.image, clocks, self.in_flight.as_ref(), log)
            .survive(outage);
    }

    fn request_id(&mut self) -> RequestId {
        self.last_id += 1;
        self.open_requests.insert(self.last_id);
        RequestId(self.last_id)
    }

    /// Calls the coordinator and executes its outputs. Returns the responses.
    fn execute(
        &mut self,
        call: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>),
    ) -> Vec<(u64, GroupResponse)> {
        let env = &mut GroupEnv {
            now: Monotonic::from_millis(self.now),
            time: self.wall_time(),
            image: &self.image,
            random: &mut SeededRandom::new(self.last_id),
        };
        call(&mut self.coordinator, env);
        let mut responses = Vec::new();
        while let Some(output) = self.coordinator.poll() {
            if let Some(recorded_outputs) = &mut self.recorded_outputs {
                recorded_outputs.push(format!("{output:?}"));
            }
            match output {
                GroupOutput::Append(write) => {
                    self.writes.push(&write);
                    assert!(self.in_flight.replace(write).is_none());
                }
                GroupOutput::Respond { request, response } => {
                    assert!(self.open_requests.remove(&request.0), "one response to each request");
                    responses.push((request.0, response));
                }
                other => panic!("{other:?}"),
            }
        }
        responses
    }

    /// Like `execute`, but also checks the invariants and delivers the responses to the clients.
    fn call(
        &mut self,
        kind: CallKind,
        call: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>),
    ) -> Vec<(u64, GroupResponse)> {
        let responses = self.execute(call);
        if self.unread.is_some() {
            assert!(self.in_flight.is_none() && self.open_requests.is_empty(), "GS-6: a load");
            for (request, response) in &responses {
                self.deliver(*request, response);
            }
            return responses;
        }
        let before = std::mem::replace(&mut self.current_groups, groups(&mut self.coordinator));
        if kind != CallKind::RollbackOrLoad {
            checker::check_transition(
                &before,
                &self.current_groups,
                kind == CallKind::WriteDescriptionEpochs,
            );
            self.check_new_targets(&before, kind);
        }
        self.check_description_events(&before);
        self.check_log(kind);
        self.current_groups.values().for_each(checker::check_state);
        checker::check_client_fields(&self.current_groups, self.now, &mut self.rebalance_deadlines);
        let next_deadline = self.coordinator.next_deadline();
        assert!(
            deadlines(&self.current_groups)
                .all(|it| next_deadline.is_some_and(|next_deadline| next_deadline <= it)),
            "GS-8"
        );
        for (request, response) in &responses {
            self.deliver(*request, response);
        }
        self.check_running_tasks();
        responses
    }

    /// GS-10: each new target assignment is valid. When the initial rebalance delay ends, the
    /// assignment uses the topics and configs that the last heartbeat saw, so any task and standby
    /// counts are accepted then.
    fn check_new_targets(&self, before: &Groups, kind: CallKind) {
        for (id, standbys) in GROUPS.into_iter().zip(self.standbys) {
            let Some(group) = self.current_groups.get(id).map(|it| &it.description) else {
                continue;
            };
            let previous = before.get(id).map_or(1, |it| it.description.assignment_epoch);
            if group.members.is_empty() || group.assignment_epoch == previous {
                continue;
            }
            let is_valid = if kind == CallKind::Heartbeat {
                checker::is_valid_target_assignment(
                    group,
                    self.task_count_if_ready(id).unwrap_or(0),
                    standbys,
                )
            } else {
                let active = group.members.iter().map(|it| it.target.active.len()).sum::<usize>();
                (0..=STANDBYS_MAX)
                    .any(|it| checker::is_valid_target_assignment(group, active as i32 / 2, it))
            };
            assert!(is_valid, "GS-10: {group:?}");
        }
    }

    /// GS-11: each change of the topology epochs emits an event.
    fn check_description_events(&mut self, before: &Groups) {
        let events = std::iter::from_fn(|| self.coordinator.poll_description_event());
        let events: Vec<_> = events.collect();
        for id in GROUPS {
            let epochs = |groups: &Groups| groups.get(id).map(|it| it.description.topology_epochs);
            let has_event = events.contains(&DescriptionEvent::Changed { group_id: id.into() });
            let is_reported = has_event || epochs(before) == epochs(&self.current_groups);
            assert!(is_reported || self.fault == Fault::NoPlugin, "GS-11: no event for {id}");
        }
    }

    /// GS-5, GS-6: groups equal the replay of the log, also after a failed write.
    fn check_log(&mut self, kind: CallKind) {
        if self.in_flight.is_none() {
            let invariant = if kind == CallKind::RollbackOrLoad { "GS-5, GS-6" } else { "GS-5" };
            assert_eq!(
                without_timers(self.current_groups.clone()),
                self.log_replay.1,
                "{invariant}"
            );
            return;
        }
        for id in GROUPS {
            let mut described = self.coordinator.describe_streams_group(id).ok();
            described.iter_mut().for_each(clear_unpersisted_state);
            let committed = self.committed_replay.1.get(id).map(|it| &it.description);
            assert_eq!(described.as_ref(), committed, "GS-5: the committed view");
            let epochs = self.coordinator.committed_topology_epochs(id);
            assert_eq!(epochs, committed.map(|it| it.topology_epochs), "GS-5");
        }
    }

    /// GS-13: after full compaction, only current members have assignment records.
    fn check_member_records(&self) {
        let latest: BTreeMap<_, _> = self.log.iter().map(|(key, value)| (key, value)).collect();
        for (key, value) in latest.into_iter().filter(|(_, value)| value.is_some()) {
            if let Ok(StreamsGroupRecord { group_id, value }) =
                StreamsGroupRecord::decode(key, value.as_deref())
                && let StreamsRecordValue::TargetAssignmentMember(id, _)
                | StreamsRecordValue::CurrentMemberAssignment(id, _) = value
            {
                assert!(self.coordinator.has_streams_member(group_id, id), "GS-13: {id}");
            }
        }
    }

    /// GS-1: no client runs an active task that its member does not own. Removed members are
    /// skipped, because their clients cannot know that they have to stop.
    fn check_running_tasks(&self) {
        for client in &self.clients {
            if let Some(member) = self.current_tasks(client) {
                let mut running = client.running.active.iter();
                let is_held = running.all(|task| member.holds(TaskRole::Active, task));
                assert!(is_held, "GS-1: {client:?} {member:?}");
            }
        }
    }

    fn advance_clock(&mut self, ms: i64) {
        let end_ms = self.now + ms;
        while let Some(due) = self.coordinator.next_deadline().filter(|it| it.as_millis() <= end_ms)
        {
            self.now = self.now.max(due.as_millis());
            self.call(CallKind::Other, GroupCoordinator::handle_timeout);
        }
        self.now = end_ms;
    }

    fn complete_append(&mut self, result: Result<(), ErrorCode>) {
        let Some(write) = self.in_flight.take() else { return };
        let start = self.log.len();
        if result.is_ok() {
            let records = write.records().map(|(key, value)| (key.into(), value.map(Into::into)));
            self.log.extend(records);
            self.uncommitted_end_offsets.push(self.log.len());
            replay(&mut self.log_replay, &self.log[start..]);
        }
        let kind = if result.is_ok() { CallKind::Other } else { CallKind::RollbackOrLoad };
        let result = if self.fault == Fault::KeepsFailedWrite { Ok(()) } else { result };
        let late = self.writes.earlier_ids();
        self.call(kind, |it, env| {
            for id in late {
                it.appended(id, Err(ErrorCode::NotLeaderOrFollower), env);
            }
            it.appended(write.id(), result.map(|()| start as i64), env);
        });
    }

    /// Commits the oldest appended write.
    fn commit_oldest_write(&mut self) {
        if !self.uncommitted_end_offsets.is_empty() {
            let end = self.uncommitted_end_offsets.remove(0);
            replay(&mut self.committed_replay, &self.log[self.high_watermark..end]);
            self.high_watermark = end;
            self.call(CallKind::Other, |it, env| it.committed(end as i64, env));
        }
    }

    fn commit_all_writes(&mut self) {
        while self.in_flight.is_some() || !self.uncommitted_end_offsets.is_empty() {
            self.complete_append(Ok(()));
            self.commit_oldest_write();
        }
    }

    fn configure_standbys(&mut self) {
        for (id, replicas) in GROUPS.into_iter().zip(self.standbys) {
            let mut settings = StreamsSettings::default();
            settings.standby_replicas = Some(replicas as i32);
            self.coordinator.configure_streams(id, settings);
        }
    }
}

fn replay((coordinator, replayed): &mut (GroupCoordinator, Groups), records: &[Record]) {
    for (key, value) in records {
        coordinator.replay(key, value.as_deref()).expect("the coordinator wrote it");
    }
    *replayed = groups(coordinator);
}
