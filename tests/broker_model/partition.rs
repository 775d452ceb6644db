//! A log, the batches that its storage has, and the clients that write to it.

use super::NOW;
use crate::one_batch::OneBatch as _;
use bytes::Bytes;
use core::hash::{Hash, Hasher};
use core::ops::Range;
use kafka_coordination::TopicPartition;
use kafka_coordination::broker::{
    Appended, LogValidator, PartitionLog, PendingCheckpoint, ValidBatch,
};
use kafka_coordination::producer::{
    Attempt, BatchHeader, ProducerConnection, Receipt, RecordBatch, encode_records,
};
use std::sync::LazyLock;

/// The invariant that is violated, if any.
pub(super) type Verdict = Result<(), &'static str>;

/// The violation after which a client takes a lost batch for delivered.
pub(super) const OVERTAKEN: &str = "a batch has overtaken another";

pub(super) const fn ensure(condition: bool, violation: &'static str) -> Verdict {
    if condition { Ok(()) } else { Err(violation) }
}

/// A client's batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Batch {
    /// The first of one producer, with two records.
    First,
    /// That producer's next.
    Second,
    /// Another producer's.
    Other,
}

static BYTES: LazyLock<[Vec<u8>; 3]> = LazyLock::new(|| {
    [(1, 0, 2), (1, 2, 1), (2, 0, 1)].map(|(producer_id, base_sequence, count)| {
        let header = BatchHeader::new(NOW);
        let header = BatchHeader { producer_id, producer_epoch: 0, base_sequence, ..header };
        encode_records(header, vec![(&b"key"[..], None); count]).unwrap()
    })
});

impl Batch {
    pub(super) fn valid(self) -> &'static ValidBatch<'static> {
        static VALID: LazyLock<[ValidBatch<'static>; 3]> = LazyLock::new(|| {
            BYTES
                .each_ref()
                .map(|it| LogValidator::default().validate(it, 12, NOW, &mut |_, _| None).unwrap())
        });
        &VALID[self as usize]
    }

    pub(super) const fn of(header: &BatchHeader) -> Self {
        match (header.producer_id, header.base_sequence) {
            (1, 0) => Self::First,
            (1, _) => Self::Second,
            _ => Self::Other,
        }
    }
}

/// A batch on its way through the host.
pub(super) struct Request {
    pub(super) batch: Batch,
    receipt: Receipt,
}

/// A batch at its offsets.
type Placed = (Batch, Range<i64>);

pub(super) struct Partition {
    pub(super) log: PartitionLog,
    /// The batches that the log has appended or recovered.
    appended: Vec<Placed>,
    /// The batches that each later recovery finds.
    stored: Vec<Placed>,
    stored_bytes: Vec<Vec<u8>>,
    /// One begins after each append. It has these batches.
    checkpoints: Vec<(Vec<Placed>, PendingCheckpoint)>,
    stored_checkpoint: Option<Bytes>,
    unacknowledged: Vec<Batch>,
    /// No failure closes it.
    connection: ProducerConnection,
    /// Whether the host ignores what the connection says.
    has_rules_of_kafka: bool,
    /// The last batch that the first producer has sent. While the second is not acknowledged, that and
    /// `has_sent_second` stand for the connection's note in the hash.
    last_sent: Option<Batch>,
    has_sent_second: bool,
    waiting: Vec<(Request, Appended)>,
}

impl Hash for Partition {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let log = &self.log;
        (log.leader_epoch(), log.high_watermark(), log.end_offset()).hash(state);
        (log.needs_recovery(), self.last_sent, self.has_sent_second, &self.unacknowledged)
            .hash(state);
        (&self.appended, &self.stored, &self.stored_checkpoint, self.checkpoints.len()).hash(state);
        for (request, appended) in &self.waiting {
            (request.batch, &appended.offsets, appended.poll(log)).hash(state);
        }
    }
}

impl Partition {
    pub(super) fn new(index: i32, batches: &[Batch]) -> Self {
        Self {
            log: PartitionLog::new(TopicPartition::new("orders", index), <_>::default()),
            appended: Vec::new(),
            stored: Vec::new(),
            stored_bytes: Vec::new(),
            checkpoints: Vec::new(),
            stored_checkpoint: None,
            unacknowledged: batches.to_vec(),
            connection: ProducerConnection::new(),
            has_rules_of_kafka: false,
            last_sent: None,
            has_sent_second: false,
            waiting: Vec::new(),
        }
    }

    pub(super) const fn is_acknowledged(&self) -> bool {
        self.unacknowledged.is_empty()
    }

    pub(super) const fn use_rules_of_kafka(&mut self) {
        self.has_rules_of_kafka = true;
    }

    /// The batches that can arrive next, also as the retry of one that waits. A client retries from its
    /// oldest batch, and the next may follow that one, whatever its result.
    pub(super) fn sendable(&self) -> Vec<Batch> {
        let may_follow =
            self.last_sent == Some(Batch::First) || !self.unacknowledged.contains(&Batch::First);
        let batches = self.unacknowledged.iter().copied();
        batches.filter(|it| *it != Batch::Second || may_follow).collect()
    }

    /// Passes a batch through the connection.
    pub(super) fn receive(&mut self, batch: Batch) -> (Request, Attempt) {
        if batch != Batch::Other {
            self.last_sent = Some(batch);
            self.has_sent_second |= batch == Batch::Second;
        }
        let bytes = Bytes::from_static(&BYTES[batch as usize]);
        let mut client =
            self.connection.check("orders", self.log.partition().partition, bytes).unwrap();
        let attempt =
            if self.has_rules_of_kafka { Attempt::WITHOUT_CONNECTION } else { client.attempt() };
        (Request { batch, receipt: client.take_receipt() }, attempt)
    }

    /// Lets the request of a batch wait for its commit.
    pub(super) fn wait_for(&mut self, request: Request, appended: Appended) {
        let batch = request.batch;
        if !appended.is_duplicate {
            self.appended.push((batch, appended.offsets.clone()));
            self.checkpoints.push((self.appended.clone(), self.log.begin_checkpoint().unwrap()));
        }
        // The client has given up an earlier request with this batch.
        self.waiting.retain(|it| it.0.batch != batch);
        self.waiting.push((request, appended));
        self.waiting.sort_by_key(|it| it.0.batch);
    }

    pub(super) fn stored_end_offset(&self) -> i64 {
        self.stored.last().map_or(0, |it| it.1.end)
    }

    pub(super) fn store(&mut self, bytes: Vec<u8>) -> Verdict {
        let header = *RecordBatch::read(&bytes).unwrap().header();
        let batch = Batch::of(&header);
        let is_stored = |batch| self.stored.iter().any(|it| it.0 == batch);
        ensure(!is_stored(batch), "a batch is stored twice")?;
        ensure(batch != Batch::Second || is_stored(Batch::First), OVERTAKEN)?;
        ensure(header.base_offset >= self.stored_end_offset(), "an offset is stored twice")?;
        self.stored.push((batch, header.base_offset..header.last_offset() + 1));
        self.stored_bytes.push(bytes);
        Ok(())
    }

    /// Reads a follower log from the stored checkpoint and the later batches.
    pub(super) fn read_log(&self) -> PartitionLog {
        let partition = self.log.partition().clone();
        let checkpoint = self.stored_checkpoint.as_deref();
        let mut log = PartitionLog::from_checkpoint(partition, <_>::default(), checkpoint).unwrap();
        for bytes in &self.stored_bytes {
            let batch = RecordBatch::read(bytes).unwrap();
            if batch.header().base_offset >= log.end_offset() {
                log.replay(&batch, NOW).unwrap();
            }
        }
        log
    }

    /// The requests and the checkpoints of the old log stay, and are polled with the new one.
    pub(super) fn replace_log(&mut self, log: PartitionLog) {
        self.log = log;
        self.appended.clone_from(&self.stored);
    }

    /// Takes all results that the log has, and compares them with the storage. What has failed is
    /// polled again, since a host may poll for the first time at any later step.
    pub(super) fn poll(&mut self) -> Verdict {
        let is_stored = self.log.high_watermark() <= self.stored_end_offset();
        ensure(is_stored, "the high watermark has passed the storage")?;
        for (request, appended) in core::mem::take(&mut self.waiting) {
            match appended.poll(&self.log) {
                None | Some(Err(_)) => self.waiting.push((request, appended)),
                Some(Ok(())) => {
                    let Request { batch, receipt } = request;
                    let is_stored = self.stored.contains(&(batch, appended.offsets));
                    ensure(is_stored, "an acknowledged batch is not stored")?;
                    self.unacknowledged.retain(|it| *it != batch);
                    receipt.confirm();
                }
            }
        }
        for (batches, checkpoint) in core::mem::take(&mut self.checkpoints) {
            match checkpoint.poll(&self.log) {
                None | Some(Err(_)) => self.checkpoints.push((batches, checkpoint)),
                Some(Ok(bytes)) => {
                    let is_stored = self.stored.starts_with(&batches);
                    ensure(is_stored, "a checkpoint has a batch that is not stored")?;
                    self.stored_checkpoint = Some(bytes);
                }
            }
        }
        Ok(())
    }
}
