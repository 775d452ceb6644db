//! The producers of a checkpoint, also of one of the `broker` layer. They are, in Kafka's
//! non-flexible encoding:
//!
//! ```text
//! [id: int64, start of its expiration: int64, ProducerEntry::to_bytes: bytes]
//! ```
//!
//! A checkpoint is taken under the log's lock, and a partition serves nothing while one is loaded. So
//! both directions pass over the producers once, and allocate nothing for a single producer.

use alloc::vec::Vec;

use crate::codec::{Reader, VarlongWriter, put_bytes, put_count};
use crate::producer::state::states::{NOTHING_REPLAYED, ProducerStates, expiry_timestamp};
use crate::producer::state::table::{ProducerTable, TableLoader};
use crate::producer::state::transactions::OngoingTransaction;
use crate::slab::existing;
use crate::sort::sort_by_key;
use crate::time::Timestamp;

/// The size of a row without batches, whose varints have one byte each.
const MIN_ROW_SIZE: usize = 26;

/// About the size of a row with five batches.
const USUAL_ROW_SIZE: usize = 72;

/// The checked contents of a checkpoint or a snapshot.
#[derive(Debug)]
pub(in crate::producer) struct LoadedProducers {
    pub(super) table: ProducerTable,
    /// By first offset.
    pub(super) ongoing: Vec<OngoingTransaction>,
    pub(super) end_offset: i64,
    pub(super) replayed_time: Timestamp,
}

/// Sorts the transactions by their first offsets, and returns one that occurs twice.
pub(super) fn sort_transactions(ongoing: &mut [OngoingTransaction]) -> Option<i64> {
    sort_by_key(ongoing, |it| it.first_offset);
    let first_offsets = ongoing.iter().map(|it| it.first_offset);
    let mut pairs = first_offsets.clone().zip(first_offsets.skip(1));
    pairs.find_map(|(one, next)| (one == next).then_some(one))
}

impl ProducerStates {
    /// Appends the rows of all producers to `out`, by ascending id.
    #[cfg(feature = "coordinators")]
    pub(crate) fn put_rows(&self, out: &mut Vec<u8>) {
        self.put_rows_of(self.table.sorted_slots().into_iter(), out);
    }

    pub(super) fn put_rows_of(&self, slots: impl ExactSizeIterator<Item = u32>, out: &mut Vec<u8>) {
        put_count(slots.len(), out);
        out.reserve(slots.len() * USUAL_ROW_SIZE);
        let mut buffer = VarlongWriter::BUFFER;
        for slot in slots {
            if let Some((id, entry)) = existing(self.table.id(slot).zip(self.table.entry(slot))) {
                let last_seen = self.last_seen(slot, entry).as_millis();
                out.extend_from_slice([id, last_seen].map(i64::to_be_bytes).as_flattened());
                put_bytes(Some(entry.encode(VarlongWriter::new(&mut buffer))), out);
            }
        }
    }

    /// Replaces the producers by those of the rows, in a log that ends at `end_offset`. If a row is
    /// wrong, the result is `None`, and nothing has changed.
    #[cfg(feature = "coordinators")]
    pub(crate) fn restore_rows(&mut self, reader: &mut Reader<'_>, end_offset: i64) -> Option<()> {
        self.restore(self.read_rows(reader, end_offset, |stored| stored)?);
        self.mark_restored();
        Some(())
    }

    /// Reads and checks the rows. `append_time` converts the start of each producer's expiration.
    pub(super) fn read_rows(
        &self,
        reader: &mut Reader<'_>,
        end_offset: i64,
        mut append_time: impl FnMut(Timestamp) -> Timestamp,
    ) -> Option<LoadedProducers> {
        let count = u32::try_from(reader.int32("producers").ok()?).ok()?;
        // The table is allocated for this count, so the bytes must be able to hold as many rows.
        if count as usize > reader.len() / MIN_ROW_SIZE {
            return None;
        }
        let mut ongoing = Vec::new();
        let mut table = TableLoader::new(count as usize, self.config.hash_seed);
        for _ in 0..count {
            let producer_id = reader.int64("producer id").ok().filter(|id| *id >= 0)?;
            let last_seen = append_time(Timestamp::from_millis(reader.int64("timestamp").ok()?));
            table.push(producer_id);
            let (entry, timestamp) = existing(table.last_mut())?;
            entry.decode(reader.nullable_bytes("producer").ok()??).ok()?;
            // The retry of a batch beyond the log's end would be acknowledged, and not stored.
            if entry.window().reaches(end_offset) || entry.current_transaction() >= Some(end_offset)
            {
                return None;
            }
            if let Some(first_offset) = entry.current_transaction() {
                ongoing.push(OngoingTransaction { first_offset, producer_id, position: None });
            }
            *timestamp = expiry_timestamp(&self.config, entry, last_seen);
        }
        let table = table.finish().ok()?;
        let is_valid = sort_transactions(&mut ongoing).is_none();
        let replayed_time = NOTHING_REPLAYED;
        is_valid.then_some(LoadedProducers { table, ongoing, end_offset, replayed_time })
    }

    /// Replaces all producers and transactions.
    pub(in crate::producer) fn restore(&mut self, loaded: LoadedProducers) {
        let LoadedProducers { table, ongoing, end_offset, replayed_time } = loaded;
        self.clear(end_offset);
        self.table = table;
        self.seen_end_offset = end_offset;
        self.replayed_time = replayed_time;
        for transaction in ongoing {
            self.transactions.start(transaction);
        }
        self.check_invariants(self.producer_ids());
    }
}
