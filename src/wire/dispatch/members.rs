//! The requests of group members, for the classic and the consumer protocol.
//!
//! Each call to a coordinator shard owns its decoded request and drops it once started, so the
//! request's buffer is freed while a member awaits the rebalance.

use alloc::format;
use alloc::string::String;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest,
    SyncGroupRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::call::ReplyKind;
use super::{Context, Exchange, GroupCall};
use crate::error_code::ErrorCode;
use crate::group::{ClassicGroupError, ConsumerGroupError, GroupResponse};
use crate::java_address::JavaAddress;
use crate::wire::group::{
    self, GroupClient, consumer_heartbeat_response, heartbeat_response, join_error_response,
    join_group_response, leave_group_response, not_found_message, sync_group_response,
    with_consumer_heartbeat, with_join_group, with_leave_group, with_sync_group,
};
use crate::wire::pattern::Pattern;

/// The owned form of a [`GroupClient`].
pub(super) struct OwnedClient {
    id: StrBytes,
    host: String,
}

impl OwnedClient {
    pub(super) fn new(context: &Context<'_>) -> Self {
        // Java's `InetAddress` format, which Kafka's tools show.
        let host = format!("/{}", JavaAddress(context.client_address));
        Self { id: context.header.client_id.clone().unwrap_or_default(), host }
    }

    pub(super) fn as_group_client(&self) -> GroupClient<'_> {
        GroupClient { id: &self.id, host: &self.host }
    }
}

fn coordinator_error<T>(reply: ReplyKind) -> Result<T, ClassicGroupError> {
    Err(ClassicGroupError::Coordinator { code: reply.into_error_code() })
}

pub(super) fn join_group(request: JoinGroupRequest, context: &Context<'_>) -> Exchange {
    let (version, client) = (context.version(), OwnedClient::new(context));
    let partition = context.group_partition(&request.group_id);
    let call = GroupCall::deferred(partition, move |shard, id, env| {
        with_join_group(&request, version, client.as_group_client(), |join| {
            shard.join_with_reason(id, join, request.reason.as_deref(), env);
        });
    });
    Exchange::from_call(call, move |reply| match reply.0 {
        ReplyKind::Group(GroupResponse::JoinGroup(joined)) => join_group_response(joined, version),
        other => join_error_response(other.into_error_code(), version),
    })
}

pub(super) fn sync_group(request: SyncGroupRequest, context: &Context<'_>) -> Exchange {
    let version = context.version();
    let partition = context.group_partition(&request.group_id);
    let call = GroupCall::without_log(partition, move |shard, id, env| {
        let started =
            with_sync_group(&request, version, |it| shard.coordinator().sync(id, it, env));
        started.err().map(|error| GroupResponse::SyncGroup(Err(error)).into())
    });
    Exchange::from_call(call, |reply| {
        sync_group_response(match reply.0 {
            ReplyKind::Group(GroupResponse::SyncGroup(result)) => result,
            other => coordinator_error(other),
        })
    })
}

pub(super) fn heartbeat(request: HeartbeatRequest, context: &Context<'_>) -> Exchange {
    let partition = context.group_partition(&request.group_id);
    let call = GroupCall::deferred(partition, move |shard, id, env| {
        shard.coordinator().heartbeat(id, &group::heartbeat(&request), env);
    });
    Exchange::from_call(call, |reply| {
        heartbeat_response(match reply.0 {
            ReplyKind::Group(GroupResponse::Heartbeat(result)) => result,
            // As in Kafka, members must not rediscover the coordinator while it is loading.
            ReplyKind::Code(ErrorCode::CoordinatorLoadInProgress) => Ok(()),
            other => coordinator_error(other),
        })
    })
}

pub(super) fn leave_group(request: LeaveGroupRequest, context: &Context<'_>) -> Exchange {
    let version = context.version();
    let partition = context.group_partition(&request.group_id);
    let call = GroupCall::deferred(partition, move |shard, id, env| {
        // A client gives the same reason for all members that it removes.
        let reason = request.members.first().and_then(|member| member.reason.as_deref());
        with_leave_group(&request, version, |leave| {
            shard.coordinator().leave_with_reason(id, leave, reason, env);
        });
    });
    Exchange::from_call(call, move |reply| {
        let result = match reply.0 {
            ReplyKind::Group(GroupResponse::LeaveGroup(result)) => result,
            other => coordinator_error(other),
        };
        leave_group_response(result, version)
    })
}

pub(super) fn consumer_heartbeat(
    request: ConsumerGroupHeartbeatRequest,
    context: &Context<'_>,
) -> Exchange {
    let (version, client) = (context.version(), OwnedClient::new(context));
    let partition = context.group_partition(&request.group_id);
    let member_id = request.member_id.clone();
    // A join creates a missing group, so it finds none only if the id is taken.
    let joined_group = (request.member_epoch == 0).then(|| request.group_id.clone());
    let regex = request.subscribed_topic_regex.as_deref().filter(|regex| !regex.is_empty());
    let is_valid = regex.is_none_or(|it| context.resolves_regexes && Pattern::new(it).is_some());
    let call = GroupCall::deferred(partition, move |shard, id, env| {
        let is_valid_regex = |_: &str| is_valid;
        with_consumer_heartbeat(
            &request,
            version,
            client.as_group_client(),
            is_valid_regex,
            |heartbeat| {
                shard.coordinator().consumer_heartbeat(id, heartbeat, env);
            },
        );
    });
    Exchange::from_call(call, move |reply| {
        let result = match reply.0 {
            ReplyKind::Group(GroupResponse::ConsumerGroupHeartbeat(result)) => result,
            other => Err(ConsumerGroupError::Unavailable { code: other.into_error_code() }),
        };
        let other_type =
            joined_group.filter(|_| matches!(result, Err(ConsumerGroupError::NoGroup)));
        let response = consumer_heartbeat_response(&member_id, result);
        match other_type {
            Some(id) => response.with_error_message(Some(not_found_message(&id, true, "consumer"))),
            None => response,
        }
    })
}
