//! Restoring the cached batches that a snapshot lacks, from the log before the snapshot.

use alloc::collections::BTreeMap;

use super::batch::{Content, ProducerBatch, follows};
use super::entry::ProducerEntry;
use super::states::ProducerStates;

/// For each producer of a loaded snapshot, its latest batches that are in sequence.
#[derive(Debug, Default)]
pub(crate) struct EarlierBatches(BTreeMap<i64, ProducerEntry>);

impl EarlierBatches {
    /// Takes the next batch below the offset of the snapshot that `states` has loaded. A producer
    /// gets its window at the batch that the snapshot has of it. O(log producers).
    pub(crate) fn push(&mut self, batch: &ProducerBatch, states: &mut ProducerStates) {
        let Content::Data { base_sequence, .. } = batch.content else { return };
        let slot = states.table.find(batch.producer_id);
        let loaded = slot.and_then(|slot| states.table.slot_mut(slot, batch.producer_id));
        let Some((loaded, _)) = loaded else { return };
        let earlier = self.0.entry(batch.producer_id).or_insert(ProducerEntry::UNKNOWN);
        // A producer that has expired may use its sequences again, for other records.
        if !follows(earlier.window().last_sequence(), base_sequence) {
            *earlier = ProducerEntry::UNKNOWN;
        }
        let _ = earlier.apply(batch);
        let last_batch = |entry: &ProducerEntry| {
            entry.window().newest().map(|it| (entry.epoch(), it.last_sequence, it.last_offset))
        };
        if last_batch(earlier) == last_batch(loaded) {
            *loaded = ProducerEntry::new(
                loaded.epoch(),
                loaded.coordinator_epoch(),
                loaded.last_timestamp(),
                loaded.current_transaction(),
                *earlier.window(),
            );
        }
    }
}
