//! The metrics of a fetcher's session.

use super::{FetcherSession, ResponseVerdict};

/// The metrics of a [`FetcherSession`]. Kafka's `FetchSessionHandler` has none, and logs these
/// events instead. Counters start at 0, also after [`restore`](FetcherSession::restore).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FetcherStats {
    /// The partitions of the last built request.
    pub partitions: u64,
    /// The full responses that opened a session. If this count keeps rising, sessions are being
    /// evicted or are failing.
    pub sessions_opened: u64,
    /// The full responses without a session, as from a broker whose session cache is full.
    pub sessionless_responses: u64,
    /// The incremental responses that could be processed.
    pub incremental_responses: u64,
    /// The full responses that were empty because the broker throttles the fetcher (KIP-219).
    pub throttled_responses: u64,
    /// The responses with a top-level error, such as `FETCH_SESSION_ID_NOT_FOUND`.
    pub error_responses: u64,
    /// The responses that did not match their request.
    pub invalid_responses: u64,
    /// The requests that were not sent, or whose response was lost.
    pub failed_requests: u64,
}

impl FetcherStats {
    pub(super) fn count_response(&mut self, verdict: ResponseVerdict) {
        let counter = match verdict {
            ResponseVerdict::Opened => &mut self.sessions_opened,
            ResponseVerdict::Sessionless => &mut self.sessionless_responses,
            ResponseVerdict::Continued | ResponseVerdict::Closed => &mut self.incremental_responses,
            ResponseVerdict::Throttled => &mut self.throttled_responses,
            ResponseVerdict::Failed(_) => &mut self.error_responses,
            ResponseVerdict::Invalid(_) => &mut self.invalid_responses,
        };
        *counter = counter.saturating_add(1);
    }
}

impl FetcherSession {
    /// The session's metrics. O(1).
    pub fn stats(&self) -> FetcherStats {
        FetcherStats { partitions: self.ordered_slots.len() as u64, ..self.counters }
    }
}
