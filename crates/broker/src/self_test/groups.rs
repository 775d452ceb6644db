//! Members of a classic group join, rebalance and leave.

use super::error_codes::{
    FENCED_INSTANCE_ID, GROUP_ID_NOT_FOUND, ILLEGAL_GENERATION, MEMBER_ID_REQUIRED,
    REBALANCE_IN_PROGRESS, UNKNOWN_MEMBER_ID,
};
use super::member::Member;
use crate::self_test::client::Failure;
use crate::self_test::{Checks, TestBroker};
use kafka_protocol::messages::{DescribeGroupsRequest, ListGroupsRequest};
use kafka_protocol::protocol::StrBytes;

pub(crate) async fn check(checks: &mut Checks, test_broker: &TestBroker) -> Result<(), Failure> {
    let mut first = Member::connect(test_broker.address, "shared").await?;
    let first_response = first.client.call(9, &first.join_request()).await?;
    let ok = first_response.error_code == MEMBER_ID_REQUIRED
        && first_response.member_id.starts_with("self-test-");
    checks.that(ok, "the first JoinGroup gets MEMBER_ID_REQUIRED and a member id");
    // Join with this member id, or the rebalance would wait for the pending member.
    first.id = first_response.member_id;
    let joined = first.join().await?;
    let ok = joined.generation_id == 1 && joined.leader == first.id && joined.members.len() == 1;
    checks.that(ok, "the first member is the group leader");
    checks.equal(first.heartbeat().await?, 0, "a heartbeat before SyncGroup succeeds");
    let leader_id = first.id.clone();
    let synced = first.sync(&[(&leader_id, "everything")]).await?;
    checks.equal(&*synced.assignment, b"everything", "the leader receives its own assignment");

    let mut second = Member::connect(test_broker.address, "shared").await?;
    second_member_joins(checks, &mut first, &mut second).await?;
    describe_and_list(checks, &mut first).await?;
    leader_leaves(checks, &mut first, &mut second).await?;
    static_members(checks, test_broker).await
}

/// The second member joins, which makes the first rejoin.
async fn second_member_joins(
    checks: &mut Checks,
    first: &mut Member,
    second: &mut Member,
) -> Result<(), Failure> {
    let (joined, rejoined) = tokio::join!(second.join(), async {
        loop {
            match first.heartbeat().await? {
                REBALANCE_IN_PROGRESS => return first.join().await,
                0 => tokio::task::yield_now().await,
                error => return Err(format!("heartbeat: error {error}").into()),
            }
        }
    });
    let (joined, rejoined) = (joined?, rejoined?);
    checks.equal(
        (joined.generation_id, rejoined.generation_id),
        (2, 2),
        "a second member starts a new generation, and the first rejoins after a heartbeat",
    );
    let only_leader_has_members = joined.members.is_empty() && rejoined.members.len() == 2;
    checks.that(only_leader_has_members, "only the leader receives the members");
    let (one, other) = (first.id.clone(), second.id.clone());
    let assigned = [(&one, "half"), (&other, "rest")];
    let (follower_synced, synced) = tokio::join!(second.sync(&[]), first.sync(&assigned));
    let assigned = (follower_synced?.assignment, synced?.assignment);
    checks.that(
        assigned.0 == "rest" && assigned.1 == "half",
        "each member receives its assignment from the leader",
    );
    first.generation = 1;
    checks.equal(
        first.heartbeat().await?,
        ILLEGAL_GENERATION,
        "the previous generation gets ILLEGAL_GENERATION",
    );
    first.generation = 2;
    Ok(())
}

async fn describe_and_list(checks: &mut Checks, member: &mut Member) -> Result<(), Failure> {
    let group = StrBytes::from_static_str("shared");
    for version in 0..=6 {
        let request = DescribeGroupsRequest::default()
            .with_groups(vec![group.clone().into(), group.clone().into()]);
        let response = member.client.call(version, &request).await?;
        let ok = matches!(&*response.groups, [shared]
            if &*shared.group_state == "Stable" && shared.members.len() == 2);
        checks.that(ok, format_args!("DescribeGroups {version} shows the group"));
    }
    let other = StrBytes::from_static_str("missing").into();
    let request = DescribeGroupsRequest::default().with_groups(vec![other]);
    for (version, error) in [(5, 0), (6, GROUP_ID_NOT_FOUND)] {
        let response = member.client.call(version, &request).await?;
        let ok = matches!(&*response.groups, [dead]
            if &*dead.group_state == "Dead" && dead.error_code == error);
        checks
            .that(ok, format_args!("DescribeGroups {version} of an unknown group: error {error}"));
    }
    for version in 0..=5 {
        let response = member.client.call(version, &ListGroupsRequest::default()).await?;
        let ok = response.groups.iter().any(|listed| listed.group_id.0 == group);
        checks.that(ok, format_args!("ListGroups {version} lists the group"));
    }
    let only_empty =
        ListGroupsRequest::default().with_states_filter(vec![StrBytes::from_static_str("Empty")]);
    let response = member.client.call(5, &only_empty).await?;
    let ok = response.groups.iter().all(|listed| listed.group_id.0 != group);
    checks.that(ok, "ListGroups with the state filter Empty omits the group");
    Ok(())
}

/// The group leader leaves, and the second member gets all partitions.
async fn leader_leaves(
    checks: &mut Checks,
    first: &mut Member,
    second: &mut Member,
) -> Result<(), Failure> {
    checks.equal(first.leave().await?, 0, "a member leaves");
    checks.equal(
        first.leave().await?,
        UNKNOWN_MEMBER_ID,
        "a second LeaveGroup gets UNKNOWN_MEMBER_ID",
    );
    checks.equal(
        second.heartbeat().await?,
        REBALANCE_IN_PROGRESS,
        "the other member gets REBALANCE_IN_PROGRESS",
    );
    let joined = second.join().await?;
    checks.equal(
        (joined.generation_id, joined.members.len()),
        (3, 1),
        "the other member becomes the leader",
    );
    let id = second.id.clone();
    let synced = second.sync(&[(&id, "everything")]).await?;
    checks.equal(&*synced.assignment, b"everything", "the new leader receives all partitions");
    checks.equal(second.leave().await?, 0, "the last member leaves");
    checks.equal(
        second.heartbeat().await?,
        UNKNOWN_MEMBER_ID,
        "a heartbeat after leaving gets UNKNOWN_MEMBER_ID",
    );
    Ok(())
}

/// A static member rejoins without its member id, and keeps its generation and assignment.
async fn static_members(checks: &mut Checks, test_broker: &TestBroker) -> Result<(), Failure> {
    let mut old_member = Member::connect(test_broker.address, "static").await?;
    old_member.group_instance_id = Some("one");
    old_member.join().await?;
    let id = old_member.id.clone();
    old_member.sync(&[(&id, "everything")]).await?;
    let mut new_member = Member::connect(test_broker.address, "static").await?;
    new_member.group_instance_id = Some("one");
    let joined = new_member.join().await?;
    let ok = joined.generation_id == old_member.generation && joined.skip_assignment;
    checks.that(ok, "a static member rejoins without a new generation");
    let synced = new_member.sync(&[]).await?;
    checks.equal(&*synced.assignment, b"everything", "the static member keeps its assignment");
    checks.equal(
        old_member.heartbeat().await?,
        FENCED_INSTANCE_ID,
        "its old member id gets FENCED_INSTANCE_ID",
    );
    checks.equal(new_member.leave().await?, 0, "the static member leaves");
    Ok(())
}
