//! The topology that a group keeps, with its indexes.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::configure::in_kafka_order;
use crate::codec::SHORT_STRING_MAX;
use crate::group::heap::{self, HeapSize};
use crate::group_record::{InternalTopic, StreamsTopology, Subtopology};
use crate::sort::sort_by_key;
use crate::topic::TopicName;

/// The memory of a topic beside its name: in the indexes here, and in `Subscriptions`.
const TOPIC_BYTES: usize = 400;

/// The value of a group's topology record.
#[derive(Debug)]
pub(in crate::group) struct Topology {
    pub(super) value: StreamsTopology,
    /// The inputs and the changelogs.
    pub(super) required_topics: BTreeSet<TopicName>,
    /// The inputs of each subtopology.
    inputs: BTreeMap<Arc<str>, Vec<TopicName>>,
    /// The subtopology that reads an input. Of several it is the one that Kafka finds.
    readers: BTreeMap<TopicName, Arc<str>>,
    bytes: usize,
}

impl Topology {
    pub(super) fn new(value: StreamsTopology) -> Self {
        let mut required_topics = BTreeSet::new();
        required_topics.extend(value.required_topics().map(TopicName::from));
        let (mut inputs, mut readers) = (BTreeMap::new(), BTreeMap::new());
        for subtopology in in_kafka_order(&value) {
            let id = Arc::<str>::from(&*subtopology.id);
            let mut topics = BTreeSet::new();
            topics.extend(subtopology.inputs().filter_map(|it| required_topics.get(it)).cloned());
            readers.extend(topics.iter().map(|topic| (topic.clone(), Arc::clone(&id))));
            inputs.insert(id, topics.into_iter().collect());
        }
        // The value, its configuration, and the indexes each hold at most this much.
        let subtopologies = value.subtopologies.iter().map(subtopology_bytes).sum::<usize>();
        let bytes = 3 * subtopologies + TOPIC_BYTES * (4 + required_topics.len());
        Self { value, required_topics, inputs, readers, bytes }
    }

    /// The inputs of a subtopology, each once. O(log subtopologies).
    pub(super) fn inputs(&self, subtopology: &str) -> &[TopicName] {
        self.inputs.get(subtopology).map(Vec::as_slice).unwrap_or_default()
    }

    /// The subtopology whose tasks commit the offsets of a topic. O(log topics).
    pub(super) fn reader(&self, topic: &str) -> Option<&str> {
        self.readers.get(topic).map(|id| &**id)
    }

    /// Whether another topology is the same, apart from the order of its subtopologies.
    pub(super) fn is_same(&self, other: &StreamsTopology) -> bool {
        self.value.epoch == other.epoch && by_id(&self.value) == by_id(other)
    }

    /// Whether Kafka can read its record. The names of topics are checked before.
    pub(super) fn fits_record(&self) -> bool {
        self.value.subtopologies.iter().all(|subtopology| {
            let configs = subtopology.internal_topics().flat_map(|topic| &topic.configs);
            let mut strings = configs.flat_map(|(key, value)| [key, value]);
            subtopology.id.len() <= SHORT_STRING_MAX
                && strings.all(|it| it.len() <= SHORT_STRING_MAX)
        })
    }
}

impl HeapSize for Topology {
    /// With its configuration. O(1).
    fn heap_size(&self) -> usize {
        self.bytes
    }
}

pub(super) fn by_id(topology: &StreamsTopology) -> Vec<&Subtopology> {
    let mut subtopologies: Vec<_> = topology.subtopologies.iter().collect();
    sort_by_key(&mut subtopologies, |subtopology| &*subtopology.id);
    subtopologies
}

/// The memory of a string in a list of its own, which may have twice the capacity.
fn string_bytes(string: &str) -> usize {
    heap::array::<String>(2) + heap::allocation(string.len())
}

pub(super) fn pairs_bytes(pairs: &[(String, String)]) -> usize {
    pairs.iter().map(|(key, value)| string_bytes(key) + string_bytes(value)).sum()
}

fn subtopology_bytes(subtopology: &Subtopology) -> usize {
    let Subtopology { id, source_topics, source_topic_regex, repartition_sink_topics, .. } =
        subtopology;
    let names = source_topics.iter().chain(source_topic_regex).chain(repartition_sink_topics);
    let internal = subtopology.internal_topics().map(|topic| {
        heap::array::<InternalTopic>(2) + string_bytes(&topic.name) + pairs_bytes(&topic.configs)
    });
    let groups = subtopology.copartition_groups.iter().flat_map(|group| {
        [&group.source_topics, &group.source_topic_regex, &group.repartition_source_topics]
            .map(|indexes| heap::array::<Vec<i16>>(2) + heap::array::<i16>(indexes.len()))
    });
    let names = names.chain([id]).map(|name| string_bytes(name));
    heap::array::<Subtopology>(1) + names.chain(internal).chain(groups).sum::<usize>()
}
