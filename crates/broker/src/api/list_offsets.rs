//! `ListOffsets` and `OffsetForLeaderEpoch`: offsets by timestamp and by leader epoch, and the
//! earliest and latest offsets.

use crate::access::Requester;
use crate::topics::Topics;
use kafka_coordination::wire::dispatch::{
    Call, Exchange, ListOffsetsCall, RecordSearch, Reply, offset_for_leader_epoch,
};
use kafka_coordination::{ErrorCode, OffsetAndEpoch};
use kafka_protocol::messages::{
    ListOffsetsRequest, ListOffsetsResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse, RequestHeader,
};

pub(super) fn handle(
    topics: &Topics,
    requester: Requester<'_>,
    header: &RequestHeader,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let context = requester.context(topics, header);
    let mut exchange = Exchange::list_offsets(request, &context);
    while let Some((id, Call::ListOffsets(call))) = exchange.next_call() {
        exchange.complete(id, find_offset(topics, call).unwrap_or_else(Reply::from));
    }
    exchange.into_response(&context)
}

pub(crate) fn find_offset(topics: &Topics, call: ListOffsetsCall) -> Result<Reply, ErrorCode> {
    let partition = topics.partition(&call.partition().topic, call.partition().partition)?;
    let found = match call.search() {
        Some(RecordSearch::AtOrAfter(timestamp)) => partition.find_timestamp(Some(timestamp))?,
        Some(RecordSearch::MaxTimestamp) => partition.find_timestamp(None)?,
        None => None,
    };
    let found = found.map(|it| (it.timestamp, OffsetAndEpoch::new(it.offset, it.leader_epoch)));
    Ok(partition.list_offsets(call, found))
}

pub(super) fn for_leader_epoch(
    topics: &Topics,
    requester: Requester<'_>,
    header: &RequestHeader,
    request: &OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    offset_for_leader_epoch(request, &requester.context(topics, header), |query| {
        let partition = topics.partition(query.topic, query.partition)?;
        partition.offset_for_leader_epoch(query.current_leader_epoch, query.leader_epoch)
    })
}
