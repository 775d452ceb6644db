//! The files below `--data-dir`.
//!
//! ```text
//! lock                              held by the broker that runs
//! metadata.journal                  of a single node: cluster id, topics, configs, producer ids
//! replication-offset-checkpoint     in a cluster: the high watermarks
//! reserve                           disk space for deleting records and ending transactions
//! topology-descriptions/N           on a single node, the topology description of a streams group
//! topics/ID/PARTITION/              a log, in files with Kafka's names and bytes:
//!   00000000000000000000.log          record batches from that offset on
//!   00000000000000000000.txnindex     aborted transactions whose markers are among them
//!   00000000000000000100.snapshot     the producers, as of that offset
//!   leader-epoch-checkpoint           in a cluster: where each leader epoch starts
//!   start                             the log start offset, after `DeleteRecords`
//!   *.exists, *.start                 empty files that reveal a lost segment or a corrupt `start`
//! ```
//!
//! A topic's directory is named by its id, because names are reused. Every change is written before
//! it is acknowledged, so it survives a process crash. Files are fsynced only when a broker in a
//! cluster shuts down. So a write takes microseconds, and is made under the lock that guards the
//! changed state.

mod directory;
pub(crate) mod disk;
mod identity;
mod journal;
mod metadata;
mod reserve;
#[cfg(test)]
mod tests;

use directory::DataDir;
pub(crate) use identity::{Identity, check_mode};
use journal::Journal;
use kafka_coordination::partition::checkpoint::{HIGH_WATERMARK_FILE, decode_offsets};
use kafka_coordination::{TopicId, TopicIdPartition, TopicPartition};
pub(crate) use metadata::{Metadata, StoredTopic};
pub(crate) use reserve::{DiskReserve, Priority};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tracing::warn;

/// The legacy journal of transactions, which `__transaction_state` replaces.
const LEGACY_TRANSACTIONS_JOURNAL: &str = "transactions";

/// The extensions of a log directory that is being deleted, and of a stray replica's directory.
const DELETED_EXTENSION: &str = "deleted";
const STRAY_EXTENSION: &str = "stray";

/// The locked data directory and its disk reserve.
#[derive(Debug)]
pub(crate) struct Store {
    directory: DataDir,
    pub(crate) reserve: Arc<DiskReserve>,
}

impl Store {
    /// Opens and locks the data directory.
    pub(crate) fn open(root: &Path) -> io::Result<Self> {
        let directory = DataDir::open(root)?;
        let reserve = Arc::new(directory.open_disk_reserve()?);
        Ok(Self { directory, reserve })
    }

    /// The directory of a partition's log.
    pub(crate) fn log_directory(&self, id: TopicIdPartition) -> PathBuf {
        self.directory.partition_dir(id.topic_id, id.partition)
    }

    /// Deletes a partition's log. The directory is renamed first, so a crash leaves no partial log.
    pub(crate) fn delete_log(&self, id: TopicIdPartition) -> io::Result<()> {
        let directory = self.log_directory(id);
        let deleted = disk::with_suffix(&directory, DELETED_EXTENSION);
        disk::remove_all(&deleted)?;
        if disk::if_found(disk::rename(&directory, &deleted))?.is_some() {
            disk::remove_all(&deleted)?;
            self.directory.delete_topic_if_empty(id.topic_id);
        }
        Ok(())
    }

    /// Renames the logs of stray replicas, which are no longer assigned to this broker, and
    /// finishes interrupted deletions. As in Kafka a stray log is kept, in case the metadata is
    /// wrong.
    pub(crate) fn rename_stray_logs(
        &self,
        is_stray: impl Fn(TopicIdPartition) -> bool,
    ) -> io::Result<()> {
        for topic in self.directory.topics()? {
            let directory = self.directory.topic_dir(topic);
            for name in disk::names(&directory)? {
                let path = directory.join(&name);
                if path.extension().is_some_and(|extension| extension == DELETED_EXTENSION) {
                    disk::remove_all(&path)?;
                } else if name.parse().is_ok_and(|it| is_stray(TopicIdPartition::new(topic, it))) {
                    let stray = disk::with_suffix(&path, STRAY_EXTENSION);
                    disk::remove_all(&stray)?;
                    disk::rename(&path, &stray)?;
                    warn!("{} is no replica of this broker, and may be deleted", stray.display());
                }
            }
        }
        Ok(())
    }

    /// Reads the high watermark checkpoint. If it is invalid, the log start offsets are used.
    pub(crate) fn read_high_watermarks(&self) -> io::Result<BTreeMap<TopicPartition, i64>> {
        let path = self.directory.root().join(HIGH_WATERMARK_FILE);
        let bytes = disk::read(&path)?.unwrap_or_default();
        let offsets = decode_offsets(&String::from_utf8_lossy(&bytes));
        Ok(offsets.inspect_err(|error| warn!("{}: {error}", path.display())).unwrap_or_default())
    }

    pub(crate) fn write_high_watermarks(&self, content: &str) -> io::Result<()> {
        let path = self.directory.root().join(HIGH_WATERMARK_FILE);
        self.reserve
            .write(Priority::Cleanup, content.len(), || disk::replace(&path, content.as_bytes()))
    }

    /// Fsyncs the high watermark checkpoint and the data directory.
    pub(crate) fn sync(&self) -> io::Result<()> {
        let root = self.directory.root();
        disk::sync(&root.join(HIGH_WATERMARK_FILE)).and_then(|()| disk::sync(root))
    }

    /// Deletes all logs of a topic.
    pub(crate) fn delete_logs(&self, id: TopicId) -> io::Result<()> {
        self.directory.delete_topic(id)
    }

    /// Reads the legacy journal in which commit `0f22f80` stored transactions, if it still exists.
    pub(crate) fn legacy_transactions(&self) -> io::Result<Option<Vec<Value>>> {
        self.directory.legacy_journal(LEGACY_TRANSACTIONS_JOURNAL)
    }

    /// Deletes the legacy journal of transactions.
    pub(crate) fn delete_legacy_transactions(&self) -> io::Result<()> {
        self.directory.delete_journal(LEGACY_TRANSACTIONS_JOURNAL)
    }
}
