//! The limit on offsets is reached before `__consumer_offsets` is full, whatever the size of the
//! records.

use crate::args::Args;
use crate::self_test::TestBroker;
use crate::self_test::client::{Client, Failure, TestTopic};
use crate::tests::error_codes::POLICY_VIOLATION;
use kafka_protocol::messages::OffsetCommitRequest;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::protocol::StrBytes;

const PARTITIONS: i32 = 200;

/// Commits all partitions of the topic. Returns the first partition's error code.
async fn commit(client: &mut Client, group: usize, topic: &TestTopic) -> Result<i16, Failure> {
    let partition = |index| OffsetCommitRequestPartition::default().with_partition_index(index);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic.name.clone().into())
        .with_partitions((0..PARTITIONS).map(partition).collect());
    let request = OffsetCommitRequest::default()
        .with_group_id(StrBytes::from_string(format!("group-{group}")).into())
        .with_topics(vec![topic]);
    Ok(client.call(9, &request).await?.topics[0].partitions[0].error_code)
}

#[tokio::test(flavor = "multi_thread")]
async fn new_offsets_are_refused_while_existing_groups_still_commit() -> Result<(), Failure> {
    for name in ["t", "t".repeat(200).leak()] {
        let args = Args { memory_bytes: Some(16 << 20), ..Args::default() };
        let (test_broker, server) = TestBroker::start(args).await?;
        let mut client = Client::connect(test_broker.address).await?;
        let topic = client.create(name, PARTITIONS).await?;
        let (mut groups, mut code) = (0, 0);
        while code == 0 {
            code = commit(&mut client, groups, &topic).await?;
            groups += 1;
        }
        assert_eq!(code, POLICY_VIOLATION, "group {groups}");
        assert!(groups > 40, "only {groups} groups fit");
        // With the long name, these commits add more than the log can hold without compaction.
        for group in (0..groups - 1).cycle().take(150) {
            assert_eq!(commit(&mut client, group, &topic).await?, 0, "group {group}");
        }
        server.abort();
    }
    Ok(())
}
