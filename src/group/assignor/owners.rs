//! The owner of each partition while an assignment is made.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use super::buckets::Buckets;
use super::{GroupAssignment, TopicSpec};

/// No member.
pub(super) const NO_OWNER: u32 = u32::MAX;

/// The owner of each partition of the topics that members subscribe to, by the member's index.
pub(super) struct Owners {
    /// Where the partitions of each topic are in `owners`.
    topics: Vec<Range<usize>>,
    owners: Vec<u32>,
}

impl Owners {
    /// All partitions are free. `subscribers` has a count for each topic; a topic without
    /// subscribers has no partitions here.
    pub(super) fn new(topics: &[TopicSpec], subscribers: &[u32]) -> Self {
        let mut end = 0;
        let topics = topics.iter().zip(subscribers).map(|(topic, &subscribers)| {
            let start = end;
            if subscribers > 0 {
                end += topic.partitions.unwrap_or_default() as usize;
            }
            start..end
        });
        Self { topics: topics.collect(), owners: vec![NO_OWNER; end] }
    }

    /// How many partitions there are.
    pub(super) fn len(&self) -> usize {
        self.owners.len()
    }

    /// The owners of each topic's partitions, by partition.
    pub(super) fn by_topic(&mut self) -> impl Iterator<Item = &mut [u32]> {
        let mut rest = self.owners.as_mut_slice();
        self.topics.iter().map(move |range| rest.split_off_mut(..range.len()).unwrap_or_default())
    }

    /// The owners of all partitions, by topic and partition.
    pub(super) fn all(&mut self) -> &mut [u32] {
        &mut self.owners
    }

    /// Where a topic starts in [`Self::all`], and the owners of its partitions.
    pub(super) fn of_topic(&mut self, topic: u32) -> Option<(usize, &mut [u32])> {
        let range = self.topics.get(topic as usize)?.clone();
        Some((range.start, self.owners.get_mut(range)?))
    }

    /// Sorts the partitions by member. `sizes` has the count of each member.
    pub(super) fn into_assignment(self, sizes: Vec<usize>) -> GroupAssignment {
        let mut parts = Buckets::new(sizes);
        for (topic, range) in (0..).zip(self.topics) {
            for (partition, &owner) in (0..).zip(self.owners.get(range).unwrap_or_default()) {
                parts.push(owner as usize, (topic, partition));
            }
        }
        GroupAssignment(parts)
    }
}

/// Gives a member a partition of the topic with these `owners`. Returns the partition, or `None` if
/// it is taken or does not exist.
pub(super) fn claim(owners: &mut [u32], partition: i32, member: u32) -> Option<usize> {
    // A negative number becomes too large for any topic.
    let partition = partition.cast_unsigned() as usize;
    *owners.get_mut(partition).filter(|owner| **owner == NO_OWNER)? = member;
    Some(partition)
}
