//! What share partitions ask the broker: the time, leaders and configs.

use super::SharePartitions;
use crate::config::group::share_partition_config;
use crate::topics::Topics;
use kafka_coordination::metadata::{ConfigResourceType, MetadataImage as _, TopicView};
use kafka_coordination::wire::dispatch::{ShareEnv, SharePartitionConfig};
use kafka_coordination::{Clock, ErrorCode, Monotonic, Timestamp, TopicIdPartition};
use std::cell::OnceCell;
use std::sync::Arc;

/// The broker during one call. Its topics are taken while the manager is locked, so they are at
/// least as new as the last change that the manager has been told of.
#[derive(Debug)]
pub(super) struct Env<'a> {
    shares: &'a SharePartitions,
    topics: OnceCell<Arc<Topics>>,
}

impl<'a> Env<'a> {
    pub(super) const fn new(shares: &'a SharePartitions) -> Self {
        Self { shares, topics: OnceCell::new() }
    }

    pub(super) fn topics(&self) -> &Topics {
        self.topics.get_or_init(|| self.shares.cache.topics())
    }
}

impl ShareEnv for Env<'_> {
    fn now(&self) -> Monotonic {
        self.shares.clock.monotonic()
    }

    fn time(&self) -> Timestamp {
        self.shares.clock.timestamp()
    }

    fn leader_epoch(&self, id: TopicIdPartition) -> Result<i32, ErrorCode> {
        let partition = self.topics().image().partition(id.topic_id, id.partition);
        let led = partition.filter(|it| it.leader() == Some(self.shares.cache.node.id));
        Ok(led.ok_or(ErrorCode::NotLeaderOrFollower)?.leader_epoch())
    }

    fn group_config(&self, group_id: &str) -> SharePartitionConfig {
        let overrides = self.topics().image().configs(ConfigResourceType::GROUP, group_id);
        share_partition_config(self.shares.defaults.clone(), &self.shares.static_config, overrides)
    }

    fn dead_letter_topic(&self, name: &str) -> Option<(TopicView<'_>, usize)> {
        let config = &self.topics().by_name(name)?.config;
        let enable = config.overrides().get("errors.deadletterqueue.group.enable")?;
        let topic = self.topics().image().topic_by_name(name)?;
        let is_enabled = enable.trim().eq_ignore_ascii_case("true");
        is_enabled.then_some((topic, config.validator.max_message_bytes))
    }
}
