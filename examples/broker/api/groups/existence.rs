//! What administrators ask: which groups there are, what they are like, and that they go.

use crate::api::acls::{GROUP_OPERATIONS, authorized};
use crate::broker::Broker;
use kafka_coordination::group::GroupAnswer;
use kafka_coordination::wire::group::{
    deleted_groups, described_consumer_group, described_group, listed_group, named_groups,
    with_group_filter,
};
use kafka_protocol::messages::{
    ConsumerGroupDescribeResponse, DeleteGroupsResponse, DescribeGroupsResponse,
    ListGroupsResponse, RequestKind, ResponseKind,
};

pub(super) async fn answer(
    broker: &Broker,
    version: i16,
    request: RequestKind,
) -> Option<ResponseKind> {
    let groups = &broker.groups;
    Some(match request {
        RequestKind::DescribeGroups(request) => {
            let mut described: Vec<_> = groups.look(|groups, _| {
                let named = named_groups(&request.groups).into_iter();
                named.map(|id| described_group(id, groups.describe(id), version)).collect()
            });
            let operations = authorized(GROUP_OPERATIONS, request.include_authorized_operations);
            for group in described.iter_mut().filter(|group| group.error_code == 0) {
                group.authorized_operations = operations;
            }
            DescribeGroupsResponse::default().with_groups(described).into()
        }
        RequestKind::ConsumerGroupDescribe(request) => {
            let mut described: Vec<_> = groups.look(|groups, topics| {
                let (named, image) = (named_groups(&request.group_ids).into_iter(), topics.image());
                let describe = |id| groups.describe_consumer_group(id, image);
                named.map(|id| described_consumer_group(id, describe(id), image)).collect()
            });
            let operations = authorized(GROUP_OPERATIONS, request.include_authorized_operations);
            for group in described.iter_mut().filter(|group| group.error_code == 0) {
                group.authorized_operations = operations;
            }
            ConsumerGroupDescribeResponse::default().with_groups(described).into()
        }
        RequestKind::ListGroups(request) => {
            let response = ListGroupsResponse::default();
            with_group_filter(&request, |filter| {
                groups.look(|groups, _| match groups.list(filter) {
                    Ok(groups) => response.with_groups(groups.map(listed_group).collect()),
                    Err(error) => response.with_error_code(error.code()),
                })
            })
            .into()
        }
        RequestKind::DeleteGroups(request) => {
            let answer = groups.ask(broker, |groups, id, env| {
                groups.delete_groups(id, &named_groups(&request.groups_names), env);
            });
            let GroupAnswer::Delete(results) = answer.await.ok()? else { return None };
            DeleteGroupsResponse::default().with_results(deleted_groups(results).collect()).into()
        }
        _ => return None,
    })
}
