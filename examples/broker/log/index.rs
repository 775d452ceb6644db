//! The files of the transaction index. They are written for Kafka's tools: the broker rebuilds the
//! index from the batches.

use super::LocalLog;
use super::files::TXN_INDEX_EXTENSION;
use crate::storage::disk;
use bytes::BufMut;
use kafka_coordination::broker::{AbortedTransaction, PartitionLog};

/// The size and the version of an entry.
const ENTRY_BYTES: usize = 34;
const VERSION: i16 = 0;

/// Encodes a transaction index.
pub(super) fn encode<'a>(entries: impl IntoIterator<Item = &'a AbortedTransaction>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for entry in entries {
        bytes.put_i16(VERSION);
        bytes.put_i64(entry.producer_id);
        bytes.put_i64(entry.first_offset);
        bytes.put_i64(entry.last_offset);
        bytes.put_i64(entry.last_stable_offset);
    }
    bytes
}

impl LocalLog {
    /// Adds the transaction that the last batch has aborted, if any, to the active segment's index.
    pub(super) fn update_txn_index(&mut self, state: &PartitionLog) {
        let Some(offset) = self.unindexed_marker.take() else { return };
        let Some(aborted) = state.transaction_index(offset..offset + 1).next() else { return };
        let position = self.segments.count_txn_index_entry() * ENTRY_BYTES;
        if let (Some(files), Some(segment)) = (&self.files, self.segments.active_base()) {
            // After a failure the file stays incomplete until recovery rebuilds it.
            let _ = disk::append(
                &files.path(segment, TXN_INDEX_EXTENSION),
                position as u64,
                &encode([aborted]),
            );
        }
    }

    /// Rewrites the active segment's transaction index after a truncation.
    pub(super) fn rewrite_active_txn_index(&mut self, state: &PartitionLog) {
        let Some(segment) = self.segments.active_base() else { return };
        let entries = state.transaction_index(segment..i64::MAX);
        self.segments.set_txn_index_entries(entries.len());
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
