//! The topology of a streams group, as its record and `StreamsGroupHeartbeat` have it.

use alloc::string::String;
use alloc::vec::Vec;

use crate::codec::{Nullable, flexible_struct};

/// What a Kafka Streams application reads and writes. All lists are in the order in which the
/// client has sent them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
#[doc(alias = "StreamsGroupTopologyValue")]
pub struct StreamsTopology {
    /// The version of the topology, which the client chooses.
    pub epoch: i32,
    /// Its parts, which are connected by topics alone.
    pub subtopologies: Vec<Subtopology>,
}

/// A part of a topology. Each of its tasks reads one partition of each of its
/// [inputs](Self::inputs).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct Subtopology {
    /// Its id within the topology.
    pub id: String,
    /// The topics of the user that it reads.
    pub source_topics: Vec<String>,
    /// Regular expressions for more of them. Kafka 4.4 refuses a heartbeat that has one.
    pub source_topic_regex: Vec<String>,
    /// The topics that back its state stores. It is *stateful* if it has one.
    pub state_changelog_topics: Vec<InternalTopic>,
    /// The repartition topics that it writes.
    pub repartition_sink_topics: Vec<String>,
    /// The repartition topics that it reads.
    pub repartition_source_topics: Vec<InternalTopic>,
    /// The sets of its inputs that must have equally many partitions.
    pub copartition_groups: Vec<CopartitionGroup>,
}

/// A changelog or a repartition topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
#[doc(alias = "TopicInfo")]
pub struct InternalTopic {
    /// Its name.
    pub name: String,
    /// Its number of partitions. In a topology, 0 leaves that to the coordinator.
    pub partitions: i32,
    /// Its replication factor. For the broker's default it is 0 or -1 in a topology, and -1 in a
    /// topic to create.
    pub replication_factor: i16,
    /// Its configs, as keys and values.
    pub configs: Vec<(String, String)>,
}

/// Inputs of a subtopology that are joined, as indexes into its lists.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct CopartitionGroup {
    /// Into [`Subtopology::source_topics`].
    pub source_topics: Vec<i16>,
    /// Into [`Subtopology::source_topic_regex`].
    pub source_topic_regex: Vec<i16>,
    /// Into [`Subtopology::repartition_source_topics`].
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
    /// Every topic that it names, some more than once. A client needs `DESCRIBE` on all of them.
    pub fn topics(&self) -> impl Iterator<Item = &str> {
        let sinks = self.subtopologies.iter().flat_map(|it| &it.repartition_sink_topics);
        self.required_topics().chain(sinks.map(String::as_str))
    }

    /// The inputs and changelogs of all subtopologies, some more than once: the topics that must
    /// exist before tasks are assigned.
    pub fn required_topics(&self) -> impl Iterator<Item = &str> {
        self.subtopologies.iter().flat_map(|subtopology| {
            let changelogs = subtopology.state_changelog_topics.iter();
            subtopology.inputs().chain(changelogs.map(|topic| topic.name.as_str()))
        })
    }
}

impl Subtopology {
    /// The source topics and the repartition topics that it reads.
    pub fn inputs(&self) -> impl Iterator<Item = &str> {
        let repartitions = self.repartition_source_topics.iter().map(|topic| &topic.name);
        self.source_topics.iter().chain(repartitions).map(String::as_str)
    }

    /// The repartition topics that it reads, then its changelogs.
    pub fn internal_topics(&self) -> impl Iterator<Item = &InternalTopic> {
        self.repartition_source_topics.iter().chain(&self.state_changelog_topics)
    }
}
