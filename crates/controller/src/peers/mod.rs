//! Connections to other nodes: one per node, with at most one request in flight.

mod connection;
#[cfg(test)]
mod tests;

use crate::node::Input;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::Correlation;
use kafka_coordination::kraft::message::{Node, Request, Response};
use kafka_coordination::kraft::voters::ListenerName;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

/// The maximum number of peers. A quorum is smaller, but any node that claims to be the leader also
/// becomes a peer.
const MAX_PEERS: usize = 100;

/// The capacity of a connection's request queue. The replica sends a second request only after the
/// first has timed out.
const QUEUE_CAPACITY: usize = 4;

/// The state that all connections share.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) cluster_id: String,
    pub(crate) client_id: String,
    pub(crate) listener: ListenerName,
    /// The request timeout, which includes connecting.
    pub(crate) timeout: Duration,
    /// Receives the results of requests.
    pub(crate) inputs: mpsc::Sender<Input>,
}

/// The peers that have a connection task.
#[derive(Debug)]
pub(crate) struct Peers {
    context: Arc<Context>,
    runtime: Handle,
    connections: BTreeMap<i32, Peer>,
}

/// A peer, and the channel to its connection task.
#[derive(Debug)]
struct Peer {
    node: Node,
    requests: mpsc::Sender<(Correlation, Request)>,
}

impl Peers {
    /// Creates an empty set of peers, whose connection tasks will run on `runtime`.
    pub(crate) fn new(context: Context, runtime: Handle) -> Self {
        Self { context: Arc::new(context), runtime, connections: BTreeMap::new() }
    }

    /// Sends a request without waiting. Its result arrives as an [`Input::Response`].
    pub(crate) fn send(&mut self, correlation: Correlation, to: &Node, request: Request) {
        let peer = self.connections.get(&to.id).filter(|peer| peer.node == *to);
        let sent = match peer {
            Some(peer) => peer.requests.try_send((correlation, request)),
            None => self.connect(to).try_send((correlation, request)),
        };
        // If the queue is full the request is dropped, as if it were lost in the network.
        if let Err(TrySendError::Closed(request)) = sent {
            // The connection task has ended after its idle timeout.
            drop(self.connect(to).try_send(request));
        }
    }

    /// Starts a connection task for this peer, replacing any previous task.
    fn connect(&mut self, to: &Node) -> &mpsc::Sender<(Correlation, Request)> {
        if self.connections.len() >= MAX_PEERS {
            // A connection that is still needed is reopened on demand.
            self.connections.clear();
        }
        let (requests, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let context = Arc::clone(&self.context);
        self.runtime.spawn(connection::run(context, to.clone(), receiver));
        self.connections.remove(&to.id);
        &self.connections.entry(to.id).or_insert(Peer { node: to.clone(), requests }).requests
    }
}

/// The failure that the replica gets for a request that did not reach its peer, or got no response.
const DISCONNECTED: Response = Response::Failed(ErrorCode::BrokerNotAvailable);
