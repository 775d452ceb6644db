//! The ways in which a lock ends: an acknowledgement, a release, or its timeout.

use super::runs::State;
use super::write::{Changes, DeadLetterCause, StateWrite};
use super::{PartitionConfig, SharePartition};
use crate::{ErrorCode, Monotonic};
use core::ops::Range;

// The acknowledgement types.
const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

/// Acknowledges a range of offsets.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AcknowledgementBatch<'a> {
    pub(crate) first_offset: i64,
    pub(crate) last_offset: i64,
    /// One type for all offsets, or one for each.
    pub(crate) types: &'a [i8],
}

impl AcknowledgementBatch<'_> {
    /// The types of `offsets`, which are within the batch.
    fn types_of(&self, offsets: Range<i64>) -> &[i8] {
        if self.types.len() == 1 {
            return self.types;
        }
        let index = |offset: i64| usize::try_from(offset - self.first_offset).unwrap_or(usize::MAX);
        self.types.get(index(offsets.start)..index(offsets.end)).unwrap_or_default()
    }
}

/// Whether the batches of one partition are well formed. A batch may begin at the last offset of
/// the one before, which [`SharePartition::acknowledge`] refuses with another error.
///
/// Cost: O(types).
pub(crate) fn are_valid<'a>(
    mut batches: impl Iterator<Item = AcknowledgementBatch<'a>>,
    is_renew_ack: bool,
) -> bool {
    let highest_type = if is_renew_ack { RENEW } else { REJECT };
    let mut previous_last = -1;
    batches.all(|AcknowledgementBatch { first_offset, last_offset, types }| {
        let is_in_order = previous_last <= first_offset && first_offset <= last_offset;
        previous_last = last_offset;
        let further_types = types.len().checked_sub(1).and_then(|it| u64::try_from(it).ok());
        is_in_order
            && further_types.is_some_and(|it| it == 0 || it == last_offset.abs_diff(first_offset))
            // Without an early exit, the compiler compares many types at once.
            && types.iter().fold(0, |max, kind| kind.cast_unsigned().max(max))
                <= highest_type.cast_unsigned()
    })
}

impl SharePartition {
    /// Applies `batches`, which must have passed [`are_valid`]. If there is a write, the result of
    /// the acknowledgement is that of the write. Offsets below the start offset are skipped.
    ///
    /// Deviation: an error changes nothing. Kafka keeps the renewals that came before it.
    ///
    /// Cost: O(types + runs touched × log r), and the moves of the splits.
    pub(crate) fn acknowledge<'a>(
        &mut self,
        member: &str,
        batches: impl Iterator<Item = AcknowledgementBatch<'a>> + Clone,
        config: &PartitionConfig,
        now: Monotonic,
    ) -> Result<Option<StateWrite>, ErrorCode> {
        let start = self.start_offset();
        let batches = batches.filter(|batch| batch.last_offset >= start);
        let mut checked_end = start;
        for batch in batches.clone() {
            checked_end = self.check(member, &batch, checked_end, config)?;
        }

        let mut changes = self.pending_changes();
        let deadline = now.saturating_add(config.lock_ms);
        for batch in batches {
            let mut offsets = batch.first_offset.max(start)..batch.last_offset + 1;
            let mut types = batch.types_of(offsets.clone());
            while let Some(&kind) = types.first() {
                let alike = types.iter().position(|&it| it != kind).unwrap_or(types.len());
                types = types.get(alike..).unwrap_or_default();
                let end = match i64::try_from(alike) {
                    Ok(alike) if !types.is_empty() => offsets.start + alike,
                    _ => offsets.end,
                };
                self.runs.update(offsets.start..end, |run| match (kind, &mut run.lock) {
                    // A hole in the log.
                    (_, None) => {}
                    (RENEW, Some(lock)) => lock.deadline = deadline,
                    (ACCEPT, _) => changes.set(run, State::Acknowledged),
                    (RELEASE, _) => changes.release(run, config),
                    (REJECT, _) => changes.archive(run, DeadLetterCause::Rejected, config),
                    _ => {
                        debug_assert_eq!(kind, GAP);
                        changes.set(run, State::Archived);
                    }
                });
                offsets.start = end;
            }
        }
        Ok(changes.finish(&self.runs))
    }

    /// Checks that `member` holds the records of `batch`, and that none is below `checked_end`,
    /// where the batch before it ends. Returns where this one ends.
    ///
    /// Deviation: a batch that reaches across the start offset, where nothing is acquired, gets
    /// `INVALID_RECORD_STATE`. Kafka fails the whole request with `UNKNOWN_SERVER_ERROR`.
    fn check(
        &self,
        member: &str,
        batch: &AcknowledgementBatch<'_>,
        checked_end: i64,
        config: &PartitionConfig,
    ) -> Result<i64, ErrorCode> {
        let start = self.start_offset();
        let first = batch.first_offset.max(start);
        if self.runs.iter_from(start).next().is_none_or(|run| first < run.offsets.start) {
            return Err(ErrorCode::InvalidRecordState);
        }
        let last = self.runs.iter_from(batch.last_offset).next();
        if last
            .is_none_or(|run| run.offsets.start > batch.last_offset || run.state == State::Absent)
        {
            return Err(ErrorCode::InvalidRequest);
        }
        let end = batch.last_offset + 1;
        let mut runs = self.runs.overlapping(first..end).filter(|run| run.state != State::Absent);
        let is_allowed = runs.all(|run| {
            let offsets = run.offsets.start.max(first)..run.offsets.end.min(end);
            run.is_held_by(member) && (config.renew || !batch.types_of(offsets).contains(&RENEW))
        });
        if is_allowed && first >= checked_end {
            Ok(end)
        } else {
            Err(ErrorCode::InvalidRecordState)
        }
    }

    /// Releases all that `member` holds. The deliveries count, also those that it never saw.
    ///
    /// Cost: O(r).
    pub(crate) fn release(&mut self, member: &str, config: &PartitionConfig) -> Option<StateWrite> {
        let mut changes = self.pending_changes();
        self.runs.update(self.runs.window(), |run| {
            if run.is_held_by(member) {
                changes.release(run, config);
            }
        });
        changes.finish(&self.runs)
    }

    /// When to call [`handle_timeout`](Self::handle_timeout), or `None` if there is no lock. It may
    /// be early, and any call can change it.
    ///
    /// Cost: O(1).
    pub(crate) fn next_deadline(&self) -> Option<Monotonic> {
        self.runs.earliest_deadline()
    }

    /// Ends the locks that are due. Their records can be acquired again at once.
    ///
    /// Cost: O(1) before [`next_deadline`](Self::next_deadline), else O(r).
    pub(crate) fn handle_timeout(
        &mut self,
        config: &PartitionConfig,
        now: Monotonic,
    ) -> Option<StateWrite> {
        self.next_deadline().filter(|&deadline| deadline <= now)?;
        let mut changes = Changes::default();
        self.runs.update(self.runs.window(), |run| {
            if run.held().is_some_and(|lock| lock.deadline <= now) {
                changes.release(run, config);
            }
        });
        changes.finish(&self.runs)
    }

    fn pending_changes(&mut self) -> Changes {
        self.last_write = self.last_write.next();
        Changes::pending_on(self.last_write)
    }
}
