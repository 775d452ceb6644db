//! `DescribeProducers`: the producers of partitions, on a leader or a follower.

use crate::access::Requester;
use crate::topics::Topics;
use kafka_coordination::wire::dispatch::describe_producers;
use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeProducersResponse, RequestHeader,
};

pub(super) fn handle(
    topics: &Topics,
    requester: Requester<'_>,
    header: &RequestHeader,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    describe_producers(request, &requester.context(topics, header), |name, index| {
        let log = topics.partition(name, index)?.log();
        Ok(log.state.producers().producers().map(|(id, entry)| (id, *entry)).collect())
    })
}
