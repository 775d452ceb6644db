//! The states and requests of a broker's lifecycle, and its effects (actions for the host).

use crate::error_code::ErrorCode;
use crate::log_directory::LogDirectoryId;
use crate::request_id::RequestId;
use alloc::vec::Vec;

/// The state of a broker. It only moves forward, in the order of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum BrokerState {
    /// Registering, and catching up with the metadata log.
    Starting,
    /// Caught up, and still fenced.
    Recovery,
    /// The broker has been unfenced. The controller may fence it again, which does not change this
    /// state.
    Running,
    /// Waiting for the controller to move the leadership of this broker's partitions.
    PendingControlledShutdown,
    /// The final state: no more requests are sent, and all inputs are ignored.
    ShuttingDown,
}

/// The content of a `BrokerHeartbeat` request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Heartbeat {
    /// The broker's id.
    pub broker_id: i32,
    /// The broker's epoch.
    pub broker_epoch: i64,
    /// The offset of the last published image, or -1.
    pub metadata_offset: i64,
    /// Whether the broker asks to stay fenced, because it is not ready yet.
    pub want_fence: bool,
    /// Whether the broker is in controlled shutdown.
    pub want_shut_down: bool,
    /// All directories that have failed, ascending.
    pub offline_directories: Vec<LogDirectoryId>,
    /// The cordoned directories, ascending; `None` leaves them unchanged.
    pub cordoned_directories: Option<Vec<LogDirectoryId>>,
}

/// A successful response to a `BrokerHeartbeat` request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HeartbeatResponse {
    /// Whether the broker has loaded the metadata log up to its own registration record.
    pub is_caught_up: bool,
    /// Whether the broker is fenced.
    pub is_fenced: bool,
    /// Whether the controlled shutdown is complete.
    pub should_shut_down: bool,
}

impl HeartbeatResponse {
    /// Creates a response. The flags are in the order of the message's fields.
    pub const fn new(is_caught_up: bool, is_fenced: bool, should_shut_down: bool) -> Self {
        Self { is_caught_up, is_fenced, should_shut_down }
    }
}

/// An action that the host executes for a [`BrokerLifecycle`](super::BrokerLifecycle).
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "an effect must be executed"]
#[allow(clippy::exhaustive_enums, reason = "a host that forgets a variant must not compile")]
pub enum LifecycleEffect {
    /// Send the [`registration`](super::BrokerLifecycle::registration), then call
    /// [`handle_registration_response`](super::BrokerLifecycle::handle_registration_response).
    Register {
        /// The request id to pass back with the result.
        request: RequestId,
    },
    /// Send a heartbeat, then call
    /// [`handle_heartbeat_response`](super::BrokerLifecycle::handle_heartbeat_response).
    Heartbeat {
        /// The request id to pass back with the result.
        request: RequestId,
        /// The request.
        heartbeat: Heartbeat,
    },
    /// The broker has entered this state.
    Entered(BrokerState),
    /// A request has failed, and will be retried. No error is fatal, so log the error for the
    /// operator.
    Failed(ErrorCode),
    /// The controller has not acknowledged a failed log directory within
    /// `log.dir.failure.timeout.ms`, and will not elect new leaders for the partitions in that
    /// directory. Shut the broker down.
    Halt {
        /// The directory.
        directory: LogDirectoryId,
    },
}

/// Counters of a [`BrokerLifecycle`](super::BrokerLifecycle), for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LifecycleStats {
    /// Registrations sent.
    pub registrations: u64,
    /// Heartbeats sent.
    pub heartbeats: u64,
    /// Requests that failed.
    pub failures: u64,
}
