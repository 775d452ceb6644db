//! Restarts from the data directory of a killed broker.

use super::client::{Client, Failure, TestTopic};
use super::crash::Directory;
use super::error_codes::OUT_OF_ORDER_SEQUENCE_NUMBER;
use super::producers::{new_producer, nth_batch};
use super::transactional::TransactionalProducer;
use super::transactions::{fetch_committed, read_committed_summary};
use super::{Checks, TestBroker};
use crate::args::Args;
use crate::internal::TRANSACTION_STATE_TOPIC;
use kafka_coordination::producer::RecordBatch;
use kafka_protocol::messages::MetadataRequest;
use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};
use tokio::task::JoinHandle;

/// Batches of the idempotent producer: enough for several segments.
const BATCHES: i32 = 60;
/// The record count of each batch.
const RECORDS: i64 = 3;
const MINUTE_MS: i32 = 60_000;

pub(super) async fn check(checks: &mut Checks) -> Result<(), Failure> {
    let directory = Directory::new("data")?;
    let (test_broker, server) = start(&directory).await?;
    let mut client = Client::connect(test_broker.address).await?;
    let topic = client.create("kept", 1).await?;
    let producer_id = new_producer(&mut client).await?;
    for index in 0..BATCHES {
        client.produce(&topic, 0, nth_batch(producer_id, 0, index)?).await?;
    }
    let deleted = client.create("gone", 1).await?;
    client.produce(&deleted, 0, nth_batch(producer_id, 0, 0)?).await?;
    super::topics::delete(&mut client, &deleted).await?;

    intact_files(checks, &directory, &topic, producer_id).await?;
    torn_write(checks, &directory, &topic, producer_id).await?;
    corrupt_snapshots(checks, &directory, &topic, producer_id).await?;
    transactions(checks, &directory, &test_broker).await?;
    let second = TestBroker::start(args(&directory)).await;
    checks.that(second.is_err(), "two brokers do not use one directory");
    server.abort();
    Ok(())
}

fn args(directory: &Directory) -> Args {
    let data_dir = Some(directory.path().to_owned());
    Args { data_dir, segment_bytes: 1_000, ..Args::default() }
}

async fn start(directory: &Directory) -> Result<(TestBroker, JoinHandle<()>), Failure> {
    TestBroker::start(args(directory)).await
}

/// Restarts with intact files.
async fn intact_files(
    checks: &mut Checks,
    directory: &Directory,
    topic: &TestTopic,
    producer_id: i64,
) -> Result<(), Failure> {
    let crash_copy = directory.copy_as_if_crashed("whole")?;
    let (test_broker, server) = start(&crash_copy).await?;
    let mut client = Client::connect(test_broker.address).await?;
    let recovery = &test_broker.broker.stats.recovery;
    checks.equal(recovery.snapshots_loaded.value(), 1, "a snapshot is loaded");
    let replayed = recovery.batches_replayed.value();
    // The batches below the snapshot that complete the window do not count as replayed.
    let is_only_log_tail = (1..u64::from(BATCHES.unsigned_abs()) / 2).contains(&replayed);
    checks.that(
        is_only_log_tail,
        format_args!("only the batches after the snapshot are replayed: {replayed} batches"),
    );
    let all = MetadataRequest::default().with_topics(None);
    let response = client.call(13, &all).await?;
    let ids: Vec<_> = response.topics.iter().map(|topic| topic.topic_id.into()).collect();
    checks.equal(ids, vec![topic.id], "topics keep their ids, and deleted ones are gone");
    for index in BATCHES - 5..BATCHES {
        let response = client.produce(topic, 0, nth_batch(producer_id, 0, index)?).await?;
        let offset = i64::from(index) * RECORDS;
        checks.equal(response, (0, offset), "a batch from before the crash is not stored twice");
    }
    let response = client.produce(topic, 0, nth_batch(producer_id, 0, BATCHES + 1)?).await?;
    checks.equal(response.0, OUT_OF_ORDER_SEQUENCE_NUMBER, "a sequence gap is still rejected");
    let response = client.produce(topic, 0, nth_batch(producer_id, 0, BATCHES)?).await?;
    checks.equal(response, (0, i64::from(BATCHES) * RECORDS), "the next batch is accepted");
    checks.that(
        new_producer(&mut client).await? > producer_id,
        "producer ids are not assigned twice",
    );
    server.abort();
    Ok(())
}

/// Restarts after a torn write of the last batch.
async fn torn_write(
    checks: &mut Checks,
    directory: &Directory,
    topic: &TestTopic,
    producer_id: i64,
) -> Result<(), Failure> {
    for missing_bytes in [1, 30, 70] {
        let crash_copy = directory.copy_as_if_crashed("torn")?;
        let last_segment = crash_copy
            .files("log")?
            .into_iter()
            .rfind(|it| it.parent().is_some_and(|it| it.ends_with("kept-0")))
            .ok_or("no log")?;
        let len = fs::metadata(&last_segment)?.len();
        OpenOptions::new().write(true).open(&last_segment)?.set_len(len - missing_bytes)?;
        let (test_broker, server) = start(&crash_copy).await?;
        let mut client = Client::connect(test_broker.address).await?;
        let truncated = test_broker.broker.stats.recovery.truncated_bytes.value();
        checks.that(
            truncated > 0,
            format_args!("a batch that lacks {missing_bytes} bytes is truncated"),
        );
        let end = i64::from(BATCHES) * RECORDS;
        for (index, expected) in [(BATCHES - 2, end - 6), (BATCHES - 1, end - 3), (BATCHES, end)] {
            let response = client.produce(topic, 0, nth_batch(producer_id, 0, index)?).await?;
            checks.equal(response, (0, expected), "retries get the original offsets");
        }
        server.abort();
    }
    Ok(())
}

/// Restarts with corrupt producer snapshots.
async fn corrupt_snapshots(
    checks: &mut Checks,
    directory: &Directory,
    topic: &TestTopic,
    producer_id: i64,
) -> Result<(), Failure> {
    let crash_copy = directory.copy_as_if_crashed("damaged")?;
    for snapshot in crash_copy.files("snapshot")? {
        fs::write(snapshot, b"no snapshot")?;
    }
    let (test_broker, server) = start(&crash_copy).await?;
    let mut client = Client::connect(test_broker.address).await?;
    let recovery = &test_broker.broker.stats.recovery;
    checks.equal(recovery.snapshots_loaded.value(), 0, "no corrupt snapshot is loaded");
    let replayed = recovery.batches_replayed.value();
    checks.equal(replayed, BATCHES.unsigned_abs().into(), "the whole log is replayed instead");
    let response = client.produce(topic, 0, nth_batch(producer_id, 0, BATCHES - 5)?).await?;
    checks.equal(response, (0, i64::from(BATCHES - 5) * RECORDS), "a retry is still deduplicated");
    server.abort();
    Ok(())
}

async fn transactions(
    checks: &mut Checks,
    directory: &Directory,
    test_broker: &TestBroker,
) -> Result<(), Failure> {
    let mut client = Client::connect(test_broker.address).await?;
    let topic = client.create("transactional", 1).await?;
    let mut producer = TransactionalProducer::init(test_broker.address, "kept", MINUTE_MS).await?;
    let producer_id = producer.id;
    producer.write(&topic, 0).await?;
    producer.end(false).await?;
    producer.write(&topic, 0).await?;
    let ongoing_copy = directory.copy_as_if_crashed("open")?;
    producer.end(true).await?;
    let committed_copy = directory.copy_as_if_crashed("decided")?;

    let (test_broker, server) = start(&ongoing_copy).await?;
    let summary = read_committed_summary(&fetch_committed(&test_broker, &topic).await?);
    let before_commit = Some((3, true, Some(vec![(producer_id, 0)])));
    checks.equal(summary, before_commit, "the aborted and the ongoing transaction are restored");
    producer.reconnect(test_broker.address).await?;
    producer.sequence -= 2;
    let response = producer.produce(&topic, 0).await?;
    checks.equal(response, (0, 3), "the producer's retry is deduplicated");
    checks.equal(producer.end(true).await?, 0, "the producer commits");
    let after_commit = Some((6, true, Some(vec![(producer_id, 0)])));
    checks.equal(
        read_committed_summary(&fetch_committed(&test_broker, &topic).await?),
        after_commit.clone(),
        "read_committed consumers see the commit",
    );
    server.abort();

    // The state is `PrepareCommit`: neither the marker nor `CompleteCommit` was written.
    let crash_copy = directory.copy_as_if_crashed("undone")?;
    for folder in [format!("{}-0", &*topic.name), format!("{TRANSACTION_STATE_TOPIC}-0")] {
        let of_topic = |path: &PathBuf| path.parent().is_some_and(|it| it.ends_with(&folder));
        let log = crash_copy.files("log")?.into_iter().rfind(of_topic).ok_or("no log")?;
        truncate_last_batch(&log)?;
    }
    for crash_copy in [crash_copy, committed_copy] {
        let (test_broker, server) = start(&crash_copy).await?;
        let summary = read_committed_summary(&fetch_committed(&test_broker, &topic).await?);
        checks.equal(
            summary,
            after_commit.clone(),
            "a prepared commit is completed after a restart",
        );
        server.abort();
    }
    Ok(())
}

/// Removes the last batch of a segment, as if the broker had crashed before writing it.
fn truncate_last_batch(log: &Path) -> Result<(), Failure> {
    let bytes = fs::read(log)?;
    let (mut rest, mut last_batch_start) = (&bytes[..], 0);
    while !rest.is_empty() {
        last_batch_start = bytes.len() - rest.len();
        (_, rest) = RecordBatch::read_first(rest)?;
    }
    Ok(OpenOptions::new().write(true).open(log)?.set_len(last_batch_start.try_into()?)?)
}
