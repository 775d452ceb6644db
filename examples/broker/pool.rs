//! Memory for requests and responses in flight, which is reserved before it is used.
//!
//! A connection that finds no room waits. That puts the pool under pressure, and holders that make
//! no progress then have to give their reservation up. The newest waiter is served first, so that a
//! client does not queue behind many that never read.

use crate::broker::lock;
use crate::budget::{Budget, Part};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::timeout;

/// Reservations up to this size have memory of their own, which large ones cannot take.
pub(crate) const SMALL: usize = 8 << 10;
/// How often a waiter renews the pressure, and how long that lasts.
const RENEWAL: Duration = Duration::from_millis(250);
const PRESSURE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Pool {
    small: Arc<Budget>,
    large: Arc<Budget>,
    queue: Mutex<Queue>,
    shortage: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    waiters: BTreeMap<Place, Arc<Notify>>,
    tickets: u64,
    last_shortage: Option<Instant>,
}

/// Bytes of a pool, which are free again when this is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    pool: Arc<Pool>,
    part: Part,
    bytes: usize,
}

/// A place in the queue: when the request arrived, and a number that makes it unique.
type Place = (Instant, u64);

struct Ticket<'a>(&'a Pool, Place);

impl Pool {
    pub(crate) fn new(large: usize, small: usize) -> Arc<Self> {
        let [large, small] = [large, small].map(|bytes| Arc::new(Budget::new(bytes)));
        Arc::new(Self { small, large, queue: Mutex::default(), shortage: Notify::new() })
    }

    pub(crate) fn left(&self) -> usize {
        self.large.left()
    }

    /// Reserves at once, or puts the pool under pressure. A reservation of most of the pool or more
    /// is granted when little else is in it.
    pub(crate) fn try_reserve(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        let mut queue = lock(&self.queue);
        let budget = if bytes <= SMALL.min(self.small.left()) {
            &self.small
        } else if bytes.min(self.large.max() / 4 * 3) <= self.large.left() {
            &self.large
        } else {
            queue.last_shortage = Some(Instant::now());
            self.shortage.notify_waiters();
            return None;
        };
        let mut part = Part::of(budget);
        part.take(bytes);
        Some(Reservation { pool: Arc::clone(self), part, bytes })
    }

    /// Reserves as soon as there is room.
    pub(crate) async fn reserve(self: &Arc<Self>, bytes: usize) -> Reservation {
        self.reserve_since(bytes, Instant::now()).await
    }

    /// The same for a request that arrived earlier.
    pub(crate) async fn reserve_since(
        self: &Arc<Self>,
        bytes: usize,
        arrived: Instant,
    ) -> Reservation {
        if let Some(reservation) = self.try_reserve(bytes) {
            return reservation;
        }
        let freed = Arc::new(Notify::new());
        let ticket = self.enqueue(arrived, Arc::clone(&freed));
        loop {
            let is_next = lock(&self.queue).waiters.keys().next_back() == Some(&ticket.1);
            if (is_next || bytes <= SMALL)
                && let Some(reservation) = self.try_reserve(bytes)
            {
                return reservation;
            }
            let _ = timeout(RENEWAL, freed.notified()).await;
        }
    }

    fn enqueue(&self, arrived: Instant, freed: Arc<Notify>) -> Ticket<'_> {
        let mut queue = lock(&self.queue);
        queue.tickets += 1;
        let place = (arrived, queue.tickets);
        queue.waiters.insert(place, freed);
        Ticket(self, place)
    }

    fn wake_newest(&self) {
        if let Some((_, freed)) = lock(&self.queue).waiters.last_key_value() {
            freed.notify_one();
        }
    }

    /// Completes when a reservation next finds no room.
    pub(crate) async fn shortage(&self) {
        self.shortage.notified().await;
    }
}

impl Reservation {
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Frees all but so many bytes.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        self.bytes = self.bytes.min(bytes);
        self.part.set(self.bytes);
        self.pool.wake_newest();
    }

    /// Whether others have lately found no room in the pool.
    pub(crate) fn is_under_pressure(&self) -> bool {
        lock(&self.pool.queue).last_shortage.is_some_and(|at| at.elapsed() < PRESSURE)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.part.set(0);
        self.pool.wake_newest();
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        lock(&self.0.queue).waiters.remove(&self.1);
        self.0.wake_newest();
    }
}
