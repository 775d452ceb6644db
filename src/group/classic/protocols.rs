//! The protocols that members support, the selection of a generation's protocol, and the topics
//! that consumers subscribe to.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::cmp::Reverse;
use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::group::ClassicGroup;
use super::request::GroupProtocol;
use crate::coordinator::java_hash;
use crate::group::heap;
use crate::group::protocol::{
    Assignment, CONSUMER, Subscription, TopicPartitions, subscribed_topics,
};
use crate::group::runtime::MemberKey;
use crate::group_record::{List, Text};
use crate::sort::sort;
use crate::topic::TopicName;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::group) struct Protocol {
    pub(in crate::group) name: Arc<str>,
    pub(in crate::group) metadata: Bytes,
}

impl Protocol {
    /// Copies the metadata: a slice would keep the whole request buffer alive.
    pub(in crate::group) fn new(name: Arc<str>, metadata: &[u8]) -> Self {
        Self { name, metadata: Bytes::copy_from_slice(metadata) }
    }

    pub(in crate::group) fn lengths(&self) -> (usize, usize) {
        (self.name.len(), self.metadata.len())
    }
}

/// The heap size of a member's protocols, from the lengths of their names and metadata.
pub(in crate::group) fn protocols_bytes(lengths: impl Iterator<Item = (usize, usize)>) -> usize {
    const ENTRY: usize = heap::array::<Protocol>(1);
    // `ProtocolCounts` may keep another copy of the name.
    lengths.map(|(name, metadata)| ENTRY + 2 * heap::allocation(name) + heap::bytes(metadata)).sum()
}

#[derive(Clone, Copy, Debug, Default)]
struct Count {
    /// How many members support the protocol.
    members: usize,
    /// The last protocol list that changed `members`, so that a name repeated in it counts once.
    serial: u64,
}

/// How many members support each protocol.
///
/// Deviation: a name that one member lists twice counts once. Kafka counts it twice, so the count
/// never equals the member count, and one faulty client blocks the group.
#[derive(Clone, Debug, Default)]
pub(in crate::group) struct ProtocolCounts {
    counts: HashMap<Arc<str>, Count, FixedState>,
    list_serial: u64,
}

impl ProtocolCounts {
    /// `seed` seeds the hash table, which has client-chosen keys.
    pub(in crate::group) const fn new(seed: u64) -> Self {
        Self { counts: HashMap::with_hasher(FixedState::with_seed(seed)), list_serial: 0 }
    }

    pub(in crate::group) fn table_bytes(&self) -> usize {
        heap::allocation(self.counts.allocation_size())
    }

    /// Whether exactly `members` members support the protocol. O(1).
    pub(in crate::group) fn is_supported_by(&self, name: &str, members: usize) -> bool {
        self.counts.get(name).map_or(0, |count| count.members) == members
    }

    /// Copies a request's protocols for [`add`](Self::add), reusing the `Arc` of each known name.
    pub(in crate::group) fn to_protocols(&self, requested: &[GroupProtocol<'_>]) -> Vec<Protocol> {
        let protocols = requested.iter().map(|&GroupProtocol { name, metadata }| {
            let shared_name = self.counts.get_key_value(name).map(|(name, _)| name.clone());
            Protocol::new(shared_name.unwrap_or_else(|| name.into()), metadata)
        });
        protocols.collect()
    }

    /// Adds a member's protocols to the counts. O(protocols).
    pub(in crate::group) fn add(&mut self, protocols: &[Protocol]) {
        self.list_serial += 1;
        let serial = self.list_serial;
        for Protocol { name, .. } in protocols {
            match self.counts.get_mut(name) {
                Some(count) if count.serial == serial => {}
                Some(count) => *count = Count { members: count.members + 1, serial },
                None => _ = self.counts.insert(name.clone(), Count { members: 1, serial }),
            }
        }
    }

    /// Removes a member's protocols from the counts. O(protocols).
    pub(in crate::group) fn remove(&mut self, protocols: &[Protocol]) {
        self.list_serial += 1;
        let serial = self.list_serial;
        for Protocol { name, .. } in protocols {
            debug_assert!(self.counts.contains_key(name), "the protocol was not added");
            let Some(count) = self.counts.get_mut(name) else { continue };
            if count.serial != serial {
                *count = Count { members: count.members.saturating_sub(1), serial };
            }
        }
        // A second pass, because a name may repeat in the list.
        for Protocol { name, .. } in protocols {
            if self.is_supported_by(name, 0) {
                self.counts.remove(name);
            }
        }
        if self.counts.len() < self.counts.capacity() / 8 {
            self.counts.shrink_to_fit();
        }
    }

    /// Replaces a member's `protocols` with `requested`, and updates the counts. O(protocols).
    pub(in crate::group) fn replace(
        &mut self,
        protocols: &mut Vec<Protocol>,
        requested: &[GroupProtocol<'_>],
    ) {
        let new = self.to_protocols(requested);
        self.add(&new);
        self.remove(&core::mem::replace(protocols, new));
    }
}

/// Selects the protocol of a generation. `members` yields each member's protocol names, in order of
/// preference.
///
/// Each member votes for its first protocol that all members support. The most votes win, and ties
/// are broken as in Kafka. `None` if no protocol is supported by all. O(names × log names).
///
/// ```
/// use kafka_coordination::group::select_protocol;
///
/// let members = [vec!["sticky", "range"], vec!["range", "sticky"], vec!["roundrobin", "range"]];
/// let names = members.iter().map(|names| names.iter().copied());
/// assert_eq!(select_protocol(names), Some("range"));
/// ```
pub fn select_protocol<'a, M>(members: M) -> Option<&'a str>
where
    M: IntoIterator<Item: IntoIterator<Item = &'a str>> + Clone,
{
    let mut counts = BTreeMap::<&str, (usize, usize)>::new();
    let mut member_count = 0;
    for names in members.clone() {
        member_count += 1;
        for name in names {
            let (count, last_member) = counts.entry(name).or_default();
            *count += usize::from(*last_member != member_count);
            *last_member = member_count;
        }
    }
    elect_protocol(members, |name| {
        counts.get(name).is_some_and(|&(count, _)| count == member_count)
    })
}

/// Returns the winner when each member votes for its first candidate protocol. O(names × log
/// distinct votes).
pub(in crate::group) fn elect_protocol<'a>(
    members: impl IntoIterator<Item: IntoIterator<Item = &'a str>>,
    is_candidate: impl Fn(&str) -> bool,
) -> Option<&'a str> {
    // Per protocol name: its vote count, and how many other names got a vote before it.
    let mut votes = BTreeMap::<&str, (usize, usize)>::new();
    for names in members {
        let vote_order = votes.len();
        let choice = names.into_iter().find(|name| votes.contains_key(name) || is_candidate(name));
        if let Some(name) = choice {
            votes.entry(name).or_insert((0, vote_order)).0 += 1;
        }
    }
    let rank = |&(name, (votes, vote_order)): &_| (Reverse(votes), java_bucket(name), vote_order);
    votes.into_iter().min_by_key(rank).map(|(name, _)| name)
}

/// The bucket of a name in a Java `HashMap` of 16 buckets, whose order breaks ties in Kafka.
fn java_bucket(name: &str) -> u32 {
    let hash = java_hash(name).cast_unsigned();
    (hash ^ (hash >> 16)) & 15
}

impl ClassicGroup {
    /// Whether the group may be subscribed to `topic`, so that its offsets must be kept. O(log
    /// topics).
    pub(in crate::group) fn is_subscribed(&self, topic: &str) -> bool {
        match &self.topics {
            Some(topics) => topics.binary_search_by(|it| it.as_str().cmp(topic)).is_ok(),
            None => self.has_protocol_type(CONSUMER),
        }
    }

    /// Recomputes the subscribed topics for a new generation. O(bytes).
    pub(in crate::group) fn update_subscribed_topics(&mut self) {
        let name = |topic: &Text<'_>| TopicName::from(&*topic.to_str_lossy());
        self.topics = self.decode_topics().map(|topics| topics.iter().map(name).collect());
        self.recompute_bytes();
    }

    /// Whether a static member's rejoin needs a rebalance. `old` is the member's previous protocol
    /// list. O(size of the group).
    ///
    /// Deviation: Kafka keeps the assignment if the member subscribes to other topics
    /// (KAFKA-12759), and if it was restarted between the two rounds of a cooperative rebalance.
    /// Either leaves partitions without a consumer.
    pub(super) fn rejoin_needs_rebalance(&self, key: MemberKey, old: &[Protocol]) -> bool {
        let is_assignment_stale = || {
            let (member, protocol) = (self.members.member(key)?, self.protocol.as_deref()?);
            let old = &old.iter().find(|it| *it.name == *protocol)?.metadata;
            let topics = |bytes| {
                let mut topics: Vec<_> = subscribed_topics(bytes).ok()?.iter().collect();
                sort(&mut topics);
                topics.dedup();
                Some(topics)
            };
            if topics(old)? != topics(member.metadata(protocol)?)? {
                return Some(true);
            }
            // Partitions that the member had to revoke stay unassigned until the follow-up
            // rebalance, which the member would have triggered had it not restarted.
            let assigned = Assignment::decode(&member.assignment).ok()?.partitions;
            let owned = Subscription::decode(old).ok()?.owned;
            let is_subscribed =
                |topic: Text<'_>| topic.as_str().is_some_and(|it| self.is_subscribed(it));
            let mut unassigned = BTreeSet::new();
            unassigned.extend(partitions(&owned).filter(|it| is_subscribed(it.0)));
            let others = self.members.iter().map(|(_, _, it)| Assignment::decode(&it.assignment));
            for list in [assigned].into_iter().chain(others.flatten().map(|it| it.partitions)) {
                if unassigned.is_empty() {
                    break;
                }
                partitions(&list).for_each(|partition| _ = unassigned.remove(&partition));
            }
            Some(!unassigned.is_empty())
        };
        self.has_protocol_type(CONSUMER) && is_assignment_stale() == Some(true)
    }

    /// The subscribed topics of all members, sorted and distinct. `None` if they cannot be decoded.
    fn decode_topics(&self) -> Option<Vec<Text<'_>>> {
        let mut topics = Vec::new();
        if !self.has_protocol_type(CONSUMER) {
            return None;
        }
        let Some(protocol) = self.protocol.as_deref() else { return Some(topics) };
        let mut previous: &[u8] = &[];
        for (_, _, member) in self.members.iter() {
            let subscription = member.metadata(protocol).map_or(&[][..], Bytes::as_ref);
            // Most members have the same subscription.
            if subscription != previous || subscription.is_empty() {
                topics.extend(&subscribed_topics(subscription).ok()?);
                previous = subscription;
            }
        }
        sort(&mut topics);
        topics.dedup();
        Some(topics)
    }
}

/// Flattens `topics` into pairs of topic name and partition index.
fn partitions<'a>(topics: &List<'a, TopicPartitions<'a>>) -> impl Iterator<Item = (Text<'a>, i32)> {
    topics.iter().flat_map(|it| it.partitions.into_iter().map(move |index| (it.topic, index)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list<'a>(names: &[&'a str], metadata: &'a Bytes) -> Vec<GroupProtocol<'a>> {
        names.iter().map(|&name| GroupProtocol { name, metadata }).collect()
    }

    #[test]
    fn ties_are_broken_in_java_hash_map_order() {
        let buckets = ["sticky", "range", "roundrobin", "cooperative-sticky"].map(java_bucket);
        assert_eq!(buckets, [8, 9, 10, 15]);
        let buckets = ["compatible", "eager", "connect", "sessioned"].map(java_bucket);
        assert_eq!(buckets, [2, 4, 14, 15]);
        for members in
            [[["range", "sticky"], ["sticky", "range"]], [["sticky", "range"], ["range", "sticky"]]]
        {
            assert_eq!(select_protocol(members), Some("sticky"));
        }
        // In the same bucket, the name that got its first vote earlier wins.
        assert_eq!((java_bucket("a"), java_bucket("q")), (1, 1));
        assert_eq!(select_protocol([["q", "a"], ["a", "q"]]), Some("q"));
    }

    #[test]
    fn the_most_votes_win_among_many_protocols() {
        let winner =
            |votes: &'static str| elect_protocol(votes.split(' ').map(|name| [name]), |_| true);
        assert_eq!(winner("b c d e f g h i j k b k j k"), Some("k"));
        assert_eq!(winner("b c d e f g h i j k k b"), Some("b"));
        assert_eq!(winner("b c d e f g h i q a a q"), Some("q"));
    }

    #[test]
    fn only_a_protocol_that_all_members_support_is_selected() {
        assert_eq!(select_protocol([["a", "b"], ["b", "c"]]), Some("b"));
        assert_eq!(select_protocol([["a", "a"], ["b", "b"]]), None);
        assert_eq!(select_protocol([["a", "a"], ["b", "a"]]), Some("a"));
        assert_eq!(select_protocol::<[[&str; 0]; 0]>([]), None);
    }

    #[test]
    fn a_protocol_counts_once_per_member_and_is_removed_with_its_last_member() {
        let metadata = Bytes::new();
        let mut counts = ProtocolCounts::new(3);
        let mut one = counts.to_protocols(&list(&["a", "b", "a"], &metadata));
        counts.add(&one);
        let other = counts.to_protocols(&list(&["a"], &metadata));
        counts.add(&other);
        assert!(counts.is_supported_by("a", 2) && counts.is_supported_by("b", 1));
        assert!(Arc::ptr_eq(&one[0].name, &other[0].name));
        counts.replace(&mut one, &list(&["c", "c"], &metadata));
        assert!(counts.is_supported_by("a", 1) && counts.is_supported_by("b", 0));
        counts.remove(&one);
        counts.remove(&other);
        assert_eq!(counts.counts.len(), 0);
    }

    #[test]
    fn the_table_shrinks_only_when_it_is_nearly_empty() {
        let protocol = |index| Protocol::new(alloc::format!("p{index}").into(), &[]);
        let protocols: Vec<_> = (0..1_000).map(protocol).collect();
        let mut counts = ProtocolCounts::new(3);
        counts.add(&protocols);
        let full = counts.table_bytes();
        counts.remove(&protocols[..500]);
        assert_eq!(counts.table_bytes(), full);
        counts.remove(&protocols[500..990]);
        assert!(counts.table_bytes() < full / 10);
    }
}
