//! What is true of a partition, whatever its replicas hold: its leaders, and each batch that was
//! ever below a leader's high watermark.

use crate::storage::{BatchId, Storage, first_value};
use bytes::Bytes;
use kafka_coordination::producer::RecordBatch;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(crate) struct CommittedLog {
    batches: Vec<BatchId>,
    /// The batches as they were appended.
    pub(crate) bytes: Vec<Bytes>,
    /// Below this offset, a cleaner may have removed or rewritten a replica's batches.
    pub(crate) compacted_offset: i64,
    /// The highest log start offset of any leader. No invariant covers the records below it.
    pub(crate) start_offset: i64,
    /// The leader of each leader epoch, or -1.
    pub(crate) leaders: Vec<i32>,
    /// The highest epoch in which a broker has acted as the leader, and its log start offset.
    pub(crate) latest_leader: (i32, i64),
    /// The offset of each batch of an idempotent producer, keyed by the start of its first value.
    idempotent_batches: BTreeMap<[u8; 8], i64>,
    /// The base offsets of the batches of each open transaction, by producer id.
    open_transactions: BTreeMap<i64, Vec<i64>>,
    /// The base offsets of the batches of aborted transactions.
    aborted: BTreeSet<i64>,
    markers: BTreeSet<i64>,
}

impl CommittedLog {
    pub(crate) fn end_offset(&self) -> i64 {
        self.batches.last().map_or(0, |batch| batch.end_offset)
    }

    /// The offset below which a consumer may read.
    pub(crate) fn readable_end(&self, is_read_committed: bool) -> i64 {
        let first_unstable = self.open_transactions.values().map(|it| it[0]).min();
        first_unstable.filter(|_| is_read_committed).unwrap_or_else(|| self.end_offset())
    }

    /// The ids of the producers that have an open transaction, in order.
    pub(crate) fn open_producers(&self) -> impl Iterator<Item = &i64> {
        self.open_transactions.keys()
    }

    /// Whether a replica's batch is one of this log, or what compaction has left of one.
    pub(crate) fn contains(&self, batch: BatchId) -> bool {
        self.batch_at(batch.base_offset).is_some_and(|it| {
            let may_be_rewritten = it.base_offset < self.compacted_offset;
            it == batch || may_be_rewritten && it == BatchId { checksum: it.checksum, ..batch }
        })
    }

    pub(crate) fn is_aborted(&self, offset: i64) -> bool {
        self.batch_at(offset).is_some_and(|it| self.aborted.contains(&it.base_offset))
    }

    pub(crate) fn is_control(&self, offset: i64) -> bool {
        self.markers.contains(&offset)
    }

    /// Returns the batch that contains `offset`, and all later batches.
    pub(crate) fn batches_from(&self, offset: i64) -> &[BatchId] {
        match self.batches.last() {
            Some(last) if offset < last.end_offset => {
                &self.batches[self.batches.partition_point(|it| it.end_offset <= offset)..]
            }
            _ => &[],
        }
    }

    pub(crate) fn batch_at(&self, offset: i64) -> Option<BatchId> {
        self.batches_from(offset).first().copied().filter(|it| it.base_offset <= offset)
    }

    /// Appends a replica's batches up to its high watermark. Returns the offset of an idempotent
    /// producer's batch that is now in the log twice, if any.
    pub(crate) fn extend(&mut self, disk: &Storage, high_watermark: i64) -> Option<i64> {
        let mut duplicate = None;
        let new = disk.batches_from(self.end_offset()).iter();
        for (id, bytes) in new.take_while(|it| it.0.end_offset <= high_watermark) {
            let is_next = id.base_offset == self.end_offset();
            assert!(is_next || id.leader_epoch == 0, "only the log of an earlier cluster has gaps");
            self.batches.push(*id);
            self.bytes.push(bytes.clone());
            let batch = RecordBatch::read(bytes).unwrap();
            let header = batch.header();
            if header.is_control {
                let batches = self.open_transactions.remove(&header.producer_id);
                // The key of a marker has a version and a type, which is 0 for an abort.
                let key = batch.records().unwrap().next().unwrap().unwrap().key.unwrap();
                self.aborted.extend(batches.filter(|_| key[2..] == [0, 0]).unwrap_or_default());
                self.markers.insert(id.base_offset);
            } else if header.is_transactional {
                self.open_transactions.entry(header.producer_id).or_default().push(id.base_offset);
            } else if header.producer_id >= 0 {
                let key = *first_value(&batch).first_chunk().unwrap();
                let first = self.idempotent_batches.insert(key, id.base_offset);
                // A replica that never had the deleted original cannot recognize its retry.
                duplicate = duplicate.or_else(|| first.filter(|first| *first >= self.start_offset));
            }
        }
        duplicate
    }

    /// Returns the offset up to which a replica equals this log, ignoring deleted and compacted
    /// records.
    pub(crate) fn matching_prefix_end(&self, disk: &mut Storage) -> i64 {
        let mut offset = disk.verified_offset.max(self.start_offset);
        while let Some(committed) = self.batches_from(offset).first()
            && match disk.batches_from(offset).first() {
                Some((id, _)) if id.base_offset < committed.end_offset => self.contains(*id),
                _ => committed.base_offset < self.compacted_offset,
            }
        {
            offset = committed.end_offset;
        }
        disk.verified_offset = offset;
        offset
    }
}
