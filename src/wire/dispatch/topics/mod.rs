//! `CreateTopics`, `CreatePartitions` and `DeleteTopics`, for a broker that is its own controller.

mod create;
mod delete;
mod partitions;

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse,
};

use super::Context;
use super::api_error::ApiError;
use crate::error_code::ErrorCode;
use crate::log::ConfigDefinition;
use crate::topic::{TopicId, TopicName};
use crate::wire::repeats::Repeats;

pub(in crate::wire) use create::{
    MAX_NEW_PARTITIONS, METADATA_TOPIC, excessive_partitions, prohibited_topic,
};

/// The topics of a cluster of one broker, which is its own controller. Kafka: `ControllerApis` and
/// `ReplicationControlManager`.
///
/// The host implements the lookups and the changes. The provided methods
/// [`create_topics`](Self::create_topics), [`create_partitions`](Self::create_partitions) and
/// [`delete_topics`](Self::delete_topics) serve the requests, with Kafka's checks, messages and
/// [authorization](super#authorization). Each is O(n log n) in the request, plus the host's calls.
///
/// The lookups must see each change that has succeeded, also before it is stored. Send a response
/// only once all that it has seen is stored. A change may fail with a code and a message, such as
/// `POLICY_VIOLATION` at a limit. For an empty message, clients show their own.
pub trait TopicAdmin {
    /// The id of the broker, which is the only replica of each partition.
    fn node_id(&self) -> i32;

    /// The partition count of a topic that is created without one: `num.partitions`.
    fn default_partitions(&self) -> i32;

    /// Whether a topic may ask for several replicas, though it gets one. By default that is refused, as in
    /// Kafka.
    fn ignores_replication_factor(&self) -> bool {
        false
    }

    /// The value that the broker's static config gives a topic config, or `None` for Kafka's default.
    fn default_config(&self, definition: &ConfigDefinition) -> Option<String>;

    /// The id and the partition count of a topic.
    fn find_topic(&self, name: &str) -> Option<(TopicId, i32)>;

    /// The name of a topic.
    fn topic_name(&self, id: TopicId) -> Option<TopicName>;

    /// A topic whose name equals this one if each `.` counts as `_`.
    fn colliding_topic(&self, name: &str) -> Option<TopicName>;

    /// Creates a topic with a valid new name, a positive partition count and valid configs, and returns
    /// its id. With `validate_only` it changes nothing, and may return any id. Kafka's is a new one.
    ///
    /// # Errors
    /// Why the host refuses the topic. The name may be that of an internal topic.
    fn add_topic(
        &mut self,
        name: &str,
        partitions: i32,
        configs: &BTreeMap<String, String>,
        validate_only: bool,
    ) -> Result<TopicId, (ErrorCode, String)>;

    /// Raises the partition count of a topic to `count`. With `validate_only` it changes nothing.
    ///
    /// # Errors
    /// Why the host refuses the partitions.
    fn add_partitions(
        &mut self,
        id: TopicId,
        count: i32,
        validate_only: bool,
    ) -> Result<(), (ErrorCode, String)>;

    /// Deletes a topic and its records.
    ///
    /// # Errors
    /// Why the topic stays.
    fn remove_topic(&mut self, id: TopicId) -> Result<(), (ErrorCode, String)>;

    /// Serves `CreateTopics`, in versions 2 to 7.
    ///
    /// Deviation: Kafka creates both of two colliding names, if one request has them. Here the second
    /// is refused.
    fn create_topics(
        &mut self,
        request: &CreateTopicsRequest,
        context: &Context<'_>,
    ) -> CreateTopicsResponse {
        create::respond(self, request, context)
    }

    /// Serves `CreatePartitions`, in versions 0 to 3.
    fn create_partitions(
        &mut self,
        request: &CreatePartitionsRequest,
        context: &Context<'_>,
    ) -> CreatePartitionsResponse {
        partitions::respond(self, request, context)
    }

    /// Serves `DeleteTopics`, in versions 1 to 6.
    fn delete_topics(
        &mut self,
        request: &DeleteTopicsRequest,
        context: &Context<'_>,
    ) -> DeleteTopicsResponse {
        delete::respond(self, request, context)
    }
}

/// The first entry with each key, in the order of the request, and whether it is repeated.
fn distinct<T, K: Ord>(entries: impl IntoIterator<Item = T>, key: fn(&T) -> K) -> Vec<(T, bool)> {
    let mut entries: Vec<_> = entries.into_iter().map(|entry| (entry, false)).collect();
    Repeats::new().merge(
        &mut entries,
        |one, other| key(&one.0).cmp(&key(&other.0)),
        |(_, is_repeated), _| *is_repeated = true,
    );
    entries
}

fn duplicate_name() -> ApiError {
    (ErrorCode::InvalidRequest, "Duplicate topic name.".into())
}
