//! A connection to a peer: it connects on demand, negotiates versions first, and reconnects after a
//! failure.

use super::{Context, DISCONNECTED};
use crate::client::Failure;
use crate::frame;
use crate::lookup;
use crate::node::Input;
use crate::print_line;
use crate::route::{Route, is_rejection};
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::Correlation;
use kafka_coordination::kraft::message::{Answer, Node, Request, Response};
use kafka_coordination::wire::Preamble;
use kafka_coordination::wire::kraft::{PeerVersions, RequestSender, decode_answer, encode_request};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};

/// The largest response that is accepted. It must exceed the largest batch of the log, 8 MiB.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// How long a connection may be idle before its task ends.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// The time between two attempts to connect (Kafka: `reconnect.backoff.ms`).
const RECONNECT_BACKOFF: Duration = Duration::from_millis(50);

/// Sends requests to a peer and returns their outcomes, until the sender is dropped.
pub(super) async fn run(
    context: Arc<Context>,
    peer: Node,
    mut requests: mpsc::Receiver<(Correlation, Request)>,
) {
    let next_attempt = Instant::now();
    let mut connection = Connection { context, peer, open: None, next_attempt, last_error: None };
    let Some(mut next) = requests.recv().await else { return };
    loop {
        let (correlation, request) = next;
        let next_request = tokio::select! {
            biased;
            next_request = requests.recv() => next_request,
            response = connection.call(&request) => {
                let input = Input::Response(correlation, response);
                if connection.context.inputs.send(input).await.is_err() {
                    return;
                }
                timeout(IDLE_TIMEOUT, requests.recv()).await.ok().flatten()
            }
        };
        // The replica sends a second request only after the first has timed out. The peer might
        // delay the first response for a long time, so the connection is closed.
        match next_request {
            Some(next_request) => next = next_request,
            None => return,
        }
    }
}

/// A connection, which may not be open yet.
struct Connection {
    context: Arc<Context>,
    peer: Node,
    open: Option<OpenConnection>,
    /// The earliest time of the next attempt to connect.
    next_attempt: Instant,
    /// The last error that was printed for this peer.
    last_error: Option<String>,
}

/// A connection that is open.
struct OpenConnection {
    stream: TcpStream,
    route: Route,
    versions: PeerVersions,
    correlation_id: i32,
}

impl Connection {
    /// Sends a request and waits for its response. If that is cancelled, the connection is closed.
    async fn call(&mut self, request: &Request) -> Response {
        // A request in progress owns the connection, so cancelling the request closes it.
        let open = self.open.take();
        match timeout(self.context.timeout, self.try_call(open, request)).await {
            Ok(Ok((mut open, response))) => {
                let is_kept = open.route.keep_after(is_rejection(&response), Instant::now().into());
                self.open = is_kept.then_some(open);
                self.report_error(top_level_error(&response).map(|error| error.name().to_owned()));
                response
            }
            Ok(Err(error)) => {
                self.report_error(Some(error.to_string()));
                DISCONNECTED
            }
            Err(_) => {
                self.report_error(Some("the request timed out".to_owned()));
                DISCONNECTED
            }
        }
    }

    /// Reports an error to the operator, once.
    fn report_error(&mut self, error: Option<String>) {
        if error != self.last_error {
            let Node { host, port, .. } = &self.peer;
            print_line(&format!(
                "{host}:{port}: {}",
                error.as_deref().unwrap_or("reachable again")
            ));
            self.last_error = error;
        }
    }

    async fn try_call(
        &mut self,
        open: Option<OpenConnection>,
        request: &Request,
    ) -> Result<(OpenConnection, Response), Failure> {
        let mut open = match open {
            Some(open) => open,
            None => self.connect().await?,
        };
        let encoded = open.encode(&self.context, request);
        let (request_header, bytes) = match encoded {
            Ok(pair) => pair,
            Err(error) => return Ok((open, Response::Failed(error))),
        };
        let response_bytes = open.exchange(&bytes).await?;
        let response = decode_answer(request_header, response_bytes, &self.context.listener)?;
        Ok((open, response))
    }

    async fn connect(&mut self) -> Result<OpenConnection, Failure> {
        sleep_until(self.next_attempt).await;
        self.next_attempt = Instant::now() + RECONNECT_BACKOFF;
        let (stream, route) = lookup::connect(&self.peer.host, self.peer.port).await?;
        let mut open =
            OpenConnection { stream, route, versions: PeerVersions::default(), correlation_id: 0 };
        // A peer that does not support this `ApiVersions` version returns the version to retry with
        // (KIP-35).
        for _ in 0..2 {
            let encoded = open.encode(&self.context, &Request::ApiVersions);
            let (request_header, bytes) = encoded.map_err(ErrorCode::name)?;
            let response = open.exchange(&bytes).await?;
            let (error, versions) = PeerVersions::decode(request_header, response)?;
            open.versions = versions;
            match error {
                ErrorCode::None => return Ok(open),
                ErrorCode::UnsupportedVersion => {}
                error => return Err(error.name().into()),
            }
        }
        Err("the peer reports no API versions".into())
    }
}

/// The top-level error of a peer's response, such as a wrong cluster id.
fn top_level_error(response: &Response) -> Option<ErrorCode> {
    let (Response::Failed(error)
    | Response::Vote(Answer { error, .. })
    | Response::BeginQuorumEpoch(Answer { error, .. })
    | Response::EndQuorumEpoch(Answer { error, .. })
    | Response::Fetch(Answer { error, .. })
    | Response::FetchSnapshot(Answer { error, .. })) = response
    else {
        return None;
    };
    Some(*error).filter(|error| !error.is_none())
}

impl OpenConnection {
    fn encode(
        &mut self,
        context: &Context,
        request: &Request,
    ) -> Result<(Preamble, Bytes), ErrorCode> {
        let sender =
            RequestSender { cluster_id: &context.cluster_id, client_id: &context.client_id };
        self.correlation_id = self.correlation_id.wrapping_add(1);
        encode_request(request, &sender, &self.versions, self.correlation_id)
            .map_err(|error| error.code())
    }

    async fn exchange(&mut self, bytes: &[u8]) -> Result<Bytes, Failure> {
        frame::write(&mut self.stream, bytes).await?;
        let response = frame::read(&mut self.stream, MAX_RESPONSE_BYTES).await?;
        Ok(response.ok_or("the peer has closed the connection")?)
    }
}
