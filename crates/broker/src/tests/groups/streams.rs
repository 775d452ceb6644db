//! A streams group: its internal topics, and the description of its topology.
//!
//! The crate has no decoder for the responses of these APIs, so the checks search their bytes.
//! `tests/clients` tests with the real Kafka Streams client.

use super::super::client::{Client, Failure};
use super::super::{Checks, TestBroker};
use bytes::{Bytes, BytesMut};
use kafka_coordination::group::streams::TopologyDescription;
use kafka_coordination::group_record::{InternalTopic, StreamsTopology, Subtopology};
use kafka_coordination::wire::streams::{
    DescribeRequest, DescriptionUpdateRequest, HeartbeatRequest, StreamsRequest, encode_request,
};
use kafka_protocol::messages::{DeleteGroupsRequest, GroupId, RequestHeader};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The position of the error code in a heartbeat or topology description update response.
pub(crate) const ERROR_CODE_RANGE: std::ops::Range<usize> = 9..11;

pub(super) async fn check(checks: &mut Checks, test_broker: &TestBroker) -> Result<(), Failure> {
    let client = &mut Client::connect(test_broker.address).await?;
    client.create("streams-lines", 3).await?;
    let response = call(client, heartbeat("words", 0, 1)).await?;
    checks.that(
        contains(&response, b"Internal topics are missing"),
        "the heartbeat reports the missing changelog topic",
    );
    repeat_until(client, || heartbeat("words", 0, 1), |it| !contains(it, b"Internal topics"))
        .await?;
    let topics = test_broker.broker.topics();
    let changelog = topics.by_name("words-changelog").ok_or("there is no changelog")?;
    let policy = changelog.config.overrides().get("cleanup.policy").map(String::as_str);
    let created = (changelog.partition_count(), policy);
    checks.equal(
        created,
        (3, Some("compact")),
        "the broker creates the changelog with its configs",
    );
    let reason = b"; Creation failed: replicated-changelog (";
    let failed =
        repeat_until(client, || heartbeat("replicated", 0, 3), |it| contains(it, reason)).await;
    checks.that(failed.is_ok(), "the heartbeat reports why the topic creation failed");

    let mut update = DescriptionUpdateRequest::default();
    (update.group_id, update.member_id) = ("words".into(), "member".into());
    let subtopologies = vec![("described".into(), Vec::new())];
    update.description = TopologyDescription { subtopologies, global_stores: Vec::new() };
    let description = update.description.to_bytes();
    let response = call(client, StreamsRequest::TopologyDescriptionUpdate(update)).await?;
    checks.equal(response.get(ERROR_CODE_RANGE), Some(&[0, 0]), "a topology description is stored");
    let mut describe = DescribeRequest::default();
    (describe.group_ids, describe.include_topology_description) = (vec!["words".into()], true);
    let response = call(client, StreamsRequest::Describe(describe)).await?;
    checks.that(contains(&response, &description), "StreamsGroupDescribe returns the description");

    let delete = DeleteGroupsRequest::default().with_groups_names(vec![GroupId("words".into())]);
    call(client, heartbeat("words", -1, 1)).await?;
    let results = client.call(2, &delete).await?.results;
    checks.equal(results.first().map(|it| it.error_code), Some(0), "its empty group is deleted");
    Ok(())
}

/// Builds a `StreamsGroupHeartbeat` request. Member epoch 0 joins, and -1 leaves.
pub(crate) fn heartbeat(
    group_id: &str,
    member_epoch: i32,
    replication_factor: i16,
) -> StreamsRequest {
    let changelog = InternalTopic {
        name: format!("{group_id}-changelog"),
        partitions: 0,
        replication_factor,
        configs: vec![("cleanup.policy".into(), "compact".into())],
    };
    let subtopologies = vec![Subtopology {
        source_topics: vec!["streams-lines".into()],
        state_changelog_topics: vec![changelog],
        ..Subtopology::default()
    }];
    let mut request = HeartbeatRequest::default();
    (request.group_id, request.member_id) = (group_id.into(), "member".into());
    (request.member_epoch, request.rebalance_timeout_ms) = (member_epoch, 60_000);
    request.topology = (member_epoch == 0).then_some(StreamsTopology { epoch: 0, subtopologies });
    for tasks in [&mut request.active_tasks, &mut request.standby_tasks, &mut request.warmup_tasks]
    {
        *tasks = Some(Vec::new());
    }
    StreamsRequest::Heartbeat(request.into())
}

pub(crate) async fn call(client: &mut Client, request: StreamsRequest) -> Result<Bytes, Failure> {
    let header = RequestHeader::default()
        .with_request_api_key(request.api() as i16)
        .with_request_api_version(*request.api().versions().end());
    let mut bytes = BytesMut::new();
    encode_request(&header, &request, &mut bytes)?;
    client.send(&bytes).await?;
    Ok(client.receive().await?.ok_or("the broker has disconnected")?)
}

/// Repeats a heartbeat until it succeeds and `is_expected` accepts the response. Topics are
/// created in the background.
async fn repeat_until(
    client: &mut Client,
    request: impl Fn() -> StreamsRequest,
    is_expected: impl Fn(&[u8]) -> bool,
) -> Result<(), Failure> {
    let poll = async {
        loop {
            let response = call(client, request()).await?;
            if response.get(ERROR_CODE_RANGE) == Some(&[0, 0]) && is_expected(&response) {
                return Ok(());
            }
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(30), poll).await?
}

pub(crate) fn contains(bytes: &[u8], needle: &[u8]) -> bool {
    bytes.windows(needle.len()).any(|window| window == needle)
}
