//! A broker's log cleaner, and the checks of what its replicas would serve.

use super::{Broker, Bug};
use crate::checker::Invariant;
use crate::contents::{Contents, has_missed_deletion};
use crate::coverage::RareState;
use crate::network::Context;
use kafka_coordination::TopicIdPartition;
use kafka_coordination::log::LogConfig;
use kafka_coordination::producer::BatchHeader;
use std::collections::BTreeSet;

impl Broker {
    /// Runs a round of the cleaner on some of the compacted logs.
    pub(super) fn compact_logs(&mut self, cx: &mut Context) {
        let Some(compaction) = cx.scenario.compaction else { return };
        let mut config = LogConfig::default();
        (config.compact, config.delete_retention_ms) = (true, compaction.delete_retention_ms);
        self.check_local_replicas(cx);
        for (&id, log) in &mut self.logs {
            if cx.scenario.is_compacted(id.topic_id)
                && cx.injects_faults()
                && cx.rng.percent(compaction.cleaning_percent)
            {
                let end = self.disk.logs.get_mut(&id).unwrap().compact(log, &config, cx.time());
                let committed = cx.checker.log_mut(id);
                committed.compacted_offset = committed.compacted_offset.max(end);
            }
        }
    }

    /// Stores when each replica was last caught up. Some changes are never stored.
    pub(super) fn write_caught_up(&mut self, cx: &mut Context) {
        if cx.scenario.compaction.is_none() || cx.has_bug(Bug::CaughtUpTimeIsNotStored) {
            return;
        }
        for (id, log) in &self.logs {
            let storage = self.disk.logs.get_mut(id).unwrap();
            // A replica without a stored time keeps its log, so the first is stored at once.
            if storage.caught_up.is_none() || storage.is_copy_unfinished || cx.rng.percent(10) {
                storage.caught_up = log.caught_up();
            }
            let registration = self.loader.image().partition(id.topic_id, id.partition).unwrap();
            storage.is_copy_unfinished &= !registration.isr().contains(&self.id)
                || log.end_offset() < cx.checker.log(*id).end_offset();
        }
    }

    /// Ends the run at a gap that `docs/cluster.md` states: a replica that copies a log from its
    /// start does not begin again, even if a tombstone or a marker expires before it gets there.
    pub(super) fn check_copy(&self, id: TopicIdPartition, cx: &mut Context) {
        let storage = &self.disk.logs[&id];
        if storage.is_copy_unfinished && has_missed_deletion(storage, cx.checker.log(id)) {
            cx.coverage.reach(RareState::CopyOutlastedTombstone);
            cx.checker.end_without_violation();
        }
    }

    /// Compares each replica that reaches the end of the committed log with that log. This includes
    /// the ISR, and the replicas that are about to join it.
    pub(super) fn check_contents(&mut self, cx: &mut Context) {
        for (&id, log) in &self.logs {
            let (committed, storage) = (cx.checker.log(id), self.disk.logs.get_mut(&id).unwrap());
            let offsets = committed.start_offset..committed.end_offset();
            if committed.matching_prefix_end(storage).min(log.end_offset()) < offsets.end {
                continue;
            }
            let producers = log.producers();
            let open = producers.producers();
            let open = open.filter(|(id, it)| producers.has_ongoing_transaction(*id, it.epoch()));
            let open: BTreeSet<_> = open.map(|it| it.0).collect();
            if log.end_offset() == offsets.end && !open.iter().eq(committed.open_producers()) {
                let detail = format!("{id:?} on broker {} has {open:?}", self.id);
                return cx.checker.fail(Invariant::ReplicasHaveSameOpenTransactions, detail);
            }
            if committed.compacted_offset == 0 || !storage.take_changed() {
                continue;
            }
            let is_skipped = |it: &BatchHeader| {
                let aborted = log.aborted_between(it.base_offset, it.base_offset + 1);
                aborted.iter().any(|aborted| aborted.producer_id == it.producer_id)
            };
            let served = Contents::of(storage.batches.iter().map(|it| &it.1), &offsets, is_skipped);
            let expected =
                Contents::of(&committed.bytes, &offsets, |it| committed.is_aborted(it.base_offset));
            if served != expected {
                let detail = format!("{id:?} on broker {}: {served:?}, not {expected:?}", self.id);
                cx.checker.fail(Invariant::ReplicasServeSameValues, detail);
            }
        }
    }
}
