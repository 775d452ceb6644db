//! Which process has which partitions, for interactive queries.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::group::StreamsGroupMut;
use super::response::EndpointPartitions;
use super::tasks::Task;
use crate::group::heap::{self, HeapSize};
use crate::group::shared_list::SharedList;
use crate::metadata::TopicView;
use crate::sort::sort;
use crate::topic::TopicName;

/// The endpoints of a group. Each member fetches them after each change, so the list is shared.
#[derive(Clone, Debug, Default)]
pub(super) struct Endpoints {
    /// Counts the changes that members are notified of.
    pub(super) epoch: i32,
    /// The list, unless it has changed since it was built, and its memory.
    list: Option<(SharedList<EndpointPartitions>, usize)>,
}

impl Endpoints {
    pub(super) fn invalidate(&mut self) {
        self.list = None;
    }

    /// Skips -1, which a client sends until it has a list.
    pub(super) fn bump_epoch(&mut self) {
        self.epoch = self.epoch.checked_add(1).unwrap_or_default();
    }
}

impl HeapSize for Endpoints {
    fn heap_size(&self) -> usize {
        self.list.as_ref().map_or(0, |&(_, bytes)| bytes)
    }
}

impl StreamsGroupMut<'_> {
    /// An entry for each member with an endpoint. O(1), and O(members and their partitions) after a
    /// change.
    pub(super) fn endpoints(&mut self) -> SharedList<EndpointPartitions> {
        if let Some((list, _)) = &self.group.own.soft.endpoints.list {
            return list.clone();
        }
        let entries = self.group.members().filter_map(|(_, member)| {
            let tasks = &member.assignment().assigned.tasks;
            Some(EndpointPartitions {
                endpoint: member.metadata().user_endpoint.clone()?,
                active: self.input_partitions(&[&tasks.active]),
                standby: self.input_partitions(&[&tasks.standby, &tasks.warmup]),
            })
        });
        let list: SharedList<_> = entries.collect();
        let topics = list.iter().flat_map(|entry| entry.active.iter().chain(&entry.standby));
        let topics = topics.map(|(_, partitions)| {
            heap::array::<(TopicName, Vec<i32>)>(4) + heap::array::<i32>(partitions.capacity())
        });
        let bytes = heap::array::<EndpointPartitions>(list.len()) + topics.sum::<usize>();
        self.group.own.soft.endpoints.list = Some((list.clone(), bytes));
        list
    }

    /// The partitions that tasks read, by topic.
    ///
    /// Deviation: topics that do not exist are left out. Kafka responds with
    /// `UNKNOWN_SERVER_ERROR`, which ends the client before it learns what is missing.
    fn input_partitions(&self, lists: &[&[Task]]) -> Vec<(TopicName, Vec<i32>)> {
        let mut topics = BTreeMap::<&TopicName, Vec<i32>>::new();
        for (subtopology, tasks) in lists.iter().flat_map(|tasks| Task::by_subtopology(tasks)) {
            for topic in self.group.own.topology.iter().flat_map(|it| it.inputs(subtopology)) {
                let count = self.image.topic_by_name(topic).map_or(0, TopicView::partition_count);
                let partitions =
                    tasks.iter().map(|task| task.partition).take_while(|&it| it < count);
                topics.entry(topic).or_default().extend(partitions);
            }
        }
        let topics = topics.into_iter().filter(|(_, partitions)| !partitions.is_empty());
        let topics = topics.map(|(topic, mut partitions)| {
            sort(&mut partitions);
            partitions.dedup();
            (topic.clone(), partitions)
        });
        topics.collect()
    }
}
