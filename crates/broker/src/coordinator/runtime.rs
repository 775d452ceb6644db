//! The lifecycle of a coordinator: election, load, calls, timers and
//! resignation.
//!
//! A coordinator runs under a mutex, on whichever task has input for it: a request, a metadata
//! update, or the coordinator's background task, which handles deadlines and high watermark
//! changes. The same task then polls the coordinator. So with a single replica, a write that
//! awaits no fsync is committed and its response is ready when the call returns.
//!
//! A coordinator's mutex is locked before its partition's mutex, and never together with the mutex
//! of another coordinator.

use crate::partition::Partition;
use crate::storage::Priority;
use crate::sync::{lock, try_lock_until};
use crate::tasks::Spawner;
use crate::topics::Topics;
use kafka_coordination::broker::{LogError, Shard};
use kafka_coordination::metadata::{ClusterImage, CoordinatorType};
use kafka_coordination::wire::dispatch::{Reply, ShardCall};
use kafka_coordination::{Clock, Coordinators, ErrorCode, Monotonic, RequestId, SystemClock};
use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;
use std::io;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::sync::oneshot::{self, Receiver, Sender};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{error, info};

/// How long a query of statistics waits for all coordinators together.
const STATS_TIMEOUT: Duration = Duration::from_millis(250);

pub(super) type Env<'a, C> = <<C as Coordinator>::Shard as Shard>::Env<'a>;
pub(super) type Output<C> = <<C as Coordinator>::Shard as Shard>::Output;

/// A coordinator shard, with the broker's state for it.
pub(super) trait Coordinator: Debug + Send + Sized + 'static {
    type Shard: Shard<Response: Into<Reply>>;
    /// The configs of all coordinators of this type, and the components that execute their outputs.
    type Shared: Debug + Send + Sync;
    const TYPE: CoordinatorType;

    /// Creates an unloaded coordinator. `partition` is the index of its partition, and the partition
    /// count of its topic.
    fn new(
        shared: &Self::Shared,
        clock: SystemClock,
        image: &ClusterImage,
        partition: (u32, u32),
        epoch: i32,
    ) -> Self;

    fn shard(&mut self) -> &mut Self::Shard;

    /// Calls `call` with the shard and its environment, which includes the current time.
    fn with_env<T>(&mut self, call: impl FnOnce(&mut Self::Shard, &mut Env<'_, Self>) -> T) -> T;

    /// Runs before each request or timeout, for example to fetch a producer id.
    fn before_call(&mut self) {}

    /// Passes the shard's calls to the topology description plugin, and the results back, under the
    /// lock. Returns whether the shard needs another poll.
    fn call_plugin(&mut self, _shared: &Self::Shared) -> bool {
        false
    }

    /// Executes the outputs that are not responses, without the lock.
    /// [Reports](CoordinatorContext::poll_after) their results to the shard, and returns the new
    /// outputs that this produces.
    fn execute(
        context: &Arc<CoordinatorContext<Self>>,
        outputs: Vec<Output<Self>>,
    ) -> Vec<Output<Self>>;
}

/// All coordinators of one type on this broker.
#[derive(Debug)]
pub(super) struct CoordinatorRuntime<C: Coordinator> {
    pub(super) shared: Arc<C::Shared>,
    clock: SystemClock,
    pub(super) spawner: Spawner,
    coordinators: Mutex<Coordinators<Arc<CoordinatorContext<C>>>>,
}

/// The coordinator of one partition in one leader epoch.
#[derive(Debug)]
pub(super) struct CoordinatorContext<C: Coordinator> {
    pub(super) shared: Arc<C::Shared>,
    pub(super) clock: SystemClock,
    runtime: Weak<CoordinatorRuntime<C>>,
    partition_index: u32,
    epoch: i32,
    pub(super) partition: Arc<Partition>,
    /// `None` once the coordinator has resigned.
    state: Mutex<Option<CoordinatorState<C>>>,
    /// Wakes the coordinator's task on an earlier deadline or on resignation.
    wakeup: Notify,
    /// Wakes all that wait for a state of the coordinator, after each poll.
    pub(super) polled: Notify,
}

#[derive(Debug)]
struct CoordinatorState<C> {
    coordinator: C,
    is_replayed: bool,
    last_request_id: RequestId,
    reply_senders: HashMap<RequestId, Sender<Reply>>,
    /// The deadline until which the coordinator's task sleeps.
    wakes_at: Option<Monotonic>,
}

impl<C: Coordinator> CoordinatorRuntime<C> {
    pub(super) fn new(shared: C::Shared, clock: SystemClock, spawner: Spawner) -> Arc<Self> {
        // Each call specifies its partition, so the partition count is not needed here.
        let coordinators = Mutex::new(Coordinators::new(0));
        Arc::new(Self { shared: Arc::new(shared), clock, spawner, coordinators })
    }

    /// Replaces the coordinator of a partition with a new coordinator, which loads in a background
    /// task. Returns it, unless the replica is offline.
    pub(super) fn elect(
        self: &Arc<Self>,
        topics: &Topics,
        partition_index: u32,
        epoch: i32,
    ) -> Option<Arc<CoordinatorContext<C>>> {
        let partition = topics.partition(C::Shard::TOPIC, partition_index.cast_signed()).ok()?;
        let count = topics.coordinator_partition_count(C::TYPE);
        let is_empty = partition.with_log(|log| log.start_offset() == log.end_offset());
        let state = CoordinatorState {
            coordinator: C::new(
                &self.shared,
                self.clock,
                topics.image(),
                (partition_index, count),
                epoch,
            ),
            is_replayed: false,
            last_request_id: RequestId(0),
            reply_senders: HashMap::new(),
            wakes_at: None,
        };
        let context = Arc::new(CoordinatorContext {
            shared: Arc::clone(&self.shared),
            clock: self.clock,
            runtime: Arc::downgrade(self),
            partition_index,
            epoch,
            partition: Arc::clone(partition),
            state: Mutex::new(Some(state)),
            wakeup: Notify::new(),
            polled: Notify::new(),
        });
        let previous =
            lock(&self.coordinators).elected(partition_index, epoch, Arc::clone(&context));
        if let Some(previous) = previous {
            previous.close();
        }
        if is_empty {
            // There is nothing to replay, so the request that created the topic can be served
            // immediately.
            context.finish_load(Duration::ZERO);
        }
        self.spawner.spawn(Arc::clone(&context).run());
        Some(context)
    }

    pub(super) fn resign(&self, partition_index: u32, epoch: Option<i32>) {
        let resigned = lock(&self.coordinators).resigned(partition_index, epoch);
        if let Some(context) = resigned {
            context.close();
        }
    }

    /// Loads the coordinators on this thread, before their tasks run.
    pub(super) fn load_all(&self) -> io::Result<()> {
        self.all()
            .iter()
            .filter(|context| context.needs_load())
            .try_for_each(CoordinatorContext::load)
    }

    /// All coordinators, including those that are loading.
    pub(super) fn all(&self) -> Vec<Arc<CoordinatorContext<C>>> {
        lock(&self.coordinators).all().map(|context| Arc::clone(context)).collect()
    }

    /// The statistics of all coordinators, by partition. One that stays locked, as on a slow disk,
    /// has those of the `last` call.
    pub(super) fn stats<T: Copy>(
        &self,
        last: &Mutex<BTreeMap<u32, T>>,
        read: fn(&C) -> T,
    ) -> BTreeMap<u32, T> {
        let deadline = Instant::now() + STATS_TIMEOUT;
        let of = |context: &Arc<CoordinatorContext<C>>| {
            let index = context.partition_index;
            match try_lock_until(&context.state, deadline) {
                Some(state) => Some((index, read(&state.as_ref()?.coordinator))),
                None => Some((index, *lock(last).get(&index)?)),
            }
        };
        let all = self.all().iter().filter_map(of).collect();
        lock(last).clone_from(&all);
        all
    }

    pub(super) fn get(
        &self,
        partition_index: u32,
    ) -> Result<Arc<CoordinatorContext<C>>, ErrorCode> {
        lock(&self.coordinators)
            .get(partition_index)
            .map(|it| Arc::clone(it))
            .map_err(|error| error.code())
    }

    /// Passes a call to the coordinator of its partition. `priority` decides whether the resulting
    /// writes are accepted when storage is full.
    pub(super) fn start(
        &self,
        call: ShardCall<C::Shard>,
        priority: Priority,
    ) -> Result<Receiver<Reply>, ErrorCode> {
        self.start_with(call, priority, |_, _, outputs| outputs)
    }

    /// Like `start`. The outputs that directly follow the call go to `execute`, with the call's id.
    /// It returns the outputs that remain.
    pub(super) fn start_with(
        &self,
        call: ShardCall<C::Shard>,
        priority: Priority,
        execute: impl FnOnce(&Arc<CoordinatorContext<C>>, RequestId, Vec<Output<C>>) -> Vec<Output<C>>,
    ) -> Result<Receiver<Reply>, ErrorCode> {
        let context = self.get(call.partition())?;
        let ((sender, receiver), mut request) = (oneshot::channel(), RequestId(0));
        let outputs = context.poll_with(priority, |state| {
            request = RequestId(state.last_request_id.0 + 1);
            state.last_request_id = request;
            state.coordinator.before_call();
            let reply = state.coordinator.with_env(|shard, env| {
                context.partition.with_log(|log| call.start(shard, log, request, env))
            });
            match reply {
                Some(reply) => drop(sender.send(reply)),
                None => drop(state.reply_senders.insert(request, sender)),
            }
        });
        context.execute(execute(&context, request, outputs));
        Ok(receiver)
    }
}

/// Waits for the reply to a call from [`CoordinatorRuntime::start`].
pub(super) async fn reply(receiver: Receiver<Reply>) -> Reply {
    receiver.await.unwrap_or_else(|_resigned| ErrorCode::NotCoordinator.into())
}

impl<C: Coordinator> CoordinatorContext<C> {
    /// The background task: loads the coordinator, and drives it until it resigns.
    async fn run(self: Arc<Self>) {
        if self.needs_load() {
            let context = Arc::clone(&self);
            if let Err(error) =
                spawn_blocking(move || context.load()).await.unwrap_or_else(|it| Err(it.into()))
            {
                error!(
                    topic = C::Shard::TOPIC,
                    partition = self.partition_index,
                    "not loaded: {error}"
                );
            }
        }
        // All writes from before this time have had their fsyncs.
        let mut synced_at = None;
        while let Some((deadline, delay)) = self.next_deadline() {
            tokio::select! {
                () = self.wakeup.notified() => {}
                () = self.partition.changed() => self.update(Priority::Cleanup, |_| {}),
                // One deadline per iteration, so that many expirations do not starve requests.
                // Timeouts end sessions and transactions even when storage is full.
                () = wait(delay) => if deadline <= synced_at {
                    self.update(Priority::Cleanup, |coordinator| {
                        coordinator.before_call();
                        coordinator.with_env(Shard::handle_timeout);
                    });
                } else {
                    // The deadline may be that of a write, which a slow fsync must not time out.
                    synced_at = Some(self.clock.monotonic());
                    self.partition.synced().await;
                    self.update(Priority::Cleanup, |_| {});
                },
            }
        }
        // This task may have consumed a notification meant for the partition's next coordinator.
        if let Some(successor) =
            self.runtime.upgrade().and_then(|runtime| runtime.get(self.partition_index).ok())
        {
            successor.update(Priority::Cleanup, |_| {});
        }
    }

    /// The next deadline and the time until then, or `None` if the coordinator has resigned.
    fn next_deadline(&self) -> Option<(Option<Monotonic>, Duration)> {
        let mut state = lock(&self.state);
        let state = state.as_mut()?;
        state.wakes_at = state.coordinator.shard().next_deadline();
        let ms =
            state.wakes_at.map(|at| at.millis_since(self.clock.monotonic()).max(0).unsigned_abs());
        Some((state.wakes_at, ms.map_or(Duration::MAX, Duration::from_millis)))
    }

    fn needs_load(&self) -> bool {
        lock(&self.state).as_ref().is_some_and(|state| !state.is_replayed)
    }

    /// Replays the log to its end. The coordinator's lock is released between batches, so that
    /// metadata updates are not blocked.
    fn load(self: &Arc<Self>) -> io::Result<()> {
        let started = Instant::now();
        let end_offset = self.partition.log().state.end_offset();
        let loaded = self.partition.load(|batch, decompress| {
            let replayed = self.with(|it| it.shard().replay(batch, decompress));
            replayed.unwrap_or(Err(LogError::NotLeader))
        });
        if lock(&self.state).is_none() {
            return Ok(());
        }
        loaded?;
        self.with(|it| it.shard().end_replay(end_offset));
        self.finish_load(started.elapsed());
        Ok(())
    }

    /// Marks the shard as loaded, so that requests are routed to it. The shard serves them once the
    /// high watermark has reached the replayed records.
    fn finish_load(self: &Arc<Self>, elapsed: Duration) {
        let outputs = self.poll_with(Priority::Cleanup, |state| {
            self.partition.with_log(|_| {});
            let (topic, partition) = (C::Shard::TOPIC, self.partition_index);
            info!(topic, partition, epoch = self.epoch, ?elapsed, "coordinator loaded");
            state.is_replayed = true;
            if let Some(runtime) = self.runtime.upgrade() {
                lock(&runtime.coordinators).loaded(self.partition_index, self.epoch);
            }
        });
        self.execute(outputs);
    }

    /// Shuts the coordinator down. Pending requests get `NOT_COORDINATOR`.
    fn close(&self) {
        drop(self.poll_after(Priority::Cleanup, |_| {}));
        *lock(&self.state) = None;
        self.wakeup.notify_one();
        let (topic, partition) = (C::Shard::TOPIC, self.partition_index);
        info!(topic, partition, epoch = self.epoch, "coordinator closed");
    }

    /// Runs `call`, which must produce no outputs. Returns `None` if the coordinator has resigned.
    pub(super) fn with<T>(&self, call: impl FnOnce(&mut C) -> T) -> Option<T> {
        lock(&self.state).as_mut().map(|state| call(&mut state.coordinator))
    }

    /// Runs `call`, unless the coordinator has resigned, and executes all resulting outputs.
    pub(super) fn update(self: &Arc<Self>, priority: Priority, call: impl FnOnce(&mut C)) {
        self.execute(self.poll_after(priority, call));
    }

    pub(super) fn execute(self: &Arc<Self>, mut outputs: Vec<Output<C>>) {
        while !outputs.is_empty() {
            outputs = C::execute(self, outputs);
        }
    }

    /// Runs `call`, appends the shard's writes, and sends its responses. Returns the other outputs.
    #[must_use]
    pub(super) fn poll_after(
        &self,
        priority: Priority,
        call: impl FnOnce(&mut C),
    ) -> Vec<Output<C>> {
        self.poll_with(priority, |state| {
            call(&mut state.coordinator);
            self.partition.with_log(|_| {});
        })
    }

    /// `call` must bring the log up to date with [`Partition::with_log`].
    fn poll_with(
        &self,
        priority: Priority,
        call: impl FnOnce(&mut CoordinatorState<C>),
    ) -> Vec<Output<C>> {
        let (mut state, mut outputs) = (lock(&self.state), Vec::new());
        let Some(state) = state.as_mut() else { return outputs };
        call(state);
        if !state.is_replayed {
            return outputs;
        }
        let CoordinatorState { coordinator, reply_senders, .. } = state;
        loop {
            coordinator.with_env(|shard, env| {
                while let Some(output) =
                    self.partition.poll(priority, |log, store| shard.poll(log, env, store))
                {
                    match C::Shard::into_response(output) {
                        Ok((request, reply)) => {
                            if let Some(sender) = reply_senders.remove(&request) {
                                // This fails if the client has disconnected.
                                let _ = sender.send(reply);
                            }
                        }
                        Err(output) => outputs.push(output),
                    }
                }
            });
            if !coordinator.call_plugin(&self.shared) {
                break;
            }
        }
        let deadline = coordinator.shard().next_deadline();
        if deadline.is_some_and(|deadline| state.wakes_at.is_none_or(|at| deadline < at)) {
            state.wakes_at = deadline;
            self.wakeup.notify_one();
        }
        self.polled.notify_waiters();
        outputs
    }
}

/// Sleeps for `delay`. A zero delay only yields, since the timer would take a millisecond.
async fn wait(delay: Duration) {
    if delay.is_zero() { tokio::task::yield_now().await } else { sleep(delay).await }
}
