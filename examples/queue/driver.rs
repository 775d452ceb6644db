//! Runs the `ProducerQueue`s of a broker without replicas on tokio. Copy this file.
//!
//! Implement [`Log`], call [`start_verifier`] once, and keep a [`Partition`] for each log and a
//! [`Connection`] for each socket. Make all calls within a runtime.

use core::{error::Error, mem, ops::Range, time::Duration};
use kafka_coordination::producer::{
    AbortedTransaction, BatchWrite, EndMarker, LogError, LogValidator, MustClose,
    PartitionProducersError, ProduceOptions, Produced, ProducerConnection, ProducerEvent,
    ProducerQueue, ProducerReplay, RecordCodec, VerificationMerger, VerificationRequest,
};
use kafka_coordination::{
    Clock, ErrorCode, Monotonic, SystemClock, Timestamp, TopicId, TopicPartition,
    TransactionVersion, WriteOutcome,
};
use std::{collections::BTreeMap, io, sync::Arc};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep, timeout};
use tracing::{Span, error_span, warn};

/// The size of a write, and of a load's read.
const IO_BYTES: usize = 1 << 20;
/// What one connection may have in flight. A queue's own limit would let it fill each partition.
const CONNECTION_BYTES: u32 = 8 << 20;
/// librdkafka sends many small requests. With a much lower limit, they time out behind a slow disk.
const CONNECTION_REQUESTS: u32 = 1024;
/// How long batches wait for one job. After 60 seconds, librdkafka sends them again on a new
/// connection, and without idempotence both copies would be stored.
const MAX_STALL: Duration = Duration::from_secs(30);
const PAUSE_AFTER_FAILED_LOAD: Duration = Duration::from_secs(1);
/// The timeout of markers and own batches: Kafka's `offsets.commit.timeout.ms`.
const OWN_TIMEOUT_MS: i32 = 5_000;

/// A request's share of its connection's limit. It is free again once all clones are dropped.
pub(crate) type Permit = Arc<OwnedSemaphorePermit>;
/// The way from all partitions to the transaction coordinators.
pub(crate) type Verifier = mpsc::UnboundedSender<(Arc<Partition>, VerificationRequest)>;
/// A batch keeps its request's permit until it has left the queue, even if nobody awaits it.
type Reply = (oneshot::Sender<Result<Produced>>, Option<Permit>);
type Result<T, E = ErrorCode> = core::result::Result<T, E>;
type Failure = Box<dyn Error + Send + Sync>;

/// Your storage of one partition.
///
/// `validator` and `offsets` must not block. They and `read` can run at any time, and the other
/// methods run one at a time.
pub(crate) trait Log: Send + Sync + 'static {
    /// The config of its topic.
    fn validator(&self) -> LogValidator;
    /// From the log start offset to the end of what is synced.
    fn offsets(&self) -> Range<i64>;
    /// Reads whole batches, from the one that contains `offset`. The first may exceed `max_bytes`.
    fn read(&self, offset: i64, max_bytes: usize) -> io::Result<Vec<u8>>;
    /// Stores and syncs the batches. If the outcome is `Stored`, the log then ends at `end_offset`.
    fn append(&self, batches: &[u8], end_offset: i64) -> WriteOutcome;
    /// Durably cuts off whatever a failed write has left beyond `offsets`.
    fn repair(&self) -> io::Result<()>;
    /// Durably raises the log start offset.
    fn delete_below(&self, offset: i64) -> io::Result<()>;
    fn read_checkpoint(&self) -> io::Result<Option<Vec<u8>>>;
    /// Replaces the file, atomically and durably. `None` deletes it.
    fn write_checkpoint(&self, bytes: Option<&[u8]>) -> io::Result<()>;
}

/// A batch that is submitted. To drop this does not take the batch back.
pub(crate) struct Pending(oneshot::Receiver<Result<Produced>>);

impl Pending {
    pub(crate) async fn outcome(self) -> Result<Produced> {
        // Only a runtime that shuts down drops a reply, and the batch may be stored then.
        self.0.await.unwrap_or(Err(ErrorCode::RequestTimedOut))
    }
}

/// The response to a `read_committed` fetch.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Fetched {
    pub(crate) last_stable_offset: i64,
    pub(crate) batches: Vec<u8>,
    pub(crate) aborted: Vec<AbortedTransaction>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    #[default]
    Serving,
    Draining,
    Stopped,
}

#[allow(clippy::large_enum_variant, reason = "a partition has one at a time")]
enum Job {
    Load(ProducerReplay),
    Write(BatchWrite),
    /// Stores the checkpoint, if there is a new one, and then deletes batches.
    Cleanup(Option<(i64, Vec<u8>)>),
}

#[derive(Default)]
struct State {
    queue: ProducerQueue<Reply>,
    phase: Phase,
    /// Whether a job is using the log.
    is_busy: bool,
    /// Whether that job has lasted for `MAX_STALL`.
    is_hung: bool,
    is_cleanup_due: bool,
    /// The offset below which the host wants to delete.
    deletable: i64,
    /// The offset of the last checkpoint that was stored since the load.
    checkpointed: Option<i64>,
}

/// A log with its queue. It runs until [`stop`](Self::stop).
pub(crate) struct Partition {
    name: TopicPartition,
    log: Box<dyn Log>,
    verifier: Verifier,
    /// The partition's lock, which also wakes whoever waits for a change.
    state: watch::Sender<State>,
    /// Wakes the connections that the full queue has stopped.
    room: watch::Sender<()>,
    started: Instant,
    span: Span,
}

impl Partition {
    /// Begins to load the log. Requests can come at once, and wait for that.
    pub(crate) fn start(name: TopicPartition, log: impl Log, verifier: Verifier) -> Arc<Self> {
        let queue = ProducerQueue::default().with_transaction_index();
        let partition = Arc::new(Self {
            // At a lower level, a filter could drop the span and keep its warnings.
            span: error_span!(parent: None, "partition", %name),
            name,
            log: Box::new(log),
            verifier,
            state: watch::Sender::new(State { queue, ..State::default() }),
            room: watch::Sender::new(()),
            started: Instant::now(),
        });
        partition.update(|_| ());
        tokio::spawn(Arc::clone(&partition).run_timer());
        partition
    }

    /// As [`ProducerQueue::submit_marker`]. `permit` is that of the request, if one has brought it.
    pub(crate) fn submit_marker(
        self: &Arc<Self>,
        permit: Option<&Permit>,
        (id, epoch): (i64, i16),
        marker: EndMarker,
        version: TransactionVersion,
    ) -> Pending {
        self.submit(permit, ErrorCode::NotLeaderOrFollower, move |queue, reply| {
            queue.submit_marker(reply, id, epoch, marker, version, OWN_TIMEOUT_MS);
        })
    }

    /// As [`ProducerQueue::submit_own`]. `permit` is that of the request, if one has caused it.
    pub(crate) fn submit_own(
        self: &Arc<Self>,
        permit: Option<&Permit>,
        batch: Vec<u8>,
        offset_commit: Option<(&str, i16)>,
    ) -> Pending {
        self.submit(permit, ErrorCode::NotCoordinator, move |queue, reply| {
            queue.submit_own(reply, batch, offset_commit, OWN_TIMEOUT_MS);
        })
    }

    /// Waits until a `read_committed` fetch from `offset` has records, or an error that lasts.
    /// **Let each `Fetch` wait for this** on any of its partitions, until its deadline. Otherwise
    /// Java's consumer spins during a load. `ListOffsets` passes -1, and so waits only for a load.
    pub(crate) async fn readable(&self, offset: i64) {
        let is_readable = |state: &State| {
            let log = self.log.offsets();
            let stable = state.queue.last_stable_offset(log.start);
            stable.is_ok_and(|it| it > offset) || offset > log.end || state.phase == Phase::Stopped
        };
        self.wait_for(is_readable).await;
    }

    /// Serves a `read_committed` fetch. It waits only for the read.
    pub(crate) async fn fetch(self: &Arc<Self>, offset: i64, max_bytes: usize) -> Result<Fetched> {
        let log = self.log.offsets();
        if self.state.borrow().phase == Phase::Stopped {
            return Err(ErrorCode::NotLeaderOrFollower);
        } else if offset < log.start || offset > log.end {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        let fetch = self.inspect(|queue| queue.begin_fetch(offset))?;
        let last_stable_offset = fetch.last_stable_offset();
        if last_stable_offset <= offset {
            return Ok(Fetched { last_stable_offset, ..Fetched::default() });
        }
        let read = self.unblock(move |this| Ok(this.log.read(offset, max_bytes)?));
        let mut batches = read.await.ok_or(ErrorCode::KafkaStorageError)?;
        let (size, aborted) = self.inspect(|queue| queue.finish_fetch(fetch, &batches))?;
        batches.truncate(size);
        Ok(Fetched { last_stable_offset, batches, aborted })
    }

    /// Reads the queue under its lock, as for `last_stable_offset`, `producers` or `stats`.
    pub(crate) fn inspect<R>(&self, read: impl FnOnce(&ProducerQueue<Reply>) -> R) -> R {
        read(&self.state.borrow().queue)
    }

    /// Expires producers, and begins to store a checkpoint and to delete the batches below
    /// `deletable`. Call it every few minutes, and for `DeleteRecords`. Pass 0 to delete nothing.
    pub(crate) fn clean(self: &Arc<Self>, deletable: i64) {
        self.update(|state| {
            state.queue.expire(wall_time());
            state.deletable = state.deletable.max(deletable.min(self.log.offsets().end));
            // The log of a stopped partition may have another owner.
            state.is_cleanup_due |= state.phase != Phase::Stopped;
        });
    }

    /// Refuses new batches, stores those that wait, and then a checkpoint. It returns once each
    /// batch has its outcome and nothing changes the log any more, so it waits for a hung disk.
    pub(crate) async fn stop(self: &Arc<Self>) {
        // To resign at once would fail batches that are being stored, which clients then repeat.
        self.update(|state| state.phase = state.phase.max(Phase::Draining));
        _ = timeout(MAX_STALL, self.wait_for(|it| it.queue.stats().queued_bytes == 0)).await;
        self.clean(0);
        self.update(|state| state.phase = Phase::Stopped);
        self.wait_for(|it| !it.is_busy).await;
    }

    /// Calls `submit`, or responds with `refusal` once the partition is stopping.
    fn submit(
        self: &Arc<Self>,
        permit: Option<&Permit>,
        refusal: ErrorCode,
        submit: impl FnOnce(&mut ProducerQueue<Reply>, Reply),
    ) -> Pending {
        let (to, outcome) = oneshot::channel();
        self.update(|state| match state.phase {
            Phase::Serving => submit(&mut state.queue, (to, permit.cloned())),
            Phase::Draining | Phase::Stopped => _ = to.send(Err(refusal)),
        });
        Pending(outcome)
    }

    /// Each change of the state goes through here, so none can forget what has to follow it.
    fn update(self: &Arc<Self>, change: impl FnOnce(&mut State)) {
        let _span = self.span.enter();
        self.state.send_modify(|state| {
            change(state);
            let log = self.log.offsets();
            let leads = state.phase != Phase::Stopped && !state.is_hung;
            state.queue.set_leadership(leads.then_some(-1));
            state.queue.set_start_offset(log.start);
            state.queue.set_high_watermark(log.end);
            if !leads {
                let _only_rejects = state.queue.next_write(log.end, 0, self.now(), wall_time());
            }
            // One job runs at a time, so no load begins during a deletion.
            if !state.is_busy
                && let Some(job) = self.next_job(state, log)
            {
                state.is_busy = true;
                tokio::spawn(Arc::clone(self).run_job(job));
            }
            while let Some(event) = state.queue.next_event() {
                match event {
                    ProducerEvent::Respond((to, _permit), outcome) => _ = to.send(outcome),
                    ProducerEvent::Verify(it) => _ = self.verifier.send((Arc::clone(self), it)),
                    ProducerEvent::Room => self.room.send_replace(()),
                    // The queue keeps its index, and `next_job` never waits for a checkpoint.
                    ProducerEvent::Aborted(_) | ProducerEvent::CheckpointReady => unreachable!(),
                }
            }
        });
    }

    fn next_job(&self, state: &mut State, log: Range<i64>) -> Option<Job> {
        if state.queue.needs_load() && state.phase != Phase::Stopped {
            state.checkpointed = None;
            state.queue.begin_load(log.start, wall_time()).ok().map(Job::Load)
        } else if mem::take(&mut state.is_cleanup_due) {
            // Most partitions are idle, and would each sync an unchanged file.
            let has_grown = state.checkpointed != Some(log.end);
            // Without replicas it covers the whole log, so no deletion has to wait for a later one.
            Some(Job::Cleanup(if has_grown { state.queue.checkpoint(0) } else { None }))
        } else {
            state.queue.next_write(log.end, IO_BYTES, self.now(), wall_time()).map(Job::Write)
        }
    }

    async fn run_job(self: Arc<Self>, job: Job) {
        let mut work = core::pin::pin!(async {
            let has_failed = self.unblock(|this| this.execute(job)).await.is_none();
            if has_failed && self.inspect(ProducerQueue::needs_load) {
                sleep(PAUSE_AFTER_FAILED_LOAD).await;
            }
        });
        if timeout(MAX_STALL, &mut work).await.is_err() {
            warn!(parent: &self.span, "The log hangs. Batches are refused until it responds.");
            self.update(|state| state.is_hung = true);
            // To give up is unsafe: the write could land later, and overwrite the next one.
            work.await;
        }
        self.update(|state| (state.is_busy, state.is_hung) = (false, false));
    }

    fn execute(self: &Arc<Self>, job: Job) -> Result<(), Failure> {
        match job {
            Job::Load(replay) => {
                let Err(error) = self.load(replay) else { return Ok(()) };
                // After any other error, the file may still be the only copy of some producers.
                if let Some(PartitionProducersError::Checkpoint(_)) = error.downcast_ref() {
                    self.log.write_checkpoint(None)?;
                }
                return Err(error);
            }
            Job::Write(write) => {
                let outcome = self.log.append(write.bytes(), write.offsets().end);
                self.update(|it| it.queue.finish_write(write, outcome, self.now(), wall_time()));
            }
            Job::Cleanup(checkpoint) => {
                if let Some((offset, bytes)) = checkpoint {
                    self.log.write_checkpoint(Some(&bytes))?;
                    self.update(|state| state.checkpointed = Some(offset));
                }
                // A load would forget the producers of deleted batches that no checkpoint covers.
                let State { deletable, checkpointed, .. } = *self.state.borrow();
                let offset = deletable.min(checkpointed.unwrap_or(0));
                if offset > self.log.offsets().start {
                    self.log.delete_below(offset)?;
                }
            }
        }
        Ok(())
    }

    /// If you compact the log, also call `allow_gaps_below` here.
    fn load(self: &Arc<Self>, mut replay: ProducerReplay) -> Result<(), Failure> {
        // The retry of each batch that a load finds is acknowledged, so it must be durable.
        self.log.repair()?;
        if let Some(checkpoint) = self.log.read_checkpoint()? {
            replay.restore(&checkpoint)?;
        }
        let end_offset = self.log.offsets().end;
        while replay.read_offset() < end_offset
            && let batches = self.log.read(replay.read_offset(), IO_BYTES)?
            && !batches.is_empty()
        {
            replay.push(&batches)?;
        }
        let mut result = Ok(());
        self.update(|state| result = state.queue.finish_load(replay, end_offset));
        Ok(result?)
    }

    /// Runs `work` on a thread that may block. An error or a panic gives a warning, and `None`.
    async fn unblock<R: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Arc<Self>) -> Result<R, Failure> + Send + 'static,
    ) -> Option<R> {
        let this = Arc::clone(self);
        let result = spawn_blocking(move || this.span.in_scope(|| work(&this))).await;
        let result = result.unwrap_or_else(|panic| Err(panic.into()));
        result.inspect_err(|error| warn!(parent: &self.span, %error, "The log has failed.")).ok()
    }

    async fn run_timer(self: Arc<Self>) {
        while self.state.borrow().phase != Phase::Stopped {
            let deadline = self.inspect(ProducerQueue::next_deadline);
            let ms = deadline.map_or(i64::MAX, |it| it.millis_since(self.now()).max(0));
            let change = self
                .wait_for(|it| it.queue.next_deadline() != deadline || it.phase == Phase::Stopped);
            if timeout(Duration::from_millis(ms.unsigned_abs()), change).await.is_err() {
                self.update(|state| state.queue.handle_timeout(self.now()));
            }
        }
    }

    async fn wait_for(&self, condition: impl FnMut(&State) -> bool) {
        // It fails only without the sender, which `self` has.
        _ = self.state.subscribe().wait_for(condition).await;
    }

    /// This is tokio's clock, so that a test can pause it.
    fn now(&self) -> Monotonic {
        Monotonic::from_millis(self.started.elapsed().as_millis().try_into().unwrap_or(i64::MAX))
    }
}

fn wall_time() -> Timestamp {
    SystemClock::new().timestamp()
}

/// Starts the broker's verifier. `ask` sends `AddPartitionsToTxn`, and returns the outcome of each
/// partition. If no response comes, it has to give up in time, and returns an empty map.
pub(crate) fn start_verifier<F>(
    ask: impl Fn(&VerificationRequest, Vec<TopicPartition>) -> F + Send + 'static,
) -> Verifier
where
    F: Future<Output = BTreeMap<TopicPartition, Result<()>>> + Send + 'static,
{
    // Each request stands for a batch in a queue, so the queues' limits bound this channel.
    let (verifier, mut requests) = mpsc::unbounded_channel();
    let (mut merger, mut calls) = (VerificationMerger::<Arc<Partition>>::default(), JoinSet::new());
    tokio::spawn(async move {
        loop {
            while let Some(call) = merger.next_call() {
                let names = call.partitions().map(|it| it.name.clone()).collect();
                let outcomes = ask(call.request(), names);
                calls.spawn(async { (call, outcomes.await) });
            }
            tokio::select! {
                Some((partition, request)) = requests.recv() => merger.submit(partition, request),
                Some(ended) = calls.join_next() => {
                    // After a panic, the queues' timers end the waits.
                    let Ok((call, outcomes)) = ended else { continue };
                    for (partition, request) in merger.finish(call) {
                        let outcome = outcomes.get(&partition.name).copied();
                        let outcome = outcome.unwrap_or(Err(ErrorCode::NetworkException));
                        let now = partition.now();
                        partition.update(|it| it.queue.finish_verification(request, outcome, now));
                    }
                }
                else => return,
            }
        }
    });
    verifier
}

/// The producers and the limits of one socket.
///
/// One task reads the requests, and calls [`admit`](Self::admit) for each. Another awaits their
/// results in that order, and responds. With `acks=0` it sends nothing, and closes the socket after
/// an error.
pub(crate) struct Connection {
    producers: ProducerConnection,
    /// It has a permit for each byte.
    budget: Arc<Semaphore>,
    /// The `room` of each partition whose full queue has taken a batch of this connection.
    stopped_by: Vec<watch::Receiver<()>>,
}

impl Connection {
    pub(crate) fn new() -> Self {
        let budget = Arc::new(Semaphore::new(CONNECTION_BYTES as usize));
        Self { producers: ProducerConnection::new(), budget, stopped_by: Vec::new() }
    }

    /// Waits until the connection may begin a request of `size` bytes. It is cancel safe.
    ///
    /// **Call it before you read the body of any request, and keep the permit until you have sent
    /// the response.** Otherwise one client can fill the memory.
    pub(crate) async fn admit(&mut self, size: u32) -> Permit {
        while let Some(room) = self.stopped_by.last_mut() {
            _ = room.changed().await;
            self.stopped_by.pop();
        }
        // The least share limits the number of requests. One that exceeds the budget runs alone.
        let share = size.clamp(CONNECTION_BYTES / CONNECTION_REQUESTS, CONNECTION_BYTES);
        let permit = Arc::clone(&self.budget).acquire_many_owned(share).await;
        Arc::new(permit.unwrap_or_else(|_| unreachable!("the semaphore is never closed")))
    }

    /// Submits a `Produce` request below version 13, and returns one result for each partition.
    /// After `MustClose`, send the responses to the earlier requests, and close the connection.
    pub(crate) fn produce(
        &mut self,
        permit: &Permit,
        (version, options): (i16, &ProduceOptions<'_>),
        batches: Vec<(TopicPartition, Vec<u8>)>,
        partitions: &BTreeMap<TopicPartition, Arc<Partition>>,
        codec: &mut dyn RecordCodec,
    ) -> Result<BTreeMap<TopicPartition, Result<Pending, LogError>>, MustClose> {
        let mut request = self.producers.begin_request(version)?;
        let mut submit = |name: &TopicPartition, bytes| {
            let partition = partitions.get(name);
            let _span = partition.map(|it| it.span.enter());
            // The check comes before any other error, or the next batch could overtake this one.
            let batch = request.check(TopicId::ZERO, Some(&name.topic), name.partition, bytes)?;
            let partition = partition.ok_or(ErrorCode::UnknownTopicOrPartition)?;
            let batch = batch.validate_with(&partition.log.validator(), wall_time(), codec)?;
            Ok(partition.submit(Some(permit), ErrorCode::NotLeaderOrFollower, |queue, reply| {
                if !queue.submit(reply, batch, options) {
                    self.stopped_by.push(partition.room.subscribe());
                }
            }))
        };
        // Only a partition's last batch counts, as in Kafka. So a request adds one to a queue.
        let mut last = BTreeMap::new();
        last.extend(batches);
        Ok(last.into_iter().map(|(name, bytes)| (name.clone(), submit(&name, bytes))).collect())
    }

    /// Call it once the socket is closed. It returns when all permits are dropped. **Count the
    /// connection against your limit until then**, or a client that reconnects can fill the memory.
    pub(crate) async fn close(self) {
        drop(self.producers);
        _ = self.budget.acquire_many(CONNECTION_BYTES).await;
    }
}
