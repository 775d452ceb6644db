//! Simulates clients of classic groups, a coordinator, and a log that may delay or reject writes,
//! or fail over to another broker.
//!
//! The invariant labels, GC-n, are defined in `src/group/classic/mod.rs`.

mod requests;

use crate::WALL_CLOCK_LEAD_MS;
use crate::classic::checker::Checker;
use crate::classic::snapshot::{CallSummary, Snapshot};
use crate::late_writes::WriteHistory;
use crate::outage::{self, Outage};
use bytes::Bytes;
use kafka_coordination::group::{
    ClassicGroupError, ClassicGroupState, GroupConfig, GroupCoordinator, GroupEnv, GroupOutput,
    GroupResponse, GroupWrite, Heartbeat, JoinAnswer,
};
use kafka_coordination::group_record::GroupRecord;
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::{ErrorCode, Monotonic, SeededRandom, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// A bug that is injected on purpose, and that the checker must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    None,
    /// Members are identified by their client ids.
    IdentifiesByClientId,
    /// The join phase completes before all members have joined.
    EarlyJoin,
    /// A follower's `SyncGroup` completes before the leader has sent the assignment.
    EarlySync,
    /// The timer of an old join phase ends the next one.
    StaleTimer,
    /// A static member stays although its session has expired.
    StaticMemberNeverExpires,
}

/// An operation. Indexes are taken modulo the number of items.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Op {
    /// A client sends its next request: `JoinGroup`, `SyncGroup` or `Heartbeat`.
    NextRequest(u8),
    /// A client retries before it has received the response.
    Retry(u8),
    /// A client restarts without its member id.
    Restart(u8),
    /// A client changes its supported protocols, starting with its next `JoinGroup`.
    ChangeProtocols(u8, u8),
    /// In a stable group, a client restarts with other protocols, and the write for its join fails.
    FailedRestart(u8, u8),
    Leave(u8),
    /// A request that no client should send.
    InvalidRequest(u8, u8),
    /// Time passes, and each timer fires when it is due. A negative value turns the clock back.
    AdvanceClock(i16),
    /// Time passes, and the timers fire late.
    FireTimersLate(u16),
    /// The write in flight succeeds.
    WriteSucceeds,
    /// The write in flight fails.
    WriteFails(u8),
    AdvanceHighWatermark,
    /// Another broker becomes the coordinator and loads the log.
    Failover,
    DeleteGroup(u8),
    ExpireOffsets,
    /// All clients send requests for several rounds, without faults.
    Converge,
}

const GROUPS: [&str; 2] = ["a", "b"];
const CLIENTS: usize = 8;
const INITIAL_DELAY_MS: i32 = 500;
const COMMIT_TIMEOUT_MS: i64 = 5_000;
const PROTOCOLS: [&[&str]; 5] = [&["x", "y"], &["y", "x"], &["y"], &["x", "y", "x"], &["x"]];

#[derive(Clone, Debug, Default)]
struct Client {
    member_id: String,
    generation: i32,
    /// The client's supported protocols, as an index into `PROTOCOLS`.
    protocols: usize,
    /// Set between `JoinGroup` and `SyncGroup`: all member ids for the leader, empty otherwise.
    members_to_assign: Option<Vec<String>>,
    has_synced: bool,
    in_flight_request: Option<u64>,
    /// How many `SyncGroup` and `JoinGroup` requests the client has sent.
    sync_count: u8,
    join_count: u8,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum RequestType {
    Join,
    Sync,
    Heartbeat,
    Other,
}

pub(crate) struct Simulation {
    config: GroupConfig,
    max_size: usize,
    fault: Fault,
    coordinator: GroupCoordinator,
    image: ClusterImage,
    pub(crate) now: i64,
    has_late_timers: bool,
    log: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    high_watermark: usize,
    in_flight: Option<GroupWrite>,
    writes: WriteHistory,
    /// The time since which writes have been pending.
    writes_pending_since: Option<i64>,
    /// Groups whose last record may differ from their live state.
    maybe_unpersisted: BTreeSet<String>,
    /// The number of failovers so far.
    failovers: u64,
    clients: Vec<Client>,
    pending_requests: BTreeMap<u64, (usize, RequestType)>,
    request_count: u64,
    rng_seed: u64,
    /// The client that first received each member id.
    member_id_owners: BTreeMap<String, usize>,
    /// The deadline of an earlier join phase, for `Fault::StaleTimer`.
    stale_deadline: Option<i64>,
    checker: Checker,
    /// All responses and appended records, by group.
    pub(crate) recorded_outputs: BTreeMap<&'static str, Vec<String>>,
}

const fn group_of(client: usize) -> &'static str {
    GROUPS[client % 2]
}

/// Returns the `group.instance.id` of a client. Two clients of each group are static.
fn instance_of(client: usize) -> Option<String> {
    (client >= CLIENTS / 2).then(|| format!("i{}", client / 2 % 2))
}

impl Simulation {
    pub(crate) fn new(fault: Fault, max_size: usize, hash_seed: u64) -> Self {
        let config = GroupConfig::default()
            .with_hash_seed(hash_seed)
            .with_initial_rebalance_delay_ms(INITIAL_DELAY_MS)
            .with_group_max_size(max_size)
            .with_pending_members_max(3);
        let mut simulation = Self {
            coordinator: GroupCoordinator::new(config.clone()),
            config,
            max_size,
            fault,
            image: ClusterImage::new(),
            now: 1_000_000,
            has_late_timers: false,
            log: Vec::new(),
            high_watermark: 0,
            in_flight: None,
            writes: WriteHistory::default(),
            writes_pending_since: None,
            maybe_unpersisted: BTreeSet::new(),
            failovers: 0,
            clients: vec![Client::default(); CLIENTS],
            pending_requests: BTreeMap::new(),
            request_count: 0,
            rng_seed: 0,
            member_id_owners: BTreeMap::new(),
            stale_deadline: None,
            checker: Checker::default(),
            recorded_outputs: BTreeMap::new(),
        };
        simulation.call(CallSummary::default(), |it, env| it.loaded_at(0, 0, env));
        simulation
    }

    const fn wall_time(&self) -> Timestamp {
        Timestamp::from_millis(self.now + WALL_CLOCK_LEAD_MS)
    }

    pub(crate) fn survive(&self, outage: &Outage) {
        let (clocks, log) = ((self.now, self.wall_time()), self.log.iter().map(Some));
        outage::Host::new(&self.coordinator, &self.image, clocks, self.in_flight.as_ref(), log)
            .survive(outage);
    }

    fn snapshots(&mut self) -> BTreeMap<String, Snapshot> {
        let groups = self.coordinator.inspect();
        groups.classic().map(|group| (group.group_id.to_owned(), Snapshot::of(&group))).collect()
    }

    /// Calls the coordinator, collects its effects, and checks the resulting groups. GC-19: a
    /// rejected request changes nothing.
    fn call(
        &mut self,
        mut call: CallSummary,
        invoke: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>),
    ) {
        let before = self.snapshots();
        (call.now, call.initial_delay_ms, call.has_late_timers) =
            (self.now, INITIAL_DELAY_MS.into(), self.has_late_timers);
        let env = &mut GroupEnv {
            now: Monotonic::from_millis(self.now),
            time: self.wall_time(),
            image: &self.image,
            random: &mut SeededRandom::new(self.rng_seed),
        };
        invoke(&mut self.coordinator, env);
        while let Some(effect) = self.coordinator.poll() {
            match effect {
                GroupOutput::Append(write) => {
                    assert!(self.in_flight.is_none(), "only one write may be in flight");
                    self.writes.push(&write);
                    self.in_flight = Some(write);
                    self.writes_pending_since.get_or_insert(self.now);
                }
                GroupOutput::Respond { request, response } => {
                    self.handle_response(request.0, response, &mut call);
                }
                other => panic!("a classic group has no {other:?}"),
            }
        }
        let after = self.snapshots();
        if call.is_rejected && !call.removes_members {
            assert_eq!(before, after, "GC-19: {call:?}");
        }
        let has_pending_writes = self.in_flight.is_some() || self.high_watermark < self.log.len();
        for (id, group) in after.iter().filter(|_| !call.is_closing) {
            Checker::check_state(group, self.max_size, has_pending_writes);
            match before.get(id).filter(|before| before.incarnation == group.incarnation) {
                Some(before) => self.checker.check_transition(before, group, &call),
                None => self.checker.check_initial_delay(false, group, &call),
            }
        }
        self.check_requests(&after, has_pending_writes);
    }

    /// GC-14: each request has had exactly one response, or is still waiting in a group or for the
    /// log.
    fn check_requests(&self, groups: &BTreeMap<String, Snapshot>, has_pending_writes: bool) {
        let members = groups.values().flat_map(|group| &group.members);
        let awaiting: BTreeSet<u64> =
            members.filter_map(|member| member.awaiting_request).collect();
        for (request, (_, request_type)) in &self.pending_requests {
            let may_wait = match request_type {
                RequestType::Join | RequestType::Sync => awaiting.contains(request),
                RequestType::Heartbeat | RequestType::Other => has_pending_writes,
            };
            assert!(may_wait, "GC-14: no response to {request} ({request_type:?})");
        }
        assert!(
            awaiting.iter().all(|it| self.pending_requests.contains_key(it)),
            "GC-14: {awaiting:?} twice"
        );
    }

    pub(crate) fn apply_op(&mut self, op: Op) {
        let client = |client_index: u8| usize::from(client_index) % CLIENTS;
        match op {
            Op::NextRequest(client_index)
                if self.clients[client(client_index)].in_flight_request.is_none() =>
            {
                self.send_next_request(client(client_index));
            }
            Op::NextRequest(_) => {}
            Op::Retry(client_index) => self.send_next_request(client(client_index)),
            Op::Restart(client_index) => {
                let client_index = client(client_index);
                let Client { protocols, sync_count, join_count, .. } = self.clients[client_index];
                self.clients[client_index] =
                    Client { protocols, sync_count, join_count, ..Client::default() };
            }
            Op::ChangeProtocols(client_index, to) => {
                let client = &mut self.clients[client(client_index)];
                client.protocols = usize::from(to) % PROTOCOLS.len();
                client.has_synced = false;
            }
            Op::FailedRestart(client_index, protocols) => {
                self.apply_op(Op::Converge);
                self.apply_op(Op::Restart(client_index));
                self.apply_op(Op::ChangeProtocols(client_index, protocols));
                self.apply_op(Op::NextRequest(client_index));
                self.apply_op(Op::WriteFails(protocols));
            }
            Op::Leave(client_index) => self.leave(client(client_index)),
            Op::InvalidRequest(client_index, kind) => {
                self.invalid_request(client(client_index), kind);
            }
            Op::AdvanceClock(ms) if ms < 0 => self.now += i64::from(ms),
            Op::AdvanceClock(ms) => self.advance(ms.into()),
            Op::FireTimersLate(ms) => {
                self.has_late_timers = true;
                self.now += i64::from(ms);
                self.advance(0);
            }
            Op::WriteSucceeds => self.complete_write(None),
            Op::WriteFails(code) => {
                let codes = [ErrorCode::NotEnoughReplicas, ErrorCode::MessageTooLarge];
                self.complete_write(Some(codes[usize::from(code) % 2]));
            }
            Op::AdvanceHighWatermark => self.replicate(),
            Op::Failover => self.fail_over(),
            Op::DeleteGroup(group) => {
                let group = usize::from(group) % 2;
                let request = self.new_request(group, RequestType::Other);
                let ids = [GROUPS[group]];
                self.call(CallSummary::default(), |it, env| it.delete_groups(request, &ids, env));
            }
            Op::Converge => {
                for client in (0..5 * CLIENTS).map(|at| at % CLIENTS) {
                    self.apply_op(Op::NextRequest(client as u8));
                    if client + 1 == CLIENTS {
                        self.commit_all_writes();
                        self.advance(INITIAL_DELAY_MS.into());
                    }
                }
            }
            Op::ExpireOffsets => {
                self.call(CallSummary::default(), |it, env| it.inspect().sweep(env));
            }
        }
    }

    /// Advances the clock, and fires each timer at its deadline.
    pub(crate) fn advance(&mut self, ms: i64) {
        let end_ms = self.now + ms;
        if self.fault == Fault::StaleTimer {
            self.save_join_deadline();
            if let Some(at) = self.stale_deadline.take_if(|at| *at <= end_ms) {
                self.now = self.now.max(at);
                let call = CallSummary { is_timeout: true, ..CallSummary::default() };
                self.call(call, |it, env| it.inspect().end_phase(GROUPS[0], env));
            }
        }
        if self.fault == Fault::StaticMemberNeverExpires {
            self.heartbeat_static_members();
        }
        while let Some(due) =
            self.coordinator.next_deadline().filter(|due| due.as_millis() <= end_ms)
        {
            self.now = self.now.max(due.as_millis());
            let renews_sessions = self
                .writes_pending_since
                .is_some_and(|since| self.now >= since + COMMIT_TIMEOUT_MS);
            if renews_sessions {
                self.maybe_unpersisted.extend(GROUPS.map(str::to_owned));
            }
            let call = CallSummary { is_timeout: true, renews_sessions, ..CallSummary::default() };
            self.call(call, GroupCoordinator::handle_timeout);
        }
        self.now = self.now.max(end_ms);
    }

    fn save_join_deadline(&mut self) {
        let groups = self.snapshots();
        let group = groups.get(GROUPS[0]);
        let rebalancing_group =
            group.filter(|it| it.state == ClassicGroupState::PreparingRebalance);
        self.stale_deadline =
            self.stale_deadline.or_else(|| rebalancing_group.and_then(|it| it.phase_deadline));
    }

    fn heartbeat_static_members(&mut self) {
        for group in self.snapshots().into_values() {
            for member in group.members.iter().filter(|it| it.instance_id.is_some()) {
                let heartbeat = Heartbeat {
                    group_id: &group.id,
                    member_id: &member.id,
                    instance_id: None,
                    generation: group.generation,
                };
                let request = self.new_request(0, RequestType::Heartbeat);
                self.call(CallSummary::default(), |it, env| it.heartbeat(request, &heartbeat, env));
            }
        }
    }

    fn complete_write(&mut self, write_error: Option<ErrorCode>) {
        let Some(write) = self.in_flight.take() else { return };
        let first = self.log.len() as i64;
        for (key, value) in write.records() {
            let Ok(GroupRecord::GroupMetadata { group_id, .. }) = GroupRecord::decode(key, value)
            else {
                panic!("not a GroupMetadata record")
            };
            let group = GROUPS.into_iter().find(|it| group_id == **it).expect("it exists");
            if write_error.is_some() {
                self.maybe_unpersisted.insert(group.into());
                continue;
            }
            if self.writes_pending_since.is_some_and(|since| self.now < since + COMMIT_TIMEOUT_MS) {
                self.maybe_unpersisted.remove(group);
            }
            self.recorded_outputs.entry(group).or_default().push(format!("{value:?}"));
            self.log.push((key.into(), value.map(Into::into)));
        }
        let result = write_error.map_or(Ok(first), Err);
        if write_error.is_some() {
            self.writes_pending_since = None;
            // Operations that were buffered after the write fail too.
            self.maybe_unpersisted.extend(GROUPS.map(str::to_owned));
        }
        let call = CallSummary { renews_sessions: write_error.is_some(), ..CallSummary::default() };
        let late = self.writes.earlier_ids();
        self.call(call, |it, env| {
            for id in late {
                it.appended(id, Err(ErrorCode::NotLeaderOrFollower), env);
            }
            it.appended(write.id(), result, env);
        });
    }

    fn replicate(&mut self) {
        self.high_watermark = self.log.len();
        if self.in_flight.is_none() {
            self.writes_pending_since = None;
        }
        let offset = self.high_watermark as i64;
        self.call(CallSummary::default(), |it, env| it.committed(offset, env));
    }

    fn fail_over(&mut self) {
        let before = self.snapshots();
        let is_idle = self.in_flight.is_none() && self.high_watermark == self.log.len();
        let call = CallSummary { is_closing: true, ..CallSummary::default() };
        self.in_flight = None;
        self.high_watermark = self.log.len();
        self.call(call, GroupCoordinator::close);
        assert!(self.pending_requests.is_empty(), "GC-14: {:?} after close", self.pending_requests);
        self.writes_pending_since = None;
        self.failovers += 1;
        self.coordinator = GroupCoordinator::new(self.config.clone());
        for (key, value) in &self.log {
            self.coordinator.replay(key, value.as_deref()).expect("the coordinator wrote it");
        }
        self.call(CallSummary { renews_sessions: true, ..CallSummary::default() }, |it, env| {
            it.loaded_at(0, 0, env);
        });
        let after = self.snapshots();
        for (id, before) in
            before.iter().filter(|(id, _)| is_idle && !self.maybe_unpersisted.contains(*id))
        {
            let is_stable_or_empty =
                matches!(before.state, ClassicGroupState::Stable | ClassicGroupState::Empty);
            let is_within_max_size = before.members.len() <= self.max_size;
            if is_stable_or_empty && is_within_max_size {
                let after = after.get(id).map(Snapshot::stable_state);
                assert_eq!(after, Some(before.stable_state()), "GC-20: {id}");
            }
        }
    }

    fn handle_response(&mut self, request: u64, response: GroupResponse, call: &mut CallSummary) {
        let (client_index, request_type) =
            self.pending_requests.remove(&request).expect("GC-14: exactly one response");
        let group = group_of(client_index);
        self.recorded_outputs
            .entry(group)
            .or_default()
            .push(format!("{client_index} {response:?}"));
        call.completed_requests.insert(request);
        let is_current_request = call.request == Some(request);
        let error = match response {
            GroupResponse::JoinGroup(response) => {
                self.on_join_response(client_index, request, response, call)
            }
            GroupResponse::SyncGroup(Ok(response)) => {
                self.on_sync_response(client_index, request, &response.assignment);
                None
            }
            GroupResponse::SyncGroup(Err(error)) | GroupResponse::Heartbeat(Err(error)) => {
                Some(error)
            }
            _ => None,
        };
        let client = &mut self.clients[client_index];
        let is_latest = client.in_flight_request.take_if(|it| *it == request).is_some();
        let Some(error) = error else { return };
        call.is_rejected |= is_current_request
            && !matches!(
                error,
                ClassicGroupError::MemberIdRequired
                    | ClassicGroupError::Full { .. }
                    | ClassicGroupError::Coordinator { .. }
            )
            && !(request_type == RequestType::Heartbeat && error == ClassicGroupError::Rebalancing);
        if !is_latest {
            return;
        }
        // The client rejoins after an error, as the Java client does.
        (client.members_to_assign, client.has_synced) = (None, false);
        if matches!(
            error,
            ClassicGroupError::UnknownMember
                | ClassicGroupError::Generation { .. }
                | ClassicGroupError::FencedInstance
        ) {
            client.member_id.clear();
        }
    }

    fn on_join_response(
        &mut self,
        client_index: usize,
        request: u64,
        response: JoinAnswer,
        call: &mut CallSummary,
    ) -> Option<ClassicGroupError> {
        let client = &mut self.clients[client_index];
        let is_latest = client.in_flight_request == Some(request);
        let error = response.result.err();
        let assigns_member_id =
            error.is_none_or(|error| error == ClassicGroupError::MemberIdRequired);
        if let Some(id) = response.member_id.as_deref().filter(|_| assigns_member_id) {
            let owner = *self.member_id_owners.entry(id.into()).or_insert(client_index);
            let is_same = owner == client_index
                || instance_of(owner).is_some() && instance_of(owner) == instance_of(client_index);
            assert!(is_same, "{client_index} got the member id of {owner}");
            if is_latest {
                client.member_id = id.into();
            }
        }
        if error.is_none() {
            if is_latest {
                client.generation = response.generation;
                let members = response.members.iter().filter(|_| !response.skip_assignment);
                client.members_to_assign =
                    Some(members.map(|it| it.member_id.to_string()).collect());
            }
            call.join_responses.push((group_of(client_index).into(), response));
        }
        error
    }

    fn on_sync_response(&mut self, client_index: usize, request: u64, received: &Bytes) {
        let group = group_of(client_index);
        let client = &mut self.clients[client_index];
        if client.in_flight_request != Some(request) {
            return;
        }
        (client.members_to_assign, client.has_synced) = (None, true);
        let (generation, id) = (client.generation, client.member_id.clone());
        let name = instance_of(client_index).unwrap_or(id);
        let incarnation = self.snapshots().get(group).map_or(0, |it| it.incarnation);
        let incarnation = (self.failovers, incarnation);
        self.checker.check_sync_response(group, incarnation, generation, &name, received);
        let is_logged = self.log[..self.high_watermark].iter().any(|(key, value)| {
            let record = GroupRecord::decode(key, value.as_deref());
            let Ok(GroupRecord::GroupMetadata { group_id, value: Some(value) }) = record else {
                return false;
            };
            group_id == *group && value.generation == generation && !value.members.is_empty()
        });
        assert!(is_logged, "GC-13: generation {generation} of {group} is not in the log");
    }

    /// Appends and commits all pending writes.
    pub(crate) fn commit_all_writes(&mut self) {
        while self.in_flight.is_some() {
            self.complete_write(None);
        }
        self.replicate();
    }

    /// GC-18: without further faults and requests, every group becomes empty.
    pub(crate) fn expire_all(&mut self) {
        for _ in 0..8 {
            self.commit_all_writes();
            self.advance(300_000);
        }
        for group in self.snapshots().into_values() {
            assert_eq!(group.state, ClassicGroupState::Empty, "GC-18: {group:?}");
        }
        assert!(self.pending_requests.is_empty(), "GC-14: {:?} at the end", self.pending_requests);
    }
}
