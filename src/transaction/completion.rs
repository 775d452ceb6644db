//! The end of a transaction, from the decision to the last record: markers, and what is tried again.

use alloc::vec::Vec;

use super::coordinator::TransactionCoordinator;
use super::decision::decide_completion;
use super::effect::{
    DeferredEvent, MarkId, MarkOutcome, TransactionAnswer, TransactionEffect, TransactionMarker,
};
use super::entry::{TransactionState, find_partition};
use super::request::{TransactionEnv, TransactionError};
use super::slots::Key;
use crate::error_code::ErrorCode;
use crate::time::Timestamp;
use crate::topic::TopicPartition;

/// The first pause before something is tried again, and the longest, in milliseconds. Each is twice the one before.
const PAUSE_MS: (i64, i64) = (50, 1_000);

/// A transaction whose end is decided and which is not complete.
#[derive(Clone, Debug, Default)]
pub(super) struct Completion {
    id: u32,
    /// When the decision was in the log. The last record has this time.
    decided: Timestamp,
    /// Partitions that refused the marker. It is sent again after the pause.
    refused: Vec<TopicPartition>,
    /// The log refused the last record. It is written again after the pause.
    has_failed_write: bool,
    is_pausing: bool,
    pause_ms: i64,
    step: Step,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Step {
    /// Markers are missing.
    #[default]
    Marking,
    /// The last record is on its way.
    Writing,
    /// A later coordinator has taken over, and ends the transaction.
    Fenced,
}

/// What to do about the answer to a marker.
enum MarkerAction {
    Done,
    /// The error passes: send the marker again, to the present leader.
    Again,
    /// The error may not pass: send the marker again after a pause.
    Refused,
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
        ) => MarkerAction::Again,
        MarkOutcome::Answered(TransactionCoordinatorFenced) => MarkerAction::Fenced,
        MarkOutcome::Answered(_) => MarkerAction::Refused,
    }
}

impl TransactionCoordinator {
    /// The decision is in the log: the client gets its answer, then the markers go out.
    pub(super) fn decided(&mut self, id: u32, event: DeferredEvent, env: &TransactionEnv<'_>) {
        let Some(metadata) = self.ids.get_mut(id) else { return };
        metadata.has_failed_fence = false;
        let complete = decide_completion(&metadata.entry, env.time).values;
        metadata.pending = Some(complete.state);
        let is_marked = metadata.entry.partitions.is_empty();
        match event {
            DeferredEvent::Ended(request) => {
                let has_new_epoch = complete.client_version.raises_epoch();
                let producer = has_new_epoch.then(|| complete.producer());
                self.answer(request, TransactionAnswer::EndTransaction(Ok(producer)));
            }
            DeferredEvent::Aborted(Some(request)) => {
                let again = Err(TransactionError::Concurrent);
                self.answer(request, TransactionAnswer::InitProducerId(again));
            }
            _ => {}
        }
        let completion = self.completions.insert(|it| {
            let (decided, pause_ms) = (env.time, PAUSE_MS.0);
            *it = Completion { id, decided, pause_ms, ..Completion::default() };
        });
        if is_marked {
            self.write_completion(completion, env);
        } else {
            self.mark(completion, None);
        }
    }

    /// Asks for the marker in these partitions, or in all that lack it.
    fn mark(&mut self, completion: Key, partitions: Option<&[TopicPartition]>) {
        let Some(&Completion { id, .. }) = self.completions.get(completion) else { return };
        let Some(metadata) = self.ids.get(id) else { return };
        let values = &metadata.entry.values;
        let marker = TransactionMarker {
            producer: values.producer(),
            commit: values.state == TransactionState::PrepareCommit,
            coordinator_epoch: self.epoch,
            transaction_version: values.client_version,
        };
        let mark = MarkId(completion);
        for partition in partitions.unwrap_or(&metadata.entry.partitions) {
            let partition = partition.clone();
            self.effects.push_back(TransactionEffect::Mark { mark, marker, partition });
        }
    }

    /// Reports what happened to a marker, for each partition of a leader's response, or of a request without one. Partitions that
    /// are not named stay as they are.
    ///
    /// After an error that passes, such as `NOT_LEADER_OR_FOLLOWER`, the coordinator asks for the marker again at once, and the
    /// host sends it to the present leader. After any other error it waits, 50 ms at first and up to a second, and
    /// [counts](super::TransactionCounters::refused_markers) the refusal. Deviation: Kafka gives up such a transaction, and its id
    /// is blocked until another broker coordinates it.
    ///
    /// O(partitions of the transaction), and O(log partitions) for each that is named.
    pub fn marked<'p>(
        &mut self,
        mark: MarkId,
        outcomes: impl IntoIterator<Item = (&'p str, i32, MarkOutcome)>,
        env: &mut TransactionEnv<'_>,
    ) {
        let Some(completion) = self.completions.get_mut(mark.0) else { return };
        let Some(metadata) = self.ids.get_mut(completion.id) else { return };
        let partitions = &mut metadata.entry.partitions;
        let (mut again, mut is_refused) = (Vec::new(), false);
        for (topic, partition, outcome) in outcomes {
            let Ok(place) = find_partition(partitions, topic, partition) else { continue };
            match marker_action(outcome) {
                MarkerAction::Done => {
                    self.places.push(place);
                    continue;
                }
                MarkerAction::Again => {}
                MarkerAction::Refused => {
                    is_refused = true;
                    self.counters.refused_markers += 1;
                }
                MarkerAction::Fenced => completion.step = Step::Fenced,
            }
            again.extend(partitions.get(place).cloned());
        }
        take_out(partitions, &mut self.places);
        if completion.step == Step::Fenced {
            return;
        }
        let is_marked = partitions.is_empty();
        if !again.is_empty() {
            // A partition that was named twice may have its marker.
            again.retain(|it| find_partition(partitions, &it.topic, it.partition).is_ok());
            if is_refused {
                completion.refused.append(&mut again);
                self.pause(mark.0, env);
            }
            self.mark(mark.0, Some(&again));
        }
        if is_marked {
            self.write_completion(mark.0, env);
        }
    }

    /// Every partition has the marker: the last record is written.
    fn write_completion(&mut self, completion: Key, env: &TransactionEnv<'_>) {
        let Some(it) = self.completions.get_mut(completion) else { return };
        if it.step == Step::Marking {
            it.step = Step::Writing;
            self.write_last_record(completion, env);
        }
    }

    fn write_last_record(&mut self, completion: Key, env: &TransactionEnv<'_>) {
        let Some(&Completion { id, decided, .. }) = self.completions.get(completion) else {
            return;
        };
        let Some(metadata) = self.ids.get(id) else { return };
        let change = decide_completion(&metadata.entry, decided);
        self.write(id, change, DeferredEvent::Completed(completion), env);
    }

    /// The log refused the last record. Deviation: after an error that it does not expect, Kafka stops the thread that sends
    /// markers, or blocks the id.
    pub(super) fn not_completed(
        &mut self,
        completion: Key,
        code: ErrorCode,
        env: &TransactionEnv<'_>,
    ) {
        if matches!(code, ErrorCode::NotCoordinator | ErrorCode::CoordinatorLoadInProgress) {
            // The next coordinator finds the decision in the log, and ends the transaction.
            let id = self.completions.remove(completion).map(|it| it.id);
            if let Some(metadata) = id.and_then(|id| self.ids.get_mut(id)) {
                metadata.pending = None;
            }
        } else if let Some(it) = self.completions.get_mut(completion) {
            it.has_failed_write = true;
            self.counters.failed_completions += 1;
            self.pause(completion, env);
        }
    }

    fn pause(&mut self, completion: Key, env: &TransactionEnv<'_>) {
        let Some(it) = self.completions.get_mut(completion) else { return };
        if core::mem::replace(&mut it.is_pausing, true) {
            return;
        }
        self.deadlines.retries.insert((env.now.saturating_add(it.pause_ms), completion));
        it.pause_ms = (it.pause_ms * 2).min(PAUSE_MS.1);
    }

    /// The pause is over: what was refused is tried again.
    pub(super) fn retry(&mut self, completion: Key, env: &TransactionEnv<'_>) {
        let Some(it) = self.completions.get_mut(completion) else { return };
        it.is_pausing = false;
        let refused = core::mem::take(&mut it.refused);
        self.mark(completion, Some(&refused));
        self.write_again(completion, env);
    }

    fn write_again(&mut self, completion: Key, env: &TransactionEnv<'_>) {
        let Some(it) = self.completions.get_mut(completion) else { return };
        if core::mem::take(&mut it.has_failed_write) {
            self.write_last_record(completion, env);
        }
    }

    /// Does what a round of Kafka's sender does: it writes refused last records again, and sends markers whose pause is over.
    pub(super) fn retry_all(&mut self, env: &TransactionEnv<'_>) {
        let completions: Vec<Key> = self.completions.keys().collect();
        for completion in completions {
            self.write_again(completion, env);
        }
        while let Some(completion) = self.deadlines.take_retry(env.now) {
            self.retry(completion, env);
        }
    }
}

/// Takes the partitions at these places out of the list, in one pass, and empties `places`.
fn take_out(partitions: &mut Vec<TopicPartition>, places: &mut Vec<usize>) {
    if let &mut [place] = places.as_mut_slice() {
        if place + 1 == partitions.len() {
            partitions.pop();
        } else {
            partitions.remove(place);
        }
    } else if !places.is_empty() {
        places.sort_unstable();
        let mut next = 0;
        partitions.retain(|_| {
            let is_kept = places.binary_search(&next).is_err();
            next += 1;
            is_kept
        });
    }
    places.clear();
}
