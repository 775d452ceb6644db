//! Periodic work on the logs: retention, compaction, and the expiration of producers.

use crate::broker::Broker;
use crate::console::RateLimitedWarning;
use crate::partition::Partition;
use crate::topics::Topics;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// Kafka's `producer.id.expiration.check.interval.ms`.
const PRODUCER_EXPIRATION_CHECK_MS: i32 = 600_000;
/// Kafka's `replica.high.watermark.checkpoint.interval.ms`.
const CHECKPOINT_MS: i32 = 5_000;

static NOT_DELETED: RateLimitedWarning = RateLimitedWarning::new();
static NOT_CHECKPOINTED: RateLimitedWarning = RateLimitedWarning::new();

/// Runs each task at its interval, forever.
pub(crate) async fn run(broker: Arc<Broker>) {
    let args = &broker.args;
    tokio::join!(
        every(&broker, args.compaction_check_ms, |it| compact_logs(&it.topics())),
        every(&broker, args.retention_check_ms, |it| enforce_retention(&it.topics())),
        every(&broker, PRODUCER_EXPIRATION_CHECK_MS, |broker| {
            let (topics, now) = (broker.topics(), broker.timestamp());
            topics.replicas().for_each(|partition| partition.log().expire_producers(now));
        }),
        every(&broker, CHECKPOINT_MS, |broker| {
            if let Err(error) = broker.logs.checkpoint(&broker.replicas) {
                NOT_CHECKPOINTED.warn(format_args!("high watermarks are not stored: {error}"));
            }
        }),
    );
}

/// Runs a task on a thread that may block, with a pause before each run.
async fn every(broker: &Arc<Broker>, pause_ms: i32, task: fn(&Broker)) {
    loop {
        sleep(Duration::from_millis(pause_ms.unsigned_abs().into())).await;
        let broker = Arc::clone(broker);
        // After a panic the next run starts afresh.
        let _ = spawn_blocking(move || task(&broker)).await;
    }
}

/// Compacts the logs that are due.
pub(crate) fn compact_logs(topics: &Topics) {
    for_each_replica(topics, Partition::compact);
}

/// Deletes the records that are over the retention of their topics.
pub(crate) fn enforce_retention(topics: &Topics) {
    for_each_replica(topics, Partition::enforce_retention);
}

fn for_each_replica(topics: &Topics, delete: impl Fn(&Partition) -> io::Result<()>) {
    for partition in topics.replicas() {
        if let Err(error) = delete(partition) {
            let (topic, index) = (&partition.topic, partition.id.partition);
            NOT_DELETED.warn(format_args!("old records of {topic}-{index} stay: {error}"));
        }
    }
}
