//! `ListOffsets` and `OffsetForLeaderEpoch`: offsets by timestamp and by leader epoch, and the
//! earliest and latest offsets.

use super::coordinators::context;
use crate::net::server::ConnectionState;
use crate::topics::Topics;
use kafka_coordination::ErrorCode;
use kafka_coordination::Timestamp;
use kafka_coordination::wire::dispatch::{Call, Exchange, ListOffsetsCall, RecordSearch, Reply};
use kafka_coordination::wire::partition::offset_for_leader_epoch_response;
use kafka_protocol::messages::{
    ListOffsetsRequest, ListOffsetsResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse, RequestHeader,
};

pub(super) fn handle(
    topics: &Topics,
    peer: &ConnectionState,
    header: &RequestHeader,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let context = context(topics, peer, header);
    let mut exchange = Exchange::list_offsets(request, &context);
    while let Some((id, Call::ListOffsets(call))) = exchange.next_call() {
        exchange.complete(id, find_offset(topics, call).unwrap_or_else(Reply::from));
    }
    exchange.into_response(&context)
}

fn find_offset(topics: &Topics, call: ListOffsetsCall) -> Result<Reply, ErrorCode> {
    let partition = topics.partition(&call.partition().topic, call.partition().partition)?;
    let search = call.search().map(|search| match search {
        RecordSearch::AtOrAfter(time) => partition.log().find_timestamp(time.as_millis()),
        RecordSearch::MaxTimestamp => partition.log().find_max_timestamp(),
    });
    let found = search.and_then(|search| search.run());
    Ok(partition.list_offsets(call, found.map(|(time, at)| (Timestamp::from_millis(time), at))))
}

pub(super) fn for_leader_epoch(
    topics: &Topics,
    request: &OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    offset_for_leader_epoch_response(request, |query| {
        let partition = topics.partition(query.topic, query.partition)?;
        partition.offset_for_leader_epoch(query.current_leader_epoch, query.leader_epoch)
    })
}
