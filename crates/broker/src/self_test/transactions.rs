//! Transactions: what `read_committed` consumers see, and which producer may end a transaction.

use super::client::{BatchProducer, Client, Failure, TestTopic, batch_from};
use super::error_codes::{
    INVALID_PRODUCER_EPOCH, INVALID_PRODUCER_ID_MAPPING, INVALID_TXN_STATE, PRODUCER_FENCED,
    TRANSACTION_ABORTABLE,
};
use super::fetcher::{Fetched, Fetcher};
use super::transactional::TransactionalProducer;
use super::{Checks, FETCH_VERSION_BY_ID, TestBroker};
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Longer than any step of these tests takes, and shorter than the `max_wait_ms` of their fetches.
const TIMEOUT: Duration = Duration::from_secs(10);
const MINUTE_MS: i32 = 60_000;

pub(crate) async fn check(checks: &mut Checks, test_broker: &TestBroker) -> Result<(), Failure> {
    let mut client = Client::connect(test_broker.address).await?;
    let topic = client.create("transactions", 2).await?;
    commit_and_abort(checks, test_broker, &topic).await?;
    let topic = client.create("waking", 1).await?;
    commit_completes_delayed_fetch(checks, test_broker, &topic).await?;
    let topic = client.create("fencing", 1).await?;
    fencing(checks, test_broker, &topic).await?;
    let topic = client.create("invalid-requests", 1).await?;
    invalid_requests(checks, test_broker, &topic).await?;
    let topic = client.create("overdue", 1).await?;
    timeout_aborts(checks, test_broker, &topic).await
}

/// Fetches partition 0 from offset 0 with `read_committed`.
pub(crate) async fn fetch_committed(
    test_broker: &TestBroker,
    topic: &TestTopic,
) -> Result<Fetched, Failure> {
    fetch_committed_from(test_broker, topic, 0).await
}

/// A response ends with its segment, which the timestamp of a first marker can end.
pub(crate) async fn fetch_committed_from(
    test_broker: &TestBroker,
    topic: &TestTopic,
    offset: i64,
) -> Result<Fetched, Failure> {
    let mut fetcher = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_ID).await?;
    fetcher.isolation_level = 1;
    fetcher.fetch(&[(topic, 0, offset)]).await
}

/// The last stable offset, whether there were records, and the aborted transactions.
type ReadCommittedSummary = (i64, bool, Option<Vec<(i64, i64)>>);

pub(crate) fn read_committed_summary(fetched: &Fetched) -> Option<ReadCommittedSummary> {
    let partition = fetched.partitions.first()?;
    Some((
        partition.last_stable_offset,
        partition.record_bytes > 0,
        partition.aborted_transactions.clone(),
    ))
}

async fn commit_and_abort(
    checks: &mut Checks,
    test_broker: &TestBroker,
    topic: &TestTopic,
) -> Result<(), Failure> {
    let mut producer =
        TransactionalProducer::init(test_broker.address, "commit-and-abort", MINUTE_MS).await?;
    let id = producer.id;
    checks.equal(
        producer.end(true).await?,
        INVALID_TXN_STATE,
        "EndTxn without a transaction gets INVALID_TXN_STATE",
    );
    let reply = producer.produce(topic, 0).await?;
    checks.equal(
        reply.0,
        TRANSACTION_ABORTABLE,
        "a partition outside the transaction rejects a batch",
    );
    checks.equal(producer.write(topic, 0).await?, (0, 0), "an added partition accepts a batch");
    let found = read_committed_summary(&fetch_committed(test_broker, topic).await?);
    checks.equal(found, Some((0, false, Some(vec![]))), "read_committed hides an open transaction");
    checks.equal(
        latest_offset(test_broker, topic, 1).await?,
        0,
        "the last stable offset precedes the transaction",
    );
    checks.equal(
        latest_offset(test_broker, topic, 0).await?,
        2,
        "the read_uncommitted end offset includes the transaction",
    );
    checks.equal(producer.end(true).await?, 0, "the transaction is committed");
    checks.equal(producer.end(true).await?, 0, "a retried commit succeeds");
    checks.equal(producer.end(false).await?, INVALID_TXN_STATE, "an abort after the commit fails");
    let found = read_committed_summary(&fetch_committed(test_broker, topic).await?);
    checks.equal(
        found,
        Some((3, true, Some(vec![]))),
        "read_committed returns the committed records",
    );

    producer.write(topic, 0).await?;
    checks.equal(producer.end(false).await?, 0, "the next transaction is aborted");
    let found = read_committed_summary(&fetch_committed_from(test_broker, topic, 3).await?);
    checks.equal(
        found,
        Some((6, true, Some(vec![(id, 3)]))),
        "a read_committed fetch lists the aborted transaction",
    );
    let mut fetcher = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_ID).await?;
    let found = read_committed_summary(&fetcher.fetch(&[(topic, 0, 3)]).await?);
    checks.equal(
        found,
        Some((6, true, None)),
        "a read_uncommitted fetch lists no aborted transactions",
    );

    producer.write(topic, 0).await?;
    let non_transactional = BatchProducer {
        id,
        epoch: producer.epoch,
        sequence: producer.sequence,
        transactional: false,
    };
    let reply = producer.client.produce(topic, 0, batch_from(non_transactional, &[1], 10)?).await?;
    checks.equal(
        reply.0,
        INVALID_TXN_STATE,
        "a non-transactional batch is rejected during a transaction",
    );
    producer.write(topic, 1).await?;
    producer.end(true).await?;
    let mut fetcher = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_ID).await?;
    fetcher.isolation_level = 1;
    let found = fetcher.fetch(&[(topic, 0, 0), (topic, 1, 0)]).await?;
    let last_stable_offsets: Vec<_> =
        found.partitions.iter().map(|it| it.last_stable_offset).collect();
    checks.equal(last_stable_offsets, vec![9, 3], "a transaction ends in all its partitions");
    Ok(())
}

/// The latest offset of partition 0 at this isolation level, from `ListOffsets`.
async fn latest_offset(
    test_broker: &TestBroker,
    topic: &TestTopic,
    isolation_level: i8,
) -> Result<i64, Failure> {
    let partition =
        ListOffsetsPartition::default().with_timestamp(-1).with_current_leader_epoch(-1);
    let requested = ListOffsetsTopic::default()
        .with_name(topic.name.clone().into())
        .with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_isolation_level(isolation_level)
        .with_topics(vec![requested]);
    let response = Client::connect(test_broker.address).await?.call(7, &request).await?;
    let mut found = response.topics.iter().flat_map(|topic| &topic.partitions);
    Ok(found.next().ok_or("no partition")?.offset)
}

/// A commit completes a delayed `read_committed` fetch in a session.
async fn commit_completes_delayed_fetch(
    checks: &mut Checks,
    test_broker: &TestBroker,
    topic: &TestTopic,
) -> Result<(), Failure> {
    let mut producer =
        TransactionalProducer::init(test_broker.address, "waking", MINUTE_MS).await?;
    let mut fetcher = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_ID).await?;
    fetcher.isolation_level = 1;
    fetcher.fetch(&[(topic, 0, 0)]).await?;
    producer.write(topic, 0).await?;
    fetcher.max_wait_ms = i32::MAX;
    let (found, ended) = tokio::join!(timeout(TIMEOUT, fetcher.fetch(&[])), async {
        sleep(Duration::from_millis(200)).await;
        producer.end(true).await
    });
    let found = found.map_err(|_| "the delayed fetch did not complete")??;
    let ok = ended? == 0 && found.partitions_with_records() == [0];
    checks.that(ok, "a commit completes a delayed read_committed fetch");
    Ok(())
}

async fn fencing(
    checks: &mut Checks,
    test_broker: &TestBroker,
    topic: &TestTopic,
) -> Result<(), Failure> {
    let mut old = TransactionalProducer::init(test_broker.address, "fencing", MINUTE_MS).await?;
    old.write(topic, 0).await?;
    let mut new = TransactionalProducer::init(test_broker.address, "fencing", MINUTE_MS).await?;
    checks.equal((new.id, new.epoch), (old.id, 2), "a second InitProducerId bumps the epoch");
    let found = read_committed_summary(&fetch_committed(test_broker, topic).await?);
    let expected = Some((3, true, Some(vec![(old.id, 0)])));
    checks.equal(found, expected, "the old producer's open transaction is aborted");
    checks.equal(
        old.produce(topic, 0).await?.0,
        INVALID_PRODUCER_EPOCH,
        "the fenced producer cannot produce",
    );
    checks.equal(
        old.add(topic, 0).await?,
        PRODUCER_FENCED,
        "the fenced producer cannot add a partition",
    );
    checks.equal(old.end(true).await?, PRODUCER_FENCED, "the fenced producer cannot commit");
    new.write(topic, 0).await?;
    checks.equal(new.end(true).await?, 0, "the new producer commits");
    Ok(())
}

/// Requests with another producer's id, or with an unknown transactional id.
async fn invalid_requests(
    checks: &mut Checks,
    test_broker: &TestBroker,
    topic: &TestTopic,
) -> Result<(), Failure> {
    let mut producer =
        TransactionalProducer::init(test_broker.address, "producer", MINUTE_MS).await?;
    let mut other =
        TransactionalProducer::init(test_broker.address, "other-producer", MINUTE_MS).await?;
    producer.write(topic, 0).await?;
    other.id = producer.id;
    checks.equal(
        other.end(true).await?,
        INVALID_PRODUCER_ID_MAPPING,
        "another transactional id cannot end the transaction",
    );
    checks.equal(
        other.add(topic, 0).await?,
        INVALID_PRODUCER_ID_MAPPING,
        "another transactional id cannot add a partition",
    );
    // The sequence number is valid, so only transaction verification can reject the batch.
    other.sequence = producer.sequence;
    other.epoch = producer.epoch + 1;
    checks.equal(
        other.produce(topic, 0).await?.0,
        INVALID_PRODUCER_ID_MAPPING,
        "another transactional id cannot produce with a higher epoch",
    );
    let mut unknown =
        TransactionalProducer::init(test_broker.address, "soon-unknown", MINUTE_MS).await?;
    unknown.set_transactional_id("unknown-id");
    checks.equal(
        unknown.end(true).await?,
        INVALID_PRODUCER_ID_MAPPING,
        "an unknown transactional id cannot end a transaction",
    );
    checks.equal(producer.end(true).await?, 0, "the transaction's own producer commits");
    Ok(())
}

async fn timeout_aborts(
    checks: &mut Checks,
    test_broker: &TestBroker,
    topic: &TestTopic,
) -> Result<(), Failure> {
    let mut producer = TransactionalProducer::init(test_broker.address, "overdue", 500).await?;
    producer.write(topic, 0).await?;
    let mut fetcher = Fetcher::connect(test_broker.address, FETCH_VERSION_BY_ID).await?;
    fetcher.isolation_level = 1;
    fetcher.fetch(&[(topic, 0, 0)]).await?;
    fetcher.max_wait_ms = i32::MAX;
    timeout(TIMEOUT, fetcher.fetch(&[])).await??;
    let found = read_committed_summary(&fetch_committed(test_broker, topic).await?);
    let expected = Some((3, true, Some(vec![(producer.id, 0)])));
    checks.equal(found, expected, "a transaction that times out is aborted");
    checks.equal(producer.end(true).await?, PRODUCER_FENCED, "the timeout fences the producer");
    for timeout_ms in [0, -1, 900_001] {
        let rejected =
            TransactionalProducer::init(test_broker.address, "overdue", timeout_ms).await;
        checks.that(rejected.is_err(), format_args!("a timeout of {timeout_ms} ms is rejected"));
    }
    Ok(())
}
