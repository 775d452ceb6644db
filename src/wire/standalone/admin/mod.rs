//! `ApiVersions`, `Metadata` and the admin APIs.

mod configs;
mod planned;
mod planner;
mod refusals;
mod replicas;

pub(super) use planned::PlannedTopics;
pub(super) use refusals::{REFUSABLE_APIS, error_response};
pub(super) use replicas::described_producers;

use alloc::borrow::Cow;
use alloc::vec::Vec;
use core::ops::RangeInclusive;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, MetadataRequest, MetadataResponse,
    RequestHeader, RequestKind, ResponseKind,
};

use super::client::Client;
use super::epochs::OFFSET_FOR_LEADER_EPOCH;
use super::format::TopicChange;
use super::journal::Position;
use super::requests::Closed;
use super::{Broker, BrokerConfig, NODE_ID};
use crate::error_code::ErrorCode;
use crate::topic::{TopicName, is_internal};
use crate::wire::Preamble;
use crate::wire::dispatch::{
    APIS, Context, DATA_APIS, FEATURES, METADATA_TOPIC, TopicAdmin as _, api_versions_response,
    check_api_versions, metadata,
};
use planner::{Plan, Planner};

const API_VERSIONS: (ApiKey, RangeInclusive<i16>) = (ApiKey::ApiVersions, 0..=5);
const ADMIN_APIS: [(ApiKey, RangeInclusive<i16>); 11] = [
    (ApiKey::Metadata, 0..=13),
    API_VERSIONS,
    (ApiKey::CreateTopics, 2..=7),
    (ApiKey::DeleteTopics, 1..=6),
    (ApiKey::DeleteRecords, 0..=2),
    (ApiKey::DescribeConfigs, 1..=4),
    (ApiKey::CreatePartitions, 0..=3),
    (ApiKey::IncrementalAlterConfigs, 0..=1),
    (ApiKey::AlterConfigs, 0..=2),
    (ApiKey::DescribeProducers, 0..=0),
    (ApiKey::DescribeLogDirs, 1..=5),
];
const NOT_SERVED: Closed = Closed("the API or its version is not served");

/// The APIs that the broker itself serves, the most frequent first.
fn served_apis(config: &BrokerConfig) -> impl Iterator<Item = (ApiKey, RangeInclusive<i16>)> {
    let own = DATA_APIS.into_iter().chain(APIS).chain(ADMIN_APIS).chain([OFFSET_FOR_LEADER_EPOCH]);
    own.filter(|(key, _)| !config.is_host_api(*key as i16))
}

/// Fails for an API or version that is not served. Returns the response if that can be reported.
pub(super) fn check_version(
    request: Preamble,
    config: &BrokerConfig,
) -> Result<Option<ResponseKind>, Closed> {
    let own = served_apis(config).map(|(key, versions)| (key as i16, versions));
    let mut apis = own.chain(config.host_apis.iter().cloned());
    let (key, versions) = apis.find(|(key, _)| *key == request.api_key).ok_or(NOT_SERVED)?;
    if versions.contains(&request.api_version) {
        return Ok(None);
    } else if key != ApiKey::ApiVersions as i16 {
        return Err(NOT_SERVED);
    }
    // The client asks again, in one of these versions (KIP-511).
    let response = api_versions_response(0, [API_VERSIONS], &[]);
    Ok(Some(response.with_error_code(ErrorCode::UnsupportedVersion.code()).into()))
}

impl Broker {
    /// Also returns the missing topics that the client may create. Those among them that
    /// [`auto_create`](Self::auto_create) refuses have the reason as their error.
    pub(super) fn metadata(
        &self,
        client: &Client,
        header: &RequestHeader,
        request: &MetadataRequest,
    ) -> (MetadataResponse, Vec<TopicName>) {
        let mut request = Cow::Borrowed(request);
        if request.allow_auto_topic_creation && !self.config.auto_create_topics {
            request.to_mut().allow_auto_topic_creation = false;
        }
        let (host, port) = client.advertised(&self.config);
        let brokers = [(NODE_ID, host, port)];
        let (mut response, mut missing) = self.with_context(client, header, |context| {
            let leader = Some((NODE_ID, self.logs.epoch));
            let topics = self.logs.image.topics();
            metadata(&request, context, &self.logs.cluster_id, &brokers, topics, |_, _| leader)
        });
        missing.retain(|name| !is_internal(name) && name.as_str() != METADATA_TOPIC);
        // Both lists are in the order of the names.
        let mut topics = response.topics.iter_mut();
        for name in &missing {
            let topic = topics.find(|it| it.name.as_ref().is_some_and(|it| it.as_str() == &**name));
            if let Some((topic, code)) = topic.zip(self.auto_creation_error(name)) {
                topic.error_code = code.code();
            }
        }
        (response, missing)
    }

    /// Why a topic cannot be created, however often the client asks.
    ///
    /// Deviation: Kafka only logs the reason, and the client retries until its timeout.
    fn auto_creation_error(&self, name: &str) -> Option<ErrorCode> {
        let partitions = self.config.default_partitions.unsigned_abs() as usize;
        if self.planned.find(name).is_some() {
            None
        } else if self.planned.colliding(name).is_some() {
            Some(ErrorCode::InvalidTopicException)
        } else {
            let has_room = self.planned.has_room(partitions, &self.config);
            (!has_room).then_some(ErrorCode::PolicyViolation)
        }
    }

    /// Queues the topics that one request may create. The client asks again for the others.
    ///
    /// Deviation: the response has the partitions of these topics. Kafka's first response has none.
    pub(super) fn auto_create(&mut self, names: &[TopicName]) {
        let mut planner = Planner::new(
            &mut self.planned,
            &self.logs,
            &self.config,
            &self.journal,
            &mut *self.random,
        );
        planner.auto_create(names);
        let plan = planner.finish();
        self.queue_plan(plan);
    }

    /// Returns the response, and the position that must be committed before it is sent.
    ///
    /// Deviation: Kafka gives up after the request's `timeout_ms`. Here the response waits for the storage.
    pub(super) fn administer(
        &mut self,
        client: &Client,
        header: &RequestHeader,
        request: RequestKind,
    ) -> Result<(Position, ResponseKind), Closed> {
        Ok(match request {
            RequestKind::ApiVersions(request) => {
                let response = self.api_versions(header.request_api_version, &request);
                (Position::default(), response.into())
            }
            RequestKind::DescribeConfigs(request) => {
                let describe =
                    |context: &Context<'_>| self.describe_configs(client, &request, context);
                (Position::default(), self.with_context(client, header, describe).into())
            }
            RequestKind::OffsetForLeaderEpoch(request) => {
                (Position::default(), self.offset_for_leader_epoch(client, header, &request).into())
            }
            RequestKind::CreateTopics(request) => self.plan(client, header, |planner, context| {
                planner.create_topics(&request, context).into()
            }),
            RequestKind::CreatePartitions(request) => {
                self.plan(client, header, |planner, context| {
                    planner.create_partitions(&request, context).into()
                })
            }
            RequestKind::DeleteTopics(request) => self.plan(client, header, |planner, context| {
                planner.delete_topics(&request, context).into()
            }),
            RequestKind::DeleteRecords(request) => self.plan(client, header, |planner, context| {
                planner.delete_records(request, context).into()
            }),
            RequestKind::DescribeProducers(request) => {
                self.with_context(client, header, |it| self.describe_producers(request, it))
            }
            RequestKind::DescribeLogDirs(request) => {
                let describe = |context: &Context<'_>| self.describe_log_dirs(&request, context);
                (Position::default(), self.with_context(client, header, describe).into())
            }
            request => {
                let (position, response) =
                    self.plan(client, header, |planner, it| planner.alter_configs(&request, it));
                (position, response.ok_or(NOT_SERVED)?)
            }
        })
    }

    fn api_versions(&self, version: i16, request: &ApiVersionsRequest) -> ApiVersionsResponse {
        if let Err(code) = check_api_versions(request, version, &self.logs.cluster_id, NODE_ID) {
            return ApiVersionsResponse::default().with_error_code(code.code());
        }
        let mut response = api_versions_response(version, served_apis(&self.config), &FEATURES);
        response.api_keys.extend(self.config.host_apis.iter().map(|(key, versions)| {
            let api = ApiVersion::default().with_api_key(*key);
            api.with_min_version(*versions.start()).with_max_version(*versions.end())
        }));
        response
    }

    /// Serves a request that may change topics, and queues its changes.
    fn plan<R>(
        &mut self,
        client: &Client,
        header: &RequestHeader,
        respond: impl FnOnce(&mut Planner<'_>, &Context<'_>) -> R,
    ) -> (Position, R) {
        let mut planner = Planner::new(
            &mut self.planned,
            &self.logs,
            &self.config,
            &self.journal,
            &mut *self.random,
        );
        let respond = |context: &Context<'_>| respond(&mut planner, context);
        let response = client.with_context(header, &self.logs.image, respond);
        let plan = planner.finish();
        (self.queue_plan(plan), response)
    }

    /// Returns the position that the response waits for.
    fn queue_plan(&mut self, plan: Plan) -> Position {
        if let Some(limit) = plan.reached_limit {
            self.limits.reached(limit, self.now);
        }
        let must_wait = plan.has_seen_queued_change || !plan.changes.is_empty();
        for change in plan.changes {
            match change {
                TopicChange::Delete { id } => self.queue_deletion(id),
                TopicChange::StartOffset { partition, offset } => {
                    self.queue_start_offset(partition, offset);
                }
                change => self.journal.push_change(change),
            }
            self.planned.add_queued_change(self.journal.changes_end);
        }
        if must_wait { self.journal.changes_end } else { Position::default() }
    }
}
