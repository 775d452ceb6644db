//! What becomes of the log apart from its writes: deletions, compaction, lost checkpoints and crashes.

use super::super::Disk;
use super::{FIRST_TRANSACTIONAL, Job, World};
use kafka_coordination::producer::BatchHeader;
use rand::RngExt;

impl World {
    /// Stores a checkpoint, and deletes nothing, a part, or all that is committed.
    pub(super) fn delete(&mut self, amount: usize) {
        let disk = self.broker.disk();
        if self.random.random() {
            self.durable_start = disk.start;
        }
        if disk.start > 0 {
            self.reached.insert("a deletion");
        }
        let part = self.random.random_range(0..=disk.high_watermark);
        let offset = [0, part, disk.high_watermark][amount];
        self.broker.delete_below(offset);
    }

    /// The committed batches of a client that no truncation removes, without the markers.
    fn committed_batches(&self, client: usize) -> impl Iterator<Item = &BatchHeader> {
        let disk = &self.broker.partition.host.disk;
        let headers = disk.batches.iter().map(|it| &it.0).filter(|it| !it.is_control);
        headers.filter(move |it| {
            it.producer_id.try_into() == Ok(client) && it.base_offset < disk.high_watermark
        })
    }

    /// Whether a load needs this batch of a client, to know that client or to recognise a retry.
    fn is_needed(&self, client: usize, batch: &BatchHeader) -> bool {
        let state = &self.clients[client];
        (batch.producer_epoch == state.epoch && batch.base_sequence >= state.acknowledged)
            || self.committed_batches(client).last() == Some(batch)
    }

    /// Removes replaced batches and aborted transactions, as far as the rules for checkpoints allow.
    pub(super) fn compact(&mut self) {
        let (oracle, disk) = (self.oracle(), &self.broker.partition.host.disk);
        let Some(last_covered) = disk.checkpoint.as_ref().and_then(|it| it.get(8..)?.first_chunk())
        else {
            return;
        };
        let end = oracle.last_stable_offset.min(i64::from_be_bytes(*last_covered));
        // A load has read the log as it was at its start.
        if !self.broker.partition.host.jobs.is_empty() {
            return;
        }
        let mut removed = Vec::new();
        for client in 0..FIRST_TRANSACTIONAL {
            let replaced = self.committed_batches(client).filter(|it| !self.is_needed(client, it));
            removed.extend(replaced.map(|it| (it.base_offset, false)).filter(|it| it.0 < end));
        }
        for (&marker, first) in oracle.aborted.range(..end) {
            let client = first.producer_id.try_into().unwrap();
            // Its batches go no later than its marker, which stays, is emptied, or is removed.
            let fate = self.random.random_range(0..3);
            let batches = self.committed_batches(client);
            let batches: Vec<_> = batches
                .filter(|it| (first.base_offset..marker).contains(&it.base_offset))
                .collect();
            if !batches.iter().any(|it| self.is_needed(client, it)) {
                removed.extend(batches.iter().map(|it| (it.base_offset, false)));
                removed.extend((fate > 0).then_some((marker, fate == 1)));
            }
        }
        let disk = self.broker.disk();
        self.durable_start = disk.start;
        removed.retain(|it| it.0 >= disk.start && !disk.compacted.contains_key(&it.0));
        for (offset, keeps_header) in removed {
            disk.compact(offset, keeps_header);
            let is_marker = oracle.aborted.contains_key(&offset);
            self.reached.insert(if is_marker { "a compacted marker" } else { "a compaction" });
        }
    }

    pub(super) fn free_compacted_markers(&mut self) {
        let (queue, disk) = (&mut self.broker.partition.queue, &self.broker.partition.host.disk);
        let entries = queue.stats().aborted_transactions;
        queue.retain_aborted(|marker| !disk.compacted.contains_key(&marker));
        self.index_changes += usize::from(queue.stats().aborted_transactions < entries);
    }

    /// Damages the checkpoint, unless it is the only copy of a client, whose retry would be stored twice.
    pub(super) fn lose_checkpoint(&mut self) {
        let Disk { start, high_watermark, ref batches, .. } = self.broker.partition.host.disk;
        let is_only_copy = |client| {
            // A client that was fenced before its first batch has only a marker.
            let committed =
                batches.iter().map(|it| &it.0).filter(|it| it.base_offset < high_watermark);
            let last = committed.rev().find(|it| it.producer_id.try_into() == Ok(client));
            let needed = self.committed_batches(client).filter(|it| self.is_needed(client, it));
            needed.chain(last).any(|it| it.base_offset < start)
        };
        if (0..self.clients.len()).any(is_only_copy) || !self.broker.partition.host.jobs.is_empty()
        {
            return;
        }
        let disk = self.broker.disk();
        if disk.checkpoint.as_mut().and_then(Vec::pop).is_some() {
            self.reached.insert(if start > 0 {
                "a lost checkpoint after a deletion"
            } else {
                "a lost checkpoint"
            });
            (self.durable_start, self.known_from) = (start, start);
            let end = disk.end();
            self.broker.truncate(end);
            // The damaged file is gone before the next crash or compaction.
            (0..2).for_each(|_| self.broker.end_job(super::Stored, 0));
        }
    }

    /// It can undo the last deletions. The host may then take the index over, or return it to the queue.
    pub(super) fn crash(&mut self, landed: usize) {
        let host = &mut self.broker.partition.host;
        if let Some(Job::Write(write)) = host.jobs.front() {
            host.disk.store(write.bytes(), landed);
        }
        if host.disk.start > self.durable_start {
            self.reached.insert("an undone deletion");
            host.disk.start = self.durable_start;
        }
        let has_hosts_checkpoint =
            host.disk.checkpoint.as_ref().is_some_and(|it| it.starts_with(b"KPC1"));
        if host.disk.own_index.is_some() && self.random.random() {
            host.disk.own_index = None;
            if has_hosts_checkpoint {
                self.reached.insert("a switch to the queue's index");
            }
        } else if host.disk.own_index.is_none()
            && !has_hosts_checkpoint
            && self.random.random_ratio(1, 3)
        {
            host.disk.own_index = Some(Vec::new());
            self.reached.insert("a switch to the host's index");
        }
        self.restart();
    }
}
