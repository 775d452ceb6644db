//! What a share partition asks of the share coordinator and of the dead-letter queue.

use super::runs::{Run, Runs, State, WriteId};
use super::{PartitionConfig, SharePartition};
use crate::share_state::StateBatch;
use alloc::vec::Vec;
use core::ops::Range;

/// The contents of a `WriteShareGroupState`, apart from the epochs.
///
/// Several may be outstanding and complete in any order: the coordinator keeps the highest start
/// offset, and for each offset the highest delivery count and state.
#[derive(Debug)]
#[must_use = "records stay pending until their write completes"]
pub(crate) struct StateWrite {
    /// The start offset from before `batches` take effect.
    pub(crate) start_offset: i64,
    pub(crate) delivery_complete_count: i32,
    pub(crate) batches: Vec<StateBatch>,
    pub(crate) pending: PendingWrite,
}

/// Completes a write, through [`SharePartition::write_completed`] of the partition that made it.
#[derive(Debug)]
#[must_use = "records stay pending until their write completes"]
pub(crate) struct PendingWrite {
    /// What its runs are pending on. `None` if a failure rolls nothing back.
    id: Option<WriteId>,
    /// From the first offset that it changed to the last.
    offsets: Range<i64>,
    dead_letters: Vec<DeadLetter>,
}

/// Offsets to produce to the dead-letter queue. They hold the start offset until
/// [`SharePartition::dead_lettered`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeadLetter {
    pub(crate) first_offset: i64,
    pub(crate) last_offset: i64,
    pub(crate) delivery_count: i16,
    pub(crate) cause: DeadLetterCause,
}

/// Why records go to the dead-letter queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeadLetterCause {
    Rejected,
    DeliveryLimit,
}

/// Adds `run` to `letters`, which are ascending.
pub(super) fn push_dead_letter(letters: &mut Vec<DeadLetter>, run: &Run, cause: DeadLetterCause) {
    let (first_offset, last_offset) = (run.offsets.start, run.offsets.end - 1);
    let delivery_count = run.delivery_count;
    match letters.last_mut() {
        Some(last)
            if (last.last_offset + 1, last.delivery_count, last.cause)
                == (first_offset, delivery_count, cause) =>
        {
            last.last_offset = last_offset;
        }
        _ => letters.push(DeadLetter { first_offset, last_offset, delivery_count, cause }),
    }
}

/// Changes the states of runs, in ascending order, and collects the write for that.
#[derive(Debug, Default)]
pub(super) struct Changes {
    id: Option<WriteId>,
    batches: Vec<StateBatch>,
    dead_letters: Vec<DeadLetter>,
}

impl Changes {
    /// Changes that are pending on the write `id`. The default ones count at once.
    pub(super) fn pending_on(id: WriteId) -> Self {
        Self { id: Some(id), ..Self::default() }
    }

    pub(super) fn set(&mut self, run: &mut Run, state: State) {
        run.state = state;
        run.pending = self.id;
        if self.id.is_none() {
            run.lock = None;
        }
        let (first_offset, last_offset) = (run.offsets.start, run.offsets.end - 1);
        let (delivery_state, delivery_count) = (state.id(), run.delivery_count);
        match self.batches.last_mut() {
            Some(last)
                if (last.last_offset + 1, last.delivery_state, last.delivery_count)
                    == (first_offset, delivery_state, delivery_count) =>
            {
                last.last_offset = last_offset;
            }
            _ => self.batches.push(StateBatch {
                first_offset,
                last_offset,
                delivery_state,
                delivery_count,
            }),
        }
    }

    /// Ends a delivery that did not succeed.
    pub(super) fn release(&mut self, run: &mut Run, config: &PartitionConfig) {
        if run.delivery_count < config.delivery_limit {
            self.set(run, State::Available);
        } else {
            self.archive(run, DeadLetterCause::DeliveryLimit, config);
        }
    }

    /// Gives up on `run`, by way of the dead-letter queue if the group has one.
    pub(super) fn archive(
        &mut self,
        run: &mut Run,
        cause: DeadLetterCause,
        config: &PartitionConfig,
    ) {
        if config.dead_letter {
            self.set(run, State::Archiving);
            push_dead_letter(&mut self.dead_letters, run, cause);
        } else {
            self.set(run, State::Archived);
        }
    }

    /// The write, if anything changed.
    pub(super) fn finish(self, runs: &Runs) -> Option<StateWrite> {
        (!self.batches.is_empty()).then(|| self.into_write(runs))
    }

    pub(super) fn into_write(self, runs: &Runs) -> StateWrite {
        let Self { id, batches, dead_letters } = self;
        let bounds = batches.first().zip(batches.last());
        let offsets = bounds.map_or(0..0, |(first, last)| first.first_offset..last.last_offset + 1);
        StateWrite {
            start_offset: runs.window().start,
            delivery_complete_count: i32::try_from(runs.complete()).unwrap_or(i32::MAX),
            batches,
            pending: PendingWrite { id, offsets, dead_letters },
        }
    }
}

impl SharePartition {
    /// Takes the result of a write, and returns what is now to be dead-lettered.
    ///
    /// If the write of an acknowledgement or a release failed, its records are locked as before.
    /// Other writes roll nothing back.
    ///
    /// Deviation: a restored lock whose deadline has passed ends by an ordinary timeout. Kafka
    /// releases it without a write, and archives without dead-lettering.
    ///
    /// Cost: O(log r + the runs from its first offset to its last + the runs that are passed).
    pub(crate) fn write_completed(
        &mut self,
        write: PendingWrite,
        succeeded: bool,
    ) -> Vec<DeadLetter> {
        if write.id.is_some() {
            self.runs.update(write.offsets, |run| {
                if run.pending == write.id {
                    run.pending = None;
                    if succeeded {
                        run.lock = None;
                    } else {
                        run.state = State::Acquired;
                    }
                }
            });
            if !succeeded {
                return Vec::new();
            }
        }
        self.advance();
        write.dead_letters
    }

    /// Archives the offsets of `letter`. As in Kafka, that includes those that could not be
    /// produced.
    ///
    /// Cost: O(log r + its runs).
    pub(crate) fn dead_lettered(&mut self, letter: &DeadLetter) -> Option<StateWrite> {
        let mut changes = Changes::default();
        self.runs.update(letter.first_offset..letter.last_offset + 1, |run| {
            debug_assert!(run.state == State::Archiving && run.pending.is_none());
            changes.set(run, State::Archived);
        });
        changes.finish(&self.runs)
    }
}
