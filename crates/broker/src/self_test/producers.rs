//! Idempotent producers: duplicates are stored once, and sequence gaps are rejected.

use super::client::{BatchProducer, Client, Failure, TestTopic, batch_from, encode, produce};
use super::error_codes::{INVALID_PRODUCER_EPOCH, OUT_OF_ORDER_SEQUENCE_NUMBER};
use super::{Checks, TestBroker};
use crate::api::Probability;
use crate::args::Args;
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::{ApiVersionsRequest, InitProducerIdRequest};
use kafka_protocol::protocol::StrBytes;

/// The record count of each batch.
const RECORDS_PER_BATCH: i32 = 3;

pub(crate) async fn check(checks: &mut Checks, test_broker: &TestBroker) -> Result<(), Failure> {
    let mut client = Client::connect(test_broker.address).await?;
    let topic = client.create("idempotent", 1).await?;
    let id = new_producer(&mut client).await?;
    in_flight(checks, &mut client, &topic, id).await?;
    epochs(checks, &mut client, &topic, id).await?;
    sequence_wraparound(checks, &mut client, &topic).await?;
    dropped_responses(checks).await
}

/// Builds the producer's batch with the given index. Each batch has three records.
pub(crate) fn nth_batch(id: i64, epoch: i16, index: i32) -> Result<Bytes, Failure> {
    let producer =
        BatchProducer { id, epoch, sequence: index * RECORDS_PER_BATCH, transactional: false };
    batch_from(producer, &[1, 2, 3], 10)
}

pub(crate) async fn new_producer(client: &mut Client) -> Result<i64, Failure> {
    let request = InitProducerIdRequest::default().with_transactional_id(None);
    let response = client.call(4, &request).await?;
    match response.error_code {
        0 => Ok(*response.producer_id),
        code => Err(format!("no producer id: error {code}").into()),
    }
}

/// Retries five in-flight batches as if their responses were lost, then skips a batch.
async fn in_flight(
    checks: &mut Checks,
    client: &mut Client,
    topic: &TestTopic,
    id: i64,
) -> Result<(), Failure> {
    for index in 0..6 {
        client.produce(topic, 0, nth_batch(id, 0, index)?).await?;
    }
    for index in 1..6 {
        let reply = client.produce(topic, 0, nth_batch(id, 0, index)?).await?;
        let offset = i64::from(index * RECORDS_PER_BATCH);
        checks.equal(reply, (0, offset), "a duplicate batch gets its original offset");
    }
    for (what, index) in [
        ("a batch after a sequence gap is out of order", 7),
        ("a duplicate older than the last five batches is out of order", 0),
    ] {
        let reply = client.produce(topic, 0, nth_batch(id, 0, index)?).await?;
        checks.equal(reply, (OUT_OF_ORDER_SEQUENCE_NUMBER, -1), what);
    }
    let reply = client.produce(topic, 0, nth_batch(id, 0, 6)?).await?;
    checks.equal(reply, (0, 18), "the next batch in sequence is appended");
    Ok(())
}

async fn epochs(
    checks: &mut Checks,
    client: &mut Client,
    topic: &TestTopic,
    id: i64,
) -> Result<(), Failure> {
    let reply = client.produce(topic, 0, nth_batch(id, 1, 1)?).await?;
    let held = (ErrorCode::NotEnoughReplicas.code(), -1);
    checks.equal(reply, held, "a batch that may overtake the failed one is held");
    let reply = client.produce(topic, 0, nth_batch(id, 1, 1)?).await?;
    checks.equal(
        reply,
        (OUT_OF_ORDER_SEQUENCE_NUMBER, -1),
        "a new epoch with a non-zero sequence is out of order",
    );
    let reply = client.produce(topic, 0, nth_batch(id, 1, 0)?).await?;
    checks.equal(reply, (0, 21), "a new epoch starts at sequence 0");
    let reply = client.produce(topic, 0, nth_batch(id, 0, 7)?).await?;
    checks.equal(reply, (INVALID_PRODUCER_EPOCH, -1), "the new epoch fences the old epoch");
    Ok(())
}

/// The sequence number wraps from `i32::MAX` to 0.
async fn sequence_wraparound(
    checks: &mut Checks,
    client: &mut Client,
    topic: &TestTopic,
) -> Result<(), Failure> {
    let id = new_producer(client).await?;
    let producer_at = |sequence| BatchProducer { id, epoch: 0, sequence, transactional: false };
    let (before, after) =
        (batch_from(producer_at(i32::MAX), &[1], 10)?, batch_from(producer_at(0), &[1, 2], 10)?);
    for (records, expected) in [(&before, 24), (&after, 25), (&before, 24), (&after, 25)] {
        let reply = client.produce(topic, 0, records.clone()).await?;
        checks.equal(reply, (0, expected), "sequences wrap from 2147483647 to 0");
    }
    Ok(())
}

/// Checks retries against a broker that drops every `Produce` response.
async fn dropped_responses(checks: &mut Checks) -> Result<(), Failure> {
    let args = Args { drop_responses: Probability::parse("1")?, seed: 1, ..Args::default() };
    let (test_broker, server) = TestBroker::start(args).await?;
    let mut client = Client::connect(test_broker.address).await?;
    let topic = client.create("dropped", 1).await?;
    let id = new_producer(&mut client).await?;
    let name = StrBytes::from_static_str("dropped-client");
    let api_versions = ApiVersionsRequest::default()
        .with_client_software_name(name.clone())
        .with_client_software_version(name);
    for _ in 0..3 {
        let mut client = Client::connect(test_broker.address).await?;
        client.call(3, &api_versions).await?;
        let request = produce(&topic, 0, nth_batch(id, 0, 0)?);
        client.send(&encode(12, 1, &request)?).await?;
        checks.that(client.receive().await?.is_none(), "a response is dropped with its connection");
    }
    let client_stats = test_broker.broker.stats.client("dropped-client", "dropped-client");
    let counted = (client_stats.responses_dropped.value(), client_stats.duplicates.value());
    checks.equal(counted, (3, 2), "a batch that is sent three times is appended once");
    checks.equal(
        test_broker.broker.stats.records_appended.value(),
        3,
        "all records of the retried batch are appended",
    );
    server.abort();
    Ok(())
}
