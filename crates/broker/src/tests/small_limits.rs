//! A broker with one fetch session slot, a small `retention.bytes`, and no topic auto-creation.

use super::client::{Client, Failure, batch};
use super::error_codes::{
    FETCH_SESSION_ID_NOT_FOUND, OFFSET_OUT_OF_RANGE, UNKNOWN_TOPIC_OR_PARTITION,
};
use super::fetcher::Fetcher;
use super::{Checks, FETCH_VERSION_BY_ID, TestBroker};
use crate::args::Args;
use kafka_coordination::fetch::FetchMetadata;
use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::protocol::StrBytes;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Longer than any step of these tests takes, and shorter than the `max_wait_ms` of their fetches.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn check(checks: &mut Checks) -> Result<(), Failure> {
    let args =
        Args { sessions: 1, retention_bytes: Some(2_500), auto_create: false, ..Args::default() };
    let (test_broker, server) = TestBroker::start(args).await?;
    let mut client = Client::connect(test_broker.address).await?;
    let requested =
        MetadataRequestTopic::default().with_name(Some(StrBytes::from_static_str("small").into()));
    let request = MetadataRequest::default().with_topics(Some(vec![requested]));
    let response = client.call(13, &request).await?;
    let code = response.topics.first().map(|topic| topic.error_code);
    checks.equal(
        code,
        Some(UNKNOWN_TOPIC_OR_PARTITION),
        "without auto-creation a missing topic stays missing",
    );

    retention(checks, &test_broker, &mut client).await?;
    eviction(checks, &test_broker, &mut client).await?;
    server.abort();
    Ok(())
}

async fn retention(
    checks: &mut Checks,
    test_broker: &TestBroker,
    client: &mut Client,
) -> Result<(), Failure> {
    let topic = client.create("kept", 1).await?;
    let mut fetcher = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_ID).await?;
    fetcher.fetch(&[(&topic, 0, 0)]).await?;
    for _ in 0..5 {
        client.produce(&topic, 0, batch(&[1], 1_000)?).await?;
    }
    let response = fetcher.fetch(&[]).await?;
    checks.equal(
        response.errors(),
        vec![(0, OFFSET_OUT_OF_RANGE)],
        "a deleted offset gets OFFSET_OUT_OF_RANGE",
    );
    let response = fetcher.fetch(&[(&topic, 0, 3)]).await?;
    checks.equal(
        response.partitions_with_records(),
        vec![0],
        "the records within the retention stay",
    );
    let close = fetcher.metadata.next_close_existing();
    fetcher.fetch_with_metadata(close, &[], &[]).await?;
    Ok(())
}

/// A follower's session evicts the session of a consumer whose fetch is waiting.
async fn eviction(
    checks: &mut Checks,
    test_broker: &TestBroker,
    client: &mut Client,
) -> Result<(), Failure> {
    let topic = client.create("contested", 1).await?;
    let requested = [(&topic, 0, 0)];
    let mut consumer = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_ID).await?;
    let mut follower = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_ID).await?;
    consumer.fetch(&requested).await?;
    consumer.max_wait_ms = i32::MAX;
    follower.replica_id = 2;
    let (consumer_result, follower_result) =
        tokio::join!(timeout(TIMEOUT, consumer.fetch(&[])), async {
            sleep(Duration::from_millis(200)).await;
            follower.fetch(&requested).await
        });
    checks.that(follower_result?.session_id > 0, "a follower's session evicts a consumer's");
    let consumer_result = consumer_result.map_err(|_| "the consumer's fetch waits for ever")??;
    checks.that(
        consumer_result.partitions.is_empty(),
        "the consumer's delayed fetch completes at once",
    );
    checks.equal(
        consumer.fetch(&[]).await?.error,
        FETCH_SESSION_ID_NOT_FOUND,
        "the evicted session is not found",
    );
    consumer.max_wait_ms = 0;
    let response = consumer.fetch_with_metadata(FetchMetadata::INITIAL, &requested, &[]).await?;
    let ok = response.error == 0 && response.session_id == 0 && response.indexes() == [0];
    checks.that(ok, "a consumer is served without a session while the cache is full");
    Ok(())
}
