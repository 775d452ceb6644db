//! Completing a prepared transaction: sending its markers, and retries.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::coordinator::TransactionCoordinator;
use super::decision::decide_completion;
use super::effect::{MarkId, MarkOutcome, TransactionEffect, TransactionMarker};
use super::entry::{TransactionState, find_partition, sort_partitions};
use super::generational_slab::Key;
use super::request::TransactionEnv;
use super::write::DeferredEvent;
use crate::error_code::ErrorCode;
use crate::events::{debug, warn};
use crate::time::Timestamp;
use crate::topic::TopicPartition;

/// The initial retry backoff, in milliseconds. The backoff doubles each time.
const INITIAL_BACKOFF_MS: i64 = 50;

/// The maximum retry backoff, in milliseconds.
const MAX_BACKOFF_MS: i64 = 1_000;

/// The number of marker retries without a backoff, per partition of the transaction.
const IMMEDIATE_RETRIES_PER_PARTITION: usize = 16;

/// A transaction in `PrepareCommit` or `PrepareAbort` that is being completed.
#[derive(Clone, Debug)]
pub(super) struct PendingCompletion {
    /// The index of the transactional id in `metadata_cache`.
    id_index: u32,
    /// When the `PrepareCommit` or `PrepareAbort` record was committed. The completion record
    /// (`CompleteCommit` or `CompleteAbort`) gets this timestamp.
    prepare_time: Timestamp,
    acked_markers: AckedMarkers,
    /// Partitions whose marker is sent again after the backoff.
    delayed_markers: Vec<TopicPartition>,
    immediate_retries_left: usize,
    /// The write of the completion record failed. It is retried after the backoff.
    has_failed_write: bool,
    is_backing_off: bool,
    backoff_ms: i64,
    step: CompletionStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CompletionStep {
    /// Some partitions have not acknowledged their marker yet.
    SendingMarkers,
    /// The completion record is being written.
    WritingRecord,
    /// A coordinator with a higher epoch has taken over, and completes the transaction.
    Fenced,
}

/// The indexes of partitions whose marker is written, but which are still in `entry.partitions`.
///
/// Removing each partition from a long list immediately would be quadratic in the partition count.
#[derive(Clone, Debug, Default)]
struct AckedMarkers(BTreeSet<usize>);

impl AckedMarkers {
    /// In lists up to this length, an acknowledged partition is removed immediately.
    const EAGER_REMOVAL_MAX: usize = 256;
    /// A longer list is pruned once 1 in `PRUNE_RATIO` of its partitions is acknowledged.
    const PRUNE_RATIO: usize = 32;

    /// The index of a partition that still lacks its marker.
    fn find_unacked(&self, list: &[TopicPartition], topic: &str, partition: i32) -> Option<usize> {
        find_partition(list, topic, partition).ok().filter(|index| !self.0.contains(index))
    }

    /// Records that a partition's marker is written. `list` is empty once all markers are written.
    /// Amortized O(log partitions).
    fn insert(&mut self, list: &mut Vec<TopicPartition>, index: usize) {
        if list.len() <= Self::EAGER_REMOVAL_MAX {
            list.remove(index);
            return;
        }
        self.0.insert(index);
        if self.0.len() * Self::PRUNE_RATIO >= list.len() {
            let mut acked_markers = core::mem::take(&mut self.0).into_iter().peekable();
            let mut indexes = 0..;
            list.retain(|_| {
                indexes.next().and_then(|index| acked_markers.next_if_eq(&index)).is_none()
            });
        }
    }
}

/// What to do about the result of a marker.
enum MarkerAction {
    Done,
    /// The error is retriable: send the marker again, to the current leader.
    Retry,
    /// The error is unexpected: send the marker again after a backoff.
    RetryAfterBackoff,
    Fenced,
}

const fn marker_action(outcome: MarkOutcome) -> MarkerAction {
    use ErrorCode::{
        KafkaStorageError, NotEnoughReplicas, NotEnoughReplicasAfterAppend, NotLeaderOrFollower,
        RequestTimedOut, TransactionCoordinatorFenced, UnknownTopicOrPartition,
        UnsupportedForMessageFormat, UnsupportedVersion,
    };
    match outcome {
        MarkOutcome::Deleted
        | MarkOutcome::Answered(
            ErrorCode::None | UnsupportedForMessageFormat | UnsupportedVersion,
        ) => MarkerAction::Done,
        MarkOutcome::Lost
        | MarkOutcome::Answered(
            UnknownTopicOrPartition
            | NotLeaderOrFollower
            | NotEnoughReplicas
            | NotEnoughReplicasAfterAppend
            | RequestTimedOut
            | KafkaStorageError,
        ) => MarkerAction::Retry,
        MarkOutcome::Answered(TransactionCoordinatorFenced) => MarkerAction::Fenced,
        MarkOutcome::Answered(_) => MarkerAction::RetryAfterBackoff,
    }
}

impl TransactionCoordinator {
    /// Starts sending the markers, once the `PrepareCommit` or `PrepareAbort` record is committed.
    pub(super) fn start_completion(&mut self, id_index: u32, env: &TransactionEnv<'_>) {
        let Some(metadata) = self.metadata_cache.get_mut(id_index) else { return };
        metadata.has_failed_epoch_fence = false;
        metadata.pending_state = Some(decide_completion(&metadata.entry, env.time).values.state);
        let partitions = metadata.entry.partitions.len();
        let state = metadata.entry.values.state;
        debug!(transactional_id = &*metadata.transactional_id, %state, partitions, "writing markers");
        let issuer = self.issuer(Some(id_index), env.now);
        let completion = self.completions.insert(
            issuer,
            PendingCompletion {
                id_index,
                prepare_time: env.time,
                acked_markers: AckedMarkers::default(),
                delayed_markers: Vec::new(),
                immediate_retries_left: partitions.saturating_mul(IMMEDIATE_RETRIES_PER_PARTITION),
                has_failed_write: false,
                is_backing_off: false,
                backoff_ms: INITIAL_BACKOFF_MS,
                step: CompletionStep::SendingMarkers,
            },
        );
        if partitions == 0 {
            self.on_all_markers_written(completion, env);
        } else {
            self.send_markers(completion, None);
        }
    }

    /// Asks the host to write a marker (`TransactionEffect::Mark`) to each of `partitions`, or to
    /// all of the entry's partitions.
    fn send_markers(&mut self, completion: Key, partitions: Option<&[TopicPartition]>) {
        let Some(&PendingCompletion { id_index, .. }) = self.completions.get(completion) else {
            return;
        };
        let Some(metadata) = self.metadata_cache.get(id_index) else { return };
        let values = &metadata.entry.values;
        let commit = values.state == TransactionState::PrepareCommit;
        let marker =
            TransactionMarker::new(values.producer(), commit, self.epoch, values.client_version);
        let mark = MarkId(completion);
        for partition in partitions.unwrap_or(&metadata.entry.partitions) {
            let partition = partition.clone();
            self.effects.push_back(TransactionEffect::Mark { mark, marker, partition });
        }
    }

    /// Reports the result of a marker for each partition of a `WriteTxnMarkers` response, or of a
    /// request that got no response. Partitions that are not listed are unaffected. The results of
    /// [another coordinator's](MarkId) markers are ignored.
    ///
    /// Report one result for each marker that was emitted, and close the connection before
    /// reporting a timeout. Below transaction version 2, a marker that is still in flight when its
    /// transaction completes could end the producer's next transaction.
    ///
    /// After a retriable error, such as `NOT_LEADER_OR_FOLLOWER`, the coordinator emits the marker
    /// again at once, and the host sends it to the current leader. A transaction gets 16 such
    /// immediate retries per partition. Further retries wait for a backoff, which grows from 50 ms
    /// to a second. Any other error is [counted](super::TransactionCounters::refused_markers), and
    /// retried after the backoff. Deviation: Kafka never backs off, and gives up after an
    /// unexpected error, which blocks the transactional id until another broker coordinates it.
    ///
    /// Amortized O(log partitions) for each listed partition.
    #[doc(alias = "WriteTxnMarkersResponse")]
    pub fn marked<'p>(
        &mut self,
        mark: MarkId,
        outcomes: impl IntoIterator<Item = (&'p str, i32, MarkOutcome)>,
        env: &mut TransactionEnv<'_>,
    ) {
        let Some(completion) = self.completions.get_mut(mark.0) else { return };
        let Some(metadata) = self.metadata_cache.get_mut(completion.id_index) else { return };
        let (transactional_id, partitions) =
            (&*metadata.transactional_id, &mut metadata.entry.partitions);
        let acked_markers = &mut completion.acked_markers;
        let (mut retries, mut needs_backoff) = (Vec::new(), false);
        for (topic, partition, outcome) in outcomes {
            let Some(index) = acked_markers.find_unacked(partitions, topic, partition) else {
                continue;
            };
            match marker_action(outcome) {
                MarkerAction::Done => {
                    acked_markers.insert(partitions, index);
                    continue;
                }
                MarkerAction::Retry => {}
                MarkerAction::RetryAfterBackoff => {
                    warn!(transactional_id, topic, partition, ?outcome, "marker refused");
                    needs_backoff = true;
                    self.counters.refused_markers += 1;
                }
                MarkerAction::Fenced => {
                    warn!(transactional_id, topic, partition, "coordinator fenced");
                    completion.step = CompletionStep::Fenced;
                }
            }
            retries.extend(partitions.get(index).cloned());
        }
        if completion.step == CompletionStep::Fenced {
            return;
        }
        if partitions.is_empty() {
            return self.on_all_markers_written(mark.0, env);
        }
        // A partition that was listed twice is retried once, or not at all if either result was a
        // success.
        sort_partitions(&mut retries);
        retries
            .retain(|it| acked_markers.find_unacked(partitions, &it.topic, it.partition).is_some());
        match completion.immediate_retries_left.checked_sub(retries.len()) {
            _ if retries.is_empty() => {}
            Some(left) if !needs_backoff => {
                completion.immediate_retries_left = left;
                self.send_markers(mark.0, Some(&retries));
            }
            _ => {
                completion.delayed_markers.append(&mut retries);
                self.back_off(mark.0, env);
            }
        }
    }

    /// Writes the `CompleteCommit` or `CompleteAbort` record, once every partition has the marker.
    fn on_all_markers_written(&mut self, completion: Key, env: &TransactionEnv<'_>) {
        let Some(it) = self.completions.get_mut(completion) else { return };
        if it.step == CompletionStep::SendingMarkers {
            it.step = CompletionStep::WritingRecord;
            self.write_completion_record(completion, env);
        }
    }

    fn write_completion_record(&mut self, completion: Key, env: &TransactionEnv<'_>) {
        let Some(&PendingCompletion { id_index, prepare_time, .. }) =
            self.completions.get(completion)
        else {
            return;
        };
        let Some(metadata) = self.metadata_cache.get(id_index) else { return };
        let change = decide_completion(&metadata.entry, prepare_time);
        self.write(id_index, change, DeferredEvent::Completed(completion), None, env);
    }

    /// Handles a failed write of the completion record. Deviation: after an unexpected error, Kafka
    /// stops its marker sender thread, or blocks the transactional id.
    pub(super) fn on_completion_write_failed(
        &mut self,
        completion: Key,
        code: ErrorCode,
        env: &TransactionEnv<'_>,
    ) {
        if matches!(code, ErrorCode::NotCoordinator | ErrorCode::CoordinatorLoadInProgress) {
            // The next coordinator finds the prepared transaction in the log, and completes it.
            let id_index = self.completions.remove(completion).map(|it| it.id_index);
            if let Some(metadata) =
                id_index.and_then(|id_index| self.metadata_cache.get_mut(id_index))
            {
                metadata.pending_state = None;
            }
        } else if let Some(it) = self.completions.get_mut(completion) {
            it.has_failed_write = true;
            self.counters.failed_completions += 1;
            self.back_off(completion, env);
        }
    }

    fn back_off(&mut self, completion: Key, env: &TransactionEnv<'_>) {
        let Some(it) = self.completions.get_mut(completion) else { return };
        if core::mem::replace(&mut it.is_backing_off, true) {
            return;
        }
        self.deadlines.retries.insert((env.now.saturating_add(it.backoff_ms), completion));
        it.backoff_ms = (it.backoff_ms * 2).min(MAX_BACKOFF_MS);
    }

    /// Retries the delayed markers and the failed completion record after the backoff.
    pub(super) fn retry(&mut self, completion: Key, env: &TransactionEnv<'_>) {
        let Some(it) = self.completions.get_mut(completion) else { return };
        it.is_backing_off = false;
        let mut delayed_markers = core::mem::take(&mut it.delayed_markers);
        sort_partitions(&mut delayed_markers);
        self.send_markers(completion, Some(&delayed_markers));
        self.retry_failed_write(completion, env);
    }

    fn retry_failed_write(&mut self, completion: Key, env: &TransactionEnv<'_>) {
        let Some(it) = self.completions.get_mut(completion) else { return };
        if core::mem::take(&mut it.has_failed_write) {
            self.write_completion_record(completion, env);
        }
    }

    /// Does what one iteration of Kafka's marker sender thread does: retries failed completion
    /// records, and resends the markers whose backoff has elapsed.
    pub(super) fn retry_all(&mut self, env: &TransactionEnv<'_>) {
        let completions: Vec<Key> = self.completions.keys().collect();
        for completion in completions {
            self.retry_failed_write(completion, env);
        }
        while let Some(completion) = self.deadlines.pop_expired_retry(env.now) {
            self.retry(completion, env);
        }
    }
}
