//! Matches the folders in the log directories with the broker's replicas. All is checked first, and
//! only [`Startup::commit`] changes a file.

use super::Store;
use super::directory::LogDir;
use super::disk::{self, corrupt_file_error};
use super::folder::Suffix;
use super::migration::{Migration, ReleasedLog};
use crate::sync::lock;
use kafka_coordination::lifecycle::MetaProperties;
use kafka_coordination::{TopicIdPartition, TopicName, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::Ordering;

/// The changes with which a broker starts.
#[derive(Debug)]
#[must_use = "no log may be changed before it is committed"]
pub(crate) struct Startup<'a> {
    store: &'a Store,
    /// The logs that are no replicas of this broker.
    strays: Vec<(&'a LogDir, TopicPartition)>,
    migrations: Vec<Migration<'a>>,
}

impl<'a> Startup<'a> {
    /// `topic_of` has the topic of each replica of this broker. Afterwards the directories list only
    /// their logs, those in the released layout too.
    pub(crate) fn plan(
        store: &'a Store,
        topic_of: impl Fn(TopicIdPartition) -> Option<TopicName>,
    ) -> io::Result<Self> {
        let (mut strays, mut migrations) = (Vec::new(), Vec::new());
        for directory in store.directories() {
            for (id, partition) in directory.partitions() {
                match topic_of(id) {
                    Some(topic) if topic == partition.topic => {}
                    Some(topic) => {
                        let reason = format!("its partition.metadata has the id of topic {topic}");
                        return Err(corrupt_file_error(&directory.folder(&partition), reason));
                    }
                    None => {
                        lock(&directory.logs).remove(&id);
                        strays.push((directory, partition));
                    }
                }
            }
            if directory.id.is_some() {
                strays.extend(directory.without_topic_id.iter().map(|it| (directory, it.clone())));
            }
            migrations.extend(Migration::plan(directory, &topic_of)?);
            let kept: BTreeSet<_> = directory.partitions().into_iter().map(|(_, it)| it).collect();
            directory.checkpoints.retain(&kept);
        }
        store.check_no_duplicates()?;
        Ok(Self { store, strays, migrations })
    }

    /// The logs that [`Self::commit`] converts.
    pub(crate) fn released_logs(&self) -> BTreeMap<TopicIdPartition, &ReleasedLog> {
        self.migrations.iter().flat_map(|it| &it.logs).map(|log| (log.id, log)).collect()
    }

    /// Writes the missing directory ids, deletes the clean shutdown files, sets the strays aside,
    /// and converts the released layout.
    pub(crate) fn commit(&self) -> io::Result<()> {
        let store = self.store;
        store.directories().for_each(|directory| directory.checkpoints.lock.keep_new_files());
        let properties = store.identity.iter().flat_map(|it| &it.directories);
        for (directory, (_, unwritten)) in store.directories().zip(properties) {
            if let Some(content) = unwritten {
                directory.write_durably(MetaProperties::FILE, content)?;
            }
        }
        store.directories().try_for_each(LogDir::mark_running)?;
        for (directory, partition) in &self.strays {
            // A single node has checked that its journal has deleted these.
            let suffix = if directory.id.is_some() { Suffix::Stray } else { Suffix::Delete };
            directory.removals.set_aside(&directory.folder(partition), partition, suffix)?;
        }
        if !self.strays.is_empty() {
            store.directories().try_for_each(|directory| disk::sync(&directory.path))?;
        }
        self.migrations.iter().try_for_each(Migration::run)
    }

    /// Starts to write checkpoints and to delete folders. Call it when all logs are recovered.
    pub(crate) fn finish(self) {
        for directory in self.store.directories() {
            // A broker starts even on a full disk. Both are retried before an append needs them.
            let _ = directory.checkpoints.store();
            let _ = directory.reserve.ensure(0);
        }
        self.store.is_running.store(true, Ordering::SeqCst);
        self.store.has_removals.notify_one();
    }
}
