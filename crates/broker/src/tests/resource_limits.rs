//! Requests that are cheap to send must be cheap to serve, and must not be lost. The memory limit
//! of `assert_passes_in_bounded_memory` detects leaks.

use super::client::{Client, Failure, batch, encode, produce};
use super::error_codes::{CORRUPT_MESSAGE, INVALID_REQUEST};
use super::fetcher::Fetcher;
use super::{Checks, FETCH_VERSION_BY_ID, FETCH_VERSION_BY_NAME, TestBroker};
use kafka_coordination::TopicId;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::PartitionProduceData;
use kafka_protocol::messages::{DeleteTopicsRequest, MetadataRequest};
use kafka_protocol::protocol::StrBytes;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long `wait_until` waits for a condition.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Repetitions of a step that may leak about a megabyte. The total exceeds the memory limit.
const ROUNDS: usize = 24;
const MEGABYTE: usize = 1_000_000;

pub(super) async fn check(checks: &mut Checks, test_broker: &TestBroker) -> Result<(), Failure> {
    let mut client = Client::connect(test_broker.address).await?;
    produce_and_disconnect(checks, test_broker, &mut client).await?;
    repeated_names(checks, &mut client).await?;
    long_names(checks, test_broker).await?;
    large_requests(checks, &mut client).await?;
    deleted_topics(checks, test_broker, &mut client).await
}

/// Producers that send with `acks=0` and disconnect at once.
async fn produce_and_disconnect(
    checks: &mut Checks,
    test_broker: &TestBroker,
    client: &mut Client,
) -> Result<(), Failure> {
    let topic = client.create("last-words", 1).await?;
    let request = produce(&topic, 0, batch(&[1], 1)?).with_acks(0);
    let request = encode(12, 1, &request)?;
    let before = test_broker.broker.stats.records_appended.value();
    for _ in 0..ROUNDS {
        let mut producer = Client::connect(test_broker.address).await?;
        producer.send(&request).await?;
        producer.send(&request).await?;
    }
    let expected = before + 2 * u64::try_from(ROUNDS)?;
    let stored = wait_until(|| test_broker.broker.stats.records_appended.value() == expected).await;
    checks.that(stored, "batches sent just before a disconnect are stored");
    Ok(())
}

/// `Metadata` requests that repeat one topic many times, by name and by id.
async fn repeated_names(checks: &mut Checks, client: &mut Client) -> Result<(), Failure> {
    let topic = client.create("repeated", 100).await?;
    for (version, id) in [(10, TopicId::ZERO), (13, TopicId::ZERO), (13, topic.id)] {
        let requested = MetadataRequestTopic::default()
            .with_name(Some(topic.name.clone().into()))
            .with_topic_id(id.into());
        let request = MetadataRequest::default().with_topics(Some(vec![requested; 1_000]));
        let response = client.call(version, &request).await?;
        checks.equal(
            response.topics.len(),
            1,
            format_args!("Metadata {version} describes a repeated topic once"),
        );
    }
    Ok(())
}

/// Oversized topic names are rejected, since a fetch session would retain them.
async fn long_names(checks: &mut Checks, test_broker: &TestBroker) -> Result<(), Failure> {
    let before = test_broker.broker.group_and_session_stats().sessions;
    let mut fetcher = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_NAME).await?;
    for (len, error) in [(249, 0), (250, INVALID_REQUEST), (32_767, INVALID_REQUEST)] {
        let name = StrBytes::from_string("n".repeat(len));
        let topic = super::client::TestTopic { id: TopicId::ZERO, name };
        let response = fetcher.fetch(&[(&topic, 0, 0)]).await?;
        checks.equal(
            response.error,
            error,
            format_args!("a fetch with a topic name of {len} bytes"),
        );
        fetcher.metadata = fetcher.metadata.next_close_existing();
    }
    let response = fetcher.fetch(&[]).await?;
    let new_sessions = test_broker.broker.group_and_session_stats().sessions - before;
    checks.equal((response.error, new_sessions), (0, 0), "no fetch session is left");
    Ok(())
}

/// A small stored batch must not keep the buffer of its large request alive.
async fn large_requests(checks: &mut Checks, client: &mut Client) -> Result<(), Failure> {
    let topic = client.create("large-requests", 2).await?;
    let invalid_records = vec![0; MEGABYTE];
    let mut request = produce(&topic, 0, batch(&[1], 1)?);
    for data in &mut request.topic_data {
        data.name = StrBytes::default().into();
        data.topic_id = topic.id.into();
        let invalid_partition =
            PartitionProduceData::default().with_records(Some(invalid_records.clone().into()));
        data.partition_data.insert(0, invalid_partition.with_index(1));
    }
    let mut last_error_codes = Vec::new();
    for _ in 0..ROUNDS {
        let response = client.call(13, &request).await?;
        let responses = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        last_error_codes = responses.map(|partition| partition.error_code).collect();
    }
    checks.equal(
        last_error_codes,
        vec![CORRUPT_MESSAGE, 0],
        "only the valid batch of a large request is stored",
    );
    Ok(())
}

/// Delayed fetches must not keep the memory of deleted topics alive.
async fn deleted_topics(
    checks: &mut Checks,
    test_broker: &TestBroker,
    client: &mut Client,
) -> Result<(), Failure> {
    let empty = client.create("empty", 1).await?;
    let mut waiting = Vec::new();
    let mut all_wait = true;
    for _ in 0..ROUNDS {
        let full = client.create("full", 1).await?;
        client.produce(&full, 0, batch(&[1], MEGABYTE)?).await?;
        let before = test_broker.broker.stats.partitions_read.value();
        let (address, empty) = (test_broker.address, empty.clone());
        waiting.push(tokio::spawn(async move {
            let mut fetcher = Fetcher::connect(address, FETCH_VERSION_BY_ID).await?;
            fetcher.max_wait_ms = i32::MAX;
            fetcher.fetch(&[(&empty, 0, 0)]).await
        }));
        // The fetch reads the partition once before it starts waiting, and once after.
        all_wait &=
            wait_until(|| test_broker.broker.stats.partitions_read.value() >= before + 2).await;
        let delete = DeleteTopicsRequest::default().with_topic_names(vec![full.name.into()]);
        client.call(5, &delete).await?;
    }
    client.produce(&empty, 0, batch(&[1], 1)?).await?;
    let mut responses = 0;
    for fetch in waiting {
        responses += usize::from(fetch.await??.partitions_with_records() == [0]);
    }
    checks.that(all_wait, "fetches wait while topics are deleted");
    checks.equal(responses, ROUNDS, "an append completes all delayed fetches");
    Ok(())
}

/// Polls a condition until it holds or the timeout expires. Returns whether it holds.
async fn wait_until(mut condition: impl FnMut() -> bool) -> bool {
    let started = Instant::now();
    while !condition() && started.elapsed() < TIMEOUT {
        sleep(Duration::from_millis(1)).await;
    }
    condition()
}
