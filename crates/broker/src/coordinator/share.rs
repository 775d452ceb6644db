//! A share coordinator: applying metadata updates, and pruning its log.

use super::configs::bytes_per_coordinator;
use super::runtime::{Coordinator, CoordinatorContext};
use crate::random::SystemRandom;
use kafka_coordination::broker::{Shard as _, ShareCoordinatorConfig, ShareOutput, ShareShard};
use kafka_coordination::group::GroupEnv;
use kafka_coordination::metadata::{
    ClusterImage, ConfigResourceType, CoordinatorType, ImageChanges,
};
use kafka_coordination::{Clock, SystemClock};
use std::sync::Arc;
use tracing::{debug, error};

/// The share coordinator of one partition of `__share_group_state`.
#[derive(Debug)]
pub(super) struct ShareShardState {
    shard: ShareShard,
    /// The latest metadata image that the shard has received.
    image: ClusterImage,
    random: SystemRandom,
    clock: SystemClock,
}

impl ShareShardState {
    /// Applies a change of the topics.
    pub(super) fn set_image(&mut self, image: &ClusterImage, changes: &ImageChanges) {
        self.image = image.clone();
        self.with_env(|shard, env| shard.image_changed(changes, env));
    }
}

impl Coordinator for ShareShardState {
    type Shard = ShareShard;
    /// Its `bytes_max` is the limit of all share coordinators together.
    type Shared = ShareCoordinatorConfig;
    const TYPE: CoordinatorType = CoordinatorType::Share;

    fn new(
        total: &ShareCoordinatorConfig,
        clock: SystemClock,
        image: &ClusterImage,
        (_, partitions): (u32, u32),
        epoch: i32,
    ) -> Self {
        let mut config = *total;
        config.bytes_max = bytes_per_coordinator(total.bytes_max, partitions);
        let max_bytes =
            image.config(ConfigResourceType::TOPIC, ShareShard::TOPIC, "max.message.bytes");
        if let Some(max_bytes) = max_bytes.and_then(|it| it.trim().parse().ok()) {
            config.batch_max_bytes = max_bytes;
        }
        let shard = ShareShard::new(config, epoch);
        Self { shard, image: image.clone(), random: SystemRandom::new(), clock }
    }

    fn shard(&mut self) -> &mut ShareShard {
        &mut self.shard
    }

    fn with_env<T>(&mut self, call: impl FnOnce(&mut ShareShard, &mut GroupEnv<'_>) -> T) -> T {
        let Self { shard, image, random, clock } = self;
        call(
            shard,
            &mut GroupEnv { now: clock.monotonic(), time: clock.timestamp(), image, random },
        )
    }

    fn execute(
        context: &Arc<CoordinatorContext<Self>>,
        outputs: Vec<ShareOutput>,
    ) -> Vec<ShareOutput> {
        for output in outputs {
            let ShareOutput::DeleteRecords { before } = output else {
                error!(?output, "the share coordinator's output is not executed");
                continue;
            };
            // Nothing waits for the followers, which take the offset from their next fetch.
            if let Err(code) = context.partition.delete_records(before, 0) {
                debug!(topic = ShareShard::TOPIC, before, %code, "the log is not pruned");
            }
        }
        Vec::new()
    }
}
