//! A response has one entry for each topic or partition, however often the request names it.

use kafka_protocol::indexmap::IndexMap;
use std::collections::HashMap;
use std::hash::Hash;

/// The entries of a request, each once and in their order, and whether each was repeated.
pub(super) fn each_once<T, K: Eq + Hash>(
    wanted: Vec<T>,
    key: impl Fn(&T) -> K,
) -> impl Iterator<Item = (T, bool)> {
    let mut named: HashMap<K, usize> = HashMap::new();
    for one in &wanted {
        *named.entry(key(one)).or_default() += 1;
    }
    wanted.into_iter().filter_map(move |one| {
        let times = named.remove(&key(&one))?;
        Some((one, times > 1))
    })
}

/// The partitions of a request by topic, each once, and whether each was repeated. As in Kafka, the
/// last entry of a partition counts, and a topic without partitions is left out.
pub(super) fn each_partition_once<K: Eq + Hash, P>(
    topics: impl IntoIterator<Item = (K, Vec<P>)>,
    index: impl Fn(&P) -> i32,
) -> impl Iterator<Item = (K, impl Iterator<Item = (P, bool)>)> {
    let mut merged: IndexMap<K, IndexMap<i32, (P, bool)>> = IndexMap::new();
    for (topic, partitions) in topics.into_iter().filter(|(_, partitions)| !partitions.is_empty()) {
        let known = merged.entry(topic).or_default();
        for partition in partitions {
            let index = index(&partition);
            known.insert(index, (partition, known.contains_key(&index)));
        }
    }
    merged.into_iter().map(|(topic, partitions)| (topic, partitions.into_values()))
}
