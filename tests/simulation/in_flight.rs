//! The in-flight requests of a replica, as its host sees them.

use kafka_coordination::Monotonic;
use kafka_coordination::kraft::message::Request;
use kafka_coordination::kraft::{Correlation, ReplicaConfig};
use std::collections::BTreeMap;

/// A request in flight.
#[derive(Clone, Debug)]
struct InFlight {
    correlation: Correlation,
    request: Request,
    sent_at: Monotonic,
}

/// Whether the replica expects a response.
#[derive(Clone, Debug)]
pub(crate) enum ResponseStatus {
    /// The replica expects the response to this request.
    Expected(Request),
    /// The request may have timed out.
    MaybeTimedOut,
    /// The response is stale: another request went to the node since, or the replica has changed
    /// its role.
    Stale,
}

/// The in-flight requests and the times of the last failures, by the node id of their destination.
#[derive(Clone, Debug, Default)]
pub(crate) struct InFlightRequests {
    requests: BTreeMap<i32, InFlight>,
    failures: BTreeMap<i32, Monotonic>,
}

const fn is_fetch(request: &Request) -> bool {
    matches!(request, Request::Fetch(_) | Request::FetchSnapshot(_))
}

impl InFlightRequests {
    /// Records a sent request. Fails if another request is in flight to the same node, or a second
    /// fetch to any node. `ApiVersions` requests are exempt: the leader abandons such a request
    /// when another voter change preempts the change that sent it.
    pub(crate) fn record_request(
        &mut self,
        to: i32,
        correlation: Correlation,
        request: &Request,
        now: Monotonic,
        config: &ReplicaConfig,
    ) -> Result<(), String> {
        let backoff_ms = i64::from(config.retry_backoff_ms);
        if self.failures.get(&to).is_some_and(|at| now.millis_since(*at) < backoff_ms) {
            return Err(format!("{request:?} goes to {to} during its backoff"));
        }
        let mut waiting = self.requests.iter().filter(|(_, in_flight)| {
            now.millis_since(in_flight.sent_at) < i64::from(config.request_timeout_ms)
                && !matches!(in_flight.request, Request::ApiVersions)
        });
        let conflict = waiting.find(|(node, in_flight)| {
            **node == to || is_fetch(request) && is_fetch(&in_flight.request)
        });
        if let Some((node, in_flight)) = conflict {
            return Err(format!("{request:?} goes to {to}, and {:?} to {node}", in_flight.request));
        }
        self.requests.insert(to, InFlight { correlation, request: request.clone(), sent_at: now });
        Ok(())
    }

    /// Records that a request has failed, so that its connection must back off. The connection of an
    /// abandoned `ApiVersions` request is free.
    pub(crate) fn record_failure(
        &mut self,
        correlation: Correlation,
        now: Monotonic,
        timeout_ms: u32,
    ) {
        let failed = self.requests.iter().filter(|(_, it)| {
            it.correlation == correlation
                && it.request != Request::ApiVersions
                && now.millis_since(it.sent_at) < i64::from(timeout_ms)
        });
        self.failures.extend(failed.map(|(to, _)| (*to, now)));
    }

    /// Records a received response.
    pub(crate) fn record_response(
        &mut self,
        correlation: Correlation,
        now: Monotonic,
        timeout_ms: u32,
    ) -> ResponseStatus {
        let entry =
            self.requests.iter().find(|(_, in_flight)| in_flight.correlation == correlation);
        let Some(to) = entry.map(|(to, _)| *to) else { return ResponseStatus::Stale };
        let Some(in_flight) = self.requests.remove(&to) else { return ResponseStatus::Stale };
        if now.millis_since(in_flight.sent_at) < i64::from(timeout_ms) {
            ResponseStatus::Expected(in_flight.request)
        } else {
            ResponseStatus::MaybeTimedOut
        }
    }

    /// The requests in flight, with their correlation ids.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Correlation, &Request)> {
        self.requests.values().map(|in_flight| (in_flight.correlation, &in_flight.request))
    }

    /// A request in flight that was sent at this time.
    pub(crate) fn sent_at(&self, time: Monotonic) -> Option<Correlation> {
        self.requests.values().find(|it| it.sent_at == time).map(|it| it.correlation)
    }

    /// Removes all requests, as the replica does when its role changes.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}
