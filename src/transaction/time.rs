//! Deadlines: transaction timeouts, retries, write timeouts and transactional id expiration.

use alloc::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use alloc::vec::{self, Vec};
use core::cmp::Reverse;

use super::coordinator::{TransactionCoordinator, TransactionMetadata};
use super::decision::decide_abort;
use super::entry::TransactionState;
use super::generational_slab::Key;
use super::request::{TransactionEnv, TransactionError};
use super::write::DeferredEvent;
use crate::codec::BATCH_HEADER_SIZE;
use crate::events::info;
use crate::request_id::RequestId;
use crate::time::{Monotonic, Timestamp};

/// The sentinel for no deadline.
pub(super) const NO_DEADLINE: Monotonic = Monotonic::from_millis(i64::MAX);

/// The maximum number of transactional ids that one call checks for expiration.
const MAX_EXPIRATION_CHECKS_PER_CALL: usize = 4_096;

/// The maximum size of a tombstone, excluding its transactional id: versions, lengths, offset and
/// attributes. It has neither value nor headers.
const TOMBSTONE_OVERHEAD: usize = 28;

/// The retry backoff, in milliseconds, when the abort of a timed-out transaction needs a new
/// producer id and none is available.
const PRODUCER_ID_BACKOFF_MS: i64 = 1_000;

/// An expired timer.
#[derive(Clone, Copy, Debug)]
pub(super) enum Timer {
    /// An open transaction may have timed out. Contains the index of its transactional id in
    /// `metadata_cache`, and the deadline.
    TransactionTimeout(u32, Monotonic),
    /// The backoff before a retry of markers, or of a `CompleteCommit` or `CompleteAbort` record,
    /// has elapsed.
    CompletionRetry(Key),
    /// An appended write was not committed in time.
    WriteTimeout(Key),
    /// The next check for expired transactional ids.
    ExpirationCheck,
}

/// The coordinator's timers, ordered by deadline.
#[derive(Clone, Debug)]
pub(super) struct Deadlines {
    /// Transaction timeouts. An entry is valid if its transactional id still has this deadline.
    timeouts: BinaryHeap<Reverse<(Monotonic, u32)>>,
    /// How many entries of `timeouts` may be stale.
    stale_count: usize,
    pub(super) retries: BTreeSet<(Monotonic, Key)>,
    /// The timeouts of appended writes, ordered by deadline. The first entry's write is still
    /// pending; later entries may be stale.
    pub(super) writes: VecDeque<(Monotonic, Key)>,
    /// The next expiration check. Always set once the coordinator is loaded.
    pub(super) expiration_check: Monotonic,
}

impl Deadlines {
    pub(super) const fn new() -> Self {
        Self {
            timeouts: BinaryHeap::new(),
            stale_count: 0,
            retries: BTreeSet::new(),
            writes: VecDeque::new(),
            expiration_check: NO_DEADLINE,
        }
    }

    fn next_timeout(&self) -> Option<(Monotonic, u32)> {
        self.timeouts.peek().map(|&Reverse(first)| first)
    }

    pub(super) fn next(&self) -> Option<Monotonic> {
        let timeout = self.next_timeout().map_or(NO_DEADLINE, |(at, _)| at);
        let retry = self.retries.first().map_or(NO_DEADLINE, |&(at, _)| at);
        let write = self.writes.front().map_or(NO_DEADLINE, |&(at, _)| at);
        Some(timeout.min(retry).min(write).min(self.expiration_check))
            .filter(|&at| at != NO_DEADLINE)
    }

    /// Removes and returns the earliest timer, if it has expired.
    pub(super) fn pop_expired(&mut self, now: Monotonic) -> Option<Timer> {
        let first = self.next().filter(|&at| at <= now)?;
        if let Some((at, id_index)) = self.next_timeout()
            && at == first
        {
            self.timeouts.pop();
            return Some(Timer::TransactionTimeout(id_index, at));
        }
        if self.writes.front().is_some_and(|&(at, _)| at == first) {
            return self.writes.pop_front().map(|(_, write)| Timer::WriteTimeout(write));
        }
        let retry = self.pop_expired_retry(first).map(Timer::CompletionRetry);
        retry.or_else(|| {
            self.expiration_check = NO_DEADLINE;
            Some(Timer::ExpirationCheck)
        })
    }

    /// Removes and returns the earliest retry, if its backoff has elapsed.
    pub(super) fn pop_expired_retry(&mut self, now: Monotonic) -> Option<Key> {
        self.retries.first().filter(|&&(at, _)| at <= now)?;
        self.retries.pop_first().map(|(_, completion)| completion)
    }

    /// Sets the timeout deadline of a transactional id. `is_valid` returns whether an existing heap
    /// entry is still the deadline of its transactional id.
    fn set_timeout(
        &mut self,
        at: Monotonic,
        id_index: u32,
        is_replacing: bool,
        is_valid: impl Fn(u32, Monotonic) -> bool,
    ) {
        self.stale_count += usize::from(is_replacing);
        // A client that repeatedly shortens its timeout must not grow the heap without bound.
        if self.stale_count > self.timeouts.len() / 2 + 16 {
            self.timeouts.retain(|&Reverse((at, id_index))| is_valid(id_index, at));
            self.stale_count = 0;
        }
        self.timeouts.push(Reverse((at, id_index)));
    }
}

/// Transactional ids by the time of their last update, in buckets of fixed width.
///
/// A transactional id moves to the bucket of its last update only when an expiration pass checks
/// it, not on each update. So its bucket may be older than its last update.
#[derive(Clone, Debug)]
pub(super) struct ExpirationOrder {
    /// A bucket spans 2^`width_log2` milliseconds.
    width_log2: u32,
    buckets: BTreeMap<i32, Vec<u32>>,
    /// The buckets that the running pass still has to check.
    unchecked_buckets: VecDeque<(i32, vec::IntoIter<u32>)>,
}

impl ExpirationOrder {
    /// Chooses the bucket width so that the expiration time spans at most 512 buckets.
    pub(super) fn new(expiration_ms: i64) -> Self {
        // Four seconds is the shortest width at which bucket indexes fit into 32 bits.
        let width_log2 = (expiration_ms / 256).max(1).ilog2().max(12);
        Self { width_log2, buckets: BTreeMap::new(), unchecked_buckets: VecDeque::new() }
    }

    fn bucket(&self, time: Timestamp) -> i32 {
        let bucket = time.as_millis() >> self.width_log2;
        i32::try_from(bucket).unwrap_or(if bucket < 0 { i32::MIN } else { i32::MAX })
    }

    /// Puts a transactional id into the bucket of its last update. Its entries in other buckets
    /// become stale.
    pub(super) fn insert(&mut self, id_index: u32, metadata: &mut TransactionMetadata) {
        metadata.expiration_bucket = self.bucket(metadata.entry.values.updated);
        self.buckets.entry(metadata.expiration_bucket).or_default().push(id_index);
    }

    /// Moves a transactional id to an earlier bucket if the clock went back between two of its
    /// updates.
    pub(super) fn move_to_earlier_bucket(
        &mut self,
        id_index: u32,
        metadata: &mut TransactionMetadata,
    ) {
        if self.bucket(metadata.entry.values.updated) < metadata.expiration_bucket {
            self.insert(id_index, metadata);
        }
    }

    /// Starts a pass over all buckets up to the bucket of `time`, unless a pass is running.
    fn start_pass(&mut self, time: Timestamp) {
        let last = self.bucket(time);
        if self.unchecked_buckets.is_empty() {
            while let Some(first) = self.buckets.first_entry().filter(|first| *first.key() <= last)
            {
                let (bucket, id_indexes) = first.remove_entry();
                self.unchecked_buckets.push_back((bucket, id_indexes.into_iter()));
            }
        }
    }

    /// Returns the next transactional id of the expiration pass, with the bucket that it was in.
    fn next_to_check(&mut self) -> Option<(i32, u32)> {
        loop {
            let (bucket, id_indexes) = self.unchecked_buckets.front_mut()?;
            if let Some(id_index) = id_indexes.next() {
                return Some((*bucket, id_index));
            }
            self.unchecked_buckets.pop_front();
        }
    }
}

impl TransactionCoordinator {
    /// Aborts an open transaction. Its transactional id must have no pending state transition.
    /// `request` is the `InitProducerId` that causes the abort, or `None` if the transaction has
    /// timed out.
    pub(super) fn abort(
        &mut self,
        id_index: u32,
        request: Option<RequestId>,
        env: &mut TransactionEnv<'_>,
    ) -> Result<(), TransactionError> {
        let Some(metadata) = self.metadata_cache.get_mut(id_index) else { return Ok(()) };
        let change = decide_abort(&metadata.entry, metadata.has_failed_epoch_fence, env)?;
        let values = &mut metadata.entry.values;
        info!(
            transactional_id = &*metadata.transactional_id,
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
        self.write(id_index, change, DeferredEvent::CoordinatorAbort, request, env);
        Ok(())
    }

    /// Sets the deadline at which an open transaction times out, but not before `earliest`.
    pub(super) fn schedule_timeout(
        &mut self,
        id_index: u32,
        earliest: Monotonic,
        env: &TransactionEnv<'_>,
    ) {
        let Some(metadata) = self.metadata_cache.get_mut(id_index) else { return };
        let Some(timeout_at) = metadata.entry.values.timeout_at() else { return };
        let deadline = env.now.saturating_add(timeout_at.millis_since(env.time)).max(earliest);
        // An earlier deadline is kept. When that deadline expires, the timeout is rescheduled.
        if deadline < metadata.timeout_deadline {
            let is_replacing =
                core::mem::replace(&mut metadata.timeout_deadline, deadline) != NO_DEADLINE;
            let metadata_cache = &self.metadata_cache;
            let is_valid = |id_index, at| {
                metadata_cache.get(id_index).is_some_and(|metadata| metadata.timeout_deadline == at)
            };
            self.deadlines.set_timeout(deadline, id_index, is_replacing, is_valid);
        }
    }

    /// Aborts a transaction if it has timed out. Does nothing while the transactional id has a
    /// pending state transition: if the transaction is still open after the pending write, it gets
    /// a new deadline then.
    pub(super) fn abort_if_timed_out(&mut self, id_index: u32, env: &mut TransactionEnv<'_>) {
        let Some(metadata) = self.metadata_cache.get_mut(id_index) else { return };
        metadata.timeout_deadline = NO_DEADLINE;
        if metadata.pending_state.is_some() {
            return;
        }
        match metadata.entry.values.timeout_at() {
            Some(timeout_at) if timeout_at <= env.time => match self.abort(id_index, None, env) {
                Ok(()) => self.counters.timed_out += 1,
                // The epoch is exhausted, and no new producer id is available yet.
                Err(_) => {
                    self.schedule_timeout(
                        id_index,
                        env.now.saturating_add(PRODUCER_ID_BACKOFF_MS),
                        env,
                    );
                }
            },
            _ => self.schedule_timeout(id_index, env.now, env),
        }
    }

    /// Writes tombstones for the next chunk of expired transactional ids. Returns whether the
    /// expiration pass is finished.
    pub(super) fn expire_transactional_ids(&mut self, env: &TransactionEnv<'_>) -> bool {
        let cutoff = env.time.saturating_add(self.config.expiration_ms.saturating_neg());
        let (mut expired, mut bytes) = (Vec::new(), BATCH_HEADER_SIZE);
        self.expiration_order.start_pass(cutoff);
        for _ in 0..MAX_EXPIRATION_CHECKS_PER_CALL {
            let Some((bucket, id_index)) = self.expiration_order.next_to_check() else { break };
            let Some(metadata) =
                self.metadata_cache.get_mut(id_index).filter(|it| it.expiration_bucket == bucket)
            else {
                continue;
            };
            // The transactional id stays in a bucket until its tombstone is committed.
            self.expiration_order.insert(id_index, metadata);
            let values = &metadata.entry.values;
            if values.updated > cutoff
                || metadata.pending_state.is_some()
                || !values.state.may_expire()
            {
                continue;
            }
            metadata.pending_state = Some(TransactionState::Dead);
            let size = metadata.transactional_id.len() + TOMBSTONE_OVERHEAD;
            if bytes + size > self.config.batch_max_bytes && !expired.is_empty() {
                self.write_tombstones(core::mem::take(&mut expired), env);
                bytes = BATCH_HEADER_SIZE;
            }
            bytes += size;
            expired.push(id_index);
        }
        if !expired.is_empty() {
            self.write_tombstones(expired, env);
        }
        self.expiration_order.unchecked_buckets.is_empty()
    }
}
