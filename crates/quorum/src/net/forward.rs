//! The frame in which a follower forwards its proposals to the leader, and the follower's side of it.
//! `crates/quorum/docs/formats.md` has its bytes.

use super::super::host::error::{Error, ErrorKind};
use super::super::host::{Outcome, Result};
use super::super::server::calls::Shared;
use super::super::server::proposals::{MAX_BATCH_COMMANDS, MAX_COMMAND_BYTES};
use super::client::COMMIT_TIMEOUTS;
use super::connection::Connection;
use super::listen::IDLE_TIMEOUT;
use super::outbound::Peers;
use super::route::routes;
use bytes::{Buf, BufMut, Bytes};
use std::io;
use std::net::SocketAddr;
use std::sync::Weak;
use std::time::{Duration, Instant};

pub(crate) const FORWARD_PREFIX: &[u8] = &[0xff, 0xfd];
const VERSION: u16 = 0;
/// A batch of commands, with their lengths and the cluster id.
pub(crate) const MAX_FORWARD_BYTES: u32 = (1 << 20) + (64 << 10);
/// The responses to all commands of a frame.
const MAX_RESPONSE_BYTES: u32 = 256 << 20;

const ACCEPTED: u8 = 0;
const OTHER_CLUSTER: u8 = 1;
const UNKNOWN_VERSION: u8 = 2;

/// After a longer pause, a connection may be dead. Commands on it would have an unknown outcome.
const MAX_TRUSTED_PAUSE: Duration = Duration::from_millis(100);
/// The pause before commands are sent again.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(20);

const OTHER_VERSION: &str = "the leader does not take this version of forwarded commands. If it \
    runs an older release, finish the upgrade of all nodes";

fn encode_request(cluster_id: &str, commands: &[Bytes]) -> Result<Vec<u8>> {
    let mut frame = FORWARD_PREFIX.to_vec();
    frame.put_u16(VERSION);
    put_bytes(&mut frame, cluster_id.as_bytes())?;
    commands.iter().try_for_each(|command| put_bytes(&mut frame, command))?;
    Ok(frame)
}

/// Returns the commands of a frame for this cluster, or else the response that refuses them all.
pub(crate) fn decode_request(frame: &Bytes, cluster_id: &str) -> Result<Result<Vec<Bytes>, Bytes>> {
    let mut rest = frame.slice(FORWARD_PREFIX.len()..);
    if rest.try_get_u16().map_err(cut_short)? != VERSION {
        return Ok(Err(Bytes::from_static(&[UNKNOWN_VERSION])));
    }
    // An address can pass to a node of another quorum.
    if get_bytes(&mut rest)? != cluster_id {
        return Ok(Err(Bytes::from_static(&[OTHER_CLUSTER])));
    }
    let mut commands = Vec::new();
    while !rest.is_empty() {
        let command = get_bytes(&mut rest)?;
        if commands.len() == MAX_BATCH_COMMANDS || command.len() > MAX_COMMAND_BYTES {
            return Err("forwarded commands are too many, or too large".into());
        }
        commands.push(command);
    }
    Ok(Ok(commands))
}

/// `outcomes` has the outcome and the offset of each command.
pub(crate) fn encode_response(outcomes: &[(Outcome, i64)]) -> Result<Bytes> {
    let mut frame = vec![ACCEPTED];
    for (outcome, offset) in outcomes {
        match outcome {
            Outcome::Applied(response) => {
                frame.put_u8(0);
                frame.put_i64(*offset);
                put_bytes(&mut frame, response)?;
            }
            Outcome::Rejected => frame.put_u8(1),
            Outcome::Unknown => frame.put_u8(2),
        }
    }
    Ok(frame.into())
}

fn decode_response(mut frame: Bytes, count: usize) -> Result<Vec<(Outcome, i64)>> {
    match frame.try_get_u8().map_err(cut_short)? {
        ACCEPTED => {}
        OTHER_CLUSTER => return Err("the leader's address leads to another cluster".into()),
        UNKNOWN_VERSION => return Err(OTHER_VERSION.into()),
        status => return Err(format!("the leader responds with the status {status}").into()),
    }
    let mut outcomes = Vec::new();
    for _ in 0..count {
        outcomes.push(match frame.try_get_u8().map_err(cut_short)? {
            0 => {
                let offset = frame.try_get_i64().map_err(cut_short)?;
                (Outcome::Applied(get_bytes(&mut frame)?), offset)
            }
            1 => (Outcome::Rejected, -1),
            2 => (Outcome::Unknown, -1),
            outcome => return Err(format!("a response has the outcome {outcome}").into()),
        });
    }
    if frame.is_empty() { Ok(outcomes) } else { Err("a response has too many outcomes".into()) }
}

fn put_bytes(frame: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
    frame.put_u32(bytes.len().try_into()?);
    frame.put_slice(bytes);
    Ok(())
}

fn get_bytes(frame: &mut Bytes) -> Result<Bytes> {
    let length = frame.try_get_u32().map_err(cut_short)?.try_into()?;
    if length > frame.len() { Err(cut_short(()).into()) } else { Ok(frame.split_to(length)) }
}

fn cut_short<E>(_: E) -> &'static str {
    "a frame of forwarded commands is cut short"
}

/// Another node, which has served a fetch as the leader of this epoch.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) epoch: i32,
    /// The name by which this node has reached it, which its certificate may have.
    pub(crate) host: Box<str>,
    pub(crate) address: SocketAddr,
}

/// A connection on which the leader has last responded to this frame at `used_at`.
pub(crate) struct Link {
    connection: Connection,
    used_at: Instant,
}

/// Sends one batch of the queued proposals, and reports their outcomes. Returns the link for the next
/// batch, or else how long to wait before that. `following` lives while this node follows `leader`.
pub(crate) fn forward(
    shared: &Shared,
    peers: &Peers,
    leader: &Leader,
    following: Weak<()>,
    link: Option<Box<Link>>,
) -> Result<Box<Link>, Duration> {
    let link = link.and_then(|mut link| {
        let is_trusted = link.used_at.elapsed() < MAX_TRUSTED_PAUSE;
        (is_trusted || link.exchange(peers, &[], peers.timeout).is_ok()).then_some(link)
    });
    let mut link =
        link.map_or_else(|| Link::open(peers, leader, following), Ok).map_err(|obstacle| {
            shared.with(|calls| calls.proposals.obstacle = obstacle);
            RETRY_PAUSE
        })?;
    let (keys, commands) = shared.with(|calls| calls.proposals.take_forwarded());
    // A dead connection delays the next batch, so the wait is long only if a caller waits too. A leader
    // closes the connection after `IDLE_TIMEOUT`.
    let awaited = keys.iter().max().map(|key| key.0.saturating_duration_since(Instant::now()));
    let timeout = awaited.unwrap_or_default().max(peers.timeout * COMMIT_TIMEOUTS);
    match link.exchange(peers, &commands, timeout.min(IDLE_TIMEOUT)) {
        Ok(outcomes) => {
            let is_rejected =
                shared.with(|calls| calls.proposals.finish_forwarded(&keys, outcomes));
            // Behind a load balancer, only a new connection can reach another node.
            if is_rejected { Err(RETRY_PAUSE) } else { Ok(link) }
        }
        // The leader may have appended the commands, so they are never sent again.
        Err(error) => {
            let context = "the connection to the leader has failed: ";
            let error = Error::caused_by(ErrorKind::Other, context, error);
            shared.with(|calls| {
                for key in keys {
                    calls.proposals.fail(key, error.clone());
                }
            });
            Err(RETRY_PAUSE)
        }
    }
}

impl Link {
    /// The first frame has no commands. It checks the cluster id and the version, and if the connection
    /// fails at it, no outcome is unknown.
    fn open(peers: &Peers, leader: &Leader, following: Weak<()>) -> Result<Box<Self>, String> {
        let Leader { host, address: leader, .. } = leader;
        let routes = routes(&leader.ip().to_string(), leader.port(), &[*leader]);
        let mut connection =
            Connection::open(routes, host, &peers.gate, Instant::now() + peers.timeout)
                .map_err(|error| format!("the leader at {leader} cannot be reached: {error}"))?;
        // Only the replica's requests judge an address.
        connection.route.works = true;
        connection.frames.set_owner(following);
        let mut link = Box::new(Self { connection, used_at: Instant::now() });
        link.exchange(peers, &[], peers.timeout).map_err(|error| {
            if error.is::<io::Error>() {
                format!("the leader at {leader} does not respond: {error}")
            } else {
                error.to_string()
            }
        })?;
        Ok(link)
    }

    fn exchange(
        &mut self,
        peers: &Peers,
        commands: &[Bytes],
        timeout: Duration,
    ) -> Result<Vec<(Outcome, i64)>> {
        let request = encode_request(&peers.cluster_id, commands)?;
        let deadline = Instant::now() + timeout;
        let response = self.connection.exchange_up_to(MAX_RESPONSE_BYTES, &request, deadline)?;
        self.used_at = Instant::now();
        decode_response(response, commands.len())
    }
}
