//! Loading Kafka's snapshots, and moving the log start offset.

use crate::events::warn;
use alloc::vec::Vec;

use thiserror::Error;

use super::checkpoint_rows::{LoadedProducers, sort_transactions};
use super::replay::time_after;
use crate::producer::rules::stored_entry::SnapshotEntry;
use crate::producer::state::states::{NOTHING_REPLAYED, ProducerStates, expiry_timestamp};
use crate::producer::state::table::TableLoader;
use crate::producer::state::transactions::OngoingTransaction;
use crate::slab::existing;
use crate::time::Timestamp;

/// Why a checkpoint or a snapshot cannot be loaded. Nothing changed. The host deletes it, unless
/// the error is [`LaterFormat`](Self::LaterFormat).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the message of each variant explains its fields")]
#[non_exhaustive]
pub enum ProducerLoadError {
    /// Two entries of a snapshot have the same producer id, and are not just adjacent batches.
    ///
    /// Deviation: Kafka loads the later entry, and the transactions of both entries.
    #[error("producer {producer_id} occurs twice")]
    DuplicateProducer { producer_id: i64 },
    /// The transactions of two producers start at the same offset.
    ///
    /// Deviation: Kafka loads the snapshot, and fails when the second transaction ends.
    #[error("two transactions start at offset {first_offset}")]
    DuplicateTransaction { first_offset: i64 },
    /// A transaction starts at or after the snapshot's offset.
    ///
    /// Deviation: Kafka loads the snapshot.
    #[error("a transaction of producer {producer_id} starts at {first_offset}, not below {offset}")]
    TransactionBeyondEnd { producer_id: i64, first_offset: i64, offset: i64 },
    /// A batch would start below offset 0.
    ///
    /// Deviation: Kafka loads the snapshot.
    #[error(
        "the batch of producer {producer_id} starts {offset_delta} before offset {last_offset}"
    )]
    BeforeStart { producer_id: i64, last_offset: i64, offset_delta: i32 },
    /// The bytes are no checkpoint, or are damaged or cut.
    #[error("the checkpoint is corrupt: {reason}")]
    Corrupt { reason: &'static str },
    /// The file belongs to another log, or this log has lost or replaced the last batch that it covers.
    #[error(
        "the log does not have the checkpoint's last batch, which ends at offset {last_offset}"
    )]
    NotInLog { last_offset: i64 },
    /// A later release has written the checkpoint. Keep it, since it may be the only copy of some producers.
    #[error("a later release has written the checkpoint: upgrade, or delete it and its producers")]
    LaterFormat,
}

/// The log start offset, and snapshots.
impl ProducerStates {
    /// Handles a new log start offset. Producers and open transactions stay, even if all their
    /// records are deleted (KIP-360). They survive a restart only in a [checkpoint](Self::checkpoint).
    #[doc(alias = "onLogStartOffsetIncremented")]
    pub fn on_log_start(&mut self, offset: i64) {
        self.transactions.remove_with_marker_below(offset);
        self.pending_map_end_offset = self.pending_map_end_offset.max(offset);
        self.advance_map_end_offset();
        self.check_invariants(None);
    }

    pub(super) fn clear(&mut self, end_offset: i64) {
        self.kept_checkpoint = None;
        if self.config.reports_removed_ids {
            self.removed_ids.extend(self.table.ids_where(|_| true));
        }
        self.table.clear();
        self.eviction_heap = None;
        self.transactions.clear();
        self.mistakes.expect_replay();
        self.seen_end_offset = 0;
        self.replayed_time = NOTHING_REPLAYED;
        self.pending_map_end_offset = end_offset;
        self.advance_map_end_offset();
        self.revision += 1;
        self.check_invariants(None);
    }

    /// Replaces all producers and transactions with the contents of the snapshot at `offset`.
    /// Expired producers are skipped, unless they have an open transaction. Returns the number of
    /// skipped producers. With [`ExpiryTime::Append`](crate::producer::ExpiryTime::Append) none has expired.
    /// An otherwise valid entry with a negative id is no producer, and is ignored with a warning.
    ///
    /// Call it after a [`rebuild`](Self::rebuild) without a checkpoint, for the newest snapshot within
    /// the log's offsets. Then [`replay`](Self::replay) the log from `offset` on.
    ///
    /// # Errors
    /// [`ProducerLoadError`]. It is [`NotInLog`](ProducerLoadError::NotInLog) if the snapshot is above
    /// the end of a rebuilt log.
    pub fn load_snapshot(
        &mut self,
        offset: i64,
        entries: impl IntoIterator<Item = SnapshotEntry>,
        now: Timestamp,
    ) -> Result<usize, ProducerLoadError> {
        // Its batches are not in the log, and their retries would be acknowledged.
        if self.rebuilt_until >= 0 && offset > self.rebuilt_until.max(self.pending_map_end_offset) {
            return Err(ProducerLoadError::NotInLog { last_offset: offset - 1 });
        }
        let entries = entries.into_iter();
        let capacity = entries.size_hint().0;
        let mut table = TableLoader::new(capacity, self.config.hash_seed);
        let mut ongoing = Vec::new();
        let (mut time_before, mut replayed_time) = (NOTHING_REPLAYED, NOTHING_REPLAYED);
        let mut ignored = 0_usize;
        let mut previous: Option<SnapshotEntry> = None;
        for snapshot_entry in entries {
            // This check covers ignored entries too: an invalid one marks a stored checkpoint that
            // lacks the state of its log, and must not be restored.
            check_entry(&snapshot_entry, offset)?;
            let is_new = previous.is_none_or(|it| !it.is_earlier_batch_of(&snapshot_entry));
            previous = Some(snapshot_entry);
            // A batch with a negative id has no producer, and must not count as the retry of another.
            let producer_id = snapshot_entry.producer_id;
            if producer_id < 0 {
                ignored += 1;
                continue;
            }
            if is_new {
                table.push(producer_id);
                time_before = replayed_time;
            }
            let Some((entry, timestamp)) = existing(table.last_mut()) else { continue };
            entry.load(&snapshot_entry);
            if is_new && let Some(first_offset) = entry.current_transaction() {
                ongoing.push(OngoingTransaction { first_offset, producer_id, position: None });
            }
            // Of a producer's entries, only the last has its timestamp.
            replayed_time = time_after(time_before, entry.last_timestamp(), now);
            let last_seen = self.config.estimate_append_time(entry.last_timestamp(), now);
            *timestamp = expiry_timestamp(&self.config, entry, last_seen);
        }
        let table = table.finish();
        let table =
            table.map_err(|producer_id| ProducerLoadError::DuplicateProducer { producer_id })?;
        if let Some(first_offset) = sort_transactions(&mut ongoing) {
            return Err(ProducerLoadError::DuplicateTransaction { first_offset });
        }
        if ignored > 0 {
            warn!(offset, ignored, "snapshot entries with a negative producer id are ignored");
        }
        let expiry_cutoff = self.expiry_cutoff(now);
        let is_expired = |timestamp| expiry_cutoff.is_some_and(|cutoff| timestamp <= cutoff);
        let expired = table.count_where(is_expired);

        self.restore(LoadedProducers { table, ongoing, end_offset: offset, replayed_time });
        if self.config.reports_removed_ids {
            self.removed_ids.extend(self.table.ids_where(is_expired));
        }
        self.table.remove_where(is_expired, expired);
        self.evict_for(0, now);
        Ok(expired)
    }
}

/// Checks that this entry is valid in a snapshot at `offset`.
fn check_entry(snapshot_entry: &SnapshotEntry, offset: i64) -> Result<(), ProducerLoadError> {
    let &SnapshotEntry { producer_id, last_offset, offset_delta, .. } = snapshot_entry;
    if last_offset >= 0 && i64::from(offset_delta) > last_offset {
        return Err(ProducerLoadError::BeforeStart { producer_id, last_offset, offset_delta });
    }
    let first_offset = snapshot_entry.current_txn_first_offset;
    if first_offset >= offset {
        return Err(ProducerLoadError::TransactionBeyondEnd { producer_id, first_offset, offset });
    }
    Ok(())
}
