//! Lookups of names. One takes five seconds if the first name server is dead, and none can be
//! cancelled. No address is cached, since that of a pod changes.

use super::super::server::pending::lock;
use kafka_coordination::kraft::format::Address;
use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// The least time between two warnings about one address.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

type LookUp = dyn Fn(&Address) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// Asks the system, and waits for as long as that takes.
pub(crate) fn look_up(address: &Address) -> io::Result<Vec<SocketAddr>> {
    Ok((&*address.host, address.port).to_socket_addrs()?.collect())
}

/// The lookups of a node's requests.
pub(crate) struct Resolver {
    look_up: Box<LookUp>,
    /// When each lookup that still runs has started.
    started_at: Mutex<HashMap<Address, Instant>>,
    warned_at: Mutex<HashMap<Address, Instant>>,
}

impl Resolver {
    pub(crate) fn new(look_up: Box<LookUp>) -> Self {
        Self { look_up, started_at: Mutex::default(), warned_at: Mutex::default() }
    }

    /// Waits for a lookup, also beyond the `timeout` of its request. Fails at once while an earlier
    /// one runs: if that hangs, each retry of the request would otherwise keep another thread.
    pub(crate) fn resolve(&self, to: &Address, timeout: Duration) -> io::Result<Vec<SocketAddr>> {
        let mut running = lock(&self.started_at);
        let earlier = running.get(to).copied();
        let started_at = *running.entry(to.clone()).or_insert_with(Instant::now);
        drop(running);
        let result = if earlier.is_some() {
            Err(io::Error::other("an earlier lookup still runs"))
        } else {
            let result = (self.look_up)(to).inspect_err(|error| self.warn(to, &error.to_string()));
            lock(&self.started_at).remove(to);
            result
        };
        if started_at.elapsed() >= timeout {
            self.warn(to, "it takes longer than a request may");
        }
        result
    }

    fn warn(&self, to: &Address, problem: &str) {
        let mut warned_at = lock(&self.warned_at);
        warned_at.retain(|_, time| time.elapsed() < WARNING_INTERVAL);
        if !warned_at.contains_key(to) {
            warned_at.insert(to.clone(), Instant::now());
            let name = &*to.host;
            tracing::warn!(
                name,
                problem,
                "a lookup fails or is slow: check the name and its servers"
            );
        }
    }
}
