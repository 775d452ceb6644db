//! The description of a topology's processors, which members push for tools to show (KIP-1331).

use alloc::string::String;
use alloc::vec::Vec;

use crate::codec::{Flexible as _, Nullable, Reader, flexible_struct};

/// The processors of a Kafka Streams application and their edges. The coordinator does not keep
/// it: a [plugin](crate::broker::PluginCall) of the host does.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
#[doc(alias = "StreamsGroupTopologyDescription")]
pub struct TopologyDescription {
    /// The id and the nodes of each subtopology.
    pub subtopologies: Vec<(String, Vec<TopologyNode>)>,
    /// The source and the processor of each global store.
    pub global_stores: Vec<(TopologyNode, TopologyNode)>,
}

/// A source, a processor or a sink.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the only version")]
pub struct TopologyNode {
    /// Its name.
    pub name: String,
    /// [`SOURCE`](Self::SOURCE), [`PROCESSOR`](Self::PROCESSOR) or [`SINK`](Self::SINK). A push
    /// with another type is refused.
    pub node_type: i8,
    /// The topics that a source reads.
    pub source_topics: Vec<String>,
    /// The topic that a sink writes, unless it chooses one for each record.
    pub sink_topic: Option<String>,
    /// The state stores of a processor.
    pub stores: Vec<String>,
    /// The names of the nodes that it forwards to.
    pub successors: Vec<String>,
}

flexible_struct!(TopologyDescription: subtopologies, global_stores);
flexible_struct!(TopologyNode: name, node_type, source_topics, sink_topic, stores, successors);

impl Nullable for TopologyDescription {}

impl TopologyNode {
    /// The type of a node that reads topics.
    pub const SOURCE: i8 = 1;
    /// The type of a node between others.
    pub const PROCESSOR: i8 = 2;
    /// The type of a node that writes a topic.
    pub const SINK: i8 = 3;
}

impl TopologyDescription {
    /// Its bytes as Kafka's messages have them, for a plugin to store. O(bytes).
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.put(&mut bytes);
        bytes
    }

    /// The reverse of [`to_bytes`](Self::to_bytes); `None` for other bytes. O(bytes).
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        Self::read(&mut reader).ok().filter(|_| reader.rest().is_empty())
    }
}
