//! A small fixed set of topic names and ids. Most requests use the first few, so that keys collide.

use kafka_coordination::{TopicId, TopicName};

/// The number of topic names.
pub(crate) const NAME_COUNT: usize = 12;

/// The number of topic ids. Index 0 is the zero id, which is never in the metadata.
pub(crate) const ID_COUNT: usize = 13;

const NAME_STRINGS: [&str; NAME_COUNT] =
    ["a", "orders", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k"];

/// Returns the topic name with this index.
pub(crate) fn name(topic_index: u8) -> &'static str {
    NAME_STRINGS[usize::from(topic_index) % NAME_COUNT]
}

/// Returns the topic id with this index.
pub(crate) fn id(topic_index: u8) -> TopicId {
    TopicId::from_u128(u128::from(topic_index) % ID_COUNT as u128)
}

/// The metadata: for each topic id except the zero id, the index of its topic name.
pub(crate) type TopicNamesById = [Option<u8>; ID_COUNT - 1];

/// Metadata without topics.
pub(crate) const NO_TOPICS: TopicNamesById = [None; ID_COUNT - 1];

/// Resolves a topic id to its name.
pub(crate) fn resolve_topic_name(names: TopicNamesById, id: TopicId) -> Option<TopicName> {
    let index = usize::try_from(id.as_u128()).ok()?.checked_sub(1)?;
    names.get(index).copied().flatten().map(|topic_index| TopicName::from(name(topic_index)))
}
