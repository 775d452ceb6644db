//! The creation of the changelog and repartition topics of streams groups, in the background.

use crate::metadata::MetadataSource;
use crate::peers::ForwardedClient;
use crate::sync::lock;
use crate::tasks::Spawner;
use kafka_coordination::broker::InternalTopics;
use kafka_coordination::group::streams::StreamsHeartbeatResponse;
use kafka_coordination::group_record::InternalTopic;
use kafka_coordination::wire::dispatch::{Context, TopicAdmin as _};
use kafka_coordination::{Clock, ErrorCode, SystemClock};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{CreateTopicsRequest, RequestHeader};
use kafka_protocol::protocol::StrBytes;
use std::sync::{Arc, Mutex};
use tokio::sync::Semaphore;

/// The maximum number of `CreateTopics` requests in flight. Topics that are skipped at this limit
/// are requested on the group's next heartbeat.
const MAX_IN_FLIGHT_REQUESTS: usize = 16;
const CREATE_TOPICS_TIMEOUT_MS: i32 = 30_000;

#[derive(Debug)]
pub(crate) struct InternalTopicCreator {
    attempts: Mutex<InternalTopics>,
    request_permits: Arc<Semaphore>,
    metadata_source: MetadataSource,
    clock: SystemClock,
    spawner: Spawner,
}

impl InternalTopicCreator {
    pub(crate) fn new(
        metadata_source: MetadataSource,
        clock: SystemClock,
        spawner: Spawner,
    ) -> Arc<Self> {
        let request_permits = Arc::new(Semaphore::new(MAX_IN_FLIGHT_REQUESTS));
        Arc::new(Self {
            attempts: Mutex::default(),
            request_permits,
            metadata_source,
            clock,
            spawner,
        })
    }

    /// Starts creating a group's missing internal topics on behalf of the heartbeat's client, and
    /// adds earlier creation errors to the response.
    pub(super) fn create_missing(
        self: &Arc<Self>,
        heartbeat: &mut StreamsHeartbeatResponse,
        client: ForwardedClient,
    ) {
        let Ok(permit) = Arc::clone(&self.request_permits).try_acquire_owned() else { return };
        let missing = lock(&self.attempts).to_create(heartbeat, self.clock.monotonic());
        if !missing.is_empty() {
            let creator = Arc::clone(self);
            self.spawner.spawn(async move {
                creator.create(missing, &client).await;
                drop(permit);
            });
        }
    }

    async fn create(&self, missing: Vec<InternalTopic>, client: &ForwardedClient) {
        let request = CreateTopicsRequest::default()
            .with_topics(missing.into_iter().map(to_creatable_topic).collect())
            .with_timeout_ms(CREATE_TOPICS_TIMEOUT_MS);
        let response = match &self.metadata_source {
            MetadataSource::Quorum(quorum) => {
                quorum.controller.create_topics(&request, Some(client)).await
            }
            MetadataSource::Local(local) => {
                // A single node has no authorizer.
                let (header, topics) = (RequestHeader::default(), local.topics());
                let context = Context::new(&header, client.address, topics.image(), 0, 0);
                Ok((&**local).create_topics(&request, &context))
            }
        };
        let failed = |name: &str, message: &str| {
            lock(&self.attempts).failed(name, message, self.clock.monotonic());
        };
        match response {
            Ok(response) => {
                for topic in response.topics {
                    let code = ErrorCode::from_code(topic.error_code);
                    let code = code.unwrap_or(ErrorCode::UnknownServerError);
                    if !matches!(code, ErrorCode::None | ErrorCode::TopicAlreadyExists) {
                        failed(
                            &topic.name,
                            topic.error_message.as_deref().unwrap_or_else(|| code.name()),
                        );
                    }
                }
            }
            Err(code) => request.topics.iter().for_each(|topic| failed(&topic.name, code.name())),
        }
    }
}

fn to_creatable_topic(topic: InternalTopic) -> CreatableTopic {
    let configs = topic.configs.into_iter().map(|(name, value)| {
        CreatableTopicConfig::default().with_name(name.into()).with_value(Some(value.into()))
    });
    CreatableTopic::default()
        .with_name(StrBytes::from(topic.name).into())
        .with_num_partitions(topic.partitions)
        .with_replication_factor(topic.replication_factor)
        .with_configs(configs.collect())
}
