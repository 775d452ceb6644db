//! The topology of a streams group, as in its record and in `StreamsGroupHeartbeat`.

use alloc::string::String;
use alloc::vec::Vec;

use crate::codec::{Nullable, flexible_struct};

/// The topology of a Kafka Streams application: the topics that it reads and writes. All lists are
/// in the order in which the client sent them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
#[doc(alias = "StreamsGroupTopologyValue")]
pub struct StreamsTopology {
    /// The topology epoch, which the client chooses.
    pub epoch: i32,
    /// The subtopologies, which are connected only through topics.
    pub subtopologies: Vec<Subtopology>,
}

/// A part of a topology. Each of its tasks reads one partition of each of its
/// [inputs](Self::inputs).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct Subtopology {
    /// The subtopology id, unique within the topology.
    pub id: String,
    /// The user topics that the subtopology reads.
    pub source_topics: Vec<String>,
    /// Regular expressions for further source topics. Kafka 4.4 rejects a heartbeat that has any.
    pub source_topic_regex: Vec<String>,
    /// The changelog topics of its state stores. A subtopology with such a topic is *stateful*.
    pub state_changelog_topics: Vec<InternalTopic>,
    /// The repartition topics that it writes.
    pub repartition_sink_topics: Vec<String>,
    /// The repartition topics that it reads.
    pub repartition_source_topics: Vec<InternalTopic>,
    /// The sets of input topics that must have the same partition count.
    pub copartition_groups: Vec<CopartitionGroup>,
}

/// A changelog or a repartition topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
#[doc(alias = "TopicInfo")]
pub struct InternalTopic {
    /// The topic name.
    pub name: String,
    /// The partition count. In a topology, 0 lets the coordinator derive it.
    pub partitions: i32,
    /// The replication factor. The broker's default is denoted by 0 or -1 in a topology, and by -1
    /// in a request to create the topic.
    pub replication_factor: i16,
    /// The topic configs, as keys and values.
    pub configs: Vec<(String, String)>,
}

/// Input topics that must be copartitioned, as indexes into the topic lists of their subtopology.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct CopartitionGroup {
    /// Indexes into [`Subtopology::source_topics`].
    pub source_topics: Vec<i16>,
    /// Indexes into [`Subtopology::source_topic_regex`].
    pub source_topic_regex: Vec<i16>,
    /// Indexes into [`Subtopology::repartition_source_topics`].
    pub repartition_source_topics: Vec<i16>,
}

flexible_struct!(StreamsTopology: epoch, subtopologies);
flexible_struct!(Subtopology:
    id, source_topics, source_topic_regex, state_changelog_topics, repartition_sink_topics,
    repartition_source_topics, copartition_groups
);
flexible_struct!(InternalTopic: name, partitions, replication_factor, configs);
flexible_struct!(CopartitionGroup: source_topics, source_topic_regex, repartition_source_topics);

impl Nullable for StreamsTopology {}

impl StreamsTopology {
    /// Returns every topic of the topology, possibly with duplicates. A client needs `DESCRIBE` on
    /// all of them.
    pub fn topics(&self) -> impl Iterator<Item = &str> {
        let sinks = self.subtopologies.iter().flat_map(|it| &it.repartition_sink_topics);
        self.required_topics().chain(sinks.map(String::as_str))
    }

    /// Returns the topics that must exist before tasks are assigned, possibly with duplicates: the
    /// input and changelog topics of all subtopologies.
    pub fn required_topics(&self) -> impl Iterator<Item = &str> {
        self.subtopologies.iter().flat_map(|subtopology| {
            let changelogs = subtopology.state_changelog_topics.iter();
            subtopology.inputs().chain(changelogs.map(|topic| topic.name.as_str()))
        })
    }
}

impl Subtopology {
    /// Returns the source topics and the repartition source topics.
    pub fn inputs(&self) -> impl Iterator<Item = &str> {
        let repartitions = self.repartition_source_topics.iter().map(|topic| &topic.name);
        self.source_topics.iter().chain(repartitions).map(String::as_str)
    }

    /// Returns the repartition source topics, then the changelog topics.
    pub fn internal_topics(&self) -> impl Iterator<Item = &InternalTopic> {
        self.repartition_source_topics.iter().chain(&self.state_changelog_topics)
    }
}
