//! The metrics of voter changes.

use super::ChangeError;

/// The metrics of [`VoterChanges`](super::VoterChanges). Counters start at 0 in each leader epoch.
/// A request that is rejected at once is not counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChangeStats {
    /// `uncommitted-voter-change` of Kafka's group `raft-metrics`: whether a change is in progress.
    pub is_pending: bool,
    /// The changes that were acknowledged.
    pub succeeded: u64,
    /// The changes that timed out before they were acknowledged.
    pub timed_out: u64,
    /// The changes whose `ApiVersions` request to the voter was not sent, or failed.
    pub failed_probes: u64,
}

impl ChangeStats {
    pub(super) const ZERO: Self =
        Self { is_pending: false, succeeded: 0, timed_out: 0, failed_probes: 0 };

    pub(super) fn count_response(&mut self, result: &Result<(), ChangeError>) {
        let counter = match result {
            Ok(()) => &mut self.succeeded,
            Err(ChangeError::TimedOut) => &mut self.timed_out,
            Err(ChangeError::Unreachable { .. } | ChangeError::ProbeFailed { .. }) => {
                &mut self.failed_probes
            }
            Err(_) => return,
        };
        *counter = counter.saturating_add(1);
    }
}
