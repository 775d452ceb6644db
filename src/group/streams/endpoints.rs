//! The endpoints for interactive queries, and which members need their list.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::group::StreamsGroupMut;
use super::request::{EndpointPartitions, StreamsHeartbeat};
use super::tasks::Task;
use crate::group::heap::{self, HeapSize};
use crate::group::runtime::MemberKey;
use crate::group::shared_list::SharedList;
use crate::metadata::TopicView;
use crate::sort::{sort, sort_by};
use crate::topic::TopicName;

/// The endpoints of a group. Every member receives the list after a change, so it is shared.
#[derive(Clone, Debug, Default)]
pub(super) struct Endpoints {
    /// The endpoint information epoch. It starts again at 0 after a load.
    pub(super) epoch: i32,
    /// Counts the changes of `epoch` and of `list`.
    version: u64,
    /// This coordinator has created the group, so no member has a list from another coordinator.
    pub(super) is_created_here: bool,
    list: SharedList<EndpointPartitions>,
    list_bytes: usize,
    /// Whether `list` was built after the last change of a member or a topic.
    is_current: bool,
}

impl Endpoints {
    pub(super) const fn invalidate(&mut self) {
        self.is_current = false;
    }

    /// Increments the epoch. It wraps to 0, and so skips -1, which a client sends until it has a
    /// list.
    pub(super) fn bump_epoch(&mut self) {
        self.epoch = self.epoch.checked_add(1).unwrap_or_default();
        self.version += 1;
    }
}

impl HeapSize for Endpoints {
    fn heap_size(&self) -> usize {
        self.list_bytes
    }
}

impl StreamsGroupMut<'_> {
    /// Returns the endpoint list for a member's response, or `None` if the member has it. O(1), and
    /// O(members and their partitions) after a change.
    ///
    /// Deviation: a member that sends the group's endpoint epoch has the current list only if it
    /// was sent that list with that epoch. Otherwise the epoch is bumped, so that the member's next
    /// request shows whether the list has arrived. Kafka compares only the epochs, so a member
    /// keeps a stale list after a failover, and after another member has left.
    pub(super) fn endpoints_for(
        &mut self,
        key: MemberKey,
        request: &StreamsHeartbeat<'_>,
    ) -> Option<SharedList<EndpointPartitions>> {
        if !self.group.typed.transient.endpoints.is_current {
            self.rebuild_endpoints();
        }
        let sent = self.group.member(key)?.transient.endpoints_version;
        let endpoints = &mut self.group.typed.transient.endpoints;
        if request.endpoint_epoch == endpoints.epoch {
            let was_always_empty = endpoints.is_created_here && endpoints.version == 0;
            // A join may be the retry of the join that created the group, and got epoch 0.
            if was_always_empty || sent == Some(endpoints.version) && !request.is_join() {
                return None;
            }
            endpoints.bump_epoch();
        }
        let (version, list) = (endpoints.version, endpoints.list.clone());
        self.group.existing_member_mut(key)?.transient.endpoints_version = Some(version);
        Some(list)
    }

    /// Builds the list, with an entry for each member that has an endpoint. It is sorted by its
    /// contents, so that it stays the same when a static member gets another member id.
    fn rebuild_endpoints(&mut self) {
        let entries = self.group.members().filter_map(|(_, member)| {
            let tasks = &member.assignment().assigned.tasks;
            Some(EndpointPartitions {
                endpoint: member.metadata().user_endpoint.clone()?,
                active: self.input_partitions(&[&tasks.active]),
                standby: self.input_partitions(&[&tasks.standby, &tasks.warmup]),
            })
        });
        let mut list: Vec<_> = entries.collect();
        sort_by(&mut list, |one, other| {
            (&one.endpoint, &one.active, &one.standby).cmp(&(
                &other.endpoint,
                &other.active,
                &other.standby,
            ))
        });
        let list = SharedList::from(list);
        let endpoints = &mut self.group.typed.transient.endpoints;
        endpoints.is_current = true;
        if list == endpoints.list {
            return;
        }
        let topics = list.iter().flat_map(|entry| entry.active.iter().chain(&entry.standby));
        let topics = topics.map(|(_, partitions)| {
            heap::array::<(TopicName, Vec<i32>)>(4) + heap::array::<i32>(partitions.capacity())
        });
        endpoints.list_bytes =
            heap::array::<EndpointPartitions>(list.len()) + topics.sum::<usize>();
        endpoints.list = list;
        endpoints.version += 1;
        self.recount();
    }

    /// The partitions that tasks read, by topic.
    ///
    /// Deviation: topics that do not exist are omitted. Kafka responds with `UNKNOWN_SERVER_ERROR`,
    /// which stops the client before it learns which topics are missing.
    fn input_partitions(&self, lists: &[&[Task]]) -> Vec<(TopicName, Vec<i32>)> {
        let mut topics = BTreeMap::<&TopicName, Vec<i32>>::new();
        for (subtopology, tasks) in lists.iter().flat_map(|tasks| Task::by_subtopology(tasks)) {
            for topic in self.group.typed.topology.iter().flat_map(|it| it.inputs(subtopology)) {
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
