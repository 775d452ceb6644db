//! The subscribed topics of a classic group, if they are known: their committed offsets are kept.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use bytes::Bytes;

use super::group::ClassicGroup;
use super::protocols::Protocol;
use crate::group::protocol::{
    Assignment, CONSUMER, Subscription, TopicPartitions, subscribed_topics,
};
use crate::group::runtime::MemberKey;
use crate::group_record::{List, Text};
use crate::sort::sort;
use crate::topic::TopicName;

impl ClassicGroup {
    /// Whether the group may consume a topic, so that offsets of it must stay. O(log topics).
    pub(in crate::group) fn is_subscribed(&self, topic: &str) -> bool {
        match &self.topics {
            Some(topics) => topics.binary_search_by(|it| it.as_str().cmp(topic)).is_ok(),
            None => self.has_protocol_type(CONSUMER),
        }
    }

    /// Whether it is known what the members subscribe to.
    pub(in crate::group) const fn knows_topics(&self) -> bool {
        self.topics.is_some()
    }

    /// Reads what the members of a new generation subscribe to. O(bytes).
    pub(in crate::group) fn read_topics(&mut self) {
        let name = |topic: &Text<'_>| TopicName::from(&*topic.to_str_lossy());
        self.topics = self.subscribed().map(|topics| topics.iter().map(name).collect());
        self.recount();
    }

    /// Whether a static member that has rejoined needs a rebalance. `former` are the protocols that
    /// it had before. O(bytes of the group).
    ///
    /// Deviation: Kafka keeps the assignment if the member subscribes to other topics
    /// (KAFKA-12759), and if it was restarted between the two rounds of a cooperative rebalance.
    /// Either leaves partitions without a consumer.
    pub(super) fn outdates_assignment(&self, key: MemberKey, former: &[Protocol]) -> bool {
        let outdates = || {
            let (member, protocol) = (self.members.member(key)?, self.protocol.as_deref()?);
            let former = &former.iter().find(|it| *it.name == *protocol)?.metadata;
            let topics = |bytes| Some(subscribed_topics(bytes).ok()?.iter().collect());
            let before: BTreeSet<Text<'_>> = topics(former)?;
            if before != topics(member.metadata(protocol)?)? {
                return Some(true);
            }
            // What the member had to revoke is assigned in the rebalance that it would have begun.
            let assigned = Assignment::decode(&member.assignment).ok()?.partitions;
            let owned = Subscription::decode(former).ok()?.owned;
            let mut withheld: BTreeSet<_> =
                partitions(&owned).filter(|(topic, _)| self.has_topic(*topic)).collect();
            let others = self.members.iter().map(|(_, _, it)| Assignment::decode(&it.assignment));
            for list in [assigned].into_iter().chain(others.flatten().map(|it| it.partitions)) {
                if withheld.is_empty() {
                    break;
                }
                partitions(&list).for_each(|partition| _ = withheld.remove(&partition));
            }
            Some(!withheld.is_empty())
        };
        self.has_protocol_type(CONSUMER) && outdates() == Some(true)
    }

    fn has_topic(&self, topic: Text<'_>) -> bool {
        topic.as_str().is_some_and(|topic| self.is_subscribed(topic))
    }

    /// The topics of all members, each once and in order. `None` if they cannot be read.
    fn subscribed(&self) -> Option<Vec<Text<'_>>> {
        let mut topics = Vec::new();
        if !self.has_protocol_type(CONSUMER) {
            return None;
        }
        let protocol = self.protocol.as_deref().filter(|_| !self.members.is_empty());
        let Some(protocol) = protocol else { return Some(topics) };
        let mut last: &[u8] = &[];
        for (_, _, member) in self.members.iter() {
            let subscription = member.metadata(protocol).map_or(&[][..], Bytes::as_ref);
            // Most members have the same subscription.
            if subscription != last || subscription.is_empty() {
                topics.extend(&subscribed_topics(subscription).ok()?);
                last = subscription;
            }
        }
        sort(&mut topics);
        topics.dedup();
        Some(topics)
    }
}

/// Each partition of a list, with the name of its topic.
fn partitions<'a>(topics: &List<'a, TopicPartitions<'a>>) -> impl Iterator<Item = (Text<'a>, i32)> {
    topics.iter().flat_map(|it| it.partitions.into_iter().map(move |index| (it.topic, index)))
}
