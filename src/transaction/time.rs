//! What is due when: transactions that are open for too long, and ids that are no longer used.

use alloc::collections::{BTreeMap, BTreeSet, BinaryHeap};
use alloc::vec::Vec;
use core::cmp::Reverse;

use super::coordinator::{TransactionCoordinator, TransactionMetadata};
use super::decision::decide_abort;
use super::effect::DeferredEvent;
use super::entry::TransactionState;
use super::request::{TransactionEnv, TransactionError};
use super::slots::Key;
use crate::request_id::RequestId;
use crate::time::{Monotonic, Timestamp};

/// The time of a deadline that does not exist.
pub(super) const NEVER: Monotonic = Monotonic::from_millis(i64::MAX);

/// The bytes of a batch before its first record.
const BATCH_HEADER: usize = 61;

/// The most bytes of a tombstone without its id: versions, lengths, offset, attributes, and neither value nor headers.
const TOMBSTONE: usize = 28;

/// How long after a time-out the coordinator looks again for a producer id that it needs for the abort, in milliseconds.
const PRODUCER_ID_MS: i64 = 1_000;

/// What is due.
#[derive(Clone, Copy, Debug)]
pub(super) enum Due {
    /// The open transaction of an id may have timed out: the id, and the time of its deadline.
    Timeout(u32, Monotonic),
    /// The rest of a transaction's end is tried again.
    Retry(Key),
    /// The coordinator looks for unused ids.
    Expiry,
}

/// Deadlines, in the order in which they come.
#[derive(Clone, Debug)]
pub(super) struct Deadlines {
    /// Each counts if its id still has this deadline.
    timeouts: BinaryHeap<Reverse<(Monotonic, u32)>>,
    /// How many of them may not count any more.
    replaced: usize,
    pub(super) retries: BTreeSet<(Monotonic, Key)>,
    /// There is always one, once the coordinator is loaded.
    pub(super) expiry: Monotonic,
}

impl Deadlines {
    pub(super) const fn new() -> Self {
        Self { timeouts: BinaryHeap::new(), replaced: 0, retries: BTreeSet::new(), expiry: NEVER }
    }

    fn next_timeout(&self) -> Option<(Monotonic, u32)> {
        self.timeouts.peek().map(|&Reverse(first)| first)
    }

    pub(super) fn next(&self) -> Option<Monotonic> {
        let timeout = self.next_timeout().map_or(NEVER, |(at, _)| at);
        let retry = self.retries.first().map_or(NEVER, |&(at, _)| at);
        Some(timeout.min(retry).min(self.expiry)).filter(|&at| at != NEVER)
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

    /// Sets the deadline of an id. `counts` says whether an id still has a deadline that was set before.
    fn set_timeout(
        &mut self,
        at: Monotonic,
        id: u32,
        is_replacing: bool,
        counts: impl Fn(u32, Monotonic) -> bool,
    ) {
        self.replaced += usize::from(is_replacing);
        // A client that shortens its time-out again and again must not fill the memory.
        if self.replaced > self.timeouts.len() / 2 + 16 {
            self.timeouts.retain(|&Reverse((at, id))| counts(id, at));
            self.replaced = 0;
        }
        self.timeouts.push(Reverse((at, id)));
    }
}

/// Ids by the time of their last change, in steps of some minutes.
///
/// An id moves to its step when the expiry looks at it, not whenever it is used. Until then it stands in an earlier one.
#[derive(Clone, Debug)]
pub(super) struct ExpirationOrder {
    /// A step has 2^`width` milliseconds.
    width: u32,
    steps: BTreeMap<i32, Vec<u32>>,
}

impl ExpirationOrder {
    /// There are some 300 steps until an id expires.
    pub(super) fn new(expiration_ms: i64) -> Self {
        // Steps of four seconds are the shortest whose numbers have 32 bits.
        let width = (expiration_ms / 256).max(1).ilog2().max(12);
        Self { width, steps: BTreeMap::new() }
    }

    fn step(&self, time: Timestamp) -> i32 {
        let step = time.as_millis() >> self.width;
        i32::try_from(step).unwrap_or(if step < 0 { i32::MIN } else { i32::MAX })
    }

    /// Puts an id where it belongs. The place that it had does not count any more.
    pub(super) fn put(&mut self, id: u32, metadata: &mut TransactionMetadata) {
        metadata.used = self.step(metadata.entry.values.updated);
        self.steps.entry(metadata.used).or_default().push(id);
    }

    /// The clock went back between two changes of an id, which may stand too far behind now.
    pub(super) fn moved_back(&mut self, id: u32, metadata: &mut TransactionMetadata) {
        if self.step(metadata.entry.values.updated) < metadata.used {
            self.put(id, metadata);
        }
    }

    /// Takes out all steps up to that of `time`.
    fn take_until(&mut self, time: Timestamp) -> BTreeMap<i32, Vec<u32>> {
        let last = self.step(time);
        if self.steps.first_key_value().is_none_or(|(&first, _)| first > last) {
            return BTreeMap::new();
        }
        let later = last.checked_add(1).map(|next| self.steps.split_off(&next));
        core::mem::replace(&mut self.steps, later.unwrap_or_default())
    }
}

impl TransactionCoordinator {
    /// Aborts an open transaction whose id has no pending change.
    pub(super) fn abort(
        &mut self,
        id: u32,
        request: Option<RequestId>,
        env: &mut TransactionEnv<'_>,
    ) -> Result<(), TransactionError> {
        let Some(metadata) = self.ids.get_mut(id) else { return Ok(()) };
        let change = decide_abort(&metadata.entry, metadata.has_failed_fence, env)?;
        if !env.transaction_version.raises_epoch() {
            // The producer is fenced from now on, even if the write fails.
            metadata.entry.values.producer_epoch = change.values.producer_epoch;
            metadata.entry.values.last_producer_epoch = change.values.last_producer_epoch;
        }
        self.write(id, change, DeferredEvent::Aborted(request), env);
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
            let counts = |id, at| ids.get(id).is_some_and(|metadata| metadata.timeout == at);
            self.deadlines.set_timeout(due, id, is_replacing, counts);
        }
    }

    /// Aborts a transaction if it has timed out. While the id has a pending change nothing happens: a transaction that is open
    /// afterwards gets a new deadline.
    pub(super) fn timeout(&mut self, id: u32, env: &mut TransactionEnv<'_>) {
        let Some(metadata) = self.ids.get_mut(id) else { return };
        metadata.timeout = NEVER;
        if metadata.pending.is_some() {
            return;
        }
        match metadata.entry.values.times_out() {
            Some(limit) if limit <= env.time => match self.abort(id, None, env) {
                Ok(()) => self.counters.timed_out += 1,
                // The client would have no producer id to go on with.
                Err(_) => self.schedule_timeout(id, env.now.saturating_add(PRODUCER_ID_MS), env),
            },
            _ => self.schedule_timeout(id, env.now, env),
        }
    }

    /// Writes tombstones for unused ids.
    pub(super) fn expire(&mut self, env: &TransactionEnv<'_>) {
        let limit = env.time.saturating_add(self.config.expiration_ms.saturating_neg());
        let (mut expired, mut bytes) = (Vec::new(), BATCH_HEADER);
        for (step, ids) in self.used.take_until(limit) {
            for id in ids {
                let Some(metadata) = self.ids.get_mut(id).filter(|metadata| metadata.used == step)
                else {
                    continue;
                };
                // Until its tombstone is written it stays where it belongs.
                self.used.put(id, metadata);
                let values = &metadata.entry.values;
                if values.updated > limit
                    || metadata.pending.is_some()
                    || !values.state.may_expire()
                {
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
        }
        if !expired.is_empty() {
            self.write_tombstones(expired, env);
        }
    }

    /// The tombstones of these ids are in the log, or the log refused them. In that case the next round tries again.
    pub(super) fn tombstones_written(&mut self, ids: &[u32], is_written: bool) {
        for &id in ids {
            if is_written {
                self.counters.expired += 1;
                self.ids.remove(id);
            } else if let Some(metadata) = self.ids.get_mut(id) {
                metadata.pending = None;
            }
        }
    }
}
