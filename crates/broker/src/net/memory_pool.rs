//! Memory for requests and responses in flight, which is reserved before it is used.
//!
//! A connection waits if the pool has too little free memory for its reservation. The pool is then
//! under pressure, and connections that hold a reservation but make no progress are closed. The
//! newest waiter and the oldest take turns. So a client does not queue behind many clients that
//! never read their responses, and does not wait for as long as others keep sending large requests.

use crate::console::RateLimitedWarning;
use crate::memory::budget::{Allocation, Budget};
use crate::sync::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::timeout;

/// Reservations up to this size have a separate budget, which large reservations cannot use.
pub(crate) const SMALL_RESERVATION_BYTES: usize = 8 << 10;
/// How often a waiter retries, and how long a failed reservation keeps the pool under pressure.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const PRESSURE_DURATION: Duration = Duration::from_secs(2);
/// How long a request waits before a warning is logged.
const WARN_AFTER: Duration = Duration::from_secs(5);

static LONG_WAIT_WARNING: RateLimitedWarning = RateLimitedWarning::new();

#[derive(Debug)]
pub(crate) struct MemoryPool {
    small: Arc<Budget>,
    large: Arc<Budget>,
    queue: Mutex<Queue>,
    reservation_failed: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    waiters: BTreeMap<QueueKey, Arc<Notify>>,
    last_id: u64,
    last_failure: Option<Instant>,
    is_turn_of_oldest: bool,
}

impl Queue {
    fn next_waiter(&self) -> Option<(&QueueKey, &Arc<Notify>)> {
        if self.is_turn_of_oldest {
            self.waiters.first_key_value()
        } else {
            self.waiters.last_key_value()
        }
    }
}

/// Reserved bytes of a pool, which are released on drop.
#[derive(Debug)]
pub(crate) struct Reservation {
    pool: Arc<MemoryPool>,
    allocation: Allocation,
    bytes: usize,
}

/// A position in the queue: when the request arrived, and a unique id.
type QueueKey = (Instant, u64);

struct Waiter<'a>(&'a MemoryPool, QueueKey);

impl MemoryPool {
    pub(crate) fn new(large: usize, small: usize) -> Arc<Self> {
        let [large, small] = [large, small].map(|bytes| Arc::new(Budget::new(bytes)));
        Arc::new(Self { small, large, queue: Mutex::default(), reservation_failed: Notify::new() })
    }

    pub(crate) fn available(&self) -> usize {
        self.large.available()
    }

    /// The bytes of all reservations, which `available` hides once they exceed the pool.
    #[cfg(test)]
    pub(crate) fn used(&self) -> usize {
        self.small.used() + self.large.used()
    }

    /// Reserves without waiting, or puts the pool under pressure. A reservation of more than three
    /// quarters of the pool is granted when three quarters are free.
    pub(crate) fn try_reserve(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        let mut queue = lock(&self.queue);
        let budget = if bytes <= SMALL_RESERVATION_BYTES.min(self.small.available()) {
            &self.small
        } else if bytes.min(self.large.max() / 4 * 3) <= self.large.available() {
            &self.large
        } else {
            queue.last_failure = Some(Instant::now());
            self.reservation_failed.notify_waiters();
            return None;
        };
        let mut allocation = Allocation::of(budget);
        allocation.grow(bytes);
        Some(Reservation { pool: Arc::clone(self), allocation, bytes })
    }

    /// Waits until `bytes` can be reserved.
    pub(crate) async fn reserve(self: &Arc<Self>, bytes: usize) -> Reservation {
        self.reserve_since(bytes, Instant::now()).await
    }

    /// Like `reserve`, but queues by the request's arrival time.
    pub(crate) async fn reserve_since(
        self: &Arc<Self>,
        bytes: usize,
        arrived: Instant,
    ) -> Reservation {
        if let Some(reservation) = self.try_reserve(bytes) {
            return reservation;
        }
        let freed = Arc::new(Notify::new());
        let waiter = self.enqueue(arrived, Arc::clone(&freed));
        loop {
            let is_next = lock(&self.queue).next_waiter().is_some_and(|(key, _)| *key == waiter.1);
            if (is_next || bytes <= SMALL_RESERVATION_BYTES)
                && let Some(reservation) = self.try_reserve(bytes)
            {
                lock(&self.queue).is_turn_of_oldest ^= is_next;
                return reservation;
            }
            if arrived.elapsed() >= WARN_AFTER {
                LONG_WAIT_WARNING
                    .warn("requests have to wait for memory (--memory-bytes), or for a slow query");
            }
            let _ = timeout(RETRY_INTERVAL, freed.notified()).await;
        }
    }

    fn enqueue(&self, arrived: Instant, freed: Arc<Notify>) -> Waiter<'_> {
        let mut queue = lock(&self.queue);
        queue.last_id += 1;
        let key = (arrived, queue.last_id);
        queue.waiters.insert(key, freed);
        Waiter(self, key)
    }

    fn wake_next(&self) {
        if let Some((_, freed)) = lock(&self.queue).next_waiter() {
            freed.notify_one();
        }
    }

    /// Completes the next time a reservation fails.
    pub(crate) async fn reservation_failed(&self) {
        self.reservation_failed.notified().await;
    }
}

impl Reservation {
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Shrinks the reservation to at most `bytes`.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        self.bytes = self.bytes.min(bytes);
        self.allocation.set(self.bytes);
        self.pool.wake_next();
    }

    /// Whether a reservation in the pool has failed recently.
    pub(crate) fn is_under_pressure(&self) -> bool {
        lock(&self.pool.queue).last_failure.is_some_and(|at| at.elapsed() < PRESSURE_DURATION)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.allocation.set(0);
        self.pool.wake_next();
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        lock(&self.0.queue).waiters.remove(&self.1);
        self.0.wake_next();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::task::{JoinSet, yield_now};

    #[tokio::test]
    async fn the_newest_and_the_oldest_waiter_take_turns() {
        const BYTES: usize = 1 << 20;
        let (pool, mut waiters) = (MemoryPool::new(BYTES, 0), JoinSet::new());
        let held = pool.try_reserve(BYTES);
        for index in 0..5 {
            let pool = Arc::clone(&pool);
            waiters.spawn(async move { (index, pool.reserve(BYTES).await) });
            yield_now().await;
        }
        drop(held);
        let mut order = Vec::new();
        while let Some(served) = waiters.join_next().await {
            order.push(served.unwrap().0);
        }
        assert_eq!(order, [4, 0, 3, 1, 2]);
    }
}
