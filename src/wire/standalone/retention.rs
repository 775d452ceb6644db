//! Retention, and the expiration of producers.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::Bound;

use super::Broker;
use super::checkpoint::STEP_PARTITIONS;
use super::index::{StoredBatch, UNKNOWN_TIME};
use super::journal::Position;
use super::logs::Partition;
use super::reads::{MAX_SPANS, Reader, Reads};
use crate::codec::RecordBatch;
use crate::events::info;
use crate::time::Monotonic;
use crate::topic::{TopicId, TopicIdPartition, TopicPartition};

/// Kafka's `producer.id.expiration.check.interval.ms`.
const PRODUCER_EXPIRATION_INTERVAL_MS: i64 = 600_000;

/// The periodic visit of all partitions.
#[derive(Debug, Default)]
pub(super) struct Sweep {
    /// `None` before the first poll.
    deadline: Option<Monotonic>,
    /// The next partition of the visit that is in progress.
    cursor: Option<TopicIdPartition>,
    /// The position after the start offsets of the last visit.
    last_changes: Position,
    next_expiration: Monotonic,
    expires_producers: bool,
    /// Whether records were stored since the last visit.
    pub(super) has_new_records: bool,
    /// The partitions whose retention stops at a batch of unknown time.
    undated: BTreeSet<TopicIdPartition>,
    /// The batches of one of them that are being read for their times.
    dating: Option<(TopicIdPartition, Vec<StoredBatch>, Reads)>,
}

impl Sweep {
    pub(super) const fn next_deadline(&self) -> Option<Monotonic> {
        self.deadline
    }

    pub(super) fn reads(&mut self) -> Option<&mut Reads> {
        self.dating.as_mut().map(|(_, _, reads)| reads)
    }
}

impl Broker {
    /// Takes one step, if one is due.
    pub(super) fn sweep_logs(&mut self) {
        if self.sweep.deadline.is_none_or(|deadline| deadline <= self.now) {
            self.step_sweep();
        }
        self.date_batches();
    }

    fn step_sweep(&mut self) {
        let cursor = self.sweep.cursor.take().or_else(|| self.begin_sweep());
        self.sweep.cursor = cursor.and_then(|cursor| self.sweep_from(cursor));
        if cursor.is_some() && self.sweep.cursor.is_none() {
            self.copier.begin_pass(self.sweep.last_changes);
        }
        let interval_ms =
            self.config.retention_check_interval_ms.min(PRODUCER_EXPIRATION_INTERVAL_MS);
        let pause_ms = if self.sweep.cursor.is_some() { 0 } else { interval_ms };
        self.sweep.deadline = Some(self.now.saturating_add(pause_ms));
    }

    fn begin_sweep(&mut self) -> Option<TopicIdPartition> {
        // While the storage fails, each visit would queue the same changes again.
        if !self.journal.is_committed(self.sweep.last_changes) {
            return None;
        }
        // A broker with new records reaches its next checkpoints anyway.
        let is_idle =
            !core::mem::take(&mut self.sweep.has_new_records) && self.sweep.deadline.is_some();
        if is_idle && self.logs.objects.needs_checkpoint() {
            self.checkpoints.request_for_deletions(self.now);
        }
        // Like a write time, it may be from a clock that was ahead.
        if self.logs.upgrade_time > Some(self.time) {
            self.logs.upgrade_time = Some(self.time);
            self.checkpoints.is_requested = true;
        }
        self.copier.merges.begin_check(&mut self.logs, self.time);
        self.sweep.expires_producers =
            self.sweep.deadline.is_none() || self.now >= self.sweep.next_expiration;
        if self.sweep.expires_producers {
            self.sweep.next_expiration = self.now.saturating_add(PRODUCER_EXPIRATION_INTERVAL_MS);
            // Transactional offset commits leave producers in this log too.
            self.logs.groups.expire_producers(self.time);
        }
        Some(TopicIdPartition::new(TopicId::ZERO, 0))
    }

    /// Returns where the next step begins, if there is one.
    fn sweep_from(&mut self, mut cursor: TopicIdPartition) -> Option<TopicIdPartition> {
        let upgrade_time = self.logs.upgrade_time.unwrap_or(self.time);
        let visits_all = self.sweep.expires_producers || self.copier.merges.needs_visits();
        let mut from = Bound::Included(cursor.topic_id);
        for _ in 0..STEP_PARTITIONS {
            let (&id, topic) = self.logs.topics.0.range_mut((from, Bound::Unbounded)).next()?;
            if id != cursor.topic_id {
                cursor = TopicIdPartition::new(id, 0);
            }
            // A start offset is stored after the queued changes, so it must follow their retention.
            let config =
                self.planned.queued_configs(id).map_or(topic.log_config, |it| it.log_config);
            let has_limit = config.retention_ms.is_some() || config.retention_bytes.is_some();
            let has_retention = config.delete && has_limit;
            let compacts = config.compact && self.logs.compacts;
            let partition = topic.partitions.get_mut(cursor.partition.unsigned_abs() as usize);
            let partition = partition.filter(|_| has_retention || compacts || visits_all);
            let Some(Partition { log, index }) = partition else {
                from = Bound::Excluded(id);
                cursor.partition = i32::MAX;
                continue;
            };
            from = Bound::Included(id);
            if self.sweep.expires_producers {
                log.expire_producers(self.time);
            }
            // A new start offset would end the round, so a long one would never finish.
            if self.copier.is_compacting(cursor) {
                self.check_backlog(cursor);
                cursor.partition += 1;
                continue;
            }
            if compacts || config.delete && config.retention_ms.is_some() {
                // Unless the lower time is stored, each start would count anew.
                index.limit_write_times(self.time, |batch| {
                    self.logs.objects.rows_changed(batch.write);
                    self.checkpoints.is_requested = true;
                });
            }
            let expired = has_retention
                .then(|| index.expired_offset(&config, self.time, upgrade_time))
                .flatten();
            let oldest = index.batches_from(expired.unwrap_or(0)).next();
            if config.delete
                && config.retention_ms.is_some()
                && oldest.is_some_and(|it| it.max_timestamp == UNKNOWN_TIME)
            {
                self.sweep.undated.insert(cursor);
            }
            self.copier.merges.visit(cursor, index);
            if let Some(offset) = expired {
                let TopicPartition { topic, partition } = log.partition();
                let start_offset = log.start_offset();
                info!(%topic, partition, start_offset, new_start_offset = offset, "retention deletes records");
                self.queue_start_offset(cursor, offset);
                self.sweep.last_changes = self.journal.changes_end;
            }
            self.check_backlog(cursor);
            cursor.partition += 1;
        }
        Some(cursor)
    }

    /// Reads batches of unknown time. Such a batch is not old, and would keep all later ones for good.
    fn date_batches(&mut self) {
        if let Some((partition, batches, reads)) =
            self.sweep.dating.take_if(|it| it.2.is_finished())
            && let Some(offset) = self.set_times(partition, &batches, &reads)
        {
            self.read_times(partition, offset, MAX_SPANS);
        }
        while self.sweep.dating.is_none()
            && let Some(partition) = self.sweep.undated.pop_first()
        {
            // If the first batch is damaged, each check would read all others in vain.
            self.read_times(partition, 0, 1);
        }
    }

    /// Returns where to go on, if all the batches that were read have expired.
    fn set_times(
        &mut self,
        partition: TopicIdPartition,
        batches: &[StoredBatch],
        reads: &Reads,
    ) -> Option<i64> {
        let retention_ms = self.logs.topics.0.get(&partition.topic_id)?.log_config.retention_ms?;
        let index = &mut self.logs.topics.get(partition.topic_id, partition.partition).ok()?.index;
        let mut has_expired = true;
        let mut end_offset = None;
        for stored in batches {
            let Some(read) = reads.bytes(stored, |it| self.limits.unreadable(it, self.now)) else {
                break;
            };
            // A batch that cannot be read is logged, and stays.
            let header = *RecordBatch::read(read.ok()?).ok()?.header();
            index.set_time(stored, header.max_timestamp);
            has_expired &= self.time.millis_since(header.max_timestamp) > retention_ms;
            end_offset = Some(stored.end_offset());
        }
        end_offset.filter(|_| has_expired)
    }

    fn read_times(&mut self, partition: TopicIdPartition, offset: i64, count: usize) {
        let Ok(Partition { index, .. }) =
            self.logs.topics.get(partition.topic_id, partition.partition)
        else {
            return;
        };
        let later = index.batches_from(offset).skip_while(|it| it.max_timestamp != UNKNOWN_TIME);
        let is_undated = |it: &StoredBatch| it.max_timestamp == UNKNOWN_TIME && !it.is_unlisted();
        let batches: Vec<_> = later.take(count).take_while(is_undated).collect();
        if !batches.is_empty() {
            let reads = self.start_reads(Reader::Retention, &batches);
            self.sweep.dating = Some((partition, batches, reads));
        }
    }
}
