//! How many clients are connected at once, and who has to leave when there are more.
//!
//! Each connection is a file to the system, which lets a process have only so many open. Some of them are left to the
//! logs. When all places are taken, the client that has been silent for the longest time makes room for a new one: it
//! connects again as soon as it has something to ask.

use crate::broker::lock;
use crate::console::RateLimitedWarning;
use crate::machine;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// How long a client must have been silent to be asked to leave.
const SILENCE: Duration = Duration::from_secs(1);
/// How often it is looked for one who may leave while a client waits for a place.
const AGAIN: Duration = Duration::from_millis(100);
/// How long a client waits until that is logged.
const PATIENCE: Duration = Duration::from_secs(5);

static FULL: RateLimitedWarning = RateLimitedWarning::new();

/// The places for connections.
#[derive(Debug)]
pub(crate) struct Connections {
    count: usize,
    places: Arc<Semaphore>,
    taken: Mutex<HashMap<u64, Arc<Presence>>>,
}

#[derive(Debug, Default)]
struct Presence {
    /// Since when the client has asked for nothing; none while it is served.
    silent_since: Mutex<Option<Instant>>,
    must_leave: Notify,
}

/// A place that is taken, until this is dropped.
#[derive(Debug)]
pub(crate) struct Connection {
    connections: Arc<Connections>,
    number: u64,
    presence: Arc<Presence>,
    _place: OwnedSemaphorePermit,
}

impl Connections {
    /// So many places, or as many as there may be files.
    pub(crate) fn new(wanted: usize) -> Arc<Self> {
        let files = machine::open_files();
        let count = wanted.min(files - (files / 4).min(1_000)).max(1);
        let places = Arc::new(Semaphore::new(count.min(Semaphore::MAX_PERMITS)));
        Arc::new(Self { count, places, taken: Mutex::default() })
    }

    /// Gives a place to a connection of that number, once there is one.
    pub(crate) async fn admit(self: &Arc<Self>, number: u64) -> Option<Connection> {
        let waits_since = Instant::now();
        let place = loop {
            if self.places.available_permits() == 0 {
                self.make_room();
            }
            let free = Arc::clone(&self.places).acquire_owned();
            if let Ok(place) = timeout(AGAIN, free).await {
                break place.ok()?;
            }
            if waits_since.elapsed() >= PATIENCE {
                FULL.warn(format_args!(
                    "clients have to wait, for {} are connected and busy (--connections, ulimit -n)",
                    self.count
                ));
            }
        };
        let presence = Arc::new(Presence::default());
        lock(&self.taken).insert(number, Arc::clone(&presence));
        Some(Connection { connections: Arc::clone(self), number, presence, _place: place })
    }

    /// Asks the client to leave that has been silent for the longest time.
    fn make_room(&self) {
        let taken = lock(&self.taken);
        let silent = taken.values().filter_map(|it| Some(((*lock(&it.silent_since))?, it)));
        let longest = silent.min_by_key(|(since, _)| *since);
        if let Some((_, presence)) = longest.filter(|(since, _)| since.elapsed() >= SILENCE) {
            presence.must_leave.notify_one();
        }
    }
}

impl Connection {
    /// Waits for the client's next bytes; `None` if the connection has to close instead.
    pub(crate) async fn listen<T>(&self, request: impl Future<Output = T>) -> Option<T> {
        *lock(&self.presence.silent_since) = Some(Instant::now());
        let heard = tokio::select! {
            biased;
            request = request => Some(request),
            () = self.presence.must_leave.notified() => None,
        };
        *lock(&self.presence.silent_since) = None;
        heard
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        lock(&self.connections.taken).remove(&self.number);
    }
}
