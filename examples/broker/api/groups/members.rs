//! What the members of groups send, of both protocols.
//!
//! Requests are dropped before the coordinator answers: nothing of their bytes is held while a member waits for others.

use crate::broker::Broker;
use crate::groups::compiles;
use crate::storage::Priority;
use kafka_coordination::ErrorCode;
use kafka_coordination::group::GroupAnswer;
use kafka_coordination::wire::group::{
    GroupClient, consumer_heartbeat_response, error_response, heartbeat, heartbeat_response,
    join_group_response, leave_group_response, sync_group_response, with_consumer_heartbeat,
    with_join_group, with_leave_group, with_sync_group,
};
use kafka_protocol::messages::{JoinGroupRequest, RequestKind, ResponseKind};

/// The most bytes that a member may say about itself. The log would not take a group with more.
const MAX_METADATA: usize = 1 << 20;

fn is_too_large(request: &JoinGroupRequest) -> bool {
    let metadata = request.protocols.iter().map(|protocol| protocol.metadata.len());
    metadata.sum::<usize>() > MAX_METADATA
}

pub(super) async fn answer(
    broker: &Broker,
    client: GroupClient<'_>,
    version: i16,
    request: RequestKind,
) -> Option<ResponseKind> {
    let groups = &broker.groups;
    Some(match request {
        RequestKind::JoinGroup(request) if is_too_large(&request) => {
            let request = RequestKind::JoinGroup(request);
            error_response(&request, version, ErrorCode::UnknownServerError)?
        }
        RequestKind::JoinGroup(request) => {
            let answer = with_join_group(&request, version, client, |join| {
                groups.ask(broker, |groups, id, env| groups.join(id, join, env))
            });
            drop(request);
            let GroupAnswer::Join(answer) = answer.await.ok()? else { return None };
            join_group_response(answer, version).into()
        }
        RequestKind::SyncGroup(request) => {
            let asked = with_sync_group(&request, version, |sync| {
                groups.ask(broker, |groups, id, env| groups.sync(id, sync, env))
            });
            drop(request);
            let result = match asked {
                Ok(answer) => match answer.await.ok()? {
                    GroupAnswer::Sync(result) => result,
                    _ => return None,
                },
                Err(error) => Err(error),
            };
            sync_group_response(result).into()
        }
        RequestKind::Heartbeat(request) => {
            let answer = groups.ask(broker, |groups, id, env| {
                groups.heartbeat(id, &heartbeat(&request), env);
            });
            let GroupAnswer::Heartbeat(result) = answer.await.ok()? else { return None };
            heartbeat_response(result).into()
        }
        RequestKind::LeaveGroup(request) => {
            let answer = with_leave_group(&request, version, |leave| {
                groups.ask_as(broker, Priority::Release, |groups, id, env| {
                    groups.leave(id, leave, env);
                })
            });
            let GroupAnswer::Leave(result) = answer.await.ok()? else { return None };
            leave_group_response(result, version).into()
        }
        RequestKind::ConsumerGroupHeartbeat(request) => {
            let leaves = request.member_epoch < 0;
            let priority = if leaves { Priority::Release } else { Priority::Normal };
            let answer =
                with_consumer_heartbeat(&request, version, client, compiles, |heartbeat| {
                    groups.ask_as(broker, priority, |groups, id, env| {
                        groups.consumer_heartbeat(id, heartbeat, env);
                    })
                });
            let GroupAnswer::ConsumerHeartbeat(result) = answer.await.ok()? else { return None };
            consumer_heartbeat_response(&request.member_id, result).into()
        }
        _ => return None,
    })
}
