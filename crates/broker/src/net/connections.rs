//! The limit on connections (`max.connections`), and the eviction of idle connections.
//!
//! Each connection takes a file descriptor, and some descriptors are reserved for the logs. At the
//! limit, the connection that has been idle longest is closed to admit a new connection. The
//! evicted client reconnects with its next request.
//!
//! Anonymous connections are evicted first, and cannot evict one that has authenticated. Until its
//! TLS and SASL are complete, a connection has a slot in a separate, smaller set.

use crate::console::RateLimitedWarning;
use crate::memory::machine;
use crate::sync::lock;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// The minimum idle time before a connection can be evicted.
const MIN_IDLE_TIME: Duration = Duration::from_secs(1);
/// The interval between searches for an idle connection while a new connection waits for a slot.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How long a new connection waits for a slot before a warning is logged.
const WARN_AFTER: Duration = Duration::from_secs(5);

/// The bounds on the number of connections whose TLS or SASL is incomplete.
const MIN_HANDSHAKES: usize = 4;
const MAX_HANDSHAKES: usize = 1_024;

const LIMITED_BY: &str = "--connections, --memory-bytes, ulimit -n";

static CONNECTION_LIMIT_WARNING: RateLimitedWarning = RateLimitedWarning::new();
static EVICTION_WARNING: RateLimitedWarning = RateLimitedWarning::new();

/// The open connections.
#[derive(Debug)]
pub(crate) struct Connections {
    slot_count: usize,
    slots: Arc<Semaphore>,
    open: Mutex<HashMap<u64, Arc<Activity>>>,
}

#[derive(Debug, Default)]
struct Activity {
    /// When the connection became idle; `None` while a request is handled.
    idle_since: Mutex<Option<Instant>>,
    must_close: Notify,
    is_authenticated: bool,
}

/// A connection's slot, which is freed when this is dropped.
#[derive(Debug)]
pub(crate) struct Connection {
    connections: Arc<Connections>,
    id: u64,
    activity: Arc<Activity>,
    _slot: OwnedSemaphorePermit,
}

impl Connections {
    /// Allows `max` connections, or fewer if the limit on open files is lower. The second set
    /// is for handshakes, which get file descriptors only if a listener is secured.
    pub(crate) fn new(max: usize, is_secured: bool) -> (Arc<Self>, Arc<Self>) {
        let max_files = machine::raise_open_files_limit();
        let files = max_files - machine::max_open_segments() - (max_files / 8).min(1_000);
        let handshakes =
            if is_secured { (max.min(files) / 8).clamp(MIN_HANDSHAKES, MAX_HANDSHAKES) } else { 0 };
        (
            Self::with_slots(max.min(files.saturating_sub(handshakes)).max(1)),
            Self::with_slots(handshakes),
        )
    }

    fn with_slots(slot_count: usize) -> Arc<Self> {
        let slots = Arc::new(Semaphore::new(slot_count.min(Semaphore::MAX_PERMITS)));
        Arc::new(Self { slot_count, slots, open: Mutex::default() })
    }

    /// Waits for a free slot, and assigns it to the connection with this id.
    pub(crate) async fn admit(
        self: &Arc<Self>,
        id: u64,
        is_authenticated: bool,
    ) -> Option<Connection> {
        let wait_start = Instant::now();
        let slot = loop {
            if self.slots.available_permits() == 0 {
                self.close_longest_idle(is_authenticated);
            }
            let acquire = Arc::clone(&self.slots).acquire_owned();
            if let Ok(slot) = timeout(RETRY_INTERVAL, acquire).await {
                break slot.ok()?;
            }
            if wait_start.elapsed() >= WARN_AFTER {
                CONNECTION_LIMIT_WARNING.warn(format_args!(
                    "clients have to wait, for {} are connected and busy ({LIMITED_BY})",
                    self.slot_count
                ));
            }
        };
        let activity = Arc::new(Activity { is_authenticated, ..Activity::default() });
        lock(&self.open).insert(id, Arc::clone(&activity));
        Some(Connection { connections: Arc::clone(self), id, activity, _slot: slot })
    }

    /// Closes the connection that has been idle for the longest time, preferably an anonymous one.
    fn close_longest_idle(&self, may_close_authenticated: bool) {
        let open = lock(&self.open);
        let idle = open.values().filter_map(|it| Some(((*lock(&it.idle_since))?, it)));
        let now = Instant::now();
        let evictable = idle.filter(|(since, it)| {
            now - *since >= MIN_IDLE_TIME && (may_close_authenticated || !it.is_authenticated)
        });
        if let Some((_, activity)) =
            evictable.min_by_key(|(since, it)| (it.is_authenticated, *since))
        {
            EVICTION_WARNING.warn(format_args!(
                "idle connections are closed for new ones, at the limit of {} ({LIMITED_BY})",
                self.slot_count
            ));
            activity.must_close.notify_one();
        }
    }
}

impl Connection {
    /// Waits for the next request. Returns `None` if the connection is evicted first.
    pub(crate) async fn next_request<T>(&self, request: impl Future<Output = T>) -> Option<T> {
        *lock(&self.activity.idle_since) = Some(Instant::now());
        let received = tokio::select! {
            biased;
            request = request => Some(request),
            () = self.activity.must_close.notified() => None,
        };
        *lock(&self.activity.idle_since) = None;
        received
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        lock(&self.connections.open).remove(&self.id);
    }
}
