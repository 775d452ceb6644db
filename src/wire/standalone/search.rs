//! `ListOffsets`, with its lookups by time.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use kafka_protocol::messages::ListOffsetsResponse;

use super::Broker;
use super::codec::MeteredCodec;
use super::connection::Connection;
use super::format::{Damage, Object};
use super::index::{StoredBatch, UNKNOWN_TIME};
use super::logs::Partition;
use super::reads::{MAX_SPANS, Reader, Reads};
use crate::broker::{LogError, RecordCodec as _, RecordSummary};
use crate::codec::{Compression, RecordBatch};
use crate::error_code::ErrorCode;
use crate::leader_epoch::OffsetAndEpoch;
use crate::time::Timestamp;
use crate::wire::dispatch::{Call, CallId, Exchange, ListOffsetsCall, RecordSearch};

type Found = (Timestamp, OffsetAndEpoch);

#[derive(Debug)]
pub(super) struct Searches {
    pub(super) exchange: Exchange<ListOffsetsResponse>,
    /// The calls that have no reply. Only the first ones are read for.
    calls: VecDeque<(CallId, ListOffsetsCall)>,
    pub(super) reads: Option<Reads>,
}

impl Searches {
    pub(super) fn new(mut exchange: Exchange<ListOffsetsResponse>) -> Box<Self> {
        let calls =
            core::iter::from_fn(|| exchange.next_call()).filter_map(|(id, call)| match call {
                Call::ListOffsets(call) => Some((id, call)),
                _ => None,
            });
        let calls = calls.collect();
        Box::new(Self { exchange, calls, reads: None })
    }
}

enum Progress {
    Done(Option<Found>),
    Needs(StoredBatch),
}

impl Broker {
    /// Returns whether each call has its reply.
    pub(super) fn continue_searches(
        &mut self,
        connection: &mut Connection,
        searches: &mut Searches,
    ) -> bool {
        if searches.reads.as_ref().is_some_and(|it| !it.is_finished()) {
            return false;
        }
        let reads = searches.reads.take();
        // A search of batches with unknown times reads ahead, since it may need each of them.
        let read_ahead = MAX_SPANS / searches.calls.len().clamp(1, MAX_SPANS);
        let mut waiting = Vec::new();
        let mut batches = Vec::new();
        while waiting.len() < MAX_SPANS
            && !self.codec.is_exhausted()
            && let Some((id, call)) = searches.calls.pop_front()
        {
            let unreadable = |it| self.limits.unreadable(it, self.now);
            let partition = self.logs.topics.get(call.topic_id(), call.partition().partition);
            match partition.and_then(|it| {
                Ok((search(it, call.search(), reads.as_ref(), &mut self.codec, unreadable)?, it))
            }) {
                Ok((Progress::Done(found), it)) => {
                    searches.exchange.complete(id, call.finish(&it.log, found));
                }
                Ok((Progress::Needs(batch), it)) => {
                    let later = it.index.batches_from(batch.end_offset()).take(read_ahead - 1);
                    batches.push(batch);
                    batches.extend(later.take_while(|it| it.max_timestamp == UNKNOWN_TIME));
                    waiting.push((id, call));
                }
                Err(code) => searches.exchange.complete(id, code.into()),
            }
        }
        for call in waiting.into_iter().rev() {
            searches.calls.push_front(call);
        }
        if self.codec.is_exhausted() && !searches.calls.is_empty() {
            searches.reads = reads;
            self.connections.wait_for_turn(connection);
            return false;
        }
        self.release_reads(connection);
        if !batches.is_empty() && self.await_response_memory(connection) {
            searches.reads = Some(self.start_reads(Reader::Connection(connection.id), &batches));
        }
        searches.calls.is_empty()
    }
}

/// Searches the batches that were read, and notes their times in the index.
fn search(
    partition: &mut Partition,
    search: Option<RecordSearch>,
    reads: Option<&Reads>,
    codec: &mut MeteredCodec,
    mut unreadable: impl FnMut((Object, Damage)) -> ErrorCode,
) -> Result<Progress, ErrorCode> {
    let Some(search) = search else { return Ok(Progress::Done(None)) };
    // An unlisted batch fails without a read, so nothing would wake a request that waits for it.
    let no_reads = Reads::default();
    let reads = reads.unwrap_or(&no_reads);
    while let Some(stored) = partition.index.candidate(search) {
        let Some(read) = reads.bytes(&stored, &mut unreadable) else {
            return Ok(Progress::Needs(stored));
        };
        let batch = RecordBatch::read(read?).map_err(|it| it.code())?;
        let (first_match, latest) = scan(&batch, search, partition.log.start_offset(), codec)?;
        // The time may have been unknown, or that of a deleted record.
        let time = latest.map_or(Timestamp::from_millis(-1), |(time, _)| time);
        partition.index.set_time(&stored, time);
        if partition.index.candidate(search).is_some_and(|it| it.base_offset == stored.base_offset)
        {
            let is_max = search == RecordSearch::MaxTimestamp;
            return Ok(Progress::Done(if is_max { latest } else { first_match }));
        }
    }
    Ok(Progress::Done(None))
}

/// Of the records from `start_offset` on, the first that matches a search by time, and the first with the
/// largest timestamp.
fn scan(
    batch: &RecordBatch<'_>,
    search: RecordSearch,
    start_offset: i64,
    codec: &mut MeteredCodec,
) -> Result<(Option<Found>, Option<Found>), LogError> {
    let header = batch.header();
    let mut first_match = None;
    let mut latest = None::<Found>;
    let mut visit = |RecordSummary { offset_delta, timestamp, .. }| {
        let offset = header.base_offset.saturating_add(offset_delta.into());
        let found = (timestamp, OffsetAndEpoch::new(offset, header.partition_leader_epoch));
        if offset >= start_offset {
            if matches!(search, RecordSearch::AtOrAfter(time) if timestamp >= time) {
                first_match.get_or_insert(found);
            }
            if latest.is_none_or(|(time, _)| timestamp > time) {
                latest = Some(found);
            }
        }
        Ok(())
    };
    if header.compression == Compression::None {
        batch.records()?.try_for_each(|record| visit(record?.into()))?;
    } else {
        codec.scan(batch, &mut visit)?;
    }
    Ok((first_match, latest))
}
