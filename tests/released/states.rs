//! States that commit `5678956` stored, with `serde` or as bytes, are read whole.

use kafka_coordination::Timestamp;
use kafka_coordination::producer::{CachedBatch, ProducerEntry};

#[cfg(feature = "serde")]
#[test]
fn every_field_of_a_stored_state_is_read() {
    use kafka_coordination::{fetch, group, producer, topology, transaction};
    use serde_json::Value;

    fn check<T: serde::Serialize + serde::de::DeserializeOwned>(stored: &str) {
        let state: T = serde_json::from_str(stored).unwrap();
        let stored: Value = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_value(state).unwrap(), stored);
    }
    check::<fetch::CacheState>(include_str!("states/fetch.json"));
    check::<group::GroupMetadataState>(include_str!("states/group_metadata.json"));
    check::<Vec<group::GroupSubscription>>(include_str!("states/group_subscriptions.json"));
    check::<producer::ExportedProducers>(include_str!("states/producer.json"));
    check::<topology::TopologyState>(include_str!("states/topology.json"));
    check::<Vec<topology::Operation>>(include_str!("states/topology_operations.json"));
    check::<transaction::TransactionEntry>(include_str!("states/transaction.json"));
}

#[test]
fn the_bytes_of_a_producer_entry_are_read() {
    let batch = |last_sequence, last_offset, offset_delta, timestamp| CachedBatch {
        last_sequence,
        last_offset,
        offset_delta,
        timestamp: Timestamp::from_millis(timestamp),
    };
    let entry = ProducerEntry::from_bytes(include_bytes!("states/producer_entry.bin")).unwrap();
    assert_eq!((entry.epoch(), entry.coordinator_epoch()), (7, 3));
    assert_eq!(entry.last_timestamp(), Timestamp::from_millis(1_700_000_000_100));
    assert_eq!(entry.current_transaction(), Some(5_000_000_010));
    let batches = [
        batch(i32::MAX, 5_000_000_009, 9, 1_700_000_000_000),
        batch(9, 5_000_000_019, 9, 1_700_000_000_250),
        batch(10, 5_000_000_900, 0, 1_700_000_000_100),
        batch(-1, i64::MAX, i32::MAX, i64::MIN),
        batch(0, 0, 0, -1),
    ];
    assert_eq!(entry.window().iter().collect::<Vec<_>>(), batches);
}
