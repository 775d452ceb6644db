//! Fetch sessions, with topic ids and with topic names.

use super::client::{Client, Failure, TestTopic, batch};
use super::error_codes::{
    FETCH_SESSION_ID_NOT_FOUND, FETCH_SESSION_TOPIC_ID_ERROR, INVALID_FETCH_SESSION_EPOCH,
};
use super::fetcher::Fetcher;
use super::{Checks, FETCH_VERSION_BY_ID, FETCH_VERSION_BY_NAME, TestBroker};
use kafka_coordination::fetch::FetchMetadata;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// The `max_wait_ms` of a fetch that should expire, and of a fetch that should complete early.
const SHORT_WAIT: Duration = Duration::from_millis(200);
const LONG_WAIT: Duration = Duration::from_secs(20);

const NO_PARTITIONS: [i32; 0] = [];

pub(crate) async fn check(
    checks: &mut Checks,
    test_broker: &TestBroker,
    version: i16,
) -> Result<(), Failure> {
    let mut client = Client::connect(test_broker.address).await?;
    let name = if version >= 13 { "by-id" } else { "by-name" };
    let topic = client.create(name, 4).await?;
    let fetcher = lifecycle(checks, test_broker, &mut client, &topic, version).await?;
    delayed_fetches(checks, fetcher, client, &topic, name).await?;
    session_ids_and_epochs(checks, test_broker, &topic, version).await
}

/// Opens a fetch session, adds and removes partitions, and sends invalid incremental fetches.
async fn lifecycle(
    checks: &mut Checks,
    test_broker: &TestBroker,
    client: &mut Client,
    topic: &TestTopic,
    version: i16,
) -> Result<Fetcher, Failure> {
    let label = &topic.name;
    client.produce(topic, 0, batch(&[1], 1)?).await?;
    let mut fetcher = Fetcher::connect(test_broker.address, version).await?;
    let all: Vec<_> = (0..4).map(|partition| (topic, partition, 0)).collect();
    let response = fetcher.fetch(&all).await?;
    let ok = response.session_id > 0
        && response.indexes() == [0, 1, 2, 3]
        && response.partitions_with_records() == [0];
    checks.that(ok, format_args!("{label}: a full fetch creates a session with all partitions"));

    let response = fetcher.fetch(&[]).await?;
    checks.equal(
        response.partitions_with_records(),
        vec![0],
        format_args!("{label}: records are resent until the fetch offset advances"),
    );
    let response = fetcher.fetch(&[(topic, 0, 1)]).await?;
    checks.equal(
        response.indexes(),
        NO_PARTITIONS.into(),
        format_args!("{label}: the response is empty if nothing has changed"),
    );
    client.produce(topic, 2, batch(&[1], 1)?).await?;
    let response = fetcher.fetch(&[]).await?;
    checks.equal(
        response.partitions_with_records(),
        vec![2],
        format_args!("{label}: only changed partitions are returned"),
    );
    let high_watermarks: Vec<_> =
        response.partitions.iter().map(|partition| partition.high_watermark).collect();
    checks.equal(
        high_watermarks,
        vec![1],
        format_args!("{label}: the new high watermark is returned"),
    );

    let response = fetcher.fetch_and_forget(&[(topic, 2, 1)], &[(topic, 3)]).await?;
    checks.equal(
        response.indexes(),
        NO_PARTITIONS.into(),
        format_args!("{label}: a partition is removed from the session"),
    );
    client.produce(topic, 3, batch(&[1], 1)?).await?;
    let response = fetcher.fetch(&[]).await?;
    checks.equal(
        response.indexes(),
        NO_PARTITIONS.into(),
        format_args!("{label}: a removed partition is not returned"),
    );
    let response = fetcher.fetch(&[(topic, 3, 1)]).await?;
    checks.equal(
        response.indexes(),
        vec![3],
        format_args!("{label}: a partition that is added again is reported once"),
    );

    let mut wrong_epoch = fetcher.metadata;
    wrong_epoch.epoch += 5;
    let response = fetcher.fetch_with_metadata(wrong_epoch, &[], &[]).await?;
    checks.equal(
        (response.error, response.session_id),
        (INVALID_FETCH_SESSION_EPOCH, 0),
        format_args!("{label}: a wrong epoch gets INVALID_FETCH_SESSION_EPOCH"),
    );
    let response = fetcher.fetch(&[]).await?;
    checks.equal(response.error, 0, format_args!("{label}: the session survives a wrong epoch"));
    let other_version = if version >= 13 { FETCH_VERSION_BY_NAME } else { FETCH_VERSION_BY_ID };
    fetcher.version = other_version;
    let response = fetcher.fetch_with_metadata(fetcher.metadata, &[], &[]).await?;
    fetcher.version = version;
    checks.equal(
        response.error,
        FETCH_SESSION_TOPIC_ID_ERROR,
        format_args!("{label}: a session cannot mix topic names and ids"),
    );
    Ok(fetcher)
}

/// Checks delayed fetches (long polls) in an idle session.
async fn delayed_fetches(
    checks: &mut Checks,
    mut fetcher: Fetcher,
    mut client: Client,
    topic: &TestTopic,
    label: &str,
) -> Result<(), Failure> {
    fetcher.max_wait_ms = i32::try_from(SHORT_WAIT.as_millis())?;
    let started = Instant::now();
    let response = fetcher.fetch(&[]).await?;
    let ok =
        started.elapsed() >= SHORT_WAIT && response.error == 0 && response.partitions.is_empty();
    checks.that(ok, format_args!("{label}: an idle fetch waits for max_wait_ms"));

    fetcher.max_wait_ms = i32::try_from(LONG_WAIT.as_millis())?;
    let started = Instant::now();
    let records = batch(&[1], 1)?;
    let (response, produced) = tokio::join!(fetcher.fetch(&[]), async {
        sleep(SHORT_WAIT).await;
        client.produce(topic, 1, records.clone()).await
    });
    produced?;
    let ok = started.elapsed() < LONG_WAIT / 2 && response?.partitions_with_records() == [1];
    checks.that(ok, format_args!("{label}: an append completes a delayed incremental fetch"));

    let started = Instant::now();
    let mut other = Fetcher::connect(fetcher.client.address()?, fetcher.version).await?;
    other.max_wait_ms = fetcher.max_wait_ms;
    let positions = [(topic, 1, 1)];
    let (response, produced) = tokio::join!(other.fetch(&positions), async {
        sleep(SHORT_WAIT).await;
        client.produce(topic, 1, records.clone()).await
    });
    produced?;
    let ok = started.elapsed() < LONG_WAIT / 2 && response?.partitions_with_records() == [1];
    checks.that(ok, format_args!("{label}: an append completes a delayed full fetch"));

    // The client disconnects after the broker has accepted its fetch. The session continues at the
    // next epoch.
    let next = fetcher.metadata.next_incremental();
    let timed_out = timeout(SHORT_WAIT, fetcher.fetch(&[(topic, 1, 2)])).await.is_err();
    drop(fetcher);
    other.max_wait_ms = 0;
    let response = other.fetch_with_metadata(next, &[], &[]).await?;
    checks.that(
        timed_out && response.error == 0,
        format_args!("{label}: a session survives a disconnect during a delayed fetch"),
    );
    let mut waiting = Fetcher::connect(other.client.address()?, other.version).await?;
    let opened_session_id = waiting.fetch(&[(topic, 1, 2)]).await?.session_id;
    waiting.max_wait_ms = i32::MAX;
    let (response, closed) = tokio::join!(timeout(LONG_WAIT / 2, waiting.fetch(&[])), async {
        sleep(SHORT_WAIT).await;
        let close =
            FetchMetadata { session_id: opened_session_id, epoch: FetchMetadata::FINAL_EPOCH };
        other.fetch_with_metadata(close, &[], &[]).await
    });
    closed?;
    let ok = response
        .is_ok_and(|response| response.is_ok_and(|response| response.partitions.is_empty()));
    checks.that(ok, format_args!("{label}: a fetch completes when its session is closed"));
    Ok(())
}

/// Checks the response to each combination of session id and epoch.
async fn session_ids_and_epochs(
    checks: &mut Checks,
    test_broker: &TestBroker,
    topic: &TestTopic,
    version: i16,
) -> Result<(), Failure> {
    let label = &topic.name;
    let mut fetcher = Fetcher::connect(test_broker.address, version).await?;
    let positions = [(topic, 0, 0)];
    let unknown_session_id = i32::MAX - 12_345;
    for (session_id, epoch, error, opens_session) in [
        (0, 1, FETCH_SESSION_ID_NOT_FOUND, false),
        (0, -2, FETCH_SESSION_ID_NOT_FOUND, false),
        (0, -1, 0, false),
        (-1, -1, 0, false),
        (-1, 0, 0, true),
        (unknown_session_id, 5, FETCH_SESSION_ID_NOT_FOUND, false),
        (unknown_session_id, -1, 0, false),
        (unknown_session_id, 0, 0, true),
    ] {
        let response = fetcher
            .fetch_with_metadata(FetchMetadata { session_id, epoch }, &positions, &[])
            .await?;
        let response =
            (response.error, response.session_id > 0, response.partitions_with_records().len());
        let expected = (error, opens_session, usize::from(error == 0));
        let session = if session_id == unknown_session_id {
            "unknown".to_owned()
        } else {
            session_id.to_string()
        };
        checks.equal(
            response,
            expected,
            format_args!("{label}: session id {session}, epoch {epoch}"),
        );
    }
    let first = fetcher.fetch(&positions).await?.session_id;
    let replaced = FetchMetadata { session_id: first, epoch: 0 };
    let second = fetcher.fetch_with_metadata(replaced, &positions, &[]).await?.session_id;
    checks.that(second > 0 && second != first, format_args!("{label}: epoch 0 replaces a session"));
    let response =
        fetcher.fetch_with_metadata(FetchMetadata::new_incremental(first), &[], &[]).await?;
    checks.equal(
        response.error,
        FETCH_SESSION_ID_NOT_FOUND,
        format_args!("{label}: the replaced session is not found"),
    );
    let before = test_broker.broker.group_and_session_stats().sessions;
    let close = FetchMetadata { session_id: second, epoch: -1 };
    let response = fetcher.fetch_with_metadata(close, &[], &[]).await?;
    let ok = response.error == 0
        && response.session_id == 0
        && test_broker.broker.group_and_session_stats().sessions == before - 1;
    checks.that(ok, format_args!("{label}: epoch -1 closes a session"));
    let response =
        fetcher.fetch_with_metadata(FetchMetadata::new_incremental(second), &[], &[]).await?;
    checks.equal(
        response.error,
        FETCH_SESSION_ID_NOT_FOUND,
        format_args!("{label}: the closed session is not found"),
    );
    Ok(())
}
