//! Tells which processes of the coordinator are between two of their steps.

use super::Simulation;
use crate::mixed_protocols::snapshot::Snapshot;
use kafka_coordination::group::{ClassicGroupState, ConsumerGroupState, MemberState};

/// The time between two steps of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Gap {
    /// A load has records left to replay.
    Replaying,
    /// A load has replayed all records, and the host has not called `loaded_at`.
    Replayed,
    /// A load waits for the high watermark.
    LoadUncommitted,
    WriteInFlight,
    /// A write waits behind the write in flight.
    WriteQueued,
    /// A write is appended, and not committed.
    WriteAppended,
    /// The requests of an uncommitted write have timed out.
    WriteTimedOut,
    /// The last call has rolled back a write.
    RolledBack,
    /// The host has not reported the result of a resolution.
    Resolving,
    /// A consumer group needs a new target assignment.
    Assigning,
    /// A member has partitions to revoke.
    Unrevoked,
    /// A member waits for partitions.
    Unreleased,
    PreparingRebalance,
    CompletingRebalance,
}

impl Simulation {
    pub(crate) fn is_in(&self, gap: Gap) -> bool {
        if let Some(load) = &self.load {
            return match gap {
                Gap::Replaying => !load.unread.is_empty(),
                Gap::Replayed => load.unread.is_empty() && !load.is_reported,
                _ => gap == Gap::LoadUncommitted && load.is_reported,
            };
        }
        let in_flight = self.in_flight.as_ref().map(|write| write.records().count().max(1));
        match gap {
            Gap::WriteInFlight => in_flight.is_some(),
            Gap::WriteQueued => in_flight.is_some_and(|it| it < self.unappended().len()),
            Gap::WriteAppended => self.high_watermark < self.log.len(),
            Gap::WriteTimedOut => !self.no_write_timed_out(),
            Gap::RolledBack => self.last_rollback == Some(self.call_count),
            Gap::Resolving => !self.regex_resolutions.is_empty(),
            _ => self.groups.values().any(|group| is_rebalancing(group, gap)),
        }
    }
}

fn is_rebalancing(group: &Snapshot, gap: Gap) -> bool {
    match group {
        Snapshot::Classic(group) => matches!(
            (gap, group.state),
            (Gap::PreparingRebalance, ClassicGroupState::PreparingRebalance)
                | (Gap::CompletingRebalance, ClassicGroupState::CompletingRebalance)
        ),
        Snapshot::Consumer(group, members) => {
            let has_member = |state| members.iter().any(|it| it.assignment.state == state);
            match gap {
                Gap::Assigning => group.state == ConsumerGroupState::Assigning,
                Gap::Unrevoked => has_member(MemberState::Unrevoked),
                Gap::Unreleased => has_member(MemberState::Unreleased),
                _ => false,
            }
        }
    }
}
