//! `OffsetForLeaderEpoch`.

use kafka_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};

use super::{Context, Operation, Resource};
use crate::error_code::ErrorCode;
use crate::leader_epoch::OffsetAndEpoch;
use crate::wire::partition::{EpochQuery, authorized_epoch_response};

/// The response to `OffsetForLeaderEpoch`, which needs `CLUSTER_ACTION` on the cluster or `DESCRIBE`
/// on each topic. O(partitions).
///
/// `lookup` is called for each authorized partition. It finds the partition, and calls
/// [`offset_for_leader_epoch`](crate::partition::ReplicaManager::offset_for_leader_epoch).
pub fn offset_for_leader_epoch(
    request: &OffsetForLeaderEpochRequest,
    context: &Context<'_>,
    lookup: impl FnMut(EpochQuery<'_>) -> Result<Option<OffsetAndEpoch>, ErrorCode>,
) -> OffsetForLeaderEpochResponse {
    let is_broker = context.allows(Operation::ClusterAction, Resource::Cluster);
    let authorize = |topic: &str| {
        if is_broker {
            Ok(())
        } else {
            context.authorize(Operation::Describe, Resource::Topic(topic))
        }
    };
    authorized_epoch_response(request, authorize, lookup)
}
