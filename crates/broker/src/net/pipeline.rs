//! Serves the `Produce` requests of a connection while earlier ones await their fsyncs.
//!
//! Each request is appended before the next is read, and the responses are sent in order. The pipeline
//! ends when it is empty. It stops reading at any other request, which so waits for the earlier ones,
//! and takes no memory until then.
//!
//! It also stops reading while an fsync is overdue. Clients give up by time, close the connection, and
//! send all again, so a broker that read on would store each request twice.

use super::Stream;
use super::memory_pool::Reservation;
use super::sasl::session::Session;
use super::server::{ConnectionState, Handled, Handler, RequestOutcome, Server, has_disconnected};
use kafka_protocol::messages::ApiKey;
use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::time::Duration;
use std::{fmt, io, mem};
use tokio::io::{AsyncRead, AsyncReadExt, split};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// How many requests of a connection may wait. librdkafka sends 200 a second for each partition.
const MAX_REQUESTS: u32 = 4_096;
/// The memory of a waiting request, apart from that for its topics and partitions.
const REQUEST_BYTES: usize = 1 << 10;
/// The length prefix and the API key.
const START_BYTES: usize = 6;
/// How long a request or its fsync may take before the connection's next requests wait.
const OVERDUE: Duration = Duration::from_secs(5);
const PRODUCE: i16 = ApiKey::Produce as i16;

/// A request that awaits fsyncs.
pub(crate) struct Deferred {
    /// Its outcome, once they have ended.
    pub(crate) outcome: Pin<Box<dyn Future<Output = RequestOutcome> + Send>>,
    /// The start of the oldest fsync that its logs were in at its append.
    pub(crate) sync_start: Option<Instant>,
}

impl fmt::Debug for Deferred {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Deferred")
    }
}

/// What a pipeline borrows from its connection.
pub(super) struct Pipeline<'a, H> {
    pub(super) server: &'a Server<H>,
    pub(super) peer: &'a mut ConnectionState,
    pub(super) session: Option<&'a Session>,
    /// Gets the bytes that were read of the request behind the pipeline.
    pub(super) read_ahead: &'a mut Vec<u8>,
}

impl<H: Handler> Pipeline<'_, H> {
    /// Responds to `first` and to the requests that follow it in time. Returns whether the connection
    /// stays open.
    pub(super) async fn run(mut self, stream: &mut Stream, first: Handled) -> io::Result<bool> {
        let mut was_overdue = false;
        let stays_open = self.serve(stream, first, &mut was_overdue).await?;
        // The unread requests of a client that has left are dropped. It sends them again or reports
        // them as failed, unless it has used `acks=0`: then it takes them for delivered.
        let is_given_up =
            was_overdue && !self.peer.has_used_no_acks && has_disconnected(stream.socket()).await;
        Ok(stays_open && !is_given_up)
    }

    async fn serve(
        &mut self,
        stream: &mut Stream,
        first: Handled,
        was_overdue: &mut bool,
    ) -> io::Result<bool> {
        let (server, slots) = (self.server, Semaphore::new(MAX_REQUESTS as usize));
        let ((reader, mut writer), (sender, mut queue)) = (split(stream), unbounded_channel());
        let mut responding = pin!(async {
            while let Some((request, _slot)) = queue.recv().await {
                let start = wait_start(&request);
                if !server.respond(&mut writer, request).await? {
                    return Ok(false);
                }
                *was_overdue |= start.elapsed() >= OVERDUE;
            }
            Ok::<_, io::Error>(true)
        });
        // Both run at once, since a request may wait for memory that only a response frees.
        let read = tokio::select! {
            biased;
            closed = &mut responding => return closed,
            read = self.read(reader, first, &slots, sender) => read,
        };
        // An invalid request does not take the responses of the earlier ones.
        let stays_open = responding.await?;
        read.map(|()| stays_open)
    }

    /// Queues `request`, and handles and queues the next ones. Each has a slot until its response is sent.
    async fn read<'s>(
        &mut self,
        mut reader: impl AsyncRead + Unpin,
        mut request: Handled,
        slots: &'s Semaphore,
        queue: UnboundedSender<(Handled, Option<SemaphorePermit<'s>>)>,
    ) -> io::Result<()> {
        let Self { server, peer, session, read_ahead } = self;
        let emptied = || async { drop(slots.acquire_many(MAX_REQUESTS).await) };
        // Of each request that has a slot.
        let mut wait_starts = VecDeque::new();
        loop {
            wait_starts.push_back(wait_start(&request));
            let bytes = REQUEST_BYTES + request.memory.as_ref().map_or(0, Reservation::bytes);
            // Without that memory the request keeps its own, and waits alone.
            let memory = tokio::select! {
                biased;
                memory = server.network.pipelined.reserve(bytes) => Some(memory),
                () = emptied() => None,
            };
            let is_last = memory.is_none()
                || matches!(request.outcome, RequestOutcome::Close | RequestOutcome::Disconnect);
            request.memory = memory.or(request.memory);
            let slot = slots.acquire().await.ok();
            if queue.send((request, slot)).is_err() || is_last || peer.muted_until.is_some() {
                return Ok(());
            }
            let is_produce = tokio::select! {
                biased;
                is_produce = read_start(&mut reader, read_ahead) => is_produce?,
                () = emptied() => false,
            };
            let waiting = MAX_REQUESTS as usize - slots.available_permits();
            wait_starts.drain(..wait_starts.len().saturating_sub(waiting));
            // The newest request may have met an older fsync than the first one.
            let mut starts = wait_starts.front().into_iter().chain(wait_starts.back());
            let is_overdue = !peer.has_used_no_acks && starts.any(|it| it.elapsed() >= OVERDUE);
            let admission = &peer.listener.admission;
            if !is_produce
                || is_overdue
                || admission.is_closed()
                || !admission.admits_api(PRODUCE)
                || session.is_some_and(Session::has_expired)
            {
                return Ok(());
            }
            let start = mem::take(*read_ahead);
            let read = server.network.read(&mut start.as_slice().chain(&mut reader)).await?;
            let Some((frame, reservation)) = read else { return Ok(()) };
            let received_at = server.count_request(PRODUCE, &frame);
            let outcome = server.handler.handle(peer, frame, reservation).await;
            let memory = peer.response_memory.take();
            request = Handled { api_key: PRODUCE, received_at, outcome, memory };
        }
    }
}

/// A request counts as old as the fsync that it has met, so that a new connection gains no time.
fn wait_start(request: &Handled) -> Instant {
    match request.outcome {
        RequestOutcome::Deferred(Deferred { sync_start: Some(start), .. }) => {
            start.min(request.received_at)
        }
        _ => request.received_at,
    }
}

/// Reads up to the API key of the next request, and returns whether that is `Produce`. No byte is lost
/// if the future is dropped.
async fn read_start(
    reader: &mut (impl AsyncRead + Unpin),
    start: &mut Vec<u8>,
) -> io::Result<bool> {
    while let missing @ 1.. = START_BYTES - start.len() {
        if reader.take(missing as u64).read_buf(start).await? == 0 {
            return Ok(false);
        }
    }
    Ok(start.ends_with(&PRODUCE.to_be_bytes()))
}
