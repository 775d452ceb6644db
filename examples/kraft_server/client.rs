//! The clients of a quorum: one sends commands, and one lists and changes the voters.
//!
//! The frame of a command is [`COMMAND_PREFIX`] and the command. Its response is a 0 and the response
//! of the state machine, a 1 for `Outcome::Rejected`, or a 2 for `Outcome::Unknown`.

use super::connection::{Connection, MAX_REQUEST_BYTES};
use super::host::{Outcome, Result};
use super::lookup::look_up;
use super::route::routes;
use bytes::{Bytes, BytesMut};
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::format::Address;
use kafka_coordination::kraft::message::{Acknowledge, AddVoter, RemoveVoter};
use kafka_coordination::kraft::voters::{ReplicaKey, VoterNode};
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, RequestHeader, RequestKind, ResponseKind,
};
use kafka_coordination::wire::kraft::{add_voter_request, remove_voter_request};
use kafka_coordination::wire::{decode_response, encode_request};
use std::time::{Duration, Instant};

/// A request of Kafka's begins with its API key, which is never -1.
pub(crate) const COMMAND_PREFIX: &[u8] = &[0xff, 0xff];
/// The frame that asks for the voters. Its response is text, or is empty if the node does not lead.
pub(crate) const DESCRIBE: &[u8] = &[0xff, 0xfe];

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn encode_outcome(outcome: &Outcome) -> Bytes {
    match outcome {
        Outcome::Applied(response) => [&[0], &**response].concat().into(),
        Outcome::Rejected => Bytes::from_static(&[1]),
        Outcome::Unknown => Bytes::from_static(&[2]),
    }
}

/// Returns the response of the state machine. The command is applied at most once: it is not sent
/// again after an unknown outcome.
pub(crate) fn send(nodes: &[Address], command: &[u8]) -> Result<Bytes> {
    let frame = [COMMAND_PREFIX, command].concat();
    if frame.len() > MAX_REQUEST_BYTES.try_into()? {
        return Err("the command is larger than `MAX_REQUEST_BYTES`".into());
    }
    at_leader(nodes, |connection| {
        let unknown = "the command may or may not be applied";
        let response = connection.exchange(&frame, Instant::now() + RESPONSE_TIMEOUT);
        let response = response.map_err(|error| format!("{unknown}: {error}"))?;
        match response.first() {
            Some(0) => Ok(Attempt::Done(response.slice(1..))),
            Some(1) => Ok(Attempt::Retry("it does not lead, or is busy".into())),
            _ => Err(format!("{unknown}: the leader has changed").into()),
        }
    })
}

pub(crate) fn describe(nodes: &[Address]) -> Result<Bytes> {
    at_leader(nodes, |connection| {
        Ok(match connection.exchange(DESCRIBE, Instant::now() + RESPONSE_TIMEOUT) {
            Ok(text) if text.is_empty() => Attempt::Retry("it does not lead".into()),
            Ok(text) => Attempt::Done(text),
            Err(error) => Attempt::Retry(error.to_string()),
        })
    })
}

pub(crate) fn add_voter(nodes: &[Address], node: VoterNode) -> Result<()> {
    let VoterNode { key: voter, endpoints, .. } = node;
    let add = AddVoter { cluster_id: None, voter, endpoints, acknowledge: Acknowledge::Committed };
    let request = add_voter_request(&add, RESPONSE_TIMEOUT.as_millis().try_into()?);
    change_voters(nodes, ApiKey::AddRaftVoter, &request.into())
}

pub(crate) fn remove_voter(nodes: &[Address], voter: ReplicaKey) -> Result<()> {
    let request = remove_voter_request(&RemoveVoter { cluster_id: None, voter });
    change_voters(nodes, ApiKey::RemoveRaftVoter, &request.into())
}

fn change_voters(nodes: &[Address], key: ApiKey, request: &RequestKind) -> Result<()> {
    let mut frame = BytesMut::new();
    encode_request(
        &RequestHeader::default().with_request_api_key(key as i16),
        request,
        &mut frame,
    )?;
    at_leader(nodes, |connection| {
        let response = connection.exchange(&frame, Instant::now() + RESPONSE_TIMEOUT)?;
        let (code, message) = match decode_response(response, key as i16, 0)?.1 {
            ResponseKind::AddRaftVoter(it) => (it.error_code, it.error_message),
            ResponseKind::RemoveRaftVoter(it) => (it.error_code, it.error_message),
            _ => return Err("the response is for another request".into()),
        };
        let error = ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
        let reason = format!("{}: {}", error.name(), message.unwrap_or_default());
        match error {
            ErrorCode::None => Ok(Attempt::Done(())),
            ErrorCode::NotLeaderOrFollower | ErrorCode::RequestTimedOut => {
                Ok(Attempt::Retry(reason))
            }
            _ => Err(reason.into()),
        }
    })
}

enum Attempt<T> {
    Done(T),
    Retry(String),
}

/// Tries each address of each node in turn, until one of them takes the request.
fn at_leader<T>(
    nodes: &[Address],
    attempt: impl Fn(&mut Connection) -> Result<Attempt<T>>,
) -> Result<T> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        let mut reasons = Vec::new();
        for node @ Address { host, port } in nodes {
            let found =
                look_up(node).inspect_err(|error| reasons.push(format!("{host}:{port}: {error}")));
            for route in routes(host, *port, &found.unwrap_or_default()) {
                let ip = route.address.ip();
                let reason = match Connection::open([route], Instant::now() + CONNECT_TIMEOUT) {
                    Ok(mut connection) => match attempt(&mut connection)? {
                        Attempt::Done(result) => return Ok(result),
                        Attempt::Retry(reason) => reason,
                    },
                    Err(error) => error.to_string(),
                };
                reasons.push(format!("{host}:{port}: {reason} (at {ip})"));
            }
        }
        if Instant::now() > deadline {
            return Err(format!("no node takes the request\n{}", reasons.join("\n")).into());
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}
