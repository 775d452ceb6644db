//! All logs of the broker: the limits that they share, their directories, and the checkpoint of
//! their high watermarks. Kafka: `LogManager`.

use crate::internal::{OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC};
use crate::log::{Log, LogConfig, LogContext, LogResources, RecoveryStats, VerifiedLog};
use crate::memory::Limits;
use crate::memory::budget::Budget;
use crate::partition::Replicas;
use crate::storage::Store;
use crate::sync::lock;
use kafka_coordination::partition::Partition;
use kafka_coordination::partition::checkpoint::encode_offsets;
use kafka_coordination::producer::{ExpiryTime, ProducerConfig};
use kafka_coordination::{Timestamp, TopicIdPartition, TopicName, TopicPartition};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex};

/// The maximum producer count of a partition, and the maximum memory per producer. Beyond that
/// count, the producer that has been idle longest is evicted.
const MAX_PRODUCERS: u32 = 100_000;
const PRODUCER_BYTES: usize = 256;

#[derive(Debug)]
pub(crate) struct LogManager {
    producer_config: ProducerConfig,
    /// The resources that the logs of user topics share. Each internal topic has its own.
    pub(crate) user_topic_resources: Arc<LogResources>,
    group_resources: Arc<LogResources>,
    transaction_resources: Arc<LogResources>,
    store: Option<Arc<Store>>,
    /// Whether the last checkpoint write failed. Locked while a checkpoint is written.
    checkpoint_failed: Mutex<bool>,
}

/// A log that has been verified but not recovered. Its files are still unchanged.
#[derive(Debug)]
pub(crate) enum UnopenedLog {
    /// Boxed, so that its memory is freed as soon as the log is opened.
    OnDisk(Box<VerifiedLog>),
    InMemory(TopicPartition, LogContext),
}

impl UnopenedLog {
    pub(crate) fn open(self, now: Timestamp) -> io::Result<(Log, RecoveryStats)> {
        match self {
            Self::OnDisk(verified) => verified.recover(now),
            Self::InMemory(partition, context) => {
                Ok((Log::new(partition, &context), RecoveryStats::default()))
            }
        }
    }
}

impl LogManager {
    /// Creates the manager. `is_replicated` is true for a broker in a cluster.
    pub(crate) fn new(
        limits: &Limits,
        store: Option<Arc<Store>>,
        is_replicated: bool,
        producer_config: ProducerConfig,
    ) -> Self {
        // One partition takes at most half of the memory for producers.
        let producers_max =
            u32::try_from(limits.producers / 2 / PRODUCER_BYTES).unwrap_or(u32::MAX);
        let user_topic_resources = Arc::new(LogResources {
            record_memory: Arc::new(Budget::new(limits.records)),
            producer_memory: Arc::new(Budget::new(limits.producers)),
            producers_max: producers_max.min(MAX_PRODUCERS),
            compaction_bytes: limits.compaction,
            decompression_bytes: limits.decompression,
            reserve: store.as_ref().map(|store| Arc::clone(&store.reserve)).unwrap_or_default(),
            _store: store.clone(),
            is_internal: false,
            is_replicated,
        });
        let internal = |bytes| {
            let records = Arc::new(Budget::new(bytes));
            Arc::new(LogResources {
                record_memory: records,
                is_internal: true,
                ..LogResources::clone(&user_topic_resources)
            })
        };
        // Producers expire by append time, not by record timestamp, which the client chooses. With
        // old timestamps a producer would expire early, and its retries would be stored as new
        // batches.
        Self {
            producer_config: producer_config.with_expiry_time(ExpiryTime::Append),
            group_resources: internal(limits.group_log),
            transaction_resources: internal(limits.transaction_log),
            user_topic_resources,
            store,
            checkpoint_failed: Mutex::new(false),
        }
    }

    /// Reads and validates a partition's log files, if any. `high_watermarks` is the stored
    /// checkpoint.
    pub(crate) fn verify(
        &self,
        id: TopicIdPartition,
        topic: &TopicName,
        config: &LogConfig,
        high_watermarks: &BTreeMap<TopicPartition, i64>,
        had_unclean_shutdown: bool,
    ) -> io::Result<UnopenedLog> {
        let resources = Arc::clone(match topic.as_str() {
            OFFSETS_TOPIC => &self.group_resources,
            TRANSACTION_STATE_TOPIC => &self.transaction_resources,
            _ => &self.user_topic_resources,
        });
        let context = LogContext {
            config: config.clone(),
            resources,
            producers: self.producer_config.clone(),
            had_unclean_shutdown,
        };
        let partition = TopicPartition::new(topic.clone(), id.partition);
        let Some(store) = &self.store else { return Ok(UnopenedLog::InMemory(partition, context)) };
        // On a single node every stored record is committed.
        let default_high_watermark =
            if self.user_topic_resources.is_replicated { 0 } else { i64::MAX };
        let high_watermark =
            high_watermarks.get(&partition).copied().unwrap_or(default_high_watermark);
        let directory = store.log_directory(id);
        match Log::verify(partition, &context, directory.clone(), high_watermark) {
            Ok(verified) => Ok(UnopenedLog::OnDisk(Box::new(verified))),
            Err(error)
                if self.user_topic_resources.is_replicated
                    && error.kind() == ErrorKind::InvalidData =>
            {
                let message = format!(
                    "{error}. If another broker has the partition, delete {} while this one is \
                     stopped: it then fetches the records again",
                    directory.display()
                );
                Err(io::Error::new(ErrorKind::InvalidData, message))
            }
            Err(error) => Err(error),
        }
    }

    /// The store, if this broker checkpoints high watermarks, which it does only in a cluster.
    fn checkpoint_store(&self) -> Option<&Store> {
        self.store.as_deref().filter(|_| self.user_topic_resources.is_replicated)
    }

    /// The high watermarks as of the last [checkpoint](Self::checkpoint).
    pub(crate) fn high_watermarks(&self) -> io::Result<BTreeMap<TopicPartition, i64>> {
        self.checkpoint_store().map_or(Ok(BTreeMap::new()), Store::read_high_watermarks)
    }

    /// Stores the high watermarks, if they have changed.
    pub(crate) fn checkpoint(&self, replicas: &Replicas) -> io::Result<()> {
        let Some(store) = self.checkpoint_store() else { return Ok(()) };
        let mut has_failed = lock(&self.checkpoint_failed);
        let offsets = replicas.update(|replication, _| {
            let entry =
                |it: &Partition| (it.topic().clone(), it.id().partition, it.log().high_watermark());
            let is_due = replication.take_checkpoint_due() || *has_failed;
            is_due.then(|| replication.manager().partitions().map(entry).collect::<Vec<_>>())
        });
        let Some(offsets) = offsets else { return Ok(()) };
        let offsets =
            offsets.iter().map(|(topic, index, offset)| (topic.as_str(), *index, *offset));
        let content = encode_offsets(offsets).map_err(io::Error::other);
        let written = content.and_then(|content| store.write_high_watermarks(&content));
        *has_failed = written.is_err();
        written
    }
}
