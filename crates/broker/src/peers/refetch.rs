//! The requests of a follower that copies its leader's log. One log is copied at a time.

use super::Replicator;
use super::replication::LeaderConnection;
use crate::console::RateLimitedWarning;
use crate::partition::Partition;
use crate::tasks::block;
use kafka_coordination::wire::partition::{REPLICA_FETCH_VERSIONS, fetched_partitions};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often a log is checked that waits for the ISR, or a copy that makes no progress.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The pause doubles up to this while copies fail, since each starts from the beginning.
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// For how long a copy may gain nothing on its log, which is not compacted meanwhile.
const MAX_TIME_BEHIND: Duration = Duration::from_secs(600);

static DISCARDED_WARNING: RateLimitedWarning = RateLimitedWarning::new();

impl Replicator {
    /// Copies each log that needs it, forever.
    pub(super) async fn run_refetches(self) {
        let mut pause = POLL_INTERVAL;
        loop {
            let partitions = block(|| self.overtaken_partitions());
            if partitions.is_empty() {
                self.replicas.needs_refetch.notified().await;
                continue;
            }
            let mut has_failed = false;
            for partition in partitions {
                if let Err(error) = self.refetch(&partition).await {
                    let (topic, index) = (&partition.topic, partition.id.partition);
                    DISCARDED_WARNING
                        .warn(format_args!("the copy of {topic}-{index} has failed: {error}"));
                    has_failed = true;
                }
            }
            pause = if has_failed { MAX_PAUSE.min(2 * pause) } else { POLL_INTERVAL };
            sleep(pause).await;
        }
    }

    fn overtaken_partitions(&self) -> Vec<Arc<Partition>> {
        let topics = self.cache.topics();
        let compacted = topics.all().filter(|topic| topic.config.log.topic.compact);
        let replicas = compacted.flat_map(|topic| topic.replicas.iter().flatten());
        replicas.filter(|it| it.log().state.needs_refetch()).cloned().collect()
    }

    async fn refetch(&self, partition: &Partition) -> io::Result<()> {
        let Some(mut copy) = block(|| partition.begin_refetch())? else { return Ok(()) };
        let mut leader = LeaderConnection::new(self, copy.refetch.leader_id(), "refetcher");
        let mut last_progress = Instant::now();
        let mut least_lag = i64::MAX;
        let mut last_gain = Instant::now();
        loop {
            let end_offset = copy.refetch.end_offset();
            let lag = block(|| partition.log().state.end_offset()) - end_offset;
            if lag < least_lag {
                least_lag = lag;
                last_gain = Instant::now();
            }
            let response = match copy.refetch.request() {
                // The log is not compacted during a copy, so none may wait for good.
                _ if last_progress.elapsed() > self.socket_timeout => {
                    Err(ErrorKind::TimedOut.into())
                }
                _ if last_gain.elapsed() > MAX_TIME_BEHIND => Err(io::Error::new(
                    ErrorKind::ResourceBusy,
                    "the log grows faster than its copy",
                )),
                Some(request) => leader.call(REPLICA_FETCH_VERSIONS, request).await.map(Some),
                None => Ok(None),
            };
            let continued = block(|| match response {
                Ok(response) => {
                    let mut fetched = response.iter().flat_map(fetched_partitions);
                    let records = fetched.find(|it| it.0 == partition.id).map(|it| it.1);
                    partition.continue_refetch(copy, Ok(records))
                }
                Err(error) => partition.continue_refetch(copy, Err(error)),
            });
            let Some(continued) = continued? else { return Ok(()) };
            copy = continued;
            if copy.refetch.end_offset() > end_offset {
                last_progress = Instant::now();
            } else {
                sleep(POLL_INTERVAL).await;
            }
        }
    }
}
