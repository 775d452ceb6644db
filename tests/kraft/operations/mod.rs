//! Arbitrary inputs to one replica, decoded from bytes: arbitrary responses from peers, slow I/O, a
//! clock that goes backwards, crashes. The invariants of a single replica are checked: nothing
//! panics, the state in each message is durable, no vote or commit is rolled back, the log matches
//! its `LogIndex`, every request gets one response, an idle replica has a deadline, and a voter without
//! a leader starts an election in time. The calls that spare a host its own code give the results of
//! that code.

mod checks;
mod disk;
mod input;
mod messages;
mod sources;
mod values;

use bytes::Bytes;
use disk::Disk;
use input::Input;
use kafka_coordination::RequestId;
use kafka_coordination::kraft::log::{ControlLog, ControlRecord, OffsetAndEpoch};
use kafka_coordination::kraft::message::{
    Acknowledge, AddVoter, AddVoterRequest, BatchContent, LogBatch, Node, RemoveVoter, Request,
    UpdateVoter, UpdateVoterRequest,
};
use kafka_coordination::kraft::voters::{
    DirectoryId, Endpoints, KRaftVersion, ListenerName, ReplicaKey, VoterSet,
};
use kafka_coordination::kraft::{
    Correlation, DescribeVersion, QuorumConfig, Replica, ReplicaConfig, ReplicaEffect, ReplicaRole,
    UpgradeMode,
};
use kafka_coordination::{Monotonic, Timestamp};
use sources::Received;
use std::collections::{BTreeMap, VecDeque};

const LISTENER: &str = "CONTROLLER";
/// It sorts first, so the first endpoint of a node need not be the right one.
const OTHER_LISTENER: &str = "ANOTHER";

/// The number of calls at one instant after which a replica counts as busy-looping.
const MAX_CALLS_PER_INSTANT: usize = 20;

/// The completion of a host operation that the replica waits for.
#[derive(Debug, PartialEq)]
enum Completion {
    Flushed(i64),
    Truncated(i64),
    Installed(OffsetAndEpoch),
    Applied(i64),
}

/// The replica's state at the last check. None of these values may go backwards.
struct ObservedState {
    epoch: i32,
    leader_id: Option<i32>,
    voted: Option<ReplicaKey>,
    high_watermark: i64,
    transition_count: u64,
}

/// A request that the replica sent, with the send time and the replica's transition count
/// at that time.
type SentRequest = (Correlation, Request, Monotonic, u64);

/// The code around the replica: it supplies inputs, executes effects and checks invariants.
struct Host<'a> {
    input: Input<'a>,
    config: ReplicaConfig,
    replica: Replica,
    now: Monotonic,
    /// The maximum of `now` before the clock went back.
    max_time_seen: Monotonic,
    /// Whether the clock was set to an arbitrary value. Deadlines are not checked from then on.
    has_clock_jumped: bool,
    disk: Disk,
    completions: VecDeque<Completion>,
    sent: Vec<SentRequest>,
    /// Sent requests whose responses the replica no longer expects.
    stale_requests: Vec<SentRequest>,
    /// The received requests that have no response yet.
    pending_requests: BTreeMap<RequestId, Received>,
    /// The endpoints in the last message: those of its leader, or of its voter.
    offered_endpoints: Endpoints,
    /// When each epoch first rejected a fetch from a later epoch.
    first_rejections: BTreeMap<i32, Monotonic>,
    /// The epoch and offset of the last accepted record, and when it is due once it is scheduled.
    last_append: Option<(i32, i64, Option<Monotonic>)>,
    next_request: u64,
    observed: ObservedState,
    /// The offset of the next record that the state machine applies.
    next_delivery_offset: Option<i64>,
    reported_high_watermark: i64,
    notified: (Option<i32>, i32),
    is_stopped: bool,
    /// Whether the host calls `handle_request` wherever that can express the request.
    passes_values: bool,
    /// All effects so far.
    effects: Vec<ReplicaEffect>,
}

/// Feeds a replica the inputs that `bytes` encodes, then advances time until it is idle.
pub(crate) fn run_input(bytes: &[u8]) {
    let [by_api, by_value] =
        [false, true].map(|passes_values| run(bytes, passes_values, Host::step));
    for index in 0..by_api.len().max(by_value.len()) {
        assert_eq!(by_value.get(index), by_api.get(index), "`handle_request` has another effect");
    }
    run(bytes, false, Host::step_with_leaders);
}

fn run<'a>(bytes: &'a [u8], passes_values: bool, step: fn(&mut Host<'a>)) -> Vec<ReplicaEffect> {
    let mut host = Host::new(Input(bytes), passes_values);
    host.execute_effects();
    while !host.input.0.is_empty() && !host.is_stopped {
        step(&mut host);
        host.execute_effects();
        host.check();
    }
    host.run_until_idle();
    host.effects
}

fn observe(replica: &Replica) -> ObservedState {
    let state = replica.inspect().state();
    ObservedState {
        epoch: state.epoch(),
        leader_id: state.leader_id(),
        voted: state.voted_key(),
        high_watermark: replica.log().high_watermark(),
        transition_count: replica.inspect().generation(),
    }
}

impl<'a> Host<'a> {
    fn new(mut input: Input<'a>, passes_values: bool) -> Self {
        let key = ReplicaKey::new(1, DirectoryId::from_u128(0xd1).expect("not zero"));
        let mut quorum = QuorumConfig::new(
            (!input.one_in_17()).then_some(1),
            key.directory_id.expect("has a directory id"),
            input.endpoints(1),
        );
        quorum.supported_versions = input.supported_versions();
        quorum.election_timeout_ms = [1_000, 1, 0, 50][input.below(4)];
        quorum.fetch_timeout_ms = [2_000, 1, 0, 100][input.below(4)];
        let mut config = ReplicaConfig::new(quorum, "cluster", ListenerName::new(LISTENER));
        let server = |port: u16| Node { id: -1 - i32::from(port), host: "b".into(), port };
        config.bootstrap = (1..4).map(server).collect();
        config.request_timeout_ms = input.pick(&[2_000, 700, 30_000, 0]);
        config.election_backoff_max_ms = input.pick(&[1_000, 8, 5_000]);
        config.fetch_max_wait_ms = input.pick(&[500, 30, 9_000]);
        config.fetch_max_bytes = input.pick(&[1 << 20, 3]);
        config.fetch_snapshot_max_bytes = input.pick(&[1 << 20, 2]);
        config.append_linger_ms = [0, 10][input.below(2)];
        config.auto_join = input.boolean();
        config.can_become_voter = !input.one_in_6();
        config.max_batches = [2, 0, 10][input.below(3)];
        config.max_batch_bytes = [200, 8 << 20][input.below(2)];
        config.retry_backoff_ms = [20, 0][input.below(2)];
        let mut records = vec![ControlRecord::KRaftVersion(KRaftVersion::V1)];
        records.push(ControlRecord::Voters(input.voters()));
        let mut disk = Disk::default();
        disk.snapshots.insert(OffsetAndEpoch::BOOTSTRAP, records);
        // An observer with this config is never asked to flush, so no crash leaves it a log to start with.
        if !config.can_become_voter {
            disk.log.extend((0..5).map(|offset| LogBatch {
                base_offset: offset,
                last_offset: offset,
                epoch: 0,
                content: BatchContent::Encoded { bytes: Bytes::new(), control: None },
            }));
            disk.flushed = disk.end_offset();
        }
        let now = Monotonic::from_millis(1_000);
        let replica =
            Replica::start(config.clone(), disk.open(), &mut input, now).expect("it starts");
        Self {
            observed: observe(&replica),
            input,
            config,
            replica,
            now,
            max_time_seen: now,
            has_clock_jumped: false,
            disk,
            completions: VecDeque::new(),
            sent: Vec::new(),
            stale_requests: Vec::new(),
            pending_requests: BTreeMap::new(),
            offered_endpoints: Endpoints::empty(),
            first_rejections: BTreeMap::new(),
            last_append: None,
            next_request: 0,
            next_delivery_offset: None,
            reported_high_watermark: 0,
            notified: (None, 0),
            is_stopped: false,
            passes_values,
            effects: Vec::new(),
        }
    }

    fn arbitrary_epoch(&mut self) -> i32 {
        let epoch = self.replica.epoch();
        self.input.i32_near(epoch)
    }

    fn arbitrary_log_end(&mut self) -> OffsetAndEpoch {
        let end = self.replica.log().end();
        OffsetAndEpoch::new(self.input.value_near(end.offset), self.input.i32_near(end.epoch))
    }

    fn arbitrary_listener(&mut self) -> ListenerName {
        ListenerName::new(self.input.pick(&[LISTENER, LISTENER, OTHER_LISTENER]))
    }

    /// Records a peer's request, which is `None` for a voter change.
    fn new_request_id(
        &mut self,
        request: Option<Request>,
        version: i16,
        listener: ListenerName,
    ) -> RequestId {
        let deadline = self.now.saturating_add(match &request {
            Some(Request::Fetch(fetch)) => fetch.max_wait_ms.into(),
            Some(_) => 0,
            None => self.config.request_timeout_ms.into(),
        });
        self.next_request += 1;
        let received = Received { request, version, listener, deadline };
        self.pending_requests.insert(RequestId(self.next_request), received);
        RequestId(self.next_request)
    }

    fn step(&mut self) {
        match self.input.below(32) {
            0..6 => self.receive_request(),
            6..14 => self.respond(),
            14..18 => self.complete_operation(),
            18..20 => (0..=self.input.below(3)).for_each(|_| self.append()),
            20 => self.change_voters(),
            21 => self.admin_operation(),
            22 => self.snapshot(),
            23 if self.input.one_in_17() => self.crash(),
            24 if self.input.one_in_17() => {
                self.has_clock_jumped = true;
                self.max_time_seen = self.max_time_seen.max(self.now);
                self.now = Monotonic::from_millis(self.input.value_near(self.now.as_millis()));
                self.replica.handle_timeout(&mut self.input, self.now);
            }
            25 => self.support_leadership(),
            26 if self.input.one_in_6() => self.receive_api_versions(),
            27..29 if self.replica.role() == ReplicaRole::Leader => self.change_voters(),
            29..31 if self.replica.role() == ReplicaRole::Leader => self.receive_request(),
            _ => self.advance_time(),
        }
    }

    /// Arbitrary peers seldom get as far as a truncation or a snapshot that changes the voters.
    fn step_with_leaders(&mut self) {
        if self.input.boolean() { self.lead_replica() } else { self.step() }
    }

    fn is_log_change_pending(&self) -> bool {
        let is_change = |it: &_| matches!(it, Completion::Truncated(_) | Completion::Installed(_));
        self.completions.iter().any(is_change)
    }

    fn advance_time(&mut self) {
        let ms = match self.input.byte() {
            0..100 => 0,
            100..200 => self.replica.next_deadline().map_or(0, |at| at.millis_since(self.now)),
            other => i64::from(other) * i64::from(other),
        };
        self.now = self.now.saturating_add(ms.min(1 << 40));
        self.tick();
    }

    /// Calls `handle_timeout` until no deadline is due.
    fn tick(&mut self) {
        for call in 0.. {
            self.replica.handle_timeout(&mut self.input, self.now);
            self.execute_effects();
            let next = self.replica.next_deadline();
            if next.is_none_or(|next| next > self.now) || self.now.as_millis() == i64::MAX {
                break;
            }
            assert!(
                call < MAX_CALLS_PER_INSTANT,
                "the replica busy-loops: {:?}",
                self.replica.inspect().state()
            );
        }
        // A replica that is not the only voter always has a deadline.
        let state = self.replica.inspect().state();
        let may_idle = self.replica.fatal().is_some()
            || self.is_stopped
            || self.replica.inspect().is_only_voter(self.replica.latest_voters())
            || self
                .completions
                .iter()
                .any(|completion| !matches!(completion, Completion::Applied(_)));
        assert!(may_idle || self.replica.next_deadline().is_some(), "no deadline: {state:?}");
        self.check_nothing_is_overdue();
    }

    /// Completes the oldest operation that the replica waits for.
    pub(super) fn complete_operation(&mut self) {
        let (random, now) = (&mut self.input, self.now);
        match self.completions.pop_front() {
            None => {}
            Some(Completion::Flushed(end)) => {
                self.disk.flushed = self.disk.flushed.max(end.min(self.disk.end_offset()));
                self.replica.flushed(end, random, now);
            }
            Some(Completion::Truncated(end)) => {
                self.disk.truncate(end);
                self.replica.truncated(self.disk.end_offset(), random, now);
            }
            Some(Completion::Installed(snapshot)) => {
                let records = random.control_records();
                let mut control = ControlLog::new(VoterSet::empty());
                let is_valid = control.load_snapshot(snapshot.offset, records.clone()).is_ok();
                let records = if is_valid { records } else { Vec::new() };
                self.disk.log.clear();
                self.disk.snapshots.clear();
                self.disk.snapshots.insert(snapshot, records.clone());
                (self.disk.start_offset, self.disk.flushed) = (snapshot.offset, snapshot.offset);
                self.replica.snapshot_installed(snapshot, records, random, now);
            }
            Some(Completion::Applied(next)) => self.replica.applied(next, random, now),
        }
    }

    pub(super) fn append(&mut self) {
        let epoch = self.arbitrary_epoch();
        let records = (0..self.input.below(4)).map(|_| Bytes::from(vec![1; self.input.below(90)]));
        if let Ok(offset) = self.replica.prepare_append(epoch, records.collect(), self.now) {
            self.last_append = Some((epoch, offset, None));
        }
        if self.input.boolean()
            && self.replica.schedule_append(self.now).is_ok()
            && let Some((.., deadline)) = &mut self.last_append
        {
            deadline.get_or_insert(self.now.saturating_add(self.config.append_linger_ms.into()));
        }
    }

    pub(super) fn change_voters(&mut self) {
        let (listener, voter) = (self.arbitrary_listener(), self.input.replica_key());
        let id = self.new_request_id(None, 0, listener.clone());
        let cluster_id = (!self.input.one_in_17()).then_some("cluster");
        let endpoints = self.input.endpoints(voter.id);
        self.offered_endpoints = endpoints.clone();
        let leader_epoch = self.arbitrary_epoch();
        let acknowledge =
            if self.input.boolean() { Acknowledge::Appended } else { Acknowledge::Committed };
        let (which, supported_versions) = (self.input.below(3), self.input.supported_versions());
        if let Some(cluster_id) = cluster_id.filter(|_| self.passes_values)
            && (which != 0 || acknowledge == Acknowledge::Appended)
            && listener == self.config.listener
        {
            let request = match which {
                // The leader applies its own timeout.
                0 => Request::AddVoter(AddVoterRequest { timeout_ms: 1, voter, endpoints }),
                1 => Request::RemoveVoter(voter),
                _ => Request::UpdateVoter(UpdateVoterRequest {
                    leader_epoch,
                    voter,
                    endpoints,
                    supported_versions,
                }),
            };
            return self.pass_value(id, cluster_id, &request);
        }
        let (random, now) = (&mut self.input, self.now);
        match which {
            0 => {
                let request = AddVoter { cluster_id, voter, endpoints, acknowledge };
                self.replica.handle_add_voter(id, &request, random, now);
            }
            1 => {
                let request = RemoveVoter { cluster_id, voter };
                self.replica.handle_remove_voter(id, &request, random, now);
            }
            _ => {
                let request = UpdateVoter {
                    cluster_id,
                    leader_epoch,
                    voter,
                    endpoints,
                    min_version: supported_versions.min(),
                    max_version: supported_versions.max(),
                    listener,
                };
                self.replica.handle_update_voter(id, &request, random, now);
            }
        }
    }

    pub(super) fn admin_operation(&mut self) {
        let epoch = self.arbitrary_epoch();
        match self.input.below(4) {
            0 => drop(self.replica.resign(epoch, self.now)),
            1 if self.input.one_in_17() => self.replica.shut_down(900, self.now),
            2 => {
                let timestamp = Timestamp::from_millis(self.input.value_near(0));
                self.replica.describe_quorum(DescribeVersion::V2, self.now, timestamp);
            }
            _ => {
                let (level, mode) = (KRaftVersion::V1, UpgradeMode::Apply);
                let _rejected = self.replica.upgrade_kraft_version(epoch, level, mode, self.now);
            }
        }
    }

    /// Creates a snapshot at the end of a batch, or deletes the log before the latest snapshot.
    pub(super) fn snapshot(&mut self) {
        if self.completions.iter().any(|completion| !matches!(completion, Completion::Applied(_))) {
            return;
        }
        if self.input.boolean() && !self.disk.log.is_empty() {
            let batch = &self.disk.log[self.input.below(self.disk.log.len())];
            let snapshot = OffsetAndEpoch::new(batch.last_offset + 1, batch.epoch);
            if self.replica.may_make_snapshot(snapshot) {
                let time = Timestamp::from_millis(0);
                let header = self.replica.control_log().snapshot_header(snapshot.offset, time);
                let header = header.expect("it is read");
                let mut records = vec![ControlRecord::KRaftVersion(header.kraft_version)];
                records.extend(header.voters.map(ControlRecord::Voters));
                self.disk.snapshots.insert(snapshot, records);
                assert!(self.replica.snapshot_made(snapshot));
            }
        } else if let Some(snapshot) = self.replica.log().latest_snapshot()
            && self.replica.delete_before(snapshot)
        {
            self.disk.delete_before(snapshot);
        }
    }

    pub(super) fn crash(&mut self) {
        self.disk.truncate(self.disk.flushed);
        let storage = self.disk.open();
        self.now = self.now.saturating_add(self.input.byte().into());
        let started = Replica::start(self.config.clone(), storage, &mut self.input, self.now);
        self.replica = started.expect("it starts on its own disk");
        // The new replica gets the results that the old one was waiting for.
        self.stale_requests.append(&mut self.sent);
        for completion in std::mem::take(&mut self.completions) {
            let (random, now) = (&mut self.input, self.now);
            match completion {
                Completion::Flushed(end) => self.replica.flushed(end, random, now),
                Completion::Truncated(end) => self.replica.truncated(end, random, now),
                Completion::Installed(id) => {
                    self.replica.snapshot_installed(id, Vec::new(), random, now);
                }
                // The state machine has lost what it had applied.
                Completion::Applied(_) => {}
            }
        }
        self.pending_requests.clear();
        (self.next_delivery_offset, self.reported_high_watermark, self.notified) =
            (None, 0, (None, 0));
        let before = std::mem::replace(&mut self.observed, observe(&self.replica));
        assert!(self.observed.epoch >= before.epoch, "the epoch went back");
        if self.observed.epoch == before.epoch && self.observed.leader_id.is_none() {
            assert!(
                before.voted.is_none() || self.observed.voted == before.voted,
                "the vote changed across a crash"
            );
        }
    }
}
