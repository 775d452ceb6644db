//! A connection to a peer: made when it is needed, versions negotiated first, made again after a
//! failure.

use super::{BROKEN, Context};
use crate::client::Failure;
use crate::frame;
use crate::node::Input;
use crate::say;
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

/// The largest response that is accepted: a batch of the log is 8 MiB at most, and a response has
/// room for one in any case.
const MAX_ANSWER: usize = 64 << 20;

/// How long a connection may be idle before its task ends.
const IDLE: Duration = Duration::from_secs(600);

/// How long a connection is left alone after an attempt to make it (Kafka: `reconnect.backoff.ms`).
const RECONNECT: Duration = Duration::from_millis(50);

/// Sends requests to a peer and returns their outcomes, until the sender is dropped.
pub(super) async fn run(
    context: Arc<Context>,
    peer: Node,
    mut requests: mpsc::Receiver<(Correlation, Request)>,
) {
    let next_attempt = Instant::now();
    let mut connection = Connection { context, peer, open: None, next_attempt, trouble: None };
    let Some(mut next) = requests.recv().await else { return };
    loop {
        let (correlation, request) = next;
        let newer = tokio::select! {
            biased;
            newer = requests.recv() => newer,
            response = connection.call(&request) => {
                let input = Input::Response(correlation, response);
                if connection.context.inputs.send(input).await.is_err() {
                    return;
                }
                timeout(IDLE, requests.recv()).await.ok().flatten()
            }
        };
        // The replica sends a second request only if it does not wait for the first one's response
        // any more. The peer might hold that back for long, so the connection goes with it.
        match newer {
            Some(newer) => next = newer,
            None => return,
        }
    }
}

/// A connection, or the wish for one.
struct Connection {
    context: Arc<Context>,
    peer: Node,
    open: Option<Open>,
    /// When it may be made.
    next_attempt: Instant,
    /// The last error that was reported for it.
    trouble: Option<String>,
}

/// A connection that is open.
struct Open {
    stream: TcpStream,
    versions: PeerVersions,
    next_id: i32,
}

impl Connection {
    /// Sends a request and waits for its response. If that is cancelled, the connection is closed.
    async fn call(&mut self, request: &Request) -> Response {
        // A request in progress owns the connection, so cancelling the request closes it.
        let open = self.open.take();
        match timeout(self.context.timeout, self.try_call(open, request)).await {
            Ok(Ok((open, response))) => {
                self.open = Some(open);
                self.tell(refusal(&response).map(|error| error.name().to_owned()));
                response
            }
            Ok(Err(error)) => {
                self.tell(Some(error.to_string()));
                BROKEN
            }
            Err(_) => {
                self.tell(Some("no answer in time".to_owned()));
                BROKEN
            }
        }
    }

    /// Reports an error to the operator, once.
    fn tell(&mut self, trouble: Option<String>) {
        if trouble != self.trouble {
            let Node { host, port, .. } = &self.peer;
            say(&format!("{host}:{port}: {}", trouble.as_deref().unwrap_or("answers again")));
            self.trouble = trouble;
        }
    }

    async fn try_call(
        &mut self,
        open: Option<Open>,
        request: &Request,
    ) -> Result<(Open, Response), Failure> {
        let mut open = match open {
            Some(open) => open,
            None => self.connect().await?,
        };
        let sent = open.encode(&self.context, request);
        let (sent, bytes) = match sent {
            Ok(sent) => sent,
            Err(error) => return Ok((open, Response::Failed(error))),
        };
        let answer = open.exchange(&bytes).await?;
        let response = decode_answer(sent, answer, &self.context.listener)?;
        Ok((open, response))
    }

    async fn connect(&mut self) -> Result<Open, Failure> {
        sleep_until(self.next_attempt).await;
        self.next_attempt = Instant::now() + RECONNECT;
        let stream = TcpStream::connect((self.peer.host.as_str(), self.peer.port)).await?;
        stream.set_nodelay(true)?;
        let mut open = Open { stream, versions: PeerVersions::default(), next_id: 0 };
        // A peer that does not know our version returns the one to retry with (KIP-35).
        for _ in 0..2 {
            let sent = open.encode(&self.context, &Request::ApiVersions);
            let (sent, bytes) = sent.map_err(ErrorCode::name)?;
            let answer = open.exchange(&bytes).await?;
            let (error, versions) = PeerVersions::decode(sent, answer)?;
            open.versions = versions;
            match error {
                ErrorCode::None => return Ok(open),
                ErrorCode::UnsupportedVersion => {}
                error => return Err(error.name().into()),
            }
        }
        Err("the peer does not say what it understands".into())
    }
}

/// Why a peer does not even look at a request: it is of another cluster, for one.
fn refusal(response: &Response) -> Option<ErrorCode> {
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

impl Open {
    fn encode(
        &mut self,
        context: &Context,
        request: &Request,
    ) -> Result<(Preamble, Bytes), ErrorCode> {
        let sender =
            RequestSender { cluster_id: &context.cluster_id, client_id: &context.client_id };
        self.next_id = self.next_id.wrapping_add(1);
        encode_request(request, &sender, &self.versions, self.next_id).map_err(|error| error.code())
    }

    async fn exchange(&mut self, bytes: &[u8]) -> Result<Bytes, Failure> {
        frame::write(&mut self.stream, bytes).await?;
        let answer = frame::read(&mut self.stream, MAX_ANSWER).await?;
        Ok(answer.ok_or("the peer has hung up")?)
    }
}
