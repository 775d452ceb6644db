//! The requests that brokers send to share coordinators. Kafka: `ShareCoordinatorService`.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::ToString as _;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::RangeInclusive;
use kafka_protocol::messages::{ApiKey, RequestKind};

use super::{Call, Context, Exchange, Operation, Reply, Resource, ShardCall};
use crate::broker::ShareShard;
use crate::coordinator::partition_of;
use crate::error_code::ErrorCode;
use crate::share_state::{
    SharePartitionKey, ShareStateOperation, ShareStateRequest, ShareStateResponse,
};
use crate::topic::TopicIdPartition;
use crate::wire::share_state::{parse_request, response};

/// The APIs of share groups, in all versions of Kafka 4.4.0. A host that serves them advertises
/// these in addition to [`APIS`](super::APIS), and supports `share.version` up to 2.
pub const SHARE_APIS: [(ApiKey, RangeInclusive<i16>); 12] = [
    (ApiKey::ShareGroupHeartbeat, 1..=1),
    (ApiKey::ShareGroupDescribe, 1..=1),
    (ApiKey::ShareFetch, 1..=2),
    (ApiKey::ShareAcknowledge, 1..=2),
    (ApiKey::InitializeShareGroupState, 0..=0),
    (ApiKey::ReadShareGroupState, 0..=0),
    (ApiKey::WriteShareGroupState, 0..=1),
    (ApiKey::DeleteShareGroupState, 0..=0),
    (ApiKey::ReadShareGroupStateSummary, 0..=1),
    (ApiKey::DescribeShareGroupOffsets, 0..=1),
    (ApiKey::AlterShareGroupOffsets, 0..=0),
    (ApiKey::DeleteShareGroupOffsets, 0..=0),
];

/// Splits a request into one call for each shard.
///
/// # Errors
/// Returns the request if it is of another API, or if the host has no share coordinators.
pub(super) fn exchange(
    request: RequestKind,
    context: &Context<'_>,
) -> Result<Exchange, Box<RequestKind>> {
    let Some(shard_count) = context.share_partitions else { return Err(Box::new(request)) };
    let (ShareStateRequest { operation, group_id, partitions }, has_empty_topic) =
        parse_request(request)?;
    if let Err(code) = context.authorize(Operation::ClusterAction, Resource::Cluster) {
        let denied = failed(partitions.iter().map(|(partition, _)| *partition), code);
        return Ok(Exchange::from_response(response(operation, &denied)));
    }
    // Kafka responds to these requests without any result or error.
    if group_id.is_empty() || has_empty_topic && operation != ShareStateOperation::Initialize {
        return Ok(Exchange::from_response(response(operation, &ShareStateResponse::default())));
    }
    let mut by_shard = BTreeMap::<_, Vec<_>>::new();
    for (partition, state) in partitions {
        let key = SharePartitionKey { group_id: Arc::clone(&group_id), partition };
        let shard = partition_of(&key.to_string(), shard_count);
        by_shard.entry(shard).or_default().push((partition, state));
    }
    let named: Vec<Vec<_>> =
        by_shard.values().map(|partitions| partitions.iter().map(|it| it.0).collect()).collect();
    let calls = by_shard.into_iter().map(|(shard, partitions)| {
        let request = ShareStateRequest { operation, group_id: Arc::clone(&group_id), partitions };
        Call::Share(ShardCall::deferred(shard, move |shard: &mut ShareShard, id, env| {
            shard.handle(id, &request, env);
        }))
    });
    Ok(Exchange::from_calls(calls, move |replies, _| {
        let results = replies.into_iter().zip(named).flat_map(|(reply, named)| {
            reply.into_value().unwrap_or_else(|code| failed(named, code)).partitions
        });
        let partitions = results.collect::<BTreeMap<_, _>>().into_iter().collect();
        response(operation, &ShareStateResponse { partitions })
    }))
}

fn failed(
    partitions: impl IntoIterator<Item = TopicIdPartition>,
    code: ErrorCode,
) -> ShareStateResponse {
    ShareStateResponse { partitions: partitions.into_iter().map(|it| (it, Err(code))).collect() }
}

impl From<ShareStateResponse> for Reply {
    fn from(response: ShareStateResponse) -> Self {
        Self::value(Ok(response))
    }
}
