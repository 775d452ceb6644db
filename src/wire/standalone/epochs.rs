//! `OffsetForLeaderEpoch`. Each load raises the leader epoch, after which consumers validate their
//! positions (KIP-320).

use core::ops::RangeInclusive;
use kafka_protocol::messages::{
    ApiKey, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, RequestHeader,
};

use super::Broker;
use super::client::Client;
use super::logs::Logs;
use crate::error_code::ErrorCode;
use crate::leader_epoch::OffsetAndEpoch;
use crate::wire::dispatch::check_leader_epoch;
use crate::wire::dispatch::epochs::{EpochQuery, offset_for_leader_epoch};

pub(super) const OFFSET_FOR_LEADER_EPOCH: (ApiKey, RangeInclusive<i16>) =
    (ApiKey::OffsetForLeaderEpoch, 2..=4);

impl Broker {
    pub(super) fn offset_for_leader_epoch(
        &self,
        client: &Client,
        header: &RequestHeader,
        request: &OffsetForLeaderEpochRequest,
    ) -> OffsetForLeaderEpochResponse {
        self.with_context(client, header, |context| {
            offset_for_leader_epoch(request, context, |query| end_of_epoch(&self.logs, query))
        })
    }
}

/// Deviation: each epoch ends at the high watermark, and in Kafka where the next begins. No committed batch
/// is ever truncated here, so a position in this topic is valid, whichever epoch a client has committed with
/// it. The cost is that a position in a deleted topic of the same name is recognized only by an epoch from
/// before the new topic, and only until the next load. Otherwise its consumer skips records.
fn end_of_epoch(logs: &Logs, query: EpochQuery<'_>) -> Result<Option<OffsetAndEpoch>, ErrorCode> {
    let partition = logs.partition(query.topic, query.partition);
    let log = &partition.ok_or(ErrorCode::UnknownTopicOrPartition)?.log;
    let own_epoch = log.leader_epoch().ok_or(ErrorCode::NotLeaderOrFollower)?;
    check_leader_epoch(query.current_leader_epoch, own_epoch)?;
    let is_new = logs.topic(query.topic).is_some_and(|it| it.epoch == own_epoch);
    // The position is from a deleted topic, so its consumer has read nothing of this one. Some clients
    // commit the epoch 0 with any offset.
    let end_offset = if is_new && (1..own_epoch).contains(&query.leader_epoch) {
        log.start_offset()
    } else {
        // A batch that is only queued may never be stored, so the log ends at its high watermark.
        log.high_watermark()
    };
    let end = OffsetAndEpoch::new(end_offset, query.leader_epoch);
    Ok((0..=own_epoch).contains(&query.leader_epoch).then_some(end))
}
