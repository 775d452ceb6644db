//! A host's own metadata image. It counts its lookups, and allows what a `ClusterImage` refuses:
//! empty names, the zero id, missing partitions, negative broker ids and repeated replicas.

use crate::choices::Choices;
use core::cell::Cell;
use kafka_coordination::TopicId;
use kafka_coordination::metadata::{MetadataImage, Partitions, TopicView};
use std::collections::BTreeMap;

/// Names of topics and of racks. The last two have another order in UTF-16 than in UTF-8.
pub(crate) const NAMES: [&str; 6] = ["", "a", "ab", "b", "\u{ffff}", "\u{1f600}"];
/// Some ids are equal modulo 64.
pub(crate) const BROKERS: [i32; 8] = [0, 1, 2, 33, 65, -1, i32::MIN, i32::MAX];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Topic {
    pub(crate) id: u128,
    /// The replicas of each partition. `None` if the partition is missing.
    pub(crate) partitions: Vec<Option<Vec<i32>>>,
}

impl Topic {
    fn random(choices: &mut Choices) -> Self {
        let ids = [0, u128::MAX, choices.bits(), choices.bits()];
        let id = choices.one_of(&ids);
        Self { id, partitions: (0..choices.below(4)).map(|_| random_partition(choices)).collect() }
    }

    pub(crate) fn view<'a>(&'a self, name: &'a str) -> TopicView<'a> {
        TopicView::new(TopicId::from_u128(self.id), name, self)
    }

    pub(crate) fn brokers(&self) -> impl Iterator<Item = i32> {
        self.partitions.iter().flatten().flatten().copied()
    }
}

fn random_partition(choices: &mut Choices) -> Option<Vec<i32>> {
    let replicas_max = choices.one_of(&[1, 2, 3, 8]);
    (choices.below(8) > 0).then(|| choices.some_of(&BROKERS, replicas_max))
}

impl Partitions for Topic {
    fn count(&self) -> i32 {
        i32::try_from(self.partitions.len()).unwrap()
    }

    fn replicas(&self, partition: i32) -> Option<&[i32]> {
        self.partitions.get(usize::try_from(partition).ok()?)?.as_deref()
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct HostImage {
    pub(crate) offset: i64,
    pub(crate) topics: BTreeMap<&'static str, Topic>,
    pub(crate) racks: BTreeMap<i32, &'static str>,
    pub(crate) topic_lookups: Cell<usize>,
    pub(crate) rack_lookups: Cell<usize>,
}

impl HostImage {
    /// An image in which most topics exist, and most brokers have a rack.
    pub(crate) fn random(choices: &mut Choices) -> Self {
        let mut image = Self::default();
        for _ in 0..30 {
            image.change(choices);
        }
        image
    }

    /// Changes at most one topic or rack, and keeps the offset.
    pub(crate) fn change(&mut self, choices: &mut Choices) {
        let (name, broker) = (choices.one_of(&NAMES), choices.one_of(&BROKERS));
        match choices.below(12) {
            0 => _ = self.topics.remove(name),
            1..4 => _ = self.topics.insert(name, Topic::random(choices)),
            4..6 => {
                if let Some(topic) = self.topics.get_mut(name) {
                    topic.partitions.push(random_partition(choices));
                }
            }
            6 => _ = self.racks.remove(&broker),
            _ => _ = self.racks.insert(broker, name),
        }
    }
}

impl MetadataImage for HostImage {
    fn offset(&self) -> i64 {
        self.offset
    }

    fn topic_by_id(&self, id: TopicId) -> Option<TopicView<'_>> {
        self.topics.iter().map(|(name, topic)| topic.view(name)).find(|topic| topic.id() == id)
    }

    fn topic_by_name(&self, name: &str) -> Option<TopicView<'_>> {
        self.topic_lookups.update(|count| count + 1);
        self.topics.get_key_value(name).map(|(name, topic)| topic.view(name))
    }

    fn rack(&self, broker: i32) -> Option<&str> {
        self.rack_lookups.update(|count| count + 1);
        self.racks.get(&broker).copied()
    }
}
