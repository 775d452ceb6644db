//! Applying batches, and taking and loading snapshots.

use super::{MAX_BATCH_BYTES, MAX_BATCH_RECORDS, StateMachine};
use kafka_coordination::Timestamp;
use kafka_coordination::kraft::log::{
    ControlRecord, LeaderChange, OffsetAndEpoch, SnapshotHeader, decode_log_batches,
    encode_control_batch, encode_data_batch,
};
use kafka_coordination::kraft::voters::KRaftVersion;

const NOW: Timestamp = Timestamp::from_millis(1_000);

const HEADER: SnapshotHeader = SnapshotHeader {
    last_contained_log_timestamp: NOW,
    kraft_version: KRaftVersion::V1,
    voters: None,
};

/// Returns a state machine that has applied a control record and then these records.
fn with_records(records: &[Vec<u8>]) -> StateMachine {
    let mut log = Vec::new();
    let change = ControlRecord::LeaderChange(LeaderChange::default());
    encode_control_batch(0, 1, NOW, &[change], &mut log).unwrap();
    for (record, offset) in records.iter().zip(1..) {
        encode_data_batch(offset, 1, NOW, [record], &mut log).unwrap();
    }
    let mut machine = StateMachine::default();
    for batch in decode_log_batches(&log.into()) {
        machine.apply(&batch.unwrap()).unwrap();
    }
    machine
}

#[test]
fn control_records_are_skipped() {
    let machine = with_records(&[b"one".to_vec(), b"two".to_vec()]);
    assert_eq!(machine.records(), ["one", "two"]);
    assert_eq!(machine.next_offset(), 3);
}

#[test]
fn a_repeated_batch_is_skipped() {
    let mut machine = with_records(&[b"one".to_vec()]);
    let mut duplicate = Vec::new();
    encode_data_batch(1, 1, NOW, ["one"], &mut duplicate).unwrap();
    machine.apply(&decode_log_batches(&duplicate.into()).next().unwrap().unwrap()).unwrap();
    assert_eq!((machine.records().len(), machine.next_offset()), (1, 2));
}

#[test]
fn a_snapshot_restores_all_records() {
    let small = |number: usize| number.to_string().into_bytes();
    let many: Vec<_> = (0..=MAX_BATCH_RECORDS * 2).map(small).collect();
    let large = vec![vec![7; MAX_BATCH_BYTES + 1], vec![8; 10], vec![9; MAX_BATCH_BYTES]];
    for records in [Vec::new(), many, large] {
        let machine = with_records(&records);
        let bytes = machine.snapshot(&HEADER, 4, NOW).unwrap();
        let mut loaded = with_records(&[b"stale record".to_vec()]);
        loaded.load(OffsetAndEpoch::new(70_000, 4), &bytes.into()).unwrap();
        assert!(loaded.records() == machine.records());
        assert_eq!(loaded.next_offset(), 70_000);
    }
}

#[test]
fn an_invalid_snapshot_changes_nothing() {
    let mut machine = with_records(&[b"one".to_vec()]);
    let mut bytes = machine.snapshot(&HEADER, 4, NOW).unwrap();
    for byte in bytes.iter_mut().rev().take(70) {
        *byte ^= 1;
    }
    assert!(machine.load(OffsetAndEpoch::new(9, 4), &bytes.into()).is_err());
    assert_eq!((machine.records().len(), machine.next_offset()), (1, 2));
}
