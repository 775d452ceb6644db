//! All logs of the broker: the limits that they share, and how they are opened in the log
//! directories, checkpointed and deleted. Kafka: `LogManager`.

use super::caught_up::{CaughtUpCheckpoints, Occasion};
use crate::console::RateLimitedWarning;
use crate::internal::{OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC, is_internal};
use crate::log::{
    LastShutdown, Log, LogConfig, LogContext, LogFolder, LogResources, RecoveryStats, VerifiedLog,
};
use crate::memory::Limits;
use crate::partition::Replicas;
use crate::storage::{LogDir, Startup, Store, in_parallel};
use crate::sync::lock;
use crate::tasks::propagate_panic;
use crate::topics::Topics;
use kafka_coordination::partition::Partition;
use kafka_coordination::producer::ProducerConfig;
use kafka_coordination::{LogDirectoryId, Timestamp, TopicIdPartition, TopicName, TopicPartition};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// How long after an error the deletion of removed logs is repeated.
const DELETION_RETRY: Duration = Duration::from_secs(5);

static CAUGHT_UP_WARNING: RateLimitedWarning = RateLimitedWarning::new();
static DELETION_WARNING: RateLimitedWarning = RateLimitedWarning::new();

#[derive(Debug)]
pub(crate) struct LogManager {
    producer_config: ProducerConfig,
    /// The resources that the logs of user topics share. Each internal topic has its own.
    pub(crate) user_topic_resources: Arc<LogResources>,
    group_resources: Arc<LogResources>,
    transaction_resources: Arc<LogResources>,
    /// `None` if the logs are in memory.
    pub(crate) store: Option<Arc<Store>>,
    /// Held from the reading of the high watermarks until they are noted, so that older ones never
    /// replace newer ones.
    checkpointing: Mutex<()>,
    caught_up: CaughtUpCheckpoints,
}

/// A replica whose log is to be opened.
#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) id: TopicIdPartition,
    pub(crate) topic: TopicName,
    pub(crate) config: LogConfig,
    /// The directory that the metadata assigns.
    pub(crate) directory: Option<LogDirectoryId>,
}

impl Replica {
    fn partition(&self) -> TopicPartition {
        TopicPartition::new(self.topic.clone(), self.id.partition)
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
        let resources = LogResources::new(limits, is_replicated);
        Self {
            producer_config,
            group_resources: Arc::new(resources.internal(limits.group_log)),
            transaction_resources: Arc::new(resources.internal(limits.transaction_log)),
            user_topic_resources: Arc::new(resources),
            store,
            checkpointing: Mutex::default(),
            caught_up: CaughtUpCheckpoints::default(),
        }
    }

    /// Opens the logs of all replicas at the start, and sets any other log aside. No file is
    /// changed, and `before_changes` is not called, unless all logs are valid.
    pub(crate) fn open_all(
        &self,
        replicas: &[Replica],
        cordoned: &[PathBuf],
        before_changes: impl FnOnce() -> io::Result<()>,
        now: Timestamp,
    ) -> io::Result<Vec<(Log, RecoveryStats)>> {
        let mut recovered = BTreeMap::new();
        if let Some(store) = self.store.as_deref() {
            let topics: BTreeMap<_, _> = replicas.iter().map(|it| (it.id, &it.topic)).collect();
            let startup = Startup::plan(store, |id| topics.get(&id).copied().cloned())?;
            let released = startup.released_logs();
            let stored = replicas.iter().filter_map(|it| Some((it, store.directory_of(it.id)?)));
            let (converted, unchanged): (Vec<_>, _) =
                stored.partition(|(replica, _)| released.contains_key(&replica.id));
            let verify = |(replica, directory): (&Replica, &LogDir)| {
                let path = directory.folder(&replica.partition());
                let shutdown = self.last_shutdown(directory);
                let log = self.verify(replica, directory, &path, &[], shutdown, now)?;
                Ok((replica.id, log))
            };
            let mut verified = in_parallel(unchanged, verify)?;
            // A log in the released layout is verified under its old name too, so that a refused
            // start has not converted it.
            in_parallel(converted.clone(), |(replica, directory)| {
                let Some(log) = released.get(&replica.id) else { return Ok(()) };
                let shutdown = self.last_shutdown(directory);
                self.verify(replica, directory, &log.path, &log.replacements, shutdown, now)
                    .map(drop)
            })?;
            if self.user_topic_resources.is_replicated {
                self.caught_up.read(store)?;
            }
            before_changes()?;
            startup.commit()?;
            verified.extend(in_parallel(converted, verify)?);
            recovered.extend(in_parallel(verified, |(id, log)| {
                self.recover(id, *log, now).map(|recovered| (id, Box::new(recovered)))
            })?);
            startup.finish();
        }
        let log = |replica: &Replica| match recovered.remove(&replica.id) {
            Some(recovered) => *recovered,
            None => (self.create(replica, cordoned), RecoveryStats::default()),
        };
        Ok(replicas.iter().map(log).collect())
    }

    /// Opens the log of a new replica, or reopens one whose storage has failed from its files.
    pub(crate) fn open(
        &self,
        replica: &Replica,
        cordoned: &[PathBuf],
        now: Timestamp,
    ) -> io::Result<Log> {
        if let Some(directory) = self.store.as_ref().and_then(|it| it.directory_of(replica.id))
            && directory.has_folder(replica.id.topic_id, &replica.partition())?
        {
            let path = directory.folder(&replica.partition());
            let log = self.verify(replica, directory, &path, &[], LastShutdown::Unclean, now)?;
            return Ok(self.recover(replica.id, *log, now)?.0);
        }
        Ok(self.create(replica, cordoned))
    }

    fn recover(
        &self,
        id: TopicIdPartition,
        log: VerifiedLog,
        now: Timestamp,
    ) -> io::Result<(Log, RecoveryStats)> {
        let (mut log, stats) = log.recover(now)?;
        if let Some(caught_up) = self.caught_up.get(id) {
            log.state.restore_caught_up(caught_up);
        }
        Ok((log, stats))
    }

    /// An empty log. It gets its folder with its first batch.
    fn create(&self, replica: &Replica, cordoned: &[PathBuf]) -> Log {
        let (partition, context) = (replica.partition(), self.context(replica));
        let Some(store) = &self.store else { return Log::new(partition, &context) };
        let directory = store.directory_of(replica.id).unwrap_or_else(|| {
            store.place(replica.id, &replica.topic, replica.directory, cordoned)
        });
        let folder = log_folder(replica, directory, directory.folder(&partition));
        Log::create(partition, &context, folder)
    }

    fn context(&self, replica: &Replica) -> LogContext {
        let resources = Arc::clone(match replica.topic.as_str() {
            OFFSETS_TOPIC => &self.group_resources,
            TRANSACTION_STATE_TOPIC => &self.transaction_resources,
            _ => &self.user_topic_resources,
        });
        LogContext {
            config: replica.config.clone(),
            resources,
            producers: self.producer_config.clone(),
        }
    }

    /// A member with an unclean directory has registered as unclean, and so has left all ISRs.
    fn last_shutdown(&self, directory: &LogDir) -> LastShutdown {
        match (directory.was_clean, self.user_topic_resources.is_replicated) {
            (true, _) => LastShutdown::Clean,
            (false, true) => LastShutdown::Reported,
            (false, false) => LastShutdown::Unclean,
        }
    }

    /// Reads and validates the files in `path`. The result is boxed, so that its memory is freed as
    /// soon as the log is recovered.
    fn verify(
        &self,
        replica: &Replica,
        directory: &LogDir,
        path: &Path,
        replacements: &[Vec<i64>],
        shutdown: LastShutdown,
        now: Timestamp,
    ) -> io::Result<Box<VerifiedLog>> {
        let (partition, folder) =
            (replica.partition(), log_folder(replica, directory, path.to_owned()));
        let offsets = directory.checkpoints.get(&partition);
        let context = self.context(replica);
        let verified =
            Log::verify(partition, &context, folder, replacements, offsets, shutdown, now);
        // A single node does not start unless its coordinators load, and by then files have changed.
        let is_loaded = !context.resources.is_replicated && is_internal(&replica.topic);
        let verified =
            verified.and_then(|log| if is_loaded { log.check_all_batches() } else { Ok(log) });
        verified.map(Box::new).map_err(|error| {
            if !self.user_topic_resources.is_replicated || error.kind() != ErrorKind::InvalidData {
                return error;
            }
            let message = format!(
                "{error}. If another broker leads the partition, move {} out of the log directory \
                 while this one is stopped: it then fetches the records again. Otherwise this can \
                 be the only complete copy",
                path.display()
            );
            io::Error::new(ErrorKind::InvalidData, message)
        })
    }

    /// Notes the high watermarks of a member, if they have changed.
    pub(crate) fn note_high_watermarks(&self, replicas: &Replicas) {
        let store = self.store.as_ref().filter(|_| self.user_topic_resources.is_replicated);
        let Some(store) = store else { return };
        let _checkpointing = lock(&self.checkpointing);
        let offsets = replicas.update(|replication, _| {
            let entry = |it: &Partition| (it.id(), it.log().high_watermark());
            let is_due = replication.take_checkpoint_due();
            is_due.then(|| replication.manager().partitions().map(entry).collect::<Vec<_>>())
        });
        for (id, offset) in offsets.into_iter().flatten() {
            store.set_high_watermark(id, offset);
        }
    }

    /// Writes the checkpoints that have changed.
    pub(crate) fn checkpoint(&self, replicas: &Replicas) -> io::Result<()> {
        self.note_high_watermarks(replicas);
        self.store.as_ref().map_or(Ok(()), |store| store.store_checkpoints())
    }

    /// Stores when a member's replicas of compacted topics were last caught up, if that has changed.
    /// An error only warns: the previous times stay valid.
    pub(crate) fn checkpoint_caught_up(&self, topics: &Topics, occasion: Occasion) {
        let store = self.store.as_ref().filter(|_| self.user_topic_resources.is_replicated);
        let Some(store) = store else { return };
        let compacted = topics.all().filter(|topic| topic.config.log.topic.compact);
        let replicas = compacted.flat_map(|topic| topic.replicas.iter().flatten());
        let current = replicas.filter_map(|it| Some((it.id, it.caught_up()?)));
        if let Err(error) = self.caught_up.write(store, &current.collect(), occasion) {
            CAUGHT_UP_WARNING.warn(format_args!("a checkpoint is not stored: {error}"));
        }
    }

    /// Deletes the files of removed logs on a blocking thread, forever.
    pub(crate) async fn run_deletions(self: Arc<Self>) {
        let Some(store) = &self.store else { return };
        loop {
            store.has_removals.notified().await;
            let deleting = Arc::clone(store);
            match spawn_blocking(move || deleting.delete_removed_logs()).await {
                Ok(Err(error)) => {
                    DELETION_WARNING
                        .warn(format_args!("the log of a removed replica is not deleted: {error}"));
                    sleep(DELETION_RETRY).await;
                    store.has_removals.notify_one();
                }
                ended => _ = propagate_panic(ended),
            }
        }
    }
}

fn log_folder(replica: &Replica, directory: &LogDir, path: PathBuf) -> LogFolder {
    let (reserve, checkpoints) =
        (Arc::clone(&directory.reserve), Arc::clone(&directory.checkpoints));
    let removals = Arc::clone(&directory.removals);
    LogFolder { path, topic_id: replica.id.topic_id, reserve, checkpoints, removals }
}
