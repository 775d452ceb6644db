//! Carries the calls of share groups and share partitions to their share coordinators, on this
//! broker or on another.

use super::Coordinators;
use super::runtime::{self, CoordinatorRuntime};
use super::share::ShareShardState;
use crate::metadata::MetadataSource;
use crate::storage::Priority;
use crate::tasks::propagate_panic;
use crate::topics::Topics;
use kafka_coordination::broker::{
    self, PersisterOutput, ShareStateCall, ShareStateOperation, ShareStateRequest,
    ShareStateResponse, ShareStateResult,
};
use kafka_coordination::metadata::CoordinatorType;
use kafka_coordination::wire::dispatch::{Call, Context, RequestOrder};
use kafka_coordination::{Clock, ErrorCode};
use kafka_protocol::messages::RequestHeader;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Passes a result to the maker of its call.
type Done = Box<dyn FnOnce(ShareStateResult) + Send>;

/// Queues calls for [`Coordinators::run_persister`].
#[derive(Debug)]
pub(crate) struct Persister(UnboundedSender<(ShareStateCall, Done)>);

/// The calls that have not started yet.
#[derive(Debug)]
pub(super) struct Calls(Mutex<UnboundedReceiver<(ShareStateCall, Done)>>);

impl Persister {
    pub(super) fn new() -> (Arc<Self>, Calls) {
        let (sender, receiver) = unbounded_channel();
        (Arc::new(Self(sender)), Calls(Mutex::new(receiver)))
    }

    /// Starts a call. Another task runs `done`, so the caller may hold any lock.
    pub(crate) fn call(
        &self,
        call: ShareStateCall,
        done: impl FnOnce(ShareStateResult) + Send + 'static,
    ) {
        // This fails only if the broker has been dropped.
        let _ = self.0.send((call, Box::new(done)));
    }
}

impl Coordinators {
    /// Executes the calls of the persister, forever.
    pub(crate) async fn run_persister(&self, metadata_source: &MetadataSource) {
        let mut calls = self.persister_calls.0.lock().await;
        let (mut persister, mut requests) = (broker::Persister::<Done>::new(), JoinSet::new());
        let now = || self.clock.monotonic();
        loop {
            while let Some(output) =
                persister.poll(now(), |key| self.share_coordinator(key, metadata_source))
            {
                let (id, broker, request) = match output {
                    PersisterOutput::Send { id, broker, request } => (id, broker, request),
                    PersisterOutput::Completed { caller: done, result } => {
                        done(result);
                        continue;
                    }
                };
                if broker == self.cache.node.id {
                    let (shards, topics) = (Arc::clone(&self.shares), self.cache.topics());
                    requests
                        .spawn(async move { (id, call_locally(&shards, topics, &request).await) });
                } else {
                    let brokers = Arc::clone(&self.brokers);
                    requests
                        .spawn(async move { (id, brokers.share_state(broker, &request).await) });
                }
            }
            let delay =
                persister.next_deadline().map(|at| at.millis_since(now()).max(0).unsigned_abs());
            tokio::select! {
                Some((call, done)) = calls.recv() => {
                    persister.call(call, done, now());
                    // The calls of one client request share their requests.
                    while let Ok((call, done)) = calls.try_recv() {
                        persister.call(call, done, now());
                    }
                }
                Some(ended) = requests.join_next() => {
                    propagate_panic(ended.map(|(id, response)| persister.response(id, response, now())));
                }
                () = sleep(delay.map_or(Duration::MAX, Duration::from_millis)) => {}
            }
        }
    }

    /// The live broker that coordinates a share partition. Creates `__share_group_state` if needed.
    fn share_coordinator(&self, key: &str, metadata_source: &MetadataSource) -> Option<i32> {
        let (mut topics, kind) = (self.cache.topics(), CoordinatorType::Share);
        if topics.coordinator_partition_count(kind) == 0 {
            metadata_source.ensure_topic(kind.topic()).ok()?;
            topics = self.cache.topics();
        }
        let view = topics.image().on_listener(&self.cache.node.listener);
        view.coordinator(kind, key, &topics.coordinator_partitions).map(|node| node.id)
    }
}

/// Serves the broker's own request without the network, and without authorization.
async fn call_locally(
    shards: &CoordinatorRuntime<ShareShardState>,
    topics: Arc<Topics>,
    request: &ShareStateRequest,
) -> Result<ShareStateResponse, ErrorCode> {
    let header = RequestHeader::default();
    let context = Context::new(&header, Ipv4Addr::LOCALHOST.into(), topics.image(), 0, 0)
        .with_share_partitions(topics.coordinator_partition_count(CoordinatorType::Share));
    // It has no connection, and no request of a share coordinator counts as late.
    let mut order = RequestOrder::new(0);
    let exchange = order.accept().begin(request.into(), &context, || &mut order);
    let mut exchange = exchange.or(Err(ErrorCode::UnknownServerError))?;
    let is_cleanup = request.operation == ShareStateOperation::Delete;
    let priority = if is_cleanup { Priority::Cleanup } else { Priority::Normal };
    let mut started = Vec::new();
    while let Some((id, Call::Share(call))) = exchange.next_call() {
        started.push((id, shards.start(call, priority)));
    }
    for (id, receiver) in started {
        let reply = match receiver {
            Ok(receiver) => runtime::reply(receiver).await,
            Err(code) => code.into(),
        };
        exchange.complete(id, reply);
    }
    exchange.into_response(&context).try_into()
}
