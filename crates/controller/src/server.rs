//! Accepting connections, and serving each one's requests in order.

use crate::accept::accept_any;
use crate::api::{self, Decoded, RoutedRequest};
use crate::node::{Input, Request};
use crate::{frame, print_line};
use bytes::Bytes;
use kafka_coordination::wire::Preamble;
use kafka_protocol::messages::ApiKey;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// The idle timeout of a connection (Kafka's `connections.max.idle.ms`).
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// The timeout for writing a response.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of connections beyond the limit. Without them, clients could keep out the votes of an
/// election, for which the voters open new connections.
const SPARE_CONNECTIONS: usize = 32;

/// The descriptors for the node's files, and for its own connections to peers.
const RESERVED_DESCRIPTORS: usize = 64;

/// The least time between two warnings of one kind.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

static LIMIT_WARNING: LastWarning = LastWarning(Mutex::new(None));
static REFUSAL_WARNING: LastWarning = LastWarning(Mutex::new(None));

/// When a warning was last printed.
struct LastWarning(Mutex<Option<Instant>>);

impl LastWarning {
    /// Returns whether the warning may be printed again, and if so starts its next interval.
    fn renew(&self) -> bool {
        let mut warned_at = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
        if is_due {
            *warned_at = Some(Instant::now());
        }
        is_due
    }
}

/// Raises the limit on open files for this many connections. Returns how many it allows: a node exits
/// if it cannot open a file.
pub(crate) fn fit_connections(wanted: usize) -> io::Result<usize> {
    let others = SPARE_CONNECTIONS + RESERVED_DESCRIPTORS;
    let descriptors = rlimit::increase_nofile_limit(wanted.saturating_add(others) as u64)?;
    let allowed = usize::try_from(descriptors).unwrap_or(usize::MAX).saturating_sub(others);
    Ok(allowed.min(wanted).clamp(1, Semaphore::MAX_PERMITS))
}

pub(crate) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = std::net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

/// Accepts connections forever.
pub(crate) async fn run(
    mut listeners: Vec<TcpListener>,
    max_connections: usize,
    node: mpsc::Sender<Input>,
) {
    let slots = Arc::new(Semaphore::new(max_connections));
    let mut spares = SpareConnections::default();
    loop {
        let Ok((stream, _)) = accept_any(&mut listeners).await else {
            // Out of file descriptors, most likely: connections that end will free some.
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        let node = node.clone();
        if let Ok(slot) = Arc::clone(&slots).try_acquire_owned() {
            tokio::spawn(async move {
                // A connection that breaks affects no other.
                drop(serve(stream, &node, None).await);
                drop(slot);
            });
            continue;
        }
        if LIMIT_WARNING.renew() {
            print_line(&format!(
                "warning: {max_connections} connections are open, so further ones are served only \
                 Raft requests (--connections, ulimit -n)"
            ));
        }
        spares.add(stream, node).await;
    }
}

/// The connections beyond the limit, from the oldest to the newest. Each has its task, and whether it
/// has sent a request that only replicas send.
#[derive(Default)]
struct SpareConnections(Vec<(JoinHandle<()>, Arc<AtomicBool>)>);

impl SpareConnections {
    /// Serves a connection. If there is no room, it replaces the oldest that is not of a replica, or
    /// else the oldest.
    async fn add(&mut self, stream: TcpStream, node: mpsc::Sender<Input>) {
        self.0.retain(|(task, _)| !task.is_finished());
        if self.0.len() >= SPARE_CONNECTIONS {
            let index =
                self.0.iter().position(|(_, is_replica)| !is_replica.load(Ordering::Relaxed));
            let (task, _) = self.0.remove(index.unwrap_or(0));
            task.abort();
            // Its descriptor is free once the task has ended.
            drop(task.await);
        }
        let is_replica = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_replica);
        let task = tokio::spawn(async move { drop(serve(stream, &node, Some(&flag)).await) });
        self.0.push((task, is_replica));
    }
}

/// Serves one connection until the peer disconnects or sends an invalid request. `spare` is the flag
/// of a [spare connection](SpareConnections), which also ends at a request that is not of the Raft protocol.
async fn serve(
    mut stream: TcpStream,
    node: &mpsc::Sender<Input>,
    spare: Option<&AtomicBool>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    while let Some(request) =
        timeout(IDLE_TIMEOUT, frame::read(&mut stream, frame::MAX_REQUEST_BYTES)).await??
    {
        let response = forward(node, request, spare).await.ok_or(io::ErrorKind::InvalidData)?;
        timeout(WRITE_TIMEOUT, frame::write(&mut stream, &response)).await??;
    }
    Ok(())
}

/// Returns the response to a request, or `None` if the request is invalid, is refused or gets no
/// response, or the node has shut down.
async fn forward(
    node: &mpsc::Sender<Input>,
    request: Bytes,
    spare: Option<&AtomicBool>,
) -> Option<Bytes> {
    let api_key = ApiKey::try_from(Preamble::read(&request).ok()?.api_key).ok()?;
    if api::REFUSED_APIS.contains(&api_key) {
        if REFUSAL_WARNING.renew() {
            tracing::warn!(
                "{api_key:?} is refused: this node cannot be an active controller. If the cluster \
                 has brokers, remove this node from the voters"
            );
        }
        return None;
    }
    let body = match api::decode(request).ok()? {
        Decoded::Response(response) => return Some(response),
        Decoded::Request(body) => body,
    };
    if let Some(is_replica) = spare {
        if matches!(body, RoutedRequest::Other(..)) {
            return None;
        }
        if !matches!(api_key, ApiKey::ApiVersions | ApiKey::DescribeQuorum) {
            is_replica.store(true, Ordering::Relaxed);
        }
    }
    let (reply, response) = oneshot::channel();
    node.send(Input::Request(Request { body, reply })).await.ok()?;
    response.await.ok()
}
