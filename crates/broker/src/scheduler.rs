//! Periodic work on the logs: flushes, checkpoints, retention, compaction, and the expiration of
//! producers.

use crate::console::RateLimitedWarning;
use crate::internal::{OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC};
use crate::log::{Log, LogManager, Occasion};
use crate::partition::{Partition, Replicas};
use crate::tasks::propagate_panic;
use crate::topics::{MetadataCache, Topics};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

/// Kafka's `producer.id.expiration.check.interval.ms`.
const PRODUCER_EXPIRATION_CHECK_MS: i32 = 600_000;
/// Kafka's `replica.high.watermark.checkpoint.interval.ms`.
const CHECKPOINT_INTERVAL_MS: i32 = 5_000;
/// The least time between two flushes, each of which visits all logs, and between two compactions for
/// lack of space.
const FLUSH_PAUSE: Duration = Duration::from_millis(100);
const RECLAIM_PAUSE: Duration = Duration::from_millis(10);

static FLUSH_WARNING: RateLimitedWarning = RateLimitedWarning::new();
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
            self.flush(),
            self.reclaim_space(),
            self.run_periodically(compaction_check_ms, |it| compact_logs(&it.cache.topics())),
            self.run_periodically(retention_check_ms, |it| enforce_retention(&it.cache.topics())),
            self.run_periodically(PRODUCER_EXPIRATION_CHECK_MS, |it| {
                let (topics, now) = (it.cache.topics(), it.replicas.timestamp());
                topics.replicas().for_each(|partition| partition.log().expire_producers(now));
            }),
            self.run_periodically(CHECKPOINT_INTERVAL_MS, |it| {
                for partition in it.cache.topics().replicas() {
                    // The next flush reports the error.
                    let _ = partition.log().release_if_idle();
                }
                it.logs.checkpoint_caught_up(&it.cache.topics(), Occasion::Interval);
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
            self.run_blocking(task).await;
        }
    }

    async fn run_blocking<T: Send + 'static>(&self, task: fn(&Self) -> T) -> Option<T> {
        let scheduler = self.clone();
        propagate_panic(spawn_blocking(move || task(&scheduler)).await)
    }

    /// Flushes the logs when a segment is sealed or deleted, or `flush.ms` has passed, and retries
    /// after an error.
    pub(crate) async fn flush(&self) {
        let retry = Duration::from_millis(CHECKPOINT_INTERVAL_MS.unsigned_abs().into());
        // A kill may have left sealed segments that are not fsynced.
        let mut deadline = Some(Instant::now());
        loop {
            let left = deadline.map_or(retry, |it| it.saturating_duration_since(Instant::now()));
            let wakeup = self.logs.user_topic_resources.wakeups.flush.notified();
            let _ = timeout(left.min(retry), wakeup).await;
            let flushed = self.run_blocking(|it| {
                let topics = it.cache.topics();
                flush_logs(&topics);
                topics.replicas().filter_map(|it| it.log().flush_deadline()).min()
            });
            deadline = flushed.await.flatten();
            sleep(FLUSH_PAUSE).await;
        }
    }

    /// Compacts the logs of the coordinators whenever a write lacks space.
    pub(crate) async fn reclaim_space(&self) {
        loop {
            self.logs.user_topic_resources.wakeups.reclaim.notified().await;
            self.run_blocking(|it| reclaim_logs(&it.cache.topics())).await;
            sleep(RECLAIM_PAUSE).await;
        }
    }
}

/// Unlinks the deleted segments, fsyncs the sealed ones, and applies `flush.ms`.
pub(crate) fn flush_logs(topics: &Topics) {
    for partition in topics.replicas() {
        if let Err(error) = partition.flush() {
            let (topic, index) = (&partition.topic, partition.id.partition);
            FLUSH_WARNING.warn(format_args!("{topic}-{index} is not flushed: {error}"));
        }
    }
}

/// Compacts the logs of the coordinators ahead of schedule, if that is worth its cost.
pub(crate) fn reclaim_logs(topics: &Topics) {
    reclaim_if(topics, Log::is_worth_compacting_for_space);
}

fn reclaim_if(topics: &Topics, is_due: fn(&Log) -> bool) {
    // The share coordinator deletes the start of its log instead.
    let is_compacted = |topic: &str| matches!(topic, OFFSETS_TOPIC | TRANSACTION_STATE_TOPIC);
    for partition in topics.replicas().filter(|it| is_compacted(&it.topic)) {
        warn_of_error(partition, partition.reclaim(is_due));
    }
}

/// Compacts the logs that are due, the dirtiest first, until none is.
pub(crate) fn compact_logs(topics: &Topics) {
    reclaim_if(topics, Log::is_full_and_dirty);
    let mut candidates: Vec<_> = topics.replicas().map(|partition| (0.0, partition)).collect();
    while !candidates.is_empty() {
        candidates
            .retain_mut(|(ratio, it)| it.dirty_ratio_if_due().map(|it| *ratio = it).is_some());
        candidates.sort_by(|a, b| f64::total_cmp(&b.0, &a.0));
        // A round that has filled its offset map leaves the log dirty. A log that is being written to
        // waits for the next check, or it could keep the others from being checked again.
        let is_unfinished = |partition: &Partition| {
            let end = partition.log().state.end_offset();
            let has_run = warn_of_error(partition, partition.compact()) == Some(true);
            has_run && partition.log().state.end_offset() == end
        };
        candidates.retain(|(_, partition)| is_unfinished(partition));
    }
}

/// Deletes the records that exceed their topic's retention time or size.
pub(crate) fn enforce_retention(topics: &Topics) {
    for partition in topics.replicas() {
        warn_of_error(partition, partition.enforce_retention());
    }
}

fn warn_of_error<T>(partition: &Partition, result: io::Result<T>) -> Option<T> {
    let (topic, index) = (&partition.topic, partition.id.partition);
    let warn = |error: &io::Error| {
        DELETION_WARNING.warn(format_args!("old records of {topic}-{index} stay: {error}"));
    };
    result.inspect_err(warn).ok()
}
