//! The calls of a queue that keeps the index of its aborted transactions.

use alloc::vec::Vec;

use super::ProducerQueue;
use crate::aborted_transaction::AbortedTransaction;
use crate::error_code::ErrorCode;
use crate::events::warn;
use crate::producer::state::aborted_index::{AbortedIndex, CommittedFetch};
use crate::time::Timestamp;

/// The transaction index.
impl<T> ProducerQueue<T> {
    /// Makes a new queue keep the index of its aborted transactions, for [`begin_fetch`](Self::begin_fetch).
    /// It then has no [`Aborted`](super::ProducerEvent::Aborted) events, and its checkpoints contain the index.
    /// Each queue reads those, but `PartitionProducers`, `ProducerStates` and version 0.4.0 fail them with
    /// [`LaterFormat`](crate::producer::PartitionProducersError::LaterFormat).
    ///
    /// Each abort that the log has takes 32 bytes of a vector, and 34 of each checkpoint. There is no limit,
    /// and [`stats`](Self::stats) counts them.
    ///
    /// A host may switch to this at any start. Its loads then read the whole log, until it has stored a new
    /// checkpoint. From then on it may switch back likewise, with an empty index of its own.
    #[must_use]
    pub fn with_transaction_index(mut self) -> Self {
        // A load that has begun without the index would leave it without the earlier transactions.
        if !self.needs_load() {
            drop(self.begin_load(0, Timestamp::default()));
        }
        Self { index: Some(AbortedIndex::default()), ..self }
    }

    /// Begins a `read_committed` fetch from `offset`. Then read the log, which needs no lock, and call
    /// [`finish_fetch`](Self::finish_fetch). O(1).
    ///
    /// # Errors
    /// Those of [`last_stable_offset`](Self::last_stable_offset). `UNKNOWN_SERVER_ERROR` unless the queue
    /// [keeps its index](Self::with_transaction_index).
    pub fn begin_fetch(&self, offset: i64) -> Result<CommittedFetch, ErrorCode> {
        let Some(index) = &self.index else {
            warn!(
                host_must = "ProducerQueue::with_transaction_index",
                "A fetch fails, since the queue does not keep its transaction index."
            );
            return Err(ErrorCode::UnknownServerError);
        };
        Ok(index.begin_fetch(offset..self.last_stable_offset(index.start_offset)?))
    }

    /// Returns how many bytes of `batches` the response has, and their aborted transactions. Those whose markers
    /// compaction has removed are left out. O(batches), and that of [`aborted_between`](crate::producer::aborted_between).
    ///
    /// `batches` is the log from the first batch that reaches the fetch offset. It may end anywhere, but a
    /// consumer gets on only if that first batch is whole.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER` if a load or [`retain_aborted`](Self::retain_aborted) has changed the index
    /// meanwhile. `OFFSET_OUT_OF_RANGE` below the [start offset](Self::set_start_offset), and `CORRUPT_MESSAGE`
    /// if the first batch has a wrong header, or if the batches have aborted records and lack their marker.
    pub fn finish_fetch(
        &self,
        fetch: CommittedFetch,
        batches: &[u8],
    ) -> Result<(usize, Vec<AbortedTransaction>), ErrorCode> {
        self.index.as_ref().ok_or(ErrorCode::NotLeaderOrFollower)?.finish_fetch(fetch, batches)
    }

    /// Reports that the log now starts at `offset`, so that the queue's index forgets what is deleted. Without this
    /// call, only the next load does that. O(1), and O(index) if the offset has risen.
    pub fn set_start_offset(&mut self, offset: i64) {
        self.index.iter_mut().for_each(|it| it.trim(offset));
    }

    /// Frees the entries of the queue's index whose markers compaction has removed. Without this call, the
    /// index of a compacted log only grows. O(index).
    ///
    /// `has_marker` gets the offset of each abort marker. **Return `true` unless it is durably gone**, or consumers
    /// get that transaction's records.
    pub fn retain_aborted(&mut self, has_marker: impl FnMut(i64) -> bool) {
        if let Some(index) = &mut self.index {
            index.retain(has_marker);
        }
    }
}
