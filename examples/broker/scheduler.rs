//! Periodic work on the logs: retention, compaction, and the expiration of producers.

use crate::console::RateLimitedWarning;
use crate::log::LogManager;
use crate::partition::{Partition, Replicas};
use crate::tasks::propagate_panic;
use crate::topics::{MetadataCache, Topics};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// Kafka's `producer.id.expiration.check.interval.ms`.
const PRODUCER_EXPIRATION_CHECK_MS: i32 = 600_000;
/// Kafka's `replica.high.watermark.checkpoint.interval.ms`.
const CHECKPOINT_INTERVAL_MS: i32 = 5_000;

static DELETION_WARNING: RateLimitedWarning = RateLimitedWarning::new();
static CHECKPOINT_WARNING: RateLimitedWarning = RateLimitedWarning::new();

/// The components of the broker that have periodic work.
#[derive(Clone, Debug)]
pub(crate) struct Scheduler {
    pub(crate) cache: Arc<MetadataCache>,
    pub(crate) logs: Arc<LogManager>,
    pub(crate) replicas: Arc<Replicas>,
}

impl Scheduler {
    /// Runs each task at its interval, forever.
    pub(crate) async fn run(self, compaction_check_ms: i32, retention_check_ms: i32) {
        tokio::join!(
            self.run_periodically(compaction_check_ms, |it| compact_logs(&it.cache.topics())),
            self.run_periodically(retention_check_ms, |it| enforce_retention(&it.cache.topics())),
            self.run_periodically(PRODUCER_EXPIRATION_CHECK_MS, |it| {
                let (topics, now) = (it.cache.topics(), it.replicas.timestamp());
                topics.replicas().for_each(|partition| partition.log().expire_producers(now));
            }),
            self.run_periodically(CHECKPOINT_INTERVAL_MS, |it| {
                if let Err(error) = it.logs.checkpoint(&it.replicas) {
                    CHECKPOINT_WARNING
                        .warn(format_args!("high watermarks are not stored: {error}"));
                }
            }),
        );
    }

    /// Runs a task repeatedly on a blocking thread, and sleeps `delay_ms` before each run.
    async fn run_periodically(&self, delay_ms: i32, task: fn(&Self)) {
        loop {
            sleep(Duration::from_millis(delay_ms.unsigned_abs().into())).await;
            let scheduler = self.clone();
            propagate_panic(spawn_blocking(move || task(&scheduler)).await);
        }
    }
}

/// Compacts the logs that are due.
pub(crate) fn compact_logs(topics: &Topics) {
    for_each_replica(topics, Partition::compact);
}

/// Deletes the records that exceed their topic's retention time or size.
pub(crate) fn enforce_retention(topics: &Topics) {
    for_each_replica(topics, Partition::enforce_retention);
}

fn for_each_replica(topics: &Topics, clean_up: impl Fn(&Partition) -> io::Result<()>) {
    for partition in topics.replicas() {
        if let Err(error) = clean_up(partition) {
            let (topic, index) = (&partition.topic, partition.id.partition);
            DELETION_WARNING.warn(format_args!("old records of {topic}-{index} stay: {error}"));
        }
    }
}
