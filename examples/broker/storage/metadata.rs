//! A single node's metadata: its topics, the configs of groups, and the allocated producer ids.

use super::disk::{DISK_BLOCK_BYTES, corrupt_file_error};
use super::{DiskReserve, Journal, Priority, Store};
use crate::config::ConfigOverrides;
use kafka_coordination::TopicId;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

/// The size of a producer id block. Ids that are unassigned when the process ends are never used.
const PRODUCER_ID_BLOCK_SIZE: i64 = 1_000;

/// A topic, without its records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredTopic {
    pub(crate) name: String,
    pub(crate) partitions: usize,
    pub(crate) configs: ConfigOverrides,
}

/// The metadata as it is stored.
#[derive(Debug)]
pub(crate) struct Metadata {
    journal: Journal,
    cluster_id: String,
    /// Whether the journal was empty.
    is_new: bool,
    topics: BTreeMap<TopicId, StoredTopic>,
    /// The config overrides of each group that has any.
    groups: BTreeMap<String, ConfigOverrides>,
    /// The deleted topics whose logs may still be on disk. No other logs are ever deleted.
    deleted_topics: BTreeSet<TopicId>,
    /// The first producer id that is not allocated.
    next_producer_id: i64,
}

impl Metadata {
    /// Reads the journal, and checks that it lists the partition of each log on disk. Changes
    /// nothing. `cluster_id` is used only for a new cluster.
    pub(crate) fn open(store: &Store, cluster_id: String) -> io::Result<Self> {
        let directory = &store.directory;
        let (journal, records) = directory.journal("metadata")?;
        let path = journal.path().clone();
        let mut metadata = Self {
            journal,
            cluster_id,
            is_new: records.is_empty(),
            topics: BTreeMap::new(),
            deleted_topics: BTreeSet::new(),
            groups: BTreeMap::new(),
            next_producer_id: 0,
        };
        for record in &records {
            let unknown = || corrupt_file_error(&path, format_args!("unknown record {record}"));
            metadata.replay(record).ok_or_else(unknown)?;
        }
        for id in directory.topics()?.into_iter().filter(|id| !metadata.deleted_topics.contains(id))
        {
            let partitions = metadata.topics.get(&id).map_or(0, |topic| topic.partitions);
            if let Some(log) = directory.find_log_of_partition_at_least(id, partitions)? {
                let reason = format!("lines are missing: none has the log in {}", log.display());
                return Err(corrupt_file_error(&path, reason));
            }
        }
        Ok(metadata)
    }

    /// Finishes the deletions that a crash has interrupted, and compacts the journal.
    pub(crate) fn recover(&mut self, store: &Store) -> io::Result<()> {
        self.deleted_topics.retain(|id| store.delete_logs(*id).is_err());
        // Only a new cluster needs the rewrite, to store its id. An existing cluster starts even on
        // a full disk.
        self.rewrite().or_else(|error| if self.is_new { Err(error) } else { Ok(()) })
    }

    pub(crate) fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    pub(crate) fn topics(&self) -> impl Iterator<Item = (TopicId, &StoredTopic)> {
        self.topics.iter().map(|(id, topic)| (*id, topic))
    }

    /// Stores a new topic, or a topic's new partition count and configs.
    pub(crate) fn put_topic(&mut self, id: TopicId, topic: StoredTopic) -> io::Result<()> {
        self.journal.append(&topic_record(id, &topic))?;
        self.topics.insert(id, topic);
        self.deleted_topics.remove(&id);
        self.rewrite_if_needed();
        Ok(())
    }

    /// Records the deletion of a topic. Call [`Self::finish_deletion`] next, to delete its logs.
    pub(crate) fn delete_topic(&mut self, id: TopicId, reserve: &DiskReserve) -> io::Result<()> {
        reserve.write(Priority::Cleanup, DISK_BLOCK_BYTES, || {
            self.journal.append(&deleted_topic_record(id))
        })?;
        self.topics.remove(&id);
        self.deleted_topics.insert(id);
        self.rewrite_if_needed();
        Ok(())
    }

    /// Deletes the logs of a deleted topic, and removes it from `deleted_topics`. On failure the
    /// next startup retries.
    pub(crate) fn finish_deletion(&mut self, id: TopicId, store: &Store) {
        if store.delete_logs(id).is_ok() {
            self.deleted_topics.remove(&id);
        }
    }

    pub(crate) const fn group_configs(&self) -> &BTreeMap<String, ConfigOverrides> {
        &self.groups
    }

    /// Replaces all config overrides of a group. `configs` may be empty.
    pub(crate) fn put_group_configs(
        &mut self,
        group_id: &str,
        configs: &ConfigOverrides,
    ) -> io::Result<()> {
        self.journal.append(&group_record(group_id, configs))?;
        self.set_group_configs(group_id, configs.clone());
        self.rewrite_if_needed();
        Ok(())
    }

    fn set_group_configs(&mut self, group_id: &str, configs: ConfigOverrides) {
        if configs.is_empty() {
            self.groups.remove(group_id);
        } else {
            self.groups.insert(group_id.to_owned(), configs);
        }
    }

    /// Allocates a block of unused producer ids.
    pub(crate) fn allocate_producer_id_block(&mut self) -> io::Result<Range<i64>> {
        let first = self.next_producer_id;
        self.journal.append(&producer_ids_record(first + PRODUCER_ID_BLOCK_SIZE))?;
        self.next_producer_id = first + PRODUCER_ID_BLOCK_SIZE;
        self.rewrite_if_needed();
        Ok(first..first + PRODUCER_ID_BLOCK_SIZE)
    }

    fn rewrite_if_needed(&mut self) {
        if self.journal.needs_rewrite() {
            // If the rewrite fails, the journal only keeps its obsolete records.
            let _ = self.rewrite();
        }
    }

    fn rewrite(&mut self) -> io::Result<()> {
        let first_records =
            [json!({ "cluster_id": self.cluster_id }), producer_ids_record(self.next_producer_id)];
        let topics = self.topics.iter().map(|(id, topic)| topic_record(*id, topic));
        let groups = self.groups.iter().map(|(id, configs)| group_record(id, configs));
        let deleted_topics = self.deleted_topics.iter().copied().map(deleted_topic_record);
        self.journal
            .rewrite(first_records.into_iter().chain(topics).chain(groups).chain(deleted_topics))
    }

    fn replay(&mut self, record: &Value) -> Option<()> {
        if let Some(id) = record.get("cluster_id") {
            id.as_str()?.clone_into(&mut self.cluster_id);
        } else if let Some(next) = record.get("producer_ids") {
            self.next_producer_id = next.as_i64()?;
        } else if let Some(id) = record.get("topic") {
            let topic = StoredTopic {
                name: record.get("name")?.as_str()?.to_owned(),
                partitions: record.get("partitions")?.as_u64()?.try_into().ok()?,
                configs: record
                    .get("settings")
                    .map_or(Some(ConfigOverrides::new()), parse_configs)?,
            };
            let id = id.as_str()?.parse().ok()?;
            self.topics.insert(id, topic);
            self.deleted_topics.remove(&id);
        } else if let Some(id) = record.get("group") {
            self.set_group_configs(id.as_str()?, parse_configs(record.get("settings")?)?);
        } else {
            let id = record.get("deleted_topic")?.as_str()?.parse().ok()?;
            self.topics.remove(&id);
            self.deleted_topics.insert(id);
        }
        Some(())
    }
}

fn topic_record(id: TopicId, topic: &StoredTopic) -> Value {
    let StoredTopic { name, partitions, configs } = topic;
    let mut record = json!({ "topic": id.to_string(), "name": name, "partitions": partitions });
    if let Some(record) = record.as_object_mut().filter(|_| !configs.is_empty()) {
        record.insert("settings".to_owned(), json!(configs));
    }
    record
}

fn group_record(group_id: &str, configs: &ConfigOverrides) -> Value {
    json!({ "group": group_id, "settings": configs })
}

fn parse_configs(record: &Value) -> Option<ConfigOverrides> {
    let value = |value: &Value| value.as_str().map(str::to_owned);
    record.as_object()?.iter().map(|(name, it)| Some((name.clone(), value(it)?))).collect()
}

fn deleted_topic_record(id: TopicId) -> Value {
    json!({ "deleted_topic": id.to_string() })
}

fn producer_ids_record(next: i64) -> Value {
    json!({ "producer_ids": next })
}
