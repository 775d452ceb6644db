//! `OffsetForLeaderEpoch`.

#![cfg_attr(not(feature = "cluster"), allow(unreachable_pub, reason = "public with that feature"))]

use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};

use super::{Context, Operation, Resource};
use crate::error_code::ErrorCode;
use crate::leader_epoch::OffsetAndEpoch;

/// One partition of an `OffsetForLeaderEpoch` request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EpochQuery<'a> {
    /// The topic name.
    pub topic: &'a str,
    /// The partition index.
    pub partition: i32,
    /// The leader epoch in the client's metadata.
    pub current_leader_epoch: Option<i32>,
    /// The epoch whose end offset is requested.
    pub leader_epoch: i32,
}

/// The response to `OffsetForLeaderEpoch`, which needs `CLUSTER_ACTION` on the cluster or `DESCRIBE`
/// on each topic. O(partitions).
///
/// `lookup` is called for each authorized partition. It finds the partition, and calls
/// [`offset_for_leader_epoch`](crate::partition::ReplicaManager::offset_for_leader_epoch).
pub fn offset_for_leader_epoch(
    request: &OffsetForLeaderEpochRequest,
    context: &Context<'_>,
    mut lookup: impl FnMut(EpochQuery<'_>) -> Result<Option<OffsetAndEpoch>, ErrorCode>,
) -> OffsetForLeaderEpochResponse {
    let is_broker = context.allows(Operation::ClusterAction, Resource::Cluster);
    let authorize = |topic: &str| {
        if is_broker {
            Ok(())
        } else {
            context.authorize(Operation::Describe, Resource::Topic(topic))
        }
    };
    let topics = request.topics.iter().map(|topic| {
        let authorization = authorize(&topic.topic);
        let partitions = topic.partitions.iter().map(|data| {
            let query = EpochQuery {
                topic: &topic.topic,
                partition: data.partition,
                current_leader_epoch: Some(data.current_leader_epoch).filter(|epoch| *epoch != -1),
                leader_epoch: data.leader_epoch,
            };
            let result = authorization.and_then(|()| lookup(query));
            let end = result.ok().flatten().unwrap_or(OffsetAndEpoch::new(-1, -1));
            EpochEndOffset::default()
                .with_error_code(result.err().unwrap_or(ErrorCode::None).code())
                .with_partition(data.partition)
                .with_leader_epoch(end.epoch)
                .with_end_offset(end.offset)
        });
        OffsetForLeaderTopicResult::default()
            .with_topic(topic.topic.clone())
            .with_partitions(partitions.collect())
    });
    OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
}
