//! Runs the code of `docs/modules/producer.md` as it was in commit `a57aeafe`.

include!("linked_producer_guide.rs");

use kafka_coordination::producer::{BatchHeader, PartitionProducersError, encode_records};

const NOW: Timestamp = Timestamp::from_millis(1_000);

/// Each batch has one record.
#[derive(Default)]
struct Disk {
    batches: Vec<Vec<u8>>,
    /// The outcome of the next write, which is stored unless that is `NotStored`.
    outcome: Option<WriteOutcome>,
}

impl Log for Disk {
    fn is_leader(&self) -> bool {
        true
    }

    fn offsets(&self) -> Range<i64> {
        0..self.batches.len() as i64
    }

    fn read_all(&mut self) -> impl Iterator<Item = std::io::Result<Vec<u8>>> {
        self.batches.iter().cloned().map(Ok)
    }

    fn append(&mut self, batches: &[u8], _: i64) -> WriteOutcome {
        let outcome = self.outcome.take().unwrap_or(WriteOutcome::Stored);
        if outcome != WriteOutcome::NotStored {
            self.batches.push(batches.to_vec());
        }
        outcome
    }
}

fn batch(base_sequence: i32) -> Vec<u8> {
    let header = BatchHeader::new(NOW);
    let header = BatchHeader { producer_id: 7, producer_epoch: 0, base_sequence, ..header };
    encode_records(header, [(&b"key"[..], None)]).unwrap()
}

#[test]
fn each_batch_is_stored_once_and_in_order_through_failed_writes() {
    let (connection, mut disk) = (ProducerConnection::new(), Disk::default());
    let mut producers = PartitionProducers::new(1);
    producers.set_leader_epoch(3);
    producers.set_producers_max(10).unwrap();
    producers.set_expiration(core::time::Duration::from_secs(60)).unwrap();
    let mut send = |sequence, outcome| {
        disk.outcome = outcome;
        produce(&connection, Some((&mut disk, &mut producers)), batch(sequence), NOW)
    };
    let full = Err(BatchRejection::Respond(ErrorCode::KafkaStorageError));
    assert_eq!(send(0, Some(WriteOutcome::NotStored)), full);
    assert_eq!(send(1, None), full);
    let unknown = send(0, Some(WriteOutcome::Unknown));
    assert!(matches!(unknown, Err(BatchRejection::Respond(code)) if code.is_retriable()));
    assert_eq!([0, 1].map(|it| send(it, None)), [Ok(0..1), Ok(1..2)]);
    assert_eq!(producers.expire(NOW.saturating_add(60_000)), 1);

    let (mut copy, mut follower) = (Disk::default(), PartitionProducers::new(2));
    let unloaded = follower.begin_replica_write(disk.batches[0].clone(), 0, NOW);
    assert_eq!(unloaded.unwrap_err(), PartitionProducersError::NotLoaded);
    assert_eq!(replicate(&mut copy, &mut follower, disk.batches[0].clone(), NOW).unwrap(), 0..1);
    let mut replay = follower.begin_load(0, NOW).unwrap();
    replay.allow_gaps_below(1);
    replay.push(&disk.batches[1]).unwrap();
    follower.finish_load(replay, 2).unwrap();
}

/// A host of `judge` has no other protection against a batch that overtakes.
#[test]
fn a_missing_partition_closes_the_connection() {
    let connection = ProducerConnection::new();
    connection.check(batch(0)).unwrap().mark_stored_after_judge();
    let missing = None::<(&mut Disk, _)>;
    assert_eq!(produce(&connection, missing, batch(1), NOW), Err(BatchRejection::Close));
    assert_eq!(connection.check(batch(2)).unwrap_err(), BatchRejection::Close);
}
