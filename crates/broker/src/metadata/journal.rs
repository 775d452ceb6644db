//! The durable state of a single node's controller: `metadata.journal`, if there is a data
//! directory.

use crate::log::storage_error;
use crate::storage::{Metadata, Store};
use crate::sync::lock;
use crate::tasks::block;
use kafka_coordination::ErrorCode;
use kafka_coordination::producer::ProducerIdBlock;
use std::io;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

/// Persists metadata changes, and allocates blocks of producer ids.
#[derive(Debug)]
pub(crate) enum Journal {
    OnDisk(Mutex<Metadata>, Arc<Store>),
    /// Keeps only the start of the next block of producer ids.
    InMemory(AtomicI64),
}

impl Journal {
    /// Reads the journal. `cluster_id` is used only if no journal exists yet. Changes no file.
    pub(super) fn open(store: Option<&Arc<Store>>, cluster_id: &str) -> io::Result<Self> {
        let Some(store) = store else { return Ok(Self::InMemory(AtomicI64::new(0))) };
        let metadata = Metadata::open(store, cluster_id.to_owned())?;
        Ok(Self::OnDisk(Mutex::new(metadata), Arc::clone(store)))
    }

    /// Locks the stored metadata, if there is a data directory.
    pub(super) fn lock_metadata(&self) -> Option<(MutexGuard<'_, Metadata>, &Store)> {
        match self {
            Self::OnDisk(metadata, store) => Some((lock(metadata), store)),
            Self::InMemory(_) => None,
        }
    }

    /// Stores a change, if there is a data directory.
    pub(super) fn write(
        &self,
        write: impl FnOnce(&mut Metadata, &Store) -> io::Result<()>,
    ) -> Result<(), ErrorCode> {
        let written = self.lock_metadata().map_or(Ok(()), |(mut it, store)| write(&mut it, store));
        written.map_err(|error| storage_error(&error))
    }

    /// Allocates a block of producer ids. It is persisted before it is used, so a restart never
    /// reuses it.
    pub(crate) fn allocate_producer_ids(&self) -> Option<ProducerIdBlock> {
        let length = ProducerIdBlock::LENGTH;
        let first = match self {
            Self::OnDisk(metadata, _) => {
                let allocated = block(|| lock(metadata).allocate_producer_id_block());
                allocated.map_err(|error| storage_error(&error)).ok()?.start
            }
            Self::InMemory(next) => next.fetch_add(length.into(), Ordering::Relaxed),
        };
        ProducerIdBlock::new(first, length).ok()
    }
}
