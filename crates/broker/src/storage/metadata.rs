//! A single node's metadata: its topics, the configs of groups, and the allocated producer ids.

use super::disk::{self, DISK_BLOCK_BYTES, corrupt_file_error};
use super::folder::has_segment;
use super::{Journal, METADATA_JOURNAL, Priority, Store, migration};
use crate::config::ConfigOverrides;
use kafka_coordination::{TopicId, TopicIdPartition};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

/// The size of a producer id block. Ids that are unassigned when the process ends are never used.
const PRODUCER_ID_BLOCK_SIZE: i64 = 1_000;

/// The layout of the logs. Releases up to commit `a37e4295` have no record for theirs.
const LAYOUT: &str = "kafka";

/// The topic configs whose change can free disk space, and so may use the disk reserve.
const SPACE_CONFIGS: [&str; 7] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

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
    /// Whether the journal has the record that keeps releases with the older layout from starting.
    has_layout: bool,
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
        let directory = &store.first;
        let path = directory.path.join(METADATA_JOURNAL);
        let (journal, records) = Journal::open(path.clone())?;
        let mut metadata = Self {
            journal,
            cluster_id,
            has_layout: false,
            topics: BTreeMap::new(),
            deleted_topics: BTreeSet::new(),
            groups: BTreeMap::new(),
            next_producer_id: 0,
        };
        for record in &records {
            let unknown = || corrupt_file_error(&path, format_args!("unknown record {record}"));
            metadata.replay(record).ok_or_else(unknown)?;
        }
        let logs = directory.partitions().into_iter().map(|(id, it)| (id, directory.folder(&it)));
        let released = migration::list(&directory.path)?.into_iter();
        for (id, log) in logs.chain(released.filter(|(_, it)| it.extension().is_none())) {
            if !metadata.knows(id) && has_segment(&log)? {
                let reason = format!("lines are missing: none has the log in {}", log.display());
                return Err(corrupt_file_error(&path, reason));
            }
        }
        for partition in &directory.without_topic_id {
            let folder = directory.folder(partition);
            if metadata.topics.values().any(|topic| topic.name == *partition.topic) {
                let reason = "it has no partition.metadata that names its topic";
                return Err(corrupt_file_error(&folder, reason));
            }
        }
        // It is imported after the logs are opened, when it is too late to refuse it.
        store.legacy_transactions()?;
        Ok(metadata)
    }

    /// Whether the journal has this partition, or the deletion of its topic.
    fn knows(&self, id: TopicIdPartition) -> bool {
        let partitions = self.topics.get(&id.topic_id).map_or(0, |topic| topic.partitions);
        self.deleted_topics.contains(&id.topic_id)
            || usize::try_from(id.partition).is_ok_and(|index| index < partitions)
    }

    /// Stores the id of a new cluster, and that the logs have Kafka's layout, in which an earlier
    /// release would show empty topics. Call it before any log is changed.
    pub(crate) fn mark_layout(&mut self, store: &Store) -> io::Result<()> {
        if self.has_layout {
            // The last process may have been killed before its fsync.
            return self.journal.sync();
        }
        store.first.reserve.write(Priority::Cleanup, DISK_BLOCK_BYTES, || self.rewrite())
    }

    /// Forgets the deleted topics whose logs are gone, and compacts the journal.
    pub(crate) fn compact(&mut self, store: &Store) {
        self.deleted_topics.retain(|id| store.has_logs_of(*id));
        // A broker starts even on a full disk.
        let _ = self.rewrite();
    }

    /// Ensures that the next start finds no refused change.
    pub(crate) fn close(&mut self) -> io::Result<()> {
        self.journal.close()
    }

    pub(crate) fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    pub(crate) fn topics(&self) -> impl Iterator<Item = (TopicId, &StoredTopic)> {
        self.topics.iter().map(|(id, topic)| (*id, topic))
    }

    /// Stores a new topic, or a topic's new partition count and configs.
    pub(crate) fn put_topic(
        &mut self,
        id: TopicId,
        topic: StoredTopic,
        store: &Store,
    ) -> io::Result<()> {
        let differs = |old: &StoredTopic| {
            SPACE_CONFIGS.iter().any(|name| old.configs.get(*name) != topic.configs.get(*name))
        };
        let can_free_space = self.topics.get(&id).is_some_and(differs);
        let priority = if can_free_space { Priority::Cleanup } else { Priority::Normal };
        store
            .first
            .reserve
            .write(priority, DISK_BLOCK_BYTES, || self.journal.append(&topic_record(id, &topic)))?;
        self.topics.insert(id, topic);
        self.deleted_topics.remove(&id);
        self.rewrite_if_needed();
        Ok(())
    }

    /// Records the deletion of a topic. Call [`Self::finish_deletion`] once its logs are removed.
    pub(crate) fn delete_topic(&mut self, id: TopicId, store: &Store) -> io::Result<()> {
        store.first.reserve.write(Priority::Cleanup, DISK_BLOCK_BYTES, || {
            self.journal.append(&deleted_topic_record(id))
        })?;
        self.topics.remove(&id);
        self.deleted_topics.insert(id);
        self.rewrite_if_needed();
        Ok(())
    }

    /// Forgets a deleted topic, unless one of its logs is left for the next start.
    pub(crate) fn finish_deletion(&mut self, id: TopicId, store: &Store) {
        if !store.has_logs_of(id) {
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
        // A failed fsync may have left a hole in the file, which no later one fills.
        if self.journal.needs_rewrite() || disk::has_failed() {
            // If the rewrite fails, the journal only keeps its obsolete records.
            let _ = self.rewrite();
        }
    }

    fn rewrite(&mut self) -> io::Result<()> {
        let first_records = [
            json!({ "cluster_id": self.cluster_id }),
            json!({ "layout": LAYOUT }),
            producer_ids_record(self.next_producer_id),
        ];
        let topics = self.topics.iter().map(|(id, topic)| topic_record(*id, topic));
        let groups = self.groups.iter().map(|(id, configs)| group_record(id, configs));
        let deleted_topics = self.deleted_topics.iter().copied().map(deleted_topic_record);
        self.journal
            .rewrite(first_records.into_iter().chain(topics).chain(groups).chain(deleted_topics))?;
        self.has_layout = true;
        Ok(())
    }

    fn replay(&mut self, record: &Value) -> Option<()> {
        if let Some(id) = record.get("cluster_id") {
            id.as_str()?.clone_into(&mut self.cluster_id);
        } else if record.get("layout").is_some_and(|layout| layout == LAYOUT) {
            self.has_layout = true;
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
