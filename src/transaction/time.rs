//! Deadlines: transaction timeouts, retries, write timeouts and the expiration of ids.

use alloc::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use alloc::vec::{self, Vec};
use core::cmp::Reverse;
use tracing::info;

use super::coordinator::{TransactionCoordinator, TransactionMetadata};
use super::decision::decide_abort;
use super::entry::TransactionState;
use super::request::{TransactionEnv, TransactionError};
use super::slots::Key;
use super::write::DeferredEvent;
use crate::codec::HEADER as BATCH_HEADER;
use crate::request_id::RequestId;
use crate::time::{Monotonic, Timestamp};

/// The time of a deadline that does not exist.
pub(super) const NEVER: Monotonic = Monotonic::from_millis(i64::MAX);

/// The maximum number of ids that one call checks for expiration.
const EXPIRATION_CHUNK: usize = 4_096;

/// The maximum number of bytes of a tombstone without its id: versions, lengths, offset,
/// attributes, and neither value nor headers.
const TOMBSTONE: usize = 28;

/// How long after a timeout the coordinator looks again for a producer id that it needs for the
/// abort, in milliseconds.
const PRODUCER_ID_MS: i64 = 1_000;

/// What is due.
#[derive(Clone, Copy, Debug)]
pub(super) enum Due {
    /// The open transaction of an id may have timed out: the id, and the time of its deadline.
    Timeout(u32, Monotonic),
    /// The rest of a transaction's end is tried again.
    Retry(Key),
    /// An appended write was not committed in time.
    Write(Key),
    /// The coordinator looks for unused ids.
    Expiry,
}

/// Deadlines, in the order in which they come.
#[derive(Clone, Debug)]
pub(super) struct Deadlines {
    /// Each is valid if its id still has this deadline.
    timeouts: BinaryHeap<Reverse<(Monotonic, u32)>>,
    /// How many of them may be stale.
    replaced: usize,
    pub(super) retries: BTreeSet<(Monotonic, Key)>,
    /// Appended writes, in the order of their deadlines. The first one is not committed.
    pub(super) writes: VecDeque<(Monotonic, Key)>,
    /// There is always one, once the coordinator is loaded.
    pub(super) expiry: Monotonic,
}

impl Deadlines {
    pub(super) const fn new() -> Self {
        Self {
            timeouts: BinaryHeap::new(),
            replaced: 0,
            retries: BTreeSet::new(),
            writes: VecDeque::new(),
            expiry: NEVER,
        }
    }

    fn next_timeout(&self) -> Option<(Monotonic, u32)> {
        self.timeouts.peek().map(|&Reverse(first)| first)
    }

    pub(super) fn next(&self) -> Option<Monotonic> {
        let timeout = self.next_timeout().map_or(NEVER, |(at, _)| at);
        let retry = self.retries.first().map_or(NEVER, |&(at, _)| at);
        let write = self.writes.front().map_or(NEVER, |&(at, _)| at);
        Some(timeout.min(retry).min(write).min(self.expiry)).filter(|&at| at != NEVER)
    }

    /// Takes the first deadline, if it has come.
    pub(super) fn take(&mut self, now: Monotonic) -> Option<Due> {
        let first = self.next().filter(|&at| at <= now)?;
        if let Some((at, id)) = self.next_timeout()
            && at == first
        {
            self.timeouts.pop();
            return Some(Due::Timeout(id, at));
        }
        if self.writes.front().is_some_and(|&(at, _)| at == first) {
            return self.writes.pop_front().map(|(_, write)| Due::Write(write));
        }
        let retry = self.take_retry(first).map(Due::Retry);
        retry.or_else(|| {
            self.expiry = NEVER;
            Some(Due::Expiry)
        })
    }

    /// Takes the first deadline for something to be tried again, if it has come.
    pub(super) fn take_retry(&mut self, now: Monotonic) -> Option<Key> {
        self.retries.first().filter(|&&(at, _)| at <= now)?;
        self.retries.pop_first().map(|(_, completion)| completion)
    }

    /// Sets the deadline of an id. `is_valid` returns whether an id still has a deadline that was
    /// set before.
    fn set_timeout(
        &mut self,
        at: Monotonic,
        id: u32,
        is_replacing: bool,
        is_valid: impl Fn(u32, Monotonic) -> bool,
    ) {
        self.replaced += usize::from(is_replacing);
        // A client that shortens its timeout again and again must not fill the memory.
        if self.replaced > self.timeouts.len() / 2 + 16 {
            self.timeouts.retain(|&Reverse((at, id))| is_valid(id, at));
            self.replaced = 0;
        }
        self.timeouts.push(Reverse((at, id)));
    }
}

/// Ids by the time of their last change, in steps of some minutes.
///
/// An id moves to its step when an expiration pass checks it, not whenever it is used. Until then it is in an
/// earlier one.
#[derive(Clone, Debug)]
pub(super) struct ExpirationOrder {
    /// A step has 2^`width` milliseconds.
    width: u32,
    steps: BTreeMap<i32, Vec<u32>>,
    /// The steps that the running pass still has to check.
    pending: VecDeque<(i32, vec::IntoIter<u32>)>,
}

impl ExpirationOrder {
    /// There are some 300 steps until an id expires.
    pub(super) fn new(expiration_ms: i64) -> Self {
        // Steps of four seconds are the shortest whose indexes have 32 bits.
        let width = (expiration_ms / 256).max(1).ilog2().max(12);
        Self { width, steps: BTreeMap::new(), pending: VecDeque::new() }
    }

    fn step(&self, time: Timestamp) -> i32 {
        let step = time.as_millis() >> self.width;
        i32::try_from(step).unwrap_or(if step < 0 { i32::MIN } else { i32::MAX })
    }

    /// Puts an id into the step of its last change. Its entry in any other step is stale.
    pub(super) fn put(&mut self, id: u32, metadata: &mut TransactionMetadata) {
        metadata.used = self.step(metadata.entry.values.updated);
        self.steps.entry(metadata.used).or_default().push(id);
    }

    /// The clock went back between two changes of an id, which may be in too late a step now.
    pub(super) fn moved_back(&mut self, id: u32, metadata: &mut TransactionMetadata) {
        if self.step(metadata.entry.values.updated) < metadata.used {
            self.put(id, metadata);
        }
    }

    /// Starts a pass over all steps up to that of `time`, unless one is running.
    fn start_expiration(&mut self, time: Timestamp) {
        let last = self.step(time);
        if self.pending.is_empty() {
            while let Some(first) = self.steps.first_entry().filter(|first| *first.key() <= last) {
                let (step, ids) = first.remove_entry();
                self.pending.push_back((step, ids.into_iter()));
            }
        }
    }

    /// The next id of the pass, with the step in which it was.
    fn next_to_check(&mut self) -> Option<(i32, u32)> {
        loop {
            let (step, ids) = self.pending.front_mut()?;
            if let Some(id) = ids.next() {
                return Some((*step, id));
            }
            self.pending.pop_front();
        }
    }
}

impl TransactionCoordinator {
    /// Aborts an open transaction whose id has no pending change. `request` is the
    /// `InitProducerId` that causes it; without one the transaction has timed out.
    pub(super) fn abort(
        &mut self,
        id: u32,
        request: Option<RequestId>,
        env: &mut TransactionEnv<'_>,
    ) -> Result<(), TransactionError> {
        let Some(metadata) = self.ids.get_mut(id) else { return Ok(()) };
        let change = decide_abort(&metadata.entry, metadata.has_failed_fence, env)?;
        let values = &mut metadata.entry.values;
        info!(
            transactional_id = &*metadata.id,
            producer_id = values.producer_id,
            producer_epoch = values.producer_epoch,
            reason = if request.is_some() { "producer initialized again" } else { "timeout" },
            "aborting transaction and fencing its producer"
        );
        if !env.transaction_version.raises_epoch() {
            // The producer is fenced from now on, even if the write fails.
            values.producer_epoch = change.values.producer_epoch;
            values.last_producer_epoch = change.values.last_producer_epoch;
        }
        self.write(id, change, DeferredEvent::Aborted, request, env);
        Ok(())
    }

    /// Sets the deadline at which an open transaction times out, but not before `earliest`.
    pub(super) fn schedule_timeout(
        &mut self,
        id: u32,
        earliest: Monotonic,
        env: &TransactionEnv<'_>,
    ) {
        let Some(metadata) = self.ids.get_mut(id) else { return };
        let Some(limit) = metadata.entry.values.times_out() else { return };
        let due = env.now.saturating_add(limit.millis_since(env.time)).max(earliest);
        // An earlier deadline stays. When it comes, it sets this one.
        if due < metadata.timeout {
            let is_replacing = core::mem::replace(&mut metadata.timeout, due) != NEVER;
            let ids = &self.ids;
            let is_valid = |id, at| ids.get(id).is_some_and(|metadata| metadata.timeout == at);
            self.deadlines.set_timeout(due, id, is_replacing, is_valid);
        }
    }

    /// Aborts a transaction if it has timed out. While the id has a pending change nothing happens:
    /// a transaction that is open afterwards gets a new deadline.
    pub(super) fn abort_if_timed_out(&mut self, id: u32, env: &mut TransactionEnv<'_>) {
        let Some(metadata) = self.ids.get_mut(id) else { return };
        metadata.timeout = NEVER;
        if metadata.pending.is_some() {
            return;
        }
        match metadata.entry.values.times_out() {
            Some(limit) if limit <= env.time => match self.abort(id, None, env) {
                Ok(()) => self.counters.timed_out += 1,
                // The client would have no producer id to continue with.
                Err(_) => self.schedule_timeout(id, env.now.saturating_add(PRODUCER_ID_MS), env),
            },
            _ => self.schedule_timeout(id, env.now, env),
        }
    }

    /// Writes tombstones for the next chunk of unused ids. Returns whether the pass is finished.
    pub(super) fn expire(&mut self, env: &TransactionEnv<'_>) -> bool {
        let limit = env.time.saturating_add(self.config.expiration_ms.saturating_neg());
        let (mut expired, mut bytes) = (Vec::new(), BATCH_HEADER);
        self.used.start_expiration(limit);
        for _ in 0..EXPIRATION_CHUNK {
            let Some((step, id)) = self.used.next_to_check() else { break };
            let Some(metadata) = self.ids.get_mut(id).filter(|it| it.used == step) else {
                continue;
            };
            // It stays in the order until its tombstone is committed.
            self.used.put(id, metadata);
            let values = &metadata.entry.values;
            if values.updated > limit || metadata.pending.is_some() || !values.state.may_expire() {
                continue;
            }
            metadata.pending = Some(TransactionState::Dead);
            let size = metadata.id.len() + TOMBSTONE;
            if bytes + size > self.config.batch_max_bytes && !expired.is_empty() {
                self.write_tombstones(core::mem::take(&mut expired), env);
                bytes = BATCH_HEADER;
            }
            bytes += size;
            expired.push(id);
        }
        if !expired.is_empty() {
            self.write_tombstones(expired, env);
        }
        self.used.pending.is_empty()
    }
}
