//! A plain Kafka client, whose requests have the values that ordinary clients send.

mod classic;
mod connection;
mod consumer;
mod fetch;
mod group;
mod log;
mod produce;
mod requests;
mod topics;
mod transaction;

pub(crate) use classic::ClassicMember;
pub(crate) use connection::{Connection, Versions};
pub(crate) use consumer::{ConsumerMember, Subscription};
pub(crate) use fetch::{Fetch, Fetched, IsolationLevel, Session};
pub(crate) use group::{Committer, Group};
pub(crate) use log::{Log, Stored};
pub(crate) use produce::{Batch, Flaw, Produced, Producer};
pub(crate) use topics::{Partition, Topic};
pub(crate) use transaction::{Outcome, TransactionalProducer};

use crate::context::{Context, Resource};
use crate::error::{Blame, Error, Result, entry, success};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ApiKey, BrokerId, FindCoordinatorRequest, MetadataRequest, MetadataResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;

/// The `timeout_ms` of requests.
const TIMEOUT_MS: i32 = 30_000;
/// The first version of `Metadata` that can ask for a topic without creating it.
const FIRST_WITHOUT_CREATION: i16 = 4;

/// The broker that a request goes to.
#[derive(Clone)]
enum Target {
    /// The one at the address that the user gave.
    Bootstrap,
    /// The one that takes the requests which change topics.
    Controller,
    Leader(Partition),
    /// The coordinator of this group, according to the broker at this address.
    Coordinator {
        group: String,
        asking: String,
    },
    /// The coordinator of this transactional id.
    TransactionCoordinator(String),
}

/// A connection that follows its target.
struct Client<'a> {
    context: &'a Context,
    target: Target,
    connection: Option<Connection<'a>>,
}

impl<'a> Client<'a> {
    fn new(context: &'a Context, target: Target) -> Self {
        Self { context, target, connection: None }
    }

    /// Makes one attempt. After an error, the next one looks for the target again.
    fn attempt<T>(&mut self, call: impl FnOnce(&mut Connection<'a>) -> Result<T>) -> Result<T> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect()?,
        };
        let value = call(&mut connection)?;
        self.connection = Some(connection);
        Ok(value)
    }

    /// Repeats the call after each retriable error.
    fn retry<T>(&mut self, mut call: impl FnMut(&mut Connection<'a>) -> Result<T>) -> Result<T> {
        self.context.retry(|| self.attempt(&mut call))
    }

    /// Opens a new connection to the target.
    fn connect(&self) -> Result<Connection<'a>> {
        let first = match &self.target {
            Target::Coordinator { asking, .. } => asking,
            _ => &self.context.address,
        };
        let mut connection = Connection::open(self.context, first)?;
        let address = match &self.target {
            Target::Bootstrap => None,
            Target::Controller => {
                let metadata = metadata(&mut connection, None, false)?;
                address_of(&metadata, metadata.controller_id)
            }
            Target::Leader(partition) => Some(partition.leader(&mut connection)?),
            Target::Coordinator { group, .. } => Some(coordinator(&mut connection, 0, group)?.1),
            Target::TransactionCoordinator(id) => Some(coordinator(&mut connection, 1, id)?.1),
        };
        match address.filter(|it| it != first) {
            Some(other) => Connection::open(self.context, &other),
            None => Ok(connection),
        }
    }
}

/// What comes in place of a new connection, if the broker has stopped.
pub(crate) fn sign_of_a_stop(context: &Context) -> Option<String> {
    match context.briefly(|| Connection::open(context, &context.address)) {
        Err(Error::Retriable(came)) => Some(came),
        _ => None,
    }
}

/// The addresses of all brokers.
pub(crate) fn brokers(context: &Context) -> Result<Vec<String>> {
    Ok(cluster(context)?.brokers.iter().map(|it| address(&it.host, it.port)).collect())
}

fn cluster(context: &Context) -> Result<MetadataResponse> {
    Client::new(context, Target::Bootstrap).retry(|connection| {
        let cluster = metadata(connection, None, false)?;
        if cluster.brokers.is_empty() {
            return Err(Error::Retriable("a response to Metadata without any broker".into()));
        }
        Ok(cluster)
    })
}

/// Fails the check unless a client that is newer than the broker learns its versions.
pub(crate) fn require_newer_client(context: &Context) -> Result {
    let MetadataResponse { brokers, cluster_id, .. } = cluster(context)?;
    let broker = entry("Metadata", brokers)?;
    let address = address(&broker.host, broker.port);
    let versions = context.retry(|| Connection::open(context, &address))?.versions;
    let listed = versions.0.api_keys.iter().find(|it| it.api_key == ApiKey::ApiVersions as i16);
    let newest = listed.map_or(0, |it| it.max_version);
    // A client sends both ids, or neither.
    let node_id = if cluster_id.is_some() { broker.node_id.0 } else { -1 };
    let ids = || (cluster_id.clone(), node_id);
    context.retry(|| Connection::negotiate_as_newer(context, &address, newest, ids())).blamed()
}

/// Makes one attempt to remove each resource. Returns the first error that a retry may end, or
/// else the first other one.
pub(crate) fn remove(context: &Context, resources: &[Resource]) -> Result {
    let mut result = Ok(());
    for resource in resources {
        let deleted = match resource {
            Resource::Group(name) => group::delete(context, name),
            Resource::Topic(name) => topics::delete(context, name),
        };
        if let Err(Error::Retriable(_)) = deleted {
            return deleted;
        }
        result = result.and(deleted);
    }
    result
}

fn metadata(
    connection: &mut Connection<'_>,
    topic: Option<&str>,
    creates: bool,
) -> Result<MetadataResponse> {
    // In version 0 an empty list asks for all topics.
    let version = connection.version::<MetadataRequest>(topic.is_none().into()..=i16::MAX)?;
    let topics = topic.map(|it| MetadataRequestTopic::default().with_name(Some(topic_name(it))));
    let request = MetadataRequest::default()
        .with_topics(Some(topics.into_iter().collect()))
        .with_allow_auto_topic_creation(creates || version < FIRST_WITHOUT_CREATION);
    let response = connection.call(version, &request)?;
    success("Metadata", response.error_code)?;
    Ok(response)
}

/// Clients find an entry by its topic and its index. No step of a guide explains a wrong one.
fn other_partitions(api: &str) -> Error {
    Error::Undecodable(format!("a response to {api} with other partitions than its request"))
}

/// What a broker says about its error, to follow the error's name.
fn explanation(message: Option<&str>) -> String {
    message.filter(|it| !it.is_empty()).map(|it| format!(" (\"{it}\")")).unwrap_or_default()
}

/// The coordinator's node id and address, and whether the response names this key.
fn coordinator(
    connection: &mut Connection<'_>,
    key_type: i8,
    group: &str,
) -> Result<(BrokerId, String, bool)> {
    // Version 0 knows only groups.
    let version = connection.version::<FindCoordinatorRequest>(key_type.into()..=i16::MAX)?;
    let request = FindCoordinatorRequest::default().with_key_type(key_type);
    if version < 4 {
        let found = connection.call(version, &request.with_key(text(group)))?;
        success("FindCoordinator", found.error_code)?;
        Ok((found.node_id, address(&found.host, found.port), true))
    } else {
        let response =
            connection.call(version, &request.with_coordinator_keys(vec![text(group)]))?;
        let found = entry("FindCoordinator", response.coordinators)?;
        success("FindCoordinator", found.error_code)?;
        Ok((found.node_id, address(&found.host, found.port), found.key == *group))
    }
}

fn address_of(metadata: &MetadataResponse, node: BrokerId) -> Option<String> {
    let broker = metadata.brokers.iter().find(|it| it.node_id == node)?;
    Some(address(&broker.host, broker.port))
}

fn address(host: &str, port: i32) -> String {
    let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
    if is_bare_ipv6 { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

fn text(text: &str) -> StrBytes {
    text.to_owned().into()
}

fn topic_name(name: &str) -> TopicName {
    text(name).into()
}
