//! Snapshot files: their names, and why their bytes are rejected.

use kafka_coordination::producer::{
    ProducerSnapshotError as Error, Snapshot, SnapshotEntry, deleted_snapshot_file_name,
    encode_snapshot, snapshot_file_name, snapshot_offset,
};

/// Each field has its minimum.
const LOWEST: SnapshotEntry = SnapshotEntry {
    producer_id: 0,
    producer_epoch: -1,
    last_sequence: -1,
    last_offset: -1,
    offset_delta: 0,
    timestamp: i64::MIN,
    coordinator_epoch: i32::MIN,
    current_txn_first_offset: -1,
};

fn encoded(entries: &[SnapshotEntry]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_snapshot(entries.iter().copied(), &mut bytes);
    bytes
}

#[test]
fn a_file_is_named_after_its_offset() {
    assert_eq!(snapshot_file_name(25), "00000000000000000025.snapshot");
    assert_eq!(deleted_snapshot_file_name(25), "00000000000000000025.snapshot.deleted");
    for offset in [0, 25, i64::MAX] {
        assert_eq!(snapshot_offset(&snapshot_file_name(offset)), Some(offset));
        assert_eq!(snapshot_offset(&deleted_snapshot_file_name(offset)), None);
    }
    assert_eq!(snapshot_offset("09223372036854775808.snapshot"), None);
}

#[test]
fn a_snapshot_is_appended_to_a_buffer_that_grows_by_its_size() {
    for count in [0, 1, 3] {
        let entries = &[LOWEST; 3][..count];
        let mut bytes = vec![7; 20];
        encode_snapshot(entries.iter().copied(), &mut bytes);
        assert_eq!([bytes.len(), bytes.capacity()], [20 + 10 + 46 * count; 2]);
        assert_eq!(bytes[..20], [7; 20]);
        let snapshot = Snapshot::parse(&bytes[20..]).unwrap();
        assert_eq!((snapshot.len(), snapshot.is_empty()), (count, count == 0));
        assert_eq!(snapshot.iter().collect::<Vec<_>>(), entries);
    }
}

#[test]
fn a_file_of_the_wrong_length_is_rejected() {
    let mut bytes = encoded(&[LOWEST; 2]);
    bytes.resize(150, 0);
    for actual in 0..bytes.len() {
        let error = match actual {
            0..10 => Some(Error::Truncated { expected: 10, actual }),
            10..102 => Some(Error::Truncated { expected: 102, actual }),
            102 => None,
            _ => Some(Error::Trailing { expected: 102, actual }),
        };
        assert_eq!(Snapshot::parse(&bytes[..actual]).err(), error);
    }
}

#[test]
fn a_wrong_version_count_or_checksum_is_rejected() {
    let error = |position: usize, byte| {
        let mut bytes = encoded(&[LOWEST]);
        bytes[position] = byte;
        Snapshot::parse(&bytes).unwrap_err()
    };
    assert_eq!(error(1, 0), Error::Version { version: 0 });
    assert_eq!(error(1, 2), Error::Version { version: 2 });
    assert_eq!(error(6, 0x80), Error::Count { count: i32::MIN + 1 });
    let expected = crc32c::crc32c(&encoded(&[LOWEST])[6..]);
    let actual = crc32c::crc32c(&encoded(&[SnapshotEntry { producer_id: 1, ..LOWEST }])[6..]);
    assert_eq!(error(17, 1), Error::Checksum { expected, actual });
}

#[test]
fn a_field_below_its_minimum_is_rejected() {
    for (entry, field, value) in [
        (SnapshotEntry { producer_id: -1, ..LOWEST }, "producer id", -1),
        (SnapshotEntry { producer_epoch: -2, ..LOWEST }, "epoch", -2),
        (SnapshotEntry { last_sequence: -2, ..LOWEST }, "last sequence", -2),
        (SnapshotEntry { last_offset: -2, ..LOWEST }, "last offset", -2),
        (SnapshotEntry { offset_delta: -1, ..LOWEST }, "offset delta", -1),
        (SnapshotEntry { current_txn_first_offset: -2, ..LOWEST }, "transaction first offset", -2),
    ] {
        let error = Error::Field { producer_id: entry.producer_id, field, value };
        assert_eq!(Snapshot::parse(&encoded(&[LOWEST, entry])).err(), Some(error));
    }
}
