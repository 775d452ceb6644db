//! The log directories, in Kafka's layout. A single node has one, and a member of a cluster one or
//! more, which it can take over from a Kafka broker and hand back.
//!
//! ```text
//! lock, .lock               held by the broker that runs; the second is Kafka's, in a cluster
//! meta.properties           in a cluster: the ids of the cluster, the node and the directory
//! .kafka_cleanshutdown      all files are flushed and complete
//! *-offset-checkpoint       recovery points, log start offsets, dirty offsets, high watermarks
//! caught-up-checkpoint      in a cluster: when each compacted log was last caught up
//! reserve                   disk space for deleting records and ending transactions
//! metadata.journal          of a single node: cluster id, topics, configs, producer ids
//! topology-descriptions/N   of a single node: the topology description of a streams group
//! TOPIC-N/                  a log, whose `partition.metadata` has the topic id
//! TOPIC-N.HEX-delete/       a log that is being deleted
//! TOPIC-N.HEX-stray/        a log that the metadata does not assign to this broker
//! ```
//!
//! Kafka does not start if a directory has any other folder, so a member creates none.

mod checkpoints;
mod directory;
pub(crate) mod disk;
mod folder;
mod identity;
mod inspection;
mod journal;
mod lock;
mod metadata;
mod migration;
mod parallel;
mod removals;
mod reserve;
mod startup;
#[cfg(test)]
mod tests;

use crate::internal::TRANSACTION_STATE_TOPIC;
use crate::sync::lock;
use crate::tasks::block;
pub(crate) use checkpoints::{CheckpointedOffsets, Checkpoints};
pub(crate) use directory::LogDir;
use identity::Identity;
pub(crate) use identity::check_mode;
pub(crate) use inspection::inspect;
use journal::Journal;
use kafka_coordination::lifecycle::CleanShutdown;
use kafka_coordination::{LogDirectoryId, TopicId, TopicIdPartition, TopicName, TopicPartition};
pub(crate) use metadata::{Metadata, StoredTopic};
pub(crate) use parallel::in_parallel;
pub(crate) use removals::Removals;
pub(crate) use reserve::{DiskReserve, Priority, ReserveShare};
use serde_json::Value;
pub(crate) use startup::Startup;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{io, iter};
use tokio::sync::Notify;

const METADATA_JOURNAL: &str = "metadata.journal";
/// The legacy journal of transactions, which `__transaction_state` replaces.
const LEGACY_TRANSACTIONS_JOURNAL: &str = "transactions.journal";

/// The locked log directories.
#[derive(Debug)]
pub(crate) struct Store {
    first: LogDir,
    others: Vec<LogDir>,
    /// `None` on a single node.
    identity: Option<Identity>,
    /// From the end of the [`Startup`] to the shutdown.
    is_running: AtomicBool,
    /// Notified when [`Self::delete_removed_logs`] has work.
    pub(crate) has_removals: Notify,
}

impl Store {
    /// Locks and lists the directory of a single node.
    pub(crate) fn open(root: &Path) -> io::Result<Self> {
        Self::new(iter::once(LogDir::open(root, None)), None)
    }

    /// Locks and lists the directories of a member of a cluster. Without `cluster_id`, each must
    /// have a `meta.properties`.
    pub(crate) fn open_member(
        paths: &[PathBuf],
        node_id: i32,
        cluster_id: Option<&str>,
    ) -> io::Result<Self> {
        let identity = Identity::read(paths, node_id, cluster_id)?;
        let ids: Vec<_> = identity.directories.iter().map(|(id, _)| Some(*id)).collect();
        Self::new(paths.iter().zip(ids).map(|(path, id)| LogDir::open(path, id)), Some(identity))
    }

    fn new(
        mut directories: impl Iterator<Item = io::Result<LogDir>>,
        identity: Option<Identity>,
    ) -> io::Result<Self> {
        let first = directories.next().ok_or_else(|| io::Error::other("no log directory"))??;
        let others = directories.collect::<io::Result<_>>()?;
        let (is_running, has_removals) = (AtomicBool::new(false), Notify::new());
        let store = Self { first, others, identity, is_running, has_removals };
        store.check_no_duplicates().map(|()| store)
    }

    fn check_no_duplicates(&self) -> io::Result<()> {
        for (count, directory) in self.directories().enumerate().skip(1) {
            for (id, partition) in directory.partitions() {
                let mut earlier = self.directories().take(count);
                if let Some(other) = earlier.find_map(|it| Some(it.folder(&it.partition(id)?))) {
                    return Err(folder::duplicate_error(&other, &directory.folder(&partition)));
                }
            }
        }
        Ok(())
    }

    pub(crate) fn directories(&self) -> impl Iterator<Item = &LogDir> {
        iter::once(&self.first).chain(&self.others)
    }

    /// The id with which a member fetches the metadata log.
    pub(crate) fn first_directory_id(&self) -> LogDirectoryId {
        self.first.id.unwrap_or_default()
    }

    /// The id of a member's cluster.
    pub(crate) fn cluster_id(&self) -> Option<&str> {
        self.identity.as_ref()?.cluster_id.as_deref()
    }

    /// The epoch of the previous broker on these directories, if it shut all of them down cleanly.
    pub(crate) fn previous_epoch(&self) -> Option<i64> {
        let has_all_ids = self.identity.as_ref()?.directories.iter().all(|(_, it)| it.is_none());
        let files = self.directories().map(|directory| directory.clean_shutdown);
        CleanShutdown::previous_epoch(files).filter(|_| has_all_ids)
    }

    /// The directory that has a log.
    pub(crate) fn directory_of(&self, id: TopicIdPartition) -> Option<&LogDir> {
        self.directories().find(|directory| lock(&directory.logs).contains_key(&id))
    }

    /// Chooses the directory of a new log: the one that the metadata assigns, or else the one with
    /// the fewest logs that is not cordoned.
    pub(crate) fn place(
        &self,
        id: TopicIdPartition,
        topic: &TopicName,
        assigned: Option<LogDirectoryId>,
        cordoned: &[PathBuf],
    ) -> &LogDir {
        let rank = |it: &&LogDir| {
            // A start refuses two folders of one log.
            let is_elsewhere = !it.removals.unrenamed().contains(&id);
            (is_elsewhere, it.id != assigned, cordoned.contains(&it.path), lock(&it.logs).len())
        };
        let directory = self.directories().min_by_key(rank).unwrap_or(&self.first);
        lock(&directory.logs).insert(id, topic.clone());
        directory
    }

    /// Removes a closed log. It only renames the folder, for [`Self::delete_removed_logs`].
    pub(crate) fn remove_log(&self, id: TopicIdPartition) -> io::Result<()> {
        let removed = self.directories().try_for_each(|directory| directory.remove_log(id));
        self.has_removals.notify_one();
        removed
    }

    /// Deletes the files of the removed logs, which can take long. A shutdown ends it early.
    pub(crate) fn delete_removed_logs(&self) -> io::Result<()> {
        let is_running = || self.is_running.load(Ordering::SeqCst);
        // After an error, the next checkpoint or the next new log stores this.
        let _ = self.store_checkpoints();
        self.directories()
            .map(|it| it.removals.delete_folders(is_running))
            .fold(Ok(()), Result::and)
    }

    /// The topics that have a log here, also in the released layout. Strays and deleted logs do not
    /// count.
    pub(crate) fn topic_ids(&self) -> io::Result<BTreeSet<TopicId>> {
        let mut ids = BTreeSet::new();
        for directory in self.directories() {
            ids.extend(lock(&directory.logs).keys().map(|id| id.topic_id));
            let released = migration::list(&directory.path)?.into_iter();
            let released = released.filter(|(_, path)| path.extension().is_none());
            ids.extend(released.map(|(id, _)| id.topic_id));
        }
        Ok(ids)
    }

    fn has_logs_of(&self, topic_id: TopicId) -> bool {
        let [first, last] = [0, i32::MAX].map(|index| TopicIdPartition::new(topic_id, index));
        self.directories().any(|it| {
            it.removals.unrenamed().iter().any(|id| id.topic_id == topic_id)
                || lock(&it.logs).range(first..=last).next().is_some()
        })
    }

    pub(crate) fn set_high_watermark(&self, id: TopicIdPartition, offset: i64) {
        self.directories().for_each(|directory| directory.set_high_watermark(id, offset));
    }

    /// Writes the checkpoints that have changed, unless the broker has not started or has stopped.
    pub(crate) fn store_checkpoints(&self) -> io::Result<()> {
        let directories = self.directories().filter(|_| self.is_running.load(Ordering::SeqCst));
        directories.map(|directory| directory.checkpoints.store()).fold(Ok(()), Result::and)
    }

    /// Deletes the lock files that a start has created without getting to change anything else.
    /// Dropping the store does so too, but a process may exit before that.
    pub(crate) fn delete_unused_lock_files(&self) {
        self.directories().for_each(|directory| directory.checkpoints.lock.delete_new_files());
    }

    /// Stops the work in the background, and writes the last checkpoints.
    pub(crate) fn close(&self) -> io::Result<()> {
        self.is_running.store(false, Ordering::SeqCst);
        self.directories().map(|directory| directory.checkpoints.store()).fold(Ok(()), Result::and)
    }

    /// Records a clean shutdown. All logs and this store must have been closed without an error.
    pub(crate) fn mark_clean_shutdown(&self, broker_epoch: i64) -> io::Result<()> {
        self.directories().try_for_each(|directory| directory.mark_clean_shutdown(broker_epoch))
    }

    /// Reads the legacy journal in which commit `0f22f80` stored transactions, if it still exists.
    pub(crate) fn legacy_transactions(&self) -> io::Result<Option<Vec<Value>>> {
        let path = self.first.path.join(LEGACY_TRANSACTIONS_JOURNAL);
        path.try_exists()?.then(|| Journal::open(path).map(|(_, records)| records)).transpose()
    }

    /// Deletes the legacy journal of transactions, after it has fsynced the log that replaces it.
    pub(crate) fn delete_legacy_transactions(&self) -> io::Result<()> {
        let folder = self.first.folder(&TopicPartition::new(TRANSACTION_STATE_TOPIC, 0));
        let files = disk::names(&folder)?.into_iter().map(|name| folder.join(name));
        files
            .chain([folder.clone(), self.first.path.clone()])
            .try_for_each(|it| disk::sync(&it))?;
        disk::remove(&self.first.path.join(LEGACY_TRANSACTIONS_JOURNAL))
    }
}
