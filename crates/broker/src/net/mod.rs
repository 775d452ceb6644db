//! Reading requests from connections, and writing responses.
//!
//! A request or response holds memory until its transfer ends, so each has a reservation in a
//! [`MemoryPool`]. While other connections wait for that memory, slow peers are disconnected.

pub(crate) mod accept;
mod address_limits;
mod admission;
#[path = "../../../quorum/src/net/bind.rs"]
mod bind;
mod bound_socket;
mod connections;
mod credentials;
pub(crate) mod crypto;
pub(crate) mod frame;
mod listeners;
pub(crate) mod lookup;
pub(crate) mod memory_pool;
mod pipeline;
mod reconfiguration;
#[path = "../../../quorum/src/net/route.rs"]
pub(crate) mod route;
pub(crate) mod sasl;
pub(crate) mod server;
mod stream;
pub(crate) mod tls;

use crate::console::RateLimitedWarning;
use crate::log::DISK_PERMITS;
use crate::memory::Limits;
use crate::random::SystemRandom;
pub(crate) use bound_socket::BoundSocket;
use bytes::{Buf, Bytes};
pub(crate) use credentials::Credentials;
use frame::{IncomingFrame, MAX_REQUEST_BYTES};
use kafka_coordination::wire::dispatch::RequestOrder;
pub(crate) use listeners::{Connector, Listener, Listeners, address, protocol_name};
use memory_pool::{MemoryPool, Reservation};
pub(crate) use pipeline::Deferred;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
pub(crate) use stream::Stream;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::task::yield_now;
use tokio::time::timeout;

/// How long a connection may be idle (Kafka's `connections.max.idle.ms`).
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a transfer may stall while its memory pool is under pressure.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Under memory pressure, a transfer older than `GRACE_PERIOD` must average `MIN_BYTES_PER_SECOND`.
const GRACE_PERIOD: Duration = Duration::from_secs(5);
const MIN_BYTES_PER_SECOND: u64 = 64 << 10;
/// The maximum size of one socket write. After each write, the task yields to other connections.
const MAX_WRITE_BYTES: usize = 256 << 10;
/// How often a stalled transfer is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The size of a reservation that takes the whole `queries` pool, and so acts as a lock.
pub(crate) const QUERY_PERMIT: usize = 1 << 20;

static REQUEST_TOO_LARGE_WARNING: RateLimitedWarning = RateLimitedWarning::new();
static SLOW_PEER_WARNING: RateLimitedWarning = RateLimitedWarning::new();

/// The memory of all requests and responses in flight.
#[derive(Debug)]
pub(crate) struct Network {
    max_request_bytes: usize,
    requests: Arc<MemoryPool>,
    /// The working memory of requests that are being handled or wait for records.
    pub(crate) working_memory: Arc<MemoryPool>,
    pub(crate) responses: Arc<MemoryPool>,
    /// The requests that wait for an fsync while their connections are read further. It is a pool of
    /// its own, so that a slow log does not keep other requests from being handled.
    pub(crate) pipelined: Arc<MemoryPool>,
    /// One permit for each produced batch that may be in a codec concurrently.
    pub(crate) decompression_permits: Semaphore,
    /// One permit for each response whose records may be read from the disk concurrently.
    pub(crate) disk_permits: Semaphore,
    /// Each has capacity for one [`QUERY_PERMIT`], which is held while building a response whose size
    /// grows with the state of the broker. A slow disk stalls only the queries that lock logs or
    /// coordinators.
    pub(crate) queries: Arc<MemoryPool>,
    pub(crate) log_queries: Arc<MemoryPool>,
    pub(crate) coordinator_queries: Arc<MemoryPool>,
    /// Recognises the first copy of a request that arrives after its retry, on any listener.
    pub(crate) request_order: Mutex<RequestOrder>,
}

/// One request or response in flight.
#[derive(Debug)]
struct Transfer {
    reservation: Reservation,
    started_at: Instant,
    /// The bytes transferred so far.
    transferred: u64,
}

impl Network {
    pub(crate) fn new(limits: &Limits) -> Self {
        let pool = || MemoryPool::new(limits.pool_bytes, limits.small_reservations);
        Self {
            max_request_bytes: MAX_REQUEST_BYTES.min(limits.produce_bytes),
            requests: pool(),
            working_memory: pool(),
            responses: pool(),
            pipelined: pool(),
            decompression_permits: Semaphore::new(limits.decompression_permits()),
            disk_permits: Semaphore::new(DISK_PERMITS),
            queries: MemoryPool::new(QUERY_PERMIT, 0),
            log_queries: MemoryPool::new(QUERY_PERMIT, 0),
            coordinator_queries: MemoryPool::new(QUERY_PERMIT, 0),
            request_order: Mutex::new(RequestOrder::new(SystemRandom::new().next_u64())),
        }
    }

    /// The limit on record bytes for the next response: a quarter of the free response memory.
    pub(crate) fn max_record_bytes(&self) -> usize {
        self.responses.available() / 4
    }

    /// Reads the next request; `None` when the peer has closed the connection.
    async fn read(
        &self,
        stream: &mut (impl AsyncRead + Unpin),
    ) -> io::Result<Option<(Bytes, Reservation)>> {
        let incoming =
            timeout(IDLE_TIMEOUT, IncomingFrame::begin(stream, MAX_REQUEST_BYTES)).await??;
        let Some(mut frame) = incoming else { return Ok(None) };
        let (len, max) = (frame.len, self.max_request_bytes);
        if len > max {
            REQUEST_TOO_LARGE_WARNING.warn(format_args!(
                "a connection is closed: its request has {len} bytes, and --memory-bytes leaves {max}"
            ));
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut transfer = Transfer::begin(self.requests.reserve(len).await);
        while transfer.step(frame.read_more(stream)).await? > 0 {}
        Ok(Some((frame.finish(), transfer.reservation)))
    }
}

/// Sends a response.
async fn write(
    stream: &mut (impl AsyncWrite + Unpin),
    mut frame: Frame,
    reservation: Reservation,
) -> io::Result<()> {
    let mut transfer = Transfer::begin(reservation);
    while frame.has_remaining() {
        if transfer.step(stream.write_buf(&mut frame)).await? == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        if frame.has_remaining() {
            yield_now().await;
        }
    }
    transfer.step(async { stream.flush().await.map(|()| 0) }).await.map(drop)
}

impl Transfer {
    fn begin(reservation: Reservation) -> Self {
        Self { reservation, started_at: Instant::now(), transferred: 0 }
    }

    /// Waits until some bytes are transferred, and returns the byte count. Fails on a timeout.
    async fn step(&mut self, io: impl Future<Output = io::Result<usize>>) -> io::Result<usize> {
        let mut io = pin!(io);
        let stalled_since = Instant::now();
        while stalled_since.elapsed() < IDLE_TIMEOUT {
            if self.should_close(stalled_since.elapsed()) {
                SLOW_PEER_WARNING.warn(
                    "a connection is closed: its peer is slow, and others wait for its memory \
                     (--memory-bytes)",
                );
                break;
            }
            if let Ok(bytes_transferred) = timeout(CHECK_INTERVAL, &mut io).await {
                let bytes_transferred = bytes_transferred?;
                self.transferred += bytes_transferred as u64;
                return Ok(bytes_transferred);
            }
        }
        Err(io::ErrorKind::TimedOut.into())
    }

    /// Whether the peer is stalled or slow while other connections need the memory.
    fn should_close(&self, stalled_for: Duration) -> bool {
        let age = self.started_at.elapsed();
        let is_slow = age > GRACE_PERIOD && self.transferred < age.as_secs() * MIN_BYTES_PER_SECOND;
        (stalled_for >= STALL_TIMEOUT || is_slow) && self.reservation.is_under_pressure()
    }
}

/// A frame to send, as a sequence of buffers, so that records are shared with their logs and not
/// copied.
#[derive(Debug, Default)]
pub(crate) struct Frame {
    /// Invariant: no buffer is empty.
    buffers: VecDeque<Bytes>,
    len: usize,
}

impl Frame {
    /// Builds a length-prefixed frame; `None` if the payload is too large for the length field.
    pub(crate) fn of(buffers: impl IntoIterator<Item = Bytes>) -> Option<Self> {
        let mut buffers: VecDeque<_> =
            buffers.into_iter().filter(|buffer| !buffer.is_empty()).collect();
        let len = buffers.iter().map(Bytes::len).sum::<usize>();
        let prefix = i32::try_from(len).ok()?.to_be_bytes();
        buffers.push_front(Bytes::copy_from_slice(&prefix));
        Some(Self { buffers, len: prefix.len() + len })
    }
}

impl Buf for Frame {
    fn remaining(&self) -> usize {
        self.len
    }

    fn chunk(&self) -> &[u8] {
        self.buffers.front().map_or(&[], |buffer| buffer)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let mut left = MAX_WRITE_BYTES;
        let buffers = self.buffers.iter().map_while(|buffer| {
            let part = buffer.get(..left.min(buffer.len())).filter(|part| !part.is_empty())?;
            left -= part.len();
            Some(IoSlice::new(part))
        });
        slices.iter_mut().zip(buffers).map(|(slice, buffer)| *slice = buffer).count()
    }

    fn advance(&mut self, mut bytes: usize) {
        self.len -= bytes;
        while let Some(first) = self.buffers.front_mut() {
            if bytes < first.len() {
                first.advance(bytes);
                return;
            }
            bytes -= first.len();
            self.buffers.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn slow_peers_lose_their_connection_only_under_pressure() {
        let pool = MemoryPool::new(1_000_000, 0);
        let transfer = |age: Duration, transferred: u64| {
            let started_at = Instant::now().checked_sub(age).unwrap();
            Transfer { reservation: pool.try_reserve(200_000).unwrap(), started_at, transferred }
        };
        let (slow, new) = (transfer(60 * SECOND, 10), transfer(SECOND, 0));
        let steady = transfer(60 * SECOND, 61 * MIN_BYTES_PER_SECOND);
        assert!(!slow.should_close(STALL_TIMEOUT), "no connection needs the memory");
        assert!(pool.try_reserve(500_000).is_none());
        assert!(slow.should_close(Duration::ZERO) && steady.should_close(STALL_TIMEOUT));
        assert!(!new.should_close(SECOND) && !steady.should_close(SECOND));
    }

    #[test]
    fn a_frame_is_sent_in_bounded_writes() {
        let buffers = [(1, 10), (2, 3 * MAX_WRITE_BYTES), (3, 0), (4, 7)];
        let buffers = buffers.map(|(byte, len)| Bytes::from(vec![byte; len]));
        let len = u32::try_from(3 * MAX_WRITE_BYTES + 17).unwrap();
        let all = [&len.to_be_bytes()[..], &buffers.concat()].concat();
        let mut frame = Frame::of(buffers).unwrap();
        let (mut sent, mut writes) = (Vec::new(), 0);
        while frame.has_remaining() {
            let mut slices = [IoSlice::new(&[]); 3];
            let count = frame.chunks_vectored(&mut slices);
            let written: Vec<_> = slices[..count].iter().flat_map(|slice| slice.to_vec()).collect();
            assert!((1..=MAX_WRITE_BYTES).contains(&written.len()));
            // Simulate a partial write.
            let taken = written.len().div_ceil(2);
            sent.extend_from_slice(&written[..taken]);
            frame.advance(taken);
            writes += 1;
        }
        assert!(sent == all && writes > 6);
    }
}
