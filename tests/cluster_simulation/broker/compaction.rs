//! A broker's log cleaner, and the checks of what its replicas would serve.

use super::{Broker, Bug};
use crate::checker::Invariant;
use crate::contents::{Contents, has_missed_deletion, live_records};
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
        if cx.scenario.compaction.is_none() {
            return;
        }
        for (id, log) in &mut self.logs {
            let storage = self.disk.logs.get_mut(id).unwrap();
            // Without a stored time a restart ends the need for a refetch, so the first is stored at
            // once. So is an offset that has fallen.
            let offset = log.caught_up().map(|it| it.offset);
            let is_urgent = storage.caught_up.is_none_or(|it| Some(it.offset) > offset);
            if is_urgent || storage.is_copy_unfinished || cx.rng.percent(10) {
                self.replication.note_caught_up(log, cx.now, cx.time());
                storage.caught_up =
                    log.caught_up().filter(|_| !cx.has_bug(Bug::CaughtUpTimeIsNotStored));
            }
            let registration = self.loader.image().partition(id.topic_id, id.partition).unwrap();
            storage.is_copy_unfinished &= !registration.isr().contains(&self.id)
                || log.end_offset() < cx.checker.log(*id).end_offset();
        }
    }

    /// Notes whether a follower has missed a tombstone or a marker. Ends the run at a gap that
    /// `crates/broker/docs/cluster.md` states: a replica that copies a log from its start goes on under a leader
    /// whose cleaner is far ahead of the first one's.
    pub(super) fn check_copy(&mut self, id: TopicIdPartition, cx: &mut Context) {
        let storage = self.disk.logs.get_mut(&id).unwrap();
        if self.logs[&id].needs_refetch() {
            storage.awaits_refetch =
                storage.awaits_refetch || has_missed_deletion(storage, cx.checker.log(id));
        } else if storage.is_copy_unfinished && has_missed_deletion(storage, cx.checker.log(id)) {
            cx.checker.end_without_violation();
        }
    }

    /// Runs a change that replaces a follower's log, and checks that no live record is lost.
    pub(super) fn replace_log(
        &mut self,
        id: TopicIdPartition,
        cx: &mut Context,
        replace: impl FnOnce(&mut Self, &mut Context),
    ) {
        if !cx.scenario.is_compacted(id.topic_id) {
            return replace(self, cx);
        }
        let before = live_records(&self.disk.logs[&id], cx.checker.log(id));
        replace(self, cx);
        let after = live_records(&self.disk.logs[&id], cx.checker.log(id));
        if let Some(lost) = before.iter().find(|it| !after.contains(it)) {
            let detail = format!("{id:?} on broker {} loses {lost:?}", self.id);
            cx.checker.fail(Invariant::ReplicaKeepsLiveRecords, detail);
        }
    }

    /// Compares each replica that reaches the end of the committed log with that log. This includes
    /// the ISR, and the replicas that are about to join it, unless a log is yet to be replaced.
    pub(super) fn check_contents(&mut self, cx: &mut Context) {
        for (&id, log) in &self.logs {
            let (committed, storage) = (cx.checker.log(id), self.disk.logs.get_mut(&id).unwrap());
            let offsets = committed.start_offset..committed.end_offset();
            if committed.matching_prefix_end(storage).min(log.end_offset()) < offsets.end
                || log.needs_refetch()
            {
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
