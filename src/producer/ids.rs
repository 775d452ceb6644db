//! Producer id allocation: each block of ids goes to one broker, and each id to one producer.

use thiserror::Error;

use crate::error_code::ErrorCode;
use crate::time::Monotonic;

/// The backoff after a failed block request, in milliseconds.
const RETRY_BACKOFF_MS: i64 = 50;

/// Consecutive producer ids that one broker may assign. Kafka: `ProducerIdsBlock`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[doc(alias = "ProducerIdsBlock")]
pub struct ProducerIdBlock {
    first: i64,
    /// Exclusive.
    end: i64,
}

/// A first id and a length that do not form a valid block of producer ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("{length} producer ids from {first} on")]
pub struct InvalidProducerIdBlock {
    first: i64,
    length: i32,
}

impl ProducerIdBlock {
    /// The block size of Kafka's controller.
    pub const LENGTH: i32 = 1_000;

    /// `length` ids from `first` on.
    ///
    /// # Errors
    /// [`InvalidProducerIdBlock`], if an argument is negative or the ids do not fit into 63 bits.
    pub const fn new(first: i64, length: i32) -> Result<Self, InvalidProducerIdBlock> {
        match first.checked_add(length as i64) {
            Some(end) if first >= 0 && length >= 0 => Ok(Self { first, end }),
            _ => Err(InvalidProducerIdBlock { first, length }),
        }
    }

    /// The first id.
    pub const fn first(&self) -> i64 {
        self.first
    }

    /// The exclusive end, where the next block starts. Persist it before the block is used, so that
    /// no id is reused after a restart.
    pub const fn end(&self) -> i64 {
        self.end
    }

    /// The producer id at which the next block is prefetched: nine tenths into this block.
    fn prefetch_at(&self) -> i64 {
        let length = i128::from(self.end) - i128::from(self.first);
        self.first + i64::try_from(length * 9 / 10).unwrap_or_default()
    }
}

/// Assigns producer ids from blocks. No id is returned twice, unless a block is granted twice.
/// Kafka: `RPCProducerIdManager`.
///
/// A broker requests its blocks from the controller (`AllocateProducerIds`), so that all brokers of
/// a cluster assign different ids. A single broker uses
/// `broker::LocalProducerIds`, or allocates the blocks itself:
///
/// ```
/// use kafka_coordination::Monotonic;
/// use kafka_coordination::producer::{ProducerIdBlock, ProducerIds};
///
/// let now = Monotonic::from_millis(0);
/// let mut stored = 5_000; // The next free id, as it was read from the disk.
/// let mut ids = ProducerIds::new();
/// let mut next_id = || loop {
///     let id = ids.take(now);
///     if ids.poll_request() {
///         let block = ProducerIdBlock::new(stored, ProducerIdBlock::LENGTH)?;
///         stored = block.end(); // Persist this before the block is used.
///         ids.granted(block, now);
///     }
///     if let Ok(id) = id {
///         return Ok(id);
///     }
/// };
/// assert_eq!((next_id()?, next_id()?), (5_000, 5_001));
/// # Ok::<(), kafka_coordination::producer::InvalidProducerIdBlock>(())
/// ```
#[derive(Clone, Debug, Default)]
#[doc(alias("ProducerIdManager", "RPCProducerIdManager"))]
pub struct ProducerIds {
    current_block: Option<ProducerIdBlock>,
    next_id: i64,
    next_block: Option<ProducerIdBlock>,
    /// Whether a block was requested and is not in use yet.
    is_requesting: bool,
    /// Whether the host has yet to send the block request.
    must_request: bool,
    /// No block is requested before this time.
    backoff_until: Option<Monotonic>,
}

impl ProducerIds {
    /// Creates an allocator without ids. The first call of [`take`](Self::take) requests a block.
    pub const fn new() -> Self {
        Self {
            current_block: None,
            next_id: 0,
            next_block: None,
            is_requesting: false,
            must_request: false,
            backoff_until: None,
        }
    }

    /// The next producer id. Call [`poll_request`](Self::poll_request) afterwards. O(1).
    ///
    /// # Errors
    /// `COORDINATOR_LOAD_IN_PROGRESS` if the next block has not arrived. The client retries.
    #[doc(alias = "generateProducerId")]
    pub fn take(&mut self, now: Monotonic) -> Result<i64, ErrorCode> {
        if self.current_block.is_none_or(|block| self.next_id >= block.end)
            && let Some(next) = self.next_block.take()
        {
            self.current_block = Some(next);
            self.next_id = next.first;
            self.is_requesting = false;
        }
        let Some(block) = self.current_block.filter(|block| self.next_id < block.end) else {
            self.request_block(now);
            return Err(ErrorCode::CoordinatorLoadInProgress);
        };
        let id = self.next_id;
        self.next_id += 1;
        if id == block.prefetch_at() {
            self.request_block(now);
        }
        Ok(id)
    }

    fn request_block(&mut self, now: Monotonic) {
        let is_backing_off = self.backoff_until.is_some_and(|until| now < until);
        if !self.is_requesting && self.next_block.is_none() && !is_backing_off {
            (self.is_requesting, self.must_request) = (true, true);
        }
    }

    /// Whether the host must request a block. Returns `true` once per request; then report the
    /// outcome with [`granted`](Self::granted), [`refused`](Self::refused) or
    /// [`timed_out`](Self::timed_out).
    #[must_use = "it is `true` only once, and a block must then be requested"]
    pub const fn poll_request(&mut self) -> bool {
        core::mem::replace(&mut self.must_request, false)
    }

    /// Handles a granted block. A block that starts before the end of the current block is treated
    /// as a failed request, as some of its ids may be in use.
    pub fn granted(&mut self, block: ProducerIdBlock, now: Monotonic) {
        if self.current_block.is_some_and(|current| block.first < current.end) {
            self.refused(now);
            return;
        }
        self.next_block = Some(block);
        self.backoff_until = None;
    }

    /// Handles an error response or a lost connection. The next request backs off for 50 ms.
    pub const fn refused(&mut self, now: Monotonic) {
        self.backoff_until = Some(now.saturating_add(RETRY_BACKOFF_MS));
        self.is_requesting = false;
    }

    /// Handles a request timeout. The next request does not back off.
    pub const fn timed_out(&mut self) {
        self.is_requesting = false;
    }
}
