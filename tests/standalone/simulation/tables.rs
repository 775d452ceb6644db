//! The clients of compacted topics. Like those of [`traffic`](super::traffic), they run for as long as the faults.
//!
//! | topic | policy | written by |
//! | --- | --- | --- |
//! | `table` | compacted | [`write_table`], [`interleave`] |
//! | `tables` | compacted, with many partitions | [`write_tables`] |
//! | `changing` | altered, until it is deleted | [`change`], [`write_until_deleted`](super::traffic::write_until_deleted) |
//! | those of a released store | kept, until they are altered | [`alter_released`] |

use super::client::{Client, Writer, assert_timed_out};
use super::ledger::{LogId, TopicIndex};
use super::policy::{Policy, Settings};
use super::records::Record;
use super::traffic::is_over;
use kafka_coordination::ErrorCode;

/// How many keys are in use at a time.
const KEYS: u32 = 5;
/// With these, three writes are worth a gathering.
const TABLES: i32 = 8;

/// Updates and tombstones for a few keys. Each half second, one key is replaced by a new one. A later update
/// would otherwise hide that compaction has lost a value, or revived one.
pub(super) fn updates(client: Client<'_>) -> Vec<Record> {
    let dice = client.dice;
    let oldest = client.link.now_ms.get() / 500;
    let first = dice.below(KEYS);
    let record = |key| {
        let key = format!("key {}", oldest + i64::from(key % KEYS));
        let number = client.ledger().next_number().to_string();
        let is_tombstone = dice.one_in(4);
        Record {
            key: Some(if dice.one_in(20) { "".into() } else { key.into() }),
            timestamp: client.ledger().time + dice.pick(&[0, 0, -5_000, -1, 100]),
            value: (!is_tombstone).then(|| number.as_str().into()),
            // Only this tells the tombstones of a key apart.
            header: (is_tombstone || dice.one_in(2)).then(|| number.into()),
        }
    };
    (first..=first + dice.below(3)).map(record).collect()
}

/// It rests now and then, so that some tombstones are the last of their keys for long.
pub(super) async fn write_table(client: Client<'_>) {
    let topic = client.topic("table").await;
    let mut writer = client.start_writer(None).await;
    while !is_over(client) {
        let log = (topic, client.dice.pick(&[0, 0, 1]));
        client.write(&mut writer, log, &updates(client)).await.unwrap();
        let rests = client.dice.one_in(15);
        client.pause(if rests { 3_000 } else { 100 }).await;
        if rests || client.dice.one_in(5) {
            client.write_again(&writer, log).await;
        }
    }
}

/// Each request has a batch for each partition.
pub(super) async fn write_tables(client: Client<'_>) {
    let topic = client.create("tables", TABLES, Policy::Compact).await;
    let mut writer = client.start_writer(None).await;
    while !is_over(client) {
        let batches: Vec<_> = (0..TABLES).map(|partition| (partition, updates(client))).collect();
        client.write_all(&mut writer, topic, &batches).await.unwrap();
        client.pause(if client.dice.one_in(8) { 2_000 } else { 10 }).await;
    }
}

/// Its transactions overlap with those of other clients in one partition.
pub(super) async fn interleave(client: Client<'_>, id: &'static str, has_version_1: bool) {
    let log = (client.topic("table").await, 0);
    while !is_over(client) {
        let mut writer = client.start_writer(Some(id)).await;
        writer.has_version_1 = has_version_1;
        let mut result = Ok(());
        while result.is_ok() && !is_over(client) {
            result = step_transaction(client, &mut writer, log).await;
            client.pause(300).await;
        }
        result.err().into_iter().for_each(assert_timed_out);
    }
}

/// Adds a batch to the open transaction, and sometimes ends that.
async fn step_transaction(
    client: Client<'_>,
    writer: &mut Writer,
    log: LogId,
) -> Result<(), ErrorCode> {
    client.write(writer, log, &updates(client)).await?;
    if client.dice.one_in(2) {
        client.end(writer, !client.dice.one_in(3)).await?;
    }
    Ok(())
}

/// Alters, trims and deletes `changing`, and creates it again, while the broker compacts it.
pub(super) async fn change(client: Client<'_>) {
    let dice = client.dice;
    let mut writer = client.start_writer(None).await;
    let mut transactor = client.start_writer(Some("changer")).await;
    loop {
        let topic = client.ledger().add_topic("changing", 1, Policy::Changing);
        client.ledger().topics[topic].has_append_time = dice.one_in(3);
        client.send_create(topic).await;
        let log = (topic, 0);
        let mut settings = Settings::FIRST;
        for step in 0..dice.below(60) {
            // Settings have to last for a while, or the ledger cannot tell which have allowed a removal.
            match if step == 0 { 0 } else { dice.below(8) } {
                _ if is_over(client) => return,
                0 => {
                    settings = Settings::random(dice);
                    client.alter(topic, settings).await;
                }
                1 if settings.deletes() => {
                    let end_offset =
                        client.write(&mut writer, log, &updates(client)).await.unwrap();
                    client.delete_records(log, (end_offset - dice.pick(&[1, 5, 20])).max(0)).await;
                }
                // Only this client alters the topic, so it knows that no attempt is refused.
                2..6 if !settings.compacts() => {
                    let mut records = updates(client);
                    records[0].key = None;
                    client.write(&mut writer, log, &records).await.unwrap();
                }
                _ => {
                    if let Err(code) = step_transaction(client, &mut transactor, log).await {
                        assert_timed_out(code);
                        transactor = client.start_writer(Some("changer")).await;
                    }
                }
            }
            client.pause(400).await;
        }
        client.delete(topic).await;
    }
}

/// Lets the batches of an earlier release expire, or has them compacted.
pub(super) async fn alter_released(client: Client<'_>, topics: Vec<TopicIndex>) {
    // Compaction stops at the transaction that this aborts.
    client.start_writer(Some("left-open")).await;
    while !is_over(client) {
        client.pause(4_000).await;
        for &topic in &topics {
            // The lag of a batch of 0.1.2 counts from the upgrade, which the ledger does not know.
            client.alter(topic, Settings { lag_ms: 0, ..Settings::random(client.dice) }).await;
        }
    }
}
