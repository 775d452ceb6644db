//! What compaction has done to each partition so far. Each checkpoint has it.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::copy::CleanedRange;
use super::format::{self, Damage, array, number, put_number, put_partition};
use super::rows::Row;
use crate::codec::{Reader, put_compact_count, put_varlong};
use crate::topic::{TopicId, TopicIdPartition};

#[derive(Debug, Default)]
struct CleanedPartition {
    /// The cleaner's checkpoint: where the next round begins to map keys.
    first_dirty_offset: i64,
    /// The write that has last compacted each range, by the range's end. Each round begins at the log start,
    /// so each range begins where the one before it ends.
    writes: BTreeMap<i64, u64>,
}

/// Has only the partitions that were ever compacted.
#[derive(Debug, Default)]
pub(super) struct Cleaned(BTreeMap<TopicIdPartition, CleanedPartition>);

impl Cleaned {
    pub(super) fn contains(&self, partition: TopicIdPartition) -> bool {
        self.0.contains_key(&partition)
    }

    pub(super) fn first_dirty_offset(&self, partition: TopicIdPartition) -> i64 {
        self.0.get(&partition).map_or(0, |it| it.first_dirty_offset)
    }

    /// Whether a later write has compacted the offsets of a row. Such a row must never return, even if that
    /// write is lost: its records may be aborted, or its keys deleted, and nothing would say so any more.
    pub(super) fn has_replaced(&self, (partition, batch): &Row) -> bool {
        let range =
            self.0.get(partition).and_then(|it| it.writes.range(batch.end_offset()..).next());
        range.is_some_and(|(_, write)| *write > batch.write)
    }

    /// Notes a range of the copy `write`, in a log that starts at `start_offset`.
    pub(super) fn add(&mut self, range: &CleanedRange, write: u64, start_offset: i64) {
        let partition = self.0.entry(range.partition).or_default();
        let offsets = &range.group.offsets;
        partition.first_dirty_offset = range.first_dirty_offset;
        partition
            .writes
            .retain(|end, _| *end > start_offset && (*end <= offsets.start || *end > offsets.end));
        partition.writes.insert(offsets.end, write);
    }

    pub(super) fn remove_topic(&mut self, id: TopicId, partitions: usize) {
        for index in (0..).take(partitions) {
            self.0.remove(&TopicIdPartition::new(id, index));
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_compact_count(Some(self.0.len()), out);
        for (partition, cleaned) in &self.0 {
            put_partition(*partition, out);
            put_varlong(cleaned.first_dirty_offset, out);
            put_compact_count(Some(cleaned.writes.len()), out);
            for (end, write) in &cleaned.writes {
                put_varlong(*end, out);
                put_number(*write, out);
            }
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, Damage> {
        let partitions = array(reader, |reader| {
            let partition = format::partition(reader)?;
            let first_dirty_offset = number(reader)?;
            let writes = array(reader, |reader| Ok((number(reader)?, number(reader)?)))?;
            Ok((
                partition,
                CleanedPartition { first_dirty_offset, writes: writes.into_iter().collect() },
            ))
        })?;
        Ok(Self(partitions.into_iter().collect()))
    }
}
