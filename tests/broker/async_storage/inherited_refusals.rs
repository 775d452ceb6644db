//! Which batches a recovered log waits for, because its predecessor has not stored them.

use super::fixtures::{ROOM, arrive, new_log, record};
use crate::replica::{NOW, validated};
use kafka_coordination::ErrorCode::{self, NotEnoughReplicas};
use kafka_coordination::broker::{PartitionLog, WriteQueue};
use kafka_coordination::producer::{ProducerConnection, Receipt, RecordBatch};

fn produce(
    connection: &mut ProducerConnection,
    queue: &mut WriteQueue,
    log: &mut PartitionLog,
    producer_id: i64,
    sequence: i32,
) -> Result<Receipt, ErrorCode> {
    let bytes = record(producer_id, sequence);
    let mut client = arrive(connection, &bytes);
    log.append(&validated(&bytes, 12), client.attempt(), None, NOW, |it| queue.push(it))?;
    Ok(client.take_receipt())
}

/// Opens a log in which retention has deleted the batches below `start_offset`, and their producers.
fn open(queue: &mut WriteQueue, start_offset: i64, stored: &[Vec<u8>]) -> PartitionLog {
    let mut log = new_log();
    log.advance_start_offset(start_offset);
    for bytes in &stored[start_offset as usize..] {
        log.replay(&RecordBatch::read(bytes).unwrap(), NOW).unwrap();
    }
    queue.open(&mut log, 0).unwrap();
    log
}

#[test]
fn a_recovered_log_waits_for_just_the_discarded_batches_that_it_lacks() {
    for (committed, found) in (0..4).flat_map(|it| (it..=4).map(move |found| (it, found))) {
        for start_offset in [0, committed] {
            let (connection, mut queue) = (&mut ProducerConnection::new(), WriteQueue::new(ROOM));
            let mut log = open(&mut queue, 0, &[]);
            let receipts =
                [0, 1, 2, 3].map(|id| produce(connection, &mut queue, &mut log, id, 0).unwrap());
            let mut stored = Vec::new();
            for (offset, write) in (0..).zip([0; 4].map(|it| queue.next_write(it).unwrap())) {
                stored.extend((offset < found).then(|| write.batches()[0].parts().concat()));
                drop(if offset < committed { queue.stored(write) } else { queue.failed(write) });
            }
            receipts.into_iter().take(committed as usize).for_each(Receipt::confirm);
            let mut log = open(&mut queue, start_offset, &stored);
            for producer_id in 0..4 {
                let expected = if producer_id < found { Ok(()) } else { Err(NotEnoughReplicas) };
                assert_eq!(
                    produce(connection, &mut queue, &mut log, producer_id, 1).map(drop),
                    expected
                );
            }
        }
    }
}

#[test]
fn a_recovered_log_waits_for_a_refused_batch_unless_its_retry_was_committed() {
    for is_retried in [false, true] {
        let (connection, mut queue) = (&mut ProducerConnection::new(), WriteQueue::new(1));
        let mut log = open(&mut queue, 0, &[]);
        let mut stored = Vec::new();
        let mut commit = |queue: &mut WriteQueue| {
            let write = queue.next_write(0).unwrap();
            stored.push(write.batches()[0].parts().concat());
            drop(queue.stored(write));
        };
        produce(connection, &mut queue, &mut log, 1, 0).unwrap();
        assert_eq!(produce(connection, &mut queue, &mut log, 7, 0).err(), Some(NotEnoughReplicas));
        commit(&mut queue);
        if is_retried {
            let receipt = produce(connection, &mut queue, &mut log, 7, 0).unwrap();
            commit(&mut queue);
            receipt.confirm();
        }
        let mut log = open(&mut queue, stored.len() as i64, &stored);
        let expected = if is_retried { Ok(()) } else { Err(NotEnoughReplicas) };
        assert_eq!(produce(connection, &mut queue, &mut log, 7, 1).map(drop), expected);
    }
}
