//! The `serde` format of `TransactionEntry`, for brokers that store entries in a database.

use crate::serde_check::assert_serde_format;
use kafka_coordination::transaction::{TransactionEntry, TransactionState};
use kafka_coordination::{Timestamp, TopicPartition, TransactionVersion};

const ROW: &str = include_str!("row.json");

fn entry() -> TransactionEntry {
    let mut entry = TransactionEntry::new(7, 60_000, Timestamp::from_millis(1_000));
    entry.values.producer_epoch = 3;
    entry.values.last_producer_epoch = 2;
    entry.values.state = TransactionState::Ongoing;
    entry.values.started = Timestamp::from_millis(900);
    entry.values.client_version = TransactionVersion::V2;
    entry.partitions = vec![TopicPartition::new("orders", 0), TopicPartition::new("users", 4)];
    entry
}

#[test]
fn the_serde_format_of_an_entry_is_stable() {
    assert_serde_format(&entry(), ROW);
    for number in 0..8 {
        let state = TransactionState::from_number(number).unwrap();
        assert_serde_format(&state, &format!("{:?}", state.name()));
    }
}

/// Lookups rely on the partitions being sorted.
#[test]
fn deserialization_sorts_and_deduplicates_partitions() {
    let (orders, users) =
        (r#"{"topic": "orders", "partition": 0}"#, r#"{"topic": "users", "partition": 4}"#);
    assert!(ROW.contains(orders) && ROW.contains(users));
    let row = ROW.replace(orders, &format!("{users}, {orders}"));
    assert_eq!(serde_json::from_str::<TransactionEntry>(&row).unwrap(), entry());
}
