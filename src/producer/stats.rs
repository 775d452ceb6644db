//! Gauges of a partition's producer state, for a host's metrics.

use super::entry::ProducerEntry;
use super::states::ProducerStates;
use super::transactions::UnreplicatedTransaction;
use super::verification::Verification;

/// The gauges of a [`PartitionProducers`](super::PartitionProducers) or a [`ProducerStates`].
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
    /// Verifications that wait for a coordinator, or for their batch.
    pub verifications: usize,
    /// The estimated memory of all of the above, in bytes.
    pub bytes: usize,
}

impl ProducerStates {
    /// Returns the gauges. O(1).
    pub fn stats(&self) -> ProducerStats {
        /// The estimated overhead per item: its key, its hash table entry and its expiration
        /// timestamp.
        const ITEM_OVERHEAD_BYTES: usize = 40;
        let producers = self.table.len();
        let ongoing_transactions = self.transactions.ongoing_count();
        let unreplicated_transactions = self.transactions.unreplicated_count();
        let verifications = self.verifications.len();
        let transactions = ongoing_transactions + unreplicated_transactions;
        ProducerStats {
            producers,
            ongoing_transactions,
            unreplicated_transactions,
            verifications,
            bytes: producers * (ITEM_OVERHEAD_BYTES + size_of::<ProducerEntry>())
                + transactions * (ITEM_OVERHEAD_BYTES + size_of::<UnreplicatedTransaction>())
                + verifications * (ITEM_OVERHEAD_BYTES + size_of::<Verification>()),
        }
    }
}
