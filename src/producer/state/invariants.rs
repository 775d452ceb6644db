//! What a debug build checks after each call that changes producers or transactions.

use super::states::ProducerStates;
use super::table::NEVER_EXPIRES;

impl ProducerStates {
    /// Checks the transactions, and the producers that a call has changed. O(1) for each.
    ///
    /// It does not compare a producer with the transactions: a host may commit the append of
    /// another partition, which is not always detected.
    pub(super) fn check_invariants(&self, producer_ids: impl IntoIterator<Item = i64>) {
        if !cfg!(debug_assertions) {
            return;
        }
        debug_assert!(
            self.transactions.has_unconfirmed()
                || self.map_end_offset == self.pending_map_end_offset,
            "the map end offset is held back without an unconfirmed transaction"
        );
        debug_assert!(self.transactions.is_consistent(), "the first unstable offset is wrong");
        // A producer that the call has evicted is not found.
        for (slot, entry) in producer_ids.into_iter().filter_map(|id| self.table.find_entry(id)) {
            debug_assert_eq!(
                self.table.timestamp(slot) == Some(NEVER_EXPIRES),
                entry.current_transaction().is_some(),
                "exactly the producers with an open transaction never expire"
            );
        }
    }

    /// All producer ids, for the check of a call that has visited all producers.
    pub(super) fn producer_ids(&self) -> impl Iterator<Item = i64> {
        self.table.ids_where(|_| true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::producer::fixtures::{NOW, batch, replicated};

    #[test]
    #[cfg_attr(debug_assertions, should_panic = "never expire")]
    fn a_debug_build_finds_a_producer_that_cannot_expire_without_a_transaction() {
        let mut states = replicated(&[batch(5, 0, 0), batch(7, 0, 1)]);
        let slot = states.table.find(7).unwrap();
        *states.table.slot_mut(slot, 7).unwrap().1 = NEVER_EXPIRES;
        assert_eq!(states.expire(NOW.saturating_add(86_400_000)), 1);
    }
}
