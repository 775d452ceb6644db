//! The rate and the partitions of a replication throttle. Kafka: `ReplicationQuotaManager`.

use super::samples::{Samples, Window};
use crate::time::Monotonic;
use alloc::collections::BTreeSet;

/// The rate of all throttled replicas on one side of a broker: as leader, or as follower.
#[derive(Debug)]
pub(crate) struct ReplicationQuota {
    /// In bytes per second.
    pub(crate) limit: Option<i64>,
    window: Window,
    samples: Samples,
    /// The latest time that was passed in.
    now: Monotonic,
}

impl ReplicationQuota {
    /// Both arguments are at least 1.
    pub(crate) fn new(window_num: u32, window_size_seconds: u32) -> Self {
        Self {
            limit: None,
            window: Window::new(window_num, window_size_seconds),
            samples: Samples::default(),
            now: Monotonic::from_millis(i64::MIN),
        }
    }

    pub(crate) fn record(&mut self, bytes: u64, now: Monotonic) {
        self.now = self.now.max(now);
        self.samples.record(bytes, self.window, self.now);
    }

    /// Unlike a client's, the window is not padded beyond one sample. A check starts samples too, so
    /// checks without traffic lengthen the window, which then allows a burst.
    #[allow(clippy::cast_precision_loss, reason = "as in Kafka")]
    pub(crate) fn is_exceeded(&mut self, now: Monotonic) -> bool {
        let Some(limit) = self.limit else { return false };
        self.now = self.now.max(now);
        let usage = self.samples.measure(self.window, self.now);
        let seconds = usage.elapsed_ms.max(self.window.sample_ms) as f64 / 1_000.0;
        usage.total as f64 / seconds > limit as f64
    }
}

/// The partitions of a topic that are throttled on one side of a broker.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ThrottledPartitions {
    All,
    Listed(BTreeSet<i32>),
}

impl ThrottledPartitions {
    /// Parses `*`, or a list of `partition:broker`. `None` if no partition of this broker is listed.
    ///
    /// Deviation: entries are trimmed, and those that are empty or invalid are skipped. Kafka's
    /// controller accepts a list such as `0:1, 2:1`, which its brokers then do not apply at all.
    pub(crate) fn parse(config: &str, broker_id: i32) -> Option<Self> {
        let entries = config.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        if entries.clone().eq(["*"]) {
            return Some(Self::All);
        }
        let replicas = entries.filter_map(|entry| entry.split_once(':'));
        let local = replicas.filter(|(_, broker)| broker.parse() == Ok(broker_id));
        let partitions: BTreeSet<i32> = local.filter_map(|(index, _)| index.parse().ok()).collect();
        (!partitions.is_empty()).then_some(Self::Listed(partitions))
    }

    pub(crate) fn contains(&self, partition: i32) -> bool {
        match self {
            Self::All => true,
            Self::Listed(partitions) => partitions.contains(&partition),
        }
    }
}
