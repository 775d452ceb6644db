//! The [`Replication`] state machine in one mutex, and the execution of its effects: the responses,
//! requests and change notifications that it emits.

use super::Partition;
use super::syncs::MAX_CONCURRENT_SYNCS;
use crate::fetch::Sessions;
use crate::internal::is_internal;
use crate::share::SharePartitions;
use crate::stats::CleanerCounters;
#[cfg(test)]
use crate::storage::disk::injection;
use crate::sync::lock;
use crate::tasks::Spawner;
use kafka_coordination::broker::{
    Appended, PartitionChange, PartitionLog, Replication, ReplicationEffect,
};
use kafka_coordination::partition::{
    Acks, Partition as PartitionState, PartitionError, PendingAppend, RemoteReplica,
    ReplicationStats,
};
use kafka_coordination::wire::dispatch::{PreparedAppend, Reply};
use kafka_coordination::{
    Clock, ErrorCode, Monotonic, RequestId, SystemClock, Timestamp, TopicIdPartition,
};
use std::cell::Cell;
use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::time::timeout;

/// The state that all replicas of the broker share. Kafka: `ReplicaManager`.
#[derive(Debug)]
pub(crate) struct Replicas {
    state: Mutex<State>,
    pub(crate) sessions: Sessions,
    pub(crate) cleaner: CleanerCounters,
    /// Set by the first request of a share consumer, so that appends cost no more without one.
    pub(crate) shares: OnceLock<Weak<SharePartitions>>,
    /// Wakes the task that [sends](Self::next_request) requests.
    has_requests: Notify,
    /// Wakes the task that copies the logs which compaction has overtaken.
    pub(crate) needs_refetch: Notify,
    /// Wakes the timer when there is an earlier deadline.
    timer: Notify,
    pub(super) spawner: Spawner,
    pub(super) sync_permits: Semaphore,
    clock: SystemClock,
}

#[derive(Debug)]
struct State {
    replication: Replication,
    last_request: RequestId,
    /// The requests that wait for replication.
    waiting: HashMap<RequestId, oneshot::Sender<Outcome>>,
    /// The queued requests to other brokers and to the controller.
    requests: VecDeque<ReplicationEffect>,
    /// This broker's replicas of the internal topics.
    internal_partitions: HashMap<TopicIdPartition, Weak<Partition>>,
    /// The deadline for which the timer is armed.
    timer_deadline: Option<Monotonic>,
    #[cfg(test)]
    lock_count: usize,
}

/// The result of a delayed request: its error code, and for `DeleteRecords` the low watermark.
type Outcome = (ErrorCode, i64);

/// What a call has to tell others once the state is unlocked.
enum Notification {
    Changed(PartitionChange),
    Completed(oneshot::Sender<Outcome>, Outcome),
}

thread_local! {
    /// An empty buffer, kept so that a call does not allocate.
    static NOTIFICATIONS: Cell<Vec<Notification>> = const { Cell::new(Vec::new()) };
}

/// A handle to wait until an append or a `DeleteRecords` is replicated. It may be complete already.
#[derive(Debug)]
#[must_use = "the write is not committed before this completes"]
pub(crate) struct ReplicationWait(Option<oneshot::Receiver<Outcome>>);

impl ReplicationWait {
    pub(crate) const fn is_pending(&self) -> bool {
        self.0.is_some()
    }

    /// Waits for the high watermark. After an error the write may still be committed.
    pub(crate) async fn wait(self) -> Result<(), ErrorCode> {
        match self.outcome().await {
            (ErrorCode::None, _) => Ok(()),
            (error, _) => Err(error),
        }
    }

    /// Waits for the error code, and for the low watermark of a `DeleteRecords` request.
    pub(crate) async fn outcome(self) -> Outcome {
        let Some(receiver) = self.0 else { return (ErrorCode::None, -1) };
        receiver.await.unwrap_or((ErrorCode::NotLeaderOrFollower, -1))
    }
}

impl State {
    const fn new_request_id(&mut self) -> RequestId {
        self.last_request = RequestId(self.last_request.0 + 1);
        self.last_request
    }

    fn wait_for(&mut self, request: RequestId) -> ReplicationWait {
        let (sender, receiver) = oneshot::channel();
        self.waiting.insert(request, sender);
        ReplicationWait(Some(receiver))
    }

    fn complete(&mut self, request: RequestId, outcome: Outcome) -> Option<Notification> {
        // A write that was committed at once has no entry.
        if self.waiting.is_empty() {
            return None;
        }
        self.waiting.remove(&request).map(|sender| Notification::Completed(sender, outcome))
    }
}

impl Replicas {
    pub(crate) fn new(
        replication: Replication,
        sessions: Sessions,
        spawner: Spawner,
        clock: SystemClock,
    ) -> Arc<Self> {
        let state = Mutex::new(State {
            replication,
            last_request: RequestId(0),
            waiting: HashMap::new(),
            requests: VecDeque::new(),
            internal_partitions: HashMap::new(),
            timer_deadline: None,
            #[cfg(test)]
            lock_count: 0,
        });
        Arc::new(Self {
            state,
            sessions,
            cleaner: CleanerCounters::default(),
            shares: OnceLock::new(),
            has_requests: Notify::new(),
            needs_refetch: Notify::new(),
            timer: Notify::new(),
            spawner,
            sync_permits: Semaphore::new(MAX_CONCURRENT_SYNCS),
            clock,
        })
    }

    pub(crate) fn now(&self) -> Monotonic {
        #[cfg(test)]
        if let Some(ms) = injection::NOW_MS.get() {
            return Monotonic::from_millis(ms);
        }
        self.clock.monotonic()
    }

    pub(crate) fn timestamp(&self) -> Timestamp {
        #[cfg(test)]
        if let Some(ms) = injection::NOW_MS.get() {
            return Timestamp::from_millis(ms);
        }
        self.clock.timestamp()
    }

    pub(crate) fn stats(&self) -> ReplicationStats {
        self.inspect(|replication| replication.manager().stats())
    }

    /// The most records by which a follower is behind a partition that this broker leads. A follower
    /// that has not fetched from this leader does not count. O(replicas of all partitions).
    pub(crate) fn max_follower_lag(&self) -> i64 {
        self.inspect(|replication| {
            let lags = replication.manager().partitions().flat_map(|partition| {
                let offsets = partition.followers().iter().map(RemoteReplica::log_end_offset);
                offsets.filter(|offset| *offset >= 0).map(|it| partition.log().end_offset() - it)
            });
            lags.fold(0, i64::max)
        })
    }

    /// The most records by which a replica of this broker is behind its leader's high watermark.
    /// O(partitions). Kafka: `MaxLag`.
    pub(crate) fn max_fetcher_lag(&self) -> i64 {
        self.inspect(|it| {
            it.manager().partitions().map(PartitionState::fetcher_lag).fold(0, i64::max)
        })
    }

    /// Runs a read-only `call` on the replication state.
    pub(crate) fn inspect<T>(&self, call: impl FnOnce(&Replication) -> T) -> T {
        call(&self.lock().replication)
    }

    /// Runs `call` on the replication state, and executes the resulting effects.
    pub(crate) fn update<T>(&self, call: impl FnOnce(&mut Replication, Monotonic) -> T) -> T {
        self.call(None, |state, now| call(&mut state.replication, now))
    }

    /// Reports a coordinator's appends, and brings its log up to date. Returns whether the caller
    /// must poll the coordinator again, since the coordinator's task is not woken.
    pub(super) fn sync_replication(&self, id: TopicIdPartition, log: &mut PartitionLog) -> bool {
        self.call(Some(id), |state, now| state.replication.sync(log, now))
    }

    /// Checks that the leader may append a produced batch, and returns the id of that write.
    pub(super) fn begin_produce(
        &self,
        append: &mut PreparedAppend,
        log: &mut PartitionLog,
    ) -> RequestId {
        let mut state = self.lock();
        let request = state.new_request_id();
        append.begin_replicated(&state.replication, log, request);
        request
    }

    /// Reports a produced batch to `Replication`. Allocates only if the write has to wait.
    pub(super) fn produced(
        &self,
        append: PreparedAppend,
        request: RequestId,
        log: &mut PartitionLog,
    ) -> (Reply, Option<ReplicationWait>) {
        self.call(None, |state, now| {
            let (reply, waits) = append.finish_replicated(&mut state.replication, log, now);
            (reply, waits.then(|| state.wait_for(request)))
        })
    }

    /// Checks that the leader may append a marker.
    pub(super) fn begin_marker(
        &self,
        log: &PartitionLog,
        timeout_ms: i32,
    ) -> Result<(PendingAppend, RequestId), ErrorCode> {
        let mut state = self.lock();
        let request = state.new_request_id();
        let pending = state.replication.begin_append(log, Acks::All { request, timeout_ms });
        Ok((pending.map_err(PartitionError::code)?, request))
    }

    /// Reports a marker to `Replication`. Allocates only if the write has to wait.
    pub(super) fn marker_appended(
        &self,
        (pending, request): (PendingAppend, RequestId),
        log: &mut PartitionLog,
        appended: &Appended,
    ) -> ReplicationWait {
        self.call(None, |state, now| {
            match state.replication.appended(pending, log, appended, now) {
                // The broker has closed its replicas meanwhile, so the commit fails immediately.
                Err(_) => ReplicationWait(Some(oneshot::channel().1)),
                Ok(()) if log.high_watermark() < appended.offsets.end => state.wait_for(request),
                Ok(()) => ReplicationWait(None),
            }
        })
    }

    /// Advances the leader's log start offset. The result completes when all replicas have advanced
    /// their log start offsets.
    pub(super) fn delete_records(
        &self,
        log: &mut PartitionLog,
        offset: i64,
        timeout_ms: i32,
    ) -> Result<ReplicationWait, ErrorCode> {
        self.call(None, |state, now| {
            let request = state.new_request_id();
            let deleted = state.replication.delete_records(request, log, offset, timeout_ms, now);
            deleted.map(|()| state.wait_for(request)).map_err(PartitionError::code)
        })
    }

    /// Tracks a partition of an internal topic, so that its changes wake its coordinator.
    pub(super) fn register(&self, partition: &Arc<Partition>) {
        if is_internal(&partition.topic) {
            self.lock().internal_partitions.insert(partition.id, Arc::downgrade(partition));
        }
    }

    pub(super) fn unregister(&self, partition: &Partition) {
        self.lock().internal_partitions.remove(&partition.id);
    }

    /// Waits for the next request to another broker or to the controller. Only one task may wait at
    /// a time.
    pub(crate) async fn next_request(&self) -> ReplicationEffect {
        loop {
            if let Some(request) = self.lock().requests.pop_front() {
                return request;
            }
            self.has_requests.notified().await;
        }
    }

    /// Drives the timeouts of delayed requests, the replica lag check and the backoffs, forever.
    pub(crate) async fn run_timer(&self) {
        loop {
            let deadline = self.call(None, |state, now| {
                state.replication.handle_timeout(now);
                state.timer_deadline = state.replication.next_deadline();
                state.timer_deadline
            });
            let ms = deadline.map(|it| u64::try_from(it.millis_since(self.now())).unwrap_or(0));
            let _ = timeout(ms.map_or(Duration::MAX, Duration::from_millis), self.timer.notified())
                .await;
        }
    }

    #[cfg(not(test))]
    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Runs `call`, and executes the resulting effects. The coordinator of the partition `polled`
    /// is not woken, since the caller polls it.
    ///
    /// The fetch sessions are marked after the state is unlocked, so a large fetch that holds them
    /// does not keep the state locked. An append still waits for that fetch.
    fn call<T>(
        &self,
        polled: Option<TopicIdPartition>,
        call: impl FnOnce(&mut State, Monotonic) -> T,
    ) -> T {
        let now = self.now();
        let mut state = self.lock();
        let result = call(&mut state, now);
        let mut notifications = NOTIFICATIONS.take();
        while let Some(effect) = state.replication.poll_effect() {
            match effect {
                ReplicationEffect::Changed(change) => {
                    if polled != Some(change.id) {
                        wake_coordinator(&state, &change);
                    }
                    notifications.push(Notification::Changed(change));
                }
                ReplicationEffect::ProduceResponse { request, error, .. } => {
                    notifications.extend(state.complete(request, (error, -1)));
                }
                ReplicationEffect::DeleteRecordsResponse { request, error, low_watermark } => {
                    notifications.extend(state.complete(request, (error, low_watermark)));
                }
                request @ (ReplicationEffect::AlterPartition(_)
                | ReplicationEffect::Fetch { .. }
                | ReplicationEffect::ListOffsets(_)
                | ReplicationEffect::UpdateLog(_)) => {
                    state.requests.push_back(request);
                    self.has_requests.notify_one();
                }
            }
        }
        let deadline = state.replication.next_deadline();
        if deadline.is_some_and(|deadline| {
            state.timer_deadline.is_none_or(|timer_deadline| deadline < timer_deadline)
        }) {
            state.timer_deadline = deadline;
            self.timer.notify_one();
        }
        drop(state);
        for notification in notifications.drain(..) {
            match notification {
                Notification::Changed(change) => {
                    self.sessions.partition_changed(&change);
                    if let Some(shares) = self.shares.get().and_then(Weak::upgrade) {
                        shares.partition_changed(&change);
                    }
                }
                // Sending fails if the client has disconnected.
                Notification::Completed(sender, outcome) => _ = sender.send(outcome),
            }
        }
        NOTIFICATIONS.set(notifications);
        result
    }
}

#[cfg(test)]
impl Replicas {
    fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = lock(&self.state);
        state.lock_count += 1;
        state
    }

    /// Keeps all shared fsyncs from starting, until the result is dropped.
    pub(crate) async fn pause_syncs(&self) -> impl Sized {
        self.sync_permits.acquire_many(MAX_CONCURRENT_SYNCS.try_into().unwrap()).await.unwrap()
    }

    /// How often the state has been locked.
    pub(crate) fn lock_count(&self) -> usize {
        lock(&self.state).lock_count
    }
}

fn wake_coordinator(state: &State, change: &PartitionChange) {
    if is_internal(&change.topic)
        && (change.changes.high_watermark || change.changes.leadership)
        && let Some(partition) = state.internal_partitions.get(&change.id).and_then(Weak::upgrade)
    {
        partition.changed.notify_one();
    }
}
