//! A broker that is full: of records, of fetch sessions, and of clients.

use super::client::{Client, Failure, batch};
use super::fetcher::Fetcher;
use super::transactional::Transactional;
use super::{BY_ID, Checks, Subject};
use crate::args::Args;
use kafka_coordination::fetch::FetchMetadata;
use kafka_protocol::messages::ApiVersionsRequest;
use std::time::Duration;
use tokio::time::timeout;

const SESSIONS: u32 = 6;
const PLACES: usize = 4;
const MINUTE_MS: i32 = 60_000;
/// Longer than a new client has to wait for a place.
const PATIENCE: Duration = Duration::from_secs(20);

pub(super) async fn check(checks: &mut Checks) -> Result<(), Failure> {
    let args = Args {
        memory_bytes: Some(100_000),
        sessions: SESSIONS,
        connections: PLACES,
        ..Args::default()
    };
    let (subject, server) = Subject::start(args).await?;
    let mut client = Client::connect(subject.address).await?;
    records(checks, &subject, &mut client).await?;
    sessions(checks, &subject, &mut client).await?;
    clients(checks, &subject, client).await?;
    server.abort();
    Ok(())
}

async fn records(
    checks: &mut Checks,
    subject: &Subject,
    client: &mut Client,
) -> Result<(), Failure> {
    let topic = client.create("full", 1).await?;
    let mut producer = Transactional::init(subject.address, "full", MINUTE_MS).await?;
    producer.write(&topic, 0).await?;
    let (mut stored, mut refused) = (0, 0);
    while refused == 0 && stored < 1_000 {
        (refused, _) = client.produce(&topic, 0, batch(&[1], 1_000)?).await?;
        stored += i64::from(refused == 0);
    }
    checks.equal(refused, 56, "records for which there is no memory are refused: 56");
    checks.that(stored > 50, format_args!("after {stored} of a thousand bytes each"));
    checks.equal(producer.end(true).await?, 0, "a transaction that is open can end");

    let mut fetcher = Fetcher::connect(subject.address, BY_ID).await?;
    let mut found = 0;
    for offset in 1..=stored {
        found += i64::from(fetcher.fetch(&[(&topic, 0, offset)]).await?.with_records() == [0]);
    }
    checks.equal(found, stored, "what was acknowledged stays");

    super::topics::delete(client, &topic).await?;
    let next = client.create("next", 1).await?;
    let response = client.produce(&next, 0, batch(&[1], 1_000)?).await?;
    checks.equal(response, (0, 0), "a topic that is deleted makes room");
    Ok(())
}

/// A program that opens one session after the other, and closes none.
async fn sessions(
    checks: &mut Checks,
    subject: &Subject,
    client: &mut Client,
) -> Result<(), Failure> {
    let topic = client.create("sessions", 1).await?;
    let before = subject.broker.cached().sessions;
    let mut fetcher = Fetcher::connect(subject.address, BY_ID).await?;
    for _ in 0..SESSIONS {
        let response = fetcher.fetch_as(FetchMetadata::INITIAL, &[(&topic, 0, 0)], &[]).await?;
        checks.equal(response.errors(), vec![(0, 0)], "a fetch is answered, with a session or not");
    }
    let sessions = (before, subject.broker.cached().sessions);
    checks.equal(sessions, (1, u64::from(SESSIONS / 2)), "one program has half of the sessions");
    Ok(())
}

/// More clients than places.
async fn clients(checks: &mut Checks, subject: &Subject, mut first: Client) -> Result<(), Failure> {
    let mut others = Vec::new();
    for _ in 0..=PLACES {
        let mut client = Client::connect(subject.address).await?;
        let served = timeout(PATIENCE, client.call(0, &ApiVersionsRequest::default())).await;
        checks.that(served.is_ok_and(|it| it.is_ok()), "a new client finds a place");
        others.push(client);
    }
    let left = timeout(PATIENCE, first.receive()).await??;
    checks.that(left.is_none(), "that of the one who was silent for the longest time");
    Ok(())
}
