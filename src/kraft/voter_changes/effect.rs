//! The effects of voter changes, and the outcomes that a host reports.

use super::{ChangeError, CurrentLeader};
use crate::error_code::ErrorCode;
use crate::kraft::log::ControlRecord;
use crate::kraft::voters::{Endpoint, SupportedVersions};
use crate::request_id::RequestId;
use alloc::vec::Vec;

/// Identifies a probe, an `ApiVersions` request to a voter, when its outcome is reported. The
/// leader of another epoch ignores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ProbeId {
    pub(super) epoch: i32,
    pub(super) sequence: u64,
}

/// An action that the host executes for a voter change. Execute the effects in order.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "an effect is to be carried out"]
#[allow(clippy::exhaustive_enums, reason = "a host that forgets a variant must not compile")]
pub enum ChangeEffect {
    /// Send `ApiVersions`. The outcome goes to [`probed`](super::VoterChanges::probed).
    Probe {
        /// The probe's id.
        id: ProbeId,
        /// The node to probe.
        voter_id: i32,
        /// Its address.
        endpoint: Endpoint,
    },
    /// Append one control batch of these records to the log, and report it to the
    /// [`ControlLog`](crate::kraft::log::ControlLog). A host that only queues the batch polls again
    /// once it is in the log. A leader that cannot append the batch resigns.
    Append {
        /// The first batch of the epoch, or the new voters. For an upgrade of `kraft.version`: the
        /// level, and then the voters.
        records: Vec<ControlRecord>,
    },
    /// Respond to a request.
    Answer {
        /// The id that the host passed in with the request.
        request: RequestId,
        /// The result of the voter change.
        result: Result<(), ChangeError>,
        /// The leader. Only for `UpdateRaftVoter`.
        leader: Option<CurrentLeader>,
    },
    /// Stop leading. The epoch is closed already, so drop each append that you have only queued. This
    /// effect comes at most once, for one of two reasons:
    ///
    /// - The leader's own removal is committed.
    /// - Its log is no longer the one that it has written: the log was truncated, was replaced by a
    ///   snapshot, or has the first batch of another leader.
    ///
    /// In the second case the node may still be a voter, so do not shut it down for this effect alone.
    Resign,
}

/// The outcome of the `ApiVersions` request of a [`ChangeEffect::Probe`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ProbeOutcome {
    /// The request could not be sent now: the connection backs off, or has another request in
    /// flight.
    NotSent,
    /// The response has this error. `BROKER_NOT_AVAILABLE` means that the node disconnected, and
    /// `UNSUPPORTED_VERSION` that the nodes have no version in common.
    Failed(ErrorCode),
    /// The levels of `kraft.version` in the response; `None` if it has none, or no valid range.
    /// `ApiVersions` responses list features from version 3 on. Features whose minimum level is 0
    /// are listed only from version 4 on.
    Supports(Option<SupportedVersions>),
    /// A broker has responded, so the change is rejected.
    ///
    /// `Deviation:` Kafka accepts any node that advertises `kraft.version` as a voter. A broker
    /// never votes, so elections wait for a vote that never arrives (KAFKA-19021, KAFKA-21771).
    Broker,
}

/// The state of a connection after a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[must_use]
#[allow(clippy::exhaustive_enums, reason = "a host must handle every variant")]
pub enum Connection {
    /// The connection is ready for the next request.
    Free,
    /// The connection backs off before the next request.
    BackOff,
}
