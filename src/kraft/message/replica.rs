//! The requests that a replica sends and receives, and their responses.

use crate::error_code::ErrorCode;
use crate::kraft::log::{ControlRecord, OffsetAndEpoch};
use crate::kraft::voters::{
    Endpoint, Endpoints, Host, ListenerName, ReplicaKey, SupportedVersions,
};
use alloc::vec::Vec;
use bytes::Bytes;

/// A node to connect to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "protocol fields, constructed by hosts")]
pub struct Node {
    /// The node id; negative for a bootstrap server, of which only the address is known.
    pub id: i32,
    /// The host.
    pub host: Host,
    /// The port.
    pub port: u16,
}

impl Node {
    /// The node with this id at this endpoint.
    pub fn at(id: i32, endpoint: &Endpoint) -> Self {
        Self { id, host: endpoint.host.clone(), port: endpoint.port }
    }
}

/// The fields that all requests have in common.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "hosts construct it and must set every field")]
pub struct RequestHeader<'a> {
    /// The cluster id of the request; `None` matches every cluster. An empty string is not treated
    /// as `None`, and does not match.
    pub cluster_id: Option<&'a str>,
    /// Whether the request names partition 0 of the metadata topic and nothing else. `Fetch`
    /// identifies the topic by id, the other APIs by name.
    pub is_metadata_partition: bool,
    /// The version of the request.
    pub version: i16,
    /// The listener that received the request.
    pub listener: ListenerName,
}

/// `Vote`: the sender asks for the receiver's vote.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "protocol fields, constructed by hosts")]
pub struct VoteRequest {
    /// The replica that the request is meant for; `None` in version 0.
    pub voter: Option<ReplicaKey>,
    /// The sender.
    pub candidate: ReplicaKey,
    /// The candidate's epoch. In a pre-vote, the sender's current epoch.
    pub epoch: i32,
    /// The sender's log end offset and last epoch.
    pub log_end: OffsetAndEpoch,
    /// Whether this is a pre-vote (KIP-996) rather than a standard vote.
    pub is_pre_vote: bool,
}

/// `BeginQuorumEpoch`: the sender announces that it is the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "protocol fields, constructed by hosts")]
pub struct BeginQuorumEpochRequest {
    /// The replica that the request is meant for; `None` in version 0.
    pub voter: Option<ReplicaKey>,
    /// The sender.
    pub leader_id: i32,
    /// The leader epoch.
    pub epoch: i32,
    /// The sender's endpoints; empty in version 0.
    pub leader_endpoints: Endpoints,
}

/// `EndQuorumEpoch`: the sender has resigned.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "protocol fields, constructed by hosts")]
pub struct EndQuorumEpochRequest {
    /// The sender.
    pub leader_id: i32,
    /// The epoch that the sender resigns from.
    pub epoch: i32,
    /// The preferred successors, in order of preference; without directory ids in version 0.
    pub preferred_candidates: Vec<ReplicaKey>,
    /// The sender's endpoints; empty in version 0.
    pub leader_endpoints: Endpoints,
}

/// The high watermark that a fetcher knows (KIP-1166).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "the values that the protocol has")]
pub enum KnownHighWatermark {
    /// The request version has no such field. A new high watermark alone does not complete the
    /// delayed fetch.
    Unsupported,
    /// The fetcher knows no high watermark.
    Unknown,
    /// The fetcher knows this high watermark.
    At(i64),
}

/// `Fetch` of the metadata partition: the sender asks for the records after the end of its log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "protocol fields, constructed by hosts")]
pub struct FetchRecordsRequest {
    /// The sender. A fetcher without a node id sends a negative id, and the leader does not track
    /// it.
    pub replica: ReplicaKey,
    /// The sender's current leader epoch.
    pub leader_epoch: i32,
    /// The fetch offset and the last fetched epoch, which are the end of the sender's log.
    pub log_end: OffsetAndEpoch,
    /// Milliseconds that the request may wait for records.
    pub max_wait_ms: i32,
    /// The maximum number of bytes of records. The first batch is returned even if it is larger.
    pub max_bytes: i32,
    /// The high watermark that the sender knows.
    pub high_watermark: KnownHighWatermark,
}

/// `FetchSnapshot`: the sender requests a chunk of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "protocol fields, constructed by hosts")]
pub struct FetchSnapshotRequest {
    /// The sender.
    pub replica: ReplicaKey,
    /// The sender's current leader epoch.
    pub leader_epoch: i32,
    /// The snapshot id.
    pub snapshot: OffsetAndEpoch,
    /// The position of the first byte.
    pub position: i64,
    /// The maximum number of bytes in the response.
    pub max_bytes: i32,
}

/// `AddRaftVoter`, as a replica sends it to become a voter (KIP-1186).
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "protocol fields, constructed by hosts")]
pub struct AddVoterRequest {
    /// The request timeout, in milliseconds.
    pub timeout_ms: i32,
    /// The sender.
    pub voter: ReplicaKey,
    /// The sender's endpoints.
    pub endpoints: Endpoints,
}

/// `UpdateRaftVoter`, as a voter sends it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "protocol fields, constructed by hosts")]
pub struct UpdateVoterRequest {
    /// The sender's current leader epoch.
    pub leader_epoch: i32,
    /// The sender.
    pub voter: ReplicaKey,
    /// The sender's endpoints.
    pub endpoints: Endpoints,
    /// The levels of `kraft.version` that the sender supports.
    pub supported_versions: SupportedVersions,
}

/// A request that the replica sends. The host adds the cluster id, the topic and the partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Request {
    /// `Vote`.
    Vote(VoteRequest),
    /// `BeginQuorumEpoch`.
    BeginQuorumEpoch(BeginQuorumEpochRequest),
    /// `EndQuorumEpoch`.
    EndQuorumEpoch(EndQuorumEpochRequest),
    /// `Fetch`.
    Fetch(FetchRecordsRequest),
    /// `FetchSnapshot`.
    FetchSnapshot(FetchSnapshotRequest),
    /// `UpdateRaftVoter`.
    UpdateVoter(UpdateVoterRequest),
    /// `AddRaftVoter`, to be acknowledged when the new voters are appended.
    AddVoter(AddVoterRequest),
    /// `RemoveRaftVoter`.
    RemoveVoter(ReplicaKey),
    /// `ApiVersions`.
    ApiVersions,
}

/// The partition data of a response: the fields that all APIs have in common, and an API-specific
/// body.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(alias = "PartitionData")]
#[allow(clippy::exhaustive_structs, reason = "protocol fields, constructed by hosts")]
pub struct PartitionAnswer<T> {
    /// The partition-level error code.
    pub error: ErrorCode,
    /// The leader that the responder knows.
    pub leader_id: Option<i32>,
    /// The responder's epoch.
    pub epoch: i32,
    /// The API-specific fields.
    pub body: T,
}

/// A response about the metadata partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(alias = "Response")]
#[allow(clippy::exhaustive_structs, reason = "protocol fields, constructed by hosts")]
pub struct Answer<T> {
    /// The top-level error code.
    pub error: ErrorCode,
    /// The data of the metadata partition; `None` if the response does not have exactly this
    /// partition.
    pub partition: Option<PartitionAnswer<T>>,
    /// The leader's address at the listener that received the request.
    pub nodes: Vec<Node>,
}

impl<T> Answer<T> {
    /// A response with only a top-level error code.
    pub const fn failed(error: ErrorCode) -> Self {
        Self { error, partition: None, nodes: Vec::new() }
    }
}

/// The API-specific fields of a `Fetch` response; `R` is the type of the records.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "protocol fields, constructed by hosts")]
pub struct FetchedRecords<R> {
    /// The leader's high watermark, if it knows one.
    pub high_watermark: Option<i64>,
    /// The leader's log start offset.
    pub log_start_offset: i64,
    /// The diverging epoch and its end offset. The fetcher's log diverges from the leader's at or
    /// before this offset.
    pub diverging: Option<OffsetAndEpoch>,
    /// The id of the snapshot that the fetcher must fetch first.
    pub snapshot: Option<OffsetAndEpoch>,
    /// The records.
    pub records: R,
}

/// The API-specific fields of a `FetchSnapshot` response; `R` is the type of the bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "protocol fields, constructed by hosts")]
pub struct FetchedSnapshot<R> {
    /// The snapshot id.
    pub snapshot: OffsetAndEpoch,
    /// The size of the whole snapshot, in bytes.
    pub size: i64,
    /// The position of the first byte.
    pub position: i64,
    /// The bytes.
    pub bytes: R,
}

/// A batch of the metadata log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "protocol fields, constructed by hosts")]
pub struct LogBatch {
    /// The offset of the first record.
    pub base_offset: i64,
    /// The offset of the last record.
    pub last_offset: i64,
    /// The epoch of the leader that wrote the batch.
    pub epoch: i32,
    /// The records.
    pub content: BatchContent,
}

/// The records of a [`LogBatch`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a host must handle every variant")]
pub enum BatchContent {
    /// Data records of the host's state machine, not yet encoded: the value of each record.
    Records(Vec<Bytes>),
    /// Control records, not yet encoded.
    Control(Vec<ControlRecord>),
    /// An encoded batch from the leader, which is appended unchanged.
    Encoded {
        /// The whole batch.
        bytes: Bytes,
        /// The control records, decoded by the host; `None` for a data batch.
        control: Option<Vec<ControlRecord>>,
    },
}

/// A response to a request of the replica, or the request's failure.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Response {
    /// A `Vote` response: whether the vote is granted.
    Vote(Answer<bool>),
    /// A `BeginQuorumEpoch` response.
    BeginQuorumEpoch(Answer<()>),
    /// An `EndQuorumEpoch` response.
    EndQuorumEpoch(Answer<()>),
    /// A `Fetch` response: whole batches, whose checksums the host has verified.
    Fetch(Answer<FetchedRecords<Vec<LogBatch>>>),
    /// A `FetchSnapshot` response.
    FetchSnapshot(Answer<FetchedSnapshot<Bytes>>),
    /// An `UpdateRaftVoter` response.
    UpdateVoter {
        /// The error.
        error: ErrorCode,
        /// The leader that the responder knows.
        leader_id: Option<i32>,
        /// The responder's epoch.
        epoch: i32,
        /// The leader's endpoints.
        leader_endpoints: Endpoints,
    },
    /// An `AddRaftVoter` or a `RemoveRaftVoter` response, which have the same fields.
    VoterChange(ErrorCode),
    /// An `ApiVersions` response from a controller.
    ApiVersions {
        /// The error.
        error: ErrorCode,
        /// The levels of `kraft.version` that the node supports, if the response has them.
        supported_versions: Option<SupportedVersions>,
    },
    /// An `ApiVersions` response from a broker, which cannot be a voter. [`Response::api_versions`]
    /// distinguishes a broker from a controller.
    Broker,
    /// There is no response: the node disconnected (`BROKER_NOT_AVAILABLE`), authentication failed
    /// (`NETWORK_EXCEPTION`), or the two nodes have no version in common (`UNSUPPORTED_VERSION`).
    Failed(ErrorCode),
}

/// The API key of `Vote`.
const VOTE_API_KEY: i16 = 52;

impl Response {
    /// Builds the `ApiVersions` response of a node that serves the APIs in `api_keys`.
    ///
    /// Both brokers and controllers advertise levels of `kraft.version`. But only controllers serve
    /// `Vote`, so a node without that API is a broker.
    ///
    /// ```
    /// use kafka_coordination::ErrorCode;
    /// use kafka_coordination::kraft::message::Response;
    /// use kafka_coordination::kraft::voters::SupportedVersions;
    ///
    /// let response = |api_keys: &[i16]| {
    ///     let levels = Some(SupportedVersions::ALL);
    ///     Response::api_versions(ErrorCode::None, levels, api_keys.iter().copied())
    /// };
    /// assert!(matches!(response(&[1, 18, 52, 53, 54, 59]), Response::ApiVersions { .. }));
    /// assert_eq!(response(&[0, 1, 3, 18]), Response::Broker);
    /// ```
    pub fn api_versions(
        error: ErrorCode,
        supported_versions: Option<SupportedVersions>,
        api_keys: impl IntoIterator<Item = i16>,
    ) -> Self {
        if error.is_none() && !api_keys.into_iter().any(|key| key == VOTE_API_KEY) {
            return Self::Broker;
        }
        Self::ApiVersions { error, supported_versions }
    }
}
