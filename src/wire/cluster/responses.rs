//! The responses that a broker builds from its metadata image. Kafka: `KafkaApis`,
//! `KRaftMetadataCache`.

use crate::authorization::{Operation, Resource};
use crate::error_code::ErrorCode;
use crate::metadata::features::KRAFT_VERSION;
use crate::metadata::{
    ClusterImage, CoordinatorPartitions, CoordinatorType, ListenerView, MetadataImage as _,
    PartitionRegistration, SupportedFeature,
};
use crate::topic::{TopicName, is_internal};
use crate::wire::dispatch::{
    Topics, add_features, cluster_response, coordinators_response, missing_topic_error,
    sorted_distinct,
};
use crate::wire::hook::Hook;
#[cfg(feature = "share")]
use crate::wire::share_state::canonical_key;
use crate::wire::str_bytes;
use alloc::vec::Vec;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use kafka_protocol::messages::metadata_response::MetadataResponsePartition;
use kafka_protocol::messages::{
    ApiVersionsResponse, BrokerId, DescribeClusterRequest, DescribeClusterResponse,
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, FindCoordinatorRequest,
    FindCoordinatorResponse, MetadataRequest, MetadataResponse,
};

/// A metadata image as seen by the clients of one listener, with the relevant broker configs.
///
/// All operations are authorized, unless the view has an [authorizer](Self::with_authorizer).
/// Brokers, topics and partitions are in ascending order. Each response costs O(its size × log
/// *n*), and a decision for each topic that it omits.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ClusterView<'a> {
    /// The metadata image, with the endpoints of the listener.
    pub view: ListenerView<'a>,
    /// The cluster id.
    pub cluster_id: &'a str,
    /// The broker to which clients send admin requests: by default the alive broker with the lowest
    /// id. Kafka picks one of [`ClusterImage::alive_brokers`] at random for each response.
    pub controller_id: Option<i32>,
    /// `auto.create.topics.enable`: true by default.
    pub auto_create_topics: bool,
    /// `max.request.partition.size.limit`: 2,000 by default.
    pub partitions_max: i32,
    /// The partition counts that map group ids and transactional ids to coordinators.
    pub coordinator_partitions: CoordinatorPartitions,
    authorizer: Hook<'a>,
}

impl<'a> ClusterView<'a> {
    /// The view for requests that arrive on `listener`, with Kafka's default configs.
    pub fn new(image: &'a ClusterImage, listener: &'a str, cluster_id: &'a str) -> Self {
        Self {
            view: image.on_listener(listener),
            cluster_id,
            controller_id: image.alive_brokers().next(),
            auto_create_topics: true,
            partitions_max: 2_000,
            coordinator_partitions: CoordinatorPartitions::default(),
            authorizer: Hook::new(None),
        }
    }

    /// Sets the authorizer, which returns whether the client's principal may perform an operation.
    /// It is the same function as that of a [`Context`](crate::wire::dispatch::Context).
    ///
    /// | API | needs |
    /// | --- | --- |
    /// | `Metadata` | `DESCRIBE` on each topic. To auto-create a topic, `CREATE` on it or on the cluster |
    /// | `DescribeTopicPartitions` | `DESCRIBE` on each topic |
    /// | `DescribeCluster` | nothing |
    /// | `FindCoordinator` | `DESCRIBE` on the group or the transactional id. For a share partition, `CLUSTER_ACTION` on the cluster |
    ///
    /// A response for all topics omits those that the client may not describe. A denied name gets
    /// the same entry whether or not its topic exists, and a denied topic id gets no name. Nothing
    /// is created for a denied request.
    #[must_use]
    pub fn with_authorizer(
        self,
        authorizer: &'a (dyn Fn(Operation, Resource<'_>) -> bool + Sync),
    ) -> Self {
        Self { authorizer: Hook::new(Some(authorizer)), ..self }
    }

    /// The response to `Metadata`, and the topics that the broker should ask the controller to
    /// auto-create. Send the response without waiting for the topics to be created.
    pub fn metadata(
        &self,
        request: &MetadataRequest,
        version: i16,
    ) -> (MetadataResponse, Vec<TopicName>) {
        let image = self.view.image();
        let topics =
            Topics { image, authorizer: self.authorizer, auto_create: self.auto_create_topics };
        let brokers = self.view.nodes().filter(|node| !node.is_fenced);
        let brokers = brokers.map(|node| (node.id, node.host, node.port, node.rack));
        let cluster = cluster_response(self.cluster_id, self.controller_id, brokers);
        topics.respond(request, version, cluster, image.topics(), |topic| {
            image.partitions(topic.id()).map(|it| self.partition_metadata(it, version)).collect()
        })
    }

    fn partition_metadata(
        &self,
        (index, partition): (i32, &PartitionRegistration),
        version: i16,
    ) -> MetadataResponsePartition {
        // Version 0 omits the replicas that clients cannot reach.
        let is_listed = |&id: &i32| version > 0 || self.view.alive_node(id).is_some();
        let listed_ids = |list: &[i32]| broker_ids(list.iter().copied().filter(is_listed));
        let (replicas, isr) = (listed_ids(partition.replicas()), listed_ids(partition.isr()));
        let has_all_replicas =
            replicas.len() + isr.len() == partition.replicas().len() + partition.isr().len();
        let registered_leader =
            partition.leader().filter(|&id| self.view.image().broker(id).is_some());
        let leader = registered_leader.filter(|&id| self.view.node(id).is_some());
        let error = match (registered_leader, leader) {
            (Some(_), None) if version >= 6 => ErrorCode::ListenerNotFound,
            (_, None) => ErrorCode::LeaderNotAvailable,
            _ if has_all_replicas => ErrorCode::None,
            _ => ErrorCode::ReplicaNotAvailable,
        };
        MetadataResponsePartition::default()
            .with_error_code(error.code())
            .with_partition_index(index)
            .with_leader_id(leader.unwrap_or(-1).into())
            .with_leader_epoch(partition.leader_epoch())
            .with_replica_nodes(replicas)
            .with_isr_nodes(isr)
            .with_offline_replicas(broker_ids(self.view.offline_replicas(partition)))
    }

    /// The response to `DescribeCluster`.
    pub fn describe_cluster(&self, request: &DescribeClusterRequest) -> DescribeClusterResponse {
        let response = DescribeClusterResponse::default();
        if request.endpoint_type != 1 {
            let error = match request.endpoint_type {
                2 => ErrorCode::MismatchedEndpointType,
                _ => ErrorCode::UnsupportedEndpointType,
            };
            let message = str_bytes("A broker describes only endpoints of type BROKER.");
            return response.with_error_code(error.code()).with_error_message(Some(message));
        }
        let nodes =
            || self.view.nodes().filter(|it| request.include_fenced_brokers || !it.is_fenced);
        let controller = self.controller_id.filter(|&id| nodes().any(|node| node.id == id));
        let brokers = nodes().map(|node| {
            DescribeClusterBroker::default()
                .with_broker_id(node.id.into())
                .with_host(str_bytes(node.host))
                .with_port(node.port.into())
                .with_rack(node.rack.map(str_bytes))
                .with_is_fenced(node.is_fenced)
        });
        let include_operations = request.include_cluster_authorized_operations;
        response
            .with_cluster_id(str_bytes(self.cluster_id))
            .with_controller_id(controller.unwrap_or(-1).into())
            .with_brokers(brokers.collect())
            .with_cluster_authorized_operations(if include_operations {
                self.authorizer.cluster_operations()
            } else {
                i32::MIN
            })
    }

    /// The response to `DescribeTopicPartitions`: one page of partitions.
    pub fn describe_topic_partitions(
        &self,
        request: &DescribeTopicPartitionsRequest,
    ) -> DescribeTopicPartitionsResponse {
        let image = self.view.image();
        let requested = || request.topics.iter().map(|topic| topic.name.as_str());
        let cursor = request.cursor.as_ref().map(|it| (it.topic_name.as_str(), it.partition_index));
        let (cursor_topic, cursor_partition) = cursor.unwrap_or_default();
        let response = DescribeTopicPartitionsResponse::default();
        let is_all_topics = request.topics.is_empty();
        if cursor_partition < 0
            || cursor.is_some() && !is_all_topics && !requested().any(|it| it == cursor_topic)
        {
            let invalid =
                |name| topic_entry(name).with_error_code(ErrorCode::InvalidRequest.code());
            return response.with_topics(requested().map(invalid).collect());
        }
        let all_names =
            is_all_topics.then(|| image.topic_names_from(cursor_topic)).into_iter().flatten();
        let mut names = sorted_distinct(requested().filter(|&name| name >= cursor_topic));
        let mut denied = Vec::new();
        names.retain(|name| {
            let error = self.authorize_describe(name).err();
            denied.extend(error.map(|code| topic_entry(name).with_error_code(code.code())));
            error.is_none()
        });
        let names = all_names.filter(|name| self.may_describe(name)).chain(names);
        let limit = request.response_partition_limit.min(self.partitions_max).max(1);
        let mut response = self.page(names, (cursor_topic, cursor_partition), limit);
        // As in Kafka, the denied topics from the cursor on are at the end of every page.
        response.topics.extend(denied);
        response
    }

    /// Describes the partitions of these topics from the cursor on, until none is `remaining`.
    fn page<'n>(
        &self,
        names: impl Iterator<Item = &'n str>,
        (cursor_topic, cursor_partition): (&str, i32),
        mut remaining: i32,
    ) -> DescribeTopicPartitionsResponse {
        let image = self.view.image();
        let mut response = DescribeTopicPartitionsResponse::default();
        for name in names {
            let cursor = |index| {
                Cursor::default()
                    .with_topic_name(str_bytes(name).into())
                    .with_partition_index(index)
            };
            if remaining == 0 {
                return response.with_next_cursor(Some(cursor(0)));
            }
            let topic = topic_entry(name)
                .with_topic_authorized_operations(self.topic_operations(name))
                .with_is_internal(is_internal(name));
            let Some(topic_image) = image.topic_by_name(name) else {
                response.topics.push(topic.with_error_code(missing_topic_error(name).code()));
                continue;
            };
            let start = if name == cursor_topic { cursor_partition } else { 0 };
            let end = start.saturating_add(remaining).min(topic_image.partition_count());
            remaining -= (end - start).max(0);
            let partitions = (start..end).filter_map(|index| {
                Some(self.described_partition(index, image.partition(topic_image.id(), index)?))
            });
            response.topics.push(
                topic.with_topic_id(topic_image.id().into()).with_partitions(partitions.collect()),
            );
            if end < topic_image.partition_count() {
                return response.with_next_cursor(Some(cursor(end)));
            }
        }
        response
    }

    fn described_partition(
        &self,
        index: i32,
        partition: &PartitionRegistration,
    ) -> DescribeTopicPartitionsResponsePartition {
        let list = |list: &[i32]| broker_ids(list.iter().copied());
        let leader = partition.leader().filter(|&id| self.view.node(id).is_some());
        DescribeTopicPartitionsResponsePartition::default()
            .with_partition_index(index)
            .with_leader_id(leader.unwrap_or(-1).into())
            .with_leader_epoch(partition.leader_epoch())
            .with_replica_nodes(list(partition.replicas()))
            .with_isr_nodes(list(partition.isr()))
            .with_eligible_leader_replicas(Some(list(partition.elr())))
            .with_last_known_elr(Some(list(partition.last_known_elr())))
            .with_offline_replicas(broker_ids(self.view.offline_replicas(partition)))
    }

    /// The response to `FindCoordinator`, and the coordinator type whose
    /// [`internal_topic`](super::internal_topic) the broker should ask the controller to create.
    ///
    /// Share partitions have coordinators with the feature `share`, if the cluster uses share groups.
    pub fn find_coordinator(
        &self,
        request: &FindCoordinatorRequest,
        version: i16,
    ) -> (FindCoordinatorResponse, Option<CoordinatorType>) {
        let kind = match request.key_type {
            0 => Ok(CoordinatorType::Group),
            1 => Ok(CoordinatorType::Transaction),
            #[cfg(feature = "share")]
            2 if version >= 6 && self.has_share_groups() => Ok(CoordinatorType::Share),
            2 if version >= 6 => Err(ErrorCode::CoordinatorNotAvailable),
            _ => Err(ErrorCode::InvalidRequest),
        };
        let mut has_authorized_key = false;
        let response = coordinators_response(request, version, self.authorizer, |key| {
            #[cfg(feature = "share")]
            let canonical =
                (kind == Ok(CoordinatorType::Share)).then(|| canonical_key(key)).transpose()?;
            #[cfg(feature = "share")]
            let key = canonical.as_deref().unwrap_or(key);
            has_authorized_key = true;
            let node = self.view.coordinator(kind?, key, &self.coordinator_partitions);
            node.map(|it| (it.id, it.host, it.port)).ok_or(ErrorCode::CoordinatorNotAvailable)
        });
        let is_missing =
            |&kind: &_| self.coordinator_partitions.get(self.view.image(), kind).is_none();
        (response, kind.ok().filter(|kind| has_authorized_key && is_missing(kind)))
    }

    /// Whether share groups are enabled, or have been and may have left state.
    #[cfg(feature = "share")]
    fn has_share_groups(&self) -> bool {
        let image = self.view.image();
        image.feature("share.version") > 0
            || image.topic_by_name(CoordinatorType::Share.topic()).is_some()
    }

    /// Adds features to an `ApiVersions` response: the supported features of the broker's
    /// registration, the finalized features of the image, and the quorum's `kraft.version`.
    pub fn with_features(
        &self,
        response: ApiVersionsResponse,
        version: i16,
        supported: &[SupportedFeature],
        kraft_version: i16,
    ) -> ApiVersionsResponse {
        if version < 3 {
            return response;
        }
        let image = self.view.image();
        let supported = supported.iter().map(|it| (&*it.name, it.levels.clone()));
        let kraft = (kraft_version > 0).then_some((KRAFT_VERSION, kraft_version));
        add_features(response, version, supported, image.features().chain(kraft))
            .with_finalized_features_epoch(image.metadata_version().map_or(-1, |_| image.offset()))
    }

    fn may_describe(&self, topic: &str) -> bool {
        self.authorizer.allows(Operation::Describe, Resource::Topic(topic))
    }

    fn authorize_describe(&self, topic: &str) -> Result<(), ErrorCode> {
        self.authorizer.authorize(Operation::Describe, Resource::Topic(topic))
    }

    fn topic_operations(&self, topic: &str) -> i32 {
        self.authorizer.authorized_operations(Resource::Topic(topic))
    }
}

fn topic_entry(name: &str) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic::default().with_name(Some(str_bytes(name).into()))
}

fn broker_ids(ids: impl Iterator<Item = i32>) -> Vec<BrokerId> {
    ids.map(BrokerId).collect()
}
