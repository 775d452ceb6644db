//! Expensive work that has failed is not repeated with each heartbeat.

use alloc::collections::BTreeMap;
use tracing::warn;

use super::{Group, GroupCoordinator, Kind, Undo};
use crate::group::consumer::{ConsumerGroupError, ConsumerUndo, UndoEntry};
use crate::group::journal::Refusal;
use crate::group::regex::LEAST_INTERVAL_MS;
use crate::time::Monotonic;

/// How long a group is neither assigned nor migrated after that has failed.
const REBALANCE_BACKOFF_MS: i64 = 5_000;

/// A rolled-back assignment with so many records is too expensive to repeat at once.
const MANY_RECORDS: usize = 100;

/// Until when a group does not retry. No record holds this.
///
/// Deviation: Kafka retries with each heartbeat.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::group) struct Backoff {
    /// Of assignments and migrations, and whether their write was larger than a batch.
    rebalance: Option<(Monotonic, bool)>,
    /// Of the resolution of regular expressions.
    resolution: Option<Monotonic>,
}

impl Backoff {
    /// Whether the group may be assigned, or may change its type.
    ///
    /// # Errors
    /// The response to a request that needs that.
    pub(in crate::group) fn may_rebalance(&self, now: Monotonic) -> Result<(), ConsumerGroupError> {
        match self.rebalance.filter(|&(until, _)| now < until) {
            None => Ok(()),
            Some((_, true)) => Err(ConsumerGroupError::TooLarge),
            Some((_, false)) => {
                let code = crate::ErrorCode::CoordinatorNotAvailable;
                Err(ConsumerGroupError::Unavailable { code })
            }
        }
    }

    pub(in crate::group) fn may_resolve(&self, now: Monotonic) -> bool {
        self.resolution.is_none_or(|until| now >= until)
    }

    pub(in crate::group) fn rebalance_failed(&mut self, now: Monotonic, is_oversized: bool) {
        self.rebalance = Some((now.saturating_add(REBALANCE_BACKOFF_MS), is_oversized));
    }

    /// Ends the back-off of resolutions. Returns whether one was running.
    pub(super) fn end_for_resolution(&mut self, now: Monotonic) -> bool {
        self.resolution.take().is_some_and(|until| now < until)
    }

    /// Whether the last resolution has failed. To be called when the next one begins.
    pub(in crate::group) const fn take_failed_resolution(&mut self) -> bool {
        self.resolution.take().is_some()
    }

    pub(in crate::group) fn resolution_failed(&mut self, now: Monotonic) {
        self.resolution = Some(now.saturating_add(LEAST_INTERVAL_MS));
    }
}

/// The work for one group that a refused write has wasted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WastedWork {
    records: usize,
    is_rebalance: bool,
    is_resolution: bool,
}

impl GroupCoordinator {
    /// What a refusal wastes, by group. To be called before the rollback.
    pub(super) fn wasted_work(&self, refusal: &Refusal<Undo>) -> BTreeMap<u32, WastedWork> {
        let mut groups = BTreeMap::<u32, WastedWork>::new();
        for undo in &refusal.undo {
            let work = groups.entry(undo.group()).or_default();
            work.records += 1;
            match undo {
                Undo::Group { .. }
                | Undo::Consumer(ConsumerUndo { former: UndoEntry::Assigned(..), .. }) => {
                    work.is_rebalance = true;
                }
                Undo::Consumer(ConsumerUndo {
                    former: UndoEntry::Expression(regex, _), ..
                }) => {
                    // Otherwise the record was a tombstone.
                    work.is_resolution |= matches!(
                        self.groups.get(undo.group()),
                        Some(Group { kind: Kind::Consumer(group), .. })
                            if group.expression(regex).is_some_and(|it| it.resolution.is_some())
                    );
                }
                Undo::Consumer(_) => {}
            }
        }
        groups
    }

    /// Makes the groups back off whose work was rolled back.
    pub(super) fn back_off(
        &mut self,
        wasted: BTreeMap<u32, WastedWork>,
        is_oversized: bool,
        now: Monotonic,
    ) {
        for (key, work) in wasted {
            let Some(Group { id, backoff, .. }) = self.groups.get_mut(key) else { continue };
            if work.is_resolution {
                warn!(group = &**id, "the log has refused the topics of regular expressions");
                backoff.resolution_failed(now);
            }
            if work.is_rebalance && (is_oversized || work.records >= MANY_RECORDS) {
                warn!(
                    group = &**id,
                    is_oversized, "the log has refused an assignment or migration"
                );
                backoff.rebalance_failed(now, is_oversized);
            }
        }
    }
}
