//! The cluster's metadata, which the host (the broker that embeds this crate) passes to the state
//! machines.
//!
//! Two traits define what the state machines need, for hosts with their own metadata cache:
//! [`TopicNames`] maps topic ids to names, and [`MetadataImage`] has topics with their partitions,
//! and brokers with their racks, as of one offset of the metadata log. Both are borrowed for a call
//! and never stored.
//!
//! [`ClusterImage`] implements both traits, for hosts without their own metadata image. A clone is
//! O(1) and does not change when [`ImageDelta`]s change the original, so each reader can keep the
//! image that it started with. [`ImageChanges`] lists what a delta changed.
//!
//! ```
//! use kafka_coordination::TopicId;
//! use kafka_coordination::metadata::{ClusterImage, ImageDelta, MetadataImage};
//!
//! let orders = TopicId::from_u128(7);
//! let mut delta = ImageDelta::new(1);
//! delta
//!     .register_broker(1, Some("north"))
//!     .create_topic(orders, "orders")
//!     .add_partition(orders, 0, &[1]);
//! let mut image = ClusterImage::new();
//! let changes = image.apply(&delta)?;
//! assert_eq!(changes.created()[0].name.as_str(), "orders");
//!
//! let topic = image.topic_by_name("orders").expect("it was created");
//! let replicas = topic.replicas(0).expect("it has one partition");
//! assert_eq!(image.rack(replicas[0]), Some("north"));
//! # Ok::<(), kafka_coordination::metadata::ImageError>(())
//! ```
#![cfg_attr(
    feature = "cluster",
    doc = "
# From the metadata log

With the feature `cluster`, a [`MetadataLoader`] builds the image from the batches and snapshots
that a `kraft::Replica` fetches from Kafka's controllers. Each [`ImageUpdate`]
lists the changes to this broker's replicas, to topics (for group coordinators), and to configs. A
[`ListenerView`] finds leaders and coordinators. [`record`] has the records of the log.
"
)]

mod cluster;
mod delta;
mod image;
#[cfg(not(feature = "cluster"))]
mod minimal_registration;
mod names;
mod partition_list;

pub use cluster::ClusterImage;
pub use delta::{ChangedTopic, ImageChanges, ImageDelta, ImageError};
pub use image::{MetadataImage, Partitions, TopicView};
pub use names::TopicNames;

#[cfg(feature = "cluster")]
mod access;
#[cfg(feature = "cluster")]
mod batch;
#[cfg(feature = "cluster")]
mod cluster_state;
#[cfg(feature = "cluster")]
mod configs;
#[cfg(feature = "cluster")]
mod error;
#[cfg(feature = "cluster")]
pub(crate) mod features;
#[cfg(feature = "cluster")]
mod loader;
#[cfg(feature = "cluster")]
mod node;
#[cfg(feature = "cluster")]
mod partition;
#[cfg(feature = "cluster")]
pub mod record;
#[cfg(feature = "cluster")]
mod replay;
#[cfg(feature = "cluster")]
mod snapshot;
#[cfg(feature = "cluster")]
mod update;
#[cfg(feature = "cluster")]
mod view;

#[cfg(feature = "cluster")]
pub use {
    configs::ConfigResourceType,
    error::{Fault, LoadError, ReplayError},
    features::METADATA_VERSIONS,
    loader::{LoaderStats, MetadataLoader},
    node::{
        BrokerRegistration, ControllerRegistration, Listener, SecurityProtocol, SupportedFeature,
    },
    partition::PartitionRegistration,
    update::{ChangedPartition, ImageUpdate, LocalChanges, LocalReplica},
    view::{BrokerNode, CoordinatorPartitions, CoordinatorType, ListenerView},
};
