//! `transaction.version` 2 (KIP-890), where each transaction bumps the producer epoch. Also
//! `DescribeTransactions` and `ListTransactions`.

use super::client::{Client, Failure, TestTopic};
use super::error_codes::{
    INVALID_PRODUCER_EPOCH, INVALID_REGULAR_EXPRESSION, TRANSACTION_ABORTABLE,
};
use super::transactional::TransactionalProducer;
use super::transactions::{fetch_committed_from, read_committed_summary};
use super::{Checks, TestBroker};
use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DescribeTransactionsRequest,
    ListTransactionsRequest,
};
use kafka_protocol::protocol::StrBytes;

const MINUTE_MS: i32 = 60_000;
const TRANSACTIONAL_ID: &str = "epochs";

pub(super) async fn check(checks: &mut Checks, test_broker: &TestBroker) -> Result<(), Failure> {
    let mut client = Client::connect(test_broker.address).await?;
    let topic = client.create("epochs", 2).await?;
    let mut producer =
        TransactionalProducer::init(test_broker.address, TRANSACTIONAL_ID, MINUTE_MS)
            .await?
            .with_transaction_v2();
    let id = producer.id;
    checks.equal(producer.write(&topic, 0).await?, (0, 0), "a batch begins a transaction");
    describe_and_verify(checks, &mut client, &topic, &producer).await?;
    let before_bump = (producer.id, producer.epoch);
    checks.equal(producer.end(true).await?, 0, "the transaction is committed");
    checks.equal((producer.id, producer.epoch), (id, 1), "the commit bumps the epoch");
    (producer.id, producer.epoch) = before_bump;
    checks.equal(producer.end(true).await?, 0, "a retried EndTxn succeeds");
    checks.equal((producer.id, producer.epoch), (id, 1), "the retry gets the same response");
    (producer.id, producer.epoch, producer.sequence) = (before_bump.0, before_bump.1, 2);
    let late = producer.produce(&topic, 0).await?;
    checks.equal(late.0, INVALID_PRODUCER_EPOCH, "a late batch cannot open a hanging transaction");

    (producer.epoch, producer.sequence) = (1, 0);
    checks.equal(producer.end(false).await?, 0, "an abort without a transaction succeeds");
    checks.equal(producer.epoch, 2, "the abort bumps the epoch");
    producer.write(&topic, 0).await?;
    checks.equal(producer.end(false).await?, 0, "the next transaction is aborted");
    let found = read_committed_summary(&fetch_committed_from(test_broker, &topic, 3).await?);
    checks.equal(
        found,
        Some((6, true, Some(vec![(id, 3)]))),
        "Fetch lists the aborted transaction",
    );
    add_offsets(checks, &mut client, &producer).await?;
    list_transactions(checks, &mut client).await
}

/// Checks `DescribeTransactions` and verify-only `AddPartitionsToTxn` on an open transaction.
async fn describe_and_verify(
    checks: &mut Checks,
    client: &mut Client,
    topic: &TestTopic,
    producer: &TransactionalProducer,
) -> Result<(), Failure> {
    let found = describe(client).await?;
    let expected = ("Ongoing".to_owned(), producer.epoch, vec![(topic.name.to_string(), vec![0])]);
    checks.equal(found, expected, "an open transaction is described");
    for version in [4, 5] {
        let partitions = AddPartitionsToTxnTopic::default()
            .with_name(topic.name.clone().into())
            .with_partitions(vec![0, 1]);
        let transaction = AddPartitionsToTxnTransaction::default()
            .with_transactional_id(StrBytes::from_static_str(TRANSACTIONAL_ID).into())
            .with_producer_id(producer.id.into())
            .with_producer_epoch(producer.epoch)
            .with_verify_only(true)
            .with_topics(vec![partitions]);
        let request = AddPartitionsToTxnRequest::default().with_transactions(vec![transaction]);
        let response = client.call(version, &request).await?;
        let topics = response.results_by_transaction.iter().flat_map(|it| &it.topic_results);
        let results = topics.flat_map(|topic| &topic.results_by_partition);
        let errors: Vec<_> = results.map(|it| it.partition_error_code).collect();
        checks.equal(
            errors,
            vec![0, TRANSACTION_ABORTABLE],
            format_args!("AddPartitionsToTxn {version} verifies each partition"),
        );
    }
    Ok(())
}

/// Returns the transaction's state, producer epoch and partitions.
async fn describe(client: &mut Client) -> Result<(String, i16, Vec<(String, Vec<i32>)>), Failure> {
    let request = DescribeTransactionsRequest::default()
        .with_transactional_ids(vec![StrBytes::from_static_str(TRANSACTIONAL_ID).into()]);
    let response = client.call(0, &request).await?;
    let state = response.transaction_states.first().ok_or("no transaction is described")?;
    let topics = state.topics.iter().map(|it| (it.topic.to_string(), it.partitions.clone()));
    Ok((state.transaction_state.to_string(), state.producer_epoch, topics.collect()))
}

/// `AddOffsetsToTxn` adds the group's `__consumer_offsets` partition to the transaction.
async fn add_offsets(
    checks: &mut Checks,
    client: &mut Client,
    producer: &TransactionalProducer,
) -> Result<(), Failure> {
    let request = AddOffsetsToTxnRequest::default()
        .with_transactional_id(StrBytes::from_static_str(TRANSACTIONAL_ID).into())
        .with_producer_id(producer.id.into())
        .with_producer_epoch(producer.epoch)
        .with_group_id(StrBytes::from_static_str("group").into());
    for version in 0..=4 {
        let response = client.call(version, &request).await?;
        checks.equal(response.error_code, 0, format_args!("AddOffsetsToTxn {version} succeeds"));
    }
    let (_, _, partitions) = describe(client).await?;
    let expected = vec![("__consumer_offsets".to_owned(), vec![0])];
    checks.equal(partitions, expected, "the transaction has the offsets partition");
    Ok(())
}

async fn list_transactions(checks: &mut Checks, client: &mut Client) -> Result<(), Failure> {
    let all = ListTransactionsRequest::default();
    let open = all.clone().with_state_filters(vec![
        StrBytes::from_static_str("Ongoing"),
        StrBytes::from_static_str("Paused"),
    ]);
    for version in 0..=2 {
        let response = client.call(version, &open).await?;
        let ids: Vec<_> = { response.transaction_states.iter() }
            .map(|it| it.transactional_id.to_string())
            .filter(|id| id == TRANSACTIONAL_ID)
            .collect();
        checks.equal(ids.len(), 1, format_args!("ListTransactions {version} filters by state"));
        let unknown: Vec<_> = response.unknown_state_filters.iter().map(|it| &**it).collect();
        checks.equal(unknown, vec!["Paused"], "unknown state filters are reported");
    }
    for (pattern, error, count) in [
        ("epo.*", 0, 1),
        ("epo", 0, 0),
        ("(", INVALID_REGULAR_EXPRESSION, 0),
        ("e)|(b", INVALID_REGULAR_EXPRESSION, 0),
    ] {
        let pattern = StrBytes::from_static_str(pattern);
        let request = all.clone().with_transactional_id_pattern(Some(pattern.clone()));
        let response = client.call(2, &request).await?;
        let found = (response.error_code, response.transaction_states.len());
        checks.equal(
            found,
            (error, count),
            format_args!("the pattern {pattern} must match whole ids"),
        );
    }
    Ok(())
}
