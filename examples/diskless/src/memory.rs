//! The memory that the requests of all connections share.
//!
//! A frame gets memory for the bytes that have come, so a length alone costs nothing. Partly received
//! frames could then take it all, and wait for each other. So a part is kept in reserve, from which a
//! frame takes all that it still lacks: it never waits again, and its memory comes back.

use crate::throttle::Throttle;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;
use tracing::warn;

const MAX_FRAME_BYTES: usize = 16 << 20;
const SHORTAGE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct RequestMemory {
    pub(crate) frame_bytes_max: usize,
    common: Arc<Semaphore>,
    reserve: Arc<Semaphore>,
    shortages: Throttle,
}

impl RequestMemory {
    pub(crate) fn new(bytes: usize) -> Self {
        let frame_bytes_max = MAX_FRAME_BYTES.min(bytes / 2);
        Self {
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
        if self.common.available_permits() < count && self.shortages.is_due() {
            warn!(limit = "request_bytes", "a limit of the broker is reached");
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
        while self.common.available_permits() > 0 {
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
