//! Streams groups (KIP-1071): the groups of Kafka Streams applications with
//! `group.protocol=streams`.
//!
//! A streams group is a consumer group with *tasks* in place of partitions, and one *topology* in
//! place of subscriptions. The coordinator derives the tasks from the topology and the existing
//! topics, computes a target assignment, and reconciles each member with it through heartbeats.
//!
//! Streams groups are disabled by default: the ids of existing streams groups stay reserved, and
//! requests get `UNSUPPORTED_VERSION`. The [config](super::GroupConfig::with_streams_groups)
//! enables them.
//!
//! # An application starts
//!
//! The example leaves out the timer and the changes of topics. Without them no dead member expires,
//! and a new partition gets no task.
//!
//! ```
//! use kafka_coordination::group::streams::{StreamsConfig, StreamsHeartbeat, Task};
//! use kafka_coordination::group::{
//!     GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupResponse,
//! };
//! use kafka_coordination::group_record::{StreamsTopology, Subtopology};
//! use kafka_coordination::metadata::{ClusterImage, ImageDelta};
//! use kafka_coordination::{Monotonic, RequestId, SeededRandom, Timestamp, TopicId};
//!
//! // The cluster has a topic with two partitions.
//! let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(1));
//! let lines = TopicId::from_u128(1);
//! delta.create_topic(lines, "lines").add_partition(lines, 0, &[1]).add_partition(lines, 1, &[1]);
//! image.apply(&delta)?;
//! let env = &mut GroupEnv {
//!     now: Monotonic::from_millis(0),
//!     time: Timestamp::from_millis(1_700_000_000_000),
//!     image: &image,
//!     random: &mut SeededRandom::new(7),
//! };
//! let streams = StreamsConfig::default().with_initial_rebalance_delay_ms(0);
//! let mut groups = GroupCoordinator::new(GroupConfig::default().with_streams_groups(streams));
//! let mut end_offset = 0;
//! groups.loaded_at(end_offset, end_offset, env);
//!
//! let source_topics = vec!["lines".into()];
//! let subtopologies = vec![Subtopology { id: "0".into(), source_topics, ..Default::default() }];
//! let join = StreamsHeartbeat {
//!     group_id: "words",
//!     member_id: "hRTLD2W6Q3mYpvr0Hd3dRw",
//!     member_epoch: 0,
//!     rebalance_timeout_ms: 300_000,
//!     topology: Some(&StreamsTopology { epoch: 0, subtopologies }),
//!     active_tasks: Some(&[]),
//!     standby_tasks: Some(&[]),
//!     warmup_tasks: Some(&[]),
//!     process_id: Some("first"),
//!     ..Default::default()
//! };
//! groups.streams_heartbeat(RequestId(1), &join, env);
//!
//! // The response waits until the group's records are committed.
//! let Some(GroupOutput::Append(write)) = groups.poll() else { unreachable!() };
//! groups.appended(write.id(), Ok(end_offset), env);
//! end_offset += write.records().count() as i64;
//! groups.committed(end_offset, env);
//! let Some(GroupOutput::Respond { response, .. }) = groups.poll() else { unreachable!() };
//! let GroupResponse::StreamsGroupHeartbeat(response) = response else { unreachable!() };
//! let tasks = response?.tasks.unwrap_or_default();
//! assert_eq!(*tasks.active, [Task::new("0", 0), Task::new("0", 1)]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Vocabulary
//!
//! | term | meaning |
//! | --- | --- |
//! | [topology](crate::group_record::StreamsTopology) | the topics that the application reads and writes. The first member sends it, and it stays until the group is deleted |
//! | [subtopology](crate::group_record::Subtopology) | a part of the topology, connected to the other parts by *repartition topics* |
//! | changelog | the topic that backs a state store |
//! | [task](Task) | one partition of each input of a subtopology |
//! | [role](TaskRole) | whether a member processes a task (active), or replicates its state (standby, warm-up) |
//! | process | one instance of the application. Each of its threads is a member |
//! | [status](StatusCode) | a condition that a successful response reports |
//!
//! # What the host does
//!
//! In addition to [what it does for all groups](super#what-the-host-does):
//!
//! | when | call |
//! | --- | --- |
//! | a member sends `StreamsGroupHeartbeat` | [`streams_heartbeat`](super::GroupCoordinator::streams_heartbeat) |
//! | an administrator sends `StreamsGroupDescribe` | [`describe_streams_group`](super::GroupCoordinator::describe_streams_group) |
//! | a group has `streams.*` configs | [`configure_streams`](super::GroupCoordinator::configure_streams) |
//!
//! Offsets, `ListGroups`, `DeleteGroups` and expiration work as for consumer groups. An empty
//! streams group converts to a classic group on a `JoinGroup`, and an empty classic group converts
//! back on a `StreamsGroupHeartbeat`. The committed offsets are kept.
//!
//! ## Internal topics
//!
//! Clients do not create their repartition topics and changelogs. While some are missing, each
//! response has [`topics_to_create`](StreamsHeartbeatResponse::topics_to_create). The host creates
//! them as if that client had sent `CreateTopics`, regardless of `auto.create.topics.enable`, and
//! skips topics whose creation is in progress or has just failed. It appends creation errors to the
//! detail of [`StatusCode::MissingInternalTopics`].
//! [`InternalTopics`](crate::broker::InternalTopics) does this bookkeeping. Once the metadata image
//! has the topics, the next heartbeat assigns the tasks.
//!
//! ## Topology descriptions
//!
//! The group's record stores the epochs that the [topology manager](crate::topology) maintains
//! (KIP-1331). The [`broker`](crate::broker) layer connects it to the coordinator. A host that does
//! so itself declares its [plugin](StreamsConfig::with_description_plugin). It passes a reference to
//! the coordinator as the manager's [`Groups`](crate::topology::Groups), and calls
//! [`write_description_epochs`](super::GroupCoordinator::write_description_epochs) and
//! [`poll_description_event`](super::GroupCoordinator::poll_description_event).
//!
//! # Limitations shared with Kafka
//!
//! - A group's topology cannot change, and has no source topics by regular expression. No target
//!   assignment has warm-up tasks, and the sticky assignor ignores racks.
//! - After a change of the application that keeps its topics, such as a new filter, the group keeps
//!   its old topology description. Delete the group to get a new one. That also deletes its offsets.
//! - Adding partitions to a source topic stops a stateful application, until its internal topics
//!   have the same partition count.
//! - Task offsets, a shutdown request and the endpoint epoch are not persisted. A coordinator
//!   failover loses the task offsets and the shutdown request, and each member receives the
//!   endpoints again.
//! - If an unknown member requests a shutdown in a leave heartbeat to an empty group, the
//!   application is shut down at its next start.

pub mod assignor;

mod barrier;
mod config;
mod configure;
mod describe;
mod endpoints;
mod group;
mod heartbeat;
mod member;
mod reconcile;
mod records;
mod request;
mod target;
mod tasks;

pub use barrier::{
    DescriptionEpochs, DescriptionEvent, TopologyDescription, TopologyEpochs, TopologyNode,
};
pub use config::{StreamsConfig, StreamsSettings};
pub use configure::TopologyError;
#[doc(hidden)]
pub use configure::{ConfiguredSubtopology, ConfiguredTopology, configure};
#[doc(hidden)]
pub use describe::{InspectedStreamsGroup, InspectedStreamsMember};
pub use describe::{StreamsGroupDescription, StreamsGroupState, StreamsMemberDescription};
#[doc(hidden)]
pub use reconcile::{Holder, TaskTarget, reconcile};
pub use request::{
    EndpointPartitions, Status, StatusCode, StreamsGroupError, StreamsHeartbeat,
    StreamsHeartbeatResponse, TaskOffset,
};
#[doc(hidden)]
pub use tasks::{CurrentTasks, OwnedTasks};
pub use tasks::{Task, TaskList, TaskReport, TaskRole, Tasks};

pub(super) use config::EffectiveConfig;
pub(super) use group::{Streams, StreamsGroup};
pub(super) use records::to_change;
