//! Which of a name's addresses to connect to. The examples `broker`, `controller` and `observer`
//! also include this module.
//!
//! An address can be silent, or belong to another node than the one that is meant. So each name has
//! an order of its addresses, which all connections share, and which no resolver rotates. An address
//! goes last if its connect or first request fails, or if it rejects each request for
//! [`REJECTION_TIMEOUT`].

use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::message::Response;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The right node too rejects requests during an election, and a new connection can need a slow
/// lookup. So this outlasts both.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Peers supply the names. One more makes all of them start again in the resolver's order.
const MAX_NAMES: usize = 4096;

/// For each host and port, the addresses of its latest lookup, in the order in which to try them.
type Names = BTreeMap<(String, u16), Vec<Candidate>>;

static NAMES: Mutex<Names> = Mutex::new(BTreeMap::new());

struct Candidate {
    address: SocketAddr,
    /// A new connection continues these, since a search for the leader may keep none for long.
    rejections: Option<Rejections>,
}

/// A series of rejected requests. A success ends it, and so does a pause of [`REJECTION_TIMEOUT`].
#[derive(Clone, Copy, Debug)]
struct Rejections {
    first: Instant,
    last: Instant,
}

/// The addresses that a lookup has `found`, in the order in which to try them. Take a route only to
/// try it, since dropping it counts as a failed connect.
pub(crate) fn routes(
    host: &str,
    port: u16,
    found: &[SocketAddr],
) -> impl Iterator<Item = Route> + use<> {
    let (name, mut names) = ((host.to_owned(), port), names());
    if names.len() >= MAX_NAMES && !names.contains_key(&name) {
        names.clear();
    }
    let candidates = names.entry(name.clone()).or_default();
    candidates.retain(|it| found.contains(&it.address));
    for &address in found {
        if !candidates.iter().any(|it| it.address == address) {
            candidates.push(Candidate { address, rejections: None });
        }
    }
    let addresses: Vec<_> = candidates.iter().map(|it| it.address).collect();
    let route =
        move |address| Route { name: name.clone(), address, works: false, rejections: None };
    addresses.into_iter().map(route)
}

/// One connection's use of one address of a name.
#[derive(Debug)]
pub(crate) struct Route {
    name: (String, u16),
    pub(crate) address: SocketAddr,
    /// Whether the peer has responded beyond the handshake, which a wrong node completes too. If not,
    /// dropping the route puts the address last, which also covers a connect that is cancelled.
    pub(crate) works: bool,
    /// Behind a load balancer, another connection to this address can succeed at another node.
    rejections: Option<Rejections>,
}

impl Route {
    /// Counts a response, and returns whether to keep the connection.
    #[must_use]
    pub(crate) fn keep_after(&mut self, is_rejection: bool, now: Instant) -> bool {
        let is_recent = |time| now.duration_since(time) < REJECTION_TIMEOUT;
        let mut names = names();
        let mut candidates = names.get_mut(&self.name).into_iter().flatten();
        let shared = candidates.find(|it| it.address == self.address);
        let series =
            self.rejections.into_iter().chain(shared.as_ref().and_then(|it| it.rejections));
        let first = series.filter(|it| is_recent(it.last)).map(|it| it.first).min().unwrap_or(now);
        self.rejections = is_rejection.then_some(Rejections { first, last: now });
        if let Some(shared) = shared {
            shared.rejections = self.rejections;
        }
        drop(names);
        self.works = !is_rejection || is_recent(first);
        // Without a name there is none to check, and the host reports the lack of a leader itself.
        if !self.works && self.name.0.parse::<IpAddr>().is_err() {
            tracing::warn!(
                name = self.name.0.as_str(),
                address = %self.address,
                "an address keeps rejecting requests, so its name is looked up again: check that \
                 each voter's name leads to that voter alone, and that a majority of them runs"
            );
        }
        self.works
    }
}

impl Drop for Route {
    fn drop(&mut self) {
        if !self.works
            && let Some(candidates) = names().get_mut(&self.name)
            && let Some(index) = candidates.iter().position(|it| it.address == self.address)
        {
            candidates.remove(index);
            candidates.push(Candidate { address: self.address, rejections: None });
        }
    }
}

/// Whether the response to a Raft request has an error. A vote that is not granted has none.
pub(crate) fn is_rejection(response: &Response) -> bool {
    let error = match response {
        Response::Vote(it) => it.partition.as_ref().map(|it| it.error),
        Response::BeginQuorumEpoch(it) | Response::EndQuorumEpoch(it) => {
            it.partition.as_ref().map(|it| it.error)
        }
        Response::Fetch(it) => it.partition.as_ref().map(|it| it.error),
        Response::FetchSnapshot(it) => it.partition.as_ref().map(|it| it.error),
        Response::UpdateVoter { error, .. }
        | Response::ApiVersions { error, .. }
        | Response::VoterChange(error) => Some(*error),
        _ => None,
    };
    error != Some(ErrorCode::None)
}

fn names() -> MutexGuard<'static, Names> {
    NAMES.lock().unwrap_or_else(PoisonError::into_inner)
}
