//! The requests and responses of the quorum, independent of their wire format.
//!
//! [`AddVoter`], [`RemoveVoter`] and [`UpdateVoter`] ask a leader to change the voters. The feature
//! `raft` adds the messages that replicas exchange.
//!
#![cfg_attr(
    feature = "raft",
    doc = "| API | inbound request and its handler | outbound request | response to the outbound request |
| --- | --- | --- | --- |
| `Vote` | [`VoteRequest`], [`handle_vote`](crate::kraft::Replica::handle_vote) | [`Request::Vote`] | [`Response::Vote`] |
| `BeginQuorumEpoch` | [`BeginQuorumEpochRequest`], [`handle_begin_quorum_epoch`](crate::kraft::Replica::handle_begin_quorum_epoch) | [`Request::BeginQuorumEpoch`] | [`Response::BeginQuorumEpoch`] |
| `EndQuorumEpoch` | [`EndQuorumEpochRequest`], [`handle_end_quorum_epoch`](crate::kraft::Replica::handle_end_quorum_epoch) | [`Request::EndQuorumEpoch`] | [`Response::EndQuorumEpoch`] |
| `Fetch` | [`FetchRecordsRequest`], [`handle_fetch`](crate::kraft::Replica::handle_fetch) | [`Request::Fetch`] | [`Response::Fetch`] |
| `FetchSnapshot` | [`FetchSnapshotRequest`], [`handle_fetch_snapshot`](crate::kraft::Replica::handle_fetch_snapshot) | [`Request::FetchSnapshot`] | [`Response::FetchSnapshot`] |
| `AddRaftVoter` | [`AddVoter`], [`handle_add_voter`](crate::kraft::Replica::handle_add_voter) | [`Request::AddVoter`] | [`Response::VoterChange`] |
| `RemoveRaftVoter` | [`RemoveVoter`], [`handle_remove_voter`](crate::kraft::Replica::handle_remove_voter) | [`Request::RemoveVoter`] | [`Response::VoterChange`] |
| `UpdateRaftVoter` | [`UpdateVoter`], [`handle_update_voter`](crate::kraft::Replica::handle_update_voter) | [`Request::UpdateVoter`] | [`Response::UpdateVoter`] |
| `ApiVersions` | | [`Request::ApiVersions`] | [`Response::api_versions`] |

[`handle_request`](crate::kraft::Replica::handle_request) takes any outbound request of another
replica. With the feature `wire`, `wire::kraft` converts all of these from and to bytes."
)]

#[cfg(feature = "raft")]
mod replica;

#[cfg(feature = "raft")]
#[cfg_attr(docsrs, doc(cfg(feature = "raft")))]
pub use replica::{
    AddVoterRequest, Answer, BatchContent, BeginQuorumEpochRequest, EndQuorumEpochRequest,
    FetchRecordsRequest, FetchSnapshotRequest, FetchedRecords, FetchedSnapshot, KnownHighWatermark,
    LogBatch, Node, PartitionAnswer, Request, RequestHeader, Response, UpdateVoterRequest,
    VoteRequest,
};

use crate::kraft::voters::{Endpoints, ListenerName, ReplicaKey};

/// When the leader responds to an `AddRaftVoter`: the `AckWhenCommitted` field (KIP-1186).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[doc(alias = "AckWhenCommitted")]
#[allow(clippy::exhaustive_enums, reason = "the values that the protocol has")]
pub enum Acknowledge {
    /// When the new voter set is committed.
    #[default]
    Committed,
    /// When the new voter set is appended. A replica that adds itself does not fetch while it waits
    /// for the response.
    Appended,
}

/// `AddRaftVoter`, as a leader receives it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "protocol fields, constructed by hosts")]
pub struct AddVoter<'a> {
    /// The cluster id of the request; `None` matches every cluster. An empty string is not treated
    /// as `None`, and does not match.
    pub cluster_id: Option<&'a str>,
    /// The new voter.
    pub voter: ReplicaKey,
    /// The new voter's endpoints.
    pub endpoints: Endpoints,
    /// When to respond.
    pub acknowledge: Acknowledge,
}

/// `RemoveRaftVoter`, as a leader receives it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "protocol fields, constructed by hosts")]
pub struct RemoveVoter<'a> {
    /// The cluster id of the request, as in [`AddVoter`].
    pub cluster_id: Option<&'a str>,
    /// The voter to remove.
    pub voter: ReplicaKey,
}

/// `UpdateRaftVoter`, as a leader receives it: a voter reports its endpoints and the levels of
/// `kraft.version` that it supports.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "protocol fields, constructed by hosts")]
pub struct UpdateVoter<'a> {
    /// The cluster id of the request, as in [`AddVoter`].
    pub cluster_id: Option<&'a str>,
    /// The sender's current leader epoch; -1 if it knows none.
    pub leader_epoch: i32,
    /// The sender.
    pub voter: ReplicaKey,
    /// The sender's endpoints.
    pub endpoints: Endpoints,
    /// The lowest level of `kraft.version` that the sender supports.
    pub min_version: i16,
    /// The highest level of `kraft.version` that the sender supports.
    pub max_version: i16,
    /// The listener that received the request. The response has the leader's address at this
    /// listener.
    pub listener: ListenerName,
}
