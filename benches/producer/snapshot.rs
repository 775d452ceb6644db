//! Encoding and loading a snapshot of 100,000 producers.

use crate::timing::measure;
use criterion::Criterion;
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{
    ProducerConfig, ProducerStates, Snapshot, SnapshotEntry, encode_snapshot,
};
use std::hint::black_box;

const PRODUCERS: i64 = 100_000;
const NOW: i64 = 1_000_000;

/// Benchmarks writing and loading.
pub(crate) fn bench(criterion: &mut Criterion) {
    let mut bytes = Vec::new();
    let entries: Vec<_> = (0..PRODUCERS).map(entry).collect();
    encode_snapshot(entries.into_iter(), &mut bytes);

    let mut states = ProducerStates::new(ProducerConfig::default());
    load(&mut states, &bytes);
    let mut out = Vec::new();
    states.encode_snapshot(&mut out);
    assert_eq!(bytes, out);
    let case = || {
        out.clear();
        states.encode_snapshot(&mut out);
        black_box(&out);
    };
    measure(criterion, "snapshot/to bytes/100000", case);

    let case = || {
        let mut states = ProducerStates::new(ProducerConfig::default());
        load(&mut states, &bytes);
        drop(black_box(states));
    };
    measure(criterion, "snapshot/from bytes/100000", case);
}

fn load(states: &mut ProducerStates, bytes: &[u8]) {
    let snapshot = Snapshot::parse(bytes).expect("as it was encoded");
    let now = Timestamp::from_millis(NOW);
    states.load_snapshot(i64::MAX, snapshot.iter(), now).expect("as it was encoded");
}

fn entry(index: i64) -> SnapshotEntry {
    SnapshotEntry {
        producer_id: index,
        producer_epoch: 3,
        last_sequence: index as i32,
        last_offset: 1_000 + index,
        offset_delta: 9,
        timestamp: NOW,
        coordinator_epoch: -1,
        current_txn_first_offset: -1,
    }
}
