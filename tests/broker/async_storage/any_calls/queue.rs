//! A write queue beside its reference. The host keeps every log, and may use it after its replacement.

use super::queue_reference::{Batch, Log, Reference, Update};
use super::{Choices, for_each_seed};
use crate::async_storage::fixtures::ORDERS;
use crate::replica::{NOW, validated};
use kafka_coordination::broker::{
    Appended, LogBatch, PartitionLog, PendingCheckpoint, QueueUpdate, QueuedWrite, WriteQueue,
};
use kafka_coordination::producer::{Attempt, BatchHeader, RecordBatch, encode_records};
use kafka_coordination::transaction::{ProducerKey, TransactionMarker};
use kafka_coordination::{ErrorCode, TopicPartition, TransactionVersion};

/// A batch without a producer, so that the log takes any.
fn records(header: BatchHeader, count: usize) -> Vec<u8> {
    encode_records(header, vec![(&b"key"[..], None); count]).unwrap()
}

/// An append, and the checkpoint that began after it.
struct Wait {
    log: usize,
    leader_epoch: Option<i32>,
    appended: Appended,
    checkpoint: PendingCheckpoint,
}

struct Host {
    queue: WriteQueue,
    logs: Vec<PartitionLog>,
    writes: Vec<(usize, QueuedWrite)>,
    updates: Vec<(Update, QueueUpdate)>,
    waits: Vec<Wait>,
    reference: Reference,
}

impl Host {
    fn new(max_bytes: usize) -> Self {
        Self {
            queue: WriteQueue::new(max_bytes),
            logs: Vec::new(),
            writes: Vec::new(),
            updates: Vec::new(),
            waits: Vec::new(),
            reference: Reference::new(max_bytes),
        }
    }

    /// Opens a new log that ends near the partition's committed batches.
    fn recover(&mut self, partition: i32, choices: &mut Choices) {
        let owner = self.reference.owners.get(&partition);
        let committed = owner.map_or(0, |it| self.reference.logs[*it].committed_offset);
        let start_offset = (committed + choices.pick(&[-1, 0, 0, 0, 1])).max(0);
        let mut log = PartitionLog::new(TopicPartition::new(ORDERS, partition), <_>::default());
        log.advance_start_offset(start_offset);
        let mut expected = Log {
            partition,
            end_offset: start_offset,
            high_watermark: start_offset,
            ..Log::default()
        };
        for _ in 0..choices.pick(&[0, 0, 1, 2]) {
            let (gap, epoch) = (choices.one_in(5), choices.pick(&[-1, 0, 0, 1]));
            let base_offset = expected.end_offset + i64::from(gap);
            let header =
                BatchHeader { base_offset, partition_leader_epoch: epoch, ..BatchHeader::new(NOW) };
            log.replay(&RecordBatch::read(&records(header, 1)).unwrap(), NOW).unwrap();
            expected.end_offset = base_offset + 1;
            expected.has_gap |= gap;
            expected.epochs.extend((epoch >= 0).then_some(epoch));
        }
        self.logs.push(log);
        self.reference.logs.push(expected);
        self.open(self.logs.len() - 1, choices);
    }

    fn open(&mut self, log: usize, choices: &mut Choices) {
        let (leader_epoch, is_compacted) = (choices.pick(&[0, 1]), choices.one_in(3));
        let open = if is_compacted { WriteQueue::open_compacted } else { WriteQueue::open };
        let opened = open(&mut self.queue, &mut self.logs[log], leader_epoch);
        assert_eq!(opened.is_ok(), self.reference.open(log, leader_epoch, is_compacted));
    }

    fn append(&mut self, log: usize, choices: &mut Choices) {
        let (is_produced, bypasses_queue) = (!choices.one_in(3), choices.one_in(40));
        let count = if is_produced { choices.pick(&[1, 1, 2, 3]) } else { 1 };
        let Log { end_offset, leader_epoch, .. } = self.reference.logs[log];
        let offsets = end_offset..end_offset + count as i64;
        let mut expected = Err(ErrorCode::NotLeaderOrFollower);
        let store = |it: &LogBatch<'_>| {
            if bypasses_queue {
                expected = Ok(());
                return Ok(());
            }
            let (offsets, bytes) = (offsets.clone(), it.parts().concat());
            expected = self.reference.push(Batch { log, offsets, bytes, is_produced, write: None });
            self.queue.push(it)
        };
        let result = if is_produced {
            let bytes = records(BatchHeader::new(NOW), count);
            self.logs[log].append(
                &validated(&bytes, 12),
                Attempt::WITHOUT_CONNECTION,
                None,
                NOW,
                store,
            )
        } else {
            let producer = ProducerKey::new(1, 0);
            let marker = TransactionMarker::new(producer, true, 0, TransactionVersion::V0);
            self.logs[log].append_marker(&marker, NOW, store)
        };
        assert_eq!(result.clone().map(drop).map_err(ErrorCode::from), expected);
        if let Ok(appended) = result {
            let checkpoint = self.logs[log].begin_checkpoint().unwrap();
            assert_eq!((&appended.offsets, checkpoint.offset()), (&offsets, offsets.end));
            self.reference.logs[log].end_offset = offsets.end;
            self.reference.logs[log].epochs.push(leader_epoch.unwrap());
            self.waits.push(Wait { log, leader_epoch, appended, checkpoint });
        }
    }

    /// The limit is near the size of some of the queued batches.
    fn write(&mut self, choices: &mut Choices) {
        let queued = self.reference.batches.iter().filter(|it| it.write.is_none());
        let size: usize = queued.take(choices.below(4)).map(|it| it.bytes.len()).sum();
        let max_bytes = choices.pick(&[size.saturating_sub(1), size, size + 1, usize::MAX]);
        let (write, expected) =
            (self.queue.next_write(max_bytes), self.reference.next_write(max_bytes));
        assert_eq!(write.is_some(), expected.is_some());
        let Some((write, (id, batches))) = write.zip(expected) else { return };
        assert_eq!(write.batches().len(), batches.len());
        for (batch, expected) in write.batches().iter().zip(batches) {
            assert_eq!(batch.partition(), self.logs[expected.log].partition());
            assert_eq!(
                (batch.offsets(), batch.parts().concat()),
                (expected.offsets, expected.bytes)
            );
        }
        self.writes.push((id, write));
    }

    fn report(&mut self, choices: &mut Choices) {
        let Some((id, write)) = choices.take(&mut self.writes) else { return };
        let (mut updates, mut expected) = match choices.below(8) {
            0 => (self.queue.failed(write), self.reference.failed(id)),
            1 => {
                drop(write);
                self.reference.dropped(id);
                return;
            }
            _ => (self.queue.stored(write), self.reference.stored(id)),
        };
        updates.sort_by_key(|it| it.partition().partition);
        expected.sort_by_key(|it| self.reference.logs[it.0].partition);
        let partitions = expected.iter().map(|it| self.logs[it.0].partition());
        assert!(updates.iter().map(QueueUpdate::partition).eq(partitions), "{updates:?}");
        self.updates.extend(expected.into_iter().zip(updates));
    }

    fn apply(&mut self, other_log: usize, choices: &mut Choices) {
        let Some((expected, update)) = choices.take(&mut self.updates) else { return };
        let log = if choices.one_in(5) { other_log } else { expected.0 };
        update.apply(&mut self.logs[log]);
        self.reference.apply(expected, log);
    }

    fn poll(&self, other_log: usize, choices: &mut Choices) {
        for wait in &self.waits {
            let index = if choices.one_in(5) { other_log } else { wait.log };
            let log = &self.reference.logs[index];
            let expected = if (index, log.leader_epoch) == (wait.log, wait.leader_epoch) {
                (log.high_watermark >= wait.appended.offsets.end).then_some(Ok(()))
            } else {
                Some(Err(ErrorCode::NotLeaderOrFollower))
            };
            assert_eq!(wait.appended.poll(&self.logs[index]), expected);
            assert_eq!(wait.checkpoint.poll(&self.logs[index]).map(|it| it.map(drop)), expected);
        }
    }

    /// The calls of a host that takes the log for one without a queue.
    fn misuse(&mut self, index: usize, choices: &mut Choices) {
        let (log, expected) = (&mut self.logs[index], &mut self.reference.logs[index]);
        let header = BatchHeader { base_offset: log.end_offset(), ..BatchHeader::new(NOW) };
        let bytes = records(header, 1);
        match choices.below(3) {
            0 => {
                let leader_epoch = choices.pick(&[None, Some(0), Some(1), Some(1)]);
                log.set_leader_epoch(leader_epoch);
                expected.leader_epoch = leader_epoch.filter(|_| !expected.needs_recovery);
            }
            1 => {
                log.advance_high_watermark(i64::MAX);
                if !expected.was_opened {
                    expected.high_watermark = expected.end_offset;
                }
            }
            _ if expected.was_opened => {
                assert!(log.replay(&RecordBatch::read(&bytes).unwrap(), NOW).is_err());
                let bytes = records(BatchHeader::new(NOW), 1);
                assert!(
                    log.begin_write(&validated(&bytes, 12), Attempt::WITHOUT_CONNECTION, None, NOW)
                        .is_err()
                );
            }
            _ => {}
        }
    }

    fn step(&mut self, choices: &mut Choices) {
        let partition = choices.pick(&[0, 1, 2]);
        let owner = self.reference.owners.get(&partition).copied();
        let is_usable = owner.is_some_and(|it| self.reference.logs[it].leader_epoch.is_some());
        if self.logs.is_empty() || choices.one_in(if is_usable { 15 } else { 3 }) {
            self.recover(partition, choices);
            return;
        }
        let any_log = choices.below(self.logs.len());
        let log = owner.filter(|_| !choices.one_in(8)).unwrap_or(any_log);
        match choices.below(32) {
            0..12 => self.append(log, choices),
            12..18 => self.write(choices),
            18..22 => self.report(choices),
            22..26 => self.apply(log, choices),
            26..28 => self.poll(log, choices),
            28..30 => self.misuse(log, choices),
            30 => self.open(any_log, choices),
            _ => {
                self.queue.close(&mut self.logs[log]);
                self.reference.close(log);
            }
        }
        let expected = &self.reference.logs[log];
        let is_stored = !expected.was_opened || expected.high_watermark == expected.end_offset;
        let offset = self.logs[log].try_checkpoint().ok().map(|it| it.offset);
        assert_eq!(offset, is_stored.then_some(expected.end_offset));
    }

    fn check(&self) {
        let batches = &self.reference.batches;
        assert_eq!(self.queue.size_bytes(), batches.iter().map(|it| it.bytes.len()).sum::<usize>());
        assert_eq!(self.queue.has_write(), batches.iter().any(|it| it.write.is_none()));
        for (log, it) in self.logs.iter().zip(&self.reference.logs) {
            assert_eq!(
                (log.leader_epoch(), log.high_watermark(), log.end_offset(), log.needs_recovery()),
                (it.leader_epoch, it.high_watermark, it.end_offset, it.needs_recovery)
            );
        }
    }
}

#[test]
fn each_call_of_a_write_queue_has_the_result_of_the_reference() {
    for_each_seed(150, |choices| {
        let size = records(BatchHeader::new(NOW), 1).len();
        let limits = [0, size, size + 1, 2 * size, 4 * size, usize::MAX, usize::MAX];
        let mut host = Host::new(choices.pick(&limits));
        for _ in 0..120 {
            host.step(choices);
            host.check();
        }
    });
}
