//! The contents of a fetch request (Kafka: `FetchRequestData`): which partitions it lists, and in
//! which order.

use super::{FetcherSession, ForgottenEntry};
use crate::fetch::request::{
    FIRST_VERSION_WITH_TOPIC_IDS, FetchMetadata, FetchParams, PartitionRequest,
};
use crate::topic::{TopicId, TopicName};
use core::slice;

/// A partition of a fetcher's session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(
    clippy::exhaustive_structs,
    reason = "a partition's session state; hosts construct it to restore a session"
)]
pub struct SessionPartition<'a> {
    /// The topic's id, or [`TopicId::ZERO`] if the fetcher does not know it.
    pub id: TopicId,
    /// The topic's name.
    pub topic: &'a TopicName,
    /// The partition's index.
    pub partition: i32,
    /// The fetch parameters.
    pub params: FetchParams,
}

/// A partition that the broker is to remove from the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ForgottenPartition<'a> {
    /// The id under which the broker knows the topic.
    pub id: TopicId,
    /// The topic's name.
    pub topic: &'a TopicName,
    /// The partition's index.
    pub partition: i32,
}

/// Partitions of one topic, as a request lists them.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PlannedTopic<'a, P> {
    /// The topic's id, which is sent from version 13 on.
    pub id: TopicId,
    /// The topic's name, which is sent below version 13.
    pub name: &'a TopicName,
    /// The partitions, in wire order.
    pub partitions: P,
}

/// The contents of the next request. Kafka: `FetchRequestData`.
///
/// The session already contains the request's partitions. If the request is not sent, call
/// [`FetcherSession::handle_error`].
#[derive(Clone, Copy, Debug)]
#[must_use = "the session counts on the request to be sent, or on `handle_error`"]
#[doc(alias = "FetchRequestData")]
pub struct FetchPlan<'a> {
    session: &'a FetcherSession,
    can_use_topic_ids: bool,
}

impl<'a> FetchPlan<'a> {
    pub(super) fn new(session: &'a FetcherSession, can_use_topic_ids: bool) -> Self {
        Self { session, can_use_topic_ids }
    }

    /// The session id and epoch of the request.
    pub fn metadata(&self) -> FetchMetadata {
        self.session.next_metadata
    }

    /// Whether every partition of the request has a topic id. If not, the request must use a
    /// version below 13.
    pub fn can_use_topic_ids(&self) -> bool {
        self.can_use_topic_ids
    }

    /// The version of the request, given the `latest` version that both broker and fetcher support.
    pub fn version(&self, latest: i16) -> i16 {
        if self.can_use_topic_ids { latest } else { latest.min(FIRST_VERSION_WITH_TOPIC_IDS - 1) }
    }

    /// Whether the session is empty and the request forgets no partition. A follower does not send
    /// such a request.
    pub fn is_empty(&self) -> bool {
        self.session.ordered_slots.is_empty() && self.session.to_forget_count == 0
    }

    /// The partitions that the request lists. A full request lists all partitions. An incremental
    /// request lists the added partitions, in the order of the builder, then the altered or
    /// replaced partitions, in the order of the session.
    pub fn to_send(&self) -> PlannedPartitions<'a> {
        PlannedPartitions::new(self.session, self.slots_to_send())
    }

    /// The session's partitions that were not added to the builder, in the order of the session.
    pub fn to_forget(&self) -> ForgottenPartitions<'a> {
        let (forgotten, _) = self.split_forgotten();
        self.forgotten_partitions(forgotten)
    }

    /// The partitions whose topic id changed, in the order of the session, with their *old* ids.
    /// From version 13 on the request forgets them too.
    pub fn to_replace(&self) -> ForgottenPartitions<'a> {
        let (_, replaced) = self.split_forgotten();
        self.forgotten_partitions(replaced)
    }

    /// All partitions of the session, in the order of the session.
    pub fn partitions(&self) -> PlannedPartitions<'a> {
        self.session.partitions()
    }

    /// The topic ids of the session with their names. Empty if the request cannot use topic ids.
    pub fn topic_names(&self) -> impl Iterator<Item = (TopicId, &'a TopicName)> {
        self.session.topic_names()
    }

    /// The topics of the request at `version`, in wire order. Adjacent partitions in
    /// [`to_send`](Self::to_send) are grouped into one topic if they have the same topic name and,
    /// from version 13 on, the same topic id.
    pub fn topics(
        &self,
        version: i16,
    ) -> impl Iterator<
        Item = PlannedTopic<'a, impl ExactSizeIterator<Item = PartitionRequest> + use<'a>>,
    > + use<'a> {
        let session = self.session;
        let entries = &session.entries;
        let by_id = version >= FIRST_VERSION_WITH_TOPIC_IDS;
        let groups = self.slots_to_send().chunk_by(move |one, other| {
            let (one, other) = (entries.get(*one), entries.get(*other));
            one.topic == other.topic && (!by_id || one.data.id == other.data.id)
        });
        groups.filter_map(move |slots| {
            let first = entries.get(*slots.first()?);
            Some(PlannedTopic {
                id: first.data.id,
                name: session.topics.name(first.topic),
                partitions: slots.iter().map(|slot| entries.get(*slot).data.request()),
            })
        })
    }

    /// The request's `forgottenTopicsData` at `version`, ordered by each topic's first partition.
    /// Partitions with the same topic name and topic id are grouped into one topic, unless a
    /// partition with that name and another topic id lies between them.
    ///
    /// From version 13 on the list includes the replaced partitions. In older versions it must not
    /// include them: the broker would forget the partition that the same request adds.
    ///
    /// Deviation: Kafka lists all partitions of a topic name under the first partition's id, even
    /// if they had another id.
    pub fn forgotten(
        &self,
        version: i16,
    ) -> impl Iterator<Item = PlannedTopic<'a, impl Iterator<Item = i32> + use<'a>>> + use<'a> {
        let session = self.session;
        let entries_to_forget = if version >= FIRST_VERSION_WITH_TOPIC_IDS {
            &session.forgotten_entries[..]
        } else {
            self.split_forgotten().0
        };
        let first_partitions = entries_to_forget.iter().filter(|forgotten| forgotten.is_first);
        first_partitions.map(move |first| PlannedTopic {
            id: first.id,
            name: session.topics.name(first.topic),
            partitions: core::iter::successors(Some(first), |forgotten| {
                entries_to_forget.get(forgotten.next as usize)
            })
            .map(|forgotten| forgotten.partition),
        })
    }

    fn slots_to_send(&self) -> &'a [u32] {
        if self.session.next_metadata.is_full() {
            &self.session.ordered_slots
        } else {
            &self.session.requested_slots
        }
    }

    /// The `toForget` partitions and the `toReplace` partitions.
    fn split_forgotten(&self) -> (&'a [ForgottenEntry], &'a [ForgottenEntry]) {
        let forgotten = &self.session.forgotten_entries;
        forgotten.split_at_checked(self.session.to_forget_count).unwrap_or_default()
    }

    fn forgotten_partitions(&self, forgotten: &'a [ForgottenEntry]) -> ForgottenPartitions<'a> {
        ForgottenPartitions { session: self.session, forgotten_entries: forgotten.iter() }
    }
}

/// An iterator over partitions of a session.
#[derive(Clone, Debug)]
pub struct PlannedPartitions<'a> {
    session: &'a FetcherSession,
    slots: slice::Iter<'a, u32>,
}

impl<'a> PlannedPartitions<'a> {
    pub(super) fn new(session: &'a FetcherSession, slots: &'a [u32]) -> Self {
        let slots = slots.iter();
        Self { session, slots }
    }
}

impl<'a> Iterator for PlannedPartitions<'a> {
    type Item = SessionPartition<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        let slot = *self.slots.next()?;
        let last_request_data = self.session.last_request_data(slot);
        Some(SessionPartition {
            id: last_request_data.id,
            topic: self.session.topics.name(self.session.entries.get(slot).topic),
            partition: last_request_data.partition,
            params: last_request_data.params(),
        })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.slots.size_hint()
    }
}

impl ExactSizeIterator for PlannedPartitions<'_> {}

/// An iterator over partitions that the broker is to remove from the session.
#[derive(Clone, Debug)]
pub struct ForgottenPartitions<'a> {
    session: &'a FetcherSession,
    forgotten_entries: slice::Iter<'a, ForgottenEntry>,
}

impl<'a> Iterator for ForgottenPartitions<'a> {
    type Item = ForgottenPartition<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        let forgotten = self.forgotten_entries.next()?;
        Some(ForgottenPartition {
            id: forgotten.id,
            topic: self.session.topics.name(forgotten.topic),
            partition: forgotten.partition,
        })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.forgotten_entries.size_hint()
    }
}

impl ExactSizeIterator for ForgottenPartitions<'_> {}
