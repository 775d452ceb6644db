//! Frames over TCP. A frame is its length, in four bytes and big-endian, and then that many bytes.
//! A connection has one open request at a time, so its responses keep their order.

use super::host::{LISTENER, Result};
use super::route::Route;
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::message::{Request, Response};
use kafka_coordination::kraft::voters::ListenerName;
use kafka_coordination::wire::WireError;
use kafka_coordination::wire::kraft::{PeerVersions, RequestSender, decode_answer, encode_request};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// A command must fit into a batch, or each node rejects it. So keep this well below
/// `max_batch_bytes` in `host.rs`.
pub(crate) const MAX_REQUEST_BYTES: u32 = 1 << 20;
/// A response has at least one whole batch. A log that was written with the default of
/// `max_batch_bytes` has batches of up to 8 MiB.
const MAX_RESPONSE_BYTES: u32 = 16 << 20;

/// A socket whose reads and writes fail after a deadline. A peer that has lost its power closes no
/// connection, and a socket without a timeout would wait for it for ever.
pub(crate) struct Until<'a>(pub(crate) Instant, pub(crate) &'a TcpStream);

impl Until<'_> {
    pub(crate) fn read_frame(&mut self, max_length: u32) -> Result<Bytes> {
        let mut length = [0; 4];
        self.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length);
        if length > max_length {
            return Err(format!("a frame of {length} bytes is larger than {max_length}").into());
        }
        let mut frame = vec![0; length.try_into()?];
        self.read_exact(&mut frame)?;
        Ok(frame.into())
    }

    pub(crate) fn write_frame(&mut self, frame: &[u8]) -> Result<()> {
        let length = u32::try_from(frame.len())?.to_be_bytes();
        Ok(self.write_all(&[&length, frame].concat())?)
    }
}

impl Read for Until<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.1.set_read_timeout(Some(time_left(self.0)?))?;
        self.1.read(buffer)
    }
}

impl Write for Until<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.1.set_write_timeout(Some(time_left(self.0)?))?;
        self.1.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn time_left(deadline: Instant) -> io::Result<Duration> {
    let left = deadline.saturating_duration_since(Instant::now());
    if left.is_zero() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(left) }
}

/// A connection to a node. Drop it after an error, since a late response may still arrive on it.
pub(crate) struct Connection {
    socket: TcpStream,
    versions: PeerVersions,
    pub(crate) route: Route,
}

impl Connection {
    /// Connects to the first of a node's addresses that works, and asks for its versions.
    pub(crate) fn open(routes: impl IntoIterator<Item = Route>, deadline: Instant) -> Result<Self> {
        let (socket, route) = connect(routes, deadline)?;
        let mut connection = Self { socket, versions: PeerVersions::default(), route };
        connection.socket.set_nodelay(true)?;
        let (preamble, frame) =
            encode_request(&Request::ApiVersions, &sender(""), &connection.versions, 0)?;
        let response = connection.exchange(&frame, deadline)?;
        (_, connection.versions) = PeerVersions::decode(preamble, response)?;
        Ok(connection)
    }

    pub(crate) fn exchange(&mut self, request: &[u8], deadline: Instant) -> Result<Bytes> {
        self.exchange_up_to(MAX_RESPONSE_BYTES, request, deadline)
    }

    pub(crate) fn exchange_up_to(
        &mut self,
        max_response_bytes: u32,
        request: &[u8],
        deadline: Instant,
    ) -> Result<Bytes> {
        let mut socket = Until(deadline, &self.socket);
        socket.write_frame(request)?;
        socket.read_frame(max_response_bytes)
    }

    /// Sends a request of the replica, and returns its response.
    pub(crate) fn call(
        &mut self,
        cluster_id: &str,
        request: &Request,
        deadline: Instant,
    ) -> Result<Response> {
        let (preamble, frame) =
            match encode_request(request, &sender(cluster_id), &self.versions, 0) {
                // The replica then does without this request, as for a peer that lacks pre-vote.
                Err(WireError::UnsupportedVersion { .. }) => {
                    return Ok(Response::Failed(ErrorCode::UnsupportedVersion));
                }
                encoded => encoded?,
            };
        let response = self.exchange(&frame, deadline)?;
        Ok(decode_answer(preamble, response, &ListenerName::new(LISTENER))?)
    }
}

fn connect(
    routes: impl IntoIterator<Item = Route>,
    deadline: Instant,
) -> io::Result<(TcpStream, Route)> {
    let mut last_error = io::ErrorKind::AddrNotAvailable.into();
    for route in routes {
        match TcpStream::connect_timeout(&route.address, time_left(deadline)?) {
            Ok(socket) => return Ok((socket, route)),
            // The next address would have no time, and would go last without having been tried.
            Err(error) if error.kind() == io::ErrorKind::TimedOut => return Err(error),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Peers come and go, and the replica logs what follows from that. Invalid bytes get a warning.
pub(crate) fn log_closed_connection(error: &(dyn std::error::Error + 'static)) {
    if error.is::<io::Error>() {
        tracing::debug!(%error, "connection closed");
    } else {
        tracing::warn!(%error, "connection closed");
    }
}

const fn sender(cluster_id: &str) -> RequestSender<'_> {
    RequestSender { cluster_id, client_id: "kraft_server" }
}
