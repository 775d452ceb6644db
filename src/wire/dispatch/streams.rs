//! The requests of streams groups.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::call::ReplyKind;
use super::members::OwnedClient;
use super::{Context, Exchange, GroupCall, Operation, Reply, Resource};
use crate::error_code::ErrorCode;
use crate::group::streams::{StatusCode, StreamsGroupError, StreamsHeartbeatResponse};
use crate::group::{GroupResponse, SharedList};
use crate::group_record::StreamsTopology;
use crate::topic::{is_internal, is_valid_name};
use crate::wire::streams::{
    DescribeRequest, DescribedGroup, DescriptionUpdateRequest, HeartbeatRequest, StreamsRequest,
    StreamsResponse,
};

impl Exchange<StreamsResponse> {
    /// Authorizes a request of [streams groups](crate::wire::streams), and splits it into calls. All
    /// its calls are [`Call::Group`](super::Call::Group).
    pub fn streams(request: StreamsRequest, context: &Context<'_>) -> Self {
        if let Err(code) = authorize(&request, context) {
            return Self::from_response(request.error_response(code));
        }
        let exchange = match request {
            StreamsRequest::Heartbeat(request) => heartbeat(*request, context),
            StreamsRequest::Describe(request) => describe(&request, context),
            StreamsRequest::TopologyDescriptionUpdate(request) => {
                update_description(request, context)
            }
        };
        exchange.of_request(context)
    }
}

fn authorize(request: &StreamsRequest, context: &Context<'_>) -> Result<(), ErrorCode> {
    let read = |group_id| context.authorize(Operation::Read, Resource::Group(group_id));
    match request {
        StreamsRequest::Heartbeat(request) => {
            read(&request.group_id)?;
            // Invalid topic names never reach the authorizer: the coordinator rejects the topology.
            let topics: BTreeSet<_> =
                request.topology.iter().flat_map(StreamsTopology::topics).collect();
            if topics.iter().any(|topic| is_internal(topic) || !is_valid_name(topic)) {
                return Ok(());
            }
            let describe = |topic| context.authorize(Operation::Describe, Resource::Topic(topic));
            topics.into_iter().try_for_each(describe)
        }
        StreamsRequest::Describe(_) => Ok(()),
        StreamsRequest::TopologyDescriptionUpdate(request) => read(&request.group_id),
    }
}

fn heartbeat(request: HeartbeatRequest, context: &Context<'_>) -> Exchange<StreamsResponse> {
    let (version, client) = (context.version(), OwnedClient::new(context));
    let member_id = request.member_id.clone();
    // A join creates a missing group, so it finds none only if the id is taken.
    let joined_group = (request.member_epoch == 0).then(|| request.group_id.clone());
    let partition = context.group_partition(&request.group_id);
    let call = GroupCall::deferred(partition, move |shard, request_id, env| {
        request.with_heartbeat(version, client.as_group_client(), |it| {
            shard.streams_heartbeat(request_id, it, env);
        });
    });
    Exchange::from_calls([call], |mut replies, context| {
        let mut result = match replies.pop().unwrap_or_else(Reply::missing).0 {
            ReplyKind::Group(GroupResponse::StreamsGroupHeartbeat(result)) => result,
            other => Err(StreamsGroupError::Unavailable { code: other.into_error_code() }),
        };
        match (&mut result, joined_group) {
            (Ok(response), _) => authorize_topic_creation(response, context),
            (Err(error @ StreamsGroupError::GroupNotFound), Some(group_id)) => {
                *error = StreamsGroupError::NotStreamsGroup { group_id };
            }
            (Err(_), _) => {}
        }
        StreamsResponse::Heartbeat { member_id, result }
    })
}

/// Clears the internal topics to create, unless the client is authorized to create all of them.
fn authorize_topic_creation(response: &mut StreamsHeartbeatResponse, context: &Context<'_>) {
    if response.topics_to_create.is_empty() || context.allows(Operation::Create, Resource::Cluster)
    {
        return;
    }
    let topics = response.topics_to_create.iter().map(|topic| topic.name.as_str());
    let denied: Vec<&str> =
        topics.filter(|topic| !context.allows(Operation::Create, Resource::Topic(topic))).collect();
    if denied.is_empty() {
        return;
    }
    let reason = format!("; Unauthorized to CREATE on topics {}.", denied.join(", "));
    for status in &mut response.status {
        if status.code == StatusCode::MissingInternalTopics {
            status.detail.push_str(&reason);
        }
    }
    response.topics_to_create = SharedList::default();
}

/// Each group gets its own call, since describing a group may wait for the topology description
/// plugin. As in Kafka, the groups that are rejected here come first in the response.
fn describe(request: &DescribeRequest, context: &Context<'_>) -> Exchange<StreamsResponse> {
    let include_operations = request.include_authorized_operations;
    let include_description = request.include_topology_description;
    let (mut groups, mut empty_id, mut accepted_ids) = (Vec::new(), None, Vec::new());
    let mut seen = BTreeSet::new();
    for group_id in request.group_ids.iter().filter(|&id| seen.insert(id.as_str())).cloned() {
        match context.authorize(Operation::Describe, Resource::Group(&group_id)) {
            Err(code) => groups.push(DescribedGroup::failed(group_id, code)),
            Ok(()) if group_id.is_empty() => empty_id = Some(group_id),
            Ok(()) => accepted_ids.push(group_id),
        }
    }
    groups.extend(empty_id.map(|id| DescribedGroup::failed(id, ErrorCode::InvalidGroupId)));
    let calls = accepted_ids.iter().cloned().map(|group_id: String| {
        GroupCall::new(context.group_partition(&group_id), move |shard, _, request_id, _| {
            if shard.coordinator().is_other_than_streams_group(&group_id) {
                let error = StreamsGroupError::NotStreamsGroup { group_id };
                return Some(GroupResponse::StreamsGroupDescribe(Err(error)).into());
            }
            shard.describe_streams_group(request_id, &group_id, include_description);
            None
        })
    });
    Exchange::from_calls(calls.collect::<Vec<_>>(), move |replies, context| {
        groups.extend(accepted_ids.into_iter().zip(replies).map(|(group_id, reply)| {
            let mut group = described_group(group_id, reply, context);
            if include_operations && group.result.is_ok() {
                group.authorized_operations =
                    Some(context.authorized_group_operations(&group.group_id));
            }
            group
        }));
        StreamsResponse::Describe(groups)
    })
}

fn described_group(group_id: String, reply: Reply, context: &Context<'_>) -> DescribedGroup {
    let describe = |topic: &str| context.authorize(Operation::Describe, Resource::Topic(topic));
    match reply.0 {
        ReplyKind::Group(GroupResponse::StreamsGroupDescribe(Ok(group)))
            if group.topology.topics().try_for_each(describe).is_err() =>
        {
            DescribedGroup::failed(group_id, ErrorCode::TopicAuthorizationFailed)
        }
        ReplyKind::Group(GroupResponse::StreamsGroupDescribe(result)) => {
            DescribedGroup::new(group_id, result)
        }
        other => DescribedGroup::failed(group_id, other.into_error_code()),
    }
}

fn update_description(
    request: DescriptionUpdateRequest,
    context: &Context<'_>,
) -> Exchange<StreamsResponse> {
    let DescriptionUpdateRequest { group_id, member_id, topology_epoch, description } = request;
    let partition = context.group_partition(&group_id);
    let call = GroupCall::deferred(partition, move |shard, request_id, env| {
        shard.push_topology_description(
            request_id,
            &group_id,
            &member_id,
            topology_epoch,
            description,
            env,
        );
    });
    Exchange::from_call(call, |reply| {
        let (code, message) = match reply.0 {
            ReplyKind::Group(GroupResponse::StreamsGroupTopologyDescriptionUpdate {
                code,
                message,
            }) => (code, message),
            other => (other.into_error_code(), None),
        };
        StreamsResponse::TopologyDescriptionUpdate { code, message }
    })
}
