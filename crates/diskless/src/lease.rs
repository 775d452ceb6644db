//! The lease, which keeps a former owner of the store from answering.
//!
//! The crate's fence keeps the data safe without it. But a client that returns from a successor would get
//! errors from an old state: an offset out of range, a sequence out of order, an unknown transactional id.
//! And a busy owner could win each race for the name of the fence.
//!
//! So each start claims the next name in `owners/`, and an owner keeps looking for the claim after its own.
//! None is ever deleted: an owner that was paused would miss its successor.

use crate::store::{Error, Store};
use crate::throttle::Throttle;
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use kafka_coordination::{Clock, Monotonic, Timestamp};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};
use tracing::{info, warn};

const FOLDER: &str = "owners/";
/// For how long a check that finds no successor holds, from its start. A successor waits as long.
const LEASE_MS: i64 = 2_000;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The checks overlap, so that one that hangs does not end the lease for long.
const MAX_CHECKS: usize = 10;

fn name(number: u64) -> String {
    format!("{FOLDER}{number:020}")
}

async fn check_successor(store: &Store, number: u64) -> Result<(), Error> {
    store.read(&name(number + 1), None).await?.map_or(Ok(()), |_| Err(Error::Fenced))
}

/// A start's claim to the store.
pub(crate) struct Claim {
    /// No other start has it.
    nonce: u128,
    /// 0 until it is chosen.
    number: u64,
    is_stored: bool,
}

impl Claim {
    pub(crate) const fn new(nonce: u128) -> Self {
        Self { nonce, number: 0, is_stored: false }
    }

    /// Makes sure that this is the newest claim, before each attempt to fence. Otherwise this start could
    /// fence a later one, and then stop for that one's claim. It may be repeated after an error.
    pub(crate) async fn confirm(&mut self, store: &Store) -> Result<(), Error> {
        if self.is_stored {
            return check_successor(store, self.number).await;
        }
        if self.number == 0 {
            let names = store.list(FOLDER.into(), name(0)).await?;
            let numbers =
                names.iter().filter_map(|it| it.strip_prefix(FOLDER)?.parse::<u32>().ok());
            self.number = numbers.max().map_or(0, u64::from) + 1;
        }
        let name = name(self.number);
        let bytes = |nonce: u128| Bytes::copy_from_slice(&nonce.to_be_bytes());
        // An earlier attempt may have stored it, or may still be under way.
        if !store.create(&name, bytes(self.nonce)).await? {
            let stored = store.read(&name, None).await?;
            let stored = stored.ok_or_else(|| io::Error::other("two puts are in conflict"))?;
            if stored != bytes(self.nonce) {
                return Err(Error::Fenced);
            }
        }
        // Some stores ignore the condition.
        if store.create(&name, bytes(!self.nonce)).await? {
            return Err(Error::NoConditionalPuts);
        }
        self.is_stored = true;
        Ok(())
    }

    pub(crate) const fn is_stored(&self) -> bool {
        self.is_stored
    }

    /// Waits until the lease of the previous owner has ended.
    pub(crate) async fn into_lease(self, clock: Arc<dyn Clock + Send + Sync>) -> Lease {
        if self.number > 1 {
            sleep(Duration::from_millis(LEASE_MS.unsigned_abs())).await;
        }
        Lease { number: self.number, clock, checked: Mutex::default(), renewed: Notify::new() }
    }
}

/// A time on both clocks. The monotonic one stands still while the machine is suspended.
#[derive(Clone, Copy)]
struct Moment(Monotonic, Timestamp);

pub(crate) struct Lease {
    number: u64,
    clock: Arc<dyn Clock + Send + Sync>,
    /// The start of the newest check that has found no successor.
    checked: Mutex<Option<Moment>>,
    renewed: Notify,
}

impl Lease {
    fn now(&self) -> Moment {
        Moment(self.clock.monotonic(), self.clock.timestamp())
    }

    fn checked(&self) -> MutexGuard<'_, Option<Moment>> {
        self.checked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether no successor can have served a client before this moment.
    fn covers(&self, Moment(monotonic, wall): Moment) -> bool {
        self.checked().is_some_and(|checked| {
            let elapsed_ms = monotonic.millis_since(checked.0);
            // A check that began later holds whatever the wall clock has done.
            elapsed_ms < 0 || elapsed_ms.max(wall.millis_since(checked.1)) < LEASE_MS
        })
    }

    /// Waits until the lease covers a request that has arrived by now. Its client has then not seen a
    /// successor before it sent the request. So checks that take longer than a lease only delay it.
    pub(crate) async fn wait(&self) {
        let arrival = self.now();
        loop {
            let renewed = self.renewed.notified();
            if self.covers(arrival) {
                return;
            }
            renewed.await;
        }
    }

    /// Renews the lease until there is a successor.
    pub(crate) async fn renew(&self, store: &Store) -> Error {
        let check = || async { (self.now(), check_successor(store, self.number).await) };
        let mut checks = FuturesUnordered::from_iter([check()]);
        let mut ticks = interval_at(Instant::now() + CHECK_INTERVAL, CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let ends = Throttle::default();
        let mut has_ended = false;
        loop {
            tokio::select! {
                biased;
                Some((start, result)) = checks.next() => match result {
                    Ok(()) => self.extend(start),
                    Err(Error::Fenced) => return Error::Fenced,
                    Err(error) => store.report(&error),
                },
                _ = ticks.tick() => if checks.len() < MAX_CHECKS {
                    checks.push(check());
                },
            }
            let is_valid = self.covers(self.now());
            if has_ended && is_valid {
                info!("the lease is renewed");
                has_ended = false;
            } else if !has_ended && !is_valid && ends.is_due() {
                warn!("the lease has ended: requests wait until the store responds");
                has_ended = true;
            }
        }
    }

    fn extend(&self, start: Moment) {
        let mut checked = self.checked();
        if checked.is_none_or(|it| it.0 <= start.0) {
            *checked = Some(start);
            self.renewed.notify_waiters();
        }
    }
}
