//! The cluster's metadata, which the host passes to the state machines.
//!
//! Two traits define what the state machines need, for hosts that keep metadata in their own way:
//! [`TopicNames`] maps topic ids to names, and [`MetadataImage`] has topics with their partitions,
//! and brokers with their racks, as of one offset of the metadata log. Both are borrowed for a call
//! and never stored.
//!
//! [`ClusterImage`] is an image for hosts that have none. A clone is O(1) and does not change when
//! [`ImageDelta`]s change the original, so each reader can keep the image that it started with.
//! [`ImageChanges`] lists what a delta changed.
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

mod cluster;
mod delta;
mod image;
mod names;

pub use cluster::ClusterImage;
pub use delta::{ChangedTopic, ImageChanges, ImageDelta, ImageError};
pub use image::{MetadataImage, Partitions, TopicView};
pub use names::TopicNames;
