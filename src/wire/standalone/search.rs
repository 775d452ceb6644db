//! `ListOffsets`, with its lookups by time.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use kafka_protocol::messages::ListOffsetsResponse;

use super::Broker;
use super::backoff::Backoff;
use super::codec::MeteredCodec;
use super::connection::Connection;
use super::index::{StoredBatch, UNKNOWN_TIME};
use super::logs::Partition;
use super::reads::{MAX_SPANS, Reader, Reads};
use crate::broker::{LogError, RecordCodec as _, RecordSummary};
use crate::codec::{Compression, RecordBatch};
use crate::error_code::ErrorCode;
use crate::leader_epoch::OffsetAndEpoch;
use crate::time::{Monotonic, Timestamp};
use crate::topic::TopicIdPartition;
use crate::wire::dispatch::{Call, CallId, Exchange, ListOffsetsCall, RecordSearch};

type Found = (Timestamp, OffsetAndEpoch);

#[derive(Debug)]
pub(super) struct Searches {
    pub(super) exchange: Exchange<ListOffsetsResponse>,
    /// The calls that have no reply. Only the first ones are read for.
    calls: VecDeque<(CallId, ListOffsetsCall)>,
    pub(super) reads: Option<Reads>,
    /// When the last reads began.
    read_start: Monotonic,
    /// When the first backoff of the calls ends, if the request waits for nothing else.
    pub(super) retry_at: Option<Monotonic>,
}

impl Searches {
    pub(super) fn new(mut exchange: Exchange<ListOffsetsResponse>) -> Box<Self> {
        let calls =
            core::iter::from_fn(|| exchange.next_call()).filter_map(|(id, call)| match call {
                Call::ListOffsets(call) => Some((id, call)),
                _ => None,
            });
        let calls = calls.collect();
        Box::new(Self {
            exchange,
            calls,
            reads: None,
            read_start: Monotonic::default(),
            retry_at: None,
        })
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
        // An unlisted batch fails without a read, so nothing would wake a request that waits for it.
        let reads = searches.reads.take().unwrap_or_default();
        searches.retry_at = None;
        // A search of batches with unknown times reads ahead, since it may need each of them.
        let read_ahead = MAX_SPANS / searches.calls.len().clamp(1, MAX_SPANS);
        let mut waiting = Vec::new();
        let mut batches = Vec::new();
        let mut retry_at = None;
        while waiting.len() < MAX_SPANS
            && !self.codec.is_exhausted()
            && let Some((id, call)) = searches.calls.pop_front()
        {
            let partition = TopicIdPartition::new(call.topic_id(), call.partition().partition);
            let backoffs = &mut self.read_queue.backoffs;
            let bytes_of = |batch: &StoredBatch| {
                let read = reads.bytes(batch, |it| self.limits.unreadable(it, self.now))?;
                let position = (partition, batch.base_offset);
                if let Err(failure) = read {
                    backoffs.failed(position, failure, searches.read_start, self.now);
                } else {
                    backoffs.succeeded(position, batch.end_offset(), self.now);
                }
                read.ok()
            };
            let found = self.logs.topics.get(partition.topic_id, partition.partition);
            match found
                .and_then(|it| Ok((search(it, call.search(), bytes_of, &mut self.codec)?, it)))
            {
                Ok((Progress::Done(found), it)) => {
                    searches.exchange.complete(id, call.finish(&it.log, found));
                }
                Ok((Progress::Needs(batch), it)) => {
                    let position = (partition, batch.base_offset);
                    match backoffs.pause(position, self.now) {
                        Some(Backoff { error: Some(error), .. }) => {
                            searches.exchange.complete(id, error.into());
                            continue;
                        }
                        Some(backoff) => {
                            retry_at = retry_at.into_iter().chain([backoff.retry_at]).min();
                        }
                        None => {
                            let count = read_ahead.min(backoffs.objects_max(position, self.now));
                            let later = it.index.batches_from(batch.end_offset()).take(count - 1);
                            batches.push(batch);
                            batches.extend(later.take_while(|it| it.max_timestamp == UNKNOWN_TIME));
                        }
                    }
                    waiting.push((id, call));
                }
                Err(code) => searches.exchange.complete(id, code.into()),
            }
        }
        for call in waiting.into_iter().rev() {
            searches.calls.push_front(call);
        }
        if self.codec.is_exhausted() && !searches.calls.is_empty() {
            searches.reads = Some(reads);
            self.connections.wait_for_turn(connection);
            return false;
        }
        self.release_reads(connection);
        if batches.is_empty() {
            searches.retry_at = retry_at;
        } else if self.await_response_memory(connection) {
            searches.read_start = self.now;
            searches.reads = Some(self.start_reads(Reader::Connection(connection.id), &batches));
        }
        searches.calls.is_empty()
    }
}

/// Searches the batches that were read, and notes their times in the index.
fn search<'a>(
    partition: &mut Partition,
    search: Option<RecordSearch>,
    mut bytes_of: impl FnMut(&StoredBatch) -> Option<&'a [u8]>,
    codec: &mut MeteredCodec,
) -> Result<Progress, ErrorCode> {
    let Some(search) = search else { return Ok(Progress::Done(None)) };
    while let Some(stored) = partition.index.candidate(search) {
        let Some(bytes) = bytes_of(&stored) else {
            return Ok(Progress::Needs(stored));
        };
        let batch = RecordBatch::read(bytes).map_err(|it| it.code())?;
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
