//! The inbound connections of a node. Each has a thread, which passes its requests on as events.

use super::super::host::{Outcome, Result};
use super::super::server::Event;
use super::super::server::calls::Throttle;
use super::super::server::pending::lock;
use super::client::{COMMAND_PREFIX, encode_outcome};
use super::connection::MAX_REQUEST_BYTES;
use super::forward::{FORWARD_PREFIX, MAX_FORWARD_BYTES};
use super::guard::Gate;
use std::collections::HashMap;
use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, SyncSender};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// An inbound connection is closed if a request, or the response to it, takes longer.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// With a guard, the handshake and the first request have this long together.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// A spare connection is closed after this time without a request.
const SPARE_IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Dropping it frees the port, and lets each connection end after its last response.
pub(crate) struct Listeners {
    inbound: Arc<Inbound>,
    /// The address of each listener, a second descriptor of it, and the thread that has the first.
    threads: Vec<(SocketAddr, TcpListener, JoinHandle<()>)>,
}

struct Inbound {
    /// A later connection is a spare one: its first command of a client is rejected, and closes it.
    limit: usize,
    /// Without spare connections, clients could take those that an election needs.
    spare_limit: usize,
    events: SyncSender<Event>,
    gate: Gate,
    invalid_bytes_warning: Throttle,
    /// Those of all listeners, by their numbers.
    sockets: Mutex<HashMap<u64, Arc<TcpStream>>>,
    next_number: AtomicU64,
    is_closed: AtomicBool,
}

pub(crate) fn accept(
    listeners: Vec<TcpListener>,
    (limit, spare_limit): (usize, usize),
    events: SyncSender<Event>,
    gate: Gate,
) -> io::Result<Listeners> {
    let (invalid_bytes_warning, sockets, next_number, is_closed) = Default::default();
    let inbound = Inbound {
        limit,
        spare_limit,
        events,
        gate,
        invalid_bytes_warning,
        sockets,
        next_number,
        is_closed,
    };
    let mut started = Listeners { inbound: Arc::new(inbound), threads: Vec::new() };
    for listener in listeners {
        let (address, copy) = (listener.local_addr()?, listener.try_clone()?);
        let inbound = Arc::clone(&started.inbound);
        let thread = thread::Builder::new().name("quorum-accept".into());
        started.threads.push((address, copy, thread.spawn(move || inbound.accept_on(&listener))?));
    }
    Ok(started)
}

impl Drop for Listeners {
    fn drop(&mut self) {
        self.inbound.is_closed.store(true, Ordering::SeqCst);
        for (address, copy, thread) in self.threads.drain(..) {
            // On Linux, this ends `accept`, even if the process has no descriptor left.
            drop(TcpStream::from(std::os::fd::OwnedFd::from(copy)).shutdown(Shutdown::Both));
            // Elsewhere only a connection does, which can take the descriptor of that copy.
            while !thread.is_finished() {
                let _is_refused = TcpStream::connect_timeout(&address, Duration::from_millis(100));
                thread::sleep(Duration::from_millis(10));
            }
            let _has_panicked = thread.join();
        }
        for socket in lock(&self.inbound.sockets).values() {
            let _is_closed = socket.shutdown(Shutdown::Read);
        }
    }
}

impl Inbound {
    fn accept_on(self: &Arc<Self>, listener: &TcpListener) {
        let warning = Throttle::default();
        loop {
            let accepted = listener.accept();
            if self.is_closed.load(Ordering::SeqCst) {
                return;
            }
            let admitted = accepted.and_then(|(socket, _)| self.admit(socket));
            if !matches!(admitted, Ok(true)) && warning.is_due() {
                if let Err(error) = &admitted {
                    tracing::warn!(%error, "a connection is refused");
                } else {
                    tracing::warn!(
                        limit = self.limit,
                        "there are `max_connections` already, or as many as `ulimit -n` allows, so \
                         new clients are refused"
                    );
                }
            }
            // No pause follows a refusal at the limit, since a peer may wait behind many clients.
            if admitted.is_err() {
                thread::sleep(Duration::from_millis(100));
            }
        }
    }

    /// Serves a connection if the limits allow it. Returns whether it is an ordinary one.
    fn admit(self: &Arc<Self>, socket: TcpStream) -> io::Result<bool> {
        let mut sockets = lock(&self.sockets);
        let is_spare = sockets.len() >= self.limit;
        if sockets.len() < self.limit + self.spare_limit {
            let number = self.next_number.fetch_add(1, Ordering::Relaxed);
            let socket = Arc::new(socket);
            let (inbound, served) = (Arc::clone(self), Arc::clone(&socket));
            thread::Builder::new().name("quorum-serve".into()).spawn(move || {
                let result = inbound.serve(served, is_spare);
                // This comes first, since a log that hangs or panics would keep the connection.
                lock(&inbound.sockets).remove(&number);
                match result {
                    // Peers come and go, and the replica logs what follows from that.
                    Err(error) if error.is::<io::Error>() => {
                        tracing::debug!(%error, "connection closed");
                    }
                    Err(error) if inbound.invalid_bytes_warning.is_due() => {
                        tracing::warn!(%error, "connection closed");
                    }
                    _ => {}
                }
            })?;
            sockets.insert(number, socket);
        }
        Ok(!is_spare)
    }

    fn serve(&self, socket: Arc<TcpStream>, is_spare: bool) -> Result<()> {
        let idle_timeout = if is_spare { SPARE_IDLE_TIMEOUT } else { IDLE_TIMEOUT };
        let first_timeout = if self.gate.is_guarded() { HANDSHAKE_TIMEOUT } else { IDLE_TIMEOUT };
        let mut deadline = Instant::now() + first_timeout.min(idle_timeout);
        let mut frames = self.gate.wrap(socket, None, deadline)?;
        loop {
            let request = frames.read(MAX_FORWARD_BYTES, deadline)?;
            if request.len() > MAX_REQUEST_BYTES.try_into()? && !request.starts_with(FORWARD_PREFIX)
            {
                let length = request.len();
                return Err(format!(
                    "a frame of {length} bytes is larger than {MAX_REQUEST_BYTES}"
                )
                .into());
            }
            if is_spare && request.starts_with(COMMAND_PREFIX) {
                let rejected = encode_outcome(&Outcome::Rejected);
                return frames.write(&rejected, Instant::now() + idle_timeout);
            }
            let (respond, response) = mpsc::channel();
            let has_stopped = |_| io::Error::other("the node has stopped");
            self.events.send(Event::Request(request, respond)).map_err(has_stopped)?;
            let response = response.recv_timeout(IDLE_TIMEOUT).map_err(io::Error::other)?;
            frames.write(&response, Instant::now() + IDLE_TIMEOUT)?;
            deadline = Instant::now() + idle_timeout;
        }
    }
}
