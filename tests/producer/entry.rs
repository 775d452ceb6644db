//! A single `ProducerEntry`, for brokers with their own storage: its validation and its encoding.

use crate::log::{CLIENT, data_batch, marker, transactional};
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{
    CachedBatch, Circumstances, CompletedTransaction, MarkerKind, Origin, ProducerAppendError,
    ProducerEntry, ProducerEntryError, ProducerVerdict, TransactionChange, TransactionVersion,
    Verify, judge,
};

const CLIENT_APPEND: Circumstances<'_> = {
    let mut circumstances = Circumstances::new(CLIENT);
    circumstances.verify = Verify::Off;
    circumstances
};

#[test]
fn a_standalone_entry_validates_and_applies_batches() {
    let mut entry = ProducerEntry::UNKNOWN;
    let first = data_batch(1, 0, 0, 4, 100);
    assert_eq!(judge(&entry, &first, &CLIENT_APPEND), Ok(ProducerVerdict::New));
    assert_eq!(entry.apply(&first), TransactionChange::Unchanged);

    // Rebuild the entry as if from five columns of a table.
    let mut entry = ProducerEntry::new(
        entry.epoch(),
        entry.coordinator_epoch(),
        entry.last_timestamp(),
        entry.current_transaction(),
        entry.window().iter().collect(),
    );
    let retry = judge(&entry, &data_batch(1, 0, 0, 4, 105), &CLIENT_APPEND);
    assert!(
        matches!(retry, Ok(ProducerVerdict::Duplicate(cached)) if cached.first_offset() == 100)
    );
    let gap = judge(&entry, &data_batch(1, 0, 6, 6, 105), &CLIENT_APPEND);
    let error =
        ProducerAppendError::OutOfOrder { producer_id: 1, base_sequence: 6, last_sequence: 4 };
    assert_eq!(gap, Err(error));

    let next = transactional(data_batch(1, 0, 5, 5, 105));
    assert_eq!(judge(&entry, &next, &CLIENT_APPEND), Ok(ProducerVerdict::New));
    assert_eq!(entry.apply(&next), TransactionChange::Started);
    let abort_marker = marker(1, 1, MarkerKind::Abort, 3, 106);
    let mut coordinator = CLIENT_APPEND;
    coordinator.origin = Origin::Coordinator;
    coordinator.transaction_version = Some(TransactionVersion::V2);
    assert_eq!(judge(&entry, &abort_marker, &coordinator), Ok(ProducerVerdict::New));
    let completed = CompletedTransaction {
        producer_id: 1,
        first_offset: 105,
        last_offset: 106,
        is_aborted: true,
    };
    assert_eq!(entry.apply(&abort_marker), TransactionChange::Completed(completed));
    assert_eq!((entry.epoch(), entry.window().len()), (1, 0));
}

/// An entry with every field in use.
fn populated_entry() -> ProducerEntry {
    let batch = |last_sequence, last_offset, offset_delta, timestamp| CachedBatch {
        last_sequence,
        last_offset,
        offset_delta,
        timestamp: Timestamp::from_millis(timestamp),
    };
    let batches = [
        batch(i32::MAX, 5_000_000_009, 9, 1_700_000_000_000),
        batch(9, 5_000_000_019, 9, 1_700_000_000_250),
        batch(10, 5_000_000_900, 0, 1_700_000_000_100),
        batch(-1, i64::MAX, i32::MAX, i64::MIN),
        batch(0, 0, 0, -1),
    ];
    let timestamp = Timestamp::from_millis(1_700_000_000_100);
    ProducerEntry::new(7, 3, timestamp, Some(5_000_000_010), batches.into_iter().collect())
}

/// These bytes must not change: a release has to read what earlier releases wrote.
#[test]
fn the_encoding_of_an_entry_is_stable() {
    const POPULATED_ENTRY_HEX: &str = "010e06c8a1abfef96294c8afa0250a1280c8afa025ecffffff0fc701120000f40300e00d00ab02fe\
        ffffff0ff6a9d0dfcaffffffff0115b8ded481869dffffff0100ffffffffffffffffff0100feffff\
        ffffffffffff01";
    let byte = |index| u8::from_str_radix(&POPULATED_ENTRY_HEX[index..index + 2], 16).unwrap();
    let bytes: Vec<_> = (0..POPULATED_ENTRY_HEX.len()).step_by(2).map(byte).collect();
    assert_eq!(populated_entry().to_bytes(), bytes);
    assert_eq!(ProducerEntry::UNKNOWN.to_bytes(), [1, 1, 1, 1, 1, 0]);
}

#[test]
fn an_entry_round_trips_and_malformed_bytes_are_rejected() {
    let bytes = populated_entry().to_bytes();
    assert_eq!(ProducerEntry::from_bytes(&bytes), Ok(populated_entry()));
    for length in 0..bytes.len() {
        let truncated = ProducerEntry::from_bytes(&bytes[..length]);
        assert!(
            matches!(truncated, Err(ProducerEntryError::Truncated { .. })),
            "{length}: {truncated:?}"
        );
    }
    let with_trailing_byte = [&bytes[..], &[0]].concat();
    let error = ProducerEntryError::Trailing { count: 1 };
    assert_eq!(ProducerEntry::from_bytes(&with_trailing_byte), Err(error));
    let unknown_version = [&[2], &bytes[1..]].concat();
    assert_eq!(
        ProducerEntry::from_bytes(&unknown_version),
        Err(ProducerEntryError::Version { version: 2 })
    );
    // Version, epoch, coordinator epoch, timestamp, transaction, number of batches; then batches.
    for (bytes, field, value) in [
        (&[1, 3, 1, 1, 1, 0][..], "epoch", -2),
        (&[1, 1, 1, 1, 3, 0], "transaction", -2),
        (&[1, 1, 1, 1, 1, 12], "number of batches", 6),
        (&[1, 1, 1, 1, 1, 1], "number of batches", -1),
        (&[1, 1, 1, 1, 1, 2, 1, 0, 0, 0], "offset delta", -1),
        (&[1, 1, 1, 1, 1, 2, 2, 1, 0, 0], "last offset", 0),
        (&[1, 1, 1, 1, 1, 2, 0, 0, 3, 0], "last sequence", -2),
    ] {
        let error = ProducerEntryError::Value { field, value };
        assert_eq!(ProducerEntry::from_bytes(bytes), Err(error));
    }
}

/// A host that stores only changed entries relies on this, and so do the tests that compare states.
#[test]
fn entries_are_equal_only_with_the_same_last_five_batches() {
    let entry = |sequences: core::ops::Range<i32>| {
        let mut entry = ProducerEntry::UNKNOWN;
        for sequence in sequences {
            let batch = data_batch(1, 0, sequence, sequence, sequence.into());
            assert_eq!(entry.apply(&batch), TransactionChange::Unchanged);
        }
        entry
    };
    assert_eq!(entry(0..7), entry(2..7));
    assert_ne!(entry(0..7), entry(3..7));
    assert_ne!(entry(0..7).window(), entry(0..6).window());
}
