//! What the broker hands to its host.

use alloc::vec::Vec;
use bytes::Bytes;

#[cfg(doc)]
use super::{Broker, BrokerConfig};
use super::{ConnectionId, StorageId, StorageRequest};
use crate::group::GroupStats;
use crate::transaction::TransactionStats;

/// What a [`Broker`] asks of its host.
#[derive(Debug)]
#[must_use = "clients wait until it is executed"]
#[allow(clippy::exhaustive_enums, reason = "a host that forgets a variant must not compile")]
pub enum Output {
    /// The broker has loaded its state and fenced earlier brokers. Requests wait until then.
    Ready,
    /// Write the response to the connection, and then call [`sent`](Broker::sent). Each request gets one
    /// response, in order, unless its connection ends first.
    #[non_exhaustive]
    Send {
        /// The connection.
        connection: ConnectionId,
        /// The bytes for the socket, which begin with the length prefix. For a `Produce` with `acks=0`
        /// there are none, so add no framing.
        response: Vec<Bytes>,
    },
    /// Close the connection, and drop the responses that it has not sent.
    #[non_exhaustive]
    Close {
        /// The connection.
        connection: ConnectionId,
    },
    /// Execute the request, and pass its response to [`complete`](Broker::complete). Requests may run
    /// concurrently, and end in any order.
    #[non_exhaustive]
    Storage {
        /// Identifies the request.
        id: StorageId,
        /// The request.
        request: StorageRequest,
    },
    /// Serve a request of one of the [`host_apis`](BrokerConfig::host_apis), and pass its response to
    /// [`respond`](Broker::respond). The connection's earlier responses are sent, and its later requests
    /// wait.
    #[non_exhaustive]
    Request {
        /// The connection.
        connection: ConnectionId,
        /// What [`receive`](Broker::receive) has got. Only its API key and version are checked.
        frame: Bytes,
    },
}

/// The gauges of a [`Broker`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerStats {
    /// The leader epoch of all partitions. Each load raises it.
    pub leader_epoch: i32,
    /// How often the load in progress has begun again, since a running broker has deleted what it needs.
    /// That can go on for as long as the other runs, so the host should make it stop.
    pub load_restarts: u32,
    /// The open connections.
    pub connections: usize,
    /// The partitions of all topics.
    pub partitions: usize,
    /// The batches that can be fetched. The index also has a row for each gap that compaction has left.
    pub indexed_batches: usize,
    /// The size of the batches that are not stored yet.
    pub queued_bytes: usize,
    /// The size of the reads for fetches, and of the responses that are not [sent](Broker::sent).
    pub response_bytes: usize,
    /// The objects that are no longer needed, and not deleted yet.
    pub obsolete_objects: usize,
    /// Those of the group coordinator.
    pub groups: GroupStats,
    /// Those of the transaction coordinator.
    pub transactions: TransactionStats,
    /// The [requests to the storage](Output::Storage) that the host has not completed.
    pub storage_requests: usize,
    /// The age of the oldest of these at the last poll, or 0. So on a quiet broker it can be 30 seconds behind.
    pub oldest_storage_request_age_ms: i64,
}
