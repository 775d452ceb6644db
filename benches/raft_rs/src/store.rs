//! A store for raft-rs of the kind that the replica of `kraft` has: a `VecDeque` without a lock.
//! raft-rs's own `MemStorage` takes a lock in each call.

use raft::prelude::{Entry, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use std::collections::VecDeque;

#[derive(Default)]
pub struct Store {
    pub state: RaftState,
    entries: VecDeque<Entry>,
    /// The index and the term of the entry before `entries`.
    compacted_index: u64,
    compacted_term: u64,
}

impl Store {
    fn position(&self, index: u64) -> usize {
        usize::try_from(index - self.compacted_index - 1).unwrap()
    }

    /// Without faults, no entry is ever replaced.
    pub fn append(&mut self, entries: Vec<Entry>) {
        self.entries.extend(entries);
    }

    /// Removes the entries below this index.
    pub fn compact(&mut self, index: u64) {
        let count = self.position(index);
        self.compacted_term = self.entries[count - 1].term;
        self.compacted_index = index - 1;
        self.entries.drain(..count);
    }
}

impl Storage for Store {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(self.state.clone())
    }

    /// Like the replica's store, it applies no limit: no read is near one.
    fn entries(
        &self,
        low: u64,
        high: u64,
        _: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        Ok(self.entries.range(self.position(low)..self.position(high)).cloned().collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.compacted_index {
            return Ok(self.compacted_term);
        }
        Ok(self.entries[self.position(index)].term)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.compacted_index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.compacted_index + self.entries.len() as u64)
    }

    fn snapshot(&self, _: u64, _: u64) -> raft::Result<Snapshot> {
        Err(StorageError::SnapshotTemporarilyUnavailable.into())
    }
}
