//! Groups, members and offsets, including pending transactional offsets, survive a restart, and can
//! be deleted.

use super::consumer::Consumer;
use super::consumer_protocol::reconcile;
use crate::args::Args;
use crate::self_test::client::{Client, Failure, TestTopic};
use crate::self_test::member::Member;
use crate::self_test::transactional::TransactionalProducer;
use crate::self_test::{Checks, TestBroker};
use crate::tests::crash::Directory;
use crate::tests::error_codes::{GROUP_ID_NOT_FOUND, NON_EMPTY_GROUP, UNSTABLE_OFFSET_COMMIT};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{DeleteGroupsRequest, OffsetDeleteRequest, OffsetFetchRequest};
use kafka_protocol::protocol::StrBytes;
use tokio::task::JoinHandle;

/// A group whose offsets are committed in transactions.
const TXN_GROUP: &str = "paying";
const MINUTE_MS: i32 = 60_000;
/// The offset and error code of a partition without a committed offset.
const NO_OFFSET: (i64, i16) = (-1, 0);

pub(super) async fn check(checks: &mut Checks) -> Result<(), Failure> {
    let directory = Directory::new("groups")?;
    let (test_broker, server) = start(&directory).await?;
    let mut client = Client::connect(test_broker.address).await?;
    let topic = client.create("stored", 2).await?;
    let mut classic = Member::connect(test_broker.address, "stored-classic").await?;
    classic.join().await?;
    let id = classic.id.clone();
    classic.sync(&[(&id, "everything")]).await?;
    let mut consumer = Consumer::connect(test_broker.address, "stored-next", "one").await?;
    consumer.join(&["stored"]).await?;
    reconcile([&mut consumer], |counts| counts == [2]).await?;
    consumer.commit_and_fetch(&topic, consumer.epoch).await?;

    let mut producer =
        TransactionalProducer::init(test_broker.address, "stored", MINUTE_MS).await?;
    let error_code = producer.commit_offset(TXN_GROUP, &topic, 7).await?;
    checks.equal(error_code, 0, "an offset is committed in a transaction");
    checks.equal(
        fetch_offset(&mut client, TXN_GROUP, &topic, false).await?,
        NO_OFFSET,
        "OffsetFetch does not return the pending offset",
    );
    let (_, error) = fetch_offset(&mut client, TXN_GROUP, &topic, true).await?;
    checks.equal(error, UNSTABLE_OFFSET_COMMIT, "require_stable gets UNSTABLE_OFFSET_COMMIT");

    let open_txn_copy = directory.copy_as_if_crashed("groups-open")?;
    server.abort();
    let (test_broker, server) = start(&open_txn_copy).await?;
    let mut client = Client::connect(test_broker.address).await?;
    classic.client = Client::connect(test_broker.address).await?;
    checks.equal(classic.heartbeat().await?, 0, "a classic member survives a crash");
    let epoch = consumer.epoch;
    consumer.reconnect(test_broker.address).await?;
    checks.equal(consumer.heartbeat().await?, 0, "a KIP-848 member survives a crash");
    checks.equal(
        (consumer.epoch, consumer.partition_count()),
        (epoch, 2),
        "it keeps its epoch and assignment",
    );
    checks.equal(
        fetch_offset(&mut client, "stored-next", &topic, false).await?,
        (7, 0),
        "its committed offset survives the crash",
    );

    producer.reconnect(test_broker.address).await?;
    checks.equal(producer.end(true).await?, 0, "the transaction is committed");
    let committed = fetch_offset(&mut client, TXN_GROUP, &topic, true).await?;
    checks.equal(committed, (7, 0), "the pending offset is committed");
    let mut producer = producer.with_transaction_v2();
    producer.commit_offset(TXN_GROUP, &topic, 9).await?;
    checks.equal(producer.end(false).await?, 0, "the next transaction is aborted");
    let aborted_txn_copy = open_txn_copy.copy_as_if_crashed("groups-ended")?;
    server.abort();
    let (test_broker, server) = start(&aborted_txn_copy).await?;
    let mut client = Client::connect(test_broker.address).await?;
    let committed = fetch_offset(&mut client, TXN_GROUP, &topic, true).await?;
    checks.equal(committed, (7, 0), "the abort leaves the committed offset unchanged");
    delete_offsets_and_groups(checks, &mut client, &topic).await?;
    server.abort();
    Ok(())
}

async fn start(directory: &Directory) -> Result<(TestBroker, JoinHandle<()>), Failure> {
    let data_dir = Some(directory.path().to_owned());
    TestBroker::start(Args { data_dir, rebalance_delay_ms: 0, ..Args::default() }).await
}

/// `OffsetDelete` deletes an offset, and `DeleteGroups` rejects groups that have members.
async fn delete_offsets_and_groups(
    checks: &mut Checks,
    client: &mut Client,
    topic: &TestTopic,
) -> Result<(), Failure> {
    let partition = OffsetDeleteRequestPartition::default();
    let request_topic = OffsetDeleteRequestTopic::default()
        .with_name(topic.name.clone().into())
        .with_partitions(vec![partition]);
    let request = OffsetDeleteRequest::default()
        .with_group_id(StrBytes::from_static_str(TXN_GROUP).into())
        .with_topics(vec![request_topic]);
    checks.equal(client.call(0, &request).await?.error_code, 0, "an offset is deleted");
    checks.equal(
        fetch_offset(client, TXN_GROUP, topic, false).await?,
        NO_OFFSET,
        "the deleted offset is not returned",
    );
    let names = ["stored-classic", "stored-next", "absent"];
    let names = names.map(|name| StrBytes::from_static_str(name).into());
    let request = DeleteGroupsRequest::default().with_groups_names(names.into());
    for version in 0..=2 {
        let response = client.call(version, &request).await?;
        let errors: Vec<_> = response.results.iter().map(|result| result.error_code).collect();
        checks.equal(
            errors,
            vec![NON_EMPTY_GROUP, NON_EMPTY_GROUP, GROUP_ID_NOT_FOUND],
            format_args!("DeleteGroups {version} deletes no group with members"),
        );
    }
    Ok(())
}

/// Fetches a group's committed offset for partition 0, and the error code.
pub(crate) async fn fetch_offset(
    client: &mut Client,
    group: &'static str,
    topic: &TestTopic,
    require_stable: bool,
) -> Result<(i64, i16), Failure> {
    let requested = OffsetFetchRequestTopics::default()
        .with_name(topic.name.clone().into())
        .with_partition_indexes(vec![0]);
    let group = OffsetFetchRequestGroup::default()
        .with_group_id(StrBytes::from_static_str(group).into())
        .with_topics(Some(vec![requested]));
    let request =
        OffsetFetchRequest::default().with_groups(vec![group]).with_require_stable(require_stable);
    let response = client.call(9, &request).await?;
    let mut topics = response.groups.iter().flat_map(|group| &group.topics);
    let found = topics.next().and_then(|topic| topic.partitions.first()).ok_or("no partition")?;
    Ok((found.committed_offset, found.error_code))
}
