//! A client's batch from its bytes to its write, with `PartitionProducers`.

use crate::timing::measure;
use bytes::Bytes;
use criterion::Criterion;
use kafka_coordination::producer::{
    BatchDecision, BatchHeader, PartitionProducers, ProducerConnection, encode_records,
};
use kafka_coordination::{Timestamp, WriteOutcome};
use std::hint::black_box;

const NOW: Timestamp = Timestamp::from_millis(1_000_000);
/// A producer's sequences wrap around after this many batches, so that they can be sent for ever.
const BATCHES: i32 = 64;
/// The records that each batch claims to have. It counts as compressed, so they are not read.
const RECORDS: i32 = i32::MAX / BATCHES + 1;

/// Benchmarks three sizes of a batch.
pub(crate) fn bench(criterion: &mut Criterion) {
    for size in [100, 1_000, 16_000] {
        let batches: Vec<_> = (0..BATCHES).map(|it| batch(it * RECORDS, size)).collect();

        let (mut connection, mut producers) =
            (ProducerConnection::new(), PartitionProducers::new(1));
        let replay = producers.begin_load(0, NOW).expect("no write");
        producers.finish_load(replay, 0).expect("an empty log");
        let (mut next, mut end) = (batches.iter().cycle(), 0);
        let case = || {
            // Like a part of a request's frame, the batch shares its buffer.
            let bytes = black_box(next.next().expect("a cycle").clone());
            let batch = connection.check("orders", 0, bytes).expect("a valid batch");
            let Ok(BatchDecision::Write(write)) = producers.begin_write(batch, end, NOW) else {
                unreachable!("each batch is the next one");
            };
            black_box(write.bytes());
            end = producers.finish_write(write, WriteOutcome::Stored, NOW).expect("stored").end;
        };
        measure(criterion, &format!("produce/partition/{size}"), case);
    }
}

fn batch(base_sequence: i32, size: usize) -> Bytes {
    let header = BatchHeader::new(NOW);
    let header = BatchHeader { producer_id: 7, producer_epoch: 0, base_sequence, ..header };
    let mut bytes = encode_records(header, [(&*vec![0; size], None)]).expect("a small batch");
    // The low byte of the attributes, for gzip; the last offset delta; the count; the checksum.
    bytes[22] = 1;
    bytes[23..27].copy_from_slice(&(RECORDS - 1).to_be_bytes());
    bytes[57..61].copy_from_slice(&RECORDS.to_be_bytes());
    let checksum = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&checksum.to_be_bytes());
    bytes.into()
}
