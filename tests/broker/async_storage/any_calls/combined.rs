//! A log that takes many batches in each write, beside a twin that appends them one by one.

use super::{Choices, assert_equal_logs, for_each_seed};
use crate::async_storage::fixtures::{arrive, new_log, verify};
use crate::replica::{NOW, validated};
use kafka_coordination::TransactionVersion;
use kafka_coordination::broker::{CombinedWrite, PartitionLog};
use kafka_coordination::producer::{
    BatchHeader, ProducerConnection, ProducerEntry, encode_records,
};
use kafka_coordination::transaction::{ProducerKey, TransactionMarker};

/// A client that mostly sends its next batch, but also repeats, skips, and changes its epoch.
struct Client {
    producer: ProducerKey,
    sequence: i32,
}

impl Client {
    /// It goes on from what the log has.
    fn new(id: i64, log: &PartitionLog) -> Self {
        let entry = log.producers().producer(id);
        let producer = ProducerKey::new(id, entry.map_or(0, ProducerEntry::epoch));
        Self { producer, sequence: entry.map_or(0, |it| it.window().last_sequence() + 1) }
    }

    fn any_batch(&mut self, choices: &mut Choices) -> Vec<u8> {
        if choices.one_in(12) {
            self.producer.epoch = (self.producer.epoch + choices.pick(&[-1, 1, 1])).max(0);
            self.sequence = 0;
        }
        let base_sequence = (self.sequence + choices.pick(&[-12, -4, -2, 0, 0, 0, 0, 0, 2])).max(0);
        if base_sequence == self.sequence {
            self.sequence += 2;
        }
        let idempotent = BatchHeader {
            producer_id: self.producer.id,
            producer_epoch: self.producer.epoch,
            base_sequence,
            is_transactional: self.producer.id > 1 && !choices.one_in(10),
            ..BatchHeader::new(NOW)
        };
        let header = if choices.one_in(10) { BatchHeader::new(NOW) } else { idempotent };
        encode_records(header, [(&b"key"[..], None); 2]).unwrap()
    }
}

fn write(
    connection: &mut ProducerConnection,
    log: &mut PartitionLog,
    twin: &mut PartitionLog,
    choices: &mut Choices,
) {
    let mut clients = [1, 2, 3].map(|id| Client::new(id, twin));
    let (mut bytes, mut arrived) = (Vec::new(), Vec::new());
    for _ in 0..choices.below(16) {
        let batch = clients[choices.below(3)].any_batch(choices);
        let client = arrive(connection, &batch);
        // The host drops some.
        if !choices.one_in(8) {
            bytes.push(batch);
            arrived.push(client);
        }
    }
    let version = choices.pick(&[11, 12]);
    let batches: Vec<_> = bytes.iter().map(|it| validated(it, version)).collect();
    let (mut waiting, mut twins) = (Vec::new(), Vec::new());
    for (index, batch) in batches.iter().enumerate() {
        let verifies = !choices.one_in(4);
        let admitted = verifies.then(|| verify(log, batch)).flatten();
        waiting.push((index, batch, arrived[index].attempt(), admitted));
        twins.push(verifies.then(|| verify(twin, batch)).flatten());
    }

    let (mut expected, mut expected_bytes) = (Vec::new(), Vec::new());
    for (index, (batch, admitted)) in batches.iter().zip(twins).enumerate() {
        let result = twin.append(batch, arrived[index].attempt(), admitted, NOW, |it| {
            expected_bytes.push(it.parts().concat());
            Ok(())
        });
        expected.push((index, result));
    }

    let (mut results, write) = CombinedWrite::begin(log, waiting, NOW);
    let stored = write.iter().flat_map(CombinedWrite::batches).map(|it| it.parts().concat());
    assert_eq!(stored.collect::<Vec<_>>(), expected_bytes);
    if let Some(write) = write {
        results.extend(write.written(log, log.end_offset()..twin.end_offset(), NOW));
        twin.advance_high_watermark(twin.end_offset());
    }
    results.sort_by_key(|it| it.0);
    assert_eq!(results, expected);
    for (index, _) in results.iter().filter(|it| it.1.is_ok()) {
        arrived[*index].take_receipt().confirm();
    }
}

#[test]
fn a_combined_write_equals_the_appends_of_its_batches() {
    for_each_seed(100, |choices| {
        let (mut log, mut twin) = (new_log(), new_log());
        log.set_leader_epoch(Some(0));
        twin.set_leader_epoch(Some(0));
        let mut connection = ProducerConnection::new();
        for _ in 0..8 {
            write(&mut connection, &mut log, &mut twin, choices);
            assert_equal_logs(&log, &twin);

            let producer = Client::new(choices.pick(&[2, 3]), &twin).producer;
            let marker =
                TransactionMarker::new(producer, choices.one_in(2), 0, TransactionVersion::V0);
            for log in [&mut log, &mut twin] {
                log.append_marker(&marker, NOW, |_| Ok(())).unwrap();
            }
        }
    });
}
