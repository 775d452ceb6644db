//! Creates, expands and deletes the topics of the simulated cluster.

use super::{CallKind, GROUPS, Simulation};
use crate::streams_model::client::{SMALL_TOPIC, SOURCE_TOPIC, internal_topics};
use kafka_coordination::group::streams::Task;
use kafka_coordination::metadata::{ImageDelta, MetadataImage, TopicView};
use kafka_coordination::{TopicId, TopicName};

impl Simulation {
    pub(super) fn partitions(&self, topic: &str) -> Option<i32> {
        self.image.topic_by_name(topic).map(TopicView::partition_count)
    }

    /// Returns the task count per subtopology, if all the group's topics exist with equal partition
    /// counts.
    pub(super) fn task_count_if_ready(&self, group_id: &str) -> Option<i32> {
        let counts = internal_topics(group_id).map(|topic| self.partitions(&topic));
        self.partitions(SOURCE_TOPIC).filter(|&tasks| counts == [Some(tasks); 2])
    }

    /// The partitions that these tasks read, sorted by topic.
    pub(super) fn inputs(&self, group_id: &str, tasks: &[Task]) -> Vec<(TopicName, Vec<i32>)> {
        let [repartition, _] = internal_topics(group_id);
        let mut inputs = Vec::new();
        for (id, topic) in [("0", SOURCE_TOPIC), ("0", SMALL_TOPIC), ("1", &repartition)] {
            let read = tasks.iter().filter(|it| &*it.subtopology == id).map(|it| it.partition);
            let read: Vec<_> = read.filter(|&it| Some(it) < self.partitions(topic)).collect();
            inputs.extend((!read.is_empty()).then(|| (TopicName::from(topic), read)));
        }
        inputs.sort();
        inputs
    }

    fn change_image(&mut self, change: impl FnOnce(&mut ImageDelta)) {
        let mut delta = ImageDelta::new(self.image.offset() + 1);
        change(&mut delta);
        let changes = self.image.apply(&delta).unwrap();
        self.call(CallKind::Other, |it, env| it.image_changed(&changes, env));
    }

    /// Creates both source topics, unless they exist.
    pub(super) fn create_sources(&mut self, partitions: i32) {
        if self.partitions(SOURCE_TOPIC).is_none() {
            self.delete_topic(SMALL_TOPIC);
            self.create_topic(SMALL_TOPIC, 1);
            self.create_topic(SOURCE_TOPIC, partitions);
        }
    }

    /// Creates a topic, unless it exists.
    fn create_topic(&mut self, name: &str, partitions: i32) {
        let id = TopicId::from_u128((self.image.offset() + 1_000).unsigned_abs().into());
        if self.partitions(name).is_none() {
            self.change_image(|delta| {
                delta.create_topic(id, name);
                (0..partitions).for_each(|partition| _ = delta.add_partition(id, partition, &[1]));
            });
        }
    }

    fn delete_topic(&mut self, name: &str) {
        if let Some(id) = self.image.topic_by_name(name).map(TopicView::id) {
            self.change_image(|delta| _ = delta.delete_topic(id));
        }
    }

    pub(super) fn create_internal_topics(&mut self) {
        for (name, partitions) in std::mem::take(&mut self.topics_to_create) {
            self.create_topic(&name, partitions);
        }
    }

    pub(super) fn change_topic(&mut self, selector: u8) {
        let mut all = vec![SOURCE_TOPIC.to_owned()];
        all.extend(GROUPS.into_iter().flat_map(internal_topics));
        let topic_name = all[usize::from(selector / 4) % all.len()].clone();
        match selector % 4 {
            0 => self.delete_topic(&topic_name),
            1 if self.partitions(SMALL_TOPIC) < self.partitions(SOURCE_TOPIC) => {
                self.add_partition(SMALL_TOPIC);
            }
            1 => self.create_sources(i32::from(selector / 4 % 4) + 1),
            2 => self.add_partition(&topic_name),
            _ => all.iter().for_each(|name| self.add_partition(name)),
        }
    }

    fn add_partition(&mut self, name: &str) {
        if let Some(topic) = self.image.topic_by_name(name) {
            let (id, partition) = (topic.id(), topic.partition_count());
            self.change_image(|delta| _ = delta.add_partition(id, partition, &[1]));
        }
    }

    /// Creates the source topic, and deletes internal topics whose partition count differs from it.
    pub(super) fn repair_topics(&mut self) {
        self.topics_to_create.clear();
        self.create_sources(2);
        for topic in GROUPS.into_iter().flat_map(internal_topics) {
            if self.partitions(&topic) != self.partitions(SOURCE_TOPIC) {
                self.delete_topic(&topic);
            }
        }
    }
}
