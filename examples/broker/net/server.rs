//! Accepting connections, and serving the requests of each connection in order.

use super::connections::{Connection, Connections};
use super::memory_pool::Reservation;
use super::{Frame, Network, write};
use crate::console::RateLimitedWarning;
use crate::stats::{ClientStats, Stats};
use bytes::{Buf, Bytes};
use kafka_coordination::wire::Preamble;
use kafka_protocol::messages::ApiKey;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

/// How often a connection with unread requests is checked for a disconnect while a fetch waits.
const DISCONNECT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

static ACCEPT_FAILED_WARNING: RateLimitedWarning = RateLimitedWarning::new();

/// The state of a connection, and of the client at its other end.
#[derive(Debug)]
pub(crate) struct ConnectionState {
    /// The local address of the connection, at which the client is known to reach the broker.
    pub(crate) local_address: SocketAddr,
    /// The client's address.
    pub(crate) remote_address: SocketAddr,
    /// The counters for the client software name and version in the `ApiVersions` request.
    pub(crate) client: Arc<ClientStats>,
    /// The memory for the response to the current request.
    pub(crate) response_memory: Option<Reservation>,
    /// The working memory of the current request, and how many of its bytes are not for records.
    pub(crate) working_memory: Option<(Reservation, usize)>,
}

impl ConnectionState {
    /// Frees the memory for the records of a `Produce` request, once they are in their logs.
    pub(crate) fn release_records_memory(&mut self) {
        if let Some((reservation, without_records)) = &mut self.working_memory {
            reservation.shrink_to(*without_records);
        }
    }
}

/// The result of handling a request.
#[derive(Debug)]
pub(crate) enum RequestOutcome {
    /// Send this response.
    Reply(Frame),
    /// The client expects no response (`acks=0`).
    NoResponse,
    /// Drop the response and close the connection, for `--drop-responses`.
    Disconnect,
    /// Close the connection: the request is malformed, or no response can carry its error.
    Close,
}

/// Turns requests into responses.
pub(crate) trait Handler: Send + Sync + 'static {
    /// Handles the request in `frame`. `request_reservation` is the frame's memory reservation.
    /// The reservation for the response is stored in `peer`.
    fn handle(
        &self,
        peer: &mut ConnectionState,
        frame: Bytes,
        request_reservation: Reservation,
    ) -> impl Future<Output = RequestOutcome> + Send;
}

/// Passes the requests of all connections to a handler. Kafka: `SocketServer`.
#[derive(Debug)]
pub(crate) struct Server<H> {
    pub(crate) handler: Arc<H>,
    pub(crate) network: Arc<Network>,
    pub(crate) stats: Arc<Stats>,
}

impl<H: Handler> Server<H> {
    /// Accepts connections forever, up to `max_connections` at a time.
    pub(crate) async fn run(self, listener: TcpListener, max_connections: usize) {
        let (server, connections) = (Arc::new(self), Connections::new(max_connections));
        for id in 0.. {
            let (stream, client) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    ACCEPT_FAILED_WARNING.warn(format_args!("no connection is accepted: {error}"));
                    sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            let Some(connection) = connections.admit(id).await else { return };
            let server = Arc::clone(&server);
            tokio::spawn(async move {
                if let Err(error) = server.serve(&connection, stream).await {
                    // The other errors are disconnects, or were logged with their request.
                    if let Some(reason) = error.get_ref() {
                        tracing::warn!(%client, "connection closed: {reason}");
                    }
                    server.stats.broken_connections.add(1);
                }
            });
        }
    }

    /// Serves one connection until the peer disconnects or sends a request that has no valid
    /// response.
    async fn serve(&self, connection: &Connection, mut stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut peer = ConnectionState {
            local_address: stream.local_addr()?,
            remote_address: stream.peer_addr()?,
            client: self.stats.client("", ""),
            response_memory: None,
            working_memory: None,
        };
        loop {
            let request = self.network.read(&mut stream);
            let Some((request, request_reservation)) =
                connection.next_request(request).await.transpose()?.flatten()
            else {
                return Ok(());
            };
            let api_key = Preamble::read(&request).map_or(-1, |it| it.api_key);
            let counters = &self.stats.requests;
            counters.add_request(api_key);
            counters.bytes_received.add(size_of::<i32>() + request.len());
            // A `Produce` request is completed even if the peer disconnects right after sending it.
            let is_produce = api_key == ApiKey::Produce as i16;
            let reply = tokio::select! {
                biased;
                // Boxed, so that the future of an idle connection is small.
                reply = Box::pin(self.handler.handle(&mut peer, request, request_reservation)) => reply,
                // Dropping the request's future aborts a waiting fetch.
                () = disconnected(&stream), if !is_produce => return Ok(()),
            };
            let reservation = peer.response_memory.take();
            match reply {
                RequestOutcome::Reply(frame) => {
                    let reservation = reservation.ok_or(io::ErrorKind::OutOfMemory)?;
                    counters.bytes_sent.add(frame.remaining());
                    write(&mut stream, frame, reservation).await?;
                }
                RequestOutcome::NoResponse => {}
                RequestOutcome::Disconnect => return Ok(()),
                RequestOutcome::Close => return Err(io::ErrorKind::InvalidData.into()),
            }
        }
    }
}

/// Completes when the peer has closed the connection. It reads nothing: pipelined requests stay in
/// the socket buffer.
async fn disconnected(stream: &TcpStream) {
    loop {
        match stream.ready(Interest::READABLE).await {
            Ok(ready) if !ready.is_read_closed() => sleep(DISCONNECT_CHECK_INTERVAL).await,
            _ => return,
        }
    }
}
