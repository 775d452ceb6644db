//! The config of voter changes.

use crate::kraft::config_error::{ReplicaConfigError, at_least};
use crate::kraft::voters::ListenerName;
use alloc::boxed::Box;

/// The config of [`VoterChanges`](super::VoterChanges).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ChangeConfig {
    pub(super) cluster_id: Box<str>,
    pub(super) default_listener: ListenerName,
    pub(super) request_timeout_ms: u32,
    pub(super) fetch_timeout_ms: u32,
    pub(super) lag_max: u64,
}

impl ChangeConfig {
    /// Creates a config with Kafka's defaults. `default_listener` is the listener that replicas use
    /// to connect to each other: the first of `controller.listener.names`. It is looked up in a request
    /// as it is given, and then in upper case.
    pub fn new(cluster_id: impl Into<Box<str>>, default_listener: ListenerName) -> Self {
        Self {
            cluster_id: cluster_id.into(),
            default_listener,
            request_timeout_ms: 2_000,
            fetch_timeout_ms: 2_000,
            lag_max: u64::MAX,
        }
    }

    /// `controller.quorum.request.timeout.ms`: how long a change may take from the request to its
    /// commit. 2,000 by default. As in Kafka, the timeout in the request is ignored.
    #[must_use]
    pub fn with_request_timeout_ms(mut self, ms: u32) -> Self {
        self.request_timeout_ms = ms;
        self
    }

    /// `controller.quorum.fetch.timeout.ms`, 2,000 by default. A replica has caught up once it
    /// reaches an end that the leader's log had within this time. It counts as alive for one and a
    /// half times this after its last [fetch](super::VoterChanges::fetched).
    #[must_use]
    pub fn with_fetch_timeout_ms(mut self, ms: u32) -> Self {
        self.fetch_timeout_ms = ms;
        self
    }

    /// The maximum lag of a new voter, in records. Unlimited by default, as in Kafka (KAFKA-19933).
    /// A voter with a large lag delays commits until it has caught up.
    #[must_use]
    pub fn with_lag_max(mut self, records: u64) -> Self {
        self.lag_max = records;
        self
    }

    /// Checks that the request timeout is positive. Call it at startup.
    ///
    /// # Errors
    /// [`ReplicaConfigError::OutOfRange`] for a request timeout of 0.
    pub fn validate(&self) -> Result<(), ReplicaConfigError> {
        at_least("request_timeout_ms", self.request_timeout_ms.into(), 1)
    }
}
