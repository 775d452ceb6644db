//! Deduplication: a response has one entry for each topic or partition, even if the request repeats
//! it.

use kafka_protocol::indexmap::IndexMap;
use std::collections::HashMap;
use std::hash::Hash;

/// Deduplicates the entries of a request, keeping their order. Each entry comes with a flag that is
/// true if it was repeated.
pub(super) fn dedup<T, K: Eq + Hash>(
    requested: Vec<T>,
    key: impl Fn(&T) -> K,
) -> impl Iterator<Item = (T, bool)> {
    let mut counts: HashMap<K, usize> = HashMap::new();
    for entry in &requested {
        *counts.entry(key(entry)).or_default() += 1;
    }
    requested.into_iter().filter_map(move |entry| {
        let count = counts.remove(&key(&entry))?;
        Some((entry, count > 1))
    })
}

/// Groups the partitions of a request by topic and deduplicates them. The flag is set if a
/// partition was repeated. As in Kafka, the last entry of a partition wins, and a topic without
/// partitions is omitted.
pub(super) fn dedup_partitions<K: Eq + Hash, P>(
    topics: impl IntoIterator<Item = (K, Vec<P>)>,
    index: impl Fn(&P) -> i32,
) -> impl Iterator<Item = (K, impl Iterator<Item = (P, bool)>)> {
    let mut merged: IndexMap<K, IndexMap<i32, (P, bool)>> = IndexMap::new();
    for (topic, partitions) in topics.into_iter().filter(|(_, partitions)| !partitions.is_empty()) {
        let by_index = merged.entry(topic).or_default();
        for partition in partitions {
            let index = index(&partition);
            by_index.insert(index, (partition, by_index.contains_key(&index)));
        }
    }
    merged.into_iter().map(|(topic, partitions)| (topic, partitions.into_values()))
}
