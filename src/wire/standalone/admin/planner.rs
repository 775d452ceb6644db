//! The changes of one request, within the broker's limits.
//!
//! A change that [`Logs::apply`] refuses would stop the broker, and each later load. So each is checked
//! here, against the topics as the changes before it leave them.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::cell::Cell;
use kafka_protocol::messages::{
    DeleteRecordsRequest, DeleteRecordsResponse, RequestKind, ResponseKind,
};

use super::PlannedTopics;
use super::configs::static_default;
use super::planned::QueuedConfigs;
use crate::error_code::ErrorCode;
use crate::log::{ConfigDefinition, LogConfig, TopicConfig};
use crate::metadata::MetadataImage as _;
use crate::random::Random;
use crate::topic::{TopicId, TopicIdPartition, TopicName, is_internal};
use crate::wire::dispatch::{
    ApiError, ApplyChanges, Context, MAX_NEW_PARTITIONS, TOPIC, TopicAdmin, alter_configs,
    delete_records, excessive_partitions, prohibited_topic,
};
use crate::wire::standalone::codec::check_compression;
use crate::wire::standalone::config::as_pairs;
use crate::wire::standalone::format::TopicChange;
use crate::wire::standalone::journal::Journal;
use crate::wire::standalone::logs::Logs;
use crate::wire::standalone::{BrokerConfig, NODE_ID};

/// The limit on the names and values of a topic's configs, which is enough to set them all. Each
/// checkpoint has those of all topics, and must stay below 4 GiB.
const MAX_CONFIG_BYTES: usize = 2_048;
/// While this many changes wait for the storage, a request can only delete topics. Clients that do not
/// stay for their responses could otherwise queue any number.
const MAX_QUEUED_CHANGES: usize = 10_000;
/// How many topics one request may alter. Kafka allows it as many changed configs.
const MAX_ALTERED_TOPICS: usize = 10_000;

/// What a request leaves to do. [`PlannedTopics`] has its changes already, so all must be queued.
#[must_use]
pub(super) struct Plan {
    pub(super) changes: Vec<TopicChange>,
    /// Whether the response depends on a change of an earlier request, which may not be stored.
    pub(super) has_seen_queued_change: bool,
    pub(super) reached_limit: Option<&'static str>,
}

pub(super) struct Planner<'a> {
    planned: &'a mut PlannedTopics,
    logs: &'a Logs,
    config: &'a BrokerConfig,
    random: &'a mut dyn Random,
    is_queue_full: bool,
    added_partitions: usize,
    changes: Vec<TopicChange>,
    has_seen_queued_change: Cell<bool>,
    reached_limit: Option<&'static str>,
}

impl<'a> Planner<'a> {
    pub(super) fn new(
        planned: &'a mut PlannedTopics,
        logs: &'a Logs,
        config: &'a BrokerConfig,
        journal: &Journal,
        random: &'a mut dyn Random,
    ) -> Self {
        Self {
            is_queue_full: planned.count_queued_changes(journal) >= MAX_QUEUED_CHANGES,
            planned,
            logs,
            config,
            random,
            added_partitions: 0,
            changes: Vec::new(),
            has_seen_queued_change: Cell::new(false),
            reached_limit: None,
        }
    }

    pub(super) fn finish(self) -> Plan {
        let Self { changes, has_seen_queued_change, reached_limit, .. } = self;
        Plan { changes, has_seen_queued_change: has_seen_queued_change.get(), reached_limit }
    }

    /// Creates topics with valid names for `Metadata`, until a limit is reached. That is at least one,
    /// whatever the default partition count is.
    pub(super) fn auto_create(&mut self, names: &[TopicName]) {
        let partitions = self.config.default_partitions;
        for name in names {
            if self.planned.find(name).is_some() || self.planned.colliding(name).is_some() {
                continue;
            }
            if self.added_partitions >= MAX_NEW_PARTITIONS
                || self.add_topic(name, partitions, &BTreeMap::new(), false).is_err()
            {
                return;
            }
        }
    }

    pub(super) fn delete_records(
        &mut self,
        request: DeleteRecordsRequest,
        context: &Context<'_>,
    ) -> DeleteRecordsResponse {
        delete_records(request, context, |name, index, offset| {
            // The log is that of the planned topic, or there is none: a later topic of the same name
            // has no records yet.
            let (id, _) = self.find_topic(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
            let topic = self.logs.topics.0.get(&id).ok_or(ErrorCode::UnknownTopicOrPartition)?;
            let log = &topic.partition(index).ok_or(ErrorCode::UnknownTopicOrPartition)?.log;
            let config = self.queued_configs(id).map_or(topic.log_config, |it| it.log_config);
            let offset = config.deletion_offset(offset, log.high_watermark())?;
            let partition = TopicIdPartition::new(id, index);
            // The response follows the queued changes, so the log starts there by then.
            let queued = self.planned.queued_start_offset(partition);
            if let Some(queued) = queued.filter(|queued| offset <= *queued) {
                self.note_lookup(false);
                return Ok(queued);
            }
            if offset <= log.start_offset() {
                return Ok(log.start_offset());
            }
            self.check_queue().map_err(|(code, _)| code)?;
            self.changes.push(TopicChange::StartOffset { partition, offset });
            Ok(offset)
        })
    }

    /// Returns `None` for a request that alters no configs.
    ///
    /// Deviation: Kafka also alters the configs of brokers, loggers, groups and client metrics.
    pub(super) fn alter_configs(
        &mut self,
        request: &RequestKind,
        context: &Context<'_>,
    ) -> Option<ResponseKind> {
        let mut topics = 0;
        alter_configs(request, context, |resource, validate_only, apply| {
            if resource.resource_type != TOPIC {
                let message = "This broker can only alter the configs of topics.";
                return Err((ErrorCode::InvalidRequest, message.into()));
            }
            if topics == MAX_ALTERED_TOPICS {
                let message = format!("One request may not alter more than {topics} topics.");
                return Err((ErrorCode::PolicyViolation, message));
            }
            topics += 1;
            self.alter_topic(&resource.resource_name, validate_only, apply)
        })
    }

    fn alter_topic(
        &mut self,
        name: &str,
        validate_only: bool,
        apply: ApplyChanges<'_>,
    ) -> Result<(), ApiError> {
        let id = self.find_topic(name).map(|(id, _)| id);
        let none = BTreeMap::new();
        let current = id.and_then(|id| self.configs_of(id)).unwrap_or(&none);
        let configs = apply(current, TopicConfig::DEFINITIONS)?;
        TopicConfig::new(as_pairs(&configs), |it| self.default_config(it))
            .map_err(|error| (error.code(), error.to_string()))?;
        let id = id.ok_or_else(|| {
            (ErrorCode::UnknownTopicOrPartition, format!("The topic '{name}' does not exist."))
        })?;
        // An imported topic may be above the limit, and must be able to get below it in steps.
        let log_config = self.check_configs(&configs, size_bytes(current).max(MAX_CONFIG_BYTES))?;
        if validate_only || configs == *current {
            return Ok(());
        }
        self.check_queue()?;
        self.planned.configs_queued(id, configs.clone(), log_config);
        self.changes.push(TopicChange::Configs { id, configs });
        Ok(())
    }

    fn configs_of(&self, id: TopicId) -> Option<&BTreeMap<String, String>> {
        let queued = self.queued_configs(id).map(|it| &it.configs);
        queued.or_else(|| Some(&self.logs.topics.0.get(&id)?.configs))
    }

    fn queued_configs(&self, id: TopicId) -> Option<&QueuedConfigs> {
        let queued = self.planned.queued_configs(id);
        self.note_lookup(queued.is_none());
        queued
    }

    /// Makes the response wait, if what it has looked up is not what is stored.
    fn note_lookup(&self, is_stored: bool) {
        if !is_stored {
            self.has_seen_queued_change.set(true);
        }
    }

    fn check_queue(&mut self) -> Result<(), ApiError> {
        if !self.is_queue_full {
            return Ok(());
        }
        self.reached_limit = Some("queued changes of topics");
        Err((ErrorCode::RequestTimedOut, "Too many changes of topics wait for the storage.".into()))
    }

    /// Counts new partitions against the limits.
    fn reserve(&mut self, partitions: usize, validate_only: bool) -> Result<(), ApiError> {
        self.check_queue()?;
        self.note_lookup(self.planned.partition_count() == self.logs.partition_count);
        // The partitions that this request has only validated are not among the planned ones.
        let validated = if validate_only { self.added_partitions } else { 0 };
        if !self.planned.has_room(validated + partitions, self.config) {
            self.reached_limit = Some("partitions_max");
            let max = self.config.partitions_max;
            let message = format!("The broker may not have more than {max} partitions.");
            return Err((ErrorCode::PolicyViolation, message));
        }
        self.added_partitions += partitions;
        Ok(())
    }

    /// Checks what this broker requires beyond Kafka.
    fn check_configs(
        &self,
        configs: &BTreeMap<String, String>,
        max_bytes: usize,
    ) -> Result<LogConfig, ApiError> {
        if size_bytes(configs) > max_bytes {
            let message =
                format!("The configs of a topic may not exceed {MAX_CONFIG_BYTES} bytes.");
            return Err((ErrorCode::PolicyViolation, message));
        }
        let config = self.logs.topic_config(configs);
        check_compression(&config).map_err(|it| (ErrorCode::InvalidConfig, it.into()))?;
        Ok(config.log_config())
    }
}

impl TopicAdmin for Planner<'_> {
    fn node_id(&self) -> i32 {
        NODE_ID
    }

    fn default_partitions(&self) -> i32 {
        self.config.default_partitions
    }

    fn ignores_replication_factor(&self) -> bool {
        self.config.ignores_replication_factor
    }

    fn default_config(&self, definition: &ConfigDefinition) -> Option<String> {
        static_default(self.logs, definition)
    }

    fn find_topic(&self, name: &str) -> Option<(TopicId, i32)> {
        let found = self.planned.find(name);
        let stored = self.logs.image.topic_by_name(name);
        self.note_lookup(found == stored.map(|it| (it.id(), it.partition_count())));
        found
    }

    fn topic_name(&self, id: TopicId) -> Option<TopicName> {
        let found = self.planned.get(id);
        self.note_lookup(found.is_some() == self.logs.topics.0.contains_key(&id));
        found.map(|(name, _)| name.clone())
    }

    fn colliding_topic(&self, name: &str) -> Option<TopicName> {
        let other = self.planned.colliding(name)?;
        self.note_lookup(self.logs.image.topic_by_name(other).is_some());
        Some(other.clone())
    }

    /// Deviation: Kafka lets a client create an internal topic. Here the coordinators' logs are no topics.
    fn add_topic(
        &mut self,
        name: &str,
        partitions: i32,
        configs: &BTreeMap<String, String>,
        validate_only: bool,
    ) -> Result<TopicId, ApiError> {
        if is_internal(name) {
            return Err(prohibited_topic(name));
        }
        let log_config = self.check_configs(configs, MAX_CONFIG_BYTES)?;
        self.reserve(partitions.unsigned_abs() as usize, validate_only)?;
        let id = self.planned.new_id(self.random, self.logs.epoch);
        if validate_only {
            return Ok(id);
        }
        let name = TopicName::from(name);
        self.planned.insert(id, name.clone(), partitions);
        self.planned.configs_queued(id, configs.clone(), log_config);
        self.changes.push(TopicChange::Create { id, name, partitions, configs: configs.clone() });
        Ok(id)
    }

    fn add_partitions(
        &mut self,
        id: TopicId,
        count: i32,
        validate_only: bool,
    ) -> Result<(), ApiError> {
        let (name, before) = self.planned.get(id).cloned().ok_or_else(unknown_topic)?;
        let added = count.abs_diff(before) as usize;
        if self.added_partitions + added > MAX_NEW_PARTITIONS {
            return Err(excessive_partitions());
        }
        self.reserve(added, validate_only)?;
        if !validate_only {
            self.planned.remove(id);
            self.planned.insert(id, name, count);
            self.changes.push(TopicChange::AddPartitions { id, partitions: count });
        }
        Ok(())
    }

    fn remove_topic(&mut self, id: TopicId) -> Result<(), ApiError> {
        self.planned.remove(id).ok_or_else(unknown_topic)?;
        self.changes.push(TopicChange::Delete { id });
        Ok(())
    }
}

fn size_bytes(configs: &BTreeMap<String, String>) -> usize {
    configs.iter().map(|(name, value)| name.len() + value.len()).sum()
}

const fn unknown_topic() -> ApiError {
    (ErrorCode::UnknownTopicId, String::new())
}
