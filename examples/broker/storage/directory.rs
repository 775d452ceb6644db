//! The layout of the data directory, and its lock.

use super::disk::{self, with_path};
use super::{DiskReserve, Journal};
use kafka_coordination::TopicId;
use serde_json::Value;
use std::fmt::Display;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// The data directory, locked by this process.
#[derive(Debug)]
pub(super) struct DataDir {
    root: PathBuf,
    _lock: File,
}

impl DataDir {
    pub(super) fn open(root: &Path) -> io::Result<Self> {
        fs::create_dir_all(root).map_err(with_path(root))?;
        let path = root.join("lock");
        let lock = File::create(&path).map_err(with_path(&path))?;
        lock.try_lock().map_err(|error| match error {
            fs::TryLockError::Error(error) => with_path(&path)(error),
            fs::TryLockError::WouldBlock => {
                let message = format!("{}: another broker is using it", root.display());
                io::Error::new(io::ErrorKind::WouldBlock, message)
            }
        })?;
        Ok(Self { root: root.to_owned(), _lock: lock })
    }

    /// Opens the journal `name`, and returns it with its records.
    pub(super) fn journal(&self, name: &str) -> io::Result<(Journal, Vec<Value>)> {
        Journal::open(self.journal_path(name))
    }

    /// Returns the records of a legacy journal, if it exists.
    pub(super) fn legacy_journal(&self, name: &str) -> io::Result<Option<Vec<Value>>> {
        let exists = self.journal_path(name).try_exists()?;
        exists.then(|| self.journal(name).map(|(_, records)| records)).transpose()
    }

    pub(super) fn delete_journal(&self, name: &str) -> io::Result<()> {
        disk::remove(&self.journal_path(name))
    }

    pub(super) fn open_disk_reserve(&self) -> io::Result<DiskReserve> {
        DiskReserve::open(self.root.join("reserve"))
    }

    fn journal_path(&self, name: &str) -> PathBuf {
        self.root.join(name).with_extension("journal")
    }

    /// The directory of a partition's log.
    pub(super) fn partition_dir(&self, topic: TopicId, partition: impl Display) -> PathBuf {
        self.topic_dir(topic).join(partition.to_string())
    }

    /// The topics that have logs.
    pub(super) fn topics(&self) -> io::Result<Vec<TopicId>> {
        let names = disk::names(&self.root.join("topics"))?;
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// Finds a partition directory of `topic` that has a segment, and whose partition index is at
    /// least `first_partition`.
    pub(super) fn find_log_of_partition_at_least(
        &self,
        topic: TopicId,
        first_partition: usize,
    ) -> io::Result<Option<PathBuf>> {
        let names = disk::names(&self.topic_dir(topic))?;
        for partition in names
            .iter()
            .filter_map(|name| name.parse().ok())
            .filter(|it: &usize| *it >= first_partition)
        {
            let directory = self.partition_dir(topic, partition);
            if disk::names(&directory)?.iter().any(|name| name.rsplit('.').next() == Some("log")) {
                return Ok(Some(directory));
            }
        }
        Ok(None)
    }

    /// Deletes all logs of a topic.
    pub(super) fn delete_topic(&self, topic: TopicId) -> io::Result<()> {
        disk::remove_all(&self.topic_dir(topic))
    }

    pub(super) fn delete_topic_if_empty(&self, topic: TopicId) {
        let _has_other_logs = fs::remove_dir(self.topic_dir(topic));
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    pub(super) fn topic_dir(&self, topic: TopicId) -> PathBuf {
        self.root.join("topics").join(topic.to_string())
    }
}
