//! A log that is written in two steps, beside a twin that judges each batch as an `append` does and
//! replays it once it is stored.

use super::{Choices, assert_equal_logs, for_each_seed};
use crate::async_storage::fixtures::{ROOM, arrive, at, new_log, verify};
use crate::replica::{NOW, validated};
use kafka_coordination::broker::{
    Appended, LogBatch, LogError, PartitionLog, PendingWrite, WriteQueue, WriteStart,
};
use kafka_coordination::producer::{
    BatchHeader, ProducerConnection, ProducerEntry, RecordBatch, encode_records,
};
use kafka_coordination::transaction::{ProducerKey, TransactionMarker};
use kafka_coordination::{ErrorCode, TransactionVersion};

const BUSY: ErrorCode = ErrorCode::NotEnoughReplicas;

/// How an append begins.
#[derive(Debug, PartialEq)]
enum Start {
    New(Vec<u8>),
    Duplicate(Appended),
    Refused(LogError),
}

type Store<'a> = &'a mut dyn FnMut(&LogBatch<'_>) -> Result<(), ErrorCode>;

/// Stops an append at its `store`.
fn dry_run(append: impl FnOnce(Store<'_>) -> Result<Appended, LogError>) -> Start {
    let mut stored = None;
    let result = append(&mut |it| {
        stored = Some(it.parts().concat());
        Err(ErrorCode::UnknownServerError)
    });
    stored.map_or_else(|| result.map_or_else(Start::Refused, Start::Duplicate), Start::New)
}

struct Write {
    pending: PendingWrite,
    leader_epoch: Option<i32>,
    /// False once its log is replaced.
    is_current: bool,
}

struct Host {
    connection: ProducerConnection,
    log: PartitionLog,
    twin: PartitionLog,
    stored: Vec<Vec<u8>>,
    recovered_offset: i64,
    writes: Vec<Write>,
    needs_recovery: bool,
}

impl Host {
    fn recover(&mut self) {
        for log in [&mut self.log, &mut self.twin] {
            *log = new_log();
            for bytes in &self.stored {
                log.replay(&RecordBatch::read(bytes).unwrap(), NOW).unwrap();
            }
            log.set_leader_epoch(Some(0));
        }
        for write in &mut self.writes {
            write.is_current = false;
        }
        self.recovered_offset = self.twin.end_offset();
        self.needs_recovery = false;
    }

    fn is_busy(&self) -> bool {
        self.writes.iter().any(|it| it.is_current)
    }

    fn any_producer(&self, choices: &mut Choices) -> (ProducerKey, i32) {
        let id = choices.pick(&[1, 2]);
        let entry = self.twin.producers().producer(id);
        let epoch = entry.map_or(0, |it| it.epoch() + choices.pick(&[-1, 0, 0, 0, 0, 0, 0, 1]));
        let window = entry.filter(|it| it.epoch() == epoch).map(ProducerEntry::window);
        let next = window.map_or(0, |it| it.last_sequence() + 1);
        let sequence = next + choices.pick(&[-2, -1, 0, 0, 0, 0, 1]);
        (ProducerKey::new(id, epoch.max(0)), sequence.max(0))
    }

    fn any_batch(&self, choices: &mut Choices) -> Vec<u8> {
        let (producer, base_sequence) = self.any_producer(choices);
        let idempotent = BatchHeader {
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            base_sequence,
            is_transactional: producer.id == 2,
            ..BatchHeader::new(NOW)
        };
        let header = if choices.one_in(6) { BatchHeader::new(NOW) } else { idempotent };
        encode_records(header, vec![(&b"key"[..], None); choices.pick(&[1, 1, 2])]).unwrap()
    }

    fn produce(&mut self, in_one_step: bool, choices: &mut Choices) {
        let bytes = self.any_batch(choices);
        let batch = validated(&bytes, choices.pick(&[11, 12]));
        let verifies = !self.needs_recovery && !choices.one_in(8);
        let [admitted, twins] = [&mut self.log, &mut self.twin]
            .map(|log| if verifies { verify(log, &batch) } else { None });
        let mut client = arrive(&mut self.connection, &bytes);
        let attempt = client.attempt();
        // The two logs have to agree on any attempt, so also on one after a wrong confirmation.
        if choices.one_in(2) {
            client.take_receipt().confirm();
        }
        let expected = if self.needs_recovery {
            Start::Refused(LogError::NotLeader)
        } else if self.is_busy() {
            Start::Refused(LogError::Storage { code: BUSY })
        } else {
            dry_run(|store| self.twin.append(&batch, attempt, twins, NOW, store))
        };
        if !in_one_step {
            let start = self.log.begin_write(&batch, attempt, admitted, NOW);
            self.began(start, &expected);
            return;
        }
        let result = self.log.append(&batch, attempt, admitted, NOW, |_| Ok(()));
        if let Start::New(bytes) = expected {
            assert!(!result.unwrap().is_duplicate);
            self.store(bytes);
        } else {
            assert_eq!(result.map_or_else(Start::Refused, Start::Duplicate), expected);
        }
    }

    fn mark(&mut self, choices: &mut Choices) {
        let (producer, commit) = (self.any_producer(choices).0, choices.one_in(2));
        let version = choices.pick(&[TransactionVersion::V0, TransactionVersion::V2]);
        let marker = TransactionMarker::new(producer, commit, choices.pick(&[0, 1, 1]), version);
        let expected = if self.needs_recovery {
            Start::Refused(LogError::NotLeader)
        } else if self.is_busy() {
            Start::Refused(LogError::Storage { code: BUSY })
        } else {
            dry_run(|store| self.twin.append_marker(&marker, NOW, store))
        };
        let start = self.log.begin_marker_write(&marker, NOW).map(WriteStart::New);
        self.began(start, &expected);
    }

    fn began(&mut self, start: Result<WriteStart, LogError>, expected: &Start) {
        if !matches!(expected, Start::Refused(_)) {
            self.twin.advance_high_watermark(self.recovered_offset);
        }
        let start = match start {
            Ok(WriteStart::New(pending)) => {
                let (bytes, leader_epoch) =
                    (pending.batch().parts().concat(), self.twin.leader_epoch());
                self.writes.push(Write { pending, leader_epoch, is_current: true });
                Start::New(bytes)
            }
            Ok(WriteStart::Duplicate(appended)) => Start::Duplicate(appended),
            Err(error) => Start::Refused(error),
        };
        assert_eq!(start, *expected);
    }

    fn store(&mut self, bytes: Vec<u8>) {
        self.twin.replay(&RecordBatch::read(&bytes).unwrap(), NOW).unwrap();
        self.stored.push(bytes);
    }

    fn written(&mut self, write: Write, choices: &mut Choices) {
        let base_offset = if choices.one_in(30) {
            choices.pick(&[i64::MIN, -1, i64::MAX - 2, i64::MAX - 1, i64::MAX])
        } else {
            self.twin.end_offset().saturating_add(choices.pick(&[-1, 0, 0, 0, 0, 0, 1, 1, 9]))
        };
        let batch = write.pending.batch().clone();
        let is_valid = write.is_current
            && write.leader_epoch == self.twin.leader_epoch()
            && base_offset >= self.twin.end_offset();
        let end_offset = base_offset.checked_add(batch.header().count.into());
        let result = write.pending.written(&mut self.log, base_offset, NOW);
        if let Some(end_offset) = end_offset.filter(|_| is_valid) {
            let appended = result.unwrap();
            assert_eq!(appended.poll(&self.log), Some(Ok(())));
            assert_eq!((appended.offsets, appended.is_duplicate), (base_offset..end_offset, false));
            self.store(at(base_offset, &batch.parts().concat()));
            self.twin.advance_high_watermark(end_offset);
        } else {
            assert_eq!(result, Err(LogError::NotLeader));
            self.needs_recovery |= write.is_current;
        }
    }

    fn finish(&mut self, choices: &mut Choices) {
        let Some(write) = choices.take(&mut self.writes) else { return };
        match choices.below(10) {
            0 => self.needs_recovery |= write.is_current,
            1..3 => write.pending.refused(&mut self.log),
            _ => self.written(write, choices),
        }
    }

    fn step(&mut self, choices: &mut Choices) {
        if choices.one_in(if self.needs_recovery { 3 } else { 25 }) {
            self.recover();
        }
        match choices.below(24) {
            0..8 => self.produce(false, choices),
            8 => self.produce(true, choices),
            9..11 => self.mark(choices),
            11 => {
                let leader_epoch = choices.pick(&[None, Some(0), Some(0), Some(1)]);
                self.log.set_leader_epoch(leader_epoch);
                self.twin.set_leader_epoch(leader_epoch);
            }
            12 if self.is_busy() || self.needs_recovery => {
                assert!(WriteQueue::new(ROOM).open_compacted(&mut self.log, 0).is_err());
                // No batch can be read whose last offset is `i64::MAX`.
                let bytes = at(self.log.end_offset().min(i64::MAX - 2), &self.any_batch(choices));
                assert!(self.log.replay(&RecordBatch::read(&bytes).unwrap(), NOW).is_err());
            }
            _ => self.finish(choices),
        }
    }
}

#[test]
fn a_write_in_two_steps_equals_an_append_at_the_assigned_offset() {
    for_each_seed(100, |choices| {
        let mut host = Host {
            connection: ProducerConnection::new(),
            log: new_log(),
            twin: new_log(),
            stored: Vec::new(),
            recovered_offset: 0,
            writes: Vec::new(),
            needs_recovery: false,
        };
        host.recover();
        for _ in 0..60 {
            host.step(choices);
            assert_eq!(host.log.needs_recovery(), host.needs_recovery);
            assert_equal_logs(&host.log, &host.twin);
        }
    });
}
