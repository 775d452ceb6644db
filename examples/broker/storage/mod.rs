//! What outlives the process: files below `--data-dir`.
//!
//! ```text
//! lock                                  held by the broker that runs
//! metadata.journal                      the cluster's id, topics, configs of groups, and producer ids that were given out
//! reserve                               disk space for deleting and ending
//! topics/ID/PARTITION/                  a log, in files with Kafka's names and bytes:
//!   00000000000000000000.log              record batches from that offset on
//!   00000000000000000000.txnindex         aborted transactions whose markers are among them
//!   00000000000000000100.snapshot         the producers, as of that offset
//!   start                                 the offset at which the log begins, if a client has deleted records
//!   *.exists, *.start                     empty; show that no segment is missing, and that `start` is right
//! ```
//!
//! The directory of a topic has its id for a name, because names return. Every change is in the operating system's hands
//! before it is answered, so that it outlives the process; a power failure is another matter, for nothing is forced to
//! the disk. So a write takes microseconds, and is made where it is due, under the lock of what it changes.

mod directory;
pub(crate) mod disk;
mod journal;
mod metadata;
mod reserve;
#[cfg(test)]
mod tests;

use crate::broker::lock;
use crate::log::{Log, LogConfig};
use crate::settings::{Defaults, Given, Settings};
use crate::stats::Recovery;
use crate::topics::{Topic, Topics};
use directory::DataDir;
use journal::Journal;
use kafka_coordination::{Timestamp, TopicId, TopicName};
use metadata::Metadata;
pub(crate) use metadata::StoredTopic;
pub(crate) use reserve::{Priority, Reserve};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex};

/// The journal of transactions before `__transaction_state`.
const OLD_TRANSACTIONS: &str = "transactions";

/// Everything that is stored.
#[derive(Debug)]
pub(crate) struct Store {
    directory: DataDir,
    metadata: Mutex<Metadata>,
    pub(crate) reserve: Arc<Reserve>,
}

impl Store {
    /// Opens the store, of which no other process may be using the directory. A cluster that is new gets this id.
    pub(crate) fn open(root: &Path, cluster_id: String) -> io::Result<Self> {
        let directory = DataDir::open(root)?;
        let metadata = Mutex::new(Metadata::open(&directory, cluster_id)?);
        let reserve = Arc::new(directory.reserve()?);
        Ok(Self { directory, metadata, reserve })
    }

    pub(crate) fn cluster_id(&self) -> String {
        lock(&self.metadata).cluster_id().to_owned()
    }

    /// All topics with their logs, as they were. No file is changed unless all logs are valid.
    pub(crate) fn restore(
        &self,
        defaults: &Defaults,
        config: impl Fn(&str, &Settings) -> LogConfig,
        recovery: &Recovery,
        now: Timestamp,
    ) -> io::Result<Topics> {
        let mut metadata = lock(&self.metadata);
        let mut verified = Vec::new();
        for (id, StoredTopic { name, partitions, settings }) in metadata.topics() {
            let settings = Settings::restore(defaults, settings.clone());
            let config = config(name, &settings);
            // Boxed, so that each is freed as its log is made.
            let verify = |it| Log::verify(&config, self.directory.partition(id, it)).map(Box::new);
            let logs = (0..*partitions).map(verify).collect::<io::Result<Vec<_>>>()?;
            let (name, settings) = (TopicName::from(name.as_str()), Arc::new(settings));
            verified.push((Topic { id, name, settings, logs: Vec::new() }, logs));
        }
        metadata.recover(&self.directory)?;
        let mut topics = Topics::new(now);
        for (mut topic, logs) in verified {
            for log in logs {
                let (log, recovered) = log.recover(now)?;
                recovery.add(recovered);
                topic.logs.push(Arc::new(Mutex::new(log)));
            }
            let name = topic.name.clone();
            let put = topics.put(topic);
            put.map_err(|error| io::Error::other(format!("topic {name}: {}", error.name())))?;
        }
        Ok(topics)
    }

    /// Opens the log of a new partition.
    pub(crate) fn new_log(
        &self,
        topic: TopicId,
        partition: usize,
        config: &LogConfig,
        now: Timestamp,
    ) -> io::Result<Log> {
        Log::open(config, self.directory.partition(topic, partition), now).map(|(log, _)| log)
    }

    /// Stores a topic, or how many partitions and which settings it has from now on.
    pub(crate) fn put_topic(&self, id: TopicId, topic: StoredTopic) -> io::Result<()> {
        lock(&self.metadata).put_topic(id, topic)
    }

    /// The configs of the groups that have any.
    pub(crate) fn group_configs(&self) -> BTreeMap<String, Given> {
        lock(&self.metadata).group_configs().clone()
    }

    /// Stores all configs of a group, which may be none.
    pub(crate) fn put_group_configs(&self, group_id: &str, configs: &Given) -> io::Result<()> {
        lock(&self.metadata).put_group_configs(group_id, configs)
    }

    /// Stores that a topic is no more.
    pub(crate) fn forget_topic(&self, id: TopicId) -> io::Result<()> {
        lock(&self.metadata).delete_topic(id, &self.reserve)
    }

    /// Deletes the logs of a topic that was forgotten. What is left of them goes at the next start.
    pub(crate) fn delete_logs(&self, id: TopicId) -> io::Result<()> {
        self.directory.delete_topic(id)?;
        lock(&self.metadata).logs_deleted(id);
        Ok(())
    }

    /// The transactions that version 0.1.0 kept in a journal of their own, if it is still there.
    pub(crate) fn old_transactions(&self) -> io::Result<Option<Vec<Value>>> {
        self.directory.old_journal(OLD_TRANSACTIONS)
    }

    /// Deletes that journal.
    pub(crate) fn delete_old_transactions(&self) -> io::Result<()> {
        self.directory.delete_journal(OLD_TRANSACTIONS)
    }

    /// Producer ids that were never given out.
    pub(crate) fn take_producer_ids(&self) -> io::Result<Range<i64>> {
        lock(&self.metadata).take_producer_ids()
    }
}
