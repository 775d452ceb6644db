//! A host that stores only the last value of each key, as `GroupCoordinator::replay` allows.

use crate::mixed_protocols::Record;
use kafka_coordination::group_record::GroupRecord;
use kafka_coordination::{Random, SeededRandom};
use std::collections::BTreeMap;
use std::num::NonZeroU32;

/// The offsets of the records of `log` that such a host replays, in its order. That is the order of
/// the keys for the seed 0, its reverse for 1, and else a random one.
pub(crate) fn table_offsets(log: &[Record], seed: u64) -> Vec<usize> {
    let mut table = BTreeMap::new();
    for (offset, record) in log.iter().enumerate() {
        let (key, value) = record;
        let tombstone = offset.checked_sub(1).filter(|&it| is_downgrade(&log[it], record));
        match value {
            Some(_) => table.insert(key, tombstone.unwrap_or(offset)..=offset),
            None => table.remove(key),
        };
    }
    let mut rows: Vec<_> = table.into_values().collect();
    let mut random = SeededRandom::new(seed);
    match seed {
        0 => {}
        1 => rows.reverse(),
        _ => rows.sort_by_cached_key(|_| random.below(NonZeroU32::MAX)),
    }
    rows.into_iter().flatten().collect()
}

/// The records at the `table_offsets`.
pub(crate) fn table_records(log: &[Record], seed: u64) -> Vec<&Record> {
    table_offsets(log, seed).into_iter().map(|offset| &log[offset]).collect()
}

fn is_downgrade(before: &Record, record: &Record) -> bool {
    matches!(
        [before, record].map(|(key, value)| GroupRecord::decode(key, value.as_deref())),
        [
            Ok(GroupRecord::ConsumerGroupMetadata { group_id: deleted, value: None }),
            Ok(GroupRecord::GroupMetadata { group_id, value: Some(_) }),
        ] if deleted == group_id
    )
}
