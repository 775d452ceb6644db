//! The broker's background requests to the controller: directory assignments, topic auto-creation,
//! and blocks of producer ids.

use super::Quorum;
use super::member::wait_until;
use crate::console::RateLimitedWarning;
use crate::coordinator::descriptions_topic;
use crate::internal::{DESCRIPTIONS_TOPIC, OFFSETS_TOPIC};
use crate::peers::ForwardedClient;
use kafka_coordination::ErrorCode;
use kafka_coordination::lifecycle::DirectoryAssignment;
use kafka_coordination::metadata::CoordinatorType;
use kafka_coordination::wire::cluster::internal_topic;
use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::protocol::StrBytes;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;

/// The maximum number of directory assignments in one request, as in Kafka.
const MAX_ASSIGNMENTS: usize = 2_250;
/// The maximum number of topics queued for creation. A skipped topic is retried on the client's
/// next request.
const MAX_MISSING_TOPICS: usize = 1_000;
const CREATE_TIMEOUT_MS: i32 = 30_000;
const RETRY_BACKOFF: Duration = Duration::from_millis(500);

static ASSIGNMENT_FAILED_WARNING: RateLimitedWarning = RateLimitedWarning::new();
static CREATION_FAILED_WARNING: RateLimitedWarning = RateLimitedWarning::new();

/// Sends the background requests with this broker epoch, forever.
pub(super) async fn run(quorum: &Quorum, epoch: i64) {
    let broker_id_and_epoch = (quorum.node().id, epoch);
    tokio::join!(
        assign_directories(quorum, broker_id_and_epoch),
        create_topics(quorum),
        quorum.producer_ids.request_blocks(&quorum.controller, broker_id_and_epoch),
    );
}

impl Quorum {
    /// Queues a topic for creation by the controller, without waiting for the result.
    pub(super) fn request_topic(&self, name: &str, client: Option<&ForwardedClient>) {
        self.missing_topics.send_if_modified(|names| {
            names.len() < MAX_MISSING_TOPICS
                && !names.contains_key(name)
                && names.insert(name.to_owned(), client.cloned()).is_none()
        });
    }

    /// Sends the requests for queued topics, forever.
    #[cfg(test)]
    pub(crate) async fn create_missing_topics(&self) {
        create_topics(self).await;
    }
}

async fn assign_directories(quorum: &Quorum, broker_id_and_epoch: (i32, i64)) {
    loop {
        wait_until(&quorum.dir_assignments, |pending| !pending.is_empty()).await;
        let sent: Vec<_> =
            quorum.dir_assignments.borrow().iter().take(MAX_ASSIGNMENTS).copied().collect();
        let mut failed =
            match quorum.controller.assign_directories(broker_id_and_epoch, &sent).await {
                Ok(failed) => failed,
                Err(error) => sent.iter().map(|assignment| (*assignment, error)).collect(),
            };
        let topics = quorum.publisher.cache.topics();
        failed.retain(|(DirectoryAssignment { partition, .. }, _)| {
            let registration = topics.image().partition(partition.topic_id, partition.partition);
            registration.is_some_and(|it| it.replicas().contains(&broker_id_and_epoch.0))
        });
        quorum.dir_assignments.send_modify(|pending| {
            for assignment in &sent {
                pending.remove(assignment);
            }
            pending.extend(failed.iter().map(|(assignment, _)| *assignment));
        });
        if let Some((_, error)) = failed.first() {
            let count = failed.len();
            ASSIGNMENT_FAILED_WARNING
                .warn(format_args!("{count} replicas have no directory yet: {error}"));
            sleep(RETRY_BACKOFF).await;
        }
    }
}

async fn create_topics(quorum: &Quorum) {
    loop {
        wait_until(&quorum.missing_topics, |names| !names.is_empty()).await;
        let names = quorum.missing_topics.borrow().clone();
        let mut by_client = BTreeMap::<_, Vec<_>>::new();
        for (name, client) in &names {
            by_client.entry(client.as_ref()).or_default().push(creatable_topic(quorum, name));
        }
        let mut failure = None;
        for (client, topics) in by_client {
            failure = failure.or(send_create_topics(quorum, topics, client).await);
        }
        if let Some(failure) = failure {
            CREATION_FAILED_WARNING.warn(format_args!("a topic was not created: {failure}"));
            sleep(RETRY_BACKOFF).await;
        }
        quorum
            .missing_topics
            .send_modify(|pending| pending.retain(|name, _| !names.contains_key(name)));
    }
}

/// Returns the first failure.
async fn send_create_topics(
    quorum: &Quorum,
    topics: Vec<CreatableTopic>,
    client: Option<&ForwardedClient>,
) -> Option<String> {
    let request =
        CreateTopicsRequest::default().with_topics(topics).with_timeout_ms(CREATE_TIMEOUT_MS);
    match quorum.controller.create_topics(&request, client).await {
        Ok(response) => response.topics.iter().find_map(|topic| {
            let error = ErrorCode::from_code(topic.error_code)?;
            let message = topic.error_message.as_deref().unwrap_or_else(|| error.name());
            let has_failed = !matches!(error, ErrorCode::None | ErrorCode::TopicAlreadyExists);
            has_failed.then(|| format!("{}: {message}{}", *topic.name, hint(&topic.name, error)))
        }),
        Err(error) => Some(error.to_string()),
    }
}

/// The type of an internal topic, and the prefix of its broker configs.
fn internal_topic_config_prefix(name: &str) -> Option<(CoordinatorType, &'static str)> {
    [
        (CoordinatorType::Group, "offsets.topic"),
        (CoordinatorType::Transaction, "transaction.state.log"),
        (CoordinatorType::Share, "share.coordinator.state.topic"),
    ]
    .into_iter()
    .find(|(kind, _)| kind.topic() == name)
}

/// Advice for the operator if an internal topic needs more brokers than there are; else empty.
fn hint(topic: &str, error: ErrorCode) -> String {
    let prefix = internal_topic_config_prefix(topic)
        .filter(|_| error == ErrorCode::InvalidReplicationFactor);
    let hint = |(_, prefix)| {
        format!(" Start more brokers, or pass --config {prefix}.replication.factor=N")
    };
    prefix.map(hint).unwrap_or_default()
}

/// Builds a `CreateTopics` entry from the broker's configs. -1 selects the controller's default.
fn creatable_topic(quorum: &Quorum, name: &str) -> CreatableTopic {
    if name == DESCRIPTIONS_TOPIC {
        let topics = quorum.publisher.cache.topics();
        return descriptions_topic(topics.image(), creatable_topic(quorum, OFFSETS_TOPIC));
    }
    let static_config = &quorum.static_config;
    let Some((kind, prefix)) = internal_topic_config_prefix(name) else {
        let partitions = Some(quorum.default_partitions).filter(|count| *count > 1);
        return CreatableTopic::default()
            .with_name(StrBytes::from_string(name.to_owned()).into())
            .with_num_partitions(static_config.get("num.partitions").or(partitions).unwrap_or(-1))
            .with_replication_factor(
                static_config.get("default.replication.factor").unwrap_or(-1),
            );
    };
    let partitions = static_config.get(&format!("{prefix}.num.partitions")).unwrap_or(50);
    let replicas = static_config.get(&format!("{prefix}.replication.factor")).unwrap_or(3);
    let mut topic = internal_topic(kind, partitions, replicas);
    for config in &mut topic.configs {
        let configured = match config.name.as_str() {
            "segment.bytes" => static_config.get(&format!("{prefix}.segment.bytes")),
            "min.insync.replicas" => static_config.get(&format!("{prefix}.min.isr")),
            _ => None,
        };
        config.value = configured.map(StrBytes::from_string).or_else(|| config.value.take());
    }
    topic
}
