//! An outbound connection. It has one open request at a time, so its responses keep their order.

use super::super::host::{LISTENER, Result};
use super::guard::{Frames, Gate};
use super::route::Route;
use super::socket::time_left;
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::message::{Answer, Request, Response};
use kafka_coordination::kraft::voters::ListenerName;
use kafka_coordination::wire::WireError;
use kafka_coordination::wire::kraft::{PeerVersions, RequestSender, decode_answer, encode_request};
use std::io;
use std::net::TcpStream;
use std::time::Instant;

/// A command must fit into a batch, or each node rejects it. So keep this well below
/// `max_batch_bytes` in `host/mod.rs`.
pub(crate) const MAX_REQUEST_BYTES: u32 = 1 << 20;
/// A response has at least one whole batch. A log that was written with the default of
/// `max_batch_bytes` has batches of up to 8 MiB.
const MAX_RESPONSE_BYTES: u32 = 16 << 20;

/// A connection to a node. Drop it after an error, since a late response may still arrive on it.
pub(crate) struct Connection {
    pub(crate) frames: Frames,
    versions: PeerVersions,
    pub(crate) route: Route,
}

impl Connection {
    /// Connects to the first of the addresses of `host` that works.
    pub(crate) fn connect(
        routes: impl IntoIterator<Item = Route>,
        host: &str,
        gate: &Gate,
        deadline: Instant,
    ) -> Result<Self> {
        let (stream, route) = connect(routes, deadline)?;
        let frames = gate.wrap(stream.into(), Some(host), deadline)?;
        Ok(Self { frames, versions: PeerVersions::default(), route })
    }

    /// Connects, and asks for the node's versions.
    pub(crate) fn open(
        routes: impl IntoIterator<Item = Route>,
        host: &str,
        gate: &Gate,
        deadline: Instant,
    ) -> Result<Self> {
        let mut connection = Self::connect(routes, host, gate, deadline)?;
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
        self.frames.write(request, deadline)?;
        self.frames.read(max_response_bytes, deadline)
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
        let response = decode_answer(preamble, response, &ListenerName::new(LISTENER))?;
        check_first_batch(request, &response)?;
        Ok(response)
    }
}

/// No checksum covers the length or the offset of a batch. If either is damaged on the leader's disk,
/// the replica finds nothing to append, and fetches again at once.
fn check_first_batch(request: &Request, response: &Response) -> Result<()> {
    if let (Request::Fetch(fetch), Response::Fetch(Answer { partition: Some(fetched), .. })) =
        (request, response)
        && fetched.error == ErrorCode::None
        && fetched.body.diverging.is_none()
        && fetched.body.snapshot.is_none()
        && let offset = fetch.log_end.offset
        && fetched.body.high_watermark > Some(offset)
        && fetched.body.records.first().is_none_or(|first| first.base_offset != offset)
    {
        return Err(format!("its response lacks the batch at offset {offset}").into());
    }
    Ok(())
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

const fn sender(cluster_id: &str) -> RequestSender<'_> {
    RequestSender { cluster_id, client_id: "kraft_server" }
}
