//! The reads of stored batches for one request: few ranges, each byte once.

use alloc::borrow::Cow;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

use super::backoff::Backoffs;
use super::connection::Connection;
use super::format::{Damage, Kind, Object, ensure};
use super::index::StoredBatch;
use super::live_writes::step_bytes;
use super::requests::Request;
use super::storage::{Purpose, StorageRequest, StorageResponse};
use super::{Broker, ConnectionId};
use crate::codec::RecordBatch;

/// How many ranges one request reads at a time.
pub(super) const MAX_SPANS: usize = 256;
/// How many reads the storage has at a time. It cannot tell whose they are, nor drop those of a client
/// that is gone.
const MAX_READS_IN_FLIGHT: usize = 256;
/// How many bytes between two batches of an object are read, to save a request.
const MAX_GAP_BYTES: usize = 1 << 20;

/// A range of a write that is read with one request.
#[derive(Debug)]
struct Span {
    write: u64,
    range: Range<usize>,
    /// `None` while it is being read.
    bytes: Option<Result<Bytes, ReadFailure>>,
}

impl Span {
    const fn has(&self, batch: &StoredBatch) -> bool {
        let bytes = batch.bytes();
        self.write == batch.write && self.range.start <= bytes.start && bytes.end <= self.range.end
    }
}

/// Who waits for some reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reader {
    Connection(ConnectionId),
    Retention,
    Copier,
}

/// Identifies the read of a [`Span`].
#[derive(Clone, Copy, Debug)]
pub(super) struct SpanRead {
    reader: Reader,
    index: usize,
    write: u64,
    start: usize,
    size: usize,
}

/// The reads of all requests.
#[derive(Debug, Default)]
pub(super) struct ReadQueue {
    /// For each request, those that the storage does not have yet.
    waiting: VecDeque<VecDeque<SpanRead>>,
    in_flight: usize,
    pub(super) backoffs: Backoffs,
}

/// Why a batch cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadFailure {
    /// The storage has failed to read it, and it may well be intact.
    Storage,
    /// Its object does not exist.
    Missing,
    /// Its bytes are wrong, or the index has lost it.
    Damaged,
}

#[derive(Debug, Default)]
pub(super) struct Reads {
    /// In the order of the journal.
    spans: Vec<Span>,
    unfinished: usize,
}

impl Reads {
    /// Chooses the oldest of `batches` that fit into `max_bytes`, and always the first, so that the request
    /// makes progress.
    fn plan(batches: &[StoredBatch], max_bytes: usize) -> Self {
        let has_bytes = |row: &&StoredBatch| !row.is_gap() && !row.is_unlisted();
        let first = batches.iter().find(has_bytes);
        let place = |batch: &StoredBatch| (batch.write, batch.position);
        let mut batches = Cow::from(batches);
        if !batches.is_sorted_by_key(place) {
            batches.to_mut().sort_unstable_by_key(place);
        }
        let mut spans = Vec::<Span>::new();
        for batch in batches.iter().filter(has_bytes) {
            let range = batch.bytes();
            let is_near = |last: &&mut Span| {
                let is_small = range.end.saturating_sub(last.range.start) <= max_bytes;
                last.write == batch.write
                    && range.start.saturating_sub(last.range.end) <= MAX_GAP_BYTES
                    && is_small
            };
            match spans.last_mut().filter(is_near) {
                Some(last) => last.range.end = range.end.max(last.range.end),
                None => spans.push(Span { write: batch.write, range, bytes: None }),
            }
        }
        let is_required = |span: &Span| first.is_some_and(|batch| span.has(batch));
        let required_bytes = spans.iter().find(|it| is_required(it)).map_or(0, |it| it.range.len());
        let mut room = max_bytes.checked_sub(required_bytes);
        let mut count = 1;
        spans.retain(|span| {
            if is_required(span) {
                return true;
            }
            count += 1;
            room = room
                .and_then(|room| room.checked_sub(span.range.len()))
                .filter(|_| count <= MAX_SPANS);
            room.is_some()
        });
        Self { unfinished: spans.len(), spans }
    }

    fn complete(&mut self, index: usize, response: StorageResponse) {
        self.unfinished -= 1;
        if let Some(span) = self.spans.get_mut(index) {
            span.bytes = Some(match response {
                StorageResponse::Bytes(bytes) => Ok(bytes),
                StorageResponse::NotFound => Err(ReadFailure::Missing),
                _ => Err(ReadFailure::Storage),
            });
        }
    }

    pub(super) const fn is_finished(&self) -> bool {
        self.unfinished == 0
    }

    fn span_of(&self, batch: &StoredBatch) -> Option<&Span> {
        let start = (batch.write, batch.bytes().start);
        let after = self.spans.partition_point(|it| (it.write, it.range.start) <= start);
        self.spans.get(after.checked_sub(1)?).filter(|it| it.has(batch))
    }

    /// The buffer that has a batch, and its place there. `None` if it was not read. O(bytes).
    ///
    /// `unreadable` gets the object of a batch that cannot be used, and the reason.
    pub(super) fn get(
        &self,
        batch: &StoredBatch,
        unreadable: impl FnOnce((Object, Damage)),
    ) -> Option<Result<(&Bytes, Range<usize>), ReadFailure>> {
        if batch.is_unlisted() {
            let part = Object(Kind::Index, batch.write);
            unreadable((part, "it is lost, and could not be rebuilt".into()));
            return Some(Err(ReadFailure::Damaged));
        }
        let bytes = batch.bytes();
        let span = self.span_of(batch)?;
        let range = bytes.start - span.range.start..bytes.end - span.range.start;
        let (failure, damage) = match span.bytes.as_ref()? {
            Ok(buffer) => match check(buffer.get(range.clone()), batch) {
                Ok(()) => return Some(Ok((buffer, range))),
                Err(damage) => (ReadFailure::Damaged, damage),
            },
            Err(ReadFailure::Missing) => (ReadFailure::Missing, "it is missing".into()),
            Err(failure) => (*failure, "the storage has failed".into()),
        };
        unreadable((Object(Kind::Write, batch.write), damage));
        Some(Err(failure))
    }

    /// Like [`get`](Self::get), for a caller that keeps no part of the buffer. A gap has no bytes.
    pub(super) fn bytes(
        &self,
        batch: &StoredBatch,
        unreadable: impl FnOnce((Object, Damage)),
    ) -> Option<Result<&[u8], ReadFailure>> {
        if batch.is_gap() {
            return Some(Ok(&[]));
        }
        Some(
            self.get(batch, unreadable)?
                .map(|(buffer, range)| buffer.get(range).unwrap_or_default()),
        )
    }
}

fn check(bytes: Option<&[u8]>, expected: &StoredBatch) -> Result<(), Damage> {
    let batch = RecordBatch::read(bytes.ok_or("it is cut short")?)?;
    batch.check_checksum()?;
    // No checksum covers the base offset.
    let offsets = (batch.header().base_offset, batch.header().last_offset().saturating_add(1));
    ensure(
        offsets == (expected.base_offset, expected.end_offset()),
        "a batch has the wrong offsets",
    )
}

impl Broker {
    /// Starts to read some of `batches`, and certainly the first.
    pub(super) fn start_reads(&mut self, reader: Reader, batches: &[StoredBatch]) -> Reads {
        let mut max_bytes = self.response_memory_share();
        if reader == Reader::Copier {
            // Its buffers no longer count as responses once they are read, though it may keep them for long.
            max_bytes = max_bytes.min(step_bytes(&self.config).try_into().unwrap_or(usize::MAX));
        }
        let reads = Reads::plan(batches, max_bytes);
        let mut waiting = VecDeque::with_capacity(reads.spans.len());
        for (index, Span { write, range, .. }) in reads.spans.iter().enumerate() {
            let read =
                SpanRead { reader, index, write: *write, start: range.start, size: range.len() };
            self.connections.response_bytes += read.size;
            self.logs.objects.begin_read(read.write);
            waiting.push_back(read);
        }
        self.read_queue.waiting.push_back(waiting);
        reads
    }

    /// Passes reads to the storage, one of each request in turn.
    pub(super) fn submit_reads(&mut self) {
        let ReadQueue { waiting, in_flight, .. } = &mut self.read_queue;
        while *in_flight < MAX_READS_IN_FLIGHT
            && let Some(mut reads) = waiting.pop_front()
        {
            let Some(read) = reads.pop_front() else { continue };
            let range = read.start..read.start + read.size;
            let request = StorageRequest::read_range(Object(Kind::Write, read.write), range);
            self.storage.submit(request, Purpose::Batches(read));
            *in_flight += 1;
            if !reads.is_empty() {
                waiting.push_back(reads);
            }
        }
    }

    /// Drops the reads of a closed connection that the storage does not have yet.
    pub(super) fn cancel_reads(&mut self, connection: ConnectionId) {
        let waiting = &mut self.read_queue.waiting;
        let index = waiting.iter().position(|it| {
            it.front().is_some_and(|it| it.reader == Reader::Connection(connection))
        });
        for read in index.and_then(|index| waiting.remove(index)).into_iter().flatten() {
            self.logs.objects.end_read(read.write);
            self.connections.response_bytes -= read.size;
        }
    }

    /// Returns whether reads may start. Otherwise the connection runs again once they may.
    pub(super) fn await_response_memory(&mut self, connection: &mut Connection) -> bool {
        let has_memory = self.has_response_memory();
        if !has_memory {
            self.limits.reached("response_bytes_max", self.now);
            self.connections.wait_for_memory(connection, self.now);
        }
        has_memory
    }

    pub(super) fn batches_read(&mut self, read: SpanRead, response: StorageResponse) {
        self.read_queue.in_flight -= 1;
        self.logs.objects.end_read(read.write);
        let reads = if let Reader::Connection(id) = read.reader
            && let Some(connection) = self.connections.wake(id)
        {
            connection.read_bytes += read.size;
            connection.current.as_mut().and_then(Request::reads)
        } else {
            self.connections.response_bytes -= read.size;
            match read.reader {
                Reader::Connection(_) => None,
                Reader::Retention => self.sweep.reads(),
                Reader::Copier => self.copier.reads.as_mut(),
            }
        };
        if let Some(reads) = reads {
            reads.complete(read.index, response);
        }
    }

    /// The size of the reads in progress. Panics if their number has drifted.
    pub(super) fn recount_reads(&self) -> usize {
        let submitted = || {
            self.storage.purposes().filter_map(|purpose| match purpose {
                Purpose::Batches(read) => Some(read),
                _ => None,
            })
        };
        assert_eq!(self.read_queue.in_flight, submitted().count());
        submitted().chain(self.read_queue.waiting.iter().flatten()).map(|it| it.size).sum()
    }

    /// Gives back the memory of reads that no response shares.
    pub(super) fn release_reads(&mut self, connection: &mut Connection) {
        self.connections.response_bytes -= core::mem::take(&mut connection.read_bytes);
    }
}
