//! The topics and the logs, as the stored writes have left them. A running broker and a load change
//! them with the same calls.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use super::NODE_ID;
use super::cleaned::Cleaned;
use super::codec::validator_of;
use super::config::{BrokerConfig, as_pairs};
use super::format::{
    Damage, Kind, LogKey, MAX_WRITES_IN_FLIGHT, Object, TopicChange, WriteContent, WriteHeader,
    ensure, for_each_batch,
};
use super::index::{BatchIndex, NO_WRITE_TIME, StoredBatch};
use super::live_writes::LiveWrite;
use super::merges::DeletedBatches;
use super::objects::Objects;
use super::rows::{Row, WriteSize};
use crate::broker::{GroupShard, LogValidator, PartitionLog, Shard as _, TransactionShard};
use crate::codec::RecordBatch;
use crate::error_code::ErrorCode;
use crate::log::{LogConfig, TopicConfig};
use crate::metadata::{ClusterImage, ImageChanges, ImageDelta, MetadataImage as _};
use crate::producer::{ExpiryTime, ProducerConfig};
use crate::time::Timestamp;
use crate::topic::{
    TopicId, TopicIdPartition, TopicName, TopicPartition, is_internal, is_valid_name,
};

/// No config allows more, so an object that has more is damaged.
pub(super) const MAX_PARTITIONS: usize = 1_000_000;
const UNKNOWN_PARTITION: &str = "it has a partition that does not exist";

#[derive(Debug)]
pub(super) struct Partition {
    pub(super) log: PartitionLog,
    pub(super) index: BatchIndex,
}

#[derive(Debug)]
pub(super) struct Topic {
    pub(super) name: TopicName,
    /// The configs that are set for this topic.
    pub(super) configs: BTreeMap<String, String>,
    pub(super) validator: LogValidator,
    pub(super) log_config: LogConfig,
    pub(super) partitions: Vec<Partition>,
    /// The epoch in which it was created, or that of the checkpoint which it was loaded from.
    pub(super) epoch: i32,
}

impl Topic {
    pub(super) fn partition(&self, index: i32) -> Option<&Partition> {
        self.partitions.get(usize::try_from(index).ok()?)
    }
}

#[derive(Debug)]
pub(super) struct Topics(pub(super) BTreeMap<TopicId, Topic>);

impl Topics {
    pub(super) fn get(&mut self, topic: TopicId, index: i32) -> Result<&mut Partition, ErrorCode> {
        let partitions = self.0.get_mut(&topic).map(|it| &mut it.partitions);
        let partition =
            partitions.zip(usize::try_from(index).ok()).and_then(|(it, at)| it.get_mut(at));
        partition.ok_or(ErrorCode::UnknownTopicOrPartition)
    }
}

#[derive(Debug)]
pub(super) struct Logs {
    /// Its offset is the number of a write, so it rises across restarts: groups store it with the topics
    /// that their regular expressions have matched.
    pub(super) image: ClusterImage,
    pub(super) topics: Topics,
    pub(super) partition_count: usize,
    /// `Some` while a checkpoint is being encoded, which needs the topics that it began with.
    pub(super) deleted_topics: Option<BTreeMap<TopicId, Topic>>,
    /// Each coordinator has the only partition of its internal topic. No client fetches from these.
    pub(super) groups: PartitionLog,
    pub(super) transactions: PartitionLog,
    pub(super) objects: Objects,
    pub(super) cleaned: Cleaned,
    pub(super) deleted_batches: DeletedBatches,
    /// Empty until the first fence.
    pub(super) cluster_id: String,
    /// The epoch of the last fence.
    pub(super) epoch: i32,
    /// The numbers of all fences from the first one that is known, in order. A checkpoint with the format
    /// version 1 or 2 does not say which writes before it are fences.
    pub(super) fences: Vec<u64>,
    /// The time of the first fence with the format version 3. The batches before it have no write time.
    pub(super) upgrade_time: Option<Timestamp>,
    /// Whether topics are compacted. False in a store that an earlier format has begun, until its host
    /// allows it. It never becomes false again.
    pub(super) compacts: bool,
    /// All writes below it are stored and applied.
    pub(super) next_write: u64,
    pub(super) topic_defaults: BTreeMap<String, String>,
    producers: ProducerConfig,
}

impl Logs {
    pub(super) fn new(config: &BrokerConfig) -> Self {
        // With the records' own time, a producer of old records would expire while it still retries.
        let producers = config.producers.clone().with_expiry_time(ExpiryTime::Append);
        let coordinator_log = |topic| {
            PartitionLog::with_live_records(TopicPartition::new(topic, 0), producers.clone())
        };
        Self {
            image: ClusterImage::new(),
            topics: Topics(BTreeMap::new()),
            partition_count: 0,
            deleted_topics: None,
            groups: coordinator_log(GroupShard::TOPIC),
            transactions: coordinator_log(TransactionShard::TOPIC),
            objects: Objects::default(),
            cleaned: Cleaned::default(),
            deleted_batches: DeletedBatches::default(),
            cluster_id: String::new(),
            epoch: 0,
            fences: Vec::new(),
            upgrade_time: None,
            compacts: false,
            next_write: 1,
            topic_defaults: config.effective_topic_defaults(),
            producers,
        }
    }

    pub(super) fn key_of(&self, partition: &TopicPartition) -> Option<LogKey> {
        match (partition.topic.as_str(), partition.partition) {
            (GroupShard::TOPIC, 0) => Some(LogKey::Groups),
            (TransactionShard::TOPIC, 0) => Some(LogKey::Transactions),
            (name, index) => {
                let topic = self.image.topic_by_name(name)?;
                Some(LogKey::Partition(TopicIdPartition::new(topic.id(), index)))
            }
        }
    }

    pub(super) fn topic(&self, name: &str) -> Option<&Topic> {
        self.topics.0.get(&self.image.topic_by_name(name)?.id())
    }

    pub(super) fn partition(&self, topic: &str, index: i32) -> Option<&Partition> {
        self.topic(topic)?.partition(index)
    }

    pub(super) fn log(&mut self, key: LogKey) -> Option<&mut PartitionLog> {
        match key {
            LogKey::Groups => Some(&mut self.groups),
            LogKey::Transactions => Some(&mut self.transactions),
            LogKey::Partition(TopicIdPartition { topic_id, partition }) => {
                self.topics.get(topic_id, partition).ok().map(|it| &mut it.log)
            }
        }
    }

    /// The effective configs of a topic for which `configs` are set.
    pub(super) fn topic_config(&self, configs: &BTreeMap<String, String>) -> TopicConfig {
        TopicConfig::restore(as_pairs(configs), |it| self.topic_defaults.get(it.name).cloned())
    }

    /// Applies a change of the write `next_write`. New logs do not lead yet.
    pub(super) fn apply(&mut self, change: TopicChange) -> Result<ImageChanges, Damage> {
        let mut delta = ImageDelta::new(self.next_write.cast_signed());
        match change {
            TopicChange::Create { id, name, partitions, configs } => {
                let is_new = !self.topics.0.contains_key(&id);
                ensure(
                    is_new && is_valid_name(&name) && !is_internal(&name),
                    "a topic is invalid",
                )?;
                delta.create_topic(id, name.clone());
                let config = self.topic_config(&configs);
                let validator = validator_of(&config);
                let log_config = config.log_config();
                let epoch = self.epoch;
                let topic =
                    Topic { name, configs, validator, log_config, partitions: Vec::new(), epoch };
                self.topics.0.insert(id, topic);
                self.add_partitions(id, partitions, &mut delta)?;
            }
            TopicChange::AddPartitions { id, partitions } => {
                self.add_partitions(id, partitions, &mut delta)?;
            }
            TopicChange::Delete { id } => {
                delta.delete_topic(id);
                let mut topic = self.topics.0.remove(&id).ok_or(UNKNOWN_PARTITION)?;
                self.partition_count -= topic.partitions.len();
                self.cleaned.remove_topic(id, topic.partitions.len());
                for Partition { index, .. } in &mut topic.partitions {
                    index.remove_below(i64::MAX, |it| {
                        self.objects.remove_batch(&it, self.next_write);
                    });
                }
                self.deleted_topics.as_mut().map(|topics| topics.insert(id, topic));
            }
            TopicChange::StartOffset { partition, offset } => {
                let found = self.topics.get(partition.topic_id, partition.partition);
                let Partition { log, index } = found.or(Err(UNKNOWN_PARTITION))?;
                ensure(offset <= log.end_offset(), "a start offset is beyond its log")?;
                log.advance_start_offset(offset);
                index.remove_below(offset, |it| {
                    self.deleted_batches.add(&it);
                    self.objects.remove_batch(&it, self.next_write);
                });
                return Ok(ImageChanges::default());
            }
            TopicChange::Configs { id, configs } => {
                let config = self.topic_config(&configs);
                let topic = self.topics.0.get_mut(&id).ok_or(UNKNOWN_PARTITION)?;
                topic.validator = validator_of(&config);
                topic.log_config = config.log_config();
                topic.configs = configs;
                return Ok(ImageChanges::default());
            }
        }
        Ok(self.image.apply(&delta)?)
    }

    fn add_partitions(
        &mut self,
        id: TopicId,
        count: i32,
        delta: &mut ImageDelta,
    ) -> Result<(), Damage> {
        let topic = self.topics.0.get_mut(&id).ok_or(UNKNOWN_PARTITION)?;
        let before = topic.partitions.len();
        let added = usize::try_from(count).unwrap_or(0).saturating_sub(before);
        let room = MAX_PARTITIONS - self.partition_count;
        ensure((1..=room).contains(&added), "a partition count is out of range")?;
        self.partition_count += added;
        topic.partitions.reserve_exact(added);
        for index in (0..count).skip(before) {
            delta.add_partition(id, index, &[NODE_ID]);
            let partition = TopicPartition::new(topic.name.clone(), index);
            let log = PartitionLog::new(partition, self.producers.clone());
            topic.partitions.push(Partition { log, index: BatchIndex::default() });
        }
        Ok(())
    }

    /// Replaces an empty log with the one of a checkpoint.
    pub(super) fn restore_log(&mut self, key: LogKey, checkpoint: &[u8]) -> Result<(), Damage> {
        let config = self.producers.clone();
        let log = self.log(key).ok_or(UNKNOWN_PARTITION)?;
        *log = PartitionLog::from_checkpoint(log.partition().clone(), config, Some(checkpoint))?;
        Ok(())
    }

    pub(super) fn partition_by_id(&self, partition: TopicIdPartition) -> Option<&Partition> {
        self.topics.0.get(&partition.topic_id)?.partition(partition.partition)
    }

    /// Whether the records of a row, or its topic, are deleted, or compaction has replaced it.
    pub(super) fn is_removed(&self, &(partition, batch): &Row) -> bool {
        self.partition_by_id(partition).is_none_or(|it| batch.end_offset() <= it.log.start_offset())
            || self.cleaned.has_replaced(&(partition, batch))
    }

    /// Whether fetches read this batch from this write.
    pub(super) fn is_indexed(&self, &(partition, batch): &Row) -> bool {
        let found = self
            .partition_by_id(partition)
            .and_then(|it| it.index.rows_from(batch.base_offset).next());
        found.is_some_and(|it| (it.base_offset, it.write) == (batch.base_offset, batch.write))
    }

    /// The live rows of a write.
    pub(super) fn rows_of(&self, write: u64) -> impl Iterator<Item = Row> {
        let runs = self.objects.writes.get(write).into_iter().flat_map(LiveWrite::runs);
        runs.flat_map(move |(partition, offsets)| {
            let index = self.partition_by_id(*partition).map(|it| &it.index);
            let batches = index.into_iter().flat_map(|index| index.rows_from(offsets.start));
            let batches = batches.take_while(|batch| batch.base_offset < offsets.end);
            batches.filter(move |batch| batch.write == write).map(|batch| (*partition, batch))
        })
    }

    /// Lets fetches read the next batch of a partition, unless its records are deleted.
    pub(super) fn index(&mut self, row: Row) -> Result<(), Damage> {
        let (partition, batch) = row;
        let found = self.topics.get(partition.topic_id, partition.partition);
        let Partition { log, index } = found.or(Err(UNKNOWN_PARTITION))?;
        // The log of a checkpoint may have a start offset that a later write sets.
        if batch.end_offset() <= log.start_offset() {
            return Ok(());
        }
        let is_next = index.offsets().is_none_or(|offsets| offsets.end <= batch.base_offset);
        ensure(is_next && batch.offset_count > 0, "its batches do not follow those before them")?;
        index.push(batch);
        self.objects.add_batch(&row);
        Ok(())
    }

    /// Replays the batch that is at `bytes` in the write `next_write`.
    pub(super) fn replay_batch(
        &mut self,
        key: LogKey,
        batch: &RecordBatch<'_>,
        bytes: Range<usize>,
        write_time: i64,
        now: Timestamp,
    ) -> Result<(), Damage> {
        let log = self.log(key).ok_or(UNKNOWN_PARTITION)?;
        let header = batch.header();
        // A checkpoint has the batches that its logs got while it was being taken.
        if header.last_offset() < log.end_offset() {
            batch.check_checksum()?;
        } else {
            ensure(header.base_offset == log.end_offset(), "a batch before it is missing")?;
            log.replay(batch, now)?;
        }
        match key {
            LogKey::Partition(partition) => self
                .index((partition, StoredBatch::new(header, self.next_write, write_time, bytes))),
            LogKey::Groups | LogKey::Transactions => Ok(()),
        }
    }

    /// Replays the write `next_write`, whose body is at the end of `object_len` bytes.
    pub(super) fn replay_write(
        &mut self,
        header: WriteHeader,
        body: &[u8],
        object_len: usize,
        now: Timestamp,
    ) -> Result<(), Damage> {
        let is_current = header.epoch == self.epoch && self.epoch > 0;
        let (runs, changes) = match header.content {
            WriteContent::Fence { cluster_id, compacts, .. } => {
                ensure(header.epoch > self.epoch && body.is_empty(), "it is a stale fence")?;
                self.add_fence(header.epoch, cluster_id, header.time, compacts);
                return Ok(());
            }
            _ if !is_current => return Err("a fenced broker has written it".into()),
            WriteContent::Batches { runs, changes } => (runs, changes),
            // The header has all that the index needs, and each read checks its batches.
            WriteContent::Copy(copied) => {
                return self.apply_copy(copied, object_len - body.len()..object_len);
            }
        };
        for_each_batch(&runs, body, object_len, |log, batch, bytes| {
            ensure(
                batch.header().partition_leader_epoch == self.epoch,
                "a batch has the wrong epoch",
            )?;
            self.replay_batch(log, batch, bytes, header.time, now)
        })?;
        for change in changes {
            self.apply(change)?;
        }
        self.end_write(object_len);
        Ok(())
    }

    pub(super) fn end_write(&mut self, size: WriteSize) {
        self.objects.end_write(self.next_write, size);
        self.next_write += 1;
    }

    /// Applies a fence at `next_write`. It never becomes obsolete: with its name free, the fenced broker's
    /// write would succeed, and be acknowledged.
    pub(super) fn add_fence(&mut self, epoch: i32, cluster_id: String, time: i64, compacts: bool) {
        let next_write = self.next_write + u64::from(MAX_WRITES_IN_FLIGHT);
        if self.epoch > 0 {
            // These writes of the fenced broker may arrive at any time, and never count.
            for write in self.next_write + 1..next_write {
                self.objects.add_obsolete(Object(Kind::Write, write), write + 1);
            }
        }
        self.fences.push(self.next_write);
        self.next_write = next_write;
        self.epoch = epoch;
        self.cluster_id = cluster_id;
        self.compacts |= compacts;
        if time != NO_WRITE_TIME {
            self.upgrade_time.get_or_insert_with(|| Timestamp::from_millis(time));
        }
    }
}
