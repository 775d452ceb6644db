//! The topics, their logs, and where each batch is stored.

use crate::format::{self, Checkpoint, Entry, LogCheckpoint, Topic};
use bytes::Bytes;
use kafka_coordination::broker::{
    GroupShard, LogError, PartitionLog, PendingCheckpoint, Shard, TransactionShard,
};
use kafka_coordination::metadata::{ClusterImage, ImageChanges, ImageDelta, MetadataImage};
use kafka_coordination::producer::{ProducerConfig, RecordBatch};
use kafka_coordination::wire::dispatch::{AvailableBytes, BatchRead};
use kafka_coordination::{ErrorCode, Timestamp, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(crate) const NODE_ID: i32 = 1;
/// Of all topics together.
pub(crate) const MAX_PARTITIONS: i32 = 100_000;
/// The most entries from which one fetch reads one partition.
const MAX_ENTRIES_OF_READ: usize = 16;
const UNKNOWN_LOG: &str = "it has a partition that does not exist";

type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

/// Bytes in an entry of the journal.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Location {
    pub(crate) entry: u64,
    pub(crate) position: usize,
    pub(crate) len: usize,
    /// Of the first batch there. No checksum of a batch covers it.
    pub(crate) base_offset: i64,
}

pub(crate) struct Log {
    pub(crate) state: PartitionLog,
    /// The stored batches by their last offset. A coordinator's are never fetched, and not listed.
    index: BTreeMap<i64, Location>,
}

impl Log {
    fn new(partition: TopicPartition, hash_seed: u64, checkpoint: Option<&[u8]>) -> Result<Self> {
        let config = ProducerConfig::default().with_hash_seed(hash_seed);
        let state = PartitionLog::from_checkpoint(partition, config, checkpoint)?;
        Ok(Self { state, index: BTreeMap::new() })
    }

    pub(crate) fn available(&self, read: &BatchRead) -> AvailableBytes {
        let mut sizes = self.index.range(read.offsets.clone()).map(|(_, batch)| batch.len);
        let first_batch = sizes.next().unwrap_or(0);
        let add = |total: usize, len| (total <= read.max_bytes).then(|| total.saturating_add(len));
        AvailableBytes {
            first_batch,
            total: sizes.try_fold(first_batch, add).unwrap_or(usize::MAX),
        }
    }

    /// The bytes to get for a read. The batches that one entry has of a log are adjacent.
    pub(crate) fn locate(&self, read: &BatchRead) -> Vec<Location> {
        let (mut locations, mut total) = (Vec::<Location>::new(), 0_usize);
        for (_, &batch) in self.index.range(read.offsets.clone()) {
            total = total.saturating_add(batch.len);
            if total > read.max_bytes && !(read.min_one_batch && locations.is_empty()) {
                break;
            } else if let Some(last) = locations.last_mut().filter(|it| it.entry == batch.entry) {
                last.len = last.len.saturating_add(batch.len);
            } else if locations.len() < MAX_ENTRIES_OF_READ {
                locations.push(batch);
            } else {
                break;
            }
        }
        locations
    }
}

/// What the entries below `next_entry` have created.
pub(crate) struct Logs {
    pub(crate) image: ClusterImage,
    pub(crate) partitions: BTreeMap<TopicPartition, Log>,
    topics: Vec<Topic>,
    pub(crate) next_entry: u64,
    /// The epoch of the last entry.
    pub(crate) epoch: i32,
    /// Of the logs' producer tables, whose keys the clients choose.
    hash_seed: u64,
}

/// A checkpoint of all logs, whose batches may still be queued.
pub(crate) struct NextCheckpoint {
    pub(crate) number: u64,
    pub(crate) header: Checkpoint,
    /// The offsets that it has for the coordinators' logs.
    coordinator_offsets: Vec<(TopicPartition, i64)>,
    /// For the first logs of `header`, whose state is still missing.
    pending: Vec<(TopicPartition, PendingCheckpoint)>,
}

impl Logs {
    /// Starts at the checkpoint that precedes `next_entry`, or at an empty one.
    pub(crate) fn restore(checkpoint: Checkpoint, next_entry: u64, hash_seed: u64) -> Result<Self> {
        let (image, partitions, epoch) = (ClusterImage::new(), BTreeMap::new(), checkpoint.epoch);
        let mut restored =
            Self { image, partitions, topics: Vec::new(), next_entry, epoch, hash_seed };
        for topic in [GroupShard::TOPIC, TransactionShard::TOPIC] {
            let partition = TopicPartition::new(topic, 0);
            restored.partitions.insert(partition.clone(), Log::new(partition, hash_seed, None)?);
        }
        restored.create(&checkpoint.topics)?;
        for LogCheckpoint { topic, partition, state, index } in checkpoint.logs {
            let partition = TopicPartition::new(topic.as_str(), partition);
            let log = restored.get_mut(&partition).or(Err(UNKNOWN_LOG))?;
            *log = Log::new(partition, hash_seed, Some(&state))?;
            log.index = index.into_iter().collect();
        }
        Ok(restored)
    }

    pub(crate) fn get_mut(&mut self, partition: &TopicPartition) -> Result<&mut Log, ErrorCode> {
        self.partitions.get_mut(partition).ok_or(ErrorCode::UnknownTopicOrPartition)
    }

    fn create(&mut self, topics: &[Topic]) -> Result<ImageChanges> {
        let mut delta = ImageDelta::new(self.image.offset() + 1);
        for Topic { name, id, partitions } in topics {
            let id = TopicId::from_u128(*id);
            delta.create_topic(id, name.as_str());
            for index in 0..*partitions {
                if self.partitions.len() >= 2 + MAX_PARTITIONS.unsigned_abs() as usize {
                    return Err("there are too many partitions".into());
                }
                delta.add_partition(id, index, &[NODE_ID]);
                let partition = TopicPartition::new(name.as_str(), index);
                self.partitions
                    .insert(partition.clone(), Log::new(partition, self.hash_seed, None)?);
            }
        }
        self.topics.extend_from_slice(topics);
        Ok(self.image.apply(&delta)?)
    }

    /// Adds the next stored entry: creates its topics, and indexes its batches. Replays those that
    /// their log lacks. It has them if this broker has appended them, or if a checkpoint began
    /// while they were queued.
    pub(crate) fn add_entry(
        &mut self,
        object: &[u8],
        now: Timestamp,
    ) -> Result<Option<ImageChanges>> {
        let (entry, mut rest) = format::decode::<Entry>(object)?;
        let topics = Some(&entry.new_topics).filter(|it| !it.is_empty());
        let changes = topics.map(|it| self.create(it)).transpose()?;
        for (topic, partition) in &entry.batches {
            let (batch, after) = RecordBatch::read_first(rest)?;
            let (position, len) = (object.len() - rest.len(), batch.bytes().len());
            let base_offset = batch.header().base_offset;
            let location = Location { entry: self.next_entry, position, len, base_offset };
            let is_fetched = self.image.topic_by_name(topic).is_some();
            let partition = TopicPartition::new(topic.as_str(), *partition);
            let log = self.get_mut(&partition).or(Err(UNKNOWN_LOG))?;
            if batch.header().last_offset() >= log.state.end_offset() {
                log.state.replay(&batch, now)?;
            }
            log.index.extend(is_fetched.then_some((batch.header().last_offset(), location)));
            rest = after;
        }
        (self.epoch, self.next_entry) = (entry.epoch, self.next_entry + 1);
        Ok(changes)
    }

    pub(crate) fn begin_checkpoint(&self) -> Result<NextCheckpoint, LogError> {
        let (mut logs, mut pending) = (Vec::new(), Vec::new());
        for (partition, log) in &self.partitions {
            pending.push((partition.clone(), log.state.begin_checkpoint()?));
            logs.push(LogCheckpoint {
                topic: partition.topic.to_string(),
                partition: partition.partition,
                state: Bytes::new(),
                index: log.index.iter().map(|(offset, batch)| (*offset, *batch)).collect(),
            });
        }
        let of_coordinators =
            pending.iter().filter(|it| self.image.topic_by_name(&it.0.topic).is_none());
        let coordinator_offsets = of_coordinators.map(|it| (it.0.clone(), it.1.offset())).collect();
        let header = Checkpoint { epoch: self.epoch, topics: self.topics.clone(), logs };
        Ok(NextCheckpoint { number: self.next_entry, header, coordinator_offsets, pending })
    }

    /// Lets the coordinators' logs forget the aborted transactions below a stored checkpoint.
    pub(crate) fn checkpoint_stored(&mut self, stored: &NextCheckpoint) {
        for (partition, offset) in &stored.coordinator_offsets {
            if let Ok(log) = self.get_mut(partition) {
                log.state.advance_start_offset(*offset);
            }
        }
    }

    /// Has a result once the checkpoint is complete, and may be stored.
    pub(crate) fn poll_checkpoint(
        &self,
        next: &mut NextCheckpoint,
    ) -> Option<Result<(), ErrorCode>> {
        while let Some((partition, pending)) = next.pending.last() {
            match pending.poll(&self.partitions.get(partition)?.state)? {
                Ok(state) => next.header.logs.get_mut(next.pending.len() - 1)?.state = state,
                Err(code) => return Some(Err(code)),
            }
            next.pending.pop();
        }
        Some(Ok(()))
    }
}
