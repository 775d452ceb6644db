//! Topology descriptions (KIP-1331), which members push for tools to display, and the epochs of a
//! streams group that `crate::topology` reads and writes to track what the plugin has stored.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use crate::codec::{Flexible as _, Nullable, Reader, flexible_struct};
use crate::error_code::ErrorCode;

/// The topology description epochs in a group's record, which track what the plugin has stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the two fields of the record")]
pub struct DescriptionEpochs {
    /// The topology epoch whose description is stored; -1 for none, -2 if that is uncertain.
    pub stored: i32,
    /// The topology epoch whose description was rejected permanently; -1 for none.
    pub failed: i32,
}

impl DescriptionEpochs {
    /// The epochs of a new group.
    pub const NONE: Self = Self { stored: -1, failed: -1 };
}

/// The topology epochs of a group, and whether it has members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct TopologyEpochs {
    /// The epoch of the group's topology; -1 if it has none.
    pub current: i32,
    /// The stored and the failed epoch of the topology description.
    pub description: DescriptionEpochs,
    /// Whether the group has no members. A static member that has left temporarily is a member.
    pub is_empty: bool,
}

impl Default for TopologyEpochs {
    fn default() -> Self {
        Self { current: -1, description: DescriptionEpochs::NONE, is_empty: true }
    }
}

/// A change of a group's topology epochs, or the result of writing them, from
/// [`poll_description_event`](crate::group::GroupCoordinator::poll_description_event).
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a host has to act on each")]
pub enum DescriptionEvent {
    /// The latest [`TopologyEpochs`] of a streams group may have changed, or the group was created
    /// or deleted: by a write, a rollback or the load.
    Changed {
        /// The group's id.
        group_id: Box<str>,
    },
    /// A [write of description epochs](crate::group::GroupCoordinator::write_description_epochs)
    /// is committed, or has failed. After an error it may still be in the log.
    Written {
        /// The tag that the caller passed with the write.
        tag: u64,
        /// The result, with the error code for a request that waits for the write.
        result: Result<(), ErrorCode>,
    },
}

/// The processors of a Kafka Streams application and their edges. The host's
/// [plugin](crate::broker::PluginCall) stores it, not the coordinator.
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
    /// The node's name.
    pub name: String,
    /// [`SOURCE`](Self::SOURCE), [`PROCESSOR`](Self::PROCESSOR) or [`SINK`](Self::SINK). A pushed
    /// description with another node type is rejected.
    pub node_type: i8,
    /// The topics that a source reads.
    pub source_topics: Vec<String>,
    /// The topic that a sink writes, unless it chooses one for each record.
    pub sink_topic: Option<String>,
    /// The state stores of a processor.
    pub stores: Vec<String>,
    /// The names of the nodes that this node forwards records to.
    pub successors: Vec<String>,
}

flexible_struct!(TopologyDescription: subtopologies, global_stores);
flexible_struct!(TopologyNode: name, node_type, source_topics, sink_topic, stores, successors);

impl Nullable for TopologyDescription {}

impl TopologyNode {
    /// The type of a node that reads topics.
    pub const SOURCE: i8 = 1;
    /// The type of a processor node.
    pub const PROCESSOR: i8 = 2;
    /// The type of a node that writes a topic.
    pub const SINK: i8 = 3;
}

impl TopologyDescription {
    /// Encodes the description as in Kafka's messages, for a plugin to store. O(bytes).
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.put(&mut bytes);
        bytes
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes); `None` for invalid bytes. O(bytes).
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        Self::read(&mut reader).ok().filter(|_| reader.rest().is_empty())
    }
}
