//! Gauges of a partition's producer state, for a host's metrics.

use alloc::vec::Vec;

use super::expiry::EvictionHeap;
use super::states::ProducerStates;
use crate::heap;

/// The gauges of a [`PartitionProducers`](crate::producer::PartitionProducers), a
/// [`ProducerQueue`](crate::producer::ProducerQueue) or a [`ProducerStates`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProducerStats {
    /// Known producer ids.
    pub producers: usize,
    /// Transactions whose marker is not appended yet, or that await
    /// [`confirm_completed`](ProducerStates::confirm_completed).
    pub ongoing_transactions: usize,
    /// Transactions whose marker is not below the high watermark.
    pub unreplicated_transactions: usize,
    /// The entries of a [queue's transaction index](crate::producer::ProducerQueue::with_transaction_index).
    pub aborted_transactions: usize,
    /// Verifications that wait for a coordinator, or for their batch.
    pub verifications: usize,
    /// How many producers were evicted at the [limit](crate::producer::ProducerConfig::with_producers_max) since
    /// the value was created. The retry of an evicted producer is stored twice.
    pub evictions: u64,
    /// What counts for the [limit of a queue](crate::producer::ProducerQueue::set_max_bytes).
    pub queued_bytes: usize,
    /// The estimated memory of the partition in bytes, with the value itself, its spare capacity, and a
    /// checkpoint that is kept back. A load that is under way is not counted.
    pub bytes: usize,
}

impl ProducerStates {
    /// Returns the gauges. O(1).
    pub fn stats(&self) -> ProducerStats {
        let kept_checkpoint = self.kept_checkpoint.as_ref();
        let bytes = size_of::<Self>()
            + self.table.heap_bytes()
            + self.eviction_heap.as_ref().map_or(0, EvictionHeap::heap_bytes)
            + heap::array::<i64>(self.removed_ids.capacity())
            + self.transactions.heap_bytes()
            + self.verifications.heap_bytes()
            + kept_checkpoint.map_or(0, |it| {
                heap::array::<(i64, Vec<u8>)>(1) + heap::allocation(it.1.capacity())
            })
            + self.spare_buffer.as_ref().map_or(0, |it| it.heap_bytes());
        ProducerStats {
            producers: self.table.len(),
            ongoing_transactions: self.transactions.ongoing_count(),
            unreplicated_transactions: self.transactions.unreplicated_count(),
            aborted_transactions: 0,
            verifications: self.verifications.len(),
            evictions: self.evictions,
            queued_bytes: 0,
            bytes,
        }
    }
}
