//! The crate's broker behind a lock, and the loop that executes its outputs. No lock is held across an
//! `await`, and no task is spawned.

use crate::lease::{Claim, Lease};
use crate::memory::{RequestBytes, RequestMemory};
use crate::store::{Error, Store};
use crate::throttle::Throttle;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use kafka_coordination::wire::standalone::{
    self, BrokerConfig, BrokerError, BrokerStats, CallError, ConnectionId, Output, StorageId,
    StorageRequest, StorageResponse,
};
use kafka_coordination::{Clock, Monotonic};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::yield_now;
use tokio::time::sleep;
use tracing::error;

pub(crate) struct Config {
    pub(crate) broker: BrokerConfig,
    pub(crate) clock: Arc<dyn Clock + Send + Sync>,
    pub(crate) seed: [u8; 32],
    /// How much of the newest writes stays in memory, for the consumers at the log end.
    pub(crate) cache_bytes: usize,
    /// The memory that the requests of all connections share.
    pub(crate) request_bytes: RequestBytes,
}

/// The outputs for one connection.
pub(crate) struct Inbox {
    pub(crate) responses: mpsc::UnboundedReceiver<Vec<Bytes>>,
    /// Ready once the broker has closed the connection.
    pub(crate) closed: oneshot::Receiver<Infallible>,
}

/// Dropping it closes the connection.
struct Outbox {
    responses: mpsc::UnboundedSender<Vec<Bytes>>,
    _closed: oneshot::Sender<Infallible>,
}

struct State {
    core: standalone::Broker,
    outboxes: BTreeMap<ConnectionId, Outbox>,
}

pub(crate) struct Broker {
    pub(crate) memory: RequestMemory,
    pub(crate) pipelined_requests_max: usize,
    /// For the connections that are closed for a limit.
    pub(crate) refusals: Throttle,
    clock: Arc<dyn Clock + Send + Sync>,
    store: Store,
    lease: Lease,
    state: Mutex<State>,
    /// Wakes the loop after a call of a connection.
    changed: Notify,
}

impl Broker {
    /// Loads the state, and fences the previous owner. Returns once this one may serve.
    pub(crate) async fn take_over(store: Store, config: Config) -> Result<Self, Error> {
        let store = store.with_cache(config.cache_bytes);
        let pipelined_requests_max = config.broker.pipelined_requests_max;
        let mut random = StdRng::from_seed(config.seed);
        let mut claim = Claim::new(random.random());
        let mut core = standalone::Broker::new(config.broker, random)?;
        load(&mut core, &store, &mut claim, &*config.clock).await?;
        store.remove_unfinished_puts().await;
        Ok(Self {
            memory: RequestMemory::new(config.request_bytes),
            pipelined_requests_max,
            refusals: Throttle::default(),
            lease: claim.into_lease(Arc::clone(&config.clock)).await,
            clock: config.clock,
            store,
            state: Mutex::new(State { core, outboxes: BTreeMap::new() }),
            changed: Notify::new(),
        })
    }

    /// Does all the broker's work. Returns why it must stop, which a store that fails is no reason for.
    pub(crate) async fn run(&self) -> Error {
        let error = tokio::select! {
            biased;
            error = self.lease.renew(&self.store) => error,
            Err(error) = self.execute_outputs() => error.into(),
        };
        self.lock().outboxes.clear();
        error
    }

    pub(crate) fn stats(&self) -> BrokerStats {
        self.lock().core.stats()
    }

    pub(crate) fn connect(&self, peer: IpAddr) -> Result<(ConnectionId, Inbox), CallError> {
        self.update(|state| {
            let id = state.core.connect(peer)?;
            let (sender, responses) = mpsc::unbounded_channel();
            let (guard, closed) = oneshot::channel();
            state.outboxes.insert(id, Outbox { responses: sender, _closed: guard });
            Ok((id, Inbox { responses, closed }))
        })
    }

    pub(crate) async fn receive(&self, id: ConnectionId, frame: Bytes) -> Result<(), CallError> {
        self.lease.wait().await;
        self.update(|state| state.core.receive(id, frame))
    }

    pub(crate) fn sent(&self, id: ConnectionId) -> Result<(), CallError> {
        self.update(|state| state.core.sent(id))
    }

    pub(crate) fn disconnect(&self, id: ConnectionId) {
        self.update(|state| {
            state.core.disconnect(id);
            state.outboxes.remove(&id);
        });
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.lock());
        self.changed.notify_one();
        result
    }

    async fn execute_outputs(&self) -> Result<Infallible, BrokerError> {
        let mut requests = FuturesUnordered::new();
        loop {
            let deadline =
                self.poll(|id, request| requests.push(execute(&self.store, id, request)))?;
            let mut finished = tokio::select! {
                biased;
                Some(finished) = requests.next() => Some(finished),
                () = self.changed.notified() => None,
                () = sleep_until(deadline, &*self.clock) => None,
            };
            while let Some((id, result)) = finished {
                let response = result.unwrap_or_else(|error| {
                    self.store.report(&error);
                    StorageResponse::Failed
                });
                complete(&mut self.lock().core, id, response);
                finished = requests.next().now_or_never().flatten();
            }
            // The lease is renewed in the same task, however busy the broker is.
            yield_now().await;
        }
    }

    /// Takes all outputs. Returns when to poll again.
    fn poll(
        &self,
        mut start: impl FnMut(StorageId, StorageRequest),
    ) -> Result<Option<Monotonic>, BrokerError> {
        let State { core, outboxes } = &mut *self.lock();
        while let Some(output) = core.poll(&*self.clock)? {
            match output {
                Output::Storage { id, request, .. } => start(id, request),
                Output::Send { connection, response, .. } => {
                    // A connection that is ending takes no more responses.
                    let _ = outboxes.get(&connection).map(|it| it.responses.send(response));
                }
                Output::Close { connection, .. } => drop(outboxes.remove(&connection)),
                // Requests wait for the load anyway, and this host has no `host_apis`.
                Output::Ready | Output::Request { .. } => {}
            }
        }
        Ok(core.next_deadline())
    }
}

/// Executes the requests of a new broker until it is ready.
async fn load(
    core: &mut standalone::Broker,
    store: &Store,
    claim: &mut Claim,
    clock: &(dyn Clock + Sync),
) -> Result<(), Error> {
    let mut requests = FuturesUnordered::new();
    let mut last_failure = None;
    let mut is_ready = false;
    // The load may have left reads behind, and each needs its response.
    while !is_ready || !requests.is_empty() {
        let output = if is_ready { Ok(None) } else { core.poll(clock) };
        let (id, result) = match output {
            Ok(Some(Output::Storage { id, request, .. })) => {
                // The claim stops a running broker, so it waits until all objects have proved intact,
                // unless that broker deletes them faster than the load reads them.
                let is_outrun = core.stats().load_restarts > 0 && !claim.is_stored();
                if !is_outrun && !matches!(request, StorageRequest::Create { .. }) {
                    requests.push(execute(store, id, request));
                    continue;
                }
                match claim.confirm(store).await {
                    Ok(()) => execute(store, id, request).await,
                    Err(error) => (id, Err(error)),
                }
            }
            Ok(Some(output)) => {
                is_ready = matches!(output, Output::Ready);
                continue;
            }
            Ok(None) => tokio::select! {
                biased;
                Some(finished) = requests.next() => finished,
                () = sleep_until(core.next_deadline(), clock), if !is_ready => continue,
            },
            Err(error @ BrokerError::StorageFailed) => {
                return Err(last_failure.unwrap_or(Error::Broker(error)));
            }
            Err(error) => return Err(error.into()),
        };
        let response = match result {
            Err(error) if error.is_transient() => {
                store.report(last_failure.insert(error));
                StorageResponse::Failed
            }
            result => result?,
        };
        complete(core, id, response);
    }
    Ok(())
}

async fn execute(
    store: &Store,
    id: StorageId,
    request: StorageRequest,
) -> (StorageId, Result<StorageResponse, Error>) {
    (id, store.execute(request).await)
}

fn complete(core: &mut standalone::Broker, id: StorageId, response: StorageResponse) {
    if let Err(error) = core.complete(id, response) {
        error!(error = error.to_string(), "a response of the store is refused");
    }
}

async fn sleep_until(deadline: Option<Monotonic>, clock: &(dyn Clock + Sync)) {
    let Some(deadline) = deadline else { return pending().await };
    if let Ok(wait_ms @ 1..) = deadline.millis_since(clock.monotonic()).try_into() {
        sleep(Duration::from_millis(wait_ms)).await;
    }
}
