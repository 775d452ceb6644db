//! Operations on broker 1, decoded from arbitrary bytes, and the invariants that hold after each. A
//! proposal is an ISR change that the leader requests with `AlterPartition`.
//!
//! | | invariant |
//! | --- | --- |
//! | PR-1 | log start offset <= high watermark <= log end offset. Leader epochs ascend, and none starts above the log end offset |
//! | PR-2 | a leader's high watermark and log end offset never decrease, and its log's latest epoch is the leader epoch |
//! | PR-3 | a leader's high watermark does not advance under min ISR, nor above the log end offset of a member of the maximal ISR |
//! | PR-4 | leader epoch and partition epoch never decrease |
//! | PR-5 | at most one `AlterPartition` is in flight; a proposed ISR contains the leader, and adds one member or only removes members |
//! | PR-6 | a proposal ends only by acceptance, by an error that proves it was not applied, or by a newer partition registration |
//! | PR-7 | a delayed operation completes once, by its deadline, and succeeds only on the leader |
//! | PR-8 | a rejected or diverging request, and a stale response, change nothing |
//! | PR-9 | the lag check misses no ISR shrink or high watermark advance, even in partitions that it skips |
//! | PR-10 | skipping idle partitions changes no proposal (in `properties`) |
//! | PR-11 | no input panics or overflows (allocations are in `costs`) |

use kafka_coordination::partition::{
    AcceptedIsr, Acks, AlterPartitionRequest, BrokerState, Effect, FetchData, FetchedBatch,
    FetchedPartition, FollowerFetch, LogOperation, LogState, LogUpdate, Partition, PartitionKey,
    PendingFetch, PendingListOffsets, Registration, RemoteReplica, ReplicaManager,
    ReplicationConfig, Transition,
};
use kafka_coordination::{
    ErrorCode, Monotonic, OffsetAndEpoch, RequestId, TopicId, TopicIdPartition,
};
use std::collections::{BTreeMap, BTreeSet};

const REPLICA_LAG_MAX_MS: i64 = 1_000;
const ERRORS: [ErrorCode; 6] = [
    ErrorCode::IneligibleReplica,
    ErrorCode::OperationNotAttempted,
    ErrorCode::InvalidUpdateVersion,
    ErrorCode::FencedLeaderEpoch,
    ErrorCode::OffsetOutOfRange,
    ErrorCode::UnknownServerError,
];

/// Runs the operations. Returns the names of the outcomes that they have covered.
pub(crate) fn run(bytes: &[u8]) -> BTreeSet<&'static str> {
    let mut config = ReplicationConfig::default();
    (config.replica_lag_time_max_ms, config.replica_fetch_backoff_ms) = (REPLICA_LAG_MAX_MS, 100);
    let now = Monotonic::default();
    let mut manager = ReplicaManager::new(config, 1, now).unwrap();
    for id in 1..=3 {
        manager.update_broker(id, Some(broker(false)), now);
    }
    let mut harness = Harness { manager, now, input: Input(bytes), model: Model::default() };
    while !harness.input.0.is_empty() {
        harness.step();
    }
    harness.manager.close();
    harness.poll();
    assert!(harness.model.delayed_operations.is_empty(), "PR-7: never completed");
    harness.model.covered
}

struct Input<'a>(&'a [u8]);

impl Input<'_> {
    fn below(&mut self, bound: u8) -> u8 {
        self.0.split_off_first().map_or(0, |byte| byte % bound)
    }

    fn one_in(&mut self, count: u8) -> bool {
        self.below(count) == 1
    }

    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[usize::from(self.below(u8::MAX)) % values.len()]
    }

    /// Returns mostly `typical`, sometimes a nearby value, and rarely an extreme one.
    fn offset(&mut self, typical: i64) -> i64 {
        match self.below(64) {
            0..40 => typical,
            63 => self.pick(&[i64::MIN, -1, i64::MAX - 1, i64::MAX]),
            _ => typical.saturating_add(self.pick(&[-5, -2, -1, 1, 3])),
        }
    }

    fn epoch(&mut self, typical: i32) -> i32 {
        i32::try_from(self.offset(typical.into()).clamp(i32::MIN.into(), i32::MAX.into())).unwrap()
    }
}

struct Harness<'a> {
    manager: ReplicaManager,
    now: Monotonic,
    input: Input<'a>,
    model: Model,
}

/// The host's requests in progress, and the state that the checks keep.
#[derive(Default)]
struct Model {
    request_count: u64,
    /// The latest time so far. The simulated clock may go backwards.
    latest_time: Monotonic,
    /// Whether the last `AlterPartition` is in flight or waits for its retry.
    is_alter_partition_in_flight: bool,
    /// The deadline of each delayed operation, and the high watermark that a write needs.
    delayed_operations: BTreeMap<RequestId, (Monotonic, i64)>,
    alter_partition: Option<AlterPartitionRequest>,
    fetches: BTreeMap<i32, PendingFetch>,
    list_offsets: Vec<PendingListOffsets>,
    /// When each follower last sent a fetch that was recorded, or else when the leader epoch began.
    last_fetch: BTreeMap<(PartitionKey, i32), Monotonic>,
    /// The partitions whose pending ISR change the current step may resolve.
    resolved: Vec<TopicIdPartition>,
    covered: BTreeSet<&'static str>,
}

struct PartitionSnapshot {
    log: LogState,
    /// The leader epoch and the partition epoch.
    epochs: (i32, i32),
    is_leader: bool,
    has_proposal: bool,
}

impl Harness<'_> {
    fn step(&mut self) {
        let id = TopicIdPartition::new(TopicId::from_u128(7), self.input.below(2).into());
        let key = match self.manager.find(id) {
            Some(partition) => partition.key(),
            None => self.manager.open(id, "t".into(), LogState::default(), 2).unwrap(),
        };
        let before: BTreeMap<_, _> =
            self.manager.partitions().map(|it| (it.key(), PartitionSnapshot::of(it))).collect();
        self.model.resolved.clear();
        match self.input.below(32) {
            0..2 => self.apply_registration(key),
            2..7 => self.write(key),
            7..15 => self.serve_fetch(key),
            15..18 => self.respond_to_alter_partition(),
            18..22 => self.advance(),
            22..28 => self.fetch_from_leader(key),
            28 => self.delete_records(key),
            29 => {
                let (id, is_fenced) = (self.input.pick(&[2, 3]), self.input.one_in(4));
                self.manager.update_broker(id, Some(broker(is_fenced)), self.now);
            }
            30 => {
                let min_isr = self.input.below(4).into();
                self.manager.set_min_insync_replicas(key, min_isr, self.now).unwrap();
            }
            _ if self.input.one_in(32) => self.manager.begin_controlled_shutdown(),
            _ => self.now = self.now.saturating_add(-i64::from(self.input.below(20))),
        }
        self.poll();
        for partition in self.manager.partitions() {
            let before = &before[&partition.key()];
            before.check(partition, self.model.resolved.contains(&partition.id()));
        }
        assert_eq!(
            self.manager.stats().delayed_operations,
            self.model.delayed_operations.len(),
            "PR-7"
        );
        if let Some(earliest) =
            self.model.delayed_operations.values().map(|(deadline, _)| *deadline).min()
        {
            assert!(self.manager.next_deadline().is_some_and(|next| next <= earliest), "PR-7");
        }
    }

    fn apply_registration(&mut self, key: PartitionKey) {
        let partition = self.manager.partition(key).unwrap();
        let bump = self.input.pick(&[0, 1, 1, 2]);
        let new_leader =
            self.input.pick(&[Some(1), Some(1), Some(1), Some(2), Some(2), Some(3), None]);
        let replicas: &[i32] = if self.input.one_in(16) { &[2, 3] } else { &[3, 1, 2] };
        let mut registration = Registration {
            leader_id: if bump == 0 { partition.leader_id() } else { new_leader },
            leader_epoch: self.input.epoch(partition.leader_epoch().saturating_add(bump)),
            partition_epoch: self.input.epoch(partition.partition_epoch().saturating_add(bump)),
            replicas,
            isr: self.input.pick(&[replicas, replicas, &[1, 2], &[1]]),
        };
        // The controller changes no ISR without a new epoch.
        let (isr, epochs): (Vec<_>, _) =
            (partition.isr().collect(), PartitionSnapshot::of(partition).epochs);
        if partition.is_leader()
            && (registration.leader_epoch, registration.partition_epoch) == epochs
        {
            registration.isr = &isr;
        }
        let debug_state = self.debug_state();
        match self.manager.apply_registration(key, &registration, self.now) {
            Err(_) => assert_eq!(debug_state, self.debug_state(), "PR-8"),
            Ok(Transition::Leader) => {
                self.model.last_fetch.extend([2, 3].map(|id| ((key, id), self.now)));
            }
            Ok(_) => {}
        }
    }

    fn write(&mut self, key: PartitionKey) {
        let (request, timeout_ms) = self.request();
        let acks = self.input.pick(&[Acks::Leader, Acks::All { request, timeout_ms }]);
        let Ok(append) = self.manager.begin_append(key, acks, None) else { return };
        let (debug_state, end, is_duplicate) =
            (self.debug_state(), append.base_offset(), self.input.one_in(4));
        let last_offset = self.input.offset(end - 2 * i64::from(is_duplicate));
        let result = if is_duplicate {
            self.manager.duplicate(append, last_offset, last_offset, self.now)
        } else {
            self.manager.appended(append, last_offset, self.now)
        };
        if result.is_err() {
            assert_eq!(debug_state, self.debug_state(), "PR-8");
        } else if acks != Acks::Leader {
            let deadline = self.now.saturating_add(timeout_ms.into());
            self.model.delayed_operations.insert(request, (deadline, last_offset + 1));
        }
    }

    fn delete_records(&mut self, key: PartitionKey) {
        let ((request, timeout_ms), debug_state) = (self.request(), self.debug_state());
        let offset = self.input.offset(self.log(key).high_watermark() - 1);
        if self.manager.delete_records(request, key, offset, timeout_ms, self.now).is_ok() {
            self.model
                .delayed_operations
                .insert(request, (self.now.saturating_add(timeout_ms.into()), 0));
        } else {
            assert_eq!(debug_state, self.debug_state(), "PR-8");
        }
    }

    fn serve_fetch(&mut self, key: PartitionKey) {
        let (log, debug_state) = (self.log(key), self.debug_state());
        let epoch = self.manager.partition(key).unwrap().leader_epoch();
        let fetch = FollowerFetch {
            replica_id: self.input.pick(&[2, 3, 2, 3, 2, 2, 1, 9]),
            broker_epoch: self.input.offset(5),
            fetch_offset: self.input.offset(log.end_offset()),
            log_start_offset: self.input.offset(log.start_offset()),
            current_leader_epoch: self.input.one_in(4).then(|| self.input.epoch(epoch)),
            last_fetched_epoch: self.input.one_in(2).then(|| self.input.epoch(epoch)),
        };
        match self.manager.follower_fetch(key, &fetch, self.now).map(|read| read.data) {
            Ok(FetchData::Records(_)) => {
                let last = self.model.last_fetch.entry((key, fetch.replica_id)).or_insert(self.now);
                *last = self.now.max(*last);
            }
            _ => assert_eq!(debug_state, self.debug_state(), "PR-8"),
        }
    }

    fn respond_to_alter_partition(&mut self) {
        let Some(request) = self.model.alter_partition.take() else { return };
        if self.input.one_in(6) {
            return self.manager.handle_alter_partition_error(request.id, self.now);
        }
        self.model.is_alter_partition_in_flight = false;
        let mut results = Vec::new();
        for proposal in &request.partitions {
            let error = self.input.one_in(3).then(|| self.input.pick(&ERRORS));
            let accepted = AcceptedIsr {
                leader_epoch: self.input.epoch(proposal.leader_epoch),
                partition_epoch: proposal.partition_epoch.saturating_add(1),
                isr: proposal.isr.iter().map(|member| member.broker_id).collect(),
            };
            if error.is_none_or(|error| ERRORS[..2].contains(&error)) {
                self.model.resolved.push(proposal.partition);
            }
            results.push((proposal.partition, error.map_or(Ok(accepted), Err)));
        }
        self.manager.handle_alter_partition_response(request.id, results, self.now);
    }

    fn advance(&mut self) {
        let check_period = |time: Monotonic| time.as_millis() / (REPLICA_LAG_MAX_MS / 2);
        self.now = self.now.saturating_add(self.input.pick(&[10, 60, 300, 700]));
        let is_check_due = check_period(self.now) > check_period(self.model.latest_time);
        self.model.latest_time = self.model.latest_time.max(self.now);
        self.manager.handle_timeout(self.now);
        self.poll();
        assert!(self.manager.next_deadline().is_none_or(|next| next > self.now));
        assert!(
            self.model.delayed_operations.values().all(|(deadline, _)| *deadline > self.now),
            "PR-7"
        );
        if is_check_due {
            self.manager.partitions().for_each(|partition| self.check_lag(partition));
        }
    }

    fn check_lag(&self, partition: &Partition) {
        let (log, followers) = (partition.log(), partition.followers());
        let is_lagging = |it: &RemoteReplica| it.log_end_offset() != log.end_offset();
        let has_stopped_fetching = |it: &RemoteReplica| {
            self.now.millis_since(self.model.last_fetch[&(partition.key(), it.id())])
                > REPLICA_LAG_MAX_MS
        };
        let has_out_of_sync_member =
            followers.iter().any(|it| it.is_in_isr() && is_lagging(it) && has_stopped_fetching(it));
        // An earlier proposal of the partition may be queued behind a request without a response.
        let is_blocked = self.model.is_alter_partition_in_flight;
        assert!(
            !has_out_of_sync_member || is_blocked || partition.has_pending_isr_change(),
            "PR-9: no shrink"
        );
        // Whether the follower may hold back the high watermark.
        let may_wait = |it: &RemoteReplica| {
            is_lagging(it) && (it.is_in_maximal_isr() || !has_stopped_fetching(it))
        };
        if partition.is_leader() && !partition.is_under_min_isr() && !followers.iter().any(may_wait)
        {
            assert_eq!(log.high_watermark(), log.end_offset(), "PR-9: not committed");
        }
    }

    fn fetch_from_leader(&mut self, key: PartitionKey) {
        let (log, now) = (self.log(key), self.now);
        if let Some(request) = self.model.list_offsets.pop() {
            let offset = log.end_offset().saturating_add(self.input.pick(&[-2, 0, 4, 4]));
            let result =
                if self.input.one_in(5) { Err(self.input.pick(&ERRORS)) } else { Ok(offset) };
            let update = self.manager.handle_list_offsets_response(request, result, now);
            return self.update_log(update);
        }
        let Some((_, fetch)) = self.model.fetches.pop_first() else { return };
        if self.input.one_in(10) {
            return self.manager.fail_fetch(fetch, now);
        }
        let partition = self.manager.partition(key).unwrap();
        let (epoch, is_stale) =
            (partition.leader_epoch(), partition.leader_id() != Some(fetch.leader_id()));
        let (end, debug_state) = (self.input.offset(log.end_offset()), self.debug_state());
        let response = FetchedPartition {
            error: if self.input.one_in(3) {
                self.input.pick(&ERRORS[3..])
            } else {
                ErrorCode::None
            },
            high_watermark: self.input.offset(end),
            log_start_offset: self.input.offset(log.start_offset()),
            diverging_epoch: self
                .input
                .one_in(5)
                .then(|| OffsetAndEpoch::new(end, self.input.epoch(epoch))),
        };
        let batches = (0..self.input.below(3)).map(|index| FetchedBatch {
            base_offset: end.saturating_add(2 * i64::from(index)),
            last_offset: self.input.offset(end.saturating_add(2 * i64::from(index) + 1)),
            leader_epoch: self.input.epoch(epoch),
            is_valid: !self.input.one_in(20),
        });
        let update = self.manager.handle_fetch_response(&fetch, key, &response, batches, now);
        if is_stale {
            self.model.covered.insert("stale response");
            assert!(update.is_none() && debug_state == self.debug_state(), "PR-8");
        }
        self.update_log(update);
        self.manager.finish_fetch(fetch, ErrorCode::None, now);
    }

    fn update_log(&mut self, update: Option<LogUpdate>) {
        let Some(update) = update else { return };
        if self.input.one_in(20) {
            self.model.covered.insert("failure");
            return self.manager.log_update_failed(update);
        }
        self.model.covered.insert(match update.operation() {
            LogOperation::Append { .. } => "append",
            LogOperation::Truncate { .. } => "truncation",
            LogOperation::TruncateFully { .. } => "full truncation",
        });
        self.manager.log_updated(update).unwrap();
    }

    fn poll(&mut self) {
        while let Some(effect) = self.manager.poll_effect() {
            match effect {
                Effect::ProduceResponse { request, key, error, .. }
                | Effect::DeleteRecordsResponse { request, key, error, .. } => {
                    let (deadline, offset) =
                        self.model.delayed_operations.remove(&request).unwrap();
                    if error == ErrorCode::None {
                        let partition = self.manager.partition(key).unwrap();
                        assert!(
                            partition.is_leader() && partition.log().high_watermark() >= offset
                        );
                        self.model.covered.insert("commit");
                    } else if error == ErrorCode::RequestTimedOut {
                        assert!(deadline <= self.now, "PR-7: early timeout");
                        self.model.covered.insert("timeout");
                    }
                }
                Effect::AlterPartition(request) => self.check_alter_partition(request),
                Effect::Fetch { leader_id } => {
                    let (fetch, _) = self.manager.begin_fetch(leader_id, self.now).unwrap();
                    assert!(self.model.fetches.insert(leader_id, fetch).is_none());
                }
                Effect::ListOffsets(request) => self.model.list_offsets.push(request),
                Effect::UpdateLog(update) => self.update_log(Some(update)),
                Effect::Changed { .. } => {}
            }
        }
    }

    fn check_alter_partition(&mut self, request: AlterPartitionRequest) {
        assert!(request.partitions.is_sorted_by(|a, b| a.partition < b.partition), "PR-5");
        for proposal in &request.partitions {
            let proposed: BTreeSet<_> = proposal.isr.iter().map(|it| it.broker_id).collect();
            assert!(proposed.contains(&1), "PR-5");
            let partition = self.manager.find(proposal.partition);
            let Some(partition) = partition.filter(|it| it.has_pending_isr_change()) else {
                continue;
            };
            let isr: BTreeSet<_> = partition.isr().collect();
            let expands = proposed.is_superset(&isr) && proposed.len() == isr.len() + 1;
            assert!(expands || proposed.is_subset(&isr) && proposed != isr, "PR-5");
            self.model.covered.insert(if expands { "expand" } else { "shrink" });
        }
        self.model.is_alter_partition_in_flight = true;
        assert!(self.model.alter_partition.replace(request).is_none(), "PR-5");
    }

    fn request(&mut self) -> (RequestId, i32) {
        self.model.request_count += 1;
        let timeout_ms = self.input.pick(&[i32::MIN, 0, 50, 400, 2_000, i32::MAX]);
        (RequestId(self.model.request_count), timeout_ms)
    }

    fn log(&self, key: PartitionKey) -> LogState {
        self.manager.partition(key).unwrap().log().clone()
    }

    /// Formats the partitions, including their private state, and the gauges, for comparison.
    fn debug_state(&self) -> String {
        format!("{:?} {:?}", self.manager.partitions().collect::<Vec<_>>(), self.manager.stats())
    }
}

impl PartitionSnapshot {
    fn of(partition: &Partition) -> Self {
        Self {
            log: partition.log().clone(),
            epochs: (partition.leader_epoch(), partition.partition_epoch()),
            is_leader: partition.is_leader(),
            has_proposal: partition.has_pending_isr_change(),
        }
    }

    fn check(&self, partition: &Partition, is_resolved: bool) {
        let Self { log, epochs, is_leader, has_proposal } = Self::of(partition);
        let (high_watermark, entries) = (log.high_watermark(), log.epochs().entries());
        assert!([0, log.start_offset(), high_watermark, log.end_offset()].is_sorted(), "PR-1");
        assert!(entries.is_sorted_by(|a, b| a.epoch < b.epoch && a.start_offset < b.start_offset));
        assert!(entries.iter().all(|entry| entry.start_offset <= log.end_offset()), "PR-1");
        assert!(epochs.0 >= self.epochs.0 && epochs.1 >= self.epochs.1, "PR-4");
        let has_proposal_ended = self.has_proposal && !has_proposal;
        assert!(!has_proposal_ended || is_resolved || epochs != self.epochs, "PR-6");
        assert!(is_leader == self.is_leader || epochs.0 > self.epochs.0, "PR-4");
        if !is_leader {
            return;
        }
        assert!(high_watermark >= self.log.high_watermark(), "PR-2");
        assert!(log.end_offset() >= self.log.end_offset(), "PR-2");
        assert_eq!(entries.last().map(|entry| entry.epoch), Some(epochs.0), "PR-2");
        if high_watermark > self.log.high_watermark() {
            let mut members = partition.followers().iter().filter(|it| it.is_in_maximal_isr());
            assert!(members.all(|member| member.log_end_offset() >= high_watermark), "PR-3");
            assert!(!partition.is_under_min_isr(), "PR-3");
        }
    }
}

const fn broker(is_fenced: bool) -> BrokerState<'static> {
    BrokerState { epoch: 5, is_fenced, is_shutting_down: false, rack: None }
}
