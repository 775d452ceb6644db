//! With `rskafka`, which has no groups and no idempotence.

use kafka_coordination_test_broker::{ApiKey, ErrorCode, Fault, TestBroker};
use kafka_coordination_test_broker_clients::{Result, TIMEOUT, TOPIC};
use rskafka::BackoffConfig;
use rskafka::chrono::DateTime;
use rskafka::client::error::{Error, ProtocolError};
use rskafka::client::partition::{Compression, OffsetAt, PartitionClient, UnknownTopicHandling};
use rskafka::client::{ClientBuilder, Credentials, SaslConfig};
use rskafka::record::Record;
use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::timeout;

const HOUR: Duration = Duration::from_secs(3_600);
/// How long a test waits for what must not happen.
const MOMENT: Duration = Duration::from_millis(200);

fn builder(bootstrap_servers: String, deadline: Duration) -> ClientBuilder {
    let backoff = BackoffConfig { deadline: Some(deadline), ..BackoffConfig::default() };
    ClientBuilder::new(vec![bootstrap_servers]).backoff_config(backoff)
}

async fn connect(builder: ClientBuilder) -> Result<PartitionClient> {
    Ok(builder.build().await?.partition_client(TOPIC, 0, UnknownTopicHandling::Error).await?)
}

async fn start() -> Result<(TestBroker, PartitionClient)> {
    let broker = TestBroker::start();
    broker.create_topic_with_configs(TOPIC, 1, &[("retention.ms", "86400000")]);
    let client = connect(builder(broker.bootstrap_servers(), TIMEOUT)).await?;
    Ok((broker, client))
}

async fn write(client: &PartitionClient, value: &str) -> std::result::Result<Vec<i64>, Error> {
    let record = Record {
        key: None,
        value: Some(value.into()),
        headers: BTreeMap::new(),
        timestamp: DateTime::default() + UNIX_EPOCH.elapsed().unwrap(),
    };
    client.produce(vec![record], Compression::NoCompression).await
}

async fn read_all(client: &PartitionClient) -> Result<Vec<String>> {
    let start = client.get_offset(OffsetAt::Earliest).await?;
    let (records, _) = client.fetch_records(start, 1..1_000_000, 0).await?;
    records.into_iter().map(|it| Ok(String::from_utf8(it.record.value.unwrap())?)).collect()
}

#[tokio::test]
async fn a_failed_request_gets_its_error_and_takes_no_effect() -> Result {
    let (broker, client) = start().await?;
    broker.inject(Fault::fail(ApiKey::Produce, ErrorCode::PolicyViolation));
    let error = write(&client, "a").await.unwrap_err();
    let expected = ProtocolError::PolicyViolation;
    assert!(
        matches!(error, Error::ServerError { protocol_error, .. } if protocol_error == expected)
    );
    write(&client, "b").await?;

    broker.inject(Fault::fail(ApiKey::Fetch, ErrorCode::PolicyViolation));
    let error = client.fetch_records(0, 1..1_000, 0).await.unwrap_err();
    assert!(
        matches!(error, Error::ServerError { protocol_error, .. } if protocol_error == expected)
    );
    assert_eq!(read_all(&client).await?, ["b"]);
    Ok(())
}

#[tokio::test]
async fn a_retry_duplicates_a_record_after_a_lost_response_but_not_after_a_lost_request() -> Result
{
    let (broker, client) = start().await?;
    broker.inject(Fault::lose_request(ApiKey::Produce));
    write(&client, "a").await?;
    broker.inject(Fault::lose_response(ApiKey::Produce));
    write(&client, "b").await?;
    assert_eq!(read_all(&client).await?, ["a", "b", "b"]);
    Ok(())
}

#[tokio::test]
async fn a_write_waits_for_its_delay_and_for_the_storage() -> Result {
    let (broker, client) = start().await?;
    broker.inject(Fault::delay(ApiKey::Produce, HOUR));
    let mut writing = Box::pin(write(&client, "a"));
    while broker.request_count(ApiKey::Produce) == 0 {
        assert!(timeout(MOMENT, &mut writing).await.is_err());
    }
    broker.fail_storage();
    broker.advance_clock(HOUR);
    while broker.storage_failure_count() < 3 {
        assert!(timeout(MOMENT, &mut writing).await.is_err());
    }
    broker.restore_storage();
    assert_eq!(writing.await?, [0]);
    Ok(())
}

#[tokio::test]
async fn records_survive_a_restart_until_the_clock_passes_their_retention() -> Result {
    let (broker, client) = start().await?;
    write(&client, "a").await?;
    broker.restart();
    broker.advance_clock(23 * HOUR);
    assert_eq!(read_all(&client).await?, ["a"]);
    broker.advance_clock(2 * HOUR);
    assert_eq!(read_all(&client).await?, [""; 0]);
    Ok(())
}

#[tokio::test]
async fn the_second_listener_requires_the_login_too() -> Result {
    let mut broker = TestBroker::builder().user("alice", "secret").start();
    broker.create_topic(TOPIC, 1);
    let address = broker.add_listener("127.0.0.1:0", ("127.0.0.1", 0)).to_string();
    let login =
        |password: &str| SaslConfig::Plain(Credentials::new("alice".into(), password.into()));

    let client = connect(builder(address.clone(), TIMEOUT).sasl_config(login("secret"))).await?;
    write(&client, "a").await?;
    assert_eq!(read_all(&client).await?, ["a"]);
    assert!(connect(builder(address.clone(), MOMENT)).await.is_err());
    assert!(connect(builder(address, MOMENT).sasl_config(login("guess"))).await.is_err());
    Ok(())
}
