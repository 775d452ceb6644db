//! Fetch requests: conversion from messages on the broker, and to messages on the fetcher.

use crate::fetch::{
    FetchMetadata, FetchParams, FetchPlan, FetchRequest, FetcherKind, ForgottenTopic,
    PartitionRequest, Profile, RequestTopic,
};
use crate::topic::TopicId;
use alloc::borrow::ToOwned;
use alloc::vec::Vec;
use kafka_protocol::messages::fetch_request;
use kafka_protocol::messages::{FetchRequest as WireFetchRequest, TopicName as WireTopicName};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::versions::{
    FLEXIBLE_VERSION, REPLICA_STATE_VERSION, SESSIONS_VERSION, TOPIC_IDS_VERSION,
};

/// The properties of a fetch request's sender that the broker supplies from the connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "constructed by hosts")]
pub struct FetchSender {
    /// A hash of the client properties that affect reads, such as its rack and listener:
    /// [`Profile::host`].
    pub profile: u64,
    /// A key that identifies the client's principal: [`FetchRequest::principal`].
    pub principal: u64,
}

/// The replica id in a request of this version; negative for a consumer.
///
/// The replica id is a top-level field up to version 14, and in `ReplicaState` from version 15 on
/// (KIP-903).
pub fn replica_id(message: &WireFetchRequest, version: i16) -> i32 {
    if version >= REPLICA_STATE_VERSION {
        *message.replica_state.replica_id
    } else {
        *message.replica_id
    }
}

/// Calls `call` with a borrowed view of a `Fetch` request that was decoded at `version`, 4 to 18.
///
/// Fields that the version lacks have their defaults. Below version 7 no session is requested
/// ([`FetchMetadata::LEGACY`]), and below version 5 the fetcher's log start offset is -1. Negative
/// epochs become `None`. Only isolation level 1 means `read_committed`.
///
/// Topic names are borrowed. O(partitions in the request); allocates nothing for a request without
/// partitions, and three arrays otherwise.
pub fn with_request<R>(
    message: &WireFetchRequest,
    version: i16,
    sender: FetchSender,
    call: impl FnOnce(&FetchRequest<'_>) -> R,
) -> R {
    let topics = &message.topics;
    let mut partitions =
        Vec::with_capacity(topics.iter().map(|topic| topic.partitions.len()).sum());
    partitions.extend(topics.iter().flat_map(|topic| &topic.partitions).map(partition_request));
    let mut rest = partitions.as_slice();
    let topics: Vec<_> = topics
        .iter()
        .map(|topic| {
            let (partitions, tail) = rest.split_at(topic.partitions.len());
            rest = tail;
            RequestTopic { id: topic_id(topic.topic_id), name: topic.topic.as_str(), partitions }
        })
        .collect();
    let forgotten: Vec<_> = message
        .forgotten_topics_data
        .iter()
        .map(|topic| ForgottenTopic {
            id: topic_id(topic.topic_id),
            name: topic.topic.as_str(),
            partitions: &topic.partitions,
        })
        .collect();
    call(&FetchRequest {
        version,
        metadata: FetchMetadata { session_id: message.session_id, epoch: message.session_epoch },
        fetcher: FetcherKind::of_replica(replica_id(message, version)),
        profile: Profile { read_committed: message.isolation_level == 1, host: sender.profile },
        principal: sender.principal,
        topics: &topics,
        forgotten: &forgotten,
    })
}

fn partition_request(partition: &fetch_request::FetchPartition) -> PartitionRequest {
    PartitionRequest {
        partition: partition.partition,
        params: FetchParams {
            fetch_offset: partition.fetch_offset,
            log_start_offset: partition.log_start_offset,
            max_bytes: partition.partition_max_bytes,
            leader_epoch: optional_epoch(partition.current_leader_epoch),
            last_fetched_epoch: optional_epoch(partition.last_fetched_epoch),
        },
    }
}

fn optional_epoch(wire: i32) -> Option<i32> {
    (wire >= 0).then_some(wire)
}

fn topic_id(wire: Uuid) -> TopicId {
    TopicId::from_u128(wire.as_u128())
}

/// Builds a fetch request, topic by topic.
///
/// Fields that the version lacks are omitted. Topics are identified by id from version 13 on, and
/// by name in earlier versions. There are no forgotten topics below version 7.
#[derive(Clone, Debug)]
pub struct RequestBuilder {
    version: i16,
    message: WireFetchRequest,
}

impl RequestBuilder {
    /// Starts a request of version 4 to 18. The session `metadata` is ignored below version 7.
    ///
    /// `message` supplies the other fields: `max_wait_ms`, byte limits, isolation level, rack id.
    pub fn new(version: i16, metadata: FetchMetadata, message: WireFetchRequest) -> Self {
        let metadata = if version < SESSIONS_VERSION { FetchMetadata::LEGACY } else { metadata };
        Self {
            version,
            message: message
                .with_session_id(metadata.session_id)
                .with_session_epoch(metadata.epoch),
        }
    }

    /// Starts a request of version 4 to 18 with the session and the topics of `plan`.
    ///
    /// See [`FetchPlan::version`] for the version, and [`new`](Self::new) for `message`.
    /// O(partitions in the request).
    pub fn of(version: i16, plan: &FetchPlan<'_>, message: WireFetchRequest) -> Self {
        let mut builder = Self::new(version, plan.metadata(), message);
        for topic in plan.topics(version) {
            builder.fetch(topic.id, topic.name, topic.partitions);
        }
        for topic in plan.forgotten(version) {
            builder.forget(topic.id, topic.name, topic.partitions);
        }
        builder
    }

    /// Sets the replica id and broker epoch of the fetcher. By default the fetcher is a consumer.
    #[must_use]
    pub fn replica(mut self, id: i32, epoch: i64) -> Self {
        if self.version >= REPLICA_STATE_VERSION {
            self.message.replica_state = fetch_request::ReplicaState::default()
                .with_replica_id(id.into())
                .with_replica_epoch(epoch);
        } else {
            self.message.replica_id = id.into();
        }
        self
    }

    /// Adds a topic with the partitions to fetch.
    pub fn fetch(
        &mut self,
        id: TopicId,
        name: &str,
        partitions: impl IntoIterator<Item = PartitionRequest>,
    ) {
        let (topic_id, topic) = self.topic_id_or_name(id, name);
        let partitions = partitions.into_iter().map(|request| self.partition(request));
        let topic = fetch_request::FetchTopic::default()
            .with_topic_id(topic_id)
            .with_topic(topic)
            .with_partitions(partitions.collect());
        self.message.topics.push(topic);
    }

    /// Adds a topic to `forgotten_topics_data`, with the partitions to remove from the session.
    pub fn forget(&mut self, id: TopicId, name: &str, partitions: impl IntoIterator<Item = i32>) {
        if self.version < SESSIONS_VERSION {
            return;
        }
        let (topic_id, topic) = self.topic_id_or_name(id, name);
        let topic = fetch_request::ForgottenTopic::default()
            .with_topic_id(topic_id)
            .with_topic(topic)
            .with_partitions(partitions.into_iter().collect());
        self.message.forgotten_topics_data.push(topic);
    }

    /// Returns the request.
    pub fn finish(self) -> WireFetchRequest {
        self.message
    }

    fn topic_id_or_name(&self, id: TopicId, name: &str) -> (Uuid, WireTopicName) {
        if self.version >= TOPIC_IDS_VERSION {
            (Uuid::from_u128(id.as_u128()), WireTopicName::default())
        } else {
            let name = StrBytes::from_string(name.to_owned());
            (Uuid::nil(), WireTopicName(name))
        }
    }

    fn partition(&self, request: PartitionRequest) -> fetch_request::FetchPartition {
        let params = request.params;
        let last_fetched_epoch =
            params.last_fetched_epoch.filter(|_| self.version >= FLEXIBLE_VERSION);
        fetch_request::FetchPartition::default()
            .with_partition(request.partition)
            .with_current_leader_epoch(params.leader_epoch.unwrap_or(-1))
            .with_fetch_offset(params.fetch_offset)
            .with_last_fetched_epoch(last_fetched_epoch.unwrap_or(-1))
            .with_log_start_offset(params.log_start_offset)
            .with_partition_max_bytes(params.max_bytes)
    }
}
