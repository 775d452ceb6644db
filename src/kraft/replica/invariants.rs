//! What a debug build checks after each call that may change a replica's epoch or log.

use super::Replica;
use crate::kraft::epoch::{EpochState, ReplicaRole};

/// The values of a replica that a call is compared with.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    epoch: i32,
    leader_id: Option<i32>,
    high_watermark: i64,
    end_offset: i64,
}

impl Replica {
    pub(super) const fn progress(&self) -> Progress {
        Progress {
            epoch: self.epoch(),
            leader_id: self.leader_id(),
            high_watermark: self.log.high_watermark(),
            end_offset: self.log.end_offset(),
        }
    }

    /// Checks the call that began with `before`. Offsets are compared with their earlier values,
    /// since the host may start a replica with any `LogIndex`. O(voters).
    pub(super) fn check_invariants(&self, before: Progress) {
        if !cfg!(debug_assertions) || self.fatal.is_some() {
            return;
        }
        let Progress { epoch, leader_id, high_watermark, end_offset } = self.progress();
        debug_assert!(epoch >= before.epoch, "the epoch has decreased");
        debug_assert!(
            epoch > before.epoch || leader_id.zip(before.leader_id).is_none_or(|(a, b)| a == b),
            "an epoch has two leaders"
        );
        debug_assert!(
            high_watermark == before.high_watermark
                || (before.high_watermark..=end_offset).contains(&high_watermark),
            "the high watermark has decreased, or has passed the log end offset"
        );
        debug_assert!(
            end_offset >= before.end_offset.min(before.high_watermark),
            "committed records were truncated"
        );
        debug_assert!(self.flushed_offset <= end_offset, "records count as flushed too early");
        debug_assert_eq!(
            self.control_log.next_offset().max(0),
            end_offset.max(0),
            "the voters are not those at the end of the log"
        );
        debug_assert_eq!(
            self.leader_state.is_some(),
            self.role() == ReplicaRole::Leader,
            "exactly the leader accepts records"
        );
        if let EpochState::Leader(leader) = self.quorum.state() {
            debug_assert_eq!(
                leader.voters(),
                self.control_log.voters(),
                "the leader counts majorities over other voters than its log has"
            );
        }
    }
}
