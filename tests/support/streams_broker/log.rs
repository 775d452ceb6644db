//! The log of a coordinator shard, and the latest and the committed state of its groups. A deferred
//! event is an operation that waits for a commit, like Kafka's `DeferredEvent`.

use super::group::{Group, Shard, ShardStates};
use super::{Deferred, RequestId, WrittenEpochs};
use kafka_coordination::{ErrorCode, Monotonic};
use std::collections::{BTreeMap, VecDeque};

/// The commit timeout of a write.
const COMMIT_TIMEOUT_MS: i64 = 5_000;

type Changes = Vec<(String, Option<Group>)>;

#[derive(Clone, Debug)]
struct DeferredEntry {
    deferred: Deferred,
    /// The number of batches that must be committed before the deferred event completes.
    required_batches: usize,
    deferred_at: Monotonic,
}

#[derive(Clone, Debug)]
pub(crate) struct Log {
    pub(crate) latest: Shard,
    pub(crate) committed: Shard,
    /// Batches that are not committed.
    uncommitted: VecDeque<Changes>,
    committed_batches: usize,
    deferred_events: Vec<DeferredEntry>,
    /// Whether appends are committed immediately.
    pub(crate) commits_at_once: bool,
    /// The errors of the next appends.
    pub(crate) errors: VecDeque<ErrorCode>,
    /// Whether non-atomic writes are split into two batches, so that they can fail partway.
    pub(crate) splits_writes: bool,
    /// The group ids of each `DeleteGroups` request.
    pub(crate) delete_groups_requests: BTreeMap<RequestId, Vec<String>>,
}

impl Log {
    pub(crate) fn new(shard: Shard) -> Self {
        Self {
            latest: shard.clone(),
            committed: shard,
            uncommitted: VecDeque::new(),
            committed_batches: 0,
            deferred_events: Vec::new(),
            commits_at_once: true,
            errors: VecDeque::new(),
            splits_writes: false,
            delete_groups_requests: BTreeMap::new(),
        }
    }

    pub(crate) fn groups(&self) -> ShardStates {
        ShardStates { latest: self.latest.clone(), committed: self.committed.clone() }
    }

    pub(crate) fn next_error(&mut self) -> ErrorCode {
        self.errors.pop_front().unwrap_or(ErrorCode::None)
    }

    /// Returns the streams group records that a batch with these changes contains.
    pub(crate) fn records(&self, changes: &Changes) -> BTreeMap<String, WrittenEpochs> {
        let records = changes.iter().filter_map(|(group_id, group)| {
            let was_streams = self.latest.streams(group_id).is_some();
            match group {
                Some(group) if group.is_streams() => {
                    let (stored, failed) = group.description_epochs.to_record();
                    Some((group_id.clone(), Some((group.epoch, stored, failed))))
                }
                _ => was_streams.then(|| (group_id.clone(), None)),
            }
        });
        records.collect()
    }

    /// Appends a batch. Returns the deferred events that complete immediately.
    pub(crate) fn append(
        &mut self,
        changes: Changes,
        deferred: Deferred,
        now: Monotonic,
    ) -> Vec<Deferred> {
        self.latest.apply(changes.clone());
        self.uncommitted.push_back(changes);
        let required_batches = self.committed_batches + self.uncommitted.len();
        self.deferred_events.push(DeferredEntry { deferred, required_batches, deferred_at: now });
        if self.commits_at_once { self.commit() } else { Vec::new() }
    }

    /// Appends a batch without a deferred event.
    pub(crate) fn append_without_event(&mut self, changes: Changes) {
        self.latest.apply(changes.clone());
        self.uncommitted.push_back(changes);
        if self.commits_at_once {
            self.commit_one();
        }
    }

    /// Defers an event until all appended batches are committed. Returns the event if no batch is
    /// uncommitted.
    pub(crate) fn await_commit(&mut self, deferred: Deferred, now: Monotonic) -> Option<Deferred> {
        if self.uncommitted.is_empty() {
            return Some(deferred);
        }
        let required_batches = self.committed_batches + self.uncommitted.len();
        self.deferred_events.push(DeferredEntry { deferred, required_batches, deferred_at: now });
        None
    }

    /// Commits all batches. Returns the deferred events that complete.
    pub(crate) fn commit(&mut self) -> Vec<Deferred> {
        while !self.uncommitted.is_empty() {
            self.commit_one();
        }
        self.take_ready()
    }

    /// Commits the oldest batch.
    pub(crate) fn commit_one(&mut self) {
        if let Some(changes) = self.uncommitted.pop_front() {
            self.committed.apply(changes);
            self.committed_batches += 1;
        }
    }

    /// Takes the deferred events whose batches are committed.
    pub(crate) fn take_ready(&mut self) -> Vec<Deferred> {
        let committed = self.committed_batches;
        self.deferred_events
            .extract_if(.., |it| it.required_batches <= committed)
            .map(|it| it.deferred)
            .collect()
    }

    /// Takes the deferred events that have timed out.
    pub(crate) fn take_timed_out(&mut self, now: Monotonic) -> Vec<Deferred> {
        let is_overdue =
            |it: &mut DeferredEntry| now.millis_since(it.deferred_at) > COMMIT_TIMEOUT_MS;
        self.deferred_events.extract_if(.., is_overdue).map(|it| it.deferred).collect()
    }

    /// Takes all deferred events.
    pub(crate) fn take_deferred(&mut self) -> Vec<Deferred> {
        std::mem::take(&mut self.deferred_events).into_iter().map(|it| it.deferred).collect()
    }

    /// Discards the uncommitted batches.
    pub(crate) fn discard_uncommitted(&mut self) {
        self.uncommitted.clear();
        self.latest = self.committed.clone();
    }
}
