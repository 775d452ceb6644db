//! An owned fetch request.

use crate::model::topic_set::{TopicNamesById, resolve_topic_name};
use kafka_coordination::fetch::{
    FetchCache, FetchContext, FetchMetadata, FetchParams, FetchRequest, FetcherKind,
    PartitionRequest, Profile,
};
use kafka_coordination::metadata::TopicNames;
use kafka_coordination::{Monotonic, TopicId};

/// A partition in a request. The version decides whether the topic id or the name identifies it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PartitionKey {
    pub(crate) id: TopicId,
    pub(crate) name: String,
    pub(crate) partition: i32,
}

impl PartitionKey {
    /// Whether both keys identify the same partition, by topic id or by topic name.
    pub(crate) fn is_same(&self, other: &Self, uses_topic_ids: bool) -> bool {
        let is_same_topic =
            if uses_topic_ids { self.id == other.id } else { self.name == other.name };
        is_same_topic && self.partition == other.partition
    }
}

/// A fetch request, and the topic names that the metadata had when it arrived.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) version: i16,
    pub(crate) metadata: FetchMetadata,
    pub(crate) fetcher: FetcherKind,
    pub(crate) profile: Profile,
    pub(crate) principal: u64,
    pub(crate) requested: Vec<(PartitionKey, FetchParams)>,
    pub(crate) forgotten: Vec<PartitionKey>,
    pub(crate) names: TopicNamesById,
}

impl Request {
    pub(crate) const fn uses_topic_ids(&self) -> bool {
        self.version >= 13
    }

    /// Passes the request to a cache. Adjacent partitions of a topic are grouped, as on the wire.
    pub(crate) fn begin(&self, cache: &mut FetchCache, now: Monotonic) -> FetchContext {
        self.begin_with(cache, &|id| resolve_topic_name(self.names, id), now)
    }

    /// Like `begin`, but resolves topic ids with `names`.
    pub(crate) fn begin_with(
        &self,
        cache: &mut FetchCache,
        names: &impl TopicNames,
        now: Monotonic,
    ) -> FetchContext {
        let requested = self.requested.iter().map(|&(ref key, params)| {
            (key.id, &*key.name, PartitionRequest { partition: key.partition, params })
        });
        let forgotten = self.forgotten.iter().map(|key| (key.id, &*key.name, key.partition));
        let &Self { version, metadata, fetcher, profile, principal, .. } = self;
        let request =
            FetchRequest { fetcher, profile, principal, ..FetchRequest::new(version, metadata) };
        request.with_lists(requested, forgotten, |request| cache.begin(request, names, now))
    }
}
