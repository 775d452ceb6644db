//! The current leaders in a `Produce` response (KIP-951).

use alloc::collections::BTreeSet;
use kafka_protocol::messages::ProduceResponse;
use kafka_protocol::messages::produce_response::{LeaderIdAndEpoch, NodeEndpoint};

use super::FIRST_VERSION_WITH_TOPIC_IDS;
use crate::error_code::ErrorCode;
use crate::metadata::TopicView;
use crate::wire::dispatch::Context;
use crate::wire::str_bytes;

/// Adds the current leader to each partition that this broker does not lead.
pub(super) fn add_current_leaders(
    response: &mut ProduceResponse,
    version: i16,
    context: &Context<'_>,
) {
    let mut leaders = BTreeSet::new();
    for topic in &mut response.responses {
        let topic_id = if version >= FIRST_VERSION_WITH_TOPIC_IDS {
            Some(topic.topic_id.into())
        } else {
            context.image.topic_by_name(&topic.name).map(TopicView::id)
        };
        for partition in &mut topic.partition_responses {
            if partition.error_code == ErrorCode::NotLeaderOrFollower.code()
                && let Some(topic_id) = topic_id
                && let Some((id, epoch)) = context.current_leader(topic_id, partition.index)
            {
                partition.current_leader =
                    LeaderIdAndEpoch::default().with_leader_id(id.into()).with_leader_epoch(epoch);
                leaders.insert(id);
            }
        }
    }
    response.node_endpoints.extend(leaders.into_iter().filter_map(|id| {
        let (host, port, rack) = context.endpoint(id)?;
        let endpoint = NodeEndpoint::default().with_node_id(id.into()).with_host(str_bytes(host));
        Some(endpoint.with_port(port.into()).with_rack(rack.map(str_bytes)))
    }));
}
