//! The owner of each partition and the subscribers of each topic, while an assignor runs.
//!
//! A large group has many more subscriptions than partitions. They are read once, into a bitset for
//! each topic. A bitset omits its zero words, so that memory is bounded by subscriptions and not by
//! members times topics.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;
use core::{iter, mem};

use super::buckets::Buckets;
use super::{AssignorError, GroupAssignment, GroupSpec, MemberSpec, TopicSpec};
use crate::topic::TopicId;

pub(super) const NO_OWNER: u32 = u32::MAX;

/// The owner of each partition of the topics that members subscribe to, by the member's index.
pub(super) struct Owners {
    /// Where the partitions of each topic are in `owners`.
    topics: Vec<Range<usize>>,
    pub(super) owners: Vec<u32>,
}

impl Owners {
    /// Starts with all partitions unassigned. `subscribers` has a count for each topic; a topic
    /// without subscribers has no partitions here.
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

    /// Returns the partition count over all topics.
    pub(super) fn len(&self) -> usize {
        self.owners.len()
    }

    /// The owners of each topic's partitions, by partition.
    pub(super) fn by_topic(&mut self) -> impl Iterator<Item = &mut [u32]> {
        let mut rest = self.owners.as_mut_slice();
        self.topics.iter().map(move |range| rest.split_off_mut(..range.len()).unwrap_or_default())
    }

    /// Where a topic starts in `owners`, and the owners of its partitions.
    pub(super) fn of_topic(&mut self, topic: u32) -> Option<(usize, &mut [u32])> {
        let range = self.topics.get(topic as usize)?.clone();
        Some((range.start, self.owners.get_mut(range)?))
    }

    /// Groups the partitions by member. `sizes` has each member's partition count.
    pub(super) fn into_assignment(self, sizes: Vec<usize>) -> GroupAssignment {
        let mut by_member = Buckets::new(sizes);
        for (topic, range) in (0..).zip(self.topics) {
            for (partition, &owner) in (0..).zip(self.owners.get(range).unwrap_or_default()) {
                by_member.push(owner as usize, (topic, partition));
            }
        }
        GroupAssignment(by_member)
    }
}

/// Assigns a member a partition of the topic with these `owners`. Returns the partition, or `None`
/// if it already has an owner or does not exist.
pub(super) fn claim(owners: &mut [u32], partition: i32, member: u32) -> Option<usize> {
    // A negative index becomes too large for any topic.
    let partition = partition.cast_unsigned() as usize;
    *owners.get_mut(partition).filter(|owner| **owner == NO_OWNER)? = member;
    Some(partition)
}

fn check_exists(topics: &[TopicSpec], topic: u32) -> Result<(), AssignorError> {
    match topics.get(topic as usize) {
        Some(&TopicSpec { id, partitions: None }) => Err(AssignorError::UnknownTopic { id }),
        Some(_) => Ok(()),
        None => Err(AssignorError::UnknownTopic { id: TopicId::ZERO }),
    }
}

/// How many of these members subscribe to each topic.
///
/// # Errors
/// [`AssignorError::UnknownTopic`], for the first subscription to an unknown topic.
pub(super) fn count_subscribers(
    topics: &[TopicSpec],
    members: &[MemberSpec<'_>],
) -> Result<Vec<u32>, AssignorError> {
    let mut counts = vec![0; topics.len()];
    for member in members {
        for &topic in member.topics {
            check_exists(topics, topic)?;
            if let Some(count) = counts.get_mut(topic as usize) {
                *count += 1;
            }
        }
    }
    Ok(counts)
}

pub(super) struct Subscribers {
    words: Buckets<BitsetWord>,
    /// How many subscribers each topic has.
    pub(super) counts: Vec<u32>,
}

impl Subscribers {
    /// # Errors
    /// [`AssignorError::UnknownTopic`], for the first subscription to an unknown topic.
    pub(super) fn new(group: &GroupSpec<'_>) -> Result<Self, AssignorError> {
        let topics = group.topics.len();
        let mut topic_words: Vec<(u32, BitsetWord)> = Vec::with_capacity(topics);
        // Each topic's word for the current chunk of 64 members.
        let mut chunk_bits = vec![0_u64; topics];
        for (index, members) in (0..).zip(group.members.chunks(u64::BITS as usize)) {
            let start = topic_words.len();
            for (bit, member) in members.iter().enumerate() {
                // New topics are rare. Searching for them keeps calls out of the innermost loop.
                let mut rest = member.topics.iter().copied();
                while let Some(topic) = rest.find(|&topic| set_bit(&mut chunk_bits, topic, bit)) {
                    check_exists(group.topics, topic)?;
                    topic_words.push((topic, BitsetWord { index, bits: 0 }));
                }
            }
            for (topic, word) in topic_words.iter_mut().skip(start) {
                word.bits = chunk_bits.get_mut(*topic as usize).map(mem::take).unwrap_or_default();
            }
        }

        let pairs = topic_words.iter().map(|&(topic, word)| (topic as usize, word));
        let words = Buckets::collect(topics, pairs);
        let counts = words.iter().map(|words| words.iter().map(|it| it.bits.count_ones()).sum());
        Ok(Self { counts: counts.collect(), words })
    }

    pub(super) fn by_topic(&self) -> impl Iterator<Item = MemberSet<'_>> {
        self.counts.iter().zip(self.words.iter()).map(|(&len, words)| MemberSet { len, words })
    }
}

/// Sets a bit in the word of a topic. Returns whether the topic is new: its word was zero, or the
/// topic index is out of range.
fn set_bit(words: &mut [u64], topic: u32, bit: usize) -> bool {
    words.get_mut(topic as usize).is_none_or(|bits| mem::replace(bits, *bits | 1 << bit) == 0)
}

/// One bit for each of the 64 members from index `64 * index` on.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct BitsetWord {
    index: u32,
    bits: u64,
}

impl BitsetWord {
    /// A sentinel whose index is greater than that of any other word.
    const END: Self = Self { index: u32::MAX, bits: 0 };
}

/// A set of members, by their indexes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct MemberSet<'a> {
    len: u32,
    /// The words that are not empty, in ascending order.
    words: &'a [BitsetWord],
}

impl<'a> MemberSet<'a> {
    pub(super) fn len(self) -> usize {
        self.len as usize
    }

    /// The members in ascending order.
    pub(super) fn iter(self) -> impl Iterator<Item = u32> + Clone {
        self.words.iter().flat_map(|&BitsetWord { index, mut bits }| {
            iter::from_fn(move || {
                let lowest = bits.trailing_zeros();
                bits &= bits.checked_sub(1)?;
                Some(index * u64::BITS + lowest)
            })
        })
    }

    pub(super) fn cursor(self) -> MemberCursor<'a> {
        let (&word, rest) = self.words.split_first().unwrap_or((&BitsetWord::END, &[]));
        MemberCursor { word, rest }
    }
}

/// Looks up members of a set in ascending order, in one pass over the set.
pub(super) struct MemberCursor<'a> {
    word: BitsetWord,
    rest: &'a [BitsetWord],
}

impl MemberCursor<'_> {
    /// Advances to a member index. Returns whether the set contains that member.
    pub(super) fn seek(&mut self, member: u32) -> bool {
        let (index, bit) = (member / u64::BITS, member % u64::BITS);
        while self.word.index < index {
            self.word = self.rest.split_off_first().copied().unwrap_or(BitsetWord::END);
        }
        self.word.index == index && self.word.bits & (1 << bit) != 0
    }
}
