//! The plugin that stores the topology descriptions of streams groups (KIP-1331) in a cluster: in
//! the compacted topic [`DESCRIPTIONS_TOPIC`].
//!
//! The coordinator of partition *n* of `__consumer_offsets` uses partition *n* of that topic. Any
//! broker may lead it, one of Kafka's too, so the coordinator reads and writes it as a client does.
//!
//! - [`plugin`] executes the plugin calls, without I/O. Its docs explain the fencing.
//! - [`records`] has the format of the records, and the index that is built from them.
//! - [`topic`] has the topic's configs, and finds a coordinator's partition in the metadata.
//! - [`client`] sends the plugin's requests to the partition's leader.
//!
//! [`DESCRIPTIONS_TOPIC`]: crate::internal::DESCRIPTIONS_TOPIC

mod client;
mod plugin;
mod records;
#[cfg(test)]
mod tests;
mod topic;

pub(super) use client::{Descriptions, run};
pub(crate) use topic::descriptions_topic;
pub(super) use topic::has_topic_changed;
