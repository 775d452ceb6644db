//! The memory of the parts of a consumer group.

use alloc::boxed::Box;

use super::assignment::{CurrentAssignment, OwnedPartition};
use super::group::{
    ClassicMetadata, ConsumerGroup, ConsumerMember, ConsumerRecord, MemberMetadata, RegexEntry,
    Resolution,
};
use crate::group::classic::{Protocol, protocols_bytes};
use crate::group::heap::{self, HeapSize};
use crate::group::runtime::Usage;
use crate::group::shared_list::SharedList;
use crate::topic::{TopicIdPartition, TopicName};

/// A partition: in a target, in a current assignment, and in the index of owners.
pub(in crate::group) const PARTITION_BYTES: usize = size_of::<TopicIdPartition>()
    + size_of::<OwnedPartition>()
    + heap::table_entry::<(TopicIdPartition, u32)>();

/// A topic of a group: in the group's index, and in `Subscriptions`.
pub(super) const fn topic_bytes(name: &str) -> usize {
    2 * heap::allocation(name.len())
        + heap::tree_entry::<(TopicName, u64)>()
        + heap::tree::<u32>(1)
        + heap::queue::<u32>(1)
}

/// A regular expression in the index of its group.
pub(super) const fn regex_bytes(regex: &str) -> usize {
    heap::allocation(regex.len()) + heap::tree_entry::<(Box<str>, RegexEntry)>()
}

fn names_bytes(topics: &[TopicName]) -> usize {
    let names = topics.iter().map(|topic| heap::allocation(topic.len()));
    heap::array::<TopicName>(topics.len()) + names.sum::<usize>()
}

impl HeapSize for Resolution {
    fn heap_size(&self) -> usize {
        names_bytes(&self.topics)
    }
}

impl HeapSize for ConsumerRecord {
    fn heap_size(&self) -> usize {
        let Self::Regex(regex, resolution) = self else { return 0 };
        heap::allocation(regex.len()) + resolution.as_ref().map_or(0, HeapSize::heap_size)
    }
}

impl HeapSize for SharedList<TopicIdPartition> {
    fn heap_size(&self) -> usize {
        heap::array::<TopicIdPartition>(self.len())
    }
}

impl HeapSize for CurrentAssignment {
    fn heap_size(&self) -> usize {
        heap::array::<OwnedPartition>(self.assigned.len())
            + heap::array::<OwnedPartition>(self.pending.len())
    }
}

impl HeapSize for MemberMetadata {
    /// O(topics and protocols). 0 for a member without metadata.
    fn heap_size(&self) -> usize {
        let string =
            |string: &Option<Box<str>>| heap::allocation(string.as_deref().map_or(0, str::len));
        // The group's index has a copy of these.
        let indexed = [&self.instance_id, &self.assignor].into_iter().flatten();
        let indexed = indexed
            .map(|it| 2 * heap::allocation(it.len()) + heap::tree_entry::<(Box<str>, u32)>());
        let classic = self.classic.as_ref().map_or(0, |classic| {
            heap::array::<ClassicMetadata>(1)
                + protocols_bytes(classic.protocols.iter().map(Protocol::lengths))
        });
        self.client_id.heap_size()
            + self.client_host.heap_size()
            + string(&self.rack_id)
            + string(&self.regex)
            + indexed.sum::<usize>()
            + names_bytes(&self.topics)
            + classic
    }
}

impl ConsumerGroup {
    /// What the group grows by if a member, new or not, gets this metadata.
    pub(super) fn metadata_growth(&self, member_id: &str, metadata: &MemberMetadata) -> Usage {
        let regex = metadata.regex().filter(|regex| self.regex_entry(regex).is_none());
        let bytes = metadata.heap_size()
            + self.new_topics_bytes(&metadata.topics)
            + regex.map_or(0, regex_bytes);
        match self.find(member_id).and_then(|member| self.member(member)) {
            Some(member) => Usage::bytes(bytes.saturating_sub(member.metadata().heap_size())),
            None => Usage::member(
                bytes + size_of::<ConsumerMember>() + ConsumerMember::bytes(member_id),
            ),
        }
    }

    /// What the group grows by if a regular expression gets this resolution.
    pub(super) fn resolution_growth(&self, regex: &str, resolution: &Resolution) -> Usage {
        let before = self.regex_entry(regex).and_then(|it| it.resolution.as_ref());
        let bytes = resolution.heap_size() + self.new_topics_bytes(&resolution.topics);
        Usage::bytes(bytes.saturating_sub(before.map_or(0, HeapSize::heap_size)))
    }

    fn new_topics_bytes(&self, topics: &[TopicName]) -> usize {
        topics.iter().filter(|it| !self.is_subscribed_to(it)).map(|it| topic_bytes(it)).sum()
    }
}
