//! The messages between replicas of the quorum, compared with the bytes that Kafka encodes.

mod api_versions;
mod kafka;
mod log;
mod malformed;
mod request_decoding;
mod request_encoding;
mod response_decoding;
mod response_encoding;
mod round_trips;

use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::message::{Answer, Node, PartitionAnswer};
use kafka_coordination::kraft::voters::{Endpoint, Endpoints, ListenerName, ReplicaKey};
use kafka_coordination::wire::Preamble;
use kafka_protocol::messages::{ApiKey, RequestHeader, RequestKind};
use kafka_protocol::protocol::Decodable;

/// Replica 1 with its directory id.
const REPLICA_1: ReplicaKey = ReplicaKey::from_wire(1, 0x7000_0000_0000_0000_0000_0000_0000_0001);
/// Replica 2 with its directory id.
const REPLICA_2: ReplicaKey = ReplicaKey::from_wire(2, 0x0123_4567_89ab_cdef_fedc_ba98_7654_3210);

const CORRELATION_ID: i32 = 7;

fn from_hex(hex: &str) -> Bytes {
    let byte_at = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(byte_at).collect::<Vec<_>>().into()
}

fn listener() -> ListenerName {
    ListenerName::new("CONTROLLER")
}

fn endpoints() -> Endpoints {
    Endpoints::new([Endpoint::new("CONTROLLER", "a", 9_093), Endpoint::new("OTHER", "b", u16::MAX)])
}

/// Returns the fixed-size prefix of a request header: API key, API version and correlation id.
fn header_prefix(api_key: i16, version: i16) -> Preamble {
    let start = [&api_key.to_be_bytes()[..], &version.to_be_bytes(), &CORRELATION_ID.to_be_bytes()]
        .concat();
    Preamble::read(&start).unwrap()
}

/// A response for the metadata partition in epoch 5, with the leader's endpoint if `has_endpoints`.
fn response_with<T>(
    error: ErrorCode,
    leader_id: Option<i32>,
    body: T,
    has_endpoints: bool,
) -> Answer<T> {
    let node = leader_id.map(|id| Node { id, host: "c".into(), port: u16::MAX });
    Answer {
        error: ErrorCode::None,
        partition: Some(PartitionAnswer { error, leader_id, epoch: 5, body }),
        nodes: node.filter(|_| has_endpoints).into_iter().collect(),
    }
}

/// Decodes Kafka's request of this API and version.
pub(crate) fn sample_request(key: ApiKey, version: i16) -> RequestKind {
    let requests = match key {
        ApiKey::Vote => kafka::VOTE,
        ApiKey::BeginQuorumEpoch => kafka::BEGIN_QUORUM_EPOCH,
        ApiKey::EndQuorumEpoch => kafka::END_QUORUM_EPOCH,
        _ => kafka::FETCH_SNAPSHOT,
    };
    let (_, hex) = requests.iter().find(|(it, _)| *it == version).unwrap();
    let mut bytes = from_hex(hex);
    RequestHeader::decode(&mut bytes, key.request_header_version(version)).unwrap();
    RequestKind::decode(key, &mut bytes, version).unwrap()
}
