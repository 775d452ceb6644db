//! The limit of one request in flight to each node, and the backoff after a failure.

use crate::kraft::config::ReplicaConfig;
use crate::kraft::effect::{Correlation, ReplicaEffect};
use crate::kraft::message::{Node, Request};
use crate::kraft::voter_changes::Connection;
use crate::random::Random;
use crate::time::Monotonic;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::num::NonZeroU32;

/// The state of a connection that is not idle.
#[derive(Clone, Copy, Debug)]
enum ConnectionState {
    /// A request waits for its response.
    InFlight { correlation: Correlation, sent_at: Monotonic, is_removal: bool },
    /// The last request failed.
    BackingOff { failed_at: Monotonic },
}

/// The outcome of an attempt to send a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct SendOutcome {
    /// The request's correlation id, if it was sent.
    pub(super) correlation: Option<Correlation>,
    /// Milliseconds until something may be sent to this node again.
    pub(super) wait_ms: i64,
}

/// A series of fetches from bootstrap servers, none of which has had a useful response yet.
#[derive(Clone, Copy, Debug)]
struct Search {
    started_at: Monotonic,
    /// The index after that of the last chosen server.
    next_index: usize,
    /// Whether the last chosen server has the leader's address.
    is_at_leader: bool,
}

/// The connections of a replica. Kafka: `RequestManager`.
///
/// A node that is known by two ids, as a voter and as a bootstrap server, has two connections.
#[derive(Clone, Debug)]
pub(super) struct Connections {
    /// Sorted by node id. A node without an entry is idle, so a follower usually has one entry.
    states: Vec<(i32, ConnectionState)>,
    bootstrap_servers: Vec<Node>,
    search: Option<Search>,
    fetch_timeout_ms: i64,
    retry_backoff_ms: i64,
    request_timeout_ms: i64,
    next_correlation_id: u64,
}

impl Connections {
    pub(super) fn new(bootstrap_servers: Vec<Node>, config: &ReplicaConfig) -> Self {
        Self {
            states: Vec::new(),
            bootstrap_servers,
            search: None,
            fetch_timeout_ms: config.quorum.fetch_timeout_ms.into(),
            retry_backoff_ms: config.retry_backoff_ms.into(),
            // A request that times out at once would be retried in a busy loop.
            request_timeout_ms: i64::from(config.request_timeout_ms).max(1),
            next_correlation_id: 0,
        }
    }

    fn position(&self, node: i32) -> Result<usize, usize> {
        self.states.binary_search_by_key(&node, |&(node, _)| node)
    }

    fn state(&self, node: i32) -> Option<ConnectionState> {
        self.states.get(self.position(node).ok()?).map(|&(_, state)| state)
    }

    #[allow(clippy::indexing_slicing, reason = "`position` has found the entry")]
    fn set_state(&mut self, node: i32, state: ConnectionState) {
        match self.position(node) {
            Ok(index) => self.states[index] = (node, state),
            Err(index) => self.states.insert(index, (node, state)),
        }
    }

    /// Milliseconds until the node is idle again.
    fn remaining_ms(&self, state: ConnectionState, now: Monotonic) -> i64 {
        let (since, limit) = match state {
            ConnectionState::InFlight { sent_at, .. } => (sent_at, self.request_timeout_ms),
            ConnectionState::BackingOff { failed_at } => (failed_at, self.retry_backoff_ms),
        };
        limit.saturating_sub(now.millis_since(since)).max(0)
    }

    /// Sends a request to a node, unless a request is in flight to it or the connection is backing
    /// off. A request that has timed out is dropped, and its late response is ignored.
    pub(super) fn send(
        &mut self,
        to: Node,
        request: Request,
        fingerprint: u64,
        effects: &mut VecDeque<ReplicaEffect>,
        now: Monotonic,
    ) -> SendOutcome {
        let wait_ms = self.state(to.id).map_or(0, |state| self.remaining_ms(state, now));
        if wait_ms > 0 {
            return SendOutcome { correlation: None, wait_ms };
        }
        let correlation = Correlation { node: to.id, id: self.next_correlation_id, fingerprint };
        self.next_correlation_id = self.next_correlation_id.wrapping_add(1);
        let is_removal = matches!(request, Request::RemoveVoter(_));
        self.set_state(to.id, ConnectionState::InFlight { correlation, sent_at: now, is_removal });
        effects.push_back(ReplicaEffect::Send { correlation, to, request });
        SendOutcome { correlation: Some(correlation), wait_ms: self.request_timeout_ms }
    }

    /// Whether a request was ever sent.
    pub(super) const fn has_sent(&self) -> bool {
        self.next_correlation_id > 0
    }

    /// Whether a `RemoveRaftVoter` is in flight to this node.
    pub(super) fn has_removal_in_flight(&self, node: i32) -> bool {
        matches!(self.state(node), Some(ConnectionState::InFlight { is_removal: true, .. }))
    }

    pub(super) fn has_timed_out(&self, node: i32, now: Monotonic) -> bool {
        self.state(node).is_some_and(|state| {
            matches!(state, ConnectionState::InFlight { .. }) && self.remaining_ms(state, now) == 0
        })
    }

    pub(super) fn is_backing_off(&self, node: i32, now: Monotonic) -> bool {
        self.state(node).is_some_and(|state| {
            matches!(state, ConnectionState::BackingOff { .. }) && self.remaining_ms(state, now) > 0
        })
    }

    /// Removes the connections that are idle again. Returns whether a request is in flight.
    pub(super) fn has_any_in_flight(&mut self, now: Monotonic) -> bool {
        self.remove_idle(now);
        self.states.iter().any(|(_, state)| matches!(state, ConnectionState::InFlight { .. }))
    }

    /// Removes the entries whose backoff or request timeout has expired, so that nodes that were
    /// contacted only once do not accumulate.
    pub(super) fn remove_idle(&mut self, now: Monotonic) {
        let mut states = core::mem::take(&mut self.states);
        states.retain(|(_, state)| self.remaining_ms(*state, now) > 0);
        self.states = states;
    }

    /// Returns the first idle bootstrap server, searching from a random index; `None` while a
    /// request is in flight to any node. Consumes one random number if no request is in flight.
    ///
    /// `Deviation:` Kafka always chooses at random, so it can wait for one silent server again and
    /// again. Here the servers take turns once a search has lasted a fetch timeout. The address of
    /// `leader` then comes last, since the leader is asked between the servers anyway.
    pub(super) fn find_ready_bootstrap_server(
        &mut self,
        leader: Option<&Node>,
        now: Monotonic,
        random: &mut dyn Random,
    ) -> Option<Node> {
        if self.has_any_in_flight(now) {
            return None;
        }
        let count = u32::try_from(self.bootstrap_servers.len()).ok().and_then(NonZeroU32::new)?;
        let random_index = usize::try_from(random.below(count)).unwrap_or_default();
        let long_search = self.long_search(now);
        let start = long_search.map_or(random_index, |search| search.next_index);
        let is_leader = |node: &Node| {
            leader.is_some_and(|leader| leader.host == node.host && leader.port == node.port)
        };
        let servers = self.bootstrap_servers.iter().enumerate();
        let ready = servers.filter(|(_, node)| self.state(node.id).is_none());
        let (index, node) = ready.min_by_key(|&(index, node)| {
            (long_search.is_some() && is_leader(node), index < start)
        })?;
        let started_at = self.search.map_or(now, |search| search.started_at);
        self.search =
            Some(Search { started_at, next_index: index + 1, is_at_leader: is_leader(node) });
        Some(node.clone())
    }

    /// The search, if it has lasted a fetch timeout.
    fn long_search(&self, now: Monotonic) -> Option<Search> {
        self.search.filter(|search| now.millis_since(search.started_at) >= self.fetch_timeout_ms)
    }

    /// Whether a long search has just asked the leader as a bootstrap server. That counts as the
    /// leader's turn, or a silent leader would cost three request timeouts in a row.
    pub(super) fn has_searched_at_leader(&self, now: Monotonic) -> bool {
        self.long_search(now).is_some_and(|search| search.is_at_leader)
    }

    /// Milliseconds until a request may be sent to a bootstrap server.
    pub(super) fn bootstrap_backoff_ms(&mut self, now: Monotonic) -> i64 {
        self.remove_idle(now);
        let mut backoff = self.retry_backoff_ms;
        for (_, state) in &self.states {
            let remaining = self.remaining_ms(*state, now);
            match state {
                ConnectionState::InFlight { .. } => return remaining,
                ConnectionState::BackingOff { .. } => backoff = backoff.min(remaining),
            }
        }
        if self.bootstrap_servers.iter().any(|node| self.state(node.id).is_none()) {
            0
        } else {
            backoff
        }
    }

    /// Whether the request with this correlation id is still in flight.
    pub(super) fn is_response_expected(&self, correlation: Correlation) -> bool {
        matches!(self.state(correlation.node), Some(ConnectionState::InFlight { correlation: sent, .. }) if sent == correlation)
    }

    /// Sets the connection's state after a response, unless the response is no longer expected.
    pub(super) fn on_response(
        &mut self,
        correlation: Correlation,
        connection: Connection,
        now: Monotonic,
    ) {
        if !self.is_response_expected(correlation) {
            return;
        }
        match connection {
            Connection::Free => {
                self.reset(correlation.node);
                self.search = None;
            }
            Connection::BackOff => {
                self.set_state(correlation.node, ConnectionState::BackingOff { failed_at: now });
            }
        }
    }

    pub(super) fn reset(&mut self, node: i32) {
        if let Ok(index) = self.position(node) {
            self.states.remove(index);
        }
    }

    /// Drops all requests in flight: their responses do not apply to the next state.
    pub(super) fn reset_all(&mut self) {
        self.states.clear();
        self.search = None;
    }
}
