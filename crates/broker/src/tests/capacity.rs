//! A broker at its limits for record memory, fetch sessions and connections.

use super::client::{Client, Failure, batch};
use super::error_codes::KAFKA_STORAGE_ERROR;
use super::fetcher::Fetcher;
use super::transactional::TransactionalProducer;
use super::{Checks, FETCH_VERSION_BY_ID, TestBroker};
use crate::args::Args;
use kafka_coordination::fetch::FetchMetadata;
use kafka_protocol::messages::ApiVersionsRequest;
use std::time::Duration;
use tokio::time::timeout;

const MAX_SESSIONS: u32 = 6;
const MAX_CONNECTIONS: usize = 4;
const MINUTE_MS: i32 = 60_000;
/// Longer than a new client has to wait for a connection slot.
const TIMEOUT: Duration = Duration::from_secs(20);

pub(super) async fn check(checks: &mut Checks) -> Result<(), Failure> {
    let args = Args {
        memory_bytes: Some(100_000),
        sessions: MAX_SESSIONS,
        connections: MAX_CONNECTIONS,
        ..Args::default()
    };
    let (test_broker, server) = TestBroker::start(args).await?;
    let mut client = Client::connect(test_broker.address).await?;
    record_memory_limit(checks, &test_broker, &mut client).await?;
    fetch_session_limit(checks, &test_broker, &mut client).await?;
    connection_limit(checks, &test_broker, client).await?;
    server.abort();
    Ok(())
}

async fn record_memory_limit(
    checks: &mut Checks,
    test_broker: &TestBroker,
    client: &mut Client,
) -> Result<(), Failure> {
    let topic = client.create("full", 1).await?;
    let mut producer = TransactionalProducer::init(test_broker.address, "full", MINUTE_MS).await?;
    producer.write(&topic, 0).await?;
    let (mut stored, mut error_code) = (0, 0);
    while error_code == 0 && stored < 1_000 {
        (error_code, _) = client.produce(&topic, 0, batch(&[1], 1_000)?).await?;
        stored += i64::from(error_code == 0);
    }
    checks.equal(
        error_code,
        KAFKA_STORAGE_ERROR,
        "records over the memory limit get KAFKA_STORAGE_ERROR",
    );
    checks.that(stored > 50, format_args!("{stored} batches of 1,000 bytes were stored first"));
    checks.equal(producer.end(true).await?, 0, "a transaction that is open can end");

    let mut fetcher = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_ID).await?;
    let mut found = 0;
    for offset in 1..=stored {
        found += i64::from(
            fetcher.fetch(&[(&topic, 0, offset)]).await?.partitions_with_records() == [0],
        );
    }
    checks.equal(found, stored, "acknowledged records can still be fetched");

    super::topics::delete(client, &topic).await?;
    let next_topic = client.create("next", 1).await?;
    let response = client.produce(&next_topic, 0, batch(&[1], 1_000)?).await?;
    checks.equal(response, (0, 0), "deleting a topic frees memory");
    Ok(())
}

/// A client that keeps opening fetch sessions, and closes none.
async fn fetch_session_limit(
    checks: &mut Checks,
    test_broker: &TestBroker,
    client: &mut Client,
) -> Result<(), Failure> {
    let topic = client.create("sessions", 1).await?;
    let before = test_broker.broker.group_and_session_stats().sessions;
    let mut fetcher = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_ID).await?;
    for _ in 0..MAX_SESSIONS {
        let response =
            fetcher.fetch_with_metadata(FetchMetadata::INITIAL, &[(&topic, 0, 0)], &[]).await?;
        checks.equal(response.errors(), vec![(0, 0)], "a fetch is served, with a session or not");
    }
    let sessions = (before, test_broker.broker.group_and_session_stats().sessions);
    checks.equal(
        sessions,
        (1, u64::from(MAX_SESSIONS / 2)),
        "one client program gets at most half the sessions",
    );
    Ok(())
}

/// More clients than `--connections`.
async fn connection_limit(
    checks: &mut Checks,
    test_broker: &TestBroker,
    mut idle: Client,
) -> Result<(), Failure> {
    let mut others = Vec::new();
    for _ in 0..=MAX_CONNECTIONS {
        let mut client = Client::connect(test_broker.address).await?;
        let response = timeout(TIMEOUT, client.call(0, &ApiVersionsRequest::default())).await;
        checks.that(response.is_ok_and(|it| it.is_ok()), "a new client is accepted");
        others.push(client);
    }
    let next_frame = timeout(TIMEOUT, idle.receive()).await??;
    checks
        .that(next_frame.is_none(), "the connection that was idle for the longest time is closed");
    Ok(())
}
