//! What the operator publishes to all brokers: the topics, and the owner of each partition.

use super::world::SHARDS;
use kafka_coordination::broker::{GroupShard, Shard, TransactionShard};
use kafka_coordination::metadata::ImageDelta;
use kafka_coordination::{TopicId, TopicPartition};
use std::collections::BTreeMap;

#[derive(Clone, Copy, PartialEq)]
pub(super) struct Owner {
    pub(super) broker: i32,
    /// It rises with each move of this partition.
    pub(super) version: u32,
    /// It tells a topic from an earlier one with the same name.
    pub(super) topic_id: TopicId,
}

#[derive(Clone, Default)]
pub(super) struct Assignment {
    /// Each creation and deletion of a topic, oldest first.
    pub(super) topics: Vec<ImageDelta>,
    /// A partition of `__consumer_offsets` also stands for that of `__transaction_state`.
    pub(super) owners: BTreeMap<TopicPartition, Owner>,
}

impl Assignment {
    /// Returns `None` if there is no such partition.
    pub(super) fn leader(&self, partition: &TopicPartition) -> Option<i32> {
        self.owners.get(&key(partition)).map(|owner| owner.broker)
    }

    /// Broker `n` gets partition `n`.
    pub(super) fn create_topic(&mut self, topic_id: TopicId, name: &str) {
        let mut delta = self.next_delta();
        delta.create_topic(topic_id, name);
        for index in 0..SHARDS.cast_signed() {
            delta.add_partition(topic_id, index, &[index]);
            let owner = Owner { broker: index, version: 0, topic_id };
            self.owners.insert(key(&TopicPartition::new(name, index)), owner);
        }
        self.topics.push(delta);
    }

    pub(super) fn delete_topic(&mut self, name: &str) {
        let mut delta = self.next_delta();
        delta.delete_topic(self.owners[&TopicPartition::new(name, 0)].topic_id);
        self.topics.push(delta);
        self.owners.retain(|partition, _| partition.topic.as_str() != name);
    }

    /// If `broker` is the owner already, the partition has moved away and back.
    pub(super) fn assign(&mut self, partition: &TopicPartition, broker: i32) {
        let owner = self.owners.get_mut(&key(partition)).unwrap();
        owner.broker = broker;
        owner.version += 1;
    }

    fn next_delta(&self) -> ImageDelta {
        ImageDelta::new(self.topics.len() as i64 + 1)
    }
}

fn key(partition: &TopicPartition) -> TopicPartition {
    match partition.topic.as_str() {
        TransactionShard::TOPIC => TopicPartition::new(GroupShard::TOPIC, partition.partition),
        _ => partition.clone(),
    }
}
