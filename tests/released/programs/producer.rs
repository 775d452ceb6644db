//! Runs the code of `docs/modules/producer.md` as it was in commit `351dfc05`.

include!("producer_guide.rs");

#[derive(Default)]
struct Disk {
    batches: Vec<Vec<u8>>,
    is_full: bool,
}

impl Log for Disk {
    fn is_leader(&self) -> bool {
        true
    }

    fn end_offset(&self) -> i64 {
        self.batches.len() as i64
    }

    fn batches(&self) -> impl Iterator<Item = Vec<u8>> {
        self.batches.iter().cloned()
    }

    fn write(&mut self, batch: &[u8]) -> Result<(), ErrorCode> {
        if self.is_full {
            return Err(ErrorCode::KafkaStorageError);
        }
        self.batches.push(batch.to_vec());
        Ok(())
    }
}

const NOW: Timestamp = Timestamp::from_millis(1_000);

/// Sends a batch of one record, and returns its offset.
fn send(disk: &mut Disk, states: &mut ProducerStates, sequence: i32) -> Result<i64, ErrorCode> {
    let header = BatchHeader::new(NOW);
    let header =
        BatchHeader { producer_id: 7, producer_epoch: 0, base_sequence: sequence, ..header };
    let bytes = encode_records(header, [(&b"key"[..], None)]).unwrap();
    match produce(Some((disk, states)), &bytes, NOW) {
        Ok(stored) => Ok(stored.base_offset),
        Err(Failure::Respond(code)) => Err(code),
        Err(Failure::CloseConnection) => Err(ErrorCode::NetworkException),
    }
}

#[test]
fn the_guide_stores_each_batch_once_through_a_failed_write_a_restart_and_a_new_leader() {
    let disk = &mut Disk { is_full: true, ..Disk::default() };
    let states = &mut load(disk, NOW).unwrap();
    assert_eq!(send(disk, states, 0), Err(ErrorCode::KafkaStorageError));
    disk.is_full = false;
    assert_eq!(send(disk, states, 1), Err(ErrorCode::KafkaStorageError));
    assert_eq!([0, 1, 0].map(|it| send(disk, states, it)), [Ok(0), Ok(1), Ok(0)]);

    let states = &mut load(disk, NOW).unwrap();
    assert_eq!([1, 2].map(|it| send(disk, states, it)), [Ok(1), Ok(2)]);

    let follower = &mut Disk::default();
    let states = &mut load(follower, NOW).unwrap();
    for bytes in &disk.batches {
        replicate(follower, states, bytes, NOW).unwrap();
    }
    assert_eq!([2, 3].map(|it| send(follower, states, it)), [Ok(2), Ok(3)]);
    assert_eq!(follower.batches.len(), 4);
}
