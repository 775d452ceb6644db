//! The memory that the requests of all connections share.
//!
//! Producers that wait for the store keep their pool full, so other requests have one of their own. So do
//! the largest requests, one of which could otherwise hold up all others while it crosses a slow link.
//!
//! A frame gets memory for the bytes that have come, so a length alone costs nothing. Partly received
//! frames could then take it all, and wait for each other. So a part of each pool is kept in reserve, from
//! which a frame takes all that it still lacks: it never waits again, and its memory comes back.

use crate::throttle::Throttle;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;
use tracing::warn;

/// Kafka's `socket.request.max.bytes`. A client cannot learn a lower limit, and franz-go fills this one.
const MAX_FRAME_BYTES: usize = 100 << 20;
/// The least memory with which the broker takes such a frame.
const MEMORY_FOR_MAX_FRAME_BYTES: usize = 512 << 20;
/// A larger frame belongs to the pool of large requests.
const MAX_ORDINARY_FRAME_BYTES: usize = 16 << 20;
const SHORTAGE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The sizes of the pools.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestBytes {
    pub(crate) produce: usize,
    pub(crate) other: usize,
    /// Also the limit on one request.
    pub(crate) large: usize,
}

impl RequestBytes {
    /// The shares of the broker's memory. Producers get twice the size of its queue.
    pub(crate) fn of(memory_bytes: usize) -> Self {
        let mib = memory_bytes.min(MEMORY_FOR_MAX_FRAME_BYTES) >> 20;
        let large = MAX_FRAME_BYTES / (MEMORY_FOR_MAX_FRAME_BYTES >> 20) * mib;
        Self { produce: memory_bytes / 8, other: memory_bytes / 32, large }
    }
}

pub(crate) struct RequestMemory {
    produce: Pool,
    other: Pool,
    large: Pool,
    /// For [`ReadAhead`](crate::read_ahead::ReadAhead). In a pool it could keep memory from its own frames.
    pub(crate) read_ahead: Arc<Semaphore>,
}

impl RequestMemory {
    pub(crate) fn new(bytes: RequestBytes) -> Self {
        let ordinary =
            |name, bytes: usize| Pool::new(name, bytes, MAX_ORDINARY_FRAME_BYTES.min(bytes / 2));
        Self {
            produce: ordinary("memory of Produce requests", bytes.produce),
            other: ordinary("memory of other requests", bytes.other),
            large: Pool::new("memory of large requests", bytes.large, bytes.large),
            read_ahead: Arc::new(Semaphore::new(bytes.produce / 4)),
        }
    }

    pub(crate) const fn frame_bytes_max(&self) -> usize {
        self.large.frame_bytes_max
    }

    /// The pool for a frame that is not too large.
    pub(crate) const fn pool(&self, is_produce: bool, length: usize) -> &Pool {
        let ordinary = if is_produce { &self.produce } else { &self.other };
        if length <= ordinary.frame_bytes_max { ordinary } else { &self.large }
    }
}

pub(crate) struct Pool {
    name: &'static str,
    /// The size of the reserve.
    frame_bytes_max: usize,
    common: Arc<Semaphore>,
    reserve: Arc<Semaphore>,
    shortages: Throttle,
}

impl Pool {
    fn new(name: &'static str, bytes: usize, frame_bytes_max: usize) -> Self {
        Self {
            name,
            frame_bytes_max,
            common: Arc::new(Semaphore::new((bytes - frame_bytes_max).min(Semaphore::MAX_PERMITS))),
            reserve: Arc::new(Semaphore::new(frame_bytes_max)),
            shortages: Throttle::default(),
        }
    }

    /// Waits until a frame has the memory for `count` more bytes.
    pub(crate) async fn grow(&self, frame: &mut Frame, count: usize) -> Result<(), AcquireError> {
        if frame.reserve.is_some() {
            return Ok(());
        }
        let must_wait = self.common.available_permits() < count
            && self.reserve.available_permits() < frame.missing();
        if must_wait && self.shortages.is_due() {
            warn!(limit = self.name, "a limit of the broker is reached");
        }
        let acquire = |part: &Arc<Semaphore>, bytes: usize| {
            Arc::clone(part).acquire_many_owned(bytes.try_into().unwrap_or(u32::MAX))
        };
        tokio::select! {
            biased;
            permit = acquire(&self.common, count) => match &mut frame.common {
                Some(held) => held.merge(permit?),
                None => frame.common = Some(permit?),
            },
            permit = acquire(&self.reserve, frame.missing()) => frame.reserve = Some(permit?),
        }
        Ok(())
    }

    /// Waits for this time, and then until a frame waits for memory.
    pub(crate) async fn shortage_after(&self, time: Duration) {
        sleep(time).await;
        // A semaphore gives all that it has to its first waiter.
        while self.common.available_permits() > 0 || self.reserve.available_permits() > 0 {
            sleep(SHORTAGE_CHECK_INTERVAL).await;
        }
    }
}

/// A request's buffer. A queued batch keeps all of it in memory, also after the response.
pub(crate) struct Frame {
    bytes: Vec<u8>,
    length: usize,
    common: Option<OwnedSemaphorePermit>,
    reserve: Option<OwnedSemaphorePermit>,
}

impl Frame {
    pub(crate) const fn new(length: usize) -> Self {
        Self { bytes: Vec::new(), length, common: None, reserve: None }
    }

    pub(crate) const fn missing(&self) -> usize {
        self.length - self.bytes.len()
    }

    pub(crate) fn extend(&mut self, bytes: &[u8]) {
        if self.bytes.capacity() - self.bytes.len() < bytes.len() {
            // It doubles, but not beyond the frame.
            self.bytes.reserve_exact(self.bytes.len().max(bytes.len()).min(self.missing()));
        }
        self.bytes.extend_from_slice(bytes);
    }

    pub(crate) fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for Frame {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
