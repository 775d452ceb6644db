//! A connection to another broker or to a controller.

use super::login;
use crate::net::route::Route;
use crate::net::{Connector, Stream, frame};
use crate::topics::Node;
use bytes::Bytes;
use kafka_coordination::wire::WireError;
use kafka_coordination::wire::cluster::{Call, ControllerConnection};
use kafka_coordination::wire::kraft::PeerVersions;
use kafka_protocol::messages::RequestKind;
use kafka_protocol::protocol::Request;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// The maximum response size. A fetch response may exceed the request's limit by one batch.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// A connection that sends one request at a time. It connects on first use, and reconnects after an
/// error, a cancelled call or a change of address, and before its SASL session expires.
#[derive(Debug)]
pub(crate) struct PeerConnection {
    client_id: String,
    connector: Arc<Connector>,
    /// A broker's address works once it connects. A controller's has to respond to a request too.
    is_to_broker: bool,
    open: Option<OpenConnection>,
}

/// An open connection that has completed TLS, the `ApiVersions` exchange, and SASL.
#[derive(Debug)]
pub(super) struct OpenConnection {
    address: (String, u16),
    stream: Stream,
    pub(super) route: Route,
    /// When the connection is replaced, because its SASL session will expire.
    reconnect_at: Option<Instant>,
    /// Encodes requests in the versions that the peer supports, also if the peer is a broker.
    pub(super) encoder: ControllerConnection,
    pub(super) raft_versions: PeerVersions,
}

impl PeerConnection {
    pub(crate) fn new(client_id: &str, connector: &Arc<Connector>) -> Self {
        Self {
            client_id: client_id.to_owned(),
            connector: Arc::clone(connector),
            is_to_broker: false,
            open: None,
        }
    }

    /// A connection to the inter-broker listener of other brokers. `purpose` ends the client id.
    pub(crate) fn to_brokers(node: &Node, purpose: &str) -> Self {
        let client_id = format!("broker-{}-{purpose}", node.id);
        Self { is_to_broker: true, ..Self::new(&client_id, &node.listeners.inter_broker) }
    }

    /// Picks the highest version in `versions` that the peer supports, and sends the request that
    /// `build` returns for that version. Returns the response and the version.
    pub(crate) async fn call<R: Request + Into<RequestKind>>(
        &mut self,
        address: (&str, u16),
        versions: RangeInclusive<i16>,
        time_limit: Duration,
        build: impl FnOnce(i16) -> R,
    ) -> io::Result<(R::Response, i16)> {
        let mut open = self.checkout(address, time_limit).await?;
        let version = open.encoder.version::<R>(versions).map_err(wire_error)?;
        let call = open.encoder.request(version, build(version));
        let response = timeout(time_limit, open.send(call)).await??;
        self.checkin(open);
        Ok((response, version))
    }

    /// The highest version in `versions` that the peer supports for the request `R`.
    pub(crate) async fn version<R: Request>(
        &mut self,
        address: (&str, u16),
        versions: RangeInclusive<i16>,
        time_limit: Duration,
    ) -> io::Result<i16> {
        let open = self.checkout(address, time_limit).await?;
        let version = open.encoder.version::<R>(versions).map_err(wire_error);
        self.checkin(open);
        version
    }

    /// Takes the open connection to this address, or opens a new one. The connection is closed on
    /// drop unless it is passed to `checkin`.
    pub(super) async fn checkout(
        &mut self,
        address: (&str, u16),
        time_limit: Duration,
    ) -> io::Result<OpenConnection> {
        if let Some(open) = self.open.take().take_if(|open| open.is_open_to(address)) {
            return Ok(open);
        }
        let opening = Box::pin(OpenConnection::open(address, &self.client_id, &self.connector));
        let mut open = timeout(time_limit, opening).await??;
        open.route.works = self.is_to_broker;
        Ok(open)
    }

    /// Puts a connection back for reuse. No response may be outstanding.
    pub(super) fn checkin(&mut self, open: OpenConnection) {
        self.open = Some(open);
    }
}

impl OpenConnection {
    async fn open(
        (host, port): (&str, u16),
        client_id: &str,
        connector: &Connector,
    ) -> io::Result<Self> {
        let (stream, route) = connector.connect(host, port).await?;
        let mut open = Self {
            address: (host.to_owned(), port),
            stream,
            route,
            reconnect_at: None,
            encoder: ControllerConnection::new(client_id),
            raft_versions: PeerVersions::default(),
        };
        let call = open.encoder.api_versions();
        let versions = open.send(call).await?;
        open.raft_versions = PeerVersions::of(&versions);
        open.encoder.set_versions(versions);
        if let Some(login) = &connector.login {
            open.reconnect_at = login::authenticate(&mut open, login).await?;
        }
        Ok(open)
    }

    /// Whether this is still connected to the given address. The peer closes an idle connection
    /// after some time, and when it restarts.
    fn is_open_to(&mut self, (host, port): (&str, u16)) -> bool {
        (self.address.0.as_str(), self.address.1) == (host, port)
            && self.reconnect_at.is_none_or(|it| Instant::now() < it)
            && self.stream.is_idle()
    }

    pub(super) async fn send<T>(&mut self, call: Result<Call<T>, WireError>) -> io::Result<T> {
        let call = call.map_err(wire_error)?;
        let response = self.exchange(call.bytes()).await?;
        call.decode(&response).map_err(wire_error)
    }

    /// Sends a request and reads its response. `request` and the result exclude the length prefix.
    pub(super) async fn exchange(&mut self, request: &[u8]) -> io::Result<Bytes> {
        frame::write(&mut self.stream, request).await?;
        let response = frame::read(&mut self.stream, MAX_RESPONSE_BYTES).await?;
        response.ok_or_else(|| {
            io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed")
        })
    }
}

/// Converts a wire error. The kind is `Unsupported` if there is no common version, which is not
/// retriable.
pub(super) fn wire_error(error: WireError) -> io::Error {
    let kind = match error {
        WireError::UnsupportedVersion { .. } => io::ErrorKind::Unsupported,
        _ => io::ErrorKind::InvalidData,
    };
    io::Error::new(kind, error)
}
