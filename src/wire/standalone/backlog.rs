//! The partitions that are due for compaction: since when, whose round comes next, and whose has failed.

use alloc::collections::BTreeMap;

use super::Broker;
use crate::events::warn;
use crate::time::Monotonic;
use crate::topic::TopicIdPartition;

/// After how long due batches cause a warning, and how often that is repeated.
const BEHIND_MS: i64 = 600_000;

/// What a round has to know beside its partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct DueRound {
    /// Where the due batches ended at the check. Later ones are not [gathered](super::gathering), so each
    /// round that took them would take longer than the one before it.
    pub(super) end_offset: i64,
    /// Where the last round has failed.
    pub(super) failed_offset: Option<i64>,
}

#[derive(Debug)]
struct DuePartition {
    round: DueRound,
    /// No round begins before this time, unless the batch at the failed offset is deleted.
    retry_time: Monotonic,
    /// The batches below this offset have been due since that time.
    oldest: (i64, Monotonic),
    /// Whether the last check has met its round, and so has left out its retention. It then skips a pass, or
    /// its rounds could follow each other for good.
    awaits_retention: bool,
}

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// A partition stays until a check or its next turn finds that it is not due.
    due: BTreeMap<TopicIdPartition, DuePartition>,
    /// The rounds of this pass that have not begun.
    next: BTreeMap<TopicIdPartition, DueRound>,
    last_warning: Option<Monotonic>,
}

impl Backlog {
    pub(super) fn begin_pass(&mut self, now: Monotonic) {
        self.next.clear();
        for (partition, due) in &mut self.due {
            if !core::mem::take(&mut due.awaits_retention) && due.retry_time <= now {
                self.next.insert(*partition, due.round);
            }
        }
    }

    pub(super) fn has_rounds(&self) -> bool {
        !self.next.is_empty()
    }

    pub(super) fn pop_round(&mut self) -> Option<(TopicIdPartition, DueRound)> {
        self.next.pop_first()
    }

    pub(super) fn remove(&mut self, partition: TopicIdPartition) {
        self.due.remove(&partition);
    }

    /// Keeps a partition from failing or stalling again at each check. `offset` is that of the batch at fault, if any.
    pub(super) fn set_aside(
        &mut self,
        partition: TopicIdPartition,
        offset: Option<i64>,
        retry_time: Monotonic,
    ) {
        if let Some(due) = self.due.get_mut(&partition) {
            due.round.failed_offset = offset;
            due.retry_time = retry_time;
        }
    }
}

impl Broker {
    /// Notes at a check of retention whether a partition is due, and warns if it has been for too long.
    pub(super) fn check_backlog(&mut self, partition: TopicIdPartition) {
        let plan = self.plan_round(partition, i64::MAX);
        let awaits_retention = self.copier.is_compacting(partition);
        let backlog = &mut self.copier.backlog;
        let Some((plan, found)) = plan.zip(self.logs.partition_by_id(partition)) else {
            return backlog.remove(partition);
        };
        let end_offset = plan.first_uncleanable_offset();
        let due_partitions = backlog.due.len();
        let is_waiting = |due: &&mut DuePartition| plan.first_dirty_offset() < due.oldest.0;
        let Some(due) = backlog.due.get_mut(&partition).filter(is_waiting) else {
            // All that was due at earlier checks is compacted.
            let round = DueRound { end_offset, failed_offset: None };
            let oldest = (end_offset, self.now);
            let due = DuePartition { round, retry_time: self.now, oldest, awaits_retention };
            backlog.due.insert(partition, due);
            return;
        };
        due.round.end_offset = end_offset;
        due.awaits_retention = awaits_retention;
        if due.round.failed_offset.take_if(|it| *it < found.log.start_offset()).is_some() {
            due.retry_time = self.now;
        }
        let age_ms = self.now.millis_since(due.oldest.1);
        if age_ms >= BEHIND_MS
            && backlog.last_warning.is_none_or(|it| self.now.millis_since(it) >= BEHIND_MS)
        {
            backlog.last_warning = Some(self.now);
            warn!(
                partition = %found.log.partition(),
                age_ms,
                failed_offset = due.round.failed_offset,
                due_partitions,
                "compaction is behind, so the store and the index grow"
            );
        }
    }
}
