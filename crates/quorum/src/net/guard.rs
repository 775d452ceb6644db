//! Frames on a connection that the host's guard has wrapped. A frame is its length, in four bytes and
//! big-endian, and then that many bytes. Each byte that a node sends or receives passes through here.

use super::super::host::Result;
use super::super::host::error::BoxError;
use super::super::host::machine::catch_panic;
use super::super::server::calls::Throttle;
use super::super::server::pending::lock;
use super::socket::{Limit, Socket};
use bytes::Bytes;
use std::io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};
use std::{fmt, mem, thread};

/// A thread whose connection a guard has refused waits this long, since each handshake is costly.
const REFUSAL_PAUSE: Duration = Duration::from_millis(250);

/// Authenticates the connections of a node, as by TLS. **Each peer that it admits controls the
/// quorum**: it can read the log, send commands and change the voters.
///
/// Each call runs on the connection's thread. It may block on the socket, but on nothing else. An
/// error or a panic closes that connection. An open connection is never checked again.
pub trait Guard: Send + Sync {
    /// Wraps a connection that this node has opened. `host` is the name or the IP address of the
    /// peer, without a port, as its address or `Config::nodes` has it. It can be this node's own.
    ///
    /// # Errors
    /// If the peer is not `host`, or the socket fails.
    fn connect(&self, host: &str, socket: Socket) -> io::Result<Box<dyn GuardedStream>>;

    /// Wraps a connection that this node has accepted. The handshake and the first request have
    /// ten seconds together.
    ///
    /// # Errors
    /// If the peer is not trusted, or the socket fails.
    fn accept(&self, socket: Socket) -> io::Result<Box<dyn GuardedStream>>;
}

/// What a [`Guard`] returns. The node flushes it after each frame, and never reads while it writes.
/// While it is dropped, its socket fails each read and write.
pub trait GuardedStream: Read + Write + Send {}

impl<T: Read + Write + Send> GuardedStream for T {}

/// The guard of a node, if it has one.
#[derive(Clone, Default)]
pub(crate) struct Gate(Option<Arc<Guarded>>);

struct Guarded {
    /// Without the wrapper, `Config` and `Node` would not be unwind safe.
    guard: AssertUnwindSafe<Box<dyn Guard>>,
    /// Strangers at the port must not hide that this node is refused.
    inbound_warning: Throttle,
    outbound_warning: Throttle,
    /// Nor must a peer that restarts.
    closed_warning: Throttle,
    panic_warning: Throttle,
}

impl Gate {
    pub(crate) fn new(guard: Box<dyn Guard>) -> Self {
        Self(Some(Arc::new(Guarded {
            guard: AssertUnwindSafe(guard),
            inbound_warning: Throttle::default(),
            outbound_warning: Throttle::default(),
            closed_warning: Throttle::default(),
            panic_warning: Throttle::default(),
        })))
    }

    pub(crate) const fn is_guarded(&self) -> bool {
        self.0.is_some()
    }

    /// `host` is the peer of an outbound connection, and `None` for an inbound one.
    pub(crate) fn wrap(
        &self,
        stream: Arc<TcpStream>,
        host: Option<&str>,
        deadline: Instant,
    ) -> Result<Frames> {
        stream.set_nodelay(true)?;
        let peer = stream.peer_addr()?;
        let limit = Arc::new(Mutex::new(Limit { deadline, owner: None }));
        let socket = Socket::new(stream, Arc::clone(&limit));
        let gate = self.clone();
        let Some(guarded) = self.0.clone() else {
            return Ok(Frames { stream: Box::new(socket), gate, limit, handshake: None });
        };
        let stream = self.call(|| match host {
            Some(host) => Ok(guarded.guard.connect(host, socket)?),
            None => Ok(guarded.guard.accept(socket)?),
        });
        let handshake = Handshake { guarded, peer, is_outbound: host.is_some() };
        let stream = stream.map_err(|error| handshake.fail(error))?;
        Ok(Frames { stream, gate, limit, handshake: Some(handshake) })
    }

    /// Runs code of the guard. A panic becomes an `io::Error`, so that no caller blames the peer.
    fn call<T>(&self, call: impl FnOnce() -> Result<T>) -> Result<T> {
        catch_panic(|| Ok(call())).unwrap_or_else(|error| {
            if self.0.as_ref().is_some_and(|guarded| guarded.panic_warning.is_due()) {
                tracing::warn!(%error, "a guarded connection is closed, since its guard has failed");
            }
            Err(io::Error::other(error).into())
        })
    }
}

impl fmt::Debug for Gate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_guarded() { "Some(..)" } else { "None" })
    }
}

/// A guarded connection on which no frame has arrived yet. A guard can shake hands at its first
/// read or write, and TLS 1.3 refuses a client only after that.
struct Handshake {
    guarded: Arc<Guarded>,
    peer: SocketAddr,
    is_outbound: bool,
}

impl Handshake {
    /// Returns an `io::Error`, of which the callers log no second warning.
    fn fail(&self, error: BoxError) -> BoxError {
        let Self { guarded, peer, .. } = self;
        let is_closed = matches!(
            error.downcast_ref().map(io::Error::kind),
            Some(UnexpectedEof | ConnectionReset | BrokenPipe)
        );
        if self.is_outbound {
            if is_closed && guarded.closed_warning.is_due() {
                tracing::warn!(
                    %peer,
                    "a peer has closed a guarded connection before its first response. It is \
                     starting or stopping, or else it refuses this node"
                );
            } else if !is_closed && guarded.outbound_warning.is_due() {
                tracing::warn!(
                    %peer,
                    %error,
                    "a guarded connection to a peer has failed before its first response: either \
                     side refuses the other, or that peer is stuck"
                );
            }
            thread::sleep(REFUSAL_PAUSE);
        // A probe of the port closes its connection at once, and so can a peer that stops.
        } else if !is_closed && guarded.inbound_warning.is_due() {
            tracing::warn!(
                %peer,
                %error,
                "a guarded connection from a peer has failed before its first request"
            );
        }
        if error.is::<io::Error>() { error } else { io::Error::other(error).into() }
    }
}

/// Drop it after an error.
pub(crate) struct Frames {
    stream: Box<dyn GuardedStream>,
    gate: Gate,
    limit: Arc<Mutex<Limit>>,
    handshake: Option<Handshake>,
}

impl Frames {
    /// From now on, a long wait ends once `owner` is dropped.
    pub(crate) fn set_owner(&mut self, owner: Weak<()>) {
        lock(&self.limit).owner = Some(owner);
    }

    pub(crate) fn read(&mut self, max_length: u32, deadline: Instant) -> Result<Bytes> {
        let frame = self.transfer(deadline, |stream| {
            let mut length = [0; 4];
            stream.read_exact(&mut length)?;
            let length = u32::from_be_bytes(length);
            if length > max_length {
                // An alert or a handshake of TLS, whose second byte is 3.
                let is_tls = matches!(length >> 16, 0x1503 | 0x1603);
                let hint = if is_tls { ": the peer uses TLS, and this side does not" } else { "" };
                return Err(
                    format!("a frame of {length} bytes is larger than {max_length}{hint}").into()
                );
            }
            let mut frame = vec![0; length.try_into()?];
            stream.read_exact(&mut frame)?;
            Ok(frame.into())
        })?;
        self.handshake = None;
        Ok(frame)
    }

    pub(crate) fn write(&mut self, frame: &[u8], deadline: Instant) -> Result<()> {
        let length = u32::try_from(frame.len())?.to_be_bytes();
        self.transfer(deadline, |stream| {
            stream.write_all(&[&length, frame].concat())?;
            Ok(stream.flush()?)
        })
    }

    fn transfer<T>(
        &mut self,
        deadline: Instant,
        transfer: impl FnOnce(&mut dyn GuardedStream) -> Result<T>,
    ) -> Result<T> {
        lock(&self.limit).deadline = deadline;
        self.gate.call(|| transfer(&mut *self.stream)).map_err(|error| match &self.handshake {
            Some(handshake) => handshake.fail(error),
            None => error,
        })
    }
}

impl Drop for Frames {
    /// The node's own thread drops idle connections, so the guard's code must not block or stop it.
    fn drop(&mut self) {
        lock(&self.limit).deadline = Instant::now();
        let stream = mem::replace(&mut self.stream, Box::new(io::empty()));
        let _is_logged = self.gate.call(|| {
            drop(stream);
            Ok(())
        });
    }
}
