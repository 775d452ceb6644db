//! Consumer groups (KIP-848): server-side assignment, and changes of their topics.

use super::consumer::Consumer;
use crate::self_test::client::{Client, Failure, TestTopic};
use crate::self_test::member::Member;
use crate::self_test::{Checks, TestBroker};
use crate::tests::error_codes::{
    GROUP_ID_NOT_FOUND, INCONSISTENT_GROUP_PROTOCOL, INVALID_REGULAR_EXPRESSION, INVALID_REQUEST,
    STALE_MEMBER_EPOCH, UNKNOWN_MEMBER_ID,
};
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, CreatePartitionsRequest, ListGroupsRequest,
};
use kafka_protocol::protocol::StrBytes;
use std::time::Duration;
use tokio::time::sleep;

pub(super) async fn check(checks: &mut Checks, test_broker: &TestBroker) -> Result<(), Failure> {
    let mut client = Client::connect(test_broker.address).await?;
    rejected_heartbeats(checks, test_broker).await?;
    let topic = client.create("assigned", 4).await?;
    let mut one = Consumer::connect(test_broker.address, "next", "one").await?;
    let mut other = Consumer::connect(test_broker.address, "next", "other").await?;
    one.join(&["assigned", "later"]).await?;
    checks.equal(one.partition_count(), 4, "the first member is assigned all partitions");
    other.join(&["assigned", "later"]).await?;
    reconcile([&mut one, &mut other], |counts| counts == [2, 2]).await?;
    checks.equal(
        (one.partition_count(), other.partition_count()),
        (2, 2),
        "two members have two partitions each",
    );

    topic_changes(checks, test_broker, &mut client, &topic, [&mut one, &mut other]).await?;
    describe_and_list(checks, &mut client).await?;
    member_epoch_validation(checks, &topic, &mut one).await?;

    let mut classic = Member::connect(test_broker.address, "next").await?;
    checks.equal(
        classic.join().await?.error_code,
        INCONSISTENT_GROUP_PROTOCOL,
        "a classic member cannot join",
    );
    checks.equal(other.leave().await?, 0, "a member leaves");
    reconcile([&mut one], |counts| counts == [9]).await?;
    checks.equal(one.partition_count(), 9, "the remaining member gets all partitions");
    checks.equal(one.leave().await?, 0, "the last member leaves");
    checks.equal(
        one.heartbeat().await?,
        UNKNOWN_MEMBER_ID,
        "a heartbeat after leaving gets UNKNOWN_MEMBER_ID",
    );
    regex_subscriptions(checks, test_broker, &mut client).await
}

/// Sends heartbeats until the members' partition counts satisfy `is_expected` and their epochs are
/// equal. The broker computes at most one assignment a second. On timeout this returns `Ok`, and
/// the caller's next check fails.
pub(super) async fn reconcile<const N: usize>(
    mut members: [&mut Consumer; N],
    is_expected: impl Fn([usize; N]) -> bool,
) -> Result<(), Failure> {
    for _ in 0..400 {
        heartbeat(&mut members).await?;
        let epochs = members.each_ref().map(|member| member.epoch);
        let counts = members.each_ref().map(|member| member.partition_count());
        if is_expected(counts) && epochs.iter().all(|epoch| Some(epoch) == epochs.first()) {
            break;
        }
        sleep(Duration::from_millis(25)).await;
    }
    Ok(())
}

async fn heartbeat(members: &mut [&mut Consumer]) -> Result<(), Failure> {
    for member in members {
        match member.heartbeat().await? {
            0 => {}
            error => return Err(format!("heartbeat: error {error}").into()),
        }
    }
    Ok(())
}

async fn rejected_heartbeats(checks: &mut Checks, test_broker: &TestBroker) -> Result<(), Failure> {
    for (version, group) in (0..).zip(["missing", "missing-too"]) {
        let mut unknown_member = Consumer::connect(test_broker.address, group, "stranger").await?;
        unknown_member.version = version;
        unknown_member.epoch = 1;
        let code = unknown_member.heartbeat().await?;
        checks.equal(
            code,
            GROUP_ID_NOT_FOUND,
            format_args!("ConsumerGroupHeartbeat {version}, unknown group"),
        );
        unknown_member.id = StrBytes::default();
        unknown_member.epoch = 0;
        let code = unknown_member.join(&["any"]).await?;
        // In version 0 the broker generates the member id.
        let expected = if version == 0 { 0 } else { INVALID_REQUEST };
        checks.equal(
            code,
            expected,
            format_args!("version {version} without a member id: {expected}"),
        );
        if code == 0 {
            unknown_member.leave().await?;
        }
    }
    let mut classic = Member::connect(test_broker.address, "classic").await?;
    classic.join().await?;
    let mut unknown_member = Consumer::connect(test_broker.address, "classic", "stranger").await?;
    let code = unknown_member.join(&["any"]).await?;
    checks.equal(code, GROUP_ID_NOT_FOUND, "a KIP-848 member cannot join a classic group");
    classic.leave().await?;
    Ok(())
}

/// Checks which topic changes bump the group epoch.
async fn topic_changes(
    checks: &mut Checks,
    test_broker: &TestBroker,
    client: &mut Client,
    topic: &TestTopic,
    mut members: [&mut Consumer; 2],
) -> Result<(), Failure> {
    let group_stats = || test_broker.broker.group_and_session_stats().groups;
    let before = group_stats();
    client.create("unrelated", 1).await?;
    heartbeat(&mut members).await?;
    let after = group_stats();
    checks.equal(
        (after.epochs, after.comparisons),
        (before.epochs, before.comparisons),
        "a topic without subscribers triggers no metadata comparison",
    );
    test_broker
        .broker
        .metadata_source
        .local()
        .unwrap()
        .bump_partition_epochs(topic.id)
        .map_err(ErrorCode::name)?;
    heartbeat(&mut members).await?;
    let after = group_stats();
    checks.equal(
        (after.epochs, after.comparisons),
        (before.epochs, before.comparisons),
        "a partition epoch bump with the same replicas triggers no comparison",
    );

    let requested = CreatePartitionsTopic::default()
        .with_name(topic.name.clone().into())
        .with_count(6)
        .with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![requested]);
    client.call(3, &request).await?;
    let [one, other] = members;
    reconcile([&mut *one, &mut *other], |counts| counts == [3, 3]).await?;
    checks.equal(
        (one.partition_count(), other.partition_count()),
        (3, 3),
        "new partitions are assigned",
    );
    checks.equal(group_stats().epochs, before.epochs + 1, "the group epoch is bumped once");

    client.create("later", 3).await?;
    reconcile([&mut *one, &mut *other], |[one, other]| one.max(other) == 5 && one + other == 9)
        .await?;
    let max_and_total = (
        one.partition_count().max(other.partition_count()),
        one.partition_count() + other.partition_count(),
    );
    checks.equal(max_and_total, (5, 9), "a subscribed topic is assigned once it is created");
    checks.equal(group_stats().epochs, before.epochs + 2, "the group epoch is bumped once more");
    checks.equal(one.epoch, other.epoch, "both members have the same epoch");
    Ok(())
}

async fn describe_and_list(checks: &mut Checks, client: &mut Client) -> Result<(), Failure> {
    let name = StrBytes::from_static_str("next");
    for version in 0..=1 {
        let request = ConsumerGroupDescribeRequest::default()
            .with_group_ids(vec![name.clone().into(), StrBytes::from_static_str("no").into()]);
        let response = client.call(version, &request).await?;
        let ok = matches!(&*response.groups, [group, missing]
            if &*group.group_state == "Stable"
                && group.members.len() == 2
                && group.group_epoch == group.assignment_epoch
                && group.members.iter().all(|member| member.assignment == member.target_assignment)
                && missing.error_code == GROUP_ID_NOT_FOUND);
        checks.that(ok, format_args!("ConsumerGroupDescribe {version} shows the group"));
    }
    let consumers =
        ListGroupsRequest::default().with_types_filter(vec![StrBytes::from_static_str("consumer")]);
    let response = client.call(5, &consumers).await?;
    let names: Vec<_> = response.groups.iter().map(|group| group.group_id.as_str()).collect();
    let has = |name| names.contains(&name);
    checks.that(has("next") && !has("classic"), "ListGroups filters by group type");
    Ok(())
}

async fn member_epoch_validation(
    checks: &mut Checks,
    topic: &TestTopic,
    member: &mut Consumer,
) -> Result<(), Failure> {
    let epoch = member.epoch;
    for (epoch, codes, what) in [
        (epoch, (0, 0), "a member commits offsets and reads them"),
        (
            epoch - 1,
            (0, STALE_MEMBER_EPOCH),
            "with a stale epoch it can commit its partitions, but not fetch offsets",
        ),
        (
            -1,
            (UNKNOWN_MEMBER_ID, UNKNOWN_MEMBER_ID),
            "an unknown member can neither commit nor fetch offsets",
        ),
    ] {
        checks.equal(member.commit_and_fetch(topic, epoch).await?, codes, what);
    }
    Ok(())
}

async fn regex_subscriptions(
    checks: &mut Checks,
    test_broker: &TestBroker,
    client: &mut Client,
) -> Result<(), Failure> {
    client.create("regex-one", 2).await?;
    client.create("regex-two", 2).await?;
    let mut member = Consumer::connect(test_broker.address, "matching", "one").await?;
    checks.equal(
        member.join_with_regex("regex-(").await?,
        INVALID_REGULAR_EXPRESSION,
        "an invalid regex is rejected",
    );
    checks.equal(member.join_with_regex("regex-.*").await?, 0, "a valid regex is accepted");
    reconcile([&mut member], |counts| counts == [4]).await?;
    checks.equal(member.partition_count(), 4, "the matching topics are assigned");
    member.leave().await?;
    Ok(())
}
