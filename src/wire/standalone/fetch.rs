//! A `Fetch`: its passes, its wait and its reads.

use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;
use core::hash::BuildHasher as _;
use core::ops::Range;
use foldhash::fast::FixedState;
use kafka_protocol::messages::{FetchRequest, RequestHeader};

use super::Broker;
use super::backoff::{Backoff, FetchPosition};
use super::client::Client;
use super::connection::Connection;
use super::format::{Damage, Object};
use super::index::{BatchIndex, StoredBatch};
use super::logs::Partition;
use super::reads::{ReadFailure, Reader, Reads};
use crate::broker::PartitionLog;
use crate::codec::BATCH_HEADER_SIZE;
use crate::error_code::ErrorCode;
use crate::random::Random;
use crate::request_id::RequestId;
use crate::time::Monotonic;
use crate::topic::TopicIdPartition;
use crate::wire::WireError;
use crate::wire::dispatch::{BatchRead, FetchCall, FetchExchange};

/// How many batches one response has at most, which bounds the work for small ones.
const MAX_BATCHES: usize = 1 << 16;

#[derive(Debug)]
pub(super) struct Fetch {
    exchange: FetchExchange,
    /// The partitions that the exchange wants read, each with the number of its `batches`.
    granted: Vec<(FetchCall, BatchRead, usize)>,
    /// The batches that are being read. A copy may replace them in the index meanwhile.
    batches: Vec<StoredBatch>,
    /// `Some` while they are being read.
    pub(super) reads: Option<Reads>,
    /// When the last reads began.
    read_start: Monotonic,
    /// Whether a partition may have changed since the pass began.
    pub(super) is_woken: bool,
    /// When the first backoff of the partitions in this pass ends.
    retry_at: Option<Monotonic>,
    /// The error of each partition, if the host has refused the request.
    refusal: Option<ErrorCode>,
}

impl Fetch {
    /// A fetch that has records to read waits for these, however long.
    pub(super) fn deadline(&self) -> Option<Monotonic> {
        let deadline = self.exchange.deadline();
        self.granted.is_empty().then(|| self.retry_at.map_or(deadline, |at| at.min(deadline)))
    }

    /// Answers a call whose batches must not be read yet.
    fn back_off(&mut self, call: &FetchCall, log: &PartitionLog, backoff: Backoff) {
        if let Some(error) = backoff.error {
            self.exchange.fail(call, error);
        } else {
            self.exchange.postpone(call, log);
            self.retry_at = self.retry_at.into_iter().chain([backoff.retry_at]).min();
        }
    }
}

impl Broker {
    pub(super) fn begin_fetch(
        &mut self,
        client: &Client,
        header: &RequestHeader,
        request: &FetchRequest,
        refusal: Option<ErrorCode>,
    ) -> Box<Fetch> {
        // The broker knows no principals, so the limit on their sessions applies to each address.
        let principal = FixedState::default().hash_one(client.address);
        let exchange = client.with_context(header, &self.logs.image, |context| {
            FetchExchange::new(request, principal, context, &mut self.sessions, self.now)
        });
        let mut fetch = Box::new(Fetch {
            exchange,
            granted: Vec::new(),
            batches: Vec::new(),
            reads: None,
            read_start: self.now,
            is_woken: false,
            retry_at: None,
            refusal,
        });
        self.find_sizes(&mut fetch);
        fetch
    }

    /// Makes the calls of a pass. It reads nothing: the index has the sizes.
    fn find_sizes(&mut self, fetch: &mut Fetch) {
        let max_bytes = self.response_memory_share().min(FetchExchange::DEFAULT_MAX_BYTES);
        fetch.exchange.set_max_bytes(max_bytes);
        while let Some(call) = fetch.exchange.next_call() {
            let partition = self.logs.topics.get(call.topic_id(), call.partition().partition);
            match fetch.refusal.map_or(partition, Err) {
                Ok(Partition { log, index }) => {
                    let Some(read) = fetch.exchange.start(&call, log) else { continue };
                    match self.read_queue.backoffs.pause(position(&call, &read), self.now) {
                        Some(backoff) => fetch.back_off(&call, log, backoff),
                        None => {
                            fetch.exchange.available(&call, log, index.available(&read.offsets));
                        }
                    }
                }
                Err(code) => fetch.exchange.fail(&call, code),
            }
        }
    }

    /// Returns whether the fetch is ready.
    pub(super) fn continue_fetch(
        &mut self,
        connection: &mut Connection,
        header: &RequestHeader,
        fetch: &mut Fetch,
    ) -> bool {
        fetch.is_woken |= fetch.retry_at.take_if(|at| *at <= self.now).is_some();
        loop {
            if let Some(reads) = fetch.reads.take_if(|it| it.is_finished()) {
                self.complete_reads(fetch, &reads);
            } else if fetch.reads.is_some() {
                return false;
            } else if fetch.granted.is_empty() && core::mem::take(&mut fetch.is_woken) {
                self.release_reads(connection);
                connection.client.with_context(header, &self.logs.image, |context| {
                    fetch.exchange.read_again(context, &mut self.sessions);
                });
                self.find_sizes(fetch);
            }
            let granted = core::iter::from_fn(|| fetch.exchange.next_read(self.now));
            fetch.granted.extend(granted.map(|(call, read)| (call, read, 0)));
            if !fetch.granted.is_empty() {
                // Further reads follow only those that gave no records. A fetch that kept their memory
                // could wait for it for good.
                self.release_reads(connection);
                if !self.await_response_memory(connection) {
                    return false;
                }
                fetch.batches = self.granted_batches(&mut fetch.granted);
                fetch.read_start = self.now;
                fetch.reads =
                    Some(self.start_reads(Reader::Connection(connection.id), &fetch.batches));
            } else if fetch.exchange.is_ready(self.now) {
                return true;
            } else if !fetch.is_woken {
                self.sessions.watch(RequestId(connection.id.0), &fetch.exchange);
                return false;
            }
        }
    }

    /// The batches that the response has room for. The one that must be read comes first.
    fn granted_batches(&self, granted: &mut [(FetchCall, BatchRead, usize)]) -> Vec<StoredBatch> {
        let mut batches = Vec::new();
        for (call, read, count) in granted {
            let before = batches.len();
            let topic = self.logs.topics.0.get(&call.topic_id());
            if let Some(partition) = topic.and_then(|it| it.partition(call.partition().partition)) {
                let objects = self.read_queue.backoffs.objects_max(position(call, read), self.now);
                let allowed = in_first_objects(batches_of(&partition.index, read), objects);
                batches.extend(allowed.take(MAX_BATCHES - before));
            }
            *count = batches.len() - before;
        }
        batches
    }

    fn complete_reads(&mut self, fetch: &mut Fetch, reads: &Reads) {
        let all = core::mem::take(&mut fetch.batches);
        let mut rest = all.as_slice();
        for (call, read, count) in core::mem::take(&mut fetch.granted) {
            let batches = rest.split_off(..count).unwrap_or_default();
            let found = self.logs.topics.get(call.topic_id(), call.partition().partition);
            let Partition { log, .. } = match found {
                Ok(partition) => partition,
                Err(code) => {
                    fetch.exchange.fail(&call, code);
                    continue;
                }
            };
            let unreadable = |it| self.limits.unreadable(it, self.now);
            let Prefix { runs, end_offset, failure } = prefix_of(batches, &read, reads, unreadable);
            let backoffs = &mut self.read_queue.backoffs;
            let start = position(&call, &read);
            if !runs.is_empty() {
                backoffs.succeeded(start, end_offset, self.now);
            }
            let backoff = failure
                .map(|it| backoffs.failed((start.0, end_offset), it, fetch.read_start, self.now));
            if let Some(backoff) = backoff.filter(|_| runs.is_empty()) {
                fetch.back_off(&call, log, backoff);
            } else {
                let buffers = runs.into_iter().map(|(buffer, range)| buffer.slice(range));
                fetch.exchange.complete(&call, log, buffers);
            }
        }
    }

    pub(super) fn finish_fetch(
        &mut self,
        connection: &Connection,
        header: &RequestHeader,
        fetch: Fetch,
    ) -> Result<Vec<Bytes>, WireError> {
        self.sessions.unwatch(RequestId(connection.id.0));
        let mut random: &mut dyn Random = &mut *self.random;
        let outcome = connection.client.with_context(header, &self.logs.image, |context| {
            fetch.exchange.finish(context, &mut self.sessions, &mut random, 0, self.now)
        });
        outcome.encode()
    }
}

fn position(call: &FetchCall, read: &BatchRead) -> FetchPosition {
    (TopicIdPartition::new(call.topic_id(), call.partition().partition), read.offsets.start)
}

fn in_first_objects(
    batches: impl Iterator<Item = StoredBatch>,
    objects: usize,
) -> impl Iterator<Item = StoredBatch> {
    let mut last_write = None;
    let mut count = 0;
    batches.take_while(move |batch| {
        count += usize::from(last_write.replace(batch.write) != Some(batch.write));
        count <= objects
    })
}

/// The batches of a read, within its limits.
fn batches_of(index: &BatchIndex, read: &BatchRead) -> impl Iterator<Item = StoredBatch> {
    let mut bytes = 0_usize;
    index.batches_from(read.offsets.start).take_while(move |batch| {
        let is_required = bytes == 0 && read.min_one_batch;
        // kafka-go does not get past a response with only empty batches, so these take no room.
        if batch.size as usize > BATCH_HEADER_SIZE {
            bytes = bytes.saturating_add(batch.size as usize);
        }
        batch.base_offset < read.offsets.end && (is_required || bytes <= read.max_bytes)
    })
}

/// The batches of a read, up to the first that was not read or cannot be used. The next fetch starts there.
struct Prefix<'a> {
    /// Each is a range of adjacent batches in a buffer.
    runs: Vec<(&'a Bytes, Range<usize>)>,
    end_offset: i64,
    /// What is wrong with the next batch.
    failure: Option<ReadFailure>,
}

fn prefix_of<'a>(
    batches: &[StoredBatch],
    read: &BatchRead,
    reads: &'a Reads,
    mut unreadable: impl FnMut((Object, Damage)),
) -> Prefix<'a> {
    let mut runs = Vec::<(&Bytes, Range<usize>)>::new();
    let mut end_offset = read.offsets.start;
    for &batch in batches {
        let (buffer, range) = match reads.get(&batch, &mut unreadable) {
            Some(Ok(found)) => found,
            Some(Err(failure)) => return Prefix { runs, end_offset, failure: Some(failure) },
            None => break,
        };
        end_offset = batch.end_offset();
        let is_before = |last: &&mut (&Bytes, Range<usize>)| {
            core::ptr::eq(last.0, buffer) && last.1.end == range.start
        };
        match runs.last_mut().filter(is_before) {
            Some(last) => last.1.end = range.end,
            None => runs.push((buffer, range)),
        }
    }
    Prefix { runs, end_offset, failure: None }
}
