//! `OffsetFetch`: one group up to version 7, and a batch of groups from version 8 on.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};
use kafka_protocol::protocol::StrBytes;

use super::str_bytes;
use crate::error_code::ErrorCode;
use crate::group::offsets::{
    FetchOffsets, FetchedOffset, FetchedOffsets, OffsetToFetch, OffsetsError,
};
use crate::metadata::{MetadataImage, TopicView};
use crate::wire::repeats::Repeats;

/// The first version with a group-level error code. Earlier versions set it on each partition.
const GROUP_ERROR_VERSION: i16 = 2;
/// The first version with several groups.
const BATCHED_GROUPS_VERSION: i16 = 8;
/// The first version with topic ids instead of names.
const TOPIC_IDS_VERSION: i16 = 10;

/// One group of an in-flight `OffsetFetch` request.
///
/// ```
/// use kafka_coordination::group::offsets::{FetchOffsets, FetchedOffsets, OffsetsError};
/// use kafka_coordination::metadata::MetadataImage;
/// use kafka_coordination::wire::group::{PendingFetch, offset_fetch_response};
/// use kafka_coordination::wire::kafka_protocol::messages::{
///     OffsetFetchRequest, OffsetFetchResponse,
/// };
///
/// /// Fetches one group after the other. `fetch` passes a request to the group's coordinator and
/// /// waits for its response.
/// fn fetch_offsets(
///     request: OffsetFetchRequest,
///     version: i16,
///     image: &dyn MetadataImage,
///     may_describe: impl Fn(&str) -> bool,
///     fetch: impl Fn(&FetchOffsets<'_>) -> Result<FetchedOffsets, OffsetsError>,
/// ) -> OffsetFetchResponse {
///     let groups = PendingFetch::each(request, version, image, &may_describe);
///     let groups = groups.into_iter().map(|group| {
///         let result = group.ask(&fetch);
///         group.response_for(result, image, &may_describe)
///     });
///     offset_fetch_response(groups.collect(), version)
/// }
/// ```
#[derive(Clone, Debug)]
pub struct PendingFetch {
    version: i16,
    require_stable: bool,
    /// The requested group, with topic names and current topic ids resolved, and without the topics
    /// in `rejected_topics`.
    group: OffsetFetchRequestGroup,
    rejected_topics: Vec<OffsetFetchResponseTopics>,
}

impl PendingFetch {
    /// Splits a request of this version into its groups. O(n log n) in the number of partitions.
    ///
    /// `may_describe` returns whether the client may describe a requested topic. A request for all
    /// partitions lists no topics, so a host with access control passes `may_describe` to
    /// [`response_for`](Self::response_for) as well.
    ///
    /// Deviation: a duplicate group or partition appears once in the response. Otherwise a small
    /// request could get a response of any size.
    ///
    /// Deviation: a topic name refers to the topic that currently has this name. Kafka also returns
    /// an offset that was committed for a deleted topic of the same name.
    pub fn each(
        request: OffsetFetchRequest,
        version: i16,
        image: &dyn MetadataImage,
        mut may_describe: impl FnMut(&str) -> bool,
    ) -> Vec<Self> {
        let require_stable = request.require_stable;
        let mut groups = groups(request, version);
        Repeats::new().merge(&mut groups, |a, b| a.group_id.cmp(&b.group_id), |_, _| {});
        let groups = groups.into_iter().map(|mut group| {
            let mut rejected_topics = Vec::new();
            if let Some(topics) = &mut group.topics {
                dedup_partitions(topics);
                topics.retain_mut(|topic| {
                    let error = resolve_topic(topic, version, image, &mut may_describe).err();
                    rejected_topics.extend(error.map(|error| topic_error(topic, error)));
                    error.is_none()
                });
            }
            Self { version, require_stable, group, rejected_topics }
        });
        groups.collect()
    }

    /// The group id, by which the host finds the coordinator.
    pub fn group_id(&self) -> &str {
        &self.group.group_id
    }

    /// Calls `call` with the request for the group's coordinator. O(partitions).
    #[doc(alias = "with_request")]
    pub fn ask<T>(&self, call: impl FnOnce(&FetchOffsets<'_>) -> T) -> T {
        let partitions: Option<Vec<_>> = self.group.topics.as_ref().map(|topics| {
            let partitions = topics.iter().flat_map(|topic| {
                topic.partition_indexes.iter().map(|&partition| OffsetToFetch {
                    topic: &topic.name,
                    topic_id: topic.topic_id.into(),
                    partition,
                })
            });
            partitions.collect()
        });
        call(&FetchOffsets {
            group_id: &self.group.group_id,
            member_id: self.group.member_id.as_deref(),
            epoch: self.group.member_epoch,
            require_stable: self.require_stable,
            partitions: partitions.as_deref(),
        })
    }

    /// Builds the group's entry in the response. O(partitions).
    ///
    /// If the request is for all partitions, this omits the topics for which `may_describe` returns
    /// `false`, and from version 10 on the topics that are not in `image`.
    ///
    /// To fail only this group, pass [`OffsetsError::NotWritten`] with the error code.
    pub fn response_for(
        self,
        result: Result<FetchedOffsets, OffsetsError>,
        image: &dyn MetadataImage,
        mut may_describe: impl FnMut(&str) -> bool,
    ) -> OffsetFetchResponseGroup {
        let mut topics: Vec<_> = match result {
            Err(error) => return self.error_entry(error.code()),
            Ok(FetchedOffsets::Asked(offsets)) => {
                let mut offsets = offsets.into_iter();
                let topics = self.group.topics.into_iter().flatten().map(|topic| {
                    let partitions = topic.partition_indexes.iter().zip(&mut offsets);
                    let partitions = partitions.map(|(&index, offset)| partition(index, offset));
                    OffsetFetchResponseTopics::default()
                        .with_partitions(partitions.collect())
                        .with_name(topic.name)
                        .with_topic_id(topic.topic_id)
                });
                topics.collect()
            }
            Ok(FetchedOffsets::All(offsets)) => {
                let topics = offsets.chunk_by(|(topic, ..), (next, ..)| topic == next);
                let topics = topics.filter_map(|offsets| {
                    let (name, ..) = offsets.first()?;
                    let id = image.topic_by_name(name).map(TopicView::id);
                    let is_identifiable = self.version < TOPIC_IDS_VERSION || id.is_some();
                    let partitions =
                        offsets.iter().map(|(_, it, offset)| partition(*it, offset.clone()));
                    (is_identifiable && may_describe(name)).then(|| {
                        OffsetFetchResponseTopics::default()
                            .with_name(str_bytes(name).into())
                            .with_topic_id(id.unwrap_or_default().into())
                            .with_partitions(partitions.collect())
                    })
                });
                topics.collect()
            }
        };
        topics.extend(self.rejected_topics);
        OffsetFetchResponseGroup::default().with_group_id(self.group.group_id).with_topics(topics)
    }

    /// The entry of a group that fails as a whole. A version without a group-level error code has
    /// the error on every requested partition, also on those of rejected topics.
    fn error_entry(mut self, error: ErrorCode) -> OffsetFetchResponseGroup {
        let mut entry = group_error(&self.group, self.version, error);
        if self.version < GROUP_ERROR_VERSION {
            for partition in self.rejected_topics.iter_mut().flat_map(|it| &mut it.partitions) {
                partition.error_code = error.code();
            }
            entry.topics.extend(self.rejected_topics);
        }
        entry
    }
}

/// The response to an `OffsetFetch` request of this version, from the
/// [entries](PendingFetch::response_for) of its groups.
pub fn offset_fetch_response(
    groups: Vec<OffsetFetchResponseGroup>,
    version: i16,
) -> OffsetFetchResponse {
    let response = OffsetFetchResponse::default();
    if version >= BATCHED_GROUPS_VERSION {
        return response.with_groups(groups);
    }
    let group = groups.into_iter().next().unwrap_or_default();
    let topics = group.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|it| {
            OffsetFetchResponsePartition::default()
                .with_partition_index(it.partition_index)
                .with_committed_offset(it.committed_offset)
                .with_committed_leader_epoch(it.committed_leader_epoch)
                .with_metadata(it.metadata)
                .with_error_code(it.error_code)
        });
        OffsetFetchResponseTopic::default()
            .with_name(topic.name)
            .with_partitions(partitions.collect())
    });
    response.with_error_code(group.error_code).with_topics(topics.collect())
}

/// The response to a request that is rejected before its topics are looked up.
pub(super) fn fetch_error_response(
    request: OffsetFetchRequest,
    version: i16,
    error: ErrorCode,
) -> OffsetFetchResponse {
    let groups = groups(request, version);
    let groups = groups.iter().map(|group| group_error(group, version, error));
    offset_fetch_response(groups.collect(), version)
}

/// The groups of a request, in the batched form of version 8 and later.
fn groups(request: OffsetFetchRequest, version: i16) -> Vec<OffsetFetchRequestGroup> {
    if version >= BATCHED_GROUPS_VERSION {
        return request.groups;
    }
    let topics = request.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| {
            OffsetFetchRequestTopics::default()
                .with_name(topic.name)
                .with_partition_indexes(topic.partition_indexes)
        });
        topics.collect()
    });
    let group = OffsetFetchRequestGroup::default();
    [group.with_group_id(request.group_id).with_topics(topics)].into()
}

/// Removes duplicate partitions, keeping the first occurrence.
fn dedup_partitions(topics: &mut [OffsetFetchRequestTopics]) {
    let mut seen: BTreeMap<_, BTreeSet<i32>> = BTreeMap::new();
    for topic in topics {
        let seen = seen.entry((topic.topic_id, topic.name.clone())).or_default();
        topic.partition_indexes.retain(|&partition| seen.insert(partition));
    }
}

/// Resolves a topic's name from its id, or its current id from its name. A topic that is requested
/// by name need not exist.
///
/// # Errors
/// `UNKNOWN_TOPIC_ID`, `TOPIC_AUTHORIZATION_FAILED`.
fn resolve_topic(
    topic: &mut OffsetFetchRequestTopics,
    version: i16,
    image: &dyn MetadataImage,
    may_describe: &mut impl FnMut(&str) -> bool,
) -> Result<(), ErrorCode> {
    if version >= TOPIC_IDS_VERSION {
        let found = image.topic_by_id(topic.topic_id.into()).ok_or(ErrorCode::UnknownTopicId)?;
        topic.name = str_bytes(found.name()).into();
    } else {
        let found = image.topic_by_name(&topic.name);
        topic.topic_id = found.map(TopicView::id).unwrap_or_default().into();
    }
    if may_describe(&topic.name) { Ok(()) } else { Err(ErrorCode::TopicAuthorizationFailed) }
}

/// A topic entry with the same error for all partitions.
fn topic_error(topic: &OffsetFetchRequestTopics, error: ErrorCode) -> OffsetFetchResponseTopics {
    let partitions = topic.partition_indexes.iter();
    let partitions =
        partitions.map(|&it| partition(it, FetchedOffset::None).with_error_code(error.code()));
    OffsetFetchResponseTopics::default()
        .with_name(topic.name.clone())
        .with_topic_id(topic.topic_id)
        .with_partitions(partitions.collect())
}

fn group_error(
    group: &OffsetFetchRequestGroup,
    version: i16,
    error: ErrorCode,
) -> OffsetFetchResponseGroup {
    let response = OffsetFetchResponseGroup::default().with_group_id(group.group_id.clone());
    if version >= GROUP_ERROR_VERSION {
        return response.with_error_code(error.code());
    }
    let topics = group.topics.iter().flatten().map(|topic| topic_error(topic, error));
    response.with_topics(topics.collect())
}

fn partition(index: i32, offset: FetchedOffset) -> OffsetFetchResponsePartitions {
    let response = OffsetFetchResponsePartitions::default().with_partition_index(index);
    match offset {
        FetchedOffset::None => response.with_committed_offset(-1),
        FetchedOffset::Unstable => response
            .with_committed_offset(-1)
            .with_error_code(ErrorCode::UnstableOffsetCommit.code()),
        FetchedOffset::Committed { offset, leader_epoch, metadata } => response
            .with_committed_offset(offset)
            .with_committed_leader_epoch(leader_epoch.unwrap_or(-1))
            .with_metadata(Some(StrBytes::from_string(metadata.into()))),
    }
}
