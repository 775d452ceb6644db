//! A simulated broker on the `broker` layer: its lifecycle, metadata updates and writes, and the
//! effects (I/O requests) that the state machines return.

mod bugs;
mod compaction;
mod connections;
mod coordinators;
mod fetch;
mod follower;
mod message_bugs;
mod refetch;
mod requests;
mod share_fetch;
mod share_state;

pub(crate) use bugs::{BUGS, Bug};

use crate::checker::Invariant;
use crate::coverage::RareState;
use crate::network::{Context, Event, Node, OffsetCommit, Reply, ReplyTo, Request, Response};
use crate::scenario::{LISTENER, REPLICA_LAG_MAX_MS, WRITE_TIMEOUT_MS, endpoint};
use crate::storage::{BatchId, Storage};
use connections::Connections;
use coordinators::Coordinators;
use fetch::DelayedFetch;
use kafka_coordination::broker::{
    Admission, Appended, MetadataStep, PartitionChange, PartitionLog, ReplicaChange, ReplicaFetch,
    ReplicaListOffsets, Replication, ReplicationEffect,
};
use kafka_coordination::fetch::{CacheConfig, ChangeTracking, FetchCache};
use kafka_coordination::lifecycle::{
    AdvertisedListener, BrokerLifecycle, BrokerState, CleanShutdown, LifecycleConfig,
    LifecycleEffect, Registration,
};
use kafka_coordination::metadata::{
    BrokerRegistration, ImageUpdate, MetadataLoader, SecurityProtocol,
};
use kafka_coordination::partition::{
    Acks, AlterPartitionRequest, Partition, PartitionError, ReplicationConfig,
};
use kafka_coordination::producer::ProducerConfig;
use kafka_coordination::transaction::{MarkId, TransactionMarker};
use kafka_coordination::wire::dispatch::{AdmissionCall, DeadLetters, FetchSessions};
use kafka_coordination::{
    ErrorCode, LogDirectoryId, Monotonic, RequestId, TopicIdPartition, TopicPartition,
};
use refetch::LogCopy;
use requests::{ProduceCallId, Produces};
use share_fetch::SharePartitions;
use share_state::ShareState;
use std::collections::BTreeMap;
use std::mem;

/// The state that survives a broker restart.
#[derive(Default)]
pub(crate) struct Disk {
    pub(crate) logs: BTreeMap<TopicIdPartition, Storage>,
    pub(crate) clean_shutdown: Option<CleanShutdown>,
}

/// A request that this broker has sent, with the state that is needed to handle its response.
enum InFlightRequest {
    Register(RequestId),
    Heartbeat(RequestId),
    AlterPartition(AlterPartitionRequest),
    Fetch(ReplicaFetch),
    ListOffsets(ReplicaListOffsets),
    Refetch(Box<LogCopy>),
    ProduceVerification(ProduceCallId, AdmissionCall),
    OffsetVerification(ReplyTo, OffsetCommit, Admission),
    Marker { shard: TopicIdPartition, mark: MarkId, partition: TopicPartition },
    ShareState(RequestId),
    DeadLetters(Box<DeadLetters>),
}

impl InFlightRequest {
    /// Copies the request, if the host can report a second result for it: a response after the
    /// timeout, or the timeout after a response. The other requests hold a value that the first
    /// result consumes.
    fn for_second_result(&self, cx: &Context) -> Option<Self> {
        match *self {
            Self::Register(request) => Some(Self::Register(request)),
            Self::Heartbeat(request) => Some(Self::Heartbeat(request)),
            Self::AlterPartition(ref request) => Some(Self::AlterPartition(request.clone())),
            // A second result may complete the transaction while a retry of the marker is in
            // flight. Only transaction version 2 rejects that retry in the next transaction.
            Self::Marker { shard, mark, ref partition } => {
                let is_safe = cx.scenario.transaction_version.raises_epoch();
                is_safe.then(|| Self::Marker { shard, mark, partition: partition.clone() })
            }
            Self::ShareState(request) => Some(Self::ShareState(request)),
            Self::Fetch(_)
            | Self::DeadLetters(_)
            | Self::ListOffsets(_)
            | Self::Refetch(_)
            | Self::ProduceVerification(..)
            | Self::OffsetVerification(..) => None,
        }
    }
}

/// An `acks=all` write that waits for replication.
struct DelayedWrite {
    waiter: Waiter,
    id: TopicIdPartition,
    last_offset: i64,
    /// `None` for a duplicate of a deleted batch.
    batch: Option<BatchId>,
}

enum Waiter {
    Produce(ProduceCallId),
    Marker(ReplyTo),
}

pub(crate) struct Broker {
    id: i32,
    pub(crate) disk: Disk,
    /// When the broker restarts. `Some` while the process is not running.
    pub(crate) restart_at: Option<Monotonic>,
    pub(crate) paused_until: Monotonic,
    pub(crate) metadata_stalled_until: Monotonic,
    pub(crate) alter_partition_lost_until: Monotonic,
    /// Whether the controller still receives the `AlterPartition` requests during the outage.
    pub(crate) loses_only_responses: bool,
    pub(crate) disk_full_until: Monotonic,
    lifecycle: BrokerLifecycle,
    loader: MetadataLoader,
    loaded_batches: usize,
    last_update: Option<ImageUpdate>,
    replication: Replication,
    logs: BTreeMap<TopicIdPartition, PartitionLog>,
    /// The copies that have no request in flight.
    copies: BTreeMap<TopicIdPartition, Box<LogCopy>>,
    fetch_sessions: FetchSessions,
    coordinators: Coordinators,
    share_state: ShareState,
    share_partitions: SharePartitions,
    in_flight: BTreeMap<u64, InFlightRequest>,
    delayed_writes: BTreeMap<RequestId, DelayedWrite>,
    connections: Connections,
    produces: Produces,
    delayed_fetches: BTreeMap<RequestId, DelayedFetch>,
    /// The earliest timer that is scheduled.
    timer: Option<Monotonic>,
    bugs: bugs::BugState,
}

impl Broker {
    pub(crate) fn start(id: i32, disk: Disk, cx: &mut Context) -> Self {
        let mut registration = Registration::new(id, "cluster", &mut cx.rng.0);
        let (host, port) = endpoint(id);
        let listener = AdvertisedListener::new(LISTENER, &host, port, SecurityProtocol::Plaintext);
        registration.listeners.push(listener);
        registration.directories.push(LogDirectoryId::random(&mut cx.rng.0));
        registration.previous_epoch = CleanShutdown::previous_epoch([disk.clean_shutdown]);
        let mut lifecycle_config = LifecycleConfig::new(registration);
        lifecycle_config.heartbeat_interval_ms = 200;

        let mut config = ReplicationConfig::default();
        config.replica_lag_time_max_ms = REPLICA_LAG_MAX_MS;
        config.replica_fetch_backoff_ms = 80;
        config.replica_fetch_wait_max_ms = 250;
        config.replica_fetch_max_bytes = cx.scenario.replica_fetch_limits.partition_max_bytes;
        config.replica_fetch_response_max_bytes = cx.scenario.replica_fetch_limits.max_bytes;
        if let Some(compaction) = cx.scenario.compaction {
            config.log_cleaner_delete_retention_ms = compaction.delete_retention_ms;
            config.tombstone_hold_max_ms = compaction.tombstone_hold_max_ms;
        }
        let cache_config = CacheConfig::default().with_change_tracking(ChangeTracking::On);
        let cache_config = cache_config
            .with_slots(cx.scenario.fetch_session_slots)
            .unwrap()
            .with_eviction_ms(2_000);

        cx.schedule(cx.now, Node::Broker(id), Event::Metadata);
        Self {
            id,
            disk,
            restart_at: None,
            paused_until: cx.now,
            metadata_stalled_until: cx.now,
            alter_partition_lost_until: cx.now,
            loses_only_responses: false,
            disk_full_until: cx.now,
            lifecycle: BrokerLifecycle::start(lifecycle_config, cx.now).unwrap(),
            loader: MetadataLoader::new(),
            loaded_batches: 0,
            last_update: None,
            replication: Replication::new(config, id, 0, cx.now).unwrap(),
            logs: BTreeMap::new(),
            copies: BTreeMap::new(),
            fetch_sessions: FetchSessions::new(FetchCache::new(cache_config.unwrap())),
            coordinators: Coordinators::default(),
            share_state: ShareState::default(),
            share_partitions: SharePartitions::new(),
            in_flight: BTreeMap::new(),
            delayed_writes: BTreeMap::new(),
            connections: Connections::default(),
            produces: Produces::default(),
            delayed_fetches: BTreeMap::new(),
            timer: None,
            bugs: bugs::BugState::default(),
        }
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.restart_at.is_none() && self.lifecycle.state() >= BrokerState::Running
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.is_serving()
            && self.replication.manager().stats().delayed_operations == 0
            && !self.logs.values().any(PartitionLog::needs_refetch)
    }

    pub(crate) fn replica(&self, id: TopicIdPartition) -> Option<&Partition> {
        self.replication.manager().find(id).filter(|_| self.restart_at.is_none())
    }

    pub(crate) fn begin_controlled_shutdown(&mut self, cx: &mut Context) {
        self.replication.begin_controlled_shutdown();
        self.lifecycle.shut_down(cx.now);
        self.execute_effects(cx);
    }

    /// Flushes the logs and ends the process.
    pub(crate) fn stop(&mut self, cx: &mut Context) {
        self.write_high_watermarks();
        self.disk.clean_shutdown =
            self.lifecycle.epoch().map(|broker_epoch| CleanShutdown { broker_epoch });
        self.exit(cx);
    }

    pub(crate) fn crash(&mut self, cx: &mut Context) {
        cx.checker.broker_with_data_loss = Some(self.id);
        self.disk.clean_shutdown = None;
        if cx.has_bug(Bug::CleanShutdownWithoutFlush) {
            self.stop(cx);
        }
        for (id, storage) in &mut self.disk.logs {
            let last_committed = cx.checker.log(*id).end_offset() - 1;
            let before = storage.batch_at(last_committed);
            storage.lose_unflushed_batches(&mut cx.rng);
            let is_lost = storage.batch_at(last_committed) != before;
            cx.coverage.reach_if(is_lost, RareState::CommittedRecordsLostInCrash);
        }
        self.exit(cx);
    }

    fn exit(&mut self, cx: &mut Context) {
        let at = cx.random_time(10, 1_500);
        self.restart_at = Some(at);
        cx.schedule(at, self.node(), Event::Timer);
    }

    /// Returns whether the event may have changed a replica.
    pub(crate) fn handle(&mut self, event: Event, cx: &mut Context) -> bool {
        if let Some(at) = self.restart_at {
            if at <= cx.now {
                // No real host can get these responses: the connections on which they would arrive
                // died with the process, and so did the `DeadLetters` that a result must come with.
                // Nor could the crate detect them: a new persister or share partition manager uses
                // the same ids again. The requests still reach their receivers, however late.
                self.in_flight.retain(|_, it| {
                    !matches!(it, InFlightRequest::ShareState(_) | InFlightRequest::DeadLetters(_))
                });
                // The other new state machines get the responses to the requests of the old ones.
                let (in_flight, produces) =
                    (mem::take(&mut self.in_flight), mem::take(&mut self.produces));
                *self = Self {
                    in_flight,
                    produces,
                    ..Self::start(self.id, mem::take(&mut self.disk), cx)
                };
                self.inject_stale_broker_epoch(cx);
            }
            return at <= cx.now;
        }
        if cx.now < self.paused_until {
            cx.schedule(self.paused_until, self.node(), event);
            return false;
        }
        for storage in self.disk.logs.values_mut() {
            storage.is_disk_full = cx.now < self.disk_full_until;
        }
        match event {
            Event::Request(reply_to, request) if self.is_serving() => {
                self.serve(reply_to, request, cx);
            }
            Event::Request(reply_to, _) => {
                self.respond(reply_to, Err(ErrorCode::NetworkException), cx);
            }
            Event::Response(id, response) => {
                let Some(in_flight) = self.in_flight.remove(&id) else { return false };
                self.in_flight.extend(in_flight.for_second_result(cx).map(|it| (id, it)));
                self.receive(in_flight, response, cx);
            }
            Event::Timer => {
                self.timer.take_if(|at| *at <= cx.now);
                self.compact_logs(cx);
                self.check_contents(cx);
                self.lifecycle.handle_timeout(cx.now);
                self.replication.handle_timeout(cx.now);
                self.handle_coordinator_timeouts(cx);
                self.with_manager(cx, |it, env| it.handle_timeout(env));
                if cx.rng.percent(10) && self.replication.take_checkpoint_due() {
                    self.write_high_watermarks();
                }
            }
            Event::Metadata => self.read_metadata(cx),
        }
        self.poll_refetches(cx);
        self.execute_effects(cx);
        self.write_caught_up(cx);
        true
    }

    const fn node(&self) -> Node {
        Node::Broker(self.id)
    }

    fn respond(&self, reply_to: ReplyTo, response: Response, cx: &mut Context) {
        cx.respond(self.node(), reply_to, response);
    }

    fn send(&mut self, to: Node, request: Request, in_flight: InFlightRequest, cx: &mut Context) {
        self.in_flight.insert(cx.send_request(self.node(), to, request), in_flight);
    }

    fn write_high_watermarks(&mut self) {
        for partition in self.replication.manager().partitions() {
            let storage = self.disk.logs.get_mut(&partition.id()).unwrap();
            storage.high_watermark = partition.log().high_watermark();
        }
    }

    /// Reads a random count of batches from the metadata log, and applies them as one update.
    fn read_metadata(&mut self, cx: &mut Context) {
        let unread = cx.metadata_log.len() - self.loaded_batches;
        if unread == 0 {
            return;
        }
        if cx.now < self.metadata_stalled_until {
            return cx.schedule(self.metadata_stalled_until, self.node(), Event::Metadata);
        }
        let count = if cx.rng.percent(50) { unread } else { 1 + cx.rng.below(unread) };
        let bytes = cx.metadata_log[self.loaded_batches..][..count].concat();
        self.loaded_batches += count;
        assert_eq!(self.loader.load_batches(&bytes).unwrap(), []);
        let update = self.loader.publish().unwrap();
        self.apply(&update, cx);
        self.lifecycle.handle_update(&update, cx.now);
        self.last_update = Some(update);
        if count < unread {
            let at = cx.random_time(1, 3 * cx.scenario.max_latency_ms);
            cx.schedule(at, self.node(), Event::Metadata);
        }
    }

    fn apply(&mut self, update: &ImageUpdate, cx: &mut Context) {
        let steps = self.replication.apply(update, cx.now);
        // A changed broker registration may advance a high watermark in a leader epoch that one of
        // the steps then ends.
        self.check_local_replicas(cx);
        let incarnation = update.image().broker(self.id).map(BrokerRegistration::incarnation_id);
        if !steps.is_empty() && incarnation != Some(self.lifecycle.registration().incarnation_id) {
            cx.checker.fail(
                Invariant::NoStaleMetadataImage,
                format!("broker {} executes {steps:?}", self.id),
            );
        }
        for step in steps {
            self.execute_step(step, update, cx);
            self.check_elected_logs(cx);
        }
        self.check_coordinators(cx);
    }

    fn execute_step(&mut self, step: MetadataStep, update: &ImageUpdate, cx: &mut Context) {
        match step {
            MetadataStep::DeleteStrayLogs => {
                self.disk.clean_shutdown = None;
                let before = self.disk.logs.len();
                self.disk.logs.retain(|id, _| !self.replication.is_stray(update.image(), *id));
                cx.coverage.reach_if(self.disk.logs.len() < before, RareState::StrayLogDeleted);
            }
            MetadataStep::Remove { id, reason, .. } => {
                self.replication.remove(self.logs.get_mut(&id).unwrap(), reason);
                self.poll_shard(id, cx);
                self.logs.remove(&id);
                self.disk.logs.remove(&id);
            }
            MetadataStep::Open(change) => self.open(change, cx),
            MetadataStep::Update(change) => self.update_with_bugs(change, cx),
            MetadataStep::Resign { kind, partition, .. } => self.resign(kind, partition, cx),
            MetadataStep::Elect { kind, partition, leader_epoch } => {
                self.elect(kind, partition, leader_epoch, cx);
            }
            MetadataStep::TopicsChanged(changes) => self.topics_changed(&changes, cx),
        }
    }

    fn open(&mut self, change: ReplicaChange, cx: &mut Context) {
        let id = change.id;
        let storage = self.disk.logs.entry(id).or_default();
        let partition = TopicPartition::new(change.topic.clone(), id.partition);
        let mut log = PartitionLog::new(partition, ProducerConfig::default());
        let (start_offset, high_watermark) = (storage.start_offset, storage.high_watermark);
        log.recover(storage, start_offset, high_watermark, cx.time()).unwrap();
        if let Some(caught_up) = storage.caught_up {
            log.restore_caught_up(caught_up);
        }
        self.replication.open(change, &mut log, storage.recovered_epochs(), cx.now).unwrap();
        self.logs.insert(id, log);
    }

    fn serve(&mut self, reply_to: ReplyTo, request: Request, cx: &mut Context) {
        let served = match request {
            Request::Encoded(request) => return self.serve_encoded(reply_to, None, request, cx),
            Request::Pipelined { connection, number, request } => {
                return self.connections.receive((connection, number), reply_to, request);
            }
            Request::Share { connection, request } => {
                return self.serve_share(reply_to, connection, request, cx);
            }
            Request::Disconnect(connection) => return self.disconnect(connection, cx),
            Request::DeleteRecords { id, offset } => self.delete_records(id, offset, cx),
            Request::WriteMarker { id, marker } => self.write_marker(reply_to, id, &marker, cx),
            Request::Transaction { transactional_id, request } => {
                self.serve_transaction(reply_to, &transactional_id, &request, cx)
            }
            Request::Group(request) => self.serve_group(reply_to, request, cx),
            other => panic!("{other:?}"),
        };
        if let Err(error) = served {
            self.respond(reply_to, Err(error), cx);
        }
    }

    fn receive(&mut self, in_flight: InFlightRequest, response: Response, cx: &mut Context) {
        macro_rules! reply_as {
            ($variant:path) => {
                response.map(|reply| match reply {
                    $variant(content) => content,
                    other => panic!("{other:?}"),
                })
            };
        }
        match in_flight {
            InFlightRequest::Register(request) => {
                let epoch = reply_as!(Reply::BrokerEpoch);
                self.lifecycle.handle_registration_response(request, epoch, cx.now);
            }
            InFlightRequest::Heartbeat(request) => {
                self.lifecycle.handle_heartbeat_response(
                    request,
                    reply_as!(Reply::Heartbeat),
                    cx.now,
                );
            }
            InFlightRequest::AlterPartition(request) => {
                let is_lost = cx.now < self.alter_partition_lost_until;
                let results = if is_lost {
                    Err(ErrorCode::NetworkException)
                } else {
                    reply_as!(Reply::AlterPartition)
                };
                let results = bugs::alter_partition_results(&request, results, cx);
                self.replication.handle_alter_partition_response(request.id, results, cx.now);
            }
            InFlightRequest::Fetch(fetch) => self.receive_fetch(fetch, response, cx),
            InFlightRequest::Refetch(copy) => self.receive_refetch(copy, response, cx),
            InFlightRequest::ListOffsets(request) => {
                self.receive_list_offsets(request, response, cx);
            }
            InFlightRequest::ProduceVerification(id, call) => {
                self.complete_verification(id, call, coordinators::outcome(&response, cx), cx);
            }
            InFlightRequest::OffsetVerification(reply_to, commit, admission) => {
                let outcome = coordinators::outcome(&response, cx);
                if let Err(error) = self.finish_commit(reply_to, &commit, admission, outcome, cx) {
                    self.respond(reply_to, Err(error), cx);
                }
            }
            InFlightRequest::Marker { shard, mark, partition } => {
                self.handle_marker_response(shard, mark, &partition, &response, cx);
            }
            InFlightRequest::ShareState(id) => self.receive_share_state(id, response, cx),
            InFlightRequest::DeadLetters(it) => self.receive_dead_letters(*it, response, cx),
        }
    }

    fn append_marker(
        &mut self,
        reply_to: ReplyTo,
        id: TopicIdPartition,
        marker: &TransactionMarker,
        cx: &mut Context,
    ) -> Result<(), ErrorCode> {
        let log = self.logs.get_mut(&id).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let storage = self.disk.logs.get_mut(&id).unwrap();
        let request = RequestId(cx.unique_id());
        let acks = Acks::of_request(request, -1, WRITE_TIMEOUT_MS).unwrap();
        let pending = self.replication.begin_append(log, acks).map_err(PartitionError::code)?;
        let appended = log
            .append_marker(marker, cx.time(), |batch| storage.push(batch.parts().concat()))
            .map_err(|error| error.code())?;
        self.replication.appended(pending, log, &appended, cx.now).unwrap();
        self.delay_write(request, Waiter::Marker(reply_to), id, &appended, cx);
        Ok(())
    }

    fn delay_write(
        &mut self,
        request: RequestId,
        waiter: Waiter,
        id: TopicIdPartition,
        appended: &Appended,
        cx: &mut Context,
    ) {
        let (log, last_offset) = (&self.logs[&id], appended.offsets.end - 1);
        if appended.is_duplicate {
            let epochs = self.replication.partition(log).unwrap().log().epochs();
            let is_earlier_epoch = epochs.epoch_for_offset(last_offset) != log.leader_epoch();
            cx.coverage.reach_if(is_earlier_epoch, RareState::DuplicateOnNewLeader);
            cx.coverage
                .reach_if(last_offset >= log.high_watermark(), RareState::UncommittedDuplicate);
        }
        let batch = self.disk.logs[&id].batch_at(last_offset);
        self.delayed_writes.insert(request, DelayedWrite { waiter, id, last_offset, batch });
    }

    fn complete_write(&mut self, request: RequestId, error: ErrorCode, cx: &mut Context) {
        let Some(write) = self.delayed_writes.remove(&request) else { return };
        let DelayedWrite { waiter, id, last_offset, batch } = write;
        match error {
            ErrorCode::None => {
                // The producer checks this too, but only after the network's latency.
                self.check_local_replicas(cx);
                let log = cx.checker.log(id);
                let is_committed = batch.is_some_and(|it| log.contains(it));
                if !is_committed && last_offset >= log.start_offset {
                    cx.checker.fail(
                        Invariant::AcknowledgedWriteIsCommitted,
                        format!("offset {last_offset} of {id:?}"),
                    );
                }
            }
            ErrorCode::RequestTimedOut => cx.coverage.reach(RareState::WriteTimedOut),
            ErrorCode::NotLeaderOrFollower => cx.coverage.reach(RareState::WriteFailedByNewLeader),
            _ => cx.coverage.reach(RareState::TopicDeletedDuringDelayedWrite),
        }
        match waiter {
            Waiter::Produce(call) => self.complete_append(call, error, cx),
            Waiter::Marker(reply_to) => {
                let response = if error == ErrorCode::None { Ok(Reply::Done) } else { Err(error) };
                self.respond(reply_to, response, cx);
            }
        }
    }

    fn delete_records(
        &mut self,
        id: TopicIdPartition,
        offset: i64,
        cx: &Context,
    ) -> Result<(), ErrorCode> {
        let log = self.logs.get_mut(&id).ok_or(ErrorCode::NotLeaderOrFollower)?;
        self.replication
            .delete_records(RequestId(0), log, offset, WRITE_TIMEOUT_MS, cx.now)
            .map_err(PartitionError::code)
    }

    fn execute_effects(&mut self, cx: &mut Context) {
        while self.restart_at.is_none() {
            if let Some(effect) = self.lifecycle.poll_effect() {
                self.execute_lifecycle_effect(effect, cx);
            } else if let Some(effect) = self.replication.poll_effect() {
                self.execute_replication_effect(effect, cx);
            } else if !self.resume_fetch(cx)
                && !self.serve_pipelined(cx)
                && !self.send_verification(cx)
                && !self.poll_share_state(cx)
                && !self.poll_share_partitions(cx)
            {
                break;
            }
        }
        self.inject_early_acks(cx);
        self.check_local_replicas(cx);
        let deadlines = [
            self.lifecycle.next_deadline(),
            self.replication.next_deadline(),
            self.share_state.next_deadline(),
        ];
        let deadlines = deadlines.into_iter().flatten().chain(self.coordinators.deadlines());
        let deadlines = deadlines.chain(self.share_partitions.deadlines());
        let next =
            deadlines.chain(self.fetch_deadlines()).chain(self.verification_deadlines()).min();
        if let Some(at) = next.filter(|at| self.timer.is_none_or(|timer| *at < timer)) {
            self.timer = next;
            cx.schedule(at, self.node(), Event::Timer);
        }
    }

    fn execute_lifecycle_effect(&mut self, effect: LifecycleEffect, cx: &mut Context) {
        match effect {
            LifecycleEffect::Register { request } => {
                let message = Request::Register(Box::new(self.lifecycle.registration().clone()));
                self.send(Node::Controller, message, InFlightRequest::Register(request), cx);
            }
            LifecycleEffect::Heartbeat { request, heartbeat } => {
                let message = Request::Heartbeat(heartbeat);
                self.send(Node::Controller, message, InFlightRequest::Heartbeat(request), cx);
            }
            LifecycleEffect::Entered(BrokerState::Recovery) => {
                self.replication.set_broker_epoch(self.lifecycle.epoch().unwrap());
                self.apply(&self.last_update.clone().unwrap(), cx);
                self.lifecycle.ready(cx.now);
            }
            LifecycleEffect::Entered(BrokerState::ShuttingDown) => {
                cx.coverage.reach(RareState::ControlledShutdownCompleted);
                self.stop(cx);
            }
            _ => {}
        }
    }

    fn execute_replication_effect(&mut self, effect: ReplicationEffect, cx: &mut Context) {
        match effect {
            ReplicationEffect::Changed(change) => self.handle_partition_change(&change, cx),
            ReplicationEffect::ProduceResponse { request, error, .. } => {
                self.complete_write(request, error, cx);
            }
            ReplicationEffect::DeleteRecordsResponse { error, .. } => {
                cx.coverage.reach_if(error == ErrorCode::None, RareState::DeleteRecordsCompleted);
            }
            ReplicationEffect::AlterPartition(request) => {
                self.inject_early_isr_changes(&request, cx);
                let (message, in_flight) =
                    (request.clone(), InFlightRequest::AlterPartition(request));
                let is_lost =
                    cx.now < self.alter_partition_lost_until && !self.loses_only_responses;
                // The fault injector never responds, so a request that is sent to it is lost.
                let to = if is_lost { Node::FaultInjector } else { Node::Controller };
                self.send(to, Request::AlterPartition(message), in_flight, cx);
            }
            ReplicationEffect::Fetch { leader_id } => self.send_fetch(leader_id, cx),
            ReplicationEffect::ListOffsets(request) => self.send_list_offsets(request, cx),
            ReplicationEffect::UpdateLog(update) => self.update_log(Some(update), cx),
        }
    }

    fn handle_partition_change(&mut self, change: &PartitionChange, cx: &mut Context) {
        self.fetch_sessions.partition_changed(change);
        if change.changes.leadership || change.changes.high_watermark {
            self.with_manager(cx, |it, env| it.partition_changed(change.id, env));
        }
        let Some(partition) = self.replication.manager().find(change.id) else { return };
        let storage = self.disk.logs.get_mut(&change.id).unwrap();
        if change.changes.leader_epochs {
            storage.epochs = partition.log().epochs().clone();
        }
        if change.changes.log_start_offset {
            storage.set_start_offset(partition.log().start_offset());
        }
        self.poll_shard(change.id, cx);
    }

    /// Passes each replica to the invariant checker, which compares it with the committed log.
    fn check_local_replicas(&mut self, cx: &mut Context) {
        for partition in self.replication.manager().partitions() {
            let storage = self.disk.logs.get_mut(&partition.id()).unwrap();
            cx.checker.check_replica(self.id, partition, storage);
        }
    }
}
