//! The files of the transaction index. They are written for Kafka's tools: the broker rebuilds the
//! index from the batches.

use super::LocalLog;
use super::files::TXN_INDEX_EXTENSION;
use crate::storage::disk;
use kafka_coordination::broker::{AbortedTransaction, PartitionLog};

/// Encodes a transaction index.
pub(super) fn encode<'a>(entries: impl IntoIterator<Item = &'a AbortedTransaction>) -> Vec<u8> {
    entries.into_iter().flat_map(AbortedTransaction::to_bytes).collect()
}

impl LocalLog {
    /// Adds the transaction that the last batch has aborted, if any, to the active segment's index.
    pub(super) fn update_txn_index(&mut self, state: &PartitionLog) {
        let Some(offset) = self.unindexed_marker.take() else { return };
        let Some(aborted) = state.transaction_index(offset..offset + 1).next() else { return };
        let entry = aborted.to_bytes();
        let position = self.segments.txn_index_entries * entry.len();
        self.segments.txn_index_entries += 1;
        if let (Some(files), Some(segment)) = (&self.files, self.segments.active_base()) {
            // After a failure the file stays incomplete until recovery rebuilds it.
            let _ =
                disk::append(&files.path(segment, TXN_INDEX_EXTENSION), position as u64, &entry);
        }
    }

    /// Rewrites the active segment's transaction index after a truncation.
    pub(super) fn rewrite_active_txn_index(&mut self, state: &PartitionLog) {
        let Some(segment) = self.segments.active_base() else { return };
        let entries = state.transaction_index(segment..i64::MAX);
        self.segments.txn_index_entries = entries.len();
        if let Some(path) =
            self.files.as_ref().map(|files| files.path(segment, TXN_INDEX_EXTENSION))
        {
            let _rebuilt_by_recovery = match entries.len() {
                0 => disk::remove(&path),
                _ => disk::replace(&path, &encode(entries)),
            };
        }
    }
}
