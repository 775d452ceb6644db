//! The topics of the cluster, their leaders, and the logs of this broker.

use crate::Result;
use crate::disk::Disk;
use crate::file::DurableFile;
use crate::log::Log;
use kafka_coordination::broker::{GroupShard, Shard, TransactionShard};
use kafka_coordination::metadata::{
    ClusterImage, ImageChanges, ImageDelta, MetadataImage, TopicView,
};
use kafka_coordination::producer::RecordBatch;
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::{Timestamp, TopicId, TopicName, TopicPartition, partition_of};
use std::collections::HashMap;

/// Of all topics together.
pub(crate) const MAX_PARTITIONS: i32 = 10_000;
/// Each has a partition for each broker, whose number is the broker's id.
pub(crate) const INTERNAL_TOPICS: [&str; 2] = [GroupShard::TOPIC, TransactionShard::TOPIC];
/// It has a line for each topic.
const FILE: &str = "topics";

/// This broker's place in the cluster.
#[derive(Clone, Copy)]
pub(crate) struct Node {
    pub(crate) id: i32,
    /// The number of brokers, whose ids start at 0.
    pub(crate) count: i32,
}

impl Node {
    pub(crate) fn new(id: i32, count: usize) -> Result<Self> {
        // A producer id has seven bits for the broker.
        let count = i8::try_from(count).or(Err("there are more than 127 ports"))?.into();
        Ok((0..count).contains(&id).then_some(Self { id, count }).ok_or("the id has no port")?)
    }

    /// The controller creates the topics, and sends them to the other brokers.
    pub(crate) const fn is_controller(self) -> bool {
        self.id == 0
    }

    pub(crate) fn peers(self) -> impl Iterator<Item = i32> {
        (0..self.count).filter(move |&id| id != self.id)
    }

    /// The leader of a topic's partition 0 depends on its name, and the other partitions take turns.
    pub(crate) fn leader(self, topic: &str, partition: i32) -> i32 {
        let first = partition_of(topic, self.count.cast_unsigned()).cast_signed();
        let first = if INTERNAL_TOPICS.contains(&topic) { 0 } else { first };
        (first + partition) % self.count
    }
}

pub(crate) struct Topics<D> {
    pub(crate) image: ClusterImage,
    /// The partitions that this broker leads.
    pub(crate) logs: HashMap<TopicPartition, Log<D>>,
    node: Node,
    disk: D,
    file: DurableFile<D>,
}

impl<D: Disk> Topics<D> {
    pub(crate) fn format(disk: &D, node: Node, now: Timestamp) -> Result {
        DurableFile::create(disk, FILE, b"")?;
        let mut topics = Self::open(disk, node, now)?;
        // Another broker's markers and verifications fail for a partition that the image lacks.
        for (name, id) in INTERNAL_TOPICS.into_iter().zip([2, 3].map(TopicId::from_u128)) {
            topics.create(name, id, node.count, now)?;
        }
        Ok(())
    }

    pub(crate) fn open(disk: &D, node: Node, now: Timestamp) -> Result<Self> {
        let (file, lines) = DurableFile::open(disk, FILE)?;
        let (image, logs) = (ClusterImage::new(), HashMap::new());
        let mut topics = Self { image, logs, node, disk: disk.clone(), file };
        for line in str::from_utf8(&lines)?.lines() {
            let (name, id, partitions) = parse_line(line)?;
            topics.add(name, id, partitions, now, DurableFile::open)?;
        }
        Ok(topics)
    }

    /// Loads a new shard, which was created with this `epoch`, from this broker's log for it.
    pub(crate) fn load<S: Shard>(&mut self, mut shard: S, epoch: i32) -> Result<S> {
        let log = self.logs.get_mut(&TopicPartition::new(S::TOPIC, self.node.id));
        let log = log.ok_or("an internal topic is missing")?;
        log.state.set_leader_epoch(Some(epoch));
        for bytes in log.batches.values() {
            // A shard compresses none of its batches.
            shard.replay(&RecordBatch::read(bytes)?, &mut |_, _| None)?;
        }
        shard.end_replay(log.state.end_offset());
        Ok(shard)
    }

    pub(crate) fn has_room(&self, partitions: i32) -> bool {
        let existing: i32 = self.image.topics().map(TopicView::partition_count).sum();
        partitions <= MAX_PARTITIONS - existing
    }

    /// The name must be valid, and the name and the id new. After an error the broker must stop.
    pub(crate) fn create(
        &mut self,
        name: &str,
        id: TopicId,
        partitions: i32,
        now: Timestamp,
    ) -> Result<ImageChanges> {
        let empty =
            |disk: &D, file: &str| Ok((DurableFile::create(disk, file, b"")?, Bytes::new()));
        let changes = self.add(name, id, partitions, now, empty)?;
        // The line comes last, so a topic whose log is missing at a start has lost it.
        self.file.append(line(name, id, partitions).as_bytes());
        Ok(changes)
    }

    fn add(
        &mut self,
        name: &str,
        id: TopicId,
        partitions: i32,
        now: Timestamp,
        open: impl Fn(&D, &str) -> Result<(DurableFile<D>, Bytes)>,
    ) -> Result<ImageChanges> {
        // The image's offset must not fall at a restart, so it counts the topics.
        let mut delta = ImageDelta::new(self.image.offset() + 1);
        delta.create_topic(id, name);
        for index in 0..partitions {
            delta.add_partition(id, index, &[self.node.leader(name, index)]);
        }
        let changes = self.image.apply(&delta)?;
        for index in (0..partitions).filter(|&it| self.node.leader(name, it) == self.node.id) {
            // A topic's name can be too long for a file, or differ from another only in case.
            let (file, content) = open(&self.disk, &format!("{:032x}-{index}", id.as_u128()))?;
            let partition = TopicPartition::new(name, index);
            self.logs.insert(partition.clone(), Log::recover(partition, file, &content, now)?);
        }
        Ok(changes)
    }
}

pub(crate) fn line(name: &str, id: TopicId, partitions: i32) -> String {
    format!("{name} {id} {partitions}\n")
}

pub(crate) fn parse_line(line: &str) -> Result<(&str, TopicId, i32)> {
    let [name, id, partitions] = line.split(' ').collect::<Vec<_>>()[..] else {
        return Err("a topic needs a name, an id and a partition count".into());
    };
    TopicName::validate(name)?;
    match (id.parse::<TopicId>()?, partitions.parse()?) {
        (id, partitions @ 1..) if !id.is_zero() => Ok((name, id, partitions)),
        _ => Err(format!("the topic {name} has no id, or no partitions").into()),
    }
}
