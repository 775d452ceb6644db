//! Offsets are committed, fetched, and deleted with their topic.

use crate::self_test::client::{Client, Failure, TestTopic};
use crate::self_test::member::Member;
use crate::self_test::{Checks, TestBroker};
use crate::tests::error_codes::{
    ILLEGAL_GENERATION, OFFSET_METADATA_TOO_LARGE, REBALANCE_IN_PROGRESS, UNKNOWN_MEMBER_ID,
    UNKNOWN_TOPIC_OR_PARTITION,
};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{DeleteTopicsRequest, OffsetCommitRequest, OffsetFetchRequest};
use kafka_protocol::protocol::StrBytes;

const GROUP: &str = "committing";

/// The index, committed offset and error code of each partition.
type FetchedOffsets = Vec<(i32, i64, i16)>;

pub(super) async fn check(checks: &mut Checks, test_broker: &TestBroker) -> Result<(), Failure> {
    let mut client = Client::connect(test_broker.address).await?;
    let topic = client.create("committed", 2).await?;
    for version in 2..=9 {
        let offset = i64::from(version);
        let codes = commit(&mut client, version, &commit_request(&topic, offset)).await?;
        checks.equal(
            codes,
            vec![0, OFFSET_METADATA_TOO_LARGE, UNKNOWN_TOPIC_OR_PARTITION],
            format_args!("OffsetCommit {version} to an empty group: an error code per partition"),
        );
        let fetched = fetch_offsets(&mut client, 9, Some(&topic)).await?;
        checks.equal(
            fetched,
            vec![(0, offset, 0), (1, -1, 0)],
            "OffsetFetch returns the committed offset",
        );
    }
    for version in 1..=9 {
        let fetched = fetch_offsets(&mut client, version, Some(&topic)).await?;
        checks.equal(
            fetched,
            vec![(0, 9, 0), (1, -1, 0)],
            format_args!("OffsetFetch {version} returns each partition once"),
        );
    }
    for version in 2..=9 {
        let all = fetch_offsets(&mut client, version, None).await?;
        checks.equal(
            all,
            vec![(0, 9, 0)],
            format_args!("OffsetFetch {version} returns all offsets"),
        );
    }
    commits_by_members(checks, test_broker, &topic).await?;

    let delete = DeleteTopicsRequest::default().with_topic_names(vec![topic.name.clone().into()]);
    client.call(5, &delete).await?;
    checks.equal(
        fetch_offsets(&mut client, 9, None).await?,
        vec![],
        "offsets are deleted with their topic",
    );
    Ok(())
}

/// In a non-empty group only members may commit, with the current generation.
async fn commits_by_members(
    checks: &mut Checks,
    test_broker: &TestBroker,
    topic: &TestTopic,
) -> Result<(), Failure> {
    let mut member = Member::connect(test_broker.address, GROUP).await?;
    member.join().await?;
    let request = commit_request(topic, 1);
    let from_member = request.clone().with_member_id(member.id.clone());
    let first = |codes: Vec<i16>| codes.first().copied();
    for (what, request, code) in [
        ("an unknown member cannot commit", request, UNKNOWN_MEMBER_ID),
        ("a member cannot commit without its generation", from_member.clone(), ILLEGAL_GENERATION),
        (
            "a member cannot commit before SyncGroup",
            from_member.clone().with_generation_id_or_member_epoch(1),
            REBALANCE_IN_PROGRESS,
        ),
    ] {
        let codes = commit(&mut member.client, 9, &request).await?;
        checks.equal(first(codes), Some(code), format_args!("{what}: {code}"));
    }
    let id = member.id.clone();
    member.sync(&[(&id, "everything")]).await?;
    let request = from_member.with_generation_id_or_member_epoch(1);
    let codes = commit(&mut member.client, 9, &request).await?;
    checks.equal(first(codes), Some(0), "a member commits");
    member.leave().await?;
    let codes = commit(&mut member.client, 9, &request).await?;
    checks.equal(first(codes), Some(UNKNOWN_MEMBER_ID), "a member that has left cannot commit");
    Ok(())
}

/// Builds a commit for three partitions: one valid, one with oversized metadata, one unknown.
fn commit_request(topic: &TestTopic, offset: i64) -> OffsetCommitRequest {
    let partition = |index| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(index)
            .with_committed_offset(offset)
    };
    let oversized_metadata = StrBytes::from_string("m".repeat(4_097));
    let partitions = vec![
        partition(0),
        partition(1).with_committed_metadata(Some(oversized_metadata)),
        partition(2),
    ];
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic.name.clone().into())
        .with_partitions(partitions);
    OffsetCommitRequest::default()
        .with_group_id(StrBytes::from_static_str(GROUP).into())
        .with_topics(vec![topic])
}

async fn commit(
    client: &mut Client,
    version: i16,
    request: &OffsetCommitRequest,
) -> Result<Vec<i16>, Failure> {
    let response = client.call(version, request).await?;
    let mut partitions: Vec<_> =
        response.topics.iter().flat_map(|topic| &topic.partitions).collect();
    partitions.sort_by_key(|partition| partition.partition_index);
    Ok(partitions.into_iter().map(|partition| partition.error_code).collect())
}

/// Fetches the committed offsets of two partitions, one of them requested twice. Without `topic`,
/// fetches all offsets of the group.
async fn fetch_offsets(
    client: &mut Client,
    version: i16,
    topic: Option<&TestTopic>,
) -> Result<FetchedOffsets, Failure> {
    let group = StrBytes::from_static_str(GROUP);
    let indexes = vec![0, 1, 0];
    if version < 8 {
        let topics = topic.map(|topic| {
            let requested = OffsetFetchRequestTopic::default().with_name(topic.name.clone().into());
            vec![requested.with_partition_indexes(indexes)]
        });
        let request = OffsetFetchRequest::default().with_group_id(group.into()).with_topics(topics);
        let response = client.call(version, &request).await?;
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let fetched = partitions.map(|it| (it.partition_index, it.committed_offset, it.error_code));
        return Ok(fetched.collect());
    }
    let topics = topic.map(|topic| {
        let requested = OffsetFetchRequestTopics::default().with_name(topic.name.clone().into());
        vec![requested.with_partition_indexes(indexes)]
    });
    let requested =
        OffsetFetchRequestGroup::default().with_group_id(group.into()).with_topics(topics);
    let request = OffsetFetchRequest::default().with_groups(vec![requested.clone(), requested]);
    let response = client.call(version, &request).await?;
    let topics = response.groups.iter().flat_map(|group| &group.topics);
    let partitions = topics.flat_map(|topic| &topic.partitions);
    let fetched = partitions.map(|it| (it.partition_index, it.committed_offset, it.error_code));
    Ok(fetched.collect())
}
