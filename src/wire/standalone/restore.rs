//! The restoring of the index from a checkpoint and its parts.
//!
//! A part may still have a row that a copy has replaced. The row of that copy is in a later part, or is dead
//! for a reason that also covers the old row. So of two rows at one offset, that of the later write counts.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Reverse;

use super::format::{self, Damage, Object, Opened};
use super::index::StoredBatch;
use super::logs::Logs;
use super::rebuild::Rebuild;
use super::rows::{self, Listing, WriteSize};
use crate::topic::TopicIdPartition;

/// The rows that a load has read so far.
#[derive(Debug, Default)]
pub(super) struct IndexLoad {
    batches: BTreeMap<TopicIdPartition, Vec<StoredBatch>>,
    sizes: BTreeMap<u64, WriteSize>,
}

impl IndexLoad {
    pub(super) fn add_part(
        &mut self,
        logs: &mut Logs,
        object: Object,
        bytes: &[u8],
    ) -> Result<(), Damage> {
        let Opened::Version2 { mut header, .. } = format::open(object, bytes)? else {
            return Err("it has the wrong format version".into());
        };
        let mut listing = Listing::of(rows::rows(&mut header)?);
        if header.len() > 0 {
            listing.read_details(&mut header)?;
        }
        let write = listing.rows.first().map(|(_, batch)| batch.write);
        if let Some((_, part)) = write.and_then(|write| logs.objects.parts.of_write(write)) {
            part.stored_rows = listing.rows.len();
        }
        self.add(logs, listing);
        Ok(())
    }

    pub(super) fn add(&mut self, logs: &Logs, listing: Listing) {
        for (partition, batch) in listing.rows {
            // Format version 2 has no sizes, but a write reaches at least to the end of its last row.
            let size = self.sizes.entry(batch.write).or_default();
            *size = batch.bytes().end.max(*size);
            if !logs.is_removed(&(partition, batch)) {
                self.batches.entry(partition).or_default().push(batch);
            }
        }
        self.sizes.extend(listing.sizes);
    }

    /// Fills the empty indexes of `logs`.
    pub(super) fn finish(self, logs: &mut Logs, rebuild: &Rebuild) -> Result<(), Damage> {
        for (partition, mut batches) in self.batches {
            for moved in batches.extract_if(.., |batch| rebuild.is_moved(batch)) {
                // Its write may be lost instead. Once the damaged parts are back, a load needs this row.
                if let Some((_, part)) = logs.objects.parts.of_write(moved.write) {
                    part.is_damaged = true;
                }
            }
            batches.sort_by_key(|batch| (batch.base_offset, Reverse(batch.write)));
            batches.dedup_by_key(|batch| batch.base_offset);
            for batch in batches {
                logs.index((partition, batch))?;
            }
        }
        for (write, size) in self.sizes {
            logs.objects.writes.set_size(write, size);
        }
        logs.objects.remove_dead_parts(logs.next_write);
        Ok(())
    }
}
