//! A partition's log with its bytes in memory.

use kafka_coordination::broker::{
    Admitted, Appended, IsolationLevel, LogBatch, LogError, LogValidator, PartitionLog, ValidBatch,
};
use kafka_coordination::producer::{
    Attempt, BatchHeader, ProducerConfig, RecordBatch, encode_records,
};
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::{ErrorCode, Timestamp, TopicPartition};

pub(crate) const NOW: Timestamp = Timestamp::from_millis(1_700_000_000_000);

/// A client's batch of one record.
pub(crate) fn batch(
    producer: ProducerKey,
    sequence: i32,
    is_transactional: bool,
    value: i64,
) -> Vec<u8> {
    let header = BatchHeader {
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        base_sequence: sequence,
        is_transactional,
        ..BatchHeader::new(NOW)
    };
    encode_records(header, [(&b"key"[..], Some(&value.to_be_bytes()[..]))]).unwrap()
}

pub(crate) fn validated(bytes: &[u8], version: i16) -> ValidBatch<'_> {
    LogValidator::default().validate(bytes, version, NOW, &mut |_, _| None).unwrap()
}

#[derive(Default)]
pub(crate) struct Disk {
    pub(crate) batches: Vec<Vec<u8>>,
    pub(crate) fails_writes: bool,
}

impl Disk {
    pub(crate) fn store(&mut self, batch: &LogBatch<'_>) -> Result<(), ErrorCode> {
        if self.fails_writes {
            return Err(ErrorCode::KafkaStorageError);
        }
        self.batches.push(batch.parts().concat());
        Ok(())
    }

    pub(crate) fn read(&self) -> impl Iterator<Item = RecordBatch<'_>> {
        self.batches.iter().map(|bytes| RecordBatch::read(bytes).unwrap())
    }
}

pub(crate) struct Replica {
    pub(crate) log: PartitionLog,
    pub(crate) disk: Disk,
}

impl Replica {
    pub(crate) fn new(topic: &str) -> Self {
        let mut log = PartitionLog::new(TopicPartition::new(topic, 0), ProducerConfig::default());
        log.set_leader_epoch(Some(0));
        Self { log, disk: Disk::default() }
    }

    pub(crate) fn append(
        &mut self,
        batch: &ValidBatch<'_>,
        admitted: Option<Admitted>,
    ) -> Result<Appended, LogError> {
        self.log.append(batch, Attempt::WITHOUT_CONNECTION, admitted, NOW, |batch| {
            self.disk.store(batch)
        })
    }

    /// Advances the high watermark to the log end offset.
    pub(crate) fn replicate(&mut self) {
        self.log.advance_high_watermark(self.log.end_offset());
    }

    /// Fails over to a new leader, which has only the batches that start below `end_offset`.
    pub(crate) fn fail_over(&mut self, end_offset: i64, leader_epoch: i32) {
        let kept = self.disk.read().filter(|it| it.header().base_offset < end_offset).count();
        self.disk.batches.truncate(kept);
        let high_watermark = self.log.high_watermark();
        self.log = PartitionLog::new(self.log.partition().clone(), ProducerConfig::default());
        for batch in self.disk.read() {
            self.log.replay(&batch, NOW).unwrap();
        }
        self.log.advance_high_watermark(high_watermark);
        self.log.set_leader_epoch(Some(leader_epoch));
    }

    /// Replaces the log by one from a checkpoint at the high watermark, and the later batches.
    pub(crate) fn recover_from_checkpoint(&mut self) {
        let (offset, leader_epoch) = (self.log.high_watermark(), self.log.leader_epoch());
        let recover = |checkpoint: Option<&[u8]>, until| {
            let (partition, config) = (self.log.partition().clone(), ProducerConfig::default());
            let mut log = PartitionLog::from_checkpoint(partition, config, checkpoint).unwrap();
            let offsets = log.end_offset()..until;
            for batch in self.disk.read().filter(|it| offsets.contains(&it.header().base_offset)) {
                log.replay(&batch, NOW).unwrap();
            }
            log.advance_high_watermark(offset);
            log
        };
        let log = recover(None, offset);
        let checkpoint = log.begin_checkpoint().unwrap().poll(&log).unwrap().unwrap();
        self.log = recover(Some(&checkpoint), i64::MAX);
        self.log.set_leader_epoch(leader_epoch);
    }

    /// Returns the values that a consumer receives if it fetches one batch at a time.
    pub(crate) fn consume(&self, isolation: IsolationLevel) -> Vec<i64> {
        let mut values = Vec::new();
        for (offset, batch) in self.disk.read().map(|it| (it.header().base_offset, it)) {
            let fetched =
                self.log.fetch_batches(offset, isolation, |_| batch.bytes().to_vec().into());
            let Some(fetched) = fetched.ok().filter(|it| !it.records.is_empty()) else { continue };
            let producer_id = batch.header().producer_id;
            let mut aborted = fetched.aborted_transactions.iter().flatten();
            if !batch.header().is_control && !aborted.any(|it| it.producer_id == producer_id) {
                let record = batch.records().unwrap().next().unwrap().unwrap();
                values.push(i64::from_be_bytes(record.value.unwrap().try_into().unwrap()));
            }
        }
        values
    }
}
