//! Batches for a partition that the host does not have.

use super::{HELD_BACK, NO_PRODUCER, Partition, batch, encode, header};
use crate::events::host_mistakes;
use kafka_coordination::ErrorCode;
use kafka_coordination::producer::BatchRejection::{Close, Respond};
use kafka_coordination::producer::{BatchHeader, PartitionProducers, ProducerConnection};

const MISSING: ErrorCode = ErrorCode::UnknownTopicOrPartition;

fn miss(connection: &ProducerConnection, bytes: Vec<u8>) {
    let batch = connection.check(bytes).unwrap();
    assert_eq!(PartitionProducers::refuse_missing(batch, MISSING), Respond(MISSING));
}

#[test]
fn another_partition_takes_first_batches_next_ones_and_duplicates_at_once() {
    let (mut healthy, connection) = (Partition::new(), ProducerConnection::new());
    let new_epoch = encode(BatchHeader { producer_epoch: 1, ..header(7, 0) });
    let batches = [batch(7, 0), batch(7, 2), batch(7, 0), new_epoch, batch(NO_PRODUCER, 0)];
    let responses = batches.map(|bytes| {
        miss(&connection, batch(7, 100));
        healthy.send(&connection, bytes)
    });
    assert_eq!(responses, [Ok(0..2), Ok(2..4), Ok(0..2), Ok(4..6), Ok(6..8)]);
}

#[test]
fn an_expired_producer_pays_one_retry_however_often_the_other_partition_is_missed() {
    let (mut healthy, connection) = (Partition::new(), ProducerConnection::new());
    let responses = [50, 50, 52].map(|sequence| {
        miss(&connection, batch(7, 0));
        healthy.send(&connection, batch(7, sequence))
    });
    assert_eq!(responses, [HELD_BACK, Ok(0..2), Ok(2..4)]);
}

#[test]
fn no_batch_overtakes_the_missed_one_also_where_the_sequence_wraps() {
    for [first, second, third] in [[0, 2, 4], [50, 52, 54], [i32::MAX - 1, 0, 2]] {
        let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
        miss(&connection, batch(7, first));
        let sequences = [second, third, first, second, third];
        let responses = sequences.map(|it| partition.send(&connection, batch(7, it)));
        assert_eq!(responses, [HELD_BACK, HELD_BACK, Ok(0..2), Ok(2..4), Ok(4..6)]);
    }
}

#[test]
fn a_gap_of_a_known_producer_is_out_of_order_only_in_a_retry() {
    let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
    partition.send(&connection, batch(7, 0)).unwrap();
    miss(&connection, batch(7, 2));
    let responses = [4, 4, 2].map(|it| partition.send(&connection, batch(7, it)));
    assert_eq!(responses, [HELD_BACK, Err(Respond(ErrorCode::OutOfOrderSequenceNumber)), Ok(2..4)]);
}

#[test]
fn a_batch_without_a_producer_holds_nothing_back() {
    let (mut partition, connection) = (Partition::new(), ProducerConnection::new());
    miss(&connection, batch(NO_PRODUCER, 0));
    assert_eq!(partition.send(&connection, batch(7, 50)), Ok(0..2));
}

#[test]
fn a_host_of_judge_that_calls_it_gets_a_warning_and_closes_the_connection() {
    let connection = ProducerConnection::new();
    miss(&connection, batch(7, 0));
    let second = connection.check(batch(7, 2)).unwrap();
    let ((), mistakes) = host_mistakes(|| second.mark_stored_after_judge());
    assert_eq!(mistakes.len(), 1);
    assert_eq!(connection.check(batch(7, 4)).unwrap_err(), Close);
}
