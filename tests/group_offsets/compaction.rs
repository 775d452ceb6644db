//! A model of Kafka's log cleaner.

use crate::model::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the log without some of the records that the cleaner may drop. The bits of
/// `compaction_mask`, repeated cyclically, select those records.
///
/// Before the first open transaction the cleaner may drop records of aborted transactions, older
/// records of a key, tombstones whose key has no older record left, and markers of transactions
/// without records.
pub(crate) fn compacted(log: &[(i64, Entry)], compaction_mask: u64) -> Vec<(i64, Entry)> {
    // Whether each transactional record was committed, by log offset.
    let mut is_committed_by_offset: BTreeMap<i64, bool> = BTreeMap::new();
    let mut open_transactions: BTreeMap<i64, Vec<i64>> = BTreeMap::new();
    for (offset, entry) in log {
        match entry {
            Entry::Record { producer_id: Some(id), .. } => {
                open_transactions.entry(*id).or_default().push(*offset);
            }
            Entry::Record { .. } => {}
            Entry::Marker { producer_id, is_committed } => {
                let ended = open_transactions.remove(producer_id).into_iter().flatten();
                is_committed_by_offset.extend(ended.map(|offset| (offset, *is_committed)));
            }
        }
    }
    let first_unstable_offset =
        open_transactions.values().flatten().min().copied().unwrap_or(i64::MAX);

    let mut bits = (0..64).cycle().map(|bit| compaction_mask >> bit & 1 == 1);
    let mut latest: BTreeMap<&[u8], i64> = BTreeMap::new();
    for (offset, entry) in log.iter().filter(|(offset, _)| *offset < first_unstable_offset) {
        if let Entry::Record { key, .. } = entry
            && is_committed_by_offset.get(offset) != Some(&false)
        {
            latest.insert(key, *offset);
        }
    }
    let mut retained: Vec<(i64, Entry)> = Vec::new();
    let mut retained_keys: BTreeSet<&[u8]> = BTreeSet::new();
    let mut producers_with_records: BTreeSet<i64> = BTreeSet::new();
    for (offset, entry) in log {
        let is_removable = *offset < first_unstable_offset
            && match entry {
                Entry::Record { key, value, .. } => {
                    is_committed_by_offset.get(offset) == Some(&false)
                        || latest.get(&**key).is_some_and(|latest| offset < latest)
                        || (value.is_none() && !retained_keys.contains(&**key))
                }
                Entry::Marker { producer_id, .. } => !producers_with_records.contains(producer_id),
            };
        if is_removable && bits.next() == Some(true) {
            continue;
        }
        match entry {
            Entry::Record { key, producer_id, .. } => {
                retained_keys.insert(key);
                producers_with_records.extend(producer_id);
            }
            Entry::Marker { producer_id, .. } => _ = producers_with_records.remove(producer_id),
        }
        retained.push((*offset, entry.clone()));
    }
    retained
}
