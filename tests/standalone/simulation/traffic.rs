//! The clients that run for as long as the faults do. The ledger judges their responses.
//!
//! | topic | policy | written by |
//! | --- | --- | --- |
//! | `busy` | a short retention | [`write_busy`], [`transact`] |
//! | `trickle` | kept | [`write_trickle`], [`transact`] |
//! | `table` | compacted | [`transact`], and the clients of [`tables`](super::tables) |
//! | `temporary` | kept, until its client trims it or deletes it | [`transact`] |
//! | `scratch` | a retention by size, until it is deleted | [`administer`], [`write_until_deleted`] |
//! | `wide-1`, `wide-2` | kept | [`write_wide`] |
//! | `brief` | deleted at once | [`create_and_delete`] |
//! | `quiet` | kept, until its client trims it | [`write_rarely`] |

use super::FAULTY_MS;
use super::client::{BY_TOPIC_ID, Client, Writer, assert_done, assert_timed_out};
use super::ledger::{LogId, TopicIndex, TopicState};
use super::policy::Policy;
use super::records::Record;
use super::tables::updates;
use crate::client::{EARLIEST, LIST_OFFSETS, error, fetch, list_offsets, metadata};
use crate::topic_client::{CREATE_PARTITIONS, create_partitions};
use kafka_coordination::ErrorCode;

/// More than one step of a checkpoint has.
const WIDE_PARTITIONS: i32 = 1_030;

pub(super) fn is_over(client: Client<'_>) -> bool {
    client.link.now_ms.get() > FAULTY_MS
}

/// Its records take most of each write. Some in partition 0 have no timestamp, and some in partition 1
/// have one in the past or in the future.
pub(super) async fn write_busy(client: Client<'_>, partition: i32, value_bytes: usize) {
    let log = (client.topic("busy").await, partition);
    let mut writer = client.start_writer(None).await;
    let value = "b".repeat(value_bytes);
    while !is_over(client) {
        let mut record = client.record(&value);
        if client.dice.one_in(8) {
            let skewed = record.timestamp + client.dice.pick(&[-60_000, -700, 700, 3_000]);
            record.timestamp = if partition == 0 { -1 } else { skewed };
        }
        client.write(&mut writer, log, &[record]).await.unwrap();
    }
}

pub(super) async fn write_trickle(client: Client<'_>, longest_pause_ms: u32) {
    let topic = client.topic("trickle").await;
    let mut writer = client.start_writer(None).await;
    while !is_over(client) {
        let log = (topic, client.dice.pick(&[0, 1]));
        let end_offset = client.write(&mut writer, log, &[client.record("t")]).await.unwrap();
        if log.1 == 1 && client.dice.one_in(8) {
            client.delete_records(log, end_offset / 2).await;
        }
        client.pause(longest_pause_ms).await;
    }
}

/// Runs transactions whose topics are trimmed, expire, or are deleted and created again while they are open.
pub(super) async fn transact(client: Client<'_>) {
    let mut temporary = client.create("temporary", 1, Policy::Keep).await;
    let mut writer = client.start_writer(Some("transactor")).await;
    while !is_over(client) {
        if let Err(code) = run_transaction(client, &mut writer, &mut temporary).await {
            assert_timed_out(code);
            writer = client.start_writer(Some("transactor")).await;
        }
    }
}

async fn run_transaction(
    client: Client<'_>,
    writer: &mut Writer,
    temporary: &mut TopicIndex,
) -> Result<(), ErrorCode> {
    let dice = client.dice;
    // This record is never deleted, so it shows the outcome.
    let witness = (client.topic("trickle").await, 0);
    client.write(writer, witness, &[client.record("witness")]).await?;
    for _ in 0..=dice.below(4) {
        match dice.below(8) {
            0..3 => {
                let log = (client.topic("table").await, dice.pick(&[0, 1]));
                client.write(writer, log, &updates(client)).await?;
            }
            3 => {
                let log = (client.topic("busy").await, 1);
                let offset = client.write(writer, log, &[client.record("expires")]).await?;
                client.add_offset(writer, log, offset).await?;
                client.pause(2_000).await;
            }
            step => {
                let log = (*temporary, 0);
                let first = client.record("first");
                let second = Record { value: Some("second".into()), ..first.clone() };
                let offset = client.write(writer, log, &[first, second]).await?;
                client.add_offset(writer, log, offset).await?;
                if step == 4 {
                    client.delete_records(log, offset - dice.pick(&[0, 1, 2])).await;
                } else if step == 5 {
                    client.delete(*temporary).await;
                    *temporary = client.create("temporary", 1, Policy::Keep).await;
                    // The audit then expects no offset of the former topic.
                    client.ledger().log((*temporary, 0)).commits.entry("transactor").or_default();
                }
            }
        }
    }
    client.end(writer, !dice.one_in(3)).await
}

/// Takes `scratch` through its life, again and again.
pub(super) async fn administer(client: Client<'_>) {
    const TOPIC: &str = "scratch";
    let Client { link, dice, .. } = client;
    let mut writer = client.start_writer(None).await;
    loop {
        let topic = client.create(TOPIC, 1, Policy::RetentionBytes(1 + dice.index(250))).await;
        let response = link.call(CREATE_PARTITIONS, create_partitions(TOPIC, 2)).await;
        assert_done(response.results[0].error_code, ErrorCode::InvalidPartitions);
        client.ledger().topics[topic].partitions = 2;
        let log = (topic, dice.pick(&[0, 1]));
        let mut offset = 0;
        for _ in 0..4 {
            offset = client.write(&mut writer, log, &[client.record("s")]).await.unwrap();
            client.pause(400).await;
        }
        client.commit("admin", log, offset, 0).await;
        if is_over(client) {
            return;
        }
        client.delete_records(log, offset - dice.pick(&[0, 1])).await;
        client.pause(500).await;
        client.delete(topic).await;
        client.pause(500).await;
        let response = link.call(12, metadata(TOPIC).with_allow_auto_topic_creation(false)).await;
        assert_eq!(error(response.topics[0].error_code), ErrorCode::UnknownTopicOrPartition);
    }
}

/// Its batches race with the deletion of their topic, and must not get into the next of that name.
pub(super) async fn write_until_deleted(client: Client<'_>, name: &str) {
    let mut writer = client.start_writer(None).await;
    while !is_over(client) {
        let topic = client.topic(name).await;
        let it = client.ledger().topics[topic].clone();
        if it.id.is_some() && it.state != TopicState::Deleted {
            let result = client.write(&mut writer, (topic, 0), &updates(client)).await;
            assert!(result.err().is_none_or(ErrorCode::is_retriable), "{result:?}");
        }
        client.pause(300).await;
    }
}

/// Makes checkpoints take several steps: for the partitions, and later for the committed offsets too.
pub(super) async fn write_wide(client: Client<'_>) {
    let dice = client.dice;
    let mut writer = client.start_writer(None).await;
    let first = client.create("wide-1", WIDE_PARTITIONS, Policy::Keep).await;
    let second = client.create("wide-2", WIDE_PARTITIONS, Policy::Keep).await;
    let mut large_commits = 0..dice.pick(&[0, 80]);
    while !is_over(client) {
        let log = (dice.pick(&[first, second]), dice.pick(&[0, WIDE_PARTITIONS - 1]));
        let offset = client.write(&mut writer, log, &[client.record("w")]).await.unwrap();
        client.commit("wide", log, offset, 0).await;
        for partition in large_commits.by_ref().take(20) {
            client.commit("large", (first, partition), offset, 4_000).await;
        }
    }
}

/// Some of its deletions are stored between the steps of a checkpoint that has begun with the topic.
pub(super) async fn create_and_delete(client: Client<'_>) {
    while !is_over(client) {
        let topic = client.create("brief", 1, Policy::Keep).await;
        client.delete(topic).await;
    }
}

/// Makes the checkpoints large, and then writes a record now and then and deletes it, as Kafka Streams does.
/// The journal hardly grows, so the broker takes its checkpoints for the deletions.
pub(super) async fn write_rarely(client: Client<'_>) {
    const PARTITIONS: i32 = 20;
    let topic = client.create("quiet", PARTITIONS, Policy::Keep).await;
    let mut writer = client.start_writer(None).await;
    for partition in 0..PARTITIONS {
        client.commit("large", (topic, partition), 0, 4_000).await;
    }
    while !is_over(client) {
        let offset = client.write(&mut writer, (topic, 0), &[client.record("q")]).await.unwrap();
        client.delete_records((topic, 0), offset).await;
        client.pause(2_000).await;
    }
}

/// Reads from random offsets of all topics, most often of the compacted ones, while their records are deleted
/// and moved.
pub(super) async fn sample(client: Client<'_>) {
    let dice = client.dice;
    while !is_over(client) {
        client.pause(40).await;
        let wanted = dice.pick::<fn(Policy) -> bool>(&[
            |_| true,
            Policy::may_compact,
            |it| it == Policy::Changing,
        ]);
        let logs: Vec<_> = {
            let ledger = client.ledger();
            let has_records = ledger.logs.iter().filter(|(id, log)| {
                let topic = &ledger.topics[id.0];
                log.start_offset < log.end_offset
                    && wanted(topic.policy)
                    && topic.id.is_some()
                    && topic.state != TopicState::Deleted
            });
            has_records.map(|(id, log)| (*id, log.start_offset, log.end_offset)).collect()
        };
        if !logs.is_empty() {
            let (id, start, end) = dice.pick(&logs);
            let offset = start + i64::from(dice.below((end - start).try_into().unwrap()));
            read_once(client, id, offset).await;
        }
    }
}

async fn read_once(client: Client<'_>, id: LogId, offset: i64) {
    let topic = client.ledger().topics[id.0].clone();
    let max_bytes = client.dice.pick(&[1, 500, 100_000]);
    let level = client.dice.pick(&[0, 1, 1]);
    let mut request =
        fetch("", &[(id.1, offset)]).with_isolation_level(level).with_max_bytes(max_bytes);
    request.topics[0].topic_id = topic.id.unwrap();
    let response = client.link.call(BY_TOPIC_ID, request).await;
    let data = &response.responses[0].partitions[0];
    let code = client.ledger().fetch_error(data);
    match code {
        ErrorCode::None if level == 0 => client.ledger().fetched_uncommitted(id, offset, data),
        ErrorCode::None => _ = client.ledger().fetched(id, offset, data),
        ErrorCode::OffsetOutOfRange => {
            let request = list_offsets(topic.name, id.1, EARLIEST);
            let response = client.link.call(LIST_OFFSETS, request).await;
            let found = &response.topics[0].partitions[0];
            // Otherwise the name may be that of another topic by now.
            let is_live = client.ledger().topics[id.0].state == TopicState::Live;
            if is_live && found.error_code == 0 {
                client.ledger().start_offset_reported(id, found.offset);
            }
        }
        // A read can fail, and a fenced broker lacks the newer topics.
        code => assert!(code.is_retriable(), "{code}"),
    }
}
