//! A model of Kafka's log cleaner.

use crate::model::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the log without some of the records that the cleaner may drop. The bits of `dropped`,
/// repeated cyclically, select them.
///
/// Before the first open transaction the cleaner may drop records of aborted transactions, older
/// records of a key, tombstones whose key has no older record left, and markers of transactions
/// without records.
pub(crate) fn compacted(log: &[(i64, Entry)], dropped: u64) -> Vec<(i64, Entry)> {
    // Whether each transactional record was committed, by log offset.
    let mut outcome: BTreeMap<i64, bool> = BTreeMap::new();
    let mut open: BTreeMap<i64, Vec<i64>> = BTreeMap::new();
    for (offset, entry) in log {
        match entry {
            Entry::Record { producer_id: Some(id), .. } => {
                open.entry(*id).or_default().push(*offset);
            }
            Entry::Record { .. } => {}
            Entry::Marker { producer_id, is_committed } => {
                let ended = open.remove(producer_id).into_iter().flatten();
                outcome.extend(ended.map(|offset| (offset, *is_committed)));
            }
        }
    }
    let first_open = open.values().flatten().min().copied().unwrap_or(i64::MAX);

    let mut bits = (0..64).cycle().map(|bit| dropped >> bit & 1 == 1);
    let mut latest: BTreeMap<&[u8], i64> = BTreeMap::new();
    for (offset, entry) in log.iter().filter(|(offset, _)| *offset < first_open) {
        if let Entry::Record { key, .. } = entry
            && outcome.get(offset) != Some(&false)
        {
            latest.insert(key, *offset);
        }
    }
    let mut left: Vec<(i64, Entry)> = Vec::new();
    let mut present: BTreeSet<&[u8]> = BTreeSet::new();
    let mut with_records: BTreeSet<i64> = BTreeSet::new();
    for (offset, entry) in log {
        let is_removable = *offset < first_open
            && match entry {
                Entry::Record { key, value, .. } => {
                    outcome.get(offset) == Some(&false)
                        || latest.get(&**key).is_some_and(|latest| offset < latest)
                        || (value.is_none() && !present.contains(&**key))
                }
                Entry::Marker { producer_id, .. } => !with_records.contains(producer_id),
            };
        if is_removable && bits.next() == Some(true) {
            continue;
        }
        match entry {
            Entry::Record { key, producer_id, .. } => {
                present.insert(key);
                with_records.extend(producer_id);
            }
            Entry::Marker { producer_id, .. } => _ = with_records.remove(producer_id),
        }
        left.push((*offset, entry.clone()));
    }
    left
}
