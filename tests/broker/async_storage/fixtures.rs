//! Logs and batches for the tests with and without the feature `wire`.

use crate::one_batch::OneBatch as _;
use crate::replica::{NOW, batch};
use kafka_coordination::TopicPartition;
use kafka_coordination::broker::{Admitted, PartitionLog, ValidBatch};
use kafka_coordination::producer::{
    BatchHeader, ClientBatch, ProducerConfig, ProducerConnection, encode_records,
};
use kafka_coordination::transaction::{ProducerKey, TransactionResponse};

pub(super) const ORDERS: &str = "orders";
pub(super) const OFFSETS: &str = "__consumer_offsets";
/// The size of a queue that does not fill.
pub(super) const ROOM: usize = 1 << 20;

pub(super) fn record(producer_id: i64, sequence: i32) -> Vec<u8> {
    batch(ProducerKey::new(producer_id, 0), sequence, false, 0)
}

/// Producer 1's batch of three records.
pub(super) fn three_records(base_sequence: i32) -> Vec<u8> {
    let header = BatchHeader::new(NOW);
    let header = BatchHeader { producer_id: 1, producer_epoch: 0, base_sequence, ..header };
    encode_records(header, [(&b"key"[..], None); 3]).unwrap()
}

/// Passes a batch for `orders-0` through its connection.
pub(super) fn arrive(connection: &mut ProducerConnection, batch: &[u8]) -> ClientBatch {
    connection.check(ORDERS, 0, batch.to_vec()).unwrap()
}

pub(super) fn orders() -> TopicPartition {
    TopicPartition::new(ORDERS, 0)
}

pub(super) fn new_log() -> PartitionLog {
    PartitionLog::new(orders(), ProducerConfig::default())
}

pub(super) fn verify(log: &mut PartitionLog, batch: &ValidBatch<'_>) -> Option<Admitted> {
    let admission = log.admission(batch, NOW).ok()??;
    Some(
        log.finish_admission(admission, TransactionResponse::AddPartitions(Ok(())).into()).unwrap(),
    )
}

pub(super) fn from_checkpoint(log: &PartitionLog) -> PartitionLog {
    let bytes = log.begin_checkpoint().unwrap().poll(log).unwrap().unwrap();
    let config = log.producers().config().clone();
    PartitionLog::from_checkpoint(log.partition().clone(), config, Some(&bytes)).unwrap()
}

pub(super) fn at(base_offset: i64, batch: &[u8]) -> Vec<u8> {
    [&base_offset.to_be_bytes(), &batch[8..]].concat()
}
