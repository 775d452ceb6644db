//! Expensive work that has failed is not repeated with each heartbeat.

use super::ModernError;
use crate::group::regex::LEAST_INTERVAL_MS;
use crate::time::Monotonic;

/// How long a group is neither assigned nor migrated after that has failed.
const REBALANCE_BACKOFF_MS: i64 = 5_000;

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
    /// `BackingOff`.
    pub(in crate::group) fn may_rebalance(&self, now: Monotonic) -> Result<(), ModernError> {
        let running = self.rebalance.filter(|&(until, _)| now < until);
        running.map_or(Ok(()), |(_, is_oversized)| Err(ModernError::BackingOff { is_oversized }))
    }

    pub(in crate::group) fn may_resolve(&self, now: Monotonic) -> bool {
        self.resolution.is_none_or(|until| now >= until)
    }

    pub(in crate::group) fn rebalance_failed(&mut self, now: Monotonic, is_oversized: bool) {
        self.rebalance = Some((now.saturating_add(REBALANCE_BACKOFF_MS), is_oversized));
    }

    /// Ends the back-off of assignments. Returns whether one was running.
    pub(in crate::group) fn end_for_rebalance(&mut self, now: Monotonic) -> bool {
        self.rebalance.take().is_some_and(|(until, _)| now < until)
    }

    /// Ends the back-off of resolutions. Returns whether one was running.
    pub(in crate::group) fn end_for_resolution(&mut self, now: Monotonic) -> bool {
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
