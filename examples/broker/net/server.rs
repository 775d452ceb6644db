//! Accepting connections, and serving each one's requests in order.

use crate::api::RequestOutcome;
use crate::api::memory;
use crate::broker::Broker;
use crate::console::RateLimitedWarning;
use crate::net;
use crate::net::connections::{Connection, Connections};
use crate::net::memory_pool::Reservation;
use crate::stats::Client;
use crate::tasks;
use kafka_protocol::messages::ApiKey;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::block_in_place;
use tokio::time::sleep;

/// Work on this many bytes takes a millisecond or more.
const LARGE: usize = 256 << 10;

/// How often a connection with unread requests is checked for a disconnect while a fetch waits.
const DISCONNECT_CHECK: Duration = Duration::from_secs(1);

/// The memory of an idle connection.
const CONNECTION_BYTES: usize = 3 << 10;

static REFUSED: RateLimitedWarning = RateLimitedWarning::new();

/// Runs work on `bytes` bytes. Large work runs in `block_in_place`, so that the other connections
/// of this thread move to another one.
pub(crate) fn block_if_large<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    let is_multi = |it: Handle| it.runtime_flavor() == RuntimeFlavor::MultiThread;
    if bytes >= LARGE && Handle::try_current().is_ok_and(is_multi) {
        block_in_place(work)
    } else {
        work()
    }
}

/// The client at the other end of a connection.
#[derive(Debug)]
pub(crate) struct Peer {
    /// The local address of the connection, at which the client is known to reach the broker.
    pub(crate) local_address: SocketAddr,
    /// The client's own address.
    pub(crate) from: SocketAddr,
    /// The program that connected, from its `ApiVersions` request.
    pub(crate) client: Arc<Client>,
    /// The memory for the response to the current request.
    pub(crate) response: Option<Reservation>,
    /// The memory for the work on the current request, and how much of it is not for records.
    pub(crate) work: Option<(Reservation, usize)>,
}

impl Peer {
    /// Frees the memory for the records of a `Produce` request, once they are in their logs.
    pub(crate) fn release_records(&mut self) {
        if let Some((reservation, without_records)) = &mut self.work {
            reservation.shrink_to(*without_records);
        }
    }
}

/// Runs the timer of the replicas and the tasks of the coordinators, and serves clients once
/// `ready` has completed.
pub(crate) async fn run(broker: Arc<Broker>, listener: TcpListener, ready: impl Future) {
    tokio::join!(
        async {
            ready.await;
            accept(Arc::clone(&broker), listener).await;
        },
        broker.replicas.run_timer(),
        tasks::run(&broker)
    );
}

/// Accepts connections forever.
async fn accept(broker: Arc<Broker>, listener: TcpListener) {
    let connections =
        Connections::new(broker.args.connections.min(broker.limits.connections / CONNECTION_BYTES));
    for id in 0.. {
        let (stream, client) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                REFUSED.warn(format_args!("no connection is accepted: {error}"));
                sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let Some(connection) = connections.admit(id).await else { return };
        let broker = Arc::clone(&broker);
        tokio::spawn(async move {
            if let Err(error) = serve(&broker, &connection, stream).await {
                // The other errors are disconnects by the peer, or were logged with their request.
                if let Some(reason) = error.get_ref() {
                    tracing::warn!(%client, "connection closed: {reason}");
                }
                broker.stats.broken_connections.add(1);
            }
        });
    }
}

/// Serves one connection until the peer leaves or sends a request that has no valid response.
async fn serve(broker: &Broker, connection: &Connection, mut stream: TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut peer = Peer {
        local_address: stream.local_addr()?,
        from: stream.peer_addr()?,
        client: broker.stats.client("", ""),
        response: None,
        work: None,
    };
    loop {
        let request = broker.network.read(&mut stream);
        let Some((request, received)) =
            connection.next_request(request).await.transpose()?.flatten()
        else {
            return Ok(());
        };
        // A peer that sends its last records and leaves at once has them stored.
        let may_abort = memory::api_key(&request) != Some(ApiKey::Produce);
        let reply = tokio::select! {
            biased;
            // Boxed, so that an idle connection is small.
            reply = Box::pin(memory::handle(broker, &mut peer, request, received)) => reply,
            // Dropping the request's future aborts a waiting fetch.
            () = disconnected(&stream), if may_abort => return Ok(()),
        };
        let reservation = peer.response.take();
        match reply {
            RequestOutcome::Reply(frame) => {
                let reservation = reservation.ok_or(io::ErrorKind::OutOfMemory)?;
                net::write(&mut stream, frame, reservation).await?;
            }
            RequestOutcome::NoResponse => {}
            RequestOutcome::Disconnect => return Ok(()),
            RequestOutcome::Close => return Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

/// Completes when the peer has closed the connection. It reads nothing: the next requests stay
/// where they are.
async fn disconnected(stream: &TcpStream) {
    loop {
        match stream.ready(Interest::READABLE).await {
            Ok(ready) if !ready.is_read_closed() => sleep(DISCONNECT_CHECK).await,
            _ => return,
        }
    }
}
