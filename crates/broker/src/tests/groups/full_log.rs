//! The limits of the coordinators are reached before their logs are full, whatever the size of the
//! records.

use crate::args::Args;
use crate::self_test::TestBroker;
use crate::self_test::client::{Client, Failure, TestTopic};
use crate::self_test::transactional::TransactionalProducer;
use crate::tests::crash::Directory;
use crate::tests::error_codes::POLICY_VIOLATION;
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, OffsetCommitRequest};
use kafka_protocol::protocol::StrBytes;
use std::ops::Range;
use tokio::task::JoinHandle;

const PARTITIONS: i32 = 200;
const MIB: usize = 1 << 20;

fn args(memory_bytes: usize) -> Args {
    Args { memory_bytes: Some(memory_bytes), ..Args::default() }
}

/// Starts a broker that compacts the logs of its coordinators whenever they are full.
async fn start(args: Args) -> Result<(TestBroker, JoinHandle<()>), Failure> {
    let (test_broker, server) = TestBroker::start(args).await?;
    let scheduler = test_broker.broker.scheduler();
    tokio::spawn(async move { scheduler.reclaim_space().await });
    Ok((test_broker, server))
}

/// Returns the first partition's error code.
async fn commit(
    client: &mut Client,
    group: usize,
    topic: &TestTopic,
    partitions: Range<i32>,
) -> Result<i16, Failure> {
    let partition = |index| OffsetCommitRequestPartition::default().with_partition_index(index);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic.name.clone().into())
        .with_partitions(partitions.map(partition).collect());
    let request = OffsetCommitRequest::default()
        .with_group_id(StrBytes::from_string(format!("group-{group}")).into())
        .with_topics(vec![topic]);
    Ok(client.call(9, &request).await?.topics[0].partitions[0].error_code)
}

/// Commits all partitions for new groups, until one is refused. Returns the number of groups.
async fn fill(client: &mut Client, topic: &TestTopic) -> Result<usize, Failure> {
    let mut groups = 0;
    loop {
        match commit(client, groups, topic, 0..PARTITIONS).await? {
            0 => groups += 1,
            POLICY_VIOLATION => return Ok(groups),
            code => return Err(format!("group {groups} gets error {code}").into()),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_offsets_are_refused_while_existing_groups_still_commit() -> Result<(), Failure> {
    for (name, min_groups) in [("t", 400), (&*"t".repeat(200).leak(), 115)] {
        let (test_broker, server) = start(args(16 * MIB)).await?;
        let mut client = Client::connect(test_broker.address).await?;
        let topic = client.create(name, PARTITIONS).await?;
        let groups = fill(&mut client, &topic).await?;
        assert!(groups >= min_groups, "only {groups} groups fit");
        // These commits add more than the log holds without compaction.
        for group in (0..groups).cycle().take(150) {
            assert_eq!(commit(&mut client, group, &topic, 0..PARTITIONS).await?, 0, "{group}");
        }
        // Each batch that still has an offset keeps its header.
        for group in 0..groups.min(100) {
            for first in (0..PARTITIONS).step_by(4) {
                assert_eq!(commit(&mut client, group, &topic, first..first + 4).await?, 0);
            }
        }
        server.abort();
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_that_were_stored_with_more_memory_still_commit() -> Result<(), Failure> {
    let directory = Directory::new("offsets-of-more-memory")?;
    let with_directory = |bytes| Args { data_dir: Some(directory.path().into()), ..args(bytes) };
    let (test_broker, server) = TestBroker::start(with_directory(256 * MIB)).await?;
    let mut client = Client::connect(test_broker.address).await?;
    let topic = client.create("t".repeat(200).leak(), PARTITIONS).await?;
    for group in 0..150 {
        assert_eq!(commit(&mut client, group, &topic, 0..PARTITIONS).await?, 0);
    }
    let copy = directory.copy_as_if_crashed("offsets-of-less-memory")?;
    server.abort();

    let smaller = Args { data_dir: Some(copy.path().into()), ..args(MIB) };
    let (test_broker, server) = TestBroker::start(smaller).await?;
    let mut client = Client::connect(test_broker.address).await?;
    for group in 0..50 {
        assert_eq!(commit(&mut client, group, &topic, 0..PARTITIONS).await?, 0, "{group}");
    }
    assert_eq!(commit(&mut client, 150, &topic, 0..1).await?, POLICY_VIOLATION);
    server.abort();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_an_open_transaction_keeps_from_compaction_is_limited() -> Result<(), Failure> {
    let (test_broker, server) = start(args(MIB)).await?;
    let mut client = Client::connect(test_broker.address).await?;
    let topic = client.create("t".repeat(200).leak(), PARTITIONS).await?;
    assert_eq!(commit(&mut client, 0, &topic, 0..PARTITIONS).await?, 0);
    let mut producer = TransactionalProducer::init(test_broker.address, "id", 900_000).await?;
    assert_eq!(producer.commit_offset("other", &topic, 1).await?, 0);
    let mut code = 0;
    // 5 MiB.
    for _ in 0..100 {
        code = commit(&mut client, 0, &topic, 0..PARTITIONS).await?;
    }
    assert_eq!(code, ErrorCode::NotCoordinator.code());
    assert_eq!(producer.end(true).await?, 0);
    server.abort();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn new_transactions_are_refused_while_open_ones_still_end() -> Result<(), Failure> {
    let (test_broker, server) = start(args(16 * MIB)).await?;
    let mut client = Client::connect(test_broker.address).await?;
    let mut topics = Vec::new();
    for index in 0..200 {
        let name = client.create(format!("{index:t>249}").leak(), 1).await?.name;
        let topic = AddPartitionsToTxnTopic::default().with_name(name.into());
        topics.push(topic.with_partitions(vec![0]));
    }
    let mut producers = Vec::new();
    for index in 0..60 {
        let id = &*format!("id-{index}").leak();
        producers.push((id, TransactionalProducer::init(test_broker.address, id, 900_000).await?));
    }
    let mut counts = Vec::new();
    for _ in 0..2 {
        let mut codes = Vec::new();
        for (id, producer) in &producers {
            let request = AddPartitionsToTxnRequest::default()
                .with_v3_and_below_transactional_id(StrBytes::from_static_str(id).into())
                .with_v3_and_below_producer_id(producer.id.into())
                .with_v3_and_below_producer_epoch(producer.epoch)
                .with_v3_and_below_topics(topics.clone());
            let results = client.call(3, &request).await?.results_by_topic_v3_and_below;
            codes.push(results[0].results_by_partition[0].partition_error_code);
        }
        let open = codes.iter().take_while(|code| **code == 0).count();
        assert_eq!(codes.get(open), Some(&POLICY_VIOLATION));
        for (_, producer) in &mut producers[..open] {
            assert_eq!(producer.end(true).await?, 0);
        }
        counts.push(open);
    }
    assert!(counts[0] > 30 && counts[1] == counts[0], "{counts:?} transactions fit");
    server.abort();
    Ok(())
}
