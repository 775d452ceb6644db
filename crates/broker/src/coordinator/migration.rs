//! Imports the transaction journal (a file) of commit `0f22f80` of this broker into
//! `__transaction_state`, which that version did not have.
//!
//! The transactions are served only when all of them are in the log and the journal is deleted. If
//! the broker is killed before that, it re-imports them at the next start: the last record of a
//! transactional id wins.

use super::Coordinators;
use crate::internal::TRANSACTION_STATE_TOPIC;
use crate::storage::Store;
use crate::topics::Topics;
use kafka_coordination::metadata::CoordinatorType;
use kafka_coordination::transaction::{
    EntryChange, PartitionChange, TransactionEntry, TransactionState, encode_transaction_key,
    encode_transaction_value,
};
use kafka_coordination::{ErrorCode, Timestamp, TopicId, TopicPartition};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io;

/// Writes the transactions in the journal to the log, and deletes the journal.
pub(super) fn import_transactions(
    coordinators: &Coordinators,
    store: &Store,
    now: Timestamp,
    ensure_topic: impl FnOnce(&str) -> Result<(), ErrorCode>,
) -> io::Result<()> {
    let Some(records) = store.legacy_transactions()? else { return Ok(()) };
    let topics = coordinators.cache.topics();
    let mut transactions = BTreeMap::new();
    for record in &records {
        let (id, entry) = parse_journal_record(record, &topics, now).ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, format!("no transaction: {record}"))
        })?;
        transactions.insert(id, entry);
    }
    if !transactions.is_empty() {
        let to_io_error = |error| io::Error::other(format!("{TRANSACTION_STATE_TOPIC}: {error}"));
        ensure_topic(TRANSACTION_STATE_TOPIC).map_err(to_io_error)?;
        let topics = coordinators.cache.topics();
        // A data directory of commit `0f22f80` has one partition for each internal topic.
        let partition = topics.partition(TRANSACTION_STATE_TOPIC, 0).map_err(to_io_error)?;
        for (id, entry) in transactions {
            let change = EntryChange { values: entry.values, partitions: PartitionChange::Keep };
            let (mut key, mut value) = (Vec::new(), Vec::new());
            encode_transaction_key(id, &mut key);
            encode_transaction_value(
                &entry,
                &change,
                topics.image().transaction_version(),
                &mut value,
            );
            partition.import_records(&[(&key, &value)]).map_err(to_io_error)?;
        }
        // The running coordinator loaded an empty log, and has not seen these records.
        let epoch = partition.with_log(|log| log.leader_epoch()).unwrap_or_default();
        coordinators.elect(CoordinatorType::Transaction, 0, epoch);
    }
    store.delete_legacy_transactions()
}

/// Parses a journal record into its transactional id and transaction metadata.
fn parse_journal_record<'r>(
    record: &'r Value,
    topics: &Topics,
    now: Timestamp,
) -> Option<(&'r str, TransactionEntry)> {
    let field = |name: &str| record.get(name)?.as_i64();
    let (producer, previous) = (record.get("producer")?, record.get("previous")?);
    let timeout_ms = field("timeout_ms")?.try_into().ok()?;
    let mut entry = TransactionEntry::new(producer.get(0)?.as_i64()?, timeout_ms, now);
    entry.values.producer_epoch = producer.get(1)?.as_i64()?.try_into().ok()?;
    entry.values.previous_producer_id = previous.get(0)?.as_i64()?;
    entry.values.state = TransactionState::from_name(record.get("state")?.as_str()?)?;
    entry.values.started = Timestamp::from_millis(field("started_ms")?);
    for partition in record.get("partitions")?.as_array()? {
        let topic: TopicId = partition.get(0)?.as_str()?.parse().ok()?;
        let index = partition.get(1)?.as_i64()?.try_into().ok()?;
        // A topic that was deleted needs no marker.
        if let Some(topic) = topics.by_id(topic) {
            entry.partitions.push(TopicPartition::new(topic.name.clone(), index));
        }
    }
    entry.partitions.sort_unstable();
    Some((record.get("transactional_id")?.as_str()?, entry))
}
