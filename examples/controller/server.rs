//! Accepting connections, and serving each one's requests in order.

use crate::api::{self, Decoded};
use crate::frame;
use crate::node::{Input, Request};
use bytes::Bytes;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{sleep, timeout};

/// The idle timeout of a connection (Kafka's `connections.max.idle.ms`).
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// The timeout for writing a response.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Accepts connections forever. At the connection limit, it waits until a connection closes.
pub(crate) async fn run(listener: TcpListener, max_connections: usize, node: mpsc::Sender<Input>) {
    let slots = Arc::new(Semaphore::new(max_connections.clamp(1, Semaphore::MAX_PERMITS)));
    loop {
        let Ok(slot) = Arc::clone(&slots).acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, _)) => {
                let node = node.clone();
                tokio::spawn(async move {
                    // A connection that breaks affects no other.
                    drop(serve(stream, &node).await);
                    drop(slot);
                });
            }
            // Out of file descriptors, most likely: connections that end will free some.
            Err(_) => sleep(Duration::from_millis(100)).await,
        }
    }
}

/// Serves one connection until the peer disconnects or sends an invalid request.
async fn serve(mut stream: TcpStream, node: &mpsc::Sender<Input>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    while let Some(request) =
        timeout(IDLE_TIMEOUT, frame::read(&mut stream, frame::MAX_REQUEST_BYTES)).await??
    {
        let response = forward(node, request).await.ok_or(io::ErrorKind::InvalidData)?;
        timeout(WRITE_TIMEOUT, frame::write(&mut stream, &response)).await??;
    }
    Ok(())
}

/// Returns the response to a request, or `None` if the request is invalid or gets no response, or
/// the node has shut down.
async fn forward(node: &mpsc::Sender<Input>, request: Bytes) -> Option<Bytes> {
    match api::decode(request).ok()? {
        Decoded::Response(response) => Some(response),
        Decoded::Request(body) => {
            let (reply, response) = oneshot::channel();
            node.send(Input::Request(Request { body, reply })).await.ok()?;
            response.await.ok()
        }
    }
}
