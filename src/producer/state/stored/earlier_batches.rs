//! Restoring the cached batches that one of Kafka's snapshots lacks, from the log before the snapshot.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;

use crate::producer::rules::batch::{Content, ProducerBatch, follows};
use crate::producer::rules::entry::ProducerEntry;
use crate::producer::rules::stored_entry::SnapshotEntry;
use crate::producer::state::states::{ProducerStates, expiry_timestamp};
use crate::time::Timestamp;

/// For each producer of a loaded snapshot, its newest entry there, and its latest batches that are in
/// sequence.
#[derive(Debug, Default)]
pub(crate) struct EarlierBatches(BTreeMap<i64, (SnapshotEntry, Option<Box<ProducerEntry>>)>);

impl EarlierBatches {
    pub(crate) fn new(snapshot: &[SnapshotEntry]) -> Self {
        let mut producers = BTreeMap::new();
        producers.extend(snapshot.iter().map(|it| (it.producer_id, (*it, None))));
        Self(producers)
    }

    /// Takes the next batch below the offset of the snapshot that `states` has loaded. A producer
    /// gets its window at the batch that the snapshot has of it. O(log producers).
    ///
    /// A snapshot has the timestamps of the records, so by these its load skips an active producer
    /// of old records as expired. Such a producer returns here, as it would in a replay.
    pub(crate) fn push(
        &mut self,
        batch: &ProducerBatch,
        states: &mut ProducerStates,
        now: Timestamp,
    ) {
        let Content::Data { base_sequence, .. } = batch.content else { return };
        let id = batch.producer_id;
        let Some((in_snapshot, earlier)) = self.0.get_mut(&id) else { return };
        let earlier = &mut **earlier.get_or_insert_with(|| Box::new(ProducerEntry::UNKNOWN));
        // A producer that has expired may use its sequences again, for other records.
        if !follows(earlier.window().last_sequence(), base_sequence) {
            *earlier = ProducerEntry::UNKNOWN;
        }
        let _ = earlier.apply(batch);
        let last_batch = |entry: &ProducerEntry| {
            entry.window().newest().map(|it| (entry.epoch(), it.last_sequence, it.last_offset))
        };
        let loaded = ProducerEntry::from(&*in_snapshot);
        if last_batch(earlier) != last_batch(&loaded) {
            return;
        }
        let restored = ProducerEntry::new(
            loaded.epoch(),
            loaded.coordinator_epoch(),
            loaded.last_timestamp(),
            loaded.current_transaction(),
            *earlier.window(),
        );
        let last_seen = expiry_timestamp(&states.config, &restored, now);
        if let Some((entry, _)) = states.table.find(id).and_then(|it| states.table.slot_mut(it, id))
        {
            // The snapshot may have more batches than the host has passed.
            if restored.window().len() > entry.window().len() {
                *entry = restored;
            }
        } else if states.excess_producers(1) == 0 {
            states.table.insert(id, &restored, last_seen);
            states.eviction_heap = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::producer::ProducerConfig;
    use crate::producer::fixtures::{NOW, batch, replicated};
    use alloc::vec::Vec;

    /// Loads the snapshot at the end of `log` at this time, and then reads the log. Returns the
    /// offsets of each producer's cached batches.
    fn restore(log: &[ProducerBatch], config: ProducerConfig, now: Timestamp) -> Vec<Vec<i64>> {
        let original = replicated(log);
        let snapshot: Vec<_> =
            original.producers().map(|(id, entry)| SnapshotEntry::new(id, entry)).collect();
        let mut states = ProducerStates::new(config);
        states.load_snapshot(original.map_end_offset(), snapshot.iter().copied(), now).unwrap();
        let mut earlier = EarlierBatches::new(&snapshot);
        for batch in log {
            earlier.push(batch, &mut states, now);
        }
        let offsets =
            |entry: &ProducerEntry| entry.window().iter().map(|it| it.last_offset).collect();
        states.producers().map(|(_, entry)| offsets(entry)).collect()
    }

    #[test]
    fn a_producer_gets_its_latest_batches_that_are_in_sequence() {
        let log = [batch(1, 0, 0), batch(2, 0, 1), batch(1, 1, 2), batch(2, 0, 3), batch(2, 1, 4)];
        assert_eq!(restore(&log, ProducerConfig::default(), NOW), [[0, 2], [3, 4]]);
    }

    #[test]
    fn a_window_of_the_snapshot_is_never_shortened() {
        let log: Vec<_> = (0..5).map(|it| batch(1, it, it.into())).collect();
        let snapshot: Vec<_> = replicated(&log).snapshot_entries().collect();
        let mut states = ProducerStates::new(ProducerConfig::default());
        states.load_snapshot(5, snapshot.iter().copied(), NOW).unwrap();
        let mut earlier = EarlierBatches::new(&snapshot);
        for batch in log.iter().skip(3) {
            earlier.push(batch, &mut states, NOW);
        }
        assert_eq!(states.producer(1).unwrap().window().len(), 5);
    }

    #[test]
    fn producers_that_the_load_has_skipped_return_up_to_the_limit() {
        let log = [batch(1, 0, 0), batch(1, 1, 1), batch(2, 0, 2), batch(2, 1, 3)];
        let a_day_later = NOW.saturating_add(86_400_000);
        // With the append time, a load skips no producer.
        let config =
            ProducerConfig::default().with_expiry_time(crate::producer::ExpiryTime::Record);
        assert_eq!(restore(&log, config.clone(), a_day_later), [[0, 1], [2, 3]]);
        let limited = config.with_producers_max(1).unwrap();
        assert_eq!(restore(&log, limited, a_day_later), [[0, 1]]);
    }
}
