//! The share partitions that this broker leads. A [`SharePartitionManager`] decides which member
//! holds which record. The broker reads its logs, waits, and carries the manager's calls.
//!
//! The manager's lock is taken last, apart from that of the metadata cache, and never held during
//! I/O. The task of a fetch does the reads for it.

mod dead_letters;
mod env;

use crate::api::find_offset;
use crate::config::static_config::StaticConfig;
use crate::coordinator::{Coordinators, Persister};
use crate::log::{DiskPermit, Positions};
use crate::net::Network;
use crate::peers::BrokerPool;
use crate::records::Codec;
use crate::stats::TopicStats;
use crate::sync::lock;
use crate::tasks::{Spawner, block_if_large};
use crate::topics::{MetadataCache, Topics};
use dead_letters::Permits;
use env::Env;
use kafka_coordination::broker::PartitionChange;
use kafka_coordination::wire::dispatch::{
    Reply, ShareEffect, ShareEnv, ShareManagerConfig, ShareOutcome, SharePartitionConfig,
    SharePartitionManager, ShareRead,
};
use kafka_coordination::{Clock, ErrorCode, Monotonic, RequestId, SystemClock};
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::timeout;

/// The share sessions and share partitions of the broker.
#[derive(Debug)]
pub(crate) struct SharePartitions {
    state: Mutex<State>,
    /// Wakes the timer when there is an earlier deadline.
    timer: Notify,
    /// The configs of a group that overrides none.
    defaults: SharePartitionConfig,
    static_config: StaticConfig,
    cache: Arc<MetadataCache>,
    persister: Arc<Persister>,
    brokers: Arc<BrokerPool>,
    dead_letter_permits: Permits,
    codec: Codec,
    spawner: Spawner,
    clock: SystemClock,
}

#[derive(Debug)]
struct State {
    manager: SharePartitionManager,
    /// The tasks of the requests that have no response yet.
    requests: HashMap<RequestId, UnboundedSender<Step>>,
    last_id: u64,
    /// The deadline for which the timer is armed.
    timer_deadline: Option<Monotonic>,
}

/// What the task of a request does next.
#[derive(Debug)]
enum Step {
    Read(ShareRead),
    Respond(ShareOutcome),
}

/// A request that waits for its response. Dropping it gives its read back.
#[derive(Debug)]
pub(crate) struct PendingRequest<'a> {
    shares: &'a Arc<SharePartitions>,
    steps: UnboundedReceiver<Step>,
    /// The read that waits for memory.
    read: Option<ShareRead>,
}

impl SharePartitions {
    pub(crate) fn new(
        configs: &StaticConfig,
        cache: Arc<MetadataCache>,
        coordinators: &Coordinators,
        codec: Codec,
        spawner: Spawner,
        clock: SystemClock,
    ) -> Arc<Self> {
        let (mut config, mut defaults) =
            (ShareManagerConfig::default(), SharePartitionConfig::default());
        configs.read_into("fetch.max.bytes", &mut config.fetch_max_bytes);
        configs.read_into("group.share.max.share.sessions", &mut config.max_sessions);
        let prefix = &mut config.dead_letter_topic_prefix;
        configs.read_into("errors.deadletterqueue.topic.name.prefix", prefix);
        configs.read_into("group.share.delivery.count.limit", &mut defaults.delivery_count_limit);
        configs.read_into("group.share.partition.max.record.locks", &mut defaults.max_record_locks);
        configs.read_into("group.share.record.lock.duration.ms", &mut defaults.lock_duration_ms);
        let manager = SharePartitionManager::new(config);
        let state = State { manager, requests: HashMap::new(), last_id: 0, timer_deadline: None };
        Arc::new(Self {
            state: Mutex::new(state),
            timer: Notify::new(),
            defaults,
            static_config: configs.clone(),
            cache,
            persister: Arc::clone(&coordinators.persister),
            brokers: Arc::clone(&coordinators.brokers),
            dead_letter_permits: Permits::new(),
            codec,
            spawner,
            clock,
        })
    }

    /// Starts a request. `start` passes it to the manager, under the id and with the topics that it
    /// is given.
    pub(crate) fn start(
        self: &Arc<Self>,
        start: impl FnOnce(&mut SharePartitionManager, RequestId, &Topics, &dyn ShareEnv),
    ) -> PendingRequest<'_> {
        let (sender, steps) = unbounded_channel();
        self.update(|state, env| {
            state.last_id += 1;
            let id = RequestId(state.last_id);
            state.requests.insert(id, sender);
            state.manager.set_share_version(env.topics().image().feature("share.version"));
            start(&mut state.manager, id, env.topics(), env);
        });
        PendingRequest { shares: self, steps, read: None }
    }

    pub(crate) fn partition_changed(self: &Arc<Self>, change: &PartitionChange) {
        let changes = change.changes;
        if changes.high_watermark || changes.leadership || changes.log_start_offset {
            self.update(|state, env| state.manager.partition_changed(change.id, env));
        }
    }

    pub(crate) fn disconnected(self: &Arc<Self>, connection: u64) {
        self.update(|state, env| state.manager.disconnected(connection, env));
    }

    /// Ends locks and waits, forever.
    pub(crate) async fn run_timer(self: &Arc<Self>) {
        loop {
            let deadline = self.update(|state, env| {
                state.manager.handle_timeout(env);
                state.timer_deadline = state.manager.next_deadline();
                state.timer_deadline
            });
            let ms = deadline.map(|it| it.millis_since(self.clock.monotonic()).max(0));
            let delay = ms.map_or(Duration::MAX, |ms| Duration::from_millis(ms.unsigned_abs()));
            let _ = timeout(delay, self.timer.notified()).await;
        }
    }

    /// Runs `call`, and starts the resulting effects.
    fn update<T>(self: &Arc<Self>, call: impl FnOnce(&mut State, &Env<'_>) -> T) -> T {
        let state = &mut *lock(&self.state);
        let env = &Env::new(self);
        let result = call(state, env);
        while let Some(effect) = state.manager.poll(env) {
            self.execute(effect, state, env);
        }
        let deadline = state.manager.next_deadline();
        if deadline.is_some_and(|at| state.timer_deadline.is_none_or(|armed| at < armed)) {
            state.timer_deadline = deadline;
            self.timer.notify_one();
        }
        result
    }

    fn execute(self: &Arc<Self>, effect: ShareEffect, state: &mut State, env: &Env<'_>) {
        let shares = Arc::clone(self);
        match effect {
            // Sending fails if the client has disconnected.
            ShareEffect::Respond(id, outcome) => {
                if let Some(task) = state.requests.remove(&id) {
                    _ = task.send(Step::Respond(outcome));
                }
            }
            ShareEffect::Read(id, read) => {
                let unsent = state.requests.get(&id).and_then(|it| it.send(Step::Read(read)).err());
                if let Some(Step::Read(read)) = unsent.map(|error| error.0) {
                    state.manager.read_completed(read, env);
                }
            }
            ShareEffect::State(call) => self.persister.call(call, move |result| {
                shares.update(|state, env| state.manager.state_completed(result, env));
            }),
            ShareEffect::ListOffsets(id, call) => self.spawner.spawn(async move {
                let cost = call.search().map_or(0, |_| usize::MAX);
                let reply = block_if_large(cost, || find_offset(&shares.cache.topics(), call));
                let reply = reply.unwrap_or_else(Reply::from);
                shares.update(|state, env| state.manager.offset_listed(id, reply, env));
            }),
            ShareEffect::DeadLetter(mut letters) => self.spawner.spawn(async move {
                let result = shares.produce(&mut letters).await;
                shares.update(|it, env| it.manager.dead_letters_produced(letters, result, env));
            }),
        }
    }

    async fn read_logs(
        &self,
        read: &mut ShareRead,
        positions: &mut Positions,
        network: &Network,
        stats: &TopicStats,
    ) {
        let mut permit = DiskPermit::new(&network.disk_permits);
        loop {
            let topics = self.cache.topics();
            while let Some(id) = read.partition().filter(|_| !permit.is_denied()) {
                let bytes_before = read.record_bytes();
                match topics.partition_by_id(id) {
                    Some(partition) => partition.share_read(read, positions, &mut permit),
                    None => read.fail(ErrorCode::NotLeaderOrFollower),
                }
                let bytes = read.record_bytes().saturating_sub(bytes_before);
                stats.of(topics.by_id(id.topic_id)).share_read_bytes.add(bytes);
            }
            if permit.end_pass() {
                return;
            }
            read.rewind();
            permit.acquire().await;
        }
    }

    fn read_completed(self: &Arc<Self>, read: ShareRead) {
        self.update(|state, env| state.manager.read_completed(read, env));
    }
}

impl PendingRequest<'_> {
    /// Reads logs, with at most `max_bytes` of records, until the request has its response. Records
    /// are acquired only while there is memory for their response.
    pub(crate) async fn outcome(
        mut self,
        network: &Network,
        stats: &TopicStats,
        max_bytes: usize,
    ) -> Option<ShareOutcome> {
        let positions = &mut Positions::default();
        loop {
            let read = match self.steps.recv().await? {
                Step::Respond(outcome) => return Some(outcome),
                Step::Read(read) => self.read.insert(read),
            };
            read.set_max_bytes(max_bytes.min(network.max_record_bytes()));
            self.shares.read_logs(read, positions, network, stats).await;
            let (bytes, pool) = (read.record_bytes(), &network.responses);
            let mut reservation = pool.try_reserve(bytes);
            if reservation.is_none() && bytes > 0 {
                read.rewind();
                reservation = Some(pool.reserve(bytes).await);
                self.shares.read_logs(read, positions, network, stats).await;
            }
            self.shares.read_completed(self.read.take()?);
            drop(reservation);
        }
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        self.steps.close();
        if let Ok(Step::Read(read)) = self.steps.try_recv() {
            self.read = Some(read);
        }
        if let Some(read) = self.read.take() {
            self.shares.read_completed(read);
        }
    }
}
